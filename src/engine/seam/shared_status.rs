//! Holds the part of a server's status that can be read without sending it a message, such as its
//! role, how far it has applied the log, and whether it is paused or has ended. The state machine
//! actor also leaves data here for the server: the hashes of recent states, and how much data has
//! been deleted.
//!
//! The server, its state machine actor and the supervisor all run on one thread, so plain cells
//! suffice.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use jangada_raft::{Index, Position, RoleKind, ServerId, Term};

use super::controls::Gate;
use super::disk::MachineHome;
use super::feature_level::KnownLevel;
use crate::messages::StateSummary;
use crate::runtime::clock::AgreedDate;
use crate::runtime::clock_history::ClockHistory;

/// The status that a server, its state machine and the supervisor share, so that a crash or a pause
/// takes effect at once, whatever is in the mailboxes.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedStatus(Rc<StatusCells>);

#[derive(Debug, Default)]
struct StatusCells {
    ended: Cell<bool>,
    /// Whether the server has ended because its state differs from that of a majority.
    diverged: Cell<bool>,
    paused: Cell<bool>,
    /// Whether an order keeps the election timer from firing.
    timer_held: Cell<bool>,
    role: Cell<Option<(RoleKind, Term)>>,
    applied: Cell<Index>,
    states: RefCell<StateHashes>,
    removals: Cell<Removals>,
    feature_level: KnownLevel,
    /// The wall-clock time according to a majority of the voters. Only a leader sets this.
    agreed_date: Cell<Option<AgreedDate>>,
    clock_history: OnceCell<ClockHistory>,
    /// The last entry of the log with which the server started; `None` once that entry is applied.
    unapplied_start: Cell<Option<Position>>,
    /// The term of the last applied entry, and the buckets that had lifecycle rules (rules that
    /// expire old files) as of that entry.
    expiring: RefCell<(Term, BTreeSet<String>)>,
    machine_home: OnceCell<MachineHome>,
    /// The *gate* protects a node from a changed program that applies entries differently. It
    /// keeps clients away until the state is verified. During a rolling upgrade, it also holds
    /// replies back, and decides which server counts as wrong if two states differ.
    gate: OnceCell<Arc<dyn Gate>>,
    /// `Some` if the state machine pauses for each snapshot, so that the servers should stagger
    /// their snapshots. The value says whether snapshots may also become rarer as the state grows.
    snapshots_may_wait: Cell<Option<bool>>,
    /// Summaries of the states at which the last two snapshots began, oldest first.
    snapshot_summaries: Cell<[Option<StateSummary>; 2]>,
}

/// Tracks deleted data, so that the server knows when a snapshot would free disk space.
///
/// Deleted bytes add up until there are enough to be worth reclaiming. The index of the last
/// applied entry is then recorded as a *removal*, and the count starts again at zero. A snapshot
/// that covers that index no longer contains the deleted data.
#[derive(Clone, Copy, Debug, Default)]
struct Removals {
    /// The size of the state at the last update.
    state_bytes: u64,
    /// The state machine's own count of freed bytes at the last update, if it keeps one.
    freed: u64,
    /// How many bytes were deleted since the last removal.
    bytes: u64,
    /// The entry of the last removal.
    last: Index,
    /// How many bytes were deleted from the server's start up to the last removal.
    total: u64,
}

/// The hashes of the state after each of the latest entries, [`MAX_STATE_HASHES`] at most.
#[derive(Debug, Default)]
struct StateHashes {
    /// The entry of the latest hash. The earlier hashes belong to the preceding entries, without
    /// gaps.
    last: Index,
    hashes: VecDeque<u64>,
}

/// How many state hashes a server keeps. Servers compare these hashes to detect diverging states. A
/// hash is one heartbeat old when it is compared, and finding the majority's hash after a mismatch
/// takes two more round trips. A busy cluster applies thousands of entries in that time.
const MAX_STATE_HASHES: usize = 1 << 16;
/// How many hashes a server sends to the leader after a mismatch.
const MAX_SENT_HASHES: usize = MAX_STATE_HASHES / 8;
/// How many bytes must be deleted from the state before it is worth freeing their disk space. This
/// is about the size of one file in the data directory.
pub(crate) const MIN_REMOVED_BYTES: u64 = 16 << 20;

impl SharedStatus {
    /// Returns whether the server has ended, and must not do anything any more.
    pub(crate) fn has_ended(&self) -> bool {
        self.0.ended.get()
    }

    /// Marks the server as ended.
    pub(crate) fn end(&self) {
        self.0.ended.set(true);
    }

    /// Returns whether the server has ended because its state differs from that of a majority.
    pub(crate) fn has_diverged(&self) -> bool {
        self.0.diverged.get()
    }

    pub(crate) fn set_diverged(&self) {
        self.0.diverged.set(true);
    }

    /// Returns where the state machine keeps its state, if it keeps it on disk.
    pub(crate) fn machine_home(&self) -> Option<&MachineHome> {
        self.0.machine_home.get()
    }

    /// Sets where the machine keeps its state, unless that is set already.
    pub(crate) fn set_machine_home(&self, home: MachineHome) {
        self.0.machine_home.get_or_init(|| home);
    }

    /// Returns the state machine's gate, if it has one that is still closed. A closed gate keeps
    /// the server from serving clients until its state is verified.
    #[inline]
    pub(crate) fn closed_gate(&self) -> Option<&dyn Gate> {
        self.0.gate.get().map(|gate| &**gate).filter(|gate| !gate.is_open())
    }

    /// Returns whether the server has a gate, open or closed. Only a server that is embedded in a
    /// user's program (a node) has a gate, because that program may change between starts.
    pub(crate) fn has_gate(&self) -> bool {
        self.0.gate.get().is_some()
    }

    /// Returns whether this server counts as wrong if its state differs from that of `leader`, even
    /// if a majority shares its state. That can be so during a rolling upgrade, while `leader`
    /// still runs the previous program: that program is the reference, however many servers run
    /// the new one.
    pub(crate) fn yields_to(&self, leader: ServerId) -> bool {
        self.0.gate.get().is_some_and(|gate| gate.yields_to(leader))
    }

    /// Returns the last entry whose reply may be sent. A gate holds later replies back during a
    /// rolling upgrade; without a gate there is no limit.
    pub(crate) fn confirmed(&self) -> Index {
        self.0.gate.get().map_or(Index(u64::MAX), |gate| gate.confirmed())
    }

    pub(crate) fn set_gate(&self, gate: Arc<dyn Gate>) {
        self.0.gate.get_or_init(|| gate);
    }

    /// Returns `Some` if the state machine pauses for each snapshot. The value says whether
    /// snapshots may become rarer as the state grows.
    pub(crate) fn snapshots_may_wait(&self) -> Option<bool> {
        self.0.snapshots_may_wait.get()
    }

    pub(crate) fn set_snapshots_may_wait(&self, may_wait: bool) {
        self.0.snapshots_may_wait.set(Some(may_wait));
    }

    /// Returns the feature level of a file server. The hooks that admit commands (`Admission`) and
    /// those that run as entries are applied (`Upkeep`) both use it.
    pub(crate) fn feature_level(&self) -> &KnownLevel {
        &self.0.feature_level
    }

    /// Returns the date on which the voters agree, if this server leads and needs it.
    pub(crate) fn agreed_date(&self) -> Option<AgreedDate> {
        self.0.agreed_date.get()
    }

    pub(crate) fn set_agreed_date(&self, date: Option<AgreedDate>) {
        self.0.agreed_date.set(date);
    }

    /// Returns the history of the wall clocks that a server process has seen. A sandbox's server
    /// keeps no history, because scenarios make all clocks jump in order to let days pass.
    pub(crate) fn clock_history(&self) -> Option<&ClockHistory> {
        self.0.clock_history.get()
    }

    pub(crate) fn set_clock_history(&self, history: ClockHistory) {
        self.0.clock_history.get_or_init(|| history);
    }

    /// Returns the last entry of the log with which the server started; `None` once that entry is
    /// applied.
    pub(crate) fn unapplied_start(&self) -> Option<Position> {
        self.0.unapplied_start.get()
    }

    pub(crate) fn set_unapplied_start(&self, last: Option<Position>) {
        self.0.unapplied_start.set(last);
    }

    /// Returns whether a lifecycle rule may expire the data that a command writes. `affects_any` is
    /// given the buckets that have rules, and returns whether the command affects any of them.
    pub(crate) fn may_expire(&self, affects_any: impl Fn(&BTreeSet<String>) -> bool) -> bool {
        let (applied_term, buckets) = &*self.0.expiring.borrow();
        // Until a new leader has applied an entry of its own term, its log may hold rules that are
        // not in `buckets` yet. It must then assume that a rule applies.
        let may_miss_rules = self.role().is_none_or(|(_, term)| term != *applied_term);
        may_miss_rules || affects_any(buckets)
    }

    /// Records which buckets have lifecycle rules, as of an applied entry of this `term`.
    pub(crate) fn set_expiring(&self, term: Term, buckets: BTreeSet<String>) {
        self.0.expiring.replace((term, buckets));
    }

    /// Records the summary of the state at which a snapshot begins, for the archive. Only the last
    /// two summaries are kept.
    pub(crate) fn note_snapshot_of(&self, state: Option<StateSummary>) {
        self.0.snapshot_summaries.update(|[_, last]| [last, state]);
    }

    /// Returns the summary of the snapshot that ends at `index`, if it is still kept.
    pub(crate) fn summary_of_snapshot(&self, index: Index) -> Option<StateSummary> {
        self.0.snapshot_summaries.get().into_iter().flatten().find(|it| it.index == index)
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.0.paused.get()
    }

    pub(crate) fn set_paused(&self, paused: bool) {
        self.0.paused.set(paused);
    }

    /// Returns whether an order keeps the election timer from firing. A leader has no such timer.
    pub(crate) fn is_timer_held(&self) -> bool {
        self.0.timer_held.get() && !matches!(self.role(), Some((RoleKind::Leader, _)))
    }

    pub(crate) fn set_timer_held(&self, held: bool) {
        self.0.timer_held.set(held);
    }

    /// Returns the server's role and term, as last reported.
    pub(crate) fn role(&self) -> Option<(RoleKind, Term)> {
        self.0.role.get()
    }

    pub(crate) fn set_role(&self, role: RoleKind, term: Term) {
        self.0.role.set(Some((role, term)));
    }

    /// Returns `last_applied` of the server's state machine.
    pub(crate) fn applied(&self) -> Index {
        self.0.applied.get()
    }

    pub(crate) fn set_applied(&self, index: Index) {
        self.0.applied.set(index);
    }

    /// Records the size of the state after the last applied entry, and how many bytes the state
    /// machine has `freed` so far, if it counts them. The size alone would not reveal that a file
    /// was overwritten.
    pub(crate) fn record_state_size(&self, bytes: u64, freed: Option<u64>) {
        let mut removals = self.0.removals.get();

        // Measure the bytes deleted since the last call in both ways, and use the larger result.
        let newly_freed = freed.map_or(0, |freed| freed.wrapping_sub(removals.freed));
        let shrunk_by = removals.state_bytes.saturating_sub(bytes);
        removals.bytes = removals.bytes.saturating_add(newly_freed.max(shrunk_by));

        removals.state_bytes = bytes;
        removals.freed = freed.unwrap_or(0);
        self.0.removals.set(removals);
        self.conclude_removal(MIN_REMOVED_BYTES);
    }

    /// Records the last applied entry as a [removal](Self::last_removal), if at least `min_bytes`
    /// were deleted since the previous removal.
    pub(crate) fn conclude_removal(&self, min_bytes: u64) {
        if self.0.removals.get().bytes >= min_bytes {
            self.record_removal(self.applied());
        }
    }

    /// Returns how many bytes were removed up to the [last removal](Self::last_removal).
    pub(crate) fn removed_bytes(&self) -> u64 {
        self.0.removals.get().total
    }

    /// Resets the count of freed bytes after a restore, because the restored state machine counts
    /// from zero.
    pub(crate) fn restart_freed_bytes(&self) {
        self.0.removals.update(|removals| Removals { freed: 0, ..removals });
    }

    /// Records a removal: a lot of data may have been deleted up to this entry.
    pub(crate) fn record_removal(&self, last: Index) {
        self.0.removals.update(|removals| {
            let total = removals.total.saturating_add(removals.bytes);
            Removals { bytes: 0, last, total, ..removals }
        });
    }

    /// Returns the last *removal*: an entry up to which enough data was deleted to be worth
    /// reclaiming. Snapshots that cover it take less disk space than earlier ones.
    pub(crate) fn last_removal(&self) -> Index {
        self.0.removals.get().last
    }

    /// Records the hash of the state after the entry at `index`.
    pub(crate) fn record_state_hash(&self, index: Index, hash: u64) {
        let StateHashes { last, hashes } = &mut *self.0.states.borrow_mut();
        if index != last.next() {
            // The hashes must belong to consecutive entries, so start over after a gap.
            hashes.clear();
        } else if hashes.len() == MAX_STATE_HASHES {
            hashes.pop_front();
        }
        hashes.push_back(hash);
        *last = index;
    }

    /// Returns the hash of the state after the entry at `index`, if it is still kept.
    pub(crate) fn state_hash_at(&self, index: Index) -> Option<u64> {
        let StateHashes { last, hashes } = &*self.0.states.borrow();
        let entries_back = last.0.checked_sub(index.0)? as usize;
        let position = hashes.len().checked_sub(entries_back + 1)?;
        hashes.get(position).copied()
    }

    /// Returns the latest entry that has a state hash, and that hash.
    pub(crate) fn latest_state_hash(&self) -> Option<(Index, u64)> {
        let states = self.0.states.borrow();
        states.hashes.back().map(|hash| (states.last, *hash))
    }

    /// Returns the hashes of up to [`MAX_SENT_HASHES`] entries that end at `index`, along with the
    /// index of the first.
    pub(crate) fn state_hashes_up_to(&self, index: Index) -> (Index, Arc<[u64]>) {
        // Walk backwards from `index` until a hash is missing.
        let indexes = (0..=index.0).rev().take(MAX_SENT_HASHES);
        let mut hashes: Vec<_> = indexes.map_while(|at| self.state_hash_at(Index(at))).collect();
        hashes.reverse();

        let first = Index(index.0 + 1 - hashes.len() as u64);
        (first, hashes.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_removals_add_up() {
        let shared = SharedStatus::default();
        let mut found = Vec::new();
        for (index, mebibytes) in (1..).zip([100, 90, 95, 90, 88, 120, 80, 70]) {
            shared.set_applied(Index(index));
            shared.record_state_size(mebibytes << 20, None);
            found.push(shared.last_removal().0);
        }
        assert_eq!(found, [0, 0, 0, 0, 5, 5, 7, 7]);
    }

    #[test]
    fn keeps_latest_state_hashes_without_gaps() {
        let shared = SharedStatus::default();
        assert_eq!((shared.latest_state_hash(), shared.state_hash_at(Index(0))), (None, None));
        let count = MAX_STATE_HASHES as u64 + 10;
        for index in 1..=count {
            shared.record_state_hash(Index(index), 2 * index);
        }
        assert_eq!(shared.latest_state_hash(), Some((Index(count), 2 * count)));
        let known: Vec<_> =
            [9, 10, 11, count, count + 1].map(Index).map(|at| shared.state_hash_at(at)).into();
        assert_eq!(known, [None, None, Some(22), Some(2 * count), None]);
        assert_eq!(shared.state_hashes_up_to(Index(12)), (Index(11), [22, 24].into()));
        let (first, sent) = shared.state_hashes_up_to(Index(count));
        assert_eq!((sent.len(), sent[0]), (MAX_SENT_HASHES, 2 * first.0));
        assert_eq!(sent.last(), Some(&(2 * count)));
        // A snapshot was restored meanwhile.
        shared.record_state_hash(Index(count + 5), 7);
        assert_eq!(
            (shared.state_hash_at(Index(count)), shared.state_hashes_up_to(Index(count + 5))),
            (None, (Index(count + 5), [7].into()))
        );
    }
}
