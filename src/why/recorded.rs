//! Answers a `why` question from the recording of a run, without running it again. Such an answer
//! lists the events that led to the symptom. It names a command as the cause only if the caller
//! supplies a replay that has confirmed it.

use std::time::Duration;

use jangada_engine::TraceEvent;
use jangada_raft::{Time, Timing};
use jangada_script::internal::{AnyInquiry, AnyQuestion};

use super::answer::{Answer, AnswerExt, Verdict};
use super::run_log::RunLog;
use super::symptom::{Observation, Symptom};

/// Answers a question about the events that a single server has recorded. `timing` is the
/// server's own.
pub fn explain_events(events: &[TraceEvent], timing: Timing, inquiry: &AnyInquiry) -> Answer {
    let until = Time::default() + inquiry.at.unwrap_or(Duration::MAX);
    RunLog::of(events, until).explain(timing, inquiry)
}

impl RunLog {
    /// Answers a question from the records of a run. No cause is named: only a replay could confirm
    /// one.
    pub fn explain(self, timing: Timing, inquiry: &AnyInquiry) -> Answer {
        if let AnyQuestion::NotCommitted(_) | AnyQuestion::Overwritten(..) = inquiry.question {
            return Answer::not_true(
            "This trace does not show what is in the logs, and its scenario does not reproduce it."
                .to_owned(),
        );
        }
        let at = self.latest().unwrap_or_default();
        let servers = self.servers();
        let observation = Observation { run_log: self, statuses: Vec::new(), servers };
        match Symptom::find(inquiry.question, at, &observation) {
            Ok(symptom) => symptom.into_answer(None, &observation, timing),
            Err(instead) => Answer::not_true(instead),
        }
    }
}

impl Symptom {
    /// Returns the answer for this symptom of the observed run. `confirmed` is the answer that a
    /// replay of the same orders has given, if there was one.
    pub fn into_answer(
        self,
        confirmed: Option<Answer>,
        observation: &Observation,
        timing: Timing,
    ) -> Answer {
        match confirmed {
            // The replay went the same way as the run, so use its whole answer: all of the replay's
            // messages are known.
            Some(answer)
                if answer.symptom.as_ref().is_some_and(|it| it.resembles(&self))
                    && has_same_leaders(&answer, &observation.run_log) =>
            {
                Answer { replayed: true, ..answer }
            }
            // Otherwise take only the verdict from the replay, and the chain from the recording.
            confirmed => {
                let (replays, examined) = confirmed
                    .as_ref()
                    .map(|it| (it.replays, it.examined.clone()))
                    .unwrap_or_default();
                let verdict = confirmed.map_or(Verdict::Unconfirmed, |it| it.verdict);
                let replayed = verdict != Verdict::Unconfirmed;
                let chain = self.chain(&[], observation, timing);
                Answer { chain, replays, examined, replayed, ..Answer::of(self, verdict) }
            }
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
