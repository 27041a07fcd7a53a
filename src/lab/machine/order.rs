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

/// A call that was answered, and how much of the log it saw.
#[derive(Clone, Copy)]
struct AnsweredCall<'a> {
    /// The number of executions that the answer reflects, including the call's own.
    executions_seen: usize,
    call: &'a MachineCall,
}

/// A call and its *predecessor*. Of the calls that ended before this call began, the predecessor is
/// the one that saw the most executions.
///
/// Linearizability requires that the call is ordered after everything that its predecessor saw. For
/// example, if the predecessor saw 5 executions, a query must see at least 5, and a command must be
/// the 6th execution or a later one.
type CallAndPredecessor<'a> = (&'a MachineCall, Option<AnsweredCall<'a>>);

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

/// Counts the executions that a call's answer reflects. Returns `None` if the call has no answer.
fn as_answered<'a>(
    call: &'a MachineCall,
    executions: &[Execution<'_>],
) -> Option<AnsweredCall<'a>> {
    let MachineOutcome::Answered { index, .. } = call.outcome else { return None };
    let executions_seen = executions.partition_point(|execution| execution.index <= index);
    Some(AnsweredCall { executions_seen, call })
}

/// Pairs each call with its predecessor.
fn with_predecessors<'a>(
    calls: &'a [MachineCall],
    executions: &[Execution<'_>],
) -> Vec<CallAndPredecessor<'a>> {
    // Sort the answered calls by the time at which they ended.
    let mut by_end: Vec<_> = calls
        .iter()
        .filter_map(|call| Some((call.ended?, as_answered(call, executions)?)))
        .collect();
    by_end.sort_by_key(|(ended, _)| *ended);
    let mut by_end = by_end.into_iter().peekable();

    // Sweep over the calls by start time. Among the calls that have ended so far, track the one
    // that saw the most executions.
    let mut predecessor = None::<AnsweredCall<'_>>;
    let mut pairs = Vec::with_capacity(calls.len());
    for call in calls {
        while let Some((_, earlier)) = by_end.next_if(|(ended, _)| *ended < call.began) {
            if predecessor.is_none_or(|best| earlier.executions_seen > best.executions_seen) {
                predecessor = Some(earlier);
            }
        }
        pairs.push((call, predecessor));
    }
    pairs
}

/// Checks that each query sees every command that another call had seen before the query began.
/// Queries with `Consistency::Stale` are exempt.
fn check_queries(
    machine: &Blueprint,
    calls: &[CallAndPredecessor<'_>],
    executions: &[Execution<'_>],
) -> Result<(), String> {
    for (call, predecessor) in calls {
        let must_be_fresh = call.read.is_some_and(|consistency| consistency != Consistency::Stale);
        if must_be_fresh
            && let Some(query) = as_answered(call, executions)
            && let Some(predecessor) = predecessor
            && query.executions_seen < predecessor.executions_seen
        {
            return Err(format!(
                "{} is a stale read: it misses {}, although {} had been answered before it began",
                describe(call),
                describe_execution(machine, &executions[query.executions_seen]),
                describe(predecessor.call)
            ));
        }
    }
    Ok(())
}

/// Checks that each execution has a call of its own, and that no client saw the execution before
/// that call began.
fn check_commands(
    machine: &Blueprint,
    calls: &[CallAndPredecessor<'_>],
    executions: &[Execution<'_>],
) -> Result<(), String> {
    // Collect the calls that an execution can belong to, which excludes queries. The key is the
    // command and the log index in the call's answer, or `None` if the outcome is unknown.
    //
    // Several calls may have the same key. An execution then takes the one that began first,
    // because that call's predecessor saw the fewest executions: if it began too late to be this
    // execution, so did all the others.
    let mut unused = BTreeMap::<(&[u8], Option<Index>), VecDeque<CallAndPredecessor<'_>>>::new();
    for pair @ (call, _) in calls.iter().filter(|(call, _)| call.read.is_none()) {
        let index = match call.outcome {
            MachineOutcome::Answered { index, .. } => Some(index),
            MachineOutcome::Unknown => None,
            MachineOutcome::NotApplied => continue,
        };
        unused.entry((&call.request, index)).or_default().push_back(*pair);
    }

    // Match the executions in log order. A request, identified by its session and serial number,
    // may have several commands, but all of them must be executed in the same entry.
    let mut first_index_of_request = BTreeMap::new();
    for (position, execution) in executions.iter().enumerate() {
        let Execution { index, command, request, .. } = *execution;
        let described = || describe_execution(machine, execution);
        let first = *first_index_of_request.entry(request).or_insert(index);
        if first != index {
            return Err(format!(
                "{} is a retry of entry {first}, and was applied a second time",
                described()
            ));
        }

        // Prefer a call that was answered with this index to one whose outcome is unknown.
        let mut take = |index| unused.get_mut(&(command, index))?.pop_front();
        match take(Some(index)).or_else(|| take(None)) {
            // The predecessor saw this execution, although it ended before the call began.
            Some((call, Some(predecessor))) if position < predecessor.executions_seen => {
                return Err(format!(
                    "{} is applied at entry {index}, which {} had seen before it began",
                    describe(call),
                    describe(predecessor.call)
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

    // A call with an unknown outcome may be left over, because it need not have been applied. An
    // answered call may not: that would mean that two calls were answered from one execution.
    let left_over = unused.iter().find_map(|((_, index), calls)| index.zip(calls.front()));
    if let Some((index, (call, _))) = left_over {
        return Err(format!(
            "{} received the reply of entry {index}, which belongs to another call",
            describe(call)
        ));
    }
    Ok(())
}

/// Returns the end of the error message for an execution of `command` that matches no call.
fn why_no_call_matches(calls: &[CallAndPredecessor<'_>], command: &[u8]) -> String {
    let is_refused = |call: &&MachineCall| {
        let is_same_command = call.read.is_none() && call.request == command;
        is_same_command && matches!(call.outcome, MachineOutcome::NotApplied)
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
