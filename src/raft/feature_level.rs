//! A cluster's feature level says which commands and formats all of its servers understand. The
//! Raft protocol does not use it. The constant is defined in this crate because both the network
//! handshake and the data directory need it, and must use the same value.

/// The newest feature level that this binary understands.
pub const NEWEST_LEVEL: u32 = 6;
