//! These tests ask `why` about incidents that are drawn from all orders of the scenario language.
//! Whatever an answer claims is checked as a reader would check it: by deleting lines from the
//! scenario, and running that. `JANGADA_INCIDENTS=N cargo test --test why -- --ignored` sets their
//! number.

mod draw;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use jangada::raft::{Index, Message, Position, RoleKind, ServerId, Term, Time};
use jangada::replay::{Replayer, StopReason, Timeline, Until};
use jangada::script::Scenario;
use jangada::why::{Answer, Verdict};
use jangada_actors::internal::Chronicle;
use jangada_actors::internal::prelude::*;
use jangada_actors::{TraceEvent, TraceKind};
use jangada_lab::internal::explain_unless;
use jangada_script::internal::{AnyInquiry, AnyQuestion, CompletionContext, complete};
use jangada_why::internal::Symptom;

use super::named_lines;

/// A scenario that has run.
struct Run {
    timeline: Timeline,
    replayer: Replayer,
    trace: Vec<TraceEvent>,
}

impl Run {
    /// Runs these lines up to the end of the last one.
    fn of(lines: &[String]) -> (Self, StopReason) {
        let scenario = Scenario::parse((lines.join("\n") + "\nquit\n").as_bytes()).unwrap();
        let timeline = Timeline::new(&scenario, Path::new("test.jangada"));
        let until =
            Until { finished: true, ..Until::time(Time::default() + Duration::from_secs(60)) };
        let (mut replayer, _) =
            timeline.run(&BTreeSet::new(), Until::time(Time::default())).unwrap();
        let trace = Rc::new(RefCell::new(Vec::new()));
        let writer = trace.clone();
        replayer.sandbox().events().watch_trace(move |line| writer.borrow_mut().push(line.clone()));
        let reason = replayer.follow(timeline.steps(), &BTreeSet::new(), until);
        (Self { timeline, replayer, trace: trace.take() }, reason)
    }

    /// Returns when each leadership ended.
    fn losses(&self) -> Vec<(ServerId, Time)> {
        let mut leaders = BTreeSet::new();
        let mut losses = Vec::new();
        for event in &self.trace {
            match event.kind {
                TraceKind::Became { server, role: RoleKind::Leader, .. } => {
                    leaders.insert(server);
                }
                TraceKind::Became { server, .. }
                | TraceKind::Follows { server, .. }
                | TraceKind::Crashed { server, .. }
                | TraceKind::Stopped { server, .. }
                | TraceKind::Failed { server, .. } => {
                    losses.extend(leaders.take(&server).map(|server| (server, event.at)));
                }
                _ => {}
            }
        }
        losses
    }

    /// Returns the refusals of votes: by whom, to whom, when, and the reply.
    fn refusals(&self) -> Vec<(ServerId, ServerId, Time, Message)> {
        let refusal = |event: &TraceEvent| match event.kind {
            TraceKind::Sent {
                from, to, message: it @ Message::RequestVoteReply(reply), ..
            } => reply.vote.is_err().then_some((from, to, event.at, it)),
            _ => None,
        };
        self.trace.iter().filter_map(refusal).collect()
    }

    /// Returns the indexes that are in a log, and that no server has taken for committed.
    fn open_indexes(&self) -> Vec<Index> {
        let servers = self.replayer.status().unwrap().servers;
        let longest = servers.iter().map(|it| it.last_log.index.0).max().unwrap();
        let is_open = |index: &Index| !self.any_term(*index, Chronicle::is_committed);
        (1..=longest).map(Index).filter(is_open).collect()
    }

    /// Whether the monitor says this of an entry at this index, of any term.
    fn any_term(&self, index: Index, is: fn(&Chronicle, Position) -> bool) -> bool {
        let mut entries = (1..100).map(|term| Position::new(Term(term), index));
        self.replayer.sandbox().events().chronicle(|it| entries.any(|entry| is(it, entry))).unwrap()
    }

    /// Returns a question of each kind that there is reason for.
    fn questions(&self) -> Vec<AnyQuestion> {
        let lost = |index: &Index| self.any_term(*index, Chronicle::was_overwritten);
        let questions = [
            Some(AnyQuestion::NoLeader),
            self.losses().last().map(|it| AnyQuestion::LostLeadership(it.0)),
            self.refusals().last().map(|it| AnyQuestion::RefusedVote(it.0)),
            self.open_indexes().first().copied().map(AnyQuestion::NotCommitted),
            (1..10).map(Index).find(lost).map(|index| AnyQuestion::Overwritten(index, None)),
        ];
        questions.into_iter().flatten().collect()
    }
}

/// A scenario without the orders that were refused.
struct Incident {
    lines: Vec<String>,
    /// When the order in each of these lines was given.
    orders: BTreeMap<usize, Time>,
}

impl Incident {
    fn draw(seed: u64) -> Self {
        let mut lines = draw::incident(seed);
        let numbers: Vec<usize> =
            (1..=lines.len()).filter(|it| lines[it - 1].starts_with("try")).collect();
        let mut numbers = numbers.into_iter();
        let mut orders = BTreeMap::new();
        for event in Run::of(&lines).0.trace {
            match event.kind {
                TraceKind::OrderIssued { .. } => orders.extend(numbers.next().zip(Some(event.at))),
                TraceKind::OrderRefused { .. } => lines[orders.pop_last().unwrap().0 - 1].clear(),
                _ => {}
            }
        }
        Self { lines, orders }
    }

    /// Whether the symptom occurs with only those orders before it whose lines are `kept`. An event
    /// may come this much `later`.
    fn shows(&self, symptom: &Symptom, later: Duration, kept: impl Fn(usize) -> bool) -> bool {
        let mut lines = self.lines.clone();
        for (line, at) in self.orders.iter().filter(|it| *it.1 > symptom.at() || !kept(*it.0)) {
            // A server takes time to stop, and an answer is about the same timing.
            let ended = (self.keyword(*line) == "stop").then(|| Run::of(&self.lines[..*line]).0);
            let took = ended.map(|run| run.replayer.now().since(*at)).filter(|it| !it.is_zero());
            lines[line - 1] = took.map_or(String::new(), |it| format!("wait {}ms", it.as_millis()));
        }
        // An order for two servers still goes to one, if the other cannot carry it out any more.
        for line in &mut lines {
            if let ["try", word @ ("crash" | "pause"), both] =
                line.split(' ').collect::<Vec<_>>()[..]
            {
                *line = format!("try {word} {}", both.replace(',', &format!("\ntry {word} ")));
            }
        }
        let wait = format!("wait {}ms", later.as_millis());
        let expected = match symptom {
            Symptom::NoLeader { .. } => "expect no leader".to_owned(),
            Symptom::NotCommitted { .. } => String::new(),
            _ => wait,
        };
        lines.push(expected);
        let (mut run, mut reason) = Run::of(&lines);
        // A write may have held up the original run for longer.
        let early = symptom.at().since(run.replayer.now());
        if !early.is_zero() {
            lines.insert(lines.len() - 1, format!("wait {}ms", early.as_millis()));
            (run, reason) = Run::of(&lines);
        }
        let is_near = |at: Time| at.since(symptom.at()).max(symptom.at().since(at)) <= later;
        match *symptom {
            Symptom::NoLeader { .. } => matches!(reason, StopReason::Finished),
            Symptom::NotCommitted { index, .. } => run.open_indexes().contains(&index),
            Symptom::Overwritten { entry, .. } => {
                run.replayer.sandbox().events().chronicle(|it| it.was_overwritten(entry)).unwrap()
            }
            Symptom::LostLeadership { server, .. } => {
                run.losses().iter().any(|(it, at)| *it == server && is_near(*at))
            }
            Symptom::RefusedVote { voter, candidate, pre_vote, reason, .. } => {
                run.refusals().iter().any(|(from, to, at, message)| {
                    let is_same = matches!(message, Message::RequestVoteReply(reply)
                        if reply.pre_vote == pre_vote && reply.vote == Err(reason));
                    (*from, *to) == (voter, candidate)
                        && is_near(*at)
                        && (is_same || !later.is_zero())
                })
            }
        }
    }

    /// Returns the claim of an answer, and whether it is true.
    fn judge(&self, answer: &Answer, symptom: &Symptom, slack: Duration) -> (&'static str, bool) {
        let named = named_lines(answer);
        let is_gone =
            |without: &[usize]| !self.shows(symptom, Duration::ZERO, |it| !without.contains(&it));
        let is_needed = |line: &usize| is_gone(&[*line]);
        let is_given = |line| answer.examined.given.iter().any(|it| it.line == Some(line));
        let is_enough = |line: &usize| self.shows(symptom, slack, |it| it == *line || is_given(it));
        // No crash or the like may be missing from the reasons for a missing leader.
        let is_complete = || {
            let ends = |line: &&usize| ["crash", "stop", "pause"].contains(&self.keyword(**line));
            let mut others = self.orders.keys().filter(ends).filter(|line| !named.contains(line));
            !matches!(symptom, Symptom::NoLeader { .. }) || !others.any(is_needed)
        };
        match &answer.verdict {
            Verdict::Because(cause) if cause.alone => {
                ("alone is enough", is_enough(&named[0]) && is_needed(&named[0]) && is_complete())
            }
            Verdict::Because(_) | Verdict::EachNecessary(_) => {
                ("each is necessary", named.iter().all(is_needed) && is_complete())
            }
            Verdict::EachSufficient(_) => {
                ("each is enough", named.iter().all(is_enough) && is_gone(&named))
            }
            Verdict::JointlyNecessary(_) => ("necessary together", is_gone(&named)),
            Verdict::NoOrder => ("no order", self.shows(symptom, slack, |_| false)),
            Verdict::Unconfirmed | Verdict::NotTrue => ("no claim", true),
        }
    }

    fn keyword(&self, line: usize) -> &str {
        self.lines[line - 1].split(' ').nth(1).unwrap()
    }
}

#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn every_claim_about_incidents_from_all_orders_holds_when_it_is_run() {
    let incidents = std::env::var("JANGADA_INCIDENTS").map_or(0, |count| count.parse().unwrap());
    // Completion offers the orders of the language after `try`, and two calls. Only the servers of
    // an exercise take `request`. `create`, `throttle` and `kill` are `add`, `speed` and `crash`.
    let mut unused = complete("try ", 4, &CompletionContext::default()).candidates;
    let exempt = ["propose", "query", "request", "create", "throttle", "kill"];
    unused.retain(|word| !exempt.contains(&word.as_str()));
    assert!(unused.contains(&"crash".to_owned()));
    let mut claims = BTreeMap::<_, usize>::new();
    let mut failures = Vec::new();
    for seed in 0..incidents.max(2 * draw::USES.len() as u64) {
        let incident = Incident::draw(seed);
        let (run, _) = Run::of(&incident.lines);
        let questions = run.questions();
        let status = run.replayer.status().unwrap();
        let slack = 2 * status.timing.unwrap().election_timeout_max;
        for question in questions {
            let inquiry = AnyInquiry { question, at: None };
            let answer =
                explain_unless(&|| false, &run.timeline, &[], &inquiry, status.at).unwrap();
            let (claim, holds) = match &answer.symptom {
                Some(symptom) => incident.judge(&answer, symptom, slack),
                None if question == AnyQuestion::NoLeader => continue,
                None => ("it is not so", false),
            };
            *claims.entry(claim).or_default() += 1;
            unused
                .retain(|word| incident.orders.keys().all(|line| incident.keyword(*line) != word));
            if !holds {
                failures
                    .push(format!("{claim}: {}\n{inquiry}\n{answer}", incident.lines.join("; ")));
            }
        }
    }
    println!("{claims:?}");
    assert!(failures.is_empty(), "{} false claims:\n{}", failures.len(), failures.join("\n"));
    assert!(unused.is_empty(), "no incident has carried out {unused:?}: add to `draw::USES`");
    for claim in ["alone is enough", "each is enough", "each is necessary"] {
        assert!(claims.contains_key(claim), "no answer says `{claim}`: {claims:?}");
    }
}

#[test]
fn a_crash_is_no_cause_for_being_undone_in_one_order_with_another() {
    let text = "raft paper; latency 15ms; timer 1 expire; wait 200ms; crash 5; partition 1; \
                & expect unknown at 1 write a x; wait 20ms; crash 1; wait 1s; heal; recover 1,5; wait 1s";
    let (run, _) = Run::of(&text.split("; ").map(str::to_owned).collect::<Vec<_>>());
    let inquiry = AnyInquiry { question: AnyQuestion::Overwritten(Index(2), None), at: None };
    let answer =
        explain_unless(&|| false, &run.timeline, &[], &inquiry, run.replayer.now()).unwrap();
    assert_eq!(named_lines(&answer), [6], "{answer}");
}
