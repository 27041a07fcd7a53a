//! Sweeps all cases. `JANGADA_SEED` selects other settings, orders of commands and cures, and
//! `JANGADA_CASE` traces the case with that number.

use std::rc::Rc;

use jangada_engine::ClockKind;

use super::case::{Block, Case};
use super::{open_archive, run};
use crate::cluster::Cluster;
use crate::journal::{Journal, Outcome};
use crate::network::Network;
use crate::random::Rng;
use crate::setup::Setup;

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

fn outcome_of(case: Case, seed: u64, is_traced: bool) -> Outcome {
    let main = async {
        let rng = &mut Rng::new(seed);
        let print: fn(String) = |line| eprint!("{line}");
        let journal = Rc::new(Journal::new(is_traced.then_some(print)));
        let network = Network::new(rng.fork());
        let other = Cluster::new(Setup::draw(rng), network, journal.clone(), open_archive);
        journal.outcome_of(Box::pin(run(&other, case, rng))).await
    };
    jangada_engine::run(ClockKind::Virtual, main).unwrap()
}

/// Runs the cases of one kind of block, and returns how many reads were refused.
fn sweep(block: Block) -> u64 {
    let seed = variable("JANGADA_SEED").unwrap_or(1);
    let traced = variable("JANGADA_CASE");
    let mut failures = Vec::new();
    let mut refused = 0;
    for (number, case) in (0..).zip(Case::all(&mut Rng::new(seed))) {
        if case.block != block || traced.is_some_and(|traced| traced != number) {
            continue;
        }
        let outcome = outcome_of(case, seed * 1000 + number, traced.is_some());
        failures.extend(outcome.violation.map(|it| format!("case {number}, {case:?}:\n  {it}")));
        refused += outcome.counts.get("corrupted files refused").unwrap_or(&0);
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    refused
}

#[test]
fn piece_of_a_large_file_costs_only_its_files() {
    assert!(sweep(Block::Piece) > 0);
}

#[test]
fn only_piece_of_a_file_costs_only_its_files() {
    assert!(sweep(Block::OnlyPiece) > 0);
}

#[test]
fn part_of_a_file_costs_only_its_files() {
    assert!(sweep(Block::Part) > 0);
}

#[test]
fn small_file_costs_no_other_file_of_its_block() {
    assert!(sweep(Block::SmallFile) > 0);
}

#[test]
fn appended_bytes_cost_no_other_file_of_their_block() {
    assert!(sweep(Block::Tail) > 0);
}

#[test]
fn name_of_a_file_costs_nothing() {
    assert_eq!(sweep(Block::Metadata), 0);
}
