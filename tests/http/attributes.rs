//! These tests cover the times, types, modes and metadata of files over HTTP. They also copy files,
//! list one level of names, and delete many files at once.

use serde_json::{Value, json};

use crate::process::Cluster;
use crate::raw_client::RawClient;

const NOON: &str = "Fri, 01 May 2020 12:00:00 GMT";
const EARLIER: &str = "Fri, 01 May 2020 11:59:59 GMT";

#[test]
fn attributes_come_back_as_text_and_a_page_cannot_act() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    let query = "modified=2020-05-01T14:00:00.5%2B02:00&mode=640&meta.Author=Zo%C3%AB+100%25";
    let put =
        wire.ask("PUT", &format!("/v1/files/a?{query}"), &["Content-Type: text/html"], b"<p>");
    let index = put.good().json()["index"].clone();
    let page = wire.ask("GET", "/v1/files/a", &[], b"").good();
    for (name, value) in [
        ("content-type", "text/html"),
        ("last-modified", NOON),
        ("x-jangada-modified", "2020-05-01T12:00:00.5Z"),
        ("x-jangada-mode", "0640"),
        ("x-jangada-meta-author", "Zo%C3%AB 100%25"),
        ("x-content-type-options", "nosniff"),
        ("cross-origin-resource-policy", "same-origin"),
    ] {
        assert_eq!(page.header(name), Some(value), "{name}");
    }
    assert!(
        page.header("content-security-policy").unwrap().starts_with("sandbox; default-src 'none'")
    );
    wire.ask("PUT", "/v1/files/song?type=audio/ogg", &[], b"").good();
    let song = wire.ask("GET", "/v1/files/song", &[], b"");
    let policy = song.header("content-security-policy").unwrap();
    assert!(
        policy.starts_with("sandbox allow-same-origin;") && policy.contains("media-src 'self'")
    );
    let of_release = wire.ask("GET", "/v1/files/a", &["User-Agent: jangada/0.1.0"], b"");
    assert_eq!(of_release.header("content-type"), Some("application/octet-stream"));

    let stat = wire.ask("GET", "/v1/files/a/stat", &[], b"").json();
    assert_eq!(stat["metadata"], json!({ "author": "Zoë 100%" }));
    assert_eq!(wire.ask("GET", "/v1/files", &[], b"").json()["files"][0], stat);
    wire.ask("PUT", "/v1/attributes/a?type=text/plain", &[], b"").good();
    let now = wire.ask("GET", "/v1/files/a/stat", &[], b"").json();
    assert_eq!([&now["content_type"], &now["mode"]], [&json!("text/plain"), &Value::Null]);
    assert!(now["modified"].as_str() > Some("2021"), "{now}");
    let then = wire.ask("GET", &format!("/v1/files/a/stat?at={index}"), &[], b"").json();
    assert_eq!([&then["modified"], &then["mode"]], [&stat["modified"], &stat["mode"]]);

    let long = format!("meta.a={}", "x".repeat(2048));
    for bad in [
        "meta.a=%0D%0Ab:c",
        "meta.a=%1B[2J",
        "meta.a%0Ab=c",
        "type=html",
        "mode=9",
        "mode=1&mode=1",
        "modified=today",
        &long,
    ] {
        let refused = wire.ask("PUT", &format!("/v1/files/b?{bad}"), &[], b"x");
        assert_eq!(refused.problem(), "bad_parameter", "{bad}");
    }
    let as_header = wire.ask("PUT", "/v1/files/b", &["X-Jangada-Meta-A: b"], b"x");
    assert_eq!(as_header.problem(), "bad_header");
    // HTTP has no date for the first, and may not name the second.
    for (time, shown) in [("1960", false), ("2200", true)] {
        wire.ask("PUT", &format!("/v1/files/b?modified={time}-01-01T00:00:00Z"), &[], b"x").good();
        let answer = wire.ask("GET", "/v1/files/b", &[], b"").good();
        assert_eq!(
            answer.header("last-modified").map(|it| !it.contains(time)),
            shown.then_some(true)
        );
    }
}

#[test]
fn dates_are_conditions_unless_an_etag_is() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    wire.ask("PUT", "/v1/files/a?modified=2020-05-01T12:00:00.9Z", &[], b"text").good();
    for (method, header, date, more, status) in [
        ("GET", "If-Modified-Since", NOON, "A: b", 304),
        ("GET", "If-Modified-Since", EARLIER, "A: b", 200),
        ("GET", "If-Modified-Since", "no date", "A: b", 200),
        ("GET", "If-Modified-Since", NOON, "If-None-Match: \"other\"", 200),
        ("GET", "If-Unmodified-Since", NOON, "A: b", 200),
        ("GET", "If-Unmodified-Since", EARLIER, "A: b", 412),
        ("GET", "If-Unmodified-Since", EARLIER, "If-Match: *", 200),
        ("GET", "If-Range", NOON, "Range: bytes=1-", 206),
        ("GET", "If-Range", EARLIER, "Range: bytes=1-", 200),
        ("PUT", "If-Unmodified-Since", EARLIER, "A: b", 412),
        ("DELETE", "If-Unmodified-Since", EARLIER, "Idempotency-Key: 1", 412),
        ("DELETE", "If-Unmodified-Since", NOON, "Idempotency-Key: 2", 204),
        ("PUT", "If-Unmodified-Since", NOON, "A: b", 412),
    ] {
        let body: &[u8] = if method == "PUT" { b"new" } else { b"" };
        let answer = wire.ask(method, "/v1/files/a", &[&format!("{header}: {date}"), more], body);
        assert_eq!(answer.status, status, "{method} {header}: {date}, {more}");
    }
}

#[test]
fn copy_with_a_date_tells_a_missing_target_from_a_missing_source() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    wire.ask("PUT", "/v1/files/a?modified=2020-05-01T12:00:00Z", &[], b"text").good();
    let conditions = [&format!("If-Unmodified-Since: {NOON}"), "If-None-Match: \"other\""];
    let too_many = format!("a?from=a&from_version={}.1", uuid::Uuid::nil());
    for (copy, status) in
        [("none?from=a", 412), ("a?from=none", 404), (&too_many, 400), ("a?from=a", 200)]
    {
        let answer = wire.ask("POST", &format!("/v1/copy/{copy}"), &conditions, b"");
        assert_eq!(answer.status, status, "{copy}");
    }
}

#[test]
fn files_are_copied_listed_by_level_and_deleted_together() {
    let cluster = Cluster::alone(&[]);
    let mut wire = RawClient::connect(&cluster, 1);
    wire.ask("PUT", "/v1/files/d/a?mode=600", &[], b"text").good();
    wire.ask("PUT", "/v1/files/d/empty/?verbatim=true", &[], b"").good();
    for name in ["d/b/1", "d/b/2", "d/z", "e"] {
        // The retry gets the first answer.
        for _ in 0..2 {
            let target = format!("/v1/copy/{name}?from=d/a");
            let key = format!("Idempotency-Key: {name}");
            assert_eq!(wire.ask("POST", &target, &[&key], b"").status, 201);
        }
    }
    let copy = wire.ask("GET", "/v1/files/e", &[], b"");
    assert_eq!((copy.header("x-jangada-mode"), &copy.body[..]), (Some("0600"), &b"text"[..]));
    for (target, header, code) in [
        ("e?from=d/a&replace=false", "A: b", "name_exists"),
        ("e?from=d/a", "If-None-Match: *", "precondition_failed"),
        ("e?from=none", "A: b", "no_such_file"),
        ("e?from=d/z", "Idempotency-Key: e", "key_reused"),
    ] {
        assert_eq!(wire.ask("POST", &format!("/v1/copy/{target}"), &[header], b"").problem(), code);
    }
    let list = "/v1/files?prefix=d/&delimiter=/&limit=2";
    let first = wire.ask("GET", list, &[], b"").json();
    assert_eq!([&first["files"][0]["name"], &first["folders"]], [&json!("d/a"), &json!(["d/b/"])]);
    let after = first["next"].as_str().unwrap();
    let last = wire.ask("GET", &format!("{list}&after={after}"), &[], b"").json();
    assert_eq!([&last["folders"], &last["next"]], [&json!(["d/empty/"]), &Value::Null]);

    let mut delete = |names: &[String]| {
        wire.ask("POST", "/v1/delete", &[], json!({ "names": names }).to_string().as_bytes())
    };
    // As long as names can be.
    let mut names: Vec<_> = (0..998).map(|number| format!("d/{number:01024}")).collect();
    names.extend(["d/empty/", "e"].map(String::from));
    let deleted = delete(&names).good().json();
    assert_eq!(deleted["deleted"].as_array().unwrap()[997..], [false, true, true]);
    names.push("d/a".to_owned());
    assert_eq!(delete(&names).problem(), "too_large");
    assert_eq!(delete(&["d/a".to_owned(), "..".to_owned()]).problem(), "bad_name");
    let mut delete_if = |etags: &[&str]| {
        let body = json!({ "names": ["d/a"], "s3_etags": etags });
        wire.ask("POST", "/v1/delete", &[], body.to_string().as_bytes())
    };
    assert_eq!(delete_if(&[]).problem(), "bad_body");
    assert_eq!(delete_if(&["other"]).good().json()["deleted"], json!([false]));

    let stat = wire.ask("GET", "/v1/files/d/a/stat", &[], b"").good().json();
    let version = format!("{}.{}", stat["uuid"].as_str().unwrap(), stat["revision"]);
    let mut delete = |body: Value| wire.ask("POST", "/v1/delete", &[], body.to_string().as_bytes());
    for (names, versions, problem) in [
        (vec!["d/a"], vec![], "bad_body"),
        (vec!["d/a"], vec!["1"], "bad_body"),
        (vec!["d/a"; 65], vec![&*version; 65], "too_large"),
        (vec!["d/a", "none"], vec![&*version; 2], "precondition_failed"),
    ] {
        assert_eq!(delete(json!({ "names": names, "versions": versions })).problem(), problem);
    }
    let both = json!({ "names": ["d/a"], "versions": [version], "s3_etags": ["other"] });
    assert_eq!(delete(both).good().json()["deleted"], json!([false]));
    let (uuid, revision) = version.split_once('.').unwrap();
    let etag = format!("{}-{revision}", uuid.replace('-', ""));
    // The request is as large as it can be, and only the version keeps the last file.
    let versions = vec![format!("{uuid}.99"); 1000];
    let etags = vec![etag; 1000];
    let all = json!({ "names": names[1..], "versions": versions, "s3_etags": etags });
    assert_eq!(delete(all).good().json()["deleted"][999], false);
    let deleted = delete(json!({ "names": ["d/a"], "versions": [version] })).good().json();
    assert_eq!(deleted["deleted"], json!([true]));
}
