//! These methods of a [`Node`] import and export the database as an ordinary SQLite file. They use
//! the node's import and export of backups. A state machine in a temporary directory converts
//! between the backup and the file.
//!
//! A backup is a sequence of *frames*: a description, the *parts* of the state, and an empty frame
//! that marks the end. It passes through a channel in *pieces*, from which `FrameReader`
//! reassembles the frames.

mod check;
mod scratch;

use std::fs::{self, File};
use std::path::Path;
use std::{env, iter};

use bytes::Bytes;
use jangada_client::internal::{FrameReader, FrameWriter};
use jangada_engine::Consistency;
use jangada_engine::internal::prelude::*;
use jangada_host::internal::MachineAdmin;
use jangada_machine::internal::{from_backup, to_backup};
use jangada_text::internal::replace_durably;
use rusqlite::Connection;
use tokio::sync::mpsc;

use self::scratch::Scratch;
use super::machine::{FILE, SqliteMachine};
use super::pages::with_suffix;
use super::{Schema, Sqlite, catalog, functions};
use crate::backup::on_thread;
use crate::{DiskMachine, DiskResult, Node, NodeError, Restored};

impl<S: Schema> Node<Sqlite<S>> {
    /// Writes the database to a file that `sqlite3` opens. The file has every transaction that was
    /// acknowledged before this call, and its `user_version` is the number of migrations that have
    /// run. An existing file is replaced only once the new one is complete and durable.
    ///
    /// # Errors
    /// If the file cannot be written or is in use, the cluster has had no transaction, or the node
    /// reaches no leader for 10 s.
    pub async fn export_database(&self, file: impl AsRef<Path>) -> Result<(), NodeError> {
        let path = file.as_ref().to_owned();
        let backup = self.operator.export(self.server(), Consistency::Linearizable);
        let write = move || {
            write_file::<S>(backup, &path).map_err(|why| format!("{}: {why}", path.display()))
        };
        let written = on_thread(write).await;

        // If the export failed because the node has ended, pass `None` to `unless_ended`, which
        // then reports why the node has ended.
        let is_aborted = written.is_err() && self.server().has_ended();
        let result = if is_aborted { None } else { Some(written) };
        self.unless_ended(result).await?
    }

    /// Imports an existing SQLite file into a cluster that has had no transaction, as
    /// [`import`](Self::import) does with a backup. The file is not changed. It is copied to the
    /// system's temporary directory first.
    ///
    /// The file must have the schema of as many migrations as its `user_version` says, and the
    /// cluster then runs the later ones. If there is only one migration, the `user_version` may be
    /// 0. The file may have further tables, indexes, views and triggers.
    ///
    /// # Errors
    /// [`Refused`](NodeError::Refused), with the state unchanged, if the file is not a database, is
    /// corrupted, violates a constraint, does not fit the migrations, or has something that cannot
    /// be replicated. Otherwise it fails for the same reasons as [`import`](Self::import).
    pub async fn import_database(&self, file: impl AsRef<Path>) -> Result<Restored, NodeError> {
        self.restore_file(file.as_ref(), false).await
    }

    /// Imports a file as [`import_database`](Self::import_database) does, even if the cluster
    /// already has a database. That database is lost.
    ///
    /// # Errors
    /// Fails for the same reasons as [`import_database`](Self::import_database).
    pub async fn import_database_replacing(
        &self,
        file: impl AsRef<Path>,
    ) -> Result<Restored, NodeError> {
        self.restore_file(file.as_ref(), true).await
    }

    /// Imports the SQLite file at `path`. With `replace`, it may overwrite an existing database.
    async fn restore_file(&self, path: &Path, replace: bool) -> Result<Restored, NodeError> {
        let path = path.to_owned();
        let send = move |pieces: &mpsc::Sender<Bytes>| {
            let mut writer = FrameWriter::default();
            let send_frame = |part: &[u8]| pieces.blocking_send(writer.frame(part)).is_ok();
            read_file::<S>(&path, send_frame).map_err(|why| {
                format!("{} cannot be imported: {why}. The state was not changed", path.display())
            })
        };

        // A refusal may advise calling `import_replacing`. Name the method for SQLite files
        // instead.
        self.restore_from(send, replace).await.map_err(|error| match error {
            NodeError::Refused(why) => {
                NodeError::Refused(why.replace("import_replacing", "import_database_replacing"))
            }
            other => other,
        })
    }
}

/// Converts a database file to the frames of a backup, and passes each frame to `send`. Stops
/// early, without an error, if `send` returns false.
pub(super) fn read_file<S: Schema>(path: &Path, mut send: impl FnMut(&[u8]) -> bool) -> DiskResult {
    let directory = Scratch::new_in(&env::temp_dir()).map_err(|error| {
        format!("cannot use {}: {error}; set `TMPDIR` to another folder", env::temp_dir().display())
    })?;
    let copy = directory.path().join(FILE);
    let version = check::copy_and_check(path, &copy, S::MIGRATIONS)?;
    drop_deleted_data(&copy)?;

    // Open the copy as a state machine, which can then be exported. Give it the newest edition, or
    // set of rules for applying entries, and commit that change.
    let mut machine = SqliteMachine::<S>::open(directory.path())?;
    machine.raise_edition()?;
    machine.commit(&[])?;

    // An empty frame marks the end of a backup.
    for part in to_backup(&machine, version)?.chain([Ok(Bytes::new())]) {
        if !send(&part?) {
            break;
        }
    }
    Ok(())
}

/// Converts the pieces of a backup to a database file.
fn write_file<S: Schema>(
    mut backup: mpsc::Receiver<Result<Bytes, String>>,
    path: &Path,
) -> DiskResult {
    let mut reader = FrameReader::default();
    let mut next_frame = || loop {
        if let Some(frame) = reader.next_frame()? {
            return Ok(Some(frame));
        }
        match backup.blocking_recv() {
            Some(piece) => reader.feed(&piece?),
            None => return reader.finish().map(|_| None),
        }
    };
    let _description = next_frame()?;
    write_parts::<S>(iter::from_fn(|| next_frame().transpose()), path)
}

/// Converts the parts of a backup's state to a database file.
pub(super) fn write_parts<S: Schema>(
    parts: impl Iterator<Item = Result<Bytes, String>>,
    path: &Path,
) -> DiskResult {
    check_replaceable(path)?;

    // Build the database in the directory of `path`, so that it can be renamed into place.
    let directory = Scratch::new_in(&path.with_file_name("."))?;
    let mut machine = SqliteMachine::<S>::open(directory.path())?;
    from_backup(&mut machine, parts)?;
    drop(machine);

    // Turn the state machine's database into a single file without jangada's own table.
    let copy = directory.path().join(FILE);
    let db = Connection::open(&copy)?;
    if catalog::version(&db)? == 0 {
        return Err("the cluster has no database before its first transaction".into());
    }
    db.execute_batch(&format!("DROP TABLE {}", catalog::OWN_TABLE))?;
    drop(db);
    drop_deleted_data(&copy)?;

    // Check again, because a program may have opened the old file in the meantime.
    check_replaceable(path)?;
    if let Ok(replaced) = path.metadata() {
        fs::set_permissions(&copy, replaced.permissions())?;
    }
    Ok(replace_durably(&File::open(&copy)?, &copy, path)?)
}

/// Rewrites a closed database without its unused space, which may still hold deleted data. The
/// result is a single file, without a write-ahead log.
fn drop_deleted_data(database: &Path) -> DiskResult {
    let db = Connection::open(database)?;
    // The schema's expressions may call the functions that jangada adds.
    functions::install(&db, true)?;

    // `VACUUM` keeps `sqlite_sequence` only if some table has an `AUTOINCREMENT` column.
    db.execute_batch("CREATE TABLE _jangada_sequence (id INTEGER PRIMARY KEY AUTOINCREMENT)")?;

    // Unlike a plain `VACUUM`, this one keeps all rowids. The path is bound as bytes, because it
    // need not be UTF-8, and is absolute, so that SQLite does not read it as a URI.
    let compact = std::path::absolute(with_suffix(database, "-compact"))?;
    db.execute("VACUUM INTO CAST(? AS TEXT)", [compact.as_os_str().as_encoded_bytes()])?;
    drop(db);

    Connection::open(&compact)?.execute_batch("DROP TABLE _jangada_sequence")?;
    Ok(fs::rename(compact, database)?)
}

/// Fails unless the path is free, or a regular file without a journal. SQLite would apply a
/// leftover journal to the new file, and corrupt it.
fn check_replaceable(path: &Path) -> DiskResult {
    if path.metadata().is_ok_and(|it| !it.is_file()) {
        return Err("it is not a regular file".into());
    }
    for suffix in ["-wal", "-journal"] {
        let journal = with_suffix(path, suffix);
        if journal.try_exists()? {
            let why = "exists, so a program may be using this database: choose another name";
            return Err(format!("{} {why}", journal.display()).into());
        }
    }
    Ok(())
}
