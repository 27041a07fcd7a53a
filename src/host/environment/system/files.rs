//! Implements [`FileSystem`] with the files of the operating system.

use std::fs::{self, File};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use jangada_invariants::blackbox::BlackBox;
use jangada_raft::{MachineName, PersistentState};
use jangada_storage::internal::NEWEST_FORMAT;
use jangada_storage::{DataDir, DataDirError, DiskUsage, ExpectedIdentity, Identity, Storage};
use rustix::process::{Resource, getrlimit};
use uuid::Uuid;

use super::OperatingSystem;
use crate::environment::{FileStatus, FileSystem, OpenDirectory, OpenLog};

impl FileSystem for OperatingSystem {
    fn read_text(&self, path: &Path, limit: u64) -> Result<String, String> {
        jangada_text::read(path, limit).map_err(|error| error.to_string())
    }

    fn replace(&self, path: &Path, text: &str) -> io::Result<()> {
        let new = path.with_extension("new");
        let mut file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(new, path)?;
        path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
    }

    fn status(&self, path: &Path) -> Option<FileStatus> {
        let it = fs::metadata(path).ok()?;
        let times = [it.mtime(), it.mtime_nsec(), it.ctime(), it.ctime_nsec()];
        let version =
            BuildHasherDefault::<DefaultHasher>::new().hash_one((it.ino(), it.len(), times));
        Some(FileStatus { is_file: it.is_file(), mode: it.mode() & 0o777, version })
    }

    fn disk_size(&self, path: &Path) -> Option<u64> {
        let disk = rustix::fs::statvfs(path).ok()?;
        Some(disk.f_blocks.saturating_mul(disk.f_frsize))
    }

    fn open_file_limit(&self) -> Option<u64> {
        getrlimit(Resource::Nofile).current
    }

    fn identify(&self, data: &Path, expected: ExpectedIdentity) -> Result<Identity, DataDirError> {
        DataDir::identify(data, expected)
    }

    fn is_unfinished(&self, data: &Path) -> bool {
        DataDir::is_unfinished(data)
    }

    fn expect_machine(&self, data: &Path, machine: MachineName) -> Result<(), DataDirError> {
        DataDir::expect_machine(data, machine)
    }

    fn create_joining(&self, data: &Path, identity: &Identity) -> Result<(), DataDirError> {
        DataDir::create(data, identity, &PersistentState::joining())
    }

    fn create_founder(
        &self,
        data: &Path,
        identity: &Identity,
        state: &PersistentState,
        unanimous: bool,
    ) -> Result<(), DataDirError> {
        DataDir::create_founder(data, identity, state, NEWEST_FORMAT, unanimous)
    }

    fn open(&self, data: &Path, expected: ExpectedIdentity) -> Result<OpenDirectory, DataDirError> {
        let directory = DataDir::open(data, expected)?;
        let set_level = directory.level_writer();
        Ok(OpenDirectory {
            path: data.to_owned(),
            identity: directory.identity(),
            founders: directory.founders(),
            is_unanimous: directory.is_unanimous(),
            charter: directory.charter().map(str::to_owned),
            set_charter: Arc::new(directory.charter_writer()),
            level: directory.level(),
            set_level: Arc::new(move |level| set_level(*level)),
            founding_level: directory.founding_level(),
            torn: directory.torn(),
            metrics: directory.metrics(),
            log: Box::new(directory),
        })
    }

    fn open_black_box(
        &self,
        folder: &Path,
        cluster: Uuid,
        seed: u64,
        limit: u64,
    ) -> io::Result<BlackBox> {
        BlackBox::open(folder, cluster, seed, limit)
    }
}

impl OpenLog for DataDir {
    fn storage(&self) -> Box<dyn Storage> {
        DataDir::storage(self)
    }

    fn on_progress(&self, wake: Box<dyn Fn() + Send + Sync>) {
        DataDir::on_progress(self, wake);
    }

    fn usage(&self) -> (DiskUsage, bool) {
        (self.sizes(), self.is_full())
    }

    fn close(self: Box<Self>) -> Result<(), DataDirError> {
        DataDir::close(*self)
    }
}
