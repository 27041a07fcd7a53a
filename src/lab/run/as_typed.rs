//! Two statements let a scenario repeat an interactive session exactly. After `as-typed`, lines end
//! as they do at the prompt, and `try for` runs a line that may fail or time out.

use std::rc::Rc;
use std::time::Duration;

use jangada_engine::internal::VirtualTime;
use jangada_script::internal::Statement;

use super::{Cluster, Runner};

impl<C: Cluster> Runner<C> {
    /// After `as-typed`, waits until the servers have nothing left to do at this moment. The lines
    /// of a scenario that is submitted from there follow each other at once, as at the prompt.
    pub(super) async fn settle_after(&self, statement: &Statement) {
        let has_settled = matches!(statement, Statement::TryFor { .. });
        if self.as_typed == Some(self.scenario_dirs.len()) && !has_settled {
            VirtualTime::settle().await;
        }
    }

    /// Executes a statement until it ends, or until this time has passed. Either way, nothing is
    /// left to do at that moment.
    pub(super) async fn try_for(&mut self, time: Duration, line: &Statement) {
        let clock = self.cluster.clock();
        let depth = self.scenario_dirs.len();
        let outcome = Rc::default();
        let submitted = self.submitted.len();
        let give_up = async {
            clock.sleep(time).await;
            VirtualTime::settle().await;
        };
        let done = tokio::select! {
            biased;
            done = Box::pin(self.carry_out_with_leader(line, &outcome)) => Some(done),
            () = give_up => None,
        };
        // A scenario that was given up has not cleared these.
        self.scenario_dirs.truncate(depth);
        self.submitted.truncate(submitted);
        match done {
            None => return self.screen.info("given up"),
            Some(Err(failure)) => self.screen.info(&format!("not done: {failure}")),
            Some(Ok(_)) => {}
        }
        VirtualTime::settle().await;
    }
}
