//! Derives the events that tell a sandbox's invariant monitor what a log entry has done to locks.
//!
//! The monitor's job is to find mistakes in the file store's record of its locks. Events that were
//! read from that record would repeat its mistakes. Wherever possible, the events are therefore
//! derived from the command and its response.
//!
//! Events identify a lock by the log index in its fencing token. A lock is a file, so a command
//! that deletes or replaces a file may also end a lock. Each such file gets a `Removed` event.

use bytes::Bytes;
use jangada_files::internal::command_of;
use jangada_files::internal::prelude::*;
use jangada_files::{Answer, ChangeKind, Command, FileStore};
use jangada_invariants::internal::LockEvent;
use jangada_raft::Index;

/// Returns the lock events of the entry at `index`, which the store has just applied. `payload` is
/// the entry's encoded command, and `answer` is the store's encoded response to it.
pub(crate) fn lock_events(
    store: &FileStore,
    index: Index,
    payload: &Bytes,
    answer: &Bytes,
) -> Vec<LockEvent> {
    let mut events = Vec::new();
    match Answer::decode(answer) {
        Ok(Answer::Renewed(lock)) => events.push(LockEvent::Renewed { token: lock.token.index() }),
        // The answer only counts the expired locks, so the store has to name them. `touched_locks`
        // lists the locks that this entry has changed, with `None` for those that no longer exist.
        Ok(Answer::Expired { .. }) => {
            let gone = store.touched_locks().filter(|(_, lock)| lock.is_none());
            events.extend(gone.map(|(token, _)| LockEvent::Expired { token }));
        }
        // Any other request has events only if it was executed. A retry is not: it only gets the
        // stored answer of its first attempt, and `last_executed` is then `None`.
        Ok(answer) if store.last_executed().is_some() => {
            if let Some(command) = command_of(payload) {
                // The changes after the previous entry are exactly those of this entry.
                let deletions = store
                    .changes_since(index.0 - 1)
                    .filter(|change| matches!(change.kind, ChangeKind::Deleted { .. }));
                let deleted_files: Vec<_> = deletions.map(|change| change.uuid).collect();
                add_events(&command, &answer, &mut events);

                // Not every answer names the files that its command has deleted, so add the missing
                // ones from the store's list of changes.
                for file in deleted_files {
                    let has_event = events.iter().any(
                        |event| matches!(event, LockEvent::Removed { file: uuid } if *uuid == file),
                    );
                    if !has_event {
                        events.push(LockEvent::Removed { file });
                    }
                }
            }
        }
        _ => {}
    }
    events
}

/// Appends the events of a command that was executed, including those of its nested commands.
fn add_events(command: &Command, answer: &Answer, events: &mut Vec<LockEvent>) {
    let removed = |file| LockEvent::Removed { file };

    // These commands are executed only if their fencing token has passed the store's check.
    if let Command::IfLock { token, .. } | Command::Release { token } = command {
        events.push(LockEvent::Passed { token: token.index() });
    }

    match (command, answer) {
        (
            Command::If { command, .. }
            | Command::IfVersion { command, .. }
            | Command::IfLock { command, .. }
            | Command::When { command, .. },
            _,
        ) => add_events(command, answer, events),
        (Command::Batch { parts }, Answer::Batch(answers)) => {
            for (part, answer) in parts.iter().zip(answers) {
                add_events(&part.command, answer, events);
            }
        }
        (_, Answer::Acquired { lock, replaced, .. }) => {
            events.extend(replaced.map(removed));
            events.push(LockEvent::Taken {
                file: lock.uuid,
                token: lock.token.index(),
                ttl: lock.ttl,
            });
        }
        (_, Answer::Created { replaced, .. }) => events.extend(replaced.map(removed)),
        (_, Answer::Written(written)) => events.extend(written.replaced.map(removed)),
        (_, Answer::Deleted { uuid, .. }) => events.push(removed(*uuid)),
        _ => {}
    }
}
