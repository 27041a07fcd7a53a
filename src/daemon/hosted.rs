//! The state machine that a server carries.

use std::rc::Rc;

use jangada_actors::{StateMachine, StateMachineFactory};
use jangada_files::{FileStore, HistoryLimits};
use jangada_raft::MachineName;

/// A state machine for a server: the file store, or that of another program.
///
/// The commands and queries of the file store would be garbage to another machine. So whatever
/// sends one by itself, or for an HTTP client, asks for `own_name` first.
#[doc(hidden)]
pub struct Hosted {
    name: MachineName,
    make: Box<dyn Fn() -> Box<dyn StateMachine> + Send>,
}

/// How much file history a server keeps. It takes some 12 MiB if only small files are replaced.
const HISTORY: HistoryLimits =
    HistoryLimits { changes: 16_384, bytes: 256 << 20, tail_bytes: 8 << 20 };

impl Hosted {
    pub(crate) fn files() -> Self {
        Self::new(MachineName::FILES, || Box::new(FileStore::default().with_history(HISTORY)))
    }

    /// The machine of this name, which the server's thread makes.
    pub fn new(
        name: MachineName,
        make: impl Fn() -> Box<dyn StateMachine> + Send + 'static,
    ) -> Self {
        Self { name, make: Box::new(make) }
    }

    pub(crate) fn name(&self) -> MachineName {
        self.name
    }

    /// Its name, unless it is the file store.
    pub(crate) fn own_name(&self) -> Option<MachineName> {
        Some(self.name).filter(|name| *name != MachineName::FILES)
    }

    pub(crate) fn into_factory(self) -> StateMachineFactory {
        Rc::new(self.make)
    }
}
