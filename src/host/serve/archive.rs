//! Sets up the archive when a server starts, in three steps:
//!
//! 1. `Archiving::load` reads the archive's settings, key and credentials.
//! 2. `Archiving::check_once` checks that the object store works, and decides whether the server
//!    may start if it does not.
//! 3. `Archiving::start` runs the archiver, which uploads the restore points. It gets a thread of
//!    its own, so that no request waits for its encryption.
//!
//! The result of step 2 is kept in a file in the data directory, so that later starts can skip that
//! step. The text of this file is the *check record*. It has one of three forms, in which `HASH` is
//! a hash of the archive's URL and key:
//!
//! - `location HASH`: the object store has passed the check.
//! - `location HASH pending`: the check has failed, but the server has started anyway.
//! - Only a hash: release 0.1.1 has written the record. That hash also covers the credentials, so
//!   it is never compared. The record only shows that the server has run with an archive before.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use jangada_archive::internal::{Archive, Archiver, Export, Key, Location, Plan, Progress};
use jangada_client::Error;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Consistency, ReplicaHandle};
use jangada_net::internal::Bootstrap;
use jangada_raft::{ChunkId, MachineName};
use jangada_storage::DataDir;
use jangada_storage::internal::DataPath;
use tokio::sync::{mpsc, oneshot};
use tokio::task::LocalSet;
use tokio::time::sleep;
use uuid::Uuid;

use super::credentials::Credentials;
use super::sole_member::is_called;
use crate::admin::AdminService;
use crate::bootstrap::{self, series_identity};
use crate::config::archive::{ArchiveSettingsExt, OpenArchive};
use crate::config::{Config, ConfigError};
use crate::environment::Environment;
use crate::error::ServerError;
use crate::hosted::Hosted;

/// The file in the data directory that holds the check record. After a passed check, a server
/// starts without contacting the object store, as long as the URL and the key are unchanged.
const CHECKED: &str = "archive-checked";
/// The prefix before the hash in the check record.
const CHECKED_PREFIX: &str = "location ";
/// How long a starting server waits for the object store.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before the store is checked again, if it has failed at the start.
const RECHECK_PAUSE: Duration = Duration::from_secs(10);

/// The advice in the error message if the check of the object store fails.
const ADVICE: &str =
    "Correct the setting `archive`, or set it to `off` until the object store is available again";
/// The advice for a server without data. If it started without its archive, it would not notice
/// that data is missing.
const ADVICE_IF_EMPTY: &str = "The data directory is empty, and only the archive can tell whether \
    this is a new cluster. If a volume is not mounted, mount it: a server that has its data starts \
    during an outage too. Otherwise, correct the setting `archive`, or wait for the object store";
/// The advice for `serve --check`, which does not know whether the server will have its data.
const ADVICE_AFTER_CHECK: &str = "Correct the setting `archive`, or wait for the object store";

/// The archive of a server that is starting.
pub(super) struct Archiving {
    pub(super) archive: Archive,
    key: Key,
    /// When restore points are taken and deleted.
    plan: Plan,
    /// The check record for the current URL and key: the text that [`CHECKED`] holds once the
    /// object store has passed its check.
    record: String,
    /// The path of [`CHECKED`], if the object store has not passed its first check yet.
    unchecked: Option<DataPath>,
    /// A summary of the archive settings that must be the same on all servers.
    pub(super) shared: String,
    pub(super) progress: Progress,
    /// The server's requests for lost chunks, if it repairs them from the archive.
    lost_chunks: Option<mpsc::Receiver<ChunkId>>,
}

impl Archiving {
    /// Reads the key and the credentials of the archive. Returns `None` if no archive is
    /// configured.
    pub(super) fn load(
        environment: &Environment,
        config: &Config,
        machine: &Hosted,
    ) -> Result<Option<Self>, ConfigError> {
        let Some(settings) = &config.archive else { return Ok(None) };

        // Only a server that runs the file store may take the credentials from environment
        // variables. A server with a custom state machine (which has an `own_name`) is embedded in
        // another program, and the variables of the process are meant for that program.
        let is_file_server = machine.own_name().is_none();
        let OpenArchive { archive, key, .. } = settings.open(environment, is_file_server)?;

        // `key.mark` computes a keyed hash, which reveals neither the key nor its argument.
        let url = &settings.url;
        let keep = &settings.keep;
        let record = format!("{CHECKED_PREFIX}{}", key.mark(url));
        let progress = Progress::default();
        if let Some(warning) = check_location(environment, url, &config.settings.data, &record)? {
            progress.warn_of_location(warning);
        }

        // The summary has the URL, four characters that identify the key, and the retention rules.
        let shared = format!("{url} (key {:.4}, {keep})", key.mark("key"));
        Ok(Some(Self {
            archive,
            key,
            plan: settings.plan()?,
            record,
            unchecked: None,
            shared,
            progress,
            lost_chunks: None,
        }))
    }

    /// Derives a secret for this `purpose` from the archive's key. The secret does not reveal the
    /// key.
    pub(super) fn derive_secret(&self, purpose: &str) -> String {
        // Each mark is a keyed hash of 64 bits, so four of them make a secret of 256 bits.
        (0..4).map(|part| self.key.mark(&format!("secret {purpose} {part}"))).collect()
    }

    /// Checks the object store, unless it has already passed the check with this URL and key.
    ///
    /// If the check fails, a server that has run with this URL and key before starts anyway. For
    /// any other server, the result depends on the error:
    ///
    /// - An outage stops the server only if it might be about to bootstrap a new cluster. Only the
    ///   archive can tell whether that cluster is really new, or has lost its data.
    /// - A permanent error always stops it, because the new URL or key is probably a mistake.
    pub(super) async fn check_once(
        &mut self,
        environment: &Environment,
        config: &Config,
        credentials: &Credentials,
        directory: &DataDir,
        machine: MachineName,
    ) -> Result<(), ServerError> {
        let file = environment.files.locate(directory.path()).join(CHECKED);
        let stored_record = file.read_to_string().ok();
        if stored_record.as_ref() == Some(&self.record) {
            return Ok(());
        }

        // The server has run before if its record is pending, or is from release 0.1.1 and so has
        // no prefix.
        let pending = format!("{} pending", self.record);
        let has_run = stored_record
            .is_some_and(|stored| stored == pending || !stored.starts_with(CHECKED_PREFIX));

        let checked = self.archive.check_within(CHECK_TIMEOUT, environment.new_uuid()).await;
        let Err(error) = checked else {
            write_record(&file, &self.record);
            return Ok(());
        };

        // During an outage, a server may start if it will not bootstrap a cluster. That is certain
        // in three cases:
        //
        // - It has data.
        // - It is joining, so its data directory lists no initial members (`founders`).
        // - A server with log entries contacts it. `is_called` listens for that for a moment.
        let is_outage = matches!(error, Error::Unavailable(_));
        let cluster = directory.identity().cluster;
        let mut may_start = has_run;
        if is_outage && !has_run {
            let has_data = !bootstrap::is_empty(directory);
            let is_joining = directory.founders().is_empty();
            may_start = has_data
                || is_joining
                || is_called(environment, config, credentials, machine, cluster).await?;
        }
        if !may_start {
            let advice = if bootstrap::is_empty(directory) { ADVICE_IF_EMPTY } else { ADVICE };
            return Err(refusal(&error, advice));
        }
        // Finding: archive_behind, setup
        log::warn!("the archive check failed, but this server starts anyway: {error}");

        // Leave the check to the archiver's thread, which repeats it until it succeeds.
        write_record(&file, &pending);
        self.progress.report_check(Some(error.to_string()));
        self.unchecked = Some(file);
        Ok(())
    }

    /// Checks the object store on another thread, and blocks until that is done. Does nothing in an
    /// environment without threads.
    pub(super) fn check_blocking(self, environment: &Environment) -> Result<(), ServerError> {
        if environment.threads.spawner().is_none() {
            return Ok(());
        }
        let (sender, result) = sync_channel(1);
        let unique = environment.new_uuid();
        run_beside(environment, move || async move {
            drop(sender.send(self.archive.check(unique).await));
        })?;
        result.recv().unwrap_or(Ok(())).map_err(|error| refusal(&error, ADVICE_AFTER_CHECK))
    }

    /// Makes a file server ask the archive for the chunks that it has lost. Call this before the
    /// server's actors first run.
    pub(super) fn offer_repairs(&mut self, server: &ReplicaHandle) {
        self.lost_chunks = Some(server.requests_for_chunks());
    }

    /// Runs the archiver until the returned receiver is dropped. The receiver completes if the
    /// archiver panics.
    pub(super) fn start(
        self,
        environment: &Environment,
        admin: &AdminService,
        bootstrap: Arc<Bootstrap>,
    ) -> Result<oneshot::Receiver<()>, ServerError> {
        let cluster = admin.cluster;

        // A custom state machine is archived by exporting its state, so the archiver needs its name
        // and a function for the export. For the file store, this is `None`.
        let machine = admin.machine.zip(admin.machine_admin.clone()).map(|(name, machine)| {
            let server = admin.handle.clone();
            let export: Export =
                Box::new(move || machine.export(&server, Consistency::Linearizable));
            (name.to_string(), export)
        });

        // If the check failed at startup, repeat it until it succeeds, because the check is also
        // what creates the archive. Meanwhile, a leader reports the error of the check.
        let archive = self.archive.clone();
        let random = environment.random.clone();
        let progress = self.progress.clone();
        let recheck = async move {
            if let Some(file) = self.unchecked {
                while let Err(error) = archive.check(random()).await {
                    progress.report_check(Some(error.to_string()));
                    sleep(RECHECK_PAUSE).await;
                }
                progress.report_check(None);
                write_record(&file, &self.record);
            }
        };

        // When this server's disk has lost a chunk, fetch a copy from the archive.
        let source = self.archive.clone();
        let server = admin.handle.clone();
        let progress = self.progress.clone();
        let repair = async move || {
            if let Some(requests) = self.lost_chunks {
                source.repair(&server, &progress, requests).await;
            }
        };

        let archiver = Archiver {
            archive: self.archive,
            plan: self.plan,
            blob_bytes: environment.blob_bytes,
            server: admin.handle.clone(),
            peers: Some(admin.links.peers.clone()),
            machine,
            identity: identity(cluster, bootstrap),
            clock: environment.clock.clone(),
            random: environment.random.clone(),
            progress: self.progress,
        };

        // Run all three tasks away from the server's thread. The channel carries no value. If the
        // caller drops `ended`, the tasks stop. If the tasks panic, `alive` is dropped, and `ended`
        // completes.
        let (mut alive, ended) = oneshot::channel();
        run_beside(environment, move || async move {
            tokio::select! {
                biased;
                () = alive.closed() => {}
                _ = async { tokio::join!(biased; recheck, repair(), archiver.run()) } => {}
            }
        })?;
        Ok(ended)
    }
}

/// Returns a function that gives the identity of the cluster's series in the archive. It includes
/// the bootstrap ID, so a cluster that is bootstrapped again with the same UUID gets another
/// series.
pub(super) fn identity(
    cluster: Uuid,
    bootstrap: Arc<Bootstrap>,
) -> Box<dyn Fn() -> String + Send + Sync> {
    Box::new(move || series_identity(cluster, bootstrap.id()))
}

/// Fails if the archive is inside the data directory, where both would be lost together.
///
/// A server that already runs with such an archive must still start after an upgrade. So if the
/// server has run with this URL and key before, this returns a warning instead of an error.
/// `record` is the check record for the current URL and key.
fn check_location(
    environment: &Environment,
    url: &str,
    data: &Path,
    record: &str,
) -> Result<Option<String>, ConfigError> {
    let is_inside_data = url.parse::<Location>().is_ok_and(|location| location.is_inside(data));
    if !is_inside_data {
        return Ok(None);
    }

    let why = format!(
        "the archive {url} is inside the data directory {}, and would be lost together with it: \
         set `archive` to an object store, or to a directory on another disk",
        data.display()
    );
    // The stored record may have the suffix `pending`, or the format of release 0.1.1.
    let stored_record = environment.files.locate(data).join(CHECKED).read_to_string();
    let has_run = stored_record
        .is_ok_and(|stored| stored.starts_with(record) || !stored.starts_with(CHECKED_PREFIX));
    if has_run { Ok(Some(why)) } else { Err(ConfigError(why)) }
}

/// Stores a check record. A failure is only logged.
fn write_record(file: &DataPath, record: &str) {
    if let Err(error) = file.replace(record) {
        // No finding: the next start only repeats a check.
        log::warn!(
            "`{CHECKED}` cannot be written, so the next start checks the archive again: {error}"
        );
    }
}

/// Converts the error of a failed check into the error with which the server refuses to start.
fn refusal(error: &Error, advice: &str) -> ServerError {
    match error {
        Error::InvalidRequest(why) => {
            ConfigError(format!("the archive cannot be used: {why}")).into()
        }
        _ => ServerError::Archive { reason: format!("{error}. {advice}") },
    }
}

/// Runs a task on a new thread, or on the current thread if the environment cannot start threads.
fn run_beside<F: Future<Output = ()> + 'static>(
    environment: &Environment,
    task: impl FnOnce() -> F + Send + 'static,
) -> Result<(), ServerError> {
    let Some(spawn) = environment.threads.spawner() else {
        actix_rt::spawn(task());
        return Ok(());
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let started = runtime.and_then(|runtime| {
        spawn("jangada-archive", Box::new(move || LocalSet::new().block_on(&runtime, task())))
    });
    started.map_err(|error| ServerError::System { what: "a thread", error })
}
