//! Generates the random requests of a simulated HTTP user.
//!
//! The generator looks up names and versions in the *history*, the simulation's record of the
//! store's states. So most requests are about files that exist, and preconditions hold about as
//! often as they fail.

use std::rc::Rc;

use bytes::Bytes;
use jangada_client::internal::api::Version;
use jangada_files::{Attributes, CHUNK_BYTES, FeatureLevel, Timestamp};

use super::change::{Action, Change, Condition};
use super::{Tool, User};
use crate::history::salvage::CorruptedBefore;
use crate::history::{File, State};
use crate::users::names;

/// Noon of 1 May 2020 in Unix time. Generated modification times and date preconditions cluster
/// around this second.
pub(super) const NOON: i64 = 1_588_334_400;

impl User<'_> {
    /// Draws a write request of any kind except the steps of a multipart upload.
    pub(super) fn random_change(&mut self) -> Change {
        let action = match self.rng.below(20) {
            0..7 => {
                Action::Put { content: self.random_content(), attributes: self.random_attributes() }
            }
            7..11 => Action::Append { content: self.random_content() },
            11..13 => Action::Copy {
                from: self.random_used_name(),
                attributes: self.rng.chance(0.5).then(|| self.random_attributes()),
            },
            13 => Action::SetAttributes { attributes: self.random_attributes() },
            14..16 => self.random_rename(),
            16 => Action::Delete,
            17 => {
                let to = names::folder(self.rng);
                return Change::new(&names::folder(self.rng), Action::RenameFolder { to });
            }
            // A batch deletion carries its names in the action, so the change itself has no name.
            _ => return Change::new("", self.random_deletions()),
        };

        let name =
            if action.needs_file() { self.random_used_name() } else { names::name(self.rng) };
        self.last_name = Some(name.clone());
        Change { condition: self.random_condition(&name, action.needs_file()), name, action }
    }

    /// Draws a rename. Half of the renames require that the new name is free. The others replace
    /// the file that has the new name. The production client replaces any version of that file,
    /// whereas a raw request (curl) names the version to replace.
    fn random_rename(&mut self) -> Action {
        let to = names::name(self.rng);
        let target = match self.tool {
            _ if self.rng.chance(0.5) => Condition::Absent,
            Tool::Client => Condition::Always,
            Tool::Curl => Condition::Is(self.random_version(&to)),
        };
        Action::Rename { to, target }
    }

    /// Draws a batch deletion, either by name or of particular versions.
    fn random_deletions(&mut self) -> Action {
        let names: Vec<_> = (0..self.rng.range(1..4)).map(|_| self.random_used_name()).collect();
        let mut files = (*self.random_state().files).clone();
        files.retain(|name, _| names.contains(name));

        if self.rng.chance(0.4) {
            // Act like a user with an outdated listing of the bucket: take each file as it was just
            // before its latest change.
            let history = &self.cluster.history;
            let latest = self.cluster.history.latest();
            let in_bucket = latest.files.iter().filter(|(name, _)| name.starts_with(names::BUCKET));
            let outdated = in_bucket.filter_map(|(name, file)| {
                let earlier_state = history.state_at(file.index - 1);
                let earlier_file = earlier_state.files.get(name)?.clone();
                Some((name.clone(), earlier_file))
            });
            files = outdated.take(10).collect();
        }

        if files.is_empty() || self.rng.chance(0.3) {
            Action::DeleteEach { names }
        } else {
            Action::DeleteUnchanged { files }
        }
    }

    /// Draws a precondition on the file `name` that the user's tool, curl or the client, can
    /// express. `needs_file` says whether the request requires an existing file.
    pub(super) fn random_condition(&mut self, name: &str, needs_file: bool) -> Condition {
        let version = self.random_version(name);
        let is_curl = self.tool == Tool::Curl;
        match self.rng.below(14) {
            0 => Condition::Absent,
            1..4 => Condition::Is(version),
            4 if is_curl => Condition::Exists,
            5 if is_curl => Condition::IsNot(version),
            6 if is_curl && self.has_attributes() => {
                Condition::UnmodifiedSince(self.random_second())
            }
            7 if !is_curl && needs_file => Condition::Revision(version),
            _ => Condition::Always,
        }
    }

    /// Draws the name of a file that probably exists.
    pub(super) fn random_used_name(&mut self) -> String {
        if let Some(name) = self.last_name.clone()
            && self.rng.chance(0.4)
        {
            return name;
        }

        // Try a few random names, and take the first that exists.
        let state = self.cluster.history.latest();
        let used = (0..6).map(|_| names::name(self.rng)).find(|it| state.file(it).is_some());
        used.unwrap_or_else(|| names::name(self.rng))
    }

    /// Draws the current state, or a recent one.
    fn random_state(&mut self) -> Rc<State> {
        let history = &self.cluster.history;
        let entries_back = *self.rng.pick(&[0, 0, 0, 5, 20, 80]);
        history.state_at(history.committed().saturating_sub(entries_back))
    }

    /// Draws a recent log index, or one that the log has not reached yet. After a salvage, the
    /// index is never one at which corrupted files still existed.
    pub(super) fn random_index(&mut self) -> u64 {
        let recent = self.random_state().index;
        // After a salvage, the operator stores here the index by which the corrupted files were
        // deleted. In any other cluster, the value is 0.
        let oldest_readable = self.cluster.shared::<CorruptedBefore>().0.get();
        recent.max(oldest_readable) + self.rng.pick(&[0, 0, 0, 1, 2, 1000])
    }

    /// Draws a current or recent version of a file. If the file did not exist in the drawn state,
    /// returns a made-up version.
    pub(super) fn random_version(&mut self, name: &str) -> Version {
        self.random_state().file(name).map_or((self.rng.uuid(), 1), File::version)
    }

    /// Draws an offset at or near either end of the file with this name, or anywhere in it.
    pub(super) fn random_offset(&mut self, name: &str) -> u64 {
        let size = self.size_of(name);
        let inside = self.rng.below(size + 1);
        *self.rng.pick(&[0, 1, inside, inside, inside, size.saturating_sub(1), size, size + 1])
    }

    /// Draws the time for a date precondition: `NOON`, or the second before it.
    pub(super) fn random_second(&mut self) -> i64 {
        NOON - self.rng.below(2) as i64
    }

    /// Draws a file's content. Some contents exceed one chunk, and so take a different code path in
    /// the server.
    pub(super) fn random_content(&mut self) -> Bytes {
        let large_size = CHUNK_BYTES + self.rng.range(1..100_000) as usize;
        if self.rng.chance(0.04) { self.rng.bytes(large_size) } else { names::content(self.rng) }
    }

    /// Draws the attributes of a file. They are mostly left empty if the cluster's feature level
    /// does not support attributes.
    pub(super) fn random_attributes(&mut self) -> Attributes {
        let mut attributes = Attributes::default();
        let probability = if self.has_attributes() { 0.6 } else { 0.15 };
        let rng = &mut *self.rng;
        if rng.chance(probability) {
            // The times are edge cases: both ends of the second `NOON`, the Unix epoch, and just
            // before it.
            let nanos =
                *rng.pick(&[NOON * 1_000_000_000, NOON * 1_000_000_000 + 999_999_999, 0, -1]);
            attributes.modified = rng.chance(0.5).then(|| Timestamp::from_nanos(nanos));
            attributes.mode = rng.chance(0.3).then(|| *rng.pick(&[0o644, 0o600, 0o4755]));
            attributes.content_type = rng.chance(0.5).then(|| names::odd_content_type(rng));
            attributes.metadata = names::metadata(rng);
        }
        attributes
    }

    /// Returns the current size of a file, or 0 if it does not exist.
    pub(super) fn size_of(&self, name: &str) -> u64 {
        self.cluster.history.latest().file(name).map_or(0, File::size)
    }

    /// Returns whether the cluster has reached the feature level of attributes.
    pub(super) fn has_attributes(&self) -> bool {
        self.cluster.history.latest().level >= FeatureLevel::ATTRIBUTES
    }
}
