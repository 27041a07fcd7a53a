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

/// A command that the reference executed while it applied the log.
pub(super) struct Execution<'a> {
    pub(super) index: Index,
    /// The session and the serial number of its request.
    pub(super) request: (u64, u64),
    pub(super) command: &'a [u8],
    reply: Option<Vec<u8>>,
}

/// Something that a client or a server observed at one log index, and that the reference must
/// reproduce.
enum Observation<'a> {
    /// A client's command got this reply.
    Reply(&'a MachineCall, &'a [u8]),
    /// A client's query got this answer.
    Answer(&'a MachineCall, &'a [u8]),
    /// A server's state had this digest.
    State(ServerId, [u8; 32]),
}

/// The new copy of the state machine, with the progress of its replay.
struct Reference<'a> {
    /// Creates copies of the user's state machine, and formats its values.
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
    let mut observations = by_index(calls, states);
    let mut reference = Reference {
        blueprint,
        machine: blueprint.fresh(),
        earlier: blueprint.earlier().map(Blueprint::fresh),
        index: Index(0),
        executions: Vec::new(),
    };

    // After each entry, compare the reference with everything that was observed at that index. The
    // state machine is the user's code, so report a panic as a difference.
    let mut compare = |reference: &Reference<'_>| {
        let at_this_index = observations.remove(&reference.index).unwrap_or_default();
        at_this_index.iter().try_for_each(|observation| reference.compare(observation))
    };
    let replayed = catch_unwind(AssertUnwindSafe(|| {
        // Begin with the observations of the initial state, at index 0.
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
    match observations.first_key_value() {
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
) -> BTreeMap<Index, Vec<Observation<'a>>> {
    let mut observations = BTreeMap::<_, Vec<_>>::new();
    for call in calls {
        if let MachineOutcome::Answered { index, reply } = &call.outcome {
            observations.entry(*index).or_default().push(match call.read {
                None => Observation::Reply(call, reply),
                Some(_) => Observation::Answer(call, reply),
            });
        }
    }
    for (server, index, digest) in states {
        observations.entry(*index).or_default().push(Observation::State(*server, *digest));
    }
    observations
}

impl<'a> Reference<'a> {
    /// Applies an entry, and records the commands that it executes. `None` stands for an entry that
    /// is not for the state machine.
    fn apply(&mut self, index: Index, entry: Option<&'a Bytes>) {
        self.index = index;
        let Some(entry) = entry else { return self.machine.skip(index) };
        self.apply_to_earlier(index, entry);
        let outcome = self.machine.apply(index, entry);

        // `last_executed` is `None` unless the entry was a new request. So a retry, which is only
        // answered from its session, does not count as an execution.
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
        let Some(old_machine) = self.earlier.as_mut() else { return };
        let Some(old_blueprint) = self.blueprint.earlier() else { return };
        // Two entries set the version: `Raise`, and the `Open` of the cluster's first session,
        // which says at which version the cluster begins.
        match Message::parse(entry) {
            Some(Message::Raise(version) | Message::Open { bootstraps_at: Some(version), .. })
                if version > old_blueprint.version() =>
            {
                self.earlier = None;
            }
            _ => drop(old_machine.apply(index, entry)),
        }
    }

    /// Returns whether a rolling upgrade explains why a client got an answer that differs from the
    /// reference's. There are two such cases:
    ///
    /// - The old version of the state machine gives the answer that the client got.
    /// - The old version does not know the query, and so gives no answer. Any answer is then
    ///   accepted, because such a query may read data that is not stored yet.
    fn is_allowed_by_upgrade(&self, query: &Bytes, got: &[u8]) -> bool {
        let Some(old_machine) = &self.earlier else { return false };
        let outcome = old_machine.query(query);
        let old_answer = results(&outcome).next().flatten();
        old_answer.is_none_or(|answer| self.blueprint.same_answer(answer, got))
    }

    /// Compares an observation with the reference, which has just applied the observation's entry.
    fn compare(&self, observation: &Observation<'_>) -> Result<(), String> {
        let blueprint = self.blueprint;
        let index = self.index;
        let describe_reference =
            || format!("a new `{}` that applies the same commands", blueprint.name());

        // Builds the error for a call whose client received `got`, whereas the reference gives
        // `expected`.
        let mismatch = |call: &MachineCall,
                        got,
                        expected: Option<&[u8]>,
                        to_json: fn(&Blueprint, &[u8]) -> String| {
            let expected =
                expected.map_or_else(|| "nothing".to_owned(), |value| to_json(blueprint, value));
            let got = to_json(blueprint, got);
            Err(format!(
                "`{}` returns {got} at entry {index}, but {expected} in {}",
                call.text,
                describe_reference()
            ))
        };

        match *observation {
            Observation::Reply(call, got) => {
                // One entry may contain several commands, so look for the command of this call.
                let mut in_this_entry =
                    self.executions.iter().rev().take_while(|execution| execution.index == index);
                let matching = in_this_entry.find(|execution| execution.command == call.request);
                match matching.map(|execution| execution.reply.as_deref()) {
                    None => Err(format!(
                        "the client was told that `{}` was applied at entry {index}, but that \
                         entry does not contain it",
                        call.text
                    )),
                    Some(expected) if expected == Some(got) => Ok(()),
                    Some(expected) => mismatch(call, got, expected, Blueprint::reply_to_json),
                }
            }
            Observation::Answer(call, got) => {
                let query = wire::query(blueprint.name(), Some(&call.request));
                let outcome = self.machine.query(&query);
                match results(&outcome).next().flatten() {
                    Some(expected) if blueprint.same_answer(expected, got) => Ok(()),
                    _ if self.is_allowed_by_upgrade(&query, got) => Ok(()),
                    expected => mismatch(call, got, expected, Blueprint::answer_to_json),
                }
            }
            Observation::State(_, digest) if digest == self.machine.digest() => Ok(()),
            Observation::State(server, _) => Err(format!(
                "after entry {index}, {server} has another state than {}",
                describe_reference()
            )),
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
