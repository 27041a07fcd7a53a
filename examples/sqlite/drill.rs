//! This test takes the service of `sqlite.rs` through its operations, as three processes under load:
//! `kill -9`, a rolling deploy, a failed migration, a successful one, and a restore into a new
//! cluster. Every account whose creation was acknowledged must exist once.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use std::{env, thread};

use jangada::client::{MachineSource, Options, blocking};
use jangada_node::Consistency::Linearizable;
use jangada_node::{block_on, connect};
use tokio::time::Instant;

use super::*;

const PATIENCE: Duration = Duration::from_secs(120);
const ANY: &str = "127.0.0.1:0";

/// The service before its second migration. A node treats another type as another binary.
struct FirstBank;

impl Schema for FirstBank {
    const NAME: &str = Bank::NAME;
    const MIGRATIONS: &[&str] = &[Bank::MIGRATIONS[0]];
}

/// Owners have several accounts here, so the second migration is refused in most runs.
#[test]
fn a_refused_migration_is_no_failure_of_a_simulation() {
    let owners = ["ada", "bob"];
    jangada_lab::Simulation::<Sqlite<Bank>>::new(move |rng| {
        vec![open_account(rng.choose(&owners))]
    })
    .upgrade_from::<Sqlite<FirstBank>>()
    .seeds(0..3)
    .run();
}

/// What a process is told: its version, its ID, its cluster's directory, and the members.
type Orders = (u32, u64, String, BTreeMap<u64, String>);

/// Runs a node if this process was started by the drill.
#[tokio::main]
async fn run_node(orders: &str) {
    async fn run<S: Schema>((_, id, cluster, members): Orders) {
        let builder = Node::<Sqlite<S>>::builder(id, format!("{cluster}/{id}")).cluster(cluster);
        let node = builder.members(members).snapshot_after(300, 1 << 20).start().await.unwrap();
        let listener = TcpListener::bind(ANY).await.unwrap();
        let http = listener.local_addr().unwrap();
        println!("\nlistening {} {} {http}", node.address(), node.admin_address());
        serve(node, listener).await.unwrap();
    }
    let orders: Orders = serde_json::from_str(orders).unwrap();
    if orders.0 == 1 { run::<FirstBank>(orders).await } else { run::<Bank>(orders).await }
}

struct Process {
    child: Child,
    native: String,
    admin: String,
    http: String,
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = (self.child.kill(), self.child.wait());
    }
}

struct Cluster {
    processes: Mutex<BTreeMap<u64, Process>>,
    directory: tempfile::TempDir,
}

impl Cluster {
    fn start(version: u32) -> Self {
        let cluster = Self { processes: Mutex::default(), directory: tempfile::tempdir().unwrap() };
        for id in 1..=3 {
            cluster.start_node(id, version);
        }
        cluster.wait_until_ready();
        cluster
    }

    fn name(&self) -> String {
        self.directory.path().display().to_string()
    }

    fn addresses(&self, of: fn(&Process) -> &String) -> BTreeMap<u64, String> {
        self.processes.lock().unwrap().iter().map(|(id, it)| (*id, of(it).clone())).collect()
    }

    /// Starts a node, after `kill -9` of the one that has its ID.
    fn start_node(&self, id: u64, version: u32) {
        self.processes.lock().unwrap().remove(&id);
        let mut members = BTreeMap::from([1, 2, 3].map(|id| (id, ANY.to_owned())));
        members.extend(self.addresses(|it| &it.native));
        let orders = serde_json::to_string(&(version, id, self.name(), members)).unwrap();
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["survives_its_operations", "--nocapture"]).env("NODE", orders);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines().map(Result::unwrap);
        let line = lines.find(|it| it.starts_with("listening ")).expect("the node starts");
        let [native, admin, http] = [1, 2, 3].map(|at| line.split(' ').nth(at).unwrap().to_owned());
        self.processes.lock().unwrap().insert(id, Process { child, native, admin, http });
    }

    fn wait_until_ready(&self) {
        for admin in self.addresses(|it| &it.admin).values() {
            until(|| request(admin, "GET /readyz").starts_with("HTTP/1.0 200"));
        }
    }

    /// Returns a client of the admin ports, like that of the command line.
    fn admin(&self) -> blocking::Client {
        let addresses = self.addresses(|it| &it.admin).into_values();
        let endpoints = addresses.map(|it| format!("http://{it}").parse().unwrap()).collect();
        let options = Options { endpoints, ..Options::default() };
        blocking::Client::new(options).unwrap().with_timeout(PATIENCE)
    }

    fn raise_version(&self) -> Result<(), String> {
        self.admin().run(|it| it.raise_machine_version(2)).map_err(|error| error.to_string())
    }

    fn execute(&self, text: &str) -> Vec<(String,)> {
        let client = connect::<Sqlite<Bank>>(self.name(), self.addresses(|it| &it.native));
        let db = Database::new(block_on(client.into_future()).unwrap()).with_timeout(PATIENCE);
        block_on(db.execute(sql(text))).unwrap().decode().unwrap()
    }
}

/// Returns the response, or nothing if there is none.
fn request(address: &str, line: &str) -> String {
    let mut response = String::new();
    let _ = TcpStream::connect(address).and_then(|mut socket| {
        write!(socket, "{line} HTTP/1.0\r\nHost: 127.0.0.1\r\nContent-Length: 0\r\n\r\n")?;
        socket.read_to_string(&mut response)
    });
    response
}

fn until(mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE, "it takes too long");
        thread::yield_now();
    }
}

/// Opens accounts through all nodes, and remembers the owners that were acknowledged.
#[derive(Default)]
struct Load {
    next: AtomicU64,
    acknowledged: Mutex<BTreeSet<String>>,
    is_over: AtomicBool,
}

impl Load {
    /// Runs `operations` beside four clients.
    fn during(&self, cluster: &Cluster, operations: impl FnOnce() + Send) {
        self.is_over.store(false, SeqCst);
        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    while !self.is_over.load(SeqCst) {
                        self.open_account(cluster)
                    }
                });
            }
            let done = scope.spawn(operations).join();
            self.is_over.store(true, SeqCst);
            done.unwrap();
        });
    }

    fn open_account(&self, cluster: &Cluster) {
        let number = self.next.fetch_add(1, SeqCst);
        let Some(http) = cluster.addresses(|it| &it.http).remove(&(number % 3 + 1)) else { return };
        if request(&http, &format!("POST /accounts/{number}")).starts_with("HTTP/1.0 200") {
            self.acknowledged.lock().unwrap().insert(number.to_string());
        }
    }

    fn wait_for_progress(&self) {
        let count = || self.acknowledged.lock().unwrap().len();
        let goal = count() + 100;
        until(|| count() >= goal);
    }

    fn check(&self, cluster: &Cluster) {
        let owners =
            cluster.execute("SELECT owner FROM accounts GROUP BY owner HAVING count(*) = 1");
        let owners: BTreeSet<_> = owners.into_iter().map(|(owner,)| owner).collect();
        assert_eq!(self.acknowledged.lock().unwrap().difference(&owners).next(), None);
    }
}

#[test]
fn survives_its_operations() {
    if let Ok(orders) = env::var("NODE") {
        return run_node(&orders);
    }
    let cluster = Cluster::start(1);
    let load = Load::default();
    let deploy = |cluster: &Cluster, version| {
        for id in 1..=3 {
            cluster.start_node(id, version);
            cluster.wait_until_ready();
            load.wait_for_progress();
        }
    };
    load.during(&cluster, || {
        deploy(&cluster, 1);
        cluster.execute("INSERT INTO accounts (owner, balance) VALUES ('twin', 0), ('twin', 0)");
        deploy(&cluster, 2);
        let refusal = cluster.raise_version().unwrap_err();
        assert!(refusal.contains("UNIQUE constraint failed: accounts.owner"), "{refusal}");
        // The failed migration leaves the way back open.
        deploy(&cluster, 1);
        deploy(&cluster, 2);
        cluster.execute("DELETE FROM accounts WHERE owner = 'twin'");
        cluster.raise_version().unwrap();
        deploy(&cluster, 2);
    });
    load.check(&cluster);
    assert_eq!(cluster.execute("SELECT name FROM pragma_index_list('accounts')").len(), 1);

    let backup = tempfile::tempdir().unwrap();
    cluster.admin().run(|it| it.backup_machine(backup.path(), Linearizable, drop)).unwrap();
    let all = "SELECT concat_ws(' ', id, owner, number, opened) FROM accounts";
    let accounts = cluster.execute(all);
    let restored = Cluster::start(2);
    drop(cluster);
    let source = MachineSource::open(backup.path()).unwrap();
    restored.admin().run(|it| it.restore_machine(&source, false, drop)).unwrap();
    assert_eq!(restored.execute(all), accounts);
    load.during(&restored, || deploy(&restored, 2));
    load.check(&restored);
}
