//! These activities of the simulation restore backups, into their original cluster or into a new
//! one, and check the result.
//!
//! A restore may write only files that are in the backup, and may overwrite an existing file only
//! with `--replace`. Its report must list everything that it did not restore.
//!
//! The checks compare the report with the cluster's *history*, which holds the `State` of the file
//! store after each committed change.
//!
//! A `Run` is one run of the tool, which the simulation may pause or kill. `Run::excuse` accepts an
//! error of the tool if faults or other clients can explain it. `Run::unexplained` turns an error
//! into a violation.

use std::collections::BTreeMap;
use std::rc::Rc;

use jangada_client::internal::RestoreOptions;
use jangada_client::internal::prelude::*;
use jangada_client::{BackupSource, Error, FailedFile, RestoreReport};
use jangada_engine::Consistency;
use jangada_files::{FeatureLevel, FileName};
use tokio::time::sleep;

use super::backup::{Saved, hash_of, layout_of, try_backup};
use super::{Run, wait_for_files};
use crate::cluster::Cluster;
use crate::history::{File, State};
use crate::random::Rng;
use crate::violation::{Check, Violation, ensure};

/// The name of the checked property that a restore does what its dry run has predicted.
const PLAN_AGREES: &str = "dry_run_agrees";
/// The name of the checked property that a restore brings back everything in the backup, or reports
/// why it could not.
const BRINGS_ALL_BACK: &str = "restore_brings_all_back";

/// The restore of one backup. The tool may be killed and run again several times.
struct Restore<'a> {
    cluster: &'a Cluster,
    saved: &'a Saved,
    /// Whether the tool runs with `--replace`.
    replace: bool,
    /// The hash of the file content that the simulation has corrupted in the backup, if any.
    corrupted: Option<String>,
}

/// Takes a backup, and a little later restores it into the same cluster, which stays in use.
pub(crate) async fn restore(cluster: &Cluster, rng: &mut Rng) -> Check {
    wait_for_files(cluster, rng).await;
    let Some(saved) = try_backup(cluster, rng, Consistency::Linearizable).await? else {
        return Ok(());
    };

    // Rarely, corrupt the content of one file in the backup. The restore must report that.
    let corrupted = saved.files.values().find(|_| rng.chance(0.02)).map(|file| hash_of(file));
    if let Some(hash) = &corrupted {
        saved.folder.corruption(hash);
    }

    sleep(rng.millis(0..4000)).await;
    Restore { cluster, saved: &saved, replace: rng.chance(0.7), corrupted }
        .finish(rng)
        .await
        .map(drop)
}

/// Restores a backup into a healthy, empty cluster. The cluster must then have everything in the
/// backup that its feature level supports, and nothing else.
pub(crate) async fn restore_into(cluster: &Cluster, rng: &mut Rng, saved: &Saved) -> Check {
    let report = Restore { cluster, saved, replace: false, corrupted: None }.finish(rng).await?;
    let report =
        report.ok_or_else(|| Violation::new("tool_ends", "a new cluster takes no restore"))?;

    // A feature level that is too low for attributes also has stricter rules for file names, which
    // `FileName::new` checks. At such a level, files with other names cannot be restored.
    let state = cluster.history.latest();
    let keeps_all = keeps_attributes(&state);
    let expected_names = saved.files.keys().filter(|name| keeps_all || FileName::new(name).is_ok());

    // Collect the restored files. The backup's expiry rules were restored too, and may have deleted
    // some of those files already. So also take the files from the state just before each log entry
    // that has applied the rules.
    let states = cluster.history.states_since(0);
    let before_expiry =
        states.windows(2).filter(|pair| pair[1].expired_by.is_some()).map(|pair| &pair[0]);
    let files: BTreeMap<_, _> =
        before_expiry.chain([&state]).flat_map(|it| (*it.files).clone()).collect();

    ensure!(
        state.buckets == saved.buckets || !state.has_settings(),
        BRINGS_ALL_BACK,
        "the settings {:?} are restored as {:?}",
        saved.buckets,
        state.buckets
    );
    let has_all = files.keys().eq(expected_names)
        && files.iter().all(|(name, file)| is_restored(&saved.files[name], file, keeps_all));
    ensure!(
        has_all,
        BRINGS_ALL_BACK,
        "{:?} is restored as {:?}: {report:?}",
        saved.files,
        state.files
    );

    cluster.count(if keeps_all {
        "restores into a new cluster"
    } else {
        "restores at a low level"
    });
    Ok(())
}

/// Restores keys, tokens and limits into a healthy cluster, after up to two interrupted runs. The
/// cluster may refuse a credential only because its feature level is too low, and only if the dry
/// run has predicted that.
pub(crate) async fn restore_credentials(cluster: &Cluster, rng: &mut Rng, saved: &Saved) -> Check {
    let expects_refusals = plan_credentials(cluster, rng, saved).await?;
    for runs_left in (0..=rng.below(3)).rev() {
        let run = Run::new(cluster, rng, "restore --credentials".to_owned(), runs_left > 0);
        let source = BackupSource::read(saved.folder.clone()).await;
        let source = source.map_err(|error| run.unexplained(error))?;
        if let Some(report) = run.wait_for(run.client.restore_credentials(&source)).await? {
            let report = report.map_err(|error| run.unexplained(error))?;
            let all_need_upgrade =
                report.refused.iter().all(|refusal| refusal.error.code() == "needs_upgrade");
            ensure!(all_need_upgrade, BRINGS_ALL_BACK, "{report:?}");
            let has_refusals = !report.refused.is_empty();
            ensure!(has_refusals == expects_refusals, PLAN_AGREES, "{report:?}");
        }
    }
    cluster.count("credentials restored");
    Ok(())
}

/// Returns whether a dry run finds credentials that cannot be restored. If so, checks that a
/// restore without `--partial` is refused, and changes no token.
async fn plan_credentials(cluster: &Cluster, rng: &mut Rng, saved: &Saved) -> Check<bool> {
    let run = Run::new(cluster, rng, "restore --credentials --dry-run".to_owned(), false);
    let failed = |error| run.unexplained(error);
    let source = BackupSource::read(saved.folder.clone()).await.map_err(failed)?;
    let options = RestoreOptions { credentials: true, ..RestoreOptions::default() };
    let plan = run.client.plan_restore(&source, options).await.map_err(failed)?;
    if plan.credential_obstacles().is_empty() {
        return Ok(false);
    }

    let before = run.client.tokens().await.map_err(failed)?;
    // `carry_out` runs the planned restore for real.
    let is_refused = run.client.carry_out(plan, |_, _| {}).await.is_err();
    let after = run.client.tokens().await.map_err(failed)?;
    ensure!(is_refused && before == after, PLAN_AGREES, "{before:?} have become {after:?}");
    cluster.count("restores refused by their plan");
    Ok(true)
}

impl Restore<'_> {
    /// Runs `restore` to its end, after up to two interrupted runs. Returns the report of the
    /// last run, or `None` if that run has failed or timed out.
    async fn finish(&self, rng: &mut Rng) -> Check<Option<RestoreReport>> {
        for _ in 0..rng.below(3) {
            self.run(rng, true).await?;
            sleep(rng.millis(0..1000)).await;
        }
        self.run(rng, false).await
    }

    /// Runs `restore` once, and checks it. If `interrupted`, the tool is killed early. Returns its
    /// report, or `None` if it was killed or has failed.
    async fn run(&self, rng: &mut Rng, interrupted: bool) -> Check<Option<RestoreReport>> {
        let Self { cluster, saved, replace, .. } = *self;
        let command = if replace { "restore --replace" } else { "restore" };
        let run = Run::new(cluster, rng, command.to_owned(), interrupted);
        let source = BackupSource::read(saved.folder.clone()).await;
        let source = source.map_err(|error| run.unexplained(error))?;

        let call = cluster.history.begin(run.command.clone());
        let outcome = run.wait_for(run.client.restore_from(&source, replace, |_, _| {})).await?;
        // These are all states that the store had during the run, beginning with the one before it.
        let states = call.states();
        let report = match outcome.transpose() {
            Ok(report) => report,
            // A restore that ends with an error must have stored nothing. So the history is told of
            // no change, and would report one as a violation. For a conflict, `call.saw` also
            // checks that the store had a conflicting file during the run.
            Err(error @ Error::Conflict(_)) if !replace => {
                run.note(&error);
                return call.saw(error, |state| self.conflicts_with(state)).map(|()| None);
            }
            Err(error) => return run.excuse(&error).map(|()| None),
        };

        // Tell the history which changes this run may have made. The restore may write only saved
        // files. It may overwrite a file only with `--replace`, and never a lock. Unless it has
        // finished without failures (`is_done`), its requests may still take effect later.
        let files = saved.files.clone();
        let keeps_all = keeps_attributes(&states[0]);
        let is_done = report
            .as_ref()
            .is_some_and(|it| it.failed.is_empty() && it.unconfigured_buckets.is_empty());
        call.may_change_many(is_done, move |name, before, after| {
            let may_write = before.is_none_or(|before| replace && before.lock.is_none());
            let (Some(saved), Some(file)) = (files.get(name), after) else { return false };
            may_write && is_restored(saved, file, keeps_all)
        });

        if let Some(report) = &report {
            self.check_files(&run, report, &states)?;
            self.check_settings(&run, report, &states)?;
        }
        Ok(report)
    }

    /// Returns whether `state` has a file whose content differs from the saved file of that name.
    fn conflicts_with(&self, state: &State) -> bool {
        let mut files = self.saved.files.iter();
        files.any(|(name, saved)| state.file(name).is_some_and(|it| it.content != saved.content))
    }

    /// Checks that each bucket has got its settings, or that the report says why not.
    fn check_settings(&self, run: &Run<'_>, report: &RestoreReport, states: &[Rc<State>]) -> Check {
        for (name, mut saved) in self.saved.buckets.clone() {
            let unconfigured = report.unconfigured_buckets.iter().find(|it| it.name == name);
            match unconfigured.map(|it| &it.error) {
                // Without `--replace`, a bucket keeps the different settings that it already has.
                Some(Error::Conflict(_)) if !self.replace => {}
                Some(error) => run.excuse(error)?,
                // A restore that gives up on the files does not get to the settings.
                None if !report.failed.is_empty() && !report.configured_buckets.contains(&name) => {
                }
                None => {
                    // Compare only what the settings mean, and not how an S3 client phrased them.
                    saved.s3_wording.clear();
                    // The saved settings may be just the defaults, as after a bucket was made
                    // private again. Without `--replace`, there is then nothing to restore.
                    if !self.replace && saved == Default::default() {
                        continue;
                    }
                    let was_restored = states.iter().any(|state| state.settings(&name) == saved);
                    ensure!(
                        was_restored,
                        BRINGS_ALL_BACK,
                        "`{name}` never had {saved:?}: {report:?}"
                    );
                    self.cluster.count("settings restored");
                }
            }
        }
        Ok(())
    }

    /// Checks what a report says about the files against the states that the store had during the
    /// run.
    fn check_files(&self, run: &Run<'_>, report: &RestoreReport, states: &[Rc<State>]) -> Check {
        let RestoreReport { stored, present, failed, not_tried, skipped_markers, losses, .. } =
            report;
        run.note(format_args!("{stored} stored, {present} present, {} failed", failed.len()));
        for _ in 0..*stored {
            self.cluster.count("files restored");
        }

        // The report must account for every saved file. A file is `present` if the store already
        // had it with the same content. A *marker* is an empty file that stands for a folder.
        let counted = stored + present + failed.len() + not_tried + skipped_markers.len();
        let all = self.saved.files.len();
        ensure!(counted == all, BRINGS_ALL_BACK, "{all} files were saved: {report:?}");

        // Each file that the report lists as failed needs a cause. Every other file that the
        // restore has tried must have been in the store at some moment, with its saved content and
        // attributes. It may lack only the attributes that the report lists as lost.
        for (name, saved) in &self.saved.files {
            let mut versions = states.iter().filter_map(|state| state.file(name));
            let is_corrupted = self.corrupted.as_ref().is_some_and(|hash| *hash == hash_of(saved));
            // `FileName::new` accepts only the names that the lowest feature level allows.
            let name_needs_upgrade = !keeps_attributes(&states[0]) && FileName::new(name).is_err();
            let failure = failed.iter().find(|failure| failure.name == *name);
            match failure.map(|FailedFile { error, .. }| error) {
                Some(Error::Damaged(_)) if is_corrupted => {}
                _ if is_corrupted => {
                    return Err(Violation::new(
                        "backup_verifies",
                        format!("the damage to `{name}` is not reported"),
                    ));
                }
                // A restore never overwrites a lock.
                Some(Error::Conflict(_)) if versions.any(|file| file.lock.is_some()) => {}
                Some(error) => run.excuse(error)?,
                // The restore may have given up before this file, or skipped it as a folder marker
                // that the feature level does not allow.
                None if *not_tried > 0
                    || (name_needs_upgrade && skipped_markers.contains(name)) => {}
                None => {
                    let is_reported = |attribute| {
                        losses
                            .iter()
                            .any(|loss| loss.name == *name && loss.lacks.contains(&attribute))
                    };
                    let was_there = versions.any(|file| {
                        file.content == saved.content
                            && lost_attributes(saved, file).all(is_reported)
                    });
                    ensure!(was_there, BRINGS_ALL_BACK, "`{name}` was never as saved: {report:?}");
                }
            }
        }
        Ok(())
    }
}

/// Returns whether the feature level of `state` is high enough to store the attributes of files.
fn keeps_attributes(state: &State) -> bool {
    state.level >= FeatureLevel::ATTRIBUTES
}

/// Returns whether `file` is a correct restore of `saved`. It must have the same content. If the
/// cluster can store attributes (`keeps_all`), it must also have the same attributes and parts. The
/// restore may add a missing modification time, and a missing ETag of a multipart file.
fn is_restored(saved: &File, file: &File, keeps_all: bool) -> bool {
    let mut attributes = saved.attributes.clone();
    attributes.modified = attributes.modified.or(file.attributes.modified);
    if !saved.parts.is_empty() {
        attributes.etag = attributes.etag.or_else(|| file.attributes.etag.clone());
    }
    let has_all = file.attributes == attributes && layout_of(file) == layout_of(saved);
    file.content == saved.content && (has_all || !keeps_all)
}

/// Returns the attributes of `saved` that `file` has lost, by the names that a restore report uses.
fn lost_attributes(saved: &File, file: &File) -> impl Iterator<Item = &'static str> {
    fn is_lost<T: Default + PartialEq>(saved: &T, found: &T) -> bool {
        *saved != T::default() && saved != found
    }
    let old = &saved.attributes;
    let new = &file.attributes;
    let [old_headers, new_headers] = [old, new].map(|attributes| {
        Vec::from_iter(attributes.headers.iter().filter(|(name, _)| !name.starts_with("x-amz-")))
    });
    let all = [
        ("modified", is_lost(&old.modified, &new.modified)),
        ("mode", is_lost(&old.mode, &new.mode)),
        ("content_type", is_lost(&old.content_type, &new.content_type)),
        ("metadata", is_lost(&old.metadata, &new.metadata)),
        ("s3_headers", is_lost(&old_headers, &new_headers)),
        ("tags", is_lost(&old.tags(), &new.tags())),
        ("acl", is_lost(&old.has_public_acl(), &new.has_public_acl())),
        ("s3_etag", is_lost(&old.etag, &new.etag)),
        ("s3_checksum", is_lost(&old.checksum, &new.checksum)),
        ("layout", is_lost(&saved.parts.len(), &file.parts.len())),
    ];
    all.into_iter().filter_map(|(name, is_lost)| is_lost.then_some(name))
}
