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
const AT_ONCE: Duration = Duration::from_millis(20);

/// Answers a question about the past of the logs, which a run in real time does not record.
pub(super) fn explain(
    given_up: &dyn Fn() -> bool,
    live: &LiveRun,
    question: AnyQuestion,
    at: Time,
) -> io::Result<Answer> {
    if let Some((timeline, added)) = timeline(live) {
        let thorough = false;
        let replay =
            trial::run(&timeline, &BTreeSet::new(), &[at], RunLog::new(thorough))?.observation;
        // The replay is trusted only if it has the same elections as the real run.
        if replay.run_log.elected() == RunLog::of(&live.events, at).elected() {
            let inquiry = AnyInquiry { question, at: None };
            let answer = explain_unless(given_up, &timeline, &added, &inquiry, at)?;
            return Ok(Answer { replayed: true, ..answer });
        }
    }
    let instead = "What the logs contained earlier is not known any more, and a replay of this \
        session behaves differently. `jangada --virtual` can always answer this.";
    Ok(Answer::not_true(instead.to_owned()))
}

/// Returns a timeline of the run in which election timers fire only when they did originally. Also
/// returns the steps that were added to control the timers.
fn timeline(live: &LiveRun) -> Option<(Timeline, Vec<usize>)> {
    let typed =
        live.lines.as_ref()?.iter().filter_map(|(at, line)| Some((*at, non_blocking(line)?)));

    // Merge the timer orders with the typed lines. The flag marks a line as added.
    let mut lines: Vec<_> = timeouts(&live.events).into_iter().map(|line| (line, true)).collect();
    lines.extend(typed.map(|line| (line, false)));
    lines.sort_by_key(|((at, _), _)| *at);
    let added = lines.iter().enumerate().filter(|(_, (_, is_added))| *is_added);
    let added = added.map(|(step, _)| step).collect();
    let lines: Vec<_> = lines.into_iter().map(|(line, _)| line).collect();
    Some((Timeline::recorded(live.settings, &lines)?, added))
}

/// Rewrites a line so that it does not wait, which would delay the timer orders after it. Calls are
/// moved to the background. Returns `None` for waits and other expectations, which are not needed
/// because every line has its time.
fn non_blocking(line: &str) -> Option<String> {
    use jangada_script::internal::Expectation::{Refused, Unknown};
    match jangada_script::internal::parse(line, &Variables::new()) {
        Ok(Some(Statement::Wait(_))) => None,
        Ok(Some(Statement::Expect(expectation))) => {
            let (Unknown(call) | Refused { call, .. }) = expectation else { return None };
            Some(format!("& {call}"))
        }
        Ok(Some(Statement::File { call, .. })) => Some(format!("& {call}")),
        _ => Some(line.to_owned()),
    }
}

/// Returns the orders that repeat the election timeouts among these events, and allow no others.
fn timeouts(events: &[TraceEvent]) -> Vec<(Time, String)> {
    let mut orders = vec![(Time::default(), "timer all hold".to_owned())];
    let mut ordered = None;
    for TraceEvent { at, kind, .. } in events {
        match kind {
            TraceKind::OrderIssued { order, .. } if order.ends_with("expire") => {
                ordered = Some(*at);
            }
            TraceKind::Became { server, why: RoleChangeReason::ElectionTimeout, .. }
                if ordered.is_none_or(|ordered| at.since(ordered) > AT_ONCE) =>
            {
                orders.push((*at, format!("timer {} expire", server.0)));
            }
            _ => {}
        }
    }
    orders
}
