//! The simulation's model of the writes of the HTTP API. For each kind of [`Change`], it specifies
//! the state transition, the response, and the states in which the server may refuse it.
//!
//! A simulated client sends a change, and then calls [`Change::account`]. That checks the outcome
//! against the *history*: the states that the committed log has produced.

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

/// The precondition of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Condition {
    Always,
    Absent,
    Exists,
    Is(Version),
    IsNot(Version),
    /// The file has the revision of this version, whatever its uuid.
    Revision(Version),
    /// The file was not modified after this second of Unix time.
    UnmodifiedSince(i64),
}

#[derive(Clone)]
pub(super) enum Action {
    Put {
        content: Bytes,
        attributes: Attributes,
    },
    Append {
        content: Bytes,
    },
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
    RenameFolder {
        to: String,
    },
    Delete,
    DeleteEach {
        names: Vec<String>,
    },
    DeleteUnchanged {
        files: BTreeMap<String, Rc<File>>,
    },
    Begin {
        size: Option<u64>,
        attributes: Attributes,
    },
    PutPart {
        upload: Upload,
        number: u32,
        at: u64,
        content: Bytes,
    },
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
    pub(super) fn holds(self, file: Option<&File>) -> bool {
        match self {
            Self::Always => true,
            Self::Absent => file.is_none(),
            Self::Exists => file.is_some(),
            Self::Is(version) => file.map(File::version) == Some(version),
            Self::IsNot(version) => file.map(File::version) != Some(version),
            Self::Revision((_, revision)) => file.is_some_and(|it| it.revision == revision),
            Self::UnmodifiedSince(second) => file
                .is_some_and(|it| it.attributes.modified.is_none_or(|at| at.seconds() <= second)),
        }
    }

    /// Returns whether a request with this condition may fail with `precondition_failed`.
    fn may_fail(self, file: Option<&File>) -> bool {
        match self {
            // The client first asks for the uuid, and the file may be replaced after that.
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
    /// and a refusal must be justified by some state during the call.
    pub(super) fn account(&self, call: &Call<'_>, outcome: &Outcome<Value>) -> Check {
        match outcome {
            Ok(answer) if deletes_nothing(answer) => call.saw(answer, |state| {
                self.deletions(state).iter().all(|(_, is_deleted)| !is_deleted)
            }),
            Ok(answer) => call.changed(answer, |transition| {
                let Some(expected) = self.answer_to(transition) else { return false };

                // The response must have all expected fields. Its index, if any, must not be older
                // than the change.
                let agrees = |(field, value): (&String, &Value)| answer[field] == *value;
                let is_current = |index| transition.after.index <= index;
                expected.as_object().into_iter().flatten().all(agrees)
                    && answer["index"].as_u64().is_none_or(is_current)
            }),
            Err(Failure::Refused(code)) => call.saw(code, |state| self.is_refused(code, state)),
            Err(Failure::Outage(_)) => Ok(()),
            Err(Failure::Unknown(_)) => {
                let change = self.clone();
                call.may_change(move |transition| change.answer_to(transition).is_some());
                Ok(())
            }
        }
    }

    /// Returns the expected fields of the response if the transition is this change, or else
    /// `None`.
    fn answer_to(&self, transition: &Transition) -> Option<Value> {
        let Transition { before, after, .. } = transition;
        let name = self.name.as_str();
        let old = before.file(name);
        let new = after.file(name);
        require(self.condition.holds(old))?;

        match &self.action {
            Action::Put { content, attributes } => written(transition, name, content, attributes),
            Action::Append { content } => {
                let old = old?;
                let new = new?;
                // An append invalidates the modification time, and S3's ETag and checksum.
                let mut kept = old.attributes.clone();
                kept.modified = None;
                kept.etag = None;
                kept.checksum = None;
                require(transition.changes_exactly([name]) && follows(old, new))?;
                require(new.content.strip_prefix(&old.content[..])? == content)?;
                require(has_attributes(new, &kept, after))?;
                Some(json!({
                    "uuid": new.uuid, "revision": new.revision,
                    "size": new.size(), "added": content.len(),
                }))
            }
            Action::Copy { from, attributes } => {
                let source = before.file(from)?;
                let mut copied = source.attributes.clone();
                copied.modified = None;
                let attributes = attributes.as_ref().map_or(copied, |it| replacing(source, it));
                written(transition, name, &source.content, &attributes)
            }
            Action::SetAttributes { attributes } => {
                let old = old?;
                let new = new?;
                require(transition.changes_exactly([name]) && follows(old, new))?;
                require(new.content == old.content)?;
                require(has_attributes(new, &replacing(old, attributes), after))?;
                Some(json!({ "uuid": new.uuid, "revision": new.revision, "size": new.size() }))
            }
            Action::Rename { to, target } => {
                require(target.holds(before.file(to)) && transition.changes_exactly([name, to]))?;
                let file = moved(transition, name, to)?;
                Some(json!({ "uuid": file.uuid, "revision": file.revision, "name": to }))
            }
            Action::RenameFolder { .. } => {
                let renames = self.renames(before);
                let names = renames.iter().flat_map(|(from, to)| [from, to]);
                require(!renames.is_empty() && transition.changes_exactly(names))?;
                for (from, to) in &renames {
                    require(before.file(to).is_none())?;
                    moved(transition, from, to)?;
                }
                Some(Value::Null)
            }
            Action::Delete => transition.deletes(name).map(|_| Value::Null),
            Action::DeleteEach { .. } | Action::DeleteUnchanged { .. } => {
                let deletions = self.deletions(before);
                let names =
                    deletions.iter().filter_map(|(name, is_deleted)| is_deleted.then_some(name));
                require(transition.changes_exactly(names))?;
                require(transition.names.iter().all(|name| after.file(name).is_none()))?;
                let deleted: Vec<_> = deletions.iter().map(|(_, is_deleted)| is_deleted).collect();
                Some(json!({ "deleted": deleted }))
            }
            Action::Begin { attributes, .. } => {
                let (id, begun) =
                    after.uploads.iter().find(|(id, _)| !before.uploads.contains_key(*id))?;
                require(
                    begun.upload.upload.name == name && begun.upload.attributes == *attributes,
                )?;
                Some(json!({ "id": id }))
            }
            Action::PutPart { upload, number, content, .. } => {
                let part =
                    |state| parts_of(state, upload).into_iter().find(|it| it.number == *number);
                require(before.uploads.get(&upload.id) != after.uploads.get(&upload.id))?;
                let expected =
                    json!({ "number": number, "size": content.len(), "hash": hash(content) });
                (json!(part(after)?) == expected).then_some(expected)
            }
            Action::Complete { upload, content, .. } => {
                require(new?.uuid == upload.id && !after.uploads.contains_key(&upload.id))?;
                written(transition, name, content, &upload.attributes)
            }
            Action::Abort { upload } => {
                let is_open = |state: &State| state.uploads.contains_key(&upload.id);
                (is_open(before) && !is_open(after) && transition.names.is_empty())
                    .then_some(Value::Null)
            }
        }
    }

    /// Returns whether a state justifies the refusal with this code.
    fn is_refused(&self, code: &str, state: &State) -> bool {
        let file = state.file(&self.name);
        let usage = state.usage;
        let (added, size) = self.growth(state);

        match (code, &self.action) {
            ("precondition_failed", _) if self.condition.may_fail(file) => true,
            ("precondition_failed" | "name_exists", Action::Rename { to, target }) => {
                match target {
                    // The client gives up if the other file keeps changing.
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
            ("needs_upgrade", _) => state.level < FeatureLevel::ATTRIBUTES && !self.is_basic(),
            _ => false,
        }
    }

    /// Returns whether this change would exceed a bucket's quota, by adding `added` bytes or by
    /// moving files into another bucket.
    fn exceeds_quota(&self, state: &State, added: u64) -> bool {
        let (to, moved) = match &self.action {
            Action::Rename { to, .. } => (to, state.file(&self.name).map_or(0, File::size)),
            Action::RenameFolder { to, .. } => (to, state.bytes_in(&self.name)),
            _ => return state.exceeds_quota(&self.name, added),
        };
        let changes_bucket = to.split('/').next() != self.name.split('/').next();
        changes_bucket && state.exceeds_quota(to, moved)
    }

    /// Returns how many bytes this change adds to the store, and the resulting size of its file or
    /// upload.
    fn growth(&self, state: &State) -> (u64, u64) {
        let size_of = |name: &str| state.file(name).map_or(0, File::size);
        let (added, kept) = match &self.action {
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
        (added, added + kept)
    }

    /// Returns whether every feature level supports this change.
    fn is_basic(&self) -> bool {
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
                let is_due =
                    |at, name| !names[..at].contains(name) && state.files.contains_key(name);
                names.iter().enumerate().map(|(at, name)| (name, is_due(at, name))).collect()
            }
            Action::DeleteUnchanged { files } => {
                let is_due =
                    |name: &str, seen: &File| Condition::Is(seen.version()).holds(state.file(name));
                files.iter().map(|(name, seen)| (name, is_due(name, seen))).collect()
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

/// Returns the renamed file, if the transition moves `from` to `to` with its content and attributes
/// unchanged.
fn moved<'a>(transition: &'a Transition, from: &str, to: &str) -> Option<&'a File> {
    let old = transition.before.file(from)?;
    let new = transition.after.file(to)?;
    let is_same = old.content == new.content && old.attributes == new.attributes;
    (follows(old, new) && is_same && transition.after.file(from).is_none()).then_some(new)
}

/// Returns whether `new` is the next revision of `old`.
fn follows(old: &File, new: &File) -> bool {
    new.version() == (old.uuid, old.revision + 1)
}

/// Returns the attributes of `file` after they are replaced by `given`. The S3 ETag and checksum
/// are kept.
fn replacing(file: &File, given: &Attributes) -> Attributes {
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
    expected == *found && found.modified.is_some() == (state.level >= FeatureLevel::ATTRIBUTES)
}
