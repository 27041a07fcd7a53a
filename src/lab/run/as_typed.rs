//! Two statements let a scenario repeat an interactive session exactly. After `as-typed`, each line
//! ends as it does at the prompt: only once the servers have *settled*, with nothing left to do at
//! the current virtual time. `try for` runs a line that may fail or time out.

use std::rc::Rc;
use std::time::Duration;

use jangada_engine::internal::VirtualTime;
use jangada_script::internal::Statement;

use super::{Cluster, Runner};

impl<C: Cluster> Runner<C> {
    /// After `as-typed`, waits until the servers have settled. This does not apply within a nested
    /// scenario that `submit` runs, whose lines follow each other at once, as they do at the
    /// prompt.
    pub(super) async fn settle_after(&self, statement: &Statement) {
        // `as_typed` holds the nesting depth of the scenario that contains the `as-typed` line.
        let is_in_typed_scenario = self.as_typed == Some(self.scenario_dirs.len());
        let has_settled = matches!(statement, Statement::TryFor { .. });
        if is_in_typed_scenario && !has_settled {
            VirtualTime::settle().await;
        }
    }

    /// Executes a statement until it ends, or until `time` has passed. Either way, the servers have
    /// settled when this returns.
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
        // A nested scenario that was abandoned has left its entries on these stacks.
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
