//! Implements [`FileSystem`] with the files of the operating system.

use std::fs::{self, File};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::LazyLock;

use jangada_engine::internal::TemporaryFile;
use jangada_invariants::blackbox::BlackBox;
use jangada_storage::internal::DataPath;
use rustix::fs::{Access, access};
use rustix::process::{Resource, getrlimit};
use uuid::Uuid;

use super::OperatingSystem;
use crate::environment::{FileStatus, FileSystem};

impl FileSystem for OperatingSystem {
    fn read_text(&self, path: &Path, limit: u64) -> Result<String, String> {
        jangada_text::read(path, limit).map_err(|error| error.to_string())
    }

    fn status(&self, path: &Path) -> Option<FileStatus> {
        let meta = fs::metadata(path).ok()?;
        // A write changes the modification time, a replacement changes the inode, and `chmod`
        // changes the ctime. Hash them all into the version.
        let times = [meta.mtime(), meta.mtime_nsec(), meta.ctime(), meta.ctime_nsec()];
        let version =
            BuildHasherDefault::<DefaultHasher>::new().hash_one((meta.ino(), meta.len(), times));
        Some(FileStatus { is_file: meta.is_file(), mode: meta.mode() & 0o777, version })
    }

    fn open_file_limit(&self) -> Option<u64> {
        getrlimit(Resource::Nofile).current
    }

    fn locate(&self, path: &Path) -> DataPath {
        DataPath::real(path)
    }

    fn temporary_file(&self, beside: &Path) -> io::Result<Box<dyn TemporaryFile>> {
        let file = match beside.ancestors().find(|ancestor| ancestor.is_dir()) {
            Some(directory) => tempfile::tempfile_in(directory)?,
            None => tempfile::tempfile()?,
        };
        Ok(Box::new(file))
    }

    fn append(&self, path: &Path, lines: &str) -> io::Result<()> {
        let mut file = File::options().append(true).create(true).mode(0o600).open(path)?;
        let before = file.metadata()?;
        if let Err(error) = file.write_all(lines.as_bytes()) {
            // Restore the previous length, because half a line would corrupt the next line.
            let _ = file.set_len(before.len());
            return Err(error);
        }

        // Only a regular file can be synced. The path may also be a pipe or a device.
        if before.is_file() { file.sync_data() } else { Ok(()) }
    }

    fn check_writable(&self, path: &Path) -> io::Result<()> {
        // Find the path itself or, if it does not exist, its nearest existing ancestor.
        let nearest = path.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(Path::new("."));
        if nearest != path && !nearest.is_dir() {
            return Err(io::Error::other(format!("{} is not a directory", nearest.display())));
        }

        // Check `nearest` and, if `path` is a directory, its entries. Skip `lost+found`, which
        // belongs to the file system.
        let entries = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
        let entries = entries.filter(|entry| !entry.ends_with("lost+found"));
        for path in [nearest.to_owned()].into_iter().chain(entries) {
            match access(&path, Access::WRITE_OK).map_err(io::Error::from) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(io::Error::other(format!("{}: {error}", path.display())));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn executable_hash(&self) -> Option<blake3::Hash> {
        static HASH: LazyLock<Option<blake3::Hash>> = LazyLock::new(|| {
            // `/proc/self/exe` leads to the running file even if an upgrade has replaced it.
            let file =
                File::open("/proc/self/exe").or_else(|_| File::open(std::env::current_exe()?));
            Some(blake3::Hasher::new().update_reader(file.ok()?).ok()?.finalize())
        });
        *HASH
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
