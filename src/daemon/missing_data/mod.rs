//! Keeps an empty volume from silently becoming a new cluster.
//!
//! If the servers' volumes are not mounted, the servers find empty data directories, and bootstrap
//! a new cluster without files. They cannot simply refuse to start, because a restore after a real
//! loss needs exactly such an empty cluster. So if the archive has restore points of an earlier
//! cluster (a *predecessor*), the servers run, but serve no files until a restore begins. The store
//! stays empty meanwhile, and an empty store gets no restore points.
//!
//! An empty data directory proves nothing by itself, because that one server may just have a new
//! disk. What matters is whether the whole cluster is *in use*. It is, and serves files, if any of
//! these holds:
//!
//! - The store has a file, a multipart upload, or the record of a restore.
//! - The archive has restore points that this cluster wrote.
//! - Another member knows that the cluster needs no restore, as after a salvage.
//!
//! Until the server knows that its cluster is in use, it is *in doubt*, and keeps a marker file in
//! its data directory. Because of that file, the server is still in doubt after a restart, even if
//! the setting `archive` has been removed.
//!
//! The server's conclusion is its `Verdict`. `hosting.rs` runs these steps:
//!
//! 1. `before_start` puts the server in doubt if its log is empty or the marker file exists. An
//!    empty archive settles the doubt at once, because there is no predecessor.
//! 2. `decide` examines the store and the archive, and reaches the verdict.
//! 3. If data is missing, `wait_for_restore` serves files again once a restore has begun.
//! 4. `compare_with_predecessor` warns if the cluster is in use without its predecessor's files.
//!
//! The verdict has a second use. A [salvaged] cluster is created from the data of one server, which
//! may have missed that a token, an access key or public access was revoked.
//! `catch_up_after_salvage` compares the salvaged data with the archive, and repeats such
//! revocations. The server withholds its files meanwhile, but only briefly.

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
/// After a salvage, the pause between checks of an archive that has no restore point of the old
/// cluster.
const ABSENT_ARCHIVE_PAUSE: Duration = Duration::from_secs(60);
/// The longest that a request waits for a decision.
const DECISION_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest that `refresh` delays a health report for `jangada doctor`.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

/// The explanation for a client whose request is refused before the server has a verdict.
const UNDECIDED: &str = "this server started with an empty data directory, and serves no files \
                         until it knows whether the cluster's data is missing";

/// A function that returns this cluster's identity, which distinguishes its restore points in the
/// archive from those of other clusters. The result is valid only once the server has had a leader.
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
    /// Whether the server found or created the marker file, [`FILE`], when it started.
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
    /// Whether requests must wait until the salvaged data has been compared with the archive.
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

        // A salvaged server has its data. It withholds the files only until
        // `catch_up_after_salvage` has looked for revocations in the archive.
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

        // If no cluster has written to the archive, there is no predecessor, so no data is missing.
        // After an error or a timeout, the server stays in doubt.
        if let Ok(Ok(false)) = timeout(LISTING_TIMEOUT, archive.has_series()).await {
            if was_in_doubt {
                self.remove_file(FILE).await;
                self.set(Verdict::Serve);
            }
            return Ok(());
        }

        // The marker file must be durable before the first log entry is written. After a crash, a
        // server with a log but without the marker would believe that it has its data.
        if !was_in_doubt {
            let failed = |error| ServerError::System { what: "to store `started-empty`", error };
            self.directory.join(FILE).replace(FILE_TEXT).map_err(failed)?;
        }
        self.has_started_in_doubt.store(true, Relaxed);
        self.withhold_files();
        Ok(())
    }

    /// Stops serving files until there is a new verdict. Unlike `set`, this overrides `Serve`.
    fn withhold_files(&self) {
        *lock(&self.verdict) = Verdict::Undecided;
        self.may_serve.store(false, Relaxed);
    }

    /// After a salvage, repeats the revocations that the archive has but the salvaged data lacks.
    ///
    /// Requests wait for at most one attempt at this. The cluster has just survived a disaster, so
    /// it serves files even while the archive cannot be read.
    pub(crate) async fn catch_up_after_salvage(&self, admin: &dyn Admin, client: &Client) {
        let (Some(salvage), Some((archive, _))) = (&self.salvage, self.archive.get()) else {
            return;
        };
        while !has_joined(admin).await {
            sleep(INTERVAL).await;
        }

        // Compare the salvaged data with the archive. The outcome is `Ok(true)` if the archive has
        // a restore point of the old cluster, and `Ok(false)` if it has none.
        let tokens = self.tokens.as_deref();
        let mut salvage = salvage.clone();
        let first = timeout(LISTING_TIMEOUT, salvage.compare(archive, tokens, admin, client)).await;
        let mut outcome = first.unwrap_or_else(|elapsed| Err(elapsed.to_string()));

        // If the comparison has to be repeated later, record which buckets are public now. The
        // later comparison can then keep any access that an administrator grants in the meantime.
        if outcome != Ok(true) && salvage.note_public_buckets(client).await.is_ok() {
            let record = salvage.clone();
            let directory = self.directory.clone();
            // Ignore a failure: at worst, a later comparison removes too much access.
            let write = move || _ = record.write(&directory);
            self.environment.threads.run_blocking(Box::new(write)).await;
        }

        // Serve files from here on, whatever the outcome.
        self.awaits_comparison.store(false, Relaxed);
        self.set(Verdict::Serve);

        // If the archive has no restore point of the old cluster, the archive's own volume may not
        // be mounted. Keep checking until an administrator has reviewed the access, and dismissed
        // the incident that warns of lost revocations.
        loop {
            match outcome {
                Ok(false) if may_lack_revocations(admin) => sleep(ABSENT_ARCHIVE_PAUSE).await,
                Ok(_) => break,
                // Do not log the error: the task that writes the archive reports it.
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

    /// Returns a warning if the cluster serves files, but has not restored its predecessor's files.
    pub(crate) fn warning(&self) -> Option<String> {
        self.not_restored.warning()
    }

    /// Returns the verdict for a request. While the verdict is `Undecided`, this waits for up to
    /// `wait`, and never longer than `DECISION_TIMEOUT`.
    ///
    /// It checks the store through the leader first, because a restore may have just begun at
    /// another server.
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

    /// Waits briefly while the verdict is `Missing`, before the server reports its health. A
    /// restore may have just begun at another server, and this gives the background task time to
    /// notice it.
    pub(crate) async fn refresh(&self) {
        let until_not_missing = async {
            while matches!(self.last_verdict(), Verdict::Missing(_)) {
                sleep(INTERVAL).await;
            }
        };
        _ = timeout(REFRESH_TIMEOUT, until_not_missing).await;
    }

    /// Examines the store and the archive until it reaches a verdict. Returns whether the cluster's
    /// data is missing.
    pub(crate) async fn decide(&self, admin: &dyn Admin, client: &Client) -> bool {
        if !self.has_started_in_doubt.load(Relaxed) {
            return false;
        }

        let examine = async {
            // Wait until this server has joined, and the cluster is known not to be in use. The
            // cluster's identity in the archive includes the bootstrap ID, which the server learns
            // from its first leader.
            while !has_joined(admin).await || self.check_use(admin, client).await != Some(false) {
                sleep(INTERVAL).await;
            }

            // A server without an archive is in doubt only if its marker file comes from an earlier
            // start, when it still had one. It cannot rule out a predecessor, so data is missing.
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

    /// Waits until a restore has begun, and serves files from then on. Returns when the restore has
    /// ended.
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

    /// Returns whether the cluster is in use, or `None` if that is not known yet. If it is in use,
    /// the verdict becomes `Serve`.
    ///
    /// If [`check_store`](Self::check_store) finds the store empty, this also asks the other
    /// members whether one of them knows that the cluster needs no restore.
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

    /// Finds the predecessors in the archive, and revokes in this empty cluster the tokens, keys
    /// and public access that they had revoked. Returns `Missing` if a predecessor may have had
    /// files, and `Serve` otherwise.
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

    /// Durably removes a file from the data directory. A failure is only logged.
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

/// Returns `Missing` if the last restore point of any predecessor has files. It also does so if a
/// catalogue, which lists a cluster's restore points, is corrupted and may hide such a restore
/// point. Otherwise returns `Serve`.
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

/// Returns whether an incident that the operator has not dismissed says that revoked access may
/// have come back.
fn may_lack_revocations(admin: &dyn Admin) -> bool {
    let incidents = admin.open_incidents().map(OpenIncidents::all).unwrap_or_default();
    incidents.iter().any(|incident| incident.kind == IncidentKind::AccessMayBeBack)
}

/// Returns whether this server takes part in its cluster and has applied an entry.
async fn has_joined(admin: &dyn Admin) -> bool {
    admin.status().await.is_ok_and(|status| !status.recovering && status.last_applied > 0)
}

/// Selects only the first name with this prefix.
fn first_of(prefix: &str) -> Selection {
    let mut selection = Selection::new(prefix);
    selection.limit = 1;
    selection
}

/// Returns whether there is an unfinished multipart upload whose name begins with `prefix`.
async fn has_upload(client: &Client, prefix: &str) -> Result<bool, ClientError> {
    match client.multiparts(first_of(prefix), None).await {
        // The leader runs a release that predates multipart uploads.
        Err(ClientError::Refused(_)) => Ok(false),
        listing => Ok(!listing?.uploads.is_empty()),
    }
}

/// Returns whether a restore runs, or was interrupted.
async fn is_restoring(client: &Client) -> Result<bool, ClientError> {
    // A restore that has ended with failures keeps its record, but does not count. A restore can
    // also mark itself as unfinished with a placeholder upload.
    let has_record = restores(client).await?.iter().any(|restore| restore.failures == 0);
    Ok(has_record || has_upload(client, RESTORE_MARKER).await?)
}

/// Returns the store's records of unfinished restores.
async fn restores(client: &Client) -> Result<Vec<Procedure>, ClientError> {
    let mut all = procedures(client).await?;
    all.retain(|procedure| procedure.name.starts_with(RESTORE_PROCEDURE));
    Ok(all)
}
