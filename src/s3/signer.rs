//! Builds and signs requests as a client does, for presigned URLs, the tests and the simulation. It
//! follows Amazon's description, and shares no logic with the code that verifies signatures.
//!
//! Amazon's Signature Version 4 takes three steps:
//!
//! 1. Write the *canonical request*: the method, the path, the query, the headers and the hash of
//!    the body, in a normalized form.
//! 2. Write the *string to sign*: the algorithm, the time, the *scope* (the day, the region and the
//!    service), and the hash of the canonical request.
//! 3. Sign that string with a key that is derived from the secret and the scope.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::{digest, hmac};

use crate::text::{hex, http_date, url_encode, xml_date};

/// A builder for a request, with the access key that signs it. The signature does not cover changes
/// that are made after signing.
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
    /// If set, `finish` adds no signature: the request is either signed already, or meant to be
    /// anonymous.
    pub(crate) is_signed: bool,
    /// The size of the pieces in which a test delivers the body.
    #[cfg(test)]
    pub(crate) piece: usize,
    /// An error that a test delivers after the last piece.
    #[cfg(test)]
    pub(crate) failure: Option<std::io::ErrorKind>,
}

/// Percent-encodes an object key or the value of a query parameter.
pub fn encode(text: &str) -> String {
    url_encode(text).into_owned()
}

/// Returns the SHA-256 of `bytes` in hexadecimal.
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

    /// Sets the header `name` to the time of the signature, formatted by `format_date`.
    pub(crate) fn dated(self, name: &str, format_date: fn(u64) -> String) -> Self {
        let date = format_date(self.time);
        self.header(name, date)
    }

    /// Sets a header, and removes any earlier headers with the same name.
    pub fn header(self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.without(name).repeated(name, value)
    }

    /// Adds a header, and keeps any earlier headers with the same name.
    pub(crate) fn repeated(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.headers.push((name.to_owned(), value.as_ref().to_vec()));
        self
    }

    /// Removes all headers with this name.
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

    /// Keeps `finish` from adding a signature. The request is then anonymous, unless it was signed
    /// before. The signing methods call this, too, so that no request is signed twice.
    pub fn anonymous(self) -> Self {
        Self { is_signed: true, ..self }
    }

    /// Signs in the `Authorization` header. The signature covers the hash of the body, unless
    /// `x-amz-content-sha256` is already set.
    pub(crate) fn signed(self) -> Self {
        self.with_signature().0
    }

    /// Puts the signature into the query, which makes a presigned URL that is valid for `seconds`.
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
        let request = if self.is_dated() { self } else { self.dated("date", http_date) };
        let date = request.canonical_headers().remove("date").unwrap_or_default();
        let value = format!("AWS {}:{}", request.key.0, request.signature_v2(&date));
        request.header("authorization", value).anonymous()
    }

    /// Signs like [`signed_v2`](Self::signed_v2), but in the query.
    pub fn presigned_v2(mut self, seconds: u64) -> Self {
        let id = self.key.0.clone();
        let expires = self.time + seconds;
        let signature = encode(&self.signature_v2(&expires.to_string()));
        self.add_query(&format!("AWSAccessKeyId={id}&Expires={expires}&Signature={signature}"));
        self.anonymous()
    }

    /// Turns the request into a browser upload: a signed form with these `fields`, whose file is
    /// the current body. The form's policy expires after `seconds`, and has these `conditions`,
    /// which are comma-separated JSON values.
    pub fn in_form(self, fields: &[(&str, &str)], conditions: &str, seconds: u64) -> Self {
        // Build and sign the policy. It must also cover the fields that describe the signature.
        let credential = format!("{}/{}", self.key.0, self.scope());
        let date = self.date();
        let signing_fields = [
            ("x-amz-algorithm", "AWS4-HMAC-SHA256"),
            ("x-amz-credential", &credential),
            ("x-amz-date", &date),
        ];
        let covered =
            signing_fields.map(|(name, value)| format!(r#"{{"{name}":"{value}"}}"#)).join(",");
        let end = xml_date(self.time + seconds);
        let policy = BASE64
            .encode(format!(r#"{{"expiration":"{end}","conditions":[{covered},{conditions}]}}"#));
        let signature = self.sign_text(&policy);
        let policy_fields = [("policy", &*policy), ("x-amz-signature", &signature)];

        // Encode all fields as `multipart/form-data`, with the file last.
        let start = "--form-boundary\r\nContent-Disposition: form-data; name=";
        let fields = fields.iter().chain(&signing_fields).chain(&policy_fields);
        let fields: Vec<_> =
            fields.map(|(name, value)| format!("{start}\"{name}\"\r\n\r\n{value}\r\n")).collect();
        let front = format!("{}{start}\"file\"; filename=\"a; b.png\"\r\n\r\n", fields.concat());
        let body = [front.as_bytes(), &self.body, b"\r\n--form-boundary--\r\n"].concat();
        self.header("content-type", "multipart/form-data; boundary=form-boundary")
            .body(body)
            .anonymous()
    }

    /// Frames the body in unsigned chunks of `size` bytes, followed by `trailer`, which has the
    /// form `name:value`.
    pub fn in_chunks(self, size: usize, trailer: &str) -> Self {
        let mut framed = Vec::new();
        for chunk in self.body.chunks(size) {
            framed.extend([format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat());
        }
        framed.extend(format!("0\r\n{trailer}\r\n\r\n").bytes());
        self.announce("STREAMING-UNSIGNED-PAYLOAD-TRAILER", Some(trailer)).body(framed)
    }

    /// Frames the body in chunks of `size` bytes, and signs the request, each chunk and the
    /// trailer.
    pub fn in_signed_chunks(self, size: usize, trailer: Option<&str>) -> Self {
        let suffix = if trailer.is_some() { "-TRAILER" } else { "" };
        let mode = format!("STREAMING-AWS4-HMAC-SHA256-PAYLOAD{suffix}");
        let (request, mut previous) = self.announce(&mode, trailer).with_signature();

        // Each signature covers the previous one, starting with the signature of the request.
        // Amazon's format then has the hash of an empty string, and the hash of the chunk. An empty
        // chunk ends the body.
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
        let request = if self.is_signed { self } else { self.signed() };
        let mut builder = http02::Request::builder().method(&*request.method).uri(&request.target);
        for (name, value) in request.headers {
            builder = builder.header(name, value);
        }
        builder.body(request.body)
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
        // Add the date and the hash of the body, unless the caller has set those headers.
        let preset_hash = self.canonical_headers().remove("x-amz-content-sha256");
        let hash = preset_hash.unwrap_or_else(|| sha256(&self.body));
        let date = self.date();
        let request = if self.is_dated() { self } else { self.header("x-amz-date", date) };
        let request = request.header("x-amz-content-sha256", &hash);

        let names = request.canonical_headers().into_keys().collect::<Vec<_>>().join(";");
        let id = &request.key.0;
        let scope = request.scope();
        let signature = request.signature(&hash);
        let value = format!(
            "AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}"
        );
        (request.header("authorization", value).anonymous(), signature)
    }

    fn is_dated(&self) -> bool {
        self.headers.iter().any(|(name, _)| name == "date" || name == "x-amz-date")
    }

    /// Returns the headers to sign, by name: all except `content-length`. The values of a repeated
    /// header are joined with commas.
    fn canonical_headers(&self) -> BTreeMap<String, String> {
        let mut headers = BTreeMap::<_, Vec<_>>::new();
        for (name, value) in self.headers.iter().filter(|(name, _)| name != "content-length") {
            headers.entry(name.clone()).or_default().push(String::from_utf8_lossy(value));
        }
        headers.into_iter().map(|(name, values)| (name, values.join(","))).collect()
    }

    /// Builds the canonical request, with `hash` as the hash of the body, and signs it.
    fn signature(&self, hash: &str) -> String {
        // Sort the query parameters by name.
        let (path, query) = self.target.split_once('?').unwrap_or((&self.target, ""));
        let pairs = query.split('&').filter(|pair| !pair.is_empty());
        let pairs: BTreeMap<_, _> =
            pairs.map(|it| it.split_once('=').unwrap_or((it, ""))).collect();
        let query: Vec<_> = pairs.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let query = query.join("&").replace('/', "%2F");

        // List the headers, with each run of white space collapsed to one space.
        let headers = self.canonical_headers();
        let squeezed = |value: &str| Vec::from_iter(value.split_ascii_whitespace()).join(" ");
        let lines: Vec<_> =
            headers.iter().map(|(name, value)| format!("{name}:{}\n", squeezed(value))).collect();
        let names = headers.into_keys().collect::<Vec<_>>().join(";");

        let canonical = [&self.method, path, &query, &lines.concat(), &names, hash].join("\n");
        self.sign("AWS4-HMAC-SHA256", &sha256(canonical.as_bytes()))
    }

    /// Builds the "string to sign" of Signature Version 4, and returns its signature. `kind` is the
    /// first line of that string, and `hashes` its last lines.
    fn sign(&self, kind: &str, hashes: &str) -> String {
        let date = self.date();
        let scope = self.scope();
        self.sign_text(&format!("{kind}\n{date}\n{scope}\n{hashes}"))
    }

    /// Derives the signing key with one HMAC for each part of the scope. A last HMAC signs `text`.
    fn sign_text(&self, text: &str) -> String {
        let secret = format!("AWS4{}", self.key.1).into_bytes();
        let signature = self.scope().split('/').chain([text]).fold(secret, |key, input| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), input.as_bytes()).as_ref().to_vec()
        });
        hex(&signature)
    }

    /// Returns the signature of Version 2. `date` is the `Date` header, or the expiry time of a
    /// presigned URL.
    fn signature_v2(&self, date: &str) -> String {
        let mut headers = self.canonical_headers();
        headers.retain(|name, _| name.starts_with("x-amz-"));
        let lines: Vec<_> =
            headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        // The two empty lines stand for `Content-MD5` and `Content-Type`, which must be absent.
        let text = format!("{}\n\n\n{date}\n{}{}", self.method, lines.concat(), self.target);
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, self.key.1.as_bytes());
        BASE64.encode(hmac::sign(&key, text.as_bytes()))
    }

    /// Returns the time of the signature in the form `20060301T120000Z`.
    fn date(&self) -> String {
        xml_date(self.time).replace(['-', ':'], "").replace(".000", "")
    }

    /// Returns the credential scope, such as `20060301/us-east-1/s3/aws4_request`.
    fn scope(&self) -> String {
        format!("{}/{}/s3/aws4_request", &self.date()[..8], self.region)
    }
}
