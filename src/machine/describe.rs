//! This module turns a state machine's log entries into short texts for events and error messages,
//! and tells whether an entry's outcome (its encoded result) is a refusal.

use jangada_files::escape_control;

use crate::machine::any::AnyMachine;
use crate::value::to_json;
use crate::wire::backup::describe_step;
use crate::wire::{AUDIT, Item, Message, Outcome, edition_of};

/// The maximum number of characters of a command that an event shows.
const MAX_CHARS_IN_EVENTS: usize = 100;
/// The maximum number of characters of a command that an error message shows.
const MAX_CHARS_IN_ERRORS: usize = 1000;

/// Describes a log entry in a few words. An entry with commands is described by the JSON of its
/// first command, and the number of further commands.
pub fn entry<M: AnyMachine>(entry: &[u8]) -> String {
    match Message::parse(entry) {
        Some(Message::Open { .. }) => "open a session".to_owned(),
        // A tick is an entry without commands. It either triggers the state machine's alarm, or
        // raises its edition: the set of rules by which it applies entries.
        Some(Message::Tick) => match edition_of(entry) {
            Some(edition) => format!("raise the edition to {edition}"),
            None => "wake the machine".to_owned(),
        },
        Some(Message::Raise(version)) => format!("raise the version to {version}"),
        Some(Message::Request { mut commands, .. }) => {
            let first = command::<M>(commands.next(), MAX_CHARS_IN_EVENTS);
            match commands.count() {
                0 => first,
                more => format!("{first} and {more} more"),
            }
        }
        None if AUDIT == entry => "compare the records".to_owned(),
        // The only other valid entries are the steps of a backup's import.
        Some(Message::Query { .. }) | None => {
            describe_step(entry).unwrap_or("an unreadable command").to_owned()
        }
    }
}

/// Describes one call into the application's code, for an error message. An entry can cause several
/// calls, and `place` selects one: 0 is the call of `wake`, 1 is the entry's first command or its
/// migration, 2 is its second command, and so on.
pub(crate) fn call<M: AnyMachine>(entry: &[u8], place: usize) -> String {
    match (Message::parse(entry), place.checked_sub(1)) {
        (Some(Message::Request { mut commands, .. }), Some(position)) => {
            // Showing the command decodes it. The failure that is being reported may have been a
            // panic in that very decoding, so catch a second panic.
            let shown = std::panic::catch_unwind(move || {
                command::<M>(commands.nth(position), MAX_CHARS_IN_ERRORS)
            });
            format!("the command {}", shown.as_deref().unwrap_or("that it cannot decode"))
        }
        (Some(Message::Raise(version)), Some(_)) => format!("the migration to version {version}"),
        _ => "the call of `wake`".to_owned(),
    }
}

/// Shows a command as JSON, truncated to `max_chars` characters.
fn command<M: AnyMachine>(command: Option<Item<'_>>, max_chars: usize) -> String {
    let json = match command {
        Some(Item::Value(command)) => to_json::<M::Command>(command),
        Some(_) => return "an unreadable command".to_owned(),
        None => return "no command".to_owned(),
    };
    match json.char_indices().nth(max_chars) {
        Some((end, _)) => format!("{}...", escape_control(&json[..end])),
        None => escape_control(&json).into_owned(),
    }
}

/// Returns whether the entry with this outcome was refused: it was not executed, or it had commands
/// and none of them reached the state machine. Such commands have the result `Item::Unreadable`.
pub(crate) fn is_refusal(outcome: &[u8]) -> bool {
    match Outcome::parse(outcome) {
        Some(Outcome::Done { results, .. }) => {
            let mut results = results.peekable();
            let had_commands = results.peek().is_some();
            had_commands && results.all(|result| result == Item::Unreadable)
        }
        _ => true,
    }
}
