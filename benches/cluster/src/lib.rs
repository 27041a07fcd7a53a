//! What the two programs share.

pub mod figures;
pub mod http;
pub mod usage;
