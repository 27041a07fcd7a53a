//! Parses the single values in a line of a trace, such as servers, terms and reasons. Each parser
//! is the inverse of the value's `Display`.

use std::sync::Arc;

use jangada_raft::internal::prelude::*;
use jangada_raft::internal::{RoleKindExt, ServerIdExt};
use jangada_raft::{
    ChunkId, Configuration, HandoverReason, Index, Position, RoleChangeReason, RoleKind, ServerId,
    Term,
};

/// A value that a line shows with its `Display`.
pub(super) trait Field: Sized {
    fn parse(text: &str) -> Option<Self>;
}

/// Returns what `line` has in place of each `{field}` of `form`. A field is a single word unless it
/// ends the line. Users' text stands only there, so it never decides what kind a line is.
pub(super) fn split<'a, const N: usize>(form: &str, line: &'a str) -> Option<[&'a str; N]> {
    let mut between = form.split(['{', '}']).step_by(2);
    let mut rest = line.strip_prefix(between.next()?)?;
    let mut fields = [""; N];
    for (field, after) in fields.iter_mut().zip(between) {
        (*field, rest) = match after {
            "" => (rest, ""),
            _ => rest.split_once(after).filter(|(word, _)| !word.contains(' '))?,
        };
    }
    rest.is_empty().then_some(fields)
}

/// Implements [`Field`] with a function for each type.
macro_rules! fields {
    ($($type:ty: $parse:expr,)*) => {
        $(impl Field for $type {
            fn parse(text: &str) -> Option<Self> {
                let parse: fn(&str) -> Option<Self> = $parse;
                parse(text)
            }
        })*
    };
}

fields! {
    String: |text| Some(text.to_owned()),
    u64: |text| text.parse().ok(),
    Index: |text| text.parse().ok().map(Index),
    Term: |text| text.parse().ok().map(Term),
    ServerId: <Self as ServerIdExt>::parse,
    RoleKind: <Self as RoleKindExt>::parse,
    Arc<Configuration>: |text| Configuration::parse(text).map(Arc::new),
}

impl Field for Position {
    fn parse(text: &str) -> Option<Self> {
        let (index, term) = text.split_once('@')?;
        Some(Self::new(Term::parse(term)?, Index::parse(index)?))
    }
}

impl Field for ChunkId {
    /// A trace has only the first bytes; the others are zero.
    fn parse(text: &str) -> Option<Self> {
        let mut id = [0; 32];
        id[..4].copy_from_slice(&u32::from_str_radix(text, 16).ok()?.to_be_bytes());
        Some(Self(id))
    }
}

const HANDOVERS: [HandoverReason; 5] = [
    HandoverReason::Ordered,
    HandoverReason::Priority,
    HandoverReason::Removed,
    HandoverReason::DiskStalled,
    HandoverReason::ApplyStalled,
];

impl Field for HandoverReason {
    fn parse(text: &str) -> Option<Self> {
        HANDOVERS.into_iter().find(|reason| reason.to_string() == text)
    }
}

impl Field for RoleChangeReason {
    fn parse(text: &str) -> Option<Self> {
        role_change_reasons(named_server(text)).find(|reason| reason.to_string() == text)
    }
}

/// Returns every reason, with this server in those that name one.
pub(super) fn role_change_reasons(server: ServerId) -> impl Iterator<Item = RoleChangeReason> {
    let reasons = [
        RoleChangeReason::ElectionTimeout,
        RoleChangeReason::LeaderEnded,
        RoleChangeReason::Forced,
        RoleChangeReason::PreVotesWon,
        RoleChangeReason::VotesWon,
        RoleChangeReason::HigherTerm(server),
        RoleChangeReason::HeardLeader,
        RoleChangeReason::QuorumLost,
        RoleChangeReason::Voted(server),
        RoleChangeReason::HandedOver(server),
        RoleChangeReason::Removed,
        RoleChangeReason::MadeWay(server),
    ];
    reasons.into_iter().chain(HANDOVERS.map(RoleChangeReason::Stalled))
}

/// Returns the server that a reason names, or any if it names none. A reason is found by printing
/// them all, so that its words stand in its `Display` alone.
pub(super) fn named_server(text: &str) -> ServerId {
    text.split(' ').find_map(<ServerId as Field>::parse).unwrap_or(ServerId(0))
}
