//! Keeps an empty volume from silently becoming a new cluster.
//!
//! Servers whose volumes are not mounted bootstrap a cluster without files. They cannot refuse to
//! start, because a restore needs exactly such a cluster. So if the archive has restore points of
//! an earlier cluster (a *predecessor*), the servers run, but serve no files until a restore
//! begins. The store stays empty meanwhile, and an empty store gets no restore points.
//!
//! A single empty server may just have a new disk, so the replicated state decides. A cluster is
//! *in use*, and serves files, if it has a file, an upload, a restore or restore points of its own.
//! An empty cluster is also in use if another member knows that it needs no restore, as after a
//! salvage.
//!
//! Until the server knows that its cluster is in use, it is *in doubt*, and keeps a marker file in
//! its data directory. So a restart changes nothing, even a restart without the archive.
//!
//! A [salvaged] server may have missed revocations, so it also waits for the archive before it
//! serves files, but only briefly.

mod not_restored;
mod revocations;
pub(crate) mod salvaged;

use std::io;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use jangada_archive::internal::{Archive, Predecessors};
use jangada_client::internal::api::{
    DATA_MISSING, DATA_MISSING_REMEDY, IncidentKind, RESTORE_MARKER, RESTORE_PROCEDURE,
};
use jangada_engine::{Client, ClientError};
use jangada_files::{Procedure, Selection};
use jangada_host::internal::{Admin, Environment, OpenIncidents};
use jangada_host::{ServerError, Tokens};
use jangada_net::internal::lock;
use jangada_storage::internal::DataPath;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::time::{sleep, timeout};

use self::not_restored::NotRestored;
use self::salvaged::SalvageRecord;
use crate::queries::procedures;

/// The marker file, which exists until the server knows that its cluster's data is not missing.
const FILE: &str = "started-empty";
const FILE_TEXT: &str = "This server started without data, beside an archive that may have some.\n";
/// How long a starting server waits for the object store. It asks again once it has a leader.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);
/// The time between two checks of the file store.
const INTERVAL: Duration = Duration::from_millis(100);
/// The pause after the archive could not be read.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The pause after the archive had no restore point of a salvaged cluster.
const ABSENT_ARCHIVE_PAUSE: Duration = Duration::from_secs(60);
/// The longest that a request waits for a decision.
const DECISION_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest that a checkup waits for the next checks of the file store.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

const UNDECIDED: &str = "this server started with an empty data directory, and serves no files \
                         until it knows whether the cluster's data is missing";

/// A function that returns this cluster's identity, which distinguishes its series in the archive
/// from all others.
pub(crate) type Identity = Box<dyn Fn() -> String + Send + Sync>;

/// Whether a server may serve files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// Nothing is missing, or a restore has begun. This is final.
    Serve,
    /// The server is still waiting for a leader or for the archive.
    Undecided,
    /// The cluster is empty, and the server cannot decide, as the text explains.
    Stuck(String),
    /// The cluster waits for a restore, as the text explains.
    Missing(String),
}

/// Decides whether the data of a server's cluster is missing. All threads of the server share it.
pub(crate) struct MissingData {
    environment: Environment,
    directory: DataPath,
    tokens: Option<Arc<Tokens>>,
    /// The archive, if the server has one.
    archive: OnceLock<(Archive, Identity)>,
    /// Whether the server has started with [`FILE`].
    has_started_in_doubt: AtomicBool,
    verdict: Mutex<Verdict>,
    /// Whether the verdict is [`Verdict::Serve`], so that requests need no lock.
    may_serve: AtomicBool,
    /// The metric `data_missing`.
    gauge: Gauge,
    /// Warns if the cluster is in use without its predecessor's files.
    not_restored: NotRestored,
    /// The record of a salvage, if the salvaged data still had to be compared with the archive when
    /// the server started.
    salvage: Option<SalvageRecord>,
    /// Whether requests wait for that comparison.
    awaits_comparison: AtomicBool,
}

impl Verdict {
    /// Returns the text for a client that is refused.
    pub(crate) fn explanation(&self) -> &str {
        match self {
            Self::Serve | Self::Undecided => UNDECIDED,
            Self::Stuck(text) | Self::Missing(text) => text,
        }
    }
}

impl MissingData {
    pub(crate) fn new(environment: &Environment, data: &Path, tokens: Option<Arc<Tokens>>) -> Self {
        let directory = environment.files.locate(data);
        let is_in_doubt = environment.files.status(directory.join(FILE).path()).is_some();
        Self {
            salvage: SalvageRecord::read(&directory),
            awaits_comparison: AtomicBool::new(false),
            environment: environment.clone(),
            directory,
            tokens,
            archive: OnceLock::new(),
            has_started_in_doubt: AtomicBool::new(is_in_doubt),
            verdict: Mutex::new(if is_in_doubt { Verdict::Undecided } else { Verdict::Serve }),
            may_serve: AtomicBool::new(!is_in_doubt),
            gauge: Gauge::default(),
            not_restored: NotRestored::default(),
        }
    }

    pub(crate) fn register_metrics(&self, registry: &mut Registry) {
        let help = "1 while the cluster waits for a restore, because it started empty although its \
                    archive has restore points";
        registry.register("data_missing", help, self.gauge.clone());
    }

    /// Checks whether the data directory may lack the cluster's data, and withholds the files if
    /// so. This runs before the server opens its ports.
    pub(crate) async fn before_start(
        &self,
        archive: Archive,
        identity: Identity,
        is_log_empty: bool,
    ) -> Result<(), ServerError> {
        let (archive, _) = self.archive.get_or_init(|| (archive, identity));
        if self.salvage.is_some() {
            self.awaits_comparison.store(true, Relaxed);
            self.withhold_files();
            return Ok(());
        }

        // Only two cases are suspect: an empty log, and a marker file from an earlier start.
        let was_in_doubt = self.has_started_in_doubt.load(Relaxed);
        if !is_log_empty && !was_in_doubt {
            return Ok(());
        }

        // The first cluster of an archive has no predecessor, and need not wait for anything.
        if let Ok(Ok(false)) = timeout(LISTING_TIMEOUT, archive.has_series()).await {
            if was_in_doubt {
                self.remove_file(FILE).await;
                self.set(Verdict::Serve);
            }
            return Ok(());
        }

        // The marker file must be durable before the first log entry, because that entry makes the
        // directory look used.
        if !was_in_doubt {
            let failed = |error| ServerError::System { what: "to store `started-empty`", error };
            self.directory.join(FILE).replace(FILE_TEXT).map_err(failed)?;
        }
        self.has_started_in_doubt.store(true, Relaxed);
        self.withhold_files();
        Ok(())
    }

    fn withhold_files(&self) {
        *lock(&self.verdict) = Verdict::Undecided;
        self.may_serve.store(false, Relaxed);
    }

    /// After a salvage, repeats the revocations that the archive has but the salvaged data lacks.
    /// The cluster has just survived a disaster, so it serves files even while the archive cannot
    /// be read.
    pub(crate) async fn catch_up_after_salvage(&self, admin: &dyn Admin, client: &Client) {
        let (Some(salvage), Some((archive, _))) = (&self.salvage, self.archive.get()) else {
            return;
        };
        while !has_joined(admin).await {
            sleep(INTERVAL).await;
        }

        // Requests wait only for the first comparison. If it is inconclusive, record which buckets
        // are public now, so that a later comparison does not remove access that is granted from
        // now on.
        //
        // The outcome is `Ok(true)` if the archive has a restore point of the old cluster, and
        // `Ok(false)` if it has none.
        let tokens = self.tokens.as_deref();
        let mut salvage = salvage.clone();
        let first = timeout(LISTING_TIMEOUT, salvage.compare(archive, tokens, admin, client)).await;
        let mut outcome = first.unwrap_or_else(|elapsed| Err(elapsed.to_string()));
        if outcome != Ok(true) && salvage.note_public_buckets(client).await.is_ok() {
            let record = salvage.clone();
            let directory = self.directory.clone();
            // Ignore a failure: at worst, a later comparison removes too much access.
            let write = move || _ = record.write(&directory);
            self.environment.threads.run_blocking(Box::new(write)).await;
        }
        self.awaits_comparison.store(false, Relaxed);
        self.set(Verdict::Serve);

        // If the archive lacks the old cluster, it may be on a volume that is not mounted. Keep
        // checking until an administrator has reviewed the access and dismissed the incident.
        loop {
            match outcome {
                Ok(false) if may_lack_revocations(admin) => sleep(ABSENT_ARCHIVE_PAUSE).await,
                Ok(_) => break,
                // The archiver reports an archive that cannot be read.
                Err(_) => sleep(RETRY_PAUSE).await,
            }
            outcome = salvage.compare(archive, tokens, admin, client).await;
        }
        self.remove_file(salvaged::FILE).await;
    }

    pub(crate) fn may_serve(&self) -> bool {
        self.may_serve.load(Relaxed)
    }

    /// Returns why the server serves no files, if the operator must act.
    pub(crate) fn problem(&self) -> Option<String> {
        match self.last_verdict() {
            Verdict::Serve | Verdict::Undecided => None,
            Verdict::Stuck(text) | Verdict::Missing(text) => Some(text),
        }
    }

    /// Returns what the operator should know about a cluster that serves files.
    pub(crate) fn warning(&self) -> Option<String> {
        self.not_restored.warning()
    }

    /// Returns the verdict for a request, and waits up to `wait` while there is none. This asks the
    /// leader, because a restore may have just begun at another server.
    pub(crate) async fn verdict(&self, client: &Client, wait: Option<Duration>) -> Verdict {
        let decided = async {
            while !self.may_serve() {
                self.check_store(client).await;
                if self.last_verdict() != Verdict::Undecided {
                    return;
                }
                sleep(INTERVAL).await;
            }
        };
        let wait = wait.unwrap_or(DECISION_TIMEOUT).clamp(INTERVAL, DECISION_TIMEOUT);
        _ = timeout(wait, decided).await;
        self.last_verdict()
    }

    /// Waits briefly while data is missing, so that a checkup reflects a restore that has just
    /// begun at another server.
    pub(crate) async fn refresh(&self) {
        let noticed = async {
            while matches!(self.last_verdict(), Verdict::Missing(_)) {
                sleep(INTERVAL).await;
            }
        };
        _ = timeout(REFRESH_TIMEOUT, noticed).await;
    }

    /// Waits for a verdict, and returns whether the cluster's data is missing.
    pub(crate) async fn decide(&self, admin: &dyn Admin, client: &Client) -> bool {
        if !self.has_started_in_doubt.load(Relaxed) {
            return false;
        }

        let examine = async {
            // Wait until the store is known to be empty, and until this server has joined: it
            // learns the bootstrap ID, which is part of the identity, from its first leader.
            while !has_joined(admin).await || self.check_use(admin, client).await != Some(false) {
                sleep(INTERVAL).await;
            }
            let Some((archive, identity)) = self.archive.get() else {
                return self.set(verdict_without_archive());
            };
            loop {
                match self.examine_archive(archive, &identity(), admin, client).await {
                    Ok(verdict) => return self.set(verdict),
                    Err(why) => self.set(Verdict::Stuck(format!("{UNDECIDED}: {why}"))),
                }
                sleep(RETRY_PAUSE).await;
            }
        };

        // Stop examining the archive as soon as the cluster turns out to be in use.
        tokio::select! {
            biased;
            () = self.wait_for_use(admin, client) => {}
            () = examine => {}
        }

        let is_missing = !self.may_serve();
        if !is_missing {
            self.remove_file(FILE).await;
        }
        is_missing
    }

    /// Waits until a restore has begun, and then until it has ended.
    pub(crate) async fn wait_for_restore(&self, admin: &dyn Admin, client: &Client) {
        self.wait_for_use(admin, client).await;
        log::info!("a restore has begun, so this server serves files now");
        self.remove_file(FILE).await;

        while !matches!(is_restoring(client).await, Ok(false)) {
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Keeps the [`warning`](Self::warning) up to date, as long as there may be a reason for one.
    pub(crate) async fn compare_with_predecessor(&self, admin: &dyn Admin, client: &Client) {
        let Some((archive, identity)) = self.archive.get() else { return };
        while !has_joined(admin).await {
            sleep(INTERVAL).await;
        }
        self.not_restored.watch(archive, &identity(), client).await;
    }

    /// Waits until the cluster is in use.
    async fn wait_for_use(&self, admin: &dyn Admin, client: &Client) {
        while !self.may_serve() && self.check_use(admin, client).await != Some(true) {
            sleep(INTERVAL).await;
        }
    }

    /// Does the same as [`check_store`](Self::check_store), but also asks the other members about an
    /// empty store.
    async fn check_use(&self, admin: &dyn Admin, client: &Client) -> Option<bool> {
        let is_in_use = self.check_store(client).await? || admin.has_peer_with_data().await.ok()?;
        if is_in_use {
            self.set(Verdict::Serve);
        }
        Some(is_in_use)
    }

    /// Returns whether the store has a file, an upload or a restore. If it has, the verdict becomes
    /// `Serve`.
    ///
    /// Returns `None` if no leader responds, or while requests wait for the comparison after a
    /// salvage.
    async fn check_store(&self, client: &Client) -> Option<bool> {
        if self.awaits_comparison.load(Relaxed) {
            return None;
        }
        let has_file = !client.browse(first_of("")).await.ok()?.files.is_empty();
        let is_in_use = has_file
            || has_upload(client, "").await.ok()?
            || !restores(client).await.ok()?.is_empty();
        if is_in_use {
            self.set(Verdict::Serve);
        }
        Some(is_in_use)
    }

    /// Repeats the predecessors' revocations in this empty cluster, and returns the verdict on it.
    async fn examine_archive(
        &self,
        archive: &Archive,
        identity: &str,
        admin: &dyn Admin,
        client: &Client,
    ) -> Result<Verdict, String> {
        let predecessors = archive.predecessors(identity).await.map_err(|it| unreadable(&it))?;
        let tokens = self.tokens.as_deref();
        revocations::inherit(&predecessors.last_points, tokens, admin, client).await?;
        Ok(verdict_on(&predecessors))
    }

    fn last_verdict(&self) -> Verdict {
        lock(&self.verdict).clone()
    }

    /// Changes the verdict, unless it is already `Serve`, which is final.
    fn set(&self, new: Verdict) {
        let mut verdict = lock(&self.verdict);
        if *verdict == Verdict::Serve || *verdict == new {
            return;
        }
        if let Verdict::Stuck(text) | Verdict::Missing(text) = &new {
            // Finding: data_missing
            log::error!("{text}");
        }
        self.gauge.set(matches!(new, Verdict::Missing(_)).into());
        self.may_serve.store(new == Verdict::Serve, Relaxed);
        *verdict = new;
    }

    async fn remove_file(&self, name: &'static str) {
        let directory = self.directory.clone();
        let remove = move || {
            let removed = directory.join(name).remove_file().and_then(|()| directory.sync_dir());
            if let Err(error) = removed
                && error.kind() != io::ErrorKind::NotFound
            {
                // No finding: the next start only repeats a check.
                log::warn!("`{name}` cannot be removed, so the next start checks again: {error}");
            }
        };
        self.environment.threads.run_blocking(Box::new(remove)).await;
    }
}

/// Returns `Missing`, unless the predecessors' last restore points have no files to restore.
fn verdict_on(predecessors: &Predecessors) -> Verdict {
    let mut summaries = predecessors.last_points.iter().map(|point| &point.summary);
    let example = match summaries.find(|summary| summary.files > 0) {
        Some(summary) => format!(", such as {}", summary.id),
        None if predecessors.may_be_incomplete => String::new(),
        None => return Verdict::Serve,
    };
    Verdict::Missing(format!(
        "{DATA_MISSING}: it started empty, but its archive has restore points of an earlier \
         cluster{example}, so it serves no files; {DATA_MISSING_REMEDY}"
    ))
}

fn verdict_without_archive() -> Verdict {
    Verdict::Missing(format!(
        "{DATA_MISSING}: it started empty beside an archive that may have restore points of an \
         earlier cluster, so it serves no files, although `archive` is off now; if a volume is not \
         mounted, stop all servers, mount it, and start them again. If the data is lost, set \
         `archive` again, and run `jangada archive restore --credentials`. To start over with no \
         files, delete the file `{FILE}` in each data directory, and restart the servers"
    ))
}

fn unreadable(error: &jangada_client::Error) -> String {
    format!("the archive cannot be read: {error}")
}

/// Whether an open incident says that revoked access may have come back.
fn may_lack_revocations(admin: &dyn Admin) -> bool {
    let incidents = admin.open_incidents().map(OpenIncidents::all).unwrap_or_default();
    incidents.iter().any(|incident| incident.kind == IncidentKind::AccessMayBeBack)
}

/// Whether this server takes part in its cluster and has applied an entry.
async fn has_joined(admin: &dyn Admin) -> bool {
    admin.status().await.is_ok_and(|status| !status.recovering && status.last_applied > 0)
}

/// Selects only the first name with this prefix.
fn first_of(prefix: &str) -> Selection {
    let mut selection = Selection::new(prefix);
    selection.limit = 1;
    selection
}

async fn has_upload(client: &Client, prefix: &str) -> Result<bool, ClientError> {
    match client.multiparts(first_of(prefix), None).await {
        // The leader runs a release that predates multipart uploads.
        Err(ClientError::Refused(_)) => Ok(false),
        listing => Ok(!listing?.uploads.is_empty()),
    }
}

/// Returns whether a restore runs, or was interrupted.
async fn is_restoring(client: &Client) -> Result<bool, ClientError> {
    let has_record = restores(client).await?.iter().any(|restore| restore.failures == 0);
    Ok(has_record || has_upload(client, RESTORE_MARKER).await?)
}

async fn restores(client: &Client) -> Result<Vec<Procedure>, ClientError> {
    let mut all = procedures(client).await?;
    all.retain(|procedure| procedure.name.starts_with(RESTORE_PROCEDURE));
    Ok(all)
}
