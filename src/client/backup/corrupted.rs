//! Finds the files that a restore must store again although the cluster lists them with the saved
//! content, because no server can read that content.

use std::sync::Mutex;

use super::plan::Step;
use super::{BackupEntry, FailedFile, Loss, RestoreReport};
use crate::FileDetails;
use crate::call::Client;
use crate::concurrent::{for_each_index, locked};
use crate::corruption::ClientCorruptionExt;
use crate::error::Error;
use crate::files::Precondition;

/// A file that was written with the content of a backup's entry.
pub(super) struct PresentFile<'a> {
    pub(super) entry: &'a BackupEntry,
    pub(super) listed: FileDetails,
    /// The saved attributes that the file does not have.
    pub(super) lacks: Vec<&'static str>,
}

impl Client {
    /// Has the cluster verify these files. Returns a step for each corrupted one that can be
    /// replaced without a loss, and adds all others to the report.
    pub(super) async fn plan_repairs<'a>(
        &self,
        present: Vec<PresentFile<'a>>,
        report: &mut RestoreReport,
    ) -> Result<Vec<(&'a BackupEntry, Step)>, Error> {
        let corrupted = Mutex::new(vec![false; present.len()]);
        let verify = async |number: usize| {
            let is_corrupted = self.is_corrupted(&present[number].listed).await?;
            locked(&corrupted)[number] = is_corrupted;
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
            } else if lacks.iter().all(|lack| !is_chosen(lack)) {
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

/// Whether somebody sets this attribute. The others follow from how and when a file was stored.
pub(super) fn is_chosen(attribute: &str) -> bool {
    !["modified", "layout", "s3_etag", "s3_checksum"].contains(&attribute)
}
