//! Handles files that are corrupted in the cluster, which means that no server can read their
//! content.
//!
//! - A backup skips such files, and names them in the text of `Backup::incomplete`. That text may
//!   also say that the backup was read from a server that lagged behind. If it has both reasons,
//!   the lag comes first, followed by `; `.
//! - A restore repairs such files. The cluster's listing still shows the right hash for a corrupted
//!   file, so the restore asks the cluster to verify each file that seems to be there already.

use std::sync::{Arc, Mutex};

use easy_ext::ext;

use super::plan::Step;
use super::{Backup, BackupEntry, FailedFile, Loss, RestoreReport};
use crate::FileDetails;
use crate::call::Client;
use crate::concurrent::{for_each_index, locked};
use crate::corruption::ClientCorruptionExt;
use crate::error::Error;
use crate::files::Precondition;

/// Precedes the names of the corrupted files, at the end of [`Backup::incomplete`]. Manifests store
/// this text, so it must not change.
const LACKS_FILES: &str = "it lacks the files that were corrupted on the server: ";
/// The most corrupted files that a manifest names. The log output has all names.
const MAX_NAMED: usize = 1000;

/// Returns the text that names the corrupted files which a backup lacks, or `None` if `names` is
/// empty.
pub(super) fn describe_corrupted(names: &[Arc<str>]) -> Option<String> {
    if names.is_empty() {
        return None;
    }

    let quoted = names.iter().take(MAX_NAMED).map(|name| format!("`{}`", name.escape_debug()));
    let mut list = Vec::from_iter(quoted).join(", ");
    if names.len() > MAX_NAMED {
        list += &format!(", and {} more", names.len() - MAX_NAMED);
    }
    Some(format!("{LACKS_FILES}{list}"))
}

/// Methods of [`Backup`] that only jangada's own crates use. They are not part of the public API.
#[ext(BackupCorruptionExt)]
pub impl Backup {
    /// Returns the part of [`Backup::incomplete`] that names the corrupted files, if there were
    /// any.
    fn corruption(&self) -> Option<&str> {
        let reasons = self.incomplete.as_deref()?;
        let start = reasons.find(LACKS_FILES)?;
        Some(&reasons[start..])
    }

    /// Returns the part of [`Backup::incomplete`] that says why the backup's server may have lagged
    /// behind the cluster. Only a backup with stale reads can have that part.
    fn staleness(&self) -> Option<&str> {
        let reasons = self.incomplete.as_deref()?;
        match reasons.split_once(LACKS_FILES) {
            Some((before, _)) => before.strip_suffix("; "),
            None => Some(reasons),
        }
    }
}

/// A file in the cluster that, by its metadata, already has the content of a backup's entry.
pub(super) struct PresentFile<'a> {
    pub(super) entry: &'a BackupEntry,
    /// The file as the cluster has listed it.
    pub(super) listed: FileDetails,
    /// The names of the attributes, such as `mode`, in which the file differs from the backup.
    pub(super) lacks: Vec<&'static str>,
}

impl Client {
    /// Asks the cluster to verify the `present` files, and returns the steps that repair them:
    ///
    /// - An intact file needs no step, and is counted in the report as present.
    /// - A corrupted file gets a step that overwrites it with the saved file.
    /// - A corrupted file whose attributes a user has changed since the backup is reported as
    ///   failed, because overwriting it would lose that change.
    pub(super) async fn plan_repairs<'a>(
        &self,
        present: Vec<PresentFile<'a>>,
        report: &mut RestoreReport,
    ) -> Result<Vec<(&'a BackupEntry, Step)>, Error> {
        let corrupted = Mutex::new(vec![false; present.len()]);
        let verify = async |position: usize| {
            let is_corrupted = self.is_corrupted(&present[position].listed).await?;
            locked(&corrupted)[position] = is_corrupted;
            Ok::<_, Error>(())
        };
        for_each_index(present.len(), &verify).await?;
        let corrupted = std::mem::take(&mut *locked(&corrupted));

        let mut steps = Vec::new();
        for (PresentFile { entry, listed, lacks }, is_corrupted) in
            present.into_iter().zip(corrupted)
        {
            let file = listed.file;
            if !is_corrupted {
                report.present += 1;
                if !lacks.is_empty() {
                    report.losses.push(Loss { name: file.name, lacks, was_present: true });
                }
            } else if lacks.iter().all(|attribute| !is_chosen(attribute)) {
                // The file is corrupted, and differs in no attribute that a user chooses.
                steps.push((entry, Step::Store(Precondition::Version(file.uuid, file.revision))));
            } else {
                let reason = "the file is corrupted, but its attributes have changed since the \
                              backup; use --replace to overwrite it";
                let error = Error::Conflict(reason.to_owned());
                report.failed.push(FailedFile { name: file.name, error });
            }
        }
        Ok(steps)
    }
}

/// Returns whether a user chooses the value of this attribute, as with `mode` or `tags`. The
/// remaining attributes follow from how and when the file was stored.
pub(super) fn is_chosen(attribute: &str) -> bool {
    !["modified", "layout", "s3_etag", "s3_checksum"].contains(&attribute)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_two_reasons_of_an_incomplete_backup_are_told_apart() {
        let corrupted = "it lacks the files that were corrupted on the server: `a`";
        assert_eq!(describe_corrupted(&["a".into()]).unwrap(), corrupted);

        for staleness in [None, Some("no leader; it lags")] {
            for corruption in [None, Some(corrupted)] {
                let reasons = Vec::from_iter(staleness.into_iter().chain(corruption));
                let incomplete = (!reasons.is_empty()).then(|| reasons.join("; "));
                let backup = Backup { format: String::new(), index: 0, files: vec![], incomplete };
                assert_eq!((backup.staleness(), backup.corruption()), (staleness, corruption));
            }
        }
    }
}
