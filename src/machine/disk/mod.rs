//! Runs a [`DiskMachine`]. Such a state machine has its own thread, and commits the last applied
//! index and the clients' sessions together with its data, so that each command takes effect once
//! even across a crash.
//!
//! This file adapts a `DiskMachine` to `AnyMachine`, the trait that the rest of the crate is
//! generic over. `open.rs` drives the state machine for a server.

pub(crate) mod convert;
mod directory;
mod format;
pub(crate) mod open;
mod scan;
mod stream;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;

use jangada_engine::StateMachine;
use jangada_engine::internal::MachineOpener;
use serde::Serialize;

use crate::fields::as_of;
use crate::hash::StateHash;
use crate::machine::any::{AnyMachine, Handling, Housed, Rest, Sealed, Stored};
use crate::machine::context::Context;
use crate::machine::disk::{DiskMachine, DiskResult, OnDisk};
use crate::machine::factory::MachineFactory;
use crate::shape::{Shape, check_type};
use crate::specimen::{decode, encode};
use crate::unopened::Unopened;

impl<D: DiskMachine> OnDisk<D> {
    /// Returns the state machine for
    /// [`SandboxOptions::with_state_machine`](jangada_engine::SandboxOptions::with_state_machine),
    /// or for a `Replica`, which must be told where to keep it (`Replica::keep_machine_in`).
    pub fn state_machine() -> impl StateMachine {
        Unopened::<Self>::new(MachineFactory::default())
    }
}

impl<D: DiskMachine> Sealed for OnDisk<D> {}

impl<D: DiskMachine> AnyMachine for OnDisk<D> {
    const NAME: &'static str = D::NAME;
    const VERSION: u32 = D::VERSION;
    const USES_TIME: bool = D::USES_TIME;
    const CHECKS_TYPES: bool = D::CHECKS_TYPES;
    const IS_ON_DISK: bool = true;
    const EDITION: u32 = D::EDITION;

    type State = D;
    type Command = D::Command;
    type Reply = D::Reply;
    type Query = D::Query;
    type Answer = D::Answer;

    fn build(factory: MachineFactory<Self>) -> Box<dyn StateMachine> {
        Box::new(Unopened::new(factory))
    }

    fn opener(factory: MachineFactory<Self>) -> Arc<dyn MachineOpener> {
        Arc::new(open::Opener(factory))
    }

    fn stored_shape(examples: &[Vec<u8>]) -> Shape {
        Shape::within::<Self, D::Record>(examples)
    }

    fn check_stored_type() -> Result<(), String> {
        check_type::<D::Record>()
    }

    fn check_migrations() -> DiskResult {
        D::check_migrations()
    }

    fn migration_hashes() -> Vec<u64> {
        D::migration_hashes()
    }

    fn handling() -> Handling<D> {
        Handling::on_disk()
    }

    fn call_apply(
        state: &mut D,
        command: D::Command,
        context: &mut Context<Self>,
    ) -> DiskResult<D::Reply> {
        state.apply_with(command, context)
    }

    fn call_query(state: &D, query: D::Query) -> DiskResult<D::Answer> {
        state.query(query)
    }

    fn call_long_query(state: &D, query: D::Query) -> DiskResult<Rest<D::Answer>> {
        Ok(Box::new(state.long_query(query)?))
    }

    fn call_wake(state: &mut D, context: &mut Context<Self>) -> DiskResult {
        state.wake(context)
    }

    fn call_migrate(
        state: &mut D,
        context: &mut Context<Self>,
        _: &MachineFactory<Self>,
    ) -> DiskResult {
        state.migrate(context)
    }
}

impl<D: DiskMachine> fmt::Debug for OnDisk<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OnDisk").field(&D::NAME).finish()
    }
}

impl<D: DiskMachine> Handling<D> {
    /// Returns the functions with which a simulation creates, reads and copies a state on disk.
    pub(crate) fn on_disk() -> Self {
        Self { open: open::<D>, stored: commit_and_encode::<D>, restored: copy_through_export::<D> }
    }
}

/// Opens an empty state in a new temporary directory. Returns the state and the directory.
fn open<D: DiskMachine>() -> DiskResult<Housed<D>> {
    let directory = tempfile::tempdir()?;
    Ok((D::open(directory.path())?, Some(directory)))
}

/// Copies `state` in the way that a snapshot would: exports its records, encodes and decodes them
/// as `version` stores them, and imports them into a new state in a temporary directory.
fn copy_through_export<D: DiskMachine>(state: &mut D, version: u32) -> DiskResult<Housed<D>> {
    let (mut copy, directory) = open::<D>()?;
    // An export sees only committed records. The checkpoint is empty, because no server runs this
    // state.
    state.commit(&[])?;
    for (_, record) in hash_and_encode(state.export()?, version)? {
        copy.import(as_of(version, || decode(&record))?)?;
    }
    copy.commit(&[])?;
    Ok((copy, directory))
}

/// Commits a state, and returns the hash and the encoding of each of its records, so that a
/// simulation can compare it with another state.
fn commit_and_encode<D: DiskMachine>(state: &mut D, version: u32) -> DiskResult<Stored> {
    state.commit(&[])?;
    // If equal states can have different exports, the state machine provides other records for
    // the comparison.
    match state.compared_records()? {
        Some(records) => hash_and_encode(records, version),
        None => hash_and_encode(state.export()?, version),
    }
}

/// Returns the hash and the encoding of each record, with the fields that `version` stores.
fn hash_and_encode<R: Serialize>(
    records: impl Iterator<Item = DiskResult<R>>,
    version: u32,
) -> DiskResult<Stored> {
    let to_pair = |record: R| Ok((StateHash::of(&record), encode(&record)?));
    records.map(|result| result.and_then(|record| as_of(version, || to_pair(record)))).collect()
}
