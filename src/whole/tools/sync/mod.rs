//! This activity of the simulation tests `jangada sync`. A simulated user edits a local directory,
//! and syncs it with a folder in the file store, in either direction and with random flags. The
//! [`rules`] decide whether each run has behaved correctly.
//!
//! A sync *down* copies from the store to the local directory, and a sync *up* does the reverse.
//! Other simulated clients change the store meanwhile. So the checks use the cluster's *history*,
//! which holds every state of the store. In the history, each run is a `Call`, which must *claim*
//! the changes that it may have made. A change that no call claims is a violation.

mod disk;
mod report;
mod rules;
mod tree;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use jangada_client::Error;
use jangada_files::Timestamp;
use jangada_sync::internal::{FileSystem, Reporter, Synchronization};
use tokio::time::sleep;

use self::disk::Disk;
use self::report::Report;
use self::rules::{Command, Rules};
use self::tree::{Item, Tree, is_within};
use super::Run;
use crate::cluster::Cluster;
use crate::history::{Call, File, State};
use crate::random::Rng;
use crate::users::names;
use crate::violation::{Check, Violation, ensure};

/// The local directory.
const DIR: &str = "/home/mirror";
/// For how long after its start the simulated user keeps beginning new syncs.
const WORKING_TIME: Duration = Duration::from_secs(10);

/// A simulated user, with a local disk.
struct User<'a> {
    cluster: &'a Cluster,
    disk: Disk,
    /// The folder in the store that the user syncs with, with a `/` at its end.
    prefix: String,
}

/// Runs the activity: edits the local directory and syncs it, a few times. Some syncs are killed
/// early, and then repeated with the same command.
pub(crate) async fn sync(cluster: &Cluster, rng: &mut Rng) -> Check {
    let folder = if rng.chance(0.6) { names::BUCKET.to_owned() } else { names::folder(rng) };
    let disk = Disk::new(Timestamp::from_nanos(cluster.wall_clock().as_nanos() as i64));
    let user = User { cluster, disk, prefix: folder + "/" };
    let end = cluster.now() + WORKING_TIME;
    for _ in 0..rng.range(2..7) {
        if cluster.now() >= end {
            break;
        }

        for _ in 0..rng.below(5) {
            // An edit fails if it meets a file in place of a folder, or the reverse.
            let _ = user.edit(rng);
        }

        let command = Rc::new(Command::random(rng, DIR, &user.prefix));
        // The source of a sync must exist, whereas its destination need not.
        if !command.job.down {
            user.disk.create_dir_all(DIR.as_ref()).expect("invariant: no edit replaces the top");
        }
        // Sometimes begin with a run that is killed early (`true`).
        if rng.chance(0.3) {
            user.run(rng, command.clone(), true).await?;
        }
        user.run(rng, command, false).await?;
        sleep(rng.millis(0..1000)).await;
    }
    Ok(())
}

/// Writes `files` to a new local directory, and uploads that to the folder `prefix` with `jangada
/// sync --checksum`, which must succeed. The keys of `files` are full names that begin with
/// `prefix`.
pub(crate) async fn sync_up(
    cluster: &Cluster,
    rng: &mut Rng,
    prefix: &str,
    files: &BTreeMap<String, Bytes>,
) -> Check {
    let run = Run::new(cluster, rng, format!("sync --checksum {DIR} {prefix}"), false);
    let disk = Disk::new(Timestamp::from_nanos(cluster.wall_clock().as_nanos() as i64));
    disk.create_dir_all(DIR.as_ref()).map_err(|error| run.unexplained(error))?;
    for (name, content) in files {
        let path = Path::new(DIR).join(&name[prefix.len()..]);
        disk.write(&path, content.clone()).map_err(|error| run.unexplained(error))?;
    }

    let job = Synchronization {
        dir: DIR.into(),
        prefix: prefix.to_owned(),
        checksum: true,
        files_only: true,
        ..Synchronization::default()
    };
    let walked = job.list_local(&disk).map_err(|error| run.unexplained(error))?;
    let listed = job.list_stored(&run.client).await.map_err(|error| run.unexplained(error))?;
    let report = Report::new(&run);
    job.run((&disk, &walked), (&run.client, listed), &report).await;
    if report.has_failures() { Err(run.unexplained(report.conflicts)) } else { Ok(()) }
}

impl User<'_> {
    /// Returns the current contents of the local directory.
    fn local(&self) -> Tree {
        self.disk.tree(DIR.as_ref())
    }

    /// Draws a path within the local directory: either an existing one, or one that corresponds to
    /// a name that the other clients use. Falls back to `a` if that name is outside the synced
    /// folder, or if the path is empty or very long.
    fn random_path(&self, rng: &mut Rng) -> String {
        let existing = self.local().into_keys().find(|_| rng.chance(0.15));
        let drawn =
            existing.or_else(|| names::name(rng).strip_prefix(&self.prefix).map(str::to_owned));
        match drawn {
            Some(path) if (1..100).contains(&path.len()) => path,
            _ => "a".to_owned(),
        }
    }

    /// Makes one random change to the local directory.
    fn edit(&self, rng: &mut Rng) -> io::Result<()> {
        let disk = &self.disk;
        let path = &Path::new(DIR).join(self.random_path(rng));
        if let Some(parent) = path.parent() {
            disk.create_dir_all(parent)?;
        }

        match rng.below(16) {
            0..3 => disk.remove_all(path),
            3 => disk.create_dir(path, 0o777),
            4 => disk.create_link(path, rng.pick(&["a", "..", "/etc"]).as_bytes(), true),
            5 => disk.set_mode(path, *rng.pick(&[0o500, 0o700, 0o775, 0o4755])),
            6 => disk.set_time(path, Timestamp::from_nanos(*rng.pick(&[-1, 0, 1 << 62]))),
            // The content changes, but its size does not, and perhaps not even its time.
            7..9 => {
                let old = disk.metadata(path)?;
                disk.write(path, rng.bytes(old.size as usize))?;
                if rng.chance(0.5) { disk.set_time(path, old.modified) } else { Ok(()) }
            }
            _ => disk.write(path, names::content(rng)),
        }
    }

    /// Writes a local file after a sync has listed the directory. Returns the file's path, unless
    /// the write has failed.
    fn interfere(&self, rng: &mut Rng) -> Option<String> {
        let path = self.random_path(rng).trim_end_matches('/').to_owned();
        self.disk.write(&Path::new(DIR).join(&path), names::content(rng)).ok()?;
        Some(path)
    }

    /// Runs a command once, and checks what it has done. If `interrupted`, it is killed early.
    async fn run(&self, rng: &mut Rng, command: Rc<Command>, interrupted: bool) -> Check {
        let Self { cluster, disk, prefix } = self;
        let job = &command.job;
        let run = Run::new(cluster, rng, command.to_string(), interrupted);
        let call = cluster.history.begin(run.command.clone());

        // List both sides. `wait_for` returns `None` if the simulation has killed the tool.
        let walked = job.list_local(disk).map_err(|error| run.unexplained(error))?;
        let listed = match run.wait_for(job.list_stored(&run.client)).await? {
            Some(Ok(listed)) => listed,
            Some(Err(error)) => return self.check_failed_list(&run, &call, &error),
            None => return Ok(()),
        };
        let states_while_listing = call.states();

        // In a large directory, a long time passes between listing a file and syncing it. Simulate
        // that with a pause, and sometimes with a local edit. `local` records each version of the
        // directory: as listed, after the edit, and after the sync.
        let mut local = vec![self.local()];
        if rng.chance(0.4) {
            sleep(rng.millis(0..2000)).await;
        }
        let edited = if job.down && rng.chance(0.2) { self.interfere(rng) } else { None };
        local.push(self.local());

        // Run the sync, and collect the versions that each side had meanwhile.
        let report = Report::new(&run);
        let ended = run.wait_for(job.run((disk, &walked), (&run.client, listed), &report)).await?;
        let has_succeeded = ended.is_some() && !report.has_failures();
        local.push(self.local());
        let mut stored = Vec::from_iter(call.states().iter().map(|it| tree::stored(it, prefix)));
        stored.dedup();
        let (sources, dests) = if job.down { (stored, local) } else { (local, stored) };
        let rules = Rules { command: command.clone(), sources, dests };

        // Each reported conflict needs a cause: a concurrent change on either side, more deletions
        // than `--max-delete` allows, or an obstacle that keeps the path from being copied.
        for (path, error) in report.conflicts.take() {
            let is_edited = edited.as_ref().is_some_and(|edited| is_within(edited, &path));
            // `sync` reports too many deletions as a conflict at the empty path.
            let is_over_limit = path.is_empty() && job.max_delete.is_some();
            let has_cause = is_edited
                || is_over_limit
                || self.has_changed(&call, &path)
                || rules.is_blocked(&path);
            if !has_cause {
                return Err(run.unexplained((error, rules.describe(&path))));
            }
        }

        // A successful run must have synced every path, unless the user has edited a file
        // meanwhile.
        if has_succeeded && !job.dry_run && edited.is_none() {
            cluster.count(if job.down { "syncs down" } else { "syncs up" });
            if let Some(path) = rules.unfinished_path() {
                return Err(Violation::new("sync_makes_both_sides_equal", rules.describe(path)));
            }
        }

        // Every change to the destination must follow the rules, even if the run has failed. Local
        // changes are checked now. The history checks changes to the store later.
        if job.down {
            return check_local_changes(&rules, edited.as_deref());
        }
        claim_stored_changes(&call, rules, states_while_listing, has_succeeded);
        Ok(())
    }

    /// Checks the error with which listing the store has failed. It is a violation to report the
    /// folder as missing if one of its files has existed, unchanged, throughout the call.
    fn check_failed_list(&self, run: &Run<'_>, call: &Call<'_>, error: &Error) -> Check {
        let mut paths = tree::stored(&self.cluster.history.latest(), &self.prefix).into_keys();
        if error.code() == "no_such_file" && paths.any(|path| !self.has_changed(call, &path)) {
            return Err(run.unexplained(error));
        }
        run.excuse(error)
    }

    /// Returns whether the stored file at this relative path has changed since the call began.
    fn has_changed(&self, call: &Call<'_>, path: &str) -> bool {
        let name = format!("{}{path}", self.prefix);
        self.cluster.history.transitions_since(call.began).iter().any(|it| it.names.contains(&name))
    }
}

/// Checks each change that a sync has made to the local directory. If the user has `edited` a file
/// during the sync, the sync must not have touched that file.
fn check_local_changes(rules: &Rules, edited: Option<&str>) -> Check {
    let [.., before, after] = &rules.dests[..] else {
        unreachable!("invariant: a run records the folder before and after it")
    };
    for path in before.keys().chain(after.keys()) {
        let old = before.get(path);
        let new = after.get(path);
        let is_allowed = old == new || (edited != Some(path) && rules.allows(path, old, new));
        ensure!(is_allowed, "sync_changes_only_what_it_should", "{}", rules.describe(path));
    }
    Ok(())
}

/// Tells the history which changes to the store this sync may have made. The history reports any
/// other change, because no call claims it.
///
/// Each change must follow the rules. It must also not overwrite or delete a version that the sync
/// has never seen: just before the change, the file must be as in one of `states_while_listing`.
///
/// Unless the sync has succeeded (`is_done`), its requests may still take effect later.
fn claim_stored_changes(
    call: &Call<'_>,
    rules: Rules,
    states_while_listing: Vec<Rc<State>>,
    is_done: bool,
) {
    call.may_change_many(is_done, move |name, before, after| {
        let Some(path) = name.strip_prefix(&rules.command.job.prefix) else { return false };
        let replaced_version = before.map(File::version);
        let [before, after] = [before, after].map(|file| file.map(|it| Item::stored(name, it)));

        // The listing of `sync` leaves locks out. So if the change creates a file, the name may
        // have held a lock during the listing, which has expired since.
        let was_listed = |listed: Option<&File>| {
            let was_lock = listed.is_some_and(|file| file.lock.is_some());
            listed.map(File::version) == replaced_version
                || (replaced_version.is_none() && was_lock)
        };
        states_while_listing.iter().any(|state| was_listed(state.file(name)))
            && rules.allows(path, before.as_ref(), after.as_ref())
    });
}
