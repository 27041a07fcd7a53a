//! These tests check that the work of the linearizability checker grows linearly: ten times the
//! calls take about ten times the work.

use std::cell::Cell;

use super::*;

thread_local! {
    static WORK: Cell<u64> = const { Cell::new(0) };
}

/// Counts one look at a call or at a file.
pub(in crate::linearizable) fn count_work() {
    WORK.set(WORK.get() + 1);
}

#[track_caller]
fn assert_linear(history: impl Fn(usize) -> History) {
    let [short, long] = [1, 10].map(|times| {
        let history = history(times);
        WORK.set(0);
        check_linearizable(&history).unwrap_or_else(|error| panic!("{error}"));
        WORK.get()
    });
    assert!(short > 0 && long < 20 * short, "{short} looks, and {long} for ten times the calls");
}

/// Returns the history of one client that makes the calls of each round after those of the last.
fn rounds(count: usize, round: impl Fn(usize) -> Vec<(Operation, Outcome)>) -> History {
    let calls = (0..count).flat_map(round).zip(0..);
    let calls =
        calls.map(|((operation, outcome), at)| call(1, operation, 2 * at..2 * at + 1, outcome));
    History::from_calls(calls.collect()).expect("in order")
}

fn reads(name: &str, content: &str) -> (Operation, Outcome) {
    (read(name), Outcome::Observed(content.into()))
}

#[test]
fn a_file_that_is_replaced() {
    for outcome in [Outcome::Done, Outcome::Unknown] {
        assert_linear(|times| {
            rounds(200 * times, |round| {
                let text = format!("version {round};");
                vec![(replace("a", &text), outcome.clone()), reads("a", &text)]
            })
        });
    }
}

#[test]
fn versions_that_begin_alike() {
    assert_linear(|times| {
        rounds(200 * times, |round| {
            let line = format!("{round};");
            let writes = [replace("a", "head"), append("a", &line)].map(|it| (it, Outcome::Done));
            [&writes[..], &[reads("a", &format!("head{line}"))]].concat()
        })
    });
}

#[test]
fn files_that_are_renamed_into_place() {
    assert_linear(|times| {
        rounds(200 * times, |round| {
            let draft = format!("draft {round}");
            let text = format!("version {round};");
            vec![
                (create(&draft, &text), Outcome::Done),
                (rename(&draft, "a"), Outcome::Done),
                reads("a", &text),
                (rename("a", &format!("old {round}")), Outcome::Done),
            ]
        })
    });
}

#[test]
fn concurrent_clients_with_unknown_outcomes() {
    for mix in [Mix::Files, Mix::Renames] {
        let world =
            |times| World { calls: 1000 * times, clients: 5, files: 5, mix, outages: false };
        assert_linear(|times| random_history(7, &world(times)));
    }
}

/// Among more files than are looked at in one configuration.
#[test]
fn a_wrong_answer_is_found_among_many_files() {
    for seed in 0..10 {
        let world =
            World { calls: 2000, clients: 4, files: 80, mix: Mix::WildRenames, outages: false };
        let history = random_history(seed, &world);
        effort(&history, true);
        let mut calls = history.calls().to_vec();
        garble_one_read(&mut calls, &mut ChaCha8Rng::seed_from_u64(seed));
        effort(&History::from_calls(calls).expect("times are unchanged"), false);
    }
}
