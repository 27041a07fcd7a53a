//! These tests check that state hashes tell different states apart, and ignore the order of hash
//! maps.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::*;
use crate::StateHash;
use crate::hash::LastHash;
use crate::sessions::SessionTable;

#[test]
fn the_order_of_hash_maps_and_sets_does_not_count() {
    let mut one = Replica::of::<Tally>();
    let mut other = Replica::of::<Tally>();
    for serial in 1..=200 {
        let entry = request(1, serial, &[add(&serial.to_string())]);
        assert_eq!(one.apply(&entry), other.apply(&entry));
        if serial % 50 == 0 {
            other = other.restored(&other.chunks()).unwrap();
        }
        assert_eq!(one.machine.state_hash(), other.machine.state_hash(), "{serial}");
    }
    assert_ne!(one.chunks(), other.chunks(), "they do have other orders");
    assert_eq!(one.machine.digest(), other.machine.digest());
}

#[test]
fn the_order_of_json_members_counts_in_a_state_but_not_in_a_record() {
    let one = (7, r#"{"a":1,"b":2}"#);
    let other = (7, r#"{"b":2,"a":1}"#);
    assert_ne!(StateHash::of(&one), StateHash::of(&other));
    assert_eq!(StateHash::of_record(&one), StateHash::of_record(&other));
}

#[test]
fn replies_count_but_not_the_order_of_a_hash_set_in_them() {
    let after = |words: HashSet<u32>| {
        let mut table = SessionTable::default();
        table.open(Index(1));
        table.record(1, 1, &value::encode(&words).unwrap());
        table.checksum()
    };
    assert_eq!(after((0..500).collect()), after((0..500).collect()));
    assert_ne!(after((0..500).collect()), after((1..501).collect()));
}

#[test]
fn a_difference_that_no_reply_shows_is_found() {
    let mut one = Replica::of::<Tally>();
    let mut other = Replica::of::<Tally>();
    assert_eq!(one.apply(&request(1, 1, &[add("a")])), other.apply(&request(1, 1, &[add("b")])));
    assert_ne!(one.machine.state_hash(), other.machine.state_hash());
    assert_ne!(one.machine.digest(), other.machine.digest());
}

#[test]
fn different_values_have_different_hashes() {
    let hashes = [
        StateHash::of(&vec![1, 2]),
        StateHash::of(&vec![2, 1]),
        StateHash::of(&VecDeque::from([3, 4])),
        StateHash::of(&VecDeque::from([4, 3])),
        StateHash::of(&[5, 6][..]),
        StateHash::of(&[6, 5][..]),
        StateHash::of(&(vec![1], Vec::<u8>::new())),
        StateHash::of(&(Vec::<u8>::new(), vec![1])),
        StateHash::of(&BTreeMap::from([(1, 2), (3, 4)])),
        StateHash::of(&BTreeMap::from([(1, 4), (3, 2)])),
        StateHash::of(&(1, BTreeSet::from([1, 4]))),
        StateHash::of(&(1, BTreeSet::from([2, 3]))),
        StateHash::of(&(2, BTreeSet::from([2, 3]))),
        StateHash::of(&("a", "b")),
        StateHash::of(&("ab", "")),
        StateHash::of(&Ok::<u8, u8>(9)),
        StateHash::of(&Err::<u8, u8>(9)),
    ];
    assert_eq!(BTreeSet::from(hashes.map(StateHash::value)).len(), hashes.len());
}

#[test]
fn a_larger_state_is_hashed_less_often() {
    let times = |size: usize| {
        let hash = StateHash::of(&vec![0; size]);
        let mut last = LastHash::default();
        let mut times = 0;
        for _ in 0..10_000 {
            last.advance(1, || {
                times += 1;
                hash
            });
        }
        times
    };
    assert_eq!([1, 400, 4000].map(times), [10_000, 100, 10]);
}
