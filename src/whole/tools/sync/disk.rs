//! The in-memory file system on which the simulation runs `jangada sync`. It has files, directories
//! and symbolic links.
//!
//! Names are compared byte by byte, without case folding or Unicode normalization. Links are not
//! followed, and permissions are not checked. The clock advances by a nanosecond with each change.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use jangada_client::{Content, Error};
use jangada_files::Timestamp;
use jangada_sync::internal::{Child, FileSystem, Kind, Metadata, NewFile, local_error};

use super::tree::{Item, Tree};

const UMASK: u32 = 0o022;

pub(super) struct Disk {
    /// All files, directories and links, by absolute path.
    nodes: RefCell<BTreeMap<PathBuf, Node>>,
    /// The time of the last change, in nanoseconds since 1970.
    clock: Cell<i64>,
}

/// A file, a directory or a symbolic link.
#[derive(Clone)]
struct Node {
    kind: Kind,
    /// The bytes of a file, or the target of a link.
    content: Bytes,
    mode: u32,
    /// The modification time (mtime).
    modified: Timestamp,
    /// The status change time (ctime).
    changed: Timestamp,
}

/// A file that is being written. It appears at `path` only when it is renamed.
struct Draft<'a> {
    disk: &'a Disk,
    path: PathBuf,
    content: Vec<u8>,
    mode: u32,
    /// The modification time that the caller has set since the last write, if any.
    modified: Option<Timestamp>,
}

impl Disk {
    /// Creates a disk that has only its root, `/`.
    pub(super) fn new(now: Timestamp) -> Self {
        let root = Node::new(Kind::Folder, Bytes::new(), 0o755, now);
        Self { nodes: RefCell::new([("/".into(), root)].into()), clock: Cell::new(now.nanos()) }
    }

    /// Returns the directory `top` and everything in it, by paths relative to `top`. The path of a
    /// subdirectory ends with a slash.
    pub(super) fn tree(&self, top: &Path) -> Tree {
        let item = |(path, node): (&PathBuf, &Node)| {
            let Node { kind, content, mode, modified, .. } = node.clone();
            let path = path.strip_prefix(top).ok()?.to_str()?;
            let suffix = if kind == Kind::Folder && !path.is_empty() { "/" } else { "" };
            Some((format!("{path}{suffix}"), Item::new(kind, content, Some(modified), Some(mode))))
        };
        self.nodes.borrow().iter().filter_map(item).collect()
    }

    /// Creates a file or replaces it.
    pub(super) fn write(&self, path: &Path, content: Bytes) -> io::Result<()> {
        self.insert(path, Node::new(Kind::File, content, 0o644, self.tick()), true)
    }

    /// Removes the file, link or directory at `path`, recursively.
    pub(super) fn remove_all(&self, path: &Path) -> io::Result<()> {
        self.nodes.borrow_mut().retain(|other, _| !other.starts_with(path));
        self.touch_folder_of(path)
    }

    /// Advances the clock by a nanosecond, and returns the new time.
    fn tick(&self) -> Timestamp {
        self.clock.update(|nanos| nanos + 1);
        Timestamp::from_nanos(self.clock.get())
    }

    fn node(&self, path: &Path) -> io::Result<Node> {
        Ok(self.nodes.borrow().get(path).cloned().ok_or(ErrorKind::NotFound)?)
    }

    fn node_of_kind(&self, path: &Path, kind: Kind) -> io::Result<Node> {
        let node = self.node(path)?;
        if node.kind == kind {
            Ok(node)
        } else {
            Err(io::Error::other(format!("it is no {kind:?}")))
        }
    }

    /// Applies `change` to the node at `path`, and updates its status change time.
    fn change(&self, path: &Path, change: impl FnOnce(&mut Node)) -> io::Result<()> {
        let mut nodes = self.nodes.borrow_mut();
        let node = nodes.get_mut(path).ok_or(ErrorKind::NotFound)?;
        node.changed = self.tick();
        change(node);
        Ok(())
    }

    /// Updates the modification time of the parent directory of `path`, which must exist.
    fn touch_folder_of(&self, path: &Path) -> io::Result<()> {
        let folder = path.parent().ok_or(ErrorKind::InvalidInput)?;
        self.node_of_kind(folder, Kind::Folder)?;
        self.set_time(folder, self.tick())
    }

    /// Puts `node` at `path`. An existing file or link is overwritten only if `replace` is set, and
    /// a directory never is.
    fn insert(&self, path: &Path, node: Node, replace: bool) -> io::Result<()> {
        match self.node(path) {
            Ok(_) if !replace => return Err(ErrorKind::AlreadyExists.into()),
            Ok(old) if old.kind == Kind::Folder => return Err(ErrorKind::IsADirectory.into()),
            _ => self.touch_folder_of(path)?,
        }
        self.nodes.borrow_mut().insert(path.components().collect(), node);
        Ok(())
    }
}

impl Node {
    fn new(kind: Kind, content: Bytes, mode: u32, now: Timestamp) -> Self {
        Self { kind, content, mode, modified: now, changed: now }
    }

    fn metadata(&self) -> Metadata {
        let Self { kind, mode, modified, changed, .. } = *self;
        Metadata {
            kind: Some(kind),
            size: self.content.len() as u64,
            mode,
            modified,
            // The pair means seconds and nanoseconds. Here the whole time is given in nanoseconds.
            changed: (0, changed.nanos()),
            inode: 0,
            links: 1,
            user: 0,
            group: 0,
        }
    }
}

impl FileSystem for Disk {
    fn user(&self) -> u32 {
        0
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.symlink_metadata(path)
    }

    fn symlink_metadata(&self, path: &Path) -> io::Result<Metadata> {
        Ok(self.node(path)?.metadata())
    }

    fn children(&self, folder: &Path) -> io::Result<Vec<Child>> {
        self.node_of_kind(folder, Kind::Folder)?;
        let child = |(path, node): (&PathBuf, &Node)| {
            if path.parent() != Some(folder) {
                return None;
            }
            let name = path.file_name()?.to_owned();
            Some(Child { name, is_dir: node.kind == Kind::Folder, metadata: Ok(node.metadata()) })
        };
        Ok(self.nodes.borrow().iter().filter_map(child).collect())
    }

    fn is_listed(&self, path: &Path) -> bool {
        self.node(path).is_ok()
    }

    fn content(&self, path: &Path) -> Result<Content, Error> {
        let file = self.node_of_kind(path, Kind::File).map_err(|error| local_error(path, error))?;
        Ok(Content::from_bytes(file.content))
    }

    fn read_link(&self, path: &Path) -> io::Result<Vec<u8>> {
        Ok(self.node_of_kind(path, Kind::Link)?.content.into())
    }

    fn create_dir(&self, path: &Path, mode: u32) -> io::Result<()> {
        self.insert(path, Node::new(Kind::Folder, Bytes::new(), mode & !UMASK, self.tick()), false)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        // Collect the missing directories from the innermost outwards, and create them in reverse.
        let missing: Vec<_> = path
            .ancestors()
            .take_while(|ancestor| self.node_of_kind(ancestor, Kind::Folder).is_err())
            .collect();
        for directory in missing.into_iter().rev() {
            self.create_dir(directory, 0o777)?;
        }
        Ok(())
    }

    fn create_file(
        &self,
        path: PathBuf,
        old: Option<&Metadata>,
        default_mode: Option<u32>,
    ) -> io::Result<Box<dyn NewFile + '_>> {
        // Without a default mode, the file is private until the caller sets its mode. Otherwise it
        // inherits the mode of the file that it replaces, if there is one.
        let mode = match (default_mode, old) {
            (None, _) => 0o600,
            (Some(_), Some(old)) => old.mode,
            (Some(mode), None) => mode & !UMASK,
        };
        Ok(Box::new(Draft { disk: self, path, content: Vec::new(), mode, modified: None }))
    }

    fn create_link(&self, path: &Path, target: &[u8], replace: bool) -> io::Result<()> {
        self.insert(
            path,
            Node::new(Kind::Link, target.to_vec().into(), 0o777, self.tick()),
            replace,
        )
    }

    fn set_mode(&self, path: &Path, mode: u32) -> io::Result<()> {
        self.change(path, |node| node.mode = mode)
    }

    fn set_time(&self, path: &Path, time: Timestamp) -> io::Result<()> {
        self.change(path, |node| node.modified = time)
    }

    /// Only checks that the file exists. On a case-insensitive file system, this method changes the
    /// case of a name to that of `path`. Here names match exactly, so there is nothing to rename.
    fn respell(&self, path: &Path) -> io::Result<()> {
        self.node(path).map(drop)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        match self.node(path)?.kind {
            Kind::Folder => Err(ErrorKind::IsADirectory.into()),
            Kind::File | Kind::Link => self.remove_all(path),
        }
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        if self.children(path)?.is_empty() {
            self.remove_all(path)
        } else {
            Err(ErrorKind::DirectoryNotEmpty.into())
        }
    }
}

impl Write for Draft<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // As on a real disk, a write overrides a modification time that was set earlier.
        self.modified = None;
        self.content.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl NewFile for Draft<'_> {
    fn set_mode(&mut self, mode: u32) -> io::Result<()> {
        self.mode = mode;
        Ok(())
    }

    fn set_time(&mut self, time: Timestamp) -> io::Result<()> {
        self.modified = Some(time);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn rename(self: Box<Self>, replace: bool) -> io::Result<()> {
        let Self { disk, path, content, mode, modified } = *self;
        disk.insert(&path, Node::new(Kind::File, content.into(), mode, disk.tick()), replace)?;
        if let Some(time) = modified {
            disk.set_time(&path, time)?;
        }
        Ok(())
    }
}
