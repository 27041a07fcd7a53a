//! This small S3 client opens one connection for each request, and signs with Signature Version 4.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ring::{digest, hmac};

use super::process::{Cluster, PATIENCE, run};

#[derive(Clone)]
pub(crate) struct Key {
    pub(crate) id: String,
    pub(crate) secret: String,
}

/// A request. Its path and the values of its query need no encoding.
#[derive(Clone, Copy, Default)]
pub(crate) struct Request<'a> {
    pub(crate) method: &'a str,
    pub(crate) target: &'a str,
    /// With names in lower case.
    pub(crate) headers: &'a [(&'a str, &'a str)],
    pub(crate) body: &'a [u8],
}

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    head: String,
    pub(crate) body: String,
}

impl Key {
    /// Runs `jangada key create` with these arguments, at one server.
    pub(crate) fn create(cluster: &Cluster, via: u64, arguments: &str) -> Self {
        let line = format!("key create {arguments} -o json --endpoints {}", cluster.http(via));
        let (code, output, error) = run(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(code, 0, "{error}");
        Self::parse(&output)
    }

    pub(crate) fn parse(json: &str) -> Self {
        let key: serde_json::Value = serde_json::from_str(json).unwrap();
        let [id, secret] = ["id", "secret"].map(|it| key[it].as_str().expect(json).to_owned());
        Self { id, secret }
    }

    /// Sends a request without headers to a server, which must answer.
    pub(crate) fn ask(&self, address: &str, method: &str, target: &str, body: &str) -> Response {
        let request = Request { method, target, body: body.as_bytes(), ..Request::default() };
        self.send(connect(address, PATIENCE).unwrap(), request).unwrap()
    }

    pub(crate) fn send(&self, mut stream: TcpStream, request: Request<'_>) -> io::Result<Response> {
        let head = self.head(&stream.peer_addr()?.to_string(), request);
        stream.write_all(&[head.as_bytes(), request.body].concat())?;
        Response::read(stream, request.method == "HEAD")
    }

    /// Signs a request's "string to sign", or the policy of a form.
    pub(crate) fn sign(&self, scope: &str, text: &str) -> String {
        let sign = |key: Vec<u8>, part: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
        };
        let secret = format!("AWS4{}", self.secret).into_bytes();
        hex(&scope.split('/').chain([text]).fold(secret, sign))
    }

    /// All of a request but its body.
    pub(crate) fn head(&self, host: &str, request: Request<'_>) -> String {
        let Request { method, target, headers, body } = request;
        let time = timestamp();
        let content = sha256(body);
        let own = [("host", host), ("x-amz-content-sha256", &content), ("x-amz-date", &time)];
        let mut headers = [headers, &own].concat();
        headers.sort_unstable();
        let lines = |end| -> String {
            headers.iter().map(|(name, value)| format!("{name}:{value}{end}")).collect()
        };
        let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut query: Vec<_> = query.split_terminator('&').collect();
        query.sort_unstable();
        let canonical = [method, path, &query.join("&"), &lines("\n"), &names, &content].join("\n");
        let scope = format!("{}/us-east-1/s3/aws4_request", &time[..8]);
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256(canonical.as_bytes()));
        let signature = self.sign(&scope, &text);
        format!(
            "{method} {target} HTTP/1.1\r\n{}content-length: {}\r\nconnection: close\r\n\
             authorization: AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, \
             Signature={signature}\r\n\r\n",
            lines("\r\n"),
            body.len(),
            self.id
        )
    }
}

pub(crate) fn connect(address: &str, patience: Duration) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(patience))?;
    stream.set_write_timeout(Some(patience))?;
    Ok(stream)
}

impl Response {
    /// Reads one response, which may be an interim one.
    pub(crate) fn read(mut stream: impl Read, is_head: bool) -> io::Result<Self> {
        let mut head = String::new();
        let mut byte = [0];
        while !head.ends_with("\r\n\r\n") {
            stream.read_exact(&mut byte)?;
            head.push(byte[0].into());
        }
        let mut response = Self { status: head[9..12].parse().unwrap(), head, body: String::new() };
        let length = response.header("content-length").filter(|_| !is_head);
        let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
        stream.read_exact(&mut body)?;
        response.body = String::from_utf8(body).unwrap();
        Ok(response)
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// The text of the first element with this name.
    pub(crate) fn element(&self, name: &str) -> Option<&str> {
        self.body.split_once(&format!("<{name}>"))?.1.split('<').next()
    }

    /// The status, and the code of an error.
    pub(crate) fn outcome(&self) -> (u16, &str) {
        (self.status, self.element("Code").unwrap_or_default())
    }
}

fn sha256(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The time, as in `20260131T235959Z`.
pub(crate) fn timestamp() -> String {
    let now =
        rcgen::date_time_ymd(1970, 1, 1) + SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let (year, month, day) = now.to_calendar_date();
    let (hour, minute, second) = now.to_hms();
    format!("{year}{:02}{day:02}T{hour:02}{minute:02}{second:02}Z", u8::from(month))
}
