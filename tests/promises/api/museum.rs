//! `jangada::museum` of release 0.1.0. Never edit this file to make it compile.

use std::error::Error;
use std::fmt::Display;
use std::hash::Hash;
use std::str::FromStr;

use jangada::museum::{Bug, BugInfo, FOUND_BY_TEST, UnknownBug, unavailable};

use super::Value;

constants! {
    Bug::ALL: &[Bug];
    FOUND_BY_TEST: &str;
}

structs! {
    BugInfo {
        what: &'static str, module: &'static str, source: &'static str, breaks: &'static str,
    };
    UnknownBug(String);
}

variants! {
    Bug {
        VotesTwice, KeepsVoteAcrossTerms, ForgetsVoteAtRestart, ForgetsTermAtRestart,
        OwnVoteNotSaved, VotesForAnyLog, ComparesLengthFirst, PreVoteIsAVote, CountsPreVotes,
        CountsVotesOfEarlierTerms, CountsAVoteTwice, HalfIsAMajority, NoTimerAfterSteppingDown,
        TimersDrawnAlike, NoCheckQuorum, CountsOldCopies, CutsWhatFollows, DeletesAfterPrevLog,
        PrevTermNotChecked, HeartbeatsSkipTheLogCheck, KeepsConflictingEntries,
        CommitsUnmatchedTail, MatchesWhatWasSent, ManyConflictsLivelock, LostEntriesStayLost,
        FollowsOldLeaders, CountsAnswersOfEarlierTerms, NewLeaderDropsUncommitted,
        AnswersBeforeDurable, CountsOwnUnsyncedCopy, TrustsStaleDiskReports, CommitsItsLogAtRestart,
        ReadsWithoutARound, ReadQuorumOneShort, EarlierRoundConfirms, ReadsBeforeNoOp,
        FollowersReadLocally, ReusesReadTickets, ReadsUnappliedState, VoteToldBeforeDurable,
        LastAppliedSurvives, SkipsAtThePageBorder, AppliesUncommitted, AppliesByLocalRoom,
        ReportsBeforeSync, SyncCoversLaterWrites, RetriesFailedSync, IgnoresAFullDisk, ChecksNoSums,
        CutsOffDamage, FormatsALostDisk, LostLeaderSaysFailed, AnswersForAnotherCommand,
        ForgetsLostAttempts, AppliesRetries, KeepsTruncatedConfigurations, ChangesOneByOne,
        NewMajorityAloneDecides, DisjointMajoritiesAfterSnapshot, LearnersVoteAfterRestart,
        PromotesLaggards, RemovedLeaderLeavesEarly, LetsGoOfTheMajority, CountsRecoveringServers,
        TakesWritesWhileHandingOver, LeavesBeforeItIsReplaced, PreVoteBlocksHandover,
        StalledLeaderStays, LeaseOutlivesHandover, LeaseNeverEnds, ForcedElectionsBreakLeases,
        RestartEndsPromises, SnapshotWithoutSessions, SnapshotWithoutUploads, BatchNotUndone,
        ConditionTakesLaterRevisions, RestoreForgetsRevisions, SnapshotBeforeItsChunks,
        CompactionDropsConfiguration, ForgetsRecovering, KeepsLogBehindInstall,
    }
}

implements! {
    for Bug { Value + Copy + Display + FromStr<Err = UnknownBug> + Hash + Ord }
    for BugInfo { Value + Copy }
    for UnknownBug { Value + Error }
}

functions! {
    fn unavailable() -> Option<&'static str>;
}

functions! { Bug:
    const fn info(it: Bug) -> BugInfo;
    fn name(it: Bug) -> String;
}

#[cfg(feature = "museum")]
use jangada::museum::{switch_off, switch_on};

#[cfg(feature = "museum")]
functions! {
    fn switch_off();
    fn switch_on(bug: Bug);
}
