//! Raft's log says which servers are members, but it has neither their addresses nor the membership
//! that the operator wants. These modules remember and forget the addresses of other servers, and
//! drive membership changes to completion.

pub(crate) mod address_book;
pub(crate) mod goal;
pub(crate) mod grace_period;
pub(crate) mod peer_call;
pub(crate) mod peer_state;
pub(crate) mod relay;
pub(crate) mod removed;
pub(crate) mod replicas;
pub(crate) mod stale_peers;
mod tickets;
