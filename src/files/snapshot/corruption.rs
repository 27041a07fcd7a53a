//! Reports which files and uploads are missing or corrupted in a store that was restored from a
//! snapshot with lost chunks, so that an operator learns what a salvage costs. A salvage creates a
//! new cluster from one server's data directory: it restores the snapshot, and replays the log
//! entries that follow it.

use std::collections::BTreeSet;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use crate::content::Content;
use crate::protocol::metadata::ContentHash;
use crate::protocol::multipart::Multipart;
use crate::protocol::name::FileName;
use crate::store::FileStore;

/// What is missing or corrupted in a store that was restored without some chunks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Corruption {
    /// How many files are missing, because their records are lost.
    pub missing_files: u64,
    /// The names of the missing files, as far as they are known.
    pub missing_names: Vec<FileName>,
    /// How many multipart uploads are missing.
    pub missing_uploads: u64,
    /// How many parts of uploads are missing.
    pub missing_parts: u64,
    /// How many staged uploads are missing or corrupted. A staged upload holds the content for a
    /// write that has not been made yet.
    pub staged: u64,
    /// The sessions that own the corrupted staged uploads.
    pub sessions: BTreeSet<u64>,
    /// The files that have lost some of their content.
    pub files: Vec<FileName>,
    /// The multipart uploads that have lost content, each with the numbers of its corrupted parts.
    pub uploads: Vec<(Multipart, Vec<u32>)>,
    /// How many log entries after the snapshot are lost. It is unknown which writes they held.
    pub lost_entries: u64,
    /// Whether idempotency keys may have been lost. If so, a retried write may be applied twice.
    pub may_lack_keys: bool,
    /// How many log entries after the snapshot may have had a different effect on replay than they
    /// had originally. The first such entry may depend on lost data, and the later ones on the
    /// first.
    pub uncertain_writes: u64,
    /// The files that the entries in `uncertain_writes` have changed.
    pub uncertain_files: BTreeSet<FileName>,
    /// A description of each entry in `uncertain_writes` that was refused on replay.
    pub uncertain_refusals: Vec<String>,
}

/// What is missing from a store that was restored only for reading its files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// The number of missing files; `None` if the snapshot's last block, which says how many files
    /// there should be, is lost too.
    pub files: Option<u64>,
    /// The names of those missing files whose names are known.
    pub names: Vec<FileName>,
    /// Whether some bucket settings, access keys, tokens or limits may be missing.
    pub has_lost_settings: bool,
    /// Whether the records of some locks may be missing. Those locks then look like ordinary files.
    pub has_lost_locks: bool,
}

impl Corruption {
    /// Records every file, multipart upload and staged upload of `store` whose content includes a
    /// lost chunk.
    pub fn add_contents(&mut self, store: &FileStore, is_lost: impl Fn(ContentHash) -> bool) {
        // A content consists of pieces, which are chunks of their own, and a *tail*: the remaining
        // bytes, which are stored inside a block of the snapshot. The content is corrupted if a
        // piece is lost and has no copy in memory, or if its tail is in a lost block and cannot be
        // read. A tail can be intact although other bytes of its block are corrupted.
        let is_corrupted = |content: &Content| {
            let mut pieces = content.pieces_from(0);
            let has_lost_piece =
                pieces.any(|piece| piece.bytes().is_none() && is_lost(piece.hash()));
            let is_in_lost_block = content.block().is_some_and(|block| is_lost(block.id));
            has_lost_piece || (is_in_lost_block && content.tail(&store.files.cache).is_err())
        };

        for (_, file) in store.files.catalogue.after(None) {
            if is_corrupted(file.content()) {
                self.files.push(file.name.clone());
            }
        }

        for (id, upload) in store.files.multiparts.iter() {
            let parts = upload.parts.iter().filter(|(_, part)| is_corrupted(&part.content));
            let numbers: Vec<_> = parts.map(|(number, _)| *number).collect();
            if !numbers.is_empty() {
                self.uploads.push((Multipart::new(upload.name.as_str(), id), numbers));
            }
        }
        if is_on(Bug::SalvageHidesUpload) {
            self.uploads.clear();
        }

        for (session, content) in store.files.uploads.contents() {
            if is_corrupted(content) {
                self.staged += 1;
                self.sessions.insert(session);
            }
        }
    }
}
