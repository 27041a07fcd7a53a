//! These tests change types in the ways that programs do, and check which changes the comparison of
//! shapes accepts and how it names the others.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::time::Duration;

use proptest::prelude::*;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::*;
use crate::fields::as_of;
use crate::{Before, Since, value};

/// Defines a module for each version of some types.
macro_rules! versions {
    ($($name:ident { $($item:item)* })*) => {$(
        mod $name {
            #[allow(unused_imports, reason = "only some versions use other types")]
            use super::*;
            $(#[derive(Serialize, Deserialize)] $item)*
        }
    )*};
}

fn difference<New: DeserializeOwned, Old: DeserializeOwned>() -> Option<String> {
    let checked = Shape::of::<New>(&[]).check_reads(&Shape::of::<Old>(&[]), "it");
    checked.err().map(|it| it.text.replace("in it, ", ""))
}

versions! {
    first { pub(super) struct Job { open: u64, done: u64 } }
    swapped { pub(super) struct Job { done: u64, open: u64 } }
    added { pub(super) struct Job { open: u64, done: u64, failed: u64 } }
    renamed { pub(super) struct Job { waiting: u64, done: u64 } }
    aliased { pub(super) struct Task { #[serde(alias = "open")] waiting: u64, done: u64 } }
    narrowed { pub(super) struct Job { open: u64, done: Option<u8> } }
    declared { pub(super) struct Job { open: Before<2, u64>, tries: Since<2, u8>, done: u64 } }
    orders { pub(super) enum Order { Put(String), Take { count: u8, last: bool }, Stop } }
    inserted { pub(super) enum Order { Put(String), Peek, Take { count: u8, last: bool }, Stop } }
    appended { pub(super) enum Order { Put(String), Take { count: u8, last: bool }, Stop, Peek } }
    turned { pub(super) enum Order { Put(String), Take { last: bool, count: u8 }, Stop } }
    ended {
        pub(super) enum Order { Put(String), Take { count: u8, last: bool }, #[serde(alias = "Stop")] End }
    }
    tree { pub(super) enum Tree { Fork(Box<Tree>, Vec<Tree>), Leaf(first::Job) } }
    other_tree { pub(super) enum Tree { Fork(Box<Tree>, Vec<Tree>), Leaf(swapped::Job) } }
}

const SWAPPED: &str = "`Job` has the field `done` where `open` was";

#[test]
fn each_change_of_a_struct_is_named() {
    use first::Job;
    assert_eq!(difference::<Job, Job>(), None);
    assert_eq!(difference::<swapped::Job, Job>().unwrap(), SWAPPED);
    assert_eq!(difference::<added::Job, Job>().unwrap(), "`Job` has a new field `failed`");
    assert_eq!(difference::<Job, added::Job>().unwrap(), "`Job` lacks the field `failed`");
    let renamed = difference::<renamed::Job, Job>().unwrap();
    assert_eq!(renamed, "`Job` has the field `waiting` instead of `open`");
    let narrowed = difference::<narrowed::Job, Job>().unwrap();
    assert_eq!(narrowed, "the field `done` of `Job` was `u64`, and is an option");
}

#[test]
fn a_variant_fits_at_the_end_only() {
    use orders::Order;
    let inserted = difference::<inserted::Order, Order>().unwrap();
    assert_eq!(inserted, "`Order` has the variant `Peek` where `Take` was");
    let turned = difference::<turned::Order, Order>().unwrap();
    assert_eq!(turned, "the variant `Take` of `Order` has the field `last` where `count` was");
    assert_eq!(difference::<appended::Order, Order>(), None);
    assert_eq!(difference::<Order, appended::Order>(), None);
}

#[test]
fn an_alias_declares_a_rename_in_both_directions() {
    assert_eq!(difference::<aliased::Task, first::Job>(), None);
    assert_eq!(difference::<first::Job, aliased::Task>(), None);
    assert_eq!(difference::<renamed::Job, aliased::Task>(), None);
    assert_eq!(difference::<ended::Order, orders::Order>(), None);
}

#[test]
fn declared_fields_exist_in_their_versions_only() {
    assert_eq!(as_of(1, difference::<declared::Job, first::Job>), None);
    let later = as_of(2, difference::<declared::Job, first::Job>).unwrap();
    assert_eq!(later, "`Job` has the field `tries` instead of `open`");
    assert_eq!(as_of(1, difference::<(u8, Since<2, u8>, bool), (u8, bool)>), None);
}

#[test]
fn changes_are_found_behind_types_that_validate_their_input() {
    #[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
    #[serde(try_from = "String")]
    struct Date;
    impl TryFrom<String> for Date {
        type Error = &'static str;
        fn try_from(text: String) -> Result<Self, &'static str> {
            (text.len() == 10).then_some(Self).ok_or("no date")
        }
    }
    type Deep<T> = BTreeMap<Uuid, (NonZeroU32, IpAddr, Duration, Vec<Result<u8, Option<T>>>)>;
    assert_eq!(difference::<Deep<swapped::Job>, Deep<first::Job>>().unwrap(), SWAPPED);
    type Dated<T> = BTreeMap<Date, [T; 32]>;
    assert_eq!(difference::<Dated<swapped::Job>, Dated<first::Job>>().unwrap(), SWAPPED);
}

/// Accepts no sample, and panics at them.
#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(from = "String")]
struct Id<const PREFIX: char>;

impl<const PREFIX: char> From<String> for Id<PREFIX> {
    fn from(text: String) -> Self {
        assert!(text.starts_with(PREFIX));
        Self
    }
}

#[test]
fn the_values_of_a_map_are_traced_without_a_key() {
    type Maps<T> = BTreeMap<Id<'#'>, T>;
    assert_eq!(difference::<Maps<swapped::Job>, Maps<first::Job>>().unwrap(), SWAPPED);
}

#[test]
fn real_values_lead_past_elements_that_refuse_every_sample() {
    type Rows<T> = Vec<(Id<'#'>, u8, Id<'$'>, T)>;
    let examples = Examples::default();
    let mut collector = examples.collector(Shape::of::<Rows<first::Job>>, 1);
    collector.look_at(&[0]);
    assert!(!collector.is_done());
    collector.look_at(&value::encode(&vec![("#1", 0_u8, "$2", [0_u8; 2]); 2]).unwrap());
    assert!(collector.is_done());
    let all = examples.all();
    assert_eq!(all, [b"\x02#1", b"\x02$2"]);
    let new = Shape::of::<Rows<swapped::Job>>(&all);
    let old = Shape::of::<Rows<first::Job>>(&all);
    assert!(new.check_reads(&old, "it").unwrap_err().text.ends_with(SWAPPED));
}

#[test]
fn where_a_panic_aborts_only_derived_code_gets_samples() {
    thread_local!(static CALLS: std::cell::Cell<u32> = const { std::cell::Cell::new(0) });
    #[derive(Deserialize)]
    #[serde(from = "u8")]
    struct Converted;
    impl From<u8> for Converted {
        fn from(_: u8) -> Self {
            CALLS.set(CALLS.get() + 1);
            Self
        }
    }
    #[derive(Deserialize)]
    struct Wrapper<T>(T);
    type Hidden = Result<(Converted, u8), (Wrapper<Converted>, u8)>;
    Shape::traced::<Hidden>(&[vec![1]], true);
    assert_eq!(CALLS.get(), 0);
    Shape::traced::<Hidden>(&[], false);
    assert_ne!(CALLS.get(), 0);
    type Plain = (u8, String, Wrapper<u64>, Vec<Converted>, Duration, first::Job, bool);
    assert!(Shape::traced::<Plain>(&[], true) == Shape::of::<Plain>(&[]));
}

#[test]
fn a_machine_that_does_not_check_its_types_never_has_them_fail() {
    thread_local!(static ERRORS: std::cell::Cell<u32> = const { std::cell::Cell::new(0) });
    #[derive(Default, Serialize)]
    struct Careless<const CHECKS: bool>;
    impl<'de, const CHECKS: bool> Deserialize<'de> for Careless<CHECKS> {
        fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            <()>::deserialize(deserializer).inspect_err(|_| ERRORS.set(ERRORS.get() + 1)).unwrap();
            Ok(Self)
        }
    }
    impl<const CHECKS: bool> crate::Machine for Careless<CHECKS> {
        const NAME: &str = "careless";
        const CHECKS_TYPES: bool = CHECKS;
        type Command = Self;
        type Reply = Self;
        type Query = Self;
        type Answer = Self;
        fn apply(&mut self, command: Self) -> Self {
            command
        }
        fn query(&self, query: Self) -> Self {
            query
        }
    }
    let checked = crate::machine::shapes::Shapes::of::<Careless<true>>(1);
    assert_ne!(ERRORS.take(), 0);
    let unchecked = crate::machine::shapes::Shapes::of::<Careless<false>>(1);
    assert_eq!(checked.check_read_by::<Careless<false>>(1), Ok(()));
    super::Examples::default().in_commands::<Careless<false>>().look_at(&[]);
    assert_eq!(ERRORS.take(), 0);
    assert_eq!(unchecked.check_read_by::<Careless<true>>(1), Ok(()));
}

#[test]
fn a_newtype_can_gain_a_declared_field() {
    versions! {
        old { pub(super) struct Store(first::Job); }
        new { pub(super) struct Store<T>(T, Since<2, u8>); }
    }
    assert_eq!(as_of(1, difference::<new::Store<first::Job>, old::Store>), None);
    assert_eq!(as_of(1, difference::<old::Store, new::Store<first::Job>>), None);
    assert_eq!(as_of(1, difference::<new::Store<swapped::Job>, old::Store>).unwrap(), SWAPPED);
    assert!(as_of(2, difference::<new::Store<first::Job>, old::Store>).is_some());
}

#[test]
fn recursive_types_are_traced_to_their_ends() {
    assert_eq!(difference::<tree::Tree, tree::Tree>(), None);
    assert_eq!(difference::<other_tree::Tree, tree::Tree>().unwrap(), SWAPPED);
    assert!(!serde_json::to_string(&Shape::of::<tree::Tree>(&[])).unwrap().contains("unknown"));
}

#[test]
fn instances_of_one_generic_type_are_told_apart() {
    type Pair<T> = (Result<u8, ()>, Result<T, ()>);
    let changed = difference::<Pair<i8>, Pair<u8>>().unwrap();
    assert_eq!(changed, "the variant `Ok` of `Result` was `u8`, and is `i8`");
}

proptest! {
    #[test]
    fn new_variants_are_found_behind_any_other_values(
        before in any::<(bool, i8, u16, i64, u128, (f32, f64), char, String, Option<u32>)>(),
        map in any::<BTreeMap<String, Vec<u8>>>(),
        is_new in any::<bool>(),
    ) {
        fn shape_of<A: DeserializeOwned, B: DeserializeOwned>(_: &A, _: &B) -> Shape {
            Shape::of::<(A, B, Vec<orders::Order>)>(&[])
        }
        let last = if is_new { appended::Order::Peek } else { appended::Order::Stop };
        let orders = vec![appended::Order::Take { count: 200, last: true }, last];
        let bytes = value::encode(&(&before, &map, orders)).unwrap();
        prop_assert_eq!(shape_of(&before, &map).lacks_variant_of(&bytes), is_new);
    }
}
