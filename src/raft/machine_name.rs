//! A [`MachineName`] says which state machine a log is for. The protocol does not use it. It is
//! defined here because the storage and network crates both need it, to keep the data of different
//! state machines apart.

use std::fmt;
use std::str::FromStr;

use easy_ext::ext;

/// The name of a state machine: 1 to 32 ASCII letters, digits, `-`, `_` and `.`.
///
/// A data directory records the name, and servers and clients exchange it when they connect, so
/// that no state machine gets the commands or the snapshots of another.
///
/// ```
/// use jangada_raft::MachineName;
///
/// assert_eq!("bank".parse::<MachineName>()?.as_str(), "bank");
/// assert!(MachineName::new("my bank").is_err());
/// # Ok::<(), jangada_raft::InvalidMachineName>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MachineName {
    bytes: [u8; Self::MAX_LENGTH],
    length: u8,
}

/// The error for a string that is not a valid [`MachineName`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the name of a state machine must have 1 to {} ASCII letters, digits, `-`, `_` and `.`",
    MachineName::MAX_LENGTH
)]
#[non_exhaustive]
pub struct InvalidMachineName;

impl MachineName {
    /// The maximum length of a name.
    pub const MAX_LENGTH: usize = 32;
    /// `files`: the file store.
    pub const FILES: Self = Self::of_valid(b"files");
    /// `unnamed`: any state machine that gives no name, and is not the file store.
    pub const UNNAMED: Self = Self::of_valid(b"unnamed");

    /// Checks a name.
    ///
    /// # Errors
    /// If the name is empty or too long, or contains a character that is not allowed.
    pub const fn new(name: &str) -> Result<Self, InvalidMachineName> {
        // Skip the allowed characters. A `const fn` cannot use iterators.
        let mut rest = name.as_bytes();
        while let [b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.', tail @ ..] = rest {
            rest = tail;
        }
        if rest.is_empty() && !name.is_empty() && name.len() <= Self::MAX_LENGTH {
            Ok(Self::of_valid(name.as_bytes()))
        } else {
            Err(InvalidMachineName)
        }
    }

    /// Creates a name without checking it.
    const fn of_valid(name: &[u8]) -> Self {
        let mut bytes = [0; Self::MAX_LENGTH];
        bytes.split_at_mut(name.len()).0.copy_from_slice(name);
        Self { bytes, length: name.len() as u8 }
    }

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.bytes[..self.length.into()]).expect("invariant: a name is ASCII")
    }

    /// Whether the name is [`FILES`](Self::FILES) or [`UNNAMED`](Self::UNNAMED). Only these state
    /// machines existed in release 0.1.0 (2026-12-25), whose directories and peers give no name.
    pub const fn is_reserved(&self) -> bool {
        matches!(self.bytes.split_at(self.length as usize).0, b"files" | b"unnamed")
    }
}

/// Methods of [`MachineName`] for the other crates of the workspace. Not part of the public API.
#[ext(MachineNameExt)]
impl MachineName {
    /// Returns whether a peer that gives the name `other` may be running this state machine. A peer
    /// of release 0.1.0 gives no name (`None`), and can only be running `files` or `unnamed`.
    pub fn admits(&self, other: Option<MachineName>) -> bool {
        other.map_or(self.is_reserved(), |other| other == *self)
    }

    /// Describes the state machine in words that fit into a sentence.
    pub fn described(&self) -> String {
        match *self {
            Self::FILES => "the file store (`files`)".to_owned(),
            Self::UNNAMED => "a custom state machine (`unnamed`)".to_owned(),
            name => format!("the state machine `{name}`"),
        }
    }
}

impl FromStr for MachineName {
    type Err = InvalidMachineName;

    fn from_str(name: &str) -> Result<Self, InvalidMachineName> {
        Self::new(name)
    }
}

impl fmt::Display for MachineName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Debug for MachineName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_short_word() {
        for name in ["b", "Bank-2_of.3", &"x".repeat(32)] {
            let name = MachineName::new(name).map(|it| (it.as_str() == name, it.is_reserved()));
            assert_eq!(name, Ok((true, false)));
        }
        for name in ["", "my bank", "bank\nformat 1", "bänk", "bank\0", &"x".repeat(33)] {
            assert_eq!(MachineName::new(name), Err(InvalidMachineName), "{name:?}");
        }
        assert_eq!("files".parse(), Ok(MachineName::FILES));
        assert!(MachineName::FILES.is_reserved() && MachineName::UNNAMED.is_reserved());
    }

    #[test]
    fn a_peer_without_a_name_can_run_only_a_reserved_machine() {
        let bank = MachineName::new("bank").unwrap();
        assert!(bank.admits(Some(bank)));
        assert!(!bank.admits(Some(MachineName::FILES)));
        assert!(!bank.admits(None));
        assert!(MachineName::FILES.admits(None));
    }

    #[test]
    fn a_name_is_shown_as_text() {
        let bank = MachineName::new("bank").unwrap();
        assert_eq!(format!("{bank:?}"), r#""bank""#);
        assert_eq!(bank.described(), "the state machine `bank`");
    }
}
