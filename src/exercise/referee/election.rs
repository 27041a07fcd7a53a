//! The referee's rules for the votes, roles and election timer of a student's server (sections 5.2
//! and 5.4.1 of the Raft paper).
//!
//! A `Step` is one event and the program's answer, with the server's state `before` and `after` it.
//! `step.current()` is the received message, unless it is from an earlier term, and `step.agrees()`
//! says whether the server's reply is positive. `require!(condition, RULE, text)` reports a broken
//! rule unless the condition holds. Brackets after the rule name a safe design beyond the paper
//! that would also break it, so that the student can be advised to use `--relaxed`.

use jangada_raft::ServerId;

use super::rules::{self, OWN_TIMERS, STICKINESS, Verdict, require};
use super::{Referee, Step};
use crate::protocol::{Event, Message, Role, Term};

impl Referee {
    pub(super) fn check_election(&self, step: &Step<'_>) -> Verdict {
        if let Event::Timeout = step.event {
            self.check_campaign(step)?;
        } else {
            check_vote(step)?;
            self.check_role(step)?;
            check_timer(step)?;
        }

        // A `RequestVote` must describe the sender's own log.
        for (_, message) in step.sent() {
            if let Message::RequestVote { last_log_term, last_log_index, .. } = *message {
                let is_own = (last_log_term, last_log_index) == step.after.last();
                require!(is_own, CAMPAIGN, "asks for votes with another last entry than its own");
            }
        }

        // A leader must contact every peer when it is elected, and at each heartbeat.
        let is_heartbeat_due =
            matches!(step.event, Event::Heartbeat) && step.after.role == Role::Leader;
        let must_send_heartbeats = step.is_elected() || is_heartbeat_due;
        if must_send_heartbeats && let Some(peer) = self.left_out(step) {
            return Err(rules::HEARTBEAT
                .broken(format!("leads, and sends {peer} no heartbeat"))
                .or_design(OWN_TIMERS));
        }
        Ok(())
    }

    /// Checks that a server starts an election when its timer expires.
    fn check_campaign(&self, step: &Step<'_>) -> Verdict {
        let after = step.after;
        let next_term = step.before.current_term.saturating_add(1);
        // A server that is a majority with 0 other servers, as in a cluster of one, may become the
        // leader at once.
        let has_valid_role = after.role == Role::Candidate || self.is_majority(0);
        require!(
            has_valid_role && after.current_term == next_term,
            CAMPAIGN["pre-vote or timers of your own"],
            "times out, and does not become a candidate in term {next_term}"
        );
        require!(after.voted_for == Some(self.id), CAMPAIGN, "does not vote for itself");
        // `left_out` returns a peer to which the step sends no request.
        match self.left_out(step) {
            Some(peer) => Err(rules::CAMPAIGN.broken(format!("does not ask {peer} for its vote"))),
            None => Ok(()),
        }
    }

    /// Checks that a server changes its role when it must, and not otherwise.
    fn check_role(&self, step: &Step<'_>) -> Verdict {
        let old = step.before.role;
        let new = step.after.role;
        let term = step.before.current_term;
        // `self.votes` has only the peers' votes. `is_majority` adds the server's own by itself.
        let votes = self.votes.len() + 1;
        let servers = self.peers.len() + 1;

        match step.current() {
            // A higher term makes the server a follower, which `terms.rs` checks.
            Some((_, message)) if message.term() > term => {}
            Some((from, message)) if message.is_from_leader() && old == Role::Candidate => {
                require!(
                    new == Role::Follower,
                    FOLLOW,
                    "hears that {from} leads its term {term}, and stays a {new}"
                );
            }
            _ if old == Role::Candidate && self.is_majority(self.votes.len()) => {
                require!(
                    new == Role::Leader,
                    MAJORITY,
                    "has {votes} of {servers} votes, its own included, and does not become the \
                     leader"
                );
            }
            _ if old == Role::Candidate && new == Role::Leader => {
                return Err(rules::MAJORITY.broken(format!(
                    "becomes the leader, but has received only {votes} of {servers} votes in term \
                     {term}, its own included"
                )));
            }
            _ if new == Role::Follower && self.may_give_up(step) => {}
            _ => require!(
                new == old,
                ROLE[(new == Role::Follower).then_some("stepping down voluntarily")],
                "becomes a {new} without a reason"
            ),
        }
        Ok(())
    }

    /// Returns whether the server may become a follower by itself. A candidate may if too many
    /// peers have refused their votes. A leader may if it has lost contact with the majority
    /// (section 6.2 of Ongaro's thesis on Raft).
    fn may_give_up(&self, step: &Step<'_>) -> bool {
        let supporters = match step.before.role {
            Role::Leader => self.progress.values().filter(|it| it.is_in_contact(step.now)).count(),
            _ => self.peers.len() - self.refusals.len(),
        };
        !self.is_majority(supporters)
    }
}

/// Checks that a server votes only when asked, and keeps its vote for the whole term.
fn check_vote(step: &Step<'_>) -> Verdict {
    let Step { before, after, .. } = step;
    let term = step.after.current_term;
    let earlier_vote = if before.current_term == term { before.voted_for } else { None };
    match step.current() {
        Some((from, &Message::RequestVote { last_log_term, last_log_index, .. })) => {
            check_request(step, earlier_vote, from, (last_log_term, last_log_index))?;
        }
        // A vote for the term's leader does no harm.
        Some((from, message)) if message.is_from_leader() && after.voted_for == Some(from) => {}
        _ => require!(
            earlier_vote.is_some() || after.voted_for.is_none(),
            GRANT,
            "votes without being asked"
        ),
    }
    if let Some(given) = earlier_vote {
        require!(
            after.voted_for == Some(given),
            ONE_VOTE,
            "forgets its vote for {given}, although it is still in term {term}"
        );
    }
    Ok(())
}

/// Checks the reply to a `RequestVote` from the candidate `from`. `candidate_last` has the term and
/// index of the candidate's last entry. `earlier_vote` is the vote that the server had already cast
/// in this term.
fn check_request(
    step: &Step<'_>,
    earlier_vote: Option<ServerId>,
    from: ServerId,
    candidate_last: (Term, usize),
) -> Verdict {
    let grants = step.agrees();
    let term = step.after.current_term;
    let own_last = step.before.last();

    // The server must grant its vote exactly if it has voted for no other candidate, and the
    // candidate's log is at least as up to date as its own. A refusal may still be deliberate: with
    // leader *stickiness*, a server refuses all candidates while it hears from a leader.
    if let Some(other) = earlier_vote
        && other != from
    {
        require!(
            !grants,
            ONE_VOTE,
            "votes for {from}, after it has voted for {other} in term {term}"
        );
    } else if candidate_last != own_last {
        let (action, comparison) =
            if grants { ("votes for", "behind") } else { ("refuses", "ahead of") };
        require!(
            grants == (candidate_last > own_last),
            UP_TO_DATE[(!grants).then_some(STICKINESS)],
            "{action} {from}, whose log is {comparison} its own"
        );
    } else {
        require!(
            grants,
            GRANT[STICKINESS],
            "refuses {from}, although it has voted for no other in term {term}, and their logs are \
             equal"
        );
    }

    // `voted_for` must agree with the reply.
    if grants {
        require!(
            step.after.voted_for == Some(from),
            ONE_VOTE,
            "votes for {from}, and does not note that in voted_for"
        );
    } else {
        require!(
            earlier_vote.is_some() || step.after.voted_for.is_none(),
            GRANT,
            "refuses {from}, and yet sets voted_for"
        );
    }
    Ok(())
}

/// Checks that a server resets its election timer when it hears from its leader or grants a vote,
/// and otherwise only if its role changes.
fn check_timer(step: &Step<'_>) -> Verdict {
    let resets = step.answer.reset_timer;
    let Step { before, after, .. } = step;
    match step.current() {
        // A leader has no election timer, and gets a new one when it steps down.
        _ if before.role == Role::Leader => {}
        Some((from, message)) if message.is_from_leader() => {
            require!(
                resets,
                TIMER[OWN_TIMERS],
                "hears from its leader {from}, and does not reset its timer"
            );
        }
        Some((from, Message::RequestVote { .. })) if step.agrees() => {
            // Confirming a vote that the server had already cast need not reset the timer.
            let is_repeated = before.persistent() == after.persistent();
            require!(
                resets || is_repeated,
                TIMER[OWN_TIMERS],
                "votes for {from}, and does not reset its timer"
            );
        }
        _ => require!(
            !resets || before.role != after.role,
            TIMER[OWN_TIMERS],
            "resets its timer, although it has neither voted nor heard from its leader"
        ),
    }
    Ok(())
}
