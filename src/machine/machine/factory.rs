//! A server creates a new state for its state machine at each start and each restore. A [`MachineFactory`]
//! holds what it needs for that: the application's constructor and setup function, the controls,
//! and the observer that a simulation may add.

use std::borrow::Borrow;
use std::io;
use std::path::Path;
use std::sync::Arc;

use jangada_engine::internal::{Spawner, TemporaryFile, spawn_thread};
use uuid::Uuid;

use super::controls::Controls;
use crate::machine::any::AnyMachine;
use crate::machine::disk::DiskResult;

/// A function that is called with the state after each command and each restore.
pub(crate) type Observer<S> = Arc<dyn Fn(&S) + Send + Sync>;
/// Creates the initial state. A state machine on disk is given its directory.
type Make<S> = Arc<dyn Fn(&Path) -> DiskResult<S> + Send + Sync>;
type Setup<S> = Arc<dyn Fn(&mut S) + Send + Sync>;
/// Returns a clone of a state that can be sent to another thread.
type Cloner<S> = fn(&S) -> Box<dyn Borrow<S> + Send>;
/// Creates a temporary file for the machine with this directory.
pub(crate) type TemporaryFiles =
    Arc<dyn Fn(&Path) -> io::Result<Box<dyn TemporaryFile>> + Send + Sync>;

/// The functions that an application has supplied for creating the states of its state machine.
pub struct Arguments<S> {
    /// Takes the place of `Default::default` or `DiskMachine::open`.
    pub make: Option<Make<S>>,
    /// Called for each state that was created or restored.
    pub setup: Option<Setup<S>>,
    /// Lets a state machine in memory continue while a clone of its state is encoded.
    pub cloner: Option<Cloner<S>>,
}

/// Everything that one server needs to create its state machine. Clones share the controls.
pub struct MachineFactory<M: AnyMachine> {
    /// What the state machine shares with the thread of its server.
    pub controls: Arc<Controls>,
    /// Whether a state machine on disk is rebuilt from the snapshot and the log at its start, like
    /// one in memory, so that the replay can be compared with the acknowledged results.
    pub rebuilds: bool,
    /// Starts the threads that encode and check snapshots. Without it, the state machine does that
    /// itself.
    pub spawner: Option<Spawner>,
    /// Creates the files in which an import is collected.
    pub temporary_files: TemporaryFiles,
    /// Draws the secrets of a state machine on disk. A sandbox has no such source.
    pub random: Option<Arc<dyn Fn() -> Uuid + Send + Sync>>,
    pub(crate) arguments: Arguments<M::State>,
    pub(crate) observer: Option<Observer<M::State>>,
}

impl<M: AnyMachine> MachineFactory<M> {
    /// Returns a factory with new controls and no observer.
    pub fn new(arguments: Arguments<M::State>) -> Self {
        Self {
            controls: Controls::of::<M>(),
            rebuilds: false,
            spawner: Some(spawn_thread),
            temporary_files: Arc::new(temporary_file),
            random: None,
            arguments,
            observer: None,
        }
    }

    /// Creates a state with the application's constructor, or with `default` if it has none, and
    /// calls the setup function.
    pub(crate) fn make(
        &self,
        directory: &Path,
        default: impl FnOnce() -> DiskResult<M::State>,
    ) -> DiskResult<M::State> {
        let made = self.arguments.make.as_ref().map_or_else(default, |make| make(directory));
        made.map(|state| self.set_up(state))
    }

    pub(crate) fn set_up(&self, mut state: M::State) -> M::State {
        if let Some(setup) = &self.arguments.setup {
            setup(&mut state);
        }
        state
    }

    #[inline]
    pub(crate) fn observe(&self, state: &M::State) {
        if let Some(observer) = &self.observer {
            observer(state);
        }
    }
}

/// Creates a temporary file on the same disk as a machine's directory, which need not exist.
fn temporary_file(directory: &Path) -> io::Result<Box<dyn TemporaryFile>> {
    let folder = directory.ancestors().find(|it| it.is_dir());
    Ok(Box::new(folder.map_or_else(tempfile::tempfile, tempfile::tempfile_in)?))
}

impl<S> Default for Arguments<S> {
    fn default() -> Self {
        Self { make: None, setup: None, cloner: None }
    }
}

impl<S> Clone for Arguments<S> {
    fn clone(&self) -> Self {
        Self { make: self.make.clone(), setup: self.setup.clone(), cloner: self.cloner }
    }
}

impl<M: AnyMachine> Default for MachineFactory<M> {
    fn default() -> Self {
        Self::new(Arguments::default())
    }
}

impl<M: AnyMachine> Clone for MachineFactory<M> {
    fn clone(&self) -> Self {
        Self {
            controls: self.controls.clone(),
            temporary_files: self.temporary_files.clone(),
            random: self.random.clone(),
            arguments: self.arguments.clone(),
            observer: self.observer.clone(),
            ..*self
        }
    }
}
