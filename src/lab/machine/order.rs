//! This half of the linearizability check for custom state machines compares the committed log with
//! the clients' calls; `replay.rs` is the other half. An *execution* is a command that the log
//! applied. Each execution must belong to a call, in an order that agrees with when the calls began
//! and ended.

use std::collections::{BTreeMap, VecDeque};

use jangada_engine::Consistency;
use jangada_machine::internal::Blueprint;
use jangada_raft::Index;

use super::replay::Execution;
use super::{MachineCall, MachineOutcome};

/// An answered call, with the number of executions that its answer reflects, including its own.
#[derive(Clone, Copy)]
struct Sighting<'a> {
    commands: usize,
    call: &'a MachineCall,
}

/// A call and its *predecessor*. Of the calls that ended before this call began, the predecessor is
/// the one that saw the most executions.
type Timed<'a> = (&'a MachineCall, Option<Sighting<'a>>);

/// Checks the order of `calls`, which must be sorted by when they began. The replay has already
/// shown that each answered command was executed at the index of its answer.
pub(super) fn check(
    machine: &Blueprint,
    calls: &[MachineCall],
    executions: &[Execution<'_>],
) -> Result<(), String> {
    let calls = with_predecessors(calls, executions);
    check_queries(machine, &calls, executions)?;
    check_commands(machine, &calls, executions)
}

fn sighting<'a>(call: &'a MachineCall, executions: &[Execution<'_>]) -> Option<Sighting<'a>> {
    let MachineOutcome::Answered { index, .. } = call.outcome else { return None };
    Some(Sighting { commands: executions.partition_point(|it| it.index <= index), call })
}

/// Pairs each call with its predecessor.
fn with_predecessors<'a>(calls: &'a [MachineCall], executions: &[Execution<'_>]) -> Vec<Timed<'a>> {
    let ended = calls.iter().filter_map(|call| Some((call.ended?, sighting(call, executions)?)));
    let mut ended: Vec<_> = ended.collect();
    ended.sort_by_key(|(at, _)| *at);
    let mut ended = ended.into_iter().peekable();

    // Sweep over the calls by start time, and keep the best of those that have ended so far.
    let mut predecessor = None::<Sighting<'_>>;
    let mut timed = Vec::with_capacity(calls.len());
    for call in calls {
        while let Some((_, seen)) = ended.next_if(|(at, _)| *at < call.began) {
            if predecessor.is_none_or(|best| seen.commands > best.commands) {
                predecessor = Some(seen);
            }
        }
        timed.push((call, predecessor));
    }
    timed
}

/// Checks that each query sees every command that another call had seen before the query began.
/// Queries with `Consistency::Stale` are exempt.
fn check_queries(
    machine: &Blueprint,
    calls: &[Timed<'_>],
    executions: &[Execution<'_>],
) -> Result<(), String> {
    for (call, before) in calls {
        if call.read.is_some_and(|consistency| consistency != Consistency::Stale)
            && let Some((seen, before)) = sighting(call, executions).zip(*before)
            && seen.commands < before.commands
        {
            return Err(format!(
                "{} is a stale read: it misses {}, although {} had been answered before it began",
                describe(call),
                describe_execution(machine, &executions[seen.commands]),
                describe(before.call)
            ));
        }
    }
    Ok(())
}

/// Checks that each execution has a call of its own, and that no client saw the execution before
/// that call began.
fn check_commands(
    machine: &Blueprint,
    calls: &[Timed<'_>],
    executions: &[Execution<'_>],
) -> Result<(), String> {
    // Queue the calls by command and, if they were answered, by index. Equal commands are
    // interchangeable, so the earliest call is the best match for each execution.
    let mut unused = BTreeMap::<(&[u8], Option<Index>), VecDeque<Timed<'_>>>::new();
    for timed @ (call, _) in calls.iter().filter(|(call, _)| call.read.is_none()) {
        let index = match call.outcome {
            MachineOutcome::Answered { index, .. } => Some(index),
            MachineOutcome::Unknown => None,
            MachineOutcome::NotApplied => continue,
        };
        unused.entry((&call.request, index)).or_default().push_back(*timed);
    }

    // Match the executions in log order. No request may be executed twice.
    let mut requests = BTreeMap::new();
    for (place, execution) in executions.iter().enumerate() {
        let Execution { index, command, request, .. } = *execution;
        let described = || describe_execution(machine, execution);
        let first = *requests.entry(request).or_insert(index);
        if first != index {
            return Err(format!(
                "{} is a retry of entry {first}, and was applied a second time",
                described()
            ));
        }

        // Prefer a call that was answered with this index to one whose outcome is unknown.
        let mut take = |index| unused.get_mut(&(command, index))?.pop_front();
        match take(Some(index)).or_else(|| take(None)) {
            Some((call, Some(before))) if place < before.commands => {
                return Err(format!(
                    "{} is applied at entry {index}, which {} had seen before it began",
                    describe(call),
                    describe(before.call)
                ));
            }
            Some(_) => {}
            None => {
                return Err(format!(
                    "{} is applied, {}",
                    described(),
                    why_no_call_matches(calls, command)
                ));
            }
        }
    }

    // An answered call that is left over shares its execution with another call.
    let left_over = unused.iter().find_map(|((_, index), calls)| index.zip(calls.front()));
    if let Some((index, (call, _))) = left_over {
        return Err(format!(
            "{} received the reply of entry {index}, which belongs to another call",
            describe(call)
        ));
    }
    Ok(())
}

/// Says why no call is left for an execution of this command.
fn why_no_call_matches(calls: &[Timed<'_>], command: &[u8]) -> String {
    let is_refused = |call: &&MachineCall| {
        let is_equal = call.read.is_none() && call.request == command;
        is_equal && matches!(call.outcome, MachineOutcome::NotApplied)
    };
    match calls.iter().map(|(call, _)| *call).find(is_refused) {
        Some(call) => format!("although {} was told that it is not", describe(call)),
        None => "more often than it was proposed".to_owned(),
    }
}

fn describe(call: &MachineCall) -> String {
    format!("`{}` (client {}, at {} s)", call.text, call.client, call.at)
}

fn describe_execution(machine: &Blueprint, execution: &Execution<'_>) -> String {
    format!("entry {} ({})", execution.index, machine.command_to_json(execution.command))
}
