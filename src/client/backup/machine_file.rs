//! The file format for the backup of a custom state machine, with its writer and its reader.
//!
//! ```text
//! backup = "jangada-machine-backup-1\n", frame(description), frame(part of the state)*, frame()
//! frame  = length, bytes, check
//! ```
//!
//! A length is a 32-bit little-endian number, and is 1 MiB at most. A check is the BLAKE3 hash of
//! the whole file before it, so each frame can be trusted before the next is read. The description
//! is a JSON `MachineBackup`. It also describes the machine's data types (their *shapes*). Only a
//! node, which runs the machine's code, can interpret those or the state, so this file treats both
//! as opaque.
//!
//! A *piece* here is any slice of the file's bytes, as it arrives from a disk or the network.
//! Pieces need not line up with frames.

use std::io::{self, Read, Write};
use std::iter;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use easy_ext::ext;
use jangada_text::internal::replace_durably;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use crate::content::Content;
use crate::error::Error;

/// The name of the backup's file, if it is saved in a folder.
pub(super) const FILE: &str = "machine.backup";
const FIRST_LINE: &[u8] = b"jangada-machine-backup-1\n";
const MAX_FRAME_BYTES: usize = 1 << 20;
const LENGTH_BYTES: usize = size_of::<u32>();
/// How much of a file is read at a time.
const PIECE_BYTES: usize = 256 << 10;

/// The description of a backup of a custom state machine.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MachineBackup {
    /// The name of the machine.
    pub machine: String,
    /// The last log entry that the state includes.
    pub index: u64,
    /// The version of the state machine that was active.
    pub version: u32,
    /// The size of the backup.
    #[serde(default)]
    pub bytes: u64,
}

/// A backup of a custom state machine that has been read completely and verified.
#[derive(Debug)]
pub struct MachineSource {
    pub(super) content: Content,
    backup: MachineBackup,
}

/// Encodes the frames of a backup. It keeps the running hash of all bytes written so far.
#[derive(Debug, Default)]
pub struct FrameWriter(blake3::Hasher);

/// Decodes a backup that arrives in pieces of any size, and returns each frame once it is verified.
/// Errors are messages for the user.
#[derive(Debug, Default)]
pub struct FrameReader {
    unread: BytesMut,
    /// The hash of all bytes before `unread`.
    hasher: blake3::Hasher,
    /// The description, once the first frame has been read.
    backup: Option<MachineBackup>,
    has_ended: bool,
}

impl FrameWriter {
    /// Encodes `bytes` as the next frame. The first call also emits the file's first line. An empty
    /// frame ends the backup.
    pub fn frame(&mut self, bytes: &[u8]) -> Bytes {
        // The 64 extra bytes cover the first line, the length and the check.
        let mut frame = Vec::with_capacity(bytes.len() + 64);
        let is_first_frame = self.0.count() == 0;
        if is_first_frame {
            frame.put_slice(FIRST_LINE);
        }
        frame.put_u32_le(bytes.len() as u32);
        frame.put_slice(bytes);

        // The check is the hash of everything so far. It also goes into the hash for the next
        // check.
        let check = self.0.update(&frame).finalize();
        self.0.update(check.as_bytes());
        frame.put_slice(check.as_bytes());
        frame.into()
    }
}

impl FrameReader {
    /// Adds the next bytes of the backup.
    pub fn feed(&mut self, piece: &[u8]) {
        self.unread.put_slice(piece);
    }

    /// Returns the next frame: first the description, and then the parts of the state. Returns
    /// `None` if more bytes are needed, or if the backup has ended.
    pub fn next_frame(&mut self) -> Result<Option<Bytes>, String> {
        if self.has_ended && !self.unread.is_empty() {
            return Err("the backup is corrupted: there is extra data after its end".to_owned());
        }

        // At the start of the file, check and consume the first line.
        if self.hasher.count() == 0 {
            let Some(line) = self.unread.get(..FIRST_LINE.len()) else { return Ok(None) };
            check_first_line(line)?;
            self.hasher.update(&self.unread.split_to(FIRST_LINE.len()));
        }

        // Wait until a whole frame and its check have arrived.
        let offset = self.hasher.count();
        let corrupted =
            || format!("the backup is corrupted in the part that begins at byte {offset}");
        let Some((length, rest)) = self.unread.split_first_chunk() else { return Ok(None) };
        let length = u32::from_le_bytes(*length) as usize;
        if length > MAX_FRAME_BYTES {
            return Err(corrupted());
        }
        if rest.len() < length + blake3::OUT_LEN {
            return Ok(None);
        }

        // The check covers everything before it, including the earlier checks.
        let mut frame = self.unread.split_to(LENGTH_BYTES + length).freeze();
        let check = self.unread.split_to(blake3::OUT_LEN);
        if self.hasher.update(&frame).finalize() != check[..] {
            return Err(corrupted());
        }
        self.hasher.update(&check);
        frame.advance(LENGTH_BYTES);

        // The first frame is the description.
        if self.backup.is_none() {
            let parsed = serde_json::from_slice(&frame);
            self.backup = Some(
                parsed.map_err(|why| format!("the backup's description is malformed: {why}"))?,
            );
        }

        // An empty frame ends the backup, and is not returned. The recursive call fails if data
        // follows that frame, and otherwise returns `None`.
        self.has_ended = frame.is_empty();
        if self.has_ended { self.next_frame() } else { Ok(Some(frame)) }
    }

    /// Checks that the backup was complete, and returns its description. Call it after all bytes
    /// were fed, and `next_frame` has returned `None`.
    pub fn finish(&self) -> Result<MachineBackup, String> {
        let bytes = self.hasher.count() + self.unread.len() as u64;
        if self.has_ended
            && let Some(backup) = &self.backup
        {
            return Ok(MachineBackup { bytes, ..backup.clone() });
        }
        Err(format!("the backup is cut short or corrupted: it ends too early, after {bytes} bytes"))
    }
}

/// Checks the first bytes of a backup. If they are wrong, the error says what the file seems to be.
fn check_first_line(line: &[u8]) -> Result<(), &'static str> {
    match line {
        FIRST_LINE => Ok(()),
        _ if line.starts_with(MachineBackup::BEGINNING) => {
            Err("the backup is corrupted, or was written by a later release of jangada")
        }
        // A tar backup of the file store begins with an entry named `format`.
        _ if line.starts_with(b"format\0") => Err(FILE_STORE_BACKUP_ERROR),
        _ if line.starts_with(b"SQLite format 3") => {
            Err("this is a SQLite database, not a backup: import it with `Node::import_database`")
        }
        _ => Err(
            "this is not a backup of a custom state machine; if it is compressed, decompress it",
        ),
    }
}

const FILE_STORE_BACKUP_ERROR: &str =
    "this is a backup of the file store, not of a custom state machine";

impl MachineBackup {
    /// Reads a backup to its end and checks it, without a cluster. Blocks until that is done.
    /// `what` names the input in errors.
    ///
    /// # Errors
    /// If it cannot be read, is corrupted, or is cut short.
    pub fn verify(mut input: impl Read, what: &str) -> Result<Self, Error> {
        let pieces = iter::from_fn(|| {
            let mut piece = Vec::with_capacity(PIECE_BYTES);
            match input.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut piece) {
                Ok(0) => None,
                Ok(_) => Some(Ok(piece.into())),
                Err(error) => Some(Err(Error::Local { what: what.to_owned(), error })),
            }
        });
        Self::copy(pieces, io::sink(), what)
    }

    /// Copies the pieces of a backup to `to`, and verifies them on the way. Blocks until that is
    /// done.
    pub(super) fn copy(
        pieces: impl Iterator<Item = Result<Bytes, Error>>,
        mut to: impl Write,
        what: &str,
    ) -> Result<Self, Error> {
        let failed = |error| Error::Local { what: what.to_owned(), error };
        let corrupted = |why| Error::Damaged(format!("{what}: {why}"));
        let mut reader = FrameReader::default();
        for piece in pieces {
            let piece = piece?;
            reader.feed(&piece);
            // Decode the frames only to verify them. The bytes are copied unchanged.
            while reader.next_frame().map_err(corrupted)?.is_some() {}
            to.write_all(&piece).map_err(failed)?;
        }
        to.flush().map_err(failed)?;
        reader.finish().map_err(corrupted)
    }
}

/// Methods of [`MachineBackup`] that only jangada's own crates use. They are not part of the public
/// API.
#[ext(MachineBackupExt)]
pub impl MachineBackup {
    /// The first bytes of the backup of a custom state machine, in every version of the format.
    const BEGINNING: &[u8] = b"jangada-machine-backup-";

    /// Returns the backup's file inside `path` if that is a directory, and otherwise `path` itself.
    fn file_at(path: &Path) -> PathBuf {
        if path.is_dir() { Self::file_in(path) } else { path.to_owned() }
    }

    /// Returns the path of the backup's file in the directory `folder`, which need not exist yet.
    fn file_in(folder: &Path) -> PathBuf {
        folder.join(FILE)
    }

    /// Writes the pieces of a backup to a file. An existing file is replaced only once the new
    /// backup is complete and verified. Blocks until that is done.
    fn save(
        pieces: impl Iterator<Item = Result<Bytes, Error>>,
        path: &Path,
    ) -> Result<MachineBackup, Error> {
        let path = &Self::file_at(path);
        let failed = |error| Error::local(path, error);
        if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
            return Err(failed(io::Error::other("it is not a regular file")));
        }
        // A temporary file has the mode 0600, so only its owner can read the backup.
        let file = NamedTempFile::new_in(path.with_file_name(".")).map_err(failed)?;
        let backup = Self::copy(pieces, file.as_file(), &path.display().to_string())?;
        replace_durably(file.as_file(), file.path(), path).map_err(failed)?;
        Ok(backup)
    }
}

impl MachineSource {
    /// Reads and checks the backup in a file, or in a directory that `jangada backup` has written.
    /// Blocks until that is done.
    ///
    /// # Errors
    /// Fails for the same reasons as [`MachineBackup::verify`].
    pub fn open(path: &Path) -> Result<Self, Error> {
        if path.join(super::MANIFEST).exists() && !path.join(FILE).exists() {
            return Err(Error::Damaged(format!("{}: {FILE_STORE_BACKUP_ERROR}", path.display())));
        }
        Self::new(Content::from_file(&MachineBackup::file_at(path))?)
    }

    /// Reads and checks the backup whose bytes `content` provides. Blocks until that is done.
    ///
    /// # Errors
    /// Fails for the same reasons as [`MachineBackup::verify`].
    pub fn new(content: Content) -> Result<Self, Error> {
        let backup = MachineBackup::copy(pieces_of(&content), io::sink(), content.what())?;
        Ok(Self { content, backup })
    }

    /// Returns the description of the backup.
    pub fn backup(&self) -> &MachineBackup {
        &self.backup
    }
}

/// Methods of [`MachineSource`] that only jangada's own crates use. They are not part of the public
/// API.
#[ext(MachineSourceExt)]
pub impl MachineSource {
    /// Reads the backup again, piece by piece. Each step of the iterator blocks.
    fn pieces(&self) -> impl Iterator<Item = Result<Bytes, Error>> {
        pieces_of(&self.content)
    }
}

fn pieces_of(content: &Content) -> impl Iterator<Item = Result<Bytes, Error>> {
    let failed = |error| Error::Local { what: content.what().to_owned(), error };
    (0..content.size())
        .step_by(PIECE_BYTES)
        .map(move |offset| content.read(offset, PIECE_BYTES).map_err(failed))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frames() -> Vec<Bytes> {
        let mut writer = FrameWriter::default();
        let description = r#"{"machine":"a","index":7,"version":2}"#;
        [description, "sea", "air", ""].map(|it| writer.frame(it.as_bytes())).into()
    }

    fn verify(bytes: &[u8]) -> Result<MachineBackup, Error> {
        MachineBackup::copy(bytes.chunks(5).map(|it| Ok(it.to_vec().into())), io::sink(), "it")
    }

    #[test]
    fn every_change_to_a_backup_is_noticed() {
        let frames = frames();
        let whole = frames.concat();
        let found = verify(&whole).unwrap();
        assert_eq!((found.index, found.version, found.bytes), (7, 2, whole.len() as u64));
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 1;
            assert!(verify(&flipped).is_err() && verify(&whole[..at]).is_err(), "{at}");
        }
        for order in [&[0, 2, 1, 3][..], &[0, 1, 3], &[0, 1, 2, 3, 3]] {
            let changed: Vec<u8> = order.iter().flat_map(|at| frames[*at].to_vec()).collect();
            assert!(verify(&changed).is_err(), "{order:?}");
        }
    }
}
