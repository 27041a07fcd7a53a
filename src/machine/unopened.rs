//! A server is configured with a [`StateMachine`] value, whose construction gets no directory and
//! cannot fail. That does not suit a state machine that must be opened later, on its own thread.
//! [`Unopened`] is the placeholder for such a state machine: it implements `StateMachine`, and
//! gives the server the *opener* that opens the real one.

use std::cell::OnceCell;
use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use jangada_engine::StateMachine;
use jangada_engine::internal::{MachineControls, MachineOpener, OpenMachine};
use jangada_raft::Index;
use uuid::Uuid;

use crate::describe;
use crate::machine::any::AnyMachine;
use crate::machine::controls::Controls;
use crate::machine::factory::MachineFactory;

/// Tells a server how to open the state machine.
///
/// Commands can also be applied to this value directly, as a simulation does to check the replies.
/// It then opens a copy of the state machine in a temporary directory, and panics on any error.
pub struct Unopened<M> {
    opener: Arc<dyn MachineOpener>,
    /// The data that the server shares with the real state machine, such as its active version.
    controls: Arc<Controls>,
    /// The copy that serves direct calls, such as `apply` and `query`. The first such call opens
    /// it.
    copy: OnceCell<TemporaryCopy>,
    machine: PhantomData<fn() -> M>,
}

/// An open state machine with its temporary directory, which is kept as long as the machine lives.
struct TemporaryCopy {
    machine: Box<dyn OpenMachine>,
    _directory: Box<dyn AsRef<Path>>,
}

impl<M: AnyMachine> Unopened<M> {
    pub(crate) fn new(factory: MachineFactory<M>) -> Self {
        Self::with(factory.controls.clone(), M::opener(factory))
    }

    /// Creates a placeholder with a custom opener. `opener` must wrap the opener of a
    /// `MachineFactory`, and `controls` must be the controls of that same factory.
    pub fn with(controls: Arc<Controls>, opener: Arc<dyn MachineOpener>) -> Self {
        Self { opener, controls, copy: OnceCell::new(), machine: PhantomData }
    }

    /// Returns the temporary copy, and opens it first if necessary.
    fn copy(&self) -> &dyn OpenMachine {
        &*self.copy.get_or_init(|| self.open_copy()).machine
    }

    fn open_copy(&self) -> TemporaryCopy {
        let directory = or_panic(self.opener.temporary_directory());
        // The copy belongs to no cluster, so it gets the nil UUID as its cluster's UUID.
        let machine = or_panic(self.opener.open((*directory).as_ref(), Uuid::nil()));
        TemporaryCopy { machine, _directory: directory }
    }
}

fn or_panic<T>(result: Result<T, String>) -> T {
    result.unwrap_or_else(|reason| panic!("{reason}"))
}

impl<M: AnyMachine> StateMachine for Unopened<M> {
    fn name(&self) -> Option<&str> {
        Some(M::NAME)
    }

    fn opener(&self) -> Option<Arc<dyn MachineOpener>> {
        Some(self.opener.clone())
    }

    fn controls(&self) -> Option<Arc<dyn MachineControls>> {
        Some(self.controls.clone())
    }

    fn describe(&self, entry: &Bytes) -> String {
        describe::entry::<M>(entry)
    }

    fn is_refusal(&self, outcome: &Bytes) -> bool {
        describe::is_refusal(outcome)
    }

    fn apply(&mut self, index: Index, entry: &Bytes) -> Bytes {
        // `OnceCell::get_or_init` gives no mutable access, so take the copy out and put it back.
        let mut copy = self.copy.take().unwrap_or_else(|| self.open_copy());
        let outcome = or_panic(copy.machine.apply(index, entry));
        self.copy = copy.into();
        outcome
    }

    fn query(&self, query: &Bytes) -> Bytes {
        or_panic(self.copy().query(query))
    }

    fn digest(&self) -> [u8; 32] {
        self.copy().digest()
    }

    fn last_executed(&self) -> Option<(u64, u64)> {
        self.copy.get()?.machine.last_executed()
    }
}
