//! When the explorer (the model checker for the Raft core) finds a violation, this module replays
//! the path to it and describes each event in words.
//!
//! The explorer eagerly sends every message that a server can send without changing its state, such
//! as a heartbeat. The description includes such an *implied send* only if its message is delivered
//! later on the path. Server states and messages are `u32` numbers from the `TransitionCache`.

use jangada_invariants::Violation;
use jangada_raft::{Index, Payload, Position, ServerId, Term};

use super::server::Action;
use super::server_fact::ServerFact;
use super::state::{State, World};
use super::visited::VisitedStates;

/// A transition on the path to the violation.
struct PathStep {
    /// The number of the server's state before the transition.
    server: u32,
    action: Action,
    /// The implied sends after the transition, in order. Each is the message, the state of its
    /// sender, and the action that caused it.
    implied_sends: Vec<(u32, u32, Action)>,
}

/// Replays the path to the visited state with this number, and the transition from there that
/// violates a property. Returns one line of text for each event.
pub(crate) fn counterexample(
    world: &mut World,
    visited: &VisitedStates,
    number: u32,
) -> Vec<String> {
    let mut steps = Vec::new();
    let mut state = world.initial();

    // The search stored the states on the path, but not the transitions between them. So try each
    // transition from the current state, until one leads to the next stored state.
    //
    // A stored state is in *canonical form*, in which the server IDs may be permuted. The result of
    // a transition must be brought into that form too before it is compared. The form has three
    // parts:
    //
    // * The *row* has the states of the servers and of the invariant monitor. It also counts the
    //   bounded events other than crashes.
    // * The network is the set of messages that can still be delivered.
    // * The crash count says how many crashes have happened on the path (`spent.crashes`).
    for next in visited.path_to(number).into_iter().skip(1) {
        let (target_row, target_network, target_crashes) = visited.canonical(next);
        let is_target = |world: &World, after: &State| {
            if after.spent.crashes != target_crashes {
                return false;
            }
            let (row, network) = world.canonical(after);
            row == *target_row && network == *target_network
        };
        let (step, after) = find_transition(world, &state, |world, result| match result {
            Ok(Some(after)) => is_target(world, after),
            Ok(None) | Err(_) => false,
        });
        steps.push(step);
        state = after.unwrap_or(state);
    }

    // The path ends just before the violation. Find the transition that causes it.
    let (violating_step, _) = find_transition(world, &state, |_, result| result.is_err());
    steps.push(violating_step);
    describe_steps(world, &steps)
}

/// Finds the first transition from `state` whose result `wanted` accepts. Returns the transition
/// and the next state, which is `None` if the transition changes nothing or violates a property.
fn find_transition(
    world: &mut World,
    state: &State,
    wanted: impl Fn(&World, &Result<Option<State>, Violation>) -> bool,
) -> (PathStep, Option<State>) {
    // `moves` lists the possible actions, each with the position of its server in `state.servers`.
    for (place, action) in world.moves(state) {
        let result = world.apply(state, place, action);
        if wanted(world, &result) {
            let implied_sends = std::mem::take(&mut world.implied_sends);
            let step = PathStep { server: state.servers[place], action, implied_sends };
            return (step, result.ok().flatten());
        }
    }
    unreachable!("invariant: a state's number says how it was reached")
}

/// Describes the steps, and the implied sends whose messages are delivered later. To find those, it
/// works backwards from the violation, and tracks the messages that still need a sender.
fn describe_steps(world: &mut World, steps: &[PathStep]) -> Vec<String> {
    // The events to describe, latest first, as pairs of a server state and an action.
    let mut events = Vec::new();
    // The messages that those events deliver, and whose sending has not been found yet.
    let mut needed = Vec::new();
    for step in steps.iter().rev() {
        // Include an implied send only if its message is needed. If a delivery caused the send,
        // then the delivered message is needed in turn.
        for (packet, server, action) in step.implied_sends.iter().rev() {
            if needed.contains(packet) {
                needed.retain(|other| other != packet);
                events.push((*server, *action));
                needed.extend(action.packet());
            }
        }

        // The step itself is always included. The messages that it sends have now found their
        // sender. If it delivers a message (`action.packet()`), that message needs a sender in
        // turn.
        let sent = world.sent(step.server, step.action);
        needed.retain(|packet| !sent.contains(packet));
        events.push((step.server, step.action));
        needed.extend(step.action.packet());
    }
    events.iter().rev().map(|(server, action)| describe(world, *server, *action)).collect()
}

/// Describes one event at a server, followed by its consequences.
fn describe(world: &World, server: u32, action: Action) -> String {
    let cache = &world.cache;
    let id = cache.servers[server].id;
    let what = match action {
        Action::Deliver(packet) => {
            let packet = &cache.packets[packet];
            format!("{id} receives {packet} from {}", packet.from)
        }
        Action::Timer if cache.summaries[server as usize].is_leader => {
            format!("{id}'s heartbeat is due")
        }
        Action::Timer => format!("{id}'s election timer fires"),
        Action::Propose(number) => format!("{id} is given command {number} by a client"),
        Action::Change => format!("{id} is asked for other members"),
        Action::Sync => format!("{id}'s disk finishes its oldest write"),
        Action::Restart => format!("{id} crashes and starts again"),
        Action::Rejoin => format!("{id} loses its disk, and joins again"),
        Action::Reinitialize => format!("{id} loses its disk, and is reinitialized"),
        Action::Read(number) => format!("{id} is given read {number} by a client"),
        Action::Snapshot => format!("{id} takes a snapshot"),
        Action::Downloaded => format!("{id} has downloaded a snapshot"),
    };
    let consequences = match cache.step(server, action) {
        Ok(step) => {
            let mut parts: Vec<_> = step.facts.iter().filter_map(describe_fact).collect();
            for packet in &step.sent {
                parts.push(format!("sends {packet} to {}", packet.to));
            }
            parts
        }
        Err(text) => vec![format!("fails: {text}")],
    };
    if consequences.is_empty() { what } else { format!("{what}: {}", consequences.join("; ")) }
}

/// Describes something that a server reported to the invariant monitor. Returns `None` for the
/// kinds of fact that a counterexample leaves out.
fn describe_fact(fact: &ServerFact) -> Option<String> {
    Some(match fact {
        ServerFact::Started { term, voted_for, log, recovering, .. } => {
            let log: Vec<_> = log.iter().map(|entry| entry.term.to_string()).collect();
            let vote = describe_vote(*term, *voted_for);
            let recovers = if *recovering { ", and recovers" } else { "" };
            format!("has {vote} and a log of the terms [{}]{recovers}", log.join(" "))
        }
        ServerFact::WroteVote { term, voted_for, .. } => {
            format!("saves {}", describe_vote(*term, *voted_for))
        }
        ServerFact::WroteEntries { first, entries, .. } => {
            let entries = entries.iter().zip(first.0..);
            let words = entries.map(|(entry, index)| {
                let position = Position::new(entry.term, Index(index));
                match &entry.payload {
                    Payload::Configuration(configuration) => {
                        format!("{position} ({configuration})")
                    }
                    Payload::NoOp | Payload::Command(_) => position.to_string(),
                }
            });
            format!("writes {}", words.collect::<Vec<_>>().join(" "))
        }
        ServerFact::Became { role, term, why } => format!("{role} in term {term} ({why})"),
        ServerFact::Committed { index } => format!("commits up to {index}"),
        ServerFact::WroteRecovered { .. } => "saves that it has recovered".to_owned(),
        ServerFact::Installed { snapshot, .. } => {
            format!("installs the snapshot up to {}", snapshot.last_included)
        }
        ServerFact::ReadEnded { ticket, index: Some(index) } => {
            format!("answers read {} from the state after {index}", ticket.0)
        }
        ServerFact::ReadEnded { ticket, index: None } => format!("refuses read {}", ticket.0),
        ServerFact::Durable { .. }
        | ServerFact::Sent { .. }
        | ServerFact::Applied { .. }
        | ServerFact::ReadBegan { .. } => return None,
    })
}

fn describe_vote(term: Term, voted_for: Option<ServerId>) -> String {
    match voted_for {
        Some(candidate) => format!("term {term} with a vote for {candidate}"),
        None => format!("term {term} without a vote"),
    }
}
