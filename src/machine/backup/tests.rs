//! These tests export and import backups in sandboxes, with machines in memory and on disk.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, iter};

use bytes::Bytes;
use jangada_engine::internal::prelude::*;
use jangada_engine::internal::{Checkpoint, OpenMachine};
use jangada_engine::{ClockKind, Consistency, Order, Sandbox, SandboxOptions, Servers, run};
use jangada_files::internal::checksum::mix;
use jangada_raft::{Index, ServerId};
use jangada_storage::DiskKind;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::*;
use crate::backup::import::Imported;
use crate::machine::factory::MachineFactory;
use crate::tests::formats::assert_golden;
use crate::unopened::Unopened;
use crate::value::{decode, encode};
use crate::wire::backup::{Question, Step, parse_answer};
use crate::wire::{self, Item, Outcome};
use crate::{AnyMachine, Client, Context, DiskMachine, DiskResult, Machine, OnDisk, Since};

const MINUTE: Duration = Duration::from_secs(60);
const ALL: [ServerId; 3] = [ServerId(1), ServerId(2), ServerId(3)];

/// A list of words. Version 2 notes how many there were at the migration.
#[derive(Default, Serialize, Deserialize)]
struct InMemory<const VERSION: u32> {
    words: Vec<String>,
    inherited: Since<2, usize>,
}

impl<const VERSION: u32> Machine for InMemory<VERSION> {
    const NAME: &str = "words";
    const VERSION: u32 = VERSION;
    const USES_TIME: bool = true;
    type Command = String;
    type Reply = ();
    type Query = ();
    type Answer = String;

    fn apply_with(&mut self, word: String, context: &mut Context<Self>) {
        if word == "alarm" {
            context.wake_at(context.time() + MINUTE);
        }
        self.words.push(word);
    }

    fn wake(&mut self, _: &mut Context<Self>) {
        self.words.push("woken".to_owned());
    }

    fn migrate(&mut self, _: &mut Context<Self>) {
        assert!(self.words.iter().all(|word| word != "poison"), "it is poisoned");
        self.words.push(format!("migrated:{}", self.words.len()));
        *self.inherited = self.words.len();
    }

    fn query(&self, (): ()) -> String {
        self.words.join(" ")
    }
}

/// A list of words that is kept in a new file for each commit. An export opens that file as late as
/// it can.
struct InFiles<const VERSION: u32> {
    directory: PathBuf,
    commits: usize,
    checkpoint: Option<Vec<u8>>,
    words: Vec<String>,
}

type Files<const VERSION: u32> = OnDisk<InFiles<VERSION>>;

fn read_commit(directory: &Path, number: usize) -> DiskResult<(Option<Vec<u8>>, Vec<String>)> {
    Ok(decode(&fs::read(directory.join(number.to_string()))?)?)
}

impl<const VERSION: u32> DiskMachine for InFiles<VERSION> {
    const NAME: &str = "words";
    const VERSION: u32 = VERSION;
    type Command = String;
    type Reply = ();
    type Query = ();
    type Answer = String;
    type Record = String;

    fn open(directory: &Path) -> DiskResult<Self> {
        let commits = fs::read_dir(directory)?.count();
        let (checkpoint, words) =
            if commits > 0 { read_commit(directory, commits)? } else { Default::default() };
        Ok(Self { directory: directory.to_owned(), commits, checkpoint, words })
    }

    fn apply(&mut self, word: String) -> DiskResult {
        self.import(word)
    }

    fn migrate(&mut self, _: &mut Context<OnDisk<Self>>) -> DiskResult {
        if self.words.iter().any(|word| word == "poison") {
            Err("it is poisoned".into())
        } else {
            self.import(format!("migrated:{}", self.words.len()))
        }
    }

    fn query(&self, (): ()) -> DiskResult<String> {
        Ok(self.words.join(" "))
    }

    fn commit(&mut self, checkpoint: &[u8]) -> DiskResult {
        self.commits += 1;
        self.checkpoint = Some(checkpoint.to_vec());
        let path = self.directory.join(self.commits.to_string());
        Ok(fs::write(path, encode(&(&self.checkpoint, &self.words))?)?)
    }

    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>> {
        Ok(self.checkpoint.clone())
    }

    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<String>> + 'static> {
        let directory = self.directory.clone();
        let number = self.commits;
        Ok(iter::once_with(move || read_commit(&directory, number).unwrap().1).flatten().map(Ok))
    }

    fn import(&mut self, word: String) -> DiskResult {
        self.words.push(word);
        Ok(())
    }
}

trait Words: AnyMachine<Command = String, Reply = (), Query = (), Answer = String> {}

impl<M: AnyMachine<Command = String, Reply = (), Query = (), Answer = String>> Words for M {}

#[derive(Clone)]
struct Backup {
    description: Bytes,
    state: Vec<u8>,
}

struct Cluster<M: Words> {
    sandbox: Sandbox,
    client: Client<M>,
}

/// Runs three servers that keep no entries behind their snapshots, under the eyes of the monitor.
fn with_cluster<M: Words, T>(seed: u64, test: impl AsyncFnOnce(&Cluster<M>) -> T) -> T {
    let main = async {
        let disks = DiskKind::Simulated;
        let mut options = SandboxOptions { servers: 3, seed, disks, ..<_>::default() };
        options.raft.limits.kept_entries = 0;
        let options = options.with_state_machine(|| Unopened::<M>::new(MachineFactory::default()));
        let sandbox = Sandbox::start(options).unwrap();
        sandbox.wait_for_leader(MINUTE).await.unwrap();
        let cluster =
            Cluster { client: Client::of_sandbox(&sandbox).with_timeout(MINUTE), sandbox };
        let result = test(&cluster).await;
        let violations = cluster.sandbox.events().violations();
        assert!(violations.is_empty(), "seed {seed}: {violations:?}");
        result
    };
    run(ClockKind::Virtual, main).unwrap()
}

impl<M: Words> Cluster<M> {
    async fn add(&self, words: &str) {
        for word in words.split(' ') {
            self.client.propose(word.to_owned()).await.unwrap();
        }
    }

    /// Returns the words, which must be the same on all servers.
    async fn words(&self) -> String {
        let words = self.client.query(()).await.unwrap();
        self.sandbox.wait_for_agreement(MINUTE).await.unwrap();
        for server in ALL {
            let (_, own) =
                self.sandbox.peek(server, wire::query("words", Some(&[]))).await.unwrap();
            assert_eq!(only_text(&own), words, "{server}");
        }
        words
    }

    async fn export(&self) -> Backup {
        let export = Export::at(self.sandbox.proposer(self.sandbox.leader().unwrap()).unwrap());
        let mut backup =
            Backup { description: export.begin(Index(1)).await.unwrap(), state: Vec::new() };
        self.add("later").await;
        while let Some(part) = export.next().await.unwrap() {
            backup.state.extend(part);
        }
        export.end().await;
        backup
    }

    /// Imports a backup in small parts, ten in a second.
    async fn import(&self, backup: &Backup, replace: bool) -> Result<Imported, ImportError> {
        let servers = self.sandbox.state_machine_client();
        let mut parts = backup.state.chunks(40);
        let next = async || {
            sleep(Duration::from_millis(100)).await;
            Ok(parts.next().map(Bytes::copy_from_slice))
        };
        import(
            (&servers, "words"),
            async || ALL.to_vec(),
            (backup.description.clone(), replace),
            Duration::ZERO,
            next,
        )
        .await
    }

    async fn refusal(&self, backup: &Backup, replace: bool) -> String {
        match self.import(backup, replace).await {
            Err(ImportError::Refused(why)) => why,
            other => panic!("{other:?}"),
        }
    }

    async fn has_staging(&self) -> bool {
        let leader = self.sandbox.proposer(self.sandbox.leader().unwrap()).unwrap();
        let response = leader.query(Question::Progress.query(), Consistency::Linearizable).await;
        parse_answer::<Option<(u64, u64)>>(&response.unwrap().answer).unwrap().unwrap().is_some()
    }
}

fn only_text(outcome: &[u8]) -> String {
    let Some(Outcome::Done { mut results, .. }) = Outcome::parse(outcome) else { panic!() };
    let Some(Item::Value(text)) = results.next() else { panic!("no result") };
    decode(text).unwrap()
}

fn backup_of<M: Words>(words: &str) -> Backup {
    with_cluster::<M, _>(0, async |cluster| {
        cluster.add(words).await;
        cluster.export().await
    })
}

/// Words that take some seconds to import.
fn many_words() -> String {
    (0..30).map(|number| format!("{number:>040}")).collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}

macro_rules! for_both_kinds {
    ($($test:ident),*) => {
        mod in_memory {
            use super::InMemory;
            $(#[test] fn $test() { super::$test::<InMemory<1>, InMemory<2>>() })*
        }
        mod on_disk {
            use super::Files;
            $(#[test] fn $test() { super::$test::<Files<1>, Files<2>>() })*
        }
    };
}

for_both_kinds!(
    only_an_unused_machine_is_replaced_unasked,
    a_backup_is_migrated_and_no_version_is_lowered,
    a_state_that_cannot_be_built_stops_no_server,
    an_import_outlasts_crashes_and_snapshots,
    an_import_wakes_a_waiter_and_no_watch_passes_it
);

fn an_import_wakes_a_waiter_and_no_watch_passes_it<Old: Words, New: Words>() {
    let backup = backup_of::<Old>("sea");
    with_cluster::<New, _>(1, async |cluster| {
        let mut watch = cluster.client.watch_from_now().await.unwrap();
        let waiter = cluster.client.wait_for((), |words| words.contains("sea"));
        let (woken, imported) =
            tokio::join!(timeout(MINUTE, waiter), cluster.import(&backup, true));
        woken.unwrap().unwrap();
        cluster.add("wind").await;
        let stopped = watch.recv().await;
        let after = imported.unwrap().index + 1;
        assert!(matches!(stopped, Err(crate::Error::Behind { oldest, .. }) if oldest == after));
    });
}

fn only_an_unused_machine_is_replaced_unasked<Old: Words, New: Words>() {
    let backup = backup_of::<Old>("sea sail");
    with_cluster::<Old, _>(1, async |cluster| {
        cluster.import(&backup, false).await.unwrap();
        assert_has(&cluster.refusal(&backup, false).await, "--replace");
        cluster.add("wind").await;
        assert_eq!(cluster.words().await, "sea sail wind");
        cluster.import(&backup, true).await.unwrap();
        cluster.add("tide").await;
        assert_eq!(cluster.words().await, "sea sail tide");
    });
    let backup = backup_of::<New>(&many_words());
    with_cluster::<New, _>(1, async |cluster| {
        let meanwhile = async {
            sleep(Duration::from_secs(1)).await;
            assert!(cluster.has_staging().await);
            cluster.add("acknowledged").await;
        };
        assert_has(&tokio::join!(cluster.refusal(&backup, false), meanwhile).0, "--replace");
        assert!(cluster.words().await.ends_with("acknowledged") && !cluster.has_staging().await);
    });
}

fn a_backup_is_migrated_and_no_version_is_lowered<Old: Words, New: Words>() {
    let old = backup_of::<Old>("sea sail");
    let new = with_cluster::<New, _>(1, async |cluster| {
        assert_eq!(cluster.import(&old, false).await.unwrap().version, 2);
        assert_eq!(cluster.words().await, "sea sail migrated:2");
        let new = cluster.export().await;
        cluster.import(&new, true).await.unwrap();
        assert_eq!(cluster.words().await, "sea sail migrated:2");
        new
    });
    with_cluster::<Old, _>(1, async |cluster| {
        assert_has(
            &cluster.refusal(&new, true).await,
            "version 2 of `words`, and this binary has version 1",
        );
    });
}

fn a_state_that_cannot_be_built_stops_no_server<Old: Words, New: Words>() {
    let poisoned = backup_of::<Old>("poison");
    let mut cut = backup_of::<Old>("sea sail");
    let mut garbled = cut.clone();
    *garbled.state.last_mut().unwrap() = 0xff;
    cut.state.pop();
    let empty = Backup { state: Vec::new(), ..cut.clone() };
    with_cluster::<New, _>(1, async |cluster| {
        cluster.add("kept").await;
        assert_has(&cluster.refusal(&poisoned, true).await, "it is poisoned");
        for backup in [garbled, cut, empty] {
            assert_has(&cluster.refusal(&backup, true).await, "S1 refuses the backup");
        }
        assert!(!cluster.has_staging().await);
        assert_eq!(cluster.words().await, "kept");
    });
}

fn an_import_outlasts_crashes_and_snapshots<Old: Words, New: Words>() {
    let words = many_words();
    let backup = backup_of::<Old>(&many_words());
    for seed in 0..12 {
        with_cluster::<New, _>(seed, async |cluster| {
            cluster.add("before").await;
            let is_done = Cell::new(false);
            let order = async |order| drop(cluster.sandbox.order(order).await);
            let faults = async {
                for draw in (0..).map(|round| mix(seed, round)).take_while(|_| !is_done.get()) {
                    let victim = match draw % 5 {
                        0 => Servers::All,
                        1 => Servers::Leader,
                        other => ALL[other as usize - 2].into(),
                    };
                    let pause = || sleep(Duration::from_millis(100 + (draw >> 8) % 600));
                    pause().await;
                    order(Order::Crash(victim)).await;
                    pause().await;
                    // The one that is down then needs a snapshot of the others.
                    for server in ALL.into_iter().filter(|_| (draw >> 32) % 3 > 0) {
                        order(Order::Snapshot(server.into())).await;
                    }
                    pause().await;
                    for server in ALL {
                        order(Order::Recover(server.into())).await;
                    }
                    pause().await;
                }
            };
            let importing = async {
                let imported = cluster.import(&backup, true).await;
                is_done.set(true);
                imported
            };
            assert_eq!(
                tokio::join!(importing, faults).0.map(|it| it.version),
                Ok(2),
                "seed {seed}"
            );
            cluster.add("after").await;
            order(Order::Crash(Servers::All)).await;
            order(Order::Recover(Servers::All)).await;
            assert_eq!(cluster.words().await, format!("{words} migrated:30 after"), "seed {seed}");
        });
    }
}

#[test]
fn the_alarm_of_a_backup_rings_in_the_new_cluster() {
    let backup = backup_of::<InMemory<1>>("alarm");
    with_cluster::<InMemory<1>, _>(1, async |cluster| {
        cluster.import(&backup, false).await.unwrap();
        assert_eq!(cluster.words().await, "alarm");
        sleep(2 * MINUTE).await;
        assert_eq!(cluster.words().await, "alarm woken");
    });
}

#[test]
fn an_import_whose_sender_or_member_is_gone_is_abandoned_and_can_be_repeated() {
    let backup = backup_of::<Files<1>>(&many_words());
    with_cluster::<Files<1>, _>(1, async |cluster| {
        let Cluster { sandbox, .. } = cluster;
        timeout(Duration::from_secs(1), cluster.import(&backup, false)).await.unwrap_err();
        let tending = || abandon_stalled_imports(sandbox.state_machine_client(), ALL[0], || true);
        timeout(MINUTE / 2, tending()).await.unwrap_err();
        assert!(cluster.has_staging().await);
        timeout(2 * MINUTE, tending()).await.unwrap_err();
        assert!(!cluster.has_staging().await);

        let crash = async {
            sleep(Duration::from_secs(1)).await;
            sandbox.order(Order::Crash(ALL[2].into())).await.unwrap();
        };
        assert_has(&tokio::join!(cluster.refusal(&backup, false), crash).0, "S3 does not respond");
        sandbox.order(Order::Recover(ALL[2].into())).await.unwrap();
        assert_eq!(cluster.words().await, "");
        cluster.import(&backup, false).await.unwrap();
        assert_eq!(cluster.words().await, many_words());
    });
}

#[test]
fn another_kind_of_machine_and_a_program_that_cannot_import_are_refused() {
    let backup = backup_of::<Files<1>>("sea");
    with_cluster::<InMemory<1>, _>(1, async |cluster| {
        assert_has(&cluster.refusal(&backup, true).await, "a backup of a `DiskMachine`");
    });
    // Without its wrapper, a machine answers as one of release 0.1.0 (2026-12-26) does.
    let main = async {
        let options =
            SandboxOptions::default().with_state_machine(crate::state_machine::<InMemory<1>>);
        let sandbox = Sandbox::start(options).unwrap();
        let cluster = Cluster::<InMemory<1>> { client: Client::of_sandbox(&sandbox), sandbox };
        assert_has(
            &cluster.refusal(&backup, true).await,
            "S1 runs a binary built with an earlier jangada",
        );
    };
    run(ClockKind::Virtual, main).unwrap();
}

/// A machine on disk that is given its entries by hand.
struct Driven(Box<dyn OpenMachine>, Index, tempfile::TempDir);

impl Driven {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let machine =
            Files::<1>::opener(MachineFactory::default()).open(folder.path(), Uuid::nil());
        Self(machine.unwrap(), Index(0), folder)
    }

    fn apply(&mut self, entry: &Bytes) -> Bytes {
        self.1 = self.1.next();
        self.0.apply(self.1, entry).unwrap()
    }

    fn snapshot(&mut self) -> jangada_engine::internal::ExportedChunks {
        self.0.commit(Checkpoint { index: self.1, fingerprint: None }).unwrap();
        self.0.export().unwrap()
    }

    fn restored(chunks: &[Bytes], index: Index) -> Self {
        let mut copy = Self::new();
        for chunk in chunks {
            copy.0.import(chunk).unwrap();
        }
        copy.0.commit(Checkpoint { index, fingerprint: None }).unwrap();
        Self { 1: index, ..copy }
    }

    fn words(&self) -> String {
        only_text(&self.0.query(&wire::query("words", Some(&[]))).unwrap())
    }
}

fn add(session: u64, word: &str) -> Bytes {
    wire::request(session, 1, iter::once(Item::Value(&encode(word).unwrap())))
}

#[test]
fn the_steps_are_as_in_their_golden_files_and_each_can_come_twice() {
    let mut source = Driven::new();
    for entry in [wire::open("words"), add(1, "sea"), wire::open("words"), add(3, "sail")] {
        source.apply(&entry);
    }
    let ask = |question: Question| source.0.query(&question.query()).unwrap();
    let description = parse_answer(&ask(Question::BeginExport)).unwrap().unwrap();
    let next = || parse_answer::<Option<Bytes>>(&ask(Question::NextChunk)).unwrap().unwrap();
    let state: Vec<u8> = iter::from_fn(next).flatten().collect();

    let mut copy = Driven::new();
    for entry in [wire::open("words"), add(1, "old"), wire::open("words")] {
        copy.apply(&entry);
    }
    let part = Step::Part { offset: 0, bytes: state.into() };
    let steps = [Step::Begin { description, replace: true }, part, Step::Seal, Step::Finish];
    let entries = steps.map(|step| step.entry(3));
    assert_golden("import-entries-v2.bin", &entries.concat());
    for entry in &entries[..3] {
        assert_eq!([0; 2].map(|_| parse_answer(&copy.apply(entry))), [Some(Ok(())), Some(Ok(()))]);
    }

    // The import ends while a snapshot of the old state is being read.
    let snapshot = copy.snapshot();
    let index = copy.1;
    let imported = Some(Ok(Imported { index: 10, version: 1 }));
    assert_eq!(parse_answer(&copy.apply(&entries[3])), imported);
    let chunks: Vec<_> = snapshot.map(Result::unwrap).collect();
    assert_golden("import-snapshot-v1.bin", &chunks.concat());
    let mut restored = Driven::restored(&chunks, index);
    assert_eq!(restored.words(), "old");
    restored.apply(&entries[3]);
    assert_eq!((restored.words(), restored.0.state_hash()), (copy.words(), copy.0.state_hash()));

    // Neither a command from before nor the import itself takes effect a second time.
    for entry in [add(1, "old"), wire::open("words"), add(12, "new")].iter().chain(&entries[..3]) {
        copy.apply(entry);
    }
    assert_eq!(parse_answer(&copy.apply(&entries[3])), imported);
    assert_eq!(copy.words(), "sea sail new");
    assert!(!copy.2.path().join("import").exists());
}
