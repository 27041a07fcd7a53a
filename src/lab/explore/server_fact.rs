//! The servers of the explorer (the model checker) report what they do to the invariant monitor.
//! The explorer caches these reports, so it needs a form of them that owns its data.

use jangada_invariants::Violation;
use jangada_invariants::internal::{DiskState, EntryDigest, Fact, Monitor};
use jangada_raft::{
    Entry, Index, Message, Payload, RoleChangeReason, RoleKind, ServerId, SnapshotMeta, Term,
    Ticket,
};

/// A [`Fact`] without the server that it is about. A field `write` is the number of a write to the
/// disk, by which a later `Durable` refers to that write.
#[derive(Clone, Debug)]
pub(crate) enum ServerFact {
    /// The server started from this state of its disk. `log` follows the snapshot.
    Started {
        term: Term,
        voted_for: Option<ServerId>,
        snapshot: SnapshotMeta,
        log: Vec<EntryDigest>,
        recovering: bool,
    },
    /// The server wrote its term and its vote.
    WroteVote { write: u64, term: Term, voted_for: Option<ServerId> },
    /// The server replaced its log from `first` on.
    WroteEntries { write: u64, first: Index, entries: Vec<Entry> },
    /// The server replaced its log and its state with the leader's snapshot.
    Installed { write: u64, snapshot: SnapshotMeta },
    /// The server wrote that it has recovered.
    WroteRecovered { write: u64 },
    /// The writes up to this one are durable.
    Durable { write: u64 },
    /// The server sent a vote or acknowledged entries. These messages promise that something is
    /// durable, which the monitor checks. Other messages are not reported.
    Sent { to: ServerId, message: Message },
    /// The server changed its role or its term.
    Became { role: RoleKind, term: Term, why: RoleChangeReason },
    /// The server knows that the entries up to this one are committed.
    Committed { index: Index },
    /// The server applied an entry. If `answered`, the client has received a response.
    Applied { index: Index, entry: EntryDigest, answered: bool },
    /// A client began a linearizable read.
    ReadBegan { ticket: Ticket },
    /// A read may be answered from the state at `index`, or was refused.
    ReadEnded { ticket: Ticket, index: Option<Index> },
}

impl ServerFact {
    /// Reports this fact about `server` to the monitor.
    pub(crate) fn report(&self, server: ServerId, monitor: &mut Monitor) -> Result<(), Violation> {
        let mut observe = |fact: Fact<'_>| monitor.observe(&fact);
        match *self {
            Self::Started { term, voted_for, ref snapshot, ref log, recovering } => {
                // A crash and the restart are one action, so report the crash first.
                observe(Fact::Ended { server })?;
                let disk = DiskState {
                    term,
                    voted_for,
                    snapshot: snapshot.last_included.index,
                    configuration: (snapshot.configured_at, &snapshot.configuration),
                    base: snapshot.last_included,
                    log,
                    recovering,
                };
                observe(Fact::Started { server, disk })
            }
            Self::WroteVote { write, term, voted_for } => {
                observe(Fact::WroteVote { server, write, term, voted_for })
            }
            Self::WroteEntries { write, first, ref entries } => {
                let entry_digests: Vec<_> = entries.iter().map(EntryDigest::of).collect();
                observe(Fact::WroteEntries { server, write, first, entries: &entry_digests })?;
                for (entry, at) in entries.iter().zip(first.0..) {
                    if let Payload::Configuration(configuration) = &entry.payload {
                        observe(Fact::AppendedConfiguration {
                            server,
                            at: Index(at),
                            configuration,
                        })?;
                    }
                }
                Ok(())
            }
            Self::Installed { write, ref snapshot } => {
                let last_included = snapshot.last_included;
                let index = last_included.index;
                let configuration = (snapshot.configured_at, &snapshot.configuration);
                observe(Fact::WroteSnapshot { server, write, last_included, configuration })?;
                observe(Fact::Committed { server, index })?;
                observe(Fact::Restored { server, index, digest: None })
            }
            Self::WroteRecovered { write } => observe(Fact::WroteRecovered { server, write }),
            Self::Durable { write } => observe(Fact::Durable { server, write }),
            Self::Sent { to, message } => observe(Fact::Sent { server, to, message }),
            Self::Became { role, term, .. } => observe(Fact::Became { server, role, term }),
            Self::Committed { index } => observe(Fact::Committed { server, index }),
            Self::Applied { index, entry, answered } => {
                // The explorer has no state machine and no sessions, so there is no answer or
                // request to report.
                observe(Fact::Applied { server, index, entry, answer: &[], request: None })?;
                if answered { observe(Fact::Answered { server, index }) } else { Ok(()) }
            }
            Self::ReadBegan { ticket } => observe(Fact::ReadBegan { server, ticket }),
            Self::ReadEnded { ticket, index } => observe(Fact::ReadEnded { server, ticket, index }),
        }
    }
}
