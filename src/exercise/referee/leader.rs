//! The referee's rules for how a student's leader appends, sends and commits entries (sections 5.3
//! and 5.4.2 of the Raft paper). They also check that no other server does these things by itself.
//!
//! A `Step` is one event and the program's answer, with the server's state `before` and `after` it.
//! `require!(condition, RULE, text)` reports a broken rule unless the condition holds. Brackets
//! after the rule name a safe design beyond the paper that would also break it, so that the student
//! can be advised to use `--relaxed`.
//!
//! The referee does not trust the leader's own `match_index`. It keeps a `Progress` for each
//! follower, which it derives from the messages. A follower *confirms* entries with a successful
//! reply. `step.current()` is the received message, unless it is from an earlier term.

use std::time::Duration;

use jangada_raft::ServerId;

use super::rules::{self, LAZY_COMMIT, Verdict, require};
use super::{Referee, Step};
use crate::protocol::{Append, Entry, Event, Message, Outcome, Role};

/// A leader is stuck if a lagging follower replies to this many heartbeats without any progress,
/// and `STUCK_AFTER_TIME` has passed.
const STUCK_AFTER_HEARTBEATS: u32 = 30;
const STUCK_AFTER_TIME: Duration = Duration::from_secs(2);
/// A leader breaks a rule if it resends just-confirmed entries this many times in a row.
const MAX_RESENDS: u32 = 5;
/// A leader may consider a follower unreachable after two heartbeats without a reply.
const CONTACT_TIMEOUT: Duration = Duration::from_millis(100);

/// The referee's record of the messages between a leader and one follower, in the current term.
#[derive(Default)]
pub(super) struct Progress {
    /// The highest `match_index` in the follower's successful replies.
    confirmed: usize,
    /// The highest `match_index` that the leader is obliged to count. A leader may ignore a reply
    /// to any request but its latest as outdated. For example, if it has sent entries up to 5 and
    /// then up to 7, a reply that confirms 5 raises `confirmed` but not `must_count`.
    must_count: usize,
    /// The index at which the latest request ends.
    last_sent: usize,
    /// The lowest `prev_log_index` that the leader has sent.
    lowest_prev: Option<usize>,
    /// Whether the latest reply was a success.
    has_succeeded: bool,
    /// Whether a reply has arrived since `stuck_heartbeats` was last incremented.
    has_replied: bool,
    replied_at: Option<Duration>,
    /// The number of answered heartbeats since the follower last made progress.
    stuck_heartbeats: u32,
    /// When the follower last made progress.
    stuck_since: Duration,
    /// Whether the latest reply was a success for the latest request.
    has_confirmed_latest: bool,
    /// How many times in a row the leader has resent entries directly after the follower confirmed
    /// them.
    resends: u32,
}

/// Yields `(prev, last)` for each request that a step sends to `peer`. The request carries the
/// entries after `prev` up to `last`.
fn ranges_sent(peer: ServerId, step: &Step<'_>) -> impl Iterator<Item = (usize, usize)> {
    step.sent().filter(move |(to, _)| *to == peer).filter_map(|(_, message)| message.covered())
}

impl Progress {
    /// Updates the record with the messages that the leader receives from and sends to `peer` in
    /// this step.
    pub(super) fn take_note(&mut self, peer: ServerId, step: &Step<'_>) {
        // Replication advances if the follower confirms more, or if the leader goes further back in
        // its search for the last matching entry.
        let progress_before = (self.confirmed, self.lowest_prev);

        self.record_reply(peer, step);
        self.record_requests(peer, step);

        // Count the answered heartbeats during which a lagging follower makes no progress. A
        // follower counts as lagging only if the leader's last entry is of the current term. Until
        // then, the leader can commit nothing, and so may put off replicating older entries.
        let (last_term, last_index) = step.after.last();
        let is_behind = self.confirmed < last_index && last_term == step.after.current_term;
        // If a request carries the entry after `confirmed`, which means `prev <= confirmed < last`,
        // the leader does all that it can. Any lack of progress is then the network's fault.
        let sends_next =
            ranges_sent(peer, step).any(|(prev, last)| (prev..last).contains(&self.confirmed));
        let has_advanced = progress_before != (self.confirmed, self.lowest_prev);
        if has_advanced || !is_behind || sends_next {
            self.stuck_heartbeats = 0;
            self.stuck_since = step.now;
        } else if matches!(step.event, Event::Heartbeat) && self.has_replied {
            self.has_replied = false;
            self.stuck_heartbeats += 1;
        }
    }

    /// Records the reply of `peer`, if this step has delivered one.
    fn record_reply(&mut self, peer: ServerId, step: &Step<'_>) {
        if let Some((from, reply)) = step.current()
            && let Some(Outcome { success, match_index, .. }) = reply.outcome()
            && from == peer
        {
            self.has_succeeded = success;
            self.has_replied = true;
            self.replied_at = Some(step.now);
            if success {
                self.confirmed = self.confirmed.max(match_index);
            }
            // Figure 2 updates `matchIndex` only after an `AppendEntries`, so the leader is not
            // obliged to count the reply to a snapshot.
            let is_append = matches!(reply, Message::AppendEntriesReply(_));
            self.has_confirmed_latest = success && is_append && match_index == self.last_sent;
            if !success {
                self.resends = 0;
            } else if self.has_confirmed_latest {
                self.must_count = self.must_count.max(match_index);
            }
        }
    }

    /// Records what the leader sends to `peer`, and counts the requests that repeat confirmed
    /// entries.
    fn record_requests(&mut self, peer: ServerId, step: &Step<'_>) {
        let sent = || ranges_sent(peer, step);
        // Once the follower has confirmed the latest request, the next one should continue at
        // `last_sent`. If it starts earlier, it is a resend.
        if let Some((prev, _)) = sent().next()
            && self.has_confirmed_latest
        {
            self.has_confirmed_latest = false;
            self.resends = if prev < self.last_sent { self.resends + 1 } else { 0 };
        }
        self.lowest_prev = sent().map(|(prev, _)| prev).chain(self.lowest_prev).min();
        if let Some((_, last)) = sent().last() {
            self.last_sent = last;
        }
    }

    pub(super) fn is_in_contact(&self, now: Duration) -> bool {
        self.replied_at.is_some_and(|at| now < at + CONTACT_TIMEOUT)
    }

    /// Checks the leader's `match_index` for `peer`, and that the leader neither keeps resending
    /// confirmed entries nor leaves the follower behind forever.
    fn check(&self, peer: ServerId, step: &Step<'_>) -> Verdict {
        let confirmed = self.confirmed;
        if let Some(&believed) = step.after.match_index.get(&peer) {
            require!(
                (self.must_count..=confirmed).contains(&believed),
                MATCH_INDEX,
                "has the match_index {believed} for {peer}, which has confirmed up to {confirmed} \
                 in this term"
            );
        }
        require!(
            self.resends < MAX_RESENDS,
            SEND["resending of confirmed entries"],
            "keeps resending entries that {peer} has confirmed"
        );

        // Report a stuck follower only in a step that handles a message from it, because that step
        // is shown to the student.
        let is_from_peer = step.received().is_some_and(|(from, _)| from == peer);
        let is_stuck = self.stuck_heartbeats >= STUCK_AFTER_HEARTBEATS
            && step.now >= self.stuck_since + STUCK_AFTER_TIME;
        if is_from_peer && is_stuck {
            return Err(if self.has_succeeded {
                rules::SEND.broken(format!("never brings entry {} to {peer}", confirmed + 1))
            } else {
                rules::BACK_UP.broken(format!(
                    "is refused by {peer} again and again, and never goes further back"
                ))
            });
        }
        Ok(())
    }
}

/// Returns the `AppendEntries` requests that a step sends, each with its receiver.
fn requests<'a>(step: &'a Step<'_>) -> impl Iterator<Item = (ServerId, &'a Append)> {
    step.sent().filter_map(|(to, message)| match message {
        Message::AppendEntries(request) => Some((to, request)),
        _ => None,
    })
}

impl Referee {
    /// Checks a step that handles no request from a current leader. The server may have any role.
    pub(super) fn check_leader(&self, step: &Step<'_>) -> Verdict {
        check_log(step, self.mode.has_service())?;
        if step.after.role != Role::Leader {
            let is_unchanged = step.after.commit_index == step.before.commit_index;
            require!(
                is_unchanged,
                FOLLOWER_COMMIT,
                "changes its commit_index, and no leader has told it to"
            );
            return Ok(());
        }
        self.progress.iter().try_for_each(|(peer, progress)| progress.check(*peer, step))?;
        self.check_commit(step)?;
        requests(step).try_for_each(|(to, request)| check_request(step, to, request))
    }

    /// Checks that a leader commits only what it may, and commits in time what it can.
    fn check_commit(&self, Step { before, after, event, .. }: &Step<'_>) -> Verdict {
        let old = before.commit_index;
        let new = after.commit_index;
        let term = after.current_term;
        // Counts the followers that have confirmed an entry. `is_majority` adds the leader itself.
        let copies = |index| self.progress.values().filter(|it| it.confirmed >= index).count();

        // The commit index may only advance, to an entry of the current term that a majority has.
        require!(new >= old, COMMIT, "takes its commit_index back from {old} to {new}");
        if new > old {
            let known = copies(new) + 1;
            let servers = self.peers.len() + 1;
            require!(
                self.is_majority(copies(new)),
                COMMIT,
                "commits entry {new}, but knows it to be on only {known} of {servers} servers"
            );

            // Figure 2 never lets the commit index end at an entry of an earlier term. Two checks
            // report that, with different explanations. The first fails if all servers have the
            // entry (`known == servers`), which is safe. The second covers all other cases.
            let entry_term = after.term_at(new).unwrap_or_default();
            require!(
                entry_term == term || known < servers,
                OLD_TERM["committing what all servers have"],
                "commits entry {new}, of term {entry_term}, in term {term}. All servers have it this \
                 time, which is safe, but figure 2 makes no exception for that"
            );
            // If a majority has a later entry of the current term, the leader could have committed
            // that entry. Stopping short of it is then merely a delayed commit.
            let first_of_term =
                (new..=after.log().len()).find(|index| after.term_at(*index) == Some(term));
            let is_implied = first_of_term.is_some_and(|index| self.is_majority(copies(index)));
            require!(
                entry_term == term,
                OLD_TERM[is_implied.then_some(LAZY_COMMIT)],
                "commits entry {new}, of term {entry_term}, by counting its copies in term {term}"
            );
        }

        // By its next heartbeat, the leader must have committed what a majority has confirmed.
        let counted = |index| self.progress.values().filter(|it| it.must_count >= index).count();
        let is_due = |index: &usize| {
            after.term_at(*index) == Some(term) && self.is_majority(counted(*index))
        };
        if let Event::Heartbeat = event
            && let Some(due) = (new + 1..=after.log().len()).find(is_due)
        {
            return Err(rules::COMMIT
                .broken(format!(
                    "has not committed entry {due}, although a majority has confirmed it"
                ))
                .or_design(LAZY_COMMIT));
        }
        Ok(())
    }
}

/// Checks that the server appends only what it may: as the leader, a client's command, or a no-op
/// when it is elected.
fn check_log(step: &Step<'_>, has_service: bool) -> Verdict {
    let entry = |command| [Entry { term: step.after.current_term, command }];
    let Some(added) = step.after.log().strip_prefix(step.before.log()) else {
        return Err(rules::APPEND_ONLY.broken("changes or deletes entries of its log"));
    };
    match step.event {
        Event::Command { command } if step.after.role == Role::Leader => {
            require!(
                added == entry(Some(command.clone())),
                COMMAND[added.is_empty().then_some("batching of commands")],
                "does not append the command as one entry of its term"
            );
        }
        // The service decides which commands it proposes, and when.
        _ if has_service && step.after.role == Role::Leader => require!(
            added.iter().all(|it| it.term == step.after.current_term),
            COMMAND,
            "appends an entry that is not of its term"
        ),
        _ if step.is_elected() && added == entry(None) => {}
        _ => require!(added.is_empty(), COMMAND, "appends an entry that it must not"),
    }
    Ok(())
}

/// Checks that an `AppendEntries` agrees with the leader's log and commit index.
fn check_request(Step { before, after, .. }: &Step<'_>, to: ServerId, request: &Append) -> Verdict {
    let Append { prev_log_index: prev, prev_log_term: term, leader_commit: commit, .. } = *request;
    require!(
        after.term_at(prev) == Some(term),
        SEND,
        "tells {to} of a previous entry {prev} of term {term}, which it does not have"
    );
    require!(
        after.log()[prev..].starts_with(&request.entries),
        SEND,
        "sends {to} other entries than those that follow prev_log_index {prev} in its log"
    );
    // `leader_commit` must be the leader's commit index, from before or after this step. The leader
    // may cap it at the request's last entry, because a follower commits nothing beyond that
    // anyway.
    let least = before.commit_index.min(request.last_index());
    require!(
        (least..=after.commit_index).contains(&commit),
        SEND,
        "sends {to} the leader_commit {commit}, which is not its commit_index"
    );
    Ok(())
}
