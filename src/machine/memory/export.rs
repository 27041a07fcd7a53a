//! Encodes a state machine in memory for a snapshot or a backup, and checks that it is read back
//! unchanged. As much of that as possible happens on another thread, while the state machine
//! applies further commands.
//!
//! The result is an iterator of chunks. While the other thread is still working, the iterator
//! yields empty chunks, which tell its reader to ask again later.

use std::iter;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{self, TryRecvError};

use bytes::Bytes;
use jangada_engine::internal::{ExportedChunks, Spawner, catch_panics, panic_text};

use crate::fields::as_of;
use crate::machine::Machine;
use crate::machine::factory::Arguments;
use crate::memory::{Replicated, cannot_be_stored, read_back};
use crate::snapshot::Snapshot;

/// The size in bytes up to which an encoded state is checked on the calling thread. A larger state
/// is checked on another thread.
const READ_BACK_AT_ONCE: usize = 1 << 20;

/// Returns the chunks of a snapshot. The iterator ends successfully only after the state has been
/// read back and checked, so the log is not compacted before then.
pub(crate) fn export<M: Machine>(machine: &Replicated<M>) -> Result<ExportedChunks, String> {
    let factory = &machine.instance.factory;
    let version = machine.instance.setting().version;
    let controls = factory.controls.clone();
    let arguments = factory.arguments.clone();

    // To detect an incompatible binary, a node discovers the fields of the state's type by
    // deserializing made-up values. Some types, such as validated IDs, accept only real values.
    // Pick such examples from the encoded state.
    let collect_examples =
        move |state: &[u8]| controls.examples.in_states::<M>(version).look_at(state);

    // If the state can be cloned, all further work happens on another thread. Cloning may take
    // long, so `pause_for` tells the server that the state machine has not stalled.
    if let Some(cloner) = factory.arguments.cloner {
        let clone = factory.controls.pause_for(|| cloner(&machine.instance.state));
        let encode = machine.encoder();
        return in_background(factory.spawner, move || {
            let (snapshot, state) = encode((*clone).borrow())?;
            let hash = hash_of::<M>((*clone).borrow(), version);
            drop(clone);
            collect_examples(&state);
            check_round_trip(&state, version, hash, &arguments).map(|()| Some(snapshot))
        });
    }

    // Otherwise the state is encoded here, and only the check of a large state moves to another
    // thread.
    let (mut snapshot, state) = machine.encode()?;
    factory.controls.pause_for(|| collect_examples(&state));
    let is_large = state.len() > READ_BACK_AT_ONCE;
    let spawner = if is_large { factory.spawner } else { None };
    let hash = machine.whole_hash();
    // The check returns no snapshot, because the chunks are already available. Its iterator is
    // chained after them only to delay their end, or to report an error.
    let check = move || check_round_trip(&state, version, hash, &arguments).map(|()| None);
    let chunks = iter::from_fn(move || snapshot.next_bytes().map(Ok));
    if spawner.is_some() {
        Ok(Box::new(chunks.chain(in_background(spawner, check)?)))
    } else {
        check()?;
        Ok(Box::new(chunks))
    }
}

fn hash_of<M: Machine>(state: &M, version: u32) -> u64 {
    as_of(version, || state.state_hash()).value()
}

/// Decodes an encoded state, and checks that the result has the `expected` hash. Without this
/// check, a mismatch would surface only at the node's next start, which verifies the hash of the
/// restored state and would fail.
fn check_round_trip<M: Machine>(
    state: &[u8],
    version: u32,
    expected: u64,
    arguments: &Arguments<M>,
) -> Result<(), String> {
    let mut copy = read_back::<M>(state, version)?;
    let has_hash = |copy: &M| {
        // A panic counts as a mismatch, and `true` keeps it from being printed.
        let (hash, _) = catch_panics(true, || hash_of(copy, version));
        hash == Some(expected)
    };
    if has_hash(&copy) {
        return Ok(());
    }

    // A real restore also runs the application's setup function, on which the hash may depend. That
    // function may have side effects, so it is run here only after the hash has failed to match
    // without it.
    if let Some(setup) = &arguments.setup {
        setup(&mut copy);
    }
    has_hash(&copy).then_some(()).ok_or_else(|| {
        cannot_be_stored::<M>(
            &"the restored state has another hash, as when a float is stored as text (serde_json \
              needs its feature `float_roundtrip`)",
        )
    })
}

/// Runs `work` on another thread. The returned iterator yields empty chunks until the work has
/// ended, and then the chunks of the resulting snapshot, if there is one.
///
/// `spawner` is the function that starts the thread. If it is `None`, the work runs on the reader's
/// thread instead, when the first chunk is requested.
fn in_background(
    spawner: Option<Spawner>,
    work: impl FnOnce() -> Result<Option<Snapshot>, String> + Send + 'static,
) -> Result<ExportedChunks, String> {
    // The job sends the result of `work`, or its panic, through a channel. It is taken out of the
    // option by whoever runs it: a new thread, or else the iterator.
    let (sender, receiver) = mpsc::sync_channel(1);
    let mut unstarted_job = Some(move || drop(sender.send(catch_unwind(AssertUnwindSafe(work)))));
    if let Some(spawn) = spawner
        && let Some(job) = unstarted_job.take()
    {
        spawn("jangada-export", Box::new(job))
            .map_err(|error| format!("cannot start a thread for the snapshot: {error}"))?;
    }

    let mut finished_snapshot = None;
    Ok(Box::new(iter::from_fn(move || {
        match receiver.try_recv() {
            Err(TryRecvError::Empty) => {
                if let Some(job) = unstarted_job.take() {
                    job();
                }
                return Some(Ok(Bytes::new()));
            }
            // The job has ended: `work` has succeeded, has failed, or has panicked.
            Ok(Ok(Ok(snapshot))) => finished_snapshot = snapshot,
            Ok(Ok(Err(reason))) => return Some(Err(reason)),
            Ok(Err(panic)) => return Some(Err(panic_text(&*panic))),
            // An earlier call of this iterator has received the result.
            Err(TryRecvError::Disconnected) => {}
        }
        finished_snapshot.as_mut()?.next_bytes().map(Ok)
    })))
}
