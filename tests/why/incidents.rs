//! These tests ask `why` about incidents, each with one order that caused it and several that did
//! not.

use std::collections::BTreeSet;
use std::fmt::Write;

use jangada::raft::{ServerId, Time};
use jangada::replay::{Timeline, Until};
use jangada::script::Question;
use jangada::why::{Answer, Verdict, explain};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::run;

/// The number of incidents that are drawn for each question.
const DRAWN: u64 = 25;

/// A run, the line that caused the symptom, and the question.
struct Incident {
    scenario: String,
    planted: usize,
    question: Question,
}

#[test]
fn names_planted_cause_of_missing_leader() {
    judge_all(0, no_leader);
}

#[test]
fn names_planted_cause_of_lost_leadership() {
    judge_all(1, lost_leadership);
}

#[test]
fn names_planted_cause_of_uncommitted_entry() {
    judge_all(2, not_committed);
}

#[test]
fn names_planted_cause_of_refused_vote() {
    judge_all(3, refused_vote);
}

/// Asks about one incident of each kind. Every question has a test of its own, because tests run in
/// parallel.
fn judge_all(question: u64, make: fn(IncidentBuilder) -> Incident) {
    let mut failures = String::new();
    let mut kinds = BTreeSet::new();
    let mut replays = 0;
    for number in 0..DRAWN {
        let seed = 4 * number + question;
        let incident = make(IncidentBuilder::new(seed));
        if !kinds.insert(incident.kind()) {
            continue;
        }
        let answer = incident.ask();
        replays += answer.replays;
        if let Err(why) = incident.judge(&answer) {
            writeln!(failures, "incident {seed}: {why}\n{}{answer}", incident.scenario).unwrap();
        }
        if std::env::var("SHOW_INCIDENTS").is_ok() {
            println!("---- {seed}\n{}{answer}", incident.scenario);
        }
    }
    println!("{} incidents, {replays} replays", kinds.len());
    assert!(failures.is_empty(), "{failures}");
}

/// Runs these lines up to the end of the last one, without waiting for clients that are still
/// running.
fn run_lines(lines: &str) -> (Timeline, Time) {
    run(&format!("{lines}\nquit\n"))
}

impl Incident {
    /// Returns the order that caused it, without numbers.
    fn kind(&self) -> String {
        let cause = self.scenario.lines().nth(self.planted - 1).expect("it is one of the lines");
        cause.replace(|c: char| c.is_ascii_digit(), "")
    }

    fn ask(&self) -> Answer {
        let (timeline, end) = run_lines(&self.scenario);
        let inquiry = jangada::script::Inquiry { question: self.question, at: None };
        explain(&timeline, &inquiry, end).unwrap()
    }

    fn judge(&self, answer: &Answer) -> Result<(), String> {
        let Verdict::Because(cause) = &answer.verdict else {
            return Err(format!("{:?} instead of line {}", answer.verdict, self.planted));
        };
        if cause.line != Some(self.planted) {
            return Err(format!("line {:?} instead of line {}", cause.line, self.planted));
        }
        if answer.chain.len() > 10 || !answer.chain.iter().any(|link| link.at == cause.at) {
            return Err("its chain is too long, or lacks the cause".to_owned());
        }
        if !answer.chain.is_sorted_by_key(|link| link.at) {
            return Err("its chain is out of order".to_owned());
        }
        Ok(())
    }
}

/// Builds an incident on a cluster with a leader.
struct IncidentBuilder {
    rng: ChaCha8Rng,
    lines: Vec<String>,
    servers: u64,
    leader: u64,
    /// The first one takes part in the incident, the last one is the target of decoys.
    followers: Vec<u64>,
    /// Whether clients write during the incident.
    clients: bool,
}

impl IncidentBuilder {
    fn new(seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let servers = [3, 5][rng.next_u64() as usize % 2];
        let lines =
            vec![format!("servers {servers}"), format!("seed {seed}"), "wait leader".into()];
        let (timeline, end) = run(&lines.join("\n"));
        let (replayer, _) = timeline.run(&BTreeSet::new(), Until::time(end)).unwrap();
        let leader = replayer.sandbox().leader().unwrap().0;
        let followers = (1..=servers).filter(|id| *id != leader).collect();
        Self { rng, lines, servers, leader, followers, clients: false }
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.rng.next_u64() % limit
    }

    fn wait(&mut self, min: u64, max: u64) {
        let millis = min + self.below(max - min + 1);
        self.lines.push(format!("wait {millis}ms"));
    }

    /// Adds orders that do no harm.
    fn decoys(&mut self, count: u64) {
        let leader = self.leader;
        let last = self.followers[self.followers.len() - 1];
        let other = self.followers[0];
        for _ in 0..count {
            let decoy = match self.below(10) {
                0 => format!("delay {last} <-> {other} 5ms"),
                1 => format!("delay {leader} -> {last} 8ms jitter 4ms"),
                2 => format!("disk {last} 5ms"),
                3 => format!("duplicate 10% {leader} -> {last}"),
                4 => format!("reorder 10% {leader} -> {last}"),
                5 => format!("apply {last} 5ms"),
                6 => format!("loss 5% {last} <-> {other}"),
                7 => format!("speed {last} 15ms"),
                8 => format!("clock-rate {last} 1.02"),
                _ => format!("delay {last} -> {leader} 3ms"),
            };
            self.lines.push(decoy);
            self.wait(10, 60);
        }
    }

    /// Adds a fault that is over long before the incident.
    fn old_decoys(&mut self) {
        let last = self.followers[self.followers.len() - 1];
        let (begin, end) = match self.below(3) {
            0 => (format!("crash {last}"), format!("recover {last}")),
            1 => (format!("pause {last}"), format!("resume {last}")),
            _ => (format!("disk {last} stall"), format!("disk {last} fast")),
        };
        self.lines.push(begin);
        self.wait(50, 100);
        self.lines.push(end);
        self.wait(1200, 1500);
    }

    /// Adds decoys, the cause, and more decoys. Returns the line of the cause.
    fn plant(&mut self, cause: String, after: (u64, u64)) -> usize {
        self.wait(200, 400);
        self.old_decoys();
        if self.clients {
            self.lines.extend(["clients 6 for 20s every 20ms", "wait 100ms"].map(str::to_owned));
        }
        let before = 1 + self.below(3);
        self.decoys(before);
        self.lines.push(cause);
        let planted = self.lines.len();
        if after.0 > 300 {
            self.wait(20, 60);
            self.decoys(1);
        }
        self.wait(after.0, after.1);
        planted
    }

    fn done(self, planted: usize, question: Question) -> Incident {
        Incident { scenario: self.lines.join("\n") + "\n", planted, question }
    }

    fn others(&self) -> String {
        list(&self.followers)
    }

    /// Lists enough followers to leave no majority.
    fn most_followers(&self) -> String {
        list(&self.followers[..self.servers as usize / 2 + 1])
    }

    /// Returns the order that isolates every server.
    fn alone(&self) -> String {
        let servers: Vec<String> = (1..=self.servers).map(|id| id.to_string()).collect();
        format!("partition {}", servers.join(" | "))
    }
}

fn list(servers: &[u64]) -> String {
    servers.iter().map(u64::to_string).collect::<Vec<_>>().join(",")
}

fn no_leader(mut builder: IncidentBuilder) -> Incident {
    let leader = builder.leader;
    let (cause, after) = match builder.below(7) {
        0 => (format!("crash {leader}"), (60, 90)),
        1 => (format!("pause {leader}"), (60, 90)),
        2 => ("stop all".to_owned(), (60, 90)),
        3 if builder.servers == 5 => (format!("crash {}", builder.most_followers()), (800, 1000)),
        4 => (builder.alone(), (800, 1000)),
        5 => ("loss 100% all -> all".to_owned(), (800, 1000)),
        _ => (format!("pause {}", builder.others()), (800, 1000)),
    };
    let planted = builder.plant(cause, after);
    builder.done(planted, Question::NoLeader)
}

fn lost_leadership(mut builder: IncidentBuilder) -> Incident {
    let leader = builder.leader;
    let others = builder.others();
    let cause = match builder.below(11) {
        0 => format!("crash {leader}"),
        1 => format!("speed {leader} slow"),
        2 => format!("cut {leader} -> {others}"),
        3 => format!("cut {others} -> {leader}"),
        4 => format!("partition {leader} | {others}"),
        5 => format!("timeout {}", builder.followers[0]),
        6 => format!("loss 100% {leader} -> {others}"),
        7 => format!("delay {leader} <-> {others} 1s"),
        8 => "transfer".to_owned(),
        9 => format!("remove {leader}"),
        _ => format!("clock-jump {leader} +10s"),
    };
    let planted = builder.plant(cause, (800, 1200));
    builder.done(planted, Question::LostLeadership(ServerId(leader)))
}

fn not_committed(mut builder: IncidentBuilder) -> Incident {
    let leader = builder.leader;
    let others = builder.others();
    builder.clients = true;
    let (cause, after) = match builder.below(7) {
        0 => (format!("crash {others}"), (150, 250)),
        1 => (format!("cut {leader} -> {others}"), (110, 140)),
        2 => (format!("pause {others}"), (150, 250)),
        3 => (format!("disk {others} stall"), (150, 250)),
        4 => ("disk all stall".to_owned(), (150, 250)),
        5 => (builder.alone(), (150, 250)),
        _ => (format!("loss 100% {others} -> {leader}"), (150, 250)),
    };
    let planted = builder.plant(cause, after);
    let (timeline, end) = run_lines(&builder.lines.join("\n"));
    let (replayer, _) = timeline.run(&BTreeSet::new(), Until::time(end)).unwrap();
    let servers = replayer.status().unwrap().servers;
    let committed = servers.iter().map(|server| server.commit_index).max().unwrap();
    builder.done(planted, Question::NotCommitted(committed.next()))
}

fn refused_vote(mut builder: IncidentBuilder) -> Incident {
    let leader = builder.leader;
    let one = builder.followers[0];
    let two = builder.followers[1];
    let (cause, voter) = match builder.below(7) {
        0 => (format!("cut {leader} -> {one}"), leader),
        1 => (format!("timeout {one},{two}"), two),
        2 => (format!("clock-jump {one} +5s"), two),
        3 => (format!("clock-rate {one} 20"), leader),
        4 => (format!("loss 100% {leader} -> {one}"), two),
        5 => (format!("delay {leader} -> {one} 2s"), two),
        _ => (format!("speed {one} slow"), leader),
    };
    let planted = builder.plant(cause, (600, 900));
    builder.done(planted, Question::RefusedVote(ServerId(voter)))
}
