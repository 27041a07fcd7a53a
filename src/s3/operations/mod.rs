//! Carries out an S3 request that the `Service` has authenticated, or admitted as anonymous.
//! [`Call`] passes the request to the module of its operation, which turns it into commands and
//! queries of the file store.
//!
//! This file also provides the cluster clients that the operations use. Each client attaches the
//! required permission to its requests, so that the store checks it atomically with the operation.

mod attributes;
mod bucket;
mod cache;
mod conditions;
mod copy;
mod delete;
mod download;
mod get;
mod idempotency;
mod list;
mod multipart;
mod object_settings;
mod put;
mod settings;

use std::time::Duration;

use jangada_engine::Client;
use jangada_engine::internal::prelude::*;
use jangada_files::internal::Author;
use jangada_files::{Access, AccessKey, FileName, NameError, Timestamp, Via};

pub(crate) use self::attributes::is_stored;
use crate::codes::{S3ErrorCode, S3Result, s3_error};
use crate::error::{not_implemented, out_of_memory, overloaded};
use crate::gate::{Head, Operation};
use crate::host::{Direction, Host, MAX_RESERVATION, Reservation};
use crate::payload::{Payload, Wire};
use crate::response::Response;
pub(crate) use cache::Remembered;

/// The largest XML body, in bytes. A list of 10,000 parts with their checksums is half as large.
const MAX_XML: usize = 4 << 20;

/// A request with a valid signature, or an anonymous one.
///
/// The cluster checks that the access key still exists and has the required permission. So every
/// operation must use `reader`, `writer` or `administrator`, whose clients send the key along.
pub(crate) struct Call<'a> {
    pub(crate) host: &'a dyn Host,
    /// The method, the URL and the headers of the request.
    pub(crate) head: &'a Head,
    /// The ID of the access key that has signed the request, or `AccessKey::ANONYMOUS`.
    pub(crate) access_key: &'a str,
    /// The access key's permissions, if it is a *chosen* key: one that an operator has defined in
    /// the server's settings, and that the store does not know. `None` for a key in the store.
    pub(crate) chosen: Option<&'a AccessKey>,
    /// The time at which the request arrived, as the duration since 1970.
    pub(crate) now: Duration,
    /// The cache that the requests of this thread share.
    pub(crate) remembered: &'a Remembered,
}

impl Call<'_> {
    /// Carries out `operation`, and returns its response. `wire` yields the body of the request.
    pub(crate) async fn run(&self, operation: Operation, wire: Wire) -> S3Result<Response> {
        let payload = || Payload::new(self.head, operation, wire, self.host.threads());
        // This function's future is as large as the largest future that it awaits. Box the futures
        // of rare operations, to keep it small for the frequent ones.
        let response = match operation {
            Operation::GetObject | Operation::HeadObject => return self.get_object().await,
            Operation::PutObject => return self.put_object(payload()?).await,
            Operation::UploadPart => return Box::pin(self.upload_part(payload()?)).await,
            _ if self.head.method.is_safe() => Box::pin(self.query(operation)).await?,
            _ => Box::pin(self.command(operation, payload()?)).await?,
        };
        self.hold_memory(response).await
    }

    /// Carries out a read other than `GetObject` and `HeadObject`.
    async fn query(&self, operation: Operation) -> S3Result<Response> {
        match operation {
            Operation::ListBuckets => self.list_buckets().await,
            Operation::HeadBucket => self.head_bucket().await,
            Operation::GetBucketLocation => self.get_bucket_location().await,
            Operation::GetBucketVersioning => self.get_bucket_versioning().await,
            Operation::GetBucketAcl | Operation::GetBucketSetting => self.get_setting().await,
            Operation::GetObjectAcl => self.get_object_acl().await,
            Operation::GetObjectTagging => self.get_object_tagging().await,
            Operation::GetObjectRetention | Operation::GetObjectLegalHold => {
                self.get_object_lock().await
            }
            Operation::ListObjects => self.list_objects().await,
            Operation::ListObjectsV2 => self.list_objects_v2().await,
            Operation::ListObjectVersions => self.list_object_versions().await,
            Operation::GetObjectAttributes => self.get_object_attributes().await,
            Operation::ListParts => self.list_parts().await,
            Operation::ListMultipartUploads => self.list_multipart_uploads().await,
            _ => Err(not_implemented()),
        }
    }

    /// Carries out a change whose body is XML, or empty.
    async fn command(&self, operation: Operation, mut payload: Payload) -> S3Result<Response> {
        let length = payload.length().map_or(MAX_XML, |it| it.min(MAX_XML as u64) as usize);
        // Memory is reserved for the XML text, and for what is parsed from it.
        let _memory = self.reserve(Direction::Request, 2 * length).await?;
        let body = payload.collect(MAX_XML).await?;

        match operation {
            Operation::CreateBucket => self.create_bucket(&body).await,
            Operation::DeleteObjects => self.delete_objects(&body).await,
            Operation::CompleteMultipartUpload => self.complete_multipart_upload(&body).await,
            Operation::PutBucketVersioning => self.put_bucket_versioning(&body).await,
            Operation::PutBucketAcl | Operation::PutBucketSetting => self.put_setting(&body).await,
            Operation::PutObjectAcl => self.put_object_acl(&body).await,
            Operation::PutObjectTagging => self.put_object_tagging(&body).await,
            // The operations below this arm take no body.
            _ if !body.is_empty() => {
                Err(s3_error!(NotImplemented, "this operation does not accept a request body"))
            }
            Operation::DeleteBucket => self.delete_bucket().await,
            Operation::DeleteBucketSetting => self.delete_setting().await,
            Operation::DeleteObjectTagging => self.delete_object_tagging().await,
            Operation::CopyObject => self.copy_object().await,
            Operation::RenameObject => self.rename_object().await,
            Operation::DeleteObject => self.delete_object().await,
            Operation::CreateMultipartUpload => self.create_multipart_upload().await,
            Operation::UploadPartCopy => self.upload_part_copy().await,
            Operation::AbortMultipartUpload => self.abort_multipart_upload().await,
            _ => Err(not_implemented()),
        }
    }

    /// Returns a client whose queries fail unless the bucket exists and the key has this access.
    fn reader(&self, access: Access) -> Client {
        self.requiring_access(&self.host.reader(), &self.head.bucket, access)
    }

    /// Returns a client whose writes fail unless the bucket exists and the key may write to it.
    fn writer(&self) -> S3Result<Client> {
        let writer = self.unchecked_writer().ok_or_else(overloaded)?;
        Ok(self.requiring_access(&writer, &self.head.bucket, Access::Write))
    }

    /// Returns a client whose writes fail unless the key may create, configure and delete the
    /// bucket.
    fn administrator(&self) -> S3Result<Client> {
        let writer = self.unchecked_writer().ok_or_else(overloaded)?;
        Ok(self.granted(&writer, &self.head.bucket, Access::Admin))
    }

    /// Returns a client whose writes name the key as their author, but do not check its
    /// permissions. Returns `None` if too many writes are in progress.
    fn unchecked_writer(&self) -> Option<Client> {
        let writer = self.host.writer()?;
        let author = Author::new(Via::S3, self.access_key, self.head.client);
        Some(if self.host.keeps_authors() { writer.by(author) } else { writer })
    }

    fn is_anonymous(&self) -> bool {
        self.access_key == AccessKey::ANONYMOUS
    }

    /// Returns a copy of `client` whose requests fail unless `bucket` exists and the access key has
    /// this access to it.
    fn requiring_access(&self, client: &Client, bucket: &str, access: Access) -> Client {
        self.granted(client, bucket, access).in_bucket(bucket)
    }

    /// Returns a copy of `client` whose requests fail unless the access key has this access to
    /// `bucket`. The bucket need not exist.
    fn granted(&self, client: &Client, bucket: &str, access: Access) -> Client {
        match self.chosen {
            None => client.granted(self.access_key, bucket, access),
            // The store does not know a key from the server's settings, so check that key here.
            Some(key) if key.access(bucket) >= Some(access) => client.clone(),
            // The key lacks the permission. The refusal must still come from the store, which
            // records it for retries. So ask for something that the store never grants: admin
            // access for the anonymous key.
            Some(_) => client.granted(AccessKey::ANONYMOUS, bucket, Access::Admin),
        }
    }

    /// Returns `BUCKET/KEY`, the name of the file that stores the request's object. Fails if that
    /// is not a valid file name.
    fn name(&self) -> S3Result<String> {
        file_name(&self.head.bucket, &self.head.key)
    }

    /// Like `name`, for reading or deleting. It also accepts a key that no file can have, such as
    /// `a//b`.
    fn lookup_name(&self) -> S3Result<String> {
        lookup_name(&self.head.bucket, &self.head.key)
    }

    /// Reserves memory for a body from the host. Returns `None` if `bytes` is 0.
    async fn reserve(&self, direction: Direction, bytes: usize) -> S3Result<Option<Reservation>> {
        if bytes == 0 {
            return Ok(None);
        }
        // An anonymous request can only read. Its response must leave memory for signed requests.
        let direction = if self.is_anonymous() { Direction::PublicResponse } else { direction };
        let reservation =
            self.host.reserve(self.access_key, direction, bytes.min(MAX_RESERVATION)).await;
        reservation.map(Some).ok_or_else(out_of_memory)
    }
}

/// Runs every XML parser on the same body, for fuzzing.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn parse_documents(body: &[u8]) {
    drop((delete::parse(body), multipart::parse_completion(body)));
}

/// Returns the name of the file that stores an object. A key that is not a valid file name is
/// refused, never rewritten.
fn file_name(bucket: &str, key: &str) -> S3Result<String> {
    let name = [bucket, "/", key].concat();
    // An *extended* name may end in `/`, and its bucket does not count towards its length.
    match FileName::extended(&name) {
        // The empty key would name the file `BUCKET/`, which represents the bucket itself.
        _ if key.is_empty() => Err(s3_error!(InvalidArgument, "the object key is empty")),
        Ok(_) => Ok(name),
        Err(NameError::TooLong { .. }) => {
            Err(s3_error!(KeyTooLongError, "an object key may have at most 1024 bytes"))
        }
        Err(NameError::Control(_)) => {
            Err(s3_error!(InvalidURI, "an object key must not contain control characters"))
        }
        Err(_) => Err(s3_error!(
            InvalidArgument,
            "an object key must not begin with `/`, or contain `//` or a segment `.` or `..`"
        )),
    }
}

/// Like `file_name`, for reading or deleting an object. A key such as `a//b` is accepted, and is
/// then not found, because no file can have that name. Clients ask for such keys to find out
/// whether they are folders.
fn lookup_name(bucket: &str, key: &str) -> S3Result<String> {
    match file_name(bucket, key) {
        Err(error) if !key.is_empty() && error.code != S3ErrorCode::KeyTooLongError => {
            Ok([bucket, "/", key].concat())
        }
        name => name,
    }
}

/// Converts a timestamp to whole seconds since 1970. Old files that have no timestamp get 0.
fn seconds(time: Option<Timestamp>) -> u64 {
    time.and_then(|time| time.seconds().try_into().ok()).unwrap_or(0)
}
