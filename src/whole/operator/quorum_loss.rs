//! Simulates a cluster that loses the disks of a majority, or of all servers. The operator runs
//! `doctor`, and follows its advice. The new cluster must have the newest data that has survived,
//! on a disk or in the archive. It must not grant any access that this data shows to be revoked.
//!
//! The activity has a cluster of its own. The *survivors*, the servers that keep their disks, stop
//! one by one while clients make a few changes, and the archive is written only on request. So the
//! survivors and the archive each hold the changes up to a different moment, and `doctor` has to
//! find out which of them has the newest data.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use jangada_archive::internal::{Archive, Bucket, MemoryBucket};
use jangada_client::internal::RestoreOptions;
use jangada_client::internal::prelude::*;
use jangada_client::{Client, Finding, KeyRequest};
use jangada_engine::Consistency;
use jangada_files::{Attributes, BucketChange};
use jangada_raft::ServerId;
use tokio::time::timeout;

use super::disasters::{STAYS, switch_off};
use super::found;
use super::salvage::start_salvaged;
use crate::cluster::Cluster;
use crate::cluster::machine::{Downtime, Machine, Signal};
use crate::cluster::waiting::{catch_up, eventually, heal};
use crate::random::Rng;
use crate::setup::{KEY, Setup};
use crate::violation::{Check, Violation, ensure};

const PROPERTY: &str = "advice_saves_the_newest_data";
/// The name of the application's token, of its access key, and of its public bucket.
const APPLICATION: &str = "application";
/// The name of the access key that `Event::CreateKey` creates.
const LATER_KEY: &str = "later";
/// The data directory that a salvage creates.
const SALVAGED: &str = "/var/lib/salvaged";

/// An object store without faults.
#[derive(Default)]
struct ObjectStore(Arc<MemoryBucket>);

/// What happens before the disaster.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Event {
    /// A client writes the file with this number.
    Write(u64),
    /// An administrator creates a second access key.
    CreateKey,
    RevokeToken,
    RevokeKey,
    /// An administrator ends the public access to the application's bucket.
    MakePrivate,
    /// The leader writes a restore point.
    Archive,
    /// The next of the servers whose disks survive is switched off.
    StopSurvivor,
}

/// What `doctor` recommends.
#[derive(Debug)]
enum Advice {
    /// Start the servers that have not responded, because they may have later data.
    StartTheOthers,
    /// Salvage the disk of this server.
    Salvage(ServerId),
    /// Restore the restore point with this name.
    Restore(String),
}

/// The state of one run of this activity.
struct Trial {
    /// The cluster that loses its disks.
    old: Cluster,
    /// The servers whose disks survive, in the order in which they stop.
    survivors: Vec<Rc<Machine>>,
    /// The guards that keep the stopped survivors from restarting.
    downtimes: Vec<(ServerId, Downtime)>,
    /// The events whose effects must outlast the disaster: all events up to the last one that has
    /// reached a surviving disk or the archive.
    survived: Vec<Event>,
}

/// Runs the activity, beside the simulation's `main` cluster.
pub(crate) async fn lose_quorum(main: &Cluster, rng: &mut Rng) -> Check {
    let mut trial = Trial::found(main, rng).await?;
    trial.perform_events(rng).await?;
    trial.lose_disks(rng).await;

    let new = trial.recover(rng).await?;
    resolve_findings(&new, rng).await?;
    trial.check(&new, rng).await?;

    // A restart must bring back neither the revoked access nor a dismissed finding.
    for machine in new.machines() {
        machine.stop(*rng.pick(&[Signal::Terminate, Signal::PowerOff])).await;
    }
    heal(&new, rng).await?;
    let findings = open_findings(&new, rng).await?;
    ensure!(findings.is_empty(), PROPERTY, "after a restart, `doctor` finds {findings:?}");
    trial.check(&new, rng).await?;

    switch_off(&new).await;
    Ok(())
}

/// Returns the object store for a server's archive. `lasting` returns one value that a cluster
/// shares with its successors, so the recovered cluster finds the archive of the old one.
fn open_archive(cluster: &Cluster, _: &mut Rng) -> Arc<dyn Bucket> {
    cluster.lasting::<ObjectStore>().0.clone()
}

impl Trial {
    /// Starts a cluster in which an application has a token, an access key and a public bucket.
    async fn found(main: &Cluster, rng: &mut Rng) -> Check<Self> {
        let (server_count, survivor_count) =
            *rng.pick(&[(3, 0), (3, 1), (3, 1), (3, 1), (5, 1), (5, 2), (5, 2)]);
        let mut setup = Setup::random(rng);
        setup.founders = (1..=server_count).map(ServerId).collect();
        setup.init_level = None;
        setup.has_replicas_file = false;
        setup.has_archive = survivor_count == 0 || rng.chance(0.7);
        setup.archives_rarely = true;
        // This cluster has a network of its own, and shares only the trace and the event counts
        // with `main`.
        let old = main.unrelated(setup, open_archive, rng);
        found(&old, rng)?;
        heal(&old, rng).await?;

        let client = old.client(rng);
        client.create_key(&reader(APPLICATION)).await.map_err(failed)?;
        client.create_token(APPLICATION, &["read"], None).await.map_err(failed)?;
        client.create_bucket_with(APPLICATION, &public_prefixes(&[""])).await.map_err(failed)?;

        let mut candidates = old.machines();
        let mut survivors = Vec::new();
        for _ in 0..survivor_count {
            let position = rng.below(candidates.len() as u64) as usize;
            survivors.push(candidates.remove(position));
        }
        Ok(Self { old, survivors, downtimes: Vec::new(), survived: Vec::new() })
    }

    /// Performs the events in a random order, and records which of them reach a surviving disk or
    /// the archive.
    async fn perform_events(&mut self, rng: &mut Rng) -> Check {
        let mut events =
            vec![Event::CreateKey, Event::RevokeToken, Event::RevokeKey, Event::MakePrivate];
        events.extend((0..4).map(Event::Write));
        events.extend(self.survivors.iter().map(|_| Event::StopSurvivor));
        if self.old.setup.has_archive {
            events.push(Event::Archive);
        }

        let mut done = Vec::new();
        while !events.is_empty() {
            let event = events.remove(rng.below(events.len() as u64) as usize);
            self.old.note(format_args!("before the disaster: {event:?}"));
            self.perform(event, rng).await?;
            done.push(event);
            // A restore point, or the disk of a stopped survivor, preserves all events so far.
            if matches!(event, Event::Archive | Event::StopSurvivor) {
                self.survived.clone_from(&done);
            }
        }
        Ok(())
    }

    async fn perform(&mut self, event: Event, rng: &mut Rng) -> Check {
        let client = self.old.client(rng);
        let result = match event {
            Event::Write(number) => {
                let name = file_name(number);
                let content = Bytes::from(name.clone());
                client.put_bytes(&name, content, Attributes::default()).await.map(drop)
            }
            Event::CreateKey => client.create_key(&reader(LATER_KEY)).await.map(drop),
            Event::RevokeToken => client.revoke_token(APPLICATION).await.map(drop),
            Event::RevokeKey => {
                let keys = client.keys().await.map_err(failed)?;
                let key = keys.iter().find(|key| key.name == APPLICATION);
                client.revoke_key(&key.ok_or_else(|| failed("the key is gone"))?.id).await
            }
            Event::MakePrivate => client.configure_bucket(APPLICATION, &public_prefixes(&[])).await,
            Event::Archive => client.archive_now(|_, _| {}).await.map(drop),
            Event::StopSurvivor => {
                let survivor = self.survivors[self.downtimes.len()].clone();
                catch_up(&self.old, &survivor).await?;
                self.downtimes.push((survivor.id, survivor.stop(Signal::Kill).await));
                Ok(())
            }
        };
        result.map_err(failed)
    }

    /// Restarts all servers but the survivors with empty disks. Each survivor either starts again
    /// or stays down, at random.
    async fn lose_disks(&mut self, rng: &mut Rng) {
        let mut lost = self.old.machines();
        lost.retain(|machine| self.survivors.iter().all(|it| it.id != machine.id));
        let mut downtimes = Vec::new();
        for machine in &lost {
            downtimes.push(machine.stop(Signal::PowerOff).await);
        }

        self.old.healed.set(false);
        // `rejoin` deletes the data directory, and runs `jangada join`.
        for machine in &lost {
            machine.rejoin(&self.old).await;
        }

        // A survivor starts again if its guard is dropped here.
        self.downtimes.retain(|_| rng.chance(0.5));
    }

    /// Follows the advice of `doctor`, and returns the new cluster.
    async fn recover(&mut self, rng: &mut Rng) -> Check<Cluster> {
        let mut advice = self.ask_doctor(rng).await?;
        if matches!(advice, Advice::StartTheOthers) {
            // Dropping the guards starts the remaining survivors.
            self.downtimes.clear();
            advice = self.ask_doctor(rng).await?;
        }
        switch_off(&self.old).await;

        match advice {
            // Sometimes the operator ignores the advice, and salvages a disk although the archive
            // is newer.
            Advice::Restore(_) if !self.survivors.is_empty() && rng.chance(0.5) => {
                self.salvage(rng.pick(&self.survivors).id, rng).await
            }
            Advice::Restore(point) => self.rebuild(&point, rng).await,
            Advice::Salvage(id) => self.salvage(id, rng).await,
            Advice::StartTheOthers => unreachable!("invariant: no server is down any more"),
        }
    }

    /// Waits until all servers respond, except the survivors that stay down. Then repeats `doctor`
    /// until it gives advice, and returns that advice.
    async fn ask_doctor(&self, rng: &mut Rng) -> Check<Advice> {
        let client = self.old.client(rng);
        let advice = eventually(PROPERTY, async || {
            for machine in self.old.machines() {
                if self.downtimes.iter().all(|(id, _)| *id != machine.id) {
                    self.old.get(&machine, "/v1/cluster").await?;
                }
            }
            let findings = client.diagnose().await.map_err(|error| error.to_string())?;
            let finding = findings.iter().find(|finding| finding.code == "no_leader");
            let advice = finding.and_then(|finding| Advice::read(&finding.remedy));
            advice.ok_or_else(|| format!("`doctor` has no advice in {findings:?}"))
        });
        let advice = advice.await?;
        self.old.note(format_args!("`doctor` advises {advice:?}"));

        // `doctor` must ask for the other servers to be started if, and only if, some are down.
        let asks_to_start_others = matches!(advice, Advice::StartTheOthers);
        let is_any_down = !self.downtimes.is_empty();
        ensure!(asks_to_start_others == is_any_down, PROPERTY, "the advice is {advice:?}");
        Ok(advice)
    }

    /// Creates a new cluster from the disk of the survivor `id`. Checks that `doctor` warns that
    /// revoked access may be back, and that the surviving revocations are in force.
    async fn salvage(&self, id: ServerId, rng: &mut Rng) -> Check<Cluster> {
        let survivor = self.survivors.iter().find(|it| it.id == id);
        let survivor = survivor.ok_or_else(|| failed(format!("{id} has no data to salvage")))?;
        let result = survivor.drive.salvage(survivor.data, SALVAGED.as_ref(), rng.uuid());
        let (salvage, corruption) = result.map_err(failed)?;
        let new = start_salvaged(&self.old, survivor, SALVAGED, &salvage, &corruption, rng).await?;

        let findings = open_findings(&new, rng).await?;
        let warns = findings.iter().any(|finding| finding.code == "access_may_be_back");
        ensure!(warns, STAYS, "after a salvage, `doctor` finds only {findings:?}");
        // Even revocations that reached only the archive must already be in force, because the
        // salvaged server reads them from there without the operator's help.
        self.check_access(&new.client(rng)).await?;
        new.count("salvages after advice");
        Ok(new)
    }

    /// Bootstraps a new cluster, and restores the restore point `point` into it.
    async fn rebuild(&self, point: &str, rng: &mut Rng) -> Check<Cluster> {
        let mut setup = self.old.setup.clone();
        setup.uuid = rng.uuid();
        setup.founders.truncate(*rng.pick(&[1, 3]));
        let new = self.old.successor(setup);
        found(&new, rng)?;
        heal(&new, rng).await?;

        // Restore twice. A short timeout may interrupt the first restore, and the second must
        // complete it.
        let client = new.client(rng);
        if timeout(rng.millis(1..150), restore(&new, &client, point)).await.is_err() {
            new.count("rebuilds interrupted");
        }
        restore(&new, &client, point).await?;
        new.count("rebuilds after advice");
        Ok(new)
    }

    /// Checks that the recovered cluster has the effects of all events in `self.survived`.
    async fn check(&self, cluster: &Cluster, rng: &mut Rng) -> Check {
        let client = cluster.client(rng);
        for event in &self.survived {
            if let Event::Write(number) = event {
                let name = file_name(*number);
                let content = client.read_bytes(&name).await;
                let is_there = content.as_ref().is_ok_and(|content| *content == name);
                ensure!(is_there, PROPERTY, "`{name}` has survived, but is {content:?}");
            }
        }

        let keys = client.keys().await.map_err(failed)?;
        if self.survived.contains(&Event::CreateKey) {
            let has_later_key = keys.iter().any(|key| key.name == LATER_KEY);
            ensure!(has_later_key, PROPERTY, "a key is lost");
        }
        self.check_access(&client).await
    }

    /// Checks that each revocation that has survived is in force.
    async fn check_access(&self, client: &Client) -> Check {
        let tokens = client.tokens().await.map_err(failed)?;
        let has_token = tokens.iter().any(|it| it.name == APPLICATION);
        let has_key = client.keys().await.map_err(failed)?.iter().any(|it| it.name == APPLICATION);
        let buckets = client.configured_buckets(Consistency::Linearizable).await.map_err(failed)?;
        let is_public = buckets.iter().any(|bucket| bucket.settings.is_public());

        for (revocation, has_access) in [
            (Event::RevokeToken, has_token),
            (Event::RevokeKey, has_key),
            (Event::MakePrivate, is_public),
        ] {
            let is_undone = has_access && self.survived.contains(&revocation);
            ensure!(!is_undone, STAYS, "the recovery has undone {revocation:?}");
        }
        Ok(())
    }
}

impl Advice {
    /// Parses the advice from the `remedy` text of a finding.
    fn read(remedy: &str) -> Option<Self> {
        if remedy.contains("start what still has its disk") {
            return Some(Self::StartTheOthers);
        }
        if let Some((before, _)) = remedy.split_once(" has the latest data") {
            let (_, id) = before.rsplit_once('S')?;
            return Some(Self::Salvage(ServerId(id.parse().ok()?)));
        }
        let (_, rest) = remedy.split_once("archive restore --credentials --at ")?;
        let (point, _) = rest.split_once('`')?;
        Some(Self::Restore(point.to_owned()))
    }
}

/// Follows the remedy of each finding that `doctor` reports after the recovery, and dismisses the
/// finding if it is still there.
async fn resolve_findings(cluster: &Cluster, rng: &mut Rng) -> Check {
    let client = cluster.client(rng);
    for finding in open_findings(cluster, rng).await? {
        match (finding.code, Advice::read(&finding.remedy)) {
            ("archive_is_newer", Some(Advice::Restore(point))) => {
                restore(cluster, &client, &point).await?;
                cluster.count("restores after a salvage");
            }
            // This finding warns that revocations may have been lost. It is only dismissed.
            ("access_may_be_back", _) => {}
            _ => return Err(failed(format!("after the recovery, `doctor` finds {finding:?}"))),
        }

        let remaining = open_findings(cluster, rng).await?;
        if let Some(name) = &finding.name
            && remaining.contains(&finding)
        {
            client.dismiss(name).await.map_err(failed)?;
        }
    }
    Ok(())
}

/// Waits until the cluster serves reads, and returns the findings of `doctor` that stay until the
/// operator dismisses them. Only those findings have a name.
async fn open_findings(cluster: &Cluster, rng: &mut Rng) -> Check<Vec<Finding>> {
    let client = cluster.client(rng);
    client.configured_buckets(Consistency::Linearizable).await.map_err(failed)?;
    let mut findings = client.diagnose().await.map_err(failed)?;
    findings.retain(|finding| finding.name.is_some());
    Ok(findings)
}

/// Runs `jangada archive restore --credentials --at POINT`.
async fn restore(cluster: &Cluster, client: &Client, point: &str) -> Check {
    let key = KEY.parse().expect("invariant: the key is long enough");
    let archive = Archive::new(cluster.lasting::<ObjectStore>().0.clone(), key);
    let points = archive.points().await.map_err(failed)?;
    let point = points.named(point).ok_or_else(|| failed(format!("{point} does not exist")))?;
    let files = point.files("", &|_| {}).await.map_err(failed)?;
    let source = files.into_backup(Arc::new(|_| {})).await.map_err(failed)?;

    let is_after_salvage = cluster.machines().iter().any(|it| it.data == Path::new(SALVAGED));
    let options =
        RestoreOptions { credentials: true, is_after_salvage, ..RestoreOptions::default() };
    let plan = client.plan_restore(&source, options).await.map_err(failed)?;
    let (report, _) = client.carry_out(plan, |_, _| {}).await.map_err(failed)?;
    ensure!(report.failed.is_empty(), PROPERTY, "the restore has failed: {report:?}");
    Ok(())
}

/// Returns the request for an access key that may read all buckets.
fn reader(name: &str) -> KeyRequest {
    let mut key = KeyRequest::new(name);
    key.read.push("*".to_owned());
    key
}

/// Returns the change that lets anyone read a bucket's files under these prefixes. The empty prefix
/// makes the whole bucket public, and an empty list makes it private.
fn public_prefixes(prefixes: &[&str]) -> BucketChange {
    let mut change = BucketChange::default();
    change.public_read = Some(prefixes.iter().map(ToString::to_string).collect());
    change
}

fn file_name(number: u64) -> String {
    format!("{APPLICATION}/{number}")
}

fn failed(why: impl std::fmt::Display) -> Violation {
    Violation::new(PROPERTY, why.to_string())
}
