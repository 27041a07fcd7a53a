//! A black box recording is stored in files, each with a header and checksummed blocks of records.
//! This module writes and reads formats 2 and 3, in which all numbers are little-endian. The header
//! has these fields:
//!
//! | bytes | what |
//! |---|---|
//! | 8 | `jangabox` |
//! | 4 | format: 2 or 3 (see below) |
//! | 4 | CRC-32 of the 88 bytes that follow, initialized with the format minus 2 |
//! | 16 | cluster |
//! | 8 | server |
//! | 8 | number of the file |
//! | 8 | `life`: a different number each time the server starts |
//! | 8 | the number of the file since that start, from 0 on |
//! | 8 | when the file begins, in nanoseconds of Unix time |
//! | 8 | the same moment by the server's own clock |
//! | 8 | records that were lost between the previous file and this one |
//! | 16 | the version of jangada that wrote the file, padded with zeros |
//!
//! Both formats have the same layout. The format only says in which mode the Raft core ran, because
//! a replay must use the same mode. Format 3 stands for *watched links*, the mode of a real server:
//! the code around the core postpones the core's timeouts while data is still arriving from a peer.
//! Format 2 stands for a core without that mode.
//!
//! Blocks follow the header, each with these fields:
//!
//! | bytes | what |
//! |---|---|
//! | 4 | length |
//! | 4 | CRC-32 of the block's number (8 bytes, from 0) and length, seeded with the header's CRC |
//! | 4 | CRC-32 of the records, seeded with the previous CRC |
//! | length | records (`record.rs`), back to back; the first block is a checkpoint |
//!
//! A *checkpoint* is a record with the whole state of the Raft core.
//!
//! A block contains the records that are written together. Its checksums are computed by the writer
//! thread, so that they do not slow the server down.

use bytes::Buf;
use crc32fast::Hasher;
use jangada_raft::internal::prelude::*;
use jangada_raft::{ServerId, Time};
use uuid::Uuid;

use super::record::{Checkpoint, Record};

const MAGIC: [u8; 8] = *b"jangabox";
const FORMAT: u32 = 2;
/// The same layout as [`FORMAT`], for a Raft core whose timeouts are postponed while a link to a
/// peer is busy. Such a core sends more at a time, so a replay must set the same mode.
const FORMAT_WITH_WATCHED_LINKS: u32 = 3;
const VERSION_BYTES: usize = 16;
pub(super) const HEADER_BYTES: usize = 104;
/// The size of a block's head, which has its length and its two checksums.
const HEAD: usize = 12;

/// The header of a file. The module's documentation gives its layout.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Header {
    pub(super) cluster: Uuid,
    pub(super) server: ServerId,
    /// The number in the file's name.
    pub(super) number: u64,
    /// Identifies one run of the server, from a start to the next stop.
    pub(super) life: u64,
    /// The position of the file within that run, from 0.
    pub(super) part: u64,
    /// When the file begins, in nanoseconds of Unix time.
    pub(super) wall: u64,
    /// The same moment by the server's own clock.
    pub(super) local: Time,
    /// How many records were lost between the previous file and this one.
    pub(super) lost: u64,
    pub(super) version: String,
    /// Whether the core ran with [watched links](jangada_raft::Node::are_links_watched), which is
    /// stored as format 3.
    pub(super) links_watched: bool,
}

/// The checksum of a file's header, which seeds the checksums of its blocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Seal(u32);

/// Records to be written to a file.
#[derive(Debug)]
pub(super) struct Block {
    /// The encoded records, after space for the block's head.
    bytes: Vec<u8>,
    /// The number of records in the block.
    pub(super) count: u64,
}

/// Why a file, or a part of it, cannot be used. `Torn`, `Sum` and `InvalidRecord` carry the number
/// of the first record that could not be read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error("it is not a recording of jangada")]
    NotARecording,
    #[error(
        "its format is {0}, but this version reads only formats {FORMAT} and \
         {FORMAT_WITH_WATCHED_LINKS}: replay it with the version that recorded it"
    )]
    Format(u32),
    #[error("its header is corrupted")]
    Header,
    #[error("it ends in the middle of record {0} or of one soon after it")]
    Torn(u64),
    #[error("record {0} or one soon after it is corrupted: the checksum is wrong")]
    Sum(u64),
    #[error("record {0} is invalid")]
    InvalidRecord(u64),
}

impl Header {
    /// Encodes the header. Also returns the seal for the blocks that follow it.
    pub(super) fn encode(&self) -> (Vec<u8>, Seal) {
        // Encode the fields that the checksum covers.
        let mut fields = Vec::with_capacity(HEADER_BYTES);
        fields.extend(self.cluster.as_bytes());
        let local = self.local.as_nanos();
        for number in
            [self.server.0, self.number, self.life, self.part, self.wall, local, self.lost]
        {
            fields.extend(number.to_le_bytes());
        }
        let version = self.version.as_bytes();
        let mut padded = [0; VERSION_BYTES];
        let length = version.len().min(VERSION_BYTES);
        padded[..length].copy_from_slice(&version[..length]);
        fields.extend(padded);

        // Put the magic number, the format and the checksum in front of those fields.
        let format = if self.links_watched { FORMAT_WITH_WATCHED_LINKS } else { FORMAT };
        let sum = header_sum(format, &fields);
        let mut bytes = Vec::with_capacity(HEADER_BYTES);
        bytes.extend(MAGIC);
        bytes.extend(format.to_le_bytes());
        bytes.extend(sum.to_le_bytes());
        bytes.extend(fields);
        (bytes, Seal(sum))
    }

    /// Decodes the header at the beginning of a file.
    ///
    /// # Errors
    /// If there is no valid header.
    pub(super) fn decode(bytes: &[u8]) -> Result<(Self, Seal), FileError> {
        // A file that is shorter than a header is a truncated recording if it begins with the magic
        // number, or with a part of it. Otherwise it is some other file.
        let Some((head, _)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
            let has_magic = bytes.starts_with(&MAGIC) || MAGIC.starts_with(bytes);
            return Err(if has_magic { FileError::Torn(0) } else { FileError::NotARecording });
        };
        let Some(mut fields) = head.strip_prefix(&MAGIC) else {
            return Err(FileError::NotARecording);
        };

        // The checksum depends on the format, so check the format first.
        let format = fields.get_u32_le();
        if format != FORMAT && format != FORMAT_WITH_WATCHED_LINKS {
            return Err(FileError::Format(format));
        }
        let sum = fields.get_u32_le();
        if header_sum(format, fields) != sum {
            return Err(FileError::Header);
        }

        let header = Self {
            cluster: Uuid::from_u128(fields.get_u128()),
            server: ServerId(fields.get_u64_le()),
            number: fields.get_u64_le(),
            life: fields.get_u64_le(),
            part: fields.get_u64_le(),
            wall: fields.get_u64_le(),
            local: Time::from_nanos(fields.get_u64_le()),
            lost: fields.get_u64_le(),
            version: String::from_utf8_lossy(fields).trim_end_matches('\0').to_owned(),
            links_watched: format == FORMAT_WITH_WATCHED_LINKS,
        };
        Ok((header, Seal(sum)))
    }
}

/// Computes the checksum of a header's fields. The format seeds the checksum, so that a corrupted
/// format is detected too.
fn header_sum(format: u32, fields: &[u8]) -> u32 {
    let mut sum = Hasher::new_with_initial(format - FORMAT);
    sum.update(fields);
    sum.finalize()
}

impl Default for Block {
    fn default() -> Self {
        Self { bytes: vec![0; HEAD], count: 0 }
    }
}

impl Block {
    /// Returns the buffer to which records are appended.
    pub(super) fn records(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// Returns the length of the block in bytes, including the head.
    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.len() == HEAD
    }

    /// Truncates the block to this many bytes, including the head.
    pub(super) fn cut(&mut self, length: usize) {
        self.bytes.truncate(length);
    }

    /// Empties the block, but keeps its memory. Returns how many records it had.
    pub(super) fn clear(&mut self) -> u64 {
        self.bytes.truncate(HEAD);
        std::mem::take(&mut self.count)
    }
}

impl Seal {
    /// Computes the two checksums of the `number`th block: `[of its length, of its records]`.
    fn sums(self, number: u64, length: u32, records: &[u8]) -> [u32; 2] {
        let mut sum = Hasher::new_with_initial(self.0);
        sum.update(&number.to_le_bytes());
        sum.update(&length.to_le_bytes());
        let of_length = sum.finalize();

        let mut sum = Hasher::new_with_initial(of_length);
        sum.update(records);
        [of_length, sum.finalize()]
    }

    /// Fills in the head of the `number`th block of the file. Returns the block's bytes, ready to
    /// be written.
    pub(super) fn seal(self, number: u64, block: &mut Block) -> &[u8] {
        let (head, records) = block.bytes.split_at_mut(HEAD);
        let length = records.len() as u32;
        let [of_length, of_records] = self.sums(number, length, records);
        let fields = [length, of_length, of_records].map(u32::to_le_bytes);
        head.copy_from_slice(fields.as_flattened());
        &block.bytes
    }
}

/// Encodes a file of these records, the first of which has a block of its own.
#[cfg(any(test, feature = "fuzzing"))]
pub(super) fn file_of(header: &Header, records: &[Record]) -> Vec<u8> {
    let (mut bytes, seal) = header.encode();
    let (first, others) = records.split_at(records.len().min(1));
    for (number, records) in (0..).zip([first, others]) {
        let mut block = Block::default();
        for record in records {
            super::encode::record(block.records(), record);
        }
        if !block.is_empty() {
            bytes.extend(seal.seal(number, &mut block));
        }
    }
    bytes
}

/// Reads the records of a file in order, up to the first record that cannot be used.
pub(super) struct Records {
    bytes: Vec<u8>,
    /// The offset of the next record, or of the next block's head.
    offset: usize,
    /// The offset at which the current block ends.
    block_end: usize,
    /// The number of the next block.
    next_block: u64,
    /// The number of the next record.
    next_record: u64,
    seal: Seal,
    links_watched: bool,
}

impl Records {
    /// Opens a file whose whole content is `bytes`.
    ///
    /// # Errors
    /// If the file has no valid header.
    pub(super) fn of(bytes: Vec<u8>) -> Result<(Header, Self), FileError> {
        let (header, seal) = Header::decode(&bytes)?;
        let records = Self {
            bytes,
            offset: HEADER_BYTES,
            block_end: HEADER_BYTES,
            next_block: 0,
            next_record: 0,
            seal,
            links_watched: header.links_watched,
        };
        Ok((header, records))
    }

    /// Returns the next record and its number; `None` at the end.
    ///
    /// # Errors
    /// If the record is truncated, corrupted or invalid. The rest of the file is then skipped.
    pub(super) fn next(&mut self) -> Option<Result<(u64, Record), FileError>> {
        if self.offset == self.bytes.len() {
            return None;
        }
        let result = self.read();
        if result.is_err() {
            self.offset = self.bytes.len();
        }
        Some(result)
    }

    /// Decodes the record at `offset`, and returns it with its number.
    fn read(&mut self) -> Result<(u64, Record), FileError> {
        // At the end of a block, verify the next block, and skip its head.
        if self.offset == self.block_end {
            let length = self.verify_block(&self.bytes[self.offset..])?;
            self.offset += HEAD;
            self.block_end = self.offset + length;
            self.next_block += 1;
        }

        let number = self.next_record;
        let (mut record, rest) =
            postcard::take_from_bytes::<Record>(&self.bytes[self.offset..self.block_end])
                .map_err(|_| FileError::InvalidRecord(number))?;

        // The first record must be a checkpoint, and no later record may be a checkpoint.
        let is_valid = match &record {
            Record::Checkpoint(checkpoint) => number == 0 && checkpoint.is_sound(),
            _ => number > 0,
        };
        if !is_valid {
            return Err(FileError::InvalidRecord(number));
        }

        // The mode of watched links is not serialized with the core, so restore it from the header.
        if let Record::Checkpoint(checkpoint) = &mut record
            && self.links_watched
        {
            checkpoint.node.set_links_watched();
        }

        self.offset = self.block_end - rest.len();
        self.next_record += 1;
        Ok((number, record))
    }

    /// Verifies the block at the start of `rest`. Returns the length of its records.
    fn verify_block(&self, rest: &[u8]) -> Result<usize, FileError> {
        let number = self.next_record;
        let Some((mut head, rest)) = rest.split_at_checked(HEAD) else {
            return Err(FileError::Torn(number));
        };
        let length = head.get_u32_le();
        let stored_length_sum = head.get_u32_le();
        let stored_records_sum = head.get_u32_le();
        let records = rest.get(..length as usize);

        // Verify the length first, to tell a corrupted length from a truncated file.
        let [length_sum, records_sum] =
            self.seal.sums(self.next_block, length, records.unwrap_or_default());
        if length_sum != stored_length_sum {
            return Err(FileError::Sum(number));
        }
        let records = records.ok_or(FileError::Torn(number))?;
        // An empty block is invalid.
        if records_sum != stored_records_sum || records.is_empty() {
            return Err(FileError::Sum(number));
        }
        Ok(records.len())
    }
}

impl Checkpoint {
    /// Returns whether the checkpoint is consistent: it has one hash for each log entry, and no
    /// more durable writes than requested writes.
    fn is_sound(&self) -> bool {
        self.hashes.fit(&self.node) && self.durable <= self.writes
    }
}
