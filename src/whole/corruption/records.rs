//! These cases of the whole-server simulation crash a cluster, and corrupt one kind of log record
//! on all of its disks. A server needs these records to start, so it cannot repair them from its
//! peers while it runs.
//!
//! A flipped bit must cause no loss. After a larger error, the operator runs a *salvage*, which
//! creates a new cluster from one server's data directory. The salvage must keep the files that the
//! record did not hold, and report each file that it loses.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use jangada_client::{Client, Precondition};
use jangada_files::internal::Corruption as Report;
use jangada_raft::ServerId;
use tokio::time::sleep;

use super::case::Corruption;
use super::model::{Model, succeeds};
use super::{open_archive, take_snapshots};
use crate::cluster::Cluster;
use crate::cluster::machine::{Machine, Signal};
use crate::cluster::waiting::heal;
use crate::operator;
use crate::operator::disasters::switch_off;
use crate::operator::salvage::start_salvaged;
use crate::random::Rng;
use crate::setup::Setup;
use crate::violation::{Check, ensure};

const PROPERTY: &str = "corruption_is_contained";
/// The data directory that a salvage creates.
const SALVAGED: &str = "/var/lib/salvaged";
/// A file that is written before the snapshot.
const OLD: &str = "kept/only-in-the-snapshot";
/// A file that is written after the snapshot, and so is only in the log.
const RECENT: &str = "kept/only-in-the-log";
/// The content of a small file, by which it is found in its block.
const SMALL_CONTENT: [u8; 300] = [b's'; 300];
/// A small file in the same block, to which bytes are appended after the snapshot.
const NEIGHBOUR: &str = "kept/neighbour";
/// About how many files a store needs before its snapshot has *lists*: chunks that refer to other
/// chunks.
const MANY_FILES: usize = 1040;
/// Within this time after the last write, a server appends a *sync mark*: a record that shows that
/// the write was durable. Without the mark, corruption would look like a torn write.
const MARK_TIME: Duration = Duration::from_millis(500);
/// How many bytes a larger error changes.
const ZEROED_BYTES: usize = 16;

// The layout of a record's head (the fields before its payload); see `storage/segments/record.rs`.
const HEAD_BYTES: usize = 24;
const LENGTH_FIELD: Range<usize> = 4..8;
const KIND_FIELD: usize = 20;

// The values of the kind field. A snapshot's record has the kind 7 if some of its chunks are stored
// in the log, and otherwise the kind 5.
const HEADER: u8 = 1;
const VOTE: u8 = 2;
const ENTRIES: u8 = 3;
const SNAPSHOTS: [u8; 2] = [5, 7];
const CHUNK: u8 = 6;
const LIST: u8 = 9;

#[derive(Clone, Copy, Debug)]
pub(super) struct RecordCase {
    target: Target,
    /// Whether the error is in the head of the record, and not in its payload.
    is_in_head: bool,
    corruption: Corruption,
    servers: u64,
}

/// The record that is corrupted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Target {
    /// The first record of a segment.
    Header,
    /// The record of the current term and vote.
    Vote,
    Snapshot,
    /// The log entry that writes the file `RECENT`, which no snapshot has.
    RecentEntry,
    /// A block, which is a chunk of the snapshot that describes several files. The target is the
    /// block with the first files, including `OLD`.
    Block,
    /// A chunk of the snapshot that refers to other chunks.
    List,
    /// The block with `SMALL_CONTENT`, of which only that content is corrupted.
    SmallFile,
}

/// A record on a disk, with its location.
struct StoredRecord {
    file: String,
    offset: usize,
    bytes: Vec<u8>,
}

impl RecordCase {
    pub(super) fn all() -> Vec<Self> {
        use Target::{Block, Header, List, RecentEntry, SmallFile, Snapshot, Vote};

        let mut cases = Vec::new();
        for target in [Header, Vote, Snapshot, RecentEntry, Block, List] {
            for is_in_head in [false, true] {
                for corruption in [Corruption::FlippedBit, Corruption::ZeroedBytes] {
                    for servers in [1, 3] {
                        cases.push(Self { target, is_in_head, corruption, servers });
                    }
                }
            }
        }

        let corruption = Corruption::ZeroedBytes;
        for servers in [1, 3] {
            cases.push(Self { target: SmallFile, is_in_head: false, corruption, servers });
        }
        cases
    }

    /// Returns the maximum number of files that may be lost in this case.
    fn most_lost(&self) -> usize {
        match (self.corruption, self.target) {
            (Corruption::FlippedBit, _) | (_, Target::Header | Target::Vote | Target::Snapshot) => {
                0
            }
            (_, Target::RecentEntry | Target::SmallFile) => 1,
            // Any file of the snapshot may be lost. `salvage` checks that the later files survive.
            (_, Target::Block | Target::List) => usize::MAX,
        }
    }
}

/// Runs one case in a new cluster, which shares only its trace with `parent`.
pub(super) async fn run(parent: &Cluster, case: RecordCase, rng: &mut Rng) -> Check {
    parent.note(format_args!("{case:?}"));
    let cluster = &parent.unrelated(setup(case, rng), open_archive, rng);
    // Bootstrap the cluster, and wait until it is healthy.
    operator::found(cluster, rng)?;
    heal(cluster, rng).await?;
    let model = store(cluster, case, rng).await?;

    // Kill the servers. Each stays down until its guard in `downtimes` is dropped.
    let mut downtimes = Vec::new();
    for machine in cluster.machines() {
        downtimes.push(machine.stop(Signal::Kill).await);
    }
    for machine in cluster.machines() {
        corrupt(cluster, &machine, case, rng)?;
    }

    if case.corruption == Corruption::ZeroedBytes {
        return salvage(cluster, case, &model, rng).await;
    }

    // Only a bit is flipped, so the servers must restart and still have every file.
    drop(downtimes);
    heal(cluster, rng).await?;
    for machine in cluster.machines() {
        let unreadable = unreadable_files(&cluster.client_of(&[machine], rng), &model).await?;
        ensure!(unreadable.is_empty(), PROPERTY, "a flipped bit has cost {unreadable:?}");
    }
    switch_off(cluster).await;
    Ok(())
}

fn setup(case: RecordCase, rng: &mut Rng) -> Setup {
    let mut setup = Setup::random(rng);
    setup.founders = (1..=case.servers).map(ServerId).collect();
    setup.init_level = None;
    setup.has_replicas_file = false;
    setup.has_archive = false;
    setup.take_few_snapshots();
    setup
}

/// Stores files before and after a snapshot.
async fn store(cluster: &Cluster, case: RecordCase, rng: &mut Rng) -> Check<Model> {
    let client = cluster.client(rng);
    let mut model = Model::default();
    model.put(&client, OLD, rng.bytes(20_000)).await?;
    model.put(&client, "kept/small", rng.bytes(300)).await?;
    if case.target == Target::List {
        copy_many_times(&client, &mut model).await?;
    }
    if case.target == Target::SmallFile {
        model.put(&client, "kept/hit", Bytes::from_static(&SMALL_CONTENT)).await?;
        model.put(&client, NEIGHBOUR, Bytes::from("before")).await?;
    }
    take_snapshots(cluster, rng).await;

    if case.target == Target::SmallFile {
        succeeds(client.append_bytes(NEIGHBOUR, " and after").await)?;
        model.files.insert(NEIGHBOUR.to_owned(), Bytes::from("before and after"));
    }
    let size = *rng.pick(&[100, 100_000]);
    model.put(&client, "kept/before", rng.bytes(100)).await?;
    model.put(&client, RECENT, rng.bytes(size)).await?;
    model.put(&client, "kept/after", rng.bytes(30_000)).await?;
    sleep(MARK_TIME).await;
    Ok(model)
}

/// Copies a file so many times that the snapshot needs lists. Only every 40th copy is added to the
/// model, and so is checked later.
async fn copy_many_times(client: &Client, model: &mut Model) -> Check {
    let names = Vec::from_iter((0..MANY_FILES).map(|number| format!("kept/copy-{number}")));
    for group in names.chunks(40) {
        let copies = group.iter().map(|name| client.copy(OLD, name, None, Precondition::Absent));
        succeeds(try_join_all(copies).await)?;
        model.files.insert(group[0].clone(), model.files[OLD].clone());
    }
    Ok(())
}

/// Corrupts the case's record on one machine.
fn corrupt(cluster: &Cluster, machine: &Machine, case: RecordCase, rng: &mut Rng) -> Check {
    let mut records = records_of(machine);
    records.retain(|record| record.is(case.target));
    // Take the last matching record. For a list, take the first instead: the last list refers to
    // the block with the cluster's settings, without which no salvage is possible.
    let chosen = if case.target == Target::List { records.first() } else { records.last() };
    let record = succeeds(chosen.ok_or("the disk has no such record"))?;

    // Pick `ZEROED_BYTES` consecutive bytes in the case's part of the record. Either zero them all,
    // or flip one bit among them.
    let area = match record.find(&SMALL_CONTENT) {
        _ if case.is_in_head => 0..HEAD_BYTES,
        Some(start) => start..start + SMALL_CONTENT.len(),
        None => HEAD_BYTES..record.bytes.len(),
    };
    let start = rng.range(area.start as u64..(area.end - ZEROED_BYTES + 1) as u64) as usize;
    let changed = case.corruption.apply(&record.bytes[start..start + ZEROED_BYTES], rng);
    machine.drive.overwrite(machine.data, &record.file, record.offset + start, &changed);

    let StoredRecord { file, offset, .. } = record;
    cluster.note(format_args!("on {machine}, {file} is corrupted at {offset} + {start}"));
    cluster.count("records corrupted");
    Ok(())
}

/// Returns the records of all segments and packs, in order.
fn records_of(machine: &Machine) -> Vec<StoredRecord> {
    let mut records = Vec::new();
    for (file, bytes) in machine.drive.read_files(&machine.data.join("log")) {
        let mut offset = 0;
        while let Some(record) = first_record(&bytes[offset..]) {
            records.push(StoredRecord { file: file.clone(), offset, bytes: record.to_vec() });
            offset += record.len();
        }
    }
    records
}

/// Returns the record at the start of `bytes`, with its padding, or `None` at the end of the
/// records.
fn first_record(bytes: &[u8]) -> Option<&[u8]> {
    let head = bytes.get(..HEAD_BYTES).filter(|head| head[KIND_FIELD] != 0)?;
    let length = u32::from_le_bytes(head[LENGTH_FIELD].try_into().ok()?);
    bytes.get(..(HEAD_BYTES + length as usize).next_multiple_of(8))
}

impl StoredRecord {
    /// Returns the offset at which the record has these bytes.
    fn find(&self, bytes: &[u8]) -> Option<usize> {
        self.bytes.windows(bytes.len()).position(|it| it == bytes)
    }

    fn is(&self, target: Target) -> bool {
        let kind = self.bytes[KIND_FIELD];
        let mentions = |name: &str| self.find(name.as_bytes()).is_some();
        match target {
            Target::Header => kind == HEADER,
            Target::Vote => kind == VOTE,
            Target::Snapshot => SNAPSHOTS.contains(&kind),
            Target::RecentEntry => kind == ENTRIES && mentions(RECENT),
            Target::Block => kind == CHUNK && mentions(OLD),
            Target::List => kind == LIST,
            Target::SmallFile => kind == CHUNK && self.find(&SMALL_CONTENT).is_some(),
        }
    }
}

/// Salvages one server's data into a new cluster, and checks that the losses are limited and
/// reported.
async fn salvage(cluster: &Cluster, case: RecordCase, model: &Model, rng: &mut Rng) -> Check {
    let survivor = cluster.any_machine(rng);
    switch_off(cluster).await;

    // `jangada log verify` must predict exactly what the salvage reports.
    let predicted = succeeds(survivor.drive.find_corruption(survivor.data))?;
    let result = survivor.drive.salvage(survivor.data, Path::new(SALVAGED), rng.uuid());
    let (salvage, report) = succeeds(result)?;
    ensure!(
        predicted == report,
        PROPERTY,
        "`log verify` finds {predicted:?}, `salvage` {report:?}"
    );

    let new_cluster = start_salvaged(cluster, &survivor, SALVAGED, &salvage, &report, rng).await?;
    let lost = unreadable_files(&new_cluster.client(rng), model).await?;
    switch_off(&new_cluster).await;

    let has_recent_files = !lost.contains(&"kept/before") && !lost.contains(&"kept/after");
    let is_contained = has_recent_files && lost.len() <= case.most_lost();
    ensure!(is_contained, PROPERTY, "the salvage has lost {lost:?}");
    ensure!(
        accounts_for(&report, &lost),
        "corruption_is_reported",
        "the salvage has lost {lost:?}, but reports {report:?}"
    );
    Ok(())
}

/// Returns whether a salvage's report covers all `lost` files. Each file must either be named in
/// the report, or be included in its counts of missing files and lost entries.
fn accounts_for(report: &Report, lost: &[&str]) -> bool {
    // `files` lists the corrupted files. `uncertain_refusals` describes the log entries that were
    // refused when the salvage replayed them. Such a description can end with a file's name.
    let is_named = |name: &str| {
        report.files.iter().any(|it| it.as_str() == name)
            || report.uncertain_refusals.iter().any(|it| it.ends_with(name))
    };
    let unnamed = lost.iter().filter(|name| !is_named(name)).count() as u64;
    unnamed <= report.missing_files + report.lost_entries
}

/// Returns the files that are missing or corrupted. Wrong content is a violation.
async fn unreadable_files<'a>(client: &Client, model: &'a Model) -> Check<Vec<&'a str>> {
    let mut unreadable = Vec::new();
    for name in model.files.keys() {
        if !model.is_intact(client, name).await? {
            unreadable.push(name.as_str());
        }
    }
    Ok(unreadable)
}
