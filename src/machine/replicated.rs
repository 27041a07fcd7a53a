//! A [`Machine`] with its sessions, as the state machine of a server.

use std::convert::Infallible;

use bytes::Bytes;
use jangada_actors::{StateMachine, StateRestorer, StateSnapshot};
use jangada_files::checksum;
use jangada_raft::{ChunkId, Index};

use crate::hash::{LastHash, StateHash};
use crate::machine::{Machine, Observer};
use crate::snapshot::{self, Head, Snapshot};
use crate::table::{self, SessionTable};

/// Returns an empty `M` with its sessions, for
/// [`SandboxOptions::with_state_machine`](jangada_actors::SandboxOptions::with_state_machine) and
/// for a `Replica`. Its commands come from a [`Client`](crate::Client).
pub fn state_machine<M: Machine>() -> impl StateMachine {
    Replicated::<M>::new(None)
}

pub(crate) struct Replicated<M> {
    state: M,
    sessions: SessionTable,
    hash: LastHash,
    observer: Option<Observer<M>>,
}

/// Collects the chunks of a snapshot.
struct Restorer<M> {
    bytes: Vec<u8>,
    observer: Option<Observer<M>>,
}

impl<M: Machine> Replicated<M> {
    pub(crate) fn new(observer: Option<Observer<M>>) -> Self {
        let (sessions, hash) = Default::default();
        Self { state: M::default(), sessions, hash, observer }
    }

    fn execute(&mut self, index: Index, entry: &[u8]) -> &[u8] {
        let Self { state, sessions, hash, observer } = self;
        let mut commands = 0;
        let applied = sessions.apply::<M>(index, entry, |command| {
            let reply = state.apply(command);
            commands += 1;
            if let Some(observer) = observer {
                observer(state);
            }
            Ok(reply)
        });
        // That is how a state machine stops its server.
        let outcome = applied.unwrap_or_else(|reason| panic!("{reason}"));
        hash.advance(commands, || state.state_hash());
        outcome
    }
}

impl<M: Machine> StateMachine for Replicated<M> {
    fn name(&self) -> Option<&str> {
        Some(M::NAME)
    }

    fn screen(&self) -> Option<fn(Bytes) -> Bytes> {
        Some(table::screen::<M>)
    }

    fn apply(&mut self, index: Index, entry: &Bytes) -> Bytes {
        Bytes::copy_from_slice(self.execute(index, entry))
    }

    fn apply_without_reply(&mut self, index: Index, entry: &Bytes) {
        self.execute(index, entry);
    }

    fn query(&self, query: &Bytes) -> Bytes {
        let Ok(outcome) = table::answer::<M, Infallible>(query, |it| Ok(self.state.query(it)));
        outcome
    }

    fn digest(&self) -> [u8; 32] {
        let mut digest = [0; 32];
        digest[..8].copy_from_slice(&StateHash::of(&self.state).value().to_le_bytes());
        digest[8..16].copy_from_slice(&self.sessions.checksum().to_le_bytes());
        digest
    }

    fn last_executed(&self) -> Option<(u64, u64)> {
        self.sessions.last_executed()
    }

    fn state_hash(&self) -> Option<u64> {
        Some(checksum::mix(self.hash.value(), self.sessions.checksum()))
    }

    fn describe(&self, entry: &Bytes) -> String {
        table::describe::<M>(entry)
    }

    fn is_refusal(&self, outcome: &Bytes) -> bool {
        table::is_refusal(outcome)
    }

    fn snapshot(&self) -> Option<Box<dyn StateSnapshot>> {
        // The log is dropped for it. If it could not be read, that would show too late.
        let readable = self.state.snapshot().and_then(|state| M::restore(&state).map(|_| state));
        let state = readable.unwrap_or_else(|reason| {
            panic!(
                "the state of `{}` cannot be written and read back: {reason}; change its type, or \
                 implement `Machine::snapshot` and `restore`, and nothing is lost",
                M::NAME
            )
        });
        let head = Head {
            machine: M::NAME.to_owned(),
            hash: self.hash,
            sessions: self.sessions.save_all(),
            state_bytes: state.len() as u64,
        };
        Some(Box::new(Snapshot::new(&head, state)))
    }

    fn restore(&self) -> Option<Box<dyn StateRestorer>> {
        Some(Box::new(Restorer { bytes: Vec::new(), observer: self.observer.clone() }))
    }
}

impl<M: Machine> StateRestorer for Restorer<M> {
    fn feed(&mut self, _: ChunkId, chunk: &Bytes) -> Result<(), String> {
        self.bytes.extend_from_slice(chunk);
        // That of a file store may be larger than the memory.
        snapshot::check_beginning(M::NAME, &self.bytes).map(|_| ())
    }

    fn finish(self: Box<Self>, _: Index) -> Result<Box<dyn StateMachine>, String> {
        let (head, state) = snapshot::parse(M::NAME, &self.bytes)?;
        let state = M::restore(state).map_err(|reason| {
            format!(
                "this program cannot read the state of `{}` ({reason}): start the version that \
                 wrote it, or read that with `Machine::restore`",
                M::NAME
            )
        })?;
        if let Some(observer) = &self.observer {
            observer(&state);
        }
        let sessions = SessionTable::restore(head.sessions);
        Ok(Box::new(Replicated { state, sessions, hash: head.hash, observer: self.observer }))
    }
}
