//! Reads all files as of one log index, from a cluster that stays in use.
//!
//! The servers keep a *history* of recent changes and old file versions, but a backup may take much
//! longer than that history lasts. So the backup cannot simply read every file at a fixed index.
//! Instead, it works in these steps:
//!
//! 1. It lists the files into a [`Mirror`], the client's copy of the cluster's file list. From the
//!    first page on, a watch feeds every change into the mirror.
//! 2. It makes a *pass*: it fixes the mirror's state at one log index, and downloads each file that
//!    is not saved yet. A file that changes during the pass is fetched immediately, while the
//!    history still has its old version.
//! 3. If an old version was already gone, it makes another pass at a later index. That pass fetches
//!    only what has changed.
//!
//! If the watch has missed changes, for example because all servers were restarted, the backup
//! starts a new *attempt* at step 1. It keeps the contents that it has saved.

use std::convert::Infallible;
use std::future::pending;
use std::mem;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jangada_engine::Consistency;
use serde::Deserialize;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::corrupted::describe_corrupted;
use super::manifest::Saved;
use super::mirror::{Files, Known, Mirror, Version};
use super::{Manifest, PASSES, Target};
use crate::api::FilePart;
use crate::call::Client;
use crate::call::request::{Request, consistency_parameter, with_query};
use crate::concurrent::{for_each_index, locked};
use crate::download::ReadOptions;
use crate::error::Error;
use crate::files::target;
use crate::list::{FileList, ListPage};
use crate::tokens::ClientScopeExt;
use crate::watch::WatchEvent;
use crate::{FileDetails, FileInfo};

/// One attempt at a backup: a listing of the files, and the passes that download them.
struct Gathering<'a, T, P> {
    client: &'a Client,
    /// The directory or tar file that receives the contents.
    target: &'a T,
    consistency: Consistency,
    /// The progress callback. The mutex lets it be shared even if it is only `Send`, and not
    /// `Sync`.
    progress: &'a Mutex<P>,
    /// The number of passes and listings that have failed, in all attempts together.
    failures: &'a AtomicU32,
    mirror: Mutex<Mirror>,
    /// The latest error of the watch that feeds the mirror. The error does not end the backup
    /// unless a task needs changes that the mirror lacks. For example, a cluster without a leader
    /// refuses watches, but its files cannot change either, so the backup can still succeed.
    watch_error: Mutex<Option<Error>>,
    /// Notified when `mirror` or `watch_error` has changed.
    updated: Notify,
    /// Whether the user was warned that a server does not report layouts (the part sizes of a
    /// file).
    has_warned: AtomicBool,
}

/// The number of workers in each of the two sets that download files. One set takes any file, and
/// the other takes only files that have changed during the pass.
const WORKERS: usize = 8;
/// How long to wait for the mirror to reach an index before opening a second watch. An open watch
/// reports only occasionally that the log has advanced without changes, but a new watch reports
/// that at once.
const SECOND_WATCH_DELAY: Duration = Duration::from_millis(200);
/// The pause after a watch has failed.
const WATCH_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The error codes which mean that a file has changed. Its old version may still be in the servers'
/// history.
const FILE_CHANGED_CODES: [&str; 3] = ["precondition_failed", "no_such_file", "changed"];

impl Client {
    /// Saves the contents of all files, as of one log index, in `target`, and returns the manifest.
    pub(super) async fn gather(
        &self,
        target: &impl Target,
        consistency: Consistency,
        progress: impl Fn(usize, usize),
    ) -> Result<Manifest, Error> {
        // Reject responses with another bootstrap ID. If the cluster were bootstrapped again during
        // the backup, the same log indexes would mean different states.
        let cluster_client = self.in_one_cluster();
        // Stale reads use a single server, because different servers may have different states.
        let pinned_client = match consistency {
            Consistency::Stale => Some(cluster_client.pinned_to_one().await?),
            _ => None,
        };
        let client = pinned_client.as_ref().unwrap_or(&cluster_client);
        let staleness = match &pinned_client {
            Some(pinned) => pinned.unready_reason().await?,
            None => None,
        };

        // List and save the files while following their changes. If the servers' history runs out,
        // list them again, and keep what has been saved.
        let progress = Mutex::new(progress);
        let failures = AtomicU32::new(0);
        // `files` carries the progress from one attempt to the next, and finally holds the result.
        let mut files = Files::new();
        let index = loop {
            let mut list = client.list("", consistency);
            let first_page = list.next_page().await?;
            let gathering = Gathering {
                client,
                target,
                consistency,
                progress: &progress,
                failures: &failures,
                mirror: Mutex::new(Mirror::new(index_of(&list))),
                watch_error: Mutex::default(),
                updated: Notify::new(),
                has_warned: AtomicBool::new(false),
            };
            // `follow` never returns. It feeds the mirror for as long as `list_and_save` runs.
            let outcome = tokio::select! {
                biased;
                never = gathering.follow() => match never {},
                outcome = gathering.list_and_save(list, first_page, &mut files) => outcome,
            };
            // Take the files out of the mirror. The empty mirror that replaces it is never used.
            let (index, mut mirrored_files) =
                mem::replace(&mut *locked(&gathering.mirror), Mirror::new(0)).into_files();
            match outcome {
                Ok(()) => {
                    files = mirrored_files;
                    break index;
                }
                Err(error) if error.is_history_gone() => gathering.count_failure()?,
                Err(error) => return Err(error),
            }
            files.append(&mut mirrored_files);
        };

        // Separate the saved files from those that the backup lacks.
        let mut saved = Vec::new();
        let mut locks = Vec::new();
        let mut corrupted = Vec::new();
        for (name, Version { uuid, revision, known, .. }) in files {
            match mem::replace(&mut *locked(&known), Known::Nothing) {
                Known::Saved(file) => saved.push((name.to_string(), (uuid, revision), *file)),
                Known::Lock => locks.push(name.to_string()),
                Known::Corrupted => corrupted.push(name),
                _ => unreachable!("invariant: a pass succeeds only if it has done all files"),
            }
        }
        let reasons = Vec::from_iter(staleness.into_iter().chain(describe_corrupted(&corrupted)));
        let incomplete = if reasons.is_empty() { None } else { Some(reasons.join("; ")) };

        // Read the rest of the store's state. `left_out` records what a plain restore does not
        // bring back, such as locks and unfinished uploads.
        let left_out = client.left_out(locks, consistency).await;
        let buckets = client.configured_buckets(consistency).await?.into_iter();
        let buckets = buckets.map(|bucket| (bucket.name, bucket.settings)).collect();
        let credentials = client.credentials(consistency).await?;
        // A token's scope is the name prefixes that it is limited to. If the credentials could be
        // read, the token is an administrator's. Such a token has no scope, so there is no need to
        // ask.
        let scope = if credentials.is_some() { Vec::new() } else { client.scope().await? };
        // Only an administrator's backup records which access the cluster has revoked.
        let revocations =
            if credentials.is_some() { client.revocations().await? } else { Default::default() };

        // `founding` is the bootstrap ID that the client has seen in the responses.
        let manifest = Manifest::new(index, saved, buckets, credentials, left_out, incomplete);
        let manifest = manifest.with_scope(scope).with_bootstrap_id(client.founding());
        Ok(manifest.with_revocations(revocations))
    }

    /// Returns why the server is not ready, or `None` if it is ready. For example, it may be far
    /// behind the other servers, or still be applying its own log.
    async fn unready_reason(&self) -> Result<Option<String>, Error> {
        match self.call(Request::get("/readyz")).await {
            Err(Error::Refused(refusal)) if refusal.code == "not_ready" => Ok(Some(refusal.detail)),
            answer => answer.map(|_| None),
        }
    }
}

impl<T: Target, P: Fn(usize, usize)> Gathering<'_, T, P> {
    /// Keeps the mirror up to date, and restarts the watch after a failure. Stops following for
    /// good once the servers no longer have the changes that it needs.
    async fn follow(&self) -> Infallible {
        loop {
            let Err(error) = self.read_changes().await;
            let is_permanent = error.is_history_gone();
            *locked(&self.watch_error) = Some(error);
            self.updated.notify_waiters();
            if is_permanent {
                return pending().await;
            }
            sleep(WATCH_RETRY_PAUSE).await;
        }
    }

    /// Watches the cluster from the mirror's position, and feeds the mirror until the watch fails.
    async fn read_changes(&self) -> Result<Infallible, Error> {
        let position = locked(&self.mirror).position();
        let mut watch = self.client.watch(Some(position), "").await?;
        let mut changes = Vec::new();
        loop {
            if let WatchEvent::Change(change) = watch.next_event().await? {
                changes.push(*change);
            }
            // Apply the changes of a log entry together, so that the mirror never has half of them.
            if !watch.is_within_entry() {
                locked(&self.mirror).follow(changes.drain(..), watch.last_index);
                self.updated.notify_waiters();
            }
        }
    }

    /// Waits until the mirror has all changes up to the log index `index`. Fails if the watch that
    /// feeds the mirror fails first.
    async fn catch_up(&self, index: u64) -> Result<(), Error> {
        // Forget an earlier error of the watch, because the watch may have recovered since. Keep
        // only the error that the history is gone, from which the watch cannot recover.
        locked(&self.watch_error).take_if(|error| !error.is_history_gone());

        let reached = async {
            loop {
                let next_update = self.updated.notified();
                if locked(&self.mirror).position() >= index {
                    return Ok(());
                }
                let watch_error = locked(&self.watch_error).take();
                if let Some(error) = watch_error {
                    return Err(error);
                }
                next_update.await;
            }
        };

        // If the log has advanced without changing any file, the open watch may take long to say
        // so. A new watch says so at once.
        let second_watch = async {
            sleep(SECOND_WATCH_DELAY).await;
            // Ignore a failure, because the first watch may still deliver the changes.
            let _ = self.read_changes().await;
            pending().await
        };
        tokio::select! {
            biased;
            outcome = reached => outcome,
            outcome = second_watch => outcome,
        }
    }

    /// Reads the rest of a listing that begins with `page`, and then makes passes until one has
    /// saved all files. `earlier` has the files that previous attempts have found.
    async fn list_and_save(
        &self,
        mut list: FileList<'static>,
        mut page: Option<ListPage>,
        earlier: &mut Files,
    ) -> Result<(), Error> {
        while let Some(ListPage { files, .. }) = page {
            locked(&self.mirror).add_page(files, earlier);
            let mirror_position = locked(&self.mirror).position();
            page = list.next_page().await?;
            if index_of(&list) < mirror_position {
                // The page is older than the mirror. That happens with stale reads, if the server
                // was restarted and is applying its log again. `Gone` makes the caller start over.
                return Err(Error::Gone { first: mirror_position });
            }
            if page.is_some() {
                // Give up early if the watch has lost changes that the listing needs.
                let lost_history =
                    locked(&self.watch_error).take_if(|error| error.is_history_gone());
                if let Some(error) = lost_history {
                    return Err(error);
                }
            }
        }
        earlier.clear();

        // The pages may reflect different log indexes. The mirror is consistent once it has all
        // changes up to the last page. After a failed pass, move on to the cluster's latest index.
        self.catch_up(index_of(&list)).await?;
        while !self.pass().await? {
            self.count_failure()?;
            // A watch without a start index begins at the present, which reveals the latest index.
            let latest_index = self.client.watch(None, "").await?.last_index;
            self.catch_up(latest_index).await?;
        }
        Ok(())
    }

    /// Counts a failed pass or listing, and fails the backup once there have been `PASSES` of them.
    fn count_failure(&self) -> Result<(), Error> {
        let failure_count = self.failures.fetch_add(1, Relaxed) + 1;
        if failure_count < PASSES {
            return Ok(());
        }
        Err(Error::Unavailable(format!(
            "the files change faster than they can be saved: in each of {PASSES} passes, the \
             servers discarded a file version before it was read. Repeat the backup when the \
             cluster is less busy; a backup to a directory resumes with the data that it already \
             has"
        )))
    }

    /// Saves the files that the mirror has now, except those that are saved already. Returns
    /// `false` if a file has changed, and its old version left the history before it could be read.
    /// The other files are saved even then.
    async fn pass(&self) -> Result<bool, Error> {
        let (already_done, total) = locked(&self.mirror).begin_pass();
        let done = AtomicUsize::new(already_done);
        // This is the loop of one worker. A file is *urgent* if it has changed during the pass.
        let work = async |only_urgent| {
            while let Some((name, version)) = self.next_file(only_urgent).await {
                locked(self.progress)(done.load(Relaxed), total);
                match self.save(&name, &version).await {
                    Ok(known) => {
                        *locked(&version.known) = known;
                        done.fetch_add(1, Relaxed);
                    }
                    // This version is no longer available. It stays unsaved, so another pass
                    // follows.
                    Err(error) if error.is_history_gone() || error.code() == "changed" => {}
                    Err(error) => {
                        locked(&self.mirror).abandon_pass();
                        self.updated.notify_waiters();
                        return Err(error);
                    }
                }
            }
            Ok(())
        };

        // Run two sets of workers. The first set takes any file, and large downloads may keep it
        // busy for longer than the servers keep old versions. So the second set is reserved for
        // files that change during the pass. The futures are boxed, because together they would
        // overflow the stack of a thread in a debug build.
        let (regular_outcome, urgent_outcome) = tokio::join!(
            for_each_index(WORKERS, |_| Box::pin(work(false))),
            for_each_index(WORKERS, |_| Box::pin(work(true)))
        );
        regular_outcome.and(urgent_outcome).map(|()| done.load(Relaxed) == total)
    }

    /// Waits for the next file of the pass. With `only_urgent`, waits for one that has changed
    /// since the pass began. Returns `None` when all files have been handed out.
    async fn next_file(&self, only_urgent: bool) -> Option<(Arc<str>, Version)> {
        loop {
            let next_update = self.updated.notified();
            let next = locked(&self.mirror).next_file(only_urgent);
            if !locked(&self.mirror).has_more() {
                // Wake the workers that are waiting for a changed file, so that they can stop.
                self.updated.notify_waiters();
                return next;
            }
            if next.is_some() {
                return next;
            }
            next_update.await;
        }
    }

    /// Saves a version of a file, and returns the version's new state. Skips a lock, which is a
    /// file with a time to live, and a file that is corrupted on the server.
    async fn save(&self, name: &str, version: &Version) -> Result<Known, Error> {
        // A listing includes the metadata of its files. For a version that only the watch has
        // reported, the metadata must be fetched.
        let known = locked(&version.known).clone();
        let FileDetails { file, ttl_ms, attributes, parts, .. } = match known {
            Known::Listed(details) => *details,
            _ => self.describe(name, version, false).await?.details,
        };
        if ttl_ms.is_some() {
            return Ok(Known::Lock);
        }

        // For a file from a multipart upload, also fetch the list of its parts.
        let layout = match parts {
            0 => Vec::new(),
            _ => self.describe(name, version, true).await?.layout,
        };

        // Download the content, unless the target already has it.
        let (size, hash) = match file {
            // The hash comes from a server, so validate it before it is used as a file name.
            FileInfo { size, hash: Some(hash), .. }
                if blake3::Hash::from_hex(&hash).is_ok() && self.target.has(&hash) =>
            {
                (size, hash)
            }
            _ => match self.fetch(name, version, parts).await {
                Err(error) if error.is_corrupted_file() => {
                    let name = name.escape_debug();
                    log::warn!("`{name}` is corrupted on the server, so the backup lacks it");
                    return Ok(Known::Corrupted);
                }
                fetched => fetched?,
            },
        };
        Ok(Known::Saved(Box::new(Saved { size, hash, attributes, layout })))
    }

    /// Fetches the metadata of one version of a file. Asks for the current version first, and reads
    /// the history only if the file has changed again. With `with_layout`, the result includes the
    /// list of the file's parts. Fails with `Error::Gone` if the history no longer has the version.
    async fn describe(
        &self,
        name: &str,
        version: &Version,
        with_layout: bool,
    ) -> Result<Described, Error> {
        let is_wanted =
            |file: &FileInfo| (file.uuid, file.revision) == (version.uuid, version.revision);
        match self.stat(name, None, with_layout).await {
            Ok(current) if is_wanted(&current.details.file) => return Ok(current),
            Err(error) if error.code() != "no_such_file" => return Err(error),
            _ => {}
        }
        // The file has changed or is gone. Read it at the last index at which it had this version.
        let at = locked(&self.mirror).last_seen(name);
        match self.stat(name, Some(at), with_layout).await? {
            historic if is_wanted(&historic.details.file) => Ok(historic),
            _ => Err(Error::Gone { first: at }),
        }
    }

    /// Fetches the metadata of a file: the current one, or the one at the log index `at`.
    async fn stat(
        &self,
        name: &str,
        at: Option<u64>,
        with_layout: bool,
    ) -> Result<Described, Error> {
        let parameters = [
            ("at", at.map(|at| at.to_string())),
            ("layout", with_layout.then(|| "true".to_owned())),
            consistency_parameter(self.consistency),
        ];
        let target = with_query(&target(name, "/stat")?, &parameters);
        let mut untried_servers = self.client.endpoints().len() - 1;
        loop {
            match self.client.call_recent_route(Request::get(&target)).await {
                // This server is too old to report layouts, so try the next server. At least one
                // server is new enough: the one that reported that the file has parts.
                Err(error) if error.code() == "needs_upgrade" && untried_servers > 0 => {
                    untried_servers -= 1;
                }
                answer => return answer?.json(),
            }
            self.client.skip_server();
        }
    }

    /// Downloads the content of a version, and stores it in the target under its hash. Returns its
    /// size and hash. `parts` is the number of parts that the server has reported for the file.
    async fn fetch(
        &self,
        name: &str,
        version: &Version,
        parts: u32,
    ) -> Result<(u64, String), Error> {
        let version = Some((version.uuid, version.revision));
        let consistency = self.consistency;
        let download_at = async |at| -> Result<_, Error> {
            let options = ReadOptions { at, version, consistency, range: None };
            let mut download = self.client.read(name, options).await?;
            // Warn, once per attempt, if the file came from a multipart upload although the server
            // reported no parts for it.
            let has_unreported_parts = parts == 0 && download.is_joined();
            if has_unreported_parts && !self.has_warned.swap(true, Relaxed) {
                log::warn!(
                    "the servers are too old to report part boundaries, so the backup stores \
                     `{name}` and all other files from multipart uploads in one piece"
                );
            }
            self.target.keep(&mut download).await?;
            Ok((download.length(), download.hash().to_string()))
        };

        // Read the current file first. If it has changed, read the old version from the history.
        match download_at(None).await {
            Err(error) if FILE_CHANGED_CODES.contains(&error.code()) => {
                let at = locked(&self.mirror).last_seen(name);
                download_at(Some(at)).await
            }
            outcome => outcome,
        }
    }
}

/// The response to a `/stat` request: the metadata of a file, and its parts if they were requested.
#[derive(Deserialize)]
struct Described {
    #[serde(flatten)]
    details: FileDetails,
    #[serde(default)]
    layout: Vec<FilePart>,
}

/// Returns the log index of the latest page of a listing.
fn index_of(list: &FileList<'_>) -> u64 {
    let (_, latest) = list.indices().unwrap_or_default();
    latest
}
