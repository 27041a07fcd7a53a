//! These tests send queries that fail or take long.

use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Condvar, Mutex};
use std::thread;

use super::upgrades::{Trio, assert_has, patient, until};
use super::*;

/// Longer than a client waits for a node that does not respond, and than an election timeout.
const SLOW: Duration = Duration::from_secs(4);

/// For each test, how many slow queries have started, and whether they may end.
static STARTED: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];
static RELEASED: (Mutex<[bool; 2]>, Condvar) = (Mutex::new([false; 2]), Condvar::new());

#[derive(Serialize, Deserialize)]
enum Ask {
    Count,
    Fail,
    /// Takes until the test with this number releases it, or this long.
    Slow(usize, Duration),
}

fn answer(count: u64, ask: &Ask) -> DiskResult<u64> {
    if let Ask::Slow(test, time) = *ask {
        STARTED[test].fetch_add(1, SeqCst);
        drop(RELEASED.1.wait_timeout_while(RELEASED.0.lock().unwrap(), time, |it| !it[test]));
    }
    if matches!(ask, Ask::Fail) { Err("no such table".into()) } else { Ok(count) }
}

/// Counts its commands. It forgets them at a restart, which these tests do not have.
struct Counter(u64, u64);

impl DiskMachine for Counter {
    const NAME: &str = "counter";
    type Command = ();
    type Reply = ();
    type Query = Ask;
    type Answer = u64;
    type Record = u64;

    fn open(_: &Path) -> DiskResult<Self> {
        Ok(Self(0, 0))
    }

    fn apply(&mut self, (): ()) -> DiskResult {
        self.0 += 1;
        Ok(())
    }

    fn query(&self, ask: Ask) -> DiskResult<u64> {
        answer(self.0, &ask)
    }

    fn long_query(
        &self,
        ask: Ask,
    ) -> DiskResult<impl FnOnce() -> DiskResult<u64> + Send + 'static> {
        let committed = self.1;
        Ok(move || answer(committed, &ask))
    }

    fn commit(&mut self, _: &[u8]) -> DiskResult {
        self.1 = self.0;
        Ok(())
    }

    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>> {
        Ok(None)
    }

    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<u64>> + 'static> {
        Ok([Ok(self.1)].into_iter())
    }

    fn import(&mut self, count: u64) -> DiskResult {
        self.0 = count;
        Ok(())
    }
}

type Counters = OnDisk<Counter>;

/// Returns three nodes that have counted to 1, and a client that has no node.
fn cluster() -> (Trio, [Node<Counters>; 3], BlockingClient<Counters>) {
    let mut trio = Trio::new();
    let nodes = [1, 2, 3].map(|id| trio.start::<Counters>(id));
    let remote = connect(trio.0.name(), nodes.iter().map(|it| (it.id(), it.address())));
    let remote = remote.blocking().unwrap().with_timeout(TIMEOUT);
    remote.propose(()).unwrap();
    for node in &nodes {
        assert_eq!(patient(node).query(Ask::Count), Ok(1));
    }
    (trio, nodes, remote)
}

#[test]
fn the_error_of_a_query_goes_to_its_caller_and_ends_no_node() {
    let (_trio, nodes, remote) = cluster();
    for client in nodes.iter().map(patient).chain([remote]) {
        for answered in [client.query(Ask::Fail), client.long_query(Ask::Fail)] {
            let Err(Error::QueryFailed(text)) = answered else { panic!("{answered:?}") };
            assert_has(&text, &["no such table"]);
        }
        assert_eq!(client.query(Ask::Count), Ok(1));
    }
}

#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn a_slow_query_runs_once_and_other_calls_go_around_it() {
    let (_trio, nodes, remote) = cluster();
    let leader = wait(nodes[0].wait_for_leader()).unwrap().0 as usize - 1;
    let clients = [patient(&nodes[(leader + 1) % 3]), remote.clone(), patient(&nodes[leader])];
    for (before, client) in (0..).zip(clients) {
        thread::scope(|scope| {
            let slow = scope.spawn(|| client.query(Ask::Slow(0, SLOW)));
            until(|| STARTED[0].load(SeqCst) > before);
            // If the leader's state machine is blocked, this makes it transfer the leadership.
            remote.propose(()).unwrap();
            assert_eq!(client.query(Ask::Count), Ok(before + 2));
            assert_eq!(slow.join().unwrap(), Ok(before + 1));
        });
        assert_eq!(STARTED[0].load(SeqCst), before + 1);
    }
}

#[test]
fn commands_do_not_wait_for_long_queries_of_which_a_node_runs_four() {
    let site = Site::new();
    let node = site.alone::<Counters>().start_blocking().unwrap();
    let client = patient(&node);
    client.propose(()).unwrap();
    thread::scope(|scope| {
        let long = [(); 5].map(|()| scope.spawn(|| client.long_query(Ask::Slow(1, TIMEOUT))));
        until(|| STARTED[1].load(SeqCst) >= 4);
        client.propose(()).unwrap();
        assert_eq!((client.query(Ask::Count), STARTED[1].load(SeqCst)), (Ok(2), 4));
        RELEASED.0.lock().unwrap()[1] = true;
        RELEASED.1.notify_all();
        let mut counts = long.map(|it| it.join().unwrap().unwrap());
        counts.sort_unstable();
        assert_eq!(counts, [1, 1, 1, 1, 2]);
    });
}
