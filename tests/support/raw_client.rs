//! This minimal HTTP client lets a test send any bytes, however slow or malformed.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::LazyLock;

use serde_json::Value;

use super::process::{Cluster, PATIENCE, uninterrupted};

/// The description of the API for programs.
static DOCUMENT: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(include_str!("../../docs/openapi.json")).expect("JSON"));

/// The answer of a server.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    /// Names are in lower case.
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
}

impl Answer {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).expect("JSON")
    }

    /// Checks that the answer is a problem document as described in docs/http.md, and returns its
    /// code.
    pub(crate) fn problem(&self) -> String {
        assert_eq!(self.header("content-type"), Some("application/problem+json"), "{self:?}");
        let problem = self.json();
        let text = |key: &str| problem[key].as_str().expect("a text").to_owned();
        assert_eq!(problem["status"], self.status, "{problem}");
        let code = text("code");
        assert_eq!(text("type"), format!("urn:jangada:problem:{code}"));
        assert_eq!(text("title"), code.replace('_', " "));
        assert!(text("detail").len() > 10, "{problem}");
        code
    }

    /// Checks that the status is a success.
    pub(crate) fn good(self) -> Self {
        let text = String::from_utf8_lossy(&self.body);
        assert!((200..300).contains(&self.status), "{} {text}", self.status);
        self
    }
}

/// A connection to a server.
pub(crate) struct RawClient {
    pub(crate) stream: TcpStream,
    address: String,
    /// Bytes received but not consumed yet.
    rest: Vec<u8>,
    /// Whether the server has announced that it closes the connection.
    closed: bool,
}

impl RawClient {
    pub(crate) fn connect(cluster: &Cluster, id: u64) -> Self {
        Self::connect_to(cluster.http(id))
    }

    fn connect_to(address: String) -> Self {
        let stream = TcpStream::connect(&address).expect("it listens");
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream, address, rest: Vec::new(), closed: false }
    }

    /// Sends these bytes unchanged.
    pub(crate) fn send(&mut self, bytes: impl AsRef<[u8]>) {
        // The server may have closed the connection: then the answer says why, or there is none.
        let _ = self.stream.write_all(bytes.as_ref());
    }

    /// Sends a request with additional headers (`Name: value`) and a body, and returns the answer.
    /// Reconnects if the server has closed the connection.
    pub(crate) fn ask(
        &mut self,
        method: &str,
        target: &str,
        headers: &[&str],
        body: &[u8],
    ) -> Answer {
        if self.closed {
            *self = Self::connect_to(self.address.clone());
        }
        let mut head = format!("{method} {target} HTTP/1.1\r\nHost: {}\r\n", self.address);
        for header in headers {
            head = head + header + "\r\n";
        }
        let head = format!("{head}Content-Length: {}\r\n\r\n", body.len());
        self.send([head.as_bytes(), body].concat());
        let answer = self.answer_to(method).expect("an answer");
        check_documented(method, target, &answer);
        answer
    }

    /// Returns the next answer, or `None` if the connection is closed instead.
    pub(crate) fn answer(&mut self) -> Option<Answer> {
        self.answer_to("GET")
    }

    pub(crate) fn answer_to(&mut self, method: &str) -> Option<Answer> {
        let head = loop {
            if let Some(end) = find(&self.rest, b"\r\n\r\n") {
                break self.rest.drain(..end + 4).collect::<Vec<_>>();
            }
            if !self.more() {
                return None;
            }
        };
        let head = String::from_utf8(head).expect("headers are text");
        let mut lines = head.trim_end().split("\r\n");
        let status: u16 = lines.next()?.split(' ').nth(1)?.parse().expect("a status");
        if status == 100 {
            return self.answer_to(method);
        }
        let pair = |line: &str| {
            let (name, value) = line.split_once(':').expect("a header");
            (name.to_lowercase(), value.trim().to_owned())
        };
        let headers = lines.map(pair).collect();
        let mut answer = Answer { status, headers, body: Vec::new() };
        self.closed = answer.header("connection") == Some("close");
        if method == "HEAD" || status == 204 || status == 304 {
            return Some(answer);
        }
        // Only watches have none, and their tests read chunk by chunk.
        let length: usize = answer.header("content-length")?.parse().expect("a length");
        answer.body = self.take(length)?;
        Some(answer)
    }

    /// Returns the next chunk of a body, or `None` at its end.
    pub(crate) fn chunk(&mut self) -> Option<Vec<u8>> {
        let line = self.line()?;
        let size = usize::from_str_radix(line.trim(), 16).expect("the size of a chunk");
        let chunk = self.take(size)?;
        self.take(2)?;
        (size > 0).then_some(chunk)
    }

    /// Returns the next line, or `None` if the connection is closed instead.
    pub(crate) fn line(&mut self) -> Option<String> {
        loop {
            if let Some(end) = find(&self.rest, b"\n") {
                let line = self.rest.drain(..=end).collect();
                return Some(String::from_utf8(line).expect("text"));
            }
            if !self.more() {
                return None;
            }
        }
    }

    /// Returns the next `count` bytes, or `None` if the connection is closed before.
    pub(crate) fn take(&mut self, count: usize) -> Option<Vec<u8>> {
        while self.rest.len() < count {
            if !self.more() {
                return None;
            }
        }
        let rest = self.rest.split_off(count);
        Some(std::mem::replace(&mut self.rest, rest))
    }

    fn more(&mut self) -> bool {
        let mut bytes = [0; 65536];
        match uninterrupted(|| self.stream.read(&mut bytes)) {
            Ok(0) => false,
            Ok(count) => {
                self.rest.extend(&bytes[..count]);
                true
            }
            Err(error) if error.kind() == ErrorKind::ConnectionReset => false,
            Err(error) => panic!("nothing came within {PATIENCE:?}: {error}"),
        }
    }
}

/// Checks that the OpenAPI document lists the status, the code and the headers of this answer.
fn check_documented(method: &str, target: &str, answer: &Answer) {
    let path = target.split('?').next().unwrap();
    let path = match path.strip_prefix("/v1/files/").map(|name| name.rsplit_once('/')) {
        Some(Some((_, action @ ("append" | "rename" | "stat")))) => {
            format!("/v1/files/{{name}}/{action}")
        }
        Some(_) => "/v1/files/{name}".to_owned(),
        None => match path.splitn(4, '/').collect::<Vec<_>>()[..] {
            ["", "v1", "upload", _] => "/v1/upload/{id}/{name}".to_owned(),
            ["", "v1", "cluster" | "lock" | "machine", _] => path.to_owned(),
            ["", "v1", kind, _] => format!("/v1/{kind}/{{name}}"),
            _ => path.to_owned(),
        },
    };
    let operations = &DOCUMENT["paths"][path];
    let operation = match &operations[method.to_lowercase()] {
        Value::Null if method == "HEAD" => &operations["get"],
        operation => operation,
    };
    // Any request can have too many headers, or be a browser's question whether it may ask.
    if answer.status == 431 || method == "OPTIONS" {
        return;
    }
    if operation.is_null() {
        // The root is a page for people, and no part of the API.
        assert!(answer.status >= 300 || target == "/", "{method} {target} is not documented");
        return;
    }
    let listed = &operation["responses"][answer.status.to_string()];
    assert!(listed.is_object(), "{method} {target}: {answer:?}");
    if !answer.body.is_empty() && answer.status >= 300 {
        let code = format!("`{}`", answer.problem());
        assert!(
            listed["description"].as_str().unwrap().contains(&code),
            "{method} {target}: {code}"
        );
    }
    for name in DOCUMENT["components"]["headers"].as_object().unwrap().keys() {
        let sent = answer.header(&name.to_lowercase()).is_some();
        // The hash of a file is missing for older versions, that of a body unless it is asked for.
        // Not every file has every attribute.
        let is_optional =
            ["-Hash", "-Modified", "-Mode", "-Parts"].iter().any(|it| name.ends_with(it));
        let fits = sent == listed["headers"].get(name).is_some() || (!sent && is_optional);
        assert!(fits, "{method} {target}, {name}: {answer:?}");
    }
}

fn find(bytes: &[u8], what: &[u8]) -> Option<usize> {
    bytes.windows(what.len()).position(|window| window == what)
}

/// Sends one request on a connection of its own.
pub(crate) fn ask(
    cluster: &Cluster,
    id: u64,
    method: &str,
    target: &str,
    headers: &[&str],
    body: &[u8],
) -> Answer {
    RawClient::connect(cluster, id).ask(method, target, headers, body)
}

pub(crate) fn get(cluster: &Cluster, id: u64, target: &str) -> Answer {
    ask(cluster, id, "GET", target, &[], b"")
}
