//! Snapshots and backups contain a database as [`Record`]s. Their form depends on the database's
//! *edition*, the set of rules by which it applies entries. Edition 2 stores [pages](super::pages).
//! Edition 1 stores [SQL and rows](super::first_edition), which is also the form in which nodes
//! [compare](super::contents) their databases.

use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use rusqlite::types::ValueRef;
use serde::{Deserialize, Serialize};

use super::Value;
use crate::DiskResult;

/// A part of a database. Snapshots store this enum, so its existing variants must never change.
#[derive(Debug, Serialize, Deserialize)]
pub enum Record {
    /// The number of migrations that were run.
    Version(u32),
    /// SQL that creates an object.
    Sql(String),
    /// The name of a table, and a row's rowid and stored columns.
    Row(String, Vec<Stored>),
    /// A page of the database file.
    Page(Page),
}

/// A value exactly as SQLite has stored it.
#[derive(Debug, Serialize, Deserialize)]
pub enum Stored {
    Value(Value),
    /// A `TEXT` that is not valid UTF-8.
    InvalidText(Bytes),
}

/// One page of the database file. A snapshot has every page, in order.
#[derive(Debug, Serialize, Deserialize)]
pub struct Page {
    /// The contents. They are empty if the page has only zeros, as a free page does.
    pub(super) bytes: Bytes,
    pub(super) is_last: bool,
}

impl Stored {
    /// Returns all columns of a row.
    pub(super) fn all_of(row: &rusqlite::Row<'_>) -> impl Iterator<Item = Self> {
        (0..).map_while(|column| row.get_ref(column).ok()).map(Self::of)
    }

    pub(super) fn as_ref(&self) -> ValueRef<'_> {
        match self {
            Self::Value(value) => value.as_ref(),
            Self::InvalidText(text) => ValueRef::Text(text),
        }
    }

    fn of(value: ValueRef<'_>) -> Self {
        // `Value::of` turns a text into a blob if it is not valid UTF-8.
        match (value, Value::of(value)) {
            (ValueRef::Text(_), Value::Blob(text)) => Self::InvalidText(text),
            (_, value) => Self::Value(value),
        }
    }
}

/// The handle through which a [generator](generate) emits its records.
pub(super) struct Output(Rc<Cell<Option<Record>>>);

impl Output {
    /// Passes a record to the iterator, and pauses until the next one is needed.
    pub(super) async fn emit(&self, record: Record) {
        // The first poll hands the record over and suspends the generator. The second resumes it.
        let mut record = Some(record);
        poll_fn(|_| match record.take() {
            Some(record) => {
                self.0.set(Some(record));
                Poll::Pending
            }
            None => Poll::Ready(()),
        })
        .await;
    }
}

/// Turns the async function `walk` into an iterator over the records that it emits.
///
/// An iterator struct cannot own both a connection and a statement that borrows the connection, but
/// a future can. So the future serves as a generator, without any runtime: each call of `next`
/// polls it once, which runs it up to its next `emit`.
pub(super) fn generate<F: Future<Output = rusqlite::Result<()>>>(
    walk: impl FnOnce(Output) -> F,
) -> impl Iterator<Item = DiskResult<Record>> {
    let slot = Rc::new(Cell::new(None));
    let mut generator = Some(Box::pin(walk(Output(slot.clone()))));
    std::iter::from_fn(move || {
        // `generator` is `None` once the future has finished.
        let future = generator.as_mut()?;
        match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            // The generator pauses only in `emit`, which has then filled the slot.
            Poll::Pending => slot.take().map(Ok),
            Poll::Ready(result) => {
                generator = None;
                // An error becomes the last item of the iterator.
                result.err().map(|error| Err(error.into()))
            }
        }
    })
}
