//! These tests apply entries to a machine directly, and check its sessions and outcomes.

use jangada_engine::StateMachine;
use proptest::prelude::{any, proptest};

use super::*;

#[test]
fn a_repeated_request_gets_its_first_outcome_also_after_a_snapshot() {
    let mut copy = Replica::of::<Tally>();
    let entry = request(1, 1, &[add("a"), add("b"), add("a")]);
    let first = copy.apply(&entry);
    assert_eq!(counts(&first), [Some(1), Some(1), Some(2)]);
    assert_eq!(copy.machine.last_executed(), Some((1, 1)));
    let restored = copy.restored(&copy.chunks()).unwrap();
    for mut copy in [copy, restored] {
        assert_eq!(copy.apply(&entry), first);
        assert_eq!(copy.machine.last_executed(), None);
        assert_eq!(counts(&copy.apply(&request(1, 2, &[add("a")]))), [Some(3)]);
        assert!(copy.machine.is_refusal(&copy.machine.query(&entry)));
        assert_eq!(Outcome::parse(&copy.apply(&entry)), Some(Outcome::NotUnderstood));
        assert_eq!(counts(&copy.apply(&request(1, 3, &[add("a")]))), [Some(4)]);
    }
}

#[test]
fn the_kept_replies_are_bounded() {
    let mut copy = Replica::of::<Tally>();
    for _ in 0..24 {
        copy.apply(&wire::open("tally"));
        let pads = [Command::Pad(3 << 20), Command::Pad(3 << 20)];
        let outcome = copy.apply(&request(copy.index.0, 1, &pads));
        assert_eq!(counts(&outcome).len(), 1, "the second is left for the next entry");
    }
    let bytes: usize = copy.chunks().iter().map(Bytes::len).sum();
    assert!((60 << 20..=64 << 20).contains(&bytes), "{bytes}");
    assert_eq!(counts(&copy.apply(&request(1, 1, &[add("a")]))), [Some(1)], "a small one is safe");
}

#[test]
fn an_old_leader_makes_all_versions_refuse_a_new_command() {
    let mut old = Replica::of::<OldTally>();
    let mut new = Replica::of::<Tally>();
    let entry = old.rewrite(request(1, 1, &[add("a"), Command::Pad(0), add("a")]));
    for copy in [&mut old, &mut new] {
        assert_eq!(counts(&copy.apply(&entry)), [Some(1), None, Some(2)]);
    }
    assert_eq!(old.machine.state_hash(), new.machine.state_hash());
}

#[test]
#[should_panic(expected = "cannot read entry 2 of the state machine `tally`")]
fn an_old_follower_stops_at_a_new_command() {
    let entry = Replica::of::<Tally>().rewrite(request(1, 1, &[Command::Pad(0)]));
    Replica::of::<OldTally>().apply(&entry);
}

#[test]
#[should_panic(expected = "its format is that of a later jangada")]
fn a_server_stops_at_an_entry_of_a_later_format() {
    Replica::of::<Tally>().apply(&Bytes::from_static(&[0x7f, 3, 0]));
}

#[test]
#[should_panic(expected = "cannot be written and read back: it needs a self-describing format")]
fn no_log_is_dropped_for_a_snapshot_that_cannot_be_read() {
    Replica::of::<Loose>().chunks();
}

#[test]
fn entries_are_described_as_short_json() {
    let tally = crate::state_machine::<Tally>();
    assert_eq!(tally.describe(&wire::open("tally")), "open a session");
    let entry = request(1, 1, &[add("a"), add("b"), add("c")]);
    assert_eq!(tally.describe(&entry), r#"{"Add":"a"} and 2 more"#);
    let long = tally.describe(&request(1, 1, &[add(&"ä".repeat(500))]));
    assert_eq!(long, format!(r#"{{"Add":"{}..."#, "ä".repeat(92)));
    assert!(!tally.describe(&request(1, 1, &[add("\u{9b}")])).contains('\u{9b}'));
}

proptest! {
    #[test]
    fn no_bytes_of_a_client_stop_a_server(kept in 0..=5_usize, rest in any::<Vec<u8>>()) {
        let bytes = Bytes::from([&request(1, 1, &[])[..kept], &rest].concat());
        let mut one = Replica::of::<Tally>();
        let mut other = Replica::of::<Tally>();
        let entry = one.rewrite(bytes.clone());
        assert_eq!(one.apply(&entry), other.apply(&entry));
        one.machine.describe(&bytes);
        one.machine.query(&wire::query("tally", Some(&rest)));
        assert!(Outcome::parse(&one.machine.query(&bytes)).is_some());
    }
}
