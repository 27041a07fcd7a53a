//! Decides which state machine a server runs, and whether a disk or a log belongs to it.
//!
//! A server must not apply a log that a different state machine wrote. So each state machine has a
//! name. The name is stored on the server's disk, in a record called the *label*, and is checked
//! when the server starts. Two names are *reserved*: `MachineName::FILES` for the file store, and
//! `MachineName::UNNAMED` for all custom state machines that do not give themselves a name. A
//! *named* state machine is one with any other name.
//!
//! Release 0.1.0 (2026-12-25) recorded no names, so its disks are classified by their data. The
//! file store is recognised by its snapshots and commands. Other state machines cannot be told
//! apart from each other. The table shows how each kind of state machine treats such a disk. To
//! *take* a disk is to record one's own name on it and start. To *refuse* it is to fail to start.
//!
//! | a disk without a name has | the file store | an unnamed state machine | a named state machine |
//! |---|---|---|---|
//! | no command and no snapshot | takes it | takes it | takes it |
//! | a snapshot or a session of the file store | takes it | refuses | refuses |
//! | another snapshot, or mostly other commands | refuses | warns, takes it | refuses |
//! | anything else | warns, starts, records no name | warns, starts, records no name | refuses |
//!
//! Peers that run that release report no name either. A named state machine refuses them. The file
//! store and unnamed state machines accept them, but drop entries that belong to a different state
//! machine.

use std::collections::BTreeSet;

use jangada_files::FileStore;
use jangada_files::internal::{Sample, begins_snapshot, sample_of};
use jangada_raft::internal::prelude::*;
use jangada_raft::{Entries, Index, MachineName, Payload};
use jangada_storage::internal::prelude::*;
use jangada_storage::internal::{ChunkWalk, is_list};
use jangada_storage::{MachineMismatch, Storage};

use crate::runtime::start_error::StartError;
use crate::seam::machine::{StateMachine, restorable_snapshot};

/// How many bytes of a log are read at a time.
const READ_BYTES: u64 = 4 << 20;

/// What the contents of a snapshot and a log reveal about the state machine that wrote them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Evidence {
    /// There is no snapshot and no command.
    Empty,
    /// The data belongs to [`MachineName::FILES`] or to [`MachineName::UNNAMED`].
    Of(MachineName),
    /// There is data, but too little to tell: any state machine could have written it.
    Unclear,
}

/// Counts how many logged commands are valid as commands of the file store, and how many are not.
///
/// A single command proves little. A file store logs whatever a client sends, and a short command
/// of another machine may happen to be a valid command of the file store.
#[derive(Default)]
struct Tally {
    /// The indexes of the entries that would open a session of the file store. A session's ID is
    /// the index of the entry that opened it.
    sessions: BTreeSet<u64>,
    /// Whether a logged request refers to one of `sessions`. Such a match does not happen by
    /// chance, so it proves that a file store wrote the log.
    has_request: bool,
    valid: u64,
    invalid: u64,
}

impl Tally {
    /// Counts `entries`, which follow the log index `after`.
    fn add(&mut self, after: Index, entries: &Entries) {
        for (index, entry) in (after.next().0..).zip(entries.iter()) {
            let Payload::Command(command) = &entry.payload else { continue };
            let sample = sample_of(command);
            match sample {
                Sample::OpensSession => _ = self.sessions.insert(index),
                Sample::Request { session } => self.has_request |= self.sessions.contains(&session),
                Sample::Other | Sample::Invalid => {}
            }
            if sample == Sample::Invalid {
                self.invalid += 1;
            } else {
                self.valid += 1;
            }
        }
    }
}

impl Evidence {
    /// Classifies the snapshot and the log in `storage`.
    ///
    /// If `new` is `Some((after, entries))`, the log is classified as if `entries` had been
    /// appended after the index `after`.
    pub(crate) fn of(storage: &dyn Storage, new: Option<(Index, &Entries)>) -> Self {
        // If there is a snapshot and its first chunk can be read, that chunk alone is conclusive.
        let mut examined_up_to = Index(0);
        if let Some(snapshot) = storage.snapshot() {
            examined_up_to = snapshot.meta.last_included.index;
            let first_id = ChunkWalk::new(snapshot.chunks).next_leaf(storage);
            // A snapshot is a tree: *lists* are chunks that refer to other chunks, and the leaves
            // hold the data. `next_leaf` descends to the first leaf. If it cannot read a list on
            // the way, it returns that list's ID instead. So `first_chunk` is:
            //
            // - `None` if the snapshot has no chunks;
            // - `Some(None)` if the first leaf, or a list above it, cannot be read;
            // - `Some(Some(bytes))` otherwise.
            let first_chunk = first_id.map(|id| storage.chunk(&id).filter(|_| !is_list(&id)));
            match first_chunk {
                // A snapshot that covers no entry reveals nothing.
                _ if examined_up_to == Index(0) => {}
                Some(Some(chunk)) if begins_snapshot(&chunk) => {
                    return Self::Of(MachineName::FILES);
                }
                // The chunk is corrupted. The server will fetch it from a peer later, so only the
                // log can be judged now.
                Some(None) => {}
                // The snapshot has no chunks, or does not begin like a file store's.
                _ => return Self::Of(MachineName::UNNAMED),
            }
        }

        // Otherwise, count the commands in the log, until one proves that this is the file store.
        let has_snapshot = examined_up_to > Index(0);
        let mut tally = Tally::default();
        let last = new.map_or(Index(u64::MAX), |(after, _)| after);
        while !tally.has_request && examined_up_to < last {
            let entries = storage.read(examined_up_to, last, READ_BYTES);
            if entries.is_empty() {
                break;
            }
            tally.add(examined_up_to, &entries);
            examined_up_to = Index(examined_up_to.0 + entries.len() as u64);
        }
        if let Some((after, entries)) = new {
            tally.add(after, entries);
        }

        match tally {
            Tally { has_request: true, .. } => Self::Of(MachineName::FILES),
            Tally { valid, invalid, .. } if invalid > valid => Self::Of(MachineName::UNNAMED),
            Tally { valid: 0, .. } if !has_snapshot => Self::Empty,
            _ => Self::Unclear,
        }
    }

    /// Returns whether the log, with `entries` appended after the index `after`, would belong to a
    /// state machine other than `machine`, which is one of the reserved names.
    ///
    /// The log is read only if one of the entries is suspicious: an invalid command if `machine` is
    /// the file store, or a request of the file store if `machine` is not.
    pub(crate) fn speaks_against(
        machine: MachineName,
        storage: &dyn Storage,
        (after, entries): (Index, &Entries),
    ) -> bool {
        let is_suspicious = |payload: &Payload| match payload {
            Payload::Command(command) => match sample_of(command) {
                Sample::Invalid => machine == MachineName::FILES,
                Sample::Request { .. } => machine != MachineName::FILES,
                Sample::OpensSession | Sample::Other => false,
            },
            Payload::NoOp | Payload::Configuration(_) => false,
        };
        if !entries.iter().any(|entry| is_suspicious(&entry.payload)) {
            return false;
        }

        let evidence = Self::of(storage, Some((after, entries)));
        matches!(evidence, Self::Of(owner) if owner != machine)
    }
}

/// Returns the name of `machine`, a state machine that has not applied any entry yet.
///
/// A machine that reports no name may be a wrapper around a file store, so it is classified by its
/// snapshot or its digest. Returns `None` if these are inconclusive.
pub(crate) fn name_of(machine: &dyn StateMachine) -> Result<Option<MachineName>, StartError> {
    if let Some(name) = machine.name() {
        let invalid = |why| StartError::MachineName { name: name.to_owned(), why };
        return name.parse().map(Some).map_err(invalid);
    }

    let Some(mut snapshot) = restorable_snapshot(machine, None) else {
        // The machine has no snapshots, so compare its digest with that of an empty file store.
        // That digest is the hash of no bytes, which any empty machine may return. So only a
        // different digest is conclusive.
        let differs = machine.digest() != FileStore::default().digest().0;
        return Ok(differs.then_some(MachineName::UNNAMED));
    };

    // Check whether the machine's snapshot begins like a file store's. Each call of `prepare` does
    // a slice of the work for the first chunk, and returns `false` when that chunk is ready.
    while snapshot.prepare() {}
    Ok(Some(match snapshot.next_chunk() {
        Some((_, Some(chunk))) if begins_snapshot(&chunk) => MachineName::FILES,
        _ => MachineName::UNNAMED,
    }))
}

/// Checks that a disk belongs to `runs`, the state machine that this server runs. If the disk has
/// no name yet, records the name `runs` on it.
///
/// # Errors
/// If the disk belongs to another state machine, or if a named state machine cannot rule that out.
pub fn claim_disk(storage: &dyn Storage, runs: MachineName) -> Result<(), MachineMismatch> {
    // A storage without a label cannot keep a name, so there is nothing to check.
    let Some(label) = storage.label() else { return Ok(()) };
    let path = label.path();
    if let Some(found) = label.machine() {
        return MachineMismatch::compare(path, found, runs);
    }

    // The disk records no name, so judge it by its contents, as in the module's table.
    match Evidence::of(storage, None) {
        Evidence::Empty => {}
        Evidence::Of(MachineName::FILES) if runs == MachineName::FILES => {}
        // No finding: the contents of the directory fit this state machine.
        Evidence::Of(found) if found == runs => log::warn!(
            "the data directory {} does not record its state machine; assuming that it belongs to \
             {}, because it does not contain a file store",
            path.display(),
            runs.described()
        ),
        Evidence::Unclear if runs.is_reserved() => {
            // No finding: the directory is of release 0.1.0, and no server can learn more.
            log::warn!(
                "the data directory {path} does not record its state machine, and its contents \
                 are inconclusive; assuming that it belongs to {}. If that is correct, stop the \
                 server and run `jangada adopt {path} --machine {runs}` to record it",
                runs.described(),
                path = path.display()
            );

            // The name is only a guess, so keep it in memory, and do not write it to the disk.
            label.assume(runs);
            return Ok(());
        }
        Evidence::Of(found) => return Err(MachineMismatch::of_contents(path, Some(found), runs)),
        Evidence::Unclear => return Err(MachineMismatch::of_contents(path, None, runs)),
    }

    match label.record(runs) {
        // Recording the name fails if the disk is full. The server must start all the same, so that
        // files can be deleted. It then keeps the name only in memory.
        Err(why) if runs.is_reserved() => {
            // Finding: disk_fills
            log::warn!("{}", MachineMismatch::Unrecorded(why));
            label.assume(runs);
            Ok(())
        }
        recorded => recorded.map_err(MachineMismatch::Unrecorded),
    }
}

/// Checks that a disk does not belong to a named state machine. This is the check for a machine
/// that `name_of` cannot classify. Unlike [`claim_disk`], it records no name.
pub(crate) fn check_disk_is_unnamed(storage: &dyn Storage) -> Result<(), MachineMismatch> {
    let Some(label) = storage.label() else { return Ok(()) };
    if let Some(found) = label.machine().filter(|found| !found.is_reserved()) {
        return MachineMismatch::compare(label.path(), found, MachineName::UNNAMED);
    }
    // No finding: the program has chosen to run without this check.
    log::warn!(
        "cannot verify that {} belongs to this state machine, or prevent other state machines \
         from opening it: give the state machine a `name`",
        label.path().display()
    );
    Ok(())
}
