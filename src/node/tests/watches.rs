//! These tests check which node answers a query, and how clients wait and watch on real nodes.

use std::sync::Mutex;

use super::upgrades::{Trio, patient, until};
use super::*;

/// A sum whose queries also tell which program answers them.
#[derive(Default, Serialize, Deserialize)]
struct Who<const ID: u64>(u64);

impl<const ID: u64> Machine for Who<ID> {
    const NAME: &str = "who";
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = (u64, u64);

    fn apply(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }

    fn query(&self, (): ()) -> (u64, u64) {
        (ID, self.0)
    }
}

fn start(trio: &mut Trio) -> (Node<Who<1>>, Node<Who<2>>, Node<Who<3>>, BlockingClient<Who<0>>) {
    let one = trio.start(1);
    let two = trio.start(2);
    let three = trio.start(3);
    let nodes = [(1, one.address()), (2, two.address()), (3, three.address())];
    let remote = connect(trio.0.name(), nodes).blocking().unwrap().with_timeout(TIMEOUT);
    (one, two, three, remote)
}

#[test]
fn a_query_is_answered_by_the_own_node_or_by_the_one_that_is_named() {
    let mut trio = Trio::new();
    let (one, two, three, remote) = start(&mut trio);
    remote.propose(5).unwrap();
    let ask = |consistency| {
        let mut answers = vec![
            patient(&one).query_with((), consistency).unwrap(),
            patient(&two).query_with((), consistency).unwrap(),
            patient(&three).query_with((), consistency).unwrap(),
        ];
        answers.extend(
            [1, 2, 3].map(|id| remote.with_reads_at(id).query_with((), consistency).unwrap()),
        );
        answers
    };
    let own = [1, 2, 3, 1, 2, 3];
    assert!(ask(Consistency::Stale).iter().map(|(id, _)| *id).eq(own));
    for consistency in [Consistency::Linearizable, Consistency::Lease] {
        // Another node stands in for one that is not proven yet, or slow.
        until(|| {
            let sum = remote.propose(1).unwrap();
            let answers = ask(consistency);
            assert!(answers.iter().all(|(_, seen)| *seen == sum), "{answers:?}");
            answers.iter().map(|(id, _)| *id).eq(own)
        });
    }
}

#[test]
fn a_watch_outlives_the_node_that_it_asks_unless_that_is_its_own() {
    let mut trio = Trio::new();
    let (one, _two, _three, remote) = start(&mut trio);
    let mut far = remote.with_reads_at(1).watch_from_now().unwrap();
    let mut near = patient(&one).watch(0);
    let waiting = patient(&one);
    let reply = |change: Change<u64, u64>| match change.kind {
        ChangeKind::Command { reply, .. } => (reply, change.time),
        other => panic!("{other:?}"),
    };
    let moment = Duration::from_millis(20);
    assert_eq!(far.recv_timeout(moment), Ok(None));
    assert_eq!(waiting.wait_for_timeout((), moment, |(_, sum)| *sum > 0), Ok(None));
    remote.propose(5).unwrap();
    assert_eq!([far.recv(), near.recv()].map(|it| reply(it.unwrap())), [(5, None); 2]);

    std::thread::scope(|scope| {
        let (tell, told) = std::sync::mpsc::channel();
        let waiter = scope.spawn(move || waiting.wait_for((), |_| tell.send(()).is_err()));
        told.recv().unwrap();
        one.stop_blocking().unwrap();
        assert_eq!(waiter.join().unwrap(), Err(Error::Stopped));
    });
    assert_eq!(near.collect::<Vec<_>>(), [Err(Error::Stopped)]);
    remote.propose(2).unwrap();
    assert_eq!(far.recv_timeout(TIMEOUT).unwrap().map(reply), Some((7, None)));
}

/// The second version of [`Who`], which doubles the sum.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename = "Who")]
struct Doubled(u64);

impl Machine for Doubled {
    const NAME: &str = "who";
    const VERSION: u32 = 2;
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = (u64, u64);

    fn apply(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }

    fn migrate(&mut self, _: &mut Context<Self>) {
        self.0 *= 2;
    }

    fn query(&self, (): ()) -> (u64, u64) {
        (0, self.0)
    }
}

#[test]
fn a_raise_wakes_a_waiter_and_is_a_change() {
    let site = Site::new();
    let old = site.alone::<Who<1>>().start_blocking().unwrap();
    patient(&old).propose(4).unwrap();
    old.stop_blocking().unwrap();

    let new = site.alone::<Doubled>().start_blocking().unwrap();
    let client = new.client();
    let mut watch = patient(&new).watch_from_now().unwrap();
    let both =
        async { tokio::join!(client.wait_for((), |(_, sum)| *sum > 4), new.raise_version()) };
    assert_eq!(wait(both).0, Ok((0, 8)));
    assert!(matches!(watch.recv().unwrap().kind, ChangeKind::Raise { version: 2, .. }));
}

static OWN: Mutex<Option<BlockingClient<Selfish>>> = Mutex::new(None);

/// Calls the client of its own node, and tells whether that was refused at once.
#[derive(Default, Serialize, Deserialize)]
struct Selfish;

impl Machine for Selfish {
    const NAME: &str = "selfish";
    type Command = ();
    type Reply = bool;
    type Query = ();
    type Answer = bool;

    fn apply(&mut self, (): ()) -> bool {
        self.query(())
    }

    fn query(&self, (): ()) -> bool {
        let own = OWN.lock().unwrap().clone().unwrap();
        own.query(()) == Err(Error::WouldDeadlock) && own.propose(()) == Err(Error::WouldDeadlock)
    }
}

#[test]
fn a_blocking_call_from_inside_the_machine_is_refused() {
    let site = Site::new();
    let node = site.alone::<Selfish>().start_blocking().unwrap();
    *OWN.lock().unwrap() = Some(node.client().blocking());
    assert_eq!((patient(&node).propose(()), patient(&node).query(())), (Ok(true), Ok(true)));
}
