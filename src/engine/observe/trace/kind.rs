//! Defines every kind of line that a trace can have. Each kind has one template, from which its
//! formatter and its parser are generated.

use std::fmt;
use std::sync::Arc;

use jangada_raft::{
    ChunkId, Configuration, HandoverReason, Index, Message, Position, RoleChangeReason, RoleKind,
    ServerId, Term,
};
use serde::{Deserialize, Serialize};

use super::field::{Field, split};
use crate::EventKind;

/// Generates [`TraceKind`], its `Display` and its parser from one template for each kind, so that
/// they cannot disagree.
///
/// A kind is written as its name, its fields in braces, and its *template*: the format string of
/// its line, such as `"{server} started"`. List the fields in the order in which the template has
/// them.
macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident { $($field:ident: $type:ty),* } $text:literal)*) => {
        /// What a line of a trace says.
        #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
        #[serde(tag = "kind", rename_all = "snake_case")]
        #[non_exhaustive]
        pub enum TraceKind {
            $(
                $(#[$doc])*
                #[doc = concat!("\n\n`", $text, "`")]
                #[non_exhaustive]
                $kind { $(#[doc = concat!("`{", stringify!($field), "}` above.")] $field: $type),* },
            )*
        }

        impl fmt::Display for TraceKind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$kind { $($field),* } => write!(f, $text, $($field = $field),*),)*
                }
            }
        }

        impl TraceKind {
            /// Parses a line, without its leading time. Tries the kinds in order, and returns the
            /// first one whose template matches and which prints back as exactly this line. The
            /// last kind, `Note`, matches any line.
            pub(super) fn parse(line: &str) -> Self {
                $(
                    if let Some([$($field),*]) = split($text, line)
                        $(&& let Some($field) = Field::parse($field))*
                        && let kind = (Self::$kind { $($field),* })
                        && kind.to_string() == line
                    {
                        return kind;
                    }
                )*
                unreachable!("invariant: any line is a note")
            }

            /// Returns a proptest strategy for each kind.
            #[cfg(test)]
            pub(super) fn samples() -> Vec<proptest::strategy::BoxedStrategy<Self>> {
                use proptest::strategy::Strategy;
                vec![$(
                    ($(<$type as super::tests::Sample>::sample(),)*)
                        .prop_map(|($($field,)*)| Self::$kind { $($field),* })
                        .boxed(),
                )*]
            }
        }
    };
}

kinds! {
    /// A server sends a message. All lines about this message have the same `number`.
    Sent { from: ServerId, to: ServerId, number: u64, message: Message }
        "{from} -> {to} #{number} {message}"
    /// A message arrives.
    Delivered { to: ServerId, from: ServerId, number: u64 }
        "{to} <- {from} #{number}"
    /// A message is lost.
    Lost { from: ServerId, to: ServerId, number: u64, why: String }
        "{from} -x {to} #{number} {why}"
    /// A server learns that its log is committed up to an index.
    Committed { server: ServerId, index: Index }
        "{server} commit_index {index}"
    /// The leader has applied a committed command.
    Applied { server: ServerId, index: Index, command: String }
        "{server} applied {index}: {command}"
    /// A line of the header, in which a trace quotes its scenario so that the run can be replayed.
    Scenario { text: String }
        "scenario {text}"
    /// The supervisor was given an order, which is in the language of the console.
    OrderIssued { order: String }
        "order: {order}"
    /// The supervisor did not carry out the preceding order.
    OrderRefused { why: String }
        "order refused: {why}"
    /// A server has started from what its disk holds.
    Started { server: ServerId }
        "{server} started"
    /// A server was stopped gracefully.
    Stopped { server: ServerId }
        "{server} stopped"
    /// A server has crashed.
    Crashed { server: ServerId }
        "{server} crashed"
    /// A server ended by itself, or cannot start: its disk failed, or is corrupted.
    Failed { server: ServerId, why: String }
        "{server} failed: {why}"
    /// A server was paused.
    Paused { server: ServerId }
        "{server} paused"
    /// A paused server runs again.
    Resumed { server: ServerId }
        "{server} resumed"
    /// A server has a new role or term, and does not follow another server.
    Became { server: ServerId, role: RoleKind, term: Term, why: RoleChangeReason }
        "{server} is {role} (term {term}): {why}"
    /// A server has become the follower of a leader.
    Follows { server: ServerId, leader: ServerId, term: Term, why: RoleChangeReason }
        "{server} follows {leader} (term {term}): {why}"
    /// A server learned that a configuration is committed.
    Configured { server: ServerId, index: Index, configuration: Arc<Configuration> }
        "{server} knows the members as of entry {index}: {configuration}"
    /// A leader begins to hand over.
    HandingOver { server: ServerId, to: ServerId, why: HandoverReason }
        "{server} hands over to {to}: {why}"
    /// A leader could not hand over.
    HandoverAborted { server: ServerId, to: ServerId }
        "{server} leads on: {to} did not take over"
    /// A server has taken a snapshot of its own state.
    Snapshotted { server: ServerId, last_included: Position }
        "{server} took a snapshot up to {last_included}"
    /// A server has replaced its log with the leader's snapshot.
    Installed { server: ServerId, last_included: Position, sent: u64, chunks: u64 }
        "{server} installed a snapshot up to {last_included}: {sent} of {chunks} chunks were sent"
    /// A server's disk had lost a chunk of its snapshot, and the server has fetched a copy.
    Repaired { server: ServerId, chunk: ChunkId, from: ServerId }
        "{server} got chunk {chunk} from {from}: its disk had lost it"
    /// A server has replaced its incomplete snapshot with another server's.
    Replaced { server: ServerId, from: ServerId, last_included: Position }
        "{server} got the snapshot of {from} up to {last_included}: its disk had lost part of its \
         own"
    /// A starting server has truncated a torn write that a crash left at the end of its log.
    Torn { server: ServerId, tail: String }
        "{server} truncated {tail}"
    /// A server with a new disk takes part in bootstrapping the cluster.
    Founded { server: ServerId }
        "{server} founds a new cluster"
    /// A server with a new disk counts towards quorums from now on.
    Recovered { server: ServerId }
        "{server} recovered from a quorum"
    /// A leader has found that another server's disk went back to an older copy.
    RolledBack { server: ServerId, peer: ServerId, first: Index, last: Index }
        "{server} found that {peer} lacks entries {first}..{last}, which it had acknowledged: its \
         disk went back to an older copy, or loses writes. It is sent them again. If this happens \
         to a majority, acknowledged writes are gone: do not restore an old copy of a server's \
         data; let the server join again with an empty disk"
    /// A server's state differs from that of the others.
    Diverged { server: ServerId, index: Index }
        "{server} is out of service: its state differs from {index} on"
    /// An invariant was violated. The name of a property is a single word.
    Violated { property: String, text: String }
        "{property} is violated: {text}"
    /// Any other line, such as the account of a salvage, or a kind that a later release has added.
    Note { text: String }
        "{text}"
}

impl TraceKind {
    /// Converts an event into its line in the trace.
    pub(crate) fn of(event: &EventKind) -> Self {
        use EventKind as E;
        match *event {
            E::OrderIssued(ref order) => Self::OrderIssued { order: order.to_string() },
            E::OrderRefused(ref error) => Self::OrderRefused { why: error.to_string() },
            E::Started(server) => Self::Started { server },
            E::Ended { server, orderly: true } => Self::Stopped { server },
            E::Ended { server, orderly: false } => Self::Crashed { server },
            E::Failed { server, ref error } => Self::Failed { server, why: error.to_string() },
            E::Torn { server, ref tail } => Self::Torn { server, tail: tail.to_string() },
            E::Became { server, role, term, leader, why } => match leader {
                Some(leader) if leader != server => Self::Follows { server, leader, term, why },
                _ => Self::Became { server, role, term, why },
            },
            E::Configured { server, at, ref configuration } => {
                Self::Configured { server, index: at, configuration: configuration.clone() }
            }
            E::HandingOver { server, to, why } => Self::HandingOver { server, to, why },
            E::HandoverAborted { server, to } => Self::HandoverAborted { server, to },
            E::Snapshotted { server, last_included } => Self::Snapshotted { server, last_included },
            E::Installed { server, last_included, chunks: (sent, chunks) } => {
                Self::Installed { server, last_included, sent, chunks }
            }
            E::Repaired { server, chunk, from } => Self::Repaired { server, chunk, from },
            E::Replaced { server, last_included, from } => {
                Self::Replaced { server, from, last_included }
            }
            E::Founded { server } => Self::Founded { server },
            E::Recovered { server } => Self::Recovered { server },
            E::RolledBack { server, peer, first, last } => {
                Self::RolledBack { server, peer, first, last }
            }
            E::Salvaged { server, ref salvage } => {
                Self::Note { text: format!("{server} {salvage}") }
            }
            E::Diverged { server, index } => Self::Diverged { server, index },
            E::Applied { server, index, ref command } => {
                Self::Applied { server, index, command: command.clone() }
            }
            E::Violated(ref violation) => Self::Violated {
                property: violation.property.name().to_owned(),
                text: violation.text.clone(),
            },
        }
    }
}
