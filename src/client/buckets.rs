//! The calls that read and change the settings of buckets, and the tags of files. A bucket is a
//! top-level folder.
//!
//! Older servers lack these routes. The requests therefore go through `call_recent_route`, which
//! reports the refusal of such a server as `needs_upgrade`.

use http::Method;
use jangada_engine::Consistency;
use jangada_files::{Bucket, BucketChange, Tags};

use super::api::buckets::{BUCKETS, TAGS};
use super::api::{BucketPage, NewTags, encode_path};
use super::call::Client;
use super::content::Content;
use super::error::Error;
use super::files::{Precondition, valid_name};
use crate::call::request::{Request, consistency_parameter, with_query};

impl Client {
    /// Returns the size and the settings of a bucket.
    ///
    /// # Errors
    /// See [`Error`]. Refused with `no_such_file` if there is no such bucket.
    pub async fn bucket_details(&self, bucket: &str) -> Result<Bucket, Error> {
        self.call_recent_route(Request::get(target(bucket)?)).await?.json()
    }

    /// Returns all buckets that have settings, sorted by name.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn configured_buckets(&self, consistency: Consistency) -> Result<Vec<Bucket>, Error> {
        let mut all = Vec::new();
        let mut after = None;
        loop {
            let target =
                with_query(BUCKETS, &[("after", after), consistency_parameter(consistency)]);
            let BucketPage { buckets, next } =
                match self.call_recent_route(Request::get(target)).await {
                    // A cluster that is too old to support bucket settings cannot have any.
                    Err(error) if error.code() == "needs_upgrade" => return Ok(all),
                    answer => answer?.json()?,
                };
            all.extend(buckets);
            after = next;
            if after.is_none() {
                return Ok(all);
            }
        }
    }

    /// Changes the settings of a bucket, on all servers at once.
    ///
    /// # Errors
    /// See [`Error`]. The call needs the role `admin`, feature level 4, and a bucket that exists.
    pub async fn configure_bucket(&self, bucket: &str, change: &BucketChange) -> Result<(), Error> {
        self.send_setting(self.change_request(Method::POST, target(bucket)?).json(change)).await
    }

    /// Creates a bucket unless it exists, and changes its settings. If the settings are rejected,
    /// the bucket is not created.
    ///
    /// # Errors
    /// See [`Error`]. The call needs the role `write`. If `change` has any setting, it also needs
    /// the role `admin` and feature level 4.
    pub async fn create_bucket_with(
        &self,
        bucket: &str,
        change: &BucketChange,
    ) -> Result<(), Error> {
        // Apply the settings first, so that no bucket is created if they are rejected.
        let has_settings = *change != BucketChange::default();
        if has_settings {
            self.configure_new_bucket(bucket, change).await?;
        }

        // An empty file named `BUCKET/`, the folder marker, makes the bucket exist. The refusal
        // `name_exists` means that the marker is already there, which counts as success.
        match self
            .put(&format!("{bucket}/"), &Content::from_bytes(""), Precondition::Absent, |_| {})
            .await
        {
            Err(Error::Refused(mut refusal)) if refusal.code != "name_exists" && has_settings => {
                refusal.detail = format!(
                    "the bucket's settings were applied, but its folder marker could not be \
                     created: {refusal}"
                );
                Err(Error::Refused(refusal))
            }
            Err(error) if error.code() != "name_exists" => Err(error),
            _ => Ok(()),
        }
    }

    /// Changes the settings of a bucket that need not exist.
    pub(super) async fn configure_new_bucket(
        &self,
        bucket: &str,
        change: &BucketChange,
    ) -> Result<(), Error> {
        let target = target(bucket)? + "?create=true";
        self.send_setting(self.change_request(Method::POST, target).json(change)).await
    }

    /// Deletes a bucket, with its settings and its unfinished uploads.
    ///
    /// # Errors
    /// See [`Error`]. The call needs the role `admin`, and a bucket without files.
    pub async fn delete_bucket(&self, bucket: &str) -> Result<(), Error> {
        self.send_setting(self.change_request(Method::DELETE, target(bucket)?)).await
    }

    /// Replaces the tags of a file, without changing its modification time.
    ///
    /// # Errors
    /// See [`Error`]. The call needs feature level 4.
    pub async fn set_tags(&self, name: &str, tags: Tags) -> Result<(), Error> {
        let target = format!("{TAGS}{}", encode_path(valid_name(name)?));
        self.send_setting(self.change_request(Method::PUT, target).json(&NewTags { tags })).await
    }

    /// Sends a change whose response has no body. Fails with `needs_upgrade` if the servers are too
    /// old for the request.
    async fn send_setting(&self, request: Request) -> Result<(), Error> {
        self.call_recent_route(request).await?.without_content()
    }
}

/// Returns the request path for a bucket. Fails if the name is invalid.
fn target(bucket: &str) -> Result<String, Error> {
    Ok(format!("{BUCKETS}/{}", encode_path(valid_name(bucket)?)))
}
