//! Tracks *procedures*: commands with many steps, such as a restore. A procedure keeps a *record*
//! in the cluster until it succeeds, so that `jangada doctor` can report it if it is interrupted or
//! fails.
//!
//! Records need feature level 6. Below that level, and in clients up to 0.1.2, a *marker* is used
//! instead: an empty multipart upload with a reserved name. A marker appears in no file listing,
//! but it expires after seven days. If the cluster refuses both, the command continues untracked.

use std::time::Duration;

use easy_ext::ext;
use jangada_files::{Attributes, Procedure as Record};

use crate::api::{PROCEDURES, ProcedureList, ProcedureUpdate, RESTORE_PROCEDURE, RESTORES};
use crate::call::Client;
use crate::call::request::Request;
use crate::error::{Error, if_available};
use crate::{Backup, RestoreReport};

/// The name of each marker begins with this.
pub const MARKER_PREFIX: &str = ".jangada-unfinished-";
/// The separator in the name of a restore's marker, which is followed by the restore point's ID.
const AT_POINT: &str = "-at-point-";
/// The timeout of each request that writes or removes a record or a marker.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A multi-step command, which may have to be run several times until it succeeds.
pub struct Procedure {
    client: Client,
    record: Record,
}

impl Procedure {
    /// Creates the handle of a procedure, without recording anything yet. All runs of the command
    /// must use the same `name`. The part of the name before the first `.` describes the command,
    /// as in `addition-of-a-server`.
    pub fn new(client: &Client, name: &str) -> Self {
        Self { client: client.with_timeout(TIMEOUT), record: Record::new(name) }
    }

    /// Returns the procedure for restoring `backup`. `point` is the ID of its restore point, if it
    /// comes from the archive. The procedure's name depends only on the names of the backup's
    /// files. So a later restore of the same files finishes the procedure, even from another
    /// backup.
    pub fn of_restore(client: &Client, backup: &Backup, point: Option<&str>) -> Self {
        let mut hasher = blake3::Hasher::new();
        for file in &backup.files {
            hasher.update(file.name.as_bytes());
            hasher.update(&[0]);
        }

        let count = backup.files.len();
        let hash = &hasher.finalize().to_hex()[..6];
        let mut this = Self::new(client, &format!("{RESTORE_PROCEDURE}-of-{count}-files.{hash}"));
        this.record.point = point.unwrap_or_default().to_owned();
        this
    }

    /// Records in the cluster that the command has started.
    pub async fn begin(&self) {
        self.record(0).await;
    }

    /// Finishes a restore if nothing was lost, and otherwise records the number of failures.
    /// `other_failures` is the number of failures that `report` does not include.
    pub async fn end_restore(&self, report: &RestoreReport, other_failures: usize) {
        match report.losses_of_data() + other_failures {
            0 => self.finish().await,
            failures => self.record(failures as u64).await,
        }
    }

    /// Writes the record. If the cluster refuses it, creates a marker unless one exists. Errors are
    /// ignored, because they must not stop the command.
    ///
    /// `failures` is the number of failures that the command has had, which is 0 when it starts.
    async fn record(&self, failures: u64) {
        let mut procedure = self.record.clone();
        procedure.failures = failures;
        let recorded = self.send(ProcedureUpdate { procedure, is_finished: false }).await;

        if !matches!(recorded, Err(Error::Refused(_))) {
            return;
        }

        // The cluster has refused the record, so fall back to a marker.
        let lacks_marker = self.client.uploads(&self.marker()).await.is_ok_and(|it| it.is_empty());
        if lacks_marker {
            let mut marker = self.marker();
            if !self.record.point.is_empty() {
                marker = format!("{marker}{AT_POINT}{}", self.record.point);
            }
            _ = self.client.begin_upload(&marker, None, &Attributes::default()).await;
        }
    }

    /// Removes the record and the marker, if there are any. Errors are ignored.
    pub async fn finish(&self) {
        _ = self.try_finish().await;
    }

    /// Does what `finish` does, but returns errors. It is not an error if the cluster is too old
    /// for one of the requests, or the token may not make it.
    pub(crate) async fn try_finish(&self) -> Result<(), Error> {
        let update = ProcedureUpdate { procedure: self.record.clone(), is_finished: true };
        if_available(self.send(update).await)?;

        let markers = if_available(self.client.uploads(&self.marker()).await)?;
        for upload in markers.unwrap_or_default() {
            self.client.abort_upload(&upload).await?;
        }
        Ok(())
    }

    async fn send(&self, update: ProcedureUpdate) -> Result<(), Error> {
        // Restores have a route of their own, which does not require the role `admin`.
        let is_restore = self.record.name.starts_with(RESTORE_PROCEDURE);
        let request = Request::idempotent(if is_restore { RESTORES } else { PROCEDURES });
        self.client.call_recent_route(request.json(&update)).await?.without_content()
    }

    /// Returns the name of the marker, without the suffix for a restore point.
    fn marker(&self) -> String {
        format!("{MARKER_PREFIX}{}", subject_of(&self.record))
    }
}

/// Returns the part of a procedure's name before the first `.`, such as `restore-of-12-files`.
pub(crate) fn subject_of(procedure: &Record) -> &str {
    procedure.name.split('.').next().unwrap_or_default()
}

/// Methods of [`Client`] for jangada's own crates. They are not part of the public API.
#[ext(ClientProcedureExt)]
pub impl Client {
    /// Returns the procedures that have a record or a marker, as far as this client may read them.
    async fn unfinished_procedures(&self) -> Result<Vec<Record>, Error> {
        let mut all = Vec::new();
        if let Some(answer) = if_available(self.call_recent_route(Request::get(PROCEDURES)).await)?
        {
            all = answer.json::<ProcedureList>()?.procedures;
        }

        // Convert each marker into a record, by parsing its name.
        for upload in if_available(self.uploads(MARKER_PREFIX).await)?.unwrap_or_default() {
            let rest = &upload.name[MARKER_PREFIX.len()..];
            let (name, point) = rest.split_once(AT_POINT).unwrap_or((rest, ""));
            let mut procedure = Record::new(name);
            point.clone_into(&mut procedure.point);
            all.push(procedure);
        }
        Ok(all)
    }
}
