//! Executes a batch of commands atomically, by rolling the tables back if one is refused. The
//! checks of revisions and versions, with which a client makes a compare-and-swap, are here too.

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use uuid::Uuid;

use super::execute::{Entry, Files};
use crate::protocol::command::BatchPart;
use crate::protocol::limits::{MAX_BATCH, MAX_VERSIONS};
use crate::protocol::name::truncated_name;
use crate::protocol::refusal::Refusal;
use crate::protocol::reply::{Answer, Reply};

impl Files {
    /// Checks that a file has the `expected` revision. A file that does not exist has revision 0.
    pub(crate) fn check_revision(&self, file: &str, expected: u64) -> Result<(), Refusal> {
        let found = match self.catalogue.resolve(file) {
            Ok((_, found)) => found.revision(),
            Err(Refusal::NoSuchFile { .. }) => 0,
            Err(refusal) => return Err(refusal),
        };
        if is_on(Bug::ConditionTakesLaterRevisions) && found > expected {
            return Ok(());
        }
        if found != expected {
            return Err(Refusal::RevisionChanged { file: truncated_name(file), expected, found });
        }
        Ok(())
    }

    /// Checks that a file is one of `versions` if `must_match`, and otherwise that it is none of
    /// them. An empty list matches any existing file.
    pub(crate) fn check_version(
        &self,
        file: &str,
        versions: &[(Uuid, u64)],
        must_match: bool,
    ) -> Result<(), Refusal> {
        let count = versions.len() as u64;
        let limit = MAX_VERSIONS as u64;
        if count > limit {
            return Err(Refusal::TooManyVersions { count, limit });
        }
        let found = match self.catalogue.resolve(file) {
            Ok((uuid, found)) => Some((uuid, found.revision())),
            Err(Refusal::NoSuchFile { .. }) => None,
            Err(refusal) => return Err(refusal),
        };
        let is_match = found.is_some_and(|found| versions.is_empty() || versions.contains(&found));
        if is_match == must_match {
            return Ok(());
        }
        Err(Refusal::OtherVersion { file: truncated_name(file), found })
    }

    /// Executes all commands or none.
    pub(crate) fn batch(&mut self, entry: Entry<'_>, parts: Vec<BatchPart>) -> Reply {
        let commands = parts.len() as u64;
        let limit = MAX_BATCH as u64;
        if commands > limit {
            return Err(Refusal::BatchTooLong { commands, limit });
        }
        let size = parts.iter().map(|part| u64::from(part.bytes)).sum();
        let received = entry.data.len() as u64;
        if size != received {
            return Err(Refusal::SizeMismatch { size, received });
        }

        // A *dry run* executes a command only to see what would happen, and then rolls it back.
        if self.uploads.is_dry_run {
            // The batch will be rolled back with the rest of the dry run.
            return self.execute_all(entry, parts).map(Answer::Batch);
        }

        // A staged upload is content that the client has sent ahead, in earlier log entries.
        // Consuming one may require hashing all of it. If a later command is refused, that work is
        // wasted, and a client could repeat the batch to keep all servers busy. So try such a batch
        // in a dry run first, which does not hash uploads.
        if parts.iter().any(|part| !part.command.uploads().is_empty()) {
            self.dry_run(|this| this.execute_all(entry, parts.clone()))?;
        }

        // Execute the commands with the undo logs on, and roll back if one is refused.
        self.begin();
        let result = self.execute_all(entry, parts);
        let mut keep_changes = result.is_ok();
        if is_on(Bug::BatchNotUndone) {
            keep_changes = true;
        }
        if keep_changes {
            // Ending an undo log discards what it has recorded, so the changes stay.
            self.catalogue.undo_log.end();
            self.uploads.undo_log.end();
            self.locks.undo_log.end();
        } else {
            self.rollback();
        }
        result.map(Answer::Batch)
    }

    /// Calls `run` to see whether it would be refused, and rolls back its changes. A dry run hashes
    /// only the entry's own data, and no staged uploads. Otherwise a client could repeat a refused
    /// request to keep all servers busy.
    pub(crate) fn dry_run<T>(
        &mut self,
        run: impl FnOnce(&mut Self) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        self.begin();
        self.uploads.is_dry_run = true;
        let result = run(self);
        self.rollback();
        result
    }

    /// Begins to record changes, so that they can be rolled back.
    fn begin(&mut self) {
        self.catalogue.undo_log.begin();
        self.uploads.undo_log.begin();
        self.locks.undo_log.begin();
    }

    /// Undoes all changes since `begin`. Rolling back the uploads also ends a dry run.
    fn rollback(&mut self) {
        self.catalogue.rollback();
        self.uploads.rollback();
        self.locks.rollback();
        self.changes.clear();
    }

    /// Executes the commands in order, each with its slice of the entry's data, until one is
    /// refused.
    fn execute_all(
        &mut self,
        entry: Entry<'_>,
        parts: Vec<BatchPart>,
    ) -> Result<Vec<Answer>, Refusal> {
        let mut answers = Vec::with_capacity(parts.len());
        let mut start = 0;
        for (place, BatchPart { command, bytes }) in (1..).zip(parts) {
            let data = entry.data.slice(start..start + bytes as usize);
            start += data.len();
            let reply = if command.is_barred_from_batches() {
                Err(Refusal::NestedBatch)
            } else {
                self.execute(Entry { data: &data, ..entry }, command)
            };
            let in_batch = |reason| Refusal::InBatch { place, reason: Box::new(reason) };
            answers.push(reply.map_err(in_batch)?);
        }
        Ok(answers)
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use bytes::Bytes;

    use super::*;
    use crate::testing::{
        Harness, MemoryChunkStore, append, create, create_from, delete, rename, uuid,
    };
    use crate::{ChunkStore, Command, ContentHash, Limits, Query};

    fn batch(harness: &mut Harness, commands: &[(Command, &[u8])]) -> Reply {
        let (command, data) = Command::batch(commands.iter().cloned());
        harness.run(command, &data)
    }

    fn refused(reply: Reply) -> (u64, Refusal) {
        match reply {
            Err(Refusal::InBatch { place, reason }) => (place, *reason),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn condition_requires_the_exact_revision() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"x").unwrap();
        harness.append("a", b"y").unwrap();
        let changed =
            |expected, found| Err(Refusal::RevisionChanged { file: "a".into(), expected, found });
        for expected in [0, 1, 3] {
            let command = append("a").if_revision("a", expected);
            assert_eq!(harness.run(command, b"z"), changed(expected, 2));
        }
        harness.run(append("a").if_revision("a", 2), b"z").unwrap();
        assert_eq!(harness.cat("a").unwrap(), b"xyz");
        harness.run(delete("a").if_revision("a", 3), b"").unwrap();
        assert_eq!(harness.run(delete("a").if_revision("a", 3), b""), changed(3, 0));
        harness.run(create(2, "a", 0).if_revision("a", 0), b"").unwrap();
    }

    #[test]
    fn conditions_combine_and_may_name_other_files() {
        let mut harness = Harness::new();
        harness.create(1 << 112, "a", b"").unwrap();
        harness.create((1 << 112) + 1, "b", b"").unwrap();
        let both = append("b").if_revision("a", 1).if_revision("b", 1);
        harness.run(both.clone(), b"x").unwrap();
        let changed = Refusal::RevisionChanged { file: "b".into(), expected: 1, found: 2 };
        assert_eq!(harness.run(both, b"x"), Err(changed));
        let ambiguous = harness.run(append("a").if_revision("0001", 1), b"x");
        assert!(matches!(ambiguous, Err(Refusal::Ambiguous { .. })));
    }

    #[test]
    fn batch_splits_data_and_answers_in_order() {
        let mut harness = Harness::new();
        let reply = batch(
            &mut harness,
            &[
                (create(1, "a", 3), b"one"),
                (append("a"), b"two"),
                (rename("a", "b"), b""),
                (create(2, "a", 5), b"three"),
                (append("b").if_revision("b", 3), b"!"),
            ],
        );
        let Ok(Answer::Batch(answers)) = reply else { panic!("{reply:?}") };
        assert!(matches!(answers[0], Answer::Created { .. }));
        assert!(matches!(answers[1], Answer::Appended { size: 6, revision: 2, .. }));
        assert!(matches!(answers[4], Answer::Appended { size: 7, revision: 4, .. }));
        assert_eq!(harness.cat("b").unwrap(), b"onetwo!");
        assert_eq!(harness.cat("a").unwrap(), b"three");
        assert_eq!(harness.stat("a").unwrap().index, harness.stat("b").unwrap().index);
    }

    /// Changes everything that a batch can change, and then has one command refused.
    #[test]
    fn refused_batch_is_rolled_back() {
        let mut harness = Harness::new();
        harness.create(1, "a", &[7; 100_000]).unwrap();
        harness.create(2, "b", b"two").unwrap();
        harness.stage(8, 0, b"eight").unwrap();
        harness.stage(9, 0, b"nine").unwrap();
        let index = harness.log.len() as u64;
        let twin = || {
            let mut twin = Harness::new();
            for payload in &harness.log[1..] {
                twin.apply(payload.clone()).unwrap();
            }
            twin.serial = harness.serial;
            twin
        };
        let mut with = twin();
        let mut without = twin();
        let staged = Command::AppendStaged { file: "a".into(), upload: uuid(9), size: 4 };
        let commands: &[(Command, &[u8])] = &[
            (append("a"), &[1; 20_000]),
            (staged, b""),
            (delete("b"), b""),
            (rename("a", "b"), b""),
            (create_from(3, "a", 5, 8), b""),
            (create(2, "c", 1), b"c"),
            (delete("nothing"), b""),
        ];
        let none = Refusal::NoSuchFile { file: "nothing".into() };
        assert_eq!(refused(batch(&mut with, commands)), (7, none));
        let other = delete("nothing");
        let same_answer = without.run(other, b"");
        assert!(same_answer.is_err());
        assert_eq!(with.store.digest(), without.store.digest());
        let changes = Query::Changes { after: index, limit: 10 };
        assert_eq!(with.query(&changes), without.query(&changes));
        // This includes what is not visible from outside: the contents of uploads, and the
        // remaining space.
        for harness in [&mut with, &mut without] {
            harness.run(create_from(3, "x", 5, 8), b"").unwrap();
            let staged = Command::AppendStaged { file: "a".into(), upload: uuid(9), size: 4 };
            harness.run(staged, b"").unwrap();
        }
        assert_eq!(with.cat("a").unwrap(), without.cat("a").unwrap());
        assert_eq!(with.stat("a"), without.stat("a"));
        assert_eq!(with.store.state_hash(), without.store.state_hash());
    }

    /// There may be a thousand uploads, and thousands of batches in a second.
    #[test]
    fn a_batch_copies_no_upload_that_it_does_not_change() {
        let mut harness = Harness::new();
        harness.stage(9, 0, b"nine").unwrap();
        let owners = harness
            .store
            .files
            .dry_run(|files| Ok(files.uploads.first().map(|(_, upload)| Rc::strong_count(upload))));
        assert_eq!(owners, Ok(Some(1)));
    }

    /// Otherwise, a few bytes could be sent repeatedly to keep all servers busy.
    #[test]
    fn refused_batch_hashes_no_staged_content() {
        /// Has every chunk, but none may be read.
        struct Sealed;
        impl ChunkStore for Sealed {
            fn chunk(&self, id: &ContentHash) -> Option<Bytes> {
                panic!("{id} is read")
            }

            fn has_chunk(&self, _: &ContentHash) -> bool {
                true
            }
        }
        let mut harness = Harness::new();
        let chunk_store = MemoryChunkStore::default();
        harness.store.set_chunk_store(Box::new(chunk_store.clone()));
        let parts = [1_u8, 2, 3].map(|byte| vec![byte; 20_000]);
        for (place, part) in (0..).zip(&parts) {
            harness.stage(9, place * 20_000, part).unwrap();
        }
        // From now on, they are not in memory.
        chunk_store.take_snapshot(&mut harness.store);
        harness.create(1, "a", b"before").unwrap();
        let staged = Command::AppendStaged { file: "a".into(), upload: uuid(9), size: 60_000 };
        let commands: &[(Command, &[u8])] = &[(staged, b""), (delete("b"), b"")];
        harness.store.set_chunk_store(Box::new(Sealed));
        let none = Refusal::NoSuchFile { file: "b".into() };
        assert_eq!(refused(batch(&mut harness, commands)), (2, none));
        harness.store.set_chunk_store(Box::new(chunk_store));
        batch(&mut harness, &commands[..1]).unwrap();
        let plain = [&b"before"[..], &parts.concat()].concat();
        assert_eq!(harness.stat("a").unwrap().hash, blake3::hash(&plain).into());
        assert_eq!(harness.cat("a").unwrap(), plain);
    }

    #[test]
    fn store_limit_applies_within_a_batch() {
        let limits = || Limits { store_bytes: 10, ..Limits::default() };
        let mut harness = Harness::with(limits());
        harness.create(1, "a", b"12345678").unwrap();
        let full = Refusal::StoreFull { bytes: 4, limit: 10 };
        let grow: (Command, &[u8]) = (append("a"), b"1234");
        assert_eq!(refused(batch(&mut harness, std::slice::from_ref(&grow))), (1, full.clone()));
        let refill = (create(2, "a", 8), &b"12345678"[..]);
        let refilled = [(delete("a"), &b""[..]), refill, grow];
        assert_eq!(refused(batch(&mut harness, &refilled)), (3, full));
        batch(&mut harness, &refilled[..2]).unwrap();
    }

    #[test]
    fn batch_length_and_nesting_are_limited() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"").unwrap();
        let one = (append("a"), &b"x"[..]);
        batch(&mut harness, &vec![one.clone(); MAX_BATCH]).unwrap();
        let commands = MAX_BATCH as u64 + 1;
        let limit = MAX_BATCH as u64;
        let too_long = batch(&mut harness, &vec![one.clone(); MAX_BATCH + 1]);
        assert_eq!(too_long, Err(Refusal::BatchTooLong { commands, limit }));

        let (inner, data) = Command::batch([one]);
        for nested in [inner.clone(), inner.clone().if_revision("a", 65)] {
            let reply = batch(&mut harness, &[(append("a"), b"y"), (nested, &data)]);
            assert_eq!(refused(reply), (2, Refusal::NestedBatch));
        }
        let folder = Command::RenameFolder { folder: "a".into(), name: "b".into() };
        // A few bytes may be all that 256 MiB waited for, which would be hashed at once.
        let chunk = Command::Stage { upload: uuid(9), offset: 0, onto: None };
        for alone in [folder, chunk] {
            assert_eq!(refused(batch(&mut harness, &[(alone, b"")])), (1, Refusal::NestedBatch));
        }
        harness.run(inner.clone().if_revision("a", 65), &data).unwrap();
        let short = harness.run(inner, b"");
        assert_eq!(short, Err(Refusal::SizeMismatch { size: 1, received: 0 }));
        assert_eq!(batch(&mut harness, &[]), Ok(Answer::Batch(Vec::new())));
        assert_eq!(harness.stat("a").unwrap().size, 65);
    }
}
