//! The files of a simulated drive form a tree of [`Folder`]s. As in POSIX, a name is durable only
//! when its directory has been fsynced: until then, a power failure may undo each change,
//! independently of the others. A rename is atomic.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, Mutex};

use jangada_net::internal::lock;

use super::file::File;
use crate::random::Rng;

/// What a name refers to.
#[derive(Clone)]
pub(super) enum Node {
    File(Arc<Mutex<File>>),
    Folder(Arc<Mutex<Folder>>),
}

type Names = BTreeMap<OsString, Node>;

#[derive(Default)]
pub(super) struct Folder {
    names: Names,
    /// The names as of the last sync.
    durable: Names,
    /// The changes since the last sync, in order.
    changes: Vec<NameChange>,
}

/// A change to a folder: a node and its new name. The node loses any other name, so this is a
/// creation or a rename. With the name `None`, it is a removal.
struct NameChange(Node, Option<OsString>);

impl Node {
    /// Looks up an absolute path, with this node as the root.
    pub(super) fn find(&self, path: &Path) -> io::Result<Self> {
        path.iter().skip(1).try_fold(self.clone(), |node, name| lock(node.folder()?).get(name))
    }

    /// Splits an absolute path into its parent folder, which must exist, and its last component.
    pub(super) fn parent_of<'a>(
        &self,
        path: &'a Path,
    ) -> io::Result<(Arc<Mutex<Folder>>, &'a OsStr)> {
        let (parent, name) = path.parent().zip(path.file_name()).ok_or(ErrorKind::InvalidInput)?;
        Ok((self.find(parent)?.folder()?.clone(), name))
    }

    pub(super) fn file(&self) -> io::Result<&Arc<Mutex<File>>> {
        let Self::File(file) = self else { return Err(ErrorKind::IsADirectory.into()) };
        Ok(file)
    }

    pub(super) fn folder(&self) -> io::Result<&Arc<Mutex<Folder>>> {
        let Self::Folder(folder) = self else { return Err(ErrorKind::NotADirectory.into()) };
        Ok(folder)
    }

    /// Returns the size of a file, or of all files below a folder.
    pub(super) fn bytes(&self) -> u64 {
        match self {
            Self::File(file) => lock(file).size(),
            Self::Folder(folder) => lock(folder).names.values().map(Self::bytes).sum(),
        }
    }

    /// Returns a durable copy of this node, and of everything below it.
    pub(super) fn copy(&self) -> Self {
        match self {
            Self::File(file) => {
                let mut file = lock(file).clone();
                file.sync();
                Self::File(Arc::new(file.into()))
            }
            Self::Folder(folder) => {
                let names: Names =
                    lock(folder).names.iter().map(|(name, it)| (name.clone(), it.copy())).collect();
                let folder = Folder { durable: names.clone(), names, changes: Vec::new() };
                Self::Folder(Arc::new(folder.into()))
            }
        }
    }

    pub(super) fn sync(&self) {
        match self {
            Self::File(file) => lock(file).sync(),
            Self::Folder(folder) => lock(folder).sync(),
        }
    }

    /// Simulates a power failure, which may undo any unsynced change in this node and below it.
    pub(super) fn crash(&self, rng: &mut Rng) {
        match self {
            Self::File(file) => lock(file).crash(rng),
            Self::Folder(folder) => lock(folder).crash(rng),
        }
    }

    /// Returns a number that no other node has. It is a memory address, which differs between runs.
    /// To keep the simulation deterministic, use it only to test for equality.
    pub(super) fn inode(&self) -> u64 {
        match self {
            Self::File(file) => Arc::as_ptr(file).addr() as u64,
            Self::Folder(folder) => Arc::as_ptr(folder).addr() as u64,
        }
    }
}

impl Folder {
    pub(super) fn names(&self) -> &Names {
        &self.names
    }

    pub(super) fn get(&self, name: &OsStr) -> io::Result<Node> {
        Ok(self.names.get(name).ok_or(ErrorKind::NotFound)?.clone())
    }

    pub(super) fn add(&mut self, name: &OsStr, node: Node) -> io::Result<()> {
        if self.names.contains_key(name) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        self.change(NameChange(node, Some(name.to_owned())));
        Ok(())
    }

    pub(super) fn rename(&mut self, from: &OsStr, to: &OsStr) -> io::Result<()> {
        if let Some(replaced) = self.names.get(to) {
            // Only a file can be replaced.
            replaced.file()?;
        }
        let node = self.get(from)?;
        self.change(NameChange(node, Some(to.to_owned())));
        Ok(())
    }

    pub(super) fn remove(&mut self, name: &OsStr) -> io::Result<()> {
        let node = self.get(name)?;
        self.change(NameChange(node, None));
        Ok(())
    }

    pub(super) fn sync(&mut self) {
        for change in self.changes.drain(..) {
            change.apply(&mut self.durable);
        }
    }

    fn change(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.changes.push(change);
    }

    /// Simulates a power failure, in which each unsynced change survives with a probability of 50%.
    fn crash(&mut self, rng: &mut Rng) {
        self.changes.retain(|_| rng.chance(0.5));
        self.sync();
        self.names.clone_from(&self.durable);
        for node in self.names.values() {
            node.crash(rng);
        }
    }
}

impl NameChange {
    fn apply(&self, names: &mut Names) {
        let Self(node, name) = self;
        names.retain(|_, other| other.inode() != node.inode());
        if let Some(name) = name {
            names.insert(name.clone(), node.clone());
        }
    }
}
