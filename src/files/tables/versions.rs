//! Rebuilds earlier versions of files, for queries about the past. It starts from the current file,
//! and undoes the changes in the history one by one.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::attributes::PackedAttributes;
use super::catalogue::{Catalogue, MAX_CANDIDATES, resolve};
use super::file::File;
use super::history::{Before, ChangeRecord, History};
use crate::content::Content;
use crate::protocol::change::ChangeKind;
use crate::protocol::metadata::VersionInfo;
use crate::protocol::name::{FileName, truncated_name};
use crate::protocol::refusal::Refusal;

/// A version of a file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Version<'a> {
    pub(crate) name: &'a FileName,
    /// The latest content of the file. A file only ever grows, so the first `size` bytes are the
    /// content of this version.
    pub(crate) content: &'a Content,
    pub(crate) attributes: &'a PackedAttributes,
    pub(crate) size: u64,
    revision: u64,
    /// The log index of the change that created this version.
    index: u64,
}

/// What is known about a uuid at one time.
#[derive(Clone, Copy, Debug)]
enum State<'a> {
    /// No file had the uuid.
    Absent,
    /// This version of a file had the uuid.
    Known(Version<'a>),
    /// A file had the uuid, but the history has forgotten its state. The entry at the log index
    /// `deleted` removed the file or replaced its attributes.
    Forgotten { deleted: u64 },
}

/// The current files, and the changes that led to them.
#[derive(Clone, Copy)]
pub(crate) struct Versions<'a> {
    pub(crate) catalogue: &'a Catalogue,
    pub(crate) history: &'a History,
}

impl<'a> Version<'a> {
    fn of(file: &'a File) -> Self {
        Self {
            name: &file.name,
            content: file.content(),
            attributes: &file.attributes,
            size: file.size(),
            revision: file.revision(),
            index: file.index(),
        }
    }

    pub(crate) fn info(&self, uuid: Uuid) -> VersionInfo {
        let Self { name, size, revision, index, .. } = *self;
        VersionInfo { uuid, name: name.clone(), size, revision, index }
    }

    /// Returns the previous revision, given its log index and its attributes. The caller corrects
    /// the size after an append, and the name after a rename.
    fn before(self, index: u64, attributes: &'a PackedAttributes) -> Self {
        Self { revision: self.revision - 1, index, attributes, ..self }
    }
}

impl<'a> State<'a> {
    fn now(catalogue: &'a Catalogue, uuid: Uuid) -> Self {
        catalogue.get(uuid).map_or(Self::Absent, |file| Self::Known(Version::of(file)))
    }

    /// Returns the state of `uuid` before a change, given that `self` is its state after the
    /// change.
    fn undo(self, uuid: Uuid, record: &'a ChangeRecord) -> Self {
        let ChangeRecord { change, before, .. } = record;

        // Returns the state before a change that removed a file or replaced its attributes. That
        // state is `Forgotten` if the history has dropped the old data to stay within its limits.
        let removed = || match before {
            Before::Removed(file) => Self::Known(Version::of(file)),
            _ => Self::Forgotten { deleted: change.index },
        };
        match (&change.kind, before, self) {
            // The change created the file.
            (ChangeKind::Created { .. }, ..) if change.uuid == uuid => Self::Absent,
            // The file was replaced by a new file with the same name, or deleted.
            (ChangeKind::Created { replaced, .. }, ..) if *replaced == Some(uuid) => removed(),
            (ChangeKind::Deleted { .. }, ..) if change.uuid == uuid => removed(),
            // The attributes were replaced, and the history has dropped the old attributes.
            (ChangeKind::AttributesSet, Before::Nothing, Self::Known(_)) if change.uuid == uuid => {
                removed()
            }
            // The file was changed in place.
            (kind, Before::Changed(index, attributes), Self::Known(version))
                if change.uuid == uuid =>
            {
                let version = version.before(*index, attributes);
                Self::Known(match kind {
                    ChangeKind::Appended { added, .. } => {
                        Version { size: version.size - added, ..version }
                    }
                    ChangeKind::Renamed { from } => Version { name: from, ..version },
                    _ => version,
                })
            }
            // The change concerns another file, or the later state is unknown already.
            _ => self,
        }
    }
}

impl<'a> Versions<'a> {
    /// Resolves `reference` (a name, a uuid or a uuid prefix) as of the log index `index`, and
    /// returns that version of the file. `applied` is the last log index that the store has
    /// applied.
    ///
    /// # Errors
    /// If there is no such file, or several, or if the version has been forgotten.
    pub(crate) fn at(
        self,
        reference: &str,
        index: u64,
        applied: u64,
    ) -> Result<(Uuid, Version<'a>), Refusal> {
        if index > applied {
            return Err(Refusal::NotYet { index, applied });
        }
        let first = self.history.first();
        if index < first {
            return Err(Refusal::HistoryGone { first });
        }
        let uuid = self.resolve(reference, index)?;
        match self.state(uuid, index) {
            State::Known(version) => Ok((uuid, version)),
            State::Forgotten { deleted } => Err(Refusal::HistoryGone { first: deleted }),
            State::Absent => Err(Refusal::NoSuchFile { file: truncated_name(reference) }),
        }
    }

    /// Returns the file `uuid` at this revision. If the uuid was reused after a deletion, and both
    /// files had this revision, returns the later file.
    ///
    /// # Errors
    /// If the file was removed or has changed, and the history does not reach back that far.
    pub(crate) fn at_revision(self, uuid: Uuid, revision: u64) -> Result<Version<'a>, Refusal> {
        let mut state = State::now(self.catalogue, uuid);
        let mut changes = self.history.records().iter().rev();
        loop {
            if let State::Known(version) = state
                && version.revision == revision
            {
                return Ok(version);
            }
            let Some(record) = changes.next() else { break };
            state = state.undo(uuid, record);
        }

        // The history does not have the revision. Report what has become of the file.
        let file = self.catalogue.get(uuid).ok_or(Refusal::Gone { uuid })?;
        let name = file.name.to_string();
        let found = file.revision();
        Err(Refusal::RevisionChanged { file: name, expected: revision, found })
    }

    /// Returns the changes after `index`, latest first.
    fn since(self, index: u64) -> impl Iterator<Item = &'a ChangeRecord> {
        let changes = self.history.records().iter().rev();
        changes.take_while(move |record| record.change.index > index)
    }

    /// Returns the state of `uuid` at the log index `index`, by undoing all later changes.
    fn state(self, uuid: Uuid, index: u64) -> State<'a> {
        let now = State::now(self.catalogue, uuid);
        self.since(index).fold(now, |state, record| state.undo(uuid, record))
    }

    /// Finds the file that `reference` meant at this index, by the rules of [`Catalogue::resolve`].
    fn resolve(self, reference: &str, index: u64) -> Result<Uuid, Refusal> {
        let range = |lowest, highest| self.uuids(lowest, highest, index);
        let describe = |uuid| Some((uuid, self.name_at(uuid, index)?.clone()));
        resolve(reference, |name| self.named(name, index), range, describe)
    }

    /// Returns the name that the file with this uuid had at this index.
    pub(crate) fn name_at(self, uuid: Uuid, index: u64) -> Option<&'a FileName> {
        match self.state(uuid, index) {
            State::Known(version) => Some(version.name),
            _ => None,
        }
    }

    /// Returns the uuid of the file that had this name at this index.
    pub(crate) fn named(self, name: &str, index: u64) -> Option<Uuid> {
        let current_owner = self.catalogue.named(name).map(|(uuid, _)| uuid);

        // Undo the changes, latest first. Each step returns the file that had the name before the
        // change.
        self.since(index).fold(current_owner, |owner, ChangeRecord { change, .. }| {
            let has_name = || change.name.as_str() == name;
            match &change.kind {
                ChangeKind::Created { replaced, .. } if has_name() => *replaced,
                ChangeKind::Deleted { .. } if has_name() => Some(change.uuid),
                // A file was renamed to this name, so the name was free before.
                ChangeKind::Renamed { .. } if has_name() => None,
                ChangeKind::Renamed { from } if from.as_str() == name => Some(change.uuid),
                _ => owner,
            }
        })
    }

    /// Returns the uuids in this range that files had at this index, in order. The result may be
    /// incomplete, but has enough uuids to report an ambiguous reference.
    fn uuids(self, lowest: Uuid, highest: Uuid, index: u64) -> impl Iterator<Item = Uuid> {
        // For each file that was created or removed after `index`, find out whether it existed at
        // `index`. The loop goes back in time, so the earliest change of a uuid decides.
        let mut existed = BTreeMap::new();
        for ChangeRecord { change, .. } in self.since(index) {
            match change.kind {
                ChangeKind::Created { replaced, .. } => {
                    existed.insert(change.uuid, false);
                    if let Some(replaced) = replaced {
                        existed.insert(replaced, true);
                    }
                }
                ChangeKind::Deleted { .. } => {
                    existed.insert(change.uuid, true);
                }
                _ => {}
            }
        }

        // Combine the current files that existed all along with the files that were removed since.
        let live = self.catalogue.files().range(lowest, highest).map(|(uuid, _)| uuid);
        let unchanged: Vec<_> =
            live.filter(|uuid| !existed.contains_key(uuid)).take(MAX_CANDIDATES + 1).collect();
        let in_range = move |uuid: &Uuid| (lowest..=highest).contains(uuid);
        let removed = existed.into_iter().filter(|&(_, did_exist)| did_exist).map(|(uuid, _)| uuid);
        let mut all: Vec<_> = unchanged.into_iter().chain(removed.filter(in_range)).collect();
        all.sort_unstable();
        all.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{Harness, cases, command, content, name, uuid};
    use crate::{Answer, HistoryLimits, Query};

    fn stat_at(harness: &Harness, file: &str, index: u64) -> Result<VersionInfo, Refusal> {
        match harness.query(&Query::StatAt { file: file.to_owned(), index })? {
            Answer::Version(info) => Ok(info),
            other => panic!("{other:?}"),
        }
    }

    fn cat_at(harness: &Harness, file: &str, index: u64) -> Result<Bytes, Refusal> {
        let file = file.to_owned();
        content(harness.query(&Query::ReadAt { file, index, offset: 0, limit: u64::MAX }))
    }

    fn read(harness: &Harness, number: u128, revision: u64, offset: u64) -> Result<Bytes, Refusal> {
        let uuid = uuid(number);
        let limit = 2;
        content(harness.query(&Query::ReadRevision { uuid, revision, offset, limit }))
    }

    #[test]
    fn resolves_names_as_of_an_index() {
        let mut harness = Harness::new();
        harness.create(1 << 100, "a", b"one").unwrap();
        harness.append("a", b"!").unwrap();
        harness.rename("a", "b").unwrap();
        harness.create(2 << 100, "a", b"two").unwrap();
        harness.delete("b").unwrap();
        let found: Vec<_> = (1..=6)
            .map(|index| [cat_at(&harness, "a", index).ok(), cat_at(&harness, "b", index).ok()])
            .map(|pair| pair.map(|bytes| String::from_utf8(bytes.unwrap_or_default().into())))
            .map(|[a, b]| format!("{}/{}", a.unwrap(), b.unwrap()))
            .collect();
        assert_eq!(found, ["/", "one/", "one!/", "/one!", "two/one!", "two/"]);
        let name = FileName::new("a").unwrap();
        let uuid = uuid(1 << 100);
        let size = 4;
        let revision = 2;
        let info = VersionInfo { uuid, name, size, revision, index: 3 };
        assert_eq!(stat_at(&harness, "a", 3), Ok(info.clone()));
        assert_eq!(stat_at(&harness, "/a", 3), Ok(info));
        // By uuid, and by a prefix of it, although the file has been removed.
        let whole = uuid.to_string();
        for reference in [whole.as_str(), &whole[..8]] {
            assert_eq!(stat_at(&harness, reference, 5).unwrap().revision, 3);
            assert!(stat_at(&harness, &format!("/{reference}"), 5).is_err(), "that is a name");
            assert!(stat_at(&harness, reference, 6).is_err());
            assert!(stat_at(&harness, reference, 1).is_err());
        }
    }

    #[test]
    fn resolves_uuid_prefixes_as_of_an_index() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"").unwrap();
        harness.create(2, "b", b"").unwrap();
        harness.delete("a").unwrap();
        harness.create(3, "c", b"").unwrap();
        assert_eq!(stat_at(&harness, "0000", 2).unwrap().uuid, uuid(1));
        match stat_at(&harness, "0000", 3) {
            Err(Refusal::Ambiguous { candidates, more: false, .. }) => {
                let uuids: Vec<_> = candidates.iter().map(|(uuid, _)| *uuid).collect();
                assert_eq!(uuids, [uuid(1), uuid(2)]);
            }
            other => panic!("{other:?}"),
        }
        assert_eq!(stat_at(&harness, "0000", 4).unwrap().uuid, uuid(2));
    }

    #[test]
    fn rejects_index_outside_history() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"1").unwrap();
        harness.append("a", b"2").unwrap();
        assert_eq!(cat_at(&harness, "a", 4), Err(Refusal::NotYet { index: 4, applied: 3 }));
        harness.store.advance_applied(4);
        assert_eq!(cat_at(&harness, "a", 4).unwrap(), "12");
        harness.store = harness.store.with_history(HistoryLimits::default());
        assert_eq!(cat_at(&harness, "a", 3), Err(Refusal::HistoryGone { first: 4 }));
        assert_eq!(cat_at(&harness, "a", 4).unwrap(), "12");
    }

    #[test]
    fn history_begins_at_the_restored_snapshot() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"1").unwrap();
        harness.append("a", b"2").unwrap();
        harness.restart_from_snapshot();
        harness.append("a", b"3").unwrap();
        assert_eq!(cat_at(&harness, "a", 2), Err(Refusal::HistoryGone { first: 3 }));
        assert_eq!(cat_at(&harness, "a", 3).unwrap(), "12");
        assert_eq!(cat_at(&harness, "a", 4).unwrap(), "123");
    }

    #[test]
    fn read_revision_ignores_later_changes() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"123").unwrap();
        assert_eq!(read(&harness, 1, 1, 0).unwrap(), "12");
        harness.append("a", b"456").unwrap();
        assert_eq!(read(&harness, 1, 1, 2).unwrap(), "3");
        assert_eq!(read(&harness, 1, 2, 2).unwrap(), "34");
        harness.delete("a").unwrap();
        assert_eq!(read(&harness, 1, 1, 2).unwrap(), "3");
        assert_eq!(read(&harness, 1, 3, 2), Err(Refusal::Gone { uuid: uuid(1) }));
        harness.store.prune_removed(4);
        assert_eq!(read(&harness, 1, 1, 2), Err(Refusal::Gone { uuid: uuid(1) }));
    }

    #[test]
    fn rejects_revision_outside_history() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"123").unwrap();
        harness.append("a", b"456").unwrap();
        let changed =
            |expected| Err(Refusal::RevisionChanged { file: "a".into(), expected, found: 2 });
        assert_eq!(read(&harness, 1, 3, 0), changed(3));
        harness.store = harness.store.with_history(HistoryLimits::default());
        assert_eq!(read(&harness, 1, 1, 0), changed(1));
        assert_eq!(read(&harness, 1, 2, 0).unwrap(), "12");
    }

    proptest! {
        #![proptest_config(cases(128))]

        /// At every index, the files are as they were when it was the last one. This includes
        /// batches, and uuids that are used again.
        #[test]
        fn past_versions_match_recorded_states(
            commands in prop::collection::vec(command(), 1..40),
        ) {
            let mut harness = Harness::new();
            let mut presents = Vec::new();
            let references: Vec<_> = (0..4)
                .map(name)
                .chain((1..6_u128).map(|number| uuid(number << 100).to_string()[..8].to_owned()))
                .collect();
            let info = |harness: &Harness, reference: &String| {
                let file = harness.stat(reference).ok()?;
                let revision = harness.cat(reference).unwrap();
                Some((file.uuid, file.name, file.revision, file.index, revision))
            };
            for (command, data) in commands {
                let _ = harness.run(command, &data);
                let present = references.iter().map(|file| info(&harness, file));
                presents.push(present.collect::<Vec<_>>());
            }
            for (index, present) in (2..).zip(presents) {
                for (reference, expected) in references.iter().zip(present) {
                    let found = stat_at(&harness, reference, index).ok().map(|version| {
                        let bytes = cat_at(&harness, reference, index).unwrap();
                        let VersionInfo { uuid, name, size, revision, index } = version;
                        assert_eq!(size, bytes.len() as u64);
                        (uuid, name, revision, index, bytes.to_vec())
                    });
                    prop_assert_eq!(found, expected, "{} at {}", reference, index);
                }
            }
        }
    }
}
