//! Explains a symptom: which orders caused it, and how it came about.
//!
//! A cause is an order without which the run would have gone differently. To test an order, the run
//! is replayed without it, with everything else at the same moments, and the two runs are compared.
//! An order that makes no difference is not named. If no single order makes one, a smallest set of
//! them is searched for. How the cause led to the symptom is found by going backwards through the
//! recorded events, with one rule for each kind of event.
//!
//! Two runs are never identical: a single message less changes every random draw after it.
//! Therefore runs are compared with some tolerance (`symptom.rs`), an order that is enough by
//! itself is named alone, and an order that was undone long before is not named along with those
//! that were not (`cause.rs`).

mod cause;
mod live;
mod trace;
mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

pub use trace::explain_trace;

// For the other crates of the workspace: hidden, and not promised to programs.
pub use live::{LiveRun, explain_live};

use jangada_raft::Time;
use jangada_script::{Inquiry, Statement};
use jangada_why::{Answer, RunLog, Suspect, Symptom};

use crate::replay::Timeline;
use trial::Trials;

/// Answers a question about a run, asked at the moment `now`.
///
/// # Errors
/// If a runtime cannot be created.
pub fn explain(timeline: &Timeline, inquiry: &Inquiry, now: Time) -> io::Result<Answer> {
    explain_unless(&|| false, timeline, None, inquiry, now)
}

/// As [`explain`], but fails with [`Interrupted`](io::ErrorKind::Interrupted) as soon as `given_up`
/// says that nobody waits for the answer any more, because it may take many replays. The step
/// `added` was not part of the original run: it is never left out, and no cause.
#[doc(hidden)]
pub fn explain_unless(
    given_up: &dyn Fn() -> bool,
    timeline: &Timeline,
    added: Option<usize>,
    inquiry: &Inquiry,
    now: Time,
) -> io::Result<Answer> {
    let at = inquiry.at.map_or(now, |at| Time::default() + at);
    if at > now {
        return Ok(Answer::not_yet(at, now));
    }
    let observation_times = jangada_why::observation_times(inquiry.question, at);
    let observe = |times: &[Time]| trial::run(timeline, &BTreeSet::new(), times, RunLog::new(true));
    let (mut observation, mut began) = observe(&observation_times)?;
    let Some(mut timing) = observation.statuses.last().and_then(|status| status.timing) else {
        return Ok(Answer::not_true("The cluster has ended.".to_owned()));
    };
    let symptom = match Symptom::find(inquiry.question, at, &observation) {
        Ok(symptom) => symptom,
        Err(instead) => return Ok(Answer::not_true(instead)),
    };
    if symptom.at() < at {
        // What counts are the voters and the timeouts of that moment.
        (observation, _) = observe(&[symptom.at()])?;
        timing = observation.statuses.last().and_then(|status| status.timing).unwrap_or(timing);
    }
    let (mut suspects, refused) = jangada_why::suspects(&observation.run_log, symptom.seq());
    suspects.retain(|suspect| Some(suspect.step) != added);
    began.truncate(observation.run_log.steps_before(symptom.seq()));
    let texts = texts(timeline, &suspects);
    for suspect in suspects.iter().filter(|suspect| texts.contains_key(&suspect.step)) {
        // The step may have waited for a leader, and then meant that one. A run log is exact to a
        // microsecond.
        if let Some(began) = began.get_mut(suspect.step)
            && suspect.at.since(*began) > Duration::from_micros(1)
        {
            *began = suspect.at;
        }
    }
    let pinned = timeline.pinned(&began, &texts);
    let never = refused.into_iter().collect();
    let mut trials = Trials::new(&pinned, &symptom, timing, never, given_up);
    let verdict = cause::find(timeline, &suspects, &symptom, &mut trials)?;
    let replays = trials.count();
    let is_named = |it: &&Suspect| verdict.causes().iter().any(|cause| cause.step == it.step);
    let named: Vec<&Suspect> = suspects.iter().filter(is_named).collect();
    let chain = jangada_why::chain(&symptom, &named, &observation, timing);
    let (left_out, elected) = (suspects.len(), observation.run_log.elected());
    Ok(Answer { chain, replays, left_out, elected, ..Answer::of(symptom, verdict) })
}

/// Returns the text of orders with the servers that they meant, so that a replay means the same
/// ones.
fn texts(timeline: &Timeline, suspects: &[Suspect]) -> BTreeMap<usize, String> {
    let mut texts = BTreeMap::new();
    for suspect in suspects {
        let text = &timeline.steps()[suspect.step].text;
        let tries = text.split(' ').next().is_some_and(|word| word.eq_ignore_ascii_case("try"));
        let text = match suspect.orders.as_slice() {
            [order] if tries => Statement::Try(order.clone()).to_string(),
            [order] if !text.to_ascii_lowercase().starts_with("submit") => order.to_string(),
            [there, back] if jangada_why::is_there_and_back(there, back) => {
                let (there, back) = (there.clone(), back.clone());
                Statement::BothWays { there, back }.to_string()
            }
            _ => continue,
        };
        texts.insert(suspect.step, text);
    }
    texts
}
