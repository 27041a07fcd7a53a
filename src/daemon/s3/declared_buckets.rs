//! Creates the buckets of the setting `buckets` when the server starts. It never deletes one.
//!
//! A bucket that this module has made public has a mark in its settings, so the bucket becomes private
//! again when `:public` is removed from the setting. Only `:private` also changes a bucket that was
//! made public in another way. `:public` never undoes a command that has removed public access.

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
/// How often a waiting task looks at the progress, which happens only during the start.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

pub(crate) struct DeclaredBuckets {
    buckets: Vec<DeclaredBucket>,
    progress: Mutex<Progress>,
}

#[derive(Clone, PartialEq)]
enum Progress {
    Started,
    /// The cluster has not responded yet.
    Delayed,
    /// The store has refused a bucket, for this reason.
    Refused(String),
    /// A restore comes first, and needs a server that is ready.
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

    /// Returns when all buckets exist.
    pub(crate) async fn create(&self, client: Client) {
        for bucket in &self.buckets {
            while let Err(error) = create(&client, bucket).await {
                let ClientError::Refused(refusal) = error else {
                    *lock(&self.progress) = Progress::Delayed;
                    sleep(25 * POLL_INTERVAL).await;
                    continue;
                };
                let why =
                    format!("cannot set up `{}` of the setting `buckets`: {refusal}", bucket.name);
                let progress = Progress::Refused(why.clone());
                if std::mem::replace(&mut *lock(&self.progress), progress.clone()) != progress {
                    // Finding: not_ready
                    log::error!("{why}");
                }
                sleep(RETRY).await;
            }
        }
        *lock(&self.progress) = Progress::Done;
    }

    /// Returns the buckets that are declared public. Servers that differ in these undo each other's
    /// changes whenever they start.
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

    /// Waits for the first attempt. Clients that only wait for the port then find their buckets.
    pub(super) async fn wait_for_attempt(&self) {
        while *lock(&self.progress) == Progress::Started {
            sleep(POLL_INTERVAL).await;
        }
    }
}

async fn create(client: &Client, declared: &DeclaredBucket) -> Result<(), ClientError> {
    let DeclaredBucket { name, is_public } = declared;

    // Without its record, a bucket would end with its last file.
    if unless_refused(client.details(&format!("{name}/")).await)?.is_none() {
        let exists = unless_refused(client.bucket(name).await)?.is_some();
        match client.create_bucket(name).await {
            // A full store must not keep the server from serving the bucket.
            Err(ClientError::Refused(_)) if exists => {}
            created => _ = created?,
        }
    }

    let settings = match client.bucket_details(name).await {
        // The leader is of a release without bucket settings.
        Err(ClientError::Refused(Refusal::Malformed { .. })) => BucketSettings::default(),
        found => found?.settings,
    };

    let is_marked = settings.was_declared_public();
    if *is_public == Some(true) {
        return make_public(client, name, &settings).await;
    }
    if is_marked || *is_public == Some(false) && settings.is_public() {
        client.configure_bucket(name, settings.declare_private()).await?;
        log::info!("the bucket `{name}` is private now");
    }
    Ok(())
}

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
