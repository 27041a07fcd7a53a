//! This module answers `why` from a trace file. If the scenario in its header reproduces the trace,
//! the run is replayed to find the cause; otherwise only the recorded events are used.

use std::collections::BTreeSet;
use std::io::{self, BufRead};
use std::time::Duration;

use jangada_raft::{Time, Timing};
use jangada_script::Inquiry;
use jangada_script::internal::AnyInquiry;
use jangada_why::Answer;
use jangada_why::internal::{RunLog, TraceItem};

use super::explain_unless;
use crate::diagram::TraceLines;
use crate::replay::{Fingerprint, Header, Timeline, Until};

/// Answers a question about the run of this trace. If the trace's header contains a scenario that
/// reproduces the trace, the answer is exact. Otherwise it is based on the trace alone, and names
/// no cause.
///
/// # Errors
/// If the trace cannot be read.
pub fn explain_trace(trace: impl BufRead, inquiry: &Inquiry) -> io::Result<Answer> {
    explain_any_trace(trace, &inquiry.into())
}

/// Answers a question from a trace, as [`explain_trace`] does. It also accepts the kinds of
/// question that the public type `Inquiry` cannot express.
pub fn explain_any_trace(trace: impl BufRead, inquiry: &AnyInquiry) -> io::Result<Answer> {
    let ParsedTrace { header, run_log, latest, prefix } = ParsedTrace::read(trace, inquiry)?;
    let runtime_error =
        |error: io::Error| io::Error::other(format!("cannot start the async runtime: {error}"));

    // If the header has a scenario that reproduces the trace, answer by replaying that scenario.
    if let Some(timeline) = header.timeline()
        && let Some((at, fingerprint)) = prefix
        && reproduces(&timeline, at, fingerprint).map_err(runtime_error)?
    {
        // Ask at the end of the scenario, or at the end of the trace if that was cut off earlier.
        // Add a microsecond, because the times in a trace are rounded down to whole microseconds.
        let trace_end = latest + Duration::from_micros(1);
        let end = timeline.finish().map_err(runtime_error)?.min(trace_end);
        return explain_unless(&|| false, &timeline, &[], inquiry, end).map_err(runtime_error);
    }

    Ok(run_log.explain(Timing::default(), inquiry))
}

/// Returns whether a replay of the timeline has this trace fingerprint at the time `at`, which is
/// in whole microseconds.
fn reproduces(timeline: &Timeline, at: Time, fingerprint: Fingerprint) -> io::Result<bool> {
    let mut replayer = timeline.replayer(None)?;
    // Include every event whose time the trace would round down to `at`.
    let until = Until::time(at + Duration::from_nanos(999));
    replayer.follow_past_failures(timeline.steps(), &BTreeSet::new(), until);
    Ok(replayer.fingerprint() == fingerprint)
}

/// What a `why` question needs from a trace file.
struct ParsedTrace {
    /// The lines at the start of the trace, which may contain the scenario of the run.
    header: Header,
    /// The events up to the time that the question asks about.
    run_log: RunLog,
    /// The time of the last line.
    latest: Time,
    /// The part of the trace that a replay must reproduce: the second-latest time in the trace, and
    /// the fingerprint (a count and a hash) of all lines up to that time. The lines of the latest
    /// time are not compared, because whatever ended the run is not part of the scenario.
    prefix: Option<(Time, Fingerprint)>,
}

impl ParsedTrace {
    fn read(trace: impl BufRead, inquiry: &AnyInquiry) -> io::Result<Self> {
        let mut header = Header::default();
        let keeps_all_messages = true;
        let mut run_log = RunLog::new(keeps_all_messages);
        let mut latest = Time::default();
        let mut prefix = None;
        let mut fingerprint = Fingerprint::default();

        let mut lines = TraceLines::new(trace);
        while let Some(line) = lines.next()? {
            let at = line.at;
            let is_header_line = header.take(&line);
            if is_header_line {
                continue;
            }

            // Once the time advances, all lines of the previous time are known.
            if at > latest && fingerprint.lines > 0 {
                prefix = Some((latest, fingerprint));
            }
            latest = at;
            fingerprint.add(line.to_string().as_bytes());
            if inquiry.at.is_none_or(|asked| at <= Time::default() + asked) {
                run_log.record(TraceItem::Line(&line));
            }
        }
        Ok(Self { header, run_log, latest, prefix })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jangada_raft::ServerId;
    use jangada_script::internal::AnyQuestion;
    use jangada_why::internal::explain_events;

    /// The trace of a process that has recorded only its own events, and was killed.
    #[test]
    fn a_follower_tells_how_it_lost_its_leader() {
        let trace = "0.000000 S3 started\n\
                     0.100000 S3 follows S2 (term 1): heard from the leader\n\
                     1.000000 S3 is pre-candidate (term 1): the process of its leader has ended\n\
                     1.00";
        let inquiry = AnyInquiry { question: AnyQuestion::NoLeader, at: None };
        let text = explain_any_trace(trace.as_bytes(), &inquiry).unwrap().to_string();
        assert!(text.contains("the process of its leader had ended"), "{text}");
    }

    /// Members that were added later do not count.
    #[test]
    fn uses_own_timing_and_members_of_that_time() {
        let events = [
            "0.000000 S1 knows the members as of entry 0: voters S1 S2 S3",
            "0.000000 S1 started",
            "0.500000 S1 is leader (term 1): a majority voted for it",
            "2.000000 S1 is follower (term 1): no quorum answered in time",
            "9.000000 S1 knows the members as of entry 7: voters S1 S2 S3 S4 S5",
        ];
        let timing =
            Timing { election_timeout_max: Duration::from_millis(600), ..Timing::default() };
        let inquiry = AnyInquiry { question: AnyQuestion::LostLeadership(ServerId(1)), at: None };
        let text =
            explain_events(&events.map(|line| line.parse().unwrap()), timing, &inquiry).to_string();
        assert!(text.contains("of the last 600ms") && text.contains("it takes 2 of 3"), "{text}");
    }

    #[test]
    fn distinguishes_refusal_for_lease_from_restart() {
        let heard = "0.900000 S1 -> S2 #1 AppendEntries term=1 prev=0@0 commit=0 round=1\n\
                     0.901000 S2 <- S1 #1\n";
        let refused = "1.000000 S2 -> S3 #2 RequestVoteReply term=3 refused: a leader may still \
                       rely on it\n";
        let inquiry = AnyInquiry { question: AnyQuestion::RefusedVote(ServerId(2)), at: None };
        for (heard, why) in
            [(heard, "more than one leader may rely on it"), ("", "it had just started")]
        {
            let trace = format!("0.000000 S2 started\n{heard}{refused}");
            let text = explain_any_trace(trace.as_bytes(), &inquiry).unwrap().to_string();
            assert!(text.contains(why), "{text}");
        }
    }

    /// Part of a snapshot counts as hearing from the leader, a message of an earlier term does not.
    /// A late request belongs to the election in which it was sent.
    #[test]
    fn explains_election_with_last_heard_leader() {
        let trace = "0.100000 S1 -> S2 #1 AppendEntries term=1 prev=0@0 commit=0 round=1\n\
                     0.100000 S2 <- S1 #1\n\
                     0.200000 S1 -> S2 #2 InstallSnapshot term=1 last=9@1 round=2\n\
                     0.200000 S2 <- S1 #2\n\
                     0.300000 S2 is follower (term 2): S3 has a higher term\n\
                     0.400000 S1 -> S2 #3 AppendEntries term=1 prev=0@0 commit=0 round=3\n\
                     0.400000 S2 <- S1 #3\n\
                     0.700000 S2 is pre-candidate (term 2): heard no leader for an election timeout\n\
                     0.700000 S2 -> S3 #4 RequestPreVote term=3 last=9@1\n\
                     0.900000 S2 is pre-candidate (term 2): heard no leader for an election timeout\n\
                     0.950000 S3 <- S2 #4\n\
                     0.950000 S3 -> S2 #5 RequestPreVoteReply term=2 refused: candidate's log is \
                     behind\n";
        let inquiry = AnyInquiry { question: AnyQuestion::RefusedVote(ServerId(3)), at: None };
        let text = explain_any_trace(trace.as_bytes(), &inquiry).unwrap().to_string();
        assert!(text.contains("0.200 s  S2 heard from S1, the leader of term 1"), "{text}");
        assert!(text.contains("0.700 s  S2 had heard no leader"), "{text}");
        assert!(!text.contains("0.900 s"), "{text}");
    }
}
