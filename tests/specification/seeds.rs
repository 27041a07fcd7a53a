//! Validates the seeds of `jangada sim`, without and with the museum's bugs.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

use jangada_engine::internal::prelude::*;
use jangada_engine::{ClockKind, Sandbox};
use jangada_lab::run::{Runner, Screen};
use jangada_lab::sim::{World, WorldOptions};
use jangada_museum::Bug;
use jangada_museum::internal::replace_bug_of_run;
use jangada_raft::ServerId;

use crate::trace::Trace;
use crate::validator::{Rejection, Validator};

struct NoScreen;

impl Screen for NoScreen {}

/// Runs a seed until its end, or until the monitor finds a violation, and returns its steps.
fn trace_of(seed: u64, bug: Option<Bug>) -> Rc<RefCell<Trace>> {
    let scenario = World::expand(seed, WorldOptions::default()).scenario;
    let options = scenario.sandbox();
    let trace = Rc::new(RefCell::new(Trace::new((1..=options.servers).map(ServerId))));

    let run = async {
        replace_bug_of_run(bug);
        // A sandbox has started its servers before anything can watch them.
        let sandbox = Sandbox::start(options).unwrap();
        trace.borrow_mut().start_founders();
        let watching = trace.clone();
        sandbox.events().watch_facts(move |_, fact| watching.borrow_mut().add(fact));

        // The scenario's own verdict is the business of `jangada sim`.
        let mut runner = Runner::new(sandbox, Rc::new(NoScreen), ClockKind::Virtual);
        _ = runner.run_scenario(&scenario, Path::new("world.jangada")).await;
        runner.end().await;
    };
    jangada_engine::run(ClockKind::Virtual, run).unwrap();
    trace
}

/// The seeds that run, unless `JANGADA_SEEDS` names others, as in `100..200`.
const SEEDS: Range<u64> = 0..20;

/// Every kind of step and of message in the specification.
const KINDS: [&str; 27] = [
    "Start",
    "Crash",
    "Format",
    "Sync",
    "EnterTerm",
    "Stand",
    "Vote",
    "Lead",
    "StepDown",
    "Append",
    "Reconfigure",
    "Store",
    "Commit",
    "Install",
    "BeginRead",
    "EndRead",
    "Recover",
    "AskPreVote",
    "GrantPreVote",
    "AskVote",
    "GrantVote",
    "AppendEntries",
    "OfferSnapshot",
    "Reply",
    "ConfirmRead",
    "AskToRejoin",
    "AssignEntry",
];

fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("JANGADA_SEEDS") else { return SEEDS };
    let (first, end) = text.split_once("..").expect("JANGADA_SEEDS has the form 100..200");
    first.parse().unwrap()..end.parse().unwrap()
}

#[test]
fn simulated_servers_take_only_allowed_steps() {
    let mut validator = Validator::start();
    let mut accepted = BTreeMap::<String, u64>::new();
    let mut failures = Vec::new();
    for seed in seeds() {
        let verdict = validator.check(&trace_of(seed, None).borrow());
        if let Some(Rejection { step, rule }) = verdict.rejected {
            failures.push(format!("seed {seed} breaks the rule \"{rule}\" with {step}"));
        }
        for (kind, count) in verdict.accepted {
            *accepted.entry(kind).or_default() += count;
        }
    }

    println!("{} steps: {accepted:?}", accepted.values().sum::<u64>());
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    if seeds() == SEEDS {
        let missing = Vec::from_iter(KINDS.into_iter().filter(|it| !accepted.contains_key(*it)));
        assert!(missing.is_empty(), "the seeds never take the steps {missing:?}");
    }
}

/// Returns the bugs of the Raft core, each with the seed in which the simulation has found it.
fn bugs_of_the_core() -> Vec<(Bug, u64)> {
    let mut bugs = Vec::new();
    for row in include_str!("../golden/museum.md").lines().filter(|it| it.starts_with("| `")) {
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        let ["", name, "raft", _, _, _, seeds_tried, ..] = cells[..] else { continue };
        let seeds_tried: u64 = seeds_tried.parse().unwrap();
        bugs.push((name.trim_matches('`').parse().unwrap(), seeds_tried - 1));
    }
    bugs
}

#[test]
fn the_bugs_of_the_core_break_the_listed_rules() {
    let mut validator = Validator::start();
    let mut table = String::from(HEADING);
    for (bug, seed) in bugs_of_the_core() {
        let verdict = validator.check(&trace_of(seed, Some(bug)).borrow());
        let rule = verdict.rejected.map_or("none".to_owned(), |it| it.rule);
        table += &format!("| `{bug}` | {} | {rule} |\n", bug.info().breaks);
    }

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/specification.md");
    if std::env::var_os("JANGADA_BLESS").is_some() {
        fs::write(path, &table).unwrap();
    }
    assert_eq!(table, fs::read_to_string(path).unwrap(), "JANGADA_BLESS=1 updates the table");
}

const HEADING: &str = "\
# Which bugs the specification rejects

`JANGADA_BLESS=1 scripts/check specification` writes this file. Each bug of the Raft core runs with
the seed that museum.md lists for it.

| bug | the property that it violates | the first rule that it breaks |
|---|---|---|
";
