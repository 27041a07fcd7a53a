//! `jangada_raft` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_raft = jangada::raft: {
        AppendEntries, AppendEntriesReply, AppendOutcome, Change, ChangeRefusal, ChangeRequest,
        ChunkId, Configuration, DEFAULT_PRIORITY, Effect, Entries, Entry, EntryMeta, Fetched,
        ForcedBy, HandoverReason, HandoverRefusal, Index, Input, InstallSnapshot,
        InstallSnapshotReply, InvalidMachineName, Limits, Message, Node, Options, Payload,
        PeerStatus, PersistentState, Position, RandomSource, ReadIndex, ReadIndexReply, Refusal,
        Rejoin, RejoinReply, RequestVote, RequestVoteReply, RoleChangeReason, RoleKind, Round,
        SnapshotMeta, SnapshotPart, Status, Term, Ticket, Time, TimeoutNow, Timing, TimingError,
        VoteRefusal,
    }
    jangada_raft = jangada_node = jangada::node = jangada::raft: { MachineName, ServerId }
}

constants! {
    MachineName::MAX_LENGTH: usize;
    MachineName::FILES: MachineName;
    MachineName::UNNAMED: MachineName;
}

implements! {
    for InvalidMachineName { Value + Copy + StdError }
    for MachineName { Value + Copy + Display + FromStr<Err = InvalidMachineName> + Hash + Ord }
    for RoleChangeReason { Serde }
    for ServerId { From<u64> }
}

functions! { Entries:
    fn iter(it: &Entries) -> impl Iterator<Item = &Entry> + Send;
}

functions! { MachineName:
    const fn new(name: &str) -> Result<MachineName, InvalidMachineName>;
    fn as_str(it: &MachineName) -> &str;
    const fn is_reserved(it: &MachineName) -> bool;
}
