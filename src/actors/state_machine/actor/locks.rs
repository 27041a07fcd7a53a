//! Expires the locks of a file store, and wakes those who wait for them. While there are neither
//! locks nor waiters, there is no timer.

use actix::prelude::{AsyncContext, Context, SpawnHandle};
use bytes::Bytes;
use jangada_files::{Answer, ChangeKind, awaited_turn, reports_ages};
use jangada_net::Response;
use jangada_raft::{Entry, Index, Payload, RoleKind, Term, Time};

use super::StateMachineActor;
use crate::call::answer;
use crate::messages::Query;
use crate::state_machine::locks::{Countdown, Moment, Waiters};

#[derive(Default)]
pub(super) struct Locks {
    countdown: Countdown,
    waiters: Waiters,
    /// The term of the last entry that was applied. A leader knows all renewals that its
    /// predecessors have confirmed once that is its own.
    applied_term: Term,
    /// The waiters know of the changes up to this entry.
    seen: Index,
    /// When the timer fires, by the sandbox's clock.
    timer: Option<(Time, SpawnHandle)>,
}

impl StateMachineActor {
    /// Records what an entry that was just applied has done to locks.
    pub(super) fn note_locks(&mut self, entry: &Entry) {
        self.locks.applied_term = entry.term;
        let (Payload::Command(command), Some(files)) = (&entry.payload, self.machine.file_store())
        else {
            return;
        };
        for (index, lock) in files.touched_locks() {
            self.locks.countdown.note(index, lock, self.server.local_time());
        }
        if reports_ages(command) {
            self.locks.countdown.note_report(self.server.local_time());
        }
    }

    /// Records the locks of a state that was just restored. Waiters find out when they ask again.
    pub(super) fn note_restored_locks(&mut self) {
        if let Some(files) = self.machine.file_store() {
            self.locks.countdown.restore(files.locks(), self.server.local_time());
        }
    }

    /// Sends the answer to a query, or holds it back if it asks for a turn.
    pub(super) fn answer_or_hold(&mut self, query: Query, output: Bytes, ctx: &mut Context<Self>) {
        let applied = self.shared.applied();
        if let Some((name, wait)) = awaited_turn(&query.query)
            && let Some(files) = self.machine.file_store()
            && let Ok(Answer::Turn { place, .. }) = Answer::decode(&output)
        {
            let is_free = |name: &str| files.is_free(name);
            let moment = Moment { now: self.server.clock.now(), applied, is_free: &is_free };
            self.locks.waiters.add(&name, place, wait, query.reply, moment);
            return self.tend_locks(ctx);
        }
        answer(query.reply, Ok(Response { index: applied, answer: output }));
    }

    /// Wakes waiters, proposes expiries if this server leads, and sets the timer.
    pub(super) fn tend_locks(&mut self, ctx: &mut Context<Self>) {
        if self.shared.is_paused() || self.shared.has_ended() {
            return;
        }
        let seen = std::mem::replace(&mut self.locks.seen, self.shared.applied());
        if !self.locks.waiters.is_empty() {
            self.wake_waiters(seen);
        }
        let deadlines =
            [self.expire_locks(), self.expire_multiparts(), self.locks.waiters.next_deadline()];
        if let Some(due) = deadlines.into_iter().flatten().min() {
            self.set_lock_timer(due, ctx);
        }
    }

    /// Tells the waiters of the names that the entries after `seen` have taken or freed.
    fn wake_waiters(&mut self, seen: Index) {
        let Some(files) = self.machine.file_store() else { return };
        let (now, is_free) = (self.server.clock.now(), |name: &str| files.is_free(name));
        let moment = Moment { now, applied: self.shared.applied(), is_free: &is_free };
        let mut names = Vec::new();
        for change in files.changes_since(seen.0) {
            names.push(change.name.as_str());
            if let ChangeKind::Renamed { from } = &change.kind {
                names.push(from.as_str());
            }
        }
        // Each change of a name would wake another waiter.
        names.sort_unstable();
        names.dedup();
        for name in names {
            self.locks.waiters.changed(name, moment);
        }
        self.locks.waiters.expire(moment);
    }

    /// Proposes what is due if this server leads. Returns when there may be more, by the sandbox's
    /// clock.
    fn expire_locks(&mut self) -> Option<Time> {
        let Locks { countdown, applied_term, .. } = &mut self.locks;
        if countdown.is_empty() || self.shared.role() != Some((RoleKind::Leader, *applied_term)) {
            return None;
        }
        let (ages, mut proposals) = (self.machine.file_store()?.reported_ages(), Vec::new());
        let next = countdown.lead(*applied_term, ages, self.server.local_time(), &mut proposals);
        // They queue behind the renewals that have arrived. One that is refused is made again.
        proposals.into_iter().for_each(|payload| self.server.propose(payload));
        Some(self.server.local.when(next))
    }

    /// Sets the timer, unless it fires earlier anyway.
    fn set_lock_timer(&mut self, due: Time, ctx: &mut Context<Self>) {
        if let Some((armed, timer)) = self.locks.timer {
            if armed <= due {
                return;
            }
            ctx.cancel_future(timer);
        }
        let timer = ctx.run_later(due.since(self.server.clock.now()), |this, ctx| {
            this.locks.timer = None;
            this.tend_locks(ctx);
        });
        self.locks.timer = Some((due, timer));
    }
}
