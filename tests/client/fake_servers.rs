//! These servers and proxies fail on purpose, so that tests can see how a client copes.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{self, Receiver};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use crate::helpers::listen;
use crate::process::{PATIENCE, uninterrupted};

/// A server that handles each request with `handle`, and then closes the connection. A whole answer
/// must say so: a client that sent its next request there could not know whether it had arrived.
pub(crate) fn server(mut handle: impl FnMut(&mut TcpStream, &[u8]) + Send + 'static) -> String {
    let (listener, address) = listen();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            if let Some(request) = message(&mut client) {
                handle(&mut client, &request);
            }
        }
    });
    address
}

/// A proxy that loses the first `lost` answers to changes, after the server has made them: all of
/// an answer, or only its end.
pub(crate) fn lossy(behind: &str, lost: usize) -> String {
    let behind = behind.to_owned();
    let mut left = lost;
    server(move |client, request| {
        let mut answer = answer_of(&behind, request);
        if left > 0 && !request.starts_with(b"GET") {
            left -= 1;
            let end = answer.len().saturating_sub(1);
            answer.truncate(if left.is_multiple_of(2) { end } else { 0 });
        }
        let _ = client.write_all(&answer);
    })
}

/// A proxy that refuses the requests whose first line has the text `refused`. The receiver gets the
/// first lines of all others.
pub(crate) fn refusing_some(behind: &str, refused: &'static str) -> (String, Receiver<String>) {
    let behind = behind.to_owned();
    let (sender, lines) = mpsc::channel();
    let proxy = server(move |client, request| {
        let line = String::from_utf8_lossy(request.split(|byte| *byte == b'\r').next().unwrap());
        if line.contains(refused) {
            return refuse(client, 403, "forbidden");
        }
        let _ = sender.send(line.into_owned());
        let _ = client.write_all(&answer_of(&behind, request));
    });
    (proxy, lines)
}

/// Forwards a request and returns the server's answer, which says that the connection closes.
pub(crate) fn answer_of(server: &str, request: &[u8]) -> Vec<u8> {
    let mut answer = message(&mut forward(server, request)).unwrap_or_default();
    if let Some(end) = answer.iter().position(|byte| *byte == b'\n') {
        answer.splice(end + 1..end + 1, *b"Connection: close\r\n");
    }
    answer
}

/// Forwards a request, and passes on its endless answer in the background.
pub(crate) fn stream(server: &str, request: &[u8], client: &TcpStream) {
    let mut upstream = forward(server, request);
    let mut client = client.try_clone().unwrap();
    thread::spawn(move || std::io::copy(&mut upstream, &mut client));
}

fn forward(server: &str, request: &[u8]) -> TcpStream {
    let mut upstream = TcpStream::connect(server.strip_prefix("http://").unwrap()).unwrap();
    upstream.set_read_timeout(Some(PATIENCE)).unwrap();
    upstream.write_all(request).unwrap();
    upstream
}

/// Reads a request or an answer, with a body of known length.
pub(crate) fn message(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let mut all = Vec::new();
    let mut piece = [0; 65536];
    loop {
        let count = uninterrupted(|| stream.read(&mut piece)).ok()?;
        if count == 0 {
            return None;
        }
        all.extend_from_slice(&piece[..count]);
        let Some(end) = all.windows(4).position(|it| it == b"\r\n\r\n") else { continue };
        let head = String::from_utf8_lossy(&all[..end]).to_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let length: usize = length.map_or(0, |length| length.trim().parse().unwrap());
        if all.len() >= end + 4 + length {
            return Some(all);
        }
    }
}

/// A server that accepts connections but never answers.
pub(crate) fn mute() -> String {
    let (listener, address) = listen();
    thread::spawn(move || listener.incoming().flatten().collect::<Vec<_>>());
    address
}

/// An address where nobody listens. A port that has just been released might be taken by another
/// test.
pub(crate) fn nobody() -> String {
    "http://127.0.0.1:1".to_owned()
}

/// An address that does not even refuse connections, like that of a machine that is off, as long as
/// the other values are kept.
pub(crate) fn gone() -> (String, Socket, Vec<TcpStream>) {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    socket.listen(0).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    // Until the backlog is full.
    let connect = || TcpStream::connect_timeout(&address, Duration::from_millis(100)).ok();
    let waiting = std::iter::from_fn(connect).collect();
    (format!("http://{address}"), socket, waiting)
}

/// A server that drops the first `lost` requests and answers all others with this status and code.
pub(crate) fn refusing(lost: usize, status: u16, code: &'static str) -> String {
    let mut left = lost;
    server(move |client, _| match left {
        0 => refuse(client, status, code),
        _ => left -= 1,
    })
}

pub(crate) fn refuse(client: &mut TcpStream, status: u16, code: &str) {
    let body = format!(r#"{{"status":{status},"code":"{code}","detail":"{code}"}}"#);
    respond(client, &format!("{status} x"), &body);
}

/// Sends the last answer of a connection. Headers may follow the status.
pub(crate) fn respond(client: &mut TcpStream, status: &str, body: &str) {
    let headers = format!("Connection: close\r\nContent-Length: {}", body.len());
    let _ = write!(client, "HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}");
}

/// A website, which gives this status to every request.
pub(crate) fn website(status: &'static str) -> String {
    server(move |client, _| respond(client, status, "<html>"))
}

/// A server that answers one request after the other, each with a status and perhaps more headers,
/// this header, the length of the body and part of the body. The thread returns the requests in
/// lower case.
pub(crate) fn answering<const N: usize>(
    header: String,
    answers: [(&'static str, usize, &'static str); N],
) -> (String, JoinHandle<[String; N]>) {
    let (listener, address) = listen();
    let serving = thread::spawn(move || {
        answers.map(|(status, length, part)| {
            let (mut client, _) = listener.accept().unwrap();
            let request = message(&mut client).unwrap();
            let answer = format!(
                "HTTP/1.1 {status}\r\nETag: {TAG}\r\n{header}\r\nConnection: close\r\n\
                 Content-Length: {length}\r\n\r\n{part}"
            );
            client.write_all(answer.as_bytes()).unwrap();
            String::from_utf8(request).unwrap().to_lowercase()
        })
    });
    (address, serving)
}

/// The status of the end of a content of ten bytes.
pub(crate) const REST: &str = "206 Partial Content\r\nContent-Range: bytes 4-9/10";
pub(crate) const TAG: &str = "\"4f4c0f3a-0000-4000-8000-000000000001.1\"";
pub(crate) const WATCH: &str = "200 OK\r\nContent-Type: text/event-stream";

/// The headers of a content.
pub(crate) fn headers_of(content: &str) -> String {
    format!("X-Jangada-Index: 7\r\nX-Jangada-Hash: {}", blake3::hash(content.as_bytes()))
}
