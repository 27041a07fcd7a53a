//! What lies between the log and a machine of any kind: sessions, which apply each request once
//! (Raft thesis, section 6.3), and the decoding of commands and queries.
//!
//! The table is that of the file store. A session has one request at a time, which acknowledges all
//! before it, and may carry many commands. So a session keeps one outcome.

use bytes::Bytes;
use jangada_files::session::{RequestId, Session, Sessions};
use jangada_files::{Limits, Refusal, checksum, escape_control};
use jangada_raft::Index;
use serde::{Deserialize, Serialize};

use crate::machine::AnyMachine;
use crate::value::{decode, to_json};
use crate::wire::{self, Item, Message, Outcome};

/// The most sessions; one more expires the least recently used. Like the next two, this determines
/// what entries do, and is therefore part of the format.
const MAX_SESSIONS: usize = 4096;
/// The most bytes of all kept outcomes; beyond it, the sessions with the largest expire.
const MAX_KEPT_BYTES: u64 = 64 << 20;
/// Once an outcome has this many bytes, the other commands of its request are left for the next
/// one. With the largest reply on top, it still fits into a message.
const FULL_OUTCOME_BYTES: usize = 1 << 20;
/// The most characters of a command that are shown in events.
const MAX_DESCRIPTION: usize = 100;

/// The sessions of one copy of a machine.
pub(crate) struct SessionTable {
    sessions: Sessions,
    limits: Limits,
    /// The outcome of the last entry.
    outcome: Vec<u8>,
    last_executed: Option<(u64, u64)>,
}

/// A session as it is stored.
#[derive(Serialize, Deserialize)]
pub(crate) struct SavedSession {
    id: u64,
    last_used: u64,
    acknowledged: u64,
    /// By serial number.
    outcomes: Vec<(u64, Bytes)>,
}

impl Default for SessionTable {
    fn default() -> Self {
        Self {
            sessions: Sessions::default(),
            limits: Limits {
                sessions: MAX_SESSIONS,
                answer_bytes: MAX_KEPT_BYTES,
                unacknowledged: 1,
                ..Limits::default()
            },
            outcome: Vec::new(),
            last_executed: None,
        }
    }
}

impl SessionTable {
    /// Applies an entry, by passing each command that is new to `execute`. Returns the outcome.
    ///
    /// # Errors
    /// Why the server must stop: the error of `execute`, or that the entry is for another version
    /// of the program. The table is then of no use.
    pub(crate) fn apply<M: AnyMachine>(
        &mut self,
        index: Index,
        entry: &[u8],
        mut execute: impl FnMut(M::Command) -> Result<M::Reply, String>,
    ) -> Result<&[u8], String> {
        let Some((session, serial, commands)) = self.admit(M::NAME, index, entry)? else {
            return Ok(&self.outcome);
        };
        for command in commands {
            let Item::Value(command) = command else {
                Item::Unreadable.put(&mut self.outcome);
                continue;
            };
            // A leader has read it, and so do all servers of that version: refusing it would be
            // the beginning of another history.
            let command = decode(command).map_err(|reason| unreadable(M::NAME, index, &reason))?;
            wire::put_result(&execute(command)?, &mut self.outcome);
            if self.outcome.len() >= FULL_OUTCOME_BYTES {
                break;
            }
        }
        record(&mut self.sessions, session, serial, &self.outcome);
        self.sessions.expire_largest(session, &self.limits);
        self.last_executed = Some((session, serial));
        Ok(&self.outcome)
    }

    /// Begins the outcome. Returns the session, serial number and commands of a new request.
    fn admit<'a>(
        &mut self,
        name: &str,
        index: Index,
        entry: &'a [u8],
    ) -> Result<Option<(u64, u64, wire::Items<'a>)>, String> {
        self.last_executed = None;
        self.outcome.clear();
        self.outcome.shrink_to(2 * FULL_OUTCOME_BYTES);
        let outcome = match Message::parse(entry) {
            Some(Message::Open { machine }) if machine == name.as_bytes() => {
                self.sessions.open(index.0, &self.limits);
                Outcome::done(index)
            }
            Some(Message::Open { .. }) => Outcome::WrongMachine,
            Some(Message::Request { session, serial, commands }) => {
                let id = RequestId { session, serial, acknowledged: serial };
                match self.sessions.admit(index.0, id, &self.limits) {
                    Ok(None) => {
                        Outcome::done(index).put(&mut self.outcome);
                        return Ok(Some((session, serial, commands)));
                    }
                    Ok(Some(known)) => {
                        self.outcome.extend_from_slice(&known);
                        return Ok(None);
                    }
                    Err(Refusal::SessionExpired { .. }) => Outcome::Expired,
                    // Its client has given up on it, and sent the next one.
                    Err(_) => Outcome::NotUnderstood,
                }
            }
            None if wire::is_newer(entry) => {
                return Err(unreadable(name, index, "its format is that of a later jangada"));
            }
            Some(Message::Query { .. }) | None => Outcome::NotUnderstood,
        };
        outcome.put(&mut self.outcome);
        Ok(None)
    }

    /// Returns the session and serial number of the last entry, if it was a new request.
    pub(crate) fn last_executed(&self) -> Option<(u64, u64)> {
        self.last_executed
    }

    /// Returns a checksum of the table, which covers the last replies of each session.
    pub(crate) fn checksum(&self) -> u64 {
        self.sessions.checksum()
    }

    /// Returns a session; `None` if it does not exist.
    fn save(&self, id: u64) -> Option<SavedSession> {
        let session = self.sessions.get(id)?;
        let kept = session.replies().iter();
        let outcomes = kept.map(|it| (it.serial, Bytes::copy_from_slice(&it.reply))).collect();
        let (last_used, acknowledged) = (session.last_used, session.acknowledged);
        Some(SavedSession { id, last_used, acknowledged, outcomes })
    }

    pub(crate) fn save_all(&self) -> Vec<SavedSession> {
        self.sessions.ids().filter_map(|id| self.save(id)).collect()
    }

    pub(crate) fn restore(saved: impl IntoIterator<Item = SavedSession>) -> Self {
        let mut table = Self::default();
        for SavedSession { id, last_used, acknowledged, outcomes } in saved {
            if !table.sessions.has(id) {
                table.sessions.insert(id, Session::new(last_used, acknowledged));
            }
            for (serial, outcome) in outcomes {
                record(&mut table.sessions, id, serial, &outcome);
            }
        }
        table
    }
}

/// Keeps an outcome. Its checksum ignores the order of the bytes: a reply may hold a `HashMap`,
/// which is no reason to stop a server.
fn record(sessions: &mut Sessions, session: u64, serial: u64, outcome: &[u8]) {
    let checksums = outcome.iter().map(|&byte| checksum::mix(0, byte.into()));
    sessions.record_with(session, serial, outcome.into(), checksums.fold(0, u64::wrapping_add));
}

#[cold]
fn unreadable(machine: &str, index: Index, reason: &str) -> String {
    format!(
        "this program cannot read entry {index} of the machine `{machine}` ({reason}): another \
         version of it wrote the entry; start one that can read it, and nothing is lost"
    )
}

/// Strikes from an entry what this program cannot read, before a leader proposes it. So all servers
/// refuse the same commands, whichever version they run.
pub(crate) fn screen<M: AnyMachine>(entry: Bytes) -> Bytes {
    let is_readable = |command: &Item<'_>| matches!(command, Item::Value(command) if decode::<M::Command>(command).is_ok());
    match Message::parse(&entry) {
        Some(Message::Request { session, serial, commands })
            if !commands.into_iter().all(|command| is_readable(&command)) =>
        {
            let struck = commands.map(|it| if is_readable(&it) { it } else { Item::Unreadable });
            wire::request(session, serial, struck)
        }
        Some(_) => entry,
        None => Bytes::new(),
    }
}

/// Passes a query to `execute`, and returns the outcome.
///
/// # Errors
/// That of `execute`.
pub(crate) fn answer<M: AnyMachine, E>(
    query: &[u8],
    execute: impl FnOnce(M::Query) -> Result<M::Answer, E>,
) -> Result<Bytes, E> {
    let mut outcome = Vec::with_capacity(32);
    match Message::parse(query) {
        Some(Message::Query { machine, mut query }) if machine == M::NAME.as_bytes() => {
            Outcome::done(Index(0)).put(&mut outcome);
            match query.next() {
                Some(Item::Value(query)) => match decode(query) {
                    Ok(query) => wire::put_result(&execute(query)?, &mut outcome),
                    Err(_) => Item::Unreadable.put(&mut outcome),
                },
                Some(_) => Item::Unreadable.put(&mut outcome),
                None => {}
            }
        }
        Some(Message::Query { .. }) => Outcome::WrongMachine.put(&mut outcome),
        _ => Outcome::NotUnderstood.put(&mut outcome),
    }
    Ok(outcome.into())
}

/// Describes an entry by its first command, as short JSON.
pub(crate) fn describe<M: AnyMachine>(entry: &[u8]) -> String {
    match Message::parse(entry) {
        Some(Message::Open { .. }) => "open a session".to_owned(),
        Some(Message::Request { mut commands, .. }) => {
            let first = match commands.next() {
                Some(Item::Value(command)) => shorten(&to_json::<M::Command>(command)),
                Some(_) => "an unreadable command".to_owned(),
                None => "no command".to_owned(),
            };
            match commands.count() {
                0 => first,
                more => format!("{first} and {more} more"),
            }
        }
        Some(Message::Query { .. }) | None => "an unreadable command".to_owned(),
    }
}

fn shorten(json: &str) -> String {
    match json.char_indices().nth(MAX_DESCRIPTION) {
        Some((end, _)) => format!("{}...", escape_control(&json[..end])),
        None => escape_control(json).into_owned(),
    }
}

/// Whether no command of an entry reached the machine, although it had some.
pub(crate) fn is_refusal(outcome: &[u8]) -> bool {
    match Outcome::parse(outcome) {
        Some(Outcome::Done { results, .. }) => {
            let mut results = results.peekable();
            results.peek().is_some() && results.all(|result| result == Item::Unreadable)
        }
        _ => true,
    }
}
