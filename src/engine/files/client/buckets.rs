//! These methods of the file store's client create, list and delete buckets, and read and change
//! their settings.

use easy_ext::ext;
use jangada_files::internal::prelude::*;
use jangada_files::{Answer, Bucket, BucketChange, Command, Folder, Query, Refusal, Selection};

use super::{Client, ClientError, ClientExt, answer};

impl Client {
    /// Creates a [bucket](jangada_files::Condition::Bucket) by writing its record, the empty file
    /// `BUCKET/`. Returns `false` if that record already exists.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn create_bucket(&self, bucket: &str) -> Result<bool, ClientError> {
        let put = Command::Put {
            uuid: self.new_uuid(),
            name: format!("{bucket}/"),
            size: 0,
            upload: None,
            replace: false,
            attributes: Box::default(),
        };
        match self.change(put, &[]).await {
            Err(ClientError::Refused(Refusal::NameExists { .. })) => Ok(false),
            created => created.map(|_| true),
        }
    }

    /// Deletes a bucket.
    ///
    /// # Errors
    /// It is refused if the bucket does not exist or is not empty. [`ClientError`] lists the other
    /// ways in which this can fail.
    pub async fn delete_bucket(&self, bucket: &str) -> Result<(), ClientError> {
        self.change(Command::DeleteBucket { name: bucket.to_owned() }, &[]).await.map(drop)
    }

    /// Returns a bucket.
    ///
    /// # Errors
    /// It is refused if the bucket does not exist. [`ClientError`] lists the other ways in which
    /// this can fail.
    pub async fn bucket(&self, bucket: &str) -> Result<Folder, ClientError> {
        // A bucket exists if any file is in it, so ask for its first file.
        let prefix = format!("{bucket}/");
        let mut selection = Selection::new(&*prefix);
        selection.limit = 1;
        match self.browse(selection).await?.files.first() {
            Some(first) => Ok(Folder::new(prefix, first)),
            // A bucket without files still exists if it has settings.
            None => match self.bucket_details(bucket).await {
                Err(error) if is_unknown_query(&error) => {
                    Err(Refusal::NoSuchBucket { bucket: bucket.to_owned() }.into())
                }
                found => found.map(|_| Folder::empty(prefix)),
            },
        }
    }

    /// Returns all buckets, which are the top-level folders.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn buckets(&self) -> Result<Vec<Folder>, ClientError> {
        let mut all = Vec::new();
        let mut selection = Selection::new("");
        selection.delimiter = Some("/".to_owned());
        loop {
            let page = self.browse(selection.clone()).await?;
            all.extend(page.folders);
            if page.next.is_none() {
                break;
            }
            selection.after = page.next;
        }

        // Add the empty buckets that exist only because they have settings, keeping the list
        // sorted.
        for prefix in self.configured_buckets().await?.into_iter().map(|bucket| bucket.name + "/") {
            if let Err(place) = all.binary_search_by(|folder| folder.prefix.cmp(&prefix)) {
                all.insert(place, Folder::empty(prefix));
            }
        }
        Ok(all)
    }

    /// Returns the size and the settings of a bucket.
    ///
    /// # Errors
    /// It is refused if the bucket does not exist. [`ClientError`] lists the other ways in which
    /// this can fail.
    pub async fn bucket_details(&self, bucket: &str) -> Result<Bucket, ClientError> {
        let found = self.query(Query::Bucket { name: bucket.to_owned() }).await?;
        answer!(found, Answer::Bucket(bucket) => *bucket)
    }

    /// Returns all buckets that have settings, sorted by name.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn configured_buckets(&self) -> Result<Vec<Bucket>, ClientError> {
        let mut all: Vec<Bucket> = Vec::new();
        loop {
            let after = all.last().map(|bucket| bucket.name.clone());
            let response = match self.query(Query::Buckets { after }).await {
                Err(error) if is_unknown_query(&error) => return Ok(all),
                result => result?,
            };
            let page: Result<_, ClientError> =
                answer!(response, Answer::Buckets { buckets, more } => (buckets, more));
            let (buckets, more) = page?;
            all.extend(buckets);
            if !more {
                return Ok(all);
            }
        }
    }

    /// Changes the settings of a bucket.
    ///
    /// # Errors
    /// It is refused if the bucket does not exist, or a setting is not valid. [`ClientError`] lists
    /// the other ways in which this can fail.
    pub async fn configure_bucket(
        &self,
        bucket: &str,
        change: BucketChange,
    ) -> Result<(), ClientError> {
        let command =
            Command::ConfigureBucket { name: bucket.to_owned(), change: Box::new(change) };
        self.in_bucket(bucket).change(command, &[]).await.map(drop)
    }
}

/// Returns whether the leader refused a query because it runs a release without bucket settings. In
/// that case, no bucket has settings.
fn is_unknown_query(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(Refusal::Malformed { .. }))
}

/// The methods of [`Client`] that only jangada's own crates use. They are not public API.
#[ext(ClientBucketsExt)]
pub impl Client {
    /// Returns a refusal if writing `length` bytes to the file `name` would exceed the quota of its
    /// bucket, even after the space of the old file is freed. Returns `None` if the write fits, or
    /// if a query fails.
    async fn excess_over_quota(&self, name: &str, length: u64) -> Option<Refusal> {
        let (bucket_name, _) = name.split_once('/')?;
        let bucket = self.bucket_details(bucket_name).await.ok()?;
        if bucket.check_growth(length).is_ok() {
            return None;
        }

        let freed = match self.stat(name).await {
            Err(ClientError::Refused(Refusal::NoSuchFile { .. })) => 0,
            found => found.ok()?.size,
        };
        bucket.check_growth(length.saturating_sub(freed)).err()
    }
}
