//! Keeps the public clients to one vocabulary: the same calls go through each of them, and must
//! have the same effects. Their types differ, so the calls are written once, in macros.

use std::time::Duration;

use jangada::actors::{
    ClockKind, Connection, Consistency, Order, Sandbox, SandboxOptions, Servers, run,
};
use jangada::client::Precondition::Always;
use jangada::client::{self, Options};
use jangada::files::{Answer, Attributes, Command, Deletion, Query};
use jangada::machine::{self, Machine, state_machine};
use jangada::net::{PeersConfig, Role};
use serde::{Deserialize, Serialize};

use crate::helpers::http;
use crate::process::{Cluster, PATIENCE};

const HOUR: Duration = Duration::from_secs(3600);

/// Makes the calls that all clients of the file store have. The lists in brackets are the arguments
/// that a client takes after the common ones.
macro_rules! use_files {
    (
        $client:ident $(.$wait:tt)?,
        read: [$($read:expr),*], change: [$($change:expr),*], copy: [$($copy:expr),*],
        attributes: $attributes:expr, deletions: $deletions:expr $(,)?
    ) => {
        let client = $client.with_timeout(PATIENCE);
        client.put_bytes("a", "set", with_mode(0o600))$(.$wait)?.unwrap();
        client.append_bytes("a", " sail")$(.$wait)?.unwrap();
        assert_eq!(client.stat("a" $(, $read)*)$(.$wait)?.unwrap().size, 8);

        client.copy("a", "b" $(, $copy)*)$(.$wait)?.unwrap();
        client.put_bytes("c", "replaced", Attributes::default())$(.$wait)?.unwrap();
        client.rename_over("b", "c" $(, $change)*)$(.$wait)?.unwrap();
        assert_eq!(client.read_bytes("c")$(.$wait)?.unwrap(), "set sail");

        client.set_attributes("a", $attributes $(, $change)*)$(.$wait)?.unwrap();
        for (name, mode) in [("a", 0o644), ("c", 0o600)] {
            let details = client.details(name $(, $read)*)$(.$wait)?.unwrap();
            assert_eq!(details.attributes.mode, Some(mode));
        }

        let lock = client.lock("crew/helm", "ada", HOUR, Duration::ZERO)$(.$wait)?.unwrap();
        let _alive = client.announce("crew/bob", "here", HOUR)$(.$wait)?.unwrap();
        assert_eq!(client.holder("crew/helm")$(.$wait)?.unwrap().unwrap().value, "ada");
        assert_eq!(client.next_holder("crew/helm", None)$(.$wait)?.unwrap().token, lock.token());
        assert_eq!(client.holders("crew/")$(.$wait)?.unwrap().len(), 2);

        let fenced = client.if_lock(lock.token());
        fenced.delete("a" $(, $change)*)$(.$wait)?.unwrap();
        lock.release()$(.$wait)?.unwrap();
        fenced.delete("c" $(, $change)*)$(.$wait)?.unwrap_err();
        client.delete_each($deletions)$(.$wait)?.unwrap();
        for name in ["a", "b", "c"] {
            client.read_bytes(name)$(.$wait)?.unwrap_err();
        }
    };
}

/// Proposes a command, and returns the answers to a query by both verbs that ask one.
macro_rules! propose_and_query {
    ($client:ident $(.$wait:tt)?, $command:expr, $query:expr) => {{
        let client = $client.with_timeout(PATIENCE);
        client.propose($command)$(.$wait)?.unwrap();
        let by_lease = client.query_with($query, Consistency::Lease)$(.$wait)?.unwrap();
        [client.query($query)$(.$wait)?.unwrap(), by_lease]
    }};
}

fn with_mode(mode: u32) -> Attributes {
    let mut attributes = Attributes::default();
    attributes.mode = Some(mode);
    attributes
}

fn over_http(cluster: &Cluster) -> client::Client {
    let endpoints = vec![http(cluster, 1).parse().unwrap()];
    client::Client::new(Options { endpoints, ..Options::default() }).unwrap()
}

#[test]
fn the_native_client_has_the_verbs_for_files_and_for_commands() {
    let cluster = Cluster::insecure(1);
    let role = Role::Client("test".to_owned());
    let mut config = PeersConfig::new(cluster.uuid.parse().unwrap(), role, cluster.security());
    config.peers = cluster.addresses();
    client::run(async {
        let connection = Connection::open(config).await.unwrap();
        let client = connection.client();
        use_files! {
            client.await, read: [], change: [], copy: [None],
            attributes: with_mode(0o644), deletions: vec![Deletion::new("c")],
        }
        let limit = Command::SetCapacity { file_bytes: None, store_bytes: None, files: Some(7) };
        for response in propose_and_query!(client.await, limit, Query::Usage) {
            assert!(matches!(response.answer, Answer::Usage(usage) if usage.capacity.files == 7));
        }
        client.set_limits(None, None, Some(8)).await.unwrap();
        assert_eq!(client.limits().await.unwrap().capacity.files, 8);
        let upload = client.begin_upload("d", Attributes::default()).await.unwrap();
        client.abort_upload(&upload).await.unwrap();
        client.abort_upload(&upload).await.unwrap_err();
        assert!(client.keys().await.unwrap().is_empty());
    });
}

#[test]
fn the_http_client_has_the_verbs_for_files() {
    let cluster = Cluster::insecure(1);
    let client = over_http(&cluster);
    client::run(async {
        use_files! {
            client.await, read: [None, Consistency::Linearizable], change: [Always],
            copy: [None, Always], attributes: &with_mode(0o644), deletions: &["c".to_owned()],
        }
    });
}

#[test]
fn the_blocking_client_has_the_verbs_for_files() {
    let cluster = Cluster::insecure(1);
    let client = over_http(&cluster).blocking().unwrap();
    use_files! {
        client, read: [], change: [Always], copy: [Always],
        attributes: &with_mode(0o644), deletions: &["c".to_owned()],
    }
}

#[test]
fn a_clone_gives_up_after_its_own_timeout() {
    let cluster = Cluster::insecure(1);
    let client = over_http(&cluster).blocking().unwrap();
    client.put_bytes("a", "x", Attributes::default()).unwrap();
    let hasty = client.with_timeout(Duration::from_millis(200));
    cluster.signal(1, "STOP");
    let began = std::time::Instant::now();
    let error = crate::process::until("the server has stopped", || hasty.stat("a").err());
    assert!(error.is_outage() && began.elapsed() < Options::default().timeout / 2, "{error}");
    cluster.signal(1, "CONT");
    assert_eq!(client.read_bytes("a").unwrap(), "x");
}

#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

impl Machine for Sum {
    const NAME: &str = "sum";
    type Command = u64;
    type Reply = ();
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, amount: u64) {
        self.0 += amount;
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

#[test]
fn the_clients_of_a_machine_have_the_verbs_for_commands() {
    let calls = async {
        let options = SandboxOptions::default().with_state_machine(state_machine::<Sum>);
        let sandbox = Sandbox::start(options).unwrap();
        let client = machine::Client::<Sum>::of_sandbox(&sandbox);
        assert_eq!(propose_and_query!(client.await, 3, ()), [3, 3]);
        let client = client.blocking();
        let blocking = tokio::task::spawn_blocking(move || propose_and_query!(client, 4, ()));
        assert_eq!(blocking.await.unwrap(), [7, 7]);
    };
    run(ClockKind::Real, calls).unwrap();
}

#[test]
fn the_client_for_bytes_has_a_timeout_of_its_own() {
    let test = async {
        let sandbox = Sandbox::start(SandboxOptions::default()).unwrap();
        sandbox.order(Order::Pause(Servers::All)).await.unwrap();
        let client = sandbox.state_machine_client();
        let began = tokio::time::Instant::now();
        let hasty = client.with_timeout(Duration::from_millis(200));
        hasty.query("".into(), Consistency::Linearizable).await.unwrap_err();
        assert!(began.elapsed() < Duration::from_millis(500), "{:?}", began.elapsed());
    };
    run(ClockKind::Virtual, test).unwrap();
}
