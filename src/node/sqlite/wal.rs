//! Checkpoints SQLite's write-ahead log (WAL), which copies its pages into the database file.
//!
//! The *backlog* is the number of pages in the WAL that are not copied yet. No page can be copied
//! while an earlier read transaction is open, so the backlog grows during a snapshot, a
//! long query, or an audit that compares the nodes' databases. Copying the backlog afterwards may
//! take seconds, and commands must not wait that long. So a large backlog is copied by a background
//! thread.

use std::ops::Range;
use std::path::Path;
use std::thread::{self, JoinHandle};

use rusqlite::{Connection, Result};

use super::compatibility::has_noop_checkpoint;
use crate::DiskResult;

/// A checkpoint runs once the WAL has this many pages, which is 4 MiB.
const MIN_PAGES: i64 = 1000;
/// A backlog of at least this many pages, 32 MiB, is copied in the background.
const BACKGROUND_PAGES: i64 = 8000;
/// A WAL of this many pages, 64 MiB, must be reset as soon as possible.
const LARGE_PAGES: i64 = 16_000;

/// Decides after each commit whether to checkpoint, and on which thread.
#[derive(Default)]
pub(super) struct Checkpointer {
    /// The background thread, which returns how many pages it has copied.
    background: Option<JoinHandle<Result<i64>>>,
    is_behind: bool,
}

impl Checkpointer {
    /// Checkpoints the database in `file` if that is due. `db` must have no open transaction.
    pub(super) fn after_commit(&mut self, db: &Connection, file: &Path) -> Result<()> {
        if self.background.as_ref().is_some_and(|it| !it.is_finished()) {
            return Ok(());
        }
        let copied_in_background = self.wait()?;
        // The mode `NOOP` copies nothing, and only reports the size of the WAL and the backlog.
        let (pages, mut backlog) = checkpoint(db, "NOOP")?;

        // Commands keep adding pages while the background thread copies. If they are too fast, the
        // thread never catches up, and the WAL grows forever. So each background run must at least
        // halve the backlog: after a run that has copied 40,000 pages, another starts only if fewer
        // than 20,000 remain. Otherwise this thread copies them below, and the commands wait.
        //
        // The condition is waived if no run has just ended, or if it could copy nothing. Before
        // SQLite 3.51 there is no mode `NOOP`, and the call above has already copied what it could.
        let is_catching_up = copied_in_background == 0 || backlog < copied_in_background / 2;
        if backlog >= BACKGROUND_PAGES && is_catching_up && has_noop_checkpoint() {
            self.background = spawn_checkpoint(file);
        }

        // Copy the backlog on this thread, where no command can add pages meanwhile. SQLite resets
        // the WAL only once all of it is copied.
        if pages >= MIN_PAGES && self.background.is_none() {
            (_, backlog) = checkpoint(db, "PASSIVE")?;
        }
        self.is_behind = pages >= LARGE_PAGES && backlog > 0;
        Ok(())
    }

    /// Returns whether the WAL is large, and could not be copied completely at the last commit.
    pub(super) fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// Waits for the background thread, if there is one, and returns how many pages it has copied.
    fn wait(&mut self) -> Result<i64> {
        self.background.take().and_then(|it| it.join().ok()).unwrap_or(Ok(0))
    }
}

/// Waits for the background thread, because the directory may be moved or removed once the state
/// machine is closed.
impl Drop for Checkpointer {
    fn drop(&mut self) {
        let _ = self.wait();
    }
}

/// Returns the numbers of the WAL's frames that are not in the database file yet. A frame holds one
/// page, and the first has the number 0. The caller must hold a read transaction that began after
/// the last commit. SQLite keeps the frames for as long as that transaction is open.
pub(super) fn uncopied_frames(file: &Path) -> DiskResult<Range<u64>> {
    let (frames, backlog) = checkpoint(&Connection::open(file)?, "NOOP")?;
    // SQLite reports -1 frames if it could not get the checkpoint lock.
    let frames = u64::try_from(frames).map_err(|_| "another program is running a checkpoint")?;
    // A checkpoint copies the oldest frames first, so the backlog is at the end of the WAL.
    Ok(frames - backlog.unsigned_abs()..frames)
}

/// Starts a checkpoint on a new thread, or returns `None` if that fails. The thread does not make a
/// simulation nondeterministic, because a checkpoint changes nothing that SQL can see.
fn spawn_checkpoint(file: &Path) -> Option<JoinHandle<Result<i64>>> {
    let db = Connection::open(file).ok()?;
    let copy = move || {
        let (_, backlog_before) = checkpoint(&db, "NOOP")?;
        let (_, backlog_after) = checkpoint(&db, "PASSIVE")?;
        Ok(backlog_before - backlog_after)
    };
    thread::Builder::new().name("jangada-wal".to_owned()).spawn(copy).ok()
}

/// Runs a checkpoint in this mode, and returns the number of pages in the WAL, and the backlog. The
/// mode `NOOP` only reports these numbers.
fn checkpoint(db: &Connection, mode: &str) -> Result<(i64, i64)> {
    let sql = format!("PRAGMA wal_checkpoint({mode})");
    let (_, pages, copied): (bool, i64, i64) = db.query_row(&sql, [], |row| row.try_into())?;
    Ok((pages, pages - copied))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backlog_of_a_reader_is_copied_in_the_background_and_a_small_one_at_once() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("database");
        let [db, reader] = [(); 2].map(|()| Connection::open(&file).unwrap());
        let setup = "PRAGMA journal_mode = WAL; PRAGMA wal_autocheckpoint = 0; CREATE TABLE t (b)";
        db.execute_batch(setup).unwrap();
        let mut checkpointer = Checkpointer::default();
        let mut insert = |megabytes: i64| {
            db.execute("INSERT INTO t VALUES (zeroblob(? << 20))", [megabytes]).unwrap();
            checkpointer.after_commit(&db, &file).unwrap();
            (checkpointer.wait().unwrap(), checkpoint(&db, "NOOP").unwrap().1)
        };
        assert_eq!(insert(5), (0, 0));
        reader.execute_batch("BEGIN; SELECT count(*) FROM t WHERE b IS NULL").unwrap();
        assert!(matches!(insert(40), (0, BACKGROUND_PAGES..)));
        reader.execute_batch("COMMIT").unwrap();
        let (copied, backlog) = insert(0);
        assert_eq!((copied >= BACKGROUND_PAGES, backlog), (has_noop_checkpoint(), 0));
    }
}
