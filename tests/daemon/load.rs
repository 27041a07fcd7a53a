//! This module puts load on a cluster: its clients read and write over the native port, and it
//! checks the answers that they get.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use jangada::actors::{Client, ClientError, ClockKind, Connection, run};
use jangada::files::Refusal;
use jangada::invariants::{Content, History, Operation, Outcome, check_linearizable};
use jangada::net::{PeersConfig, Role};
use tokio::time::{Duration, Instant};

use crate::process::{Cluster, PATIENCE};

/// The files that the clients use.
const FILES: [&str; 2] = ["f0", "f1"];

/// Clients that append to and read two files.
pub(crate) struct Load {
    record: Rc<Record>,
    workers: Vec<tokio::task::JoinHandle<()>>,
    client: Client,
}

/// What the clients have called, and the answers.
struct Record {
    history: RefCell<History>,
    began: Instant,
    /// The number of answered operations.
    answered: Cell<u64>,
    ends: Cell<bool>,
}

/// Connects to all servers of a cluster.
pub(crate) async fn connect(cluster: &Cluster) -> Connection {
    let uuid = cluster.uuid.parse().expect("a uuid");
    let mut config = PeersConfig::new(uuid, Role::Client("test".to_owned()), cluster.security());
    config.peers = cluster.addresses();
    config.seed = uuid::Uuid::new_v4().as_u64_pair().0;
    Connection::open(config).await.expect("a client does not listen")
}

/// Returns a client with a timeout of [`PATIENCE`].
pub(crate) async fn patient(cluster: &Cluster) -> Client {
    let client = connect(cluster).await.client();
    client.set_timeout(PATIENCE);
    client
}

/// The time limit of a test. A test that hangs then fails, and the logs of its servers are printed.
const LIMIT: Duration = Duration::from_secs(300);

/// Runs a test in its own runtime.
pub(crate) fn with_runtime<T>(test: impl Future<Output = T>) -> T {
    let test = async { tokio::time::timeout(LIMIT, test).await.expect("the test ends") };
    run(ClockKind::Real, test).expect("a runtime")
}

impl Load {
    /// Creates the files, and starts clients that use them until [`end`](Self::end). Every append
    /// has different content, so that it can be recognized.
    pub(crate) async fn begin(cluster: &Cluster, clients: u64) -> Self {
        let connection = connect(cluster).await;
        let record = Rc::new(Record {
            history: RefCell::default(),
            began: Instant::now(),
            answered: Cell::new(0),
            ends: Cell::new(false),
        });
        let workers = (0..clients).map(|number| {
            let client = connection.client();
            client.set_timeout(Duration::from_secs(10));
            actix_rt::spawn(record.clone().work(number, client))
        });
        let workers = workers.collect();
        let client = connection.client();
        client.set_timeout(PATIENCE);
        for name in FILES {
            record.create(&client, name).await;
        }
        Self { record, workers, client }
    }

    /// Waits until `more` operations have been answered.
    pub(crate) async fn wait_for_progress(&self, more: u64) {
        let answered = &self.record.answered;
        let wanted = answered.get() + more;
        let deadline = Instant::now() + PATIENCE;
        while answered.get() < wanted {
            assert!(Instant::now() < deadline, "clients are not answered any more");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Kills the leader with -9 and restarts it, `times` times. `between` operations are answered
    /// before and after each step.
    pub(crate) async fn kill_leaders(&self, cluster: &mut Cluster, times: usize, between: u64) {
        for _ in 0..times {
            self.wait_for_progress(between).await;
            let leader = cluster.leader();
            cluster.kill(leader);
            self.wait_for_progress(between).await;
            cluster.serve(leader, &[]);
        }
        self.wait_for_progress(between).await;
    }

    /// Stops the clients, reads the files, and checks that the history is linearizable: no
    /// acknowledged write is lost or duplicated, and no read returned anything else.
    pub(crate) async fn end(self) {
        let Self { record, workers, client } = self;
        record.ends.set(true);
        for worker in workers {
            worker.await.expect("the client did not panic");
        }
        for name in FILES {
            record.read(1001, &client, name).await;
        }
        if let Err(error) = check_linearizable(&record.history.borrow()) {
            panic!("{error}");
        }
    }
}

impl Record {
    async fn work(self: Rc<Self>, number: u64, client: Client) {
        let mut round = 0u64;
        while !self.ends.get() {
            round += 1;
            let name = format!("f{}", (number + round) % 2);
            match round % 4 {
                0 => self.read(number, &client, &name).await,
                _ => self.append(number, &client, &name, format!("{number}.{round} ")).await,
            }
        }
    }

    async fn create(&self, client: &Client, name: &str) {
        let operation = Operation::Create {
            name: name.to_owned(),
            content: Content::default(),
            replace: false,
        };
        let call = self.history.borrow_mut().invoke(1000, operation, self.now());
        let done = client.load_bytes(name, "").await;
        self.finish(call, outcome(done.map(|_| Outcome::Done)));
    }

    async fn append(&self, number: u64, client: &Client, name: &str, text: String) {
        let content = Content(text.clone().into());
        let operation = Operation::Append { name: name.to_owned(), content };
        let call = self.history.borrow_mut().invoke(number, operation, self.now());
        let done = client.append_bytes(name, text).await;
        self.finish(call, outcome(done.map(|_| Outcome::Done)));
    }

    async fn read(&self, number: u64, client: &Client, name: &str) {
        let operation = Operation::Read { name: name.to_owned() };
        let call = self.history.borrow_mut().invoke(number, operation, self.now());
        let read = client.read_bytes(name).await;
        self.finish(call, outcome(read.map(|bytes| Outcome::Observed(Content(bytes)))));
    }

    fn finish(&self, call: jangada::invariants::PendingCall, outcome: Outcome) {
        if !matches!(outcome, Outcome::Unknown | Outcome::NotDone) {
            self.answered.set(self.answered.get() + 1);
        }
        self.history.borrow_mut().answer(call, outcome, self.now());
    }

    fn now(&self) -> u64 {
        self.began.elapsed().as_nanos() as u64
    }
}

fn outcome(result: Result<Outcome, ClientError>) -> Outcome {
    match result {
        Ok(outcome) => outcome,
        Err(ClientError::Refused(Refusal::NoSuchFile { .. })) => Outcome::NoSuchFile,
        Err(ClientError::Refused(Refusal::NameExists { .. })) => Outcome::NameExists,
        Err(ClientError::NotDone(_)) => Outcome::NotDone,
        Err(ClientError::Unknown) => Outcome::Unknown,
        Err(error) => panic!("{error}"),
    }
}
