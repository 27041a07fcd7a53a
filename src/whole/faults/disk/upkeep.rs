//! These checks run at the end of a whole-server simulation, on a healthy cluster without files or
//! clients. Its servers must reclaim space, refuse writes that do not fit, and repair corrupted
//! data even if no client reads it. These checks need megabytes of files, so each
//! check stores its own files, called *ballast*, and runs for only some seeds.
//!
//! A *machine* is a simulated host with one server. A failed check is a *violation* of a named
//! property, such as `space_returns`. `heal` waits until all servers are healthy.

use std::time::Duration;

use bytes::Bytes;
use jangada_client::{Client, Error, Precondition};
use jangada_files::Attributes;
use jangada_raft::Limits;
use jangada_storage::internal::Tolerance;
use tokio::time::sleep;

use super::note_corruption;
use crate::cluster::Cluster;
use crate::cluster::machine::{CAPACITY, Machine, Signal};
use crate::cluster::waiting::{catch_up, expendable, heal};
use crate::random::Rng;
use crate::setup::FREQUENT_SCRUB;
use crate::violation::{Check, Violation, ensure};

const MIB: u64 = 1 << 20;
/// The size of a production server's log segments.
const REAL_SEGMENT: u64 = 16 * MIB;
/// The free space that a production server withholds from large writes:
///
/// - One segment is the *reserve*, a file that is set aside so that a full disk can still process
///   deletions.
/// - Half a segment is left for pack files and other files.
/// - 1 MiB is left for small writes.
const REAL_MARGINS: u64 = REAL_SEGMENT + REAL_SEGMENT / 2 + MIB;
/// On a large disk, the space of deleted contents is reclaimed once they add up to this much.
const WORTH_FREEING: u64 = 16 * MIB;
/// How long it may take to free space, for which the manual allows "some ten seconds".
const FREEING_TIME: Duration = Duration::from_secs(30);
const SECOND: Duration = Duration::from_secs(1);

/// The files that one check has stored.
struct Ballast<'a> {
    cluster: &'a Cluster,
    client: Client,
    names: Vec<String>,
}

/// Runs at most one of the checks of disk space, chosen at random.
pub(crate) async fn check_space(cluster: &Cluster, rng: &mut Rng) -> Check {
    // A server that finds corruption drops out for a while, which these checks do not allow for.
    if cluster.machines().iter().any(|it| it.is_unreliable.get()) {
        return Ok(());
    }
    match rng.below(40) {
        0 => check_large_disks(cluster, rng).await,
        1..=5 => check_small_disks(cluster, rng).await,
        6..=9 => check_sudden_shortage(cluster, rng).await,
        _ => Ok(()),
    }
}

/// Fills all disks at once, as another program might, and checks that no write is wrongly reported
/// as failed.
///
/// A server may accept a write, and then have to wait for space. That write takes effect when there
/// is space again, so its client must not be told that it has failed for certain. This function
/// only records the calls. At the end of the run, `cluster.history` compares them with the
/// committed log, and reports any change that no successful or undecided call explains.
async fn check_sudden_shortage(cluster: &Cluster, rng: &mut Rng) -> Check {
    cluster.count("disks filled at once");
    let mut ballast = Ballast::new(cluster, rng);
    let size = rng.range(5_000..200_000) as usize;
    for machine in &cluster.machines() {
        machine.drive.set_free(0);
    }
    ballast.put_until_failure(20, size, rng).await?;

    for machine in &cluster.machines() {
        machine.drive.set_capacity(CAPACITY);
    }
    heal(cluster, rng).await?;
    ballast.delete("space_returns").await
}

/// Checks that an idle cluster reclaims the space of a deleted file, even if its disks are not
/// full.
async fn check_large_disks(cluster: &Cluster, rng: &mut Rng) -> Check {
    const PROPERTY: &str = "space_returns";
    cluster.count("large deletions");
    let mut ballast = Ballast::new(cluster, rng);
    // Store a single file. With several files, the servers might reclaim some of them early, and
    // the rest would then add up to less than `WORTH_FREEING`.
    succeeds(PROPERTY, ballast.put(rng.bytes((WORTH_FREEING + MIB) as usize)).await?)?;
    // Wait until every server has the whole file. A server with only a part of the file would have
    // less than `WORTH_FREEING` to reclaim.
    for machine in cluster.machines() {
        catch_up(cluster, &machine).await?;
    }

    ballast.delete(PROPERTY).await?;
    within(FREEING_TIME, PROPERTY, || {
        cluster.machines().iter().try_for_each(|machine| {
            // A server without files may still use space for:
            //
            // - The entries that the log keeps for lagging servers. The simulation's segments are
            //   small, and entries may fill only two thirds of each. So 8 MiB of entries may take
            //   12 MiB on the disk.
            // - Eight more files of a segment's size: two partly used segments, the reserve, three
            //   spare files that are ready to become segments, and two pack files.
            // - The sessions in the snapshot, for which half a MiB is allowed.
            let kept = Limits::default().kept_bytes / 2 * 3;
            let limit = kept + 8 * machine.drive.segment_bytes();
            let used = machine.drive.used(machine.data);
            if used <= limit + MIB / 2 {
                Ok(())
            } else {
                Err(format!("{machine} still uses {used} bytes"))
            }
        })
    })
    .await
}

/// Checks that disks that fill up refuse large writes, accept small ones, and have free space again
/// after a deletion.
async fn check_small_disks(cluster: &Cluster, rng: &mut Rng) -> Check {
    const PROPERTY: &str = "large_writes_stop_first";
    cluster.count("small disks filled");

    // Restart each server with segments of the real size, and a few MiB to spare.
    for machine in cluster.machines() {
        // The free space that a server withholds from large writes is proportional to its segment
        // size. With the simulation's usual small segments, it would be less than one chunk.
        let _downtime = machine.stop(Signal::Terminate).await;
        let drive = &machine.drive;
        // The current reserve already takes one small segment, which counts towards the margins.
        drive.set_free(REAL_MARGINS + rng.range(4 * MIB..5 * MIB) - drive.segment_bytes());
        drive.set_segment_bytes(REAL_SEGMENT);
    }
    heal(cluster, rng).await?;
    sleep(SECOND).await;

    // Write large files until one is refused. A small write must still succeed then.
    let mut ballast = Ballast::new(cluster, rng);
    let size = rng.range(MIB / 4..2 * MIB) as usize;
    let refusal = loop {
        if let Err(error) = ballast.put(rng.bytes(size)).await? {
            break error;
        }
    };
    let is_full = matches!(&refusal, Error::Refused(it) if it.code == "store_full");
    let names_disks = is_full && refusal.to_string().contains("the disk of S");
    ensure!(names_disks, PROPERTY, "a file of {size} bytes gets {refusal:?}");
    succeeds(PROPERTY, ballast.put(rng.bytes(100)).await?)?;

    if rng.chance(0.3) {
        // Another program takes the remaining space, so that only the reserves are left. Deletions
        // must still succeed.
        for machine in &cluster.machines() {
            machine.drive.set_free(0);
        }
        ballast.put_until_failure(100, 15_000, rng).await?;
        ballast.delete("full_disks_take_deletions").await?;
        for machine in &cluster.machines() {
            machine.drive.set_capacity(CAPACITY);
        }
    }

    // Once the files are deleted, a large write must soon succeed again.
    ballast.delete(PROPERTY).await?;
    let content = rng.bytes(size);
    let began = cluster.now();
    while let Err(error) = ballast.put(content.clone()).await? {
        ensure!(cluster.now() - began < FREEING_TIME, "space_returns", "no file is left: {error}");
        sleep(SECOND).await;
    }

    for machine in &cluster.machines() {
        machine.drive.set_capacity(CAPACITY);
    }
    ballast.delete(PROPERTY).await
}

/// Checks the *scrub*, a server's periodic verification of its stored data. Corrupted content must
/// be repaired within about the period of the setting `scrub`, even if no client reads it. Many
/// files that share some other content must not delay the repair.
pub(crate) async fn check_scrub(cluster: &Cluster, rng: &mut Rng) -> Check {
    const PROPERTY: &str = "scrub_repairs";
    if !cluster.setup.scrubs_often() || !rng.chance(0.2) {
        return Ok(());
    }
    // Faults may corrupt only one machine, the *expendable* one. Skip the check if that machine may
    // still be out of service because of earlier corruption.
    let machine = expendable(cluster, rng).await.filter(|it| !it.is_unreliable.get());
    let Some(machine) = machine else { return Ok(()) };

    // Store many files with one content and a single file with another, and take a snapshot.
    let mut ballast = Ballast::new(cluster, rng);
    let shared_content = rng.bytes(20_000);
    let unique_content = rng.bytes(20_000);
    let copies = rng.below(30) as usize;
    for content in std::iter::repeat_n(&shared_content, copies).chain([&unique_content]) {
        succeeds(PROPERTY, ballast.put(content.clone()).await?)?;
    }
    sleep(SECOND).await;
    ballast.client.snapshots().await;
    sleep(SECOND).await;

    // Corrupt the content of the single file, and wait for the scrub to repair it.
    if let Some(corruption) = machine.drive.corrupt_content(rng, machine.data, &unique_content) {
        note_corruption(cluster, &machine, &corruption);
        if has_all_chunks(cluster, &machine).is_err() {
            within(2 * FREQUENT_SCRUB, PROPERTY, || has_all_chunks(cluster, &machine)).await?;
            cluster.count("repaired by the scrub");
            // The server must also remove the corrupted copy, or it could not start again.
            within(2 * FREQUENT_SCRUB, PROPERTY, || machine.drive.verify(machine.data)).await?;
            // Restart the server. With the flag cleared, a failure to start is a violation.
            machine.is_corrupted.set(false);
            machine.stop(Signal::Terminate).await;
            heal(cluster, rng).await?;
        }
    }

    ballast.delete(PROPERTY).await
}

/// Fails if a chunk of the machine's snapshot has no intact copy on its disk.
fn has_all_chunks(cluster: &Cluster, machine: &Machine) -> Result<(), String> {
    let data = machine.drive.locate(machine.data);
    // Ask what a salvage of this disk would lose. With `Tolerance::Chunks`, lost chunks are listed,
    // and any other loss is an error.
    let found = data.find_losses(machine.identity(cluster), Tolerance::Chunks);
    let (_, lost) = found.map_err(|it| it.to_string())?;
    if lost.is_empty() { Ok(()) } else { Err(format!("{machine} lacks the chunks {lost:?}")) }
}

impl<'a> Ballast<'a> {
    fn new(cluster: &'a Cluster, rng: &mut Rng) -> Self {
        Self { cluster, client: cluster.client(rng), names: Vec::new() }
    }

    /// Stores one more file, and records the call in the history. The outer error is a violation.
    /// The inner error is the failure that the client got, which may be legitimate.
    async fn put(&mut self, content: Bytes) -> Check<Result<(), Error>> {
        let name = format!("ballast-{}", self.names.len());
        let call = self.cluster.history.begin(format!("PUT {name}"));
        let put =
            self.client.put_bytes(&name, content.clone(), Attributes::default()).await.map(drop);
        self.cluster.note(format_args!("PUT {name}, {} bytes: {put:?}", content.len()));

        // A successful write must match one change in the committed log. A write with an unknown
        // outcome may match one. Any other write must have had no effect.
        if put.is_ok() {
            call.changed(&put, |it| it.writes(&name, &content).is_some())?;
            self.names.push(name);
        } else if matches!(put, Err(Error::Unknown(_))) {
            call.may_change(move |it| it.writes(&name, &content).is_some());
        }
        Ok(put)
    }

    /// Stores files of `size` bytes until a write fails, or there are `max_files` files.
    async fn put_until_failure(&mut self, max_files: usize, size: usize, rng: &mut Rng) -> Check {
        while self.names.len() < max_files {
            let put = self.put(rng.bytes(size)).await?;
            if put.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Deletes all the files, which must succeed.
    async fn delete(&mut self, property: &'static str) -> Check {
        for name in self.names.drain(..) {
            let call = self.cluster.history.begin(format!("DELETE {name}"));
            let deleted = self.client.delete(&name, Precondition::Always).await;
            self.cluster.note(format_args!("DELETE {name}: {deleted:?}"));
            call.changed(succeeds(property, deleted)?, |it| it.deletes(&name).is_some())?;
        }
        Ok(())
    }
}

fn succeeds<T>(property: &'static str, result: Result<T, Error>) -> Check<T> {
    result.map_err(|error| Violation::new(property, format!("a change fails: {error}")))
}

/// Calls `check` every second until it succeeds. Failing for longer than `time` violates the
/// property.
async fn within(
    time: Duration,
    property: &'static str,
    check: impl Fn() -> Result<(), String>,
) -> Check {
    for _ in 0..time.as_secs() {
        if check().is_ok() {
            return Ok(());
        }
        sleep(SECOND).await;
    }
    check().map_err(|why| Violation::new(property, format!("after {time:?}: {why}")))
}
