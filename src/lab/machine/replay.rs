//! This half of the linearizability check for custom state machines applies the committed log to a
//! new copy of the state machine, the *reference*; `order.rs` is the other half. The reference must
//! give the responses that the clients got, and reach the states of the servers.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use jangada_engine::StateMachine;
use jangada_invariants::internal::panic_message;
use jangada_machine::internal::Blueprint;
use jangada_machine::internal::wire::{self, Items, Message, Outcome};
use jangada_raft::{Index, ServerId};

use super::{CommittedLog, MachineCall, MachineOutcome, ServerState, values};

/// A command that reached the machine.
pub(super) struct Execution<'a> {
    pub(super) index: Index,
    /// The session and the serial number of its request.
    pub(super) request: (u64, u64),
    pub(super) command: &'a [u8],
    reply: Option<Vec<u8>>,
}

/// An observation that depends on the state after one entry.
enum Seen<'a> {
    /// A client's command got this reply.
    Reply(&'a MachineCall, &'a [u8]),
    /// A client's query got this answer.
    Answer(&'a MachineCall, &'a [u8]),
    /// A server's state had this digest.
    State(ServerId, [u8; 32]),
}

struct Reference<'a> {
    blueprint: &'a Blueprint,
    machine: Box<dyn StateMachine>,
    /// During a rolling upgrade, a copy of the old version of the state machine. It is dropped once
    /// the log shows that no server can run that version.
    earlier: Option<Box<dyn StateMachine>>,
    /// The entry that is being applied, or was applied last.
    index: Index,
    executions: Vec<Execution<'a>>,
}

/// Replays the log, and returns the commands that it executes. The error describes the first
/// difference from what the clients and servers observed.
pub(super) fn replay<'a>(
    committed_log: &'a CommittedLog,
    blueprint: &'a Blueprint,
    calls: &[MachineCall],
    states: &[ServerState],
) -> Result<Vec<Execution<'a>>, String> {
    let mut seen = by_index(calls, states);
    let machine = blueprint.fresh();
    let executions = Vec::new();
    let earlier = blueprint.earlier().map(Blueprint::fresh);
    let mut reference = Reference { blueprint, machine, earlier, index: Index(0), executions };

    // After each entry, compare the copy with everything that was observed at that index. The state
    // machine is the user's code, so report a panic as a difference.
    let mut compare = |reference: &Reference<'_>| {
        seen.remove(&reference.index).iter().flatten().try_for_each(|it| reference.compare(it))
    };
    let replayed = catch_unwind(AssertUnwindSafe(|| {
        compare(&reference)?;
        committed_log.entries().try_for_each(|(index, entry)| {
            reference.apply(index, entry);
            compare(&reference)
        })
    }));
    replayed.unwrap_or_else(|panic| {
        let name = blueprint.name();
        let message = panic_message(&*panic).unwrap_or_default();
        Err(format!("a new `{name}` panics at entry {}: {message}", reference.index))
    })?;

    // Any observation that is left refers to an index that the committed log does not contain.
    match seen.first_key_value() {
        Some((index, _)) => Err(format!(
            "a client saw the result of log entry {index}, but that entry is not committed"
        )),
        None => Ok(reference.executions),
    }
}

/// Groups the observations by the log index that they depend on.
fn by_index<'a>(
    calls: &'a [MachineCall],
    states: &[ServerState],
) -> BTreeMap<Index, Vec<Seen<'a>>> {
    let mut seen = BTreeMap::<_, Vec<_>>::new();
    for call in calls {
        if let MachineOutcome::Answered { index, reply } = &call.outcome {
            seen.entry(*index).or_default().push(match call.read {
                None => Seen::Reply(call, reply),
                Some(_) => Seen::Answer(call, reply),
            });
        }
    }
    for (server, index, digest) in states {
        seen.entry(*index).or_default().push(Seen::State(*server, *digest));
    }
    seen
}

impl<'a> Reference<'a> {
    /// Applies an entry, and records the commands that it executes. `None` stands for an entry that
    /// is not for the state machine.
    fn apply(&mut self, index: Index, entry: Option<&'a Bytes>) {
        self.index = index;
        let Some(entry) = entry else { return self.machine.skip(index) };
        self.apply_to_earlier(index, entry);
        let outcome = self.machine.apply(index, entry);
        if let Some(request) = self.machine.last_executed()
            && let Some(Message::Request { commands, .. }) = Message::parse(entry)
        {
            for (command, reply) in values(commands).zip(results(&outcome)) {
                let reply = reply.map(<[u8]>::to_vec);
                if let Some(command) = command {
                    self.executions.push(Execution { index, request, command, reply });
                }
            }
        }
    }

    /// Applies an entry to the old version's copy, or drops that copy if the entry raises the
    /// cluster's version beyond it.
    fn apply_to_earlier(&mut self, index: Index, entry: &Bytes) {
        let Some((copy, program)) = self.earlier.as_mut().zip(self.blueprint.earlier()) else {
            return;
        };
        match Message::parse(entry) {
            Some(Message::Raise(version) | Message::Open { bootstraps_at: Some(version), .. })
                if version > program.version() =>
            {
                self.earlier = None;
            }
            _ => drop(copy.apply(index, entry)),
        }
    }

    /// Whether an upgrade in progress excuses an unexpected answer. It does if the old version
    /// gives that answer. It also does if the old version does not know the query, because such a
    /// query may read data that is not stored yet.
    fn is_allowed_by_upgrade(&self, query: &Bytes, got: &[u8]) -> bool {
        self.earlier.as_ref().is_some_and(|earlier| {
            let outcome = earlier.query(query);
            results(&outcome).next().flatten().is_none_or(|it| self.blueprint.same_answer(it, got))
        })
    }

    /// Compares an observation with the reference, which has just applied the observation's entry.
    fn compare(&self, seen: &Seen<'_>) -> Result<(), String> {
        let blueprint = self.blueprint;
        let index = self.index;
        let copy = || format!("a new `{}` that applies the same commands", blueprint.name());
        let differs = |call: &MachineCall,
                       got,
                       own: Option<&[u8]>,
                       json: fn(&Blueprint, &[u8]) -> String| {
            let own = own.map_or_else(|| "nothing".to_owned(), |own| json(blueprint, own));
            let got = json(blueprint, got);
            Err(format!("`{}` returns {got} at entry {index}, but {own} in {}", call.text, copy()))
        };

        match *seen {
            Seen::Reply(call, got) => {
                // One entry may contain several commands.
                let mut here = self.executions.iter().rev().take_while(|it| it.index == index);
                match here.find(|it| it.command == call.request).map(|it| it.reply.as_deref()) {
                    None => Err(format!(
                        "the client was told that `{}` was applied at entry {index}, but that \
                         entry does not contain it",
                        call.text
                    )),
                    Some(own) if own == Some(got) => Ok(()),
                    Some(own) => differs(call, got, own, Blueprint::reply_to_json),
                }
            }
            Seen::Answer(call, got) => {
                let query = wire::query(blueprint.name(), Some(&call.request));
                let outcome = self.machine.query(&query);
                match results(&outcome).next().flatten() {
                    Some(own) if blueprint.same_answer(own, got) => Ok(()),
                    _ if self.is_allowed_by_upgrade(&query, got) => Ok(()),
                    own => differs(call, got, own, Blueprint::answer_to_json),
                }
            }
            Seen::State(_, digest) if digest == self.machine.digest() => Ok(()),
            Seen::State(server, _) => {
                Err(format!("after entry {index}, {server} has another state than {}", copy()))
            }
        }
    }
}

/// Decodes a state machine's output into the replies to its commands, or the answer to its query.
fn results(outcome: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    values(match Outcome::parse(outcome) {
        Some(Outcome::Done { results, .. }) => results,
        _ => Items::default(),
    })
}
