//! A state machine may run on another thread than its server, and [`Controls`] is what the two
//! share. Through it, a leader learns when the state machine's alarm is due, and prepares each
//! entry before logging it: it adds the time, and blanks out the commands that some server could
//! not read.

use std::panic::catch_unwind;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use jangada_engine::internal::MachineControls;
use jangada_files::Timestamp;
use jangada_net::internal::lock;
use jangada_raft::Index;
use tokio::time::Instant;

use super::shapes::is_suspect;
use crate::machine::any::AnyMachine;
use crate::machine::context::{Setting, index_at};
use crate::shape::{Examples, Shape};
use crate::skips::Skips;
use crate::value::decode;
use crate::wire;
use crate::wire::{Item, Message, backup};

const NANOS_PER_MILLISECOND: i64 = 1_000_000;
/// A commit to disk counts as a stall only after this long. After a snapshot, a database may have to
/// write back everything that changed during the export.
const SLOW_COMMIT: Duration = Duration::from_secs(3);

/// The controls of one server's state machine. They outlive each state that is restored into it.
pub struct Controls {
    /// The newest version that this binary supports.
    newest: u32,
    newest_edition: u32,
    uses_time: bool,
    /// Whether this binary can decode an encoded command.
    is_readable: fn(&[u8]) -> bool,
    /// The active version. This and the next four fields are as of the last applied entry.
    version: AtomicU32,
    /// Whether the log's entries carry times.
    has_times: AtomicBool,
    /// The time of the alarm in milliseconds since the Unix epoch, or 0 if none is set.
    alarm: AtomicU64,
    /// Whether no session was ever opened.
    is_new: AtomicBool,
    /// The active edition.
    edition: AtomicU32,
    /// The newest edition that all known voters support.
    common_edition: AtomicU32,
    /// The version of an earlier binary that has run in the cluster, and the shape of its commands.
    earlier: Mutex<Option<(u32, Shape)>>,
    /// Whether a node still runs the earlier binary, even if that has the same version.
    has_elder: AtomicBool,
    /// Whether the state machine is inside `pause_for`.
    is_pausing: AtomicBool,
    /// When the commit to disk that is in progress began.
    commit_began: Mutex<Option<Instant>>,
    /// The first entry after a salvage, until `Context::index` has jumped; otherwise 0.
    renumbers_from: AtomicU64,
    /// Whether some answers fail a round trip through their encoding, so that each must be checked.
    pub(crate) checks_answers: bool,
    /// The commands that are not applied, because they fail.
    pub skips: Skips,
    /// The example values that are needed to trace the state machine's types.
    pub examples: Examples,
}

impl Controls {
    pub(crate) fn of<M: AnyMachine>() -> Arc<Self> {
        const { assert!(M::VERSION >= 1, "the `VERSION` of a state machine must be at least 1") };
        Arc::new(Self {
            newest: M::VERSION,
            newest_edition: M::EDITION,
            uses_time: M::USES_TIME,
            is_readable: |command| {
                catch_unwind(|| decode::<M::Command>(command).is_ok()).unwrap_or(false)
            },
            version: AtomicU32::new(1),
            has_times: AtomicBool::new(false),
            alarm: AtomicU64::new(0),
            is_new: AtomicBool::new(true),
            edition: AtomicU32::new(1),
            common_edition: AtomicU32::new(M::EDITION),
            earlier: Mutex::new(None),
            has_elder: AtomicBool::new(false),
            is_pausing: AtomicBool::new(false),
            commit_began: Mutex::new(None),
            renumbers_from: AtomicU64::new(0),
            checks_answers: is_suspect::<M, M::Answer>(),
            skips: Skips::default(),
            examples: Examples::default(),
        })
    }

    /// The active version, as of the last entry that was applied.
    pub fn version(&self) -> u32 {
        self.version.load(Relaxed)
    }

    /// The active version or, if the cluster has had no session yet, the version at which it will
    /// begin.
    pub fn effective_version(&self) -> u32 {
        let first = || lock(&self.earlier).as_ref().map_or(self.newest, |(version, _)| *version);
        if self.is_new.load(Relaxed) { first().max(self.version()) } else { self.version() }
    }

    /// The active edition, unless the cluster has had no session yet.
    pub fn active_edition(&self) -> Option<u32> {
        (!self.is_new.load(Relaxed)).then(|| self.edition.load(Relaxed))
    }

    /// Records the newest edition that each of the other voters supports, as far as that is known.
    pub fn set_editions_of_voters(&self, editions: impl Iterator<Item = u32>) {
        self.common_edition.store(editions.fold(self.newest_edition, u32::min), Relaxed);
    }

    /// Records that a binary of an earlier version has run in the cluster. While that version is
    /// active, the leader refuses commands that the earlier binary could not read, so that a
    /// rollback stays possible.
    pub fn succeed(&self, version: u32, command: &Shape) {
        if version <= self.newest {
            *lock(&self.earlier) = Some((version, command.clone()));
        }
    }

    /// Sets whether a node still runs the binary that this one [succeeds](Self::succeed). A leader
    /// then refuses commands that the earlier binary cannot read, even if both have the same
    /// version.
    pub fn set_elder(&self, is_running: bool) {
        self.has_elder.store(is_running, Relaxed);
    }

    /// Makes this server, as the leader, log a jump of `Context::index`, because a salvage has lost
    /// the entries after `last`.
    pub fn renumber_after(&self, last: Index) {
        self.renumbers_from.store(last.next().0, Relaxed);
    }

    /// Whether that jump has not been applied yet.
    pub fn is_renumbering(&self) -> bool {
        self.renumbers_from.load(Relaxed) > 0
    }

    /// Records that the entry at `index` has made `Context::index` jump. A jump from before the
    /// salvage does not count.
    pub(crate) fn note_renumbered(&self, index: Index) {
        if index.0 >= self.renumbers_from.load(Relaxed) {
            self.renumbers_from.store(0, Relaxed);
        }
    }

    /// Publishes the state machine's setting to the server's thread.
    #[inline]
    pub(crate) fn publish(&self, setting: Setting, is_new: bool) {
        self.version.store(setting.version, Relaxed);
        self.edition.store(setting.edition, Relaxed);
        self.has_times.store(setting.time > 0, Relaxed);
        self.alarm.store(setting.alarm.unwrap_or(0), Relaxed);
        self.is_new.store(is_new, Relaxed);
    }

    /// Runs `work`, which processes the whole state. However long it takes, the state machine does
    /// not count as stalled.
    pub(crate) fn pause_for<T>(&self, work: impl FnOnce() -> T) -> T {
        struct Reset<'a>(&'a AtomicBool, bool);
        impl Drop for Reset<'_> {
            fn drop(&mut self) {
                self.0.store(self.1, Relaxed);
            }
        }
        let _reset = Reset(&self.is_pausing, self.is_pausing.swap(true, Relaxed));
        work()
    }

    /// Notes that a commit to disk begins or ends.
    pub(crate) fn set_committing(&self, is_committing: bool) {
        *lock(&self.commit_began) = is_committing.then(Instant::now);
    }

    /// Blanks out the parts of an entry that some server may be unable to read, so that all servers
    /// refuse the same commands, whichever version they run. Returns `None` if the entry can stay
    /// as it is. An empty result blanks out the whole entry.
    fn strike_unreadable(&self, entry: &Bytes, message: Message<'_>) -> Option<Bytes> {
        // While a server may run the previous binary, commands must also fit that binary's shape.
        let may_run_earlier = self.version() < self.newest || self.has_elder.load(Relaxed);
        let earlier = may_run_earlier.then(|| lock(&self.earlier));
        let earlier = earlier.as_deref().and_then(Option::as_ref);
        // Ignore the earlier binary once the version was raised above its own. The comparison is
        // `<=`, because a leader that has not replayed its log yet may see a lower version than the
        // active one.
        let earlier = earlier.filter(|(version, _)| self.version() <= *version);
        let is_known = |command| earlier.is_none_or(|(_, shape)| !shape.lacks_variant_of(command));
        let is_readable =
            |item| matches!(item, Item::Value(it) if (self.is_readable)(it) && is_known(it));

        match message {
            // Only the leader may add a time or an index.
            _ if wire::time_of(entry).is_some() || wire::split_index(entry).is_some() => {
                Some(Bytes::new())
            }
            // A tick may raise the edition, up to the newest one that this binary supports.
            Message::Tick if wire::edition_of(entry) > Some(self.newest_edition) => {
                Some(Bytes::new())
            }
            Message::Tick => None,
            // No other message from a client may name an edition.
            _ if wire::edition_of(entry).is_some() => Some(Bytes::new()),
            Message::Request { session, serial, commands }
                if !commands.into_iter().all(is_readable) =>
            {
                let struck = commands.map(|it| if is_readable(it) { it } else { Item::Unreadable });
                Some(wire::request(session, serial, struck))
            }
            // A new cluster begins at the version of the first program that has run in it.
            Message::Open { machine, bootstraps_at: None } if self.is_new.load(Relaxed) => {
                let version = earlier.map_or(self.newest, |(version, _)| *version);
                let entry = if version > 1 { wire::found(machine, version) } else { entry.clone() };
                let edition = self.common_edition.load(Relaxed).max(self.edition.load(Relaxed));
                Some(if edition > 1 { wire::with_edition(edition, &entry) } else { entry })
            }
            // Only the leader may choose the initial version.
            Message::Open { bootstraps_at: Some(_), .. } => Some(Bytes::new()),
            Message::Raise(version) if version > self.newest => Some(Bytes::new()),
            _ => None,
        }
    }

    /// Whether the leader must add its time to this message. A program of release 0.1.0
    /// (2026-12-26) cannot read such an entry, so a cluster that has had entries without times gets
    /// them only once the version that uses them is in force.
    fn needs_time(&self, message: Message<'_>) -> bool {
        self.uses_time
            && (self.has_times.load(Relaxed)
                || self.is_new.load(Relaxed)
                || self.version() == self.newest
                || matches!(message, Message::Raise(_)))
    }
}

impl MachineControls for Controls {
    fn rewrite(&self, entry: Bytes, date: &mut dyn FnMut() -> Timestamp) -> Bytes {
        // Apart from messages, only the steps of an import and the audit may enter the log.
        let Some(message) = Message::parse(&entry) else {
            return if backup::is_step(&entry) || entry == wire::AUDIT {
                entry
            } else {
                Bytes::new()
            };
        };
        let struck = self.strike_unreadable(&entry, message);
        let needs_time = self.needs_time(message);
        let entry = struck.unwrap_or(entry);
        let mut now = || (date().nanos() / NANOS_PER_MILLISECOND).max(0) as u64;
        let entry =
            if needs_time && !entry.is_empty() { wire::timed(now(), &entry) } else { entry };
        if self.is_renumbering() {
            wire::renumbered(index_at(Duration::from_millis(now())), &entry)
        } else {
            entry
        }
    }

    fn alarm(&self) -> Option<(Timestamp, Bytes)> {
        // Ask for an entry at once, because the jump of `Context::index` must be logged before
        // another server can become the leader.
        if self.is_renumbering() {
            return Some((Timestamp::from_nanos(0), wire::TICK));
        }
        let alarm = self.alarm.load(Relaxed);
        if alarm == 0 || !self.uses_time {
            return None;
        }
        let nanos = i64::try_from(alarm).unwrap_or(i64::MAX).saturating_mul(NANOS_PER_MILLISECOND);
        Some((Timestamp::from_nanos(nanos), wire::TICK))
    }

    fn is_pausing(&self) -> bool {
        self.is_pausing.load(Relaxed)
            || lock(&self.commit_began).is_some_and(|began| began.elapsed() < SLOW_COMMIT)
    }

    fn is_long(&self, query: &[u8]) -> bool {
        wire::is_long(query)
    }
}
