//! These tests check who may send requests, by host, origin and token.

use jangada::http::hash_token;

use crate::process::{Cluster, run};
use crate::raw_client::{Answer, RawClient, ask};

/// Returns the answer to a request with these headers and no others.
fn raw(cluster: &Cluster, headers: &str) -> Answer {
    let mut wire = RawClient::connect(cluster, 1);
    wire.send(format!("GET /v1/files HTTP/1.1\r\n{headers}\r\n"));
    wire.answer().unwrap()
}

#[test]
fn unknown_host_names_are_refused() {
    let cluster = Cluster::alone(&["--http-hosts", "files.example.org, other.example"]);
    for own in
        ["localhost", "127.0.0.1:1", "[::1]", "[::1]:1", "FILES.example.org:80", "other.example."]
    {
        assert_eq!(raw(&cluster, &format!("Host: {own}\r\n")).status, 200, "{own}");
    }
    for (headers, status, code) in [
        ("Host: evil.example\r\n", 403, "host_refused"),
        ("Host: localhost.evil.example\r\n", 403, "host_refused"),
        ("Host: files.example.org.evil.example\r\n", 403, "host_refused"),
        ("Host: \r\n", 403, "host_refused"),
        ("Host: localhost\r\nHost: localhost\r\n", 400, "bad_request"),
        ("", 400, "bad_request"),
        ("Host: \u{e9}\r\n", 400, "bad_request"),
        ("Host: evil.example@localhost\r\n", 400, "bad_request"),
        ("Host: localhost:x\r\n", 400, "bad_request"),
        ("Host: [::1\r\n", 400, "bad_request"),
    ] {
        let refused = raw(&cluster, headers);
        assert_eq!((refused.status, refused.problem().as_str()), (status, code), "{headers:?}");
    }
    // The host in the request line counts, whatever the header says.
    let mut wire = RawClient::connect(&cluster, 1);
    wire.send("GET http://evil.example/v1/files HTTP/1.1\r\nHost: localhost\r\n\r\n");
    assert_eq!(wire.answer().unwrap().problem(), "host_refused");
    wire.send("GET https://localhost/v1/files HTTP/1.1\r\nHost: localhost\r\n\r\n");
    assert_eq!(wire.answer().unwrap().problem(), "host_refused", "it came without TLS");
}

#[test]
fn only_configured_origins_are_allowed() {
    let cluster = Cluster::alone(&["--http-origins", "https://app.example"]);
    let own = cluster.http(1);
    let with = |headers: &[&str]| ask(&cluster, 1, "GET", "/v1/files", headers, b"");
    with(&[&format!("Origin: http://{own}")]).good();
    let allowed = with(&["Origin: https://app.example"]).good();
    assert_eq!(allowed.header("access-control-allow-origin"), Some("https://app.example"));
    // Without it, a page that reads a range does not learn the size of the file.
    assert!(allowed.header("access-control-expose-headers").unwrap().contains("content-range"));
    for other in [
        "https://evil.example",
        "null",
        "http://app.example",
        "https://app.example:1",
        "http://127.0.0.1:1",
        "",
    ] {
        let refused = with(&[&format!("Origin: {other}")]);
        assert_eq!((refused.status, refused.problem().as_str()), (403, "origin_refused"));
        assert_eq!(refused.header("access-control-allow-origin"), None);
    }
    let asked = ["Origin: https://app.example", "Access-Control-Request-Method: PUT"];
    let may = ask(&cluster, 1, "OPTIONS", "/v1/files/a", &asked, b"");
    assert_eq!(may.status, 204);
    assert!(may.header("access-control-allow-methods").unwrap().contains("PUT"));
    assert!(may.header("access-control-allow-headers").unwrap().contains("if-match"));
}

#[test]
fn token_roles_limit_what_is_allowed() {
    let mut cluster = Cluster::insecure(1);
    cluster.kill(1);
    let path = cluster.path("tokens");
    let line = |name: &str, roles: &str, more: &str| {
        format!("{name} {roles} {}{more}\n", hash_token(&format!("{name}-secret")))
    };
    let tokens = [
        line("reader", "read", ""),
        line("writer", "write", ""),
        line("boss", "read,admin", ""),
        line("monkey", "chaos", ""),
        line("watcher", "metrics", ""),
        line("slow", "read", " 3/s"),
    ];
    std::fs::write(&path, format!("# who may\n{}", tokens.concat())).unwrap();
    let file = path.to_str().unwrap();
    cluster.serve(1, &["--chaos", "--tokens", file, "--http-origins", "https://app.example"]);
    let request = |token: Option<&str>, method: &str, target: &str, body: &str| {
        let header = token.map(|token| format!("Authorization: Bearer {token}-secret"));
        let headers: Vec<_> = header.iter().map(String::as_str).collect();
        ask(&cluster, 1, method, target, &headers, body.as_bytes())
    };
    crate::process::until("it leads", || {
        (request(Some("boss"), "GET", "/v1/cluster", "").json()["role"] == "leader").then_some(())
    });
    let cases = [
        ("PUT", "/v1/files/a", "x", "writer"),
        ("POST", "/v1/files/a/append", "x", "writer"),
        ("PUT", "/v1/locks/l?ttl=1h", "x", "writer"),
        ("GET", "/v1/locks/l", "", "reader"),
        ("GET", "/v1/files/a", "", "reader"),
        ("GET", "/v1/files/a/stat", "", "reader"),
        ("GET", "/v1/files", "", "reader"),
        ("POST", "/v1/files/a/rename", r#"{"to":"b"}"#, "writer"),
        ("DELETE", "/v1/files/b", "", "writer"),
        ("GET", "/v1/cluster", "", "reader"),
        ("GET", "/metrics", "", "watcher"),
        ("POST", "/v1/cluster/snapshot", "", "boss"),
        ("GET", "/v1/cluster/level", "", "reader"),
        ("POST", "/v1/cluster/upgrade", r#"{"level":2}"#, "boss"),
        ("PUT", "/v1/files/c", "x", "writer"),
        ("POST", "/v1/copy/d?from=c", "", "writer"),
        ("PUT", "/v1/attributes/d", "", "writer"),
        ("POST", "/v1/delete", r#"{"names":["c"]}"#, "writer"),
        ("POST", "/v1/uploads/c", "", "writer"),
        ("GET", "/v1/uploads", "", "reader"),
        ("GET", "/v1/cluster/limits", "", "reader"),
        ("POST", "/v1/cluster/limits", r#"{"files":99}"#, "boss"),
        ("POST", "/v1/chaos", "heal", "monkey"),
    ];
    for (method, target, body, who) in cases {
        for token in ["reader", "writer", "boss", "monkey", "watcher"] {
            let answer = request(Some(token), method, target, body);
            let reads = who == "watcher" && ["reader", "boss"].contains(&token);
            let may = token == who || reads || (token == "boss" && who == "reader");
            if may {
                drop(answer.good());
            } else {
                assert_eq!(answer.problem(), "forbidden", "{token} {method} {target}");
                assert!(answer.json()["detail"].as_str().unwrap().contains(token));
            }
        }
        let nobody = request(None, method, target, body);
        assert_eq!((nobody.status, nobody.problem().as_str()), (401, "unauthorized"), "{target}");
        assert!(nobody.header("www-authenticate").unwrap().starts_with("Bearer"));
        assert!(nobody.json()["detail"].as_str().unwrap().ends_with(" --token-file"));
        let stranger = request(Some("stranger"), method, target, body);
        assert_eq!(stranger.problem(), "unauthorized");
        assert!(stranger.json()["detail"].as_str().unwrap().ends_with("token file"));
    }
    // Monitors may use any name.
    for (path, token, status) in [
        ("/livez", "none", 200),
        ("/metrics", "watcher", 200),
        ("/metrics", "writer", 403),
        ("/metrics", "none", 403),
        ("/v1/files", "reader", 403),
    ] {
        let mut wire = RawClient::connect(&cluster, 1);
        let headers = format!("Host: store-0.store\r\nAuthorization: Bearer {token}-secret");
        wire.send(format!("GET {path} HTTP/1.1\r\n{headers}\r\n\r\n"));
        assert_eq!(wire.answer().unwrap().status, status, "{path} {token}");
    }
    // A page can read the 401 to its old token, and what needs no token works all the same.
    let page = ["Origin: https://app.example", "Authorization: Bearer old"];
    let refused = ask(&cluster, 1, "GET", "/v1/files", &page, b"");
    let shown = refused.header("access-control-allow-origin");
    assert_eq!((refused.status, shown), (401, Some("https://app.example")));
    ask(&cluster, 1, "GET", "/livez", &page, b"").good();
    // The 401 comes before the body is sent.
    let mut wire = RawClient::connect(&cluster, 1);
    let head = "PUT /v1/files/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\n";
    wire.send(format!("{head}Expect: 100-continue\r\n\r\n"));
    assert!(wire.line().unwrap().starts_with("HTTP/1.1 401 "));
    crate::process::until("it is ready", || {
        (request(None, "GET", "/readyz", "").status == 200).then_some(())
    });
    for open in ["/livez", "/version", "/openapi.json", "/"] {
        request(None, "GET", open, "").good();
    }
    let refused = crate::process::until("one is too many", || {
        Some(request(Some("slow"), "GET", "/v1/files", "")).filter(|answer| answer.status != 200)
    });
    assert_eq!((refused.status, refused.problem().as_str()), (429, "too_many_requests"));
    assert_eq!(refused.header("retry-after"), Some("1"));
    request(Some("reader"), "GET", "/v1/files", "").good();
    // The log contains no secrets.
    assert!(!cluster.log(1).contains("-secret"));
}

/// A stolen token can be revoked without a restart.
#[test]
fn tokens_are_reloaded_on_sighup() {
    let mut cluster = Cluster::insecure(1);
    cluster.kill(1);
    let path = cluster.path("tokens");
    let write = |names: &[&str]| {
        let line = |name: &&str| format!("{name} read {}\n", hash_token(name));
        std::fs::write(&path, names.iter().map(line).collect::<String>()).unwrap();
    };
    write(&["old", "kept"]);
    let file = path.to_str().unwrap();
    let drawn = run(&["token", "drawn", "read", "--file", file]);
    assert_eq!((drawn.0, drawn.2.as_str()), (0, ""));
    for (name, roles) in [("drawn", "read"), ("other", "reed"), ("a b", "read"), ("#b", "read")] {
        assert_eq!(run(&["token", name, roles, "--file", file]).0, 1, "{name} {roles}");
    }
    cluster.serve(1, &["--tokens", path.to_str().unwrap()]);
    let status = |token: &str| {
        let header = format!("Authorization: Bearer {token}");
        ask(&cluster, 1, "GET", "/v1/cluster", &[&header], b"").status
    };
    assert_eq!([status("old"), status("kept"), status("new")], [200, 200, 401]);
    assert_eq!(status(drawn.1.trim()), 200);
    write(&["kept", "new"]);
    cluster.signal(1, "HUP");
    crate::process::until("the old one is none", || (status("old") == 401).then_some(()));
    assert_eq!([status("kept"), status("new")], [200, 200]);
    // A typo in the file changes nothing: the tokens from before stay valid.
    std::fs::write(&path, "kept reed x\n").unwrap();
    cluster.signal(1, "HUP");
    crate::process::until("it says what is wrong", || {
        cluster.log(1).contains("the tokens were not reloaded").then_some(())
    });
    assert_eq!([status("old"), status("kept"), status("new")], [401, 200, 200]);
}
