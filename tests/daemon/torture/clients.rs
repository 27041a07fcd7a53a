//! These clients of the torture test use the files over HTTP, each in its own thread, and record
//! the histories of their calls.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use jangada::actors::Consistency;
use jangada::client::{self, Client, Content, Endpoint, Error, Options, Precondition, ReadOptions};
use jangada::invariants::{self, History, Operation, Outcome, check_linearizable};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::s3::{KINDS, S3};
use super::{CLIENTS, S3_CLIENTS, SMALL_DISK};
use crate::process::{Cluster, until};

/// The timeout of a call.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// The longest pause between two calls of a client, in milliseconds. It keeps histories small
/// enough to check.
const REST: u64 = 25;
/// The size of the file that is stored to fill a disk, in bytes, and the most times that it is
/// stored.
const BURDEN: usize = 3 << 20;
const BURDENS: u64 = 12;
/// The number of files in each round that clients replace, rename and delete.
pub(super) const FILES: u64 = 4;
/// The folder of all rounds.
pub(super) const BUCKET: &str = "rounds";

/// All running clients.
pub(super) struct Clients {
    shared: Arc<Shared>,
    endpoints: Vec<Endpoint>,
    clients: Vec<JoinHandle<()>>,
    /// Histories that are being checked.
    checks: Mutex<Vec<JoinHandle<()>>>,
}

/// What the clients have called, and the answers.
pub(super) struct Shared {
    began: Instant,
    records: Mutex<Records>,
    answered: AtomicU64,
    written: AtomicU64,
    ends: AtomicBool,
}

#[derive(Default)]
pub(super) struct Records {
    round: u64,
    /// The histories of the rounds that have not been checked yet, each with its number of
    /// clients that are in the middle of a command.
    rounds: BTreeMap<u64, (History, u64)>,
    pub(super) ledgers: Ledgers,
}

/// Files that are only appended to, and the outcome of each line.
#[derive(Clone, Default)]
pub(super) struct Ledgers {
    /// For each line, its ledger and whether the append was acknowledged. If not, its outcome is
    /// unknown.
    pub(super) lines: BTreeMap<String, (String, bool)>,
    pub(super) tally: Tally,
    /// The number of acknowledged writes of each kind.
    pub(super) over_s3: BTreeMap<&'static str, u64>,
}

/// The number of calls by outcome.
#[derive(Clone, Copy, Default)]
pub(super) struct Tally {
    calls: u64,
    writes: u64,
    reads: u64,
    refused: u64,
    not_done: u64,
    unknown: u64,
    rounds: u64,
}

/// Writes a history to a new file in `folder`, and returns the file's path.
fn save(history: &History, folder: &Path) -> PathBuf {
    let path = folder.join(format!("jangada-history-{}.jsonl", uuid::Uuid::new_v4()));
    let mut file = std::fs::File::create(&path).expect("a file");
    history.write_lines(&mut file).expect("it can be written");
    path
}

impl Clients {
    /// Starts all clients, and those for `s3`.
    pub(super) fn start(cluster: &Cluster, s3: Option<&S3>, seed: u64) -> Self {
        let endpoints: Vec<Endpoint> =
            cluster.running().into_iter().map(|id| endpoint(cluster, id)).collect();
        let shared = Arc::new(Shared {
            began: Instant::now(),
            records: Mutex::default(),
            answered: AtomicU64::new(0),
            written: AtomicU64::new(0),
            ends: AtomicBool::new(false),
        });
        let clients = (0..CLIENTS + s3.map_or(0, |_| S3_CLIENTS)).map(|number| {
            let s3 = s3.filter(|_| number >= CLIENTS).cloned();
            let shared = Arc::clone(&shared);
            let mut endpoints = endpoints.clone();
            let first = number as usize % endpoints.len();
            endpoints.rotate_left(first);
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            rng.set_stream(1 + number);
            std::thread::spawn(move || {
                client::run(async {
                    let client = client_of(endpoints);
                    Worker { number, client, s3, rng, shared, turn: 0 }.work().await;
                });
            })
        });
        Self { clients: clients.collect(), endpoints, shared, checks: Mutex::default() }
    }

    /// Stores more than fits into the log segments that a server has preallocated, so that a server
    /// with a full disk has to wait for space. Returns whether it does.
    pub(super) fn fill_disk(&self, cluster: &Cluster) -> bool {
        client::run(async {
            let client = client_of(self.endpoints.clone());
            let much = Content::from_bytes(vec![b'.'; BURDEN]);
            for _ in 0..BURDENS {
                // This may be refused for lack of space.
                let _ = client.put("burden", &much, Precondition::Always, |_| {}).await;
                if cluster.metric(SMALL_DISK.0, "jangada_disk_full") == Some(1) {
                    return true;
                }
            }
            false
        })
    }

    /// Waits until `more` calls have been answered and at least one write has succeeded.
    pub(super) fn wait_for_progress(&self, more: u64) {
        let counts = [&self.shared.answered, &self.shared.written];
        let counts = || counts.map(|count| count.load(Ordering::Relaxed));
        let [answered, written] = counts();
        until("clients are answered, and write", || {
            let now = counts();
            (now[0] >= answered + more && now[1] > written).then_some(())
        });
    }

    pub(super) fn wait_for_all_kinds_over_s3(&self) {
        for kind in KINDS {
            until(kind, || self.shared.records().ledgers.over_s3.get(kind).copied());
        }
    }

    /// Makes the clients use new files, and checks the history of the old ones.
    pub(super) fn next_round(&self) {
        let round = {
            let records = &mut *self.shared.records();
            records.ledgers.tally.rounds += 1;
            records.round += 1;
            records.round - 1
        };
        until("the calls of the round end", || {
            let open = self.shared.records().rounds.get(&round).map_or(0, |(_, open)| *open);
            (open == 0).then_some(())
        });
        let history = client::run(async {
            let client = client_of(self.endpoints.clone());
            let mut worker = Worker {
                number: CLIENTS + S3_CLIENTS,
                client,
                s3: None,
                rng: ChaCha8Rng::seed_from_u64(round),
                shared: Arc::clone(&self.shared),
                turn: 0,
            };
            for file in 0..FILES {
                worker.read(round, name(round, file)).await;
            }
            worker.read(round, ledger(round)).await;
            self.shared.records().rounds.remove(&round).map(|(history, _)| history)
        });
        let history = history.expect("there were calls");
        if let Some(folder) = std::env::var_os("JANGADA_HISTORIES") {
            save(&history, Path::new(&folder));
        }
        let check = std::thread::spawn(move || {
            if let Err(error) = check_linearizable(&history) {
                let path = save(&history, &std::env::temp_dir());
                panic!("round {round}, kept in {}: {error}", path.display());
            }
        });
        self.checks.lock().expect("nobody panicked").push(check);
        self.look_at_checks(false);
    }

    /// Fails if a check has failed.
    fn look_at_checks(&self, all: bool) {
        let mut checks = self.checks.lock().expect("nobody panicked");
        let (done, open) = checks.drain(..).partition(|check| all || check.is_finished());
        *checks = open;
        let done: Vec<JoinHandle<()>> = done;
        for check in done {
            check.join().expect("the history is linearizable");
        }
    }

    /// The number of calls so far.
    pub(super) fn tally(&self) -> Tally {
        self.shared.records().ledgers.tally
    }

    /// Stops the clients and waits for all checks.
    pub(super) fn stop(self) -> Ledgers {
        self.shared.ends.store(true, Ordering::Relaxed);
        self.look_at_checks(true);
        for client in self.clients {
            client.join().expect("no client panicked");
        }
        self.shared.records().ledgers.clone()
    }
}

/// One client.
pub(super) struct Worker {
    pub(super) number: u64,
    client: Client,
    /// What it uses instead, if it speaks S3.
    pub(super) s3: Option<S3>,
    rng: ChaCha8Rng,
    pub(super) shared: Arc<Shared>,
    pub(super) turn: u64,
}

impl Worker {
    async fn work(mut self) {
        while !self.shared.ends.load(Ordering::Relaxed) {
            self.turn += 1;
            let round = {
                let records = &mut *self.shared.records();
                records.rounds.entry(records.round).or_default().1 += 1;
                records.round
            };
            match self.s3 {
                Some(_) => self.s3_command(round),
                None => self.command(round).await,
            }
            self.shared.records().rounds.get_mut(&round).expect("the round is open").1 -= 1;
            let rest = self.below(REST);
            tokio::time::sleep(Duration::from_millis(rest)).await;
        }
    }

    async fn command(&mut self, round: u64) {
        let file = name(round, self.below(FILES));
        let line = format!("{}.{}\n", self.number, self.turn);
        let text = || invariants::Content(line.clone().into());
        let bytes = Content::from_bytes(line.clone());
        match self.below(100) {
            0..30 => self.enter(round, line).await,
            30..50 => {
                let operation = Operation::Append { name: file.clone(), content: text() };
                let call = self.begin(round, operation);
                let done = self.client.append(&file, &bytes, Precondition::Always, |_| {}).await;
                self.end(call, done.map(|_| Outcome::Done));
            }
            50..76 => self.read(round, file).await,
            76..88 => {
                let replace = self.below(2) == 0;
                let rule = if replace { Precondition::Always } else { Precondition::Absent };
                let content = text();
                let operation = Operation::Create { name: file.clone(), content, replace };
                let call = self.begin(round, operation);
                let done = self.client.put(&file, &bytes, rule, |_| {}).await;
                self.end(call, done.map(|_| Outcome::Done));
            }
            88..94 => {
                let call = self.begin(round, Operation::Delete { name: file.clone() });
                let done = self.client.delete(&file, Precondition::Always).await;
                self.end(call, done.map(|_| Outcome::Done));
            }
            _ => {
                let to = name(round, self.below(FILES));
                if file == to {
                    return;
                }
                let operation = Operation::Rename { from: file.clone(), to: to.clone() };
                let call = self.begin(round, operation);
                let done = self.client.rename(&file, &to, Precondition::Always).await;
                self.end(call, done.map(|_| Outcome::Done));
            }
        }
    }

    /// Appends a line to the ledger of the round, or creates the ledger if it does not exist.
    async fn enter(&mut self, round: u64, line: String) {
        let name = ledger(round);
        let content = Content::from_bytes(line.clone());
        let kept = invariants::Content(line.clone().into());
        let call = self.begin(round, Operation::Append { name: name.clone(), content: kept });
        let done = self.client.append(&name, &content, Precondition::Always, |_| {}).await;
        let outcome = self.end(call, done.map(|_| Outcome::Done));
        self.note_line(name.clone(), line, &outcome);
        if outcome == Outcome::NoSuchFile {
            let empty = invariants::Content::default();
            let operation =
                Operation::Create { name: name.clone(), content: empty, replace: false };
            let call = self.begin(round, operation);
            let nothing = Content::from_bytes("");
            let done = self.client.put(&name, &nothing, Precondition::Absent, |_| {}).await;
            self.end(call, done.map(|_| Outcome::Done));
        }
    }

    /// Remembers a line that is in a ledger, or may be.
    pub(super) fn note_line(&self, ledger: String, line: String, outcome: &Outcome) {
        if matches!(outcome, Outcome::Done | Outcome::Unknown) {
            self.shared.records().ledgers.lines.insert(line, (ledger, *outcome == Outcome::Done));
        }
    }

    async fn read(&mut self, round: u64, name: String) {
        let call = self.begin(round, Operation::Read { name: name.clone() });
        let seen = content(&self.client, &name, Consistency::Linearizable).await;
        self.end(call, seen.map(|bytes| Outcome::Observed(invariants::Content(bytes.into()))));
    }

    pub(super) fn begin(&self, round: u64, operation: Operation) -> (u64, invariants::PendingCall) {
        let records = &mut *self.shared.records();
        let (history, _) = records.rounds.entry(round).or_default();
        records.ledgers.tally.calls += 1;
        (round, history.invoke(self.number, operation, self.shared.now()))
    }

    pub(super) fn end(
        &self,
        (round, call): (u64, invariants::PendingCall),
        done: Result<Outcome, Error>,
    ) -> Outcome {
        let outcome = done.unwrap_or_else(|error| outcome_of(&error));
        let records = &mut *self.shared.records();
        let (history, _) = records.rounds.get_mut(&round).expect("the round is open");
        history.answer(call, outcome.clone(), self.shared.now());
        let tally = &mut records.ledgers.tally;
        match outcome {
            Outcome::Done => tally.writes += 1,
            Outcome::Observed(_) => tally.reads += 1,
            Outcome::NoSuchFile | Outcome::NameExists => tally.refused += 1,
            Outcome::NotDone => tally.not_done += 1,
            Outcome::Unknown => tally.unknown += 1,
        }
        if !matches!(outcome, Outcome::Unknown | Outcome::NotDone) {
            self.shared.answered.fetch_add(1, Ordering::Relaxed);
        }
        if outcome == Outcome::Done {
            self.shared.written.fetch_add(1, Ordering::Relaxed);
        }
        outcome
    }

    pub(super) fn below(&mut self, limit: u64) -> u64 {
        self.rng.next_u64() % limit
    }
}

impl Shared {
    pub(super) fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock().expect("no client panicked")
    }

    fn now(&self) -> u64 {
        self.began.elapsed().as_nanos() as u64
    }
}

/// The HTTP endpoint of a server.
pub(super) fn endpoint(cluster: &Cluster, id: u64) -> Endpoint {
    cluster.http(id).parse().expect("an address")
}

/// Returns a client with these endpoints.
pub(super) fn client_of(endpoints: Vec<Endpoint>) -> Client {
    let options = Options { endpoints, authority: None, token: None, timeout: TIMEOUT };
    Client::new(options).expect("a client")
}

/// Reads a file and checks its hash.
pub(super) async fn content(
    client: &Client,
    name: &str,
    consistency: Consistency,
) -> Result<Vec<u8>, Error> {
    let reading = ReadOptions { consistency, ..ReadOptions::default() };
    let mut download = client.read(name, reading).await?;
    let mut content = Vec::new();
    while let Some(bytes) = download.next().await? {
        content.extend_from_slice(&bytes);
    }
    Ok(content)
}

/// The name of a file in a round.
pub(super) fn name(round: u64, file: u64) -> String {
    format!("{BUCKET}/{round}/{file}")
}

/// The name of the file in a round that is only appended to.
pub(super) fn ledger(round: u64) -> String {
    format!("{BUCKET}/{round}/ledger")
}

/// Returns the outcome of a call that has failed.
fn outcome_of(error: &Error) -> Outcome {
    match (error, error.code()) {
        (_, "no_such_file") => Outcome::NoSuchFile,
        (_, "name_exists") => Outcome::NameExists,
        (_, "internal" | "damaged") => panic!("{error}"),
        (Error::Refused(_) | Error::Unavailable(_) | Error::Timeout { .. }, _) => Outcome::NotDone,
        (Error::Unknown(_), _) => Outcome::Unknown,
        (error, _) => panic!("{error}"),
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { calls, writes, reads, refused, not_done, unknown, rounds } = self;
        write!(
            f,
            "{calls} calls: {writes} writes and {reads} reads acknowledged, {refused} refused, \
             {not_done} not done, {unknown} unknown; {rounds} histories"
        )
    }
}
