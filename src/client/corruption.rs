//! Detects corrupted files by asking a server to read them from its disk. A listing cannot show
//! this, because its hashes only describe what was written.

use easy_ext::ext;

use crate::api::VERIFIED_BYTES;
use crate::call::Client;
use crate::call::request::{Request, with_query};
use crate::error::Error;
use crate::files::target;
use crate::{FileDetails, FileInfo};

/// Methods of [`Client`] for jangada's own crates. They are not part of the public API.
#[ext(ClientCorruptionExt)]
pub impl Client {
    /// Returns whether a file from a listing is corrupted beyond repair. Unless the listing already
    /// says so, a server is asked to read the file from its disk. A server of release 0.1.2 or
    /// earlier cannot check that, and the file then counts as intact.
    ///
    /// # Errors
    /// If no server responds.
    async fn is_corrupted(&self, listed: &FileDetails) -> Result<bool, Error> {
        Ok(listed.corrupted || self.finds_corruption(&listed.file).await?)
    }
}

impl Client {
    /// Asks a server to read a whole file from its disk, and returns whether it found corruption.
    pub(crate) async fn finds_corruption(&self, file: &FileInfo) -> Result<bool, Error> {
        // One request verifies only `VERIFIED_BYTES`, so a large file takes several.
        for offset in (0..file.size).step_by(VERIFIED_BYTES as usize) {
            match self.verify_from(&file.name, offset).await {
                Ok(()) => {}
                Err(error) if error.is_corrupted_file() => return Ok(true),
                // The server is too old to verify files, or the file no longer exists.
                Err(error) if matches!(error.code(), "needs_upgrade" | "no_such_file") => break,
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Asks a server to read [`VERIFIED_BYTES`] of a file from its disk, starting at `offset`.
    /// Fails with the code `damaged` if those bytes are corrupted.
    pub(crate) async fn verify_from(&self, name: &str, offset: u64) -> Result<(), Error> {
        let path = with_query(&target(name, "/stat")?, &[("verify", Some(offset.to_string()))]);
        self.call_recent_route(Request::get(&path)).await.map(drop)
    }
}

impl Error {
    /// Returns whether the error says that a server cannot read a file from its own disk.
    pub(crate) fn is_corrupted_file(&self) -> bool {
        matches!(self, Self::Refused(refusal) if refusal.code == "damaged")
    }
}
