//! The benchmark's HTTP client keeps one connection, and makes one request at a time. It is
//! minimal, because the clients share the machine's cores with the servers that they measure.

use std::io::Write;

use anyhow::{Context, Result, bail};
use bytes::{Buf, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// A part of a body up to this size is sent together with the head.
const SMALL: usize = 16 << 10;

pub struct Http {
    stream: TcpStream,
    host: String,
    out: Vec<u8>,
    buffer: BytesMut,
}

/// The head of a response.
pub struct Head {
    pub status: u16,
    /// The length of the body; `None` if it comes in chunks.
    pub length: Option<usize>,
    pub etag: Option<String>,
}

impl Http {
    pub async fn connect(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let host = address.to_owned();
        let out = Vec::new();
        let buffer = BytesMut::with_capacity(8192);
        Ok(Self { stream, host, out, buffer })
    }

    /// Makes a request. Returns the status and the body.
    pub async fn ask(
        &mut self,
        method: &str,
        path: &str,
        body: Option<&[u8]>,
    ) -> Result<(u16, BytesMut)> {
        self.begin(method, path, "", body.map(<[u8]>::len));
        self.send(body.unwrap_or_default()).await?;
        let head = self.head().await?;
        Ok((head.status, self.body(&head).await?))
    }

    /// Makes a `POST` without a body, with one more line in its head.
    pub async fn post(&mut self, path: &str, header: &str) -> Result<(u16, BytesMut)> {
        self.begin("POST", path, &format!("{header}\r\n"), Some(0));
        let head = self.head().await?;
        Ok((head.status, self.body(&head).await?))
    }

    /// Begins a request, with these whole lines in its head.
    pub fn begin(&mut self, method: &str, path: &str, headers: &str, length: Option<usize>) {
        let _ = write!(self.out, "{method} {path} HTTP/1.1\r\nhost: {}\r\n{headers}", self.host);
        if let Some(length) = length {
            let _ = write!(self.out, "content-length: {length}\r\n");
        }
        self.out.extend_from_slice(b"\r\n");
    }

    /// Sends the next part of the request's body.
    pub async fn send(&mut self, part: &[u8]) -> Result<()> {
        if part.len() <= SMALL {
            self.out.extend_from_slice(part);
            return Ok(());
        }
        self.flush().await?;
        Ok(self.stream.write_all(part).await?)
    }

    /// Ends the request, and reads the head of the response.
    pub async fn head(&mut self) -> Result<Head> {
        self.flush().await?;
        loop {
            if let Some((size, head)) = parse(&self.buffer)? {
                self.buffer.advance(size);
                return Ok(head);
            }
            self.more().await?;
        }
    }

    /// Reads the whole body of the response.
    pub async fn body(&mut self, head: &Head) -> Result<BytesMut> {
        if let Some(length) = head.length {
            return self.take(length).await;
        }
        let mut body = BytesMut::new();
        loop {
            match httparse::parse_chunk_size(&self.buffer).ok().context("an invalid chunk")? {
                httparse::Status::Partial => self.more().await?,
                httparse::Status::Complete((line, size)) => {
                    let chunk = self.take(line + size as usize + "\r\n".len()).await?;
                    body.extend_from_slice(&chunk[line..][..size as usize]);
                    if size == 0 {
                        return Ok(body);
                    }
                }
            }
        }
    }

    /// Reads the next bytes of the response.
    pub async fn take(&mut self, length: usize) -> Result<BytesMut> {
        self.buffer.reserve(length.saturating_sub(self.buffer.len()));
        while self.buffer.len() < length {
            self.more().await?;
        }
        Ok(self.buffer.split_to(length))
    }

    async fn flush(&mut self) -> Result<()> {
        self.stream.write_all(&self.out).await?;
        self.out.clear();
        Ok(())
    }

    async fn more(&mut self) -> Result<()> {
        if self.buffer.is_empty() {
            // Takes the whole buffer back, so that a small response needs one system call.
            self.buffer.reserve(8192);
        }
        if self.stream.read_buf(&mut self.buffer).await? == 0 {
            bail!("{} closed the connection", self.host);
        }
        Ok(())
    }
}

/// Parses the head of a response, and returns it with its size. `None` if it is incomplete.
fn parse(bytes: &[u8]) -> Result<Option<(usize, Head)>> {
    let mut headers = [httparse::EMPTY_HEADER; 32];
    let mut response = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(size) = response.parse(bytes)? else { return Ok(None) };
    let header = |name: &str| {
        let found = response.headers.iter().find(|it| it.name.eq_ignore_ascii_case(name));
        found.and_then(|it| std::str::from_utf8(it.value).ok())
    };
    let length = match header("transfer-encoding") {
        Some(_) => None,
        None => Some(header("content-length").map_or(Ok(0), |it| it.trim().parse())?),
    };
    let status = response.code.context("an answer without a status")?;
    Ok(Some((size, Head { status, length, etag: header("etag").map(str::to_owned) })))
}
