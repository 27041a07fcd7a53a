//! An [`Order`] is a command to the supervisor of a sandbox, such as crashing a server, cutting a
//! link or adding a member. This module defines orders, and how they select their [`Servers`].

mod error;
mod intervention;
pub mod text;

use std::time::Duration;

use easy_ext::ext;
use jangada_raft::{ServerId, Timing};
use jangada_storage::DiskFault;

pub use error::OrderError;
pub(crate) use intervention::kind_of;
pub use intervention::{
    Intervention, LinkSet, MESSAGE_KINDS, MessageAction, MessageChoice, MessageFilter, Rate,
    ServiceAction, ServiceCall, TimerAction,
};

/// The servers that an order is for, resolved when it is carried out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Servers {
    /// Every server of the cluster.
    All,
    /// The server that leads now. If several servers believe that they lead, this selects the one
    /// with the highest term.
    Leader,
    /// Every server that is up and is not the leader.
    Followers,
    /// These servers.
    Only(Vec<ServerId>),
}

/// The methods of [`Servers`] that only jangada's own crates use. They are not a stable API.
#[ext(ServersExt)]
pub impl Servers {
    /// Returns the IDs of the selected servers, out of `all` that exist. Each ID appears only once,
    /// because starting a server twice would run two instances of it.
    fn resolve(
        &self,
        all: Vec<ServerId>,
        leader: Option<ServerId>,
        is_up: impl Fn(ServerId) -> bool,
    ) -> Result<Vec<ServerId>, OrderError> {
        match self {
            Servers::All => Ok(all),
            Servers::Leader => Ok(vec![leader.ok_or(OrderError::NoLeader)?]),
            Servers::Followers => {
                Ok(all.into_iter().filter(|id| Some(*id) != leader && is_up(*id)).collect())
            }
            Servers::Only(ids) => match ids.iter().find(|id| !all.contains(id)) {
                Some(id) => Err(OrderError::NoSuchServer { server: *id, servers: all }),
                None => Ok(all.into_iter().filter(|id| ids.contains(id)).collect()),
            },
        }
    }

    /// Calls `get` for each server in `resolved`, the IDs that this selection stands for, and
    /// returns the values.
    ///
    /// If `get` returns `None` for a server, this method fails with `error` for that server. Only
    /// the selection `all` skips such servers instead.
    fn select<T>(
        &self,
        resolved: Vec<ServerId>,
        get: impl Fn(ServerId) -> Option<T>,
        error: fn(ServerId) -> OrderError,
    ) -> Result<Vec<T>, OrderError> {
        let results = resolved.into_iter().map(|id| get(id).ok_or_else(|| error(id)));
        let skips_missing = *self == Servers::All;
        results.filter(|result| result.is_ok() || !skips_missing).collect()
    }
}

impl From<ServerId> for Servers {
    fn from(server: ServerId) -> Self {
        Servers::Only(vec![server])
    }
}

impl From<Vec<ServerId>> for Servers {
    fn from(servers: Vec<ServerId>) -> Self {
        Servers::Only(servers)
    }
}

/// Records which servers an order meant by the words `leader` and `followers`, at the moment when
/// it was carried out.
///
/// For example, if S1 leads when `crash leader` is carried out, this value displays as `leader:
/// S1`. It displays as an empty text if the order has neither word.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Meant(pub(crate) Vec<(Servers, Vec<ServerId>)>);

impl Meant {
    /// Resolves each `leader` and `followers` among `selections`, and ignores the other selections.
    pub(crate) fn of(
        selections: Vec<&mut Servers>,
        resolve: impl Fn(&Servers) -> Result<Vec<ServerId>, OrderError>,
    ) -> Self {
        let words = selections
            .into_iter()
            .filter(|selection| matches!(selection, Servers::Leader | Servers::Followers));
        let mut meant: Vec<_> =
            words.filter_map(|word| Some((word.clone(), resolve(word).ok()?))).collect();
        // An order may use a word twice, as in `cut followers -> followers`.
        meant.dedup();
        Self(meant)
    }
}

/// The methods of [`Meant`] that only jangada's own crates use. They are not a stable API.
#[ext(MeantExt)]
pub impl Meant {
    /// Resolves `leader` and `followers` in an order. A word that cannot be resolved is left out,
    /// because such an order is refused anyway.
    fn by(order: &Order, resolve: impl Fn(&Servers) -> Result<Vec<ServerId>, OrderError>) -> Self {
        Self::of(order.clone().servers_mut(), resolve)
    }
}

/// A command to the supervisor, which always responds to it.
#[derive(Clone, PartialEq, Debug)]
pub enum Order {
    /// Adds this latency to every message that the servers handle, without reordering them.
    Speed {
        /// The servers.
        servers: Servers,
        /// The added latency. The console calls zero `fast`.
        latency: Duration,
    },
    /// Crashes the servers: whatever their disks have not synced is lost, and so is every message
    /// in flight to them.
    Crash(Servers),
    /// Restarts crashed servers from what their disks hold.
    Recover(Servers),
    /// Pauses the servers, as SIGSTOP does.
    Pause(Servers),
    /// Resumes paused servers.
    Resume(Servers),
    /// Stops the servers gracefully: what they have written is synced first.
    Stop(Servers),
    /// Starts stopped servers again.
    Start(Servers),
    /// Cuts every link between servers of different groups, in both directions. Servers that no
    /// group names form one more group.
    Partition(Vec<Servers>),
    /// Cuts the links from one side to the other, in this direction only.
    Cut {
        /// Senders.
        from: Servers,
        /// Receivers.
        to: Servers,
    },
    /// Adds latency to the links from one side to the other; zero removes it.
    Delay {
        /// Senders.
        from: Servers,
        /// Receivers.
        to: Servers,
        /// The added latency.
        latency: Duration,
        /// Each message is delayed by up to this much more, drawn at random.
        jitter: Duration,
    },
    /// Drops messages at random on the links from one side to the other.
    Loss {
        /// Senders.
        from: Servers,
        /// Receivers.
        to: Servers,
        /// The probability, from 0 to 1.
        probability: f64,
    },
    /// Duplicates messages at random on the links from one side to the other.
    Duplicate {
        /// Senders.
        from: Servers,
        /// Receivers.
        to: Servers,
        /// The probability, from 0 to 1.
        probability: f64,
    },
    /// Reorders messages at random on the links from one side to the other.
    Reorder {
        /// Senders.
        from: Servers,
        /// Receivers.
        to: Servers,
        /// The probability, from 0 to 1, that a message is held back and later ones may overtake
        /// it.
        probability: f64,
    },
    /// Removes every rule from every link: cuts, latency, loss, duplication, reordering, rates, and
    /// orders about single messages. Held messages go on their way.
    Heal,
    /// Removes every rule from the links from one side to the other.
    HealLinks {
        /// Senders.
        from: Servers,
        /// Receivers.
        to: Servers,
    },
    /// Makes the servers start an election now. Voters take part even if they have recently heard
    /// from a leader.
    Timeout(Servers),
    /// Sets how long the servers' disks take for a sync; zero is immediate.
    DiskLatency {
        /// The servers.
        servers: Servers,
        /// Time for one sync.
        latency: Duration,
    },
    /// Stalls the servers' disks: no sync completes until they are given another latency.
    DiskStall(Servers),
    /// Injects a fault into the servers' disks. With `all` and `followers`, disks that cannot
    /// simulate the fault are skipped. The order is refused if no disk can simulate it, or if the
    /// disk of an explicitly named server cannot.
    DiskFault {
        /// The servers.
        servers: Servers,
        /// The fault.
        fault: DiskFault,
    },
    /// Sets how long the servers' state machines take to apply a batch of entries; zero is
    /// immediate.
    ApplyLatency {
        /// The servers.
        servers: Servers,
        /// Time for one batch.
        latency: Duration,
    },
    /// Stalls the servers' state machines: they apply nothing until they are given another latency.
    ApplyStall(Servers),
    /// Sets the rate of the servers' clocks, which go on from the time that they show.
    ClockRate {
        /// The servers.
        servers: Servers,
        /// Seconds that the clocks count in one second, from 0.01 to 100; 1 is accurate. Exact to a
        /// millionth.
        rate: f64,
    },
    /// Sets the servers' clocks forward or back, once.
    ClockJump {
        /// The servers.
        servers: Servers,
        /// The size of the jump.
        by: Duration,
        /// Whether the clocks are set back rather than forward.
        back: bool,
    },
    /// Sets the range of election timeouts on every server.
    ElectionTimeout {
        /// The shortest election timeout.
        min: Duration,
        /// The longest election timeout.
        max: Duration,
    },
    /// Sets the interval of a leader's heartbeats on every server.
    Heartbeat(Duration),
    /// Makes the servers take a snapshot of what they have applied, and compact their logs.
    Snapshot(Servers),
    /// Adds a member. If there is no server with this number, it is created. It starts as a
    /// learner, and votes once it has caught up. The order is done when the leader has begun the
    /// change.
    Add {
        /// The server.
        server: ServerId,
        /// Whether it stays a learner, which receives the log and never votes.
        learner: bool,
    },
    /// Removes a server from the members. It keeps running.
    Remove(Servers),
    /// Makes exactly these servers the voters. Those that are not members are added, as by
    /// [`Add`](Self::Add).
    Members(Vec<ServerId>),
    /// Sets the servers' priority as the leader: 1 is the default, and a server with 0 never leads.
    Priority {
        /// The servers.
        servers: Servers,
        /// The priority.
        priority: u8,
    },
    /// Makes the leader hand over to the given server, or with `None` to the most suitable server.
    Transfer(Option<ServerId>),
    /// Formats the disks of servers that are down, and starts the servers. Each disk must be lost
    /// or corrupted, or belong to another cluster. The servers rejoin the cluster, and recover from
    /// a quorum before they vote.
    Rejoin(Servers),
    /// Creates a new cluster from one server that is down, for when the majority is lost
    /// permanently. The cluster has a new identity, and this server as its only member. Everything
    /// in the server's log counts as committed, and any data that the server lacks is lost.
    Salvage(ServerId),
}

/// The methods of [`Order`] that only jangada's own crates use. They are not a stable API.
#[ext(OrderExt)]
pub impl Order {
    /// Returns `timing` with the election timeouts or the heartbeat interval that this order sets.
    /// Any other order leaves `timing` unchanged.
    ///
    /// # Errors
    /// If the result is inconsistent.
    fn change_timing(&self, timing: Timing) -> Result<Timing, OrderError> {
        let timing = match *self {
            Order::ElectionTimeout { min, max } => {
                Timing { election_timeout_min: min, election_timeout_max: max, ..timing }
            }
            Order::Heartbeat(heartbeat) => Timing { heartbeat, ..timing },
            _ => timing,
        };
        timing.check()?;
        Ok(timing)
    }

    /// Returns every selection of servers in the order.
    fn servers_mut(&mut self) -> Vec<&mut Servers> {
        match self {
            Order::Speed { servers, .. }
            | Order::Crash(servers)
            | Order::Recover(servers)
            | Order::Pause(servers)
            | Order::Resume(servers)
            | Order::Stop(servers)
            | Order::Start(servers)
            | Order::Timeout(servers)
            | Order::DiskLatency { servers, .. }
            | Order::DiskStall(servers)
            | Order::DiskFault { servers, .. }
            | Order::ApplyLatency { servers, .. }
            | Order::ApplyStall(servers)
            | Order::ClockRate { servers, .. }
            | Order::ClockJump { servers, .. }
            | Order::Snapshot(servers)
            | Order::Remove(servers)
            | Order::Priority { servers, .. }
            | Order::Rejoin(servers) => vec![servers],
            Order::Cut { from, to }
            | Order::HealLinks { from, to }
            | Order::Delay { from, to, .. }
            | Order::Loss { from, to, .. }
            | Order::Duplicate { from, to, .. }
            | Order::Reorder { from, to, .. } => vec![from, to],
            Order::Partition(groups) => groups.iter_mut().collect(),
            Order::Heal
            | Order::ElectionTimeout { .. }
            | Order::Heartbeat(_)
            | Order::Add { .. }
            | Order::Members(_)
            | Order::Transfer(_)
            | Order::Salvage(_) => Vec::new(),
        }
    }
}
