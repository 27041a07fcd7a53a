//! Tests the console on a state machine other than the file store: a small bank with a deliberate
//! bug.

use std::collections::BTreeMap;

use jangada_lab::internal::prelude::*;
use jangada_machine::Machine;
use serde::{Deserialize, Serialize};

use super::*;
use crate::virtual_session::Session;
use crate::virtual_session::transcript::{LineKind, Transcript};

#[derive(Default, Serialize, Deserialize)]
struct Bank {
    accounts: BTreeMap<String, u64>,
    /// Snapshots lack this field, which is the bank's deliberate bug.
    #[serde(skip)]
    bonus: u64,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Deposit(String, u64),
    Withdraw { from: String, amount: u64 },
    Bonus(u64),
}

#[derive(Serialize, Deserialize)]
struct Receipt {
    before: u64,
    after: u64,
}

impl Machine for Bank {
    const NAME: &str = "bank";
    type Command = Command;
    type Reply = Receipt;
    type Query = String;
    type Answer = u64;

    fn apply(&mut self, command: Command) -> Receipt {
        let (account, more, less) = match command {
            Command::Deposit(to, amount) => (to, amount + self.bonus, 0),
            Command::Withdraw { from, amount } => (from, 0, amount),
            Command::Bonus(after) => {
                return Receipt { before: std::mem::replace(&mut self.bonus, after), after };
            }
        };
        let balance = self.accounts.entry(account).or_default();
        let after = (*balance + more).checked_sub(less).expect("nobody overdraws");
        Receipt { before: std::mem::replace(balance, after), after }
    }

    fn query(&self, account: String) -> u64 {
        self.accounts.get(&account).copied().unwrap_or_default()
    }
}

struct Console {
    session: Session,
    transcript: Rc<Transcript>,
}

impl Console {
    fn on(timeline: Timeline) -> Self {
        let transcript = Rc::new(Transcript::new(|| false));
        transcript.set_columns(Some(1000));
        Self { session: Session::transcribed(timeline, transcript.clone()).unwrap(), transcript }
    }

    /// Opens a scenario on the bank, at its beginning.
    fn open(scenario: &str) -> Self {
        let simulation = Simulation::<Bank>::new(|_| Command::Bonus(0))
            .invariant("nobody is rich", |bank| bank.accounts.values().all(|it| *it < 1000));
        let scenario = Scenario::parse(scenario.as_bytes()).unwrap();
        let timeline = Timeline::new(&scenario, Path::new("it.jangada"));
        Self::on(timeline.with_machine(simulation.blueprint()))
    }

    /// Three servers, of which S1 leads.
    fn new() -> Self {
        let mut console = Self::open("servers 3");
        console.done("timeout 1\nwait leader\nexpect leader 1");
        console
    }

    /// Carries out lines that must succeed, and returns what the last one shows but for notices.
    #[track_caller]
    fn done(&mut self, lines: &str) -> String {
        for line in lines.lines() {
            self.transcript.take();
            if let Err(failure) = self.session.carry_out(line).unwrap() {
                panic!("{line}: {failure}");
            }
        }
        let shown = self.transcript.take().into_iter();
        shown.filter(|(kind, _)| *kind != LineKind::Notice).map(|(_, text)| text + "\n").collect()
    }

    #[track_caller]
    fn failed(&mut self, line: &str) -> String {
        self.session.carry_out(line).unwrap().unwrap_err().to_string()
    }
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is not in:\n{text}");
    }
}

#[test]
fn calls_are_typed_and_shown_as_json() {
    let mut console = Console::new();
    assert_eq!(console.done("propose Deposit(ada, 70)"), "{\"before\":0,\"after\":70}\n");
    assert_eq!(console.done("query ada"), "70\n");
    assert_has(&console.done("at 1 query ada stale"), &["70, as of entry "]);
    assert_has(&console.done("log 1"), &[r#"{"Deposit":["ada",70]}"#]);
    console.done("expect reply {after: 71, before: 70} to propose Deposit(ada, 1)");
    let unmet = console.failed("expect reply 70 to query ada");
    assert_has(&unmet, &["expect reply 70 to query \"ada\" does not hold\n    found: 71\n"]);
    console.done(&"& propose Deposit(ada, 1)\n".repeat(5));
    console.done("wait jobs\nexpect reply 76 to query ada lease\nexpect progress within 1s");
    console.done("expect states equal within 1s\nexpect not stale read\nexpect linearizable");
    console.done("partition 3\npropose Deposit(ada, 1)\nexpect reply 76 to at 3 query ada stale");
    console.done("expect stale read\ncrash 2\nexpect not progress within 1s");
}

#[test]
fn lines_that_do_not_fit_are_refused_and_keep_the_future() {
    let mut console = Console::new();
    console.done("play 1s\npropose Deposit(ada, 5)\nrewind 500ms");
    for (line, why, marked) in [
        ("propose Deposti(ada, 5)", "unknown variant `Deposti`, expected one of", "Deposti"),
        ("propose Deposit(ada,  -5)", "not a command of `bank`: invalid value", "-5"),
        ("propose Withdraw { from: ada }", "missing field `amount`", "}"),
        ("query [ada]", "not a query of `bank`: invalid type: sequence", "["),
        ("expect reply many to query ada", "not an answer of `bank`", "many"),
        ("cat notes.txt", "this cluster has the state machine `bank`", "cat notes.txt"),
        ("machine shop", "for the state machine `shop`, but this program has", "machine shop"),
    ] {
        let indent = " ".repeat(line.find(marked).unwrap());
        let excerpt = format!("\n    {line}\n    {indent}{}", "^".repeat(marked.len()));
        let refusal = console.failed(line);
        assert!(refusal.contains(why) && refusal.ends_with(&excerpt), "{refusal}");
    }
    assert_eq!(console.done("query ada"), "0\n");
    assert_eq!(console.done("play\nquery ada"), "5\n");
    let mut files = Console::on(Timeline::interactive(3, 1, DiskKind::Memory));
    assert_has(&files.failed("propose 1"), &["this cluster has the file store"]);
}

#[test]
fn a_submitted_scenario_is_checked_before_it_runs() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("typo.jangada");
    std::fs::write(&file, "machine bank\npropose Deposit(ada, 5)\nquery 7\n").unwrap();
    let mut console = Console::new();
    let refusal = console.failed(&format!("submit '{}'", file.display()));
    assert_has(&refusal, &["typo.jangada:3: this is not a query of `bank`"]);
    assert_eq!(console.done("query ada"), "0\n");
    let refusal = jangada_lab::run::read_scenario(&file).unwrap_err().to_string();
    assert_has(&refusal, &[":1: this is for the state machine `bank`", "prompt::<YourMachine>()"]);
}

#[test]
fn a_saved_session_has_the_same_run() {
    let mut console = Console::new();
    console.done("propose Deposit(ada, 5)\npartition 1\n& try at 1 propose Deposit(bob, 1)");
    console.failed("at 1 propose Deposit(ada, 2)");
    console.failed("at 1 propose Deposit(ada, 3)");
    console.done("try at 1 query ada\nwait jobs\nheal\nplay 1s\nexpect reply 5 to query ada");
    let saved = console.session.debugger.script().unwrap();
    assert_has(&saved, &["machine bank\n", r#"expect refused at 1 propose {"Deposit":["ada",3]}"#]);
    let mut again = Console::open(&saved);
    again.session.debugger.skip_to_end();
    let end =
        |it: &Console| (it.session.debugger.now(), it.session.debugger.present().fingerprint());
    assert_eq!(end(&again), end(&console));
    assert_has(&again.done("goto 0\nstep 3"), &["RequestVote"]);
}

#[test]
fn why_explains_a_proposal_that_hangs_or_has_failed() {
    let mut console = Console::new();
    assert_has(&console.done("propose Deposit(ada, 5)\nwhy"), &["Nothing is violated"]);
    let hangs = console.done("clock-rate 3 1.01\ndisk 2,3 stall\n& propose Bonus 1\nplay 1s\nwhy");
    assert_has(&hangs, &[r#"`propose {"Bonus":1}` has waited"#, "not committed", "disk 2,3 stall"]);
    assert!(!hangs.contains("clock-rate"), "{hangs}");
    let mut console = Console::new();
    console.done("crash 2,3\nplay 2s");
    console.failed("propose Bonus 1");
    assert_has(&console.done("why"), &["ended with", "No leader has", "crash 2,3"]);
}

#[test]
fn why_names_the_lines_that_cause_a_violation() {
    let lines = |answer: &str| -> Vec<usize> {
        let numbers = answer.split("  (line ").skip(1);
        numbers.map(|rest| rest.split(')').next().unwrap().parse().unwrap()).collect()
    };
    let mut console = Console::open(
        "servers 3\nwait leader\npropose Deposit(ada, 5)\ncrash followers\nrecover all\n\
         propose Withdraw { from: bob, amount: 1 }",
    );
    console.session.debugger.skip_to_end();
    let answer = console.done("why");
    assert_has(&answer, &["nobody overdraws", "This line is enough"]);
    assert_eq!(lines(&answer), [6]);

    let deposits = ["ada", "bob", "ada"].map(|to| format!("propose Deposit({to}, 500)\n"));
    let mut console = Console::open(&deposits.concat());
    console.session.debugger.skip_to_end();
    let answer = console.done("why");
    assert_has(&answer, &["nobody is rich", "each is needed"]);
    assert_eq!(lines(&answer), [1, 3]);

    let mut console = Console::open(
        "servers 3\npropose Bonus 1\npropose Deposit(bob, 1)\nwait 1s\nsnapshot 2\nwait 1s\n\
         crash 2\nrecover 2\nwait 1s\nquery bob\npropose Deposit(ada, 5)\nwait 1s\n\
         expect states equal",
    );
    console.session.debugger.skip_to_end();
    assert_eq!(lines(&console.done("why")), [2, 5, 7, 8, 11]);
}
