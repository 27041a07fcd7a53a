//! This module encodes and parses the snapshot of a state machine in memory, which has this layout:
//!
//! ```text
//! snapshot = "jangada machine\n", ( 1, head | 2, head, setting | 3, head, setting, offset ), state
//! ```
//!
//! The number after the magic is the format. [`Head`] has the name of the state machine and the
//! client sessions. [`Setting`] has the active version, the log's time and the alarm. Both are
//! encoded by postcard, whereas the state machine encodes the state. The state begins a new chunk,
//! so the chunks of an unchanged state are not stored again.
//!
//! A snapshot is written in the oldest format that can represent it:
//!
//! - Format 1 suffices for a state machine at version 1 that has never used the leader's time.
//!   Release 0.1.0 (2026-12-26) can read it.
//! - Format 2 adds the setting.
//! - Format 3 adds the offset that `Context::index` adds to the log index. The offset is needed
//!   only in a cluster that was restored from a backup or salvaged from a data directory. It keeps
//!   the application from seeing an index of the earlier cluster again.
//! - Format 4 adds the *edition*, which is the version of the rules by which one of jangada's own
//!   state machines, such as SQLite, applies entries. Only a state machine [on disk](crate::disk)
//!   uses it.

use bytes::Bytes;
use jangada_engine::StateSnapshot;
use jangada_raft::ChunkId;
use jangada_storage::MAX_CHUNK_BYTES;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::hash::LastHash;
use crate::machine::context::Setting;
use crate::sessions::SavedSession;
use crate::value;

const MAGIC: &[u8] = b"jangada machine\n";
/// The newest snapshot format. State machines in memory and on disk share the format numbers.
pub(crate) const FORMAT: u8 = 4;

/// The metadata that precedes the state in a snapshot.
#[derive(Serialize, Deserialize)]
pub(crate) struct Head {
    /// The name of the state machine.
    pub(crate) machine: String,
    /// The most recent hash of the state, and how many commands may pass until the next one.
    pub(crate) hash: LastHash,
    pub(crate) sessions: Vec<SavedSession>,
    /// The length of the encoded state.
    pub(crate) state_bytes: u64,
}

/// An encoded snapshot. Its chunks are hashed and stored one by one, between other work.
pub(crate) struct Snapshot {
    head: Bytes,
    state: Bytes,
}

impl Snapshot {
    pub(crate) fn new(head: &Head, setting: Setting, state: Bytes) -> Self {
        let bytes = encode_head(MAGIC, head, setting);
        Self { head: bytes.into(), state }
    }

    /// Removes and returns the next chunk, without computing its hash. The chunks of the head come
    /// first. Returns `None` after the last chunk of the state.
    pub(crate) fn next_bytes(&mut self) -> Option<Bytes> {
        let rest = if self.head.is_empty() { &mut self.state } else { &mut self.head };
        if rest.is_empty() {
            return None;
        }
        Some(rest.split_to(rest.len().min(MAX_CHUNK_BYTES)))
    }
}

impl StateSnapshot for Snapshot {
    fn next_chunk(&mut self) -> Option<(ChunkId, Option<Bytes>)> {
        self.head.next_chunk().or_else(|| self.state.next_chunk())
    }
}

/// Encodes the magic, the format number, the head and the setting. It uses the oldest format that
/// can represent the setting.
pub(crate) fn encode_head(magic: &[u8], head: &impl Serialize, setting: Setting) -> Vec<u8> {
    let format = match setting {
        Setting { edition: 2.., .. } => 4,
        Setting { offset: 1.., .. } => 3,
        _ if setting != Setting::default() => 2,
        _ => 1,
    };

    let mut bytes = [magic, &[format]].concat();
    // Serde skips the fields `offset` and `edition` of a `Setting`, so they are written separately.
    let appended = match format {
        1 => value::append(head, &mut bytes),
        2 => value::append(&(head, setting), &mut bytes),
        3 => value::append(&(head, setting, setting.offset), &mut bytes),
        _ => value::append(&(head, setting, setting.offset, setting.edition), &mut bytes),
    };
    appended.expect("invariant: postcard can write numbers and bytes");
    bytes
}

/// Decodes the head and the setting that follow the format number. Also returns the remaining
/// bytes. Fields that this format lacks get their default values.
pub(crate) fn decode_head<T: DeserializeOwned>(
    format: u8,
    bytes: &[u8],
) -> postcard::Result<(T, Setting, &[u8])> {
    let (head, rest) = postcard::take_from_bytes(bytes)?;
    let (setting, rest) =
        if format == 1 { (Setting::default(), rest) } else { postcard::take_from_bytes(rest)? };
    let (offset, rest) = if format < 3 { (0, rest) } else { postcard::take_from_bytes(rest)? };
    let (edition, rest) = if format < 4 { (1, rest) } else { postcard::take_from_bytes(rest)? };
    Ok((head, Setting { offset, edition, ..setting }, rest))
}

/// Checks the magic and the format number. Returns the format number and the bytes after it.
///
/// # Errors
/// If the bytes are not a snapshot in a format that this binary can read.
pub(crate) fn check_beginning<'a>(
    machine: &str,
    bytes: &'a [u8],
) -> Result<(u8, &'a [u8]), String> {
    match bytes.strip_prefix(MAGIC) {
        Some([format @ 1..=FORMAT, rest @ ..]) => Ok((*format, rest)),
        Some([format, ..]) => Err(format!(
            "the snapshot has format {format}, and this binary reads up to {FORMAT}: upgrade \
             jangada"
        )),
        _ => Err(format!("the snapshot does not belong to the state machine `{machine}`")),
    }
}

/// Splits a snapshot of the state machine named `machine` into its head, its setting and its
/// encoded state.
///
/// # Errors
/// If the snapshot is malformed, has a newer format, or belongs to another state machine.
pub(crate) fn parse<'a>(
    machine: &str,
    bytes: &'a [u8],
) -> Result<(Head, Setting, &'a [u8]), String> {
    let (format, rest) = check_beginning(machine, bytes)?;
    let (head, setting, state) = decode_head::<Head>(format, rest)
        .map_err(|error| format!("the snapshot of `{machine}` is malformed: {error}"))?;

    if head.machine != machine {
        let found = head.machine.escape_debug();
        return Err(format!(
            "the snapshot belongs to the state machine `{found}`, not to `{machine}`"
        ));
    }
    if head.state_bytes != state.len() as u64 {
        let found = state.len();
        let expected = head.state_bytes;
        return Err(format!(
            "the snapshot of `{machine}` has {found} bytes of state, but should have {expected}"
        ));
    }
    Ok((head, setting, state))
}
