//! A run in real time does not record what its logs contained earlier. To answer why an entry was
//! overwritten, this module repeats the run in virtual time. It holds all election timers, and
//! fires each at its original time, so that the same leaders are elected.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use jangada_engine::{TraceEvent, TraceKind};
use jangada_raft::{RoleChangeReason, Time};
use jangada_script::internal::{AnyInquiry, AnyQuestion, Statement, Variables};
use jangada_why::Answer;
use jangada_why::internal::RunLog;
use jangada_why::internal::prelude::*;

use super::LiveRun;
use crate::replay::Timeline;
use crate::why::{explain_unless, trial};

/// An election timeout this soon after `timer ... expire` is assumed to be the effect of that
/// order.
const EXPIRE_ORDER_WINDOW: Duration = Duration::from_millis(20);

/// Answers a question about what the logs contained earlier, which a run in real time does not
/// record. The work is cancelled as soon as `given_up` returns `true`.
pub(super) fn explain(
    given_up: &dyn Fn() -> bool,
    live: &LiveRun,
    question: AnyQuestion,
    at: Time,
) -> io::Result<Answer> {
    if let Some((timeline, added)) = timeline(live) {
        let keeps_all_messages = false;
        let run_log = RunLog::new(keeps_all_messages);
        let replay = trial::run(&timeline, &BTreeSet::new(), &[at], run_log)?.observation;
        // The replay is trusted only if it has the same elections as the real run.
        if replay.run_log.elected() == RunLog::of(&live.events, at).elected() {
            let inquiry = AnyInquiry { question, at: None };
            let answer = explain_unless(given_up, &timeline, &added, &inquiry, at)?;
            return Ok(Answer { replayed: true, ..answer });
        }
    }
    let reason = "What the logs contained earlier is not known any more, and a replay of this \
        session behaves differently. `jangada --virtual` can always answer this.";
    Ok(Answer::not_true(reason.to_owned()))
}

/// Returns a timeline of the run in which election timers fire only when they did originally. Also
/// returns the indexes of the steps that were added to control the timers. Returns `None` if the
/// run's lines are not all known, or are too long.
fn timeline(live: &LiveRun) -> Option<(Timeline, Vec<usize>)> {
    let typed_lines = live.lines.as_ref()?;

    // Merge the timer orders with the typed lines, as `(time, text, is_added)`.
    let mut merged = Vec::new();
    for (at, order) in timer_orders(&live.events) {
        merged.push((at, order, true));
    }
    for (at, line) in typed_lines {
        if let Some(line) = non_blocking(line) {
            merged.push((*at, line, false));
        }
    }
    merged.sort_by_key(|(at, _, _)| *at);

    let mut lines = Vec::new();
    let mut added = Vec::new();
    for (step, (at, line, is_added)) in merged.into_iter().enumerate() {
        lines.push((at, line));
        if is_added {
            added.push(step);
        }
    }
    Some((Timeline::recorded(live.settings, &lines)?, added))
}

/// Rewrites a line so that it does not block, because that would delay the timer orders after it. A
/// call is moved to the background, even if it is part of an expectation. Returns `None` for waits
/// and for all other expectations, which are not needed because every line starts at its recorded
/// time.
fn non_blocking(line: &str) -> Option<String> {
    use jangada_script::internal::Expectation::{Refused, Unknown};
    match jangada_script::internal::parse(line, &Variables::new()) {
        Ok(Some(Statement::Wait(_))) => None,
        Ok(Some(Statement::Expect(expectation))) => {
            let (Unknown(call) | Refused { call, .. }) = expectation else { return None };
            // The prefix `&` runs a call in the background.
            Some(format!("& {call}"))
        }
        Ok(Some(Statement::File { call, .. })) => Some(format!("& {call}")),
        _ => Some(line.to_owned()),
    }
}

/// Returns the orders that repeat the election timeouts among these events, and allow no others.
fn timer_orders(events: &[TraceEvent]) -> Vec<(Time, String)> {
    let mut orders = vec![(Time::default(), "timer all hold".to_owned())];
    // When the user last made a timer expire. That order is replayed with the typed lines, so the
    // timeout that it caused must not get a second order here.
    let mut last_expire_order = None;
    for TraceEvent { at, kind, .. } in events {
        match kind {
            TraceKind::OrderIssued { order, .. } if order.ends_with("expire") => {
                last_expire_order = Some(*at);
            }
            TraceKind::Became { server, why: RoleChangeReason::ElectionTimeout, .. }
                if last_expire_order
                    .is_none_or(|ordered| at.since(ordered) > EXPIRE_ORDER_WINDOW) =>
            {
                orders.push((*at, format!("timer {} expire", server.0)));
            }
            _ => {}
        }
    }
    orders
}
