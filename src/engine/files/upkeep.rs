//! Runs the file store's periodic maintenance: it expires locks, files and abandoned multipart
//! uploads, and wakes the clients that wait for a lock.
//!
//! The `StateMachineActor` calls this code through the `Upkeep` trait, around the entries that it
//! applies and whenever a timer that `run_due` asked for fires.
//!
//! Nothing here changes the store directly. A leader proposes an *expiry*, a command that removes
//! what has expired, so that all servers apply it at the same index. While there is nothing to wait
//! for, no timer is set.
//!
//! Three clocks are involved:
//!
//! - The runtime's monotonic clock, `server.clock`, drives the timers.
//! - The server's own clock, `server.local`, measures the TTLs of locks. Fault injection can make
//!   it drift or jump.
//! - The wall clock gives the *date*, by which files and uploads expire. Where it can, a leader
//!   uses the *agreed date*, which it derives from the wall clocks of a majority of the voters.
//!
//! A wall clock that jumps forward could expire files and uploads early. A server may therefore
//! keep a *clock history* (`runtime/clock_history.rs`): a record of how its wall clock has jumped.
//! Data is then removed only when it would also have expired without the recent jumps. For example,
//! if the date jumps a year ahead when a file has 6 days left, the file's expiry is *postponed* for
//! those 6 days. Servers exchange their histories, because a server that was down has missed some
//! jumps.

use std::time::Duration;

use bytes::Bytes;
use jangada_files::internal::prelude::*;
use jangada_files::internal::{
    LoggedRequest, awaited_turn, expire_multiparts, reports_ages, request_of, timed,
};
use jangada_files::{Answer, ChangeKind, Command, ContentHash, FeatureLevel, FileStore};
use jangada_invariants::internal::LockFact;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::{ChunkId, Entry, Index, Payload, RoleKind, Term, Time};

use super::expiry::{Sweeper, date_for_uploads};
use super::locks::{Countdown, Moment, Waiters, lock_events};
use crate::messages::call::Reply;
use crate::messages::{Query, StateSummary};
use crate::observe::record::{Recorder, RecorderExt};
use crate::runtime::clock::AgreedDate;
use crate::runtime::clock_history::{Postponed, Search};
use crate::seam::machine::StateMachine;
use crate::seam::owner::Owner;
use crate::seam::shared_status::SharedStatus;
use crate::seam::{Treatment, Upkeep};

/// How often a leader looks for abandoned multipart uploads, while any upload is open.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// How often a leader checks whether the clock histories of its peers have arrived.
const CLOCKS_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The [`Upkeep`] of a file server.
pub(crate) struct FileUpkeep {
    /// The server that runs this state machine. It provides the clocks, and takes proposals.
    server: Owner,
    /// The status that the server's actor and the state machine's actor share, such as the role.
    shared: SharedStatus,
    recorder: Recorder,
    /// The time that each lock has left.
    countdown: Countdown,
    /// The clients that wait for locks.
    waiters: Waiters,
    /// The term of the last applied entry. Once this equals a leader's own term, the leader has
    /// applied all lock renewals that earlier leaders confirmed, and so may expire locks.
    applied_term: Term,
    /// The last entry whose changes have been passed on to the waiters.
    waiters_notified_up_to: Index,
    /// When a leader next looks for abandoned multipart uploads, by the runtime's monotonic clock.
    next_sweep: Time,
    /// The scan for data that has expired under the lifecycle rules of buckets.
    sweeper: Sweeper,
    /// The `applied_term` and the checksum of the lifecycle rules, as of the last time that the
    /// server was told which buckets have rules. The checksum is `None` if no bucket had any.
    published_rules: (Term, Option<u64>),
}

impl Upkeep for FileUpkeep {
    fn treatment_of(&self, command: &Bytes) -> Treatment {
        // Skip a command that would raise the feature level without an operator's consent. Only a
        // leader of an older release logs such a command, and it has no effect on that release.
        if self.shared.feature_level().is_exceeded_by(command) {
            return Treatment::Skip;
        }

        // A deliberate bug for lessons and tests: each server dates a new file by its own clock,
        // instead of using the time in the entry.
        if is_on(Bug::TimeTakenAtApply)
            && let Some(LoggedRequest { request, key: None, time: Some(_), data }) =
                request_of(command)
            && matches!(request.command, Command::Create { .. })
        {
            let now = self.server.local.date(self.server.clock.now());
            return Treatment::ApplyInstead(timed(request.encode(&data), now));
        }

        // The leader regularly logs how long ago each lock was renewed. Record no event for these
        // reports, because they would drown out all other events.
        if reports_ages(command) { Treatment::ApplyQuietly } else { Treatment::Apply }
    }

    fn note_applied(
        &mut self,
        machine: &dyn StateMachine,
        index: Index,
        entry: &Entry,
        answer: &Bytes,
    ) {
        self.applied_term = entry.term;

        // Once the *startup log*, the log that was on disk when the server started, has been
        // applied, tell the clock history the last date in it. `unapplied_start` is that log's last
        // entry. The log counts as applied when this entry is reached, or when an entry of a later
        // term shows that the end of the log was replaced.
        if let Some(last_at_startup) = self.shared.unapplied_start()
            && (index >= last_at_startup.index || entry.term > last_at_startup.term)
        {
            self.shared.set_unapplied_start(None);
            self.recall_logged_clock(machine, index);
        }

        let (Payload::Command(command), Some(store)) = (&entry.payload, machine.file_store())
        else {
            return;
        };

        // In a sandbox, tell the monitor that checks the invariants what the entry has done.
        if self.recorder.has_monitor() {
            let events = &lock_events(store, index, command, answer);
            self.recorder.report_lock(&LockFact::Applied { index, events });
            self.recorder.report_command(index, command, answer, store);
        }

        // Keep the countdown of the locks in step with the store.
        for (token, lock) in store.touched_locks() {
            self.countdown.note(token, lock, self.server.local_time());
        }
        if reports_ages(command) {
            self.countdown.note_report(self.server.local_time());
        }
    }

    /// Restarts the countdown from the locks of the restored state. Waiters are not woken: they see
    /// the new state when they ask again.
    fn note_restored(&mut self, machine: &dyn StateMachine) {
        if let Some(store) = machine.file_store() {
            self.countdown.restore(store.locks(), self.server.local_time());
        }
    }

    /// Tells the server the store's feature level, and the metrics its capacity. Returns about how
    /// many bytes the store has freed since it was created or restored.
    fn publish_state(&self, machine: &dyn StateMachine) -> Option<u64> {
        let store = machine.file_store()?;
        self.shared.feature_level().set_applied(store.level());
        if let Some(metrics) = self.recorder.metrics() {
            metrics.record_capacity(store.usage().capacity);
        }
        Some(store.freed_bytes())
    }

    fn summary(&self, machine: &dyn StateMachine) -> Option<StateSummary> {
        // The summary covers what a restore brings back: files, but no locks, sessions or
        // unfinished uploads.
        let (items, bytes, checksum) = machine.file_store()?.restorable();
        Some(StateSummary { index: self.shared.applied(), items, bytes, checksum })
    }

    /// If the query is from a client that waits for its turn to take a lock, queues it and returns
    /// `None`. For any other query, returns its reply channel, so that the caller sends `answer`.
    fn hold_query(
        &mut self,
        machine: &dyn StateMachine,
        query: Query,
        answer: &Bytes,
    ) -> Option<Reply> {
        if let Some((name, wait)) = awaited_turn(&query.query)
            && let Some(store) = machine.file_store()
            && let Ok(Answer::Turn { place, .. }) = Answer::decode(answer)
        {
            let now = self.server.clock.now();
            let is_free = |name: &str| store.is_free(name);
            let moment = Moment { now, applied: self.shared.applied(), is_free: &is_free };
            self.waiters.add(&name, place, wait, query.reply, moment);
            return None;
        }
        Some(query.reply)
    }

    fn run_due(&mut self, machine: &dyn StateMachine) -> Option<Time> {
        let store = machine.file_store()?;
        let notified_up_to = self.waiters_notified_up_to;
        self.waiters_notified_up_to = self.shared.applied();
        if !self.waiters.is_empty() {
            self.wake_waiters(store, notified_up_to);
        }

        // Run each kind of expiry, and return the earliest time at which more work is due.
        let deadlines = [
            self.expire_locks(store),
            self.expire_multiparts(store),
            self.expire_by_rules(store),
            self.waiters.next_deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn would_remove(&self, machine: &dyn StateMachine, command: &Bytes) -> bool {
        machine.file_store().is_some_and(|store| store.would_remove(command))
    }

    fn note_lost_chunk(&self, machine: &dyn StateMachine, chunk: ChunkId) {
        if let Some(store) = machine.file_store() {
            store.mark_chunk_lost(ContentHash(chunk.0));
        }
    }

    fn note_repaired_chunk(&self, machine: &dyn StateMachine, chunk: ChunkId) {
        if let Some(store) = machine.file_store() {
            store.mark_chunk_repaired(&ContentHash(chunk.0));
        }
    }

    fn find_chunk(&self, machine: &dyn StateMachine, chunk: ChunkId) -> Option<Bytes> {
        machine.file_store()?.find_copy_of_chunk(&ContentHash(chunk.0))
    }
}

impl FileUpkeep {
    /// Begins the upkeep of an empty store, and tells the server its feature level.
    pub(crate) fn new(
        store: &FileStore,
        server: Owner,
        shared: SharedStatus,
        recorder: Recorder,
    ) -> Self {
        shared.feature_level().set_applied(store.level());
        Self {
            server,
            shared,
            recorder,
            countdown: Countdown::default(),
            waiters: Waiters::default(),
            applied_term: Term::default(),
            waiters_notified_up_to: Index(0),
            next_sweep: Time::default(),
            sweeper: Sweeper::default(),
            published_rules: Default::default(),
        }
    }

    /// Tells the clock history the last date in the startup log, which has just been applied up to
    /// `index`. If the history was lost in a crash, this date is the only evidence of what the
    /// clock showed before.
    ///
    /// `history.covered()` is the index up to which the history already accounts for the dates in
    /// the log. Only the entries after it are considered.
    fn recall_logged_clock(&self, machine: &dyn StateMachine, index: Index) {
        if let Some((history, store)) = self.shared.clock_history().zip(machine.file_store())
            && history.covered() < index
            && let Some(date) = store.last_logged_time_after(history.covered().0)
        {
            history.observe_logged(date);
        }
    }

    /// Returns the current term if this server may search for expired data, which only a leader
    /// does.
    ///
    /// A leader with a clock history must first have applied all entries of earlier terms. An
    /// expiry carries a date, and removes the data that has expired by then. The leader chooses
    /// that date by checking the data that it has applied against the history. Data in an entry
    /// that it has not applied yet would miss this check, and could be removed too early.
    fn searching_term(&self) -> Option<Term> {
        let (RoleKind::Leader, term) = self.shared.role()? else { return None };
        let has_applied_earlier_terms = term == self.applied_term;
        let may_search = self.shared.clock_history().is_none() || has_applied_earlier_terms;
        may_search.then_some(term)
    }

    /// Returns when to retry, if the server is still waiting for the clock histories of its peers.
    fn waits_for_clocks(&self) -> Option<Time> {
        let awaits_peers = self.shared.clock_history()?.awaits_peers();
        awaits_peers.then(|| self.server.clock.now() + CLOCKS_RETRY_INTERVAL)
    }

    /// Resets the number of postponed expiries for one `search` to zero.
    ///
    /// A leader runs two searches for expired data: one for abandoned uploads, and one under the
    /// lifecycle rules. Each publishes how many files or uploads it has spared because of the clock
    /// history. A server that does not run a search calls this, so that no stale number remains.
    fn clear_postponed(&self, search: Search) {
        if let Some(history) = self.shared.clock_history() {
            history.set_postponed(search, Postponed::default());
        }
    }

    /// Tells the clients that wait for locks which file names the entries after `notified_up_to`
    /// have taken or freed, and ends the waits that have timed out.
    fn wake_waiters(&mut self, store: &FileStore, notified_up_to: Index) {
        let now = self.server.clock.now();
        let is_free = |name: &str| store.is_free(name);
        let moment = Moment { now, applied: self.shared.applied(), is_free: &is_free };

        let mut names = Vec::new();
        for change in store.changes_since(notified_up_to.0) {
            names.push(change.name.as_str());
            if let ChangeKind::Renamed { from } = &change.kind {
                names.push(from.as_str());
            }
        }

        // Report each name only once, because every report would wake another waiter.
        names.sort_unstable();
        names.dedup();
        for name in names {
            self.waiters.changed(name, moment);
        }
        self.waiters.expire(moment);
    }

    /// If this server is the leader, proposes the lock expiries and the reports of lock ages that
    /// are due. Returns when to check again, by the runtime's monotonic clock.
    fn expire_locks(&mut self, store: &FileStore) -> Option<Time> {
        // A new leader waits until it has applied an entry of its own term. Until then, it may not
        // have seen every renewal that earlier leaders confirmed.
        let term = self.applied_term;
        if self.countdown.is_empty() || self.shared.role() != Some((RoleKind::Leader, term)) {
            return None;
        }

        let ages = store.reported_ages();
        let mut proposals = Vec::new();
        let local_now = self.server.local_time();
        let next_check = self.countdown.collect_due(term, ages, local_now, &mut proposals);

        // These proposals queue behind the renewals that have already arrived. If one is refused,
        // the countdown repeats it later.
        for payload in proposals {
            self.server.propose(payload);
        }

        // The countdown uses the server's own clock, so convert its time to the runtime's clock.
        Some(self.server.local.when(next_check))
    }

    /// If this server is the leader, proposes to expire abandoned multipart uploads. Returns when
    /// to check again.
    ///
    /// The proposed entry carries only a date, not a list of uploads: each server works out which
    /// uploads are abandoned when it applies the entry. So an upload survives if a new part of it
    /// enters the log before that entry.
    fn expire_multiparts(&mut self, store: &FileStore) -> Option<Time> {
        if !store.has_multiparts() || self.searching_term().is_none() {
            self.clear_postponed(Search::AbandonedUploads);
            return None;
        }
        if let Some(retry) = self.waits_for_clocks() {
            return Some(retry);
        }

        let now = self.server.clock.now();
        if now >= self.next_sweep {
            self.next_sweep = now + SWEEP_INTERVAL;

            // Use the date on which the voters agree. Below the feature level `BUCKET_SETTINGS`,
            // peers might not report their dates, so use the local wall clock instead.
            let mut date = if store.level() < FeatureLevel::BUCKET_SETTINGS {
                Some(self.server.local.date(now))
            } else {
                self.shared.agreed_date().map(AgreedDate::for_expiry)
            };
            // Move the date back if the clock history postpones the expiry of any upload.
            if let Some(history) = self.shared.clock_history() {
                date = date.map(|present| date_for_uploads(store, history, present));
            }

            if let Some(date) = date
                && store.has_abandoned_multiparts(date)
            {
                self.server.propose(expire_multiparts(date));
            }
        }
        Some(self.next_sweep)
    }

    /// If this server is the leader, proposes to delete data that has expired under the lifecycle
    /// rules of buckets. Returns when to continue.
    fn expire_by_rules(&mut self, store: &FileStore) -> Option<Time> {
        // Tell the server which buckets have rules, whenever the term or the rules change. The
        // server relies on that list only if it is from the current term.
        let checksum = store.rules_checksum();
        let rules = (self.applied_term, checksum);
        if self.published_rules != rules {
            self.published_rules = rules;
            self.shared.set_expiring(self.applied_term, store.buckets_with_rules());
        }

        // Only a leader sweeps, and only if some bucket has rules. Without rules, there is no
        // checksum.
        if checksum.is_none() {
            self.sweeper = Sweeper::default();
            self.clear_postponed(Search::LifecycleRules);
            return None;
        }
        let Some(term) = self.searching_term() else {
            self.clear_postponed(Search::LifecycleRules);
            return None;
        };
        if let Some(retry) = self.waits_for_clocks() {
            return Some(retry);
        }

        let history = self.shared.clock_history();
        let date = self.shared.agreed_date().map(AgreedDate::for_expiry);
        let expiry = self.sweeper.step(store, term, self.server.clock.now(), date, history);
        if let Some(command) = expiry {
            self.server.propose(command);
        }
        Some(self.sweeper.next_step)
    }
}
