//! Beside a `DiskMachine`'s own data, jangada stores its sessions and its position in the log. This
//! module encodes them for snapshots, and for the *checkpoint*: the bytes that the state machine
//! stores atomically with each commit, and from which it resumes after a restart.
//!
//! ```text
//! checkpoint = magic, format, head, cluster, index, fingerprint, setting?, offset?, edition?
//! snapshot   = frame(magic, format, head, setting?, offset?, edition?), frame(record)*
//! magic      = "jangada disk machine\n"
//! ```
//!
//! A `?` marks an optional field, and the format number says which of them are present. The writer
//! chooses the oldest format that can represent the state, so that older releases can read as much
//! as possible:
//!
//! - Format 1 has none of the optional fields. It is used while the `Setting` has its default
//!   value.
//! - Format 2 adds the setting: the active version, the time and the alarm.
//! - Format 3 adds the offset that `Context::index` adds to the log index. It is used only after a
//!   backup was restored or the cluster was salvaged.
//! - Format 4 adds the edition, which selects the rules by which a state machine such as SQLite
//!   applies entries. It is used once the edition is above 1.
//!
//! Everything after the format is encoded by postcard. [`stream`](super::stream) describes the
//! frames.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::machine::context::Setting;
use crate::sessions::SavedSession;
use crate::snapshot::{FORMAT, decode_head, encode_head};

const MAGIC: &[u8] = b"jangada disk machine\n";

/// The part of the replicated state that jangada maintains, not the application.
#[derive(Serialize, Deserialize)]
pub(super) struct Head {
    /// The name of the state machine.
    pub(super) machine: String,
    /// A hash of all replies so far.
    pub(super) replies: u64,
    pub(super) sessions: Vec<SavedSession>,
}

/// The checkpoint that a `DiskMachine` commits atomically with its data.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedCheckpoint {
    pub(super) head: Head,
    pub(super) cluster: Uuid,
    /// The index of the last applied entry.
    pub(super) index: u64,
    /// A hash of that entry, to check that the state belongs to the server's log. It is `None` if
    /// the state came from a snapshot.
    pub(super) fingerprint: Option<u64>,
}

/// Encodes a `Head` or a `SavedCheckpoint`, preceded by the magic and the format number, and
/// followed by the setting.
pub(super) fn encode(saved: &impl Serialize, setting: Setting) -> Vec<u8> {
    encode_head(MAGIC, saved, setting)
}

/// Checks the magic and the format number. Returns the format number and the bytes after it. `what`
/// is the subject of any error message, such as "the snapshot".
pub(super) fn check_beginning<'a>(what: &str, bytes: &'a [u8]) -> Result<(u8, &'a [u8]), String> {
    match bytes.strip_prefix(MAGIC) {
        Some([format @ 1..=FORMAT, rest @ ..]) => Ok((*format, rest)),
        Some([format, ..]) => Err(format!(
            "{what} has format {format}, and this binary reads up to {FORMAT}: upgrade jangada"
        )),
        _ => Err(format!("{what} was not written by a `DiskMachine`")),
    }
}

/// Decodes what `encode` has written. `what` is the subject of any error message, such as "the
/// snapshot".
pub(super) fn decode<T: DeserializeOwned>(
    what: &str,
    bytes: &[u8],
) -> Result<(T, Setting), String> {
    let (format, rest) = check_beginning(what, bytes)?;
    match decode_head(format, rest) {
        Ok((saved, setting, [])) => Ok((saved, setting)),
        Ok((.., rest)) => Err(format!("{what} is malformed: {} bytes are left over", rest.len())),
        Err(reason) => Err(format!("{what} is malformed: {reason}")),
    }
}
