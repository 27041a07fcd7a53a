//! A *student* server runs a third-party Raft implementation, such as a student's, in a sandbox. It
//! has the same supervisor, network and invariant monitor as jangada's own servers, but no
//! membership changes and no file store.
//!
//! This module defines `StudentCore`, the interface to such an implementation. `jangada exercise`
//! implements the trait, and installs it with `use_student_servers`.
//!
//! Student servers are enabled per thread rather than per sandbox, because rewinding and the
//! console command `why` start new sandboxes, which need student servers too.

mod actor;
mod reports;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use jangada_invariants::Violation;
use jangada_raft::{Entry, Index, Message, PeerStatus, RoleKind, ServerId, Term, Time};

pub(crate) use self::actor::{CallService, Request, StudentServer};
use crate::messages::order::{Order, OrderError, ServiceCall};

/// The latency of all links, until an order changes it. It is long enough to make messages visible
/// in the laboratory.
pub(crate) const LATENCY: Duration = Duration::from_millis(10);

/// The Raft implementation of one student server. The value outlives the server's crashes, so that
/// it can hold the server's persistent state.
pub trait StudentCore {
    /// Handles an input, and adds its debug output to `printed`. An error ends the server.
    fn step(
        &mut self,
        now: Time,
        input: StudentInput<'_>,
        printed: &mut String,
    ) -> Result<StudentStep, String>;

    /// Whether the sandbox's snapshot policy applies to this server.
    fn takes_snapshots(&self) -> bool;

    /// Whether this server has a key-value service, and so accepts [`StudentInput::Call`].
    fn has_service(&self) -> bool;

    /// Describes what must still happen before a client's command is complete, or returns `None` if
    /// it is complete.
    fn unfinished(&self, command: &str) -> Option<String>;
}

/// An event that a student server must handle.
#[derive(Clone, Copy)]
pub enum StudentInput<'a> {
    /// The server starts, for the first time or after a crash.
    Start,
    /// A message of another server has arrived, in the core's own encoding.
    Message(ServerId, &'a [u8]),
    /// The election timer has expired.
    Timeout,
    /// The server is the leader, and a heartbeat is due.
    Heartbeat,
    /// A client submits a command.
    Command(&'a str),
    /// The state machine takes a snapshot.
    Snapshot,
    /// A client calls the key-value service. If one call is sent to several servers, it has the
    /// same number at each.
    Call(u64, &'a ServiceCall),
}

/// The result of passing one input to a student server.
pub struct StudentStep {
    /// The server's state after the step.
    pub state: StudentState,
    /// The server's whole log, if it may have changed. This includes the entries that the snapshot
    /// has replaced, so that the invariant monitor can compare logs. The commands are text.
    pub log: Option<Vec<Entry>>,
    /// For each message sent: the receiver, the message as the sandbox displays it, and the core's
    /// own encoding.
    pub sent: Vec<(ServerId, Message, Bytes)>,
    /// Whether the messages have the meaning that figure 2 of the Raft paper gives them, so that
    /// the monitor can check them.
    pub has_standard_messages: bool,
    /// Whether the election timer restarts.
    pub resets_timer: bool,
    /// The rules that the step has broken.
    pub violations: Vec<Violation>,
}

/// A server's state as in figure 2 of the Raft paper, except for the log.
pub struct StudentState {
    /// Follower, candidate or leader.
    pub role: RoleKind,
    /// `currentTerm`.
    pub term: Term,
    /// `votedFor`.
    pub voted_for: Option<ServerId>,
    /// `commitIndex`.
    pub commit_index: Index,
    /// `lastApplied`.
    pub applied: Index,
    /// The last entry that its snapshot covers.
    pub snapshot: Index,
    /// The leader of the current term, if the server knows it.
    pub leader: Option<ServerId>,
    /// A leader's `nextIndex` and `matchIndex`.
    pub peers: Vec<PeerStatus>,
}

pub(crate) type SharedCore = Rc<RefCell<dyn StudentCore>>;
type MakeCore = Box<dyn Fn(ServerId, &[ServerId]) -> SharedCore>;

thread_local! {
    /// Creates the core of a student server. `None` if this thread uses jangada's own servers.
    static MAKE_CORE: RefCell<Option<MakeCore>> = const { RefCell::new(None) };
}

/// Makes all later sandboxes on this thread use student servers. `make` creates the core of one
/// server from that server's ID and the IDs of all servers.
pub fn use_student_servers<C: StudentCore + 'static>(
    make: impl Fn(ServerId, &[ServerId]) -> C + 'static,
) {
    MAKE_CORE.set(Some(Box::new(move |id, all| Rc::new(RefCell::new(make(id, all))))));
}

/// Whether the sandboxes of this thread have student servers.
pub fn has_student_servers() -> bool {
    MAKE_CORE.with_borrow(Option::is_some)
}

/// Creates the core of server `id`, or returns `None` if this thread has no student servers.
pub(crate) fn new_core(id: ServerId, all: &[ServerId]) -> Option<SharedCore> {
    MAKE_CORE.with_borrow(|make_core| {
        let make_core = make_core.as_ref()?;
        Some(make_core(id, all))
    })
}

/// Checks that this thread's servers support the order. Student servers do not support orders about
/// clocks, disks, slow state machines or membership.
pub fn check_kind_of_servers(order: &Order) -> Result<(), OrderError> {
    match order {
        Order::Speed { .. }
        | Order::Crash(_)
        | Order::Stop(_)
        | Order::Recover(_)
        | Order::Start(_)
        | Order::Pause(_)
        | Order::Resume(_)
        | Order::Timeout(_)
        | Order::Snapshot(_)
        | Order::ElectionTimeout { .. }
        | Order::Heartbeat(_)
        | Order::Partition(_)
        | Order::Cut { .. }
        | Order::Delay { .. }
        | Order::Loss { .. }
        | Order::Duplicate { .. }
        | Order::Reorder { .. }
        | Order::Heal
        | Order::HealLinks { .. } => Ok(()),
        _ if has_student_servers() => Err(OrderError::NotInExercise),
        _ => Ok(()),
    }
}
