//! Lists the reasons for which an order (a console command such as `crash 2`) is refused. The
//! console shows these texts, so most of them also say what to do instead.

use jangada_raft::{ChangeRefusal, HandoverRefusal, ServerId, TimingError};
use jangada_storage::StorageError;

use super::text::format_ranges;
use crate::runtime::clock::LocalClock;

/// Why an order was refused. A refused order has changed nothing, except that after
/// [`Unknown`](Self::Unknown) it may have taken effect.
///
/// The error messages refer to orders in the console's syntax. For example, `recover 1` is
/// [`Order::Recover`](super::Order::Recover).
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OrderError {
    /// No server has this number.
    #[error("there is no {server}: the servers are {}", format_ranges(servers))]
    NoSuchServer {
        /// The number that was asked for.
        server: ServerId,
        /// All servers, in order.
        servers: Vec<ServerId>,
    },
    /// No server leads at the moment.
    #[error("no server leads at the moment; `wait leader` waits for one")]
    NoLeader,
    /// The order needs a running server, and this one is down.
    #[error("{0} is down; `recover {n}` starts it again", n = .0.0)]
    Down(ServerId),
    /// The server cannot start from its disk.
    #[error(
        "{0} cannot start: {1}{next}",
        next = if .1.must_join_again() { format!("; use `rejoin {}`", .0.0) } else { String::new() }
    )]
    Failed(ServerId, StorageError),
    /// The server's disk is plain memory, which cannot simulate this fault.
    #[error(
        "the disk of {0} is plain memory, which cannot have this fault; use `disks simulated` at \
         the top of a scenario, or `jangada --disks simulated`"
    )]
    MemoryDisk(ServerId),
    /// The order is meant to corrupt data in a way that the server can detect, but the disk has no
    /// such data yet. The server would mistake any damage for a write that a crash has torn.
    #[error(
        "the disk of {0} has no data yet whose loss could be detected; try again after a write"
    )]
    NothingToHarm(ServerId),
    /// The order needs a server that is down, and this one runs.
    #[error("{0} is running; use `crash {n}` or `stop {n}` first", n = .0.0)]
    MustBeDown(ServerId),
    /// The server is already running.
    #[error("{0} is already running")]
    Running(ServerId),
    /// The server is paused, and does not react to orders.
    #[error("{0} is paused; use `resume {n}` first", n = .0.0)]
    Paused(ServerId),
    /// The order is about the link between a server and itself.
    #[error("{0} has no link to itself")]
    OwnLink(ServerId),
    /// The probability is not from 0 to 1.
    #[error("a probability must be from 0 to 1")]
    Probability,
    /// The clock rate is out of range.
    #[error("the rate of a clock must be from {} to {}", LocalClock::RATES.0, LocalClock::RATES.1)]
    ClockRate,
    /// A partition names this server twice.
    #[error("{0} is named twice; a server can be on only one side of a partition")]
    NamedTwice(ServerId),
    /// The timings are inconsistent.
    #[error(transparent)]
    Timing(#[from] TimingError),
    /// The leader refused the membership change.
    #[error("the members were not changed: {0}{hint}", hint = hint_for(.0))]
    Change(ChangeRefusal),
    /// The leader refused to hand over.
    #[error("the leadership was not transferred: {0}")]
    Handover(HandoverRefusal),
    /// None of the servers that are to start an election may lead.
    #[error("no election: {0}")]
    Election(HandoverRefusal),
    /// The leader was lost before it answered: the order may have been carried out.
    #[error("the leader was lost before it answered: check whether the command took effect")]
    Unknown,
    /// The state machine does not support snapshots.
    #[error("the state machine of this sandbox does not support snapshots")]
    NoSnapshots,
    /// The order takes one server at a time.
    #[error("only one server at a time: repeat the command for each of them")]
    OneAtATime,
    /// No cluster can be salvaged from the server's disk.
    #[error("cannot make a new cluster from {0}: {1}")]
    Unsalvaged(ServerId, String),
    /// No server can have this number.
    #[error("the number of a server must be from 1 to {}", ServerId::MAX_NUMBER)]
    Number,
    /// The server can start from its disk, so it need not rejoin.
    #[error("the disk of {0} is not lost; `recover {n}` starts it", n = .0.0)]
    NotLost(ServerId),
    /// A process refused the order, or the order cannot be given to a process. The text says why.
    #[error("{0}")]
    Process(String),
    /// The sandbox has ended.
    #[error("the sandbox has ended")]
    Ended,
    /// No message in flight has this number.
    #[error("message {0} is not in flight; `messages` lists those that are")]
    NoSuchMessage(u64),
    /// Too many orders are waiting for a matching message to be sent. The number is the limit.
    #[error("{0} orders wait for messages, which is the limit; `release every message` ends them")]
    TooManyWaiting(usize),
    /// The order is about the election timer of a leader.
    #[error("{0} leads, and has no election timer; `timeout {n}` forces an election", n = .0.0)]
    NoElectionTimer(ServerId),
    /// The server must not start an election yet, because a leader's lease may rely on it.
    #[error(
        "a leader's lease may rely on {0} not standing for election yet; `timeout {n}` forces an \
         election, and `raft paper` has no leases",
        n = .0.0
    )]
    BacksLease(ServerId),
    /// The order switches on a deliberate bug, but this build has no such bugs, or does not allow
    /// them in real time.
    #[error(
        "a bug needs the laboratory and virtual time, as in `jangada --virtual`; or a program from `cargo \
         build --release --features museum`"
    )]
    NoMuseum,
    /// The servers of `jangada exercise` cannot carry out this order.
    #[error(
        "the servers of an exercise have only the basic Raft of the paper: `request leader` gives them a \
         command, and their processes, timers, links and messages take orders. `request ... \
         client` needs a scenario of the stage `kv`"
    )]
    NotInExercise,
    /// Only the servers of `jangada exercise` can carry out this order.
    #[error("`request` is for the servers of `jangada exercise`; these take `write NAME TEXT`")]
    OnlyInExercise,
}

/// Returns the advice to append to the message for `refusal`, or an empty string if there is none.
fn hint_for(refusal: &ChangeRefusal) -> &'static str {
    match refusal {
        ChangeRefusal::Member(_) => "; `recover` restarts a member that was killed",
        _ => "",
    }
}
