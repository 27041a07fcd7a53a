//! The S3 operations that list, create and delete buckets. A bucket is a top-level folder of the
//! file store. An empty file with the folder's name, its *record*, keeps it in existence while it
//! has no objects.
//!
//! The operations reach the store through three clients of `Call`: `reader`, `writer` and
//! `administrator`. Each makes the store check that the request's access key has the matching
//! permission. `once` adds the request's idempotency key to a client, so that a retry gets the
//! answer of the first attempt.

use http02::StatusCode;
use jangada_files::internal::{MAX_BUCKET_TAGS, is_bucket_name};
use jangada_files::{Access, BucketChange, Tags};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::{Call, seconds};
use crate::codes::{S3ErrorCode, S3Result, s3_error};
use crate::documents::{acl, tagging};
use crate::error::{OrS3, unknown_key};
use crate::response::{REGION, Response, WithHeader, document, empty, write_owner};
use crate::text::xml_date;
use crate::xml::Node;

/// The maximum number of buckets in one response.
const MAX_BUCKETS: u64 = 10_000;

impl Call<'_> {
    /// Lists the top-level folders that the access key may read and that S3 can address.
    pub(super) async fn list_buckets(&self) -> S3Result<Response> {
        let head = self.head;
        let limit = head.number_parameter("max-buckets")?.unwrap_or(MAX_BUCKETS);
        if !(1..=MAX_BUCKETS).contains(&limit) {
            return Err(s3_error!(
                InvalidArgument,
                "`max-buckets` must be from 1 to {MAX_BUCKETS}"
            ));
        }

        // Find the key's permissions. A `chosen` key is defined by the server's configuration, and
        // is not in the store.
        let reader = self.host.reader();
        let key = match self.chosen {
            Some(key) => key.clone(),
            None => reader.access_key(self.access_key).await.or_s3()?.ok_or_else(unknown_key)?,
        };
        let folders = reader.buckets().await.or_s3()?;

        // Select one page. The continuation token is the last name of the previous page. Without a
        // token, `after` is `None`, which sorts before every name.
        let prefix = head.parameter("prefix");
        let after = head.parameter("continuation-token");
        let is_listed = |name: &str| {
            is_bucket_name(name)
                && key.access(name).is_some()
                && name.starts_with(prefix.unwrap_or_default())
                && Some(name) > after
        };
        let mut buckets: Vec<_> = folders
            .iter()
            .map(|folder| (folder.prefix.trim_end_matches('/'), seconds(folder.modified)))
            .filter(|(name, _)| is_listed(name))
            .collect();
        // Folders and buckets sort differently: `a-b/` is before `a/`, but `a` is before `a-b`.
        buckets.sort_unstable();
        let has_more = buckets.len() as u64 > limit;
        buckets.truncate(limit as usize);

        let next_token = if has_more { buckets.last().map(|(name, _)| *name) } else { None };
        Ok(document("ListAllMyBucketsResult", |xml| {
            write_owner(xml, "Owner");
            xml.element("Buckets", |xml| {
                for (name, created) in &buckets {
                    xml.element("Bucket", |xml| {
                        xml.text("Name", name);
                        xml.text("CreationDate", xml_date(*created));
                        xml.text("BucketRegion", REGION);
                    });
                }
            });
            xml.optional("ContinuationToken", next_token);
            xml.optional("Prefix", prefix);
        }))
    }

    /// Creates a bucket. As in Amazon's region `us-east-1`, creating a bucket again changes
    /// nothing, and succeeds unless the request's ACL differs from the bucket's.
    pub(super) async fn create_bucket(&self, body: &[u8]) -> S3Result<Response> {
        // Collect the settings that the request asks for. Any other than the defaults need a
        // cluster whose feature level supports bucket settings.
        let tags = if body.is_empty() { Tags::new() } else { parse_configuration(body)? };
        let bucket = &self.head.bucket;
        let mut change = BucketChange::default();
        acl::set(&mut change, acl::is_public(self.head));
        if let Some(ownership) =
            self.head.header("x-amz-object-ownership").filter(|it| !it.is_empty())
        {
            acl::set_ownership(&mut change, ownership)?;
        }
        change.tags = Some(tags).filter(|tags| !tags.is_empty());
        // `public_acls` enables ACLs. Both a public ACL and the ownership header can turn it on.
        let requests_settings = change.public_acls == Some(true) || change.tags.is_some();
        if requests_settings {
            self.require_settings().await?;
        }

        // Create the bucket's record, idempotently. The result is `Ok(true)` if the record is new.
        let created = self.once(self.administrator()?, &[]).create_bucket(bucket).await.or_s3();

        // Apply the settings only to a new bucket. A top-level folder that another API has put
        // files into is not a new bucket, even if its record was just created.
        if requests_settings
            && matches!(created, Ok(true))
            && self.reader(Access::Admin).bucket_details(bucket).await.or_s3()?.files == 0
        {
            // `b"acl"` gives this command another idempotency key than the creation above.
            self.configure(change, b"acl").await?;
        }

        // rclone creates the bucket before every upload. So a key that may not create buckets still
        // succeeds if the bucket exists and the key may write to it.
        if let Err(refused) = created {
            if refused.code != S3ErrorCode::AccessDenied {
                return Err(refused);
            }
            let found = self.reader(Access::Write).bucket(bucket).await.or_s3();
            // If that check fails too, report the original refusal, unless the failure is
            // temporary.
            found.map_err(|error| match error.code {
                S3ErrorCode::ServiceUnavailable => error,
                _ => refused,
            })?;
        }

        // The bucket may have existed before, with a different ACL. Below the feature level for
        // bucket settings (`has_settings`), there are no ACLs to compare.
        if let Some(is_public) = acl::requested(self.head)
            && self.has_settings().await?
        {
            let settings = self.settings(Access::Write).await?;
            if is_public != (settings.public_acls && settings.has_public_acl) {
                return Err(s3_error!(
                    BucketAlreadyOwnedByYou,
                    "the bucket exists, and has another ACL: change that with `PutBucketAcl`"
                ));
            }
        }
        Ok(empty(StatusCode::OK).with("location", &format!("/{bucket}")))
    }

    pub(super) async fn head_bucket(&self) -> S3Result<Response> {
        self.reader(Access::Read).bucket(&self.head.bucket).await.or_s3()?;
        Ok(empty(StatusCode::OK))
    }

    pub(super) async fn delete_bucket(&self) -> S3Result<Response> {
        self.once(self.administrator()?, &[]).delete_bucket(&self.head.bucket).await.or_s3()?;
        Ok(empty(StatusCode::NO_CONTENT))
    }

    /// Returns the name of the bucket's record: the empty file `BUCKET/`, which keeps the bucket in
    /// existence while it has no objects.
    pub(super) fn record(&self) -> String {
        [&self.head.bucket, "/"].concat()
    }

    /// Runs a deletion of objects, and makes sure that the bucket still exists afterwards. A
    /// top-level folder that another API has created has no record, and would disappear with its
    /// last file, so the record is created first.
    pub(super) async fn keeping_bucket<T>(
        &self,
        deletion: impl Future<Output = S3Result<T>>,
    ) -> S3Result<T> {
        let bucket = &self.head.bucket;
        // A local read is enough, so a bucket that has a record costs no extra round trip.
        let mut has_record = self.host.local().details(&self.record()).await.is_ok();
        if is_on(Bug::BucketEndsWithObject) {
            has_record = true;
        }
        if has_record {
            return deletion.await;
        }

        match self.writer()?.create_bucket(bucket).await.or_s3() {
            // The record may still be missing, so delete nothing, and let the client retry.
            Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE => Err(error),
            // The store is too full for the record, but must still allow deletions. So delete
            // first, which frees space, and then try to create the record again. The bucket may be
            // gone by then, so use a writer that does not require it to exist.
            Err(error) if error.status == StatusCode::INSUFFICIENT_STORAGE => {
                let deleted = deletion.await?;
                if let Some(writer) = self.unchecked_writer() {
                    let writer = self.granted(&writer, bucket, Access::Write);
                    drop(writer.create_bucket(bucket).await);
                }
                Ok(deleted)
            }
            // Either the record exists now, or creating it was refused for another reason. In the
            // second case, the deletion gets the same refusal, unless it is a retry whose result is
            // already saved.
            _ => deletion.await,
        }
    }
}

/// Reads the configuration of a new bucket, and returns its tags.
fn parse_configuration(body: &[u8]) -> S3Result<Tags> {
    let mut root =
        Node::parse(body, "CreateBucketConfiguration", &["Tags", "Tag", "Location", "Bucket"])?;
    // Discard the region. Clients send the one that they were configured with, and jangada accepts
    // any.
    root.optional("LocationConstraint");
    let mut list = root.optional("Tags").unwrap_or_default();
    if !root.children.is_empty() {
        return Err(s3_error!(NotImplemented, "a new bucket can be given only a region and tags"));
    }
    let tags = tagging::take(&mut list, MAX_BUCKET_TAGS)?;
    list.finish()?;
    Ok(tags)
}
