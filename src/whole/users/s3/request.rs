//! The S3 client of the simulation. It signs requests in the various ways that real clients do, and
//! retries them as the AWS SDKs do.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use jangada_client::AccessKey;
use jangada_s3::internal::signer::{self, encode};
use tokio::time::sleep;
use uuid::Uuid;

use super::checksum::{Algorithm, Checksum, content_md5};
use super::reply::Reply;
use crate::cluster::{Cluster, Port};
use crate::network::NoAnswer;
use crate::random::Rng;
use crate::users::names::BUCKET;

const MAX_ATTEMPTS: u32 = 6;
/// No further attempt begins after this time.
const RETRY_TIMEOUT: Duration = Duration::from_secs(8);

/// What all attempts at a request have in common.
#[derive(Default)]
pub(super) struct Request {
    pub(super) method: Method,
    /// The percent-encoded path and query.
    target: String,
    headers: BTreeMap<String, String>,
    pub(super) body: Bytes,
    /// The checksum of the body, which is sent as a header or as a trailer.
    pub(super) checksum: Option<Checksum>,
    /// By how many seconds the clock of the client is behind.
    pub(super) clock_lag: u64,
    pub(super) sender: Sender,
}

/// The kind of client that sends a request.
#[derive(Default, PartialEq)]
pub(super) enum Sender {
    #[default]
    Sdk,
    /// A browser that has no access key.
    Anybody,
    /// A browser with a signed form, whose policy allows a file of up to `most_bytes`.
    Form { key: String, most_bytes: usize },
}

/// One call of an SDK, which may take several attempts.
pub(super) struct Invocation {
    /// The `amz-sdk-invocation-id`, by which the servers recognize a retry. Without an ID, a write
    /// is sent only once.
    id: Option<Uuid>,
    key: AccessKey,
    signing: Signing,
    /// Whether the bucket goes into the host name (virtual-hosted style) instead of the path.
    is_host_style: bool,
    /// How many attempts may have reached a server.
    pub(super) attempts: u32,
}

/// How a request is signed. All methods use Signature Version 4, unless their name says version 2.
#[derive(Clone, Copy, Debug)]
enum Signing {
    /// The signature is in the `Authorization` header, and covers the body.
    Header,
    /// Like `Header`, but the signature does not cover the body.
    UnsignedPayload,
    /// The signature is in the query of the URL.
    Presigned,
    /// The body is sent in `aws-chunked` encoding, with a signature for each chunk.
    SignedChunks,
    /// The body is sent in `aws-chunked` encoding, with only a checksum at its end.
    UnsignedChunks,
    Version2,
    PresignedVersion2,
    /// The [`Sender`] is a browser, which signs nothing itself.
    Browser,
}

impl Request {
    /// Creates a request for `path`, which is empty, `BUCKET` or `BUCKET/KEY`.
    pub(super) fn new(method: Method, path: &str) -> Self {
        Self { method, target: format!("/{}", encode(path)), ..Self::default() }
    }

    pub(super) fn parameter(&mut self, name: &str, value: impl fmt::Display) -> &mut Self {
        let separator = if self.target.contains('?') { '&' } else { '?' };
        self.target += &format!("{separator}{name}={}", encode(&value.to_string()));
        self
    }

    pub(super) fn header(&mut self, name: &str, value: impl fmt::Display) -> &mut Self {
        self.headers.insert(name.to_owned(), value.to_string());
        self
    }

    /// Sets the body, with its checksum by this algorithm, and sometimes with its MD5.
    pub(super) fn content(&mut self, rng: &mut Rng, body: Bytes, algorithm: Option<Algorithm>) {
        if rng.chance(0.2) {
            self.header("content-md5", content_md5(&body));
        }
        self.checksum = algorithm.map(|it| it.checksum(&body));
        self.body = body;
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "S3 {} {:.200}", self.method, self.target)?;
        if let Sender::Form { key, .. } = &self.sender {
            write!(f, ", a form for {key:.80}")?;
        }
        self.headers.iter().try_for_each(|(name, value)| write!(f, ", {name}: {value:.80}"))?;
        if self.body.is_empty() { Ok(()) } else { write!(f, ", {} B", self.body.len()) }
    }
}

impl Invocation {
    /// Prepares a call, with a random signing method that suits the request.
    pub(super) fn new(rng: &mut Rng, request: &Request, key: &AccessKey) -> Self {
        // Use Signature Version 2 only for a request on an object, without headers or a query.
        let is_bare = request.headers.is_empty() && !request.target.contains('?');
        let fits_version_2 = is_bare && request.target.matches('/').count() > 1;
        let signing = match rng.below(12) {
            _ if request.sender != Sender::Sdk => Signing::Browser,
            0 => Signing::UnsignedPayload,
            1 => Signing::Presigned,
            2 if fits_version_2 => Signing::Version2,
            3 if fits_version_2 => Signing::PresignedVersion2,
            4..7 if !request.body.is_empty() => Signing::SignedChunks,
            7..10 if request.checksum.is_some() => Signing::UnsignedChunks,
            _ => Signing::Header,
        };

        // A presigned URL or a browser's request is not sent by an SDK, so it has no invocation ID.
        let is_without_sdk =
            matches!(signing, Signing::Presigned | Signing::PresignedVersion2 | Signing::Browser);
        let id = if is_without_sdk { None } else { Some(rng.uuid()) };
        let is_host_style = !is_bare && rng.chance(0.2);
        Self { id, key: key.clone(), signing, is_host_style, attempts: 0 }
    }

    pub(super) fn without_id(self) -> Self {
        Self { id: None, ..self }
    }

    pub(super) fn has_id(&self) -> bool {
        self.id.is_some()
    }

    /// Sends the request to random servers, with exponential backoff and full jitter, until a reply
    /// is final. Returns `None` if it gives up.
    pub(super) async fn send(
        &mut self,
        cluster: &Cluster,
        rng: &mut Rng,
        request: &Request,
    ) -> Option<Reply> {
        let deadline = cluster.now() + RETRY_TIMEOUT;
        for failures in 0..MAX_ATTEMPTS {
            let time = cluster.wall_clock().as_secs() - request.clock_lag;
            let response = cluster.send(rng, Port::S3, |host| self.sign(request, host, time)).await;
            let outcome = response.map(|it| Reply::new(&it, self.attempts > 0));
            let summary = outcome.as_ref().map(Reply::summary);
            let signing = self.signing;
            cluster.note(format_args!("{request} ({signing:?} #{}): {summary:?}", self.attempts));

            if !matches!(outcome, Err(NoAnswer::NotSent)) {
                self.attempts += 1;
            }
            if let Some(reply) = outcome.ok().filter(Reply::is_final) {
                return Some(reply);
            }

            // Retry only if the request cannot take effect twice: the servers can deduplicate it by
            // its ID, it only reads, or no attempt has reached a server yet.
            let may_retry = self.has_id() || request.method.is_safe() || self.attempts == 0;
            if !may_retry || cluster.now() > deadline {
                break;
            }
            sleep(rng.millis(0..100 << failures)).await;
        }
        None
    }

    /// Builds and signs the next attempt. `time` is the client's Unix time, in seconds.
    pub(super) fn sign(&self, request: &Request, host: &str, time: u64) -> http::Request<Bytes> {
        let key = (&*self.key.id, self.key.secret.as_deref().unwrap_or_default());
        let (host, target) = match request.target.strip_prefix(&format!("/{BUCKET}/")) {
            Some(rest) if self.is_host_style => {
                (format!("{BUCKET}.s3.example.org"), format!("/{rest}"))
            }
            _ => (host.to_owned(), request.target.clone()),
        };
        let mut builder = signer::Request::with_key(request.method.as_str(), &target, key, time);
        builder = builder.header("host", host).body(&request.body);
        for (name, value) in &request.headers {
            builder = builder.header(name, value);
        }

        // The SDKs send these headers, by which a server recognizes a retry.
        if let Some(id) = self.id {
            let attempt = format!("attempt={}; max={MAX_ATTEMPTS}", self.attempts + 1);
            builder = builder.header("amz-sdk-invocation-id", id.to_string());
            builder = builder.header("amz-sdk-request", attempt);
        }

        // A chunked body has its checksum in a trailer, and any other body in a header.
        let checksum = request.checksum.as_ref().map(|it| (it.algorithm.header(), &it.value));
        if matches!(self.signing, Signing::SignedChunks | Signing::UnsignedChunks) {
            builder = builder.header("content-encoding", "aws-chunked");
        } else if let Some((name, value)) = &checksum {
            builder = builder.header(name, value);
        }
        let trailer = checksum.map(|(name, value)| format!("{name}:{value}"));
        let chunk_size = (request.body.len() / 3).clamp(16, 64 << 10);

        // Presigned URLs and forms are valid for 600 seconds.
        let signed = match self.signing {
            Signing::Header => builder,
            Signing::UnsignedPayload => builder.header("x-amz-content-sha256", "UNSIGNED-PAYLOAD"),
            Signing::Presigned => builder.presigned(600),
            Signing::SignedChunks => builder.in_signed_chunks(chunk_size, trailer.as_deref()),
            Signing::UnsignedChunks => builder.in_chunks(chunk_size, &trailer.unwrap_or_default()),
            Signing::Version2 => builder.signed_v2(),
            Signing::PresignedVersion2 => builder.presigned_v2(600),
            Signing::Browser => match &request.sender {
                Sender::Form { key, most_bytes } => {
                    let any = r#"["starts-with","$bucket",""],["starts-with","$key",""]"#;
                    let policy = format!(r#"{any},["content-length-range",0,{most_bytes}]"#);
                    builder.in_form(&[("key", key)], &policy, 600)
                }
                Sender::Sdk | Sender::Anybody => builder.anonymous(),
            },
        };

        const VALID: &str = "invariant: the target and the headers are encoded";
        // Copy the signed request into another `http::Request`. The signer uses the server's
        // version of the `http` crate, and the simulated clients use a newer one.
        let (head, body) = signed.finish().expect(VALID).into_parts();
        let mut converted =
            http::Request::builder().method(&request.method).uri(head.uri.to_string());
        for (name, value) in &head.headers {
            converted = converted.header(name.as_str(), value.as_bytes());
        }
        converted.body(body.into()).expect(VALID)
    }
}
