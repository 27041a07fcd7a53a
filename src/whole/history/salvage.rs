//! This part of the simulation's history checker starts the history of a salvaged cluster. It
//! checks that the salvaged data matches the old cluster's history, except for the losses that the
//! salvage has reported.
//!
//! A *salvage* creates a new cluster from the snapshot and the log of one server. It reports in two
//! parts: `Salvage` says where that snapshot and that log end, and `Corruption` says which data is
//! missing or corrupted.
//!
//! A *history* holds the state of the file store after each log entry. Each change in it needs a
//! `Claim`, which normally comes from the client's call that has caused the change.

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;
use jangada_files::internal::Corruption;
use jangada_files::{ChunkStore, ContentHash, FileName, RestoreError};
use jangada_raft::Index;
use jangada_storage::internal::ChunkWalk;
use jangada_storage::{Salvage, Storage};

use super::claims::Claim;
use super::reference::{Reference, empty_store};
use super::{File, History, State, Timeline};
use crate::violation::{Check, Violation, ensure};

const PROPERTY: &str = "salvage_reports_its_losses";

/// An in-memory copy of a snapshot's chunks, so that the reference store does not depend on the
/// disk. A lost chunk is `None`.
struct Chunks(BTreeMap<ContentHash, Option<Bytes>>);

impl ChunkStore for Chunks {
    fn chunk(&self, id: &ContentHash) -> Option<Bytes> {
        self.0.get(id)?.clone()
    }

    fn has_chunk(&self, id: &ContentHash) -> bool {
        self.0.contains_key(id)
    }
}

impl History {
    /// Restarts this history from the snapshot and the log that a salvage has written to `storage`,
    /// and checks the result against the `old` history. The operator may then delete the corrupted
    /// files without recording a call.
    pub(crate) fn inherit(
        &self,
        old: &Self,
        storage: &dyn Storage,
        salvage: &Salvage,
        corruption: &Corruption,
    ) -> Check {
        let unusable = |error| Violation::new(PROPERTY, format!("its snapshot is bad: {error}"));
        let mut timeline = Timeline::new(restore(storage).map_err(unusable)?);
        for entry in storage.read(Index(timeline.committed()), Index(u64::MAX), u64::MAX).iter() {
            timeline.append(entry);
        }

        // No call of the new cluster has to account for the inherited entries.
        let inherited = timeline.committed();
        self.0.replace(timeline);
        self.claim(Claim::Any(Box::new(move |it| it.after.index <= inherited)));
        // Allow one deletion of each corrupted file.
        for name in corruption.files.clone() {
            self.claim(Claim::AtMostOne(Box::new(move |it| it.deletes(name.as_str()).is_some())));
        }

        // Remember which version of each file is corrupted, by the index of its last change.
        let kept = self.latest();
        let version = |name: &FileName| Some((name.to_string(), kept.file(name.as_str())?.index));
        self.0.borrow_mut().corrupted = corruption.files.iter().filter_map(version).collect();
        old.explains(&kept, salvage, corruption)
    }

    /// Returns whether a salvage has found this version of a file corrupted. Its content is unknown
    /// then.
    pub(crate) fn is_corrupted(&self, name: &str, file: &File) -> bool {
        self.0.borrow().corrupted.get(name) == Some(&file.index)
    }

    /// Checks that the salvaged state `kept` differs from this history only as `corruption`
    /// reports.
    fn explains(&self, kept: &State, salvage: &Salvage, corruption: &Corruption) -> Check {
        // Choose the old state to compare with. There are two cases:
        //
        // - The old cluster has committed the whole salvaged log, and no file or entry is lost
        //   (`is_exact`). Then `kept` must equal the old state at the last salvaged entry.
        // - Otherwise, the entries after the snapshot may have had other effects than in the old
        //   cluster. Then use the old state at the snapshot, and compare only the files that those
        //   entries have not changed.
        let committed_term = self.0.borrow().log.get(&salvage.last.index.0).map(|entry| entry.term);
        let is_last_committed = committed_term == Some(salvage.last.term);
        let is_exact = is_last_committed && corruption.missing_files + corruption.lost_entries == 0;
        let index = if is_exact { salvage.last.index.0 } else { salvage.snapshot.index.0 };
        let expected = self.state_at(index);

        // Compare the files without their hashes. A store leaves a multipart file without a hash if
        // it would have to hash too many bytes again. That limit is very low on the simulated
        // servers, whereas a salvage uses the production limit, and so may give more files a hash.
        let unhashed = |file: &File| File { hash: None, ..file.clone() };
        for name in expected.files.keys().chain(kept.files.keys()) {
            let before = expected.file(name);
            let after = kept.file(name);
            let is_comparable =
                is_exact || after.is_some_and(|it| it.index <= index && it.lock.is_none());
            let is_reported = reports_difference(name, before, salvage, corruption);
            ensure!(
                before.map(unhashed) == after.map(unhashed) || is_reported || !is_comparable,
                PROPERTY,
                "`{name}` was {before:?} at index {index}, and is {after:?} after the salvage"
            );
        }

        // The remaining checks require that no entry is lost, and that each entry has had its
        // original effect (`is_certain`). The reported number of missing files can be verified only
        // if `expected` is the state at the last salvaged entry.
        let is_certain = corruption.uncertain_writes + corruption.lost_entries == 0;
        let missing = expected.files.keys().filter(|name| kept.file(name).is_none()).count() as u64;
        let can_count_missing = is_certain && index >= salvage.last.index.0;
        ensure!(
            missing == corruption.missing_files || !can_count_missing,
            PROPERTY,
            "{missing} files are missing, but {} were reported",
            corruption.missing_files
        );

        // The multipart uploads and the bucket settings must be as in the old cluster.
        let must_match = is_exact && is_certain;
        let reports_lost_uploads = corruption.missing_uploads + corruption.missing_parts > 0;
        ensure!(
            expected.uploads == kept.uploads || reports_lost_uploads || !must_match,
            PROPERTY,
            "the uploads after the salvage are not those at index {index}"
        );
        ensure!(
            expected.buckets == kept.buckets || !must_match,
            PROPERTY,
            "the settings of buckets after the salvage are not those at index {index}"
        );
        Ok(())
    }
}

/// Returns whether the salvage's report accounts for a difference in the file `name`. `before` is
/// that file in the old cluster.
fn reports_difference(
    name: &str,
    before: Option<&File>,
    salvage: &Salvage,
    corruption: &Corruption,
) -> bool {
    let is_named =
        corruption.files.iter().chain(&corruption.uncertain_files).any(|it| it.as_str() == name);
    // A salvage replays the entries after the snapshot. An entry that originally succeeded may be
    // refused now, because it depends on lost data. Any file that the old cluster has changed or
    // deleted after the snapshot may then differ. So if the report lists such refusals, accept a
    // difference in a file that is absent from the old state, or is newer than the snapshot.
    let may_be_refused = !corruption.uncertain_refusals.is_empty()
        && before.is_none_or(|it| it.index > salvage.snapshot.index.0);
    is_named || may_be_refused
}

/// Loads the snapshot in `storage` into a reference store.
fn restore(storage: &dyn Storage) -> Result<Reference, RestoreError> {
    let mut store = empty_store();
    let Some(snapshot) = storage.snapshot().filter(|it| !it.chunks.is_empty()) else {
        return Ok(Reference::new(store, 0));
    };

    // Copy the snapshot's chunks, in order.
    let mut walk = ChunkWalk::new(snapshot.chunks.clone());
    let mut chunks = Vec::new();
    while let Some(id) = walk.next_leaf(storage) {
        chunks.push((ContentHash(id.0), storage.chunk(&id)));
    }
    store.set_chunk_store(Box::new(Chunks(chunks.iter().cloned().collect())));

    // `skip` accepts a chunk of file content without its bytes, because the store reads such a
    // chunk from the copy on demand. Any other chunk has to be fed to the restore.
    let mut restore = store.restore();
    for (id, bytes) in chunks {
        let is_skipped = restore.skip(id)?;
        if !is_skipped {
            restore.feed(id, &bytes.unwrap_or_default())?;
        }
    }
    let index = snapshot.meta.last_included.index.0;
    Ok(Reference::new(restore.finish(index)?, index))
}

/// The log index by which the operator had removed the corrupted files after a salvage. The history
/// does not know the contents of those files, so simulated clients do not read earlier states.
#[derive(Default)]
pub(crate) struct CorruptedBefore(pub(crate) Cell<u64>);
