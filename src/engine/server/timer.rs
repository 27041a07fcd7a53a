//! Runs the server's single timer. The timer is set to the earliest deadline of the Raft core
//! (`self.node`), the disk and the scrubber, and so drives elections, heartbeats and all periodic
//! work. The *scrubber* reads the stored snapshot chunks in the background to find corruption.
//!
//! The timer runs on `self.clock`, the true time. The Raft core instead sees `self.local`, the
//! server's own clock, which fault injection can make drift or jump.

use actix::prelude::{Actor, AsyncContext, Context, Handler};
use jangada_raft::internal::prelude::*;
use jangada_raft::{Input, RoleKind, Time};
use rand::Rng;
use tokio::task::JoinHandle;

use super::{InputData, Server};
use crate::messages::{BacksLease, ByHand, Tick};
use crate::runtime::clock::Clock;

impl Handler<Tick> for Server {
    type Result = ();

    fn handle(&mut self, _: Tick, ctx: &mut Context<Self>) {
        self.on_timer(ctx);
    }
}

/// Handles an order that manipulates the timer or the options of a server in a sandbox.
impl Handler<ByHand> for Server {
    type Result = ();

    fn handle(&mut self, change: ByHand, ctx: &mut Context<Self>) {
        if self.shared.has_ended() {
            return;
        }
        match change {
            ByHand::SetOptions(options) => self.node.set_options(options),
            ByHand::RestartTimer => {
                self.restart_election_timer();
                self.set_timer(ctx);
            }
            ByHand::ExpireTimer => {
                self.node.expire_election_timer(self.local.at(self.clock.now()));
                self.step(Input::Deadline, InputData::Nothing, ctx);
            }
        }
    }
}

/// Returns whether a leader's lease may rely on this server not starting an election now.
impl Handler<BacksLease> for Server {
    type Result = bool;

    fn handle(&mut self, _: BacksLease, _: &mut Context<Self>) -> bool {
        self.node.backs_lease(self.local.at(self.clock.now()))
    }
}

impl Server {
    fn restart_election_timer(&mut self) {
        let now = self.local.at(self.clock.now());
        let rng = &mut self.rng;
        self.node.restart_election_timer(now, &mut || rng.next_u64());
    }

    /// Sets the timer to the next deadline of the Raft core, the disk or the scrubber.
    ///
    /// A timer that is already set to an earlier time is left alone until it fires, because
    /// heartbeats postpone the deadline far more often than it is reached. The timer is a separate
    /// task, because a future in the actor's context would be polled with every message.
    pub(super) fn set_timer(&mut self, ctx: &mut Context<Self>) {
        let raft_deadline = self.local.when(self.node.deadline());
        let other_deadlines = [self.storage.deadline(), self.next_scrub()];
        let due = other_deadlines.into_iter().flatten().fold(raft_deadline, Time::min);
        if let Some((scheduled_for, task)) = &self.timer {
            if *scheduled_for <= due {
                return;
            }
            task.abort();
        }
        self.timer = Some((due, tick_at(self.clock, due, ctx)));
    }

    /// Runs all periodic work that is due.
    pub(super) fn on_timer(&mut self, ctx: &mut Context<Self>) {
        if let Some((_, task)) = self.timer.take() {
            task.abort();
        }
        if self.shared.has_ended() || self.shared.is_paused() {
            return;
        }

        let now = self.clock.now();
        self.disk_space.expire(now);
        self.poll_repairs(now);
        self.scrub(now);

        // In a sandbox, a console order can freeze the election timer.
        if self.shared.is_timer_held() {
            self.restart_election_timer();
        }

        // Do not time out if a peer's messages are late only because they are queued behind a large
        // transfer on the same link.
        if let Some(restart) =
            self.node.timer_restart_for_busy_link(self.local.at(now), self.busy_links())
        {
            self.step_once(now, restart, InputData::Nothing);
        }

        // While a leader's state machine deliberately pauses to encode or hash a large state,
        // report all committed entries as applied. Otherwise the Raft core would consider the state
        // machine stalled, and transfer leadership.
        if self.node.role() == RoleKind::Leader
            && self.controls.as_ref().is_some_and(|controls| controls.is_pausing())
        {
            self.report_applied(self.node.commit_index(), now);
        }

        // Let the Raft core check whether its deadline has really passed, because the server's
        // clock may have been set back.
        self.step(Input::Deadline, InputData::Nothing, ctx);

        // On a leader, compare the hashes of the servers' states.
        self.audit();

        if self.node.leader().is_none() {
            // The server may have put off applying committed entries until more are committed.
            // Without a leader, that may never happen, so apply them now.
            self.apply_committed();
        }
    }
}

/// Starts a task that sends an actor a [`Tick`] when it is `due`.
pub(crate) fn tick_at<A>(clock: Clock, due: Time, ctx: &Context<A>) -> JoinHandle<()>
where
    A: Actor<Context = Context<A>> + Handler<Tick>,
{
    let server = ctx.address().downgrade();
    actix_rt::spawn(async move {
        clock.sleep_until(due).await;
        if let Some(server) = server.upgrade() {
            server.do_send(Tick);
        }
    })
}
