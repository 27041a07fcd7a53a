//! Answers a `why` question from the recording of a run, without running it again. Such an answer
//! lists the events that led to the symptom. It names a command as the cause only if the caller
//! supplies a replay that has confirmed it.
//!
//! The *symptom* is the fact that the question asks about. An answer's *verdict* names its causes,
//! and the answer's *chain* lists the events.

use std::time::Duration;

use jangada_engine::TraceEvent;
use jangada_raft::{Time, Timing};
use jangada_script::internal::{AnyInquiry, AnyQuestion};

use super::answer::{Answer, AnswerExt, Examined, Verdict};
use super::run_log::RunLog;
use super::symptom::{Observation, Symptom};

/// Answers a question about the events that a single server has recorded. `timing` has that
/// server's election timeout and heartbeat interval.
pub fn explain_events(events: &[TraceEvent], timing: Timing, inquiry: &AnyInquiry) -> Answer {
    let until = Time::default() + inquiry.at.unwrap_or(Duration::MAX);
    RunLog::of(events, until).explain(timing, inquiry)
}

impl RunLog {
    /// Answers a question from the records of a run. No cause is named: only a replay could confirm
    /// one.
    pub fn explain(self, timing: Timing, inquiry: &AnyInquiry) -> Answer {
        // These two questions need the contents of the servers' logs, which a trace does not have.
        // `not_true` creates an answer that consists only of a statement.
        if let AnyQuestion::NotCommitted(_) | AnyQuestion::Overwritten(..) = inquiry.question {
            let statement = "This trace does not show what is in the logs, and its scenario does \
                             not reproduce it.";
            return Answer::not_true(statement.to_owned());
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
            // The replay went the same way as the recorded run, so use its whole answer. Its chain
            // is better, because all messages of a replay are known, whereas a recording may lack
            // some.
            Some(answer)
                if answer.symptom.as_ref().is_some_and(|it| it.resembles(&self))
                    && has_same_leaders(&answer, &observation.run_log) =>
            {
                Answer { replayed: true, ..answer }
            }
            // Otherwise take only the verdict from the replay, and the chain from the recording.
            confirmed => {
                let (verdict, replays, examined) = match confirmed {
                    Some(answer) => (answer.verdict, answer.replays, answer.examined),
                    None => (Verdict::Unconfirmed, 0, Examined::default()),
                };
                // `replayed` adds a caveat that the verdict comes from a replay with other times.
                let replayed = verdict != Verdict::Unconfirmed;
                // Pass no causes, because those belong to the replay and not to this recording.
                let chain = self.chain(&[], observation, timing);
                Answer { chain, replays, examined, replayed, ..Answer::of(self, verdict) }
            }
        }
    }
}

/// Returns whether a replay elected the same leaders as the recorded run. The recording may lack
/// its oldest events, so the comparison begins at the first term for which it has an election.
fn has_same_leaders(replay: &Answer, recorded: &RunLog) -> bool {
    let elected = recorded.elected();
    let first_term = elected.keys().next().copied().unwrap_or_default();
    replay.elected.range(first_term..).all(|(term, leader)| elected.get(term) == Some(leader))
}
