//! Runs the commands that read, copy, append, back up or restore on a corrupted cluster in the
//! whole-server simulation, and compares each outcome with the `Model`.
//!
//! The `Model` knows what each file must contain. The corruption targets a test file, the *victim*,
//! and a copy of it, the *twin*. The commands copy and repair the victim, and append to the twin.
//! Some cases corrupt an unrelated *second* file as well. A file is *at risk* if the corruption may
//! have made it unreadable. A command may fail only on such a file.
//!
//! Two helpers check a command's result. `succeeds` turns every error into a violation.
//! `Model::excuse` does the same, but returns `None` if the error reports the corruption of a file
//! that is at risk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use jangada_client::internal::RestoreOptions;
use jangada_client::internal::api::{CHECKUP, Checkup};
use jangada_client::internal::prelude::*;
use jangada_client::{Backup, BackupSource, Client, Content, Precondition};
use jangada_engine::{ClientError, Consistency};
use jangada_files::Refusal;
use tokio::time::sleep;

use super::case::{Archive, Case, Cure, Moment};
use super::model::{FOLDER, Model, TWIN, VICTIM, succeeds};
use super::{SNAPSHOT_TIME, open_archive};
use crate::archive::points_in;
use crate::cluster::Cluster;
use crate::cluster::machine::Signal;
use crate::cluster::waiting::{catch_up, eventually, heal};
use crate::network::{Effect, Hosts};
use crate::random::Rng;
use crate::setup::FREQUENT_SCRUB;
use crate::tools::{Folder, sync_up};
use crate::users::native;
use crate::violation::{Check, ensure};

// The names of the properties that are checked.
const CONTAINED: &str = "corruption_is_contained";
const REPORTED: &str = "corruption_is_reported";

/// The time within which a server that has noticed corruption saves a new, intact snapshot.
const SETTLING_TIME: Duration = Duration::from_secs(5);
/// How long a native client waits for an append, which may have to wait for a repair.
const REPAIR_TIME: Duration = Duration::from_secs(30);
/// Before a server completes an upload, it verifies the parts, except for recently written ones.
/// After a pause of this length, no part counts as recent, so a corrupted part is found.
const UPLOAD_PAUSE: Duration = Duration::from_secs(3);

/// A command to run on the corrupted cluster. Any of them may be the first to encounter the
/// corruption.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Command {
    Read,
    ReadRanges,
    Copy,
    Append,
    CompleteUpload,
    UploadDuplicate,
    Backup,
    ArchiveNow,
    Restart,
}

impl Command {
    pub(super) const ALL: [Self; 9] = [
        Self::Read,
        Self::ReadRanges,
        Self::Copy,
        Self::Append,
        Self::CompleteUpload,
        Self::UploadDuplicate,
        Self::Backup,
        Self::ArchiveNow,
        Self::Restart,
    ];
}

/// One case that is being run on a cluster.
pub(super) struct Trial<'a> {
    cluster: &'a Cluster,
    case: Case,
    pub(super) model: Model,
    /// A backup from before the corruption.
    backup: Arc<Folder>,
    /// The content of each file in that backup, by name.
    saved: BTreeMap<String, Bytes>,
    /// Whether the servers run with an archive.
    has_archive: bool,
}

impl<'a> Trial<'a> {
    pub(super) fn new(cluster: &'a Cluster, case: Case, model: Model) -> Self {
        Self {
            cluster,
            case,
            saved: model.files.clone(),
            model,
            backup: Arc::default(),
            has_archive: case.begins_with_archive(),
        }
    }

    /// Saves the intact files in a backup, and in the archive.
    pub(super) async fn prepare(&mut self, rng: &mut Rng) -> Check {
        let client = self.cluster.client(rng);
        back_up(&client, &self.backup).await?;
        if self.case.archive == Archive::Outdated {
            self.archive_under_other_names(&client, rng).await?;
        } else {
            self.archive_now(&client).await?;
        }

        // With `Archive::Late`, the first start after the corruption switches the archive on. If
        // the servers are corrupted while they are stopped, that start comes before the first
        // command, so all commands run with an archive.
        if self.case.archive == Archive::Late && self.case.moment == Moment::Stopped {
            self.has_archive = true;
        }
        Ok(())
    }

    /// Makes the archive outdated: writes a restore point, and then changes the name or at least
    /// the revision of each file. The archive then has the files' contents, but not the current
    /// blocks of the snapshot, which hold the names and revisions.
    async fn archive_under_other_names(&self, client: &Client, rng: &mut Rng) -> Check {
        const OTHER: &str = "other";
        let folder = FOLDER.trim_end_matches('/');

        // Rename the folder and rename it back. Take the restore point either before the two
        // renames, or between them.
        let archives_between = rng.chance(0.5);
        if !archives_between {
            self.archive_now(client).await?;
        }

        succeeds(client.rename_folder(folder, OTHER).await)?;
        if archives_between {
            succeeds(client.archive_now(|_, _| {}).await)?;
        }
        succeeds(client.rename_folder(OTHER, folder).await).map(drop)
    }

    /// Copies the victim or uploads it again, while its bytes are only in memory and in the log.
    pub(super) async fn build_on_recent_file(&mut self, rng: &mut Rng) -> Check {
        let client = self.cluster.client(rng);
        if rng.chance(0.5) {
            self.copy(&client, "kept/early-copy").await
        } else {
            self.model.put(&client, "kept/early-duplicate", self.saved[VICTIM].clone()).await
        }
    }

    pub(super) async fn run(&mut self, command: Command, rng: &mut Rng) -> Check {
        self.cluster.note(format_args!("{command:?} meets the corruption"));
        let client = self.cluster.client(rng);
        match command {
            Command::Read => {
                self.read_all(rng).await?;
                self.check_report_survives_crash(rng).await
            }
            Command::ReadRanges => self.read_ranges(&client, rng).await,
            Command::Copy => self.copy(&client, "kept/copy").await,
            Command::Append => self.append(&client, rng).await,
            Command::CompleteUpload => {
                sleep(UPLOAD_PAUSE).await;
                self.model.complete_upload(&client).await
            }
            // Usually skip this command. Uploading the same bytes again repairs most kinds of
            // corrupted data, so later commands would seldom encounter any corruption.
            Command::UploadDuplicate if rng.chance(0.7) => Ok(()),
            Command::UploadDuplicate => self.model.put_duplicate(&client, self.case.block).await,
            Command::Backup => self.back_up(&client).await,
            Command::ArchiveNow => self.archive_now(&client).await,
            Command::Restart => self.restart(rng).await,
        }
    }

    /// Repairs the files as the case says. All must then be readable, also after a restart.
    pub(super) async fn cure(&mut self, rng: &mut Rng) -> Check {
        self.read_all(rng).await?;
        self.cluster.note(format_args!("the cure is {:?}", self.case.cure));
        let client = self.cluster.client(rng);
        if self.case.one_misses_cure() {
            self.write_files_without_one_server(rng).await?;
        } else {
            self.write_files(&client, rng).await?;
        }

        self.read_all(rng).await?;
        self.archive_now(&client).await?;
        self.restart(rng).await?;
        self.read_all(rng).await
    }

    /// Replaces or deletes the corrupted files.
    async fn write_files(&mut self, client: &Client, rng: &mut Rng) -> Check {
        // Overwrite the twin, because no saved copy has the bytes that were appended to it.
        self.model.put(client, TWIN, rng.bytes(10)).await?;
        if let Some((second, _)) = self.model.second {
            self.model.put(client, second, self.saved[second].clone()).await?;
        }
        match self.case.cure {
            Cure::Upload => self.model.put(client, VICTIM, self.saved[VICTIM].clone()).await?,
            Cure::Restore => self.restore(client).await?,
            Cure::Sync => sync_up(self.cluster, rng, FOLDER, &self.model.files).await?,
            Cure::Delete => {
                succeeds(client.delete(VICTIM, Precondition::Always).await)?;
                self.model.files.remove(VICTIM);
            }
        }
        self.model.at_risk.clear();
        Ok(())
    }

    /// Replaces or deletes the corrupted files while one server is cut off. The others then drop
    /// these entries from their logs, so that the server has to catch up from a snapshot.
    async fn write_files_without_one_server(&mut self, rng: &mut Rng) -> Check {
        let mut others = self.cluster.machines();
        let lagging = others.swap_remove(rng.below(self.case.servers) as usize);
        let cut = self.cluster.network.between(Hosts::only(lagging.id.0), Hosts::ALL, Effect::Cut);

        let client = self.cluster.client_of(&others, rng);
        self.write_files(&client, rng).await?;
        for _ in 0..3 {
            self.model.put(&client, "kept/later", rng.bytes(20)).await?;
            client.snapshots().await;
            sleep(SNAPSHOT_TIME).await;
        }

        drop(cut);
        catch_up(self.cluster, &lagging).await
    }

    /// Reads all files at each server. `jangada doctor` must then list each file whose read has
    /// failed, and must not list a file that is not at risk.
    async fn read_all(&self, rng: &mut Rng) -> Check {
        let mut failed = BTreeSet::new();
        for machine in self.cluster.machines() {
            let client = self.cluster.client_of(&[machine], rng);
            for (name, content) in &self.model.files {
                if !self.model.read(&client, name, 0..content.len()).await? {
                    self.cluster.count("corrupted files refused");
                    failed.insert(name.as_str());
                }
            }
        }

        let client = self.cluster.client(rng);
        eventually(REPORTED, async || {
            let all_findings = client.diagnose().await.map_err(|error| error.to_string())?;
            let findings =
                Vec::from_iter(all_findings.iter().filter(|it| it.code == "corrupted_files"));
            for (name, content) in &self.model.files {
                let is_listed = findings.iter().any(|it| it.problem.contains(&format!("`{name}`")));
                // Read an unlisted file again, because an upload of the same bytes may have
                // repaired it since its read failed.
                let is_unreported = failed.contains(name.as_str())
                    && !is_listed
                    && self.model.read(&client, name, 0..content.len()).await != Ok(true);
                let is_listed_wrongly = is_listed && !self.model.at_risk.contains(name);
                if is_unreported || is_listed_wrongly {
                    return Err(format!(
                        "the reads of {failed:?} fail, but doctor finds {findings:?}"
                    ));
                }
            }
            Ok(())
        })
        .await
    }

    /// Kills the only server right after `jangada doctor` has listed the corrupted files. The next
    /// report must list them too, although nobody has read them since.
    async fn check_report_survives_crash(&self, rng: &mut Rng) -> Check {
        // A start could switch a late archive on, or fail for a lost name.
        let may_restart = self.case.archive == Archive::Off && !self.case.must_be_noticed();
        if self.case.servers > 1 || !may_restart {
            return Ok(());
        }
        let client = self.cluster.client(rng);
        let reported = async || {
            let findings = succeeds(client.diagnose().await)?.into_iter();
            let corrupted = findings.filter(|it| it.code == "corrupted_files");
            Ok(Vec::from_iter(corrupted.map(|it| it.problem)))
        };

        let before = reported().await?;
        drop(self.cluster.machines()[0].stop(Signal::Kill).await);
        heal(self.cluster, rng).await?;
        let after = reported().await?;

        for name in &self.model.at_risk {
            let lists = |problems: &[String]| problems.concat().contains(&format!("`{name}`"));
            let is_forgotten = lists(&before) && !lists(&after);
            // Replaying an upload of the same bytes may have repaired the file.
            let is_right = !is_forgotten || self.model.is_intact(&client, name).await?;
            ensure!(is_right, REPORTED, "doctor has forgotten `{name}` in a crash");
        }
        Ok(())
    }

    async fn read_ranges(&self, client: &Client, rng: &mut Rng) -> Check {
        for (name, content) in &self.model.files {
            let start = rng.below(content.len() as u64);
            let end = rng.range(start + 1..content.len() as u64 + 1);
            self.model.read(client, name, start as usize..end as usize).await?;
        }
        Ok(())
    }

    /// Copies the victim. The command may fail because of the corruption. But a copy is a new
    /// write, so if it is acknowledged, the model expects it to be readable.
    async fn copy(&mut self, client: &Client, to: &str) -> Check {
        let copied = client.copy(VICTIM, to, None, Precondition::Absent).await;
        if self.model.excuse(VICTIM, copied)?.is_some() {
            self.model.files.insert(to.to_owned(), self.saved[VICTIM].clone());
        }
        Ok(())
    }

    /// Appends to the twin, and to the second corrupted file if there is one.
    pub(super) async fn append(&mut self, client: &Client, rng: &mut Rng) -> Check {
        self.append_to(TWIN, client, rng).await?;
        match self.model.second {
            Some((second, _)) => self.append_to(second, client, rng).await,
            None => Ok(()),
        }
    }

    /// Appends to a file. The bytes of an acknowledged append must be readable, even if earlier
    /// bytes of the file are corrupted.
    async fn append_to(&mut self, name: &str, client: &Client, rng: &mut Rng) -> Check {
        let size = *rng.pick(&[10, 100_000]);
        let added = rng.bytes(size);
        let is_appended = if self.case.appends_natively() {
            self.append_natively(name, &added, rng).await?
        } else {
            let content = Content::from_bytes(added.clone());
            let appended = client.append(name, &content, Precondition::Always, |_| {}).await;
            self.model.excuse(name, appended)?.is_some()
        };
        if !is_appended {
            return Ok(());
        }

        let before = self.model.files[name].clone();
        let range = before.len()..before.len() + size;
        self.model.files.insert(name.to_owned(), [before, added].concat().into());
        let is_readable = self.model.read(client, name, range).await?;
        ensure!(is_readable, CONTAINED, "the bytes that were just appended are corrupted");
        Ok(())
    }

    /// Appends through the native port. Returns `false` if the append is rightly refused, because
    /// the file is corrupted.
    async fn append_natively(&self, name: &str, added: &Bytes, rng: &mut Rng) -> Check<bool> {
        let client = native::connect(self.cluster, rng).await.with_timeout(REPAIR_TIME);
        match client.append_bytes(name, added.clone()).await {
            Err(ClientError::Refused(Refusal::Corrupted { name: refused }))
                if refused.as_str() == name && self.model.at_risk.contains(name) =>
            {
                Ok(false)
            }
            appended => succeeds(appended).map(|_| true),
        }
    }

    /// Takes a backup, and checks that each file is either in it or reported as corrupted.
    async fn back_up(&self, client: &Client) -> Check {
        let backup = back_up(client, &Folder::default()).await?;
        let incomplete = backup.incomplete.unwrap_or_default();
        for (name, content) in &self.model.files {
            if let Some(entry) = backup.files.iter().find(|entry| entry.name == *name) {
                let is_right = entry.hash == blake3::hash(content).to_string();
                ensure!(is_right, "corruption_is_never_served", "the backup has another `{name}`");
                continue;
            }
            ensure!(self.model.at_risk.contains(name), CONTAINED, "the backup lacks `{name}`");
            let is_named = incomplete.contains(&format!("`{name}`"));
            ensure!(is_named, REPORTED, "the backup lacks `{name}`, but says {incomplete:?}");
        }
        Ok(())
    }

    /// Takes a restore point, and checks that it has every file that is not corrupted.
    async fn archive_now(&self, client: &Client) -> Check {
        if !self.has_archive {
            return Ok(());
        }
        let attempt = async || client.archive_now(|_, _| {}).await.map_err(|it| it.to_string());
        eventually("archive_catches_up", attempt).await?;

        // This object store has no faults and ignores the random generator, so any seed will do.
        let points = points_in(open_archive(self.cluster, &mut Rng::new(0))).await?;
        let latest = succeeds(points.iter().max_by_key(|it| it.summary.index).ok_or("no point"))?;
        let found = succeeds(latest.files("", &|_| {}).await)?;
        for (name, content) in &self.model.files {
            let file = found.files.iter().find(|it| it.details.info.name.as_str() == name);
            let mut restored = None;
            if let Some(file) = file {
                restored = found.chunks.stream(&file.extents).try_concat().await.ok();
            }

            // A file may be unrestorable only if it is at risk, and the leader reports it.
            let is_right = match restored {
                Some(parts) => parts.concat() == *content,
                None => {
                    self.model.at_risk.contains(name) && self.is_reported_by_archive(name).await
                }
            };
            ensure!(is_right, CONTAINED, "{:?} does not restore `{name}`", latest.summary);
        }
        Ok(())
    }

    /// Returns whether the leader's archive status lists this file as corrupted, and so missing
    /// from the last restore point.
    async fn is_reported_by_archive(&self, name: &str) -> bool {
        let Some(leader) = self.cluster.machines().into_iter().find(|it| it.leads()) else {
            return false;
        };
        let checkup = self.cluster.get(&leader, CHECKUP).await.unwrap_or_default();
        let archive = serde_json::from_str::<Checkup>(&checkup).ok().and_then(|it| it.archive);
        archive.is_some_and(|status| status.corrupted_files.iter().any(|it| it == name))
    }

    /// Restores the backup without `--replace`.
    async fn restore(&mut self, client: &Client) -> Check {
        // The twin and the second file have been overwritten since the backup. Delete them, because
        // this restore does not replace a file that has changed.
        succeeds(client.delete(TWIN, Precondition::Always).await)?;
        if let Some((second, _)) = self.model.second {
            succeeds(client.delete(second, Precondition::Always).await)?;
        }
        let source = succeeds(BackupSource::read(self.backup.clone()).await)?;
        let early_plan = succeeds(client.plan_restore(&source, RestoreOptions::default()).await)?;
        let replace = false;
        let report = succeeds(client.restore_from(&source, replace, |_, _| {}).await)?;
        ensure!(report.failed.is_empty(), CONTAINED, "the restore fails: {report:?}");

        // The uploads of an interrupted restore can take effect after its repetition is planned.
        let (report, _) = succeeds(client.carry_out(early_plan, |_, _| {}).await)?;
        ensure!(report.failed.is_empty(), CONTAINED, "the repeated restore fails: {report:?}");
        self.model.files.extend(self.saved.clone());
        Ok(())
    }

    /// Stops the only server as soon as a read has noticed the corrupted block. While it shuts
    /// down, the server must replace the snapshot that needs this block.
    pub(super) async fn stop_after_first_read(&self, rng: &mut Rng) -> Check {
        let Some(name) = self.model.at_risk.first() else { return Ok(()) };
        let client = self.cluster.client(rng);
        let machine = &self.cluster.machines()[0];

        // Slow the disk down, or the server would finish its next snapshot before it is stopped.
        machine.drive.set_latency(Duration::from_millis(200));
        if !self.model.read(&client, name, 0..self.model.files[name].len()).await? {
            drop(machine.stop(Signal::Terminate).await);
            self.cluster.count("stops right after a failed read");
        }
        machine.drive.set_latency(Duration::ZERO);
        heal(self.cluster, rng).await
    }

    /// Restarts all servers at once.
    async fn restart(&mut self, rng: &mut Rng) -> Check {
        // A server cannot start from a snapshot with a lost name, so it must first notice the
        // corruption and take a new snapshot. Reads may be answered from memory, so wait for the
        // scrub, which periodically verifies the data on disk.
        if self.case.must_be_noticed() {
            sleep(2 * FREQUENT_SCRUB + SETTLING_TIME).await;
        }

        let signal = *rng.pick(&[Signal::Terminate, Signal::Kill, Signal::PowerOff]);
        // Each server stays down until its guard is dropped, so all are down at the same time.
        let mut downtimes = Vec::new();
        for machine in self.cluster.machines() {
            downtimes.push(machine.stop(signal).await);
        }
        drop(downtimes);

        // With `Archive::Late`, the settings were changed along with the corruption, so this start
        // switches the archive on.
        if self.case.archive == Archive::Late {
            self.has_archive = true;
        }
        heal(self.cluster, rng).await
    }
}

async fn back_up(client: &Client, folder: &Folder) -> Check<Backup> {
    succeeds(client.backup_to(folder, Consistency::Linearizable, |_, _| {}).await)
}
