//! Interventions are the orders that only a sandbox can carry out, such as holding an election
//! timer or dropping one message. This module defines and prints them, and `jangada-script` parses
//! them.
//!
//! Some interventions are for *students' servers*: the Raft implementations that students write for
//! `jangada exercise`.

use std::fmt::{self, Display, Formatter};
use std::num::NonZeroU64;
use std::time::Duration;

use jangada_museum::Bug;
use jangada_raft::{Index, Message, ServerId};

use super::Servers;
use super::text::Time;

/// An order that only a sandbox can carry out, because it needs direct access to the network, the
/// timers or the code of all servers. It appears as a line in the trace, but produces no
/// [`Event`](crate::Event).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Intervention {
    /// Switches off the extensions that the Raft paper does not have: pre-vote, check-quorum with
    /// leader stickiness, leases and fast failover.
    PaperRaft,
    /// Switches on one of the deliberate bugs of `jangada-museum` for this run; `None` switches it
    /// off.
    Bug(Option<Bug>),
    /// Sets the base latency of every link. A delay that is set for one link adds to it.
    Latency(Duration),
    /// Limits the entries in one `AppendEntries`.
    EntriesPerMessage(NonZeroU64),
    /// Holds, restarts or expires election timers.
    Timer {
        /// The servers whose timers are meant.
        servers: Servers,
        /// What is done to the timers.
        action: TimerAction,
    },
    /// Exchanges the disks of servers that are down with their spare disks. A server's spare begins
    /// as a copy of its disk, so the first swap only makes that copy, and the second rolls the disk
    /// back. With further swaps, the server and its clone take turns.
    SwapDisks(Servers),
    /// Limits the bandwidth of links, or removes the limit.
    Rate {
        /// The links that are limited.
        links: LinkSet,
        /// The limit of each link; `None` ends it.
        rate: Option<Rate>,
    },
    /// Drops, holds, releases, delivers or duplicates individual messages.
    Messages {
        /// What is done to the messages.
        action: MessageAction,
        /// Which messages are meant.
        choice: MessageChoice,
    },
    /// Hands commands to students' servers, as a client does.
    Request {
        /// The servers, which all get the same commands.
        servers: Servers,
        /// The number of commands.
        count: u64,
    },
    /// Calls the key-value service of students' servers.
    Call {
        /// The servers, which all get the same call.
        servers: Servers,
        /// The call.
        call: ServiceCall,
    },
}

/// A call of a student's key-value service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServiceCall {
    /// The number of the client.
    pub client: u64,
    /// What the client asks for.
    pub action: ServiceAction,
}

/// What a client of a key-value service asks for. The first text is the key, the second the value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ServiceAction {
    /// Reads the value of a key.
    Get(String),
    /// Replaces the value of a key.
    Put(String, String),
    /// Adds to the end of the value of a key.
    Append(String, String),
    /// Repeats the client's request with this sequence number, or else its latest one.
    Retry(Option<u64>),
}

/// What is done to election timers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimerAction {
    /// The timers do not expire by themselves, not even after a restart.
    Hold,
    /// The timers run again, with a new timeout.
    Run,
    /// The timers expire now. A timer that is held stays held afterwards.
    Expire,
}

/// The links from one side to the other, and perhaps back.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LinkSet {
    /// The senders.
    pub from: Servers,
    /// The receivers.
    pub to: Servers,
    /// Whether the links in the other direction are meant, too.
    pub both_ways: bool,
}

/// The bandwidth limit of a link, and the size of its send queues.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rate {
    /// The bandwidth. A link has two connections, which share it: one for consensus messages, and
    /// one for bulk data.
    pub bits_per_second: NonZeroU64,
    /// The maximum number of bytes that can be queued on each of the two connections.
    pub queue: u64,
}

/// What an intervention does to a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MessageAction {
    /// The message is lost.
    Drop,
    /// The message stays in the network, even if its sender or its receiver crashes.
    Hold,
    /// A held message goes on its way.
    Release,
    /// The message arrives now.
    Deliver,
    /// A copy of the message arrives shortly after it, under a new message number.
    Duplicate,
}

/// The messages that an intervention applies to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MessageChoice {
    /// The message in flight with this number.
    Number(u64),
    /// The oldest matching message in flight, or else the next matching message that is sent.
    Next(MessageFilter),
    /// All matching messages in flight. Dropping, holding and duplicating also apply to future
    /// messages, until a `release` ends that.
    Every(MessageFilter),
}

/// Selects messages by their kind and their link.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MessageFilter {
    /// One of [`MESSAGE_KINDS`].
    pub kind: &'static str,
    /// If set, the filter matches only an `AppendEntries` that carries the entry with this index.
    pub entry: Option<Index>,
    /// The links on which the messages travel.
    pub links: LinkSet,
}

/// The kinds of messages that a filter can select. `message` matches any message. `heartbeat` and
/// `entries` match an `AppendEntries` without and with entries. The others are the names in the
/// trace.
pub const MESSAGE_KINDS: [&str; 16] = [
    "message",
    "RequestVote",
    "RequestVoteReply",
    "RequestPreVote",
    "RequestPreVoteReply",
    "AppendEntries",
    "AppendEntriesReply",
    "InstallSnapshot",
    "InstallSnapshotReply",
    "ReadIndex",
    "ReadIndexReply",
    "TimeoutNow",
    "Rejoin",
    "RejoinReply",
    "heartbeat",
    "entries",
];

/// Returns the name of a message, as in the trace.
pub(crate) fn kind_of(message: &Message) -> &'static str {
    match message {
        Message::RequestVote(request) if request.pre_vote => "RequestPreVote",
        Message::RequestVote(_) => "RequestVote",
        Message::RequestVoteReply(reply) if reply.pre_vote => "RequestPreVoteReply",
        Message::RequestVoteReply(_) => "RequestVoteReply",
        Message::AppendEntries(_) => "AppendEntries",
        Message::AppendEntriesReply(_) => "AppendEntriesReply",
        Message::InstallSnapshot(_) => "InstallSnapshot",
        Message::InstallSnapshotReply(_) => "InstallSnapshotReply",
        Message::ReadIndex(_) => "ReadIndex",
        Message::ReadIndexReply(_) => "ReadIndexReply",
        Message::TimeoutNow(_) => "TimeoutNow",
        Message::Rejoin(_) => "Rejoin",
        Message::RejoinReply(_) => "RejoinReply",
    }
}

impl Intervention {
    /// Returns every selection of servers in the intervention.
    pub fn servers_mut(&mut self) -> Vec<&mut Servers> {
        match self {
            Self::SwapDisks(servers)
            | Self::Request { servers, .. }
            | Self::Call { servers, .. }
            | Self::Timer { servers, .. } => vec![servers],
            Self::Rate { links, .. }
            | Self::Messages {
                choice:
                    MessageChoice::Next(MessageFilter { links, .. })
                    | MessageChoice::Every(MessageFilter { links, .. }),
                ..
            } => vec![&mut links.from, &mut links.to],
            _ => Vec::new(),
        }
    }

    /// Returns whether the intervention configures the whole cluster, as `raft paper` does, rather
    /// than making something happen to particular servers or messages.
    pub fn is_setting(&self) -> bool {
        matches!(
            self,
            Self::PaperRaft | Self::Bug(_) | Self::Latency(_) | Self::EntriesPerMessage(_)
        )
    }
}

impl LinkSet {
    /// Every link of the cluster.
    pub const ALL: Self = Self { from: Servers::All, to: Servers::All, both_ways: false };

    /// Returns whether the set contains the link from `from` to `to`. The selections `leader` and
    /// `followers` must already have been replaced by IDs, because here they match any server.
    pub(crate) fn contains(&self, from: ServerId, to: ServerId) -> bool {
        let includes = |side: &Servers, id| match side {
            Servers::Only(ids) => ids.contains(&id),
            Servers::All | Servers::Leader | Servers::Followers => true,
        };
        let connects = |from, to| includes(&self.from, from) && includes(&self.to, to);
        from != to && (connects(from, to) || (self.both_ways && connects(to, from)))
    }
}

impl Rate {
    /// The default queue size in bytes, which is that of a real connection between processes.
    pub const QUEUE: u64 = 24 << 20;
    /// The units of bandwidth, each with its value in bits per second, largest first.
    pub const UNITS: [(&str, u64); 4] =
        [("Gbit", 1_000_000_000), ("Mbit", 1_000_000), ("kbit", 1_000), ("bit", 1)];
    /// The units of queue sizes, each with its value in bytes, largest first.
    const QUEUE_UNITS: [(&str, u64); 3] = [("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

    /// Returns a limit with the default queue size, or `None` if `bits_per_second` is zero.
    pub fn new(bits_per_second: u64) -> Option<Self> {
        Some(Self { bits_per_second: NonZeroU64::new(bits_per_second)?, queue: Self::QUEUE })
    }
}

impl MessageFilter {
    /// Returns a filter that matches every message on these links.
    pub fn any(links: LinkSet) -> Self {
        Self { kind: "message", entry: None, links }
    }

    /// Returns whether the filter selects `message` on the link from `from` to `to`.
    pub(crate) fn matches(&self, from: ServerId, to: ServerId, message: &Message) -> bool {
        // The indexes of the entries that the message carries, if it is an `AppendEntries`.
        let entries = match message {
            Message::AppendEntries(append) => Some(append.prev_log.index.next()..=append.last),
            _ => None,
        };
        let is_of_kind = match self.kind {
            "message" => true,
            "heartbeat" => entries.as_ref().is_some_and(std::ops::RangeInclusive::is_empty),
            "entries" => entries.as_ref().is_some_and(|entries| !entries.is_empty()),
            kind => kind == kind_of(message),
        };
        let carries_entry = |index| entries.is_some_and(|entries| entries.contains(&index));
        is_of_kind && self.entry.is_none_or(carries_entry) && self.links.contains(from, to)
    }

    /// Returns whether this filter matches every message between `servers` that `other` matches.
    pub(crate) fn covers(&self, other: &Self, servers: &[ServerId]) -> bool {
        let covers_kind = match (self.kind, other.kind) {
            ("message", _) | ("AppendEntries", "heartbeat" | "entries") => true,
            (own_kind, other_kind) => own_kind == other_kind,
        };
        let covers_entry = self.entry.is_none_or(|entry| other.entry == Some(entry));
        // Each link that `other` selects must be selected by this filter too.
        let covers_link = |(from, to): (ServerId, ServerId)| {
            self.links.contains(from, to) || !other.links.contains(from, to)
        };

        let mut all_links = servers.iter().flat_map(|from| servers.iter().map(|to| (*from, *to)));
        covers_kind && covers_entry && all_links.all(covers_link)
    }
}

impl Display for Intervention {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::PaperRaft => f.write_str("raft paper"),
            Self::Bug(Some(bug)) => write!(f, "bug {bug}"),
            Self::Bug(None) => f.write_str("bug none"),
            Self::Latency(latency) => write!(f, "latency {}", Time(*latency)),
            Self::EntriesPerMessage(count) => write!(f, "entries-per-message {count}"),
            Self::Timer { servers, action } => {
                let action = match action {
                    TimerAction::Hold => "hold",
                    TimerAction::Run => "run",
                    TimerAction::Expire => "expire",
                };
                write!(f, "timer {servers} {action}")
            }
            Self::SwapDisks(servers) => write!(f, "disk-swap {servers}"),
            Self::Request { servers, count: 1 } => write!(f, "request {servers}"),
            Self::Request { servers, count } => write!(f, "request {servers} commands {count}"),
            Self::Call { servers, call: ServiceCall { client, action } } => {
                write!(f, "request {servers} client {client} {action}")
            }
            Self::Rate { links, rate: Some(rate) } => write!(f, "rate {links} {rate}"),
            Self::Rate { links, rate: None } => write!(f, "rate {links} unlimited"),
            Self::Messages { action, choice } => write!(f, "{action} {choice}"),
        }
    }
}

impl Display for ServiceAction {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Get(key) => write!(f, "get {key}"),
            Self::Put(key, value) => write!(f, "put {key} {value}"),
            Self::Append(key, value) => write!(f, "append {key} {value}"),
            Self::Retry(None) => f.write_str("retry"),
            Self::Retry(Some(sequence)) => write!(f, "retry {sequence}"),
        }
    }
}

impl Display for LinkSet {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.from, if self.both_ways { "<->" } else { "->" }, self.to)
    }
}

impl Display for Rate {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        // Formats an amount in the largest unit that needs no fraction.
        let in_units = |amount: u64, units: &[(&str, u64)]| {
            let unit = units.iter().find(|(_, unit)| amount.is_multiple_of(*unit));
            let (name, unit) = unit.expect("invariant: the last unit is 1");
            format!("{}{name}", amount / unit)
        };
        f.write_str(&in_units(self.bits_per_second.get(), &Self::UNITS))?;
        match self.queue {
            Self::QUEUE => Ok(()),
            queue => write!(f, " queue {}", in_units(queue, &Self::QUEUE_UNITS)),
        }
    }
}

impl Display for MessageAction {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Drop => "drop",
            Self::Hold => "hold",
            Self::Release => "release",
            Self::Deliver => "deliver",
            Self::Duplicate => "duplicate",
        })
    }
}

impl Display for MessageChoice {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (word, MessageFilter { kind, entry, links }) = match self {
            Self::Number(number) => return write!(f, "message {number}"),
            Self::Next(filter) => ("next", filter),
            Self::Every(filter) => ("every", filter),
        };
        write!(f, "{word} {kind}")?;
        if let Some(entry) = entry {
            write!(f, " with {entry}")?;
        }
        if *links == LinkSet::ALL { Ok(()) } else { write!(f, " {links}") }
    }
}
