//! The referee's rules for a student's server in any role: each request gets a reply, and the
//! higher term wins (section 5.1 of the Raft paper).
//!
//! Each function checks one `Step`: an event, the program's answer, and the server's states before
//! and after. `require!` returns a breach of the named rule if its condition is false. The optional
//! `[design]` after the rule names a safe extension of Raft, such as pre-vote, that would explain
//! the breach. `Message::agrees` returns `None` for a request, and for a reply whether it says yes.

use jangada_raft::ServerId;

use super::Step;
use super::rules::{PRE_VOTE, STICKINESS, Verdict, require};
use crate::protocol::{Event, Message, Role};

/// Checks the replies of a step, any change of term, and the terms of the messages that it sends.
pub(super) fn check(step: &Step<'_>) -> Verdict {
    check_replies(step)?;

    // Only a message with a higher term, or an election timeout, may change the server's term.
    let old = step.before.current_term;
    let new = step.after.current_term;
    match step.received() {
        Some((from, message)) if message.term() > old => check_higher(step, from, message)?,
        Some((_, message)) if message.term() < old => check_stale(step, message)?,
        _ if matches!(step.event, Event::Timeout) => {}
        _ => require!(new == old, OWN_TERM, "goes from term {old} to term {new} without a reason"),
    }

    // Each message must carry the server's term, and suit its role.
    for (_, message) in step.sent() {
        let name = message.name();
        let term = message.term();
        let role = step.after.role;
        let design = name.starts_with("RequestVote").then_some(PRE_VOTE);
        require!(
            term == new,
            OWN_TERM[design],
            "sends {name} with term {term}, but is in term {new}"
        );
        let may_send = match message {
            Message::RequestVote { .. } => role == Role::Candidate,
            _ => role == Role::Leader || !message.is_from_leader(),
        };
        require!(may_send, ROLE[design], "sends {name}, although it is a {role} by then");
    }
    Ok(())
}

/// Checks that a request gets exactly one reply, and that the step sends no other reply.
fn check_replies(step: &Step<'_>) -> Verdict {
    let request = step.received().filter(|(_, message)| message.agrees().is_none());
    if let Some((from, request)) = request {
        let name = request.name();
        let replies =
            step.replies().filter(|(to, reply)| *to == from && reply.name().starts_with(name));
        let count = replies.count();

        // Two safe designs would explain a missing reply: ignoring requests of earlier terms, and
        // ignoring `RequestVote` while a leader is alive.
        let own_term = step.before.current_term;
        let design = if request.term() < own_term {
            Some("ignoring stale requests")
        } else if own_term > 0 && !request.is_from_leader() {
            Some(STICKINESS)
        } else {
            None
        };
        require!(count > 0, REPLY[design], "gets {name} from {from}, and sends it no {name}Reply");
        require!(count == 1, REPLY, "replies {count} times to one {name}");
    }

    let expected_replies = usize::from(request.is_some());
    let has_no_extra_reply = step.replies().count() == expected_replies;
    require!(has_no_extra_reply, REPLY, "sends a reply for which nobody has asked");
    Ok(())
}

/// Checks that a message with a higher term makes the server a follower in that term.
fn check_higher(
    Step { before, after, .. }: &Step<'_>,
    from: ServerId,
    message: &Message,
) -> Verdict {
    let name = message.name();
    let term = message.term();
    let role = after.role;
    let own_term = after.current_term;
    require!(
        (role, own_term) == (Role::Follower, term),
        HIGHER_TERM[(name == "RequestVote").then_some("pre-vote or leader stickiness")],
        "sees the higher term {term} in {from}'s {name}, and is then a {role} in term {own_term}"
    );

    // The server must not carry its old vote into the new term. So `voted_for` may stay the same
    // only in these cases:
    //
    // - It is empty.
    // - It names the sender of this `RequestVote`, which has just been granted the vote again.
    // - It names the sender of any other request. That sender already leads the new term, so a vote
    //   for it is harmless.
    let is_request = message.agrees().is_none();
    let is_allowed = after.voted_for.is_none_or(|vote| is_request && vote == from);
    require!(
        is_allowed || after.voted_for != before.voted_for,
        NEW_VOTE,
        "enters term {term}, and keeps its vote of the earlier term"
    );
    Ok(())
}

/// Checks that a message from an earlier term changes nothing, and is not accepted.
fn check_stale(step: &Step<'_>, message: &Message) -> Verdict {
    let Step { before, after, .. } = step;
    let name = message.name();
    let term = message.term();
    let is_unchanged = before.persistent() == after.persistent()
        && (before.role, before.commit_index) == (after.role, after.commit_index)
        && (&before.next_index, &before.match_index) == (&after.next_index, &after.match_index);
    // `step.agrees()` says whether the server grants a vote or replies with success.
    let is_refused = is_unchanged && !step.agrees();

    let own_term = before.current_term;
    let is_request = message.agrees().is_none();
    if is_request {
        require!(is_refused, STALE_REQUEST, "acts on {name} of term {term} in term {own_term}");
    } else {
        require!(is_refused, STALE_REPLY, "acts on {name} of term {term} in term {own_term}");
    }
    Ok(())
}
