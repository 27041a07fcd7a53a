//! A differential test of the SQLite state machine. A seeded generator writes schemas and statements,
//! which run on plain SQLite and on three replicas with different histories. All four must give the
//! same replies and the same dump, unless jangada refuses a statement with a documented error.
//!
//! `JANGADA_SEEDS=FROM..TO` chooses the seeds of the ignored test. A failure is shrunk and printed.
//!
//! | file | contents |
//! |---|---|
//! | `generator.rs` | draws the actions of a run |
//! | `grammar.rs` | draws SQL |
//! | `run.rs` | takes an action, and compares the results |
//! | `replica.rs`, `plain.rs` | the two kinds of database |

mod generator;
mod grammar;
mod plain;
mod replica;
mod run;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;

use self::generator::Generator;
use self::run::Run;
use super::{Schema, Statement};

const ACTIONS_PER_SEED: usize = 200;

/// The schema of the test. The generator fills these tables, but does not alter them. Only `noise`
/// gets values that plain SQLite cannot reproduce.
struct Harbor;

impl Schema for Harbor {
    const NAME: &str = "harbor";
    const MIGRATIONS: &[&str] = &[
        "CREATE TABLE ports (id INTEGER PRIMARY KEY, name);
         CREATE TABLE boats (port REFERENCES ports ON DELETE CASCADE, name);
         CREATE TABLE noise (value)",
        "PRAGMA foreign_keys = OFF;
         CREATE TABLE copy AS SELECT * FROM ports;
         DROP TABLE ports;
         CREATE TABLE ports (id INTEGER PRIMARY KEY, name NOT NULL DEFAULT '');
         INSERT INTO ports SELECT * FROM copy WHERE id % 7;
         DROP TABLE copy;
         PRAGMA foreign_keys = ON",
    ];
}

/// One step of a test run.
#[derive(Clone)]
enum Action {
    /// One log entry with these transactions.
    Write(Vec<Vec<Statement>>),
    RaiseEdition,
    Migrate,
    /// The second replica answers a query.
    Query(Statement),
    /// The second replica runs a transaction as a trial, and rolls it back.
    Try(Vec<Statement>),
    /// The second replica commits its open SQLite transaction.
    Commit,
    /// The second replica restarts, and applies the entries after its last commit again.
    Crash,
    /// The third replica is rebuilt from the snapshot of the replica with this number.
    Rebuild(usize),
    /// The dumps are compared.
    Compare,
    /// A replica's database is exported to a file, and the file of plain SQLite is imported.
    ConvertFiles,
}

/// How often each kind of statement has succeeded, and each kind of error has occurred.
type Coverage = BTreeMap<&'static str, u64>;

/// Runs these seeds, and panics with the shortest known form of the first failure.
fn run_seeds(seeds: Range<u64>) -> Coverage {
    let mut coverage = Coverage::new();
    for seed in seeds {
        let mut generator = Generator::new(seed);
        let mut run = Run::new();
        let mut actions = Vec::new();
        for number in 1..=ACTIONS_PER_SEED {
            let is_last = number == ACTIONS_PER_SEED;
            let action = if is_last { Action::Compare } else { generator.action(&run.tables()) };
            let taken = run.take(&action);
            actions.push(action);
            if let Err(failure) = taken {
                let (actions, failure) = shrink(actions, failure);
                panic!("seed {seed} fails after\n{}{failure:.3000}", describe(&actions));
            }
        }
        for (kind, count) in run.coverage {
            *coverage.entry(kind).or_default() += count;
        }
    }
    coverage
}

fn replay(actions: &[Action]) -> Result<(), String> {
    let mut run = Run::new();
    actions.iter().try_for_each(|action| run.take(action))
}

/// Removes actions, transactions and statements for as long as the run still fails. The edition is
/// always raised, so that a failure does not turn into one of edition 1.
fn shrink(mut actions: Vec<Action>, mut failure: String) -> (Vec<Action>, String) {
    // Keeps the candidate if it still fails, and returns whether it does.
    let mut adopt = |actions: &mut Vec<Action>, candidate: Vec<Action>| {
        let Err(new_failure) = replay(&candidate) else { return false };
        *actions = candidate;
        failure = new_failure;
        true
    };

    // Remove ranges of actions, from long to short.
    for length in [32, 8, 2, 1, 1] {
        let mut start = 0;
        while start < actions.len() {
            let is_kept = |(place, action): &(usize, &Action)| {
                !(start..start + length).contains(place) || matches!(action, Action::RaiseEdition)
            };
            let rest =
                Vec::from_iter(actions.iter().enumerate().filter(is_kept).map(|it| it.1.clone()));
            if rest.len() == actions.len() || !adopt(&mut actions, rest) {
                start += length;
            }
        }
    }

    // Make each remaining action as small as possible.
    for place in 0..actions.len() {
        loop {
            let has_shrunk = smaller(&actions[place]).into_iter().any(|action| {
                let mut candidate = actions.clone();
                candidate[place] = action;
                adopt(&mut actions, candidate)
            });
            if !has_shrunk {
                break;
            }
        }
    }
    (actions, failure)
}

/// Returns each form of an action that lacks one of its statements.
fn smaller(action: &Action) -> Vec<Action> {
    let Action::Write(transactions) = action else { return Vec::new() };
    let mut forms = Vec::new();
    for (number, transaction) in transactions.iter().enumerate() {
        for place in 0..transaction.len() {
            let mut rest = transactions.clone();
            drop(rest[number].remove(place));
            rest.retain(|it| !it.is_empty());
            forms.push(Action::Write(rest));
        }
    }
    forms
}

fn describe(actions: &[Action]) -> String {
    let statements = |all: &[Statement]| {
        let each =
            |it: &Statement| format!("{:.600} {:.100}", it.text, format!("{:?}", it.parameters));
        Vec::from_iter(all.iter().map(each)).join(";\n      ")
    };
    let mut text = String::new();
    for action in actions {
        let line = match action {
            Action::Write(all) => {
                Vec::from_iter(all.iter().map(|it| statements(it))).join("\n  and ")
            }
            Action::RaiseEdition => "raise the edition".to_owned(),
            Action::Migrate => "migrate".to_owned(),
            Action::Query(query) => format!("query {}", statements(std::slice::from_ref(query))),
            Action::Try(all) => format!("try {}", statements(all)),
            Action::Commit => "commit".to_owned(),
            Action::Crash => "crash".to_owned(),
            Action::Rebuild(source) => format!("rebuild from replica {source}"),
            Action::Compare => "compare".to_owned(),
            Action::ConvertFiles => "convert files".to_owned(),
        };
        writeln!(text, "- {line}").unwrap();
    }
    text
}

#[test]
fn replicas_agree_with_each_other_and_with_plain_sqlite() {
    let coverage = run_seeds(0..12);
    for kind in run::KINDS.iter().chain(&run::EVENTS) {
        assert!(coverage.contains_key(kind), "no run has `{kind}`: {coverage:?}");
    }
}

#[test]
#[ignore = "slow: scripts/check sqlite"]
fn replicas_agree_for_many_seeds() {
    let seeds = std::env::var("JANGADA_SEEDS").unwrap_or_else(|_| "100..180".to_owned());
    let (from, to) = seeds.split_once("..").expect("JANGADA_SEEDS must be FROM..TO");
    let coverage = run_seeds(from.parse().unwrap()..to.parse().unwrap());
    println!("{coverage:#?}");
    assert!(coverage["committed"] > coverage["failed"], "most transactions must succeed");
}
