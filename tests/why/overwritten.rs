//! These tests ask why an entry of the log was overwritten.

use super::{ask, assert_cause};

const CUT_OFF: &str = "raft paper\nlatency 15ms\ntimer 1 expire\nwrite f a\nwait 100ms\n\
                       partition 1\n& at 1 write f b\nwait 500ms\n";

fn assert_says(scenario: &str, question: &str, parts: &[&str]) {
    let text = ask(scenario, question).to_string();
    for part in parts {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn names_the_partition_that_kept_the_entry_from_a_majority() {
    let scenario = format!("{CUT_OFF}heal\nwait 300ms\n");
    assert_cause(&ask(&scenario, "why 4 was overwritten"), 6);
    let parts = [
        "S1 appended 4@1, as the leader of term 1",
        "what S1 sent to S2, S3, S4 and S5 got lost",
        "without 4@1: its log, up to 3@1, was up-to-date enough",
        "every link was repaired",
        "only S1 had 4@1, so it was not committed: it takes 3 of 5",
        "replaced 4@1 with 4@2",
    ];
    assert_says(&scenario, "why 4@1 was overwritten", &parts);
    assert_says(&scenario, "why 4@2 was overwritten", &["4@2 has not been overwritten"]);
    assert_says(&scenario, "why 4 was overwritten at 600ms", &["4 has not been overwritten"]);
    assert_says(&scenario, "why 9 was overwritten", &["No server has stored an entry 9"]);
}

#[test]
fn a_snapshot_overwrites_only_the_entries_that_it_does_not_stand_for() {
    let scenario = format!(
        "snapshots every 1000 keep 0\n{CUT_OFF}write f c\nsnapshot 2,3,4,5\nwait 1s\nheal\nwait 500ms\n"
    );
    assert_says(&scenario, "why 4 was overwritten", &["replaced 4@1 with 4@2"]);
    assert_says(&scenario, "why 3 was overwritten", &["has not been overwritten"]);
}

#[test]
fn an_entry_that_a_crash_has_lost_was_not_overwritten() {
    let unsynced = CUT_OFF.replace("partition 1", "partition 1\ndisk 1 stall");
    let scenario = format!("{unsynced}crash 1\ndisk 1 fast\nrecover 1\nheal\nwait 300ms\n");
    assert_says(&scenario, "why 4@1 was overwritten", &["has not been overwritten"]);
}

#[test]
fn explains_that_a_majority_was_not_enough_in_figure_8() {
    let scenario = include_str!("../../examples/figure_8.jangada");
    assert_says(scenario, "why 2@2 was overwritten", &["S1, S2 and S3 had 2@2, but a majority"]);
}
