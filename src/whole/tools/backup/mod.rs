//! This activity of the simulation takes backups while the file store is in use, and checks them.
//!
//! Each backup must equal the file store at the backup's log index, with all attributes and
//! *layouts* (the sizes and checksums of a file's parts). The store must have had that state at
//! some moment while the backup ran, unless the backup uses stale reads. Bucket settings may come
//! from a different moment during the backup.
//!
//! The checks use the cluster's *history*, which holds the `State` of the file store after each
//! committed change. A `Run` is one run of the tool, which the simulation may pause or kill.

mod folder;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use jangada_client::internal::ReadFolder;
use jangada_client::internal::api::{FilePart, attributes};
use jangada_client::internal::prelude::*;
use jangada_client::{Backup, BackupEntry, Verification};
use jangada_engine::Consistency;
use jangada_files::BucketSettings;
use serde_json::{Value, json};
use tokio::time::sleep;

pub(crate) use self::folder::Folder;
use super::{Run, wait_for_files};
use crate::cluster::Cluster;
use crate::history::{File, State};
use crate::random::Rng;
use crate::violation::{Check, Violation, ensure};

/// The name of the checked property that a backup equals the store at a single log index.
const IS_ONE_MOMENT: &str = "backup_is_one_moment";

/// A finished backup, with the files and bucket settings that it was verified to contain.
pub(crate) struct Saved {
    pub(super) folder: Arc<Folder>,
    pub(super) files: BTreeMap<String, Rc<File>>,
    pub(super) buckets: BTreeMap<String, BucketSettings>,
}

/// Takes a backup. Some backups use stale reads, which return the state of a single server.
pub(crate) async fn backup(cluster: &Cluster, rng: &mut Rng) -> Check {
    wait_for_files(cluster, rng).await;
    let consistency = if rng.chance(0.2) { Consistency::Stale } else { Consistency::Linearizable };
    try_backup(cluster, rng, consistency).await.map(drop)
}

/// Takes a backup of a healthy cluster without faults, where the backup must succeed.
pub(crate) async fn take_backup(cluster: &Cluster, rng: &mut Rng) -> Check<Saved> {
    let saved = try_backup(cluster, rng, Consistency::Linearizable).await?;
    saved.ok_or_else(|| Violation::new("tool_ends", "a healthy cluster cannot be backed up"))
}

/// Runs `backup` until it succeeds, at most three times. All runs but the last are killed early,
/// and each run resumes from what the earlier runs have written. Returns `None` if faults have made
/// the last run fail.
pub(super) async fn try_backup(
    cluster: &Cluster,
    rng: &mut Rng,
    consistency: Consistency,
) -> Check<Option<Saved>> {
    let folder = Arc::new(Folder::default());
    let is_stale = consistency == Consistency::Stale;
    for runs_left in (0..=rng.below(3)).rev() {
        let is_interrupted = runs_left > 0;
        let run = Run::new(cluster, rng, format!("backup ({consistency:?})"), is_interrupted);
        // The lowest log index that the backup may have.
        let oldest = if is_stale { 0 } else { cluster.history.latest().index };
        if !folder.contents().is_empty() {
            cluster.count("backups continued");
        }

        let outcome = run.wait_for(run.client.backup_to(&*folder, consistency, |_, _| {})).await?;
        if rng.chance(0.5) {
            folder.cut_power(rng);
        }

        // `None` means that the tool was killed. If the run began after all faults were over
        // (`is_healed`), any error is a violation. Otherwise `excuse` accepts the errors that
        // faults or other clients can cause.
        match outcome {
            Some(Ok(backup)) => return check(&run, oldest, &backup, folder).await.map(Some),
            Some(Err(error)) if run.is_healed => return Err(run.unexplained(error)),
            Some(Err(error)) => run.excuse(&error)?,
            None => {}
        }

        // The run was killed or has failed, so `backup --verify` must reject the directory.
        let is_refused = Verification::read(&*folder).await.is_err();
        ensure!(is_refused, "backup_verifies", "an unfinished backup passes for a finished one");
        sleep(rng.millis(0..1000)).await;
    }
    Ok(None)
}

/// Checks a finished backup, whose index must not be below `oldest`.
async fn check(run: &Run<'_>, oldest: u64, backup: &Backup, folder: Arc<Folder>) -> Check<Saved> {
    let history = &run.cluster.history;
    let index = backup.index;
    run.note(format_args!("{} files as of index {index}", backup.files.len()));
    run.cluster.count("backups");
    let window = oldest..=history.committed();
    ensure!(window.contains(&index), IS_ONE_MOMENT, "its index {index} is not in {window:?}");

    let verified = Verification::read(&*folder).await;
    let is_sound = verified.as_ref().is_ok_and(|it| it.is_sound() && it.backup == *backup);
    ensure!(is_sound, "backup_verifies", "`backup --verify` finds {verified:?}");

    // The backup must hold the files as of its index, without the locks.
    let state = history.state_at(index);
    // For the statistics, count the backup if files have changed since its index.
    if !Rc::ptr_eq(&state.files, &history.latest().files) {
        run.cluster.count("backups under writes");
    }
    let mut files = (*state.files).clone();
    files.retain(|_, file| file.lock.is_none());

    // The bucket settings must match some state since `oldest`.
    let manifest = folder.manifest().ok().and_then(|it| it.parse::<Value>().ok());
    let manifest = manifest.expect("invariant: the backup was verified");
    let buckets = serde_json::from_value(manifest["buckets"].clone()).unwrap_or_default();
    let is_known = history.states_since(oldest).iter().any(|it| it.buckets == buckets);
    ensure!(is_known, IS_ONE_MOMENT, "no state since index {oldest} has the settings {buckets:?}");

    let saved = Saved { folder, files, buckets };
    saved.check_folder(backup, &manifest, &state)?;
    Ok(saved)
}

impl Saved {
    /// Checks that the backup has exactly the expected files, and lists the locks of `state` as
    /// left out.
    fn check_folder(&self, backup: &Backup, manifest: &Value, state: &State) -> Check {
        let compare = |what: &str, found: &Value, expected: Value| {
            let index = backup.index;
            ensure!(
                *found == expected,
                IS_ONE_MOMENT,
                "the backup has {found} as {what}, but index {index} had {expected}"
            );
            Ok(())
        };

        let names = Value::from_iter(backup.files.iter().map(|entry| &*entry.name));
        compare("its names", &names, self.files.keys().cloned().collect())?;
        let locks = state.files.keys().filter(|name| !self.files.contains_key(*name));
        compare("its locks", &manifest["left_out"]["locks"], locks.cloned().collect())?;

        // Compare the metadata of each file, and then the stored contents.
        let mut contents = BTreeMap::new();
        for (found, (name, file)) in backup.files.iter().zip(&self.files) {
            let hash = hash_of(file);
            let (uuid, revision) = file.version();
            contents.insert(hash.clone().into(), file.content.clone());
            let entry = BackupEntry { name: name.clone(), size: file.size(), hash, uuid, revision };

            // The manifest omits default attributes and empty layouts.
            let attributes = attributes::serialize(&file.attributes, serde_json::value::Serializer);
            let attributes = attributes.ok().filter(|_| file.attributes != Default::default());
            let layout = Some(layout_of(file)).filter(|parts| !parts.is_empty());
            let found = json!([found, manifest["attributes"][name], manifest["layouts"][name]]);
            compare("a file", &found, json!([entry, attributes, layout]))?;
        }
        ensure!(
            self.folder.contents() == contents,
            IS_ONE_MOMENT,
            "the backup has other contents than its files"
        );
        Ok(())
    }
}

/// Returns the hash of a file's content, under which a backup stores that content.
pub(super) fn hash_of(file: &File) -> String {
    blake3::hash(&file.content).to_string()
}

/// Returns a file's layout as a backup records it: the size and checksum of each part.
pub(super) fn layout_of(file: &File) -> Vec<FilePart> {
    file.parts
        .iter()
        .map(|part| FilePart { size: part.size, s3_checksum: part.checksum.clone() })
        .collect()
}
