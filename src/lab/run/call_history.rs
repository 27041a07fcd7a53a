//! The runner records every file command and its response in a [`CallHistory`]. `expect
//! linearizable` gives that history to the linearizability checker.
//!
//! The check is per file, and leaves out a file whose history is incomplete: one whose content was
//! too long to keep, or that an *unmodelled* change affected. That is a change for which the
//! checker has no operation, such as a copy or the rename of a folder.
//!
//! A *reference* is how a client names a file: by its name, its uuid, or a prefix of its uuid.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use jangada_engine::ClientError;
use jangada_files::Refusal;
use jangada_invariants::internal::prelude::*;
use jangada_invariants::internal::{LockAnswer, LockCall, LockOperation, LockOutcome};
use jangada_invariants::{
    Answer, Call, Content, History, LinearizabilityError, Operation, Outcome, Summary,
    check_linearizable,
};
use jangada_raft::Time;
use jangada_script::internal::pluralize;
use uuid::Uuid;

use super::known_names::{KnownNames, is_uuid};
use super::stale_reads::StaleReads;
use crate::model::Model;

/// The longest content that is kept, in bytes. A file that ever had a longer content is not
/// checked.
pub(super) const MAX_CONTENT: usize = 1 << 20;
/// The maximum total size of the contents that are kept, in bytes.
const MAX_BYTES: usize = 256 << 20;
/// The maximum number of calls that are kept. If a run has more, only the first ones are checked.
const MAX_CALLS: usize = 1_000_000;

/// The calls of the clients and their answers. Bounded by [`MAX_CALLS`] and [`MAX_BYTES`], unless
/// `keep_whole` has lifted the limits.
#[derive(Default)]
pub(super) struct CallHistory {
    /// The calls on files, each of which names its file as the client did.
    calls: Vec<Call>,
    lock_calls: Vec<LockCall>,
    /// Statistics on lock events that do not appear in `lock_calls`: a count for each kind.
    lock_events: BTreeMap<&'static str, u64>,
    /// The total size of the contents that are kept.
    bytes: usize,
    /// The last timestamp that was given to a call or an answer. All timestamps are distinct.
    latest: u64,
    /// Whether calls were left out because there were too many.
    full: bool,
    /// Whether `keep_whole` has lifted the size limits.
    whole: bool,
    /// The names that each uuid has had, for resolving references.
    names: KnownNames,
    /// The files that are left out of the check, because their content was too long to keep or
    /// because `exclude_file` named them.
    unchecked: BTreeSet<String>,
    /// The files of each unmodelled change, as the client named them. Names that end with `/` are
    /// folders.
    unmodelled: Vec<Vec<String>>,
    /// A description of the first read that is known to have returned a wrong result.
    false_read: Option<String>,
    /// Detects a read that misses an acknowledged change, for scenarios that expect one.
    pub(super) stale_reads: StaleReads,
    /// The reference model for the workload that uses all commands. The calls of that workload are
    /// checked against the model, and not recorded here.
    pub(super) model: Option<Rc<RefCell<Model>>>,
}

/// The handle of a call that waits for its answer: the call's index in `calls`, or `None` if the
/// call is not recorded.
pub(super) struct PendingCall(Option<usize>);

/// Like `PendingCall`, for a call in `lock_calls`.
pub(super) struct PendingLockCall(Option<usize>);

impl PendingCall {
    /// Returns the handle of a call that is not part of the history.
    pub(super) fn unrecorded() -> Self {
        Self(None)
    }
}

/// The result of a successful linearizability check: what it covered, and what it left out.
pub(super) struct CheckReport {
    summary: Summary,
    pub(super) gaps: Gaps,
}

/// What is missing from a history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Gaps {
    /// How many files were left out.
    files: usize,
    /// Whether the history reached its size limit, so that all later calls were left out.
    later: bool,
}

/// Counts of calls by their outcome.
pub(crate) struct CallTally {
    /// Writes that were carried out.
    pub(crate) writes: u64,
    /// Reads that returned a content.
    pub(crate) reads: u64,
    /// Calls whose outcome the client does not know.
    pub(crate) unknown: u64,
    /// Whether some calls cannot be checked: there were too many, a content was too long to keep,
    /// or a change was unmodelled.
    pub(crate) unchecked: bool,
    /// How often each kind of lock event has occurred.
    pub(crate) locks: BTreeMap<&'static str, u64>,
}

impl CallHistory {
    /// Lifts the limits on the size of the history, for a run that is known to end.
    pub(super) fn keep_whole(&mut self) {
        self.whole = true;
    }

    /// Records the start of a call. `content` is what the call writes, or `None` if the content is
    /// too long to keep. `operation` builds the checker's operation from the recorded copy of that
    /// content.
    pub(super) fn begin(
        &mut self,
        client: u64,
        now: Time,
        content: Option<&[u8]>,
        operation: impl FnOnce(Content) -> Operation,
    ) -> PendingCall {
        if !self.check_capacity() {
            return PendingCall(None);
        }

        let kept = Content(Bytes::copy_from_slice(content.unwrap_or_default()));
        self.bytes += kept.0.len();
        let operation = operation(kept);
        // A rename may take effect even if it is never answered, so from now on the file may have
        // the new name.
        if let Operation::Rename { from, to } = &operation {
            self.names.add_possible(from, to);
        }
        if content.is_none() {
            self.unchecked.extend(self.possible_names(operation.name()));
        }

        let invoked = self.next_timestamp(now);
        self.calls.push(Call { client, operation, invoked, answer: None });
        PendingCall(Some(self.calls.len() - 1))
    }

    /// Records the outcome of a call. `name` is the file's name if the answer contains it, and
    /// replaces the reference by which the client named the file.
    pub(super) fn end(
        &mut self,
        pending: &PendingCall,
        now: Time,
        name: Option<&str>,
        outcome: Outcome,
    ) {
        let Some(index) = pending.0 else { return };
        // Once the history is full, an answer may reflect calls that were not recorded, and would
        // seem to be a violation. Leave the call's outcome unknown instead.
        if self.full {
            return;
        }

        if let Outcome::Observed(content) = &outcome {
            self.bytes += content.0.len();
        }
        let at = self.next_timestamp(now);
        let recorded = &mut self.calls[index];
        if let Some(name) = name {
            recorded.operation = with_name(&recorded.operation, name);
        } else if is_uuid(recorded.operation.name()) && outcome != Outcome::Unknown {
            // The checker identifies files by name, but this call named a uuid and was refused. A
            // refusal such as "no such file" then proves nothing about any name, so record only
            // that the call had no effect.
            recorded.answer = Some(Answer { at, outcome: Outcome::NotDone });
            return;
        }
        recorded.answer = Some(Answer { at, outcome });
    }

    /// Records the start of a call on a lock. Any content that it writes must be short.
    pub(super) fn begin_on_lock(
        &mut self,
        client: u64,
        now: Time,
        operation: LockOperation,
    ) -> PendingLockCall {
        if !self.check_capacity() {
            return PendingLockCall(None);
        }
        let invoked = self.next_timestamp(now);
        self.lock_calls.push(LockCall { client, operation, invoked, answer: None });
        PendingLockCall(Some(self.lock_calls.len() - 1))
    }

    /// Records the outcome of a call on a lock, unless the history has become full in the meantime.
    pub(super) fn end_on_lock(
        &mut self,
        pending: &PendingLockCall,
        now: Time,
        outcome: LockOutcome,
    ) {
        if let Some(index) = pending.0
            && !self.full
        {
            let at = self.next_timestamp(now);
            self.lock_calls[index].answer = Some(LockAnswer { at, outcome });
        }
    }

    pub(super) fn count_lock_event(&mut self, what: &'static str) {
        *self.lock_events.entry(what).or_default() += 1;
    }

    /// Marks the history as full if it has reached a limit. Returns whether another call fits.
    fn check_capacity(&mut self) -> bool {
        let calls = self.calls.len() + self.lock_calls.len();
        let is_at_limit = calls == MAX_CALLS || self.bytes >= MAX_BYTES;
        if is_at_limit && !self.whole {
            self.full = true;
        }
        !self.full
    }

    /// Leaves this file out of the linearizability check.
    pub(super) fn exclude_file(&mut self, name: &str) {
        self.unchecked.insert(name.to_owned());
    }

    /// Excludes these files and folders from the check, because an unmodelled change affects them.
    /// Returns the number of the change, for `readmit_change`.
    pub(super) fn exclude_change(&mut self, files: Vec<String>) -> usize {
        self.unmodelled.push(files);
        self.unmodelled.len() - 1
    }

    /// Undoes `exclude_change`, once it is known that the change did not take effect.
    pub(super) fn readmit_change(&mut self, number: usize) {
        self.unmodelled[number].clear();
    }

    /// Records that a read is known to have returned a wrong result. Only the first description is
    /// kept.
    pub(super) fn record_false_read(&mut self, description: String) {
        self.false_read.get_or_insert(description);
    }

    pub(super) fn false_read(&self) -> Option<&str> {
        self.false_read.as_deref()
    }

    /// Records the uuid and the name of the file that the answer to a write mentions, if any.
    pub(super) fn record_names(&mut self, answer: &jangada_files::Answer) {
        match answer {
            jangada_files::Answer::Created { file, .. } => {
                self.record_name(file.uuid, file.name.as_str());
            }
            jangada_files::Answer::Written(written) => {
                self.record_name(written.file.uuid, written.file.name.as_str());
            }
            jangada_files::Answer::Appended { uuid, name, .. }
            | jangada_files::Answer::Renamed { uuid, name, .. } => {
                self.record_name(*uuid, name.as_str());
            }
            _ => {}
        }
    }

    pub(super) fn record_name(&mut self, uuid: Uuid, name: &str) {
        self.names.record(uuid, name);
    }

    /// Records the names of the files in a folder that was renamed. Both names end with `/`.
    pub(super) fn record_folder(&mut self, from: &str, to: &str) {
        self.names.record_folder(from, to);
    }

    /// Returns the latest name of the referenced file, or the reference itself if the name is
    /// unknown. Unlike a uuid, a name identifies the same file in another run.
    pub(super) fn name_of(&self, reference: &str) -> String {
        self.names.latest(reference)
    }

    /// Returns the latest name of every file, and every uuid.
    pub(super) fn known_files(&self) -> Vec<String> {
        self.names.all()
    }

    /// Returns every name that the referenced file may have had.
    fn possible_names(&self, reference: &str) -> Vec<String> {
        self.names.possible(reference)
    }

    /// Checks whether the answers so far are linearizable.
    pub(super) fn check(&self) -> Result<CheckReport, LinearizabilityError> {
        let (history, gaps) = self.history();
        let summary = check_linearizable(&history)?;
        Ok(CheckReport { summary, gaps })
    }

    /// Returns the calls that can be checked, and what is missing.
    pub(super) fn history(&self) -> (History, Gaps) {
        let mut calls: Vec<Call> =
            self.calls.iter().flat_map(|call| self.possible_calls(call)).collect();
        let unchecked = self.unchecked_files(&calls);
        calls.retain(|call| affected_names(&call.operation).all(|name| !unchecked.contains(name)));

        // Keep the lock calls that do not depend on a file that is left out.
        let checked_files: BTreeSet<&str> =
            calls.iter().flat_map(|call| affected_names(&call.operation)).collect();
        let is_checked = |call: &&LockCall| match (&call.operation, call.outcome()) {
            // A lock is a file, so `NameExists` may mean that an ordinary file command had taken
            // its name. The lock calls alone cannot explain such a refusal, so keep the call only
            // if no file command used that name, whether on a checked or an unchecked file.
            (LockOperation::Take { lock }, LockOutcome::Other(Outcome::NameExists)) => {
                !unchecked.contains(lock) && !checked_files.contains(lock.as_str())
            }
            // A fenced write, which is made under a lock, contains a `change` to a file. Keep it
            // unless that file is left out. Other lock calls have no `change`, and are always kept.
            (operation, _) => {
                operation.change().is_none_or(|change| !unchecked.contains(change.name()))
            }
        };
        let lock_calls: Vec<_> = self.lock_calls.iter().filter(is_checked).cloned().collect();

        let history = History::from_calls(calls).and_then(|mut history| {
            for call in lock_calls {
                history.add_lock_call(call)?;
            }
            Ok(history)
        });
        let history = history.expect("invariant: every moment is later than the one before");
        (history, Gaps { files: unchecked.len(), later: self.full })
    }

    /// Returns the calls that the checker gets for one recorded call. Normally that is the call
    /// itself. But if its outcome is unknown, no answer has revealed which file its reference
    /// meant, so there is a copy of the call for each name that the file may have had.
    fn possible_calls(&self, recorded: &Call) -> Vec<Call> {
        if *recorded.outcome() != Outcome::Unknown {
            return vec![recorded.clone()];
        }
        let operation = &recorded.operation;
        let names = self.possible_names(operation.name());
        let operations = names.iter().map(|name| with_name(operation, name));
        operations.map(|operation| Call { operation, ..recorded.clone() }).collect()
    }

    /// Returns the files that cannot be checked. If a call affects two files, as a rename does, and
    /// one of them cannot be checked, then neither can the other.
    fn unchecked_files(&self, calls: &[Call]) -> BTreeSet<String> {
        // Start with the excluded files, and the files in the excluded folders.
        let mut unchecked = self.unchecked.clone();
        let (folders, files): (Vec<&String>, Vec<&String>) =
            self.unmodelled.iter().flatten().partition(|name| name.ends_with('/'));
        unchecked.extend(files.into_iter().flat_map(|file| self.possible_names(file)));
        let folders: BTreeSet<&str> = folders.into_iter().map(String::as_str).collect();
        let names = calls.iter().flat_map(|call| affected_names(&call.operation));
        let is_in_excluded_folder =
            |name: &&str| name.match_indices('/').any(|(at, _)| folders.contains(&name[..=at]));
        unchecked.extend(names.filter(is_in_excluded_folder).map(str::to_owned));

        // Build a graph in which two files are connected if one call affects both.
        let mut connected: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for call in calls {
            let mut names = affected_names(&call.operation);
            if let (Some(first), Some(second)) = (names.next(), names.next()) {
                connected.entry(first).or_default().push(second);
                connected.entry(second).or_default().push(first);
            }
        }

        // Add every file that is connected to an unchecked file, directly or indirectly.
        let mut pending: Vec<String> = unchecked.iter().cloned().collect();
        while let Some(name) = pending.pop() {
            for other in connected.remove(name.as_str()).unwrap_or_default() {
                if unchecked.insert(other.to_owned()) {
                    pending.push(other.to_owned());
                }
            }
        }
        unchecked
    }

    /// Counts the recorded calls by their outcome.
    pub(super) fn tally(&self) -> CallTally {
        let count = |wanted: fn(&Outcome) -> bool| {
            self.calls.iter().filter(|call| wanted(call.outcome())).count() as u64
        };
        let mut locks = self.lock_events.clone();
        for event in self.lock_calls.iter().filter_map(lock_event) {
            *locks.entry(event).or_default() += 1;
        }
        CallTally {
            locks,
            writes: count(|outcome| *outcome == Outcome::Done),
            reads: count(|outcome| matches!(outcome, Outcome::Observed(_))),
            unknown: count(|outcome| *outcome == Outcome::Unknown),
            unchecked: self.full
                || self.calls.iter().any(|call| self.unchecked.contains(call.operation.name()))
                || self.unmodelled.iter().any(|files| !files.is_empty()),
        }
    }

    /// Returns `now` in nanoseconds, increased if necessary so that timestamps strictly increase.
    fn next_timestamp(&mut self, now: Time) -> u64 {
        self.latest = now.as_nanos().max(self.latest + 1);
        self.latest
    }
}

/// Returns the label under which `CallTally::locks` counts this call, or `None` if it is not
/// counted.
fn lock_event(call: &LockCall) -> Option<&'static str> {
    use LockOperation::{Fenced, Release, Renew, Take};
    use LockOutcome::{LockLost, Other, Token};
    Some(match (&call.operation, call.outcome()) {
        (_, Other(Outcome::Unknown)) => "outcome unknown",
        (_, Token(_)) => "taken",
        (Take { .. }, Other(Outcome::NameExists)) => "busy",
        (Renew { .. }, Other(Outcome::Done)) => "renewed",
        (Renew { .. }, LockLost) => "renewed too late",
        (Release { .. }, Other(Outcome::Done)) => "released",
        (Fenced { .. }, Other(Outcome::Done)) => "fenced write",
        (Fenced { .. }, LockLost) => "fenced off",
        _ => return None,
    })
}

/// Returns what an error says about the effect of the call.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn outcome_of(error: &ClientError) -> Outcome {
    match error {
        ClientError::Refused(Refusal::NoSuchFile { .. }) => Outcome::NoSuchFile,
        ClientError::Refused(Refusal::NameExists { .. }) => Outcome::NameExists,
        // With these refusals, an earlier attempt may have been carried out.
        ClientError::Refused(
            Refusal::SessionExpired { .. }
            | Refusal::AlreadyAcknowledged { .. }
            | Refusal::UnknownAnswer { .. },
        )
        | ClientError::Unknown
        | ClientError::Damaged { .. } => Outcome::Unknown,
        ClientError::Refused(_)
        | ClientError::NotDone(_)
        | ClientError::Source(_)
        | ClientError::Sink(_)
        | ClientError::NotRenewable(_)
        | ClientError::SizeChanged { .. } => Outcome::NotDone,
        _ => unreachable!("invariant: the lint finds a variant that is not listed"),
    }
}

/// Returns a copy of the operation that applies to the file `name`. In an operation on two files,
/// only the first is replaced.
fn with_name(operation: &Operation, name: &str) -> Operation {
    let mut operation = operation.clone();
    match &mut operation {
        Operation::Create { name: file, .. }
        | Operation::Append { name: file, .. }
        | Operation::AppendIf { name: file, .. }
        | Operation::AppendBoth { names: [file, _], .. }
        | Operation::Read { name: file }
        | Operation::Delete { name: file }
        | Operation::Rename { from: file, .. } => name.clone_into(file),
    }
    operation
}

/// Returns the names that an operation affects.
fn affected_names(operation: &Operation) -> impl Iterator<Item = &str> {
    let second = match operation {
        Operation::Rename { to, .. } => Some(to.as_str()),
        Operation::AppendBoth { names: [_, other], .. } => Some(other.as_str()),
        _ => None,
    };
    std::iter::once(operation.name()).chain(second)
}

impl std::fmt::Display for CheckReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", self.summary, self.gaps)
    }
}

impl Gaps {
    pub(super) fn is_empty(self) -> bool {
        self == Self { files: 0, later: false }
    }
}

/// Writes each gap after a semicolon, and nothing if there is none.
impl std::fmt::Display for Gaps {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.files > 0 {
            let files = pluralize(self.files, "file");
            write!(
                f,
                "; {files} not checked: larger than 1 MiB, a lock, or changed with others at once"
            )?;
        }
        if self.later {
            let max_mib = MAX_BYTES >> 20;
            write!(
                f,
                "; calls after the first {MAX_CALLS}, or {max_mib} MiB of contents, not checked"
            )
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create(calls: &mut CallHistory, name: &str, content: Option<&[u8]>) {
        let uuid = Uuid::from_u128(0xabcd_ef00 << 96 | name.len() as u128);
        let name = name.to_owned();
        let pending = calls.begin(0, Time::default(), content, |content| Operation::Create {
            name: name.clone(),
            content,
            replace: false,
        });
        calls.record_name(uuid, &name);
        calls.end(&pending, Time::default(), Some(&name), Outcome::Done);
    }

    fn append(calls: &mut CallHistory, file: &str, name: Option<&str>, outcome: Outcome) {
        let pending = calls.begin(0, Time::default(), Some(b"x"), |content| Operation::Append {
            name: file.to_owned(),
            content,
        });
        calls.end(&pending, Time::default(), name, outcome);
    }

    fn rename(calls: &mut CallHistory, from: &str, to: &str, outcome: Outcome) {
        let pending = calls.begin(0, Time::default(), Some(&[]), |_| Operation::Rename {
            from: from.to_owned(),
            to: to.to_owned(),
        });
        calls.end(&pending, Time::default(), None, outcome);
    }

    fn read(calls: &mut CallHistory, name: &str, content: &str) {
        let pending = calls
            .begin(0, Time::default(), Some(&[]), |_| Operation::Read { name: name.to_owned() });
        let outcome = Outcome::Observed(content.into());
        calls.end(&pending, Time::default(), Some(name), outcome);
    }

    #[test]
    fn detects_append_applied_twice() {
        let mut calls = CallHistory::default();
        create(&mut calls, "a", Some(b"a"));
        append(&mut calls, "a", Some("a"), Outcome::Done);
        read(&mut calls, "a", "ax");
        assert!(calls.check().is_ok());
        read(&mut calls, "a", "axx");
        assert!(calls.check().is_err());
    }

    #[test]
    fn unknown_append_by_uuid_covers_all_names() {
        for (content, holds) in [("ax", true), ("a", true), ("ay", false)] {
            let mut calls = CallHistory::default();
            create(&mut calls, "a", Some(b"a"));
            rename(&mut calls, "a", "b", Outcome::Unknown);
            append(&mut calls, "abcdef", None, Outcome::Unknown);
            read(&mut calls, "b", content);
            assert_eq!(calls.check().is_ok(), holds, "{content}");
        }
    }

    #[test]
    fn unknown_uuid_implies_nothing_about_names() {
        let mut calls = CallHistory::default();
        create(&mut calls, "a", Some(b"a"));
        append(&mut calls, "abcdef", None, Outcome::NoSuchFile);
        assert!(calls.check().is_ok());
        append(&mut calls, "a", None, Outcome::NoSuchFile);
        assert!(calls.check().is_err());
    }

    #[test]
    fn excludes_large_files_and_renamed_ones() {
        let mut calls = CallHistory::default();
        create(&mut calls, "long", None);
        rename(&mut calls, "long", "other", Outcome::Done);
        read(&mut calls, "other", "nonsense");
        let checked = calls.check().unwrap_or_else(|violation| panic!("{violation}"));
        assert!(checked.to_string().contains("; 2 files not checked: larger than 1 MiB, "));
        read(&mut calls, "third", "nonsense");
        assert!(calls.check().is_err());
    }

    /// The read is wrong, and comes after the limit.
    #[test]
    fn checks_only_the_first_calls_unless_it_is_kept_whole() {
        for whole in [false, true] {
            let mut calls = CallHistory { whole, ..CallHistory::default() };
            create(&mut calls, "a", Some(b"a"));
            calls.bytes = MAX_BYTES;
            read(&mut calls, "a", "b");
            let gaps =
                calls.check().ok().map(|checked| checked.to_string().ends_with("not checked"));
            assert_eq!(gaps, (!whole).then_some(true));
        }
    }

    #[test]
    fn checks_the_end_of_a_long_history() {
        let mut calls = CallHistory::default();
        create(&mut calls, "a", Some(b"a"));
        for _ in 0..30_000 {
            read(&mut calls, "a", "a");
        }
        read(&mut calls, "a", "b");
        assert!(calls.check().is_err());
    }

    #[test]
    fn unrecorded_calls_may_explain_later_answers() {
        let mut calls = CallHistory::default();
        create(&mut calls, "a", Some(b"a"));
        let waits = calls.begin(2, Time::default(), Some(b"b"), |content| Operation::Append {
            name: "a".to_owned(),
            content,
        });
        calls.bytes = MAX_BYTES;
        read(&mut calls, "a", "a");
        calls.end(&waits, Time::default(), None, Outcome::NoSuchFile);
        assert!(calls.check().is_ok());
    }

    #[test]
    fn resolves_reference_to_latest_name() {
        let mut calls = CallHistory::default();
        create(&mut calls, "a", Some(b"a"));
        calls.record_name(Uuid::from_u128(0xabcd_ef00 << 96 | 1), "diary");
        for (reference, name) in
            [("abcdef00", "diary"), ("ABCD", "diary"), ("diary", "diary"), ("other", "other")]
        {
            assert_eq!(calls.name_of(reference), name);
        }
    }
}
