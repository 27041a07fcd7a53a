//! This part of the simulation's history checker starts the history of a salvaged cluster. It
//! checks that the salvaged data matches the old cluster's history, except for the losses that the
//! salvage has reported.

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

/// A copy of the chunks of a snapshot, which outlasts the disk. A lost chunk has no bytes.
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
        for name in corruption.files.clone() {
            self.claim(Claim::AtMostOne(Box::new(move |it| it.deletes(name.as_str()).is_some())));
        }

        let kept = self.latest();
        let version = |name: &FileName| Some((name.to_string(), kept.file(name.as_str())?.index));
        self.0.borrow_mut().corrupted = corruption.files.iter().filter_map(version).collect();
        old.explains(&kept, salvage, corruption)
    }

    /// Whether a salvage has found this version of a file corrupted. Its content is unknown then.
    pub(crate) fn is_corrupted(&self, name: &str, file: &File) -> bool {
        self.0.borrow().corrupted.get(name) == Some(&file.index)
    }

    /// Checks that the salvaged state `kept` differs from this history only as `corruption`
    /// reports.
    fn explains(&self, kept: &State, salvage: &Salvage, corruption: &Corruption) -> Check {
        // The salvaged entries after the snapshot may never have been committed, and have other
        // effects if files are missing. In those cases, compare with the state at the snapshot, and
        // only the files that those entries have not changed.
        let last = self.0.borrow().log.get(&salvage.last.index.0).map(|entry| entry.term);
        let is_exact = last == Some(salvage.last.term)
            && corruption.missing_files + corruption.lost_entries == 0;
        let index = if is_exact { salvage.last.index.0 } else { salvage.snapshot.index.0 };
        let expected = self.state_at(index);

        // A salvage applies entries with the shipped limit, and so may give more files a hash.
        let unhashed = |file: &File| File { hash: None, ..file.clone() };
        for name in expected.files.keys().chain(kept.files.keys()) {
            let was = expected.file(name);
            let is = kept.file(name);
            let is_comparable =
                is_exact || is.is_some_and(|it| it.index <= index && it.lock.is_none());
            let is_named = corruption
                .files
                .iter()
                .chain(&corruption.uncertain_files)
                .any(|it| it.as_str() == name);
            // An uncertain refusal excuses any file that is absent, or was changed after the
            // snapshot.
            let may_be_refused = !corruption.uncertain_refusals.is_empty()
                && was.is_none_or(|it| it.index > salvage.snapshot.index.0);
            let is_reported = is_named || may_be_refused;
            ensure!(
                was.map(unhashed) == is.map(unhashed) || is_reported || !is_comparable,
                PROPERTY,
                "`{name}` was {was:?} at index {index}, and is {is:?} after the salvage"
            );
        }

        // Unless the salvage reports uncertainty, its count of missing files must be right, and the
        // uploads and bucket settings must match.
        let is_certain = corruption.uncertain_writes + corruption.lost_entries == 0;
        let missing = expected.files.keys().filter(|name| kept.file(name).is_none()).count() as u64;
        ensure!(
            missing == corruption.missing_files || index < salvage.last.index.0 || !is_certain,
            PROPERTY,
            "{missing} files are missing, but {} were reported",
            corruption.missing_files
        );
        ensure!(
            expected.uploads == kept.uploads
                || corruption.missing_uploads + corruption.missing_parts > 0
                || !(is_exact && is_certain),
            PROPERTY,
            "the uploads after the salvage are not those at index {index}"
        );
        ensure!(
            expected.buckets == kept.buckets || !(is_exact && is_certain),
            PROPERTY,
            "the settings of buckets after the salvage are not those at index {index}"
        );
        Ok(())
    }
}

/// Loads the snapshot in `storage` into a reference store.
fn restore(storage: &dyn Storage) -> Result<Reference, RestoreError> {
    let mut store = empty_store();
    let Some(snapshot) = storage.snapshot().filter(|it| !it.chunks.is_empty()) else {
        return Ok(Reference::new(store, 0));
    };
    let mut walk = ChunkWalk::new(snapshot.chunks.clone());
    let mut chunks = Vec::new();
    while let Some(id) = walk.next_leaf(storage) {
        chunks.push((ContentHash(id.0), storage.chunk(&id)));
    }
    store.set_chunk_store(Box::new(Chunks(chunks.iter().cloned().collect())));
    let mut restore = store.restore();
    for (id, bytes) in chunks {
        if !restore.skip(id)? {
            restore.feed(id, &bytes.unwrap_or_default())?;
        }
    }
    let index = snapshot.meta.last_included.index.0;
    Ok(Reference::new(restore.finish(index)?, index))
}

/// The states before this index have corrupted files, whose contents the history does not know.
#[derive(Default)]
pub(crate) struct CorruptedBefore(pub(crate) Cell<u64>);
