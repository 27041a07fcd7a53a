//! Reaches a real bucket or folder through the crate `object_store`.

use std::future::poll_fn;
use std::iter::successors;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use http_body::Body;
use jangada_client::internal::OtherServer;
use jangada_client::{Endpoint, Error};
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ClientOptions, ObjectStore, ObjectStoreExt, RetryConfig};

use super::folder::Folder;
use super::{Bucket, Credentials, Location, Pending};
use crate::Result;

/// The codes of S3 that waiting does not mend, each with what does.
const MISTAKES: [(&str, &str); 7] = [
    ("AccessDenied", "check the credentials and their rights"),
    ("InvalidAccessKeyId", "check the credentials"),
    ("SignatureDoesNotMatch", "check the secret in the credentials"),
    ("NoSuchBucket", "create the bucket, or correct the URL"),
    ("InvalidBucketName", "correct the URL"),
    ("AuthorizationHeaderMalformed", "add `?region=NAME` to the URL"),
    ("PermanentRedirect", "add `?region=NAME` to the URL"),
];

const NO_CREDENTIALS: &str = "a bucket needs credentials: put AWS_ACCESS_KEY_ID=... and \
    AWS_SECRET_ACCESS_KEY=... into the file `archive-credentials` beside the key";

struct Real {
    store: Box<dyn ObjectStore>,
    prefix: Path,
    /// Its name in messages.
    what: String,
    /// What only a bucket has.
    crc: Option<Crc>,
}

/// Puts objects with a CRC in place of SHA-256, which takes half of a point's time on a processor
/// without instructions for it. Not every store knows that checksum, so the first put tries it.
struct Crc {
    store: AmazonS3,
    /// Whether the store has repeated such a checksum in an answer, and so has checked it.
    is_known: Arc<AtomicBool>,
    /// Whether a put has succeeded only with SHA-256.
    is_given_up: AtomicBool,
}

/// Carries the requests of `object_store` to the one server of the archive.
#[derive(Clone, Debug)]
struct Transport {
    server: OtherServer,
    knows_crc: Arc<AtomicBool>,
}

/// Prepares the client of a store, without contacting it. A request fails after this much
/// `silence`.
pub fn open_bucket(
    location: &Location,
    credentials: &Credentials,
    silence: Duration,
) -> Result<Arc<dyn Bucket>> {
    Ok(match location {
        Location::Folder(folder) => {
            let what = format!("the folder {}", folder.display());
            let files = Real {
                store: Box::new(LocalFileSystem::new().with_fsync(true)),
                prefix: Path::from_absolute_path(folder).map_err(invalid)?,
                what: what.clone(),
                crc: None,
            };
            Arc::new(Folder::new(Arc::new(files), what, silence))
        }
        Location::S3 { endpoint, region, bucket, prefix } => {
            let get = |name| credentials.get(name);
            // Without these two, `object_store` would ask a metadata service.
            let both = get("AWS_ACCESS_KEY_ID").zip(get("AWS_SECRET_ACCESS_KEY"));
            let (id, secret) = both.ok_or_else(|| invalid(NO_CREDENTIALS))?;
            let region = region
                .as_deref()
                .or(get("AWS_REGION"))
                .or(get("AWS_DEFAULT_REGION"))
                .unwrap_or("us-east-1");
            let token = get("AWS_SESSION_TOKEN");
            if ![id, region, token.unwrap_or_default()]
                .concat()
                .bytes()
                .all(|it| it.is_ascii_graphic())
            {
                return Err(invalid("the credentials must have only visible ASCII characters"));
            }
            let amazon = format!("https://s3.{region}.amazonaws.com");
            let endpoint: Endpoint = match endpoint {
                Some(endpoint) => endpoint.clone(),
                None => get("AWS_ENDPOINT_URL").unwrap_or(&amazon).parse().map_err(invalid)?,
            };
            let server = OtherServer::new(
                endpoint.clone(),
                get("AWS_CA_BUNDLE").map(AsRef::as_ref),
                silence,
            )?;
            let retry = RetryConfig {
                max_retries: 3,
                retry_timeout: silence / 2,
                ..RetryConfig::default()
            };
            let is_known = Arc::<AtomicBool>::default();
            let builder = AmazonS3Builder::new()
                .with_access_key_id(id)
                .with_secret_access_key(secret)
                .with_region(region)
                .with_bucket_name(bucket)
                .with_endpoint(endpoint.to_string())
                .with_allow_http(true)
                // A bucket with object lock refuses a put without a checksum.
                .with_checksum_algorithm(Checksum::SHA256)
                .with_disable_bulk_delete(true)
                .with_retry(retry)
                .with_http_connector(Transport { server, knows_crc: is_known.clone() });
            let builder = token.into_iter().fold(builder, AmazonS3Builder::with_token);
            let with_crc = builder.clone().with_checksum_algorithm(Checksum::CRC64NVME);
            let store = with_crc.with_unsigned_payload(true).build().map_err(invalid)?;
            let crc = Crc { store, is_known, is_given_up: false.into() };
            Arc::new(Real {
                store: Box::new(builder.build().map_err(invalid)?),
                prefix: Path::parse(prefix).map_err(invalid)?,
                what: format!("the bucket `{bucket}` at {endpoint}"),
                crc: Some(crc),
            })
        }
    })
}

fn invalid(why: impl std::fmt::Display) -> Error {
    Error::InvalidRequest(why.to_string())
}

impl Real {
    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(name.split('/').map(Into::into)).collect()
    }

    async fn put_at(&self, path: &Path, bytes: Bytes) -> object_store::Result<()> {
        let crc = self.crc.as_ref().filter(|it| !it.is_given_up.load(Relaxed));
        if let Some(crc) = crc {
            let stored = crc.store.put(path, bytes.clone().into()).await;
            if crc.is_known.load(Relaxed) {
                return stored.map(drop);
            }
        }
        self.store.put(path, bytes.into()).await?;
        crc.inspect(|it| it.is_given_up.store(true, Relaxed));
        Ok(())
    }

    /// Whether the store itself says that it has no such object. A proxy that has lost the store
    /// may answer with 404, too.
    fn is_missing(&self, error: &object_store::Error) -> bool {
        matches!(error, object_store::Error::NotFound { .. })
            && (self.crc.is_none() || error.to_string().contains("NoSuchKey"))
    }

    /// Says in one line why the store could not be read, written or listed.
    fn explain(&self, done: &str, error: &object_store::Error) -> Error {
        let causes = successors(Some(error as &dyn std::error::Error), |it| it.source());
        let cause = causes.last().map(ToString::to_string).unwrap_or_default();
        let element = |name| Some(cause.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
        let code = element("Code");
        let cause = match code {
            Some(code) => {
                format!("{code}: {}", element("Message").unwrap_or_default().trim_end_matches('.'))
            }
            None => {
                cause.replace("such as the cluster's ca.pem, with --cacert", "as AWS_CA_BUNDLE")
            }
        };
        let why = format!(
            "{} cannot be {done}: {:.300}",
            self.what,
            cause.replace(char::is_control, " ")
        );
        match MISTAKES.iter().find(|(mistake, _)| Some(*mistake) == code) {
            Some((_, remedy)) => invalid(format!("{why}; {remedy}")),
            None => Error::Unavailable(why),
        }
    }
}

impl Bucket for Real {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Pending<'a, ()> {
        Box::pin(async move {
            let stored = self.put_at(&self.path(name), bytes).await;
            stored.map_err(|error| self.explain("written", &error))
        })
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Pending<'a, Option<Bytes>> {
        Box::pin(async move {
            let (path, start) = (self.path(name), range.start);
            let error = match self.store.get_range(&path, range).await {
                Ok(bytes) => return Ok(Some(bytes)),
                Err(error) if self.is_missing(&error) => return Ok(None),
                Err(error) => error,
            };
            let is_truncated = error.to_string().to_lowercase().contains("range")
                && self.store.head(&path).await.is_ok_and(|it| it.size <= start);
            if is_truncated { Ok(Some(Bytes::new())) } else { Err(self.explain("read", &error)) }
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Vec<String>> {
        Box::pin(async move {
            let folder = self.path(folder);
            let below =
                |path: &str| path.get(folder.as_ref().len() + 1..).unwrap_or_default().to_owned();
            let names = self.store.list(Some(&folder)).map_ok(|it| below(it.location.as_ref()));
            names.try_collect().await.map_err(|error| self.explain("listed", &error))
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            match self.store.delete(&self.path(name)).await {
                Err(error) if !self.is_missing(&error) => {
                    Err(self.explain("cleared of old objects", &error))
                }
                _ => Ok(()),
            }
        })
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
    ) -> BoxFuture<'b, std::result::Result<HttpResponse, HttpError>> {
        Box::pin(async move {
            let ((head, mut body), mut pieces) = (request.into_parts(), Vec::new());
            while let Some(frame) = poll_fn(|it| Pin::new(&mut body).poll_frame(it)).await {
                pieces.extend(frame?.into_data().ok());
            }
            let body =
                if let [whole] = &pieces[..] { whole.clone() } else { pieces.concat().into() };
            let is_put = head.method == http::Method::PUT;
            match self.server.exchange(http::Request::from_parts(head, body)).await {
                Ok(response) => {
                    let has_crc = response.headers().contains_key("x-amz-checksum-crc64nvme");
                    self.knows_crc
                        .fetch_or(is_put && has_crc && response.status().is_success(), Relaxed);
                    Ok(response.map(Into::into))
                }
                // This kind is retried, which is safe for each request of an archive.
                Err(why) => Err(HttpError::new(HttpErrorKind::Request, std::io::Error::other(why))),
            }
        })
    }
}
