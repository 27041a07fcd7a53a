//! Executes interventions: orders that manipulate the timers, individual messages or code of a
//! sandbox's servers. The supervisor remembers these changes, so that they survive a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::rc::Rc;

use actix::prelude::{Context, Handler, Message as ActixMessage, ResponseFuture};
use jangada_museum::Bug;
use jangada_raft::{RoleKind, ServerId};

use super::Supervisor;
use crate::messages::order::{Intervention, Meant, OrderError, Servers, TimerAction};
use crate::messages::{BacksLease, ByHand};
use crate::network::InFlight;
use crate::runtime::clock::LocalClock;
use crate::runtime::virtual_time::VirtualTime;
use crate::server::student::has_student_servers;
use crate::{Recorder, StateMachine, TraceKind};

/// Creates the state machine that a server starts with.
type ChooseMachine = Rc<dyn Fn(ServerId) -> Box<dyn StateMachine>>;

/// The changes that interventions have made in order to stage a situation, for example in a lesson.
/// They persist across server restarts.
#[derive(Default)]
pub(crate) struct Staging {
    /// Whether the servers run Raft as in the paper, without extensions such as pre-vote and
    /// leases.
    paper: bool,
    /// How many commands and calls the clients of an exercise have made.
    pub(crate) requests: u64,
    /// The known bug that has been switched on in all servers, if any.
    bug: Option<Bug>,
    /// A limit on the number of entries in one `AppendEntries` message, if an order has set one.
    entries_per_message: Option<NonZeroU64>,
    /// The servers whose election timers are held, and so never expire by themselves.
    pub(super) held_timers: BTreeSet<ServerId>,
    /// Whether servers that are added later have held timers, too.
    pub(super) holds_new_timers: bool,
    /// If set, chooses a state machine per server, overriding the sandbox's options.
    pub(crate) machines: Option<ChooseMachine>,
    /// The local clock of each server.
    pub(crate) clocks: BTreeMap<ServerId, LocalClock>,
}

impl Staging {
    /// Returns the interventions that would reproduce these changes in a new sandbox.
    pub(crate) fn interventions(&self) -> impl Iterator<Item = Intervention> {
        let servers = Servers::Only(self.held_timers.iter().copied().collect());
        let timers = Intervention::Timer { servers, action: TimerAction::Hold };
        let orders = [
            self.paper.then_some(Intervention::PaperRaft),
            self.bug.map(|bug| Intervention::Bug(Some(bug))),
            self.entries_per_message.map(Intervention::EntriesPerMessage),
            (!self.held_timers.is_empty()).then_some(timers),
        ];
        orders.into_iter().flatten()
    }
}

/// Asks the supervisor to execute an intervention. The response lists the servers that words such
/// as `leader` resolved to, and the affected messages in flight.
#[derive(ActixMessage)]
#[rtype(result = "Result<(Meant, Vec<InFlight>), OrderError>")]
pub(crate) struct Intervene(pub(crate) Intervention);

impl Handler<Intervene> for Supervisor {
    type Result = ResponseFuture<Result<(Meant, Vec<InFlight>), OrderError>>;

    fn handle(&mut self, Intervene(mut order): Intervene, _: &mut Context<Self>) -> Self::Result {
        self.collect_failures();
        self.recorder.trace(|| TraceKind::OrderIssued { order: order.to_string() });
        let meant = Meant::of(order.servers_mut(), |servers| self.network.resolve(servers));

        // Most orders take effect in `intervene`. The exception is an order to expire election
        // timers, for which this step only selects the servers. The future below does the rest.
        let expiring = match &order {
            Intervention::Timer { servers, action: TimerAction::Expire } => self.expiring(servers),
            _ => Ok(Vec::new()),
        };
        let result = expiring.and_then(|expiring| Ok((expiring, self.intervene(order)?)));

        // A leader's lease relies on its followers not starting an election early. So ask each
        // server whether a lease relies on it, and expire the timers only if none does.
        let network = self.network.clone();
        let recorder = self.recorder.clone();
        let work = async move {
            let (expiring, messages) = result?;
            let expiring = expiring.into_iter().filter_map(|id| Some((id, network.running(id)?)));
            let expiring: Vec<_> = expiring.collect();
            for (id, server) in &expiring {
                if server.ask(BacksLease).await.unwrap_or_default() {
                    return Err(OrderError::BacksLease(*id));
                }
            }
            for (_, server) in &expiring {
                server.tell(ByHand::ExpireTimer);
            }
            Ok((meant, messages))
        };
        Box::pin(async move { work.await.inspect_err(|error| trace_refusal(&recorder, error)) })
    }
}

fn trace_refusal(recorder: &Recorder, error: &OrderError) {
    recorder.trace(|| TraceKind::OrderRefused { why: error.to_string() });
}

impl Supervisor {
    /// Executes an intervention. Returns the messages in flight that it has affected, if it is an
    /// order about messages.
    fn intervene(&mut self, mut order: Intervention) -> Result<Vec<InFlight>, OrderError> {
        // Resolve `leader` now, even if the order applies to future messages. `all` stays
        // unresolved, so that it includes servers added later.
        let mut selections = order.servers_mut();
        for servers in selections.iter_mut().filter(|servers| ***servers != Servers::All) {
            **servers = self.network.resolve(servers)?.into();
        }

        // Refuse an order about the link from a server to itself.
        if let [Servers::Only(from), Servers::Only(to)] = &selections[..]
            && let [server] = from[..]
            && from == to
        {
            return Err(OrderError::OwnLink(server));
        }

        match order {
            Intervention::EntriesPerMessage(_) | Intervention::Bug(_) if has_student_servers() => {
                return Err(OrderError::NotInExercise);
            }
            Intervention::Request { servers, count } => self.request(&servers, count)?,
            Intervention::Call { servers, call } => self.call_service(&servers, &call)?,
            Intervention::PaperRaft => self.use_paper_raft(),
            Intervention::EntriesPerMessage(count) => {
                self.options.raft.limits.message_entries = count.get();
                self.staging.borrow_mut().entries_per_message = Some(count);
                self.tell_all(&ByHand::SetOptions(self.options.raft.clone()));
            }
            Intervention::Bug(bug) => self.switch_bug(bug)?,
            Intervention::Latency(latency) => self.network.set_common_latency(latency),
            // The handler of `Intervene` expires the timers, because it must first ask the servers
            // about leases.
            Intervention::Timer { action: TimerAction::Expire, .. } => {}
            Intervention::Timer { servers, action } => {
                self.hold_timers(&servers, action == TimerAction::Hold)?;
            }
            Intervention::SwapDisks(servers) => self.swap_disks(&servers)?,
            Intervention::Rate { links, rate } => self.network.set_rate(&links, rate),
            Intervention::Messages { action, choice } => {
                return self.network.intercept(action, &choice);
            }
        }
        Ok(Vec::new())
    }

    /// Switches off all extensions to the paper's Raft.
    fn use_paper_raft(&mut self) {
        let raft = &mut self.options.raft;
        raft.pre_vote = false;
        raft.check_quorum = false;
        raft.leases = false;
        // A window of 0 disables pipelining.
        raft.limits.window_messages = 0;
        // In the paper, servers are not notified when another server ends.
        self.network.set_announces_exits(false);
        self.staging.borrow_mut().paper = true;
        self.tell_all(&ByHand::SetOptions(self.options.raft.clone()));
    }

    /// Replaces the bug that is enabled in this run. `None` disables it.
    fn switch_bug(&mut self, bug: Option<Bug>) -> Result<(), OrderError> {
        // The *museum* is the crate with the switches for known bugs. It is not always available.
        if bug.is_some() && !jangada_museum::internal::is_available(VirtualTime::is_driven()) {
            return Err(OrderError::NoMuseum);
        }
        jangada_museum::internal::replace_bug_of_run(bug);
        self.staging.borrow_mut().bug = bug;
        if bug == Some(Bug::TimersDrawnAlike) {
            // The servers chose their first timeouts before the bug was enabled.
            self.tell_all(&ByHand::RestartTimer);
        }
        Ok(())
    }

    /// Returns the servers whose election timers should expire. Leaders and paused servers have no
    /// running election timer. Selecting such a server by its ID or as `leader` is an error,
    /// whereas a selection such as `all` skips it.
    fn expiring(&self, servers: &Servers) -> Result<Vec<ServerId>, OrderError> {
        let is_explicit = matches!(servers, Servers::Leader | Servers::Only(_));
        let mut expiring = Vec::new();
        for (id, server) in self.resolve_running(servers)? {
            let role = server.shared().role();
            let refusal = if server.shared().is_paused() {
                OrderError::Paused(id)
            } else if matches!(role, Some((RoleKind::Leader, _))) {
                OrderError::NoElectionTimer(id)
            } else {
                expiring.push(id);
                continue;
            };
            if is_explicit {
                return Err(refusal);
            }
        }
        // At least one of the servers must be allowed to lead, which a learner is not.
        self.network.check_eligible(&expiring)?;
        Ok(expiring)
    }

    /// Holds the election timers of these servers, or releases them if `held` is false.
    fn hold_timers(&self, servers: &Servers, held: bool) -> Result<(), OrderError> {
        let staging = &mut *self.staging.borrow_mut();
        for id in self.network.resolve(servers)? {
            let changed =
                if held { staging.held_timers.insert(id) } else { staging.held_timers.remove(&id) };
            if changed && let Some(server) = self.network.running(id) {
                server.shared().set_timer_held(held);
                server.tell(ByHand::RestartTimer);
            }
        }
        if *servers == Servers::All {
            staging.holds_new_timers = held;
        }
        Ok(())
    }

    /// Sends a change to every running server.
    fn tell_all(&self, change: &ByHand) {
        for server in self.network.servers().into_iter().filter_map(|id| self.network.running(id)) {
            server.tell(change.clone());
        }
    }
}
