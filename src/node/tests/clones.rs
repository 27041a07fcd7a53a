//! These tests hold up the encoding or the decoding of a state, and give commands meanwhile.

use std::error::Error;
use std::sync::{Barrier, Mutex};
use std::thread;

use super::*;

/// The next call of `snapshot` or of `restore` waits twice at this, if it is set.
static HOLD: [Mutex<Option<&Barrier>>; 3] = [const { Mutex::new(None) }; 3];

/// A sum that is held up in `snapshot` if `STEP` is 0, in `restore` if it is 1, and else never.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Held<const STEP: usize>(u64);

impl<const STEP: usize> Held<STEP> {
    fn pass(step: usize, sum: u64) {
        let barrier = HOLD[STEP].lock().unwrap().take_if(|_| step == STEP && sum > 0);
        if let Some(barrier) = barrier {
            barrier.wait();
            barrier.wait();
        }
    }
}

impl<const STEP: usize> Machine for Held<STEP> {
    const NAME: &str = "held";
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> Result<Vec<u8>, Box<dyn Error>> {
        Self::pass(0, self.0);
        assert_ne!(self.0, 13, "that cannot be written");
        Ok(self.0.to_le_bytes().repeat(1 << 18))
    }

    fn restore(snapshot: &[u8]) -> Result<Self, Box<dyn Error>> {
        let sum = u64::from_le_bytes(snapshot[..8].try_into()?);
        Self::pass(1, sum);
        Ok(Self(sum))
    }
}

/// Gives a command during an export, and one during a snapshot. Neither of those may include it.
fn commands_go_on<const STEP: usize>(adapt: fn(Builder<Held<STEP>>) -> Builder<Held<STEP>>) {
    let site = Site::new();
    let copy = Site::new();
    let start = |site: &Site| adapt(site.alone()).start_blocking().unwrap();
    let node = start(&site);
    let file = site.0.path().join("backup");
    let sum = |node: &Node<Held<STEP>>| node.client().with_timeout(TIMEOUT).blocking();
    let add_during = |work: &(dyn Fn() + Sync)| {
        let barrier = &*Box::leak(Box::new(Barrier::new(2)));
        HOLD[STEP].lock().unwrap().replace(barrier);
        thread::scope(|scope| {
            scope.spawn(work);
            barrier.wait();
            // With several, the machine is asked for all chunks that it has.
            let sums = Result::<Vec<_>, _>::from_iter((0..100).map(|_| sum(&node).propose(1)));
            barrier.wait();
            sums.unwrap();
        });
    };
    sum(&node).propose(1000).unwrap();
    add_during(&|| drop(wait(node.export(&file)).unwrap()));
    add_during(&|| _ = wait(node.snapshot()).unwrap());
    node.stop_blocking().unwrap();
    assert_eq!(sum(&start(&site)).query(()), Ok(1200));
    let new = start(&copy);
    wait(new.import(&file)).unwrap();
    assert_eq!(sum(&new).query(()), Ok(1000));
}

#[test]
fn commands_do_not_wait_while_a_clone_is_encoded() {
    commands_go_on::<0>(Builder::clone_for_snapshots);
}

#[test]
fn commands_do_not_wait_while_a_large_state_is_read_back() {
    commands_go_on::<1>(|builder| builder);
}

#[test]
fn a_clone_that_cannot_be_encoded_fails_the_export_and_loses_nothing() {
    let site = Site::new();
    let node = site.alone::<Held<2>>().clone_for_snapshots().start_blocking().unwrap();
    let sum = node.client().with_timeout(TIMEOUT).blocking();
    sum.propose(13).unwrap();
    let error = wait(node.export(site.0.path().join("backup"))).unwrap_err().to_string();
    assert!(error.contains("that cannot be written"), "{error}");
    assert_eq!(sum.propose(1), Ok(14));
}

/// No made-up value is an ID, so only a real one shows the types after it.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "String")]
struct Id(String);

impl TryFrom<String> for Id {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.starts_with("user-").then_some(Self(text)).ok_or("it is no ID")
    }
}

macro_rules! users {
    ($module:ident: $($role:ident),*) => {
        mod $module {
            use super::*;
            #[derive(Clone, Serialize, Deserialize)]
            enum Role { $($role),* }
            #[derive(Clone, Default, Serialize, Deserialize)]
            pub(super) struct Users(Vec<u64>, Vec<(Id, Role)>);
            impl Machine for Users {
                const NAME: &str = "users";
                type Command = ();
                type Reply = ();
                type Query = ();
                type Answer = ();
                fn apply(&mut self, (): ()) {
                    *self = Self(vec![1; 100_000], vec![(Id("user-1".into()), Role::Guest)]);
                }
                fn query(&self, (): ()) {}
            }
        }
    };
}

users!(old: Guest, Admin);
users!(swapped: Admin, Guest);

#[test]
fn the_first_backup_of_a_clone_describes_the_types_that_only_its_state_shows() {
    let site = Site::new();
    let copy = Site::new();
    let old = site.alone::<old::Users>().clone_for_snapshots().start_blocking().unwrap();
    old.client().with_timeout(TIMEOUT).blocking().propose(()).unwrap();
    let file = site.0.path().join("backup");
    wait(old.export(&file)).unwrap();
    let new = copy.alone::<swapped::Users>().start_blocking().unwrap();
    let error = wait(new.import(&file)).unwrap_err().to_string();
    assert!(error.contains("`Admin` where `Guest` was"), "{error}");
}
