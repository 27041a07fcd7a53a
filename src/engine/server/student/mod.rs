//! A *student* server runs a third-party Raft implementation, such as a student's, in a sandbox. It
//! has the same supervisor, network and monitor as jangada's own servers, but no membership changes
//! and no file store.
//!
//! Student servers are chosen per thread rather than per sandbox, because going back in time and
//! asking `why` start sandboxes of their own.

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

/// The latency of all links, until an order changes it. It makes messages visible on the page.
pub(crate) const LATENCY: Duration = Duration::from_millis(10);

/// The Raft of one student server. It outlives the server's crashes, so that it can have a disk.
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

    /// Says what is still missing before a client's command is done, if anything.
    fn unfinished(&self, command: &str) -> Option<String>;
}

/// What happens to a student server.
#[derive(Clone, Copy)]
pub enum StudentInput<'a> {
    /// It starts, for the first time or after a crash.
    Start,
    /// A message of another server has arrived, in the core's own encoding.
    Message(ServerId, &'a [u8]),
    /// Its election timer has run out.
    Timeout,
    /// It leads, and a heartbeat is due.
    Heartbeat,
    /// A client hands it a command.
    Command(&'a str),
    /// Its state machine takes a snapshot.
    Snapshot,
    /// A client calls its key-value service. A call to several servers has the same number at each.
    Call(u64, &'a ServiceCall),
}

/// What a student server has done with an input.
pub struct StudentStep {
    /// Its state afterwards.
    pub state: StudentState,
    /// Its whole log, if that may have changed. This includes the entries that its snapshot has
    /// replaced, so that the monitor can compare logs. The commands are texts.
    pub log: Option<Vec<Entry>>,
    /// The receiver of each message, what the sandbox shows of it, and the core's own encoding.
    pub sent: Vec<(ServerId, Message, Bytes)>,
    /// Whether those messages mean what they mean in figure 2, so that the monitor can check them.
    pub has_standard_messages: bool,
    /// Whether its election timeout begins anew.
    pub resets_timer: bool,
    /// The rules that the step has broken.
    pub violations: Vec<Violation>,
}

/// The state of figure 2, but for the log.
pub struct StudentState {
    /// Whether it follows, stands for election or leads.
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
    /// The leader of its term, if it has heard of one.
    pub leader: Option<ServerId>,
    /// A leader's `nextIndex` and `matchIndex`.
    pub peers: Vec<PeerStatus>,
}

pub(crate) type SharedCore = Rc<RefCell<dyn StudentCore>>;
type MakeCore = Box<dyn Fn(ServerId, &[ServerId]) -> SharedCore>;

thread_local! {
    static MAKE_CORE: RefCell<Option<MakeCore>> = const { RefCell::new(None) };
}

/// Gives all further sandboxes of this thread student servers. `make` is told the number of one
/// server, and those of all.
pub fn use_student_servers<C: StudentCore + 'static>(
    make: impl Fn(ServerId, &[ServerId]) -> C + 'static,
) {
    MAKE_CORE.set(Some(Box::new(move |id, all| Rc::new(RefCell::new(make(id, all))))));
}

/// Whether the sandboxes of this thread have student servers.
pub fn has_student_servers() -> bool {
    MAKE_CORE.with_borrow(Option::is_some)
}

pub(crate) fn new_core(id: ServerId, all: &[ServerId]) -> Option<SharedCore> {
    MAKE_CORE.with_borrow(|make| Some(make.as_ref()?(id, all)))
}

/// Refuses student servers an order about clocks, disks, slow state machines or members.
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
