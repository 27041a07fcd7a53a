//! A differential test of the SQLite state machine. A seeded generator writes schemas and
//! statements, which run on plain SQLite and on three replicas with different histories. All four
//! must give the same replies and the same dump, unless jangada refuses a statement with a
//! documented error.
//!
//! The replicas apply the same log, but are treated differently:
//!
//! - Replica 0 is never restarted, and is the reference for the other two.
//! - Replica 1 crashes and restarts, and runs the queries and the *trials*. A trial runs a
//!   transaction on one node and rolls it back, so it must leave no trace.
//! - Replica 2 is rebuilt from snapshots.
//!
//! An *edition* is the set of rules by which a replica applies entries. A run begins in edition 1,
//! which keeps the bugs of release 0.1.2, and is then raised to edition 2.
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
    /// The cluster moves from edition 1 to edition 2.
    RaiseEdition,
    /// The cluster runs the second migration of `Harbor`.
    Migrate,
    /// Replica 1 answers a query.
    Query(Statement),
    /// Replica 1 runs a transaction as a trial, and rolls it back.
    Try(Vec<Statement>),
    /// Replica 1 commits its open SQLite transaction.
    Commit,
    /// Replica 1 restarts, and applies the entries after its last commit again.
    Crash,
    /// Replica 2 is rebuilt from the snapshot of the replica with this number.
    Rebuild(usize),
    /// The contents of all four databases are compared.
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
            let result = run.take(&action);
            actions.push(action);
            if let Err(failure) = result {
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

/// Executes the actions in a new run, and returns the first failure.
fn replay(actions: &[Action]) -> Result<(), String> {
    let mut run = Run::new();
    actions.iter().try_for_each(|action| run.take(action))
}

/// Removes actions, transactions and statements for as long as the run still fails. Returns the
/// remaining actions and their failure.
///
/// `RaiseEdition` is never removed. The run would stay in edition 1, and might then fail because of
/// one of that edition's known bugs instead.
fn shrink(mut actions: Vec<Action>, mut failure: String) -> (Vec<Action>, String) {
    // Replaces `actions` with `candidate` if the candidate still fails. Returns whether it did so.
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
            let is_kept = |(position, action): &(usize, &Action)| {
                !(start..start + length).contains(position)
                    || matches!(action, Action::RaiseEdition)
            };
            let kept = actions.iter().enumerate().filter(is_kept);
            let candidate = Vec::from_iter(kept.map(|(_, action)| action.clone()));

            // After a removal, other actions have moved to `start`, so try the same range again.
            let has_shrunk = candidate.len() < actions.len() && adopt(&mut actions, candidate);
            if !has_shrunk {
                start += length;
            }
        }
    }

    // Make each remaining action as small as possible.
    for position in 0..actions.len() {
        loop {
            let has_shrunk = smaller(&actions[position]).into_iter().any(|action| {
                let mut candidate = actions.clone();
                candidate[position] = action;
                adopt(&mut actions, candidate)
            });
            if !has_shrunk {
                break;
            }
        }
    }
    (actions, failure)
}

/// Returns all variants of a `Write` action from which one statement is removed. Other actions have
/// no smaller variants.
fn smaller(action: &Action) -> Vec<Action> {
    let Action::Write(transactions) = action else { return Vec::new() };
    let mut forms = Vec::new();
    for (number, transaction) in transactions.iter().enumerate() {
        for position in 0..transaction.len() {
            let mut rest = transactions.clone();
            drop(rest[number].remove(position));
            rest.retain(|it| !it.is_empty());
            forms.push(Action::Write(rest));
        }
    }
    forms
}

/// Formats the actions as a list, for the message of a failure. Long SQL and values are truncated.
fn describe(actions: &[Action]) -> String {
    let describe_statements = |statements: &[Statement]| {
        let describe_one = |statement: &Statement| {
            format!("{:.600} {:.100}", statement.text, format!("{:?}", statement.parameters))
        };
        Vec::from_iter(statements.iter().map(describe_one)).join(";\n      ")
    };
    let mut text = String::new();
    for action in actions {
        let line = match action {
            Action::Write(transactions) => {
                Vec::from_iter(transactions.iter().map(|it| describe_statements(it)))
                    .join("\n  and ")
            }
            Action::RaiseEdition => "raise the edition".to_owned(),
            Action::Migrate => "migrate".to_owned(),
            Action::Query(query) => {
                format!("query {}", describe_statements(std::slice::from_ref(query)))
            }
            Action::Try(statements) => format!("try {}", describe_statements(statements)),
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
