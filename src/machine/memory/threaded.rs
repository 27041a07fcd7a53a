//! In a node, a [`Machine`] runs on a thread of its own, so that its server continues sending
//! heartbeats while the state is encoded, decoded or hashed.
//!
//! The engine gives a thread to state machines that implement `OpenMachine`, the interface of a
//! state machine on disk. This module implements that interface for a state in memory. It ignores
//! its directory and stores nothing, so it begins empty at each start, and the server restores it
//! from the snapshot and the log.

use std::path::Path;

use bytes::Bytes;
use jangada_engine::internal::{
    Checkpoint, DetachedQuery, ExportedChunks, MachineOpener, OpenMachine,
};
use jangada_raft::Index;
use uuid::Uuid;

use super::export::export;
use crate::backup::{Portable, Replaceable};
use crate::instance::Instance;
use crate::machine::Machine;
use crate::machine::factory::MachineFactory;
use crate::memory::{Replicated, Restorer};

/// Creates a state machine in memory for a server, on the state machine's own thread.
pub(crate) struct Opener<M: Machine>(pub(crate) MachineFactory<M>);

/// A state machine in memory, behind the interface of one on disk.
struct Open<M: Machine> {
    machine: Replicated<M>,
    /// The chunks of the snapshot that is being restored.
    import: Option<Restorer<M>>,
}

impl<M: Machine> MachineOpener for Opener<M> {
    fn open(&self, path: &Path, cluster: Uuid) -> Result<Box<dyn OpenMachine>, String> {
        Portable::<Open<M>>::open(path, cluster, self.0.clone())
    }

    fn temporary_directory(&self) -> Result<Box<dyn AsRef<Path>>, String> {
        // A state in memory needs no directory, so any path will do.
        Ok(Box::new(""))
    }
}

impl<M: Machine> Replaceable for Open<M> {
    type Machine = M;

    fn open(_: &Path, _: Uuid, factory: MachineFactory<M>) -> Result<Self, String> {
        Ok(Self { machine: Replicated::new(factory), import: None })
    }

    fn instance(&mut self) -> &mut Instance<M> {
        &mut self.machine.instance
    }

    fn emptied(self) -> Result<Self, String> {
        let factory = self.machine.instance.factory.clone();
        // Free the old state before the new one is created.
        drop(self);
        // `open` ignores the directory and the cluster's ID.
        Self::open(Path::new(""), Uuid::nil(), factory)
    }

    /// Returns a machine with the application's state and the cached hash of `other`, and with the
    /// rest of `self`, such as its sessions and its factory.
    fn with_state_of(self, mut other: Self) -> Result<Self, String> {
        let mut instance = self.machine.instance;
        instance.state = other.machine.instance.state;
        other.machine.instance = instance;
        Ok(other)
    }
}

impl<M: Machine> OpenMachine for Open<M> {
    fn checkpoint(&self) -> Checkpoint {
        // Nothing is stored, so report that no entry has been applied.
        Checkpoint::default()
    }

    fn apply(&mut self, index: Index, entry: &Bytes) -> Result<Bytes, String> {
        self.machine.execute(index, entry).map(Bytes::copy_from_slice)
    }

    fn last_executed(&self) -> Option<(u64, u64)> {
        self.machine.instance.last_executed()
    }

    fn state_hash(&self) -> u64 {
        self.machine.running_hash()
    }

    fn whole_hash(&self) -> Option<u64> {
        Some(self.machine.whole_hash())
    }

    fn query(&self, query: &Bytes) -> Result<Bytes, String> {
        Ok(self.machine.instance.query(query))
    }

    fn detach_query(&self, query: &Bytes) -> Result<DetachedQuery, String> {
        Ok(self.machine.instance.detach_query(query))
    }

    fn commit(&mut self, checkpoint: Checkpoint) -> Result<(), String> {
        // There is nothing to make durable. A commit matters only as the end of a snapshot's
        // restore.
        if let Some(import) = self.import.take() {
            self.machine = import.build()?;
            self.machine.instance.history.begin_after(checkpoint.index);
        }
        Ok(())
    }

    fn export(&self) -> Result<ExportedChunks, String> {
        export(&self.machine)
    }

    fn clear(self: Box<Self>) -> Result<Box<dyn OpenMachine>, String> {
        Ok(Box::new(self.emptied()?))
    }

    fn import(&mut self, chunk: &Bytes) -> Result<(), String> {
        self.import.get_or_insert_with(|| self.machine.restorer()).add(chunk)
    }
}
