//! The explorer (the model checker for the Raft core) takes [`Bounds`], and returns a [`Report`] of
//! what it has covered and found. This module defines both types, and formats them for the user.

use std::collections::BTreeMap;
use std::fmt;

use jangada_invariants::Violation;
use jangada_raft::ServerId;

/// The bounds of an exploration. Messages are not bounded: each can arrive at any time, repeatedly,
/// in any order, or never.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bounds {
    /// The number of initial members, all of which vote; their IDs start at 1.
    pub servers: u64,
    /// The voters after a membership change, which an operator may request once, at any time. If
    /// the list is empty, there is no membership change. Servers that are not initial members join
    /// with an empty disk. The total number of servers is limited to
    /// [`MOST_SERVERS`](Self::MOST_SERVERS).
    pub members: Vec<ServerId>,
    /// The highest term that a server may enter.
    pub terms: u64,
    /// The total number of client commands, not counting the no-ops of leaders.
    pub entries: u8,
    /// The total number of crashes, of any server at any time.
    pub crashes: u8,
    /// Whether servers ask for pre-votes before they campaign (thesis 9.6).
    pub pre_vote: bool,
    /// The maximum number of states in memory, at 100 to 200 bytes each.
    pub states: usize,
}

/// The bounds that only jangada's own checks use: some allow more kinds of event, and others keep
/// the search feasible. The default changes nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ExtraBounds {
    /// Whether the initial members begin as `jangada init` leaves them, so that they must find out
    /// whether the cluster is new. A server that loses its disk may then be reinitialized, too.
    pub bootstrap: bool,
    /// The total number of lost disks. This needs at least three voters, at all times.
    pub lost_disks: u8,
    /// The total number of linearizable reads, at the leader or at a follower.
    pub reads: u8,
    /// The total number of snapshots that servers take; less than 128.
    pub snapshots: u8,
    /// The most entries in a log, including those that leaders add by themselves. A step that
    /// exceeds this bound is still checked, but the search ends there.
    pub log_entries: Option<u64>,
    /// Whether every write is durable at once, which leaves far fewer orders of events.
    pub instant_disks: bool,
}

/// The progress of an exploration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    /// The number of states reached so far.
    pub states: usize,
    /// The length of the longest path so far.
    pub depth: usize,
    /// The number of transitions so far that changed the state.
    pub transitions: u64,
}

/// The result of an exploration.
#[derive(Clone, Debug)]
pub struct Report {
    /// The bounds within which the exploration ran.
    pub bounds: Bounds,
    /// The number of states reached. States that differ only in the IDs of servers count once. A
    /// state is not counted if a known state has the same servers and a superset of its messages.
    pub states: usize,
    /// The number of distinct states if the messages in flight are ignored. This has nothing to do
    /// with Raft's membership configurations.
    pub configurations: usize,
    /// The length of the longest path.
    pub depth: usize,
    /// The number of transitions that changed the state.
    pub transitions: u64,
    /// The number of distinct states of individual servers.
    pub servers: usize,
    /// The number of distinct messages.
    pub messages: usize,
    /// The number of distinct states of the invariant monitor, which summarizes the history of a
    /// run.
    pub monitors: usize,
    /// The number of transitions for each role and event, under labels such as `leader: heartbeat`.
    pub coverage: BTreeMap<String, u64>,
    /// How the exploration ended.
    pub verdict: Verdict,
}

/// How an exploration ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// All states within the bounds were explored, and every property holds.
    Complete,
    /// Every property held until the maximum number of states was reached.
    StateLimitReached,
    /// A property was violated.
    Violated {
        /// The violated property, and how it is violated.
        violation: Violation,
        /// One of the shortest counterexamples, with a line for each event.
        path: Vec<String>,
    },
}

impl Bounds {
    /// The maximum number of servers. It is low because the explorer compares states under all
    /// permutations of the server IDs, of which five servers already have 120.
    pub const MOST_SERVERS: u64 = 5;

    /// Returns the total number of servers, including those that join.
    pub(crate) fn all_servers(&self) -> u64 {
        self.members.iter().map(|member| member.0).fold(self.servers, u64::max)
    }
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            servers: 3,
            members: Vec::new(),
            terms: 2,
            entries: 0,
            crashes: 1,
            pre_vote: false,
            states: 20_000_000,
        }
    }
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = |number: u64, singular: &str, plural: &str| match number {
            1 => format!("1 {singular}"),
            _ => format!("{number} {plural}"),
        };
        f.write_str(&count(self.servers, "server", "servers"))?;
        if !self.members.is_empty() {
            f.write_str(" that change to")?;
            for member in &self.members {
                write!(f, " {member}")?;
            }
        }

        let terms = count(self.terms, "term", "terms");
        let commands = count(self.entries.into(), "command", "commands");
        let crashes = count(self.crashes.into(), "crash", "crashes");
        let pre_vote = if self.pre_vote { ", pre-vote" } else { "" };
        write!(f, ", {terms}, {commands}, {crashes}{pre_vote}")
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.verdict {
            Verdict::Complete => {
                writeln!(f, "complete: every property holds within {}", self.bounds)?;
            }
            Verdict::StateLimitReached => writeln!(
                f,
                "not complete: every property holds so far, but there are more than {} states \
                 within {}; use smaller bounds, or allow more states",
                self.bounds.states, self.bounds
            )?,
            Verdict::Violated { violation, path } => {
                writeln!(f, "{violation}")?;
                for (number, line) in path.iter().enumerate() {
                    writeln!(f, "{:4}. {line}", number + 1)?;
                }
            }
        }
        writeln!(
            f,
            "{} states ({} without the messages), depth {}, {} transitions",
            self.states, self.configurations, self.depth, self.transitions
        )?;
        write!(
            f,
            "{} states of single servers, {} messages, {} histories",
            self.servers, self.messages, self.monitors
        )
    }
}
