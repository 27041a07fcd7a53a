//! This module executes interventions, which are the orders that only a sandbox can carry out,
//! such as holding back a message. It also shows the messages in flight.
//!
//! To *narrow* an order is to retry it without a server that has refused it. The statement `why`
//! needs this, because it replays a run with some lines left out. Suppose that `crash 5` is left
//! out, and a later line is `recover 1,5`. S5 is still running, so it refuses that order, which is
//! then retried as `recover 1`.

use jangada_engine::internal::prelude::*;
use jangada_engine::internal::{Intervention, MessageAction, MessageChoice};
use jangada_engine::{InFlight, OrderError, Sandbox, Servers};
use jangada_script::internal::{Statement, pluralize};

use super::{Cluster, Failure, Runner};

/// The error message for an intervention on a cluster whose servers are separate processes.
pub const ONLY_IN_A_SANDBOX: &str = "this needs all servers in one process: use `jangada` without \
    `--connect`, or `jangada run` without `--cluster`";
/// The maximum number of messages that the statement `messages` lists.
const SHOWN_MESSAGES: usize = 50;

impl<C: Cluster> Runner<C> {
    /// Returns the cluster as a sandbox. Fails if its servers are separate processes.
    pub(super) fn sandbox(&self) -> Result<&Sandbox, OrderError> {
        self.cluster.as_sandbox().ok_or_else(|| OrderError::Process(ONLY_IN_A_SANDBOX.to_owned()))
    }

    /// Narrows a refused order: removes the server that refused it from the order's server `lists`,
    /// so that the order can be retried for the other servers. Returns whether to retry, which
    /// requires that `narrows_orders` is set and that other servers remain.
    pub(super) fn narrow(&self, lists: Vec<&mut Servers>, refused: &OrderError) -> bool {
        // Only a refusal that names a particular server can be avoided by leaving that server out.
        use OrderError::{Down, MustBeDown, NoElectionTimer, Paused, Running};
        let (Down(id) | MustBeDown(id) | NoElectionTimer(id) | Paused(id) | Running(id)) = refused
        else {
            return false;
        };
        if !self.narrows_orders {
            return false;
        }
        for list in lists {
            if let Servers::Only(ids) = list
                && ids.contains(id)
            {
                ids.retain(|other| other != id);
                if !ids.is_empty() {
                    return true;
                }
            }
        }
        false
    }

    /// Carries out an intervention, and shows which servers and messages it affected.
    pub(super) async fn intervene(&self, order: &Intervention) -> Result<(), OrderError> {
        // If this runner narrows orders, retry without each server that refuses.
        let mut narrowed = order.clone();
        let (resolved, messages) = loop {
            match self.sandbox()?.intervene(narrowed.clone()).await {
                Ok(affected) => break affected,
                Err(refusal) => {
                    let should_retry = self.narrow(narrowed.servers_mut(), &refusal);
                    if !should_retry {
                        return Err(refusal);
                    }
                    // Keep the narrowed order, so that a replay can record what was really done.
                    self.narrowed.set(Some(Statement::TryIntervene(narrowed.clone())));
                }
            }
        };

        // Show which servers the words `leader` and `followers` were resolved to, if any.
        let resolved = resolved.to_string();
        if !resolved.is_empty() {
            self.screen.info(&resolved);
        }

        // Describe the bug that was switched on, or the messages that were affected.
        match order {
            Intervention::Bug(Some(bug)) if bug.needs_whole_server() => {
                self.screen.info(jangada_museum::internal::ONLY_IN_WHOLE_SERVER);
            }
            Intervention::Bug(Some(bug)) => self.screen.info(bug.info().what),
            Intervention::Messages { action, choice } => {
                let current_effect = match &messages[..] {
                    [] if *action == MessageAction::Release => "none is held".to_owned(),
                    [] => "none is in flight".to_owned(),
                    [message] => message.to_string(),
                    several => pluralize(several.len(), "message"),
                };
                // An order can also affect messages that have not been sent yet. `Next` waits for a
                // matching message if none is in flight. `Every` goes on dropping, holding or
                // duplicating matching messages, but releases or delivers only the present ones.
                let future_effect = match (choice, action) {
                    (MessageChoice::Next(_), _) if messages.is_empty() => {
                        "; the command waits for one"
                    }
                    (MessageChoice::Every(_), MessageAction::Release | MessageAction::Deliver) => {
                        ""
                    }
                    (MessageChoice::Every(_), _) => "; later ones too, until `release` or `heal`",
                    _ => "",
                };
                self.screen.info(&format!("{current_effect}{future_effect}"));
            }
            _ => {}
        }
        Ok(())
    }

    /// Shows the interventions in force and the number of held messages, which the status table
    /// omits.
    pub(super) fn show_interventions(&self) {
        let Ok(sandbox) = self.sandbox() else { return };
        for order in sandbox.interventions() {
            self.screen.print(&format!("in force: {order}"));
        }
        let held = sandbox.messages().iter().filter(|message| message.held).count();
        if held > 0 {
            self.screen.print(&format!("held: {}", pluralize(held, "message")));
        }
    }

    /// Shows the messages in flight, or the one with this number.
    pub(super) fn show_messages(&self, number: Option<u64>) -> Result<(), Failure> {
        let mut messages = self.sandbox()?.messages();
        if let Some(number) = number {
            let message = messages.iter().find(|message| message.number == number);
            let message = message.ok_or(OrderError::NoSuchMessage(number))?;
            self.screen.print(&format!(
                "{message}\nsent at {} s, {}",
                message.sent,
                describe_delivery(message)
            ));
            return Ok(());
        }
        if messages.is_empty() {
            self.screen.print(
                "no message is in flight; `latency 15ms` makes each take time, and `hold every \
                 message` stops them",
            );
            return Ok(());
        }

        let omitted = messages.len().saturating_sub(SHOWN_MESSAGES);
        messages.truncate(SHOWN_MESSAGES);
        let line = |in_flight: &InFlight| {
            format!(
                "{:>6}  {} -> {}  {:<17}  {}",
                in_flight.number,
                in_flight.from,
                in_flight.to,
                describe_delivery(in_flight),
                in_flight.message
            )
        };
        let mut lines: Vec<String> = messages.iter().map(line).collect();
        if omitted > 0 {
            lines.push(format!("and {}", pluralize(omitted, "later message")));
        }
        self.screen.print(&lines.join("\n"));
        Ok(())
    }
}

/// Describes when a message will be delivered, or why it is waiting.
fn describe_delivery(message: &InFlight) -> String {
    match message.due {
        Some(due) => format!("due at {due} s"),
        None if message.held => "held".to_owned(),
        // The message is queued on a link with limited bandwidth.
        None => "waits on its link".to_owned(),
    }
}
