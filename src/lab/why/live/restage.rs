//! A run in real time does not record the past of its logs. To answer questions about that, this
//! module repeats the run in virtual time, and fires the election timers so that the same leaders
//! are elected.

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

/// A timeout this soon after `timer ... expire` is taken for the effect of that order.
const AT_ONCE: Duration = Duration::from_millis(20);

/// Answers a question about the past of the logs, which a run in real time does not record.
pub(super) fn explain(
    given_up: &dyn Fn() -> bool,
    live: &LiveRun,
    question: AnyQuestion,
    at: Time,
) -> io::Result<Answer> {
    if let Some((timeline, added)) = timeline(live) {
        let replay =
            trial::run(&timeline, &BTreeSet::new(), &[at], RunLog::new(false))?.observation;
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

/// Returns the run with election timers that end only when they did, and the steps that see to
/// that.
fn timeline(live: &LiveRun) -> Option<(Timeline, Vec<usize>)> {
    // Every line has its time, and none may hold up a timeout by waiting.
    let typed =
        live.lines.as_ref()?.iter().filter_map(|(at, line)| match jangada_script::internal::parse(
            line,
            &Variables::new(),
        ) {
            Ok(Some(Statement::Wait(_))) => None,
            Ok(Some(Statement::Expect(expectation))) => {
                use jangada_script::internal::Expectation::{Refused, Unknown};
                let (Unknown(call) | Refused { call, .. }) = expectation else { return None };
                Some((*at, format!("& {call}")))
            }
            Ok(Some(Statement::File { call, .. })) => Some((*at, format!("& {call}"))),
            _ => Some((*at, line.clone())),
        });
    let mut lines: Vec<_> = timeouts(&live.events).into_iter().map(|line| (line, true)).collect();
    lines.extend(typed.map(|line| (line, false)));
    lines.sort_by_key(|((at, _), _)| *at);
    let added = (0..lines.len()).filter(|step| lines[*step].1).collect();
    let lines: Vec<_> = lines.into_iter().map(|(line, _)| line).collect();
    Some((Timeline::recorded(live.settings, &lines)?, added))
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
