//! These functions answer a question from the recording of a run, without running it again. They
//! name a cause only if the caller brings a replay that has confirmed it.

use std::time::Duration;

use jangada_engine::TraceEvent;
use jangada_raft::{Time, Timing};
use jangada_script::internal::{AnyInquiry, AnyQuestion};

use super::answer::{Answer, AnswerExt, Verdict};
use super::chain;
use super::run_log::RunLog;
use super::symptom::{Observation, Symptom};

/// Answers a question about the events that a single server has recorded. `timing` is the
/// server's own.
pub fn explain_events(events: &[TraceEvent], timing: Timing, inquiry: &AnyInquiry) -> Answer {
    let until = Time::default() + inquiry.at.unwrap_or(Duration::MAX);
    from_trace_alone(RunLog::of(events, until), timing, inquiry)
}

/// Answers a question from the records of a run. No cause is named: only a replay could confirm
/// one.
pub fn from_trace_alone(run_log: RunLog, timing: Timing, inquiry: &AnyInquiry) -> Answer {
    if let AnyQuestion::NotCommitted(_) | AnyQuestion::Overwritten(..) = inquiry.question {
        return Answer::not_true(
            "This trace does not show what is in the logs, and its scenario does not reproduce it."
                .to_owned(),
        );
    }
    let at = run_log.latest().unwrap_or_default();
    let servers = run_log.servers();
    let observation = Observation { run_log, statuses: Vec::new(), servers };
    match Symptom::find(inquiry.question, at, &observation) {
        Ok(symptom) => compose_answer(symptom, None, &observation, timing),
        Err(instead) => Answer::not_true(instead),
    }
}

/// Returns the answer about a run of which this was observed, with the cause that a replay of the
/// same orders has confirmed, if any.
pub fn compose_answer(
    symptom: Symptom,
    confirmed: Option<Answer>,
    observation: &Observation,
    timing: Timing,
) -> Answer {
    match confirmed {
        // The replay went the same way, and its messages are known.
        Some(answer)
            if answer.symptom.as_ref().is_some_and(|it| it.resembles(&symptom))
                && has_same_leaders(&answer, &observation.run_log) =>
        {
            Answer { replayed: true, ..answer }
        }
        confirmed => {
            let (replays, examined) =
                confirmed.as_ref().map(|it| (it.replays, it.examined.clone())).unwrap_or_default();
            let verdict = confirmed.map_or(Verdict::Unconfirmed, |it| it.verdict);
            let replayed = verdict != Verdict::Unconfirmed;
            let chain = chain::chain(&symptom, &[], observation, timing);
            Answer { chain, replays, examined, replayed, ..Answer::of(symptom, verdict) }
        }
    }
}

/// Whether a replay elected the same leaders as the recorded run, whose oldest events may be
/// missing.
fn has_same_leaders(replay: &Answer, recorded: &RunLog) -> bool {
    let elected = recorded.elected();
    let since = elected.keys().next().copied().unwrap_or_default();
    replay.elected.range(since..).all(|(term, leader)| elected.get(term) == Some(leader))
}
