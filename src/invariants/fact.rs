//! A [`Fact`] is an event that a server reports to the invariant monitor, which checks Raft's
//! safety properties in tests, simulations and replays. The monitor knows nothing else about the
//! servers.
//!
//! Disk writes are asynchronous. A server numbers its writes, and reports each one with a `Wrote*`
//! fact when it issues the write. A later `Durable` fact says up to which number the writes have
//! reached the disk.
//!
//! A server is *recovering* after it has lost its disk. It no longer knows what it voted for or
//! acknowledged, so it does not count towards any quorum until its peers have restored its state.

use jangada_raft::{
    Configuration, Entry, Index, Message, Payload, Position, RoleKind, ServerId, Term, Ticket,
};
use xxhash_rust::xxh3::xxh3_64;

/// Something that a server, its disk or its state machine did. Facts must be reported in the order
/// in which they happen, and those of a server only while it is running.
#[derive(Clone, Copy, Debug)]
pub enum Fact<'a> {
    /// A server starts from the state of its disk.
    Started {
        /// The server that the fact is about.
        server: ServerId,
        /// What the server has found on its disk.
        disk: DiskState<'a>,
    },
    /// The server's events are not reported until it [starts](Self::Started) again. In the
    /// meantime, the monitor skips the checks that depend on this server. If the server then starts
    /// as recovering, the monitor skips those checks until the server has recovered.
    Unobserved {
        /// The server that the fact is about.
        server: ServerId,
    },
    /// A server terminated, by a crash or in an orderly shutdown.
    Ended {
        /// The server that the fact is about.
        server: ServerId,
    },
    /// A server wrote its term and its vote; they are not durable yet.
    WroteVote {
        /// The server that the fact is about.
        server: ServerId,
        /// The number of the write. It increases with every write until the server restarts.
        write: u64,
        /// The server's current term.
        term: Term,
        /// The candidate that the server has voted for in that term.
        voted_for: Option<ServerId>,
    },
    /// A server replaced its log from `first` on with these entries; they are not durable yet.
    WroteEntries {
        /// The server that the fact is about.
        server: ServerId,
        /// The number of the write.
        write: u64,
        /// The index of the first new entry.
        first: Index,
        /// The new entries, in order.
        entries: &'a [EntryDigest],
    },
    /// A server replaced its entire log with its leader's snapshot. The write is not durable yet.
    WroteSnapshot {
        /// The server that the fact is about.
        server: ServerId,
        /// The number of the write.
        write: u64,
        /// The last entry that the snapshot covers.
        last_included: Position,
        /// The configuration at that point, with its index.
        configuration: (Index, &'a Configuration),
    },
    /// A recovering server wrote to its disk that it has recovered. The write is not durable yet.
    WroteRecovered {
        /// The server that the fact is about.
        server: ServerId,
        /// The number of the write.
        write: u64,
    },
    /// A server appended a configuration, which it uses from now on.
    AppendedConfiguration {
        /// The server that the fact is about.
        server: ServerId,
        /// The index of the configuration's entry.
        at: Index,
        /// The new configuration.
        configuration: &'a Configuration,
    },
    /// A server knows that all of its writes up to the number `write` are durable.
    Durable {
        /// The server that the fact is about.
        server: ServerId,
        /// The number of the last durable write.
        write: u64,
    },
    /// A server holds a message back until its vote is durable. Unless the message is lost in the
    /// meantime, it is then reported as [sent](Self::Sent).
    Held {
        /// The sender.
        server: ServerId,
        /// The receiver.
        to: ServerId,
        /// The message, without its entries or snapshot data.
        message: Message,
    },
    /// A server sent a message.
    Sent {
        /// The sender.
        server: ServerId,
        /// The receiver.
        to: ServerId,
        /// The message, without its entries or snapshot data.
        message: Message,
    },
    /// A server changed its role or its term.
    Became {
        /// The server that the fact is about.
        server: ServerId,
        /// The server's role from now on.
        role: RoleKind,
        /// The server's current term.
        term: Term,
    },
    /// A server knows that all entries up to `index` are committed.
    Committed {
        /// The server that the fact is about.
        server: ServerId,
        /// The server's new commit index.
        index: Index,
    },
    /// A server's state machine applied an entry.
    Applied {
        /// The server that the fact is about.
        server: ServerId,
        /// The index of the applied entry.
        index: Index,
        /// The term and the payload hash of that entry.
        entry: EntryDigest,
        /// The state machine's response.
        answer: &'a [u8],
        /// The session and the serial number of the request that was executed. `None` if no request
        /// of a session was executed, as for a retry that was answered from the session table.
        request: Option<(u64, u64)>,
    },
    /// A server's state machine starts over from the latest snapshot, which covers the entries up
    /// to `index`, because the server's disk had lost some of the state.
    Reset {
        /// The server that the fact is about.
        server: ServerId,
        /// The last entry that the snapshot covers.
        index: Index,
    },
    /// A server's state machine has restored a snapshot, which covers the entries up to `index`.
    Restored {
        /// The server that the fact is about.
        server: ServerId,
        /// The last entry that the snapshot covers.
        index: Index,
        /// The hash of the restored state, if it is known.
        digest: Option<[u8; 32]>,
    },
    /// The digest of a server's entire state, right after it has applied the entry at `index`.
    Digest {
        /// The server that the fact is about.
        server: ServerId,
        /// The last entry that the state includes.
        index: Index,
        /// The hash of the state.
        digest: [u8; 32],
    },
    /// A client received this server's response that its command, at this index, was executed.
    Answered {
        /// The server that the fact is about.
        server: ServerId,
        /// The index of the client's command.
        index: Index,
    },
    /// A linearizable read began at a server.
    ReadBegan {
        /// The server that the fact is about.
        server: ServerId,
        /// Identifies the read on that server.
        ticket: Ticket,
    },
    /// A linearizable read was confirmed or refused.
    ReadEnded {
        /// The server that the fact is about.
        server: ServerId,
        /// Identifies the read on that server.
        ticket: Ticket,
        /// The index that the state machine must apply before it answers, so that the answer
        /// includes all entries up to there. `None` if the read was refused.
        index: Option<Index>,
    },
    /// A simulated disk fault was injected, which may make this server lose data.
    DiskHarmed {
        /// The server that the fact is about.
        server: ServerId,
    },
    /// The disk of a server that is down was replaced with a copy, which may be older.
    DiskSwapped {
        /// The server that the fact is about.
        server: ServerId,
    },
    /// A server's data was lost or corrupted, so the server had to fail or fetch data from its
    /// peers.
    Lost {
        /// The server that the fact is about.
        server: ServerId,
        /// What happened, in words for the report of a violation.
        how: &'a str,
    },
    /// A server was salvaged: its data directory became a new cluster of its own. From here on
    /// there are two diverging clusters, and committed entries may be lost. Nothing more is
    /// checked.
    Salvaged {
        /// The server that the fact is about.
        server: ServerId,
    },
    /// A server reports how much it uses of a bounded resource, such as a queue or a buffer.
    ResourceUsage {
        /// The server that the fact is about.
        server: ServerId,
        /// The name of the resource, in the plural, because messages print it after `count`.
        what: &'static str,
        /// How much of the resource is in use.
        count: u64,
        /// How much of the resource may be in use.
        limit: u64,
    },
}

/// The state of a server's disk when it starts.
#[derive(Clone, Copy, Debug)]
pub struct DiskState<'a> {
    /// The server's current term.
    pub term: Term,
    /// The candidate that the server has voted for in that term.
    pub voted_for: Option<ServerId>,
    /// The last entry that the snapshot covers; 0 without one.
    pub snapshot: Index,
    /// The configuration at that point, with its index.
    pub configuration: (Index, &'a Configuration),
    /// The index and the term of the entry just before the first entry of `log`.
    pub base: Position,
    /// The entries after `base`.
    pub log: &'a [EntryDigest],
    /// Whether the server is recovering: its disk was formatted, and it does not know what it voted
    /// for or acknowledged before that.
    pub recovering: bool,
}

/// Identifies an entry by its term and a hash of its payload.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct EntryDigest {
    /// The term of the leader that created it.
    pub term: Term,
    /// A hash of its payload.
    pub(crate) payload: u64,
}

impl DiskState<'_> {
    pub(super) fn vote(&self) -> Vote {
        Vote { term: self.term, voted_for: self.voted_for }
    }

    /// Returns whether the disk is as empty as a newly formatted one: it has no term, no vote, no
    /// snapshot and no log.
    pub(super) fn is_formatted(&self) -> bool {
        self.vote() == Vote::default()
            && self.snapshot == Index(0)
            && self.base == Position::default()
            && self.log.is_empty()
    }

    /// Returns the index of the last entry in the log.
    pub(super) fn last(&self) -> Index {
        Index(self.base.index.0 + self.log.len() as u64)
    }

    /// Computes the chained hash (see `EntryDigest::chain`) of the entry at `index`, which must not
    /// be before `self.base`. `base_chain` is the chained hash of the entry at `self.base`. Returns
    /// `None` if `base_chain` is `None`.
    pub(super) fn chain(&self, base_chain: Option<u64>, index: Index) -> Option<u64> {
        let entries = self.log.iter().take((index - self.base.index) as usize);
        Some(entries.fold(base_chain?, |before, entry| entry.chain(before)))
    }
}

impl EntryDigest {
    /// Computes the digest of an entry, which reads its entire payload.
    pub fn of(entry: &Entry) -> Self {
        let payload = match &entry.payload {
            Payload::NoOp => 0,
            Payload::Configuration(configuration) => xxh3_64(configuration.to_string().as_bytes()),
            Payload::Command(command) => xxh3_64(command),
        };
        Self { term: entry.term, payload }
    }

    /// Computes the *chained hash* of this entry from `before`, the previous entry's chained hash.
    /// Two logs with the same chained hash at an index are equal up to that index.
    pub(super) fn chain(self, before: u64) -> u64 {
        let numbers = [before, self.term.0, self.payload].map(u64::to_le_bytes);
        xxh3_64(numbers.as_flattened())
    }
}

impl Fact<'_> {
    pub(crate) fn server(&self) -> ServerId {
        match *self {
            Self::Started { server, .. }
            | Self::Unobserved { server }
            | Self::Ended { server }
            | Self::WroteVote { server, .. }
            | Self::WroteEntries { server, .. }
            | Self::WroteSnapshot { server, .. }
            | Self::WroteRecovered { server, .. }
            | Self::AppendedConfiguration { server, .. }
            | Self::Reset { server, .. }
            | Self::Restored { server, .. }
            | Self::Durable { server, .. }
            | Self::Held { server, .. }
            | Self::Sent { server, .. }
            | Self::Became { server, .. }
            | Self::Committed { server, .. }
            | Self::Applied { server, .. }
            | Self::Digest { server, .. }
            | Self::Answered { server, .. }
            | Self::ReadBegan { server, .. }
            | Self::ReadEnded { server, .. }
            | Self::DiskHarmed { server }
            | Self::DiskSwapped { server }
            | Self::Lost { server, .. }
            | Self::Salvaged { server }
            | Self::ResourceUsage { server, .. } => server,
        }
    }
}

/// The persistent `currentTerm` and `votedFor` of the Raft paper (figure 2).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Vote {
    pub(super) term: Term,
    pub(super) voted_for: Option<ServerId>,
}
