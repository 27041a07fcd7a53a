//! The arguments that select an archive and one of its restore points.
//!
//! An archive can hold several series, each with the restore points of one cluster. For example, a
//! cluster that is rebuilt after a disaster starts a new series next to that of its *predecessor*.
//! "The latest point" is then ambiguous: the new series may hold only an empty or half-restored
//! cluster. `by_time` picks a series only if the choice is clear, and otherwise asks the user to
//! choose.
//!
//! `Points::series` has the points of each series, oldest first, and no series is empty.
//! `Points::faults` names the series whose latest *catalogue*, the object that lists their points,
//! is corrupted. The newest points of such a series may be missing.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clap::Args;
use jangada::client::Error;
use jangada::daemon::config::ArchiveSettings;
use jangada_archive::internal::{Archive, Point, Points, RetryTimeouts, open_bucket};
use jangada_host::internal::Environment;
use jangada_host::internal::prelude::*;
use tokio::time::Instant;

use super::{Failure, Screen, moment, not_found, print_error};
use crate::cli::bootstrap::file;

/// Without `--timeout`, how long to retry an object store that has never responded.
const FIRST_CONTACT: Duration = Duration::from_secs(5);
/// Without `--timeout`, how long to retry an object store that has responded before.
const LONGEST_OUTAGE: Duration = Duration::from_secs(15 * 60);
/// For how long after its first restore point a cluster is assumed to be still restoring the data
/// of its predecessor: one day, in milliseconds.
const REBUILD_MS: i64 = 24 * 3600 * 1000;
/// The minimum interval between two messages about a failing object store.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Args)]
#[command(next_help_heading = "Archive options")]
pub(in crate::cli) struct Source {
    /// The archive's URL, as in the server setting `archive`
    #[arg(long, value_name = "URL", env = "JANGADA_ARCHIVE")]
    archive: Option<String>,
    /// The file with the archive's encryption key
    #[arg(long, value_name = "FILE", env = "JANGADA_ARCHIVE_KEY", value_parser = file())]
    archive_key: Option<PathBuf>,
    /// The file with the object store's credentials [default: `archive-credentials` next to the
    /// key, or else AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY]
    #[arg(long, value_name = "FILE", env = "JANGADA_ARCHIVE_CREDENTIALS", value_parser = file())]
    archive_credentials: Option<PathBuf>,
}

#[derive(Args)]
pub(super) struct Choice {
    /// Use the last restore point at or before this time, as in `10 minutes ago`, `yesterday 14:30`
    /// or `2026-03-31 14:30`, or a restore point ID from `archive list` [default: the latest]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub(super) at: Option<String>,
    /// Use only this series: the restore points of one cluster, whose IDs begin with this prefix
    #[arg(long, value_name = "ID")]
    series: Option<String>,
    #[command(flatten)]
    pub(super) source: Source,
}

/// Describes the target cluster of a restore, when that cluster has its own series in the archive.
#[derive(Clone, Copy)]
pub(super) struct Own<'a> {
    /// The short name of the cluster's series.
    pub(super) series: &'a str,
    /// Whether only a file or a folder is being restored.
    pub(super) wants_part: bool,
}

impl Source {
    /// Returns whether a flag or an environment variable names an archive.
    pub(in crate::cli) fn is_given(&self) -> bool {
        self.archive.as_ref().is_some_and(|url| !url.is_empty() && url != "off")
    }

    /// Opens the archive, with the timeouts of the command line.
    pub(in crate::cli::remote) fn open(&self, screen: &Screen) -> Result<Archive, Failure> {
        let (Some(url), Some(key)) = (&self.archive, &self.archive_key) else {
            let why = "the archive's URL or key is missing: pass --archive and --archive-key, or \
                 set JANGADA_ARCHIVE and JANGADA_ARCHIVE_KEY, which `jangada cluster env` prints";
            return Err(Failure::Usage(why.to_owned()));
        };
        let mut settings = ArchiveSettings::new(url, key);
        settings.credentials.clone_from(&self.archive_credentials);

        let mut environment = Environment::system();
        let timeout = screen.timeout;
        environment.archive_timeouts = retry_timeouts(screen);
        environment.buckets =
            Arc::new(move |location, credentials| open_bucket(location, credentials, timeout));
        // `true` allows credentials from environment variables if there is no credentials file.
        let opened = settings.open(&environment, true);
        Ok(opened.map_err(|it| Failure::Usage(it.to_string()))?.archive)
    }

    /// Prints that the archive has no restore point, and returns the failure.
    pub(super) fn no_point(&self) -> Failure {
        let url = self.archive.as_deref().unwrap_or_default();
        not_found(format!(
            "there is no restore point in {url}: check the URL, including its prefix"
        ))
    }
}

/// Returns the retry timeouts for the object store, with a callback that tells the user about
/// ongoing retries.
fn retry_timeouts(screen: &Screen) -> RetryTimeouts {
    let is_quiet = screen.is_quiet();
    let reported_at = Mutex::new(None::<Instant>);
    let on_retry = move |error: &Error, waited: Duration| {
        let Ok(mut reported_at) = reported_at.lock() else { return };
        let is_due = reported_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL);
        if !is_quiet && waited >= FIRST_CONTACT && is_due {
            *reported_at = Some(Instant::now());
            print_error(&format!("jangada: {error}; still trying"));
        }
    };
    let (at_first, later) = if screen.has_timeout {
        (screen.timeout, screen.timeout)
    } else {
        (FIRST_CONTACT, LONGEST_OUTAGE)
    };
    RetryTimeouts { at_first, later, on_retry: Arc::new(on_retry) }
}

impl Choice {
    /// Returns the points of the series that `--series` selects, or of all series. Fails if there
    /// is no point.
    pub(super) async fn points(&self, archive: &Archive) -> Result<Points, Failure> {
        let mut points = archive.points().await?;
        let wanted = self.series.as_deref().unwrap_or_default().to_lowercase();
        points.series.retain(|points| points[0].series().starts_with(&wanted));
        points.faults.retain(|(series, _)| series.starts_with(&wanted));
        if !points.series.is_empty() {
            return Ok(points);
        }

        // No point was found. If a corrupted catalogue may be the reason, report that instead.
        check_complete(&points)?;
        if wanted.is_empty() {
            Err(self.source.no_point())
        } else {
            Err(not_found(format!(
                "there is no series `{wanted}` in the archive; see `jangada archive list`"
            )))
        }
    }

    /// Chooses a restore point by its ID or by time, and tells the user which one. `own` describes
    /// the target cluster of a restore, if that cluster has a series in the archive.
    pub(super) fn choose(
        &self,
        points: &Points,
        own: Option<Own<'_>>,
        screen: &Screen,
    ) -> Result<Point, Failure> {
        // `--at now` and `--at latest` mean the same as no `--at`.
        let at =
            self.at.as_deref().map(jangada_text::trim).filter(|it| !["now", "latest"].contains(it));

        // The ID of a restore point begins with eight hexadecimal digits and a dot.
        let is_point_id = |text: &&str| {
            text.split_once('.').is_some_and(|(series, _)| {
                series.len() == 8 && u32::from_str_radix(series, 16).is_ok()
            })
        };

        let point = match at.filter(is_point_id) {
            Some(name) => points.named(name).ok_or_else(|| {
                not_found(format!(
                    "the restore point {name} does not exist, or has been pruned; see `jangada \
                     archive list`"
                ))
            })?,
            None if points.iter().any(|it| Some(it.series()) == at) => {
                let why = "--at takes a time or a restore point ID, but this is a series: select \
                     it with --series";
                return Err(Failure::Usage(why.to_owned()));
            }
            None => {
                check_complete(points)?;
                let time = at.map(|it| moment::parse(it, &jiff::Zoned::now())).transpose();
                let time = time.map_err(Failure::Usage)?;
                let point = by_time(points, time, own)?;
                if let Some(time) = time {
                    check_order(points, point, time)?;
                }
                point
            }
        };
        Ok(self.announce(points, point, screen))
    }

    /// Returns whether a flag selects the point or its series.
    pub(super) fn is_explicit(&self) -> bool {
        self.at.is_some() || self.series.is_some()
    }

    /// Says which point was chosen, and returns it.
    pub(super) fn announce(&self, points: &Points, point: &Point, screen: &Screen) -> Point {
        if !screen.is_json() {
            let others =
                if points.series.len() > 1 { "; the archive has other series, too" } else { "" };
            screen.say(format_args!("point {}{others}", describe(point)));
        }
        point.clone()
    }
}

/// Returns the last restore point of the predecessor of a cluster that is being rebuilt. `own`
/// names the series of the rebuilt cluster. The result is the point that a restore would choose if
/// that series did not exist.
///
/// Returns `None` if `own` is a day old or older, if the choice among the other series is unclear,
/// or if the chosen point does not predate `own`.
pub(super) fn recent_predecessor<'a>(points: &'a Points, own: &str) -> Option<&'a Point> {
    let began = points.iter().find(|point| point.series() == own)?.summary.time_ms;
    let is_recent = jiff::Timestamp::now().as_millisecond() - began < REBUILD_MS;

    let mut others = Points { series: points.series.clone(), faults: points.faults.clone() };
    others.series.retain(|series| series[0].series() != own);
    check_complete(&others).ok()?;
    let point = by_time(&others, None, None).ok()?;

    // `point` borrows from the local copy, so look it up again in `points`.
    points.named(&point.summary.id).filter(|point| is_recent && point.summary.time_ms < began)
}

/// Fails if a corrupted catalogue may hide restore points.
pub(super) fn check_complete(points: &Points) -> Result<(), Failure> {
    let advice = "Later restore points may be hidden, so select one explicitly: pass an ID from \
         `jangada archive list` to --at";
    super::fail_for(points.faults.first().map(|(_, fault)| format!("{fault}. {advice}")))
}

/// Fails if a point that precedes `chosen` in its series is dated after the requested `time`.
///
/// For example, with `--at 14:00`, point 7 may be dated 15:00 and the chosen point 8 may be dated
/// 13:00. A wrong clock has dated one of the two, so the user must decide which state is meant.
fn check_order(points: &Points, chosen: &Point, time: i64) -> Result<(), Failure> {
    let series = Vec::from_iter(points.iter().filter(|it| it.series() == chosen.series()));
    let mut preceding = series.iter().take_while(|it| it.summary.id != chosen.summary.id);
    let Some(first_too_late) = preceding.position(|it| it.summary.time_ms > time) else {
        return Ok(());
    };

    // Offer the first point that is dated too late, the point before it, and the chosen point.
    let choices =
        series[first_too_late.saturating_sub(1)..=first_too_late].iter().copied().chain([chosen]);
    Err(Error::Conflict(format!(
        "the restore points around that time are out of order, because a server's clock was \
         wrong. Pass one of these:\n  {}",
        Vec::from_iter(choices.map(|it| format!("--at {}", describe(it)))).join("\n  ")
    ))
    .into())
}

/// Returns the last restore point at or before `time`, which is in milliseconds of Unix time, or
/// the latest point if `time` is `None`. `own` describes the target cluster of a restore.
///
/// Each series offers one *candidate*: its last point up to that time. A wrong guess among them
/// would restore the wrong cluster's data, so this function chooses only in clear cases. Otherwise
/// it fails with a list of the candidates.
///
/// Some of those cases require that the latest series has *taken over* from the others. That means
/// that it began after they ended, and has at some time been as large as their candidates.
///
/// If the target cluster has a candidate of its own, that one is chosen in three cases:
///
/// - It is the only candidate.
/// - The user has given a time.
/// - The user restores only a file or a folder, and the cluster's series has taken over.
///
/// If the target cluster has no candidate, or there is no target cluster, the candidate of the
/// latest series is chosen. That series must have taken over. If the target cluster has a series,
/// the latest series must also have ended before that one began.
fn by_time<'a>(
    points: &'a Points,
    time: Option<i64>,
    own: Option<Own<'_>>,
) -> Result<&'a Point, Failure> {
    // The candidates are the last point of each series up to that time.
    let time_of = |point: &Point| point.summary.time_ms;
    let last_in = |series: &'a Vec<Point>| {
        let last = series.iter().rfind(|it| time.is_none_or(|time| time_of(it) <= time))?;
        Some((series, last))
    };
    let candidates = Vec::from_iter(points.series.iter().filter_map(last_in));

    // The series are sorted by the time of their last points, so the last candidate is from the
    // latest.
    let Some((&(latest_series, latest_candidate), earlier)) = candidates.split_last() else {
        let first = points.iter().min_by_key(|it| time_of(it)).map(describe).unwrap_or_default();
        let time = moment::format(time.unwrap_or_default());
        return Err(not_found(format!(
            "no restore point is as old as {time}: the oldest is {first}"
        )));
    };

    // The latest series has taken over from the earlier ones if it began after they ended, and has
    // at some time been as large as their candidates. A smaller series may come from a rebuild that
    // was given up after only some of the files had been restored.
    let have_earlier_ended = earlier
        .iter()
        .all(|(series, _)| series.last().map(time_of) < latest_series.first().map(time_of));
    let peak = |size: fn(&Point) -> u64| latest_series.iter().map(size).max().unwrap_or_default();
    let peak_files = peak(|it| it.summary.files);
    let peak_bytes = peak(|it| it.summary.bytes);
    let is_latest_smaller = earlier
        .iter()
        .any(|(_, it)| it.summary.files > peak_files || it.summary.bytes > peak_bytes);
    let has_taken_over = have_earlier_ended && !is_latest_smaller;

    // If the target cluster's own series has taken over, its rebuild looks complete, and the user
    // probably wants to undo a recent change from that series.
    //
    // Sizes do not prove that the rebuild is complete, though, so assume an undo only for a file or
    // a folder. A full restore may be meant to bring back the predecessor's files or credentials.
    // From the cluster's own series, it would report success without restoring them.
    let is_undo = has_taken_over
        && own.is_some_and(|it| it.wants_part && it.series == latest_candidate.series());

    // The latest series can be the target cluster's predecessor only if it ended before that
    // cluster's first point.
    let own_series = own.map(|it| it.series);
    let first_own_point = points.iter().find(|it| Some(it.series()) == own_series);
    let is_predecessor = first_own_point
        .is_none_or(|first| latest_series.last().map(time_of) < Some(time_of(first)));

    // Choose only if the answer is clear. Otherwise list the candidates for the user.
    match candidates.iter().find(|(_, it)| Some(it.series()) == own_series) {
        Some((_, own_candidate)) if time.is_some() || earlier.is_empty() || is_undo => {
            Ok(own_candidate)
        }
        None if has_taken_over && is_predecessor => Ok(latest_candidate),
        _ => Err(ask_to_choose(&candidates, own_series, have_earlier_ended && is_latest_smaller)),
    }
}

/// Returns the failure that lists the `candidates`, each a series and one of its points, for the
/// user to choose from. `may_be_unfinished` says that the newest series may come from a restore
/// that was given up.
fn ask_to_choose(
    candidates: &[(&Vec<Point>, &Point)],
    own_series: Option<&str>,
    may_be_unfinished: bool,
) -> Failure {
    let size_note = if may_be_unfinished {
        ", and the newest series may be an unfinished restore, since it has never \
         been as large as an earlier one"
    } else {
        ""
    };
    let whose = |it: &Point| if Some(it.series()) == own_series { " by this cluster" } else { "" };
    let choices = candidates.iter().map(|(_, it)| format!("--at {}{}", describe(it), whose(it)));
    Error::Conflict(format!(
        "several clusters have used this archive{size_note}. Select one with --series, or \
         pass one of these:\n  {}",
        Vec::from_iter(choices).join("\n  ")
    ))
    .into()
}

/// Formats a point's ID, followed by its time and contents as a shell comment. The user can paste
/// the result after `--at`.
fn describe(point: &Point) -> String {
    format!(
        "{}  # {} ({})",
        point.summary.id,
        moment::format(point.summary.time_ms),
        contents(point)
    )
}

/// Describes what a point holds: a number of files, or the state of a custom state machine.
pub(super) fn contents(point: &Point) -> String {
    match point.machine() {
        Some(machine) => format!("the state of `{machine}`"),
        None => super::files(point.summary.files as usize),
    }
}
