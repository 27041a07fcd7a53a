//! A state machine may run on another thread than its server, and [`Controls`] is what the two
//! share. Through it, a leader learns when the state machine's alarm is due, and prepares each
//! entry before logging it: it adds the time, and blanks out the commands that some server could
//! not read. To *blank out* a command is to replace it by a placeholder that every server refuses.
//!
//! Two numbers select the rules by which entries are applied. The *version* belongs to the
//! application's state machine. The *edition* plays the same role for a state machine that comes
//! with jangada, such as SQLite. A binary supports each up to some maximum, and the log determines
//! which one is active.
//!
//! After an upgrade, the *earlier binary* is the program that the cluster ran before this one. Some
//! servers may still run it, or roll back to it, so the log must stay readable for that binary too.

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
/// How long a commit to disk may take before the state machine counts as stalled, which makes a
/// leader transfer its leadership. The limit is generous because, after a snapshot, a database may
/// have to write back everything that changed during the export.
const SLOW_COMMIT: Duration = Duration::from_secs(3);

/// The data that a server shares with its state machine. When the state is replaced, as by
/// restoring a snapshot, the controls stay the same.
pub struct Controls {
    /// The newest version that this binary supports.
    newest_version: u32,
    /// The newest edition that this binary supports.
    newest_edition: u32,
    uses_time: bool,
    /// Returns whether this binary can decode an encoded command.
    is_readable: fn(&[u8]) -> bool,
    /// The active version. This and the next four fields are as of the last applied entry.
    version: AtomicU32,
    /// Whether the log's entries carry times.
    has_times: AtomicBool,
    /// The time of the alarm in milliseconds since the Unix epoch, or 0 if none is set.
    alarm: AtomicU64,
    /// Whether the cluster is new: no client session was ever opened in it.
    is_new: AtomicBool,
    /// The active edition.
    edition: AtomicU32,
    /// The newest edition that all known voters support.
    common_edition: AtomicU32,
    /// The version of an earlier binary that has run in the cluster, and the shape (the fields and
    /// variants) of its command type.
    earlier: Mutex<Option<(u32, Shape)>>,
    /// Whether a node still runs the earlier binary. The active version alone cannot tell that,
    /// because both binaries may have the same version.
    is_earlier_running: AtomicBool,
    /// Whether the state machine is busy with work on its whole state, and so must not count as
    /// stalled. `pause_for` sets this.
    is_pausing: AtomicBool,
    /// When the commit to disk that is in progress began.
    commit_began: Mutex<Option<Instant>>,
    /// `Context::index` is the entry number that the application sees. After a salvage it must jump
    /// ahead, so that it does not repeat the numbers of lost entries. While that jump is pending,
    /// this is the first log index after the salvage. Otherwise it is 0.
    renumbers_from: AtomicU64,
    /// Whether some answers fail a round trip through their encoding, so that each must be checked.
    pub(crate) checks_answers: bool,
    /// The committed commands, and other calls of the state machine, that this server leaves out
    /// because they fail.
    pub skips: Skips,
    /// Real values from commands and snapshots. They are needed to discover the fields and variants
    /// of types that reject made-up values.
    pub examples: Examples,
}

impl Controls {
    pub(crate) fn of<M: AnyMachine>() -> Arc<Self> {
        const { assert!(M::VERSION >= 1, "the `VERSION` of a state machine must be at least 1") };
        Arc::new(Self {
            newest_version: M::VERSION,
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
            is_earlier_running: AtomicBool::new(false),
            is_pausing: AtomicBool::new(false),
            commit_began: Mutex::new(None),
            renumbers_from: AtomicU64::new(0),
            checks_answers: is_suspect::<M, M::Answer>(),
            skips: Skips::default(),
            examples: Examples::default(),
        })
    }

    /// Returns the active version, as of the last entry that was applied.
    pub fn version(&self) -> u32 {
        self.version.load(Relaxed)
    }

    /// Returns the active version. A new cluster has none until its first client session is opened,
    /// so until then this returns the version at which the cluster will begin.
    pub fn effective_version(&self) -> u32 {
        if !self.is_new.load(Relaxed) {
            return self.version();
        }
        // A new cluster begins at the version of the first binary that has run in it.
        let earlier_version = lock(&self.earlier).as_ref().map(|(version, _)| *version);
        earlier_version.unwrap_or(self.newest_version).max(self.version())
    }

    /// Returns the active edition, or `None` if the cluster has had no session yet.
    pub fn active_edition(&self) -> Option<u32> {
        (!self.is_new.load(Relaxed)).then(|| self.edition.load(Relaxed))
    }

    /// Records the newest edition that all voters support, at which a new cluster will begin.
    /// `editions` yields the newest edition of each other voter, as far as that is known.
    pub fn set_editions_of_voters(&self, editions: impl Iterator<Item = u32>) {
        self.common_edition.store(editions.fold(self.newest_edition, u32::min), Relaxed);
    }

    /// Records that this binary is the successor of an earlier binary that has run in the cluster.
    /// `version` and `command` are the earlier binary's version and the shape of its command type.
    /// While that version is active, the leader refuses commands that the earlier binary could not
    /// read, so that a rollback stays possible.
    pub fn succeed(&self, version: u32, command: &Shape) {
        if version <= self.newest_version {
            *lock(&self.earlier) = Some((version, command.clone()));
        }
    }

    /// Sets whether there is an *elder*: a node that still runs the binary that this one
    /// [succeeds](Self::succeed). A leader then refuses commands that the earlier binary cannot
    /// read, even if both have the same version.
    pub fn set_elder(&self, is_running: bool) {
        self.is_earlier_running.store(is_running, Relaxed);
    }

    /// Makes this server, once it leads, log an entry at which `Context::index` jumps ahead. A
    /// salvage has lost the entries after `last`, and the application must not see their indexes a
    /// second time.
    pub fn renumber_after(&self, last: Index) {
        self.renumbers_from.store(last.next().0, Relaxed);
    }

    /// Returns whether `renumber_after` has asked for a jump of `Context::index` that has not been
    /// applied yet.
    pub fn is_renumbering(&self) -> bool {
        self.renumbers_from.load(Relaxed) > 0
    }

    /// Records that the entry at `index` has made `Context::index` jump, so that no jump is pending
    /// any more. An entry from before the salvage does not count: it is an older jump that the
    /// server is merely replaying.
    pub(crate) fn note_renumbered(&self, index: Index) {
        if index.0 >= self.renumbers_from.load(Relaxed) {
            self.renumbers_from.store(0, Relaxed);
        }
    }

    /// Publishes the state machine's version, edition and alarm to the server's thread. `is_new` is
    /// `true` if no session was ever opened.
    #[inline]
    pub(crate) fn publish(&self, setting: Setting, is_new: bool) {
        self.version.store(setting.version, Relaxed);
        self.edition.store(setting.edition, Relaxed);
        self.has_times.store(setting.time > 0, Relaxed);
        self.alarm.store(setting.alarm.unwrap_or(0), Relaxed);
        self.is_new.store(is_new, Relaxed);
    }

    /// Runs `work`, which processes the whole state and so may keep entries from being applied for
    /// a long time. Meanwhile the state machine does not count as stalled, so a leader does not
    /// transfer its leadership.
    pub(crate) fn pause_for<T>(&self, work: impl FnOnce() -> T) -> T {
        /// Restores the flag's previous value when it is dropped, even if `work` panics.
        struct Reset<'a>(&'a AtomicBool, bool);
        impl Drop for Reset<'_> {
            fn drop(&mut self) {
                self.0.store(self.1, Relaxed);
            }
        }
        let _reset = Reset(&self.is_pausing, self.is_pausing.swap(true, Relaxed));
        work()
    }

    /// Notes that a commit to disk begins (`true`) or ends (`false`).
    pub(crate) fn set_committing(&self, is_committing: bool) {
        *lock(&self.commit_began) = is_committing.then(Instant::now);
    }

    /// Blanks out the parts of an entry that some server may be unable to read, so that all servers
    /// refuse the same commands, whichever version they run. This also adds the initial version and
    /// edition to the entry that opens a cluster's first session.
    ///
    /// `message` is the parsed `entry`. Returns the entry to log instead, or `None` if the entry
    /// can stay as it is. Empty bytes mean that the whole entry is blanked out.
    fn blank_out_unreadable(&self, entry: &Bytes, message: Message<'_>) -> Option<Bytes> {
        // Look up the earlier binary, if some server may still run it or roll back to it.
        let may_run_earlier =
            self.version() < self.newest_version || self.is_earlier_running.load(Relaxed);
        let earlier_guard = may_run_earlier.then(|| lock(&self.earlier));
        let earlier = earlier_guard.as_deref().and_then(Option::as_ref);
        // Once the active version is above that of the earlier binary, that binary can no longer
        // run, so ignore it. The test is `<=` rather than `==`, because a leader that has not
        // replayed its log yet may see a lower version than the active one.
        let earlier = earlier.filter(|(version, _)| self.version() <= *version);

        // A command is readable if this binary can decode it, and the earlier binary knows all the
        // enum variants in it.
        let earlier_knows =
            |command| earlier.is_none_or(|(_, shape)| !shape.lacks_variant_of(command));
        let is_readable = |item| match item {
            Item::Value(command) => (self.is_readable)(command) && earlier_knows(command),
            _ => false,
        };

        match message {
            // Only the leader may add a time or an index.
            _ if wire::time_of(entry).is_some() || wire::split_index(entry).is_some() => {
                Some(Bytes::new())
            }
            // A tick is an entry without commands, which may raise the edition. Blank it out if
            // this binary does not support that edition.
            Message::Tick if wire::edition_of(entry) > Some(self.newest_edition) => {
                Some(Bytes::new())
            }
            Message::Tick => None,
            // No other message from a client may name an edition.
            _ if wire::edition_of(entry).is_some() => Some(Bytes::new()),
            // Blank out only the unreadable commands of a request, and keep the others.
            Message::Request { session, serial, commands }
                if !commands.into_iter().all(is_readable) =>
            {
                let items =
                    commands.map(|item| if is_readable(item) { item } else { Item::Unreadable });
                Some(wire::request(session, serial, items))
            }
            // The entry that opens a cluster's first session sets the initial version and edition.
            // The version is that of the first binary that has run in the cluster, and
            // `wire::found` builds an `Open` entry that carries it. A version or an edition of 1 is
            // the default, and is left out of the entry.
            Message::Open { machine, bootstraps_at: None } if self.is_new.load(Relaxed) => {
                let version = earlier.map_or(self.newest_version, |(version, _)| *version);
                let entry = if version > 1 { wire::found(machine, version) } else { entry.clone() };
                let edition = self.common_edition.load(Relaxed).max(self.edition.load(Relaxed));
                Some(if edition > 1 { wire::with_edition(edition, &entry) } else { entry })
            }
            // Only the leader may choose the initial version.
            Message::Open { bootstraps_at: Some(_), .. } => Some(Bytes::new()),
            // The version cannot be raised beyond the one that this binary supports.
            Message::Raise(version) if version > self.newest_version => Some(Bytes::new()),
            _ => None,
        }
    }

    /// Returns whether the leader must add its time to this message.
    ///
    /// A binary of release 0.1.0 (2026-12-26) cannot read an entry with a time, so a time in the
    /// log would prevent a rollback to such a binary. Even for a state machine that uses time, the
    /// leader therefore adds times only if one of these is true:
    ///
    /// - The log already has times.
    /// - The cluster is new.
    /// - This binary's own version is already active.
    /// - The message raises the version, after which no rollback is possible anyway.
    fn needs_time(&self, message: Message<'_>) -> bool {
        if !self.uses_time {
            return false;
        }
        self.has_times.load(Relaxed)
            || self.is_new.load(Relaxed)
            || self.version() == self.newest_version
            || matches!(message, Message::Raise(_))
    }
}

impl MachineControls for Controls {
    /// Prepares a proposed entry for the leader's log. `date` reads the leader's wall clock.
    fn rewrite(&self, entry: Bytes, date: &mut dyn FnMut() -> Timestamp) -> Bytes {
        // Only two kinds of entries are not a `Message`: the steps of a backup's import, and the
        // audit entry, at which nodes compare their records. Blank out anything else that does not
        // parse.
        let Some(message) = Message::parse(&entry) else {
            let is_allowed = backup::is_step(&entry) || entry == wire::AUDIT;
            return if is_allowed { entry } else { Bytes::new() };
        };
        let replacement = self.blank_out_unreadable(&entry, message);
        let needs_time = self.needs_time(message);
        let entry = replacement.unwrap_or(entry);

        // Prefix the entry with the time, and then with the jump of `Context::index` if one is
        // pending.
        let mut now = || (date().nanos() / NANOS_PER_MILLISECOND).max(0) as u64;
        let entry =
            if needs_time && !entry.is_empty() { wire::timed(now(), &entry) } else { entry };
        if self.is_renumbering() {
            wire::renumbered(index_at(Duration::from_millis(now())), &entry)
        } else {
            entry
        }
    }

    /// Returns the time at which the leader must propose an entry by itself, and that entry.
    fn alarm(&self) -> Option<(Timestamp, Bytes)> {
        // After a salvage, the jump of `Context::index` must be logged before another server can
        // become the leader. So ask for a tick at time 0, which is due at once. `rewrite` then adds
        // the jump to that tick.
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
