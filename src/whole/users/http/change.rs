//! The simulation's model of the writes of the HTTP API. For each kind of [`Change`], it specifies
//! the state transition, the response, and the states in which the server may refuse it.
//!
//! A simulated client sends a change, and then calls [`Change::account`]. That checks the outcome
//! against the *history*: the states that the committed log has produced. A `State` is the store
//! after one log entry, and a `Transition` is the step from one state to the next. A `Call` spans
//! the part of the history from the client's first attempt to its last response.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use bytes::Bytes;
use jangada_client::internal::api::Version;
use jangada_client::{Part, Upload};
use jangada_files::{Attributes, FeatureLevel, FileName};
use serde_json::{Value, json};

use super::outcome::{Failure, Outcome};
use crate::history::{Call, File, State, Transition};
use crate::violation::Check;

/// One write request.
#[derive(Clone)]
pub(super) struct Change {
    /// The file name in the path of the request. `condition` applies to this file.
    pub(super) name: String,
    pub(super) condition: Condition,
    pub(super) action: Action,
}

/// The precondition of a request. A `Version` is a file's UUID and revision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Condition {
    Always,
    Absent,
    Exists,
    /// The file has this version.
    Is(Version),
    /// The file is absent, or has another version.
    IsNot(Version),
    /// The file has the revision of this version, whatever its uuid.
    Revision(Version),
    /// The file was not modified after this second of Unix time.
    UnmodifiedSince(i64),
}

/// What a request does. Unless a variant says otherwise, it acts on the file `Change::name`.
#[derive(Clone)]
pub(super) enum Action {
    Put {
        content: Bytes,
        attributes: Attributes,
    },
    Append {
        content: Bytes,
    },
    /// Creates the file as a copy of `from`. Without `attributes`, it gets those of `from`.
    Copy {
        from: String,
        attributes: Option<Attributes>,
    },
    SetAttributes {
        attributes: Attributes,
    },
    /// Renames the file. `target` is the precondition on the file at `to`.
    Rename {
        to: String,
        target: Condition,
    },
    /// Moves all files in the folder `Change::name` to the folder `to`.
    RenameFolder {
        to: String,
    },
    Delete,
    /// Deletes the files with these names, in one batch.
    DeleteEach {
        names: Vec<String>,
    },
    /// Deletes those of `files` that still have the given version, in one batch.
    DeleteUnchanged {
        files: BTreeMap<String, Rc<File>>,
    },
    /// Begins a multipart upload. `size` is the announced size of the file.
    Begin {
        size: Option<u64>,
        attributes: Attributes,
    },
    /// Sends a part of an upload. `at` is the part's offset in the final file.
    PutPart {
        upload: Upload,
        number: u32,
        at: u64,
        content: Bytes,
    },
    /// Completes an upload. `content` is not sent: it is what joining the `parts` must yield.
    Complete {
        upload: Upload,
        parts: Vec<Part>,
        content: Bytes,
    },
    Abort {
        upload: Upload,
    },
}

impl Condition {
    /// Returns whether the condition holds for `file`, which is `None` if the file does not exist.
    pub(super) fn holds(self, file: Option<&File>) -> bool {
        match self {
            Self::Always => true,
            Self::Absent => file.is_none(),
            Self::Exists => file.is_some(),
            Self::Is(version) => file.map(File::version) == Some(version),
            Self::IsNot(version) => file.map(File::version) != Some(version),
            Self::Revision((_, revision)) => file.is_some_and(|it| it.revision == revision),
            Self::UnmodifiedSince(second) => {
                let Some(file) = file else { return false };
                file.attributes.modified.is_none_or(|modified| modified.seconds() <= second)
            }
        }
    }

    /// Returns whether a request with this condition may fail with `precondition_failed`.
    fn may_fail(self, file: Option<&File>) -> bool {
        match self {
            // The client turns a revision into a full version by first asking for the file's uuid.
            // If the file is replaced after that, the request fails even if the revision matches.
            Self::Revision(version) => !Self::Is(version).holds(file),
            _ => !self.holds(file),
        }
    }
}

impl Change {
    pub(super) fn new(name: &str, action: Action) -> Self {
        Self { name: name.to_owned(), condition: Condition::Always, action }
    }

    /// Checks the outcome of this change against the history. A success must match one transition,
    /// which `call.changed` checks. A refusal must be justified by some state during the call,
    /// which `call.saw` checks.
    pub(super) fn account(&self, call: &Call<'_>, outcome: &Outcome<Value>) -> Check {
        match outcome {
            // A batch deletion that has deleted nothing has no transition. Check it like a read.
            Ok(answer) if deletes_nothing(answer) => call.saw(answer, |state| {
                self.deletions(state).iter().all(|(_, is_deleted)| !is_deleted)
            }),
            Ok(answer) => call.changed(answer, |transition| {
                let Some(expected) = self.expected_response(transition) else { return false };

                // The response must have all expected fields. If it reports a log index, that must
                // be the index of the transition or a later one.
                let agrees = |(field, value): (&String, &Value)| answer[field] == *value;
                let is_current = |index| transition.after.index <= index;
                expected.as_object().into_iter().flatten().all(agrees)
                    && answer["index"].as_u64().is_none_or(is_current)
            }),
            Err(Failure::Refused(code)) => call.saw(code, |state| self.is_refused(code, state)),
            // The request had no effect, so there is no transition to account for.
            Err(Failure::Outage(_)) => Ok(()),
            // The request may take effect once, now or later.
            Err(Failure::Unknown(_)) => {
                let change = self.clone();
                call.may_change(move |transition| change.expected_response(transition).is_some());
                Ok(())
            }
        }
    }

    /// Decides whether this change can have caused `transition`. If so, returns the fields that the
    /// response must have, or `Value::Null` if there are none to check. Otherwise returns `None`.
    fn expected_response(&self, transition: &Transition) -> Option<Value> {
        let Transition { before, after, .. } = transition;
        let name = self.name.as_str();
        let old = before.file(name);
        let new = after.file(name);
        // `require(..)?` returns `None` unless its argument is true.
        require(self.condition.holds(old))?;

        match &self.action {
            Action::Put { content, attributes } => written(transition, name, content, attributes),
            Action::Append { content } => appended(transition, name, content),
            Action::Copy { from, attributes } => {
                let source = before.file(from)?;
                let expected = if let Some(given) = attributes {
                    replaced_attributes(source, given)
                } else {
                    // The copy gets the source's attributes, but a new modification time. `None`
                    // accepts whatever time the server has set.
                    let mut copied = source.attributes.clone();
                    copied.modified = None;
                    copied
                };
                written(transition, name, &source.content, &expected)
            }
            Action::SetAttributes { attributes } => attributes_set(transition, name, attributes),
            Action::Rename { to, target } => {
                require(target.holds(before.file(to)) && transition.changes_exactly([name, to]))?;
                let file = moved(transition, name, to)?;
                Some(json!({ "uuid": file.uuid, "revision": file.revision, "name": to }))
            }
            Action::RenameFolder { .. } => self.folder_renamed(transition),
            Action::Delete => transition.deletes(name).map(|_| Value::Null),
            Action::DeleteEach { .. } | Action::DeleteUnchanged { .. } => {
                self.batch_deleted(transition)
            }
            Action::Begin { attributes, .. } => {
                // The transition must add an upload, with this name and these attributes.
                let (id, begun) =
                    after.uploads.iter().find(|(id, _)| !before.uploads.contains_key(*id))?;
                require(
                    begun.upload.upload.name == name && begun.upload.attributes == *attributes,
                )?;
                Some(json!({ "id": id }))
            }
            Action::PutPart { upload, number, content, .. } => {
                // The transition must change the upload, which must then have this part.
                require(before.uploads.get(&upload.id) != after.uploads.get(&upload.id))?;
                let part = parts_of(after, upload).into_iter().find(|it| it.number == *number)?;
                let expected =
                    json!({ "number": number, "size": content.len(), "hash": hash(content) });
                require(json!(part) == expected)?;
                Some(expected)
            }
            Action::Complete { upload, content, .. } => {
                // The upload disappears, and its ID becomes the uuid of the new file.
                require(new?.uuid == upload.id && !after.uploads.contains_key(&upload.id))?;
                written(transition, name, content, &upload.attributes)
            }
            Action::Abort { upload } => {
                let is_open = |state: &State| state.uploads.contains_key(&upload.id);
                require(is_open(before) && !is_open(after) && transition.names.is_empty())?;
                Some(Value::Null)
            }
        }
    }

    /// Returns `Value::Null`, as there are no fields to check, if the transition moves exactly the
    /// files of the folder that this change renames.
    fn folder_renamed(&self, transition: &Transition) -> Option<Value> {
        let before = &transition.before;
        let renames = self.renames(before);
        let names = renames.iter().flat_map(|(from, to)| [from, to]);
        require(!renames.is_empty() && transition.changes_exactly(names))?;
        for (from, to) in &renames {
            require(before.file(to).is_none())?;
            moved(transition, from, to)?;
        }
        Some(Value::Null)
    }

    /// Returns the expected fields of the response, if the transition deletes exactly the files
    /// that this batch deletion must delete.
    fn batch_deleted(&self, transition: &Transition) -> Option<Value> {
        let Transition { before, after, .. } = transition;
        let deletions = self.deletions(before);
        let names = deletions.iter().filter_map(|(name, is_deleted)| is_deleted.then_some(name));
        require(transition.changes_exactly(names))?;
        require(transition.names.iter().all(|name| after.file(name).is_none()))?;
        let deleted: Vec<_> = deletions.iter().map(|(_, is_deleted)| is_deleted).collect();
        Some(json!({ "deleted": deleted }))
    }

    /// Returns whether a server whose store is in `state` may refuse this change with the error
    /// `code`.
    fn is_refused(&self, code: &str, state: &State) -> bool {
        let file = state.file(&self.name);
        let usage = state.usage;
        let (added, size) = self.growth(state);

        // An arm with a guard covers only one cause of its code. Later arms cover the other causes.
        match (code, &self.action) {
            ("precondition_failed", _) if self.condition.may_fail(file) => true,
            ("precondition_failed" | "name_exists", Action::Rename { to, target }) => {
                match target {
                    // Even an unconditional rename may fail: the client gives up if the file at
                    // `to` keeps changing.
                    Condition::Always => state.file(to).is_some(),
                    _ => !target.holds(state.file(to)) || *to == self.name,
                }
            }
            ("precondition_failed", Action::DeleteUnchanged { .. }) => {
                self.deletions(state).iter().any(|(_, is_deleted)| !is_deleted)
            }
            ("name_exists", Action::RenameFolder { .. }) => {
                self.renames(state).iter().any(|(_, to)| state.file(to).is_some())
            }
            ("name_exists", _) => self.condition == Condition::Absent && file.is_some(),
            ("no_such_file", Action::Copy { from, .. }) => state.file(from).is_none(),
            ("no_such_file", Action::RenameFolder { .. }) => self.renames(state).is_empty(),
            ("no_such_file", action) => action.needs_file() && file.is_none(),
            (
                "no_such_upload",
                Action::PutPart { upload, .. }
                | Action::Complete { upload, .. }
                | Action::Abort { upload },
            ) => !state.uploads.contains_key(&upload.id),
            ("no_such_part", Action::Complete { upload, parts, .. }) => {
                parts.iter().any(|part| !parts_of(state, upload).contains(part))
            }
            ("too_large", _) => size > usage.capacity.file_bytes,
            ("store_full", _) if self.exceeds_quota(state, added) => true,
            ("store_full", action) => {
                let free_bytes = usage.capacity.store_bytes.saturating_sub(usage.bytes);
                let creates_file = !action.needs_file() && file.is_none();
                added > free_bytes || (creates_file && usage.files >= usage.capacity.files)
            }
            // The cluster's feature level is too low for the request.
            ("needs_upgrade", _) => {
                state.level < FeatureLevel::ATTRIBUTES && !self.works_at_every_level()
            }
            _ => false,
        }
    }

    /// Returns whether this change would exceed a bucket's quota, by adding `added` bytes or by
    /// moving files into another bucket.
    fn exceeds_quota(&self, state: &State, added: u64) -> bool {
        let (to, moved_bytes) = match &self.action {
            Action::Rename { to, .. } => (to, state.file(&self.name).map_or(0, File::size)),
            Action::RenameFolder { to, .. } => (to, state.bytes_in(&self.name)),
            _ => return state.exceeds_quota(&self.name, added),
        };
        let changes_bucket = to.split('/').next() != self.name.split('/').next();
        changes_bucket && state.exceeds_quota(to, moved_bytes)
    }

    /// Returns how many bytes this change adds to the store, and the resulting size of its file or
    /// upload.
    fn growth(&self, state: &State) -> (u64, u64) {
        let size_of = |name: &str| state.file(name).map_or(0, File::size);
        // `existing` counts the bytes of the file or upload that are already in the store.
        let (added, existing) = match &self.action {
            Action::Put { content, .. } => (content.len() as u64, 0),
            Action::Append { content } => (content.len() as u64, size_of(&self.name)),
            Action::Copy { from, .. } => (size_of(from), 0),
            Action::Begin { size, .. } => (size.unwrap_or(0), 0),
            Action::PutPart { upload, content, .. } => {
                (content.len() as u64, parts_of(state, upload).iter().map(|it| it.size).sum())
            }
            Action::Complete { content, .. } => (0, content.len() as u64),
            _ => (0, 0),
        };
        (added, added + existing)
    }

    /// Returns whether every feature level supports this change.
    fn works_at_every_level(&self) -> bool {
        // `FileName::new` accepts only the names that the lowest feature level allows.
        match &self.action {
            Action::Put { attributes, .. } => {
                *attributes == Attributes::default() && FileName::new(&self.name).is_ok()
            }
            Action::Rename { to, .. } => FileName::new(to).is_ok(),
            Action::Append { .. } | Action::RenameFolder { .. } | Action::Delete => true,
            _ => false,
        }
    }

    /// Returns the old and the new name of each file in a folder that is to be renamed.
    fn renames(&self, state: &State) -> Vec<(String, String)> {
        let Action::RenameFolder { to } = &self.action else { return Vec::new() };
        let rename = |(old, _): (&str, _)| (old.to_owned(), old.replacen(&self.name, to, 1));
        state.files_in(&format!("{}/", self.name)).map(rename).collect()
    }

    /// Returns the names in a batch deletion, and whether each would be deleted in `state`.
    fn deletions(&self, state: &State) -> Vec<(&String, bool)> {
        match &self.action {
            Action::DeleteEach { names } => {
                // If a name is listed twice, only its first occurrence deletes the file.
                let is_deleted = |position, name| {
                    !names[..position].contains(name) && state.files.contains_key(name)
                };
                let numbered = names.iter().enumerate();
                numbered.map(|(position, name)| (name, is_deleted(position, name))).collect()
            }
            Action::DeleteUnchanged { files } => {
                let is_unchanged =
                    |name: &str, seen: &File| Condition::Is(seen.version()).holds(state.file(name));
                files.iter().map(|(name, seen)| (name, is_unchanged(name, seen))).collect()
            }
            _ => Vec::new(),
        }
    }
}

impl Action {
    /// Returns whether the action changes an existing file, as opposed to creating one.
    pub(super) fn needs_file(&self) -> bool {
        matches!(
            self,
            Self::Append { .. } | Self::SetAttributes { .. } | Self::Rename { .. } | Self::Delete
        )
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = format!("`{:.40}`", self.name);
        match &self.action {
            Action::Put { content, .. } => write!(f, "put {} B as {name}", content.len()),
            Action::Append { content } => write!(f, "append {} B to {name}", content.len()),
            Action::Copy { from, .. } => write!(f, "copy `{from:.40}` to {name}"),
            Action::SetAttributes { .. } => write!(f, "set the attributes of {name}"),
            Action::Rename { to, target } => write!(f, "rename {name} to `{to:.40}` ({target:?})"),
            Action::RenameFolder { to } => write!(f, "rename the folder {name} to `{to}`"),
            Action::Delete => write!(f, "delete {name}"),
            Action::DeleteEach { names } => write!(f, "delete {names:?}"),
            Action::DeleteUnchanged { files } => write!(f, "delete, if unchanged, {files:?}"),
            Action::Begin { .. } => write!(f, "begin the upload of {name}"),
            Action::PutPart { number, content, .. } => {
                write!(f, "put {} B as part {number} of {name}", content.len())
            }
            Action::Complete { .. } => write!(f, "complete the upload of {name}"),
            Action::Abort { .. } => write!(f, "abort the upload of {name}"),
        }?;
        match self.condition {
            Condition::Always => Ok(()),
            condition => write!(f, " if {condition:?}"),
        }
    }
}

pub(super) fn hash(content: &[u8]) -> String {
    blake3::hash(content).to_string()
}

/// Returns the parts that `upload` has in `state`. There are none if the upload does not exist.
pub(super) fn parts_of(state: &State, upload: &Upload) -> Vec<Part> {
    let parts = state.uploads.get(&upload.id).into_iter().flat_map(|it| &it.parts);
    parts.cloned().map(Part::from).collect()
}

/// Returns whether `answer` is the response to a batch deletion that has deleted no file.
fn deletes_nothing(answer: &Value) -> bool {
    answer["deleted"].as_array().is_some_and(|all| !all.contains(&json!(true)))
}

/// With `?`, makes the calling function return `None` unless `condition` holds.
fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

/// Returns the expected fields of the response, if the transition creates a file with this content
/// and these attributes.
fn written(
    transition: &Transition,
    name: &str,
    content: &[u8],
    attributes: &Attributes,
) -> Option<Value> {
    let file = transition.writes(name, content)?;
    require(has_attributes(file, attributes, &transition.after))?;
    Some(json!({
        "uuid": file.uuid, "revision": 1, "index": file.index, "size": file.size(),
        "hash": file.hash(), "replaced": transition.before.file(name).map(|old| old.uuid),
    }))
}

/// Returns the expected fields of the response, if the transition appends `content` to a file.
fn appended(transition: &Transition, name: &str, content: &[u8]) -> Option<Value> {
    let Transition { before, after, .. } = transition;
    let old = before.file(name)?;
    let new = after.file(name)?;
    // An append invalidates the modification time, and S3's ETag and checksum.
    let mut kept = old.attributes.clone();
    kept.modified = None;
    kept.etag = None;
    kept.checksum = None;
    require(transition.changes_exactly([name]) && is_next_revision(old, new))?;
    require(new.content.strip_prefix(&old.content[..])? == content)?;
    require(has_attributes(new, &kept, after))?;
    Some(json!({
        "uuid": new.uuid, "revision": new.revision,
        "size": new.size(), "added": content.len(),
    }))
}

/// Returns the expected fields of the response, if the transition replaces a file's attributes with
/// `attributes`.
fn attributes_set(transition: &Transition, name: &str, attributes: &Attributes) -> Option<Value> {
    let Transition { before, after, .. } = transition;
    let old = before.file(name)?;
    let new = after.file(name)?;
    require(transition.changes_exactly([name]) && is_next_revision(old, new))?;
    require(new.content == old.content)?;
    require(has_attributes(new, &replaced_attributes(old, attributes), after))?;
    Some(json!({ "uuid": new.uuid, "revision": new.revision, "size": new.size() }))
}

/// Returns the renamed file, if the transition moves `from` to `to` with its content and attributes
/// unchanged.
fn moved<'a>(transition: &'a Transition, from: &str, to: &str) -> Option<&'a File> {
    let old = transition.before.file(from)?;
    let new = transition.after.file(to)?;
    let is_same = old.content == new.content && old.attributes == new.attributes;
    require(is_next_revision(old, new) && is_same && transition.after.file(from).is_none())?;
    Some(new)
}

/// Returns whether `new` is the next revision of `old`.
fn is_next_revision(old: &File, new: &File) -> bool {
    new.version() == (old.uuid, old.revision + 1)
}

/// Returns the attributes of `file` after they are replaced by `given`. The S3 ETag and checksum
/// are kept.
fn replaced_attributes(file: &File, given: &Attributes) -> Attributes {
    let mut attributes = given.clone();
    attributes.etag.clone_from(&file.attributes.etag);
    attributes.checksum.clone_from(&file.attributes.checksum);
    attributes
}

/// Returns whether a file has the `given` attributes, plus those that the server adds: a
/// modification time if the feature level supports attributes, and an S3 ETag for a multipart file.
fn has_attributes(file: &File, given: &Attributes, state: &State) -> bool {
    let mut expected = given.clone();
    let found = &file.attributes;
    expected.modified = given.modified.or(found.modified);
    if !file.parts.is_empty() {
        expected.etag = expected.etag.or_else(|| found.etag.clone());
    }

    let must_have_time = state.level >= FeatureLevel::ATTRIBUTES;
    expected == *found && found.modified.is_some() == must_have_time
}
