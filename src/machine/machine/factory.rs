//! A server creates a new state for its state machine at each start and each restore. A
//! [`MachineFactory`] holds what the server needs for that: the application's constructor and setup
//! function, the `Controls` that the server shares with the state machine, and the observer, a
//! callback with which a simulation inspects the state.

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
/// Prepares a state that was just created or restored.
type Setup<S> = Arc<dyn Fn(&mut S) + Send + Sync>;
/// Returns a clone of a state that can be sent to another thread.
type Cloner<S> = fn(&S) -> Box<dyn Borrow<S> + Send>;
/// Creates a temporary file. The argument is the state machine's directory.
pub(crate) type TemporaryFiles =
    Arc<dyn Fn(&Path) -> io::Result<Box<dyn TemporaryFile>> + Send + Sync>;

/// The functions that an application has supplied for creating the states of its state machine.
pub struct Arguments<S> {
    /// Takes the place of `Default::default` or `DiskMachine::open`.
    pub make: Option<Make<S>>,
    /// Called for each state that was created or restored.
    pub setup: Option<Setup<S>>,
    /// Clones a state in memory for a snapshot. The clone is encoded on another thread, so the
    /// state machine can continue to apply commands meanwhile.
    pub cloner: Option<Cloner<S>>,
}

/// Everything that one server needs to create its state machine. Clones share the controls.
pub struct MachineFactory<M: AnyMachine> {
    /// What the state machine shares with the thread of its server.
    pub controls: Arc<Controls>,
    /// Whether a state machine on disk is rebuilt from the snapshot and the log when it is opened,
    /// instead of resuming from its files. A node sets this when it starts with a new binary, to
    /// verify that replaying the log gives the results that clients have received.
    pub rebuilds: bool,
    /// Starts the threads that encode and check snapshots. If it is `None`, that work runs on the
    /// state machine's own thread.
    pub spawner: Option<Spawner>,
    /// Creates the temporary files that hold a backup while it is being imported.
    pub temporary_files: TemporaryFiles,
    /// The source of randomness that is passed to `DiskMachine::draw_secret`. It is `None` in a
    /// sandbox.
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
        let state = match &self.arguments.make {
            Some(make) => make(directory)?,
            None => default()?,
        };
        Ok(self.set_up(state))
    }

    /// Passes `state` through the application's setup function, if there is one.
    pub(crate) fn set_up(&self, mut state: M::State) -> M::State {
        if let Some(setup) = &self.arguments.setup {
            setup(&mut state);
        }
        state
    }

    /// Shows `state` to the observer, if there is one.
    #[inline]
    pub(crate) fn observe(&self, state: &M::State) {
        if let Some(observer) = &self.observer {
            observer(state);
        }
    }
}

/// Creates a temporary file on the same disk as a machine's directory, which need not exist.
fn temporary_file(directory: &Path) -> io::Result<Box<dyn TemporaryFile>> {
    let file = match directory.ancestors().find(|ancestor| ancestor.is_dir()) {
        Some(existing) => tempfile::tempfile_in(existing)?,
        None => tempfile::tempfile()?,
    };
    Ok(Box::new(file))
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
