//! Reads certificates and tokens again when their files change, and keeps the server's warnings
//! about its certificates, tokens and addresses up to date.
//!
//! The files are polled, because file system notifications miss two common cases: a symbolic link
//! that is swapped further up the path, as in a Kubernetes secret, and network file systems.
//! Polling runs on its own thread, because such a file system or a DNS server may block it.

use std::mem;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jangada_net::Peers;
use jangada_net::internal::prelude::*;
use jangada_net::internal::{Partner, lock};
use prometheus_client::metrics::gauge::Gauge;

use super::credentials::{Credentials, read_tokens};
use crate::config::{Config, Settings};
use crate::environment::{Environment, FileStatus, FileSystem, Trigger};
use crate::error::ServerError;
use crate::hosted::Services;

/// The time between two polls of the files.
const INTERVAL: Duration = Duration::from_secs(1);
/// After this many polls, the warnings are recomputed even if no file has changed.
const POLLS_PER_REVIEW: u64 = 60;

/// Watches the files until it is dropped.
pub(super) struct Reloader {
    /// Makes the polling thread reload all files at once. Dropping it ends the thread.
    trigger: Trigger,
    /// The current warnings, and why files could not be reloaded.
    pub(super) warnings: Arc<Mutex<Vec<String>>>,
}

/// The credential files of a server.
///
/// Create this before the server first reads the files. It detects a change by comparing each
/// file's status with the status at its creation. If it were created after the read, it would miss
/// a change in between.
pub(super) struct WatchedFiles {
    tls: Watched,
    https: Watched,
    s3: Watched,
    tokens: Watched,
}

/// A group of files that are reloaded together, such as a certificate and its key.
struct Watched {
    files: Arc<dyn FileSystem>,
    /// What the files contain, in the plural, for log messages.
    what: &'static str,
    paths: Vec<PathBuf>,
    /// The status of each file when it was last read.
    status_at_read: Vec<Option<FileStatus>>,
    /// The status of each file at the latest poll.
    status_at_poll: Vec<Option<FileStatus>>,
    /// Why the latest contents of the files could not be loaded, if that failed.
    error: Option<String>,
}

impl WatchedFiles {
    pub(super) fn of(
        environment: &Environment,
        Config { settings, https, s3, .. }: &Config,
    ) -> Self {
        let authority = settings.tls.iter().map(|tls| &tls.authority);
        let identity = settings.tls.iter().flat_map(|tls| &tls.identity);
        let tls_paths = authority.chain(identity.flat_map(|it| [&it.certificate, &it.key]));
        let https_paths = https.iter().flat_map(|it| [&it.certificate, &it.key]);
        let s3_identity = s3.iter().flat_map(|s3| &s3.certificate);
        let s3_paths = s3_identity.flat_map(|it| [&it.certificate, &it.key]);
        Self {
            tls: Watched::new(environment, "certificates", tls_paths),
            https: Watched::new(environment, "certificates for HTTPS", https_paths),
            s3: Watched::new(environment, "certificates for S3", s3_paths),
            tokens: Watched::new(environment, "tokens", &settings.tokens),
        }
    }

    /// Reloads the files that have changed, or all of them if `forced`. Returns whether there is
    /// anything new to report.
    fn poll(
        &mut self,
        files: &dyn FileSystem,
        credentials: &Credentials,
        peers: &Peers,
        forced: bool,
    ) -> bool {
        let Credentials { tls, https, tokens, s3 } = credentials;

        // New certificates for the native port are refused if they would lock out a connected peer,
        // or HTTPS clients that are shown the same certificate.
        let tls_has_news = self.tls.poll(forced, |_| {
            let connected = peers.known().into_iter().filter(|id| peers.is_connected(*id));
            let partners: Vec<_> =
                connected.filter_map(|id| Some((id, Partner::At(peers.address(id)?.0)))).collect();
            let has_https_clients =
                https.as_ref().is_some_and(|https| https.presents_that_of_cluster());
            tls.iter().try_for_each(|tls| tls.reload_if_accepted(&partners, has_https_clients))
        });
        let https_has_news =
            self.https.poll(forced, |_| https.iter().try_for_each(|it| it.reload()));
        let s3_has_news = self.s3.poll(forced, |_| s3.iter().try_for_each(|it| it.reload()));
        let tokens_have_news = self.tokens.poll(forced, |path| {
            read_tokens(files, path).map(|new_tokens| {
                if let Some(tokens) = tokens {
                    tokens.replace(&new_tokens);
                }
            })
        });

        tls_has_news || https_has_news || s3_has_news || tokens_have_news
    }

    /// Returns a warning for each group of files whose last reload failed.
    fn failures(&self) -> impl Iterator<Item = String> {
        let all = [&self.tls, &self.https, &self.s3, &self.tokens];
        all.into_iter().filter_map(|group| {
            Some(format!("the {} were not reloaded: {}", group.what, group.error.as_ref()?))
        })
    }
}

impl Watched {
    fn new<'a>(
        environment: &Environment,
        what: &'static str,
        paths: impl IntoIterator<Item = &'a PathBuf>,
    ) -> Self {
        let files = environment.files.clone();
        let mut paths: Vec<_> = paths.into_iter().cloned().collect();
        // A pipe or standard input can be read only once, so such a group is never reloaded.
        if paths.iter().any(|path| files.is_stream(path)) {
            paths.clear();
        }
        let status: Vec<_> = paths.iter().map(|path| files.status(path)).collect();
        Self {
            files,
            what,
            paths,
            status_at_read: status.clone(),
            status_at_poll: status,
            error: None,
        }
    }

    /// Reloads the group if that is due, by calling `reload` with the group's first path. A reload
    /// is due in three cases:
    ///
    /// - It is `forced`.
    /// - The files have changed, and then stayed the same for one poll. The delay keeps the server
    ///   from loading a half-written token file, which may look valid.
    /// - The last reload has failed, and the files are the same as at the previous poll. A retry
    ///   can succeed, because a certificate may become valid just by the passing of time.
    ///
    /// Returns whether there is a new result to report: a successful or forced reload, or an error
    /// that differs from the previous error.
    fn poll<E: ToString>(
        &mut self,
        forced: bool,
        reload: impl FnOnce(&Path) -> Result<(), E>,
    ) -> bool {
        let Some(first) = self.paths.first() else { return false };

        let status = self.paths.iter().map(|path| self.files.status(path)).collect();
        let previous_status = mem::replace(&mut self.status_at_poll, status);
        let is_stable = previous_status == self.status_at_poll;
        let is_due = self.status_at_poll != self.status_at_read || self.error.is_some();
        let should_reload = forced || (is_stable && is_due);
        if !should_reload {
            return false;
        }

        self.status_at_read = self.status_at_poll.clone();
        let error = reload(first).err().map(|error| error.to_string());
        let is_news = forced || error.is_none() || error != self.error;
        match &error {
            None => log::info!(file:% = first.display(); "{} reloaded", self.what),
            // Finding: setup
            Some(error) if is_news => log::error!("the {} were not reloaded: {error}", self.what),
            Some(_) => {}
        }
        self.error = error;
        is_news
    }
}

impl Reloader {
    /// Starts the thread that reloads the files, and logs the warnings about a server with this
    /// `advertised` HTTP address. `warning_count` is kept at the number of warnings plus the number
    /// of files that could not be reloaded.
    pub(super) fn start(
        environment: &Environment,
        mut watched: WatchedFiles,
        credentials: Credentials,
        services: Arc<dyn Services>,
        (settings, advertised): (Settings, String),
        peers: Peers,
        warning_count: Gauge,
    ) -> Result<Self, ServerError> {
        let Environment { files, network, .. } = environment.clone();

        // The state that the polling closure keeps between its calls. `logged` has the warnings
        // that were computed last, all of which are in the log already.
        let mut logged = Vec::new();
        let mut polls = 0_u64;
        let shared_warnings = Arc::<Mutex<Vec<String>>>::default();
        let warnings = Arc::clone(&shared_warnings);
        let mut service_warnings = Vec::new();

        // `forced` is true if `Reloader::reload` has caused this poll, as it does on SIGHUP.
        let poll = move |forced| {
            let old_service_warnings = mem::replace(&mut service_warnings, services.warnings());
            let files_have_news = watched.poll(&*files, &credentials, &peers, forced);
            let has_news = files_have_news || old_service_warnings != service_warnings;

            // Recompute the warnings after a change, and periodically. If there are warnings during
            // the first minute, recompute them at every poll, because they may soon be obsolete:
            // the name of a new Kubernetes pod may not resolve for some seconds.
            let has_early_warnings = polls < POLLS_PER_REVIEW && !logged.is_empty();
            if has_news || has_early_warnings || polls.is_multiple_of(POLLS_PER_REVIEW) {
                let warnings = credentials.warnings(&*network, &settings, &advertised, &*services);
                // Log the new warnings, or all warnings if `forced`. A warning about a
                // certificate's expiry names the days that are left, so it counts as new once a
                // day.
                for warning in warnings.iter().filter(|it| forced || !logged.contains(*it)) {
                    // Finding: setup
                    log::warn!("{warning}");
                }

                let mut current = lock(&shared_warnings);
                *current = warnings.iter().cloned().chain(watched.failures()).collect();
                warning_count.set(current.len() as i64);
                logged = warnings;
            }
            polls += 1;
        };

        let started = environment.threads.repeat("jangada-reload", INTERVAL, Box::new(poll));
        started
            .map(|trigger| Self { trigger, warnings })
            .map_err(|error| ServerError::System { what: "a thread", error })
    }

    /// Reads all files again, whether they have changed or not.
    pub(super) fn reload(&self) {
        (self.trigger)();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_when_it_has_settled_and_until_that_succeeds() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tokens");
        let write = |text| std::fs::write(&path, text).unwrap();
        write("");
        let mut watched = Watched::new(&Environment::system(), "tokens", [&path]);
        // Whether it was read, and whether that is news.
        let mut look = |outcome: Result<(), &str>| {
            let mut read = false;
            let is_news = watched.poll(false, |_| {
                read = true;
                outcome
            });
            (read, is_news)
        };
        assert_eq!(look(Ok(())), (false, false));
        for part in ["h", "half"] {
            write(part);
            assert_eq!(look(Ok(())), (false, false));
        }
        assert_eq!([look(Err("early")), look(Err("early"))], [(true, true), (true, false)]);
        assert_eq!([look(Ok(())), look(Ok(()))], [(true, true), (false, false)]);
    }

    /// It would be empty, and lock out every client.
    #[test]
    fn a_pipe_is_not_read_again() {
        for path in ["-", "/dev/null"] {
            let mut watched =
                Watched::new(&Environment::system(), "tokens", [&PathBuf::from(path)]);
            assert!(!watched.poll(true, |_| Err("it was read")));
        }
    }
}
