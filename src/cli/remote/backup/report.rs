//! Prints the final report of `jangada restore` and `backup --verify`: what was done, what failed,
//! and what the backup does not restore.
//!
//! In the client library's reports, a *doubt* is a message that says why a backup may differ from
//! the cluster that it was taken from, for example because its manifest was edited. An *obstacle*
//! says why the destination cluster is going to refuse some files, settings or credentials.

use std::collections::BTreeMap;
use std::io::Write;

use jangada::client::{
    Backup, Error, FailedFile, LeftOut, NewLimits, RestoreReport, RestoredCredentials, Verification,
};
use jangada::files::escape_control;
use jangada_client::internal::RestorePlan;
use jangada_client::internal::prelude::*;
use serde_json::{Value, json};

use super::super::buckets::{describe_settings, print_effects};
use super::super::failure::{FAILED, UNAVAILABLE, code_of};
use super::super::{Failure, Screen, print_error};
use crate::cli::remote::screen::files;

/// The most names that one message lists. JSON output lists all of them.
const MAX_NAMES_SHOWN: usize = 3;

/// Prints the result of `backup --verify` for the backup named `what`. Fails if the backup is
/// corrupted or incomplete.
pub(super) fn verification(
    screen: &Screen,
    what: &str,
    found: &Verification,
) -> Result<(), Failure> {
    let Verification { backup, damaged: corrupted, doubt, .. } = found;
    print_failures(corrupted);
    if let Some(doubt) = doubt {
        warn(format!("{what}: {doubt}"));
    }
    if let Some(why) = backup.staleness() {
        warn(format!("{what} may lack acknowledged writes: {why}"));
    }
    if let Some(why) = backup.corruption() {
        warn(format!("{what} is incomplete: {why}"));
    }

    // A backup fails verification in two ways: it has changed since it was written, or it has
    // always lacked files that were corrupted on the server.
    let is_unchanged = found.is_sound();
    let is_sound = is_unchanged && backup.corruption().is_none();
    let count = backup.files.len();
    let index = backup.index;
    let bytes = backup.files.iter().fold(0_u64, |sum, file| sum.saturating_add(file.size));
    let summary = json!({
        "sound": is_sound, "index": index, "files": count, "bytes": bytes,
        "damaged": corrupted, "doubt": doubt, "incomplete": backup.incomplete,
    });
    let message = if is_sound {
        format!("{what} is intact: {} as of index {index}, {bytes} bytes", files(count))
    } else if is_unchanged {
        format!(
            "{what} failed verification: it has {} intact, but lacks others. Keep your earlier \
             backups",
            files(count)
        )
    } else {
        format!(
            "{what} failed verification: {} of {} corrupted. Take a new backup; restoring this \
             one recovers only its intact files",
            corrupted.len(),
            files(count)
        )
    };
    screen.show(&summary, message)?;
    if is_sound { Ok(()) } else { Err(Failure::AlreadyReported(FAILED)) }
}

/// Fails the restore if the backup lacks files that were corrupted when it was taken. The restore's
/// report has already named those files.
pub(super) fn require_complete(backup: &Backup) -> Result<(), Failure> {
    if backup.corruption().is_none() {
        return Ok(());
    }
    warn("restore the files that this backup lacks from an earlier one");
    Err(Failure::AlreadyReported(FAILED))
}

/// Reports what a restore has done to keys, tokens and limits. Fails if the cluster refused any.
pub(super) fn credentials(done: &RestoredCredentials) -> Result<(), Failure> {
    for effect in &done.effects {
        print_error(effect);
    }
    for FailedFile { name, error, .. } in &done.refused {
        warn(format!("not restored: the key or token `{name}`: {error}"));
    }
    match done.refused.first() {
        Some(first) => Err(Failure::AlreadyReported(code_of(&first.error))),
        None => Ok(()),
    }
}

/// Prints the warnings about a plan, both in a dry run and before a real restore.
pub(super) fn warnings(screen: &Screen, plan: &RestorePlan<'_>) {
    // If obstacles prevent the restore, it changes nothing, so there is nothing to warn about.
    if plan.require_no_obstacle().is_err() {
        return;
    }

    // Say which files the buckets' rules will make public or delete. `true` means that the files
    // may have been private so far, so that the note on public access is printed even with
    // `--quiet`.
    print_effects(screen, &plan.effects, true);
    for bucket in plan.republished_buckets() {
        warn(format!("warning: `{bucket}` was made private, and --replace makes it public again"));
    }
    if plan.may_undo_revocations() {
        warn(
            "warning: this brings back credentials or public access of another cluster: revoke again \
             whatever that cluster has revoked after its last backup or restore point",
        );
    }
    for obstacle in &plan.obstacles {
        warn(format!("warning: {obstacle}"));
    }
}

/// Prints the plan of a restore into a cluster. Fails if the plan shows that the restore would
/// fail.
pub(super) fn plan(screen: &Screen, plan: &RestorePlan<'_>) -> Result<(), Failure> {
    let RestoreReport { present, failed, unconfigured_buckets, doubts, .. } = &plan.report;
    let mut written =
        Vec::from_iter(plan.files().map(|(entry, replaces)| (&*entry.name, replaces)));
    written.sort_unstable();
    let buckets = Vec::from_iter(plan.changed_buckets().map(|(name, _)| name));

    for doubt in doubts {
        warn(doubt);
    }
    print_failures(failed);
    print_unconfigured(unconfigured_buckets);

    // Show the changes to each bucket's settings as a diff.
    let mut lines = Vec::new();
    for (name, settings) in plan.changed_buckets() {
        let [before, after] = settings.each_ref().map(describe_settings);
        lines.push(format!("configure {name}"));
        lines.extend(before.iter().filter(|it| !after.contains(it)).map(|it| format!("  - {it}")));
        lines.extend(after.iter().filter(|it| !before.contains(it)).map(|it| format!("  + {it}")));
    }
    lines.extend(plan.credential_effects().iter().map(|it| format!("afterwards, {it}")));

    let json_details = json!({
        "failed": failed, "configured_buckets": buckets, "unconfigured_buckets": unconfigured_buckets,
        "credentials": plan.credential_effects(), "rules": plan.effects, "doubts": doubts,
        "obstacles": plan.obstacles,
    });
    dry_run(screen, &written, *present, &lines, json_details)?;

    // Exit as the real restore would: it is either prevented by an obstacle, or has the failures
    // that the plan predicts.
    plan.require_no_obstacle()?;
    outcome(&plan.report)?;

    // With `--partial`, obstacles do not prevent the restore, but it would still be incomplete.
    let Some(obstacle) = plan.obstacles.first() else { return Ok(()) };
    screen.say(format!("the restore would be incomplete: {obstacle}"));
    Err(Failure::AlreadyReported(FAILED))
}

/// Prints the result of a dry run.
///
/// `written` has the name of each file that would be written, and whether it would replace an
/// existing file. `present` counts the files that are already there. The rest of the plan is given
/// twice: as `lines` for text output, and as the object `summary` for JSON output.
pub(in crate::cli) fn dry_run(
    screen: &Screen,
    written: &[(&str, bool)],
    present: usize,
    lines: &[String],
    mut summary: Value,
) -> Result<(), Failure> {
    let names = |replacing: bool| {
        let selected = written.iter().filter(|(_, replaces)| *replaces == replacing);
        Vec::from_iter(selected.map(|(name, _)| *name))
    };
    if screen.is_json() {
        summary["dry_run"] = true.into();
        summary["present"] = present.into();
        summary["store"] = names(false).into();
        summary["replace"] = names(true).into();
        return Ok(screen.print_json(&summary)?);
    }

    let mut out = screen.out();
    for (name, replaces) in written {
        writeln!(out, "{} {}", if *replaces { "replace" } else { "store" }, escape_control(name))?;
    }
    for line in lines {
        writeln!(out, "{}", escape_control(line))?;
    }
    out.flush()?;

    let count = files(written.len());
    let replaced = names(true).len();
    screen.say(format!("would restore {count}, replacing {replaced}; {present} already there"));
    Ok(())
}

/// Prints the final report of a restore. Fails if anything was not restored.
pub(super) fn restore(screen: &Screen, report: &RestoreReport) -> Result<(), Failure> {
    let RestoreReport { stored, present, failed, not_tried, .. } = report;
    for doubt in &report.doubts {
        warn(doubt);
    }
    warn_of_lost_attributes(report);

    // List what was left out or has failed, and which buckets were configured.
    if !screen.is_json() {
        for line in left_out(&report.left_out) {
            screen.say(format!("left out: {line}"));
        }
    }
    print_failures(failed);
    print_unconfigured(&report.unconfigured_buckets);
    if !report.configured_buckets.is_empty() && !screen.is_json() {
        screen.say(format!(
            "the saved settings, including any public access and expiry rules, apply to {}",
            some_of(&report.configured_buckets)
        ));
    }

    let mut message = format!("{} restored, {present} already there", files(*stored));
    if !failed.is_empty() {
        message += &format!(", {} failed", failed.len());
    }
    if *not_tried > 0 {
        let advice = if failed.iter().any(|file| file.error.is_outage()) {
            "repeat the command to continue"
        } else {
            "correct the errors above first"
        };
        message += &format!(", {not_tried} not tried: {advice}");
    }
    screen.show(report, message)?;
    outcome(report)
}

/// Warns of the attributes and folder markers that a restore has not restored.
fn warn_of_lost_attributes(report: &RestoreReport) {
    let skipped_markers = &report.skipped_markers;

    // Some files have their content, but lack saved attributes. List those files by attribute, and
    // explain the cause: either the file existed already, or the cluster is too old.
    let mut lacking = BTreeMap::<_, Vec<_>>::new();
    for loss in &report.losses {
        for what in &loss.lacks {
            lacking.entry(*what).or_default().push(&loss.name);
        }
    }
    for (what, names) in &lacking {
        warn(format!("not restored: `{what}` of {}: {}", files(names.len()), some_of(names)));
    }
    if !skipped_markers.is_empty() {
        warn(format!(
            "not restored: the markers of folders and buckets (empty files that hold their \
             attributes): {}",
            some_of(skipped_markers)
        ));
    }
    if report.losses.iter().any(|it| it.was_present) {
        warn("a file that was already there gets its saved attributes only with --replace");
    }
    if report.losses.iter().any(|it| !it.was_present) || !skipped_markers.is_empty() {
        warn(
            "attributes and folder markers require feature level 3, and tags require level 4; \
             see `jangada upgrade`",
        );
    }
}

/// Names the `buckets` whose settings could not be restored, each with its error.
fn print_unconfigured(buckets: &[FailedFile]) {
    for FailedFile { name, error, .. } in buckets {
        warn(format!("not restored: the settings of the bucket `{name}`: {error}"));
    }
}

/// Returns an error if anything was not restored, or if the backup was corrupted or edited. If all
/// failures have the same exit code, the error has that code, and otherwise the general `FAILED`.
fn outcome(report: &RestoreReport) -> Result<(), Failure> {
    let mut codes =
        report.failed.iter().chain(&report.unconfigured_buckets).map(|file| code_of(&file.error));
    match codes.next() {
        None if !report.is_altered => Ok(()),
        // `UNAVAILABLE` would tell a script that nothing was changed, but some files were stored.
        Some(UNAVAILABLE) if report.stored > 0 => Err(Failure::AlreadyReported(FAILED)),
        Some(first) if codes.all(|code| code == first) => Err(Failure::AlreadyReported(first)),
        _ => Err(Failure::AlreadyReported(FAILED)),
    }
}

/// Describes the locks, unfinished uploads, access keys and limits that the saved cluster had, but
/// that the restore leaves out. Returns one line for each of these kinds. If a field of `found` is
/// `None`, the backup does not record whether the cluster had anything of that kind.
fn left_out(found: &LeftOut) -> impl Iterator<Item = String> {
    let line_for = |kind: &str, names: &Option<Vec<String>>| match names {
        None => Some(format!("{kind}, if there were any")),
        Some(names) if names.is_empty() => None,
        Some(names) => Some(format!("the {kind} {}", some_of(names))),
    };
    let limits = match found.limits {
        None => Some("limits, if they were changed".to_owned()),
        Some(NewLimits { file_bytes, store_bytes, files, .. }) => {
            let all = [("file-size", file_bytes), ("store-size", store_bytes), ("files", files)];
            let flags =
                all.into_iter().filter_map(|(flag, limit)| Some(format!(" --{flag} {}", limit?)));
            let flags: String = flags.collect();
            if flags.is_empty() {
                None
            } else {
                Some(format!("the limits, which `jangada limits{flags}` sets again"))
            }
        }
    };
    let lines = [
        line_for("locks", &found.locks),
        line_for("unfinished uploads", &found.uploads),
        line_for("access keys", &found.keys).map(|keys| keys + " (see --credentials)"),
        limits,
    ];
    lines.into_iter().flatten()
}

fn print_failures(failed: &[FailedFile]) {
    for FailedFile { name, error, .. } in failed {
        match error {
            // These errors name the file themselves.
            Error::Refused(_) | Error::Damaged(_) => warn(error),
            _ => warn(format!("`{name}`: {error}")),
        }
    }
}

/// Prints on standard error, also with `--quiet`.
fn warn(message: impl std::fmt::Display) {
    print_error(&format!("jangada: {message}"));
}

/// Lists the first few `names` for a message, and counts the rest.
pub(in crate::cli) fn some_of(names: &[impl AsRef<str>]) -> String {
    let first: Vec<_> =
        names.iter().take(MAX_NAMES_SHOWN).map(|it| format!("`{}`", it.as_ref())).collect();
    match names.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more (`-o json` names all)", first.join(", ")),
    }
}
