//! Asks the cluster what it will do with the files of an upload, before the first of them is sent.
//! A dry run and a real run act on the same answer, so they agree.
//!
//! This *forecast* has three phases:
//!
//! 1. Ask which of the planned writes and deletions the cluster will refuse.
//! 2. Fail if one of these refusals would stop the whole transfer.
//! 3. Check that the remaining files fit within the cluster's limits and quotas.
//!
//! A *step* is the path of a source entry that may have to be copied or updated, together with how
//! the destination differs. An *implied* entry is a folder that exists only as a prefix of stored
//! names, so it takes no space and needs no deletion.

use std::collections::{BTreeMap, BTreeSet};

use jangada_client::internal::api::{Growth, PlannedFile, PlannedRefusal};
use jangada_client::internal::prelude::*;
use jangada_client::internal::{RuleEffects, in_batches};
use jangada_client::{Error, Refusal};
use jangada_files::Timestamp;

use super::{Run, Step};
use crate::error::affects_all_files;
use crate::plan::{self, Difference, Obstacle};
use crate::side::Entry;
use crate::stored::StoredFolder;

/// The refusals that the cluster is going to give, by path.
pub(super) type Refusals = BTreeMap<String, PlannedRefusal>;

/// What an upload is going to change, as far as the listings tell.
pub(super) struct Changes<'a> {
    pub(super) steps: &'a [Step<'a>],
    /// The paths that are deleted before the steps, because they block a copy.
    pub(super) in_the_way: &'a [&'a str],
    /// The other paths that only the destination has. They are deleted after the steps.
    pub(super) surplus: &'a [&'a str],
}

impl Run<'_> {
    /// Returns the files that the cluster will refuse. The client's time `now` is used only if the
    /// server is too old to make the forecast itself.
    ///
    /// # Errors
    /// If the transfer would stop before its end. The error comes with the path of the file that
    /// would stop it, or with an empty path if no single file is the cause.
    pub(super) async fn forecast(
        &self,
        folder: &StoredFolder<'_>,
        changes: &Changes<'_>,
        now: Timestamp,
    ) -> Result<Refusals, (String, Error)> {
        let without_path = |error| (String::new(), error);

        // A step whose path is blocked in the destination never sends a write.
        let mut steps = changes.steps.to_vec();
        steps.retain(|(path, _)| self.is_unblocked(path));
        let deleted = [changes.in_the_way, changes.surplus].concat();
        if steps.is_empty() && deleted.is_empty() {
            return Ok(Refusals::new());
        }

        let refusals =
            self.ask_for_refusals(folder, &steps, &deleted, now).await.map_err(without_path)?;

        // Fail early if a write or a deletion would get an error that stops the whole transfer. A
        // step that only compares hashes is left out, because it may need no write.
        let written = steps.iter().filter(|step| self.is_sure_to_write(step)).map(|step| step.0);
        for path in written.chain(deleted) {
            let Some(refusal) = refusals.get(path) else { continue };
            let error = Error::from(refusal.clone());
            if affects_all_files(&error) {
                return Err((path.to_owned(), error));
            }
        }

        steps.retain(|(path, _)| !refusals.contains_key(*path));
        self.require_space(folder, &steps, changes.in_the_way, now).await.map_err(without_path)?;
        Ok(refusals)
    }

    /// Returns whether nothing in the destination blocks `path`, apart from entries that `--delete`
    /// will remove.
    fn is_unblocked(&self, path: &str) -> bool {
        match plan::obstacle(path, self.source, &self.dest) {
            None => true,
            Some(Obstacle::OtherKind(_)) => self.settings.delete,
            Some(Obstacle::LeftOut(..)) => false,
        }
    }

    /// Returns whether a step needs a write, whatever a comparison of the hashes shows. That is so
    /// if the content is known to differ, or if the destination lacks the source's time or mode.
    fn is_sure_to_write(&self, (path, difference): &Step<'_>) -> bool {
        let wanted = self.source.entries[*path].time_and_mode;
        let has_time_and_mode = |existing: &Entry| wanted.holds_for(existing.time_and_mode);
        *difference == Difference::Content
            || !self.dest.entries.get(*path).is_some_and(has_time_and_mode)
    }

    /// Asks the cluster which of the `steps` and the `deleted` paths it will refuse. Also reports
    /// what the bucket's rules, such as an expiry, will do to the files that the cluster accepts.
    async fn ask_for_refusals(
        &self,
        folder: &StoredFolder<'_>,
        steps: &[Step<'_>],
        deleted: &[&str],
        now: Timestamp,
    ) -> Result<Refusals, Error> {
        let writes = steps.iter().map(|(path, _)| {
            let entry = &self.source.entries[*path];
            PlannedFile {
                name: folder.name(path),
                size: entry.size,
                modified_ns: entry.time_and_mode.modified.map(Timestamp::nanos),
                ..PlannedFile::default()
            }
        });
        let deletions = deleted
            .iter()
            .filter(|path| !self.dest.entries[**path].is_implied())
            .map(|path| PlannedFile { name: folder.name(path), ..PlannedFile::default() });

        let mut refusals = Refusals::new();
        let mut effects = RuleEffects::default();
        for mut request in in_batches(writes.chain(deletions)) {
            // Have the cluster also check the size of each file, and whether it can store the time.
            request.is_upload = true;
            let plan = folder.client.plan(&request, now).await?;
            for (file, prediction) in request.files.iter().zip(&plan.files) {
                let path = &file.name[folder.prefix.len()..];
                if let Some(refusal) = &prediction.refusal {
                    refusals.insert(path.to_owned(), refusal.clone());
                } else if self.source.entries.contains_key(path) {
                    effects.add_from(&plan, &file.name, prediction);
                }
            }
        }
        self.report.foresee(&effects);
        Ok(refusals)
    }

    /// Fails if the files exceed a limit or a quota, and warns if they may not fit on the disks.
    async fn require_space(
        &self,
        folder: &StoredFolder<'_>,
        steps: &[Step<'_>],
        in_the_way: &[&str],
        now: Timestamp,
    ) -> Result<(), Error> {
        let paths = steps.iter().map(|step| step.0);
        let added = Vec::from_iter(paths.clone().map(|path| &self.source.entries[path]));
        let removed: Vec<_> = paths
            .chain(in_the_way.iter().copied())
            .filter_map(|path| self.dest.entries.get(path))
            .filter(|entry| !entry.is_implied())
            .collect();

        // Only the net growth counts: entries that are replaced or in the way free their space.
        let total_size =
            |entries: &[&Entry]| entries.iter().map(|it| it.size).fold(0, u64::saturating_add);
        let bytes = total_size(&added).saturating_sub(total_size(&removed));
        let files = added.len().saturating_sub(removed.len()) as u64;
        if bytes == 0 && files == 0 {
            return Ok(());
        }

        // `obstacles_to` returns a message for each limit or quota that a growth would exceed.
        // These messages are unrelated to `plan::Obstacle`. `is_planned` lets it deduct unfinished
        // uploads of the same files, whose space the cluster has counted already.
        let planned = BTreeSet::from_iter(steps.iter().map(|step| folder.name(step.0)));
        let is_planned = |name: &str| planned.contains(name);
        let obstacles_to = |growth| folder.client.obstacles_to(growth, &is_planned, now);

        let (bucket, _) = folder.prefix.split_once('/').unwrap_or_default();
        let growth =
            Growth { files, bytes: [(bucket.to_owned(), bytes)].into(), ..Growth::default() };
        let obstacles = obstacles_to(growth).await?;
        if !obstacles.is_empty() {
            let detail = format!("nothing was changed, because {}", obstacles.join(", and "));
            let code = "store_full".to_owned();
            return Err(Error::Refused(Refusal { status: 507, code, detail, retry_after: None }));
        }

        // A lack of disk space is only a warning. The cluster stores equal contents once, so the
        // upload may need much less than `bytes`.
        for obstacle in obstacles_to(Growth { disk_bytes: bytes, ..Growth::default() }).await? {
            self.report.warn(format!("unless the cluster has these contents already, {obstacle}"));
        }
        Ok(())
    }
}
