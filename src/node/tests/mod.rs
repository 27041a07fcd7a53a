//! These tests run nodes on real disks and sockets, without an executor. The system chooses the
//! ports.
//!
//! tests/daemon/nodes.rs has the commands of the admin port, and TLS.

mod advice;
mod audits;
mod backups;
mod clones;
mod encodings;
mod identifiers;
mod panics;
mod queries;
mod replays;
mod shapes;
#[cfg(feature = "sqlite")]
mod sqlite;
mod table;
mod upgrades;
mod watches;

use std::collections::BTreeMap;
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use jangada_engine::{ClockKind, Connection, run};
use jangada_net::{PeersConfig, Role, Security};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::*;

const ANY: &str = "127.0.0.1:0";
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Bank(u64);

impl Machine for Bank {
    const NAME: &str = "bank";
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, amount: u64) -> u64 {
        self.0 = self.0.checked_add(amount).expect("the vault bursts");
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Other;

impl Machine for Other {
    const NAME: &str = "other";
    type Command = String;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: String) {}

    fn query(&self, (): ()) {}
}

/// The directories of a cluster.
struct Site(TempDir);

impl Site {
    fn new() -> Self {
        // With many cores, more nodes run at once than the default limit allows.
        jangada_host::internal::raise_file_limit();
        Self(tempfile::tempdir().unwrap())
    }

    /// Its own: an address that a node remembers may be that of another test by now.
    fn name(&self) -> String {
        self.0.path().display().to_string()
    }

    fn path(&self, below: &str) -> std::path::PathBuf {
        self.0.path().join(below)
    }

    fn builder<M: AnyMachine>(&self, id: u64) -> Builder<M> {
        Node::builder(id, self.0.path().join(id.to_string())).cluster(self.name())
    }

    /// Starts some of three founders. Each is told where those before it are.
    fn start<const N: usize>(&self, ids: [u64; N]) -> [Node<Bank>; N] {
        let mut members: BTreeMap<_, _> = (1..=3).map(|id| (id, ANY.to_owned())).collect();
        ids.map(|id| {
            let node = self.builder(id).members(members.clone()).start_blocking().unwrap();
            members.insert(id, node.address().to_owned());
            node
        })
    }

    fn join<M: Machine>(&self, id: u64, known: &[&Node<Bank>]) -> Node<M> {
        let known = known.iter().map(|node| (node.id(), node.address()));
        self.builder(id).join(known).listen(ANY).start_blocking().unwrap()
    }

    fn alone<M: AnyMachine>(&self) -> Builder<M> {
        self.builder(1).members([(1, ANY)])
    }
}

/// Waits for a future, but not for ever.
fn wait<T>(future: impl IntoFuture<Output = T, IntoFuture: Send>) -> T {
    let timers = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    timers
        .block_on(async { tokio::time::timeout(TIMEOUT, future).await })
        .expect("it takes too long")
}

fn client(node: &Node<Bank>) -> BlockingClient<Bank> {
    node.client().with_timeout(TIMEOUT).blocking()
}

fn ids(node: &Node<Bank>) -> Vec<u64> {
    wait(node.members()).unwrap().iter().map(|member| member.id).collect()
}

#[test]
fn a_node_is_send_and_sync() {
    fn shared<T: Send + Sync + 'static>() {}
    shared::<(Node<Bank>, Builder<Bank>, Connect<Bank>, NodeError)>();
}

#[test]
fn a_client_of_addresses_outlives_the_leader_and_the_data_all_nodes() {
    let site = Site::new();
    let nodes = site.start([1, 2, 3]);
    let addresses = nodes.each_ref().map(|node| (node.id(), node.address()));
    let remote = connect::<Bank>(site.name(), addresses).blocking().unwrap().with_timeout(TIMEOUT);
    assert_eq!(remote.propose(1), Ok(1));

    let first = wait(nodes[0].wait_for_leader()).unwrap();
    let leader = &nodes[first.0 as usize - 1];
    let other = &nodes[first.0 as usize % 3];
    wait(leader.stop()).unwrap();
    let mut known = Some(first);
    while known.is_none_or(|it| it == first) {
        known = wait(other.leader_changed(known)).unwrap();
    }
    assert_eq!((remote.propose(2), client(other).propose(4)), (Ok(3), Ok(7)));
    assert_eq!(client(leader).propose(8), Err(Error::Stopped));
    assert_eq!((leader.leader(), wait(leader.failed())), (None, NodeError::Stopped));
    assert_eq!(wait(leader.wait_for_leader()), Err(NodeError::Stopped));
    assert_eq!(wait(leader.remove_member(1)), Err(NodeError::Stopped));

    for node in &nodes {
        node.stop_blocking().unwrap();
    }
    assert_eq!(client(&site.start([1, 2, 3])[0]).query(()), Ok(7));
}

#[test]
fn followers_change_the_members_and_the_leader() {
    let site = Site::new();
    let [one, two, three] = site.start([1, 2, 3]);
    assert_eq!(client(&one).propose(5), Ok(5));
    wait(two.transfer_leadership(1)).unwrap();
    assert_eq!(two.leader(), Some(ServerId(1)));

    // It knows nobody: only the call has an address.
    let four = site.join::<Bank>(4, &[]);
    wait(two.add_member(4, four.address())).unwrap();
    let members = wait(two.members()).unwrap();
    assert_eq!((members[3].id, members[3].membership), (4, Membership::Voter));
    wait(four.add_member(4, four.address())).unwrap();
    let taken = wait(two.add_member(4, three.address())).unwrap_err();
    assert!(taken.to_string().contains("S4 is a member already"), "{taken}");
    assert_eq!(
        wait(three.transfer_leadership(9)),
        Err(NodeError::Refused("S9 is not a voter".into()))
    );

    wait(three.remove_member(1)).unwrap();
    assert_eq!(ids(&three), [2, 3, 4]);
    wait(two.transfer_leadership(4)).unwrap();
    wait(two.remove_member(2)).unwrap();
    assert_eq!((client(&three).propose(1), ids(&four)), (Ok(6), vec![3, 4]));

    // S3 knows from its disk alone where S4 is, whose address for S3 is outdated.
    three.stop_blocking().unwrap();
    let [three] = site.start([3]);
    assert_eq!(client(&three).propose(1), Ok(7));
}

#[test]
fn a_new_node_may_add_itself_but_a_removed_one_may_not() {
    let site = Site::new();
    let one = site.alone::<Bank>().start_blocking().unwrap();
    let two = site.join::<Bank>(2, &[&one]);
    wait(two.add_member(2, two.address())).unwrap();
    wait(one.remove_member(2)).unwrap();
    upgrades::until(|| site.0.path().join("1/removed").exists());
    one.stop_blocking().unwrap();
    let one = site.alone::<Bank>().start_blocking().unwrap();
    assert_eq!(client(&one).propose(1), Ok(1));

    let refused = wait(two.add_member(2, two.address())).unwrap_err();
    assert_eq!(refused.to_string(), "not done: S2 is not a member: make this call on a member");
    wait(one.add_member(2, two.address())).unwrap();
    assert_eq!(client(&two).propose(1), Ok(2));
}

#[test]
fn a_node_that_cannot_take_part_is_not_added() {
    let site = Site::new();
    let one = site.alone::<Bank>().start_blocking().unwrap();
    let stranger = site.join::<Other>(2, &[]);
    let refused = wait(one.add_member(2, stranger.address())).unwrap_err();
    assert!(matches!(&refused, NodeError::Refused(why) if why.contains("`other`")), "{refused}");
    for address in ["nowhere", ANY, "db-2:4000"] {
        assert!(matches!(wait(one.add_member(2, address)), Err(NodeError::Invalid(_))));
    }
    assert_eq!((client(&one).propose(1), ids(&one)), (Ok(1), vec![1]));
    let last = wait(one.remove_member(1)).unwrap_err();
    assert_eq!(last.to_string(), "not done: a cluster needs at least one voter");

    let address = [(1, one.address())];
    let other_cluster = wait(connect::<Bank>("your-bank", address)).unwrap_err().to_string();
    assert!(other_cluster.contains("it belongs to cluster"), "{other_cluster}");
    let other_machine = wait(connect::<Other>(site.name(), address)).unwrap_err().to_string();
    assert!(other_machine.contains("`bank`"), "{other_machine}");
}

/// A client with a certificate or a token is no operator.
#[test]
fn only_nodes_pass_on_orders() {
    let site = Site::new();
    let node = site.alone::<Bank>().start_blocking().unwrap();
    let cluster = wait(node.status()).unwrap().cluster.parse().unwrap();
    let is_obeyed = |role: Role| {
        let mut config = PeersConfig::new(cluster, role, Security::Insecure);
        config.peers.insert(node.id(), node.address().to_owned());
        let answer = run(ClockKind::Real, async {
            let connection = Connection::open_for("bank".parse().unwrap(), config).await.unwrap();
            let client = connection.state_machine_client();
            client.set_timeout(TIMEOUT);
            client.propose(b"\xff\xffjangada order 1\n\"Report\"".to_vec().into()).await
        });
        answer.unwrap().is_ok_and(|done| done.answer.starts_with(b"{"))
    };
    assert!(is_obeyed(Role::Server(ServerId(2))));
    assert!(!is_obeyed(Role::Client("ada".to_owned())));
}

/// Two of three have lost their disks, and would be a majority.
#[test]
fn lost_disks_found_no_second_cluster() {
    let site = Site::new();
    let nodes = site.start([1, 2, 3]);
    assert_eq!(client(&nodes[0]).propose(5), Ok(5));
    for node in &nodes {
        node.stop_blocking().unwrap();
    }
    for lost in ["1", "2"] {
        fs::remove_dir_all(site.0.path().join(lost)).unwrap();
    }
    let [one, _two] = site.start([1, 2]);
    let refused = client(&one).with_timeout(Duration::from_secs(3)).propose(1).unwrap_err();
    assert!(!refused.may_have_applied() && wait(one.status()).unwrap().recovering, "{refused}");
}

#[test]
fn a_sole_founder_that_has_lost_its_disk_hears_that_the_cluster_has_grown() {
    let site = Site::new();
    // Keeps the port from others. Whoever names it can listen there.
    let port = tokio::net::TcpSocket::new_v4().unwrap();
    port.bind(ANY.parse().unwrap()).unwrap();
    port.set_reuseaddr(true).unwrap();
    let founder = site.builder::<Bank>(1).members([(1, port.local_addr().unwrap())]).admin(ANY);
    let one = founder.clone().start_blocking().unwrap();
    assert_eq!(client(&one).propose(5), Ok(5));
    let others = [2, 3].map(|id| site.join::<Bank>(id, &[&one]));
    for node in &others {
        wait(one.add_member(node.id(), node.address())).unwrap();
    }
    one.stop_blocking().unwrap();
    fs::remove_dir_all(site.0.path().join("1")).unwrap();
    // It listens for as long as that, however slow this machine is.
    let one = founder.setting("election-timeout", "300ms..60s").start_blocking().unwrap();
    let identity = fs::read_to_string(site.0.path().join("1/identity")).unwrap();
    assert!(!identity.contains("founders"), "{identity}");
    assert_eq!(client(&one).query(()), Ok(5));
}

#[test]
fn a_node_without_a_majority_answers_only_stale_queries() {
    let site = Site::new();
    let [one, two, three] = site.start([1, 2, 3]);
    assert_eq!((client(&one).propose(5), client(&one).query(())), (Ok(5), Ok(5)));
    wait(one.transfer_leadership(1)).unwrap();
    assert_eq!(client(&one).query(()), Ok(5));
    for node in [&two, &three] {
        node.stop_blocking().unwrap();
    }
    assert!(client(&one).with_timeout(Duration::from_millis(200)).query(()).is_err());
    assert_eq!(client(&one).query_with((), Consistency::Stale), Ok(5));
    let _two = site.start([2]);
    assert_eq!(client(&one).propose(1), Ok(6));
}

#[test]
fn a_panic_in_apply_is_reported_and_frees_the_ports() {
    let site = Site::new();
    let node = site.alone::<Bank>().start_blocking().unwrap();
    assert_eq!(client(&node).propose(1), Ok(1));
    assert!(client(&node).propose(u64::MAX).unwrap_err().may_have_applied());
    let failure = wait(node.failed());
    let is_reason = |why: &str| why.starts_with("S1 panicked") && why.contains("the vault bursts");
    assert!(matches!(&failure, NodeError::Failed(why) if is_reason(why)), "{failure}");
    assert_eq!((node.stop_blocking(), wait(node.status())), (Err(failure.clone()), Err(failure)));
    assert!(TcpStream::connect(node.admin_address()).is_err());
}

#[test]
fn a_failed_disk_is_reported() {
    let site = Site::new();
    let node = site.alone::<Other>().start_blocking().unwrap();
    // The next segment of the log cannot get its name.
    fs::create_dir(site.0.path().join("1/log/00000002.log")).unwrap();
    let failure = wait(async {
        while node.client().with_timeout(TIMEOUT).propose("a".repeat(500_000)).await.is_ok() {}
        node.failed().await
    });
    assert!(matches!(&failure, NodeError::Failed(why) if why.contains("storage")), "{failure}");
}

#[test]
fn a_node_that_cannot_start_says_why_and_leaves_nothing_behind() {
    let site = Site::new();
    let listener = TcpListener::bind(ANY).unwrap();
    let taken = listener.local_addr().unwrap();
    let why = |builder: Builder<Bank>| wait(builder.start()).unwrap_err().to_string();
    assert!(why(site.alone().admin(taken)).contains("choose another with `.admin(..)`"));
    assert!(why(site.alone().listen(taken).admin(ANY)).contains("another process listening"));
    assert!(
        why(site.alone().setting("s3", ANY).setting("s3-secret", "a")).contains("serves files")
    );
    let node = site.alone::<Bank>().start_blocking().unwrap();
    assert_eq!(client(&node).propose(1), Ok(1));
    assert!(why(site.alone()).contains("is in use"));
    node.stop_blocking().unwrap();
    assert!(why(site.alone().cluster("your-bank")).contains("belongs to"));
    let other = site.alone::<Other>().start_blocking().unwrap_err().to_string();
    assert!(other.contains("`bank`") && other.contains("`other`"), "{other}");
    assert_eq!(client(&site.alone().start_blocking().unwrap()).query(()), Ok(1));
}

#[test]
fn the_bug_of_a_sandbox_does_not_reach_a_node_that_its_thread_starts() {
    use jangada_museum::Bug;
    use jangada_museum::internal::{is_on, replace_bug_of_run};
    let has_bug = || Bug::ALL.iter().copied().any(is_on);
    replace_bug_of_run(Some(Bug::VotesTwice));
    let site = Site::new();
    assert!(site.alone::<Bank>().setting("bug", "votes-twice").start_blocking().is_err());
    let node = site.alone::<Bank>().start_blocking().unwrap();
    let at_server = wait(operator::beside(node.server(), async move |_| Some(has_bug())));
    assert_eq!((has_bug(), at_server), (true, Ok(false)));
}
