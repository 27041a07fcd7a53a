//! A [`Process`] is one running server: its data directory, its actors, its connections and its
//! HTTP server. `start.rs` starts these parts in order. This module runs their background tasks,
//! and stops them.

mod addresses;
pub(crate) mod archive;
pub(crate) mod check;
pub(crate) mod clocks;
pub(crate) mod credentials;
mod listeners;
mod native_clients;
mod non_members;
mod reload;
mod replica;
mod setup_report;
mod sole_member;
mod start;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use clocks::ClockFile;
use jangada_client::internal::api::{Incident, IncidentKind};
use jangada_engine::Replica;
use jangada_net::BoxFuture;
use jangada_net::internal::prelude::*;
use jangada_raft::ServerId;
use jangada_storage::DataDir;
use reload::Reloader;
use replica::cover_log;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::admin::AdminService;
use crate::admin::jobs::{Job, run_jobs};
use crate::config::{Config, ConfigError, Settings};
use crate::environment::Environment;
use crate::error::{ServerError, unexpected_end};
use crate::hosted::Services;
use crate::http::admin::Admin;
use crate::http::server::HttpAddresses;
use crate::members::address_book::AddressBook;
use crate::members::removed::RemovedServers;
use crate::members::{replicas, stale_peers};
use crate::monitoring::health::{HealthMonitor, STARTUP_INTERVAL};
use crate::monitoring::logging;
use crate::monitoring::output::QueuedOutput;

/// A running server, with everything that belongs to it.
pub(crate) struct Process {
    pub(crate) settings: Settings,
    directory: DataDir,
    pub(crate) server: Replica,
    pub(crate) admin: Arc<AdminService>,
    http: HttpAddresses,
    /// Stops the HTTP server when it is awaited.
    stop_http: BoxFuture<'static, ()>,
    environment: Environment,
    /// What the state machine adds to the process: routes, metrics and background tasks.
    services: Arc<dyn Services>,
    /// The configuration that the server was started with, to which a reload compares the new one.
    config: Config,
    /// Reads the certificates and the tokens again when their files change.
    reloader: Reloader,
    /// The addresses of the other servers, which are saved in the data directory.
    book: AddressBook,
    /// The servers that were removed from the cluster.
    removed: RemovedServers,
    /// The history of the wall clock's jumps, which keeps files from expiring early. `None` with a
    /// custom state machine.
    clocks: Option<ClockFile>,
    health: HealthMonitor,
    /// Is set to true when the shutdown begins, which ends the clients' open watch requests.
    stopping: watch::Sender<bool>,
}

/// The receiving ends of the channels that the server's thread waits on while it runs.
pub(crate) struct Receivers {
    /// Receives the error with which the server fails.
    failed: oneshot::Receiver<ServerError>,
    /// Receives the administrative jobs that must run on the server's thread.
    jobs: mpsc::Receiver<Job>,
    /// Completes if the archiver ends. Dropping this receiver stops the archiver.
    archiver: Option<oneshot::Receiver<()>>,
}

/// The part of the shutdown timeout that is reserved for the steps after the leadership transfer.
pub(crate) const SHUTDOWN_RESERVE: Duration = Duration::from_millis(2500);
/// The part of [`SHUTDOWN_RESERVE`] that is reserved for the last writes to the disk.
pub(crate) const DISK_RESERVE: Duration = Duration::from_millis(1000);
/// For this long after its start, a standalone server (a cluster of one) samples its health more
/// often, so that it notices at once when it is ready.
const FAST_START: Duration = Duration::from_secs(2);

impl Process {
    /// Announces that the server accepts requests, with a line of JSON on standard output.
    ///
    /// A standalone server can become ready without any other server, so it delays the announcement
    /// until it is ready. That happens only while `run_until_failure` runs concurrently.
    pub(crate) async fn announce(&self) {
        while self.admin.is_standalone && self.admin.ready().is_err() {
            tokio::time::sleep(STARTUP_INTERVAL).await;
        }

        let id = self.settings.id;
        let peers = &self.admin.links.peer;
        let http = &self.admin.links.http;
        log::info!(server = id.0, peers, http; "{id} serves");

        let mut line = serde_json::json!({
            "event": "serving",
            "id": id.0,
            "cluster": self.directory.identity().cluster.to_string(),
            "peers": self.admin.links.peers.local_address().map(|address| address.to_string()),
            "http": self.http.api.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "pid": std::process::id(),
        });
        if self.config.s3.is_some() {
            line["s3"] = self.http.s3.iter().map(ToString::to_string).collect();
        }

        // Write through a queue, so that the server neither fails nor blocks: standard output may
        // be closed, or may be the same full pipe as standard error.
        // The callback `drop` ignores the number of lines that the queue has discarded.
        if let Some(out) = QueuedOutput::start(io::stdout(), drop) {
            out.write(format!("{line}\n").as_bytes());
            out.flush();
        }
    }

    /// Runs the background tasks of the server until it fails, and returns the error. Calls
    /// `on_sample` after each health sample, which shows that the actors still respond.
    pub(crate) async fn run_until_failure(
        &self,
        receivers: Receivers,
        on_sample: &dyn Fn(),
    ) -> ServerError {
        let Receivers { failed, jobs, archiver } = receivers;
        let handle = self.server.handle();
        let peers = &self.admin.links.peers;
        let files = &*self.environment.files;
        let replicas_file = self.config.replicas_file.as_deref();
        let data = files.locate(self.directory.path());

        // After each health sample, record the counts of S3 requests and errors. Also open an
        // incident for each duplicate, which is a server that seems to run as two processes.
        let after_sample = || {
            self.admin.incidents.note_s3(self.services.s3_totals());
            for duplicate in peers.take_duplicates() {
                let incident = Incident::new(IncidentKind::DuplicateServer, duplicate.0);
                self.admin.open_incidents.record(incident);
            }
            on_sample();
        };
        let is_starting = || {
            self.admin.is_standalone
                && self.admin.began.elapsed() < FAST_START
                && self.admin.ready().is_err()
        };
        let sampling = self.health.clone().run(
            handle.clone(),
            peers,
            &self.directory,
            data,
            after_sample,
            is_starting,
        );

        // Returns the log index and the members of the latest configuration.
        let members = || {
            self.health.with_latest(|sample| {
                let raft = &sample.seen.raft;
                (raft.configured_at, raft.configuration.members())
            })
        };
        let auditing = if_any(self.admin.audit_log.as_ref().map(async |log| {
            log.follow(self.services.change_feed(&handle).as_deref()).await;
        }));

        // Run all tasks together. None of them ends while the server is healthy.
        let failure = tokio::select! {
            // Poll `failed` first, because it carries the reason for a failure. The other tasks may
            // end at the same time, but they only notice that the actors have ended.
            biased;
            failure = failed => failure.ok(),
            error = replica::watch_directory(&self.directory) => Some(error),
            () = sampling => None,
            // Keeps this server's copy of the tokens in sync with the replicated state.
            () = self.services.follow_tokens(&*self.admin, handle.clone()) => None,
            () = auditing => None,
            () = if_any(archiver.map(|ended| async { _ = ended.await })) => None,
            () = run_jobs(&self.server, jobs) => None,
            () = self.services.run(&*self.admin, handle.clone()) => None,
            // Keeps the voters in step with the servers that a platform such as Kubernetes runs.
            () = replicas::follow(files, replicas_file, handle.clone(), peers) => None,
            () = self.removed.follow(handle.id(), peers, members, |id| self.on_removal(id)) => None,
            () = self.admin.open_incidents.keep_saving() => None,
            () = if_any(self.clocks.as_ref().map(ClockFile::keep_saving)) => None,
            // Merges the leader's history of clock jumps into this server's.
            () = if_any(self.clocks.as_ref().map(|it| it.keep_adopting(handle.clone()))) => None,
            () = stale_peers::prune_absent_peers(handle.clone(), peers.clone()) => None,
        };
        failure.unwrap_or_else(unexpected_end)
    }

    /// Opens an incident for the administrator after a server was removed, because the disk of that
    /// server still has the cluster's secrets for S3 or the archive.
    ///
    /// Only the leader opens it. A follower may learn of the removal much later, and would then
    /// reopen an incident that the administrator has already dismissed.
    fn on_removal(&self, removed: ServerId) {
        let has_secrets = self.config.s3.is_some() || self.admin.archive.is_some();
        if has_secrets && self.admin.handle.cluster_view().leader == Some(self.settings.id) {
            let incident = Incident::new(IncidentKind::SecretsExposed, removed.0);
            self.admin.open_incidents.record_late(incident);
        }
    }

    /// Reads the log filter, the certificates and the tokens again. Whatever cannot be read keeps
    /// its old value.
    pub(crate) fn reload(&self, read_config: impl Fn() -> Result<Config, ConfigError>) {
        match read_config() {
            Ok(mut config) => {
                logging::set_filter(&config.settings.log, self.settings.log_format);

                // Warn about changes that need a restart. Leave two fields out of the comparison:
                // the log filter, which was just applied, and `standalone`, which is derived from
                // the settings.
                config.settings.log.clone_from(&self.settings.log);
                config.standalone.clone_from(&self.config.standalone);
                if config != self.config {
                    // No finding: the server goes on with its old settings.
                    log::warn!("other settings have changed: restart the server to apply them");
                }
            }
            // No finding: the server goes on with its old settings.
            Err(error) => log::error!(
                "cannot reload the settings, so the log filter was not changed: {error}"
            ),
        }
        self.reloader.reload();
    }

    /// Stops the server gracefully, within the configured shutdown timeout.
    pub(crate) async fn stop(self) -> Result<(), ServerError> {
        // End the clients' watch requests, and transfer the leadership while this server can still
        // respond.
        self.stopping.send_replace(true);
        let shutdown_timeout = self.settings.shutdown_timeout;
        let began = Instant::now();
        self.server.step_down(shutdown_timeout.saturating_sub(SHUTDOWN_RESERVE)).await;

        // Let the HTTP requests finish, but reserve time for the disk.
        let time_left = shutdown_timeout.saturating_sub(began.elapsed() + DISK_RESERVE);
        if tokio::time::timeout(time_left, self.stop_http).await.is_err() {
            // No finding: those requests were not acknowledged.
            log::warn!(
                "some HTTP requests did not finish within `shutdown-timeout`, and were cut off"
            );
        }

        // Flush the audit log. Changes that are not written in time are logged after the next
        // start.
        if let Some(log) = &self.admin.audit_log {
            let changes = self.services.change_feed(&self.server.handle());
            let _ = tokio::time::timeout(DISK_RESERVE / 2, log.catch_up(changes.as_deref())).await;
        }

        // A server that runs the file store takes a final snapshot (`cover_log`), so that its next
        // start does not depend on the log. `admin.machine` names only a custom state machine.
        let is_file_server = self.admin.machine.is_none();
        if is_file_server {
            let time_left = shutdown_timeout.saturating_sub(began.elapsed() + DISK_RESERVE);
            _ = tokio::time::timeout(time_left, cover_log(&self.server.handle())).await;
        }

        // Stop the actors, save the remaining files, and close the data directory.
        self.server.end(DISK_RESERVE).await;
        self.book.save().await;
        _ = self.admin.open_incidents.save().await;
        if let Some(clocks) = &self.clocks {
            clocks.save().await;
        }
        drop(self.server);
        self.directory.close()?;
        Ok(())
    }

    /// Drops a server that has failed. Returns when nothing uses its disk any more, which may never
    /// happen if the disk hangs.
    pub(crate) async fn abandon(self) {
        self.server.end(Duration::ZERO).await;
    }
}

/// Runs a task, or never completes if there is none.
async fn if_any(task: Option<impl Future<Output = ()>>) {
    match task {
        Some(task) => task.await,
        None => std::future::pending().await,
    }
}
