//! This activity of the simulation sets the clocks of a small cluster wrong by days or decades, and
//! checks that no file expires early.
//!
//! The activity has a cluster of its own, usually of one server. In the main cluster, such clocks
//! would make every S3 signature invalid. The *true time* is what a correct clock would show.
//!
//! To protect its files, a server records its clock's readings in the file `clocks`. When the clock
//! jumps, the server does not count the jump towards the age of any file.
//!
//! The activity runs in phases. Each phase sets the clock of one server or of all, either while
//! the servers run or during a restart. It then writes files and begins uploads, none of which may
//! be deleted before its lifetime has passed in true time.
//!
//! One more file, the *witness*, shows that expiry still works. It expires one minute of true time
//! after the start, and the servers must have deleted it by the end.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use jangada_archive::internal::{Bucket, MemoryBucket};
use jangada_client::Client;
use jangada_files::{Attributes, BucketChange, ExpiryRule, MULTIPART_LIFETIME, Timestamp};
use jangada_raft::ServerId;
use tokio::time::sleep;

use super::disasters::switch_off;
use super::found;
use crate::cluster::Cluster;
use crate::cluster::machine::Signal;
use crate::cluster::waiting::{eventually, heal};
use crate::random::Rng;
use crate::setup::Setup;
use crate::violation::{Check, Violation, ensure};

/// A day, in seconds.
const DAY: i64 = 24 * 60 * 60;
const BUCKET: &str = "dumps";
const WITNESS: &str = "dumps/witness";
/// After this many days, the bucket's expiry rules delete any file, and any unfinished upload whose
/// key begins with `ruled/`.
const RULE_DAYS: u32 = 2;
/// The possible errors of a clock, in days. A clock may be ahead or behind.
const ERRORS: [i64; 4] = [10, 45, 3000, 20_000];
/// How many days of true time may pass while all servers are switched off.
const DAYS_OFF: i64 = 30;
/// How long to wait for a *sweep*, the leader's scan that deletes the expired files. This is longer
/// than the interval at which an idle leader checks whether a sweep is due.
const SWEEP_TIME: Duration = Duration::from_secs(7);
/// By how many seconds the date that the servers use for expiry lags behind their clocks.
const EXPIRY_MARGIN: i64 = 120;

/// The state of one run of this activity. All times are in seconds since 1970.
struct Trial {
    cluster: Cluster,
    client: Client,
    /// By how many seconds this cluster's true time is ahead of the simulation's wall clock.
    shift: i64,
    /// The true time at which the witness expires. Files always expire at a midnight.
    midnight: i64,
    /// By how many days the clock was wrong at the first start: positive if it was ahead, and
    /// negative if it was behind. The servers cannot detect that error, because they have no
    /// earlier reading.
    first_error: i64,
    /// The names of files and uploads, each with the true time before which it must exist.
    written: Vec<(String, i64)>,
}

/// Runs the activity, beside the simulation's `main` cluster.
pub(crate) async fn jump_clocks(main: &Cluster, rng: &mut Rng) -> Check {
    // The clock may be wrong from the first start, and the servers then believe it. If it is ahead,
    // they would delete the witness at once. In that case `check_witness_expires` writes the
    // witness later, once the clocks are correct.
    let mut trial = Trial::found(main, rng)?;
    trial.first_error = if rng.chance(0.3) { random_error(rng) } else { 0 };
    trial.set_clocks(trial.first_error, rng);
    trial.run_phase(0, rng).await?;
    if trial.first_error <= 0 {
        trial.write_witness().await?;
    }

    // Each later phase sets the clocks, with or without a restart.
    let mut error = trial.first_error;
    for phase in 1..=rng.range(2..6) {
        // Usually correct the clocks, or draw a new error. Otherwise the error stays, and so may
        // last for several restarts.
        if rng.chance(0.75) {
            error = if error != 0 && rng.chance(0.6) { 0 } else { random_error(rng) };
        }
        if rng.chance(0.5) {
            let loses_history = phase == 1 && rng.chance(0.4);
            trial.restart(error, loses_history, rng).await;
        } else {
            trial.set_clocks(error, rng);
        }
        trial.run_phase(phase, rng).await?;
    }

    if trial.cluster.machines().len() == 3 {
        trial.jump_while_one_is_away(rng).await?;
    }

    // With correct clocks, the witness must expire, and nothing may have expired early.
    trial.set_clocks(0, rng);
    trial.check_witness_expires().await?;
    trial.check_nothing_is_early()?;
    switch_off(&trial.cluster).await;
    Ok(())
}

/// Draws the error of a clock, in days. A positive error means that the clock is ahead.
fn random_error(rng: &mut Rng) -> i64 {
    rng.pick(&ERRORS) * rng.pick(&[1, -1])
}

/// Returns an object store that nobody uses, because this cluster has no archive.
fn no_archive(_: &Cluster, _: &mut Rng) -> Arc<dyn Bucket> {
    Arc::new(MemoryBucket::default())
}

impl Trial {
    /// Bootstraps the cluster. Its true time starts one minute before a midnight.
    fn found(main: &Cluster, rng: &mut Rng) -> Check<Self> {
        let mut setup = Setup::random(rng);
        setup.founders = (1..=*rng.pick(&[1, 1, 1, 2, 3, 3])).map(ServerId).collect();
        setup.init_level = None;
        setup.has_archive = false;
        // The new cluster has a network of its own, and shares only the trace and the event counts
        // with `main`.
        let cluster = main.unrelated(setup, no_archive, rng);
        found(&cluster, rng)?;

        // Take the midnight after the next, and choose `shift` so that the true time, `now +
        // shift`, is 60 seconds before it.
        let now = cluster.wall_clock().as_secs().cast_signed();
        let midnight = (now / DAY + 2) * DAY;
        let shift = midnight - 60 - now;
        let client = cluster.client(rng);
        Ok(Self { cluster, client, shift, midnight, first_error: 0, written: Vec::new() })
    }

    fn true_time(&self) -> i64 {
        self.cluster.wall_clock().as_secs().cast_signed() + self.shift
    }

    /// Makes either one clock or all clocks wrong by `error` days. In practice, all clocks are
    /// wrong together if the servers share a host, for example.
    fn set_clocks(&self, error: i64, rng: &mut Rng) {
        let id = self.cluster.any_machine(rng).id;
        let only = if rng.chance(0.5) { Some(id) } else { None };
        self.set_clocks_of(only, error);
    }

    /// Makes the clock of server `only` wrong by `error` days, and corrects the others. With
    /// `None`, makes all clocks wrong.
    fn set_clocks_of(&self, only: Option<ServerId>, error: i64) {
        for machine in self.cluster.machines() {
            let days = if only.is_none_or(|id| id == machine.id) { error } else { 0 };
            self.cluster.note(format_args!("the clock of {machine} is off by {days} days"));
            machine.skew.store((self.shift + days * DAY) * 1000, Relaxed);
        }
    }

    /// Restarts all servers, with one clock or all wrong by `error` days. With `loses_history`,
    /// each server loses its file of past clock readings, as if it was just upgraded from a release
    /// that kept none.
    async fn restart(&mut self, error: i64, loses_history: bool, rng: &mut Rng) {
        let signal = *rng.pick(&[Signal::Terminate, Signal::Kill, Signal::PowerOff]);
        // The servers start again when these guards are dropped, at the end of this function.
        let mut downtimes = Vec::new();
        for machine in self.cluster.machines() {
            downtimes.push(machine.stop(signal).await);
            if loses_history {
                machine.drive.wipe(&machine.data.join("clocks"));
            }
        }

        // Sometimes a month of true time passes while the servers are off.
        if rng.chance(0.25) {
            self.cluster.count("months off");
            self.shift += DAYS_OFF * DAY;
        }
        self.set_clocks(error, rng);
    }

    /// Makes all clocks jump forward while one server is down, and sometimes also wipes that
    /// server's disk. Then makes that server the leader, and checks that it deletes nothing early
    /// although it has not seen the jump.
    async fn jump_while_one_is_away(&mut self, rng: &mut Rng) -> Check {
        let lifetime = i64::from(RULE_DAYS) * DAY;
        let absent = self.cluster.any_machine(rng);
        let downtime = absent.stop(Signal::Terminate).await;
        if rng.chance(0.5) {
            // `rejoin` deletes the data directory, and runs `jangada join`.
            absent.rejoin(&self.cluster).await;
        }

        // Write one file before the jump and one after it. Whatever the sign of `error`, the jump
        // goes forward: with -10, from 10 days behind to correct, and with 10, from correct to 10
        // days ahead. The absent server sees only the second setting.
        let error = random_error(rng);
        for (number, days) in [error.min(0), error.max(0)].into_iter().enumerate() {
            self.set_clocks_of(None, days);
            sleep(SWEEP_TIME).await;
            self.put(&format!("{BUCKET}/unseen-{number}"), None, lifetime).await?;
        }

        drop(downtime);
        heal(&self.cluster, rng).await?;
        eventually("heals", async || {
            _ = self.client.transfer(Some(absent.id.0)).await;
            if absent.leads() { Ok(()) } else { Err(format!("{absent} does not lead")) }
        })
        .await?;
        self.cluster.count("absent servers lead");

        sleep(SWEEP_TIME).await;
        self.check_nothing_is_early()
    }

    /// Runs one phase: usually writes files and begins uploads, then waits for the leader's sweep,
    /// and checks that nothing has expired early.
    async fn run_phase(&mut self, phase: u64, rng: &mut Rng) -> Check {
        heal(&self.cluster, rng).await?;
        if phase == 0 {
            self.set_rule().await?;
        }

        if phase == 0 || rng.chance(0.7) {
            let lifetime = i64::from(RULE_DAYS) * DAY;
            self.put(&format!("{BUCKET}/file-{phase}"), None, lifetime).await?;
            // Also write a file whose modification time the client supplies, as `sync` does. Leave
            // it out if the clock was ahead from the first start. The servers believe that clock,
            // so the file would look old to them, and would be allowed to expire early.
            if self.first_error <= 0 {
                let modified = Some(self.true_time());
                self.put(&format!("{BUCKET}/synced-{phase}"), modified, lifetime).await?;
            }

            // The bucket's rule covers the first upload. The second has the default lifetime.
            let idle_lifetime = MULTIPART_LIFETIME.as_secs().cast_signed();
            self.begin_upload(&format!("{BUCKET}/ruled/upload-{phase}"), lifetime).await?;
            self.begin_upload(&format!("{BUCKET}/upload-{phase}"), idle_lifetime).await?;
        }

        sleep(SWEEP_TIME).await;
        self.check_nothing_is_early()
    }

    /// Sets the bucket's expiry rules. Any change of the rules makes the leader start a sweep, so
    /// one rule gets a new ID with each call.
    async fn set_rule(&self) -> Check {
        let mut file_rule = ExpiryRule::default();
        file_rule.id = self.true_time().to_string();
        file_rule.days = Some(RULE_DAYS);

        let mut upload_rule = ExpiryRule::default();
        upload_rule.prefix = "ruled/".to_owned();
        upload_rule.upload_days = Some(RULE_DAYS);

        let mut change = BucketChange::default();
        change.expiry = Some(vec![file_rule, upload_rule]);

        eventually("heals", async || {
            self.client.create_bucket_with(BUCKET, &change).await.map_err(|it| it.to_string())
        })
        .await
    }

    /// Writes a file that must exist for `lifetime` seconds. `modified` is the modification time
    /// that the client supplies, if any.
    async fn put(&mut self, name: &str, modified: Option<i64>, lifetime: i64) -> Check {
        let until = self.true_time() + lifetime;
        let mut attributes = Attributes::default();
        attributes.modified = modified.map(Timestamp::from_seconds);
        eventually("heals", async || {
            self.client.put_bytes(name, "", attributes.clone()).await.map_err(|it| it.to_string())
        })
        .await?;
        self.written.push((name.to_owned(), until));
        Ok(())
    }

    /// Begins a multipart upload that must exist for `lifetime` seconds.
    async fn begin_upload(&mut self, name: &str, lifetime: i64) -> Check {
        let until = self.true_time() + lifetime;
        eventually("heals", async || {
            let begun = self.client.begin_upload(name, None, &Attributes::default()).await;
            begun.map_err(|it| it.to_string())
        })
        .await?;
        self.written.push((name.to_owned(), until));
        Ok(())
    }

    /// Writes the witness, backdated so that the bucket's rule expires it at `self.midnight`.
    async fn write_witness(&mut self) -> Check {
        // A file expires at the first midnight after it reaches the rule's age of two days. For
        // example, to expire when Thursday begins, the witness is dated Monday noon, and is two
        // days old on Wednesday noon.
        let modified = self.midnight - i64::from(RULE_DAYS) * DAY - DAY / 2;
        self.put(WITNESS, Some(modified), self.midnight - self.true_time()).await
    }

    /// Checks that each file and upload still exists, unless its lifetime has passed in true time.
    fn check_nothing_is_early(&self) -> Check {
        let state = self.cluster.history.latest();
        for (name, until) in &self.written {
            let is_upload = state.uploads.values().any(|it| it.upload.upload.name == *name);
            let exists = is_upload || state.file(name).is_some();
            let early = until - self.true_time();
            ensure!(
                exists || early <= 0,
                "nothing_expires_early",
                "`{name}` is gone {early} s early"
            );
        }
        Ok(())
    }

    /// Checks that the witness expires without an operator's help.
    ///
    /// If the clock was behind at the first start, its correction looks like a jump forward. The
    /// servers then postpone the expiry for days, so it is enough that `doctor` reports the delay.
    async fn check_witness_expires(&mut self) -> Check {
        if self.first_error > 0 {
            sleep(SWEEP_TIME).await;
            self.write_witness().await?;
        }
        while self.true_time() < self.midnight + EXPIRY_MARGIN {
            sleep(SWEEP_TIME).await;
            self.check_nothing_is_early()?;
        }

        // A server cannot tell downtime from a clock jump, so downtime does not count towards a
        // file's age. The witness may thus expire late. Each `set_rule` triggers a sweep, so repeat
        // it until the witness is gone.
        for _ in 0..50 {
            self.set_rule().await?;
            sleep(SWEEP_TIME).await;
            if self.cluster.history.latest().file(WITNESS).is_none() {
                self.cluster.count("expired after clock jumps");
                return Ok(());
            }
            if self.first_error < 0 && self.is_waiting_reported().await {
                self.cluster.count("expiry waits");
                return Ok(());
            }
        }

        let machine = &self.cluster.machines()[0];
        let history = machine.drive.locate(&machine.data.join("clocks")).read_to_string();
        let text = format!("`{WITNESS}` has not expired, and {machine} has the clocks {history:?}");
        Err(Violation::new("expires_by_a_rule", text))
    }

    /// Returns whether `doctor` reports that expiry is delayed.
    async fn is_waiting_reported(&self) -> bool {
        let findings = self.client.diagnose().await.unwrap_or_default();
        findings.iter().any(|it| it.code == "expiry_waits")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::rc::Rc;

    use jangada_engine::{ClockKind, run};

    use super::*;
    use crate::journal::{Journal, Outcome};
    use crate::network::Network;

    /// Runs the activity alone, beside a cluster without machines.
    fn outcome_of(seed: u64) -> Outcome {
        let main = async {
            let journal = Rc::new(Journal::new(None));
            let rng = &mut Rng::new(seed);
            let setup = Setup::random(rng);
            let network = Network::new(rng.fork());
            let cluster = Cluster::new(setup, network, journal.clone(), no_archive);
            journal.outcome_of(Box::pin(jump_clocks(&cluster, rng))).await
        };
        run(ClockKind::Virtual, main).unwrap()
    }

    #[test]
    #[ignore = "slow: scripts/check slow_tests"]
    fn wrong_clocks_delete_nothing_early_and_stop_no_expiry() {
        let mut seen = BTreeSet::new();
        let mut violations = Vec::new();
        for seed in 0..40 {
            let outcome = outcome_of(seed);
            violations.extend(outcome.violation.map(|it| format!("seed {seed}: {it}")));
            seen.extend(outcome.counts.into_keys());
        }

        assert!(violations.is_empty(), "{violations:#?}");
        for event in
            ["months off", "absent servers lead", "expired after clock jumps", "expiry waits"]
        {
            assert!(seen.contains(event), "{event}");
        }
    }
}
