//! A minimal S3 client. It signs each request with Signature Version 4, without its payload.

use std::fmt::Write;
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use jangada_cluster_bench::http::Http;
use ring::{digest, hmac};
use time::UtcDateTime;

use crate::content::{Contents, accepted};

pub(crate) const REGION: &str = "us-east-1";
const SIGNED_HEADERS: &str = "host;x-amz-content-sha256;x-amz-date";
const PAYLOAD: &str = "UNSIGNED-PAYLOAD";

/// An S3 port, and an access key for it.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) address: String,
    pub(crate) key: String,
    pub(crate) secret: String,
}

/// One connection. Paths are `/BUCKET/KEY`, and need no encoding.
pub(crate) struct S3 {
    http: Http,
    endpoint: Endpoint,
    /// The scope of the last request, which has its day, and the key for that.
    signing: Option<(String, hmac::Key)>,
    contents: Contents,
}

impl S3 {
    /// Connects for objects of up to this size.
    pub(crate) async fn connect(endpoint: &Endpoint, size: usize) -> Result<Self> {
        let http = Http::connect(&endpoint.address).await?;
        let contents = Contents::new(size);
        Ok(Self { http, endpoint: endpoint.clone(), signing: None, contents })
    }

    /// Makes a request, which must succeed. Returns the body of the response.
    pub(crate) async fn ask(
        &mut self,
        method: &str,
        path: &str,
        query: &[(&str, &str)],
        body: &str,
    ) -> Result<String> {
        self.begin(method, path, query, body.len());
        self.http.send(body.as_bytes()).await?;
        let head = accepted(&mut self.http).await?;
        Ok(String::from_utf8(self.http.body(&head).await?.into())?)
    }

    /// Writes a range of a content as an object, or a part of one. Returns its ETag.
    pub(crate) async fn put(
        &mut self,
        path: &str,
        query: &[(&str, &str)],
        version: u64,
        range: Range<usize>,
    ) -> Result<String> {
        self.begin("PUT", path, query, range.len());
        self.contents.send(&mut self.http, version, range).await?;
        let head = accepted(&mut self.http).await?;
        self.http.body(&head).await?;
        head.etag.context("a PUT has no ETag")
    }

    /// Reads an object, which must have this content.
    pub(crate) async fn get(&mut self, path: &str, version: u64, size: usize) -> Result<()> {
        self.begin("GET", path, &[], 0);
        self.contents.check(&mut self.http, version, size).await
    }

    /// Lists a bucket in pages of 1,000. It must have exactly these keys.
    pub(crate) async fn list(
        &mut self,
        bucket: &str,
        mut keys: impl Iterator<Item = String>,
    ) -> Result<()> {
        let mut token: Option<String> = None;
        loop {
            let mut query: Vec<_> = token.iter().map(|it| ("continuation-token", &**it)).collect();
            query.extend([("list-type", "2"), ("max-keys", "1000")]);
            let page = self.ask("GET", bucket, &query, "").await?;
            for key in elements(&page, "Key") {
                let due = keys.next();
                ensure!(due.as_deref() == Some(key), "{key} is listed in place of {due:?}");
            }
            if elements(&page, "IsTruncated").next() != Some("true") {
                ensure!(keys.next().is_none(), "the listing ends early");
                return Ok(());
            }
            let next = elements(&page, "NextContinuationToken").next();
            token = Some(next.context("a truncated page has no token")?.to_owned());
        }
    }

    /// Begins a signed request. The parameters must be sorted.
    fn begin(&mut self, method: &str, path: &str, query: &[(&str, &str)], length: usize) {
        let query = query.iter().map(|(name, value)| format!("{name}={}", encoded(value)));
        let query = query.collect::<Vec<_>>().join("&");
        let now = UtcDateTime::now();
        let day = format!("{}{:02}{:02}", now.year(), now.month() as u8, now.day());
        let date = format!("{day}T{:02}{:02}{:02}Z", now.hour(), now.minute(), now.second());
        let Endpoint { address, key, secret } = &self.endpoint;
        self.signing.take_if(|(scope, _)| !scope.starts_with(&day));
        let (scope, signing_key) = self.signing.get_or_insert_with(|| {
            let scope = format!("{day}/{REGION}/s3/aws4_request");
            let first = hmac::Key::new(hmac::HMAC_SHA256, format!("AWS4{secret}").as_bytes());
            let derived = scope.split('/').fold(first, |key, part| {
                hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref())
            });
            (scope, derived)
        });
        let canonical = format!(
            "{method}\n{path}\n{query}\nhost:{address}\nx-amz-content-sha256:{PAYLOAD}\n\
             x-amz-date:{date}\n\n{SIGNED_HEADERS}\n{PAYLOAD}"
        );
        let hash = hex(digest::digest(&digest::SHA256, canonical.as_bytes()).as_ref());
        let signed = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{hash}");
        let signature = hex(hmac::sign(signing_key, signed.as_bytes()).as_ref());
        let headers = format!(
            "x-amz-content-sha256: {PAYLOAD}\r\nx-amz-date: {date}\r\n\
             authorization: AWS4-HMAC-SHA256 Credential={key}/{scope}, \
             SignedHeaders={SIGNED_HEADERS}, Signature={signature}\r\n"
        );
        let target = if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") };
        let length = matches!(method, "PUT" | "POST").then_some(length);
        self.http.begin(method, &target, &headers, length);
    }
}

/// The texts of the elements with this name.
pub(crate) fn elements<'a>(xml: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    xml.split('<').filter_map(move |tag| tag.strip_prefix(name)?.strip_prefix('>'))
}

fn encoded(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        let _ = if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.write_char(byte.into())
        } else {
            write!(encoded, "%{byte:02X}")
        };
    }
    encoded
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
}
