//! A recording is stored in files, each with a header and checksummed blocks of records. This
//! module writes and reads formats 2 and 3, in which all numbers are little-endian. The header has
//! these fields:
//!
//! | bytes | what |
//! |---|---|
//! | 8 | `jangabox` |
//! | 4 | format: 3 if the core's driver watches the links, as that of a server does, or else 2 |
//! | 4 | CRC-32 of the 88 bytes that follow, initialized with the format minus 2 |
//! | 16 | cluster |
//! | 8 | server |
//! | 8 | number of the file |
//! | 8 | `life`: a different number each time the server starts |
//! | 8 | the number of the file since that start, from 0 on |
//! | 8 | when it begins, in nanoseconds of Unix time |
//! | 8 | the same moment by the server's own clock |
//! | 8 | records that were lost between the previous file and this one |
//! | 16 | the version that wrote it, padded with zeros |
//!
//! Blocks follow the header, each with these fields:
//!
//! | bytes | what |
//! |---|---|
//! | 4 | length |
//! | 4 | CRC-32 of the block's number (8 bytes, from 0) and length, seeded with the header's CRC |
//! | 4 | CRC-32 of the records, seeded with the previous CRC |
//! | length | records (`record.rs`), one behind the other; the first block is a checkpoint |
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
/// The same layout as [`FORMAT`], for a Raft core whose driver watches the links to the peers. Such
/// a core sends more at a time, so a replay must set the same mode.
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
    /// What [`Node::are_links_watched`](jangada_raft::Node::are_links_watched) says.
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
    pub(super) count: u64,
}

/// Why a file, or a part of it, cannot be used.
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
        let mut rest = Vec::with_capacity(HEADER_BYTES);
        rest.extend(self.cluster.as_bytes());
        let local = self.local.as_nanos();
        for number in
            [self.server.0, self.number, self.life, self.part, self.wall, local, self.lost]
        {
            rest.extend(number.to_le_bytes());
        }
        let version = self.version.as_bytes();
        let mut padded = [0; VERSION_BYTES];
        let length = version.len().min(VERSION_BYTES);
        padded[..length].copy_from_slice(&version[..length]);
        rest.extend(padded);
        let format = if self.links_watched { FORMAT_WITH_WATCHED_LINKS } else { FORMAT };
        let sum = header_sum(format, &rest);
        let mut bytes = Vec::with_capacity(HEADER_BYTES);
        bytes.extend(MAGIC);
        bytes.extend(format.to_le_bytes());
        bytes.extend(sum.to_le_bytes());
        bytes.extend(rest);
        (bytes, Seal(sum))
    }

    /// Decodes the header at the beginning of a file.
    ///
    /// # Errors
    /// If there is no valid header.
    pub(super) fn decode(bytes: &[u8]) -> Result<(Self, Seal), FileError> {
        // A short file is torn only if the bytes that it has agree with the magic number.
        let Some((head, _)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
            let known = bytes.starts_with(&MAGIC) || MAGIC.starts_with(bytes);
            return Err(if known { FileError::Torn(0) } else { FileError::NotARecording });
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

    /// Returns its length in bytes, with the head.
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
    /// Computes the checksums of the length and of the records.
    fn sums(self, number: u64, length: u32, records: &[u8]) -> [u32; 2] {
        let mut sum = Hasher::new_with_initial(self.0);
        sum.update(&number.to_le_bytes());
        sum.update(&length.to_le_bytes());
        let of_length = sum.finalize();
        let mut sum = Hasher::new_with_initial(of_length);
        sum.update(records);
        [of_length, sum.finalize()]
    }

    /// Fills in the head of the `number`th block of the file. Returns its bytes.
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

/// The records of a file, up to the first that cannot be used.
pub(super) struct Records {
    bytes: Vec<u8>,
    /// The offset of the next record, or of the next block's head.
    at: usize,
    /// The end of the current block.
    end: usize,
    /// The number of the next block.
    block: u64,
    /// The number of the next record.
    number: u64,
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
        let at = HEADER_BYTES;
        let end = HEADER_BYTES;
        let links_watched = header.links_watched;
        Ok((header, Self { bytes, at, end, block: 0, number: 0, seal, links_watched }))
    }

    /// Returns the next record and its number; `None` at the end.
    ///
    /// # Errors
    /// If the record cannot be used. Then neither can anything after it.
    pub(super) fn next(&mut self) -> Option<Result<(u64, Record), FileError>> {
        if self.at == self.bytes.len() {
            return None;
        }
        let read = self.read();
        if read.is_err() {
            self.at = self.bytes.len();
        }
        Some(read)
    }

    fn read(&mut self) -> Result<(u64, Record), FileError> {
        if self.at == self.end {
            let length = self.verify_block(&self.bytes[self.at..])?;
            self.at += HEAD;
            self.end = self.at + length;
            self.block += 1;
        }
        let number = self.number;
        let (mut record, rest) =
            postcard::take_from_bytes::<Record>(&self.bytes[self.at..self.end])
                .map_err(|_| FileError::InvalidRecord(number))?;
        // A file begins with a checkpoint, and has no other.
        let makes_sense = match &record {
            Record::Checkpoint(checkpoint) => number == 0 && checkpoint.is_sound(),
            _ => number > 0,
        };
        if !makes_sense {
            return Err(FileError::InvalidRecord(number));
        }
        if let Record::Checkpoint(checkpoint) = &mut record
            && self.links_watched
        {
            checkpoint.node.set_links_watched();
        }
        self.at = self.end - rest.len();
        self.number += 1;
        Ok((number, record))
    }

    /// Verifies the block at the start of `rest`. Returns the length of its records.
    fn verify_block(&self, rest: &[u8]) -> Result<usize, FileError> {
        let number = self.number;
        let Some((mut head, rest)) = rest.split_at_checked(HEAD) else {
            return Err(FileError::Torn(number));
        };
        let length = head.get_u32_le();
        let of_length = head.get_u32_le();
        let of_records = head.get_u32_le();
        let records = rest.get(..length as usize);

        // Verify the length first, to tell a corrupted length from a truncated file.
        let [length_sum, records_sum] =
            self.seal.sums(self.block, length, records.unwrap_or_default());
        if length_sum != of_length {
            return Err(FileError::Sum(number));
        }
        let records = records.ok_or(FileError::Torn(number))?;
        // An empty block is invalid.
        if records_sum != of_records || records.is_empty() {
            return Err(FileError::Sum(number));
        }
        Ok(records.len())
    }
}

impl Checkpoint {
    fn is_sound(&self) -> bool {
        self.hashes.fit(&self.node) && self.durable <= self.writes
    }
}
