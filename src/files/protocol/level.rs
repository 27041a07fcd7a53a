//! Feature levels let servers of two releases share one log during a rolling upgrade. Each level
//! adds commands, which the store refuses until the cluster has been raised to that level.
//!
//! To add a level, give it a constant here, and make it [`FeatureLevel::NEWEST`]. If it adds state,
//! give it a [snapshot format](FeatureLevel::snapshot_format), too. Below the new level, the state,
//! its hash and its snapshots must remain byte for byte the same as in earlier releases.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::refusal::Refusal;

/// Identifies the set of features that all servers of a cluster understand. The level is part of
/// the replicated state, and only rises.
///
/// An entry that needs a higher level changes nothing, just as on an older server that cannot
/// decode it. So old and new servers have the same state until the level is raised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FeatureLevel(u32);

impl FeatureLevel {
    /// Files, sessions, idempotency keys, conditions and batches.
    pub const FIRST: Self = Self(1);
    /// Adds files with a time to live: locks, elections and presence.
    pub const LOCKS: Self = Self(2);
    /// Adds times and other attributes, copies, multipart uploads, buckets, access keys, and limits
    /// that an operator can change.
    pub const ATTRIBUTES: Self = Self(3);
    /// Adds tags, and the settings of buckets: public reads, CORS, expiry and quotas. Large files
    /// with equal contents are stored once, changes have authors, and tokens are replicated.
    pub const BUCKET_SETTINGS: Self = Self(4);
    /// Adds tokens that reach only the files and locks with certain prefixes.
    pub const SCOPES: Self = Self(5);
    /// Adds records of unfinished procedures, and of revoked access keys and public access.
    pub const RECOVERY: Self = Self(6);
    /// The highest level that this version understands.
    pub const NEWEST: Self = Self::RECOVERY;

    /// Returns the level with this number. The number may be one that only a later release knows.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// Returns the level's number.
    pub const fn get(self) -> u32 {
        self.0
    }

    /// Returns the version of the format in which a store at this level writes its snapshots.
    pub(crate) fn snapshot_format(self) -> u32 {
        match self {
            level if level >= Self::RECOVERY => 8,
            Self::BUCKET_SETTINGS | Self::SCOPES => 6,
            Self::ATTRIBUTES => 5,
            Self::LOCKS => 4,
            _ => 3,
        }
    }

    /// Checks that this level is at least `needed`.
    pub(crate) fn require(self, needed: Self) -> Result<(), Refusal> {
        if self < needed { Err(Refusal::NeedsLevel { needed, level: self }) } else { Ok(()) }
    }
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::protocol::operation::{
        Operation, expire_locks, expire_multiparts, open_session_at, raise_level, raised_level,
        report_ages, with_cluster,
    };
    use crate::testing::objects::{put, typed};
    use crate::testing::{Harness, acquire, append, uuid};
    use crate::{Answer, Command, IdempotencyKey, LockToken, Query, Request, Timestamp, renew};

    const NEEDS_LOCKS: Refusal =
        Refusal::NeedsLevel { needed: FeatureLevel::LOCKS, level: FeatureLevel::FIRST };

    fn snapshot(harness: &Harness) -> Vec<Bytes> {
        let mut frozen = harness.store.freeze();
        std::iter::from_fn(|| frozen.next_chunk()?.1).collect()
    }

    /// For an older server these entries are malformed, and change nothing.
    #[test]
    fn entries_of_a_higher_level_leave_sessions_and_keys_untouched() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"x").unwrap();
        let before = (harness.store.state_hash(), snapshot(&harness));
        let token = LockToken::new(uuid(0), 2);
        let key = IdempotencyKey { client: 5, serial: 1, fingerprint: 7 };
        let mut payloads =
            vec![renew(token), expire_locks(vec![(uuid(1), 2)]), report_ages(vec![(2, 1000)])];
        for command in [
            acquire(2, "lock"),
            acquire(2, "lock").if_revision("a", 1),
            Command::Release { token },
            append("a").if_lock(token),
            Command::batch([(append("a"), &b""[..]), (acquire(2, "lock"), b"")]).0,
        ] {
            let request = Request { session: 1, serial: 9, acknowledged: 9, command };
            payloads.extend([request.encode(b""), request.encode_keyed(key, b"")]);
        }
        for payload in payloads {
            assert!(payload[0] > 3, "an older server knows operations 0 to 3");
            assert_eq!(harness.apply(payload), Err(NEEDS_LOCKS));
            assert_eq!((harness.store.state_hash(), snapshot(&harness)), before);
        }
    }

    #[test]
    fn commands_with_attributes_change_nothing_at_the_level_of_locks() {
        let mut harness = Harness::with_locks();
        let before = (harness.store.state_hash(), snapshot(&harness));
        let put = put(1, "a", 0, typed("text/plain"));
        let commands =
            [put.clone(), append("a").when(Vec::new()), Command::batch([(put, &b""[..])]).0];
        let requests = commands.map(|command| harness.request(command, b""));
        for payload in requests.into_iter().chain([expire_multiparts(Timestamp::from_nanos(1))]) {
            let needed = FeatureLevel::ATTRIBUTES;
            let level = FeatureLevel::LOCKS;
            assert_eq!(harness.apply(payload), Err(Refusal::NeedsLevel { needed, level }));
            assert_eq!((harness.store.state_hash(), snapshot(&harness)), before);
        }
    }

    /// So servers take it from no client below that level, as with any other raise.
    #[test]
    fn the_envelope_with_the_time_raises_the_level() {
        let mut harness = Harness::with_locks();
        let payload = harness.timed_request(acquire(1, "lock"), b"");
        assert_eq!(raised_level(&payload), Some(FeatureLevel::ATTRIBUTES));
        let answer = harness.apply(with_cluster(payload, uuid(7)));
        assert!(
            matches!(answer, Ok(Answer::Acquired { lock, .. }) if lock.token.cluster() == uuid(7))
        );
        assert_eq!(harness.store.level(), FeatureLevel::ATTRIBUTES);
    }

    #[test]
    fn a_new_command_in_an_old_operation_is_malformed() {
        let mut harness = Harness::with_locks();
        let request = Request { session: 1, serial: 1, acknowledged: 1, command: acquire(1, "a") };
        let payload = postcard::to_stdvec(&Operation::Request(request)).unwrap();
        assert!(matches!(harness.apply(payload), Err(Refusal::Malformed { .. })));
    }

    #[test]
    fn the_level_only_rises_and_survives_a_snapshot() {
        let mut harness = Harness::new();
        let newest = FeatureLevel::NEWEST;
        assert_eq!(harness.query(&Query::Level), Ok(Answer::Level(FeatureLevel::FIRST)));
        let hash = harness.store.state_hash();
        let level = FeatureLevel::new(newest.get() + 1);
        assert_eq!(harness.apply(raise_level(level)), Err(Refusal::UnknownLevel { level, newest }));
        for level in [newest, newest, FeatureLevel::FIRST, FeatureLevel::new(0)] {
            assert_eq!(raised_level(&raise_level(level)), Some(level));
            assert_eq!(harness.apply(raise_level(level)), Ok(Answer::Level(newest)));
        }
        assert_ne!(harness.store.state_hash(), hash);
        harness.restart_from_snapshot();
        harness.run(acquire(1, "lock"), b"").unwrap();
    }

    #[test]
    fn the_entry_that_opens_a_session_can_raise_the_level() {
        let mut harness = Harness::new();
        let payload = open_session_at(FeatureLevel::LOCKS);
        assert_eq!(raised_level(&payload), Some(FeatureLevel::LOCKS));
        assert_eq!(harness.apply(payload), Ok(Answer::SessionOpened { session: 2 }));
        harness.session = 2;
        harness.run(acquire(1, "lock"), b"").unwrap();
    }

    #[test]
    fn a_restored_store_has_the_level_of_its_snapshot() {
        let mut restore = Harness::with_locks().store.restore();
        for chunk in snapshot(&Harness::new()) {
            restore.feed(blake3::hash(&chunk).into(), &chunk).unwrap();
        }
        assert_eq!(restore.finish(1).unwrap().level(), FeatureLevel::FIRST);
    }
}
