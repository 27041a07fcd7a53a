//! Runs a [`Machine`] in memory. [`Replicated`] adapts it to `StateMachine`, the trait through
//! which a server drives a state machine with plain bytes. An `Instance` decodes and applies the
//! entries; this module adds snapshots, and the hashes by which servers compare their states.
//!
//! Hashing the whole state is expensive, so it is repeated only after a number of commands that
//! grows with the size of the state. The cheap *running hash* is available after every entry. It
//! combines the latest hash of the state with a checksum of the client sessions. Each session keeps
//! its latest replies, so a reply that differs between servers changes the running hash at once.

mod export;
pub(crate) mod threaded;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use jangada_engine::internal::{MachineControls, MachineOpener};
use jangada_engine::{StateMachine, StateRestorer, StateSnapshot};
use jangada_files::internal::checksum;
use jangada_raft::{ChunkId, Index};

use crate::fields::as_of;
use crate::hash::{LastHash, StateHash};
use crate::instance::{Instance, Stop, check_version};
use crate::machine::Machine;
use crate::machine::any::{AnyMachine, Handling, Rest, Sealed};
use crate::machine::context::Context;
use crate::machine::disk::DiskResult;
use crate::machine::factory::MachineFactory;
use crate::shape::{Shape, check_type};
use crate::snapshot::{self, Head, Snapshot};
use crate::{describe, memory, value};

/// Returns an empty `M` with its sessions, for
/// [`SandboxOptions::with_state_machine`](jangada_engine::SandboxOptions::with_state_machine) and
/// for a `Replica`. Its commands come from a [`Client`](crate::Client).
pub fn state_machine<M: Machine>() -> impl StateMachine {
    Replicated::<M>::new(MachineFactory::default())
}

/// One server's copy of a state machine in memory, with its latest hash.
pub(crate) struct Replicated<M: Machine> {
    pub(crate) instance: Instance<M>,
    /// The most recently computed hash of the state, and when the next one is due.
    hash: LastHash,
    /// Whether the state has not changed since `hash` was computed.
    is_hash_current: bool,
}

/// Collects the chunks of a snapshot.
pub(crate) struct Restorer<M: Machine> {
    bytes: Vec<u8>,
    factory: MachineFactory<M>,
}

impl<M: Machine> Replicated<M> {
    pub(crate) fn new(factory: MachineFactory<M>) -> Self {
        let instance = Instance::new(initial_state(&factory), factory);
        Self { instance, hash: LastHash::default(), is_hash_current: false }
    }

    /// Applies an entry, and returns its outcome: the encoded result for the client.
    ///
    /// # Errors
    /// Returns the reason why the server must stop.
    pub(crate) fn execute(&mut self, index: Index, entry: &[u8]) -> Result<&[u8], String> {
        let previous_version = self.instance.setting().version;
        // `calls` counts the commands, wakes and migrations that the application's code has run.
        let calls = self.instance.apply(index, entry).map_err(|stop| match stop {
            // The entry needs another version of the program.
            Stop::Foreign(reason) => reason,
            // The application has returned an error. `explain` adds which call has failed, and what
            // to do; its `false` says that the failure was not a panic.
            Stop::Failed(error) => format!("{error}{}", self.instance.explain(entry, false)),
        })?;

        if self.instance.setting().version != previous_version {
            // A new cluster is at version 1 until its first session sets the initial version. Only
            // that step, the bootstrap, changes the version without calling a migration.
            let is_bootstrap = previous_version == 1 && calls == 0;
            self.begin_version(is_bootstrap);
        }

        // Hash the state again if that is due. Otherwise the calls have made the hash outdated.
        if calls > 0 {
            self.is_hash_current = self.hash.advance(calls, || hash_of(&self.instance));
        }
        Ok(self.instance.outcome())
    }

    /// Handles a change of the active version. `is_bootstrap` is `true` if a new cluster has begun
    /// at a version above 1, and `false` if the version was raised by a migration.
    #[cold]
    fn begin_version(&mut self, is_bootstrap: bool) {
        // Make the hash due at once, so that a nondeterministic migration is detected before the
        // next snapshot.
        self.hash = LastHash::default();
        self.is_hash_current = false;

        if is_bootstrap {
            // Create the initial state again. This server may have restored it from a snapshot that
            // was taken before the bootstrap, at version 1. Such a snapshot omits the fields that
            // later versions have added (the `Since` fields), so they have lost their initial
            // values.
            self.instance.state = initial_state(&self.instance.factory);
        }
    }

    /// Returns the hash of the whole state as it is now, which may take as long as a snapshot.
    pub(crate) fn whole_hash(&self) -> u64 {
        if self.is_hash_current { self.hash.value() } else { hash_of(&self.instance).value() }
    }

    /// Returns the cheap hash that servers compare. It combines the last computed hash of the state
    /// with the sessions and the setting (the active version and the alarm, among others).
    pub(crate) fn running_hash(&self) -> u64 {
        let hash = checksum::mix(self.hash.value(), self.instance.sessions.checksum());
        self.instance.setting().mix_into(hash)
    }

    /// Returns a snapshot, and the encoded state in it. The caller must [read that state
    /// back](read_back) before the log is compacted, or an unreadable snapshot would be noticed too
    /// late.
    pub(crate) fn encode(&self) -> Result<(Snapshot, Bytes), String> {
        self.instance.factory.controls.pause_for(|| self.encoder()(&self.instance.state))
    }

    /// Returns a function that [encodes](Self::encode) the current state, or a clone of it. The
    /// sessions are captured now, so the function can run later, on another thread.
    pub(crate) fn encoder(
        &self,
    ) -> impl FnOnce(&M) -> Result<(Snapshot, Bytes), String> + Send + use<M> {
        let hash = self.hash;
        let setting = self.instance.setting();
        let sessions = self.instance.sessions.save_all();
        move |state| {
            let encoded = Bytes::from(encode_state(state, setting.version)?);
            let head = Head {
                machine: M::NAME.to_owned(),
                hash,
                sessions,
                state_bytes: encoded.len() as u64,
            };
            Ok((Snapshot::new(&head, setting, encoded.clone()), encoded))
        }
    }

    pub(crate) fn restorer(&self) -> Restorer<M> {
        Restorer { bytes: Vec::new(), factory: self.instance.factory.clone() }
    }
}

fn initial_state<M: Machine>(factory: &MachineFactory<M>) -> M {
    // The path is empty, because a state in memory has no directory.
    let state = factory.make(Path::new(""), || Ok(M::default()));
    state.expect("invariant: a state in memory is made without an error")
}

/// Hashes the whole state, with the fields that the active version stores. That may take long, so
/// `pause_for` tells the server that the state machine has not stalled.
fn hash_of<M: Machine>(instance: &Instance<M>) -> StateHash {
    let hash = || as_of(instance.setting().version, || instance.state.state_hash());
    instance.factory.controls.pause_for(hash)
}

/// Encodes a state with the fields that `version` stores.
fn encode_state<M: Machine>(state: &M, version: u32) -> Result<Vec<u8>, String> {
    as_of(version, || state.snapshot()).map_err(|reason| cannot_be_stored::<M>(&reason))
}

/// Decodes a state that this program has just encoded.
pub(crate) fn read_back<M: Machine>(bytes: &[u8], version: u32) -> Result<M, String> {
    as_of(version, || M::restore(bytes)).map_err(|reason| cannot_be_stored::<M>(&reason))
}

/// Returns a copy of `state` as it would be after a snapshot and a restore at `version`. Fields
/// that this version does not store get their default values.
pub(crate) fn as_stored<M: Machine>(state: &M, version: u32) -> Result<M, String> {
    read_back(&encode_state(state, version)?, version)
}

pub(crate) fn cannot_be_stored<M: Machine>(reason: &dyn std::fmt::Display) -> String {
    format!(
        "the state of `{}` cannot be written and read back: {reason}; change its type, or \
         implement `Machine::snapshot` and `restore`. No data is lost",
        M::NAME
    )
}

/// Panics on an error, which is how a state machine stops its server.
fn or_panic<T>(result: Result<T, String>) -> T {
    result.unwrap_or_else(|reason| panic!("{reason}"))
}

impl<M: Machine> StateMachine for Replicated<M> {
    fn name(&self) -> Option<&str> {
        Some(M::NAME)
    }

    fn controls(&self) -> Option<Arc<dyn MachineControls>> {
        Some(self.instance.factory.controls.clone())
    }

    fn apply(&mut self, index: Index, entry: &Bytes) -> Bytes {
        Bytes::copy_from_slice(or_panic(self.execute(index, entry)))
    }

    fn apply_without_reply(&mut self, index: Index, entry: &Bytes) {
        or_panic(self.execute(index, entry));
    }

    fn query(&self, query: &Bytes) -> Bytes {
        self.instance.query(query)
    }

    fn digest(&self) -> [u8; 32] {
        let Instance { state, sessions, .. } = &self.instance;
        let setting = self.instance.setting();
        let state_hash = as_of(setting.version, || StateHash::of(state));
        let mut digest = [0; 32];
        digest[..8].copy_from_slice(&setting.mix_into(state_hash.value()).to_le_bytes());
        digest[8..16].copy_from_slice(&sessions.checksum().to_le_bytes());
        digest
    }

    fn last_executed(&self) -> Option<(u64, u64)> {
        self.instance.last_executed()
    }

    fn state_hash(&self) -> Option<u64> {
        Some(self.running_hash())
    }

    fn describe(&self, entry: &Bytes) -> String {
        describe::entry::<M>(entry)
    }

    fn is_refusal(&self, outcome: &Bytes) -> bool {
        describe::is_refusal(outcome)
    }

    fn snapshot(&self) -> Option<Box<dyn StateSnapshot>> {
        let (snapshot, state) = or_panic(self.encode());
        or_panic(read_back::<M>(&state, self.instance.setting().version));
        Some(Box::new(snapshot))
    }

    fn restore(&self) -> Option<Box<dyn StateRestorer>> {
        Some(Box::new(self.restorer()))
    }
}

impl<M: Machine> Restorer<M> {
    /// Appends the next chunk of the snapshot.
    pub(crate) fn add(&mut self, chunk: &[u8]) -> Result<(), String> {
        self.bytes.extend_from_slice(chunk);
        // Check the snapshot's first bytes now, and not only in `build`. It may belong to another
        // kind of state machine, and a snapshot of the file store may not fit into memory.
        snapshot::check_beginning(M::NAME, &self.bytes).map(|_| ())
    }

    /// Decodes the complete snapshot, and returns the restored state machine.
    pub(crate) fn build(self) -> Result<Replicated<M>, String> {
        let (head, setting, state) = snapshot::parse(M::NAME, &self.bytes)?;
        check_version::<M>(setting.version)?;
        let state = as_of(setting.version, || M::restore(state)).map_err(|reason| {
            format!(
                "this binary cannot read the state of `{}` in a snapshot of version {} \
                 ({reason}). Its types may lack a variant, a `Since` or a `Before`: start the \
                 binary that wrote the snapshot",
                M::NAME,
                setting.version
            )
        })?;
        let mut instance = Instance::new(self.factory.set_up(state), self.factory);
        instance.resume(setting, head.sessions)?;
        instance.factory.observe(&instance.state);
        Ok(Replicated { instance, hash: head.hash, is_hash_current: false })
    }
}

impl<M: Machine> StateRestorer for Restorer<M> {
    fn feed(&mut self, _: ChunkId, chunk: &Bytes) -> Result<(), String> {
        self.add(chunk)
    }

    fn finish(self: Box<Self>, index: Index) -> Result<Box<dyn StateMachine>, String> {
        let mut machine = self.build()?;
        machine.instance.history.begin_after(index);
        Ok(Box::new(machine))
    }
}

impl<M: Machine> Sealed for M {}

impl<M: Machine> AnyMachine for M {
    const NAME: &'static str = <M as Machine>::NAME;
    const VERSION: u32 = <M as Machine>::VERSION;
    const USES_TIME: bool = <M as Machine>::USES_TIME;
    const CHECKS_TYPES: bool = <M as Machine>::CHECKS_TYPES;
    const IS_ON_DISK: bool = false;

    type State = M;
    type Command = <M as Machine>::Command;
    type Reply = <M as Machine>::Reply;
    type Query = <M as Machine>::Query;
    type Answer = <M as Machine>::Answer;

    fn build(factory: MachineFactory<M>) -> Box<dyn StateMachine> {
        Box::new(Replicated::new(factory))
    }

    fn opener(factory: MachineFactory<M>) -> Arc<dyn MachineOpener> {
        Arc::new(threaded::Opener(factory))
    }

    /// Returns the fields and variants of the state. If the machine overrides `Machine::snapshot`,
    /// they say nothing about the stored bytes. This then returns the unknown shape, which is
    /// compatible with any other.
    fn stored_shape(examples: &[Vec<u8>]) -> Shape {
        if uses_postcard::<M>() { Shape::within::<M, M>(examples) } else { Shape::default() }
    }

    fn check_stored_type() -> Result<(), String> {
        if uses_postcard::<M>() { check_type::<M>() } else { Ok(()) }
    }

    fn handling() -> Handling<M> {
        Handling::in_memory()
    }

    #[inline]
    fn call_apply(
        state: &mut M,
        command: Self::Command,
        context: &mut Context<M>,
    ) -> DiskResult<Self::Reply> {
        Ok(state.apply_with(command, context))
    }

    fn call_query(state: &M, query: Self::Query) -> DiskResult<Self::Answer> {
        Ok(state.query(query))
    }

    fn call_long_query(state: &M, query: Self::Query) -> DiskResult<Rest<Self::Answer>> {
        let rest = state.long_query(query);
        Ok(Box::new(move || Ok(rest())))
    }

    fn call_wake(state: &mut M, context: &mut Context<M>) -> DiskResult {
        state.wake(context);
        Ok(())
    }

    /// Runs the migration, and passes the state through a snapshot before and after it.
    ///
    /// A server that has restored a snapshot has default values in the fields that are not stored,
    /// whereas other servers may still have data in them. The round trips reset those fields
    /// everywhere, so that the migration has the same result on all servers.
    fn call_migrate(
        state: &mut M,
        context: &mut Context<M>,
        factory: &MachineFactory<M>,
    ) -> DiskResult {
        // The context already has the new version, but the state is still of the previous one.
        *state = factory.set_up(memory::as_stored(state, context.version() - 1)?);
        state.migrate(context);
        // A refused migration leaves the previous version active.
        let is_refused = context.refusal.is_some();
        let version = if is_refused { context.version() - 1 } else { context.version() };
        *state = factory.set_up(memory::as_stored(state, version)?);
        Ok(())
    }
}

/// Returns whether `M` encodes its snapshots with postcard, as the default `Machine::snapshot`
/// does. An override cannot be detected directly, so this compares both encodings of the default
/// state.
fn uses_postcard<M: Machine>() -> bool {
    let empty = M::default();
    empty.snapshot().ok() == value::encode(&empty).ok()
}

impl<M: Machine> Handling<M> {
    /// Returns the functions with which a simulation creates, reads and copies a state in memory.
    pub(crate) fn in_memory() -> Self {
        Self {
            open: || Ok((M::default(), None)),
            stored: |state, version| {
                let bytes = as_of(version, || state.snapshot()).map_err(|it| it.to_string())?;
                Ok(vec![(as_of(version, || state.state_hash()), bytes)])
            },
            restored: |state, version| Ok((crate::memory::as_stored(state, version)?, None)),
        }
    }
}
