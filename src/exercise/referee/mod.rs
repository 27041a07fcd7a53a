//! A [`Referee`] compares each step of one server of a student's Raft with figure 2 of the Raft
//! paper. A *step* is one event and the program's answer to it. The referee knows only what that
//! server knows, so it can name a mistake in the step that makes it, whether or not the mistake
//! does harm in this run.
//!
//! The referee allows what the figure leaves open, such as when a leader sends entries, and how
//! many. *Relaxed mode* (`--relaxed`) is for designs beyond the paper. There, the referee checks
//! only what a server applies, saves and compacts, and leaves safety to the sandbox's invariant
//! monitor.
//!
//! Each check returns a `Verdict`: `Ok`, or the rule that was broken. `require!(condition, RULE,
//! text)` returns such an error unless the condition holds. Brackets after the rule name a safe
//! design that would also break it.

mod apply;
mod election;
mod follower;
mod leader;
mod restart;
pub(crate) mod rules;
mod snapshot;
mod terms;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jangada_raft::ServerId;

use self::leader::Progress;
use self::restart::Promises;
use self::rules::{Verdict, require};
pub(crate) use self::snapshot::state_after;
use crate::protocol::{Answer, Event, Message, Role, State};
use crate::stage::Mode;

/// The maximum number of requests that a server may send in reaction to messages, per second.
const MAX_REQUESTS: usize = 2000;

pub(crate) struct Referee {
    pub(crate) id: ServerId,
    pub(crate) peers: Vec<ServerId>,
    pub(crate) mode: Mode,
    /// The latest state, always with its whole log.
    pub(crate) state: State,
    /// How many entries the server has applied since it started.
    pub(crate) applied: usize,
    /// The leader of the server's current term, if the server knows it.
    pub(crate) leader: Option<ServerId>,
    /// The peers that have granted the server their votes in its current term.
    votes: BTreeSet<ServerId>,
    /// The peers that have refused their votes.
    refusals: BTreeSet<ServerId>,
    /// If the server leads its current term, the progress of replication to each follower.
    progress: BTreeMap<ServerId, Progress>,
    /// Tracks the state that the server must still have after a crash.
    promises: Promises,
    /// The second of the run in which the latest step happened.
    current_second: u64,
    /// The number of requests in that second that count towards [`MAX_REQUESTS`].
    requests_this_second: usize,
}

/// One step of a server.
struct Step<'a> {
    now: Duration,
    event: &'a Event,
    answer: &'a Answer,
    before: &'a State,
    after: &'a State,
}

impl Step<'_> {
    fn received(&self) -> Option<(ServerId, &Message)> {
        let Event::Message { from, message } = self.event else { return None };
        Some((*from, &message.message))
    }

    /// Returns the received message, unless it is from an earlier term.
    fn current(&self) -> Option<(ServerId, &Message)> {
        self.received().filter(|(_, message)| message.term() >= self.before.current_term)
    }

    fn sent(&self) -> impl Iterator<Item = (ServerId, &Message)> {
        self.answer.send.iter().map(|it| (it.to, &it.message.message))
    }

    /// Returns the sent messages that are replies. `Message::agrees` is `None` for a request.
    fn replies(&self) -> impl Iterator<Item = (ServerId, &Message)> {
        self.sent().filter(|(_, message)| message.agrees().is_some())
    }

    /// Whether the server grants a vote, or replies with success.
    fn agrees(&self) -> bool {
        self.replies().any(|(_, reply)| reply.agrees() == Some(true))
    }

    fn is_elected(&self) -> bool {
        self.before.role != Role::Leader && self.after.role == Role::Leader
    }
}

impl Referee {
    pub(crate) fn new(id: ServerId, peers: Vec<ServerId>, mode: Mode) -> Self {
        Self {
            id,
            peers,
            mode,
            state: State::default(),
            applied: 0,
            leader: None,
            votes: BTreeSet::new(),
            refusals: BTreeSet::new(),
            progress: BTreeMap::new(),
            promises: Promises::default(),
            current_second: 0,
            requests_this_second: 0,
        }
    }

    /// Records a step, and returns the first rule that it breaks. `after` is the
    /// state in the answer, [completed](Self::complete) with the log entries that the answer omits.
    pub(crate) fn judge(
        &mut self,
        now: Duration,
        event: &Event,
        answer: &Answer,
        after: State,
    ) -> Verdict {
        let before = std::mem::take(&mut self.state);

        // Forget what does not survive a restart or a new term.
        let starts = matches!(event, Event::Start { .. });
        if starts {
            self.applied = 0;
        }
        if starts || after.current_term != before.current_term {
            self.leader = None;
            self.votes.clear();
            self.refusals.clear();
            self.progress.clear();
        }

        let step = Step { now, event, answer, before: &before, after: &after };
        self.take_note(&step);
        let verdict = self.check(&step);
        self.promises.take_note(&step);
        // `first_applied` is the old count, or the snapshot's last index if the step restores one.
        self.applied = self.first_applied(&step) + answer.apply.len();
        self.state = after;
        verdict
    }

    /// Whether the server has sent more than [`MAX_REQUESTS`] in the current second.
    pub(crate) fn is_flooding(&self) -> bool {
        self.requests_this_second > MAX_REQUESTS
    }

    /// Checks that the server has saved its persistent state before sending a message. `restored`
    /// is the state with which the server would restart if it crashed right after sending.
    pub(crate) fn check_restored(&self, restored: &State) -> Verdict {
        if restored.persistent() == self.state.persistent() {
            return Ok(());
        }
        let what = |lost: &str| format!("sends a message, but would restart without its {lost}");
        Err(self.promises.loss(&self.state, restored, what))
    }

    /// Records what the server learns in a step: votes, its leader, and its followers' progress.
    /// Also counts the requests that the server sends.
    fn take_note(&mut self, step: &Step<'_>) {
        match step.received().filter(|(_, message)| message.term() == step.after.current_term) {
            Some((from, &Message::RequestVoteReply { vote_granted, .. })) => {
                let voters = if vote_granted { &mut self.votes } else { &mut self.refusals };
                voters.insert(from);
            }
            Some((from, message))
                if message.is_from_leader() && step.after.role == Role::Follower =>
            {
                self.leader = Some(from);
            }
            _ => {}
        }
        if step.after.role == Role::Leader {
            self.leader = Some(self.id);
            for peer in &self.peers {
                self.progress.entry(*peer).or_default().take_note(*peer, step);
            }
        }

        // Count the requests that are sent in reaction to a message.
        if self.current_second != step.now.as_secs() {
            self.current_second = step.now.as_secs();
            self.requests_this_second = 0;
        }
        if step.received().is_some() {
            self.requests_this_second += step.sent().count() - step.replies().count();
        }
    }

    /// Checks all rules. One mistake may break several, so they are ordered such that the first
    /// broken rule names the cause.
    fn check(&self, step: &Step<'_>) -> Verdict {
        if let Event::Start { .. } = step.event {
            self.promises.check_start(step)?;
            require!(
                step.answer.send.is_empty() || self.mode.is_relaxed,
                START["a message at the start"],
                "sends a message as it starts"
            );
        } else if !self.mode.is_relaxed {
            self.check_figure_2(step)?;
        }
        self.check_compaction(step)?;
        require!(
            !self.is_flooding() || self.mode.is_relaxed,
            STORM,
            "floods the network with more than {MAX_REQUESTS} requests a second"
        );
        self.check_applied(step)
    }

    fn check_figure_2(&self, step: &Step<'_>) -> Verdict {
        terms::check(step)?;
        self.check_election(step)?;
        snapshot::check_change(step)?;
        match step.current() {
            Some((_, Message::AppendEntries(request))) => follower::check(step, request),
            Some((_, Message::InstallSnapshot { snapshot, .. })) => {
                snapshot::check_install(step, snapshot)
            }
            _ => self.check_leader(step),
        }
    }

    /// Whether this server together with `others` other servers is a majority.
    fn is_majority(&self, others: usize) -> bool {
        others + 1 >= jangada_raft::internal::majority(self.peers.len() + 1)
    }

    /// Returns a peer to which a step sends no request.
    fn left_out(&self, step: &Step<'_>) -> Option<ServerId> {
        let is_request = |message: &Message| message.agrees().is_none();
        let is_asked = |peer| step.sent().any(|(to, message)| to == peer && is_request(message));
        self.peers.iter().copied().find(|peer| !is_asked(*peer))
    }
}
