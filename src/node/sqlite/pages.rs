//! Exports and imports the snapshots of a SQLite database in edition 2, jangada's current set of
//! rules for a database. Such a snapshot is a copy of the database file, page by page. So a node
//! that is rebuilt from it has exactly what was stored, and recomputes nothing.
//!
//! The export reads the files directly, so that it needs neither a pause nor a temporary copy.
//! Meanwhile it holds a read transaction, which keeps SQLite from overwriting the pages that the
//! transaction sees. Those pages are in the database file, or in frames of the write-ahead log
//! (WAL) that were not yet copied to it. <https://sqlite.org/fileformat2.html> describes both
//! files.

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
/// The offset of the lock-byte page, which SQLite reserves for file locks. SQLite never writes that
/// page, so the file may end before it, and the export substitutes zeros.
const LOCK_OFFSET: u64 = 1 << 30;

/// An iterator over the pages of a database as of one commit.
pub(super) struct Export {
    /// The rows of the database. They are read along with the pages and discarded, so that a
    /// malformed database fails its export instead of replacing a good snapshot.
    contents: Records<Record>,
    /// Keeps the read transaction open until the export is dropped.
    _transaction: Rc<Connection>,
    /// The database file.
    file: Arc<File>,
    /// The write-ahead log.
    wal_file: File,
    /// For each page whose current version is only in the write-ahead log, the offset of that
    /// version in the log.
    wal_offsets: BTreeMap<u64, u64>,
    page_bytes: u64,
    /// The numbers of the pages that are still to be exported.
    remaining_pages: Range<u64>,
}

impl Export {
    /// Begins to export what the read transaction of `reader` sees, which must be the last commit.
    /// `file` is the open database file at `path`.
    pub(super) fn begin(reader: Connection, path: &Path, file: Arc<File>) -> DiskResult<Self> {
        let pragma = |name| reader.pragma_query_value(None, name, |row| row.get::<_, u32>(0));
        let page_bytes = u64::from(pragma("page_size")?);
        let page_count = u64::from(pragma("page_count")?);

        // Find the pages in the WAL. If several frames hold the same page, the last frame wins.
        let wal_file = File::open(with_suffix(path, "-wal"))?;
        let mut wal_offsets = BTreeMap::new();
        for frame in wal::uncopied_frames(path)? {
            let offset = WAL_HEADER_BYTES + frame * (FRAME_HEADER_BYTES + page_bytes);
            let mut page_number = [0; 4];
            read_at(&wal_file, offset, &mut page_number)?;
            wal_offsets.insert(u32::from_be_bytes(page_number).into(), offset + FRAME_HEADER_BYTES);
        }

        let transaction = Rc::new(reader);
        Ok(Self {
            contents: Box::new(contents::read(transaction.clone())),
            _transaction: transaction,
            file,
            wal_file,
            wal_offsets,
            page_bytes,
            remaining_pages: 1..page_count + 1,
        })
    }

    /// Reads the page with this number. Pages are numbered from 1.
    fn read(&mut self, number: u64) -> DiskResult<Record> {
        // Spread the check of the rows over the export, so that no single call takes long. Each
        // page checks about one page's worth of rows, and the last page checks all that remain.
        let is_last = self.remaining_pages.is_empty();
        self.verify(if is_last { u64::MAX } else { self.page_bytes })?;

        let mut bytes = vec![0; self.page_bytes as usize];
        let file_offset = (number - 1) * self.page_bytes;
        if let Some(wal_offset) = self.wal_offsets.get(&number) {
            read_at(&self.wal_file, *wal_offset, &mut bytes)?;
        } else if file_offset != LOCK_OFFSET {
            read_at(&self.file, file_offset, &mut bytes)?;
        }

        // A page of zeros is exported as an empty page.
        let bytes = if bytes.iter().all(|it| *it == 0) { Bytes::new() } else { bytes.into() };
        Ok(Record::Page(Page { bytes, is_last }))
    }

    /// Reads and discards rows that occupy at least this many bytes of the file. Fails if SQLite
    /// finds them malformed.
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
        let number = self.remaining_pages.next()?;
        Some(self.read(number))
    }
}

/// Returns a lower bound for the size of a value in the file: one byte for its type, plus the
/// contents of a text or a blob.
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
    /// The page size. It is known after the first page, which is never empty.
    page_bytes: usize,
}

impl Import {
    const SUFFIX: &str = "-import";

    pub(super) fn begin(database: &Path) -> io::Result<Self> {
        let file = BufWriter::new(File::create(with_suffix(database, Self::SUFFIX))?);
        Ok(Self { database: database.to_owned(), file, page_bytes: 0 })
    }

    pub(super) fn append(&mut self, page: &Page) -> io::Result<()> {
        // An empty page stands for a page of zeros.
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

    /// Durably replaces the database by the imported file. No connection to the database may be
    /// open.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.sync()?;

        // Remove the old database's WAL and its index, or SQLite would apply them to the new file.
        for suffix in ["-wal", "-shm"] {
            match fs::remove_file(with_suffix(&self.database, suffix)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }

        // Replace the file, and fsync the directory to make the rename durable.
        fs::rename(with_suffix(&self.database, Self::SUFFIX), &self.database)?;
        File::open(self.database.with_file_name("."))?.sync_all()
    }
}
