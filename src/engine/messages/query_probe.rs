//! A client that gets no answer to a query sends a probe, to learn whether the query is slow or the
//! server is stuck. The state machine actor responds without waiting for the state machine.

use bytes::Bytes;

/// The first bytes of a probe. A probe is itself sent as a query, in the wire format of
/// `jangada-machine`: the marker `0x7f`, format 1, and message kind 6.
///
/// After these bytes come the length of the probed query, as a little-endian `u64`, and then the
/// first bytes of that query.
const HEAD: [u8; 3] = [0x7f, 1, 6];
/// How many bytes of a query a probe repeats, at most, to identify it. Two queries with the same
/// length and prefix can be mistaken for each other, but that costs only a retry.
const MAX_PREFIX_BYTES: usize = 1024;

/// Asks for the progress of a query, which is identified by its length and its first bytes.
pub(crate) struct Probe<'a> {
    length: u64,
    prefix: &'a [u8],
}

/// The response to a probe.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    /// The state machine does not have the query, or does not understand probes.
    Absent,
    /// The query will start soon.
    Queued,
    /// The state machine is executing the query.
    Running,
}

impl<'a> Probe<'a> {
    /// Returns the encoded probe that asks for the progress of `query`.
    pub(crate) fn encode(query: &[u8]) -> Bytes {
        let prefix = &query[..query.len().min(MAX_PREFIX_BYTES)];
        [&HEAD[..], &(query.len() as u64).to_le_bytes(), prefix].concat().into()
    }

    /// Decodes a probe. Returns `None` if `bytes` are any other query.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (length, prefix) = bytes.strip_prefix(&HEAD)?.split_first_chunk()?;
        Some(Self { length: u64::from_le_bytes(*length), prefix })
    }

    /// Returns whether this probe asks about `query`.
    pub(crate) fn is_for(&self, query: &[u8]) -> bool {
        query.len() as u64 == self.length && query.starts_with(self.prefix)
    }
}

impl Progress {
    pub(crate) fn encode(self) -> Bytes {
        vec![self as u8].into()
    }

    /// Decodes the response to a probe. Any response that is not recognised counts as `Absent`.
    pub(crate) fn parse(answer: &[u8]) -> Self {
        if answer == [Self::Queued as u8] {
            Self::Queued
        } else if answer == [Self::Running as u8] {
            Self::Running
        } else {
            Self::Absent
        }
    }
}
