//! The version of the wire format, which the handshake negotiates.

/// The newest wire version, which [`packet`](crate::packet) describes.
pub const WIRE_VERSION: u16 = 1;
