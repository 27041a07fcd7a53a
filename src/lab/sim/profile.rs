//! [`Fault`] lists everything that can go wrong in a simulated world, and a [`Profile`] selects the
//! faults that a simulation chooses from.
//!
//! "TRAPS 19" refers to a numbered mistake in `docs/traps.md`, which the fault is meant to expose.

use std::fmt;

/// Defines `Fault` from entries of the form `/// what happens` `Name: "name in reports", Profile;`.
macro_rules! faults {
    ($(
        $(#[doc = $what:literal])+
        $fault:ident: $name:literal, $profile:ident;
    )+) => {
        /// A kind of fault. Kinds overlap: while a link is slow a server may crash.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        #[non_exhaustive]
        pub enum Fault {
            $($(#[doc = $what])+ $fault,)+
        }

        impl Fault {
            /// Every kind.
            pub const ALL: &[Fault] = &[$(Fault::$fault),+];

            /// Returns the fault's name in reports, and its profile.
            fn name_and_profile(self) -> (&'static str, Profile) {
                match self {
                    $(Fault::$fault => ($name, Profile::$profile),)+
                }
            }
        }
    };
}

faults! {
    /// Messages on a link take longer.
    Delay: "delay", Network;
    /// Messages on a link take longer, each by a different time.
    Jitter: "jitter", Network;
    /// Messages on a link take longer than an election timeout.
    SlowLink: "slow-link", Network;
    /// Replies reach a leader late: after it has been deposed, or when it leads a later term
    /// (TRAPS 19, 23).
    LateAnswers: "late-answers", Network;
    /// Messages are lost at random.
    Loss: "loss", Network;
    /// Messages arrive twice at random.
    Duplicate: "duplicate", Network;
    /// Messages overtake each other at random.
    Reorder: "reorder", Network;
    /// A link is cut one way.
    OneWayCut: "one-way-cut", Network;
    /// All links to a server are cut, or all links from it.
    PartialCut: "partial-cut", Network;
    /// Two groups of servers cannot reach each other.
    Partition: "partition", Network;
    /// Each server is connected only to the servers with the adjacent IDs.
    Chain: "chain", Network;
    /// Only the links to and from one server work, and that server's log is outdated because it was
    /// cut off before (Omni-Paxos, "constrained election").
    Constrained: "constrained", Network;
    /// Only the links to and from one server work, and that server need not be the leader
    /// (Omni-Paxos, "quorum loss").
    QuorumLoss: "quorum-loss", Network;
    /// A server handles messages late.
    Speed: "speed", Network;
    /// A server crashes.
    Crash: "crash", Process;
    /// Every server crashes, and some come back.
    CrashAll: "crash-all", Process;
    /// A server is stopped cleanly.
    Stop: "stop", Process;
    /// A server is paused, as by SIGSTOP.
    Pause: "pause", Process;
    /// A server stands for election without a reason.
    Campaign: "campaign", Process;
    /// The leader receives no messages, and a new leader is elected in one of several ways, while
    /// clients use both leaders (TRAPS 25, 26, 29).
    OldLeader: "old-leader", Process;
    /// A server restarts, and then receives replies to requests that it sent before the restart
    /// (TRAPS 23).
    Outlived: "outlived", Process;
    /// A state machine is slow.
    SlowApply: "slow-apply", Process;
    /// A state machine stalls for a while.
    StalledApply: "stalled-apply", Process;
    /// Election timeouts and heartbeats change.
    Retime: "retime", Process;
    /// Syncs take long.
    SlowDisk: "slow-disk", Disk;
    /// No sync completes.
    StalledDisk: "stalled-disk", Disk;
    /// A disk is full.
    FullDisk: "full-disk", Disk;
    /// A sync fails, and the data that it was to cover is lost or kept at random.
    FailedSync: "failed-sync", Disk;
    /// A crash leaves the unsynced writes partly on the disk.
    TornWrite: "torn-write", Disk;
    /// A bit on a disk is flipped.
    BitFlip: "bit-flip", Disk;
    /// A write was acknowledged, but never reached the disk.
    LostWrite: "lost-write", Disk;
    /// A write went to another place of the disk.
    MisdirectedWrite: "misdirected-write", Disk;
    /// A disk is lost with all that was on it.
    LostDisk: "lost-disk", Disk;
    /// A disk is lost, and its server rejoins with an empty one.
    Rejoin: "rejoin", Disk;
    /// A clock runs faster or slower.
    ClockRate: "clock-rate", Clock;
    /// A clock is set forward or back.
    ClockJump: "clock-jump", Clock;
    /// Servers take a snapshot.
    Snapshot: "snapshot", Operator;
    /// A server crashes while it takes a snapshot, or receives one.
    BrokenSnapshot: "broken-snapshot", Operator;
    /// A server becomes a voter.
    Add: "add", Operator;
    /// A server becomes a learner.
    AddLearner: "add-learner", Operator;
    /// A server is removed from the members.
    Remove: "remove", Operator;
    /// The voters are replaced.
    Members: "members", Operator;
    /// The leader begins a membership change while it is cut off, and the next leader begins
    /// another.
    RivalMembers: "rival-members", Operator;
    /// A server's leadership priority changes.
    Priority: "priority", Operator;
    /// Leadership is transferred.
    Transfer: "transfer", Operator;
    /// Leadership is transferred, and something interferes.
    BrokenTransfer: "broken-transfer", Operator;
    /// A link has little bandwidth, so messages wait in its queue, or are dropped if the queue is
    /// full.
    NarrowLink: "narrow-link", Network;
    /// The next message of one kind is lost, duplicated, or held back for long.
    SingleMessage: "single-message", Network;
}

/// A choice of faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Profile {
    /// No faults.
    Calm,
    /// Faults of the network.
    Network,
    /// Faults of processes.
    Process,
    /// Faults of disks.
    Disk,
    /// Faults of clocks.
    Clock,
    /// An operator's actions: snapshots, membership changes and leadership transfers.
    Operator,
    /// All faults.
    #[default]
    Everything,
}

impl Fault {
    /// Returns the fault's name in reports.
    pub fn name(self) -> &'static str {
        let (name, _) = self.name_and_profile();
        name
    }

    /// Returns the profile that the fault belongs to, other than `everything`.
    pub fn profile(self) -> Profile {
        let (_, profile) = self.name_and_profile();
        profile
    }

    /// Returns the size of the smallest cluster in which the fault can happen.
    pub(crate) fn min_servers(self) -> u64 {
        match self {
            Fault::Chain => 3,
            fault if fault.loses_data() => 3,
            Fault::Constrained | Fault::QuorumLoss => 2,
            _ => 1,
        }
    }

    /// Returns whether the fault makes a server lose durable data.
    pub(super) fn loses_data(self) -> bool {
        matches!(
            self,
            Fault::BitFlip
                | Fault::LostWrite
                | Fault::MisdirectedWrite
                | Fault::LostDisk
                | Fault::Rejoin
        )
    }

    /// Returns whether the fault may change the cluster's membership.
    pub(super) fn changes_members(self) -> bool {
        matches!(
            self,
            Fault::Add
                | Fault::AddLearner
                | Fault::Remove
                | Fault::Members
                | Fault::RivalMembers
                | Fault::BrokenTransfer
        )
    }

    /// Returns how many substantially different variants the fault has. Faults with more are chosen
    /// more often.
    pub(super) fn ways(self) -> usize {
        match self {
            Fault::OldLeader => 5,
            Fault::LateAnswers | Fault::RivalMembers => 3,
            Fault::BrokenSnapshot | Fault::BrokenTransfer => 2,
            _ => 1,
        }
    }
}

impl Profile {
    /// Every profile.
    pub const ALL: &'static [Profile] = &[
        Profile::Calm,
        Profile::Network,
        Profile::Process,
        Profile::Disk,
        Profile::Clock,
        Profile::Operator,
        Profile::Everything,
    ];

    /// Returns the profile's name.
    pub fn name(self) -> &'static str {
        match self {
            Profile::Calm => "calm",
            Profile::Network => "network",
            Profile::Process => "process",
            Profile::Disk => "disk",
            Profile::Clock => "clock",
            Profile::Operator => "operator",
            Profile::Everything => "everything",
        }
    }

    /// Returns the faults that the profile chooses from. Faults of disks, clocks and operators
    /// matter only if servers crash and elections are held, so those profiles include crashes.
    pub fn faults(self) -> Vec<Fault> {
        let belongs = |fault: &Fault| match self {
            Profile::Everything => true,
            Profile::Disk | Profile::Clock | Profile::Operator if *fault == Fault::Crash => true,
            profile => fault.profile() == profile,
        };
        Fault::ALL.iter().copied().filter(belongs).collect()
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
