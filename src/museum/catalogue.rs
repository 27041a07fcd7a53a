//! The catalogue defines every [`Bug`] of the museum, ordered by topic. Each entry says what goes
//! wrong, in which crate, where the bug was seen, and which property it violates.
//!
//! The doc comment of an entry is also the description that users see, as `BugInfo::what`. The
//! source of a bug is a section of the Raft paper ("Raft 5.1") or of the Raft thesis, or a commit
//! or issue of an implementation. "TRAPS 8" refers to item 8 in `docs/traps.md`.

use super::{BugInfo, FOUND_BY_TEST};

/// Defines the enum `Bug`. Each entry is a doc comment that says what goes wrong, followed by
/// `Name: module, source, property;`. The property is omitted if only the simulation of whole
/// servers (`jangada sim --whole`) can show the bug.
macro_rules! catalogue {
    ($(
        $(#[doc = $what:literal])+
        $bug:ident: $module:literal, $source:literal $(, $breaks:literal)?;
    )+) => {
        /// A known bug.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[non_exhaustive]
        pub enum Bug {
            $($(#[doc = $what])+ $bug,)+
        }

        impl Bug {
            /// Every bug of the museum.
            pub const ALL: &[Bug] = &[$(Bug::$bug),+];

            /// Returns the catalogue's entry for the bug.
            pub const fn info(self) -> BugInfo {
                match self {
                    $(Bug::$bug => BugInfo {
                        what: concat!($($what),+).trim_ascii_start(),
                        module: $module,
                        source: $source,
                        // The entry's property if it has one, and otherwise `FOUND_BY_TEST`.
                        breaks: [$($breaks,)? FOUND_BY_TEST][0],
                    },)+
                }
            }

            /// Returns whether the bug is in code that no sandbox runs, so that only
            /// `jangada sim --whole` can show it.
            #[inline(always)]
            pub const fn needs_whole_server(self) -> bool {
                match self {
                    // The text is empty exactly if the entry has no property.
                    $(Bug::$bug => const { concat!($($breaks)?).is_empty() },)+
                }
            }
        }
    };
}

catalogue! {
    // Elections.

    /// A server votes for several candidates in the same term.
    VotesTwice: "raft", "Raft figure 2, RequestVote 2; TRAPS 3", "one_vote_a_term";
    /// A higher term does not reset votedFor: a server never votes for another candidate.
    KeepsVoteAcrossTerms: "raft", "Raft 5.1", "liveness";
    /// votedFor is lost at a restart, so a server can vote again in the same term.
    ForgetsVoteAtRestart: "raft", "Raft figure 2, persistent state; TRAPS 3", "one_vote_a_term";
    /// After a restart, currentTerm is the term of the last log entry, not the saved one.
    ForgetsTermAtRestart: "raft", "actix-raft 0.4.1", "one_vote_a_term";
    /// A candidate does not save its own vote: after a crash it can vote again in that term.
    OwnVoteNotSaved: "raft", "actix-raft 0.4.1", "stable_storage";
    /// Voters do not compare logs: a candidate that lacks committed entries can win.
    VotesForAnyLog: "raft", "Raft 5.4.1", "leader_completeness";
    /// The longer log counts as more up-to-date, whatever the term of its last entry.
    ComparesLengthFirst: "raft", "openraft a48a3282; TRAPS 2", "leader_completeness";
    /// A server that grants a pre-vote records it as its vote in the current term.
    PreVoteIsAVote: "raft", "thesis 9.6", "one_vote_a_term";
    /// A candidate counts late replies to its pre-vote requests as votes.
    CountsPreVotes: "raft", "thesis 9.6; TRAPS 48", "election_safety";
    /// A candidate counts votes that were granted in an earlier term.
    CountsVotesOfEarlierTerms: "raft", "openraft a80579ef, 4015cc38; TRAPS 19", "election_safety";
    /// A candidate counts a vote twice if the network duplicates the reply.
    CountsAVoteTwice: "raft", "Raft 5.2; TRAPS 10", "election_safety";
    /// In a cluster of even size, half of the servers count as a majority.
    HalfIsAMajority: "raft", "hashicorp 163a55f; TRAPS 10", "leader_completeness";
    /// A leader that steps down starts no election timer.
    NoTimerAfterSteppingDown: "raft", "actix-raft #41", "liveness";
    /// All servers have the same election timeout, so votes are split again and again.
    TimersDrawnAlike: "raft", "hashicorp cda1ee8, goraft#44; TRAPS 53", "liveness";
    /// A leader that can send but not receive never steps down, and commits nothing.
    NoCheckQuorum: "raft", "CockroachDB PR 104042; TRAPS 50", "liveness";

    // Replication.

    /// A leader commits entries of earlier terms by counting replicas (figure 8).
    CountsOldCopies:
        "raft", "Raft 5.4.2, figure 8; async-raft #106; TRAPS 1", "leader_completeness";
    /// A late AppendEntries truncates entries that a later one has appended.
    CutsWhatFollows: "raft", "Raft figure 2, AppendEntries 3; TRAPS 5", "assertion";
    /// A follower deletes all entries after prevLogIndex before it appends, matching or not.
    DeletesAfterPrevLog: "raft", "openraft 9540c904; TRAPS 4", "acknowledged_is_kept";
    /// A follower checks that it has an entry at prevLogIndex, but not the term of that entry.
    PrevTermNotChecked: "raft", "Raft figure 2, AppendEntries 2", "log_matching";
    /// A follower accepts heartbeats without the consistency check, as if its log matched.
    HeartbeatsSkipTheLogCheck: "raft", "students' guide", "assertion";
    /// A follower keeps its own entries where they conflict with those of the leader.
    KeepsConflictingEntries: "raft", "Raft figure 2, AppendEntries 3", "log_matching";
    /// A follower commits up to its last entry, even if that may conflict with the leader's log.
    CommitsUnmatchedTail: "raft", "students' guide; TRAPS 17", "committed_is_fixed";
    /// A leader sets matchIndex to the last entry sent, not to the last one acknowledged.
    MatchesWhatWasSent: "raft", "students' guide", "committed_is_fixed";
    /// With more conflicting entries than fit into a batch, nextIndex never moves back.
    ManyConflictsLivelock: "raft", "openraft 6d53aa12; TRAPS 13", "liveness";
    /// If a pipelined AppendEntries is lost, its entries are never sent again.
    LostEntriesStayLost: "raft", "Raft 5.3, retries", "liveness";
    /// A follower accepts entries from the leader of an earlier term.
    FollowsOldLeaders: "raft", "6.5840 TestRejoin3B; TRAPS 20", "assertion";
    /// A leader counts replies to AppendEntries that it sent in an earlier term.
    CountsAnswersOfEarlierTerms: "raft", "openraft a80579ef, 4015cc38; TRAPS 19", "linearizable";
    /// A new leader deletes all entries after its commitIndex from its log.
    NewLeaderDropsUncommitted: "raft", "Raft 5.3, leader append-only", "leader_append_only";
    /// A follower acknowledges entries before they are on its disk.
    AnswersBeforeDurable: "raft", "NATS 2.12.1; TRAPS 71", "stable_storage";
    /// A leader counts its own copy of an entry before it is on its disk.
    CountsOwnUnsyncedCopy: "raft", "etcd #14370; TRAPS 71", "leader_completeness";
    /// A completed write counts for the entries that have replaced the written ones since (ABA).
    TrustsStaleDiskReports:
        "raft", "etcd raft async_storage_writes_append_aba_race; TRAPS 15", "stable_storage";
    /// After a restart, a server treats its whole log as committed.
    CommitsItsLogAtRestart: "raft", "Raft figure 2, volatile state", "leader_completeness";

    // Reads.

    /// A leader answers reads without confirming its leadership by a round of heartbeats.
    ReadsWithoutARound: "raft", "etcd and Consul 2014; TRAPS 22", "fresh_reads";
    /// Reads are confirmed by one server fewer than a majority.
    ReadQuorumOneShort: "raft", "openraft d60f1e85", "liveness";
    /// A read is confirmed by replies to heartbeats that were sent before the read arrived.
    EarlierRoundConfirms: "raft", "etcd #20418, raft PR 397; TRAPS 23", "fresh_reads";
    /// A new leader serves reads before it has committed an entry of its own term.
    ReadsBeforeNoOp: "raft", "etcd raft f9382a4; TRAPS 24", "fresh_reads";
    /// Followers answer linearizable reads from their own state, which may be stale.
    FollowersReadLocally: "raft", "etcd #3879; TRAPS 27", "fresh_reads";
    /// After a restart, a late reply to an earlier read confirms one that has the same number.
    ReusesReadTickets: "actors", "TRAPS 23", "fresh_reads";
    /// A confirmed read does not wait until the state machine has applied the read index.
    ReadsUnappliedState: "actors", "Raft thesis 6.4; TRAPS 27", "linearizable";

    // Servers.

    /// A server sends its vote before the vote is on disk.
    VoteToldBeforeDurable: "actors", "raft-rs 2f5d963; TRAPS 3", "stable_storage";
    /// After a restart, a server does not apply the entries that it had applied before.
    LastAppliedSurvives: "actors", "Raft figure 2, volatile state", "state_machine_safety";
    /// Committed entries are applied in batches, and the first entry of the next is skipped.
    SkipsAtThePageBorder: "actors", "etcd raft 8ecce32, 2e0653d; TRAPS 11", "state_machine_safety";
    /// A leader applies entries and answers their clients before they are committed.
    AppliesUncommitted: "actors", "Redis-Raft; TRAPS 28", "state_machine_safety";
    /// Each server decides by its own free space whether it applies a command.
    AppliesByLocalRoom: "actors", "etcd #14571, dqlite PR 401; TRAPS 66", "sessions_apply_once";

    // Disks.

    /// Writes are reported as durable before their sync has completed.
    ReportsBeforeSync: "storage", "NATS 2.12.1, etcd #14370; TRAPS 71", "stable_storage";
    /// A completed sync counts for writes that were issued while it ran.
    SyncCoversLaterWrites: "storage", "NATS 2.12.1; TRAPS 71", "stable_storage";
    /// A failed sync is retried and succeeds, although its data is lost (fsyncgate).
    RetriesFailedSync: "storage", "Rebello et al., ATC'20; TRAPS 72", "liveness";
    /// Writes that failed because the disk was full count as written.
    IgnoresAFullDisk: "storage", "RATIS-2260, etcd #14685; TRAPS 74", "liveness";
    /// The checksums of log records are not verified, so corruption goes undetected.
    ChecksNoSums: "storage", "Ganesan, FAST'17; TRAPS 73", "stable_storage";
    /// Corruption in the middle of a log is truncated like a torn write, with all that follows.
    CutsOffDamage: "storage", "Alagappan, FAST'18; NATS 2.12.1; TRAPS 73", "stable_storage";
    /// A server that lost its disk restarts with an empty log and still votes (amnesia).
    FormatsALostDisk: "storage", "Alagappan, FAST'18; TRAPS 45", "stable_storage";

    // Clients.

    /// A deposed leader reports pending writes as failed, although they may be committed later.
    LostLeaderSaysFailed: "actors", "openraft 43dd8b6f; TRAPS 65", "linearizable";
    /// A waiting client gets the result of whatever command is applied at its index.
    AnswersForAnotherCommand: "actors", "students' guide", "linearizable";
    /// A client forgets an attempt of unknown outcome, and reports the next one's refusal.
    ForgetsLostAttempts: "actors", "FDB commit_unknown_result; TRAPS 64", "linearizable";
    /// A command that is retried is applied again.
    AppliesRetries: "files", "Raft thesis 6.3; TRAPS 64", "sessions_apply_once";

    // The core: membership, snapshots, leadership transfer, leases.

    /// A configuration stays in force after a new leader has replaced its log entry.
    KeepsTruncatedConfigurations: "raft", "canonical/raft #323, #250; TRAPS 35", "election_safety";
    /// Members change one by one, without joint consensus or a committed entry of the current term.
    ChangesOneByOne: "raft", "Ongaro on raft-dev, July 2015; TRAPS 31", "committed_is_fixed";
    /// In joint consensus, the majority of the new voters decides alone.
    NewMajorityAloneDecides: "raft", "openraft 6c0ccaf3; TRAPS 33", "committed_is_fixed";
    /// After it installed a snapshot, a server keeps the configuration of its replaced log.
    DisjointMajoritiesAfterSnapshot: "raft", "openraft #1808", "committed_is_fixed";
    /// After a restart, a learner acts as a voter.
    LearnersVoteAfterRestart: "raft", "async-raft 0.6.1; TRAPS 37", "configuration";
    /// Learners become voters before they have caught up.
    PromotesLaggards: "raft", "RATIS-2283; TRAPS 38", "liveness";
    /// A removed leader steps down when its removal is appended, not when it is committed.
    RemovedLeaderLeavesEarly: "raft", "openraft 0023cff1; TRAPS 40", "liveness";
    /// A membership change is accepted although no majority of the new voters responds.
    LetsGoOfTheMajority: "raft", "thesis 4.2", "liveness";
    /// A server that lost its disk counts for commits and reads before it is recovered.
    CountsRecoveringServers: "raft", "FAST 2018; TRAPS 45", "acknowledged_is_kept";
    /// A reinitialized server votes for a candidate with an empty log after the first election.
    ReinitializedServerVotes: "raft", "jangada 52a9c40a; TRAPS 45", "a test";
    /// A leader accepts writes after it has sent TimeoutNow to its successor.
    TakesWritesWhileHandingOver: "raft", "hashicorp 62eaa1c; TRAPS 63", "liveness";
    /// A leader steps down when it has sent TimeoutNow, whether or not its successor is elected.
    LeavesBeforeItIsReplaced: "raft", "openraft #2088", "liveness";
    /// A server that receives TimeoutNow asks for pre-votes first, and is refused.
    PreVoteBlocksHandover: "raft", "canonical/raft #203", "liveness";
    /// A leader whose disk or state machine has stalled keeps its leadership.
    StalledLeaderStays: "raft", "etcd #20418; TRAPS 56", "liveness";
    /// A leader still serves reads from its lease while it transfers its leadership.
    LeaseOutlivesHandover: "raft", "etcd raft, lease; TRAPS 26", "linearizable";
    /// A lease never expires: a paused leader serves stale reads when it resumes.
    LeaseNeverEnds: "raft", "etcd #20418; TRAPS 29", "linearizable";
    /// The winner of a forced election commits before the lease of the old leader expires.
    ForcedElectionsBreakLeases: "raft", "thesis 6.4.1", "linearizable";
    /// A server votes right after a restart, although a leader may still rely on its lease.
    RestartEndsPromises: "raft", "thesis 6.4.1; TRAPS 25", "linearizable";

    // The file store: snapshots, conditions and batches.

    /// A snapshot lacks the client sessions, so retries are not recognized after a restore.
    SnapshotWithoutSessions: "files", "thesis 6.3; TRAPS 64", "state_hash";
    /// A snapshot lacks the staged uploads, which are lost after a restore.
    SnapshotWithoutUploads: "files", "Raft 7", "a test";
    /// If a command of a batch is refused, the commands before it are not rolled back.
    BatchNotUndone: "files", "a batch is all or nothing; TRAPS 28", "linearizable";
    /// A conditional command is applied to later revisions than the expected one, too.
    ConditionTakesLaterRevisions: "files", "compare-and-set", "linearizable";
    /// Restoring a snapshot resets the revision of every file to 1.
    RestoreForgetsRevisions: "files", "Raft 7; TRAPS 66", "state_hash";

    // Snapshots on disks.

    /// A snapshot is saved before all of its chunks are on disk.
    SnapshotBeforeItsChunks: "storage", "TRAPS 74", "stable_storage";
    /// Compaction removes configurations from the log, and the snapshot lacks them, too.
    CompactionDropsConfiguration:
        "storage", "openraft dba24036, 447dc11c; TRAPS 32", "leader_completeness";
    /// A joining server that restarts before it is recovered acts as if it were recovered.
    ForgetsRecovering: "storage", "openraft 39690593, RethinkDB 2.2.3; TRAPS 34", "one_vote_a_term";
    /// When a snapshot replaces a conflicting log, the entries after it stay on the disk.
    KeepsLogBehindInstall: "storage", "openraft 674e78aa; TRAPS 7", "a test";

    // Locks.

    /// A fenced change is made although its lock is lost, so a paused holder still writes.
    FenceIgnoresHolder: "files", "Jepsen on etcd 3.4.3, etcd #11457; TRAPS 75", "fencing";
    /// A lock that is granted after its time to live is over counts as newly taken.
    WaiterGetsExpiredLock: "actors", "etcd #11456; TRAPS 76", "never_early";
    /// An expiry deletes a lock that was renewed after the leader had proposed it.
    ExpiryIgnoresRenewal: "files", "etcd #15247; TRAPS 77", "never_early";
    /// The renewal of a lock that has expired is confirmed.
    RenewsLostLock: "files", "etcd #12528; TRAPS 77", "fencing";
    /// Each new leader counts the time to live anew, so a dead holder's lock may never expire.
    ElectionRestartsTtl: "actors", "etcd #13294, #17132; TRAPS 78", "liveness";
    /// A holder believes in its lock until the cluster says that it is lost.
    HolderWaitsForRefusal: "actors", "consul #9788, CURATOR-460; TRAPS 79", "never_early";

    // Attributes, copies, parts, keys and watches.

    /// Each server gives a file the time at which it applies the entry, not the time in it.
    TimeTakenAtApply: "actors", "Raft 2, deterministic state machines", "state_hash";
    /// A copy only refers to the content of its source, and is empty once that is deleted.
    CopyDiesWithSource: "files", "shared contents need a count", "linearizable";
    /// A part that is sent again is acknowledged, but the earlier one stays.
    KeepsReplacedPart: "files", "S3, UploadPart", "linearizable";
    /// A snapshot has the time of each file, but not its other attributes.
    SnapshotWithoutAttributes: "files", "Raft 7", "state_hash";
    /// The conditions of an upload are not tested at its commit, as if its beginning sufficed.
    ConditionBeforeCommit: "files", "S3, conditional writes", "linearizable";
    /// An idempotency key is only known in its session, so a retry in another is applied again.
    KeyEndsWithSession: "files", "thesis 6.3; TRAPS 64", "linearizable";
    /// A page of changes ends amid those of one entry, so a watcher misses the others.
    WatchSplitsEntry: "files", "a watch has no gaps", "linearizable";

    // The settings of buckets.

    /// A leader expires files by its own clock, so one clock that is ahead deletes them early.
    ExpiresByOwnClock: "actors", "no single clock may destroy data", "linearizable";
    /// A leader dates files by its own clock, so one clock that is behind has them expire early.
    DatesByOwnClock: "actors", "no single clock may destroy data", "linearizable";
    /// What a leader has found to be expired is deleted, although it or the rules have changed.
    ExpiryNotTestedAgain: "files", "time of check and time of use", "linearizable";
    /// A quota does not count the parts of open uploads, so these overrun it together.
    QuotaIgnoresParts: "files", "rustfs #5943", "linearizable";
    /// The ACL `public-read` makes a file public although its bucket does not allow that.
    AclIgnoresBucket: "files", "S3, IgnorePublicAcls", "linearizable";

    // Bootstrap, salvage and restore. From here on, a source such as "jangada 7a4c8ca5" is the
    // commit that fixed the bug in jangada itself.

    /// The servers of a cluster that is founded again mix their log with that of the old ones.
    FoundingsMerge: "net", "jangada 7a4c8ca5";
    /// A cluster that is founded again gives out the fencing tokens of the old one again.
    TokensIgnoreFounding: "actors", "jangada 7a4c8ca5";
    /// A salvage does not name a damaged upload, which then keeps other servers from joining.
    SalvageHidesUpload: "files", "jangada 340e0d81";
    /// A file cannot be restored if S3 has given it a type that is not well-formed.
    RestoreRefusesOddType: "client", "jangada 1960f776";
    /// A backup cannot be restored into a cluster whose feature level has no attributes.
    RestoreNeedsAttributes: "client", "jangada c6830446";

    // The HTTP API.

    /// Limits are checked before the idempotency key, so the retry of a success is refused.
    HttpRefusesOwnRetry: "daemon", "jangada 8ae774db";
    /// The retry of a large append is refused if the file has been renamed or deleted since.
    LargeAppendNeedsFile: "daemon", "jangada 25f5d5da";
    /// After an append, the client takes a file without a hash for one that a proxy has spoilt.
    AppendHidesMissingHash: "client", "jangada 1960f776";
    /// A request for the last bytes of an empty file is refused with 416.
    EmptyFileHasNoSuffix: "daemon", "jangada 1960f776";
    /// `stat` answers with 200, whatever `If-Match` and `If-None-Match` say.
    StatIgnoresConditions: "daemon", "jangada f40fcba9";
    /// The rest of an upload, sent with `Content-Range`, replaces the whole file.
    RangeReplacesFile: "host", "jangada d8a42130";
    /// A `PUT` that has neither a body nor a length empties the file.
    NoBodyEmptiesFile: "host", "jangada d5987202";

    // Watches over HTTP.

    /// A new watch does not say where it begins, so a client that connects again misses changes.
    WatchHidesItsStart: "daemon", "jangada a27806b8";
    /// A watch from an index beyond the log is accepted, and misses all changes up to there.
    WatchWaitsBeyondLog: "daemon", "jangada d4f44e9b";
    /// A server that is cut off keeps its watches open, and they stay silent while files change.
    StaleWatchStaysOpen: "daemon", "jangada 91d26afe";
    /// `HEAD` of a watch starts one that never ends, and keeps its place.
    HeadOfWatchStays: "daemon", "jangada 25f5d5da";

    // The HTTP client.

    /// A change is reported as failed if the connection breaks amid the answer to it.
    BrokenAnswerIsFailure: "client", "jangada 7c62c741";
    /// A retry that meets a full disk is reported as refused, although the first attempt waits.
    RefusalSettlesDoubt: "client", "jangada db79f358";
    /// A change that is interrupted in its first attempt counts as not made.
    DroppedChangeNotInDoubt: "client", "jangada 578e6eb2";
    /// A download that breaks off cannot go on if the file has changed meanwhile.
    DownloadNeedsSameFile: "client", "jangada 371397ca";
    /// An object that was stored again is deleted as unchanged, because it has the same ETag.
    DeletesByS3Etag: "client", "jangada 98cc684a";

    // S3.

    /// A write is checked before its key is looked up, so the retry of a success is refused.
    S3RefusesOwnRetry: "s3", "jangada f921c652";
    /// The key of a copy with a checksum depends on its source, so a retry may be applied again.
    CopyKeyHasVersion: "s3", "jangada f921c652";
    /// The retry of a part is applied again, and may replace a newer part.
    PartsHaveNoKey: "s3", "jangada f921c652";
    /// A delete with `If-Match` succeeds without an object, so both of two racing clients win.
    DeleteMatchesMissing: "s3", "jangada e1f5f07b";
    /// A `+` in the source of a copy or a rename is not read as a space: another object is taken.
    PlusInSourceStays: "s3", "jangada 0661fc24";
    /// A bucket that another API has made vanishes when S3 deletes its last object.
    BucketEndsWithObject: "s3", "jangada 0661fc24";

    // The archive.

    /// The name of a pack is only its number, so the next leader overwrites it.
    PackNamesRepeat: "archive", "redpanda-data/redpanda#3272";
    /// A new point uses a chunk in a pack that only retired points have, and that is being deleted.
    ReusesDyingPack: "archive", "restic/restic#1141";
    /// A new leader takes the last catalogue of a stale listing for the latest, and drops points.
    TrustsStaleListing: "archive", "apache/kafka#22738";
    /// A point is reported although the upload of a pack has failed.
    PointBeforePacks: "archive", "tikv/tikv#19897";
    /// The packs of a retired point are deleted at once, while a restore still reads them.
    RetentionOvertakesRestore: "archive", "benbjohnson/litestream#1270";
    /// A restored cluster goes on with the series of the lost one, and retires its points.
    RestoredClusterKeepsSeries: "archive", "benbjohnson/litestream#781";
    /// A new leader takes its series for empty after a proxy's false 404, and deletes its packs.
    FalseNotFoundEmptiesSeries: "archive", "jangada bf77c5bd";
    /// A cluster on copied disks hides a point that the original confirms while the copy starts.
    CopyHidesPoint: "archive", "jangada bf77c5bd";
    /// A leader retires points by its own `archive-keep`, although the other servers keep them.
    OneServerPrunesHistory: "archive", "jangada 87e592b3";
    /// A leader whose clock is behind dates a point before the changes that it has.
    PointDatedByOwnClock: "archive", "jangada 87e592b3";
    /// The members serve the calls of a server that was removed.
    ServesRemovedServer: "net", "jangada 87e592b3";
    /// A server keeps acknowledging writes after its data directory was deleted.
    RunsWithoutDirectory: "storage", "jangada 87e592b3";
}
