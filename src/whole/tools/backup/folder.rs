//! An in-memory directory into which the simulation's `jangada backup` writes. It holds a manifest,
//! which lists the backed-up files, and *content files*, which hold their bytes. Each content file
//! is named by its hash, so equal files share one. A simulated power failure corrupts the content
//! files that were not fsynced.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io::{self, Cursor, ErrorKind, Read, Write};
use std::mem;
use std::path::Path;
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use jangada_client::internal::{Names, ReadFolder, WriteFolder};
use jangada_client::{Content, Error};

use crate::random::Rng;

#[derive(Debug, Default)]
pub(crate) struct Folder(Mutex<Files>);

#[derive(Debug, Default)]
struct Files {
    /// Whether a backup has begun, and has not yet written its manifest.
    is_unfinished: bool,
    manifest: Option<String>,
    /// The content files, by name.
    contents: BTreeMap<OsString, Bytes>,
    /// The names of the content files that were written since the last `sync`.
    unsynced: BTreeSet<OsString>,
}

impl Folder {
    /// Returns all content files, by name.
    pub(super) fn contents(&self) -> BTreeMap<OsString, Bytes> {
        self.files().contents.clone()
    }

    /// Simulates a power failure: each content file that was not fsynced is lost, truncated or
    /// kept.
    pub(super) fn cut_power(&self, rng: &mut Rng) {
        let mut files = self.files();
        for name in mem::take(&mut files.unsynced) {
            let Some(mut content) = files.contents.remove(&name) else { continue };
            match rng.below(3) {
                0 => continue,
                1 => content.truncate(content.len() / 2),
                _ => {}
            }
            files.contents.insert(name, content);
        }
    }

    /// Corrupts the content file with this hash.
    pub(crate) fn corruption(&self, hash: &str) {
        self.files().contents.insert(hash.into(), Bytes::from_static(b"damaged"));
    }

    fn read(&self, name: &OsStr) -> io::Result<Bytes> {
        Ok(self.files().contents.get(name).cloned().ok_or(ErrorKind::NotFound)?)
    }

    fn files(&self) -> MutexGuard<'_, Files> {
        self.0.lock().expect("invariant: a panic ends the run")
    }
}

impl ReadFolder for Folder {
    fn path(&self) -> &Path {
        Path::new("saved")
    }

    fn manifest(&self) -> io::Result<String> {
        Ok(self.files().manifest.clone().ok_or(ErrorKind::NotFound)?)
    }

    fn is_unfinished(&self) -> bool {
        self.files().is_unfinished
    }

    fn open(&self, name: &OsStr) -> io::Result<Box<dyn Read + Send + Sync>> {
        Ok(Box::new(Cursor::new(self.read(name)?)))
    }

    fn content(&self, hash: &str) -> Result<Content, Error> {
        let failed = |error| Error::Local { what: hash.to_owned(), error };
        self.read(hash.as_ref()).map(Content::from_bytes).map_err(failed)
    }
}

impl WriteFolder for Folder {
    // No other process writes to this directory, so it needs no lock. A *draft* is a temporary
    // file, which `keep` turns into a content file.
    type Lock = ();
    type Draft = Vec<u8>;

    fn begin(&self) -> Result<(), Error> {
        self.files().is_unfinished = true;
        Ok(())
    }

    fn names(&self) -> io::Result<Names> {
        Ok(Box::new(self.contents().into_keys().map(Ok)))
    }

    fn has(&self, hash: &str) -> bool {
        self.read(hash.as_ref()).is_ok()
    }

    fn create(&self) -> io::Result<Vec<u8>> {
        Ok(Vec::new())
    }

    fn keep(&self, draft: Vec<u8>, hash: &str) -> io::Result<()> {
        let mut files = self.files();
        files.contents.insert(hash.into(), draft.into());
        files.unsynced.insert(hash.into());
        Ok(())
    }

    fn remove(&self, name: &OsStr) -> io::Result<()> {
        Ok(self.files().contents.remove(name).map(drop).ok_or(ErrorKind::NotFound)?)
    }

    async fn sync(&self) -> io::Result<()> {
        self.files().unsynced.clear();
        Ok(())
    }

    fn finish(
        &self,
        (): (),
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut manifest = Vec::new();
        let mut files = self.files();
        write(&mut manifest)?;
        files.manifest = Some(String::from_utf8(manifest).map_err(io::Error::other)?);
        files.is_unfinished = false;
        Ok(())
    }
}
