//! This module executes interventions, which are the orders that only a sandbox can carry out. It
//! also shows the messages in flight.

use jangada_engine::internal::prelude::*;
use jangada_engine::internal::{Intervention, MessageAction, MessageChoice};
use jangada_engine::{InFlight, OrderError, Sandbox, Servers};
use jangada_script::internal::{Statement, pluralize};

use super::{Cluster, Failure, Runner};

/// The message with which a cluster of processes refuses an intervention.
pub const ONLY_IN_A_SANDBOX: &str = "this needs all servers in one process: use `jangada` without \
    `--connect`, or `jangada run` without `--cluster`";
/// How many messages `messages` lists.
const SHOWN_MESSAGES: usize = 50;

impl<C: Cluster> Runner<C> {
    pub(super) fn sandbox(&self) -> Result<&Sandbox, OrderError> {
        self.cluster.as_sandbox().ok_or_else(|| OrderError::Process(ONLY_IN_A_SANDBOX.to_owned()))
    }

    /// Narrows a refused order: removes the server that refused it from the order's server `lists`,
    /// so that the order can be retried for the other servers. Returns whether to retry, which
    /// requires that `narrows_orders` is set and that other servers remain.
    pub(super) fn narrow(&self, lists: Vec<&mut Servers>, refused: &OrderError) -> bool {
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
        let (meant, messages) = loop {
            match self.sandbox()?.intervene(narrowed.clone()).await {
                Err(refused) if self.narrow(narrowed.servers_mut(), &refused) => {
                    self.narrowed.set(Some(Statement::TryIntervene(narrowed.clone())));
                }
                done => break done?,
            }
        };

        // Tell the user what the intervention affected.
        let meant = meant.to_string();
        if !meant.is_empty() {
            self.screen.info(&meant);
        }
        match order {
            Intervention::Bug(Some(bug)) if bug.needs_whole_server() => {
                self.screen.info(jangada_museum::internal::ONLY_IN_WHOLE_SERVER);
            }
            Intervention::Bug(Some(bug)) => self.screen.info(bug.info().what),
            Intervention::Messages { action, choice } => {
                let now = match &messages[..] {
                    [] if *action == MessageAction::Release => "none is held".to_owned(),
                    [] => "none is in flight".to_owned(),
                    [message] => message.to_string(),
                    several => pluralize(several.len(), "message"),
                };
                let later = match (choice, action) {
                    (MessageChoice::Next(_), _) if messages.is_empty() => {
                        "; the command waits for one"
                    }
                    (MessageChoice::Every(_), MessageAction::Release | MessageAction::Deliver) => {
                        ""
                    }
                    (MessageChoice::Every(_), _) => "; later ones too, until `release` or `heal`",
                    _ => "",
                };
                self.screen.info(&format!("{now}{later}"));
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
            self.screen.print(&format!("{message}\nsent at {} s, {}", message.sent, fate(message)));
            return Ok(());
        }
        if messages.is_empty() {
            self.screen.print(
                "no message is in flight; `latency 15ms` makes each take time, and `hold every \
                 message` stops them",
            );
            return Ok(());
        }
        let more = messages.split_off(messages.len().min(SHOWN_MESSAGES)).len();
        let line = |it: &InFlight| {
            format!("{:>6}  {} -> {}  {:<17}  {}", it.number, it.from, it.to, fate(it), it.message)
        };
        let mut lines: Vec<String> = messages.iter().map(line).collect();
        if more > 0 {
            lines.push(format!("and {}", pluralize(more, "later message")));
        }
        self.screen.print(&lines.join("\n"));
        Ok(())
    }
}

/// Describes when a message will be delivered, or why it is waiting.
fn fate(message: &InFlight) -> String {
    match message.due {
        Some(due) => format!("due at {due} s"),
        None if message.held => "held".to_owned(),
        None => "waits on its link".to_owned(),
    }
}
