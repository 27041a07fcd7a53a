//! This module opens a [`DiskMachine`] in its directory and drives it for a server. It applies
//! entries, commits checkpoints, and converts between the state machine's records and snapshots.
//!
//! - A *commit* makes the state machine's changes durable. It is unrelated to a Raft commit.
//! - A *checkpoint* is stored with each commit. It holds the index of the last applied entry, the
//!   client sessions, and the `Setting` (the active version, the time and the alarm).
//! - A checkpoint's *fingerprint* is a hash of the last applied entry, by which the server checks
//!   that the state belongs to its log. A state that was restored from a snapshot has none.
//! - A state is *complete* once it has been committed as a whole. A marker file in the directory
//!   records that, and a state without the marker is discarded at the next start.
//! - A *scan* computes one hash over all records.
//! - An *import* restores a Raft snapshot. Backups are handled by the wrapper `Portable`.
//!
//! When a node starts with a new binary, it *rebuilds* a small state, to verify that the new code
//! produces the same records:
//!
//! 1. `open` scans the original state, sets it aside, and opens an empty state.
//! 2. The server replays its snapshot and its log into the empty state.
//! 3. When the replay reaches the original's checkpoint, `compare_rebuild` scans the new state. The
//!    two hashes must be equal.
//! 4. A later `commit` removes the original.

use std::cell::RefCell;
use std::error::Error;
use std::path::Path;

use bytes::Bytes;
use jangada_engine::internal::{
    Checkpoint, DetachedQuery, ExportedChunks, MachineOpener, OpenMachine, Rebuild, catch_panics,
};
use jangada_files::internal::checksum;
use jangada_raft::Index;
use uuid::Uuid;

use super::directory::Directory;
use super::format::{self, Head, SavedCheckpoint};
use super::scan::Scan;
use super::stream::{Chunks, Frames, LENGTH_BYTES};
use crate::backup::{Portable, Replaceable};
use crate::error::with_causes;
use crate::fields::as_of;
use crate::instance::{Instance, Stop};
use crate::machine::context::Setting;
use crate::machine::disk::{DiskMachine, DiskResult, OnDisk};
use crate::machine::factory::MachineFactory;
use crate::value;

/// An import commits after this many bytes, because a transaction may be kept in memory.
pub(super) const IMPORT_COMMIT_BYTES: usize = 16 << 20;
/// The name prefix of the temporary directory that a state machine gets in a sandbox.
const TEMPORARY: &str = "jangada-machine-";
/// The advice that is appended to the error if a stored state is corrupted or refused.
const ADVICE: &str =
    "If you remove that directory, the node rebuilds the state from its snapshot and log";

/// Opens a `DiskMachine` for a server, on the state machine's own thread.
pub(super) struct Opener<D: DiskMachine>(pub(super) MachineFactory<OnDisk<D>>);

/// An open `DiskMachine`, with all that its server needs to drive it.
///
/// The first three fields must be dropped in this order: the scan reads the state in `instance`,
/// and the state uses the directory.
struct Open<D: DiskMachine> {
    /// The scan in progress, or the error with which it has failed to begin.
    scan: RefCell<Option<DiskResult<Scan>>>,
    instance: Instance<OnDisk<D>>,
    directory: Directory,
    cluster: Uuid,
    /// A hash of all replies so far.
    replies: u64,
    /// The checkpoint that the state was opened with, or that the server has committed last.
    checkpoint: Checkpoint,
    /// The snapshot import in progress.
    import: Option<Import>,
    /// The last entry that was applied or restored.
    last_applied: Index,
    /// During a rebuild: the index of the original state's checkpoint, and the hash of its records.
    /// It is cleared once the rebuilt state has been found equal.
    original: Option<(Index, u64)>,
}

/// The progress of restoring a snapshot.
#[derive(Default)]
struct Import {
    frames: Frames,
    /// Whether the first frame, the head, has been read.
    has_head: bool,
    uncommitted_bytes: usize,
}

impl<D: DiskMachine> MachineOpener for Opener<D> {
    fn open(&self, path: &Path, cluster: Uuid) -> Result<Box<dyn OpenMachine>, String> {
        Portable::<Open<D>>::open(path, cluster, self.0.clone())
    }

    fn temporary_directory(&self) -> Result<Box<dyn AsRef<Path>>, String> {
        let made = tempfile::Builder::new().prefix(TEMPORARY).tempdir();
        Ok(Box::new(made.map_err(failed::<D, _>("create a directory", &std::env::temp_dir()))?))
    }
}

/// Returns the name of a directory for an error message. The random name of a temporary directory
/// is left out, because error messages end up in traces, which must be the same in every run.
fn directory_name(path: &Path) -> String {
    if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(TEMPORARY)) {
        "its temporary directory".to_owned()
    } else {
        path.display().to_string()
    }
}

/// Returns a function for `map_err` that reports that the state machine cannot do `what` in `path`.
/// The message includes all causes of the error.
fn failed<'a, D: DiskMachine, E: Into<Box<dyn Error + Send + Sync>>>(
    what: &'a str,
    path: &'a Path,
) -> impl FnOnce(E) -> String {
    move |error| {
        format!(
            "`{}` cannot {what} in {}: {}",
            D::NAME,
            directory_name(path),
            with_causes(&*error.into())
        )
    }
}

/// Converts the result of `catch_panics`, where `None` means a panic, into an ordinary result.
fn panic_as_error<T>(result: Option<DiskResult<T>>) -> DiskResult<T> {
    result.unwrap_or_else(|| Err("it panics".into()))
}

/// Opens the application's state in `directory`. If the node has a source of randomness, the state
/// machine may draw a secret key from it, for queries that produce random numbers.
fn open_state<D: DiskMachine>(
    factory: &MachineFactory<OnDisk<D>>,
    directory: &Path,
) -> DiskResult<D> {
    let mut state = factory.make(directory, || D::open(directory))?;
    if let Some(random) = &factory.random {
        state.draw_secret(&**random);
    }
    Ok(state)
}

/// Opens the committed state in `directory`. Returns the index of its checkpoint, and the hash of
/// its records.
fn scan_stored<D: DiskMachine>(
    directory: &Path,
    cluster: Uuid,
    factory: &MachineFactory<OnDisk<D>>,
) -> DiskResult<(Index, u64)> {
    let state = open_state(factory, directory)?;
    let checkpoint = state.checkpoint()?.ok_or("it has no checkpoint")?;
    let (saved, setting): (SavedCheckpoint, _) = format::decode("its checkpoint", &checkpoint)?;
    if saved.cluster != cluster {
        return Err("it belongs to another cluster".into());
    }
    Ok((Index(saved.index), Scan::begin(&state, setting.version)?.finish()?))
}

impl<D: DiskMachine> Open<D> {
    /// Opens the state that was committed last, or an empty one.
    fn load(
        mut directory: Directory,
        cluster: Uuid,
        factory: MachineFactory<OnDisk<D>>,
    ) -> Result<Self, String> {
        let path = &directory.path().to_owned();
        let with_advice = |error| format!("{error}. {ADVICE}");

        // Discard a state that was never committed as a whole.
        if !directory.is_complete() {
            directory.clear().map_err(failed::<D, _>("clear its state", path))?;
        }

        // Open the state. The advice to remove the directory helps only if a stored state has
        // failed to open, and not an empty one.
        let opened = open_state(&factory, &directory.state())
            .map_err(failed::<D, _>("open its state", path));
        let state = if directory.is_complete() { opened.map_err(with_advice)? } else { opened? };

        let mut open = Self {
            scan: RefCell::default(),
            instance: Instance::new(state, factory),
            directory,
            cluster,
            replies: 0,
            checkpoint: Checkpoint::default(),
            import: None,
            last_applied: Index(0),
            original: None,
        };

        // Resume from the checkpoint.
        if open.directory.is_complete() {
            let saved = open.instance.state.checkpoint();
            match saved.map_err(failed::<D, _>("read its checkpoint", path)).map_err(with_advice)? {
                Some(saved) => open.resume(&saved).map_err(with_advice)?,
                // A complete state always has a checkpoint. So the machine has lost some or all of
                // its files, or a new binary looks for them elsewhere. Keep what is left for an
                // operator to inspect, and start again with an empty state.
                None => return open.reopened(Directory::keep_state),
            }
        }
        Ok(open)
    }

    /// Closes the state, calls `remove_state` to delete its files or move them away, and opens an
    /// empty state.
    fn reopened(
        self,
        remove_state: fn(&mut Directory) -> std::io::Result<()>,
    ) -> Result<Self, String> {
        let Self { scan, instance, mut directory, cluster, original, .. } = self;
        let factory = instance.factory.clone();
        drop((scan, instance));
        remove_state(&mut directory)
            .map_err(failed::<D, _>("clear its state", directory.path()))?;
        Ok(Self { original, ..Self::load(directory, cluster, factory)? })
    }

    /// Restores the sessions and the position in the log from a stored checkpoint.
    fn resume(&mut self, checkpoint: &[u8]) -> Result<(), String> {
        let what = &format!("the state in {}", directory_name(self.directory.path()));
        let (SavedCheckpoint { head, cluster, index, fingerprint }, setting) =
            format::decode(what, checkpoint)?;
        self.adopt(what, (head, setting))?;
        if cluster != self.cluster {
            let own = self.cluster;
            return Err(format!("{what} belongs to the cluster {cluster}, not to {own}"));
        }
        self.checkpoint = Checkpoint { index: Index(index), fingerprint };
        self.last_applied = Index(index);
        // The history of changes for watches is not stored, so it begins anew from here.
        self.instance.history.begin_after(Index(index));
        self.observe();
        Ok(())
    }

    /// Returns the metadata with which a checkpoint or a snapshot begins.
    fn head(&self) -> Head {
        Head {
            machine: D::NAME.to_owned(),
            replies: self.replies,
            sessions: self.instance.sessions.save_all(),
        }
    }

    /// Takes over the sessions, the hash of the replies and the setting from a checkpoint or a
    /// snapshot. `what` names that source in an error message.
    fn adopt(&mut self, what: &str, (head, setting): (Head, Setting)) -> Result<(), String> {
        if head.machine != D::NAME {
            let found = head.machine.escape_debug();
            return Err(format!(
                "{what} belongs to the state machine `{found}`, not to `{}`",
                D::NAME
            ));
        }
        self.replies = head.replies;
        self.instance.resume(setting, head.sessions)
    }

    /// Shows the state to the observer that a simulation may have installed.
    fn observe(&self) {
        self.instance.factory.observe(&self.instance.state);
    }

    /// Commits the state, together with this checkpoint and the current sessions.
    fn save(&mut self, Checkpoint { index, fingerprint }: Checkpoint) -> Result<(), String> {
        let saved = SavedCheckpoint {
            head: self.head(),
            cluster: self.cluster,
            index: index.0,
            fingerprint,
        };
        let encoded = format::encode(&saved, self.instance.setting());

        // Announce the commit, so that the server does not mistake it for a stalled state machine.
        self.instance.factory.controls.set_committing(true);
        let committed = self.instance.state.commit(&encoded);
        self.instance.factory.controls.set_committing(false);

        committed.map_err(failed::<D, _>("commit", self.directory.path())).map_err(|error| {
            format!("{error}. Fix the cause and restart the node, which applies the commands again")
        })
    }
}

impl<D: DiskMachine> Replaceable for Open<D> {
    type Machine = OnDisk<D>;

    fn open(
        path: &Path,
        cluster: Uuid,
        factory: MachineFactory<OnDisk<D>>,
    ) -> Result<Self, String> {
        let mut directory =
            Directory::lock(path).map_err(failed::<D, _>("lock its directory", path))?;

        // For a rebuild, hash the original state and set it aside.
        let cannot_set_aside = || failed::<D, _>("set its state aside", path);
        let mut original = None;
        if factory.rebuilds && directory.can_rebuild().map_err(cannot_set_aside())? {
            let scan = || scan_stored(&directory.state(), cluster, &factory);
            // The new code may fail or panic on the old files. The rebuild then goes ahead without
            // a comparison of the records. `true` keeps the panic from being printed.
            let (scanned, _) = catch_panics(true, scan);
            match panic_as_error(scanned) {
                Ok(scanned) => original = Some(scanned),
                // No finding: the other nodes still verify this one.
                Err(error) => log::warn!(
                    "{}; only its replies will be verified",
                    failed::<D, _>("read the previous binary's state", path)(error)
                ),
            }
            directory.set_aside(original.is_some()).map_err(cannot_set_aside())?;
        }
        Ok(Self { original, ..Self::load(directory, cluster, factory)? })
    }

    fn instance(&mut self) -> &mut Instance<OnDisk<D>> {
        &mut self.instance
    }

    fn emptied(self) -> Result<Self, String> {
        self.reopened(Directory::clear)
    }

    fn set_provisional(&mut self, is_provisional: bool) -> Result<(), String> {
        let marked = self.directory.set_provisional(is_provisional);
        marked.map_err(failed::<D, _>("commit", self.directory.path()))
    }

    /// Closes both states, moves the files of `other` into the directory of `self`, and opens them
    /// there.
    fn with_state_of(mut self, other: Self) -> Result<Self, String> {
        let source = other.directory.state();
        let destination = self.directory.state();
        drop((self.scan.take(), other, self.instance.state));

        let moved = self.directory.replace_state(&source);
        moved.map_err(failed::<D, _>("replace its state", self.directory.path()))?;

        let state = open_state(&self.instance.factory, &destination);
        self.instance.state =
            state.map_err(failed::<D, _>("open its state", self.directory.path()))?;
        Ok(self)
    }
}

impl<D: DiskMachine> OpenMachine for Open<D> {
    fn checkpoint(&self) -> Checkpoint {
        self.checkpoint
    }

    fn apply(&mut self, index: Index, entry: &Bytes) -> Result<Bytes, String> {
        self.instance.apply(index, entry).map_err(|stop| match stop {
            // The entry needs another version of the program.
            Stop::Foreign(reason) => reason,
            // The application has returned an error. `explain` adds which command has failed, and
            // what to do; its `false` says that the failure was not a panic.
            Stop::Failed(error) => {
                let what = format!("apply entry {index}");
                failed::<D, _>(&what, self.directory.path())(error)
                    + &self.instance.explain(entry, false)
            }
        })?;
        self.last_applied = index;

        // Add this entry's replies to the hash of all replies. Each session keeps its latest
        // replies, so the checksum of the sessions covers them. The setting is mixed in too, so
        // that servers also notice if their versions or alarms differ.
        let hash = self.instance.setting().mix_into(self.instance.sessions.checksum());
        self.replies = checksum::mix(self.replies, hash);
        Ok(Bytes::copy_from_slice(self.instance.outcome()))
    }

    fn last_executed(&self) -> Option<(u64, u64)> {
        self.instance.last_executed()
    }

    fn state_hash(&self) -> u64 {
        // Until an import is complete, the state counts as empty.
        if self.import.is_some() { 0 } else { self.replies }
    }

    fn compare_rebuild(&mut self, applied: Index) -> Result<Rebuild, String> {
        let Some((index, expected)) = self.original else { return Ok(Rebuild::Done) };
        if applied < index {
            return Ok(Rebuild::Awaits(index));
        }
        if self.last_applied > index {
            // A snapshot has taken the state past the original's checkpoint, so the two cannot be
            // compared. That snapshot would have replaced the original even without a new binary.
            return Ok(Rebuild::Done);
        }

        // The replay has reached the original's checkpoint, so both states must have the same
        // records. Commit first, because a scan sees only committed records.
        self.save(Checkpoint { index, fingerprint: None })?;
        let Instance { state, factory, .. } = &self.instance;
        let scan = || Scan::begin(state, self.instance.setting().version)?.finish();
        // The scan may take long. `pause_for` tells the server that the machine has not stalled.
        let hash = factory.controls.pause_for(scan);
        if hash.map_err(failed::<D, _>("export a record", self.directory.path()))? != expected {
            return Ok(Rebuild::Differs(index));
        }
        self.original = None;
        Ok(Rebuild::Done)
    }

    fn begin_scan(&mut self, _: Index) -> Result<(), String> {
        // Drop any earlier scan. `Portable` has just committed the state, so the new scan sees all
        // applied entries.
        self.scan.take();
        let begin = || Scan::begin(&self.instance.state, self.instance.setting().version);

        // An error or a panic fails only the scan, and `continue_scan` reports it. With `false`, a
        // panic is also printed as usual.
        let (scan, _) = catch_panics(false, begin);
        self.scan.replace(Some(panic_as_error(scan)));
        Ok(())
    }

    /// Hashes some more records. Returns `None` if there is no scan, `Some(Ok(None))` while records
    /// remain, and `Some(Ok(Some(hash)))` at the end.
    fn continue_scan(&self) -> Option<Result<Option<u64>, String>> {
        let step = self.scan.take()?.and_then(|mut scan| {
            let (stepped, _) = catch_panics(false, || scan.step());
            let hash = panic_as_error(stepped)?;
            if hash.is_none() {
                // Put the unfinished scan back for the next step.
                self.scan.replace(Some(Ok(scan)));
            }
            Ok(hash)
        });
        Some(step.map_err(failed::<D, _>("export a record", self.directory.path())))
    }

    fn mark_diverged(&mut self) {
        if let Err(error) = self.directory.mark_diverged() {
            // No finding: the next start only verifies more.
            log::warn!("{}", failed::<D, _>("mark its state", self.directory.path())(error));
        }
    }

    fn query(&self, query: &Bytes) -> Result<Bytes, String> {
        Ok(self.instance.query(query))
    }

    fn detach_query(&self, query: &Bytes) -> Result<DetachedQuery, String> {
        let complete_query = self.instance.detach_query(query);
        let lock = self.directory.share_lock();
        Ok(Box::new(move || {
            // The directory stays locked until the query has finished.
            let _lock = lock;
            complete_query()
        }))
    }

    fn commit(&mut self, checkpoint: Checkpoint) -> Result<(), String> {
        // A commit ends the import of a snapshot, which must then have arrived in full.
        let import = self.import.take();
        let is_truncated =
            import.as_ref().is_some_and(|import| !import.has_head || !import.frames.is_empty());
        if is_truncated {
            return Err(format!("the snapshot of `{}` ends in the middle of a record", D::NAME));
        }

        self.save(checkpoint)?;
        self.checkpoint = checkpoint;
        if import.is_some() {
            self.last_applied = checkpoint.index;
            self.instance.history.begin_after(checkpoint.index);
            self.observe();
        }

        let mut marked = self.directory.mark_complete();

        // After a rebuild, remove the original state, but only once the replay has been verified.
        // A fingerprint proves that it has: the server holds back the commit of applied log entries
        // until then, and only such a commit has a fingerprint. The commit that ends the restore of
        // a snapshot may come earlier, and has none.
        if checkpoint.fingerprint.is_some() {
            marked = marked.and_then(|()| self.directory.drop_previous());
        }
        marked.map_err(failed::<D, _>("commit", self.directory.path()))
    }

    fn export(&self) -> Result<ExportedChunks, String> {
        let path = self.directory.path().to_owned();
        let setting = self.instance.setting();
        let records = self.instance.state.export();
        let records = records.map_err(failed::<D, _>("begin an export", &path))?;

        // To detect an incompatible binary, a node discovers the fields of the record type by
        // deserializing made-up values. Some types, such as validated IDs, accept only real values.
        // The collector picks such examples from the records as they pass.
        let examples = &self.instance.factory.controls.examples;
        let mut collector = examples.in_states::<OnDisk<D>>(setting.version);
        let frames = records.map(move |record| {
            let record = record.map_err(failed::<D, _>("export a record", &path))?;
            // Check now that the record can be read back, because the log is dropped once the
            // snapshot is stored.
            let encoded = as_of(setting.version, || value::encode_checked(&record));
            if let Ok(bytes) = &encoded {
                collector.look_at(bytes);
            }
            encoded.map_err(failed::<D, _>("write a record and read it back", &path))
        });
        Ok(Box::new(Chunks::new(&format::encode(&self.head(), setting), frames)?))
    }

    /// Returns the chunks that a sandbox hashes to compare its servers. They are the ordinary
    /// export, unless the state machine provides other records for comparisons.
    fn compared_export(&self) -> Result<ExportedChunks, String> {
        let records = self.instance.state.compared_records().map_err(|it| with_causes(&*it))?;
        let Some(records) = records else { return self.export() };
        let frames = records.map(|record| value::encode(&record.map_err(|it| with_causes(&*it))?));
        Ok(Box::new(Chunks::new(&format::encode(&self.head(), self.instance.setting()), frames)?))
    }

    fn clear(self: Box<Self>) -> Result<Box<dyn OpenMachine>, String> {
        Ok(Box::new(self.emptied()?))
    }

    fn import(&mut self, chunk: &Bytes) -> Result<(), String> {
        let what = "the snapshot";
        if self.import.is_none() {
            // This is the first chunk. Check its magic bytes before splitting it into frames: the
            // first bytes of another kind of snapshot would be misread as the length of a huge
            // frame.
            format::check_beginning(what, chunk.get(LENGTH_BYTES..).unwrap_or_default())?;
        }

        // Process the frames that this chunk completes: first the head, and then one record each.
        let mut import = self.import.take().unwrap_or_default();
        import.frames.feed(chunk);
        for frame in &mut import.frames {
            if !import.has_head {
                import.has_head = true;
                self.adopt(what, format::decode(what, &frame)?)?;
                continue;
            }
            let path = self.directory.path();
            let record = as_of(self.instance.setting().version, || value::decode(&frame))
                .map_err(failed::<D, _>("read a record that another version has exported", path))?;
            self.instance.state.import(record).map_err(failed::<D, _>("import a record", path))?;
        }

        // Commit from time to time, to limit the size of the transaction. The directory is not
        // marked as complete yet, so a restart discards the partial state.
        import.uncommitted_bytes += chunk.len();
        if import.uncommitted_bytes >= IMPORT_COMMIT_BYTES {
            import.uncommitted_bytes = 0;
            self.save(Checkpoint::default())?;
        }
        self.import = Some(import);
        Ok(())
    }
}
