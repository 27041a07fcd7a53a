//! A [`Mount`] is a simulated drive as one server process sees it. It serves the system calls of
//! the process, and replaces the server's disk thread. Only batches of log writes take virtual
//! time; all other calls complete at once.
//!
//! The drive keeps the operator's files, such as the settings, in a separate map named `texts`. No
//! fault affects those files. All other files are in the simulated file system, below `root`.

mod black_box;

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use jangada_engine::internal::TemporaryFile;
use jangada_host::internal::{FileStatus, FileSystem};
use jangada_invariants::blackbox::BlackBox;
use jangada_invariants::internal::prelude::*;
use jangada_net::internal::lock;
use jangada_storage::DataDirError;
use jangada_storage::internal::{
    Access, DataPath, DirectoryLock, DiskJob, Metadata, Simulator, Volume, VolumeFile,
};
use tokio::task::spawn_local;
use tokio::time::sleep;
use uuid::Uuid;

use super::file::File;
use super::folder::Node;
use super::{Drive, State};
use black_box::Recording;

#[derive(Clone)]
pub(super) struct Mount {
    drive: Drive,
    /// The number of the process. The mount can no longer write once the drive has a later process.
    process: u64,
}

/// An open file or folder.
struct Handle {
    mount: Mount,
    node: Node,
}

impl Mount {
    pub(super) fn new(drive: &Drive) -> Self {
        Self { drive: drive.clone(), process: drive.state().process }
    }

    fn has_ended(&self) -> bool {
        self.process != self.drive.state().process
    }

    fn find(&self, path: &Path) -> io::Result<Node> {
        self.drive.state().root.find(path)
    }

    /// Begins a system call that changes something, and returns the drive's locked state. Fails if
    /// the process has ended, or the drive has lost its power.
    fn change(&self) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.drive.state();
        state.admit_change(self.process)?;
        Ok(state)
    }

    fn add(&self, path: &Path, node: Node) -> io::Result<Node> {
        let (parent, name) = self.change()?.root.parent_of(path)?;
        lock(&parent).add(name, node.clone()).map(|()| node)
    }
}

impl FileSystem for Mount {
    fn read_text(&self, path: &Path, limit: u64) -> Result<String, String> {
        // Look among the operator's files first, and then in the file system.
        let operator_text = self.drive.state().texts.get(path).map(|(text, _)| text.clone());
        let read = match operator_text {
            Some(text) => Ok(text),
            None => self.locate(path).read_to_string(),
        };
        match read {
            Ok(text) if text.len() as u64 > limit => Err(format!("it has over {limit} bytes")),
            read => read.map_err(|error| error.to_string()),
        }
    }

    fn status(&self, path: &Path) -> Option<FileStatus> {
        // Only the operator's files, such as the settings, have a version.
        let version = self.drive.state().texts.get(path).map(|(_, version)| *version);
        let is_file = version.is_some() || self.find(path).ok()?.file().is_ok();
        let mode = if is_file { 0o600 } else { 0o700 };
        Some(FileStatus { is_file, mode, version: version.unwrap_or(0) })
    }

    fn append(&self, path: &Path, lines: &str) -> io::Result<()> {
        // The file is stored like the operator's files, so the append cannot fail.
        let mut state = self.drive.state();
        let (text, _version) = state.texts.entry(path.to_owned()).or_default();
        text.push_str(lines);
        Ok(())
    }

    fn open_file_limit(&self) -> Option<u64> {
        None
    }

    fn locate(&self, path: &Path) -> DataPath {
        // The mount has two roles: it serves the path's system calls (as a `Volume`), and replaces
        // the disk thread (as a `Simulator`).
        let mount = Arc::new(self.clone());
        DataPath::on(mount.clone(), path).simulated(mount, self.drive.segment_bytes())
    }

    fn native_path(&self, _: &Path) -> PathBuf {
        // A state machine's database bypasses this file system, and needs a real directory.
        self.drive.state().database.clone().unwrap_or_default()
    }

    fn temporary_file(&self, _: &Path) -> io::Result<Box<dyn TemporaryFile>> {
        Ok(Box::new(io::Cursor::new(Vec::new())))
    }

    fn executable_hash(&self) -> Option<blake3::Hash> {
        let program = self.read_text(Path::new(Drive::PROGRAM), u64::MAX).unwrap_or_default();
        Some(blake3::hash(program.as_bytes()))
    }

    fn open_black_box(
        &self,
        folder: &Path,
        cluster: Uuid,
        seed: u64,
        limit: u64,
    ) -> io::Result<BlackBox> {
        let recording = Recording { mount: self.clone(), folder: folder.to_owned() };
        BlackBox::simulated(Box::new(recording), folder, cluster, seed, limit)
    }
}

impl Simulator for Mount {
    fn salt(&self) -> u32 {
        self.drive.state().rng.seed() as u32
    }

    /// Schedules a batch of log writes to run after the drive's latency.
    fn start(&self, job: DiskJob) {
        if self.has_ended() {
            // The process has ended, so run the job at once: its writes fail, and it reports that.
            return job(Duration::ZERO);
        }
        let mut state = self.drive.state();
        state.batch = Some(job);
        let mount = self.clone();
        let latency = state.latency;
        spawn_local(async move {
            sleep(latency).await;
            mount.finish();
        });
    }

    /// Runs the scheduled batch now, if there is one.
    fn finish(&self) {
        if !self.has_ended() {
            self.drive.finish_batch();
        }
    }
}

impl Volume for Mount {
    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn VolumeFile>> {
        let handle = |node| Box::new(Handle { mount: self.clone(), node });
        Ok(match (access, self.find(path)) {
            (Access::Read | Access::Write, found) => handle(found?),
            (Access::Create, Ok(node)) => {
                let file = handle(node);
                file.set_len(0)?;
                file
            }
            _ => handle(self.add(path, Node::File(Arc::default()))?),
        })
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let node = self.find(path)?;
        let is_dir = node.folder().is_ok();
        let bytes = node.bytes();
        Ok(Metadata {
            is_dir,
            is_file: !is_dir,
            bytes,
            allocated_bytes: bytes,
            owner: None,
            inode: node.inode(),
        })
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        Ok(lock(self.find(path)?.folder()?).names().keys().map(PathBuf::from).collect())
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.add(path, Node::Folder(Arc::default())).map(drop)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (parent, name) = self.change()?.root.parent_of(from)?;
        // Only a rename within one directory is supported.
        if to.parent() != from.parent() {
            return Err(ErrorKind::CrossesDevices.into());
        }
        lock(&parent).rename(name, to.file_name().ok_or(ErrorKind::CrossesDevices)?)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        // Fail unless the path is a file. `remove_dir_all` removes a node of either kind.
        self.find(path)?.file()?;
        self.remove_dir_all(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let (parent, name) = self.change()?.root.parent_of(path)?;
        lock(&parent).remove(name)
    }

    fn space(&self, _: &Path) -> Option<(u64, u64)> {
        let state = self.drive.state();
        Some((state.free(), state.capacity))
    }

    fn lock(&self, directory: &Path) -> Result<DirectoryLock, DataDirError> {
        if let Some(process) = self.holder(directory) {
            return Err(DataDirError::InUse { path: directory.to_owned(), process });
        }
        let held = Arc::new(());
        self.drive.state().locks.insert(directory.to_owned(), Arc::downgrade(&held));
        Ok(Box::new(held))
    }

    fn holder(&self, directory: &Path) -> Option<Option<u32>> {
        // `Some(None)` means that the directory is locked by a process whose ID is unknown.
        // Simulated processes have no IDs.
        self.drive.state().locks.get(directory)?.upgrade().map(|_| None)
    }
}

impl Handle {
    /// Begins a change that may grow the file to `size` bytes. Fails if the drive has no space for
    /// that.
    fn change(&self, size: u64) -> io::Result<MutexGuard<'_, File>> {
        let state = self.mount.change()?;
        let growth = size.saturating_sub(self.node.bytes());
        if growth > 0 && growth > state.free() {
            return Err(ErrorKind::StorageFull.into());
        }
        Ok(lock(self.node.file()?))
    }
}

impl VolumeFile for Handle {
    fn read_at(&self, at: u64, length: usize, buffer: &mut Vec<u8>) -> io::Result<()> {
        lock(self.node.file()?).read(at as usize, length, buffer);
        Ok(())
    }

    fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.change(at + bytes.len() as u64)?.write(at as usize, bytes);
        Ok(())
    }

    fn allocate(&self, bytes: u64) -> io::Result<bool> {
        // `true` means that this file system can allocate space without writing zeros.
        self.set_len(bytes.max(self.node.bytes())).map(|()| true)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.change(bytes)?.resize(bytes as usize);
        Ok(())
    }

    fn sync_all(&self) -> io::Result<()> {
        let _state = self.mount.change()?;
        self.node.sync();
        Ok(())
    }
}
