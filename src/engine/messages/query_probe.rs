//! A client that gets no answer to a query sends a probe, to learn whether the query is slow or the
//! server is stuck. The state machine actor responds without waiting for the state machine.

use bytes::Bytes;

/// The prefix of a probe, which is a query of kind 6 in the wire format of typed state machines.
/// The length of the query follows as a little-endian `u64`, and then its first bytes.
const HEAD: [u8; 3] = [0x7f, 1, 6];
/// How many bytes of a query a probe repeats, at most, to identify it. If two queries are confused,
/// that costs only a retry.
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
    pub(crate) fn encode(query: &[u8]) -> Bytes {
        let prefix = &query[..query.len().min(MAX_PREFIX_BYTES)];
        [&HEAD[..], &(query.len() as u64).to_le_bytes(), prefix].concat().into()
    }

    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (length, prefix) = bytes.strip_prefix(&HEAD)?.split_first_chunk()?;
        Some(Self { length: u64::from_le_bytes(*length), prefix })
    }

    pub(crate) fn is_for(&self, query: &[u8]) -> bool {
        query.len() as u64 == self.length && query.starts_with(self.prefix)
    }
}

impl Progress {
    pub(crate) fn encode(self) -> Bytes {
        vec![self as u8].into()
    }

    pub(crate) fn parse(answer: &[u8]) -> Self {
        let known = [Self::Queued, Self::Running].into_iter().find(|it| answer == [*it as u8]);
        known.unwrap_or(Self::Absent)
    }
}
