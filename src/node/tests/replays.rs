//! These tests check the proof of a replay after restarts, salvages and joins, also with machines
//! that are not deterministic.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use super::upgrades::{Jobs, Quiet, Trio, assert_has, catch_up, failure, journal, patient, until};
use super::*;

#[test]
fn followers_stop_if_a_migration_gives_each_node_another_state() {
    static DRAWS: AtomicU64 = AtomicU64::new(1);
    #[derive(Default, Serialize, Deserialize)]
    struct Drawn<const VERSION: u32>(Vec<u64>);
    impl<const V: u32> Machine for Drawn<V> {
        const NAME: &str = "drawn";
        const VERSION: u32 = V;
        type Command = ();
        type Reply = ();
        type Query = ();
        type Answer = ();
        fn apply(&mut self, (): ()) {
            // No hash is due for the next 1,250 commands.
            self.0.resize(10_000, 0);
        }
        fn migrate(&mut self, _: &mut Context<Self>) {
            self.0[0] = DRAWS.fetch_add(1, SeqCst);
        }
        fn query(&self, (): ()) {}
    }
    let mut trio = Trio::new();
    let old = [1, 2, 3].map(|id| trio.start::<Drawn<1>>(id));
    patient(&old[0]).propose(()).unwrap();
    for node in &old {
        node.stop_blocking().unwrap();
    }
    let new = [1, 2, 3].map(|id| trio.start::<Drawn<2>>(id));
    for node in &new {
        catch_up(node, &new[0]);
    }
    let failed = wait(async {
        tokio::select! {
            failed = async { _ = new[0].raise_version().await; new[0].failed().await } => failed,
            failed = new[1].failed() => failed,
        }
    });
    assert_has(&failed.to_string(), &["its state differs", "`migrate` is not deterministic"]);
}

#[test]
fn a_restart_hashes_the_whole_state_once_and_keeps_that_hash() {
    static HASHES: AtomicU64 = AtomicU64::new(0);
    #[derive(Default, Serialize, Deserialize)]
    struct Counted(Quiet<1>);
    impl Machine for Counted {
        const NAME: &str = "counted";
        type Command = u32;
        type Reply = ();
        type Query = ();
        type Answer = ();
        fn apply(&mut self, number: u32) {
            self.0.apply(number);
        }
        fn query(&self, (): ()) {}
        fn state_hash(&self) -> StateHash {
            HASHES.fetch_add(1, SeqCst);
            StateHash::of(self)
        }
    }
    let site = Site::new();
    let node = site.alone::<Counted>().start_blocking().unwrap();
    for number in [0, 7] {
        patient(&node).propose(number).unwrap();
    }
    wait(node.snapshot()).unwrap();
    node.stop_blocking().unwrap();
    let noted = fs::read(journal(&site, 1)).unwrap();
    let before = HASHES.load(SeqCst);
    let node = site.alone::<Counted>().start_blocking().unwrap();
    patient(&node).query(()).unwrap();
    assert!(fs::read(journal(&site, 1)).unwrap() == noted);
    node.stop_blocking().unwrap();
    assert_eq!(HASHES.load(SeqCst) - before, 1);
}

#[test]
fn a_new_member_begins_from_the_snapshot_and_needs_no_rule_before_it() {
    let site = Site::new();
    let old = site.alone::<Jobs<1000>>().start_blocking().unwrap();
    assert_eq!(patient(&old).propose(99), Ok(true));
    wait(old.snapshot()).unwrap();
    old.stop_blocking().unwrap();
    let one = site.alone::<Jobs<5>>().start_blocking().unwrap();
    assert_eq!(patient(&one).query(()), Ok(99));
    let two = site.builder::<Jobs<5>>(2).join([(1, one.address())]).listen(ANY);
    let two = two.start_blocking().unwrap();
    wait(one.add_member(2, two.address())).unwrap();
    assert_eq!(patient(&two).query_with((), Consistency::Stale), Ok(99));
}

#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn adding_a_member_fails_if_its_replay_differs() {
    static MAY_REPLAY: OnceLock<()> = OnceLock::new();
    #[derive(Default, Serialize, Deserialize)]
    struct Late(u64);
    impl Machine for Late {
        const NAME: &str = "jobs";
        type Command = u64;
        type Reply = bool;
        type Query = ();
        type Answer = u64;
        fn apply(&mut self, _: u64) -> bool {
            MAY_REPLAY.wait();
            false
        }
        fn query(&self, (): ()) -> u64 {
            self.0
        }
    }
    let site = Site::new();
    let one = site.alone::<Jobs<1000>>().start_blocking().unwrap();
    assert_eq!(patient(&one).propose(99), Ok(true));
    let two = site.builder::<Late>(2).join([(1, one.address())]).listen(ANY);
    let two = two.start_blocking().unwrap();
    let added = std::thread::scope(|scope| {
        let adding = scope.spawn(|| wait(one.add_member(2, two.address())));
        // The command was entry 3, and it takes three entries to make a voter.
        until(|| wait(one.status()).unwrap().last_applied >= 6);
        MAY_REPLAY.set(()).unwrap();
        adding.join().unwrap()
    });
    assert_has(&added.unwrap_err().to_string(), &["S2 is a member now, but does not serve"]);
    assert_has(&failure(&two), &["the binary of S1, which has version 1", "`jangada snapshot`"]);
    let two = site.builder::<Jobs<1000>>(2).join([(1, one.address())]).listen(ANY);
    assert_eq!(patient(&two.start_blocking().unwrap()).propose(1), Ok(true));
}

#[test]
fn a_salvaged_directory_refuses_a_changed_rule() {
    let site = Site::new();
    let cluster = uuid::Uuid::from_u128(7);
    let old = site.alone::<Jobs<1000>>().start_blocking().unwrap();
    assert_eq!(patient(&old).propose(99), Ok(true));
    old.stop_blocking().unwrap();
    let [data, corrupted] = ["1", "damaged"].map(|name| site.0.path().join(name));
    fs::rename(&data, &corrupted).unwrap();
    jangada_storage::DataDir::salvage(&corrupted, &data, cluster, |_, _| Ok(())).unwrap();
    let new = site.alone::<Jobs<5>>().cluster(cluster).start_blocking().unwrap();
    assert_has(
        &failure(&new),
        &["change the past of `jobs` by replaying the log: after entry 3 (99)"],
    );
    let old = site.alone::<Jobs<1000>>().cluster(cluster).start_blocking().unwrap();
    assert_eq!(patient(&old).query(()), Ok(99));
}

#[test]
fn the_same_program_without_a_majority_answers_stale_queries_from_its_snapshot() {
    let mut trio = Trio::new();
    let nodes = [1, 2, 3].map(|id| trio.start::<Jobs<1000>>(id));
    assert_eq!(patient(&nodes[0]).propose(1), Ok(true));
    for other in &nodes {
        catch_up(&nodes[0], other);
    }
    wait(nodes[0].snapshot()).unwrap();
    assert_eq!(patient(&nodes[0]).propose(2), Ok(true));
    for other in &nodes {
        catch_up(&nodes[0], other);
    }
    for node in &nodes {
        node.stop_blocking().unwrap();
    }
    let alone = trio.start::<Jobs<1000>>(1);
    assert_eq!(patient(&alone).query_with((), Consistency::Stale), Ok(1));
}

#[test]
fn a_snapshot_before_the_first_command_keeps_the_initial_state_of_a_later_version() {
    #[derive(Default, Serialize, Deserialize)]
    struct Limited(Since<2, u64>);
    impl Machine for Limited {
        const NAME: &str = "limited";
        const VERSION: u32 = 2;
        type Command = u64;
        type Reply = u64;
        type Query = ();
        type Answer = ();
        fn apply(&mut self, number: u64) -> u64 {
            number.min(*self.0)
        }
        fn query(&self, (): ()) {}
    }
    let site = Site::new();
    for is_first in [true, false] {
        let node = site.alone::<Limited>().initial_state(|| Limited(Since(100)));
        let node = node.start_blocking().unwrap();
        patient(&node).query(()).unwrap();
        assert_eq!(wait(node.versions()).unwrap().in_force, 2);
        if is_first {
            wait(node.snapshot()).unwrap();
        }
        assert_eq!(patient(&node).propose(99), Ok(99));
        node.stop_blocking().unwrap();
    }
}

/// In release 0.1.0 (2026-12-26), a machine ran on the thread of its server.
#[test]
fn a_command_can_spawn_tasks() {
    static DONE: AtomicU64 = AtomicU64::new(0);
    #[derive(Default, Serialize, Deserialize)]
    struct Spawning;
    impl Machine for Spawning {
        const NAME: &str = "spawning";
        type Command = ();
        type Reply = ();
        type Query = ();
        type Answer = ();
        fn apply(&mut self, (): ()) {
            tokio::spawn(async { DONE.fetch_add(1, SeqCst) });
            tokio::task::spawn_local(async { DONE.fetch_add(1, SeqCst) });
        }
        fn query(&self, (): ()) {}
    }
    let site = Site::new();
    let node = site.alone::<Spawning>().start_blocking().unwrap();
    assert_eq!(patient(&node).propose(()), Ok(()));
    until(|| DONE.load(SeqCst) == 2);
}

/// Adds numbers up to `MAX`, and keeps the sum and its checkpoint in a file.
struct Filed<const MAX: u64>(PathBuf, (u64, Option<Vec<u8>>));

impl<const MAX: u64> DiskMachine for Filed<MAX> {
    const NAME: &str = "filed";
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = ();
    type Record = u64;
    fn open(directory: &Path) -> DiskResult<Self> {
        let path = directory.join("sum");
        let saved = fs::read(&path).ok().map(|it| serde_json::from_slice(&it)).transpose()?;
        Ok(Self(path, saved.unwrap_or_default()))
    }
    fn apply(&mut self, number: u64) -> DiskResult<u64> {
        self.1.0 += number.min(MAX);
        Ok(self.1.0)
    }
    fn query(&self, (): ()) -> DiskResult {
        Ok(())
    }
    fn commit(&mut self, checkpoint: &[u8]) -> DiskResult {
        self.1.1 = Some(checkpoint.to_vec());
        Ok(fs::write(&self.0, serde_json::to_vec(&self.1)?)?)
    }
    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>> {
        Ok(self.1.1.clone())
    }
    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<u64>> + 'static> {
        Ok([Ok(self.1.0)].into_iter())
    }
    fn import(&mut self, sum: u64) -> DiskResult {
        self.1.0 = sum;
        Ok(())
    }
}

#[test]
fn a_changed_rule_of_a_machine_on_disk_is_refused_although_its_commands_were_committed() {
    fn start<const MAX: u64>(site: &Site) -> Node<OnDisk<Filed<MAX>>> {
        site.alone().start_blocking().unwrap()
    }
    let site = Site::new();
    let previous = site.0.path().join("1/machine/previous");
    let old = start::<1000>(&site);
    assert_eq!(patient(&old).propose(1), Ok(1));
    wait(old.snapshot()).unwrap();
    assert_eq!(patient(&old).propose(99), Ok(100));
    old.stop_blocking().unwrap();
    for _ in 0..2 {
        assert_has(&failure(&start::<5>(&site)), &["change the past of `filed`", "(99)"]);
        assert!(fs::read(previous.join("sum")).unwrap().starts_with(b"[100,"));
    }
    let harmless = start::<100>(&site);
    assert_eq!(patient(&harmless).propose(1), Ok(101));
    harmless.stop_blocking().unwrap();
    assert!(!previous.exists());
}
