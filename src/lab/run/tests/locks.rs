//! These tests execute the statements about locks, with holders that wait, stall and withdraw.

use super::save::saved;
use super::*;

#[test]
fn locks_shows_the_cluster_and_what_holders_believe() {
    let shown = shown(&[
        "locks",
        "lock p as ada ttl 3s",
        "elect p as bob",
        "wait 500ms",
        "stall ada",
        "locks",
        "wait 4s",
        "locks",
        "wake ada",
        "wait 1ms",
        "unlock p as ada",
        "expect holder p bob",
        "unlock p as bob",
        "expect no holder p",
    ]);
    for part in [
        "no lock is held\nada holds `p`, with token 3\nbob waits for `p`\n",
        "`p` is held by ada: token 3, ttl 3s, 2.5 s left, stalled\nbob waits for `p`\n",
        " s left\nada is stalled, and believes that it holds `p`\n",
        "ada has lost `p`: no renewal was confirmed in time\n",
        "ada had lost `p`, and releases nothing\nbob has released `p`\n",
    ] {
        assert_contains(&shown, part);
    }
}

#[test]
fn short_stall_loses_nothing() {
    let renewed = ["wait 2s", "wake ada", "expect not lost p as ada for 5s", "expect holder p ada"];
    shown(&[&["lock p as ada ttl 3s", "stall ada"], &renewed[..]].concat());
}

#[test]
fn stalled_waiter_lets_the_next_one_pass() {
    shown(&[
        "lock p as ada",
        "& lock p as bob wait 20s",
        "stall bob",
        "& lock p as cy wait 20s",
        "unlock p as ada",
        "expect holder p cy within 1s",
        "wake bob",
        "unlock p as cy",
        "wait jobs",
        "expect holder p bob",
    ]);
}

#[test]
fn waiter_that_is_interrupted_or_withdraws_takes_nothing() {
    shown(&[
        "lock p as ada",
        "try for 1s lock p as bob wait 1h",
        "& lock p as cy wait 1h",
        "elect p as dee",
        "unlock p as cy",
        "unlock p as dee",
        "wait jobs",
        "unlock p as ada",
        "expect no holder p for 2s",
        "lock p as bob",
    ]);
}

#[test]
fn every_kind_of_change_is_fenced() {
    for change in [
        "load notes.txt",
        "write f \"x\" if revision 1",
        "append f x",
        "delete f",
        "rename f g",
        "batch append f \"x\"; delete f",
    ] {
        let fenced = format!("if-lock p as ada {change}");
        let refused = format!("expect refused because 'is not held' {fenced}");
        let before = ["write f a", "lock p as ada"];
        shown(&[&before[..], &[&fenced]].concat());
        let after = ["delete p", &refused, "expect content f a", "expect linearizable"];
        shown(&[&before[..], &after].concat());
    }
}

#[test]
fn mistakes_and_unmet_expectations_are_explained() {
    let directory = directory();
    for (lines, message) in [
        (&["lock p as bob"][..], "`p` is taken; `locks` shows by whom"),
        (&["lock p as bob wait 2s"], "`p` is still taken after 2s"),
        (&["lock p as ada"], "ada has asked for `p` already; `unlock p as ada` ends that"),
        (&["lock /q as bob"], "names are relative"),
        (&["stall ada", "lock q as ada"], "ada is stalled; `wake ada` first"),
        (&["stall 2"], "no holder is named 2"),
        (&["unlock p as bob"], "bob has not asked for `p`"),
        (&["elect p as bob", "if-lock p as bob write f x"], "bob still waits for `p`"),
        (&["expect holder p bob"], "found: `p` is held by ada"),
        (&["expect no holder p within 1s"], "found: `p` is held by ada"),
        (&["expect holder q ada"], "found: nobody holds `q`"),
        (&["expect lost p as ada"], "found: ada believes that it holds `p`"),
        (&["expect not lost p as bob"], "bob has not asked for `p`"),
        (&["crash all", "expect no holder q"], "no quorum"),
    ] {
        let lines = [&["lock p as ada"], lines].concat();
        assert_contains(&failure(directory.path(), &lines), message);
    }
}

#[test]
fn claims_have_a_limit() {
    let lines: Vec<_> = (0..=256).map(|number| format!("lock p{number} as ada")).collect();
    let lines: Vec<_> = lines.iter().map(String::as_str).collect();
    assert_contains(&failure(directory().path(), &lines), "256 locks, which is the limit");
}

#[test]
fn session_with_locks_is_saved() {
    let text = saved(&[
        "wait leader",
        "lock p as ada ttl 1s",
        "lock p as bob",
        "stall ada",
        "lock p as bob wait 5s",
        "if-lock p as ada write f x",
        "wake ada",
        "expect lost p as ada within 1s",
    ]);
    assert_contains(&text, "\nexpect refused lock p as bob ttl 10s\nstall ada\n");
    assert_contains(&text, "\nexpect refused if-lock p as ada write f \"x\"\nwake ada\n");
}
