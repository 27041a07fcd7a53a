//! Parses the single values in a line of a trace, such as servers, terms and reasons. Each parser
//! is the inverse of the value's `Display`.

use std::sync::Arc;

use jangada_raft::internal::prelude::*;
use jangada_raft::internal::{RoleKindExt, ServerIdExt};
use jangada_raft::{
    ChunkId, Configuration, HandoverReason, Index, Position, RoleChangeReason, RoleKind, ServerId,
    Term,
};

/// A value that appears in the lines of a trace.
pub(super) trait Field: Sized {
    /// Parses the text that the value's `Display` writes. Returns `None` if the text is invalid.
    fn parse(text: &str) -> Option<Self>;
}

/// Matches `line` against `template`, and returns the text of each `{field}`. For example,
/// the template `{server} failed: {why}` splits `S1 failed: disk full` into `S1` and `disk full`.
///
/// A field is a single word unless it ends the line. Text from users appears only in that last
/// field, so it cannot make a line match the wrong template.
pub(super) fn split<'a, const N: usize>(template: &str, line: &'a str) -> Option<[&'a str; N]> {
    // Splitting at braces yields literal text and field names alternately. Keep the literal text.
    let mut literals = template.split(['{', '}']).step_by(2);
    let mut rest = line.strip_prefix(literals.next()?)?;
    let mut fields = [""; N];

    // Each field extends to the literal text that follows it in the template.
    for (field, next_literal) in fields.iter_mut().zip(literals) {
        if next_literal.is_empty() {
            // The field ends the template, so it takes the rest of the line.
            *field = rest;
            rest = "";
        } else {
            let (word, remainder) = rest.split_once(next_literal)?;
            if word.contains(' ') {
                return None;
            }
            *field = word;
            rest = remainder;
        }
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
    /// Parses the first four bytes of an ID, in hexadecimal. A trace shows no more than these, so
    /// the other bytes are set to zero.
    fn parse(text: &str) -> Option<Self> {
        let mut id = [0; 32];
        id[..4].copy_from_slice(&u32::from_str_radix(text, 16).ok()?.to_be_bytes());
        Some(Self(id))
    }
}

/// Every reason for which a leader hands over.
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

/// Returns every reason for a role change. The reasons that name a server get `server`.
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

/// Returns the server that the text of a reason names, or a placeholder if it names none.
///
/// A reason is parsed by printing every possible reason with this server and comparing the texts.
/// That way, the wording is defined only in the reason's `Display`.
pub(super) fn named_server(text: &str) -> ServerId {
    text.split(' ').find_map(<ServerId as Field>::parse).unwrap_or(ServerId(0))
}
