//! An exploration takes [`Bounds`], and returns a [`Report`] of what it has covered and found. This
//! module defines both, and their text.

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
    /// The voters that an operator requests from a leader, once, at any time; if empty, there is no
    /// membership change. Servers that are not initial members join with an empty disk. The total
    /// is limited to [`MOST_SERVERS`](Self::MOST_SERVERS).
    pub members: Vec<ServerId>,
    /// The last term that any server enters.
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

/// The progress of an exploration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    /// States reached.
    pub states: usize,
    /// The length of the longest path so far.
    pub depth: usize,
    /// Transitions that changed something.
    pub transitions: u64,
}

/// The result of an exploration.
#[derive(Clone, Debug)]
pub struct Report {
    /// The bounds.
    pub bounds: Bounds,
    /// The number of states reached. States that differ only in the IDs of servers count once. A
    /// state is not counted if a known state has the same servers and a superset of its messages.
    pub states: usize,
    /// States that differ in more than the messages in flight.
    pub configurations: usize,
    /// The length of the longest path.
    pub depth: usize,
    /// Transitions that changed something.
    pub transitions: u64,
    /// Distinct states of single servers.
    pub servers: usize,
    /// Distinct messages.
    pub messages: usize,
    /// Distinct states of the invariant monitor, which summarizes the history of a run.
    pub monitors: usize,
    /// Transitions by role and event.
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
    /// The maximum number of servers, because states are compared under all permutations.
    pub const MOST_SERVERS: u64 = 5;

    /// The total number of servers, including those that join.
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
        let count = |number: u64, one: &str, many: &str| match number {
            1 => format!("1 {one}"),
            _ => format!("{number} {many}"),
        };
        f.write_str(&count(self.servers, "server", "servers"))?;
        if !self.members.is_empty() {
            f.write_str(" that change to")?;
            self.members.iter().try_for_each(|member| write!(f, " {member}"))?;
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
