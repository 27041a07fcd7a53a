//! A cluster's feature level says which commands and formats all of its servers understand. The
//! protocol does not use it, but the handshake and the data directory must agree on the newest one.

/// The newest feature level that this binary understands.
pub const NEWEST_LEVEL: u32 = 6;
