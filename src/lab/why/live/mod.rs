//! No replay reproduces a run in real time exactly. To answer `why` about one, this module replays
//! its orders in virtual time. It names a cause only if the *symptom*, the event or state that the
//! question asks about, occurs in the replay too.
//!
//! An answer has two parts: the *verdict*, which names the orders that caused the symptom, and the
//! *chain* of events that led to it. Only a replay can give a verdict. The chain can also be built
//! from the events that the real run has recorded.

mod restage;

use std::io;
use std::mem::discriminant;
use std::time::Duration;

use jangada_engine::{ClusterStatus, Order, TraceEvent};
use jangada_raft::{Time, VoteRefusal};
use jangada_script::internal::{AnyInquiry, AnyQuestion, Statement, Variables};
use jangada_storage::DiskKind;
use jangada_why::internal::prelude::*;
use jangada_why::internal::{Observation, RunLog, Symptom};
use jangada_why::{Answer, Verdict};

use super::explain_unless;
use crate::replay::Timeline;

/// What is known about a run in real time.
pub struct LiveRun {
    /// The number of servers, the seed and the kind of disks.
    pub settings: (u64, u64, DiskKind),
    /// The statements that were executed, each with its time, or `None` if some are not known.
    pub lines: Option<Vec<(Time, String)>>,
    /// The latest events.
    pub events: Vec<TraceEvent>,
    /// The latest messages that grant or refuse a vote. Other messages are not recorded.
    pub votes: Vec<TraceEvent>,
    /// The status of the cluster when the question is asked.
    pub status: ClusterStatus,
}

/// Answers a question about a run in real time. Its orders are replayed in virtual time. If the
/// replay does not reproduce the symptom, the answer is based on the recorded events alone, and
/// names no cause.
///
/// # Errors
/// If a runtime cannot be created, or `given_up` returns `true`, which cancels the question.
pub fn explain_live(
    given_up: &dyn Fn() -> bool,
    live: LiveRun,
    inquiry: &AnyInquiry,
) -> io::Result<Answer> {
    let now = live.status.at;
    let timing = live.status.timing.unwrap_or_default();
    let at = inquiry.at.map_or(now, |at| Time::default() + at);
    if at > now {
        return Ok(Answer::not_yet(at, now));
    }

    // The real run has not recorded what the logs contained earlier. Two questions depend on that.
    // The one about an overwritten entry is answered by `restage`, from a replay that repeats the
    // real run's elections. The one about an uncommitted entry can be asked only about the present.
    if let AnyQuestion::Overwritten(..) = inquiry.question {
        return restage::explain(given_up, &live, inquiry.question, at);
    }
    let LiveRun { settings, mut lines, mut events, votes, status } = live;
    if matches!(inquiry.question, AnyQuestion::NotCommitted(_)) && at < now {
        let reason =
            "What the logs contained at that time is not known any more: ask without `at`.";
        return Ok(Answer::not_true(reason.to_owned()));
    }

    // Add the recorded votes only for a question about a vote. Other explanations count messages,
    // and would treat unrecorded ones as lost.
    if let AnyQuestion::RefusedVote(_) = inquiry.question {
        events.extend(votes);
        events.sort_by_key(|event| event.at);
    }

    // Find the symptom in the events of the real run.
    let run_log = RunLog::of(&events, at);
    let (servers, _, _) = settings;
    let mut observation = Observation { run_log, statuses: vec![status], servers };
    let symptom = match Symptom::find(inquiry.question, at, &observation) {
        Ok(symptom) => symptom,
        Err(reason) => return Ok(Answer::not_true(reason)),
    };
    if symptom.at() < now {
        // The current status of the servers says nothing about that earlier moment.
        observation.statuses.clear();
    }

    // The replay receives `at` as its present time, so the inquiry needs no time of its own.
    let inquiry = AnyInquiry { at: None, ..*inquiry };
    if let Some(lines) = &mut lines {
        // The replay starts every line at its recorded time, so `wait` lines are not needed.
        lines.retain(|(_, line)| !line.starts_with("wait"));
    }

    // `replay` replays the lines in virtual time. It returns the answer only if the replay shows
    // the same incident. `added` is the position of a line that was not part of the real run.
    let replay = |lines: &[(Time, String)], added: Option<usize>| -> io::Result<Option<Answer>> {
        let Some(timeline) = Timeline::recorded(settings, lines) else { return Ok(None) };
        let mut answer = explain_unless(given_up, &timeline, added.as_slice(), &inquiry, at)?;
        name_real_servers(&mut answer.verdict, lines, added, &observation.run_log);

        let has_verdict = !matches!(answer.verdict, Verdict::NotTrue | Verdict::Unconfirmed);
        let is_confirmed = has_verdict
            && answer
                .symptom
                .as_ref()
                .is_some_and(|replayed| replayed.is_same_incident(&symptom, &timing));
        Ok(is_confirmed.then_some(answer))
    };

    // If the plain replay confirms nothing, try again with the original leader forced into place.
    let answer = match lines {
        Some(lines) => match replay(&lines, None)? {
            None => replay_with_forced_leader(&symptom, &observation.run_log, lines, replay)?,
            answer => answer,
        },
        None => None,
    };

    // Combine the real run's symptom with the replay's answer. Without one, no cause is named.
    Ok(symptom.into_answer(answer, &observation, timing))
}

/// Rewrites the causes in a replay's verdict, so that they name the servers that the orders hit in
/// the real run. For example, `crash leader` becomes `crash 2`: in the replay, `leader` may have
/// meant another server. `added` is the position of a line that was not part of the real run.
fn name_real_servers(
    verdict: &mut Verdict,
    lines: &[(Time, String)],
    added: Option<usize>,
    run_log: &RunLog,
) {
    // The real run has no event for the added line, so set that line aside while the others are
    // matched with their events.
    let mut real_lines = lines.to_vec();
    let added_line = added.map(|position| (position, real_lines.remove(position)));
    let mut resolved_lines = resolved(real_lines, run_log);
    if let Some((position, line)) = added_line {
        resolved_lines.insert(position, line);
    }

    for cause in verdict.causes_mut() {
        let (_, text) = &resolved_lines[cause.step];
        cause.text.clone_from(text);
    }
}

/// Replays the run with an extra order, which makes the original leader stand for election at the
/// moment when it was elected.
///
/// This is needed if another server leads in the plain replay, so that the orders against the
/// original leader have no effect. That is the usual case after an election or two, because
/// timeouts in real time never match those in virtual time.
///
/// Returns `None` if the symptom involves no known leader, or if this replay confirms nothing
/// either.
fn replay_with_forced_leader(
    symptom: &Symptom,
    run_log: &RunLog,
    mut lines: Vec<(Time, String)>,
    replay: impl Fn(&[(Time, String)], Option<usize>) -> io::Result<Option<Answer>>,
) -> io::Result<Option<Answer>> {
    // Find the leader that the symptom is about, and when it was elected in the real run.
    let (leader, elected) = match *symptom {
        Symptom::LostLeadership { server, since, .. } => (server, Some(since)),
        Symptom::NoLeader { last: Some(last), since, .. } => {
            (last, run_log.last_elected(last, since))
        }
        Symptom::RefusedVote { reason: VoteRefusal::LeaderAlive(leader), at, .. } => {
            (leader, run_log.last_elected(leader, at))
        }
        _ => return Ok(None),
    };
    let Some(elected) = elected else { return Ok(None) };

    let position = lines.partition_point(|(at, _)| *at <= elected);
    lines.insert(position, (elected, Order::Timeout(leader.into()).to_string()));
    let answer = replay(&lines, Some(position))?;

    // Remove the replay's symptom from the answer. `Symptom::into_answer` then takes only the
    // verdict from this altered replay, and builds the chain from the events of the real run.
    Ok(answer.map(|answer| Answer { symptom: None, ..answer }))
}

/// Replaces `leader` and `followers` in the orders with the servers that they meant in the real
/// run. To find those servers, it matches each line with the order that `run_log` recorded for it.
fn resolved(mut lines: Vec<(Time, String)>, run_log: &RunLog) -> Vec<(Time, String)> {
    // Each line ends when the next one begins.
    let ends = lines.iter().skip(1).map(|(began, _)| Some(*began)).chain([None]);
    let ends: Vec<_> = ends.collect();
    let mut carried_out = run_log.orders().peekable();

    for ((began, line), end) in lines.iter_mut().zip(ends) {
        let Ok(Some(mut statement)) = jangada_script::internal::parse(line, &Variables::new())
        else {
            continue;
        };
        let orders = match &mut statement {
            Statement::Order(order) | Statement::Try(order) => vec![order],
            Statement::BothWays { there, back } => vec![there, back],
            _ => continue,
        };

        // Skip any recorded orders from before this line. They come from interrupted lines, which
        // are missing from `lines` although their orders were carried out.
        while carried_out.next_if(|(at, _)| *at + Duration::from_millis(1) < *began).is_some() {}
        for order in orders {
            let kind = discriminant(&*order);
            // An order is missing from the run log if it was refused or is too old. The next
            // recorded order then belongs to a later line, so check its time and its kind.
            let is_of_this_line = |(at, recorded): &(Time, &Order)| {
                end.is_none_or(|end| *at < end) && discriminant(*recorded) == kind
            };
            if let Some((_, recorded)) = carried_out.next_if(is_of_this_line) {
                order.clone_from(recorded);
            }
        }
        *line = statement.to_string();
    }
    lines
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::run::{NoScreen, Runner, RunnerExt};
    use jangada_engine::internal::prelude::*;
    use jangada_engine::{ClockKind, Sandbox, SandboxOptions};
    use jangada_raft::{Index, ServerId};

    /// Executes these lines, and returns what is known at the end.
    fn live(seed: u64, lines: &[&str]) -> LiveRun {
        let run = async {
            let options = SandboxOptions { servers: 3, seed, ..SandboxOptions::default() };
            let sandbox = Sandbox::start(options).unwrap();
            let mut runner = Runner::new(sandbox, Rc::new(NoScreen), ClockKind::Virtual);
            for line in lines {
                runner.run_line(line).await.unwrap();
            }
            let sandbox = runner.cluster();
            LiveRun {
                settings: (3, seed, DiskKind::default()),
                lines: runner.recorded_lines(),
                events: sandbox.events().latest(99).iter().map(TraceEvent::from).collect(),
                votes: sandbox.events().votes(),
                status: sandbox.status().await.unwrap(),
            }
        };
        jangada_engine::run(ClockKind::Virtual, run).unwrap()
    }

    const LINES: [&str; 5] =
        ["wait leader", "wait 1s", "crash leader", "wait 80ms", "try crash leader"];

    fn ask(live: LiveRun, question: AnyQuestion) -> Answer {
        explain_live(&|| false, live, &AnyInquiry { question, at: None }).unwrap()
    }

    #[test]
    fn a_replay_confirms_the_cause() {
        let answer = ask(live(7, &LINES), AnyQuestion::NoLeader);
        let Verdict::Because(cause) = &answer.verdict else { panic!("{answer}") };
        assert_eq!(cause.text, "crash 3", "with the server that was meant");
        assert!(answer.to_string().contains("The session was replayed"), "{answer}");
    }

    #[test]
    fn another_leader_in_the_replay_does_not_matter_if_the_cause_is_the_same() {
        let mut live = live(7, &LINES[..2]);
        let observation = self::live(7, &["wait leader", "wait 1s", "crash all", "wait 1s"]);
        live.events = observation.events;
        live.lines = observation.lines;
        live.status = observation.status;
        live.settings.1 = 4;
        let answer = ask(live, AnyQuestion::NoLeader);
        assert_eq!(answer.verdict.causes().len(), 1, "{answer}");
        assert!(answer.to_string().contains("The last was S3"), "{answer}");
    }

    /// Without the first order, the last one would crash another server, with the same effect.
    #[test]
    fn an_earlier_election_is_no_cause() {
        for crash in [&["crash leader"][..], &["let it = leader", "crash $it"]] {
            let between = ["wait 1s", "recover all", "wait 500ms"];
            let lines = [&["wait 1s"], crash, &between, crash, &["wait 50ms"]].concat();
            let answer = ask(live(7, &lines), AnyQuestion::NoLeader);
            let Verdict::Because(cause) = &answer.verdict else { panic!("{answer}") };
            assert_eq!((cause.at.as_nanos(), cause.alone), (2_500_000_000, false), "{answer}");
        }
    }

    #[test]
    fn mentions_crash_of_last_leader_once() {
        let unknown = LiveRun { lines: None, ..live(7, &LINES) };
        let answer = ask(unknown, AnyQuestion::NoLeader);
        let crashes = answer.chain.iter().filter(|link| link.text.contains("S3 crashed"));
        assert_eq!(crashes.count(), 1, "{answer}");
    }

    #[test]
    fn uses_events_if_replay_does_not_reproduce_symptom() {
        let unknown = LiveRun { lines: None, ..live(7, &LINES) };
        let answer = ask(unknown, AnyQuestion::LostLeadership(ServerId(3)));
        assert_eq!(answer.verdict, Verdict::Unconfirmed, "{answer}");
        assert!(answer.chain.iter().any(|link| link.text.contains("S3 crashed")), "{answer}");
    }

    /// The servers have recovered since, and one of them leads.
    #[test]
    fn the_present_state_does_not_explain_the_past() {
        let lines =
            ["wait leader", "wait 1s", "crash all", "wait 1s", "recover all", "wait leader"];
        let ask = |question| {
            let unknown = LiveRun { lines: None, ..live(7, &lines) };
            let inquiry = AnyInquiry { question, at: Some(Duration::from_secs(2)) };
            explain_live(&|| false, unknown, &inquiry).unwrap().to_string()
        };
        let text = ask(AnyQuestion::NoLeader);
        assert!(text.contains("The last was S3") && !text.contains("believes"), "{text}");
        assert!(text.contains("S1, S2 and S3 cannot answer"), "{text}");
        let text = ask(AnyQuestion::NotCommitted(Index(1)));
        assert!(text.contains("is not known any more"), "{text}");
    }

    /// With the other seed S2 is elected, and refuses its vote as the leader.
    #[test]
    fn explains_the_refusal_that_was_recorded() {
        let lines = ["wait leader", "wait 1s", "cut all -> 1", "wait 500ms"];
        for seed in [7, 4] {
            let live = LiveRun { settings: (3, seed, DiskKind::default()), ..live(7, &lines) };
            let answer = ask(live, AnyQuestion::RefusedVote(ServerId(2)));
            let Verdict::Because(cause) = &answer.verdict else { panic!("{answer}") };
            assert_eq!(cause.text, "cut all -> 1");
            let text = answer.to_string();
            assert!(text.contains("S2 refused S1 its pre-vote"), "{text}");
            assert!(text.contains("S3 leads"), "{text}");
        }
    }

    #[test]
    fn explains_a_refusal_without_a_replay() {
        let live = live(7, &["wait leader", "wait 1s", "timeout 1,2", "wait 100ms"]);
        let unknown = LiveRun { lines: None, ..live };
        let text = ask(unknown, AnyQuestion::RefusedVote(ServerId(3))).to_string();
        assert!(text.contains("S3 refused S2 its vote"), "{text}");
        assert!(text.contains("S3 gave S1 its vote in term 2"), "{text}");
    }

    /// S1 is elected once more when S2 is paused, but with the seed of the replay that is S3:
    /// there, S1 only loses its leadership by the transfer.
    #[test]
    fn an_earlier_loss_in_the_replay_is_another_one() {
        let lines = [
            "wait leader",
            "wait 1s",
            "try transfer 1",
            "wait 500ms",
            "transfer 2",
            "wait 500ms",
            "pause 2",
            "wait 1s",
            "resume 2",
            "wait 500ms",
            "cut 1 -> all",
            "wait 1s",
        ];
        let last_leader_is = |server: &str, seed| {
            let events = live(seed, &lines[..8]).events;
            let elected =
                events.iter().map(ToString::to_string).rfind(|it| it.contains("is leader"));
            elected.is_some_and(|event| event.contains(server))
        };
        let seed = |server| (1..).find(|seed| last_leader_is(server, *seed)).unwrap();
        let settings = (3, seed("S3"), DiskKind::default());
        let elsewhere = LiveRun { settings, ..live(seed("S1"), &lines) };
        let answer = ask(elsewhere, AnyQuestion::LostLeadership(ServerId(1)));
        let Verdict::Because(cause) = &answer.verdict else { panic!("{answer}") };
        assert_eq!(cause.text, "cut 1 -> all");
    }

    /// With the other seed S2 is elected, and a pause of S3 does no harm.
    #[test]
    fn last_leader_leads_in_the_replay_too() {
        let lines = ["wait leader", "wait 1s", "pause leader", "wait 80ms"];
        let elsewhere = LiveRun { settings: (3, 4, DiskKind::default()), ..live(7, &lines) };
        let answer = ask(elsewhere, AnyQuestion::NoLeader);
        let Verdict::Because(cause) = &answer.verdict else { panic!("{answer}") };
        assert_eq!(cause.text, "pause 3");
        assert!(
            answer.to_string().contains("replaying without the one earlier command"),
            "{answer}"
        );
    }

    /// With the other seed S2 would be elected first. The second write waits for an election.
    #[test]
    fn an_overwritten_entry_is_found_in_a_replay_with_the_same_timeouts() {
        let lines = [
            "wait 500ms",
            "write f a",
            "wait 50ms",
            "partition 3",
            "& at 3 write f b",
            "write f c",
            "wait 100ms",
            "heal",
            "wait 200ms",
        ];
        let question = AnyQuestion::Overwritten(Index(4), None);
        let elsewhere = LiveRun { settings: (3, 4, DiskKind::default()), ..live(7, &lines) };
        let answer = ask(elsewhere, question);
        let Verdict::Because(cause) = &answer.verdict else { panic!("{answer}") };
        assert_eq!(cause.text, "partition 3");
        let other = LiveRun { lines: Some(Vec::new()), ..live(7, &lines) };
        assert!(ask(other, question).to_string().contains("behaves differently"));
    }

    #[test]
    fn each_line_means_the_servers_of_its_own_order() {
        let events = [
            "0.200000 S2 is leader (term 1): a majority voted for it",
            "1.000000 order: crash leader",
            "1.000000 order refused: no server leads at the moment",
            "2.000000 order: pause leader",
            "3.000000 order: cut leader -> 1",
            "3.000000 order: cut 1 -> leader",
            "4.000000 S3 is leader (term 2): a majority voted for it",
            "5.000000 order: crash leader",
        ];
        let run_log =
            RunLog::of(&events.map(|line| line.parse().unwrap()), Time::default() + Duration::MAX);
        let lines = [
            (1, "try crash leader"),
            (2, "pause leader"),
            (3, "cut leader <-> 1"),
            (5, "crash leader"),
        ];
        let at = |seconds| Time::default() + Duration::from_secs(seconds);
        let lines = lines.map(|(seconds, line)| (at(seconds), line.to_owned()));
        let resolved = resolved(lines.into(), &run_log);
        let lines: Vec<_> = resolved.iter().map(|(_, line)| line.as_str()).collect();
        assert_eq!(lines, ["try crash leader", "pause 2", "cut 2 <-> 1", "crash 3"]);
    }

    /// With this seed S2 is elected, and S3 has no leadership to lose.
    #[test]
    fn another_leader_in_the_replay_hides_no_cause() {
        let elsewhere = LiveRun { settings: (3, 4, DiskKind::default()), ..live(7, &LINES) };
        let answer = ask(elsewhere, AnyQuestion::LostLeadership(ServerId(3)));
        let Verdict::Because(cause) = &answer.verdict else { panic!("{answer}") };
        assert_eq!(cause.text, "crash 3");
        let text = answer.to_string();
        assert!(
            text.contains("replaying without the one earlier command") && text.contains("term 1"),
            "{text}"
        );
    }
}
