//! What is stored for a machine on disk beside its own data: format 1.
//!
//! ```text
//! checkpoint = magic, format, head, cluster, index, fingerprint
//! snapshot   = frame(magic, format, head), frame(record)*
//! magic      = "jangada disk machine\n"
//! ```
//!
//! All after the format is encoded by postcard. [`stream`](super::stream) has the frames.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::table::SavedSession;
use crate::value;

const MAGIC: &[u8] = b"jangada disk machine\n";
const FORMAT: u8 = 1;

/// The part of the replicated state that is not the machine's.
#[derive(Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) machine: String,
    /// A hash of all replies so far.
    pub(super) replies: u64,
    pub(super) sessions: Vec<SavedSession>,
}

/// What a machine commits with its state.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedCheckpoint {
    pub(super) head: Head,
    pub(super) cluster: Uuid,
    pub(super) index: u64,
    pub(super) fingerprint: Option<u64>,
}

pub(super) fn encode(saved: &impl Serialize) -> Vec<u8> {
    let mut bytes = [MAGIC, &[FORMAT]].concat();
    value::append(saved, &mut bytes).expect("invariant: postcard can write numbers and bytes");
    bytes
}

/// Returns what follows the format. `what` names the bytes in an error.
pub(super) fn check_beginning<'a>(what: &str, bytes: &'a [u8]) -> Result<&'a [u8], String> {
    match bytes.strip_prefix(MAGIC) {
        Some([FORMAT, rest @ ..]) => Ok(rest),
        Some([format, ..]) => Err(format!(
            "{what} has format {format}, and this program reads {FORMAT}: upgrade jangada"
        )),
        _ => Err(format!("{what} was not written for a machine on disk")),
    }
}

pub(super) fn decode<T: DeserializeOwned>(what: &str, bytes: &[u8]) -> Result<T, String> {
    value::decode(check_beginning(what, bytes)?)
        .map_err(|reason| format!("{what} is malformed: {reason}"))
}
