//! Keeps an archive in an S3 bucket. The client detects which checksum the object store accepts,
//! and whether the host name of the URL includes the bucket.
//!
//! The crate `object_store` builds and signs the requests. `Transport` sends them through jangada's
//! own HTTP client. The client makes no retries; `Retrying` adds them.

mod response;

use std::fmt;
use std::future::poll_fn;
use std::ops::Range;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body::Body;
use jangada_client::Endpoint;
use jangada_client::internal::{FailureKind, OtherServer};
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::path::Path;
use object_store::{ClientOptions, RetryConfig};

use self::response::Expected;
use super::failure::{Failure, Operation, advice_for_archive, invalid};
use super::location::{Addressing, S3Location};
use super::objects::Objects;
use super::{Bucket, Credentials, Listing, Pending};
use crate::Result;

const NO_CREDENTIALS: &str = "the archive's bucket needs credentials: put AWS_ACCESS_KEY_ID=... \
                              and AWS_SECRET_ACCESS_KEY=... into the file `archive-credentials`, \
                              next to the archive key";

/// The client of an S3 bucket.
pub(super) struct S3 {
    /// The name of the bucket in messages.
    description: String,
    /// One client for each [`Protection`], in the order of its variants.
    clients: [Objects; 4],
    /// The protection that all puts use. The first successful put determines it.
    protection: OnceLock<Protection>,
    /// Whether the store has echoed a CRC in a response, which shows that it verifies CRCs.
    verifies_crc: Arc<AtomicBool>,
    /// The client for listings if the host name turns out to include the bucket; see
    /// [`Addressing::Unknown`].
    host_as_bucket: Option<Objects>,
    /// Whether a listing has shown that the host name includes the bucket.
    is_host_a_bucket: AtomicBool,
}

/// How a put protects its payload against corruption in transit. A bucket with object lock requires
/// a checksum header, but some stores reject all checksum headers.
#[derive(Clone, Copy, PartialEq)]
enum Protection {
    /// A signed payload and a CRC header. The response shows whether the store verifies CRCs.
    SignedWithCrc,
    /// A CRC without a payload signature, for a store that is known to verify CRCs. A signature
    /// needs SHA-256, which takes half the time of writing a restore point on a processor without
    /// SHA instructions.
    Crc,
    /// A signed payload and a SHA-256 checksum header.
    SignedWithSha256,
    /// A signed payload without any checksum header. All requests other than puts use this, too.
    Signed,
}

/// Carries the requests of `object_store` to the one server of the archive. Each error response
/// becomes a [`Failure`], because `object_store` would drop some of its details.
#[derive(Clone)]
struct Transport {
    exchange: Arc<Exchange>,
    verifies_crc: Arc<AtomicBool>,
}

/// A function that sends one HTTP request without retries, as [`OtherServer::exchange`] does.
pub(crate) type Exchange =
    dyn Fn(http::Request<Bytes>) -> BoxFuture<'static, Exchanged> + Send + Sync;

type Exchanged = Result<http::Response<Bytes>, (FailureKind, String)>;

impl S3 {
    pub(super) fn open(
        location: &S3Location,
        credentials: &Credentials,
        idle_timeout: Duration,
    ) -> Result<Self> {
        let ca_bundle = credentials.get("AWS_CA_BUNDLE").map(AsRef::as_ref);
        Self::connect(location, credentials, |endpoint| {
            let server = OtherServer::new(endpoint, ca_bundle, idle_timeout)
                .map_err(|error| invalid(advice_for_archive(&error.to_string())))?;
            Ok(Arc::new(move |request| {
                let server = server.clone();
                Box::pin(async move { server.exchange(request).await })
            }))
        })
    }

    /// Creates a client without contacting the store. `make_exchange` receives the store's
    /// endpoint, and returns the function that sends the requests. Tests use it to simulate a
    /// store.
    pub(super) fn connect(
        location: &S3Location,
        credentials: &Credentials,
        make_exchange: impl FnOnce(Endpoint) -> Result<Arc<Exchange>>,
    ) -> Result<Self> {
        let S3Location { bucket, prefix, addressing, .. } = location;
        let get = |name| credentials.get(name);

        // Require the key ID and the secret. Without them, `object_store` would ask a cloud's
        // metadata service for credentials.
        let id = get("AWS_ACCESS_KEY_ID").ok_or_else(|| invalid(NO_CREDENTIALS))?;
        let secret = get("AWS_SECRET_ACCESS_KEY").ok_or_else(|| invalid(NO_CREDENTIALS))?;
        let region = location.region.as_deref().or(get("AWS_REGION")).or(get("AWS_DEFAULT_REGION"));
        let region = region.unwrap_or("us-east-1");
        let token = get("AWS_SESSION_TOKEN");

        // These values are sent in HTTP headers.
        let header_text = [id, region, token.unwrap_or_default()].concat();
        if !header_text.bytes().all(|it| it.is_ascii_graphic()) {
            return Err(invalid("the credentials must have only visible ASCII characters"));
        }

        // Configure `object_store` to use our transport, and to leave retries to the caller.
        let endpoint = endpoint_of(location, credentials, region)?;
        let exchange = make_exchange(endpoint.clone())?;
        let verifies_crc = Arc::<AtomicBool>::default();
        let builder = AmazonS3Builder::new()
            .with_access_key_id(id)
            .with_secret_access_key(secret)
            .with_region(region)
            .with_bucket_name(bucket)
            .with_endpoint(endpoint.to_string())
            .with_virtual_hosted_style_request(*addressing == Addressing::VirtualHost)
            .with_allow_http(true)
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(Transport { exchange, verifies_crc: verifies_crc.clone() });
        let signed = match token {
            Some(token) => builder.with_token(token),
            None => builder,
        };

        // Build one client for each `Protection`, in the order of its variants.
        let client = |builder: AmazonS3Builder, prefix: &str| -> Result<Objects> {
            let store = builder.build().map_err(invalid)?;
            Ok(Objects::new(store, Path::parse(prefix).map_err(invalid)?))
        };
        let with_checksum = |checksum| signed.clone().with_checksum_algorithm(checksum);
        let clients = [
            client(with_checksum(Checksum::CRC64NVME), prefix)?,
            client(with_checksum(Checksum::CRC64NVME).with_unsigned_payload(true), prefix)?,
            client(with_checksum(Checksum::SHA256), prefix)?,
            client(signed.clone(), prefix)?,
        ];

        // If the host name includes the real bucket, the supposed bucket is part of the prefix.
        let host_as_bucket = if *addressing == Addressing::Unknown {
            let virtual_hosted = signed.with_virtual_hosted_style_request(true);
            Some(client(virtual_hosted, &format!("{bucket}/{prefix}"))?)
        } else {
            None
        };

        Ok(Self {
            description: format!("the bucket `{bucket}` at {endpoint}"),
            clients,
            protection: OnceLock::new(),
            verifies_crc,
            host_as_bucket,
            is_host_a_bucket: AtomicBool::new(false),
        })
    }

    fn client(&self, protection: Protection) -> &Objects {
        &self.clients[protection as usize]
    }

    /// Stores an object with the best protection that the store accepts, and remembers which that
    /// is.
    async fn first_put(&self, name: &str, bytes: Bytes) -> Result<(), Failure> {
        let mut rejections = Vec::new();
        for tried in [Protection::SignedWithCrc, Protection::SignedWithSha256, Protection::Signed] {
            match self.client(tried).put(name, bytes.clone()).await {
                Err(failure) if failure.is_rejection() => rejections.push(failure),
                Err(failure) => return Err(failure),
                Ok(()) => {
                    // If the store verifies CRCs, later puts can do without the slow signature.
                    self.protection.get_or_init(|| match tried {
                        Protection::SignedWithCrc if self.verifies_crc.load(Relaxed) => {
                            Protection::Crc
                        }
                        _ => tried,
                    });
                    return Ok(());
                }
            }
        }
        Err(rejection_to_report(rejections))
    }

    /// Lists a folder. If the URL leaves open whether the host name includes the bucket, first
    /// assumes that it does not, and switches for good if the store proves that wrong.
    async fn names_in(&self, folder: &str) -> Result<Listing, Failure> {
        let by_path = self.client(Protection::Signed);
        let Some(by_host) = &self.host_as_bucket else { return by_path.list(folder).await };
        if !self.is_host_a_bucket.load(Relaxed) {
            match by_path.list(folder).await {
                // The store has interpreted the supposed bucket as the name of an object, so the
                // host name includes the real bucket.
                Err(Failure::NotFound) => self.is_host_a_bucket.store(true, Relaxed),
                listed => return listed,
            }
        }
        by_host.list(folder).await
    }
}

/// Returns the failure to report when the store has rejected the first put with every protection.
///
/// A rejection with a known remedy is preferred. Otherwise the result is the last rejection, whose
/// request had no checksum. An earlier rejection may still be the real cause, so its error code is
/// added to the message.
fn rejection_to_report(mut rejections: Vec<Failure>) -> Failure {
    if let Some(known) = rejections.iter().position(|it| it.remedy().is_some()) {
        return rejections.swap_remove(known);
    }

    let mut last = rejections.pop().expect("invariant: each attempt was rejected");
    if let Failure::Refused { code, message, .. } = &mut last {
        for earlier in rejections {
            if let Failure::Refused { code: earlier_code, .. } = earlier
                && earlier_code != *code
                && !message.contains(&earlier_code)
            {
                *message += &format!(" (with a checksum: {earlier_code})");
            }
        }
    }
    last
}

/// Returns the server to which all requests go.
fn endpoint_of(location: &S3Location, credentials: &Credentials, region: &str) -> Result<Endpoint> {
    let url_in_credentials =
        credentials.get("AWS_ENDPOINT_URL").or(credentials.get("AWS_ENDPOINT_URL_S3"));
    let endpoint = match (&location.endpoint, url_in_credentials) {
        (Some(endpoint), _) => endpoint.clone(),
        (None, Some(url)) => url.parse().map_err(invalid)?,
        (None, None) => {
            let country = if region.starts_with("cn-") { ".cn" } else { "" };
            format!("https://s3.{region}.amazonaws.com{country}").parse().map_err(invalid)?
        }
    };
    if location.addressing != Addressing::VirtualHost {
        return Ok(endpoint);
    }

    // For virtual-hosted addressing, put the bucket in front of the host name.
    let with_bucket = format!("://{}.", location.bucket);
    endpoint.to_string().replacen("://", &with_bucket, 1).parse().map_err(invalid)
}

impl Bucket for S3 {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Pending<'a, ()> {
        Box::pin(async move {
            let stored = match self.protection.get() {
                Some(protection) => self.client(*protection).put(name, bytes).await,
                None => self.first_put(name, bytes).await,
            };
            stored.map_err(|it| it.explain(&self.description, Operation::Put, name))
        })
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Pending<'a, Option<Bytes>> {
        Box::pin(async move {
            let read = self.client(Protection::Signed).get(name, range).await;
            read.map_err(|it| it.explain(&self.description, Operation::Get, name))
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Listing> {
        Box::pin(async move {
            let names = self.names_in(folder).await;
            names.map_err(|it| it.explain(&self.description, Operation::List, folder))
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            let deleted = self.client(Protection::Signed).delete(name).await;
            deleted.map_err(|it| it.explain(&self.description, Operation::Delete, name))
        })
    }
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transport").finish_non_exhaustive()
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for Transport {
    fn call<'a: 'b, 'b>(
        &'a self,
        request: HttpRequest,
    ) -> BoxFuture<'b, Result<HttpResponse, HttpError>> {
        Box::pin(async move {
            // Collect the body of the request into one buffer, without a copy if it is one piece.
            let (head, mut body) = request.into_parts();
            let mut pieces = Vec::new();
            while let Some(frame) = poll_fn(|it| Pin::new(&mut body).poll_frame(it)).await {
                if let Ok(piece) = frame?.into_data() {
                    pieces.push(piece);
                }
            }
            let body =
                if let [whole] = &pieces[..] { whole.clone() } else { pieces.concat().into() };
            let is_put = head.method == http::Method::PUT;
            let request = http::Request::from_parts(head, body);
            let expected = Expected::by(&request);

            // Send the request. A `Failure` is wrapped in an `HttpError`, and is recovered later
            // from the error that `object_store` returns.
            let outcome = match (self.exchange)(request).await {
                Ok(response) => expected.accept(response),
                Err((FailureKind::Unreachable, why)) => Err(Failure::Unreachable(why)),
                Err((_, why)) => Err(Failure::Broken(why)),
            };
            let response = outcome.map_err(|it| HttpError::new(HttpErrorKind::Unknown, it))?;

            // A store that echoes the CRC of a put has verified it.
            let has_crc = response.headers().contains_key("x-amz-checksum-crc64nvme");
            self.verifies_crc.fetch_or(is_put && has_crc, Relaxed);
            Ok(response.map(Into::into))
        })
    }
}
