//! Runs a plan of the simulation: bootstraps a cluster, starts each step at its time, lets the
//! cluster heal, and makes the final checks.
//!
//! Each step starts an *activity*: a workload (a *use*), or a fault or operator's task (a
//! *disturbance*). A cluster has *healed* when the disturbances are over and its servers are
//! healthy. An *era* is the life of one cluster. A plan has one era, or two with a disaster between
//! them.

use std::rc::Rc;
use std::time::Duration;

use jangada_engine::internal::catch_panics;
use jangada_engine::{ClockKind, run};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, waiting};
use crate::journal::{Journal, Outcome};
use crate::network::Network;
use crate::plan::{Action, Plan, Step};
use crate::random::Rng;
use crate::setup::Setup;
use crate::violation::{Check, Violation};
use crate::{archive, faults, idle, operator, users};

/// How long an activity may take, in virtual time.
const TIMEOUT: Duration = Duration::from_secs(600);

impl Plan {
    /// Runs the plan on this thread, which must have no runtime yet. A panic during the run is
    /// reported as a violation.
    pub fn run(&self) -> Outcome {
        #[cfg(feature = "museum")]
        self.bug.map_or_else(jangada_museum::switch_off, jangada_museum::switch_on);
        let main = async {
            let journal = Rc::new(Journal::new(self.trace));
            journal.outcome_of(Box::pin(self.run_eras(journal.clone()))).await
        };
        // A panic is caught, and its message is printed only if the run is being traced.
        let (outcome, panic) = catch_panics(self.trace.is_none(), || {
            run(ClockKind::Virtual, main).expect("invariant: the thread has no runtime")
        });

        let mut outcome = outcome.unwrap_or_default();
        if let Some(panic) = panic {
            let text = format!("{} at {}", panic.message, panic.location);
            outcome.violation = Some(Violation::new("no_panic", text));
        }
        outcome
    }

    /// Bootstraps the first cluster, runs all eras, and makes the final checks.
    async fn run_eras(&self, journal: Rc<Journal>) -> Check {
        let rng = &mut Rng::new(self.seed);
        let mut cluster =
            Cluster::new(Setup::random(rng), Network::new(rng.fork()), journal, archive::bucket);
        operator::found(&cluster, rng)?;
        self.run_era(0, &cluster, rng).await?;

        // If the plan has a disaster, run it. It returns the cluster for the second era.
        for step in &self.steps {
            if let Action::Destroy(disaster) = step.action {
                let mut step_rng = Rng::new(step.seed);
                let next = step.perform(&cluster, (disaster.run)(&cluster, &mut step_rng)).await?;
                // Check all calls of the old cluster's clients against its committed log.
                cluster.history.check()?;
                cluster = next;
                self.run_era(1, &cluster, rng).await?;
            }
        }

        for _ in 0..cluster.history.expired_files() {
            cluster.count("files expired");
        }

        // Remove any bucket quota that an activity has left, and make the final checks. The checks
        // in `clean_up` need an empty store, so it first deletes all files.
        users::quotas::lift(&cluster, rng).await?;
        users::expiry::check_all_expire(&cluster, rng).await?;
        users::native::check_abandoned_upload(&cluster, rng).await?;
        let clean_up = async {
            users::delete_everything(&cluster, rng).await?;
            faults::disk::check_space(&cluster, rng).await?;
            archive::check_garbage(&cluster, rng).await?;
            faults::disk::check_scrub(&cluster, rng).await?;
            idle::check(&cluster, rng).await
        };
        in_time("cleaning up", clean_up).await?;
        cluster.history.check()
    }

    /// Runs the steps of one era concurrently. Once the faults have ended, the cluster must heal,
    /// and the remaining activities must finish.
    async fn run_era(&self, era: usize, cluster: &Cluster, rng: &mut Rng) -> Check {
        cluster.healed.set(false);
        let mut uses = JoinSet::new();
        let mut disturbances = JoinSet::new();
        for &step in self.steps.iter().filter(|step| step.era == era) {
            let (tasks, activity) = match step.action {
                Action::Use(activity) => (&mut uses, activity),
                Action::Disturb(activity) => (&mut disturbances, activity),
                Action::Destroy(_) => continue,
            };
            let cluster = cluster.clone();
            let mut rng = Rng::new(step.seed);
            tasks.spawn_local(async move {
                cluster.report(step.perform(&cluster, (activity.run)(&cluster, &mut rng)).await);
            });
        }

        disturbances.join_all().await;
        waiting::heal(cluster, rng).await?;
        uses.join_all().await;
        archive::catch_up(cluster, rng).await?;
        in_time("reading everything", users::read_everything(cluster, rng)).await
    }
}

impl Step {
    /// Waits for the step's start time, and then runs `work` with a timeout.
    async fn perform<T>(
        &self,
        cluster: &Cluster,
        work: impl Future<Output = Check<T>>,
    ) -> Check<T> {
        sleep(self.at).await;
        let title = format!("step {} ({})", self.number, self.name());
        cluster.note(format_args!("{title} begins"));
        cluster.count(self.name());
        let done = in_time(&title, work).await?;
        cluster.note(format_args!("{title} ends"));
        Ok(done)
    }
}

/// Runs `work`, and reports a violation if it takes longer than `TIMEOUT`.
async fn in_time<T>(what: &str, work: impl Future<Output = Check<T>>) -> Check<T> {
    match timeout(TIMEOUT, work).await {
        Ok(result) => result,
        Err(_) => Err(Violation::new("termination", format!("{what} takes over {TIMEOUT:?}"))),
    }
}
