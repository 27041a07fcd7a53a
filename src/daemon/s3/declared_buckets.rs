//! Creates the buckets of the setting `buckets` when the server starts. It never deletes one.
//!
//! A bucket in the setting can have the suffix `:public` or `:private`:
//!
//! - `:public` makes the bucket public, and marks that in the bucket's settings. It never undoes a
//!   command that has removed public access.
//! - Without a suffix, a bucket with that mark becomes private again.
//! - `:private` also makes a bucket private that was made public in another way.

use std::sync::Mutex;
use std::time::Duration;

use jangada_engine::{Client, ClientError};
use jangada_files::internal::prelude::*;
use jangada_files::{BucketSettings, Refusal};
use jangada_host::internal::DeclaredBucket;
use jangada_net::internal::lock;
use tokio::time::sleep;

use crate::queries::{revocations, unless_refused};

/// The time until the next attempt after the store has refused a bucket.
const RETRY: Duration = Duration::from_secs(5);
/// How often a waiting request polls the progress. Requests wait only while the server starts.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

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
    /// Creation waits for a restore, which needs the server to be ready.
    Deferred,
    Done,
}

impl DeclaredBuckets {
    pub(super) fn new(buckets: &[DeclaredBucket]) -> Self {
        let progress = if buckets.is_empty() { Progress::Done } else { Progress::Started };
        Self { buckets: buckets.to_vec(), progress: Mutex::new(progress) }
    }

    /// Lets the server be ready before [`create`](Self::create) is called.
    pub(crate) fn defer(&self) {
        *lock(&self.progress) = Progress::Deferred;
    }

    /// Creates all buckets, and retries until they exist.
    pub(crate) async fn create(&self, client: Client) {
        for bucket in &self.buckets {
            while let Err(error) = create(&client, bucket).await {
                let ClientError::Refused(refusal) = error else {
                    *lock(&self.progress) = Progress::Delayed;
                    sleep(25 * POLL_INTERVAL).await;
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

    /// Returns a line for each bucket that is declared public, from which a fingerprint is made.
    /// Servers that disagree on these buckets undo each other's changes whenever they start.
    pub(super) fn public(&self) -> Vec<String> {
        let public = self.buckets.iter().filter(|it| it.is_public == Some(true));
        public.map(|it| format!("\n{}", it.name)).collect()
    }

    /// Returns why the server is not ready, unless all buckets exist.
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
    let DeclaredBucket { name, is_public } = declared;

    // Create the bucket's own record, the file `NAME/`. Without that record, a bucket disappears
    // with its last file.
    if unless_refused(client.details(&format!("{name}/")).await)?.is_none() {
        let exists = unless_refused(client.bucket(name).await)?.is_some();
        match client.create_bucket(name).await {
            // A full store must not keep the server from serving the bucket.
            Err(ClientError::Refused(_)) if exists => {}
            created => _ = created?,
        }
    }

    let settings = match client.bucket_details(name).await {
        // The leader runs a release that predates bucket settings.
        Err(ClientError::Refused(Refusal::Malformed { .. })) => BucketSettings::default(),
        found => found?.settings,
    };

    let is_marked = settings.was_declared_public();
    if *is_public == Some(true) {
        return make_public(client, name, &settings).await;
    }
    if is_marked || (*is_public == Some(false) && settings.is_public()) {
        client.configure_bucket(name, settings.declare_private()).await?;
        log::info!("the bucket `{name}` is private now");
    }
    Ok(())
}

/// Makes a bucket public, unless a command has removed its public access.
async fn make_public(
    client: &Client,
    name: &str,
    settings: &BucketSettings,
) -> Result<(), ClientError> {
    let is_marked = settings.was_declared_public();
    if is_marked && settings.lets_everybody_read("") {
        return Ok(());
    }

    let revocations = revocations(client).await?;
    let is_revoked =
        revocations.buckets.iter().chain(&revocations.limited_buckets).any(|it| it == name);
    if is_marked || settings.was_made_private() || is_revoked {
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
