//! Builds and signs requests as a client does, for presigned URLs, the tests and the simulation. It
//! follows Amazon's description, and shares no logic with the code that verifies signatures.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::{digest, hmac};

use crate::text::{hex, http_date, url_encode, xml_date};

/// A request and the key that signs it. What is changed after signing is not covered.
#[derive(Clone)]
pub struct Request {
    pub(crate) method: String,
    /// The path and the query, encoded as in the canonical request.
    pub(crate) target: String,
    pub(crate) headers: Vec<(String, Vec<u8>)>,
    pub(crate) body: Vec<u8>,
    /// The id and the secret of the access key.
    pub(crate) key: (String, String),
    /// The time of the signature, in seconds since 1970.
    pub(crate) time: u64,
    pub(crate) region: &'static str,
    /// Whether `finish` is to add no signature, because there is one already or none is wanted.
    pub(crate) is_signed: bool,
    /// The size of the pieces in which the body arrives, and the error that follows them.
    #[cfg(test)]
    pub(crate) piece: usize,
    #[cfg(test)]
    pub(crate) failure: Option<std::io::ErrorKind>,
}

/// Encodes a key or the value of a parameter.
pub fn encode(text: &str) -> String {
    url_encode(text).into_owned()
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes).as_ref())
}

impl Request {
    /// Begins a request that the key with this id and secret is to sign, at `time` seconds since
    /// 1970. The target must be [encoded](encode).
    pub fn with_key(method: &str, target: &str, (id, secret): (&str, &str), time: u64) -> Self {
        Self {
            method: method.to_owned(),
            target: target.to_owned(),
            headers: Vec::new(),
            body: Vec::new(),
            key: (id.to_owned(), secret.to_owned()),
            time,
            region: "us-east-1",
            is_signed: false,
            #[cfg(test)]
            piece: 100_000,
            #[cfg(test)]
            failure: None,
        }
    }

    /// Sets the header `name` to the time of the signature, formatted by `form`.
    pub(crate) fn dated(self, name: &str, form: fn(u64) -> String) -> Self {
        let date = form(self.time);
        self.header(name, date)
    }

    /// Sets a header, and replaces any other of its name.
    pub fn header(self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.without(name).repeated(name, value)
    }

    pub(crate) fn repeated(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.headers.push((name.to_owned(), value.as_ref().to_vec()));
        self
    }

    pub(crate) fn without(mut self, name: &str) -> Self {
        self.headers.retain(|(known, _)| known != name);
        self
    }

    /// Sets the body and its length.
    pub fn body(self, body: impl AsRef<[u8]>) -> Self {
        let body = body.as_ref().to_vec();
        let request = self.header("content-length", body.len().to_string());
        Self { body, ..request }
    }

    /// Sends the request without a signature, unless it has one already.
    pub fn anonymous(self) -> Self {
        Self { is_signed: true, ..self }
    }

    /// Signs in the `Authorization` header. The signature covers the hash of the body, unless
    /// `x-amz-content-sha256` is already set.
    pub(crate) fn signed(self) -> Self {
        self.with_signature().0
    }

    /// Signs in the query, which is then valid for so many seconds.
    pub fn presigned(mut self, seconds: i64) -> Self {
        let names = self.canonical_headers().into_keys().collect::<Vec<_>>().join("%3B");
        let credential = format!("{}/{}", self.key.0, self.scope()).replace('/', "%2F");
        let date = self.date();
        self.add_query(&format!(
            "X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={credential}&X-Amz-Date={date}\
             &X-Amz-Expires={seconds}&X-Amz-SignedHeaders={names}"
        ));
        let signature = self.signature("UNSIGNED-PAYLOAD");
        self.add_query(&format!("X-Amz-Signature={signature}"));
        self.anonymous()
    }

    /// Signs with Signature Version 2. The request must have no query, `Content-Type` or
    /// `Content-MD5`.
    pub fn signed_v2(self) -> Self {
        let this = if self.is_dated() { self } else { self.dated("date", http_date) };
        let date = this.canonical_headers().remove("date").unwrap_or_default();
        let value = format!("AWS {}:{}", this.key.0, this.signature_v2(&date));
        this.header("authorization", value).anonymous()
    }

    /// Signs like [`signed_v2`](Self::signed_v2), but in the query.
    pub fn presigned_v2(mut self, seconds: u64) -> Self {
        let id = self.key.0.clone();
        let expires = self.time + seconds;
        let signature = encode(&self.signature_v2(&expires.to_string()));
        self.add_query(&format!("AWSAccessKeyId={id}&Expires={expires}&Signature={signature}"));
        self.anonymous()
    }

    /// Turns the body into the file of a form with these fields. Its policy has these `conditions`,
    /// which are JSON values with commas between them, and lasts for so many seconds.
    pub fn in_form(self, fields: &[(&str, &str)], conditions: &str, seconds: u64) -> Self {
        let credential = format!("{}/{}", self.key.0, self.scope());
        let date = self.date();
        let signing = [
            ("x-amz-algorithm", "AWS4-HMAC-SHA256"),
            ("x-amz-credential", &credential),
            ("x-amz-date", &date),
        ];
        let covered = signing.map(|(name, value)| format!(r#"{{"{name}":"{value}"}}"#)).join(",");
        let end = xml_date(self.time + seconds);
        let policy = BASE64
            .encode(format!(r#"{{"expiration":"{end}","conditions":[{covered},{conditions}]}}"#));
        let signature = self.sign_text(&policy);
        let signed = [("policy", &*policy), ("x-amz-signature", &signature)];

        let start = "--form-boundary\r\nContent-Disposition: form-data; name=";
        let fields = fields.iter().chain(&signing).chain(&signed);
        let fields: Vec<_> =
            fields.map(|(name, value)| format!("{start}\"{name}\"\r\n\r\n{value}\r\n")).collect();
        let front = format!("{}{start}\"file\"; filename=\"a; b.png\"\r\n\r\n", fields.concat());
        let body = [front.as_bytes(), &self.body, b"\r\n--form-boundary--\r\n"].concat();
        self.header("content-type", "multipart/form-data; boundary=form-boundary")
            .body(body)
            .anonymous()
    }

    /// Frames the body in chunks without signatures, and a trailer such as `name:value`.
    pub fn in_chunks(self, size: usize, trailer: &str) -> Self {
        let mut framed = Vec::new();
        for chunk in self.body.chunks(size) {
            framed.extend([format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat());
        }
        framed.extend(format!("0\r\n{trailer}\r\n\r\n").bytes());
        self.announce("STREAMING-UNSIGNED-PAYLOAD-TRAILER", Some(trailer)).body(framed)
    }

    /// Signs the request, each chunk of its body, and the trailer.
    pub fn in_signed_chunks(self, size: usize, trailer: Option<&str>) -> Self {
        let suffix = if trailer.is_some() { "-TRAILER" } else { "" };
        let mode = format!("STREAMING-AWS4-HMAC-SHA256-PAYLOAD{suffix}");
        let (request, mut previous) = self.announce(&mode, trailer).with_signature();
        let mut framed = Vec::new();
        for chunk in request.body.chunks(size).chain([&b""[..]]) {
            let hashes = format!("{previous}\n{}\n{}", sha256(b""), sha256(chunk));
            previous = request.sign("AWS4-HMAC-SHA256-PAYLOAD", &hashes);
            framed.extend(format!("{:x};chunk-signature={previous}\r\n", chunk.len()).bytes());
            framed.extend_from_slice(chunk);
            if chunk.is_empty()
                && let Some(trailer) = trailer
            {
                let hashes = format!("{previous}\n{}", sha256(format!("{trailer}\n").as_bytes()));
                let signature = request.sign("AWS4-HMAC-SHA256-TRAILER", &hashes);
                framed.extend(
                    format!("{trailer}\r\nx-amz-trailer-signature:{signature}\r\n").bytes(),
                );
            }
            framed.extend(b"\r\n");
        }
        request.body(framed)
    }

    /// Signs the request, unless that was done. Fails if its target or a header is malformed.
    pub fn finish(self) -> http02::Result<http02::Request<Vec<u8>>> {
        let this = if self.is_signed { self } else { self.signed() };
        let mut request = http02::Request::builder().method(&*this.method).uri(&this.target);
        for (name, value) in this.headers {
            request = request.header(name, value);
        }
        request.body(this.body)
    }

    pub(crate) fn add_query(&mut self, query: &str) {
        self.target.push(if self.target.contains('?') { '&' } else { '?' });
        self.target.push_str(query);
    }

    /// Sets the headers that announce a chunked body: its mode, its trailer and its decoded length.
    fn announce(self, mode: &str, trailer: Option<&str>) -> Self {
        let mut request = self.header("x-amz-content-sha256", mode);
        if let Some((name, _)) = trailer.and_then(|trailer| trailer.split_once(':')) {
            request = request.header("x-amz-trailer", name);
        }
        let length = request.body.len().to_string();
        request.header("x-amz-decoded-content-length", length)
    }

    /// Adds the `Authorization` header of Signature Version 4, and also returns the signature.
    fn with_signature(self) -> (Self, String) {
        let known = self.canonical_headers().remove("x-amz-content-sha256");
        let hash = known.unwrap_or_else(|| sha256(&self.body));
        let date = self.date();
        let this = if self.is_dated() { self } else { self.header("x-amz-date", date) };
        let this = this.header("x-amz-content-sha256", &hash);
        let names = this.canonical_headers().into_keys().collect::<Vec<_>>().join(";");
        let id = &this.key.0;
        let scope = this.scope();
        let signature = this.signature(&hash);
        let value = format!(
            "AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}"
        );
        (this.header("authorization", value).anonymous(), signature)
    }

    fn is_dated(&self) -> bool {
        self.headers.iter().any(|(name, _)| name == "date" || name == "x-amz-date")
    }

    fn canonical_headers(&self) -> BTreeMap<String, String> {
        let mut headers = BTreeMap::<_, Vec<_>>::new();
        for (name, value) in self.headers.iter().filter(|(name, _)| name != "content-length") {
            headers.entry(name.clone()).or_default().push(String::from_utf8_lossy(value));
        }
        headers.into_iter().map(|(name, values)| (name, values.join(","))).collect()
    }

    /// Builds the canonical request, with `hash` as the hash of the body, and signs it.
    fn signature(&self, hash: &str) -> String {
        let (path, query) = self.target.split_once('?').unwrap_or((&self.target, ""));
        let pairs = query.split('&').filter(|pair| !pair.is_empty());
        let pairs: BTreeMap<_, _> =
            pairs.map(|it| it.split_once('=').unwrap_or((it, ""))).collect();
        let query: Vec<_> = pairs.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let headers = self.canonical_headers();
        let squeezed = |value: &str| Vec::from_iter(value.split_ascii_whitespace()).join(" ");
        let lines: Vec<_> =
            headers.iter().map(|(name, value)| format!("{name}:{}\n", squeezed(value))).collect();
        let names = headers.into_keys().collect::<Vec<_>>().join(";");
        let query = query.join("&").replace('/', "%2F");
        let canonical = [&self.method, path, &query, &lines.concat(), &names, hash].join("\n");
        self.sign("AWS4-HMAC-SHA256", &sha256(canonical.as_bytes()))
    }

    fn sign(&self, kind: &str, hashes: &str) -> String {
        let date = self.date();
        let scope = self.scope();
        self.sign_text(&format!("{kind}\n{date}\n{scope}\n{hashes}"))
    }

    /// Derives the signing key with one HMAC for each part of the scope. A last HMAC signs `text`.
    fn sign_text(&self, text: &str) -> String {
        let secret = format!("AWS4{}", self.key.1).into_bytes();
        hex(&self.scope().split('/').chain([text]).fold(secret, |key, text| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
        }))
    }

    fn signature_v2(&self, date: &str) -> String {
        let mut headers = self.canonical_headers();
        headers.retain(|name, _| name.starts_with("x-amz-"));
        let lines: Vec<_> =
            headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let text = format!("{}\n\n\n{date}\n{}{}", self.method, lines.concat(), self.target);
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, self.key.1.as_bytes());
        BASE64.encode(hmac::sign(&key, text.as_bytes()))
    }

    fn date(&self) -> String {
        xml_date(self.time).replace(['-', ':'], "").replace(".000", "")
    }

    fn scope(&self) -> String {
        format!("{}/{}/s3/aws4_request", &self.date()[..8], self.region)
    }
}
