//! A [`DiskMachine`] as a [`StateMachine`], which cannot fail and has no directory.

use std::cell::OnceCell;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use jangada_actors::{MachineOpener, OpenMachine, StateMachine};
use jangada_raft::Index;
use uuid::Uuid;

use super::open::Opener;
use super::{DiskMachine, OnDisk};
use crate::machine::Observer;
use crate::table;

/// Tells a server how to open the machine. Whoever applies commands to this value itself, as a
/// simulation does to check the replies, gets a copy in a temporary directory, and a panic for an
/// error.
pub(super) struct Unopened<D> {
    opener: Arc<Opener<D>>,
    copy: OnceCell<TemporaryCopy>,
}

struct TemporaryCopy {
    machine: Box<dyn OpenMachine>,
    _directory: Box<dyn AsRef<Path>>,
}

impl<D: DiskMachine> Unopened<D> {
    pub(super) fn new(observer: Option<Observer<D>>) -> Self {
        Self { opener: Arc::new(Opener(observer)), copy: OnceCell::new() }
    }

    fn copy(&self) -> &dyn OpenMachine {
        &*self.copy.get_or_init(|| self.open_copy()).machine
    }

    fn open_copy(&self) -> TemporaryCopy {
        let directory = or_panic(self.opener.temporary_directory());
        let machine = or_panic(self.opener.open((*directory).as_ref(), Uuid::nil()));
        TemporaryCopy { machine, _directory: directory }
    }
}

fn or_panic<T>(result: Result<T, String>) -> T {
    result.unwrap_or_else(|reason| panic!("{reason}"))
}

impl<D: DiskMachine> StateMachine for Unopened<D> {
    fn name(&self) -> Option<&str> {
        Some(D::NAME)
    }

    fn opener(&self) -> Option<Arc<dyn MachineOpener>> {
        Some(self.opener.clone())
    }

    fn screen(&self) -> Option<fn(Bytes) -> Bytes> {
        Some(table::screen::<OnDisk<D>>)
    }

    fn describe(&self, entry: &Bytes) -> String {
        table::describe::<OnDisk<D>>(entry)
    }

    fn is_refusal(&self, outcome: &Bytes) -> bool {
        table::is_refusal(outcome)
    }

    fn apply(&mut self, index: Index, entry: &Bytes) -> Bytes {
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
