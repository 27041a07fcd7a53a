//! Backups: a consistent copy of all files, in a local directory or a tar file.
//!
//! A backup has a `manifest.json`, which lists the files and the hashes of their contents, and a
//! directory `contents`, which has each distinct *content* (the data of a file) under its hash. The
//! names of the saved files appear only in the manifest, so the local file system need not support
//! them. `b3sum` can check a content. The manifest is written last, so a backup without a manifest
//! is unfinished.
//!
//! [`gather`] reads the files from a cluster that stays in use, into a [`folder`] or a
//! [`tar`](self::tar) file. [`source`] checks what was saved, [`plan`] works out what a restore
//! would change, and [`restore`] stores the files in a cluster again.
//!
//! The backup of a custom state machine is one [file](machine_file), which a node [writes and
//! reads](machine).

mod buckets;
mod capacity;
pub(crate) mod corrupted;
mod credentials;
mod directory;
pub(crate) mod folder;
mod gather;
pub(crate) mod later_state;
mod left_out;
mod machine;
pub(crate) mod machine_file;
mod manifest;
mod mirror;
mod one_piece;
pub(crate) mod plan;
pub(crate) mod remote;
mod restore;
pub(crate) mod source;
pub(crate) mod tar;

pub use credentials::RestoredCredentials;
pub use directory::{Names, ReadFolder, WriteFolder};
pub use left_out::LeftOut;
pub use machine_file::{FrameReader, FrameWriter, MachineBackup, MachineSource};
use manifest::Manifest;
pub use manifest::{Backup, BackupEntry, FailedFile};
pub use restore::{Loss, RestoreReport, RestoreSummary};
pub use source::{BackupSource, Verification};
pub use tar::Archive;

use super::download::Download;
use super::error::Error;

/// The destination for the data of the saved files: a directory or a tar file.
trait Target: Sync {
    /// Returns whether the content with this hash is already saved.
    fn has(&self, hash: &str) -> bool;

    /// Reads a download to its end, and keeps it under its hash.
    fn keep(&self, download: &mut Download<'_>) -> impl Future<Output = Result<(), Error>> + Send;
}

const MANIFEST: &str = "manifest.json";
/// The size limit of a manifest. Ten million files take about 4 GiB.
const MAX_MANIFEST_BYTES: u64 = 16 << 30;
/// The subdirectory of a backup that holds the data of the saved files.
const CONTENTS: &str = "contents";
/// How many failed passes over the files make a backup give up. A pass fails if a file changes, and
/// the servers discard its old version before the backup has read it.
const PASSES: u32 = 20;
