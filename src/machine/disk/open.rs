//! This module opens a [`DiskMachine`] in its directory and drives it for a server. It applies
//! entries, commits checkpoints, and converts between the state machine's records and snapshots.
//!
//! When a node starts with a new binary, a small state is *rebuilt*: the original is hashed and set
//! aside, the log is replayed into an empty directory, and the result must have the same hash. A
//! *scan* is the computation of such a hash over all records.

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
/// The name prefix of a temporary directory. The rest of the name is random, so it must not appear
/// in error messages, which end up in traces.
const TEMPORARY: &str = "jangada-machine-";
/// What to do about a state that is corrupted or refused.
const ADVICE: &str =
    "If you remove that directory, the node rebuilds the state from its snapshot and log";

pub(super) struct Opener<D: DiskMachine>(pub(super) MachineFactory<OnDisk<D>>);

/// An open `DiskMachine`, with all that its server needs to drive it.
struct Open<D: DiskMachine> {
    /// The scan in progress. The fields are dropped in this order because the scan reads the state,
    /// which uses the directory.
    scan: RefCell<Option<DiskResult<Scan>>>,
    instance: Instance<OnDisk<D>>,
    directory: Directory,
    cluster: Uuid,
    /// A hash of all replies so far.
    replies: u64,
    checkpoint: Checkpoint,
    /// The snapshot import in progress.
    import: Option<Import>,
    /// The last entry that was applied or restored.
    at: Index,
    /// The checkpoint of the state that was set aside, and the hash of its records, until the
    /// rebuilt state has been compared with it.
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

/// Names a directory in an error.
fn place(path: &Path) -> String {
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
        format!("`{}` cannot {what} in {}: {}", D::NAME, place(path), with_causes(&*error.into()))
    }
}

/// Converts the result of `catch_panics`, where `None` means a panic, into an ordinary result.
fn or_panic<T>(result: Option<DiskResult<T>>) -> DiskResult<T> {
    result.unwrap_or_else(|| Err("it panics".into()))
}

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

/// Returns the checkpoint of a committed state, and the hash of its records.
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
        let advised = |it| format!("{it}. {ADVICE}");

        // Discard a state that was never committed as a whole.
        if !directory.is_complete() {
            directory.clear().map_err(failed::<D, _>("clear its state", path))?;
        }
        let state = open_state(&factory, &directory.state());
        let state = state.map_err(failed::<D, _>("open its state", path));
        let state = if directory.is_complete() { state.map_err(advised)? } else { state? };

        let mut open = Self {
            scan: RefCell::default(),
            instance: Instance::new(state, factory),
            directory,
            cluster,
            replies: 0,
            checkpoint: Checkpoint::default(),
            import: None,
            at: Index(0),
            original: None,
        };

        // Resume from the checkpoint.
        if open.directory.is_complete() {
            let saved = open.instance.state.checkpoint();
            match saved.map_err(failed::<D, _>("read its checkpoint", path)).map_err(advised)? {
                Some(saved) => open.resume(&saved).map_err(advised)?,
                // A complete state has a checkpoint, so the machine has lost some or all of its
                // files, or a new binary looks for them elsewhere.
                None => return open.reopened(Directory::keep_state),
            }
        }
        Ok(open)
    }

    /// Closes the state, lets `empty` remove it from the directory, and opens an empty one.
    fn reopened(self, empty: fn(&mut Directory) -> std::io::Result<()>) -> Result<Self, String> {
        let Self { scan, instance, mut directory, cluster, original, .. } = self;
        let factory = instance.factory.clone();
        drop((scan, instance));
        empty(&mut directory).map_err(failed::<D, _>("clear its state", directory.path()))?;
        Ok(Self { original, ..Self::load(directory, cluster, factory)? })
    }

    /// Restores the sessions and the position in the log from a stored checkpoint.
    fn resume(&mut self, checkpoint: &[u8]) -> Result<(), String> {
        let what = &format!("the state in {}", place(self.directory.path()));
        let (SavedCheckpoint { head, cluster, index, fingerprint }, setting) =
            format::decode(what, checkpoint)?;
        self.adopt(what, (head, setting))?;
        if cluster != self.cluster {
            let own = self.cluster;
            return Err(format!("{what} belongs to the cluster {cluster}, not to {own}"));
        }
        self.checkpoint = Checkpoint { index: Index(index), fingerprint };
        self.at = Index(index);
        self.instance.history.begin_after(Index(index));
        self.observe();
        Ok(())
    }

    fn head(&self) -> Head {
        let machine = D::NAME.to_owned();
        let sessions = self.instance.sessions.save_all();
        Head { machine, replies: self.replies, sessions }
    }

    /// Takes over the sessions, the hash of the replies and the setting from a checkpoint or a
    /// snapshot.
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

    fn observe(&self) {
        self.instance.factory.observe(&self.instance.state);
    }

    /// Commits the state, together with this checkpoint and the current sessions.
    fn save(&mut self, Checkpoint { index, fingerprint }: Checkpoint) -> Result<(), String> {
        let head = self.head();
        let cluster = self.cluster;
        let index = index.0;
        let saved = SavedCheckpoint { head, cluster, index, fingerprint };
        let saved = format::encode(&saved, self.instance.setting());
        self.instance.factory.controls.set_committing(true);
        let committed = self.instance.state.commit(&saved);
        self.instance.factory.controls.set_committing(false);
        committed.map_err(failed::<D, _>("commit", self.directory.path())).map_err(|it| {
            format!("{it}. Fix the cause and restart the node, which applies the commands again")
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
        let unmovable = || failed::<D, _>("set its state aside", path);
        let mut original = None;
        if factory.rebuilds && directory.can_rebuild().map_err(unmovable())? {
            let scan = || scan_stored(&directory.state(), cluster, &factory);
            let (scanned, _) = catch_panics(true, scan);
            match or_panic(scanned) {
                Ok(scanned) => original = Some(scanned),
                // No finding: the other nodes still verify this one.
                Err(error) => log::warn!(
                    "{}; only its replies will be verified",
                    failed::<D, _>("read the previous binary's state", path)(error)
                ),
            }
            directory.set_aside(original.is_some()).map_err(unmovable())?;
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

    /// Closes both machines, moves the other's files into this one's directory, and opens them.
    fn with_state_of(mut self, other: Self) -> Result<Self, String> {
        let theirs = other.directory.state();
        let own = self.directory.state();
        drop((self.scan.take(), other, self.instance.state));
        let moved = self.directory.replace_state(&theirs);
        moved.map_err(failed::<D, _>("replace its state", self.directory.path()))?;
        let state = open_state(&self.instance.factory, &own);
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
            Stop::Foreign(reason) => reason,
            Stop::Failed(error) => {
                let what = format!("apply entry {index}");
                failed::<D, _>(&what, self.directory.path())(error)
                    + &self.instance.explain(entry, false)
            }
        })?;
        self.at = index;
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
        let (index, expected) = match self.original {
            Some((index, _)) if applied < index => return Ok(Rebuild::Awaits(index)),
            Some(original @ (index, _)) if self.at <= index => original,
            // A later snapshot has superseded the original, as it would without a new binary.
            _ => return Ok(Rebuild::Done),
        };

        // The replay has reached the original's checkpoint, so both must have the same records.
        self.save(Checkpoint { index, fingerprint: None })?;
        let Instance { state, factory, .. } = &self.instance;
        let scan = || Scan::begin(state, self.instance.setting().version)?.finish();
        let hash = factory.controls.pause_for(scan);
        if hash.map_err(failed::<D, _>("export a record", self.directory.path()))? != expected {
            return Ok(Rebuild::Differs(index));
        }
        self.original = None;
        Ok(Rebuild::Done)
    }

    fn begin_scan(&mut self, _: Index) -> Result<(), String> {
        self.scan.take();
        let begin = || Scan::begin(&self.instance.state, self.instance.setting().version);
        let (scan, _) = catch_panics(false, begin);
        self.scan.replace(Some(or_panic(scan)));
        Ok(())
    }

    fn continue_scan(&self) -> Option<Result<Option<u64>, String>> {
        let step = self.scan.take()?.and_then(|mut scan| {
            let (stepped, _) = catch_panics(false, || scan.step());
            let hash = or_panic(stepped)?;
            // Put an unfinished scan back for the next step.
            self.scan.replace(hash.is_none().then_some(Ok(scan)));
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
        let rest = self.instance.detach_query(query);
        let lock = self.directory.share_lock();
        Ok(Box::new(move || {
            // The directory stays locked until the query has finished.
            let _lock = lock;
            rest()
        }))
    }

    fn commit(&mut self, checkpoint: Checkpoint) -> Result<(), String> {
        let import = self.import.take();
        if import.as_ref().is_some_and(|import| !import.has_head || !import.frames.is_empty()) {
            return Err(format!("the snapshot of `{}` ends in the middle of a record", D::NAME));
        }
        self.save(checkpoint)?;
        self.checkpoint = checkpoint;
        if import.is_some() {
            self.at = checkpoint.index;
            self.instance.history.begin_after(checkpoint.index);
            self.observe();
        }
        let mut marked = self.directory.mark_complete();
        // A checkpoint with a fingerprint covers log entries, and those are committed only after
        // the replay has been verified. The state that was set aside is then no longer needed.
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
        let examples = &self.instance.factory.controls.examples;
        let mut collector = examples.in_states::<OnDisk<D>>(setting.version);
        let frames = records.map(move |record| {
            let record = record.map_err(failed::<D, _>("export a record", &path))?;
            // Check now that the record can be read back, because the log is dropped once the
            // snapshot is stored.
            let readable = as_of(setting.version, || value::encode_checked(&record));
            if let Ok(bytes) = &readable {
                collector.look_at(bytes);
            }
            readable.map_err(failed::<D, _>("write a record and read it back", &path))
        });
        Ok(Box::new(Chunks::new(&format::encode(&self.head(), setting), frames)?))
    }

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
            // Check the magic first: another machine's snapshot would look like the beginning of a
            // huge frame.
            format::check_beginning(what, chunk.get(LENGTH_BYTES..).unwrap_or_default())?;
        }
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
        import.uncommitted_bytes += chunk.len();
        if import.uncommitted_bytes >= IMPORT_COMMIT_BYTES {
            import.uncommitted_bytes = 0;
            self.save(Checkpoint::default())?;
        }
        self.import = Some(import);
        Ok(())
    }
}
