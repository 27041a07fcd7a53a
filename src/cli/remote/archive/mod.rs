//! `jangada archive` lists, verifies and restores the restore points of an archive. Most
//! subcommands read the object store directly. Only `archive now` and a restore into a cluster need
//! a running server.
//!
//! An archive holds one *series* of restore points for each cluster that has written to it. The
//! chunks of the points are stored in objects called *packs*.
//!
//! The messages distinguish two kinds of corruption. If an object in the archive is corrupted, the
//! points that need it are *damaged*. If a file was already corrupted on the server when a point
//! was taken, the archive is intact, but that point is *incomplete*: it lacks the file's content.

pub(super) mod choice;
mod moment;
mod restore;
mod revocations;

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::HumanDuration;
use jangada::client::{Client, Error};
use jangada::files::{ByteSize, FileDetails, escape_control};
use jangada_archive::internal::{Files, Point, SILENCE};
use jangada_client::internal::api::{ArchiveStatus, attributes};
use jangada_client::internal::prelude::*;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::timeout;

use self::choice::{Choice, Source};
use super::backup::progress_on;
use super::backup::report::some_of;
use super::failure::{FAILED, NOT_FOUND};
use super::screen::files;
use super::{ClientCommand, Failure, Fenced, Screen, WithOptions, print_error};
use crate::cli::variables::quote;

/// `archive verify` looks for an earlier, intact version of at most this many corrupted files,
/// because each search has to open several restore points.
const MAX_SEARCHES: usize = 3;

#[derive(Subcommand)]
pub(crate) enum ArchiveCommand {
    /// List the restore points.
    List(WithOptions<List>),
    /// Archive all changes so far, and wait for the restore point; requires the role `admin`.
    Now(WithOptions<Now>),
    /// List the files in a restore point.
    Ls(WithOptions<Ls>),
    /// Check all restore points, or one selected with --at, for corruption.
    Verify(WithOptions<Verify>),
    /// Restore a file, a folder or everything, into the cluster or a local directory.
    Restore(Fenced<restore::Restore>),
}

#[derive(Args)]
pub(crate) struct List {
    #[command(flatten)]
    source: Source,
}

#[derive(Args)]
pub(crate) struct Now {
    /// Stop using these corrupted objects, as reported by `archive verify`, and upload their data
    /// again if the cluster still has it
    #[arg(long, value_name = "OBJECT", num_args = 1.., value_parser = parse_object)]
    resend: Vec<String>,
}

#[derive(Args)]
pub(crate) struct Ls {
    /// A file or a folder [default: all files]
    prefix: Option<String>,
    #[command(flatten)]
    choice: Choice,
}

#[derive(Args)]
pub(crate) struct Verify {
    #[command(flatten)]
    choice: Choice,
}

impl ArchiveCommand {
    pub(super) fn run(self) -> ExitCode {
        match self {
            Self::List(with) => with.run(),
            Self::Now(with) => with.run(),
            Self::Ls(with) => with.run(),
            Self::Verify(with) => with.run(),
            Self::Restore(with) => with.run(),
        }
    }
}

impl ClientCommand for List {
    fn uses_cluster(&self) -> bool {
        false
    }

    async fn run(&self, _: &Client, screen: &Screen) -> Result<(), Failure> {
        let points = self.source.open(screen)?.points().await?;
        if points.series.is_empty() {
            // `check_complete` fails if corruption may be hiding points. Here that error explains
            // the empty list. Below, it follows the points that could be listed.
            choice::check_complete(&points)?;
            return Err(self.source.no_point());
        }
        for point in points.iter().filter(|point| point.is_known_incomplete()) {
            print_error(&format!(
                "jangada: warning: the point {} is incomplete; `jangada archive verify` names the \
                 files, and the other points that lack them",
                point.summary.id
            ));
        }

        if screen.is_json() {
            screen.print_json(&Vec::from_iter(points.iter().map(|it| &it.summary)))?;
            return choice::check_complete(&points);
        }

        // The table right-aligns a column whose cells all begin with a digit, as IDs may. Pad all
        // IDs to the same width, so that they line up regardless.
        let width = points.iter().map(|it| it.summary.id.len()).max().unwrap_or_default();
        let padded = |name: &str| format!("{name:width$}");
        let row = |point @ Point { summary, .. }: &Point| {
            let time = moment::format(summary.time_ms);
            let size = ByteSize(summary.bytes).to_string();
            vec![
                padded(&summary.id),
                time,
                summary.index.to_string(),
                choice::contents(point),
                size,
            ]
        };
        screen.print_table(
            &[&padded("POINT"), "TIME", "INDEX", "CONTENTS", "SIZE"],
            points.iter().map(row).collect(),
        )?;
        choice::check_complete(&points)
    }
}

impl ClientCommand for Now {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let bar = screen.files("chunks");

        // Request a restore point that does not use the corrupted objects of `--resend`. `changes`
        // is notified whenever the number of sent chunks changes.
        let (progress, mut changes) = watch::channel(0);
        let request = client.archive_now_without(self.resend.clone(), |sent, total| {
            progress.send_if_modified(|last_sent| {
                let previous = std::mem::replace(last_sent, sent);
                previous != sent
            });
            progress_on(&bar)(sent as usize, total as usize);
        });

        // `stalled` completes once the upload has made no progress for `--timeout`.
        let stalled = async { while timeout(screen.timeout, changes.changed()).await.is_ok() {} };
        let status = tokio::select! {
            biased;
            // Prefer to let the leader report a stall, because it can tell a slow object store from
            // an unresponsive one. That takes as long as its idle timeout, `SILENCE`, so give up
            // here only if `--timeout` is shorter than that.
            () = stalled, if screen.timeout < SILENCE => {
                Err(Error::Unavailable("the upload of the restore point made no progress within \
                     --timeout; see `jangada status`".into()))
            }
            status = request => status,
        };
        bar.finish_and_clear();

        let ArchiveStatus { last_point, corrupted_files, .. } = status?;
        let Some(point) = &last_point else {
            return Ok(screen.show(&last_point, "the file store has no file to archive yet")?);
        };
        let name = format!("point {} of {}", point.id, moment::format(point.time_ms));
        if corrupted_files.is_empty() {
            return Ok(screen.show(point, format!("{name} has all changes"))?);
        }

        // The restore point exists, but lacks the files that are corrupted on the server.
        let mut summary = json!(point);
        summary["corrupted_on_server"] = json!(corrupted_files);
        screen.show(&summary, format!("{name} is incomplete"))?;
        let lacks = describe_corrupted(&corrupted_files);
        Err(Error::Damaged(format!("the restore point {lacks}; run `jangada doctor`")).into())
    }
}

impl ClientCommand for Ls {
    fn uses_cluster(&self) -> bool {
        false
    }

    fn only_prints(&self) -> bool {
        true
    }

    async fn run(&self, _: &Client, screen: &Screen) -> Result<(), Failure> {
        let points = self.choice.points(&self.choice.source.open(screen)?).await?;
        let point = self.choice.choose(&points, None, screen)?;
        let found = files_of(&point, self.prefix.as_deref(), screen).await?;

        let mut out = screen.out();
        for FileDetails { info, attributes, .. } in found.files.iter().map(|it| &it.details) {
            let modified = attributes.modified.map(attributes::format_time);
            if screen.is_json() {
                let hash = info.hash.is_known().then(|| info.hash.to_string());
                let name = &info.name;
                let size = info.size;
                let line =
                    json!({ "name": name, "size": size, "hash": hash, "modified": modified });
                writeln!(out, "{line}")?;
            } else {
                // The first 19 characters are the date and the time in whole seconds.
                let modified = modified.map_or("-".to_owned(), |it| format!("{it:.19}Z"));
                writeln!(
                    out,
                    "{:>13}  {modified:20}  {}",
                    info.size,
                    escape_control(info.name.as_str())
                )?;
            }
        }
        out.flush()?;

        // Name the files that cannot be restored, and fail if there are any. They are the files
        // that were already corrupted on the server, and those in `found.lost`, whose records in
        // the archive are corrupted.
        let mut lost = found.corrupted_on_server().await?;
        lost.extend(found.lost);
        for (name, why) in &lost {
            print_error(&format!("jangada: `{name}` cannot be restored: {why}"));
        }
        // `found.loss` is a message about the losses that cannot be listed by name, such as files
        // whose names are lost, too.
        fail_for(found.loss)?;
        if lost.is_empty() { Ok(()) } else { Err(Failure::AlreadyReported(FAILED)) }
    }
}

impl ClientCommand for Verify {
    fn logs_progress(&self) -> bool {
        true
    }

    fn uses_cluster(&self) -> bool {
        false
    }

    async fn run(&self, _: &Client, screen: &Screen) -> Result<(), Failure> {
        // Verify the restore point that `--at` selects, or else all of them.
        let archive = self.choice.source.open(screen)?;
        let points = self.choice.points(&archive).await?;
        let selected = if self.choice.at.is_some() {
            Some(self.choice.choose(&points, None, screen)?)
        } else {
            None
        };
        let points: Vec<&Point> = match &selected {
            Some(point) => vec![point],
            None => points.iter().collect(),
        };
        let bar = screen.files("packs");
        let verdict = archive.verify(&points, &progress_on(&bar)).await;
        bar.finish_and_clear();
        let verdict = verdict?;

        // Report each problem on its own line. `faults` are corrupted or unreadable objects, which
        // fail the verification, whereas `warnings` are harmless. `corrupted_on_server` lists the
        // files that make the last point incomplete.
        for fault in &verdict.faults {
            print_error(&format!("jangada: {fault}"));
        }
        for warning in &verdict.warnings {
            screen.say(format_args!("jangada: warning: {warning}"));
        }
        for name in &verdict.damaged_files {
            print_error(&format!("jangada: `{name}` cannot be restored"));
        }
        let last_point = points.last().expect("invariant: there is a point");
        print_earlier_versions(last_point, &verdict.corrupted_on_server).await;
        if !verdict.incomplete_points.is_empty() {
            screen.say(format_args!(
                "jangada: warning: these points lack files that were corrupted on the server: {}",
                some_of(&verdict.incomplete_points)
            ));
        }

        // Sum up, and say how a corrupted archive can be repaired.
        let is_sound = verdict.faults.is_empty() && verdict.corrupted_on_server.is_empty();
        let count = jangada_script::internal::pluralize(points.len(), "point");
        let last = &last_point.summary;
        let message = if is_sound {
            let time = moment::format(last.time_ms);
            let bytes = ByteSize(verdict.bytes);
            let objects = verdict.objects;
            format!("the archive is intact: {count} up to {time}, {bytes} in {objects} objects")
        } else if verdict.faults.is_empty() {
            let lacks = describe_corrupted(&verdict.corrupted_on_server);
            format!("the archive is intact, but point {} {lacks}", last.id)
        } else {
            // Objects in the archive are corrupted or unreadable.
            let affected = verdict.damaged_points.len();
            let mut message = if verdict.has_only_store_errors() {
                format!(
                    "the object store refuses or fails to return some objects: its errors affect \
                     {affected} of {count}"
                )
            } else {
                format!("the archive is corrupted: the corruption affects {affected} of {count}")
            };

            // Say that the latest point is intact only if there is just one series. With several,
            // the latest point may belong to a rebuilt cluster that never had the affected data,
            // and the user would be wrongly reassured.
            let has_one_series = points.iter().all(|it| last.id.starts_with(it.series()));
            if !verdict.corrupted_on_server.is_empty() {
                let lacks = describe_corrupted(&verdict.corrupted_on_server);
                message += &format!(". Point {} {lacks}", last.id);
            } else if has_one_series && !verdict.damaged_points.contains(&last.id) {
                message += &format!(". The latest, {}, is intact", last.id);
            }

            // Name the damaged points, and the remedy.
            if affected > 0 {
                message +=
                    &format!(". The affected points are {}", some_of(&verdict.damaged_points));
            }
            if !verdict.objects_to_resend.is_empty() {
                let objects = verdict.objects_to_resend.join(" ");
                message += &format!(
                    ". If the cluster is still running, this command uploads the affected data \
                     again, as far as the cluster still has it:\n  jangada archive now --resend \
                     {objects}"
                );
            } else if affected > 0 && !verdict.has_only_store_errors() {
                message += ". Only the objects' earlier versions or copies can repair them. \
                            Otherwise their other files can still be restored, and this check \
                            fails until those points expire";
            }
            message
        };

        let mut summary = json!(verdict);
        summary["sound"] = is_sound.into();
        summary["points"] = points.len().into();
        screen.show(&summary, message)?;
        if is_sound { Ok(()) } else { Err(Failure::AlreadyReported(FAILED)) }
    }
}

/// Returns the part of a sentence that says that a point lacks these files. It begins with "lacks".
fn describe_corrupted(names: &[String]) -> String {
    format!("lacks {}, because of corruption on the server: {}", files(names.len()), some_of(names))
}

/// Prints how to get earlier versions of the files that a point lacks because they were corrupted
/// on the server.
async fn print_earlier_versions(point: &Point, names: &[String]) {
    for name in names.iter().take(MAX_SEARCHES) {
        let advice = match point.with_earlier_version(name).await {
            Ok(Some(id)) => format!(
                "point {id} has an earlier version of `{name}`: jangada archive restore --at {id} \
                 --replace {}",
                quote(name)
            ),
            Ok(None) => format!("found no earlier version of `{name}` in the archive"),
            Err(error) => format!("cannot look for an earlier version of `{name}`: {error}"),
        };
        print_error(&format!("jangada: {advice}"));
    }
    if names.len() > MAX_SEARCHES {
        print_error(
            &"jangada: to find an earlier version of another file, run `jangada archive restore \
              --dry-run NAME`",
        );
    }
}

/// Reads the metadata that a restore point has for a file, a folder or all files.
async fn files_of(point: &Point, prefix: Option<&str>, screen: &Screen) -> Result<Files, Failure> {
    let name = prefix.unwrap_or_default().trim_start_matches("s3://");
    let name = name.trim_start_matches("./").trim_start_matches('/');

    let bar = screen.bytes("reading names", point.summary.bytes);
    // Round the progress down to whole MiB. Otherwise the bar would extrapolate from the first few
    // bytes, and show a time estimate of weeks.
    let found = point.files(name, &|bytes| bar.set_position(bytes >> 20 << 20)).await;
    bar.finish_and_clear();

    let found = found?;
    let has_match = !found.files.is_empty() || !found.lost.is_empty() || found.loss.is_some();
    if has_match || name.is_empty() {
        return Ok(found);
    }

    // The name matches nothing, not even a lost file, so advise on the most likely mistake.
    let advice = if name.contains(['*', '?']) {
        "wildcards are not supported, so name a folder, without a pattern"
    } else if found.is_lock {
        "that was a lock, and locks are not restored"
    } else if name.starts_with(point.series()) {
        "to select a restore point, use --at"
    } else {
        "if it was deleted, give an earlier time with --at"
    };
    let id = &point.summary.id;
    Err(not_found(format!("the restore point {id} has no file or folder `{name}`: {advice}")))
}

/// Parses the name of a pack or of its metadata copy, with or without the prefix of the archive.
/// The metadata copy is a second object that repeats everything in the pack except file contents.
fn parse_object(text: &str) -> Result<String, String> {
    let parts = Vec::from_iter(jangada_text::trim(text).split('/'));
    match parts.last_chunk() {
        Some(name @ ["packs" | "metadata", _, _]) => Ok(name.join("/")),
        _ => {
            Err("expected a name such as `packs/SERIES/1-2-3`, as `archive verify` prints"
                .to_owned())
        }
    }
}

/// Fails with a corruption error if `loss` has a message about lost data, and otherwise succeeds.
fn fail_for(loss: Option<String>) -> Result<(), Failure> {
    match loss {
        Some(why) => Err(Error::Damaged(why).into()),
        None => Ok(()),
    }
}

/// Prints an error message, and returns the failure with the exit code for "not found".
fn not_found(why: impl std::fmt::Display) -> Failure {
    print_error(&format!("jangada: {why}"));
    Failure::AlreadyReported(NOT_FOUND)
}

/// Formats the archive's line of `jangada status`. `clock_ms` is the leader's current time.
pub(super) fn status_line(status: &ArchiveStatus, clock_ms: i64) -> String {
    let span = |seconds| HumanDuration(Duration::from_secs(seconds));
    let last = match &status.last_point {
        Some(point) => {
            let age_seconds = (clock_ms - point.time_ms).max(0) as u64 / 1000;
            format!("the last point, {}, is {} old", point.id, span(age_seconds))
        }
        // A server that has started during an outage of the object store does not know the last
        // point.
        None => "no point is known yet".to_owned(),
    };

    // Add the first of these notes that applies.
    let state = match (&status.error, &status.warning) {
        (Some(why), _) => format!("; behind for at least {}: {why}", span(status.lag_seconds)),
        _ if status.total_chunks > 0 => {
            format!("; the next has sent {} of {} chunks", status.sent_chunks, status.total_chunks)
        }
        _ if status.is_late() => format!("; behind for at least {}", span(status.lag_seconds)),
        (_, Some(warning)) => format!("; {warning}"),
        _ if !status.corrupted_files.is_empty() => {
            format!("; it {}", describe_corrupted(&status.corrupted_files))
        }
        _ => String::new(),
    };
    format!("archive: {last}{}\n", escape_control(&state))
}
