//! The snapshot of a machine in memory: format 1.
//!
//! ```text
//! snapshot = "jangada machine\n", format, head, state
//! ```
//!
//! The [`Head`] is encoded by postcard, and the state by the machine. Each begins a chunk, so the
//! chunks of a state that has not changed are not stored again.

use bytes::Bytes;
use jangada_actors::StateSnapshot;
use jangada_raft::ChunkId;
use serde::{Deserialize, Serialize};

use crate::hash::LastHash;
use crate::table::SavedSession;
use crate::value;

const MAGIC: &[u8] = b"jangada machine\n";
const FORMAT: u8 = 1;

/// What a snapshot has beside the state.
#[derive(Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) machine: String,
    pub(crate) hash: LastHash,
    pub(crate) sessions: Vec<SavedSession>,
    pub(crate) state_bytes: u64,
}

/// An encoded snapshot. Its chunks are hashed and stored one by one, between other work.
pub(crate) struct Snapshot {
    head: Bytes,
    state: Bytes,
}

impl Snapshot {
    pub(crate) fn new(head: &Head, state: Vec<u8>) -> Self {
        let mut bytes = [MAGIC, &[FORMAT]].concat();
        value::append(head, &mut bytes).expect("invariant: postcard can write numbers and bytes");
        Self { head: bytes.into(), state: state.into() }
    }
}

impl StateSnapshot for Snapshot {
    fn next_chunk(&mut self) -> Option<(ChunkId, Option<Bytes>)> {
        self.head.next_chunk().or_else(|| self.state.next_chunk())
    }
}

/// Returns what follows the format, if the bytes begin like a snapshot.
///
/// # Errors
/// Why they are not one that this program can read.
pub(crate) fn check_beginning<'a>(machine: &str, bytes: &'a [u8]) -> Result<&'a [u8], String> {
    match bytes.strip_prefix(MAGIC) {
        Some([FORMAT, rest @ ..]) => Ok(rest),
        Some([format, ..]) => Err(format!(
            "the snapshot has format {format}, and this program reads {FORMAT}: upgrade jangada"
        )),
        _ => Err(format!("the snapshot is of another machine than `{machine}`")),
    }
}

/// Splits a snapshot of this machine into its head and its state.
///
/// # Errors
/// Why it is not one.
pub(crate) fn parse<'a>(machine: &str, bytes: &'a [u8]) -> Result<(Head, &'a [u8]), String> {
    let (head, state) = postcard::take_from_bytes::<Head>(check_beginning(machine, bytes)?)
        .map_err(|error| format!("the snapshot of `{machine}` is malformed: {error}"))?;
    if head.machine != machine {
        let found = head.machine.escape_debug();
        return Err(format!("the snapshot is of the machine `{found}`, not of `{machine}`"));
    }
    if head.state_bytes != state.len() as u64 {
        let (found, expected) = (state.len(), head.state_bytes);
        return Err(format!("the snapshot of `{machine}` has {found} bytes of {expected}"));
    }
    Ok((head, state))
}
