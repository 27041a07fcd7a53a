//! Keeps an archive in an S3 bucket. The client detects which checksum the object store accepts,
//! and whether the host name of the URL includes the bucket.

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
    what: String,
    /// One client for each [`Protection`], in the order of its variants.
    clients: [Objects; 4],
    /// The protection that puts use, once the first has succeeded.
    protection: OnceLock<Protection>,
    /// Whether the store has echoed a CRC in a response, which shows that it verifies CRCs.
    verifies_crc: Arc<AtomicBool>,
    /// The client for listings if the host name turns out to include the bucket; see
    /// [`Addressing::Unknown`].
    host_as_bucket: Option<Objects>,
    is_host_a_bucket: AtomicBool,
}

/// How a put protects its payload against corruption in transit. A bucket with object lock requires
/// a checksum header, but some stores reject all checksum headers.
#[derive(Clone, Copy, PartialEq)]
enum Protection {
    /// A signed payload, and a CRC that shows whether the store verifies CRCs.
    SignedWithCrc,
    /// A CRC without a payload signature. A signature needs SHA-256, which takes half the time of
    /// writing a restore point on a processor without SHA instructions.
    Crc,
    SignedWithSha256,
    Signed,
}

/// Carries the requests of `object_store` to the one server of the archive. Each error response
/// becomes a [`Failure`], because `object_store` would drop some of its details.
#[derive(Clone)]
struct Transport {
    exchange: Arc<Exchange>,
    verifies_crc: Arc<AtomicBool>,
}

/// Makes one attempt at a request, as [`OtherServer::exchange`] does.
pub(crate) type Exchange =
    dyn Fn(http::Request<Bytes>) -> BoxFuture<'static, Exchanged> + Send + Sync;

type Exchanged = Result<http::Response<Bytes>, (FailureKind, String)>;

impl S3 {
    pub(super) fn open(
        location: &S3Location,
        credentials: &Credentials,
        silence: Duration,
    ) -> Result<Self> {
        let authority = credentials.get("AWS_CA_BUNDLE").map(AsRef::as_ref);
        Self::connect(location, credentials, |endpoint| {
            let server = OtherServer::new(endpoint, authority, silence)
                .map_err(|error| invalid(advice_for_archive(&error.to_string())))?;
            Ok(Arc::new(move |request| {
                let server = server.clone();
                Box::pin(async move { server.exchange(request).await })
            }))
        })
    }

    /// Prepares a client whose requests go to the function that `reach` returns for the endpoint.
    pub(super) fn connect(
        location: &S3Location,
        credentials: &Credentials,
        reach: impl FnOnce(Endpoint) -> Result<Arc<Exchange>>,
    ) -> Result<Self> {
        let S3Location { bucket, prefix, addressing, .. } = location;
        let get = |name| credentials.get(name);

        // Require both of these, because `object_store` would otherwise ask a metadata service.
        let both = get("AWS_ACCESS_KEY_ID").zip(get("AWS_SECRET_ACCESS_KEY"));
        let (id, secret) = both.ok_or_else(|| invalid(NO_CREDENTIALS))?;
        let region = location.region.as_deref().or(get("AWS_REGION")).or(get("AWS_DEFAULT_REGION"));
        let region = region.unwrap_or("us-east-1");
        let token = get("AWS_SESSION_TOKEN");
        let in_headers = [id, region, token.unwrap_or_default()].concat();
        if !in_headers.bytes().all(|it| it.is_ascii_graphic()) {
            return Err(invalid("the credentials must have only visible ASCII characters"));
        }

        // Configure `object_store` to use our transport, and to leave retries to the caller.
        let endpoint = endpoint_of(location, credentials, region)?;
        let exchange = reach(endpoint.clone())?;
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
        let with = |checksum| signed.clone().with_checksum_algorithm(checksum);
        let clients = [
            client(with(Checksum::CRC64NVME), prefix)?,
            client(with(Checksum::CRC64NVME).with_unsigned_payload(true), prefix)?,
            client(with(Checksum::SHA256), prefix)?,
            client(signed.clone(), prefix)?,
        ];
        let host_as_bucket = (*addressing == Addressing::Unknown).then(|| {
            client(signed.with_virtual_hosted_style_request(true), &format!("{bucket}/{prefix}"))
        });

        Ok(Self {
            what: format!("the bucket `{bucket}` at {endpoint}"),
            clients,
            protection: OnceLock::new(),
            verifies_crc,
            host_as_bucket: host_as_bucket.transpose()?,
            is_host_a_bucket: AtomicBool::new(false),
        })
    }

    fn client(&self, protection: Protection) -> &Objects {
        &self.clients[protection as usize]
    }

    /// Stores an object with the best protection that the store accepts, and remembers which that is.
    async fn first_put(&self, name: &str, bytes: Bytes) -> Result<(), Failure> {
        let mut rejections = Vec::new();
        for tried in [Protection::SignedWithCrc, Protection::SignedWithSha256, Protection::Signed] {
            match self.client(tried).put(name, bytes.clone()).await {
                Err(failure) if failure.is_rejection() => rejections.push(failure),
                Err(failure) => return Err(failure),
                Ok(()) => {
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
        Err(most_telling(rejections))
    }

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

/// Chooses which rejection of the first put to report. Prefers one with a known remedy. Otherwise
/// returns the last one, whose request had no checksum. An earlier rejection may still be the real
/// cause, so its code is added to the message.
fn most_telling(mut rejections: Vec<Failure>) -> Failure {
    if let Some(known) = rejections.iter().position(|it| it.remedy().is_some()) {
        return rejections.swap_remove(known);
    }

    let mut last = rejections.pop().expect("invariant: each attempt was rejected");
    if let Failure::Refused { code, message, .. } = &mut last {
        for earlier in rejections {
            if let Failure::Refused { code: other, .. } = earlier
                && other != *code
                && !message.contains(&other)
            {
                *message += &format!(" (with a checksum: {other})");
            }
        }
    }
    last
}

/// Returns the server to which all requests go.
fn endpoint_of(location: &S3Location, credentials: &Credentials, region: &str) -> Result<Endpoint> {
    let of_variables =
        credentials.get("AWS_ENDPOINT_URL").or(credentials.get("AWS_ENDPOINT_URL_S3"));
    let endpoint = match (&location.endpoint, of_variables) {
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
            stored.map_err(|it| it.explain(&self.what, Operation::Put, name))
        })
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Pending<'a, Option<Bytes>> {
        Box::pin(async move {
            let read = self.client(Protection::Signed).get(name, range).await;
            read.map_err(|it| it.explain(&self.what, Operation::Get, name))
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Listing> {
        Box::pin(async move {
            let names = self.names_in(folder).await;
            names.map_err(|it| it.explain(&self.what, Operation::List, folder))
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            let deleted = self.client(Protection::Signed).delete(name).await;
            deleted.map_err(|it| it.explain(&self.what, Operation::Delete, name))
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
            let (head, mut body) = request.into_parts();
            let mut pieces = Vec::new();
            while let Some(frame) = poll_fn(|it| Pin::new(&mut body).poll_frame(it)).await {
                pieces.extend(frame?.into_data().ok());
            }
            let body =
                if let [whole] = &pieces[..] { whole.clone() } else { pieces.concat().into() };
            let is_put = head.method == http::Method::PUT;
            let request = http::Request::from_parts(head, body);
            let expected = Expected::by(&request);

            let outcome = match (self.exchange)(request).await {
                Ok(response) => expected.accept(response),
                Err((FailureKind::Unreachable, why)) => Err(Failure::Unreachable(why)),
                Err((_, why)) => Err(Failure::Broken(why)),
            };
            let response = outcome.map_err(|it| HttpError::new(HttpErrorKind::Unknown, it))?;

            let has_crc = response.headers().contains_key("x-amz-checksum-crc64nvme");
            self.verifies_crc.fetch_or(is_put && has_crc, Relaxed);
            Ok(response.map(Into::into))
        })
    }
}
