//! Verifies AWS signatures (Versions 2 and 4) of requests, of upload forms, and of the chunks of a
//! body.
//!
//! A signature is an HMAC of a *string to sign*, which the client derives from its request. The
//! server rebuilds that string and checks the HMAC. Clients differ in how they build it, so the
//! server tries every variant that Amazon accepts. The crate `ring` does the cryptography.
//!
//! Version 4 does not sign with the secret itself. It uses a *signing key*, which is derived from
//! the secret and a *scope* of the form `DAY/REGION/s3/aws4_request`.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::VecDeque;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use http02::HeaderValue;
use ring::digest::{self, SHA256};
use ring::hmac;

use crate::codes::{S3Error, S3Result, s3_error};
use crate::gate::{Claim, Head, Scheme, V4, is_subresource, parameters_of};
use crate::text::{hex, unhex, url_decode, url_encode};

/// The SHA-256 of no bytes.
const EMPTY_HASH: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// The parameters that every signer of version 2 covers, besides `response-*`.
const V2_SUBRESOURCES: &str = "accelerate acl analytics cors delete inventory lifecycle location \
    logging metrics notification object-lock partNumber policy replication requestPayment restore \
    select select-type tagging torrent uploadId uploads versionId versioning versions website";

/// Verifies the Version 4 signatures of one request. They form a chain: the signature of each chunk
/// of the body covers the previous signature.
pub(crate) struct Chain {
    key: hmac::Key,
    /// The lines with the time and the scope, which are part of every string to sign.
    context: String,
    /// The last signature that was verified.
    previous: [u8; 32],
}

/// The maximum number of signing keys that a [`Verifier`] caches.
const MAX_SIGNING_KEYS: usize = 32;

/// Verifies the signatures of requests.
#[derive(Default)]
pub(crate) struct Verifier {
    /// A cache of the signing keys of recent valid signatures, newest first. Deriving a key costs
    /// more than the rest of the verification.
    recent: RefCell<VecDeque<SigningKey>>,
}

/// The cached signing key of one access key, for one day and one region.
struct SigningKey {
    access_key: String,
    scope: String,
    key: hmac::Key,
}

impl Verifier {
    /// Verifies the signature of a request. For Version 4, returns the `Chain` that verifies the
    /// chunks of its body.
    ///
    /// This does not check that the access key exists. The key's `secret` must never change,
    /// because the signing keys derived from it are cached.
    pub(crate) fn verify(
        &self,
        head: &Head,
        &Claim { access_key, signature, ref scheme }: &Claim<'_>,
        secret: impl Fn() -> String,
    ) -> S3Result<Option<Chain>> {
        let v4 = match scheme {
            Scheme::V2 { date } if verify_v2(head, date, signature, &secret()) => return Ok(None),
            Scheme::V2 { .. } => return Err(wrong_signature()),
            Scheme::V4(v4) => v4,
        };

        let mut recent = self.recent.borrow_mut();
        let cached =
            recent.iter().find(|entry| entry.access_key == access_key && entry.scope == v4.scope);
        let key = match cached {
            Some(entry) => entry.key.clone(),
            None => signing_key(v4.scope, &secret()),
        };
        let chain = verify_v4(head, v4, signature, key).ok_or_else(wrong_signature)?;

        // Cache the key only after a valid signature, so that invalid requests cannot evict other
        // keys.
        if cached.is_none() {
            let access_key = access_key.to_owned();
            let scope = v4.scope.to_owned();
            recent.truncate(MAX_SIGNING_KEYS - 1);
            recent.push_front(SigningKey { access_key, scope, key: chain.key.clone() });
        }
        Ok(Some(chain))
    }
}

/// Verifies the signature of a form's policy, which is of version 4 if it has a `scope`.
pub(crate) fn verify_policy(
    policy: &str,
    scope: Option<&str>,
    signature: &str,
    secret: &str,
) -> S3Result {
    let (key, signature) = match scope {
        Some(scope) => (signing_key(scope, secret), unhex::<32>(signature).map(Vec::from)),
        None => (
            hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes()),
            BASE64.decode(signature).ok(),
        ),
    };
    hmac::verify(&key, policy.as_bytes(), &signature.unwrap_or_default())
        .map_err(|_| wrong_signature())
}

fn wrong_signature() -> S3Error {
    s3_error!(
        SignatureDoesNotMatch,
        "the signature is wrong: check the secret, and that no proxy changes the request"
    )
}

/// Derives the Version 4 signing key, with one HMAC for each part of the scope.
fn signing_key(scope: &str, secret: &str) -> hmac::Key {
    let mut key = hmac::Key::new(hmac::HMAC_SHA256, ["AWS4", secret].concat().as_bytes());
    for part in scope.split('/') {
        let tag = hmac::sign(&key, part.as_bytes());
        key = hmac::Key::new(hmac::HMAC_SHA256, tag.as_ref());
    }
    key
}

/// Verifies a Version 4 signature, which covers the hash of a normalized *canonical request*. Tries
/// each form of it that the client may have signed. Returns the chain if one matches.
fn verify_v4(head: &Head, v4: &V4<'_>, signature: &str, key: hmac::Key) -> Option<Chain> {
    // The request's own signature is the first of the chain, so the zeros in `previous` are never
    // signed. `advance` replaces them.
    let mut chain = Chain { key, context: [&v4.time, "\n", v4.scope].concat(), previous: [0; 32] };
    let query = canonical_query(head)?;
    let headers = canonical_headers(head, v4.headers);

    // Some clients sign the path as they send it, and not as the specification encodes it.
    let sent_path = head.uri.path();
    let decoded_path = url_decode(sent_path).ok()?;
    let canonical_path = url_encode(&decoded_path);
    let paths = [Some(&*canonical_path), (sent_path != canonical_path).then_some(sent_path)];

    // The last line of the canonical request is the hash of the body. A presigned URL usually has a
    // placeholder there instead, but may also sign the hash.
    let placeholder = v4.is_presigned.then_some("UNSIGNED-PAYLOAD");
    let payload_hashes = placeholder.into_iter().chain(head.header("x-amz-content-sha256"));

    for payload_hash in payload_hashes {
        for path in paths.into_iter().flatten() {
            let mut request = digest::Context::new(&SHA256);
            for line in
                [head.method.as_str().as_bytes(), path.as_bytes(), query.as_bytes(), &headers]
            {
                request.update(line);
                request.update(b"\n");
            }
            request.update(payload_hash.as_bytes());
            if chain.advance("AWS4-HMAC-SHA256", &hex(request.finish().as_ref()), signature) {
                return Some(chain);
            }
        }
    }
    None
}

/// Returns the query as Version 4 signs it: encoded, sorted, and without the signature itself.
/// Returns `None` if the query cannot be decoded.
fn canonical_query(head: &Head) -> Option<String> {
    let encode = |text: &str| url_encode(text).replace('/', "%2F");
    let mut pairs = Vec::new();
    for pair in parameters_of(&head.uri) {
        let (name, value) = pair.ok()?;
        if !name.eq_ignore_ascii_case("X-Amz-Signature") {
            pairs.push([encode(&name), encode(&value)]);
        }
    }
    pairs.sort_unstable();
    Some(pairs.iter().map(|pair| pair.join("=")).collect::<Vec<_>>().join("&"))
}

/// Returns the headers as Version 4 signs them: a line `name:value` for each of the `signed`
/// headers, an empty line, and the list of their names. A header that is missing counts as empty,
/// because libraries and proxies drop empty ones.
fn canonical_headers(head: &Head, signed: &str) -> Vec<u8> {
    let signed = signed.to_ascii_lowercase();
    let mut names: Vec<_> = signed.split(';').collect();
    names.sort_unstable();
    names.dedup();

    let mut text = Vec::with_capacity(512);
    for name in &names {
        text.extend_from_slice(name.as_bytes());
        text.push(b':');
        let value = head.headers.get(*name).map(HeaderValue::as_bytes).unwrap_or_default();
        // Trim the value, and collapse each run of white space into one space.
        let words = value.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        for (position, word) in words.enumerate() {
            if position > 0 {
                text.push(b' ');
            }
            text.extend_from_slice(word);
        }
        text.push(b'\n');
    }
    text.push(b'\n');
    text.extend_from_slice(names.join(";").as_bytes());
    text
}

impl Chain {
    /// Verifies the signature of the next chunk, whose data has this SHA-256.
    pub(crate) fn verify_chunk(&mut self, hash: &[u8], signature: &str) -> S3Result {
        // Amazon's format for a chunk always has `EMPTY_HASH` between the other two lines.
        let hashes = format!("{}\n{EMPTY_HASH}\n{}", hex(&self.previous), hex(hash));
        if !self.advance("AWS4-HMAC-SHA256-PAYLOAD", &hashes, signature) {
            return Err(s3_error!(SignatureDoesNotMatch, "a chunk is not signed correctly"));
        }
        Ok(())
    }

    /// Verifies the signature of the trailer, which follows the last chunk.
    pub(crate) fn verify_trailer(&mut self, name: &str, value: &str, signature: &str) -> S3Result {
        let line = format!("{}:{value}\n", name.to_ascii_lowercase());
        let hash = digest::digest(&SHA256, line.as_bytes());
        let hashes = format!("{}\n{}", hex(&self.previous), hex(hash.as_ref()));
        if !self.advance("AWS4-HMAC-SHA256-TRAILER", &hashes, signature) {
            return Err(s3_error!(SignatureDoesNotMatch, "the trailer is not signed correctly"));
        }
        Ok(())
    }

    /// Returns whether `signature` is valid for the string to sign that consists of `kind`, the
    /// time, the scope and `hashes`. If so, it becomes the previous signature of the chain.
    fn advance(&mut self, kind: &str, hashes: &str, signature: &str) -> bool {
        let text = [kind, &self.context, hashes].join("\n");
        let Some(signature) = unhex::<32>(signature) else { return false };
        let is_valid = hmac::verify(&self.key, text.as_bytes(), &signature).is_ok();
        if is_valid {
            self.previous = signature;
        }
        is_valid
    }
}

/// Returns whether a Version 2 signature matches one of the strings that the client may have
/// signed.
fn verify_v2(head: &Head, date: &str, signature: &str, secret: &str) -> bool {
    // A `+` that was not escaped in a URL has been read as a space.
    let Ok(signature) = BASE64.decode(signature.replace(' ', "+")) else { return false };

    // Build the string to sign, up to the end of the path.
    let header = |name| head.header(name).unwrap_or_default();
    let mut up_to_path =
        [head.method.as_str(), header("content-md5"), header("content-type"), date, ""].join("\n");
    let mut headers: Vec<_> =
        head.all_headers().filter(|(name, _)| name.starts_with("x-amz-")).collect();
    headers.sort_unstable();
    up_to_path
        .extend(headers.into_iter().flat_map(|(name, value)| [name, ":", value.trim(), "\n"]));
    if head.has_bucket_in_host {
        up_to_path.extend(["/", &head.bucket]);
    }
    up_to_path.push_str(head.uri.path());

    // Try each variant of what follows the path: an optional slash, and the signed part of the
    // query.
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
    // boto3 sends `/bucket` but signs `/bucket/`, which means the same.
    let may_add_slash = head.key.is_empty() && !up_to_path.ends_with('/');
    let path_suffixes: &[&str] = if may_add_slash { &["", "/"] } else { &[""] };
    // Version 2 signs only *subresources*, which are parameters such as `?acl`. Some signers cover
    // just the original list of them, and others also those that S3 has added since. Try both.
    let queries = [subresources_v2(head, |_| false), subresources_v2(head, is_subresource)];
    for &path_suffix in path_suffixes {
        for query in &queries {
            let string_to_sign = [up_to_path.as_str(), path_suffix, query.as_str()].concat();
            if hmac::verify(&key, string_to_sign.as_bytes(), &signature).is_ok() {
                return true;
            }
        }
    }
    false
}

/// Returns the part of the query that Version 2 signs, such as `?acl`. It has the parameters that
/// every signer covers, and those for which `is_also_signed` returns `true`.
fn subresources_v2(head: &Head, is_also_signed: fn(&str) -> bool) -> String {
    let signed = head.query.iter().filter(|(name, _)| {
        name.starts_with("response-")
            || V2_SUBRESOURCES.split_ascii_whitespace().any(|listed| listed == *name)
            || is_also_signed(name)
    });
    let pairs: Vec<_> =
        signed
            .map(|(name, value)| {
                if value.is_empty() {
                    Cow::from(name)
                } else {
                    Cow::from(format!("{name}={value}"))
                }
            })
            .collect();
    if pairs.is_empty() { String::new() } else { format!("?{}", pairs.join("&")) }
}
