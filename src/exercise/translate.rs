//! Translates a student's states and messages into the laboratory's types, for its monitor and its
//! displays.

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

/// Converts a state, and hides the commits after `last_commit`.
pub(crate) fn state_of(
    Referee { state, peers, applied, leader, .. }: &Referee,
    last_commit: usize,
) -> StudentState {
    let peer = |id: &ServerId| {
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
        snapshot: index(state.base()),
        leader: *leader,
        peers: peers.iter().filter(|_| state.role == Role::Leader).filter_map(peer).collect(),
    }
}

/// Converts a message. The laboratory's refusals have reasons, which follow from the `event` and
/// from the `state` of the sender.
pub(crate) fn message_of(message: &Message, event: &Event, state: &State) -> raft::Message {
    let position = |term: u32, at| Position::new(Term(term.into()), index(at));
    let term = Term(message.term().into());
    let round = Round(0);
    let pre_vote = false;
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
        Message::AppendEntries(ref it) => {
            let prev_log = position(it.prev_log_term, it.prev_log_index);
            let last = index(it.last_index());
            let leader_commit = index(it.leader_commit);
            raft::AppendEntries { term, prev_log, last, leader_commit, round }.into()
        }
        Message::AppendEntriesReply(Outcome { success, match_index, .. }) => {
            let prev = if let Message::AppendEntries(it) = request { it.prev_log_index } else { 0 };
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
            let want = None;
            let have = Fetched::default();
            let recovering = false;
            raft::InstallSnapshotReply { term, round, last_included, want, have, recovering }.into()
        }
        // The laboratory has no generic message type, so `ReadIndex` stands in. An exercise has no
        // other use for it.
        Message::Own { .. } => raft::ReadIndex { term, ticket: Ticket(0), lease: false }.into(),
    }
}
