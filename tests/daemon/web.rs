//! These tests check whom `jangada web` answers, and what it shows of a cluster of processes.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};

use serde_json::{Value, json};

use crate::process::{Cluster, jangada, run, until};

pub(crate) struct Web {
    child: Child,
    address: String,
    secret: String,
}

impl Web {
    pub(crate) fn start(arguments: &[&str]) -> Self {
        let mut command = jangada(&[&["web", "--no-open", "--port", "0"], arguments].concat());
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let url = BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let (address, secret) = url.strip_prefix("http://").unwrap().split_once('/').unwrap();
        Self { child, address: address.into(), secret: secret.trim_end_matches('/').into() }
    }

    /// Sends a request with just these headers. Returns the status, the head and the body.
    fn send(&self, line: &str, headers: &str, body: &str) -> (u16, String, String) {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        let length = body.len();
        let head =
            format!("{line} HTTP/1.1\r\n{headers}Content-Length: {length}\r\nConnection: close");
        stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (head[9..12].parse().unwrap(), head.into(), body.into())
    }

    fn ask_as(&self, tab: &str, request: &Value) -> Value {
        let line = format!("POST /{}/engine/{tab}", self.secret);
        let (status, _, body) = self.send(&line, "Host: localhost\r\n", &request.to_string());
        assert_eq!(status, 200, "{body}");
        serde_json::from_str(&body).unwrap()
    }

    pub(crate) fn ask(&self, request: &Value) -> Value {
        self.ask_as("tab", request)
    }

    /// Returns the frame as soon as it is as wanted.
    pub(crate) fn frame(&self, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        until(what, || Some(self.ask(&json!({ "op": "frame" }))["frame"].take()).filter(&is_wanted))
    }
}

impl Drop for Web {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn each(list: &Value, field: &str) -> Vec<Value> {
    list.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

#[test]
fn answers_only_its_own_page() {
    let web = Web::start(&[]);
    assert!(web.address.starts_with("127.0.0.1:") && web.secret.len() == 32);
    let page = format!("GET /{}/", web.secret);
    let engine = format!("POST /{}/engine/a", web.secret);
    let own = format!("Host: {0}\r\nOrigin: http://{0}\r\n", web.address);
    let (status, head, body) = web.send(&page, &own, "");
    assert!(status == 200 && body.contains("<title>jangada"), "{head}");
    assert!(head.contains("content-security-policy: default-src 'none'; script-src 'self';"));
    let hello = r#"{"op":"hello"}"#;
    assert_eq!(web.send(&engine, &own, hello).0, 200);
    for (line, headers, status) in [
        ("GET /", own.as_str(), 403),
        ("GET /main.js", &own, 403),
        ("POST /engine/a", &own, 403),
        (&format!("GET /{}/", &web.secret[1..]), &own, 403),
        (&page, "Host: other.example\r\n", 403),
        (&page, "Host: localhost.other.example:80\r\n", 403),
        (&engine, "Host: localhost\r\nOrigin: http://other.example\r\n", 403),
        (&engine, "Host: localhost:1\r\nOrigin: http://localhost:2\r\n", 403),
        (&engine, "Host: localhost\r\nOrigin: null\r\n", 403),
        (&format!("{page}../Cargo.toml"), &own, 404),
        (&format!("GET /{}", web.secret), &own, 302),
    ] {
        let (found, head, body) = web.send(line, headers, hello);
        assert_eq!(found, status, "{line} with {headers}");
        assert!(status != 403 || !(head + &body).contains(&web.secret));
    }
    assert_eq!(web.send(&engine, &own, &" ".repeat((2 << 20) + 1)).0, 413);
}

#[test]
fn each_tab_begins_with_the_scenario_and_its_files() {
    let folder = tempfile::tempdir().unwrap();
    let scenario = folder.path().join("own.jangada");
    fs::write(&scenario, "servers 3\nload named.txt\n").unwrap();
    for name in ["named.txt", "other.txt"] {
        fs::write(folder.path().join(name), name).unwrap();
    }
    let web = Web::start(&[scenario.to_str().unwrap()]);
    let line = |tab, line: &str| web.ask_as(tab, &json!({ "op": "run", "line": line }));
    for tab in ["a", "b"] {
        let opened = web.ask_as(tab, &json!({ "op": "open", "at": 2000 }));
        assert_eq!(opened["tape"]["title"], "own.jangada");
    }
    assert_eq!(line("a", "delete named.txt")["error"], Value::Null);
    assert_eq!(line("b", "cat named.txt")["output"][0]["text"], "named.txt");
    assert!(line("b", "load other.txt")["error"].to_string().contains("no access to local files"));

    fs::write(&scenario, "carsh 1\n").unwrap();
    let (code, output, error) = run(&["web", "--no-open", scenario.to_str().unwrap()]);
    assert!(code == 2 && output.is_empty() && error.contains("own.jangada:1: "), "{error}");
}

#[test]
fn shows_a_cluster_live_and_then_its_recordings() {
    let mut cluster = Cluster::steady(3);
    let leader = cluster.leader();
    let url = format!("http://{}", cluster.http(leader));
    let note = cluster.path("note.txt");
    fs::write(&note, "sea and sail").unwrap();
    assert_eq!(run(&["put", note.to_str().unwrap(), "note.txt", "--endpoints", &url]).0, 0);

    // One address is enough: the members name the others.
    let live = Web::start(&["--connect", &url]);
    let frame = live.frame("all are connected", |it| each(&it["links"], "cut") == [false; 6]);
    assert_eq!(each(&frame["servers"], "condition"), ["running"; 3]);
    let follower = leader % 3 + 1;
    let files = until("the follower has the file", || {
        let files =
            live.ask(&json!({ "op": "files", "server": follower }))["files"]["files"].take();
        Some(files).filter(|files| files[0]["text"] == "sea and sail")
    });
    assert_eq!(each(&files, "name"), ["note.txt"]);
    let refused = live.ask(&json!({ "op": "run", "line": "delete note.txt" }));
    assert!(refused["error"].to_string().contains("read-only access"), "{refused}");
    cluster.signal(follower, "TERM");
    cluster.wait(follower);
    let place = follower as usize - 1;
    live.frame("it is gone", |it| it["servers"][place]["condition"] == "unreachable");

    for id in (1..=3).filter(|id| *id != follower) {
        cluster.signal(id, "TERM");
        cluster.wait(id);
    }
    let folders = [1, 2, 3].map(|id| cluster.data(id).to_str().unwrap().to_owned());
    let past = Web::start(&folders.each_ref().map(String::as_str));
    let opened = past.ask(&json!({ "op": "open" }));
    let terms = opened["tape"]["terms"].as_array().unwrap();
    let won = terms.iter().find(|term| term["leader"] == leader).unwrap();
    let goto = |at: &Value| past.ask(&json!({ "op": "goto", "at": at }))["frame"].take();
    let end = goto(&opened["frame"]["end"]);
    assert_eq!(each(&end["servers"], "condition"), ["stopped"; 3]);
    assert!(end["servers"][place]["log"]["entries"].as_array().unwrap().len() >= 2, "{end}");
    let elected = goto(&won["elected"]);
    assert_eq!(elected["leader"], leader);
    let next = past.ask(&json!({ "op": "step", "by": "message" }))["frame"].take();
    assert!(next["now"].as_f64() > elected["now"].as_f64());
    assert_eq!(next["messages"][0]["due"], next["now"]);
}
