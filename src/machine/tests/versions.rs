//! These tests give one log to two versions of a machine, before and after the version is raised.

use super::*;
use crate::{Before, Context, Since};

#[derive(Default, Serialize, Deserialize)]
struct First(Vec<u8>);

impl Machine for First {
    const NAME: &str = "list";
    type Command = u8;
    type Reply = usize;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, item: u8) -> usize {
        self.0.push(item);
        self.0.len()
    }

    fn query(&self, (): ()) {}
}

/// Keeps only the number of items. It counts too early, which must not show after the raise.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Third {
    items: Before<2, Vec<u8>>,
    count: Since<2, usize>,
}

impl Machine for Third {
    const NAME: &str = "list";
    const VERSION: u32 = 3;
    type Command = u8;
    type Reply = usize;
    type Query = ();
    type Answer = ();

    fn apply_with(&mut self, item: u8, context: &mut Context<Self>) -> usize {
        *self.count += 1;
        if context.version() > 1 {
            return *self.count + self.items.len();
        }
        self.items.push(item);
        self.items.len()
    }

    fn migrate(&mut self, context: &mut Context<Self>) {
        *self.count += if context.version() == 2 { self.items.len() } else { 100 };
    }

    fn query(&self, (): ()) {}
}

pub(super) fn push(serial: u64) -> Bytes {
    wire::request(1, serial, [Item::Value(&[7])].into_iter())
}

#[test]
fn until_the_raise_both_programs_have_the_same_hashes_and_snapshots() {
    let mut old = Replica::of::<First>();
    let mut new = Replica::of::<Third>();
    for serial in 1..40 {
        assert_eq!(old.apply(&push(serial)), new.apply(&push(serial)));
        assert_eq!(old.machine.state_hash(), new.machine.state_hash());
    }
    assert_eq!((old.chunks(), old.machine.digest()), (new.chunks(), new.machine.digest()));

    let mut restarted = new.restored(&old.chunks()).unwrap();
    for copy in [&mut new, &mut restarted] {
        // A raise that is repeated migrates once.
        copy.apply(&wire::raise(3));
        copy.apply(&wire::raise(3));
        assert_eq!(only_reply::<usize>(&copy.apply(&push(40))), 140);
    }
    assert_eq!(new.machine.state_hash(), restarted.machine.state_hash());
    let refused = old.restored(&new.chunks()).err().unwrap();
    assert!(refused.contains("version 3 of `list` is active, but this binary has version 1"));
}

#[test]
#[should_panic = "version 2 of `list` is active, but this binary has version 1"]
fn an_earlier_program_stops_at_the_raise() {
    let mut old = Replica::of::<First>();
    assert_eq!(old.rewrite(wire::raise(2)), Bytes::new(), "as the leader, it refuses");
    old.apply(&wire::raise(2));
}

#[test]
fn only_the_first_session_puts_a_cluster_at_a_version() {
    let mut used = Replica::of::<Third>();
    assert_eq!(used.rewrite(wire::open("list")), wire::open("list"));
    used.apply(&wire::found(b"list", 3));
    assert_eq!(used.chunks()[0][16], 1, "it is at version 1");
}

#[test]
fn a_leader_that_is_still_replaying_refuses_what_the_earlier_program_cannot_read() {
    #[derive(Serialize, Deserialize)]
    enum Old {
        Known,
    }
    #[derive(Serialize, Deserialize)]
    enum New {
        Known,
        Added,
    }
    #[derive(Serialize, Deserialize)]
    struct Takes<C, const VERSION: u32>(Option<C>);
    impl<C, const VERSION: u32> Default for Takes<C, VERSION> {
        fn default() -> Self {
            Self(None)
        }
    }
    impl<C, const VERSION: u32> Machine for Takes<C, VERSION>
    where
        C: Serialize + serde::de::DeserializeOwned + Send + 'static,
    {
        const NAME: &str = "takes";
        const VERSION: u32 = VERSION;
        type Command = C;
        type Reply = ();
        type Query = ();
        type Answer = ();
        fn apply(&mut self, _: C) {}
        fn query(&self, (): ()) {}
    }
    let old = crate::blueprint::Blueprint::of::<Takes<Old, 2>>();
    let new = crate::blueprint::Blueprint::upgraded::<Takes<New, 3>>(old, |_| {}).successor();
    let request = |item| wire::request(1, 1, [item].into_iter());
    let rewrite = |item| new.controls().unwrap().rewrite(request(item), &mut || unreachable!());
    assert_eq!(rewrite(Item::Value(&[0])), request(Item::Value(&[0])));
    assert_eq!(rewrite(Item::Value(&[1])), request(Item::Unreadable));
}
