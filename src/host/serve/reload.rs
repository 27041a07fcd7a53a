//! Reads certificates and tokens again when their files change, and keeps the warnings current.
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
    trigger: Trigger,
    /// The current warnings, and why files could not be reloaded.
    pub(super) warnings: Arc<Mutex<Vec<String>>>,
}

/// The credential files of a server. Their status is first taken before the server reads them, so
/// that no change is missed.
pub(super) struct WatchedFiles {
    tls: Watched,
    https: Watched,
    s3: Watched,
    tokens: Watched,
}

/// Files that are read together.
struct Watched {
    files: Arc<dyn FileSystem>,
    what: &'static str,
    paths: Vec<PathBuf>,
    /// The status of each file when it was last read.
    read: Vec<Option<FileStatus>>,
    /// The status of each file at the latest poll.
    seen: Vec<Option<FileStatus>>,
    /// Why the latest contents of the files could not be loaded, if that failed.
    error: Option<String>,
}

impl WatchedFiles {
    pub(super) fn of(
        environment: &Environment,
        Config { settings, https, s3, .. }: &Config,
    ) -> Self {
        let authority = settings.tls.iter().map(|tls| &tls.authority);
        let own = settings.tls.iter().flat_map(|tls| &tls.identity);
        let of_tls = authority.chain(own.flat_map(|it| [&it.certificate, &it.key]));
        let of_https = https.iter().flat_map(|it| [&it.certificate, &it.key]);
        let of_s3 = s3.iter().flat_map(|s3| &s3.certificate);
        Self {
            tls: Watched::new(environment, "certificates", of_tls),
            https: Watched::new(environment, "certificates for HTTPS", of_https),
            s3: Watched::new(
                environment,
                "certificates for S3",
                of_s3.flat_map(|it| [&it.certificate, &it.key]),
            ),
            tokens: Watched::new(environment, "tokens", &settings.tokens),
        }
    }

    /// Reloads the files that have changed, or all of them if `asked`. Returns whether there is
    /// anything new to report.
    fn poll(
        &mut self,
        files: &dyn FileSystem,
        credentials: &Credentials,
        peers: &Peers,
        asked: bool,
    ) -> bool {
        let Credentials { tls, https, tokens, s3 } = credentials;

        // Collect the results in an array, so that every file is polled.
        let news = [
            self.tls.poll(asked, |_| {
                let connected = peers.known().into_iter().filter(|id| peers.is_connected(*id));
                let peers: Vec<_> = connected
                    .filter_map(|id| Some((id, Partner::At(peers.address(id)?.0))))
                    .collect();
                let has_clients =
                    https.as_ref().is_some_and(|https| https.presents_that_of_cluster());
                tls.iter().try_for_each(|it| it.reload_if_accepted(&peers, has_clients))
            }),
            self.https.poll(asked, |_| https.iter().try_for_each(|it| it.reload())),
            self.s3.poll(asked, |_| s3.iter().try_for_each(|it| it.reload())),
            self.tokens.poll(asked, |path| {
                read_tokens(files, path).map(|read| {
                    if let Some(tokens) = tokens {
                        tokens.replace(&read);
                    }
                })
            }),
        ];
        news.contains(&true)
    }

    fn failures(&self) -> impl Iterator<Item = String> {
        let all = [&self.tls, &self.https, &self.s3, &self.tokens];
        all.into_iter().filter_map(|it| {
            Some(format!("the {} were not reloaded: {}", it.what, it.error.as_ref()?))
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
        let seen: Vec<_> = paths.iter().map(|path| files.status(path)).collect();
        Self { files, what, paths, read: seen.clone(), seen, error: None }
    }

    /// Calls `reload` with the first path if `asked`, or if the files have changed and then stayed
    /// the same for one poll. That delay matters because a half-written token file may be valid.
    /// After a failure it retries at each poll, because a certificate may become valid without a
    /// change.
    ///
    /// Returns whether there is a new result to report.
    fn poll<E: ToString>(
        &mut self,
        asked: bool,
        reload: impl FnOnce(&Path) -> Result<(), E>,
    ) -> bool {
        let Some(first) = self.paths.first() else { return false };
        let now = self.paths.iter().map(|path| self.files.status(path)).collect();
        let has_settled = mem::replace(&mut self.seen, now) == self.seen;
        let is_due = self.seen != self.read || self.error.is_some();
        let should_reload = asked || (has_settled && is_due);
        if !should_reload {
            return false;
        }
        self.read = self.seen.clone();
        let error = reload(first).err().map(|error| error.to_string());
        let is_news = asked || error.is_none() || error != self.error;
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
    /// `advertised` HTTP address. `count` is kept at the number of warnings plus the number of
    /// files that could not be reloaded.
    pub(super) fn start(
        environment: &Environment,
        mut watched: WatchedFiles,
        credentials: Credentials,
        services: Arc<dyn Services>,
        (settings, advertised): (Settings, String),
        peers: Peers,
        count: Gauge,
    ) -> Result<Self, ServerError> {
        let Environment { files, network, .. } = environment.clone();
        let mut logged = Vec::new();
        let mut polls = 0_u64;
        let current = Arc::<Mutex<Vec<String>>>::default();
        let warnings = Arc::clone(&current);
        let mut service_warnings = Vec::new();

        let poll = move |asked| {
            let before = std::mem::replace(&mut service_warnings, services.warnings());
            let is_news =
                watched.poll(&*files, &credentials, &peers, asked) || before != service_warnings;

            // Review the warnings after a change, and periodically. Early warnings are reviewed at
            // every poll, because the name of a new pod may not resolve for some seconds.
            let is_settling = polls < POLLS_PER_REVIEW && !logged.is_empty();
            if is_news || is_settling || polls.is_multiple_of(POLLS_PER_REVIEW) {
                let warnings = credentials.warnings(&*network, &settings, &advertised, &*services);
                // Log the new warnings. One about an expiry names the days that are left, and so is
                // logged daily.
                for warning in warnings.iter().filter(|it| asked || !logged.contains(*it)) {
                    // Finding: setup
                    log::warn!("{warning}");
                }
                let mut current = lock(&current);
                *current = warnings.iter().cloned().chain(watched.failures()).collect();
                count.set(current.len() as i64);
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
