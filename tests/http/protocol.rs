//! These tests check what RFC 9110 and RFC 9112 demand, and what the OpenAPI document says of
//! requests.

use serde_json::Value;

use crate::process::Cluster;
use crate::raw_client::{RawClient, ask, get};

#[test]
fn refusals_below_the_routes_have_a_date_and_none_to_head_has_a_body() {
    let cluster = Cluster::alone(&[]);
    let long = "x".repeat(40_000);
    for (rest, status) in [
        (format!("/ HTTP/1.1\r\nHost: localhost\r\nX: {long}"), 431),
        (format!("/{long} HTTP/1.1\r\nHost: localhost"), 414),
        ("/ HTTP/1.1\r\nHost : localhost".to_owned(), 400),
        ("/ HTTP/1.1\r\nHost: localhost\r\nX: a\r\n b".to_owned(), 400),
        ("/ HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: gzip".to_owned(), 400),
    ] {
        for method in ["GET", "HEAD"] {
            let mut wire = RawClient::connect(&cluster, 1);
            wire.send(format!("{method} {rest}\r\n\r\n"));
            let answer = wire.answer_to(method).unwrap();
            assert_eq!(answer.status, status, "{method} {rest:.50}");
            assert!(answer.header("date").unwrap().ends_with(" GMT"));
            wire.stream.shutdown(std::net::Shutdown::Write).ok();
            assert_eq!(wire.take(1), None, "{method} {rest:.50}");
        }
    }
}

/// A later `HEAD` took the body of an earlier response, and a later `close` its connection.
#[test]
fn pipelined_requests_do_not_change_earlier_answers() {
    let cluster = Cluster::alone(&[]);
    for content in
        ["x".to_owned(), "x".repeat(3000), "a\r\n\r\nb\n\n".to_owned(), "line\n\n".repeat(9000)]
    {
        let body = format!("Content-Length: {}\r\n\r\n{content}", content.len());
        let requests = [
            ("PUT", body.as_str()),
            ("HEAD", "\r\n"),
            ("GET", "\r\n"),
            ("GET", "\r\n"),
            ("HEAD", "Connection: close\r\n\r\n"),
        ];
        let mut wire = RawClient::connect(&cluster, 1);
        let text =
            |(method, rest)| format!("{method} /v1/files/a HTTP/1.1\r\nHost: localhost\r\n{rest}");
        wire.send(requests.map(text).concat());
        for (method, rest) in requests {
            let answer = wire.answer_to(method).unwrap().good();
            assert_eq!(answer.header("connection").is_some(), rest.contains("close"), "{method}");
            match method {
                "PUT" => assert_eq!(answer.json()["size"], content.len()),
                "GET" => assert!(answer.body == content.as_bytes()),
                _ => {}
            }
        }
        assert_eq!(wire.take(1), None);
    }
}

#[test]
fn conditions_hold_only_for_what_has_the_version() {
    let cluster = Cluster::alone(&[]);
    for (method, target, condition, status) in [
        ("GET", "/v1/files", "If-Match: *", 200),
        ("GET", "/v1/files", "If-Match: \"x\"", 412),
        ("GET", "/v1/files", "If-None-Match: \"x\"", 200),
        ("GET", "/v1/cluster", "If-None-Match: *", 304),
        ("POST", "/v1/cluster/snapshot", "If-Match: \"x\"", 412),
        ("POST", "/v1/cluster/snapshot", "If-None-Match: *", 412),
    ] {
        assert_eq!(
            ask(&cluster, 1, method, target, &[condition], b"").status,
            status,
            "{target} {condition}"
        );
    }
}

#[test]
fn bodies_of_another_shape_are_refused() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    // curl calls any data a form of this kind.
    wire.ask("PUT", "/v1/files/a", &["Content-Type: application/x-www-form-urlencoded"], b"a=1")
        .good();
    for (method, target) in [("PUT", "/v1/files/a"), ("POST", "/v1/files/a/append")] {
        let form =
            wire.ask(method, target, &["Content-Type: Multipart/Form-Data; boundary=x"], b"--x");
        assert_eq!((form.status, form.problem().as_str()), (415, "form_refused"));
        let codings = ["Content-Encoding: identity", "Content-Encoding: gzip"];
        assert_eq!(wire.ask(method, target, &codings, b"x").problem(), "bad_header");
    }
    for (target, body) in [
        ("/v1/files/a/rename", r#"["b",null,false]"#),
        ("/v1/cluster/transfer", "[]"),
        ("/v1/cluster/members", "[[1,2]]"),
        ("/v1/cluster/members", r#"{"add":[2,true]}"#),
        ("/v1/cluster/members", r#"{"priority":[1,2]}"#),
    ] {
        let refused = wire.ask("POST", target, &[], body.as_bytes());
        assert_eq!(refused.problem(), "bad_body", "{body}");
        assert!(refused.json()["detail"].as_str().unwrap().contains("is an array"), "{body}");
    }
    assert_eq!(get(&cluster, 1, "/v1/files/a").body, b"a=1");
}

/// A server may ignore `Upgrade`, but not the length of the body.
#[test]
fn a_body_ends_at_its_length_whatever_upgrade_is_offered() {
    let cluster = Cluster::alone(&[]);
    let stored = ask(&cluster, 1, "PUT", "/v1/files/a", &["Upgrade: websocket"], &[7; 50_000]);
    assert_eq!(stored.good().json()["size"], 50_000);
}

#[test]
fn the_hash_of_a_body_is_sent_if_it_is_preferred() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    let content: Vec<u8> = (0..700_000).map(|at| (at % 251) as u8).collect();
    let index = wire.ask("PUT", "/v1/files/a", &[], &content).good().json()["index"].clone();
    wire.ask("POST", "/v1/files/a/append", &[], b"more").good();
    for target in ["/v1/files/a".to_owned(), format!("/v1/files/a?at={index}")] {
        for range in ["X: whole", "Range: bytes=3-5", "Range: bytes=9-", "Range: bytes=-300000"] {
            let answer = wire.ask("GET", &target, &["Prefer: wait=5, hash", range], b"").good();
            let hash = blake3::hash(&answer.body).to_string();
            assert_eq!(answer.header("x-jangada-body-hash"), Some(&*hash), "{target} {range}");
        }
    }
}

/// Tries each parameter of each read with values that its schema allows, and with the nearest ones
/// that it does not.
#[test]
fn parameters_are_accepted_as_the_document_says() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    let document = wire.ask("GET", "/openapi.json", &[], b"").json();
    let mut tried = 0;
    for (path, operations) in document["paths"].as_object().unwrap() {
        let parameters = operations["get"]["parameters"].as_array().into_iter().flatten();
        for parameter in parameters.filter(|it| it["in"] == "query") {
            let name = parameter["name"].as_str().unwrap();
            let schema = &parameter["schema"];
            let bound = |which: &str, step: i64| {
                let bound = schema[which].as_i64().into_iter();
                bound.flat_map(move |it| [(it.to_string(), true), ((it + step).to_string(), false)])
            };
            let mut values: Vec<_> = bound("minimum", -1).chain(bound("maximum", 1)).collect();
            let words = schema["enum"].as_array().into_iter().flatten().filter_map(Value::as_str);
            let flags = ["true", "false"].into_iter().filter(|_| schema["type"] == "boolean");
            values.extend(words.chain(flags).map(|word| (word.to_owned(), true)));
            values.extend((!values.is_empty()).then(|| ("other".to_owned(), false)));
            for (value, allowed) in values {
                let target = format!("{}?{name}={value}", path.replace("{name}", "a"));
                assert_eq!(wire.ask("HEAD", &target, &[], b"").status != 400, allowed, "{target}");
                tried += 1;
            }
        }
    }
    assert!(tried > 30, "{tried}");
}
