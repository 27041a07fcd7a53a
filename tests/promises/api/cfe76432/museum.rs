//! `jangada_museum` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_museum = jangada::museum: { Bug, BugInfo, FOUND_BY_TEST, UnknownBug, unavailable }
    jangada_museum: { enabled }
}

#[cfg(feature = "museum")]
names! {
    jangada_museum = jangada::museum: { switch_off, switch_on }
}

variants! {
    Bug {
        FenceIgnoresHolder, WaiterGetsExpiredLock, ExpiryIgnoresRenewal, RenewsLostLock,
        ElectionRestartsTtl, HolderWaitsForRefusal, TimeTakenAtApply, CopyDiesWithSource,
        KeepsReplacedPart, SnapshotWithoutAttributes, ConditionBeforeCommit, KeyEndsWithSession,
        WatchSplitsEntry,
    }
}

functions! {
    fn enabled(bug: Bug) -> bool;
}
