//! Checks the archive in the whole-server simulation.
//!
//! The archive holds *restore points*, which are snapshots of a cluster. Their data is in objects
//! called *packs*. The restore points of one cluster form a *series*, and a *catalogue* lists those
//! that are retained. The main checks are:
//!
//! - Each retained restore point must restore the state that the cluster had at its log index.
//! - A restore point that `jangada archive now` has reported to a client must exist for as long as
//!   the retention policy says.
//! - After a restore point is dropped, its packs must stay for a grace period.
//!
//! An [`Audit`] runs these checks periodically against the simulated object store. It takes the
//! expected states from a cluster's `History`.
//!
//! A run can have several clusters, one after another, and the life of each is an *era*.
//! `cluster.lasting::<T>()` returns the one `T` of the whole run, such as the audit.
//! `cluster.shared::<T>()` returns the `T` of that cluster's era.

pub(crate) mod drill;
pub(crate) mod faults;
mod store;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use jangada_archive::internal::{Archive, Bucket, Files, Point, Points};
use jangada_client::{ArchivePoint, Error};
use jangada_files::Attributes;
use tokio::task::spawn_local;
use tokio::time::sleep;

use self::store::{MOST_DELAY, ObjectStore};
use crate::cluster::Cluster;
use crate::cluster::waiting::eventually;
use crate::history::{History, State, Transition};
use crate::random::Rng;
use crate::setup::KEY;
use crate::violation::{Check, Violation, ensure};

/// How long the simulated servers are configured to retain every restore point.
const KEPT: Duration = Duration::from_secs(2);
/// How long the servers are configured to keep the packs of a restore point that is no longer
/// retained.
const GRACE: Duration = Duration::from_secs(1);
const AUDIT_INTERVAL: Duration = Duration::from_millis(250);

// The names of the properties that are checked.
const RESTORES: &str = "kept_point_restores";
const STAYS: &str = "reported_point_stays";

/// The object store, and what the checks know about it. All eras of a run share one audit.
#[derive(Default)]
struct Audit {
    store: ObjectStore,
    /// For each cluster that writes to the archive: its history, followed by the histories of the
    /// copies that a recovery drill has made of the cluster.
    histories: RefCell<Vec<Vec<History>>>,
    /// How many puts and deletes the object store had applied at the last check.
    changes: Cell<u64>,
    /// The restore points that the audit has already restored and checked, by ID and timestamp.
    restored: RefCell<BTreeMap<(String, i64), Sighting>>,
    /// Whether an object has been corrupted. A run corrupts at most one object, because the archive
    /// keeps only two copies of its metadata.
    has_corrupted: Cell<bool>,
    /// The points that `archive now` has reported, each with the time at which the call began. The
    /// call reports the latest point, so no later point existed at that time. The reported point
    /// must therefore stay for at least `KEPT` from then on.
    reported: RefCell<Vec<(ArchivePoint, Duration)>>,
}

/// The packs of a restore point, and when the audit last saw the point in a catalogue.
type Sighting = (Vec<String>, Duration);

/// The index of a cluster in `Audit::histories`.
#[derive(Default)]
struct Number(std::cell::OnceCell<usize>);

/// Returns the bucket for a process of this cluster. The first call begins the audit.
pub(crate) fn bucket(cluster: &Cluster, rng: &mut Rng) -> Arc<dyn Bucket> {
    let audit = cluster.lasting::<Audit>();
    // When a cluster first connects, register its history with the audit, and give it a number.
    let number = *cluster.shared::<Number>().0.get_or_init(|| {
        let histories = &mut *audit.histories.borrow_mut();
        if histories.is_empty() {
            spawn_local(keep_auditing(cluster.clone()));
        }
        histories.push(vec![cluster.history.clone()]);
        histories.len() - 1
    });
    audit.store.connect(number, rng.fork())
}

async fn keep_auditing(cluster: Cluster) {
    loop {
        sleep(AUDIT_INTERVAL).await;
        cluster.report(cluster.lasting::<Audit>().check(&cluster).await);
    }
}

/// Runs `jangada archive now` from time to time. In half of the cases, also edits a large file
/// before each restore point.
pub(crate) async fn take_points(cluster: &Cluster, rng: &mut Rng) -> Check {
    if !cluster.setup.has_archive {
        return Ok(());
    }
    let mut document = None;
    for round in 0..20 {
        sleep(rng.millis(0..800)).await;
        if round == 0 && rng.chance(0.5) {
            document = Some(rng.bytes(400 << 10));
        }
        if let Some(document) = &mut document {
            *document = edited(document, rng);
            save(cluster, document.clone(), rng).await?;
        }
        let taken = take_point(cluster, rng).await;
        cluster.note(format_args!("archive now: {taken:?}"));
    }
    Ok(())
}

/// Returns a copy of the document in which some bytes are overwritten, inserted or removed.
fn edited(document: &[u8], rng: &mut Rng) -> Bytes {
    let at = rng.below(document.len() as u64) as usize;
    let length = *rng.pick(&[1, 5000, 100_000]);
    let (added, removed) = *rng.pick(&[(length, length), (length, 0), (1, length)]);
    let rest = document.get(at + removed..).unwrap_or_default();
    [&document[..at], &rng.bytes(added), rest].concat().into()
}

/// Writes the file `document`, and records the call in the history.
async fn save(cluster: &Cluster, content: Bytes, rng: &mut Rng) -> Check {
    let name = "document";
    let client = cluster.client(rng);
    let call = cluster.history.begin(format!("PUT {name}"));
    let put = client.put_bytes(name, content.clone(), Attributes::default()).await;

    // Tell the history which change to expect in the log. A successful write must be in the log
    // exactly once (`changed`). A failed write may still take effect, at most once (`may_change`).
    let is_this_write = move |change: &Transition| change.writes(name, &content).is_some();
    if put.is_ok() {
        cluster.count("documents edited");
        return call.changed(&put, is_this_write);
    }
    call.may_change(is_this_write);
    Ok(())
}

/// Runs `archive now`, and checks that the restore point has a state that existed during the call.
async fn take_point(cluster: &Cluster, rng: &mut Rng) -> Result<Option<ArchivePoint>, Error> {
    let history = &cluster.history;
    let start_index = history.committed();
    let start_time = cluster.now();
    let point = cluster.client(rng).archive_now(|_, _| {}).await?;

    // Compare states by the versions of their files. The state lists locks among its files. Leave
    // them out, because they are not restored. If the call reports no point, compare the empty
    // state at index 0.
    let versions = |state: &State| {
        Vec::from_iter(state.files.values().filter(|it| it.lock.is_none()).map(|it| it.version()))
    };
    let archived = versions(&history.state_at(point.as_ref().map_or(0, |it| it.index)));
    if !history.states_since(start_index).iter().any(|it| versions(it) == archived) {
        let text = format!("{point:?} is reported, but lacks changes up to index {start_index}");
        cluster.report(Err(Violation::new("reported_point_is_current", text)));
    }

    if let Some(point) = &point {
        cluster.lasting::<Audit>().reported.borrow_mut().push((point.clone(), start_time));
    }
    Ok(point)
}

/// Checks that the archive catches up with the cluster once the faults are over. Returns the latest
/// restore point, or `None` if there is no archive or the store has never had a file.
pub(crate) async fn catch_up(cluster: &Cluster, rng: &mut Rng) -> Check<Option<ArchivePoint>> {
    if !cluster.setup.has_archive {
        return Ok(None);
    }
    let attempt = async || take_point(cluster, rng).await.map_err(|it| it.to_string());
    let point = eventually("archive_catches_up", attempt).await?;
    cluster.lasting::<Audit>().check(cluster).await.map(|()| point)
}

/// Checks that the archive of an idle cluster ends up with only the packs of its last restore
/// point, and that these packs hold no deleted data.
pub(crate) async fn check_garbage(cluster: &Cluster, rng: &mut Rng) -> Check {
    if catch_up(cluster, rng).await?.is_none() {
        return Ok(());
    }
    cluster.lasting::<Audit>().store.end_corruption();
    eventually("nothing_leaks", async || {
        // Wait until delayed changes have reached the object store, and listings show them.
        sleep(MOST_DELAY).await;
        // Ask for the last point again in each attempt, because after a recovery drill a new leader
        // may begin another series.
        let last = take_point(cluster, rng).await.map_err(|it| it.to_string())?;
        let Some(last) = last else { return Ok(()) };
        let copy = cluster.lasting::<Audit>().store.copy();
        let points = points_in(copy.clone()).await.map_err(|it| it.text)?;
        let last_point = points
            .iter()
            .rfind(|it| last.id.starts_with(it.series()))
            .ok_or("its series is gone")?;

        // Look for a pack that the last point does not need. The object `metadata/NAME` is a copy
        // of the metadata in `packs/NAME`, so it is needed exactly if that pack is needed.
        let needed = last_point.packs();
        let folder = format!("packs/{}", last_point.series());
        let unneeded = copy
            .objects()
            .keys()
            .map(|it| it.replacen("metadata/", "packs/", 1))
            .find(|it| it.starts_with(&folder) && !needed.contains(it));

        // A pack that is needed must not also hold deleted data.
        let with_garbage =
            last_point.packs_with_garbage().await.map_err(|it| it.to_string())?.pop();
        match unneeded.or(with_garbage) {
            Some(name) => Err(format!("the archive still has {name}")),
            None => Ok(()),
        }
    })
    .await
}

/// Lists the restore points in a bucket.
pub(crate) async fn points_in(bucket: Arc<dyn Bucket>) -> Check<Points> {
    let archive = Archive::new(bucket, KEY.parse().expect("invariant: it is long enough"));
    archive.points().await.map_err(|it| Violation::new(RESTORES, it.to_string()))
}

impl Audit {
    /// Checks the current contents of the object store, if they have changed since the last check.
    async fn check(&self, cluster: &Cluster) -> Check {
        let (changes, overwritten) = self.store.changes();
        ensure!(
            overwritten.is_none(),
            "nothing_is_overwritten",
            "{overwritten:?} has got another content"
        );
        let previous_changes = self.changes.replace(changes);
        if previous_changes == changes {
            return Ok(());
        }

        // Work on a copy, because the servers keep writing during the check.
        let copy = self.store.copy();
        let points = points_in(copy.clone()).await?;
        ensure!(points.faults.is_empty(), RESTORES, "{:?}", points.faults);

        // Each restore point must have all its packs, and match the history of one of the clusters
        // that may have written it.
        let first_missing =
            |packs: &[String]| packs.iter().find(|it| !copy.objects().contains_key(*it)).cloned();
        for point @ Point { summary, .. } in points.iter() {
            let lost = first_missing(&point.packs());
            ensure!(lost.is_none(), RESTORES, "{summary:?} lacks {lost:?}");
            let key = (summary.id.clone(), summary.time_ms);
            let sighting = (point.packs(), cluster.now());

            // Restore a point when it is new, and again whenever compaction has given it other
            // packs.
            let previous = self.restored.borrow_mut().insert(key, sighting);
            let has_new_packs = previous.is_none_or(|(packs, _)| packs != point.packs());
            if has_new_packs {
                cluster.count("points restored");
                // The series belongs to the cluster that first wrote to it. After a recovery drill,
                // a copy of that cluster may have written the point, so try each history. One of
                // them must have no difference (`None`).
                let writers = self.histories.borrow()[self.store.owner_of(point.series())].clone();
                let mut differences = Vec::new();
                for history in &writers {
                    let found = difference(point, history).await;
                    differences.push(found.unwrap_or_else(|it| Some(it.to_string())));
                }
                ensure!(differences.contains(&None), RESTORES, "{summary:?}: {differences:?}");
                self.check_despite_corruption(point).await?;
            }
        }

        // A restore may still be reading a point that is no longer listed, so its packs must stay
        // for the grace period.
        for ((id, _), (packs, seen_at)) in &*self.restored.borrow() {
            let lost = first_missing(packs);
            let age = cluster.now() - *seen_at;
            ensure!(
                lost.is_none() || age >= GRACE,
                STAYS,
                "a restore of {id} lacks {lost:?} after {age:?}"
            );
        }

        self.check_reported_points(cluster, &points)
    }

    /// Checks that a reported point has disappeared only if a later one has replaced it, and the
    /// retention period has passed.
    fn check_reported_points(&self, cluster: &Cluster, points: &Points) -> Check {
        for (reported, current_at) in &*self.reported.borrow() {
            if points.named(&reported.id).is_some_and(|it| it.summary == *reported) {
                continue;
            }
            // A point's ID is its series, a dot, and its number.
            let number = |id: &str| id.split_once('.').and_then(|it| it.1.parse::<u64>().ok());
            let is_replaced = points.iter().any(|listed| {
                reported.id.starts_with(listed.series())
                    && number(&listed.summary.id) > number(&reported.id)
            });
            let age = cluster.now() - *current_at;
            ensure!(is_replaced && age >= KEPT, STAYS, "{reported:?} is gone after {age:?}");
        }
        Ok(())
    }

    /// Checks that a corrupted object destroys only file contents: the restore point must still
    /// have all its settings, and name all its files. `intact` is the point as it reads without the
    /// corruption.
    async fn check_despite_corruption(&self, intact: &Point) -> Check {
        let Some(bucket) = self.store.corrupted_copy() else { return Ok(()) };
        // The point may be missing, if the corrupted object is a catalogue whose second copy has
        // not been written yet.
        let points = points_in(bucket).await?;
        let Some(point) = points.iter().find(|it| it.summary == intact.summary) else {
            return Ok(());
        };

        // A file in `lost` cannot be restored, but its name is still known, so it counts as named.
        // `loss` is a message about anything else that is lost, such as names or settings.
        let names_and_settings = async |point: &Point| {
            let Files { files, lost, loss, settings, .. } = point.files("", &|_| {}).await?;
            let names =
                files.iter().map(|it| it.details.info.name.to_string()).chain(lost.into_keys());
            let settings = settings.map(|it| (it.buckets, it.credentials.keys, it.locks));
            Ok::<_, Error>((BTreeSet::from_iter(names), settings, loss))
        };
        let expected = names_and_settings(intact).await;
        let found = names_and_settings(point).await;
        let is_same = matches!((&expected, &found), (Ok(one), Ok(other)) if one == other);
        ensure!(
            is_same,
            "corruption_is_contained",
            "{:?} is {found:?}, not {expected:?}",
            point.summary
        );
        Ok(())
    }
}

/// Restores a point, and compares it with the history's state at its index. Returns a description
/// of the first difference, or `None` if they match.
async fn difference(point: &Point, history: &History) -> Result<Option<String>, Error> {
    let state = history.state_at(point.summary.index);
    // The empty name selects all files, and the closure ignores the progress.
    let found = point.files("", &|_| {}).await?;

    // Compare each restored file, except files that a salvage has left corrupted, whose content the
    // history does not know. `expected` holds the names that have not been found yet.
    let mut expected: BTreeSet<_> =
        state.files_in("").filter(|(_, file)| file.lock.is_none()).map(|(name, _)| name).collect();
    for file in &found.files {
        let name = file.details.info.name.as_str();
        if state.file(name).is_some_and(|it| history.is_corrupted(name, it)) {
            expected.remove(name);
            continue;
        }

        let content = found.chunks.stream(&file.extents).try_concat().await?.concat();
        let is_same = state.file(name).is_some_and(|original| {
            original.attributes == file.details.attributes
                && original.parts == file.layout
                && original.content[..] == content[..]
        });
        let was_expected = expected.remove(name);
        if !is_same || !was_expected {
            return Ok(Some(format!("it has another `{name}`")));
        }
    }

    // A restore of a single file or folder takes another code path: it uses hints in the packs to
    // skip the chunks that cannot contain that name. Try such a restore for an arbitrary file, and
    // for that file's top-level folder. The result must agree with the full restore. If the point
    // has no files, ask for a name that does not exist.
    let sample_file = found.files.get(point.summary.index as usize % found.files.len().max(1));
    let sample = sample_file.map_or("absent", |it| it.details.info.name.as_str());
    let first_component = sample.split_inclusive('/').take(1);
    for name in first_component.chain([sample]) {
        let is_selected = |it: &str| it == name || (name.ends_with('/') && it.starts_with(name));
        let partial = point.files(name, &|_| {}).await?;
        let from_full = found.only(&is_selected);
        let describe = |restored: Files| {
            Vec::from_iter(restored.files.into_iter().map(|it| (it.details, it.extents)))
        };
        if partial.loss.is_some() || describe(partial) != describe(from_full) {
            return Ok(Some(format!("it has another `{name}` if only that is read")));
        }
    }

    // No file may be missing, and the bucket settings and access keys must match. `found.lost` has
    // the names of the files that the restore could not read. `found.loss` is its message about any
    // other loss. If there is such a message, return it as the difference.
    let is_whole = expected.is_empty()
        && found.lost.is_empty()
        && point.summary.files == found.files.len() as u64
        && found.settings.is_some_and(|settings| {
            settings.buckets == state.buckets && settings.credentials.keys == state.access_keys
        });
    if found.loss.is_none() && !is_whole {
        return Ok(Some(format!("it lacks settings, or the files {expected:?}")));
    }
    Ok(found.loss)
}
