//! Sweeps the cases. `JANGADA_SEED` selects other settings, orders of commands and cures, and
//! `JANGADA_CASE` traces only the case with that number.

use std::rc::Rc;

use jangada_engine::ClockKind;

use super::case::{Case, Cure};
use super::records::{self, RecordCase};
use super::{long_copy, open_archive, run};
use crate::cluster::Cluster;
use crate::journal::{Journal, Outcome};
use crate::network::Network;
use crate::random::Rng;
use crate::setup::Setup;
use crate::violation::Check;

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

fn outcome_of(
    run: impl AsyncFnOnce(&Cluster, &mut Rng) -> Check + 'static,
    seed: u64,
    is_traced: bool,
) -> Outcome {
    let main = async {
        let rng = &mut Rng::new(seed);
        let print: fn(String) = |line| eprint!("{line}");
        let journal = Rc::new(Journal::new(is_traced.then_some(print)));
        let network = Network::new(rng.fork());
        let other = Cluster::new(Setup::random(rng), network, journal.clone(), open_archive);
        journal.outcome_of(Box::pin(run(&other, rng))).await
    };
    jangada_engine::run(ClockKind::Virtual, main).unwrap()
}

/// Runs the cases whose numbers are wanted.
fn sweep(cases: fn(&mut Rng) -> Vec<Case>, is_wanted: impl Fn(u64) -> bool) {
    let seed = variable("JANGADA_SEED").unwrap_or(1);
    let traced = variable("JANGADA_CASE");
    let mut failures = Vec::new();
    let mut refused = 0;
    for (number, case) in (0..).zip(cases(&mut Rng::new(seed))) {
        if !is_wanted(number) || traced.is_some_and(|traced| traced != number) {
            continue;
        }
        let run = async move |other: &Cluster, rng: &mut Rng| run(other, case, rng).await;
        let outcome = outcome_of(run, seed * 1000 + number, traced.is_some());
        failures.extend(outcome.violation.map(|it| format!("case {number}, {case:?}:\n  {it}")));
        refused += outcome.counts.get("corrupted files refused").unwrap_or(&0);
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(refused > 0 || traced.is_some(), "no corruption was beyond repair");
}

fn sweep_records(is_wanted: impl Fn(u64) -> bool) {
    let seed = variable("JANGADA_SEED").unwrap_or(1);
    let traced = variable("JANGADA_CASE");
    let mut failures = Vec::new();
    for (number, case) in (0..).zip(RecordCase::all()) {
        if !is_wanted(number) || traced.is_some_and(|traced| traced != number) {
            continue;
        }
        let run = async move |other: &Cluster, rng: &mut Rng| records::run(other, case, rng).await;
        let outcome = outcome_of(run, seed * 1000 + number, traced.is_some());
        failures.extend(outcome.violation.map(|it| format!("case {number}, {case:?}:\n  {it}")));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn some_corrupted_records_are_corrected_or_salvaged() {
    sweep_records(|number| number < 40 && number % 2 == 0);
}

#[test]
fn a_salvage_keeps_the_other_files_in_the_block_of_a_corrupted_small_file() {
    sweep_records(|number| number >= 48);
}

#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn all_corrupted_records_are_corrected_or_salvaged() {
    sweep_records(|_| true);
}

#[test]
fn some_cases_cost_only_the_files_that_were_hit() {
    sweep(Case::all, |number| number % 11 == 0);
}

#[test]
fn a_stop_replaces_a_block_that_was_just_found_corrupted() {
    let cases = |rng: &mut Rng| {
        let all = [Case::all(rng), Case::all(rng)].into_iter().flatten();
        all.map(|case| Case { second: None, ..case }).filter(Case::stops_at_once).collect()
    };
    sweep(cases, |number| number < 6);
}

#[test]
fn a_native_append_waits_for_a_repair_from_an_older_block() {
    run_with_lost_block(Cure::Upload, Case::appends_at_once);
}

#[test]
fn a_read_after_a_start_waits_for_a_repair_from_an_older_block() {
    run_with_lost_block(Cure::Restore, Case::restarts_at_once);
}

/// Runs the wanted cases that lose a block of the snapshot, each with this cure.
fn run_with_lost_block(cure: Cure, is_wanted: fn(&Case) -> bool) {
    let all = Case::all(&mut Rng::new(1)).into_iter();
    let cases = all.map(|case| Case { cure, second: None, ..case });
    let cases = Vec::from_iter(cases.filter(|it| is_wanted(it) && it.loses_block()));
    assert!(!cases.is_empty());

    for (seed, case) in (0..).zip(cases) {
        let run = async move |other: &Cluster, rng: &mut Rng| run(other, case, rng).await;
        assert_eq!(outcome_of(run, seed, false).violation, None, "{case:?}");
    }
}

#[test]
fn a_server_that_misses_the_cure_gets_the_bytes_with_the_snapshot() {
    let cases = |rng: &mut Rng| {
        let all = Case::all(rng).into_iter().filter(Case::one_misses_cure);
        all.map(|case| Case { cure: Cure::Upload, ..case }).collect()
    };
    sweep(cases, |number| number < 6);
}

#[test]
fn a_long_copy_is_verified_to_its_end() {
    let is_traced = variable("JANGADA_CASE").is_some();
    assert_eq!(outcome_of(long_copy::run, 1, is_traced).violation, None);
}

#[test]
fn a_lagging_server_gets_the_same_result_from_an_append_to_lost_bytes() {
    sweep(Case::with_lagging_server, |_| true);
}

#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn even_cases_cost_only_the_files_that_were_hit() {
    sweep(Case::all, |number| number % 2 == 0);
}

#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn odd_cases_cost_only_the_files_that_were_hit() {
    sweep(Case::all, |number| number % 2 == 1);
}
