//! One server of Raft, as in figure 2 of the paper. README.md says how to work on it.
// >>> figure-8
// <<< #![allow(unused)] // Much is unused until all blanks are filled in.

mod laboratory;

use std::collections::{BTreeMap, BTreeSet};

use laboratory::{
    AppendEntries, AppendEntriesReply, Entry, Laboratory, Message, RequestVote, RequestVoteReply,
    Role, ServerId, Term,
};
use serde::{Deserialize, Serialize};

/// The most entries in one AppendEntries.
const MAX_ENTRIES: usize = 3;

#[derive(Default)]
struct Server {
    /// Has the methods `send`, `reset_election_timer`, `save` and `apply`.
    lab: Laboratory,
    id: ServerId,
    /// The other servers.
    peers: Vec<ServerId>,
    role: Role,
    current_term: Term,
    voted_for: Option<ServerId>,
    /// The paper counts from 1, so the entry at index `i` is `log[i - 1]`.
    log: Vec<Entry>,
    commit_index: usize,
    last_applied: usize,
    /// The servers that have voted for this candidate, itself included.
    votes: BTreeSet<ServerId>,
    /// For each peer, the next entry that a leader sends, and the last that it knows to be there.
    next_index: BTreeMap<ServerId, usize>,
    match_index: BTreeMap<ServerId, usize>,
}

/// What is on the disk.
#[derive(Serialize, Deserialize)]
pub struct Saved {
    // >>> persistence
    current_term: Term,
    voted_for: Option<ServerId>,
    log: Vec<Entry>,
    // <<< // Blank 15 needs fields here.
}

/// These methods are given. The blanks below can use them.
impl Server {
    fn last_index(&self) -> usize {
        self.log.len()
    }

    /// Returns the term of an entry: 0 for index 0, and `None` if the log has no such entry.
    fn term_at(&self, index: usize) -> Option<Term> {
        match index {
            0 => Some(0),
            _ => self.log.get(index - 1).map(|entry| entry.term),
        }
    }

    fn last_term(&self) -> Term {
        self.log.last().map_or(0, |entry| entry.term)
    }

    fn cluster_size(&self) -> usize {
        self.peers.len() + 1
    }

    /// Becomes a follower in the current term, or in a later one, in which it has not voted yet.
    fn step_down(&mut self, term: Term) {
        self.role = Role::Follower;
        if term > self.current_term {
            self.current_term = term;
            self.voted_for = None;
            self.persist();
        }
    }

    fn become_leader(&mut self) {
        eprintln!("I lead term {}", self.current_term);
        self.role = Role::Leader;
        self.next_index = self.peers.iter().map(|&peer| (peer, self.last_index() + 1)).collect();
        self.match_index = self.peers.iter().map(|&peer| (peer, 0)).collect();
        self.on_heartbeat();
    }

    fn reply_to_vote(&mut self, candidate: ServerId, granted: bool) {
        let reply = RequestVoteReply { term: self.current_term, vote_granted: granted };
        self.lab.send(candidate, Message::RequestVoteReply(reply));
    }

    fn reply_to_append(&mut self, leader: ServerId, request: &AppendEntries, success: bool) {
        let match_index = if success { request.prev_log_index + request.entries.len() } else { 0 };
        let reply = AppendEntriesReply { term: self.current_term, success, match_index };
        self.lab.send(leader, Message::AppendEntriesReply(reply));
    }

    /// Starts an election. The timer of a follower or a candidate has run out, and begins again by
    /// itself.
    fn on_timeout(&mut self) {
        self.role = Role::Candidate;
        self.current_term += 1;
        self.voted_for = Some(self.id);
        self.votes = BTreeSet::from([self.id]);
        self.persist();
        eprintln!("I stand for election in term {}", self.current_term);
        for &peer in &self.peers {
            let request = RequestVote {
                term: self.current_term,
                last_log_index: self.last_index(),
                last_log_term: self.last_term(),
            };
            self.lab.send(peer, Message::RequestVote(request));
        }
    }

    /// Sends AppendEntries to all peers. The laboratory calls this every 50 ms while the server
    /// leads.
    fn on_heartbeat(&mut self) {
        for peer in self.peers.clone() {
            self.send_append(peer);
        }
    }

    /// Sends a peer the entries from its `next_index` on. Without any, this is a heartbeat.
    fn send_append(&mut self, peer: ServerId) {
        let next = self.next_index[&peer];
        let prev_log_term = next.checked_sub(1).and_then(|index| self.term_at(index));
        let request = AppendEntries {
            term: self.current_term,
            prev_log_term: prev_log_term.expect("next_index must be from 1 to last_index() + 1"),
            prev_log_index: next - 1,
            entries: self.log[next - 1..].iter().take(MAX_ENTRIES).cloned().collect(),
            leader_commit: self.commit_index,
        };
        self.lab.send(peer, Message::AppendEntries(request));
    }

    /// Hands a message to the method for its kind and the present role.
    fn on_message(&mut self, sender: ServerId, message: &Message) {
        use Role::{Candidate, Follower, Leader};
        match (self.role, message) {
            (Follower, Message::RequestVote(it)) => self.follower_request_vote(sender, it),
            (Follower, Message::AppendEntries(it)) => self.follower_append_entries(sender, it),
            (Candidate, Message::RequestVote(it)) => self.candidate_request_vote(sender, it),
            (Candidate, Message::AppendEntries(it)) => self.candidate_append_entries(sender, it),
            (Candidate, Message::RequestVoteReply(it)) => {
                self.candidate_request_vote_reply(sender, it)
            }
            (Leader, Message::RequestVote(it)) => self.leader_request_vote(sender, it),
            (Leader, Message::AppendEntries(it)) => self.leader_append_entries(sender, it),
            (Leader, Message::AppendEntriesReply(it)) => {
                self.leader_append_entries_reply(sender, it)
            }
            // Of a reply to what it has asked in an earlier role, only the term still matters.
            (_, &Message::RequestVoteReply(RequestVoteReply { term, .. }))
            | (_, &Message::AppendEntriesReply(AppendEntriesReply { term, .. })) => {
                if term > self.current_term {
                    self.step_down(term);
                }
            }
        }
    }
}

/// Stage 1, `election` (sections 5.1 and 5.2). One rule of figure 2 belongs into all eight blanks:
/// a server that sees a higher term than its own takes that term, and becomes a follower. Each
/// request gets exactly one reply.
impl Server {
    /// Blank 1: a candidate asks a follower for its vote.
    ///
    /// Figure 2, RequestVote: refuse a candidate of an earlier term. Grant the vote if you have
    /// voted for nobody else in this term, and the candidate `is_up_to_date`. Remember the vote.
    /// Granting it resets the election timer. A higher term alone does not.
    fn follower_request_vote(&mut self, sender: ServerId, request: &RequestVote) {
        // >>> election
        if request.term > self.current_term {
            self.step_down(request.term);
        }
        let is_free = self.voted_for.is_none() || self.voted_for == Some(sender);
        let granted = request.term == self.current_term && is_free && self.is_up_to_date(request);
        if granted {
            self.voted_for = Some(sender);
            self.persist();
            self.lab.reset_election_timer();
        }
        self.reply_to_vote(sender, granted);
        // <<< // Your code goes here.
    }

    /// Blank 2: a follower hears from a leader.
    ///
    /// Figure 2, AppendEntries: refuse a leader of an earlier term. Any other resets the election
    /// timer, and `accept_entries` says whether its request is a success.
    fn follower_append_entries(&mut self, sender: ServerId, request: &AppendEntries) {
        // >>> election
        if request.term < self.current_term {
            return self.reply_to_append(sender, request, false);
        }
        self.step_down(request.term);
        self.lab.reset_election_timer();
        let success = self.accept_entries(request);
        self.reply_to_append(sender, request, success);
        // <<< // Your code goes here.
    }

    /// Blank 3: a rival asks a candidate for its vote.
    ///
    /// Figure 2, candidates: in its own term, a candidate has voted for itself. If it steps down,
    /// it handles the same request again, as a follower.
    fn candidate_request_vote(&mut self, sender: ServerId, request: &RequestVote) {
        // >>> election
        if request.term > self.current_term {
            self.step_down(request.term);
            self.follower_request_vote(sender, request);
        } else {
            self.reply_to_vote(sender, false);
        }
        // <<< // Your code goes here.
    }

    /// Blank 4: a candidate hears from a leader.
    ///
    /// Figure 2, candidates: a leader of its own term or of a later one makes it a follower, which
    /// then handles the request. A leader of an earlier term is refused.
    fn candidate_append_entries(&mut self, sender: ServerId, request: &AppendEntries) {
        // >>> election
        if request.term >= self.current_term {
            self.step_down(request.term);
            self.follower_append_entries(sender, request);
        } else {
            self.reply_to_append(sender, request, false);
        }
        // <<< // Your code goes here.
    }

    /// Blank 5: a voter answers a candidate.
    ///
    /// Figure 2, candidates: with the `votes` of a majority of all servers, it becomes the leader.
    /// A reply may come twice, or belong to an earlier election.
    fn candidate_request_vote_reply(&mut self, sender: ServerId, reply: &RequestVoteReply) {
        // >>> election
        if reply.term > self.current_term {
            self.step_down(reply.term);
        } else if reply.term == self.current_term && reply.vote_granted {
            self.votes.insert(sender);
            if 2 * self.votes.len() > self.cluster_size() {
                self.become_leader();
            }
        }
        // <<< // Your code goes here.
    }

    /// Blank 6: a candidate asks a leader for its vote.
    ///
    /// Figure 2, all servers: only a higher term ends a leadership. In its own term, a leader has
    /// voted for itself.
    fn leader_request_vote(&mut self, sender: ServerId, request: &RequestVote) {
        // >>> election
        if request.term > self.current_term {
            self.step_down(request.term);
            self.follower_request_vote(sender, request);
        } else {
            self.reply_to_vote(sender, false);
        }
        // <<< // Your code goes here.
    }

    /// Blank 7: a leader hears from another leader.
    ///
    /// Figure 2, all servers: the one with the lower term has to go. The other tells it so by
    /// refusing.
    fn leader_append_entries(&mut self, sender: ServerId, request: &AppendEntries) {
        // >>> election
        if request.term > self.current_term {
            self.step_down(request.term);
            self.follower_append_entries(sender, request);
        } else {
            self.reply_to_append(sender, request, false);
        }
        // <<< // Your code goes here.
    }

    /// Blank 8: a server answers a leader.
    ///
    /// Figure 2, all servers: a reply can bring a higher term, too. Pass one of the current term to
    /// `track_follower`, and ignore one of an earlier term.
    fn leader_append_entries_reply(&mut self, sender: ServerId, reply: &AppendEntriesReply) {
        // >>> election
        if reply.term > self.current_term {
            self.step_down(reply.term);
        } else if reply.term == self.current_term {
            self.track_follower(sender, reply);
        }
        // <<< // Your code goes here.
    }
}

/// Stage 2, `replication` (sections 5.3 and 5.4.1).
impl Server {
    /// Blank 9: a client has a command.
    ///
    /// Figure 2, leaders: the leader appends it to its log, and sends it now or with the next
    /// heartbeat. Any other server ignores it.
    fn on_command(&mut self, command: String) {
        // >>> replication
        if self.role == Role::Leader {
            self.log.push(Entry { term: self.current_term, command });
            self.persist();
            self.on_heartbeat();
        }
        // <<< // Your code goes here.
    }

    /// Blank 10: a follower takes the entries of its leader, and returns whether it could.
    ///
    /// Figure 2, AppendEntries, steps 2 to 5: fail unless the log has the entry before the new
    /// ones. Where an entry has another term than the new one at its index, delete it and all that
    /// follow. Append what is missing. Raise `commit_index` to the leader's, but not beyond the end
    /// of this request, and never lower it.
    fn accept_entries(&mut self, request: &AppendEntries) -> bool {
        // >>> replication
        if self.term_at(request.prev_log_index) != Some(request.prev_log_term) {
            return false;
        }
        let mut index = request.prev_log_index;
        for entry in &request.entries {
            index += 1;
            if self.term_at(index) != Some(entry.term) {
                self.log.truncate(index - 1);
                self.log.push(entry.clone());
                self.persist();
            }
        }
        self.commit_index = self.commit_index.max(request.leader_commit.min(index));
        true
        // <<< true // Your code goes here.
    }

    /// Blank 11: a leader learns how far the log of a follower agrees with its own.
    ///
    /// Figure 2, leaders: after a success, raise `match_index` and `next_index`, and call
    /// `advance_commit`. After a refusal, lower `next_index`, and try again. Replies may be late or
    /// come twice: `match_index` never falls, and `next_index` stays above it. Send nothing to the
    /// other peers here.
    fn track_follower(&mut self, peer: ServerId, reply: &AppendEntriesReply) {
        // >>> replication
        let (next, matched) = (self.next_index[&peer], self.match_index[&peer]);
        if reply.success {
            let matched = matched.max(reply.match_index);
            self.match_index.insert(peer, matched);
            self.next_index.insert(peer, matched + 1);
            self.advance_commit();
        } else if next > matched + 1 {
            self.next_index.insert(peer, next - 1);
            self.send_append(peer);
        }
        // <<< // Your code goes here.
    }

    /// Blank 12: a leader commits.
    ///
    /// Figure 2, leaders: raise `commit_index` to the highest index that a majority of all servers
    /// has, and that the leader `may_commit`.
    fn advance_commit(&mut self) {
        // >>> replication
        for index in self.commit_index + 1..=self.last_index() {
            let copies = 1 + self.match_index.values().filter(|&&matched| matched >= index).count();
            if 2 * copies > self.cluster_size() && self.may_commit(index) {
                self.commit_index = index;
            }
        }
        // <<< // Your code goes here.
    }

    /// Blank 13: the laboratory calls this after each event.
    ///
    /// Figure 2, all servers: while `last_applied` is behind `commit_index`, give the next command
    /// to `lab.apply`.
    fn apply_committed(&mut self) {
        // >>> replication
        while self.last_applied < self.commit_index {
            self.last_applied += 1;
            self.lab.apply(&self.log[self.last_applied - 1].command);
        }
        // <<< // Your code goes here.
    }

    /// Blank 14: is a candidate's log at least as up to date as this one?
    ///
    /// Figure 2, RequestVote, and section 5.4.1: the log whose last entry has the later term is
    /// ahead. If those terms are equal, the longer log is.
    fn is_up_to_date(&self, request: &RequestVote) -> bool {
        // >>> replication
        (request.last_log_term, request.last_log_index) >= (self.last_term(), self.last_index())
        // <<< true // Your code goes here.
    }
}

/// Stage 3, `persistence`. From here on, crashed servers start again.
impl Server {
    /// Blank 15: writes to the disk, with `lab.save`.
    ///
    /// Figure 2, state: three variables must survive a crash. Call this wherever your blanks change
    /// one of them.
    fn persist(&mut self) {
        // >>> persistence
        let (current_term, voted_for) = (self.current_term, self.voted_for);
        self.lab.save(Saved { current_term, voted_for, log: self.log.clone() });
        // <<< // Your code goes here.
    }

    /// Blank 16: a new server gets what it has last saved before its crash.
    ///
    /// Figure 2, state: the persistent variables come back, and all others begin anew.
    fn restore(&mut self, saved: Saved) {
        // >>> persistence
        self.current_term = saved.current_term;
        self.voted_for = saved.voted_for;
        self.log = saved.log;
        // <<< // Your code goes here.
    }
}

/// Stage 4, `figure-8` (section 5.4.2). Before you fill this in, watch what happens without it:
/// `jangada exercise show . figure-8`.
impl Server {
    /// Blank 17: may a leader commit this entry, once a majority has it?
    ///
    /// Figure 2, leaders: the last rule has one more condition, about the term of the entry.
    fn may_commit(&self, index: usize) -> bool {
        // >>> figure-8
        self.term_at(index) == Some(self.current_term)
        // <<< true // Your code goes here.
    }
}

fn main() -> std::io::Result<()> {
    laboratory::run()
}
