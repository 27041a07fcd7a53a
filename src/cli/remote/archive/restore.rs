//! `jangada archive restore` restores a restore point into a cluster or a local directory.
//!
//! The command chooses a point, finds the requested files in it, and then either extracts them into
//! the directory of `--to`, or restores them into the cluster with the code of `jangada restore`.
//!
//! A restore point, or *point*, is a full snapshot in the archive. A *series* is the sequence of
//! points that one cluster has written. An archive can hold several series: after a disaster, for
//! example, a new cluster restores a point of the lost cluster, and then writes points of its own
//! to the same archive. In this module, the *own series* is that of the destination cluster.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use jangada::client::{Client, Error, MachineBackup, MachineSource};
use jangada::files::BucketSettings;
use jangada_archive::internal::{Files, Point, Points};
use jangada_client::internal::api::{
    DATA_MISSING, Incident, IncidentKind, OWNER, RESTORE_PROCEDURE,
};
use jangada_client::internal::prelude::*;
use jangada_sync::internal::{Extracted, extract, local_error, plan_extraction};
use jangada_text::internal::replace_durably;
use serde_json::json;

use super::super::backup::report::dry_run;
use super::super::backup::{Origin, RestoreRules};
use super::super::failure::code_of;
use super::choice::{Own, recent_predecessor};
use super::revocations::keep_later_revocations;
use super::{
    Choice, ClientCommand, FAILED, Failure, Screen, fail_for, files, files_of,
    print_earlier_versions, print_error,
};
use crate::cli::bootstrap::directory;

#[derive(Args)]
pub(crate) struct Restore {
    /// A file or a folder [default: all files, and the settings of buckets]
    #[arg(conflicts_with = "credentials")]
    prefix: Option<String>,
    /// Restore into this local directory, keeping the files' full paths; needs no server
    #[arg(long, value_name = "DIR", value_parser = directory())]
    #[arg(conflicts_with_all = ["credentials", "no_settings", "expired", "partial", "if_lock"])]
    to: Option<PathBuf>,
    #[command(flatten)]
    rules: RestoreRules,
    #[command(flatten)]
    choice: Choice,
    /// The name of the point, once it is chosen.
    #[arg(skip)]
    chosen: OnceCell<String>,
}

impl ClientCommand for Restore {
    fn uses_cluster(&self) -> bool {
        self.to.is_none()
    }

    fn logs_progress(&self) -> bool {
        true
    }

    fn resumption(&self) -> Option<String> {
        self.chosen.get().map(|id| format!("; to resume, repeat the command with `--at {id}`"))
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let points = self.choice.points(&self.choice.source.open(screen)?).await?;
        let point = self.choose_point(&points, client, screen).await?;
        self.chosen.get_or_init(|| point.summary.id.clone());

        // The point of a custom state machine has no files, and is restored as a whole.
        if point.machine().is_some() && self.prefix.is_none() {
            return self.restore_machine(&point, client, screen).await;
        }

        // Find the requested files. `loss` is a message about data that the point has lost to
        // corruption, such as files whose names are unknown. It fails the command at the end, after
        // everything else has been restored.
        let mut found = files_of(&point, self.prefix.as_deref(), screen).await?;
        let loss = found.loss.take();
        // Some files may have been corrupted on the server already when the point was written, so
        // that the point lacks their contents. Note them, for the advice at the end.
        let corrupted = found.corrupted_on_server().await;
        let corrupted = corrupted.map_err(|error| self.with_resumption(error))?;

        // Restore the files into a local directory, or else into the cluster.
        let restored = match &self.to {
            Some(dir) => self.extract(&found, dir, screen).await,
            None => {
                // A restore of only one folder has two pitfalls. If the folder is a bucket, its
                // settings are left out. And a cluster that waits for a restore takes this one as
                // the signal to serve files.
                if found.lacks_settings {
                    print_error(
                        &"jangada: this bucket had settings, which are restored only when you \
                             restore all files; check the current settings with `jangada bucket \
                             show`",
                    );
                }
                if self.prefix.is_some() && waits_for_restore(client).await {
                    print_error(
                        &"jangada: warning: the cluster waits for a restore, and serves files as \
                          soon as these are restored, although it lacks all others",
                    );
                }

                // Restoring credentials or public buckets grants access to files. If the point
                // comes from a different cluster, leave out the access that later points show to
                // have been revoked.
                let mut buckets = found.settings.iter().flat_map(|it| it.buckets.values());
                let grants_access =
                    self.rules.credentials || buckets.any(BucketSettings::is_public);
                let is_same_cluster = grants_access
                    && series_of(client).await?.is_some_and(|it| it == point.series());
                let is_after_salvage = grants_access && follows_salvage(client, &point).await?;
                if grants_access
                    && let Some(settings) = &mut found.settings
                    && !is_same_cluster
                {
                    keep_later_revocations(settings, &points, &point, &self.rules).await;
                }

                // Present the files as a backup, which is what the code of `jangada restore` reads.
                // `select` applies `--no-settings`.
                let bar = screen.bytes("restore", total_bytes(&found));
                let progress = bar.clone();
                let backup = found.into_backup(Arc::new(move |bytes| progress.inc(bytes))).await?;
                let source = (&self.rules.select(backup), "the restore point");
                let origin = Origin {
                    point: Some(&point.summary.id),
                    is_same_cluster,
                    is_after_salvage,
                    has_lost_files: loss.is_some(),
                };
                self.rules.restore_files((client, screen), source, Some(&bar), origin).await
            }
        };

        // `AlreadyReported` means that the restore has printed its failures, such as single files
        // that failed. Say where to find earlier versions of the corrupted files.
        if matches!(restored, Err(Failure::AlreadyReported(_))) {
            print_earlier_versions(&point, &Vec::from_iter(corrupted.into_keys())).await;
        }

        // A `loss` fails even a restore that has otherwise succeeded. After an outage, say how to
        // resume.
        match restored {
            Ok(()) | Err(Failure::AlreadyReported(_)) => fail_for(loss).and(restored),
            Err(Failure::Client(error)) => Err(self.with_resumption(error).into()),
            failed => failed,
        }
    }
}

impl Restore {
    /// Chooses the point to restore, and tells the user which one it is.
    async fn choose_point(
        &self,
        points: &Points,
        client: &Client,
        screen: &Screen,
    ) -> Result<Point, Failure> {
        // If several clusters have written to the archive, the choice depends on which series
        // belongs to the destination cluster.
        let own_series = if self.uses_cluster() && points.series.len() > 1 {
            series_of(client).await?
        } else {
            None
        };
        if let Some(point) =
            self.point_of_earlier_run(points, own_series.as_deref(), client).await?
        {
            return Ok(self.choice.announce(points, point, screen));
        }

        let wants_part = self.prefix.is_some();
        let own = own_series.as_deref().map(|series| Own { series, wants_part });
        self.choice.choose(points, own, screen)
    }

    /// Guesses whether this command repeats a restore into a new cluster, and if so, returns the
    /// point that the earlier run used. The latest point would be wrong, because the new cluster
    /// may since have written points of its own, which have only some of the files.
    ///
    /// `own_series` is the destination cluster's series. Without it, there is no guess.
    async fn point_of_earlier_run<'a>(
        &self,
        points: &'a Points,
        own_series: Option<&str>,
        client: &Client,
    ) -> Result<Option<&'a Point>, Error> {
        // Guess only for a full restore without `--at` or `--series`. Never guess with `--replace`,
        // where a wrong guess would overwrite files.
        let may_guess = self.prefix.is_none() && !self.choice.is_explicit() && !self.rules.replace;
        let Some(own_series) = own_series else { return Ok(None) };
        if !may_guess {
            return Ok(None);
        }

        // An interrupted restore leaves a record in the cluster, an *unfinished procedure*, which
        // names the point that was being restored. Consider only the restores of admins: if the
        // token lacked the role `admin`, the record's name contains the separator `OWNER`.
        let mut unfinished = client.unfinished_procedures().await?;
        unfinished.retain(|it| it.name.starts_with(RESTORE_PROCEDURE) && !it.name.contains(OWNER));

        // The guess is unambiguous if exactly one record names a point of another cluster.
        let recorded = unfinished.iter().filter_map(|procedure| points.named(&procedure.point));
        if let [point] = Vec::from_iter(recorded.filter(|point| point.series() != own_series))[..] {
            return Ok(Some(point));
        }

        // The records identify no point. With `--credentials`, assume that a cluster whose series
        // is less than a day old is still being rebuilt, and use the point that a restore would
        // have chosen before that series began.
        let predecessor = recent_predecessor(points, own_series);
        Ok(if self.rules.credentials { predecessor } else { None })
    }

    /// Appends instructions for resuming the restore to an outage error.
    fn with_resumption(&self, error: Error) -> Error {
        match error {
            Error::Unavailable(why) => {
                Error::Unavailable(why + &self.resumption().unwrap_or_default())
            }
            error => error,
        }
    }

    /// Restores the files into a local directory, and prints a summary.
    async fn extract(&self, found: &Files, dir: &Path, screen: &Screen) -> Result<(), Failure> {
        let (would_write, Extracted { stored, present, failed }) = if self.rules.dry_run {
            plan_extraction(found, dir, self.rules.replace).await
        } else {
            let bar = screen.bytes("restore", total_bytes(found));
            let done = extract(found, dir, self.rules.replace, &|bytes| bar.inc(bytes)).await;
            bar.finish_and_clear();
            (Vec::new(), done?)
        };

        let mut message = format!("{} restored, {present} already there", files(stored));
        for (name, error) in &failed {
            print_error(&format!("jangada: `{name}` is not restored: {error}"));
        }
        if !failed.is_empty() {
            message += &format!(", {} failed", failed.len());
        }
        let errors =
            failed.iter().map(|(name, error)| json!({ "name": name, "error": error.to_string() }));
        let errors = Vec::from_iter(errors);
        if self.rules.dry_run {
            dry_run(screen, &would_write, present, &[], json!({ "failed": errors }))?;
        } else {
            screen.show(
                &json!({ "stored": stored, "present": present, "failed": errors }),
                message,
            )?;
        }

        // If all failures have the same exit code, exit with that code, and otherwise with
        // `FAILED`.
        let code = failed
            .values()
            .map(code_of)
            .reduce(|common, code| if common == code { common } else { FAILED });
        match code {
            Some(code) => Err(Failure::AlreadyReported(code)),
            None => Ok(()),
        }
    }

    /// Downloads a custom state machine's restore point as a backup. Keeps that backup in the
    /// directory of `--to`, or else restores it into the cluster.
    async fn restore_machine(
        &self,
        point: &Point,
        client: &Client,
        screen: &Screen,
    ) -> Result<(), Failure> {
        let dir = self.to.clone().unwrap_or_else(std::env::temp_dir);
        let failed = |error| local_error(&dir, error);
        let path = MachineBackup::file_in(&dir);
        if self.to.is_some() && path.exists() && !self.rules.replace {
            return Err(Error::Conflict(format!(
                "{} exists; --replace overwrites it",
                path.display()
            ))
            .into());
        }
        if self.to.is_some() && self.rules.dry_run {
            let written = [(&*path.to_string_lossy(), path.exists())];
            return dry_run(screen, &written, 0, &[], json!({}));
        }

        std::fs::create_dir_all(&dir).map_err(failed)?;
        let bar = screen.bytes("fetch", point.summary.bytes);
        let downloaded = point.download_backup(&dir, &|bytes| bar.inc(bytes)).await;
        bar.finish_and_clear();
        let file = downloaded.map_err(|error| self.with_resumption(error))?;
        let source = MachineSource::open(file.path())?;

        // Without `--to`, restore the download into the cluster, and only then delete it. If the
        // restore fails, the next attempt can reuse the download.
        if self.to.is_none() {
            self.rules.restore_machine(client, screen, &source).await?;
            return Ok(file.close().map_err(failed)?);
        }

        replace_durably(file.as_file(), file.path(), &path).map_err(failed)?;
        Ok(screen.show(
            source.backup(),
            format!("{} is a backup for `jangada restore`", path.display()),
        )?)
    }
}

fn total_bytes(found: &Files) -> u64 {
    found.files.iter().map(|it| it.details.info.size).sum()
}

/// Returns the short name of the cluster's own series, which is the part of a point's ID before the
/// first `.`. The leader's diagnostic report (its *checkup*) has the ID of the cluster's last
/// point.
///
/// Returns `None` if the cluster has no point yet, or if this token may not ask the leader.
async fn series_of(client: &Client) -> Result<Option<String>, Error> {
    let checkup = match client.checkup_of_leader().await {
        Err(error) if error.code() == "forbidden" => None,
        checkup => checkup?,
    };
    let last = checkup.and_then(|it| it.archive?.last_point);
    let Some(last) = last else { return Ok(None) };
    Ok(last.id.split_once('.').map(|(series, _)| series.to_owned()))
}

/// Returns whether the cluster was salvaged (created from the disk of one surviving server), and
/// that disk's data was older than `point`.
///
/// A salvaged cluster that finds a newer point in the archive records an incident with that point's
/// ID. The cluster stores its incidents among the unfinished procedures.
async fn follows_salvage(client: &Client, point: &Point) -> Result<bool, Error> {
    let procedures = client.unfinished_procedures().await?;
    let mut incidents = procedures.iter().filter_map(Incident::of_record);
    Ok(incidents.any(|it| it.kind == IncidentKind::ArchiveIsNewer && it.detail == point.summary.id))
}

/// Returns whether the cluster refuses to serve files until a restore begins. A cluster does so if
/// it has started empty, although the archive has points of an earlier cluster.
async fn waits_for_restore(client: &Client) -> bool {
    let leader = client.checkup_of_leader().await.ok().flatten();
    leader.is_some_and(|it| it.warnings.iter().any(|warning| warning.starts_with(DATA_MISSING)))
}
