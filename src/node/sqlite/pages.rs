//! A snapshot of edition 2 is a copy of the database file, page by page. So a node that is rebuilt
//! from it has exactly what was stored, and computes nothing again.
//!
//! The export reads the files directly, so that it needs neither a pause nor a temporary copy. It
//! holds a read transaction meanwhile. That keeps SQLite from changing what the transaction sees,
//! which is the database file, overlaid with the frames of the write-ahead log that were not yet
//! copied into it. <https://sqlite.org/fileformat2.html> describes both files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use jangada_machine::internal::Records;
use rusqlite::Connection;

use super::records::{Page, Record, Stored};
use super::{Value, contents, wal};
use crate::DiskResult;

const WAL_HEADER_BYTES: u64 = 32;
/// The header of a frame begins with the number of its page, in four bytes.
const FRAME_HEADER_BYTES: u64 = 24;
/// SQLite never writes the page at this offset, so the file may end before it.
const LOCK_OFFSET: u64 = 1 << 30;

/// The pages of a database as of one commit.
pub(super) struct Export {
    /// The contents are read alongside, so that a malformed database fails its export instead of
    /// replacing a good snapshot.
    contents: Records<Record>,
    _transaction: Rc<Connection>,
    file: Arc<File>,
    log: File,
    /// For each page that the database file lacks, the offset of its latest frame's contents.
    in_log: BTreeMap<u64, u64>,
    page_bytes: u64,
    /// The numbers of the pages that are left.
    numbers: Range<u64>,
}

impl Export {
    /// Begins to export what the read transaction of `reader` sees, which must be the last commit.
    /// `file` is the open database file at `path`.
    pub(super) fn begin(reader: Connection, path: &Path, file: Arc<File>) -> DiskResult<Self> {
        let pragma = |name| reader.pragma_query_value(None, name, |row| row.get::<_, u32>(0));
        let page_bytes = u64::from(pragma("page_size")?);
        let page_count = u64::from(pragma("page_count")?);

        let log = File::open(with_suffix(path, "-wal"))?;
        let mut in_log = BTreeMap::new();
        for frame in wal::uncopied_frames(path)? {
            let offset = WAL_HEADER_BYTES + frame * (FRAME_HEADER_BYTES + page_bytes);
            let mut number = [0; 4];
            read_at(&log, offset, &mut number)?;
            in_log.insert(u32::from_be_bytes(number).into(), offset + FRAME_HEADER_BYTES);
        }

        let transaction = Rc::new(reader);
        Ok(Self {
            contents: Box::new(contents::read(transaction.clone())),
            _transaction: transaction,
            file,
            log,
            in_log,
            page_bytes,
            numbers: 1..page_count + 1,
        })
    }

    fn read(&mut self, number: u64) -> DiskResult<Record> {
        let is_last = self.numbers.is_empty();
        self.verify(if is_last { u64::MAX } else { self.page_bytes })?;

        let mut bytes = vec![0; self.page_bytes as usize];
        match (self.in_log.get(&number), (number - 1) * self.page_bytes) {
            (Some(offset), _) => read_at(&self.log, *offset, &mut bytes)?,
            (None, LOCK_OFFSET) => {}
            (None, offset) => read_at(&self.file, offset, &mut bytes)?,
        }
        let bytes = if bytes.iter().all(|it| *it == 0) { Bytes::new() } else { bytes.into() };
        Ok(Record::Page(Page { bytes, is_last }))
    }

    /// Reads records of the contents that take at least this many bytes in the file.
    fn verify(&mut self, bytes: u64) -> DiskResult {
        let mut read = 0;
        while read < bytes
            && let Some(record) = self.contents.next().transpose()?
        {
            if let Record::Row(_, values) = record {
                read += values.iter().map(least_bytes).sum::<u64>();
            }
        }
        Ok(())
    }
}

impl Iterator for Export {
    type Item = DiskResult<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        let number = self.numbers.next()?;
        Some(self.read(number))
    }
}

/// Returns a lower bound for the size of a value in the file.
fn least_bytes(value: &Stored) -> u64 {
    1 + match value {
        Stored::Value(Value::Text(text)) => text.len() as u64,
        Stored::Value(Value::Blob(bytes)) | Stored::InvalidText(bytes) => bytes.len() as u64,
        Stored::Value(_) => 0,
    }
}

fn read_at(mut file: &File, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(bytes)
}

pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Collects the pages of a snapshot in a file beside the database.
pub(super) struct Import {
    database: PathBuf,
    file: BufWriter<File>,
    /// The size of the first page, which is never empty.
    page_bytes: usize,
}

impl Import {
    const SUFFIX: &str = "-import";

    pub(super) fn begin(database: &Path) -> io::Result<Self> {
        let file = BufWriter::new(File::create(with_suffix(database, Self::SUFFIX))?);
        Ok(Self { database: database.to_owned(), file, page_bytes: 0 })
    }

    pub(super) fn append(&mut self, page: &Page) -> io::Result<()> {
        if page.bytes.is_empty() {
            return self.file.write_all(&vec![0; self.page_bytes]);
        }
        self.page_bytes = page.bytes.len();
        self.file.write_all(&page.bytes)
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.file.flush()?;
        self.file.get_ref().sync_all()
    }

    /// Replaces the database, to which no connection may be open.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.sync()?;
        for suffix in ["-wal", "-shm"] {
            match fs::remove_file(with_suffix(&self.database, suffix)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        fs::rename(with_suffix(&self.database, Self::SUFFIX), &self.database)?;
        File::open(self.database.with_file_name("."))?.sync_all()
    }
}
