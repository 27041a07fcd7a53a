//! Percent-encodes names for paths and queries.

/// Encodes a name for use in a path. Everything but letters, digits and `-._~` is percent-encoded,
/// so that no proxy or client interprets any of it.
pub fn encode(name: &str) -> String {
    use std::fmt::Write;
    let mut encoded = String::with_capacity(name.len());
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}
