//! This module implements two statements that `save` writes, so that a scenario repeats an
//! interactive session exactly:
//!
//! - After `as-typed`, each line ends as it does at the prompt: only once the servers have
//!   *settled*, which means that no task has anything left to do at the current virtual time.
//! - `try for TIME LINE` runs a line for at most that time, and tolerates its failure.

use std::rc::Rc;
use std::time::Duration;

use jangada_engine::internal::VirtualTime;
use jangada_script::internal::Statement;

use super::{Cluster, Runner};

impl<C: Cluster> Runner<C> {
    /// Finishes a statement by waiting until the servers have settled, if `as-typed` is in force.
    ///
    /// `as-typed` does not extend into a nested scenario that `submit` runs. The lines of such a
    /// scenario follow each other without settling, just as when `submit` is typed at the prompt.
    pub(super) async fn settle_after(&self, statement: &Statement) {
        // `as_typed` holds the nesting depth of the scenario that contains the `as-typed` line.
        // `scenario_dirs` has one element for each running scenario, so its length is the current
        // depth.
        let is_in_typed_scenario = self.as_typed == Some(self.scenario_dirs.len());
        // `try_for` has already waited for the servers to settle.
        let has_settled = matches!(statement, Statement::TryFor { .. });
        if is_in_typed_scenario && !has_settled {
            VirtualTime::settle().await;
        }
    }

    /// Executes a statement until it ends, or until `time` has passed. Either way, the servers have
    /// settled when this returns.
    pub(super) async fn try_for(&mut self, time: Duration, line: &Statement) {
        let clock = self.cluster.clock();
        let scenario_depth = self.scenario_dirs.len();
        let submit_depth = self.submitted.len();

        // `carry_out_with_leader` needs a cell for the outcome of a command, which is unused here.
        let outcome = Rc::default();
        let give_up = async {
            clock.sleep(time).await;
            VirtualTime::settle().await;
        };
        let result = tokio::select! {
            biased;
            result = Box::pin(self.carry_out_with_leader(line, &outcome)) => Some(result),
            () = give_up => None,
        };

        // If the line was a `submit` that timed out, its nested scenario was cancelled before it
        // could remove its entries from these stacks.
        self.scenario_dirs.truncate(scenario_depth);
        self.submitted.truncate(submit_depth);

        match result {
            // After a timeout, `give_up` has already let the servers settle.
            None => return self.screen.info("given up"),
            Some(Err(failure)) => self.screen.info(&format!("not done: {failure}")),
            Some(Ok(_)) => {}
        }
        VirtualTime::settle().await;
    }
}
