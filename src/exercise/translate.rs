//! Translates the states and messages of a student's server into the types of jangada's own Raft,
//! which the laboratory's invariant monitor and displays work with.
//!
//! jangada's messages have fields for extensions that the student's protocol lacks, such as
//! pre-vote. Those fields get neutral values.

use jangada_engine::internal::StudentState;
use jangada_raft::{
    self as raft, AppendOutcome, Fetched, Index, Payload, PeerStatus, Position, RoleKind, Round,
    ServerId, Term, Ticket, VoteRefusal,
};

use crate::protocol::{Entry, Event, Message, Outcome, Role, State};
use crate::referee::Referee;

/// Converts an index, and caps it at `u32::MAX` so that the laboratory's arithmetic cannot
/// overflow.
fn index(index: usize) -> Index {
    Index(u32::try_from(index).unwrap_or(u32::MAX).into())
}

pub(crate) fn entry_of(Entry { term, command }: &Entry) -> raft::Entry {
    let payload = command.clone().map_or(Payload::NoOp, |text| Payload::Command(text.into()));
    raft::Entry { term: Term((*term).into()), payload }
}

/// Converts the state that a server's referee has recorded. The commit index and the applied index
/// are capped at `last_commit`, which hides later commits from the invariant monitor.
pub(crate) fn state_of(
    Referee { state, peers, applied, leader, .. }: &Referee,
    last_commit: usize,
) -> StudentState {
    let peer_status = |id: &ServerId| {
        // A faulty program may report a negative `next_index`, which is shown as 0.
        let next_index = index((*state.next_index.get(id)?).try_into().unwrap_or(0));
        let match_index = index(*state.match_index.get(id)?);
        Some(PeerStatus { id: *id, next_index, match_index, fetched: None, alive: true })
    };
    StudentState {
        role: match state.role {
            Role::Follower => RoleKind::Follower,
            Role::PreCandidate => RoleKind::PreCandidate,
            Role::Candidate => RoleKind::Candidate,
            Role::Leader => RoleKind::Leader,
        },
        term: Term(state.current_term.into()),
        voted_for: state.voted_for,
        commit_index: index(state.commit_index.min(last_commit)),
        applied: index(last_commit.min(*applied)),
        // `base` is the index of the last entry that the snapshot covers.
        snapshot: index(state.base()),
        leader: *leader,
        peers: peers
            .iter()
            .filter(|_| state.role == Role::Leader)
            .filter_map(peer_status)
            .collect(),
    }
}

/// Converts a message that a server sends while it handles `event`. `state` is the sender's state.
///
/// In jangada's Raft, a refusal states its reason, but a student's refusal does not. The reason is
/// therefore inferred from the event and the state.
pub(crate) fn message_of(message: &Message, event: &Event, state: &State) -> raft::Message {
    let position = |term: u32, at| Position::new(Term(term.into()), index(at));
    let term = Term(message.term().into());

    // The student's protocol has neither heartbeat rounds nor pre-vote.
    let round = Round(0);
    let pre_vote = false;

    // If `message` is a reply, the event holds the request that it answers. Only the replies below
    // use `request`, so for any other event, `message` itself serves as a dummy value.
    let request =
        if let Event::Message { message, .. } = event { &message.message } else { message };

    match *message {
        Message::RequestVote { last_log_index, last_log_term, .. } => {
            let last_log = position(last_log_term, last_log_index);
            raft::RequestVote { term, last_log, pre_vote, forced: None }.into()
        }
        Message::RequestVoteReply { vote_granted, .. } => {
            let vote = match state.voted_for {
                _ if vote_granted => Ok(()),
                _ if request.term() < message.term() => Err(VoteRefusal::StaleTerm),
                Some(other) => Err(VoteRefusal::AlreadyVoted(other)),
                None => Err(VoteRefusal::LogBehind),
            };
            raft::RequestVoteReply { term, pre_vote, vote, early: false }.into()
        }
        Message::AppendEntries(ref append) => {
            let prev_log = position(append.prev_log_term, append.prev_log_index);
            let last = index(append.last_index());
            let leader_commit = index(append.leader_commit);
            raft::AppendEntries { term, prev_log, last, leader_commit, round }.into()
        }
        Message::AppendEntriesReply(Outcome { success, match_index, .. }) => {
            let prev = match request {
                Message::AppendEntries(append) => append.prev_log_index,
                _ => 0,
            };
            let outcome = if success {
                AppendOutcome::Matched(index(match_index))
            } else {
                AppendOutcome::Rejected { prev: index(prev), hint: Position::default() }
            };
            raft::AppendEntriesReply { term, round, outcome, applied: Index(0), recovering: false }
                .into()
        }
        Message::InstallSnapshot { ref snapshot, .. } => {
            let last_included = position(snapshot.last_included_term, snapshot.last_included_index);
            raft::InstallSnapshot { term, last_included, round, part: None }.into()
        }
        Message::InstallSnapshotReply(Outcome { match_index, .. }) => {
            let last_included = position(state.term_at(match_index).unwrap_or(0), match_index);
            let reply = raft::InstallSnapshotReply {
                term,
                round,
                last_included,
                want: None,
                have: Fetched::default(),
                recovering: false,
            };
            reply.into()
        }
        // A message type that the student has invented has no counterpart in jangada's Raft. Show
        // it as `ReadIndex`, which an exercise does not otherwise use.
        Message::Own { .. } => raft::ReadIndex { term, ticket: Ticket(0), lease: false }.into(),
    }
}
