//! This module turns a state machine's log entries into short texts for events and error messages,
//! and tells whether an outcome is a refusal.

use jangada_files::escape_control;

use crate::machine::any::AnyMachine;
use crate::value::to_json;
use crate::wire::backup::describe_step;
use crate::wire::{AUDIT, Item, Message, Outcome, edition_of};

/// The most characters of a command that are shown in events, and in errors.
const IN_EVENTS: usize = 100;
const IN_ERRORS: usize = 1000;

/// Describes an entry by its first command, as short JSON.
pub fn entry<M: AnyMachine>(entry: &[u8]) -> String {
    match Message::parse(entry) {
        Some(Message::Open { .. }) => "open a session".to_owned(),
        Some(Message::Tick) => match edition_of(entry) {
            Some(edition) => format!("raise the edition to {edition}"),
            None => "wake the machine".to_owned(),
        },
        Some(Message::Raise(version)) => format!("raise the version to {version}"),
        Some(Message::Request { mut commands, .. }) => {
            let first = command::<M>(commands.next(), IN_EVENTS);
            match commands.count() {
                0 => first,
                more => format!("{first} and {more} more"),
            }
        }
        None if AUDIT == entry => "compare the records".to_owned(),
        Some(Message::Query { .. }) | None => {
            describe_step(entry).unwrap_or("an unreadable command").to_owned()
        }
    }
}

/// Describes one of the calls into the application's code that an entry causes. `place` is 0 for
/// the call of `wake`, and counts the entry's commands, or its migration, from 1.
pub(crate) fn call<M: AnyMachine>(entry: &[u8], place: usize) -> String {
    match (Message::parse(entry), place.checked_sub(1)) {
        (Some(Message::Request { mut commands, .. }), Some(before)) => {
            // The failure that is being described may be a panic in decoding this command.
            let shown =
                std::panic::catch_unwind(move || command::<M>(commands.nth(before), IN_ERRORS));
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

/// Whether an entry was refused: it was not executed, or it had commands and none of them reached
/// the state machine.
pub(crate) fn is_refusal(outcome: &[u8]) -> bool {
    match Outcome::parse(outcome) {
        Some(Outcome::Done { results, .. }) => {
            let mut results = results.peekable();
            results.peek().is_some() && results.all(|result| result == Item::Unreadable)
        }
        _ => true,
    }
}
