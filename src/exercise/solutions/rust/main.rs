//! One server of Raft, as in figures 2 and 13 of the paper. README.md says how to work on it.
// >>> kv
// <<< #![allow(unused)] // Much is unused until all blanks are filled in.

mod kv;
mod laboratory;

use std::collections::{BTreeMap, BTreeSet};

use laboratory::{
    AppendEntries, AppendEntriesReply, Entry, InstallSnapshot, InstallSnapshotReply, Laboratory,
    Message, RequestVote, RequestVoteReply, Role, ServerId, Snapshot, Term,
};
use serde::{Deserialize, Serialize};

/// The most entries in one AppendEntries.
const MAX_ENTRIES: usize = 3;

#[derive(Default)]
struct Server {
    /// Has the methods `send`, `reset_election_timer`, `save`, `apply` and `restore`.
    lab: Laboratory,
    id: ServerId,
    /// The other servers.
    peers: Vec<ServerId>,
    role: Role,
    current_term: Term,
    voted_for: Option<ServerId>,
    /// The entries after the snapshot. The entry at index `i` is `log[position(i)]`.
    log: Vec<Entry>,
    /// This is empty until stage 5.
    snapshot: Snapshot,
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
    snapshot: Snapshot,
    // <<< // Blank 15 needs fields here.
}

/// These methods are given. The blanks below can use them.
impl Server {
    /// Returns the place of an entry in `log`. The paper counts from 1, and a snapshot replaces the
    /// first entries.
    fn position(&self, index: usize) -> usize {
        index - self.snapshot.last_included_index - 1
    }

    fn last_index(&self) -> usize {
        self.snapshot.last_included_index + self.log.len()
    }

    /// Returns the term of an entry: 0 for index 0, and `None` if the server has no such entry.
    fn term_at(&self, index: usize) -> Option<Term> {
        match index.checked_sub(self.snapshot.last_included_index)? {
            0 => Some(self.snapshot.last_included_term),
            _ => self.log.get(self.position(index)).map(|entry| entry.term),
        }
    }

    fn last_term(&self) -> Term {
        self.log.last().map_or(self.snapshot.last_included_term, |entry| entry.term)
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
        if (1..=self.snapshot.last_included_index).contains(&next) {
            return self.send_snapshot(peer);
        }
        let prev_log_term = next.checked_sub(1).and_then(|index| self.term_at(index));
        let request = AppendEntries {
            term: self.current_term,
            prev_log_term: prev_log_term.expect("next_index must be from 1 to last_index() + 1"),
            prev_log_index: next - 1,
            entries: self.log[self.position(next)..].iter().take(MAX_ENTRIES).cloned().collect(),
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
            (Leader, Message::AppendEntriesReply(it) | Message::InstallSnapshotReply(it)) => {
                self.leader_append_entries_reply(sender, it)
            }
            (_, Message::InstallSnapshot(it)) => self.on_install_snapshot(sender, it),
            // Of a reply to what it has asked in an earlier role, only the term still matters.
            (_, &Message::RequestVoteReply(RequestVoteReply { term, .. }))
            | (_, &Message::AppendEntriesReply(AppendEntriesReply { term, .. }))
            | (_, &Message::InstallSnapshotReply(InstallSnapshotReply { term, .. })) => {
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
    /// Figure 2, AppendEntries, steps 2 to 5: fail unless the server `has_entry` before the new
    /// ones. Where an entry has another term than the new one at its index, delete it and all that
    /// follow. Append what is missing. Raise `commit_index` to the leader's, but not beyond the end
    /// of this request, and never lower it.
    fn accept_entries(&mut self, request: &AppendEntries) -> bool {
        // >>> replication
        if !self.has_entry(request.prev_log_index, request.prev_log_term) {
            return false;
        }
        let mut index = request.prev_log_index;
        for entry in &request.entries {
            index += 1;
            if !self.has_entry(index, entry.term) {
                self.log.truncate(self.position(index));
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
        let next = self.next_index[&peer];
        let matched = self.match_index[&peer];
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
            let position = self.position(self.last_applied);
            self.lab.apply(&self.log[position].command);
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
        self.lab.save(Saved {
            current_term: self.current_term,
            voted_for: self.voted_for,
            log: self.log.clone(),
            snapshot: self.snapshot.clone(),
        });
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
        self.load_snapshot(saved.snapshot);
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

/// Stage 5, `snapshots` (section 7 and figure 13). The snapshot is persistent state, too: `persist`
/// must save it, and `restore` must pass it to `load_snapshot`.
impl Server {
    /// Blank 18: the state machine has taken a snapshot after applying the entry at `index`.
    ///
    /// Section 7: keep the data with the index and the term of that entry, and discard the log up
    /// to there.
    fn on_snapshot(&mut self, index: usize, data: String) {
        // >>> snapshots
        let term = self.log[self.position(index)].term;
        self.log.drain(..self.position(index + 1));
        self.snapshot = Snapshot { last_included_index: index, last_included_term: term, data };
        self.persist();
        // <<< // Your code goes here.
    }

    /// Blank 19: a server continues from a snapshot, which comes from its disk or from its leader.
    ///
    /// Figure 13, step 8: keep the snapshot, and give its data to `lab.restore`. Its entries are
    /// now committed and applied.
    fn load_snapshot(&mut self, snapshot: Snapshot) {
        // >>> snapshots
        self.commit_index = snapshot.last_included_index;
        self.last_applied = snapshot.last_included_index;
        self.lab.restore(&snapshot.data);
        self.snapshot = snapshot;
        // <<< // Your code goes here.
    }

    /// Blank 20: a follower needs entries that the leader has discarded.
    ///
    /// Figure 13: send it an InstallSnapshot. Blank 8 receives the reply, which has the same fields
    /// as that to an AppendEntries.
    fn send_snapshot(&mut self, peer: ServerId) {
        // >>> snapshots
        let request = InstallSnapshot { term: self.current_term, snapshot: self.snapshot.clone() };
        self.lab.send(peer, Message::InstallSnapshot(request));
        // <<< // Your code goes here.
    }

    /// Blank 21: a leader sends its snapshot to a server in any role.
    ///
    /// Figure 13, step 1: terms, roles and the timer work as for AppendEntries. Call
    /// `install_snapshot`, and send an InstallSnapshotReply. After a success, its `match_index` is
    /// the last index that the request includes.
    fn on_install_snapshot(&mut self, sender: ServerId, request: &InstallSnapshot) {
        // >>> snapshots
        let success = request.term >= self.current_term;
        if success {
            self.step_down(request.term);
            self.lab.reset_election_timer();
            self.install_snapshot(request.snapshot.clone());
        }
        let match_index = if success { request.snapshot.last_included_index } else { 0 };
        let reply = InstallSnapshotReply { term: self.current_term, success, match_index };
        self.lab.send(sender, Message::InstallSnapshotReply(reply));
        // <<< // Your code goes here.
    }

    /// Blank 22: a follower takes the snapshot of its leader.
    ///
    /// Figure 13, steps 5 to 8: ignore a late snapshot, which covers only entries that are already
    /// committed here. If the log has the snapshot's last entry, keep the entries after it, and
    /// otherwise none. Then `load_snapshot`.
    fn install_snapshot(&mut self, snapshot: Snapshot) {
        // >>> snapshots
        let index = snapshot.last_included_index;
        if index <= self.commit_index {
            return;
        }
        if self.has_entry(index, snapshot.last_included_term) {
            self.log.drain(..self.position(index + 1));
        } else {
            self.log.clear();
        }
        self.load_snapshot(snapshot);
        self.persist();
        // <<< // Your code goes here.
    }

    /// Blank 23: does this server have the leader's entry of this index and term?
    ///
    /// Section 7: a late AppendEntries can refer to entries that the snapshot has replaced. Those
    /// are committed, so they are the same as the leader's.
    fn has_entry(&self, index: usize, term: Term) -> bool {
        // >>> snapshots
        index < self.snapshot.last_included_index || self.term_at(index) == Some(term)
        // <<< self.term_at(index) == Some(term) // This is enough until stage 5.
    }
}

fn main() -> std::io::Result<()> {
    laboratory::run()
}
