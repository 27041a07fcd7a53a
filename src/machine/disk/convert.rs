//! Converts a [`DiskMachine`] to a backup and back, outside any server. This lets a state machine
//! offer its own file format, such as a plain database file, as an alternative to a backup.
//!
//! The state in a backup is a stream of length-prefixed *frames*: a head with jangada's metadata,
//! and then one frame for each record. The stream is cut into *parts*, and a frame may span several
//! parts.

use bytes::Bytes;

use super::format::{self, Head};
use super::open::IMPORT_COMMIT_BYTES;
use super::stream::{Chunks, Frames};
use crate::backup::description::Description;
use crate::error::with_causes;
use crate::fields::as_of;
use crate::machine::context::Setting;
use crate::machine::disk::{DiskMachine, DiskResult, OnDisk};
use crate::shape::Examples;
use crate::value;

/// Returns the description of a backup, followed by the parts of its state. The backup contains the
/// committed records of `state`. It is labelled with the application's `version`, and with
/// `D::EDITION`, the newest set of rules by which `D` can apply entries.
pub fn to_backup<D: DiskMachine>(
    state: &D,
    version: u32,
) -> DiskResult<impl Iterator<Item = Result<Bytes, String>>> {
    let setting = Setting { version, edition: D::EDITION, ..Setting::default() };
    let is_on_disk = true;
    let description = Description::of::<OnDisk<D>>(is_on_disk, setting, &Examples::default());
    // The state comes from no cluster, so there are no sessions and no replies to hash.
    let head = Head { machine: D::NAME.to_owned(), replies: 0, sessions: Vec::new() };

    // Encode each record with the fields that `version` stores.
    let frames = state.export()?.map(move |record| {
        let record = record.map_err(|error| with_causes(&*error))?;
        as_of(version, || value::encode(&record))
    });
    let parts = Chunks::new(&format::encode(&head, setting), frames)?;
    Ok(std::iter::once(Ok(description.to_json().into())).chain(parts))
}

/// Imports the parts of a backup's state into an empty state machine, and commits it.
pub fn from_backup<D: DiskMachine>(
    state: &mut D,
    parts: impl Iterator<Item = Result<Bytes, String>>,
) -> DiskResult {
    let mut frames = Frames::default();
    let mut version = None;
    let mut uncommitted_bytes = 0;
    for part in parts {
        frames.feed(&part?);
        for frame in &mut frames {
            uncommitted_bytes += frame.len();
            match version {
                // The first frame is the head, which has the version. All further frames are
                // records.
                None => {
                    let (_, setting) = format::decode::<Head>("the backup", &frame)?;
                    version = Some(setting.version);
                }
                Some(version) => state.import(as_of(version, || value::decode(&frame))?)?,
            }
        }

        // Commit from time to time, because the database may keep its open transaction in memory.
        // The checkpoint is empty, because the state belongs to no log.
        if uncommitted_bytes >= IMPORT_COMMIT_BYTES {
            uncommitted_bytes = 0;
            state.commit(&[])?;
        }
    }
    state.commit(&[])
}
