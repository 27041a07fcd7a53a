//! A state machine must be deterministic, so it cannot ask its environment for the time or the
//! version. [`Context`] gives it both from the log, with the index of the entry, and lets it set an
//! alarm.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use jangada_files::internal::checksum::mix;
use jangada_raft::Index;
use serde::{Deserialize, Serialize};

use crate::machine::any::AnyMachine;

/// Tells a state machine which version is active, which entry it applies, and what time it is. All
/// of that comes from the log, so it is the same on every server and in every replay.
pub struct Context<M> {
    pub(crate) setting: Setting,
    /// The log index of the current entry, without the setting's offset.
    pub(crate) index: Index,
    /// The position of the current command in its entry, from 0.
    pub(crate) place: usize,
    /// Why the current migration was refused, if it was.
    pub(crate) refusal: Option<String>,
    machine: PhantomData<fn() -> M>,
}

/// The part of the context that lasts from one entry to the next, and is therefore in snapshots.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Setting {
    /// The active version of the state machine.
    pub(crate) version: u32,
    /// The latest time in the log, in milliseconds since the Unix epoch.
    pub(crate) time: u64,
    /// When the machine is to be woken, in milliseconds since the Unix epoch.
    pub(crate) alarm: Option<u64>,
    /// What [`Context::index`] adds to the log index. serde skips it, because older snapshot
    /// formats lack it. Format 3 and later store it separately, after the fields above.
    #[serde(skip)]
    pub(crate) offset: u64,
    /// The active [edition](crate::DiskMachine::EDITION), which selects the rules by which a state
    /// machine such as SQLite applies entries. serde skips it too: only snapshot format 4 stores
    /// it, after the offset.
    #[serde(skip, default = "first_edition")]
    pub(crate) edition: u32,
}

fn first_edition() -> u32 {
    1
}

/// Returns the active [edition](crate::DiskMachine::EDITION) of a state machine.
pub fn active_edition<M>(context: &Context<M>) -> u32 {
    context.setting.edition
}

/// Returns the number from which [`Context::index`] continues if a backup is restored, or the
/// cluster is salvaged, at the time `since_epoch`. It is that time in milliseconds, multiplied by
/// 1,024.
///
/// The new cluster must not repeat a number that the earlier cluster has used, even for an entry
/// that is now lost. The clock provides such a number: the result grows by 1,024 per millisecond,
/// so it stays ahead of any cluster that logs fewer entries per millisecond than that.
///
/// The result stays below 2<sup>53</sup>, and so fits exactly into an `f64`, until the year 2248.
pub(crate) fn index_at(since_epoch: Duration) -> u64 {
    // Cap the time, so that the shift cannot overflow.
    milliseconds(since_epoch).min(1 << 50) << 10
}

impl Default for Setting {
    fn default() -> Self {
        Self { version: 1, time: 0, alarm: None, offset: 0, edition: first_edition() }
    }
}

impl Setting {
    /// Mixes the setting into the hash of a state. Fields are left out while they have their
    /// default values, so that a machine without versions and alarms gets the same hash as in
    /// release 0.1.0 (2026-12-26).
    pub(crate) fn mix_into(self, hash: u64) -> u64 {
        let hash = if self.offset == 0 { hash } else { mix(hash, self.offset) };
        let hash = if self.edition == 1 { hash } else { mix(hash, self.edition.into()) };
        match (self.version, self.alarm) {
            (1, None) => hash,
            (version, alarm) => mix(mix(hash, version.into()), alarm.unwrap_or(0)),
        }
    }
}

impl<M> Context<M> {
    pub(crate) fn of(setting: Setting) -> Self {
        Self { setting, index: Index(0), place: 0, refusal: None, machine: PhantomData }
    }
}

impl<M: AnyMachine> Context<M> {
    /// Returns a context for a unit test of a state machine, with the given active version and
    /// time.
    pub fn for_test(version: u32, time: Duration) -> Self {
        let time = milliseconds(time);
        Self::of(Setting { version, time, edition: M::EDITION, ..Setting::default() })
    }

    /// Returns the active version of the state machine. It is below the binary's own
    /// [`VERSION`](crate::Machine::VERSION) until the cluster's version is raised, and whenever
    /// entries from before the raise are replayed.
    pub fn version(&self) -> u32 {
        self.setting.version
    }

    /// Returns the number of the current entry, which only increases. Commands that were proposed
    /// together share an entry, so only the index and the [place](Self::place) together identify a
    /// command.
    ///
    /// This is the entry's index in the log, until a backup is restored or the cluster is salvaged.
    /// The number then jumps ahead, to about a thousand times the Unix time in milliseconds, so
    /// that it repeats no number of the earlier cluster. Store it in 64 bits.
    pub fn index(&self) -> u64 {
        self.index.0.saturating_add(self.setting.offset)
    }

    /// Cancels the version change during [`migrate`](crate::Machine::migrate), because the data
    /// does not allow it. The cluster keeps serving at its previous version, and `raise_version`
    /// fails with this reason. Outside `migrate`, the call has no effect.
    ///
    /// `migrate` must leave the state unchanged, and the decision must depend only on the state.
    pub fn refuse_migration(&mut self, reason: impl fmt::Display) {
        self.refusal = Some(format!("{:.1000}", reason.to_string()));
    }

    /// Returns the position of the command in its log entry, starting at 0.
    pub fn place(&self) -> usize {
        self.place
    }

    /// Returns the time since the Unix epoch at which the leader logged the entry, to the
    /// millisecond.
    ///
    /// The time never decreases. If the previous leader's clock was ahead, the time stays constant
    /// until the new leader's clock has caught up. An application that calls this does not compile
    /// unless its state machine sets [`USES_TIME`](crate::Machine::USES_TIME).
    pub fn time(&self) -> Duration {
        const { assert!(M::USES_TIME, "add `const USES_TIME: bool = true;` to the state machine") };
        Duration::from_millis(self.setting.time)
    }

    /// Sets an alarm: [`wake`](crate::Machine::wake) is called as soon as the log's
    /// [time](Self::time) reaches `time`. The call comes before the first command with that time or
    /// a later one. If no command arrives, the leader appends an entry to trigger it.
    ///
    /// A state machine has one alarm, which is the earliest time that it has asked for since it was
    /// last woken. So `wake` must set the alarm again for the next deadline.
    pub fn wake_at(&mut self, time: Duration) {
        // The alarm is at least a millisecond ahead, so that a machine that keeps asking to be
        // woken cannot fill the log.
        let requested = milliseconds(time.max(self.time()));
        let alarm = requested.max(self.setting.time.saturating_add(1));

        // If an alarm is already set, the earlier of the two applies.
        let existing = self.setting.alarm.unwrap_or(u64::MAX);
        self.setting.alarm = Some(alarm.min(existing));
    }

    /// Returns the time at which the state machine is to be woken, if it has [asked](Self::wake_at)
    /// for that.
    pub fn alarm(&self) -> Option<Duration> {
        self.setting.alarm.map(Duration::from_millis)
    }
}

/// Converts to milliseconds. It rounds up, so that no alarm fires early.
fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

impl<M> fmt::Debug for Context<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut context = f.debug_struct("Context");
        context.field("index", &self.index.0).field("version", &self.setting.version);
        context.finish_non_exhaustive()
    }
}
