//! Creates the buckets of the setting `buckets` when the server starts. It never deletes one.
//!
//! The setting can also control public access, with the suffix `:public` or `:private` after a
//! bucket's name. Administrators change the same access with commands such as `jangada bucket set`,
//! so these rules decide between the two:
//!
//! - `:public` makes the bucket public, and records in the bucket's own settings that it was
//!   *declared public*. But if a command has removed the bucket's public access, `:public` is
//!   ignored, so that a restart does not expose the bucket again.
//! - If a bucket that was declared public is deleted, `:public` creates it again as it was. But if
//!   a client has created a bucket of that name in the meantime, `:public` is ignored.
//! - Without a suffix, a bucket that was declared public earlier becomes private again. A bucket
//!   that was made public in another way stays public.
//! - `:private` makes the bucket private, no matter how it was made public.

use std::sync::Mutex;
use std::time::Duration;

use jangada_client::internal::api::Revocations;
use jangada_engine::{Client, ClientError};
use jangada_files::internal::prelude::*;
use jangada_files::{BucketSettings, Command, Refusal};
use jangada_host::internal::DeclaredBucket;
use jangada_net::internal::lock;
use tokio::time::sleep;

use crate::queries::{revocations, unless_refused};

/// The time until the next attempt after the store has refused a bucket.
const RETRY: Duration = Duration::from_secs(5);
/// How often an S3 request checks whether the first attempt to create the buckets has ended.
/// Requests wait for that only while the server starts.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The time until the next attempt after the cluster has not responded.
const RETRY_WITHOUT_RESPONSE: Duration = Duration::from_millis(50);

/// The buckets of the setting `buckets`, and how far their creation has got.
pub(crate) struct DeclaredBuckets {
    buckets: Vec<DeclaredBucket>,
    progress: Mutex<Progress>,
}

#[derive(Clone, PartialEq)]
enum Progress {
    /// The first attempt to create the buckets is under way.
    Started,
    /// The cluster has not responded yet.
    Delayed,
    /// The store has refused a bucket, for this reason.
    Refused(String),
    /// The buckets will be created after a restore. The server counts as ready meanwhile, because
    /// the restore needs a ready server.
    Deferred,
    Done,
}

impl DeclaredBuckets {
    pub(super) fn new(buckets: &[DeclaredBucket]) -> Self {
        let progress = if buckets.is_empty() { Progress::Done } else { Progress::Started };
        Self { buckets: buckets.to_vec(), progress: Mutex::new(progress) }
    }

    /// Lets the server report that it is ready before [`create`](Self::create) is called. This is
    /// for a cluster that must be restored before the buckets are created.
    pub(crate) fn defer(&self) {
        *lock(&self.progress) = Progress::Deferred;
    }

    /// Creates all buckets, and retries until they exist.
    pub(crate) async fn create(&self, client: Client) {
        for bucket in &self.buckets {
            while let Err(error) = create(&client, bucket).await {
                let ClientError::Refused(refusal) = error else {
                    *lock(&self.progress) = Progress::Delayed;
                    sleep(RETRY_WITHOUT_RESPONSE).await;
                    continue;
                };

                // Log a refusal only if it differs from the previous one.
                let why =
                    format!("cannot set up `{}` of the setting `buckets`: {refusal}", bucket.name);
                let progress = Progress::Refused(why.clone());
                let previous = std::mem::replace(&mut *lock(&self.progress), progress.clone());
                if previous != progress {
                    // Finding: not_ready
                    log::error!("{why}");
                }
                sleep(RETRY).await;
            }
        }
        *lock(&self.progress) = Progress::Done;
    }

    /// Returns the names of the buckets that are declared public, each preceded by a newline.
    ///
    /// The caller hashes these lines to detect servers whose settings differ. Such servers would
    /// undo each other's changes to public access whenever they start.
    pub(super) fn public(&self) -> Vec<String> {
        let public = self.buckets.iter().filter(|it| it.is_public == Some(true));
        public.map(|it| format!("\n{}", it.name)).collect()
    }

    /// Returns why the buckets keep the server from being ready, or `None` if they do not.
    pub(crate) fn unready_reason(&self) -> Option<String> {
        match &*lock(&self.progress) {
            Progress::Deferred | Progress::Done => None,
            Progress::Refused(why) => Some(why.clone()),
            _ => Some("the server has not yet created the buckets of its settings".to_owned()),
        }
    }

    /// Waits until the first attempt to create the buckets has ended. A client that starts as soon
    /// as the port is open then finds its buckets.
    pub(super) async fn wait_for_attempt(&self) {
        while *lock(&self.progress) == Progress::Started {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Creates one bucket if necessary, and makes it public or private as declared.
async fn create(client: &Client, declared: &DeclaredBucket) -> Result<(), ClientError> {
    // `is_public` is `Some(true)` for `:public`, `Some(false)` for `:private`, and otherwise
    // `None`.
    let DeclaredBucket { name, is_public } = declared;

    let exists = unless_refused(client.bucket(name).await)?.is_some();
    if !exists && *is_public == Some(true) {
        recreate_if_deleted(client, name).await?;
    }

    // Create the bucket's own record, the file `NAME/`. Without that record, a bucket disappears
    // with its last file.
    let has_record = unless_refused(client.details(&format!("{name}/")).await)?.is_some();
    if !has_record {
        match client.create_bucket(name).await {
            // The store may refuse the record because it is full. If the bucket exists without the
            // record, that must not keep the server from serving the bucket.
            Err(ClientError::Refused(_)) if exists => {}
            created => _ = created?,
        }
    }

    let settings = match client.bucket_details(name).await {
        // The leader runs a release that predates bucket settings.
        Err(ClientError::Refused(Refusal::Malformed { .. })) => BucketSettings::default(),
        found => found?.settings,
    };

    if *is_public == Some(true) {
        return make_public(client, name, &settings).await;
    }

    let contradicts_private_suffix = *is_public == Some(false) && settings.is_public();
    if settings.was_declared_public() || contradicts_private_suffix {
        client.configure_bucket(name, settings.declare_private()).await?;
        log::info!("the bucket `{name}` is private now");
    }
    Ok(())
}

/// Creates a missing bucket again if it was deleted while it was declared public.
///
/// One command creates the bucket and makes it public. If that took two, an interruption between
/// them would leave a private bucket, which the next attempt would take for a client's.
async fn recreate_if_deleted(client: &Client, name: &str) -> Result<(), ClientError> {
    let revocations = revocations(client).await?;
    let was_deleted = revocations.deleted_buckets.iter().any(|it| it == name);
    if was_deleted && !was_restricted(&revocations, name) {
        let change = Box::new(BucketSettings::default().declare_public());
        client.propose(Command::ConfigureBucket { name: name.to_owned(), change }).await?;
        log::info!("the bucket `{name}` is public now");
    }
    Ok(())
}

/// Returns whether a command has made an earlier bucket of this name private, in whole or in part.
fn was_restricted(revocations: &Revocations, name: &str) -> bool {
    revocations.buckets.iter().chain(&revocations.limited_buckets).any(|it| it == name)
}

/// Makes a bucket public, unless a command has removed its public access.
async fn make_public(
    client: &Client,
    name: &str,
    settings: &BucketSettings,
) -> Result<(), ClientError> {
    let was_declared_public = settings.was_declared_public();
    // Nothing is left to do if the whole bucket is public already. The empty key is readable only
    // if every key is.
    let is_public = settings.lets_everybody_read("");
    if was_declared_public && is_public {
        return Ok(());
    }

    // Unless the whole bucket is public, a command has removed that access in any of these cases:
    // - The bucket was declared public earlier, but is no longer readable as a whole.
    // - The bucket's settings say that a command has made it private.
    // - The cluster's list of revocations names the bucket. That list covers what the bucket's
    //   settings cannot show: access that was removed by or before the deletion of a bucket of
    //   this name, or in an earlier cluster.
    let revocations = revocations(client).await?;
    let was_deleted = revocations.deleted_buckets.iter().any(|it| it == name);
    let is_revoked = settings.was_made_private() || was_restricted(&revocations, name);
    if !is_public && (was_declared_public || is_revoked || was_deleted) {
        // A command that publishes a part of the bucket would clear the evidence for `is_revoked`.
        // So mark the bucket, unless it is marked already.
        if is_revoked && !was_declared_public {
            let change = BucketSettings::declare_public_in_vain();
            unless_refused(client.configure_bucket(name, change).await)?;
        }

        // No finding: the files are less exposed than the setting says.
        log::warn!(
            "the setting `buckets` has `{name}:public`, but a command has removed public access \
             to that bucket, so the setting is ignored. Remove `:public`, or run `jangada bucket \
             set {name} --public '*'`"
        );
        return Ok(());
    }

    client.configure_bucket(name, settings.declare_public()).await?;
    log::info!("the bucket `{name}` is public now");
    Ok(())
}
