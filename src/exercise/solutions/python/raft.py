"""One server of Raft, as in figures 2 and 13 of the paper. README.md says how to work on it."""

from __future__ import annotations

from typing import Any

from kv import Service
from laboratory import (
    AppendEntries,
    AppendEntriesReply,
    Entry,
    InstallSnapshot,
    InstallSnapshotReply,
    Laboratory,
    Message,
    RequestVote,
    RequestVoteReply,
    Snapshot,
    run,
)

FOLLOWER, CANDIDATE, LEADER = "follower", "candidate", "leader"
# The most entries in one AppendEntries.
MAX_ENTRIES = 3


class Server:
    def __init__(self, lab: Laboratory, own_id: int, peers: list[int]) -> None:
        # Has the methods send, reset_election_timer, save, apply and restore.
        self.lab = lab
        self.id = own_id
        # The other servers.
        self.peers = peers
        self.role = FOLLOWER
        self.current_term = 0
        self.voted_for: int | None = None
        # The entries after the snapshot, which is empty until stage 5. The entry at index i is log[position(i)].
        self.log: list[Entry] = []
        self.snapshot = Snapshot()
        self.commit_index = 0
        self.last_applied = 0
        # The servers that have voted for this candidate, itself included.
        self.votes: set[int] = set()
        # For each peer, the next entry that a leader sends, and the last that it knows to be there.
        self.next_index: dict[int, int] = {}
        self.match_index: dict[int, int] = {}

    # These methods are given. The blanks below can use them.

    def position(self, index: int) -> int:
        """Returns the place of an entry in `log`. The paper counts from 1, and a snapshot replaces the first ones."""
        return index - self.snapshot.last_included_index - 1

    def last_index(self) -> int:
        return self.snapshot.last_included_index + len(self.log)

    def term_at(self, index: int) -> int | None:
        """Returns the term of an entry: 0 for index 0, and `None` if the server has no such entry."""
        if index == self.snapshot.last_included_index:
            return self.snapshot.last_included_term
        return self.log[self.position(index)].term if 0 <= self.position(index) < len(self.log) else None

    def last_term(self) -> int:
        return self.log[-1].term if self.log else self.snapshot.last_included_term

    def cluster_size(self) -> int:
        return len(self.peers) + 1

    def step_down(self, term: int) -> None:
        """Becomes a follower in the current term, or in a later one, in which it has not voted yet."""
        self.role = FOLLOWER
        if term > self.current_term:
            self.current_term = term
            self.voted_for = None
            self.persist()

    def become_leader(self) -> None:
        print(f"I lead term {self.current_term}")
        self.role = LEADER
        self.next_index = {peer: self.last_index() + 1 for peer in self.peers}
        self.match_index = {peer: 0 for peer in self.peers}
        self.on_heartbeat()

    def reply_to_vote(self, candidate: int, granted: bool) -> None:
        self.lab.send(candidate, RequestVoteReply(self.current_term, granted))

    def reply_to_append(self, leader: int, request: AppendEntries, success: bool) -> None:
        match_index = request.prev_log_index + len(request.entries) if success else 0
        self.lab.send(leader, AppendEntriesReply(self.current_term, success, match_index))

    def on_timeout(self) -> None:
        """Starts an election. The timer of a follower or a candidate has run out, and begins again by itself."""
        self.role = CANDIDATE
        self.current_term += 1
        self.voted_for = self.id
        self.votes = {self.id}
        self.persist()
        print(f"I stand for election in term {self.current_term}")
        for peer in self.peers:
            self.lab.send(peer, RequestVote(self.current_term, self.last_index(), self.last_term()))

    def on_heartbeat(self) -> None:
        """Sends AppendEntries to all peers. The laboratory calls this every 50 ms while the server leads."""
        for peer in self.peers:
            self.send_append(peer)

    def send_append(self, peer: int) -> None:
        """Sends a peer the entries from its `next_index` on. Without any, this is a heartbeat."""
        prev_index = self.next_index[peer] - 1
        if 0 <= prev_index < self.snapshot.last_included_index:
            self.send_snapshot(peer)
            return
        prev_term = self.term_at(prev_index)
        assert prev_term is not None, f"next_index is {prev_index + 1}, and must be from 1 to last_index() + 1"
        entries = self.log[self.position(prev_index + 1) :][:MAX_ENTRIES]
        self.lab.send(peer, AppendEntries(self.current_term, prev_index, prev_term, entries, self.commit_index))

    def on_message(self, sender: int, message: Message) -> None:
        """Hands a message to the method for its kind and the present role."""
        if self.role == FOLLOWER and isinstance(message, RequestVote):
            self.follower_request_vote(sender, message)
        elif self.role == FOLLOWER and isinstance(message, AppendEntries):
            self.follower_append_entries(sender, message)
        elif self.role == CANDIDATE and isinstance(message, RequestVote):
            self.candidate_request_vote(sender, message)
        elif self.role == CANDIDATE and isinstance(message, AppendEntries):
            self.candidate_append_entries(sender, message)
        elif self.role == CANDIDATE and isinstance(message, RequestVoteReply):
            self.candidate_request_vote_reply(sender, message)
        elif self.role == LEADER and isinstance(message, RequestVote):
            self.leader_request_vote(sender, message)
        elif self.role == LEADER and isinstance(message, AppendEntries):
            self.leader_append_entries(sender, message)
        elif self.role == LEADER and isinstance(message, AppendEntriesReply):
            self.leader_append_entries_reply(sender, message)
        elif isinstance(message, InstallSnapshot):
            self.on_install_snapshot(sender, message)
        elif message.term > self.current_term:
            # Of a reply to what it has asked in an earlier role, only the term still matters.
            self.step_down(message.term)

    # Stage 1, `election` (sections 5.1 and 5.2). One rule of figure 2 belongs into all eight blanks: a server that sees
    # a higher term than its own takes that term, and becomes a follower. Each request gets exactly one reply.

    def follower_request_vote(self, sender: int, request: RequestVote) -> None:
        """Blank 1: a candidate asks a follower for its vote.

        Figure 2, RequestVote: refuse a candidate of an earlier term. Grant the vote if you have voted for nobody else
        in this term, and the candidate `is_up_to_date`. Remember the vote. Granting it resets the election timer. A
        higher term alone does not.
        """
        # >>> election
        if request.term > self.current_term:
            self.step_down(request.term)
        is_free = self.voted_for in (None, sender)
        granted = request.term == self.current_term and is_free and self.is_up_to_date(request)
        if granted:
            self.voted_for = sender
            self.persist()
            self.lab.reset_election_timer()
        self.reply_to_vote(sender, granted)
        # <<< pass  # Your code goes here.

    def follower_append_entries(self, sender: int, request: AppendEntries) -> None:
        """Blank 2: a follower hears from a leader.

        Figure 2, AppendEntries: refuse a leader of an earlier term. Any other resets the election timer, and
        `accept_entries` says whether its request is a success.
        """
        # >>> election
        if request.term < self.current_term:
            self.reply_to_append(sender, request, False)
            return
        self.step_down(request.term)
        self.lab.reset_election_timer()
        self.reply_to_append(sender, request, self.accept_entries(request))
        # <<< pass  # Your code goes here.

    def candidate_request_vote(self, sender: int, request: RequestVote) -> None:
        """Blank 3: a rival asks a candidate for its vote.

        Figure 2, candidates: in its own term, a candidate has voted for itself. If it steps down, it handles the same
        request again, as a follower.
        """
        # >>> election
        if request.term > self.current_term:
            self.step_down(request.term)
            self.follower_request_vote(sender, request)
        else:
            self.reply_to_vote(sender, False)
        # <<< pass  # Your code goes here.

    def candidate_append_entries(self, sender: int, request: AppendEntries) -> None:
        """Blank 4: a candidate hears from a leader.

        Figure 2, candidates: a leader of its own term or of a later one makes it a follower, which then handles the
        request. A leader of an earlier term is refused.
        """
        # >>> election
        if request.term >= self.current_term:
            self.step_down(request.term)
            self.follower_append_entries(sender, request)
        else:
            self.reply_to_append(sender, request, False)
        # <<< pass  # Your code goes here.

    def candidate_request_vote_reply(self, sender: int, reply: RequestVoteReply) -> None:
        """Blank 5: a voter answers a candidate.

        Figure 2, candidates: with the `votes` of a majority of all servers, it becomes the leader. A reply may come
        twice, or belong to an earlier election.
        """
        # >>> election
        if reply.term > self.current_term:
            self.step_down(reply.term)
        elif reply.term == self.current_term and reply.vote_granted:
            self.votes.add(sender)
            if 2 * len(self.votes) > self.cluster_size():
                self.become_leader()
        # <<< pass  # Your code goes here.

    def leader_request_vote(self, sender: int, request: RequestVote) -> None:
        """Blank 6: a candidate asks a leader for its vote.

        Figure 2, all servers: only a higher term ends a leadership. In its own term, a leader has voted for itself.
        """
        # >>> election
        if request.term > self.current_term:
            self.step_down(request.term)
            self.follower_request_vote(sender, request)
        else:
            self.reply_to_vote(sender, False)
        # <<< pass  # Your code goes here.

    def leader_append_entries(self, sender: int, request: AppendEntries) -> None:
        """Blank 7: a leader hears from another leader.

        Figure 2, all servers: the one with the lower term has to go. The other tells it so by refusing.
        """
        # >>> election
        if request.term > self.current_term:
            self.step_down(request.term)
            self.follower_append_entries(sender, request)
        else:
            self.reply_to_append(sender, request, False)
        # <<< pass  # Your code goes here.

    def leader_append_entries_reply(self, sender: int, reply: AppendEntriesReply) -> None:
        """Blank 8: a server answers a leader.

        Figure 2, all servers: a reply can bring a higher term, too. Pass one of the current term to `track_follower`,
        and ignore one of an earlier term.
        """
        # >>> election
        if reply.term > self.current_term:
            self.step_down(reply.term)
        elif reply.term == self.current_term:
            self.track_follower(sender, reply)
        # <<< pass  # Your code goes here.

    # Stage 2, `replication` (sections 5.3 and 5.4.1).

    def on_command(self, command: str) -> None:
        """Blank 9: a client has a command.

        Figure 2, leaders: the leader appends it to its log, and sends it now or with the next heartbeat. Any other
        server ignores it.
        """
        # >>> replication
        if self.role == LEADER:
            self.log.append(Entry(self.current_term, command))
            self.persist()
            self.on_heartbeat()
        # <<< pass  # Your code goes here.

    def accept_entries(self, request: AppendEntries) -> bool:
        """Blank 10: a follower takes the entries of its leader, and returns whether it could.

        Figure 2, AppendEntries, steps 2 to 5: fail unless the server `has_entry` before the new ones. Where an entry
        has another term than the new one at its index, delete it and all that follow. Append what is missing. Raise
        `commit_index` to the leader's, but not beyond the end of this request, and never lower it.
        """
        # >>> replication
        if not self.has_entry(request.prev_log_index, request.prev_log_term):
            return False
        index = request.prev_log_index
        for entry in request.entries:
            index += 1
            if not self.has_entry(index, entry.term):
                self.log[self.position(index) :] = [entry]
                self.persist()
        self.commit_index = max(self.commit_index, min(request.leader_commit, index))
        return True
        # <<< return True  # Your code goes here.

    def track_follower(self, peer: int, reply: AppendEntriesReply) -> None:
        """Blank 11: a leader learns how far the log of a follower agrees with its own.

        Figure 2, leaders: after a success, raise `match_index` and `next_index`, and call `advance_commit`. After a
        refusal, lower `next_index`, and try again. Replies may be late or come twice: `match_index` never falls, and
        `next_index` stays above it. Send nothing to the other peers here.
        """
        # >>> replication
        if reply.success:
            self.match_index[peer] = max(self.match_index[peer], reply.match_index)
            self.next_index[peer] = self.match_index[peer] + 1
            self.advance_commit()
        elif self.next_index[peer] > self.match_index[peer] + 1:
            self.next_index[peer] -= 1
            self.send_append(peer)
        # <<< pass  # Your code goes here.

    def advance_commit(self) -> None:
        """Blank 12: a leader commits.

        Figure 2, leaders: raise `commit_index` to the highest index that a majority of all servers has, and that the
        leader `may_commit`.
        """
        # >>> replication
        for index in range(self.commit_index + 1, self.last_index() + 1):
            copies = 1 + sum(matched >= index for matched in self.match_index.values())
            if 2 * copies > self.cluster_size() and self.may_commit(index):
                self.commit_index = index
        # <<< pass  # Your code goes here.

    def apply_committed(self) -> None:
        """Blank 13: the laboratory calls this after each event.

        Figure 2, all servers: while `last_applied` is behind `commit_index`, give the next command to `lab.apply`.
        """
        # >>> replication
        while self.last_applied < self.commit_index:
            self.last_applied += 1
            self.lab.apply(self.log[self.position(self.last_applied)].command)
        # <<< pass  # Your code goes here.

    def is_up_to_date(self, request: RequestVote) -> bool:
        """Blank 14: is a candidate's log at least as up to date as this one?

        Figure 2, RequestVote, and section 5.4.1: the log whose last entry has the later term is ahead. If those terms
        are equal, the longer log is.
        """
        # >>> replication
        return (request.last_log_term, request.last_log_index) >= (self.last_term(), self.last_index())
        # <<< return True  # Your code goes here.

    # Stage 3, `persistence`. From here on, crashed servers start again.

    def persist(self) -> None:
        """Blank 15: writes to the disk, with `lab.save`.

        Figure 2, state: three variables must survive a crash. Call this wherever your blanks change one of them.
        """
        # >>> persistence
        saved = {"current_term": self.current_term, "voted_for": self.voted_for, "log": self.log}
        self.lab.save({**saved, "snapshot": self.snapshot})
        # <<< pass  # Your code goes here.

    def restore(self, saved: dict[str, Any]) -> None:
        """Blank 16: a new server gets what it has last saved before its crash.

        Figure 2, state: the persistent variables come back, and all others begin anew.
        """
        # >>> persistence
        self.current_term = saved["current_term"]
        self.voted_for = saved["voted_for"]
        self.log = saved["log"]
        self.load_snapshot(saved["snapshot"])
        # <<< pass  # Your code goes here.

    # Stage 4, `figure-8` (section 5.4.2). Before you fill this in, watch what happens without it: `jangada exercise
    # show . figure-8`.

    def may_commit(self, index: int) -> bool:
        """Blank 17: may a leader commit this entry, once a majority has it?

        Figure 2, leaders: the last rule has one more condition, about the term of the entry.
        """
        # >>> figure-8
        return self.term_at(index) == self.current_term
        # <<< return True  # Your code goes here.

    # Stage 5, `snapshots` (section 7 and figure 13). The snapshot is persistent state, too: `persist` must save it, and
    # `restore` must pass it to `load_snapshot`.

    def on_snapshot(self, index: int, data: str) -> None:
        """Blank 18: the state machine has taken a snapshot after applying the entry at `index`.

        Section 7: keep the data with the index and the term of that entry, and discard the log up to there.
        """
        # >>> snapshots
        term = self.log[self.position(index)].term
        self.log = self.log[self.position(index + 1) :]
        self.snapshot = Snapshot(index, term, data)
        self.persist()
        # <<< pass  # Your code goes here.

    def load_snapshot(self, snapshot: Snapshot) -> None:
        """Blank 19: a server continues from a snapshot, which comes from its disk or from its leader.

        Figure 13, step 8: keep the snapshot, and give its data to `lab.restore`. Its entries are now committed and
        applied.
        """
        # >>> snapshots
        self.snapshot = snapshot
        self.commit_index = self.last_applied = snapshot.last_included_index
        self.lab.restore(snapshot.data)
        # <<< pass  # Your code goes here.

    def send_snapshot(self, peer: int) -> None:
        """Blank 20: a follower needs entries that the leader has discarded.

        Figure 13: send it an InstallSnapshot. Blank 8 receives the reply, which has the same fields as that to an
        AppendEntries.
        """
        # >>> snapshots
        index, term = self.snapshot.last_included_index, self.snapshot.last_included_term
        self.lab.send(peer, InstallSnapshot(self.current_term, index, term, self.snapshot.data))
        # <<< pass  # Your code goes here.

    def on_install_snapshot(self, sender: int, request: InstallSnapshot) -> None:
        """Blank 21: a leader sends its snapshot to a server in any role.

        Figure 13, step 1: terms, roles and the timer work as for AppendEntries. Call `install_snapshot`, and send an
        InstallSnapshotReply. After a success, its `match_index` is the last index that the request includes.
        """
        # >>> snapshots
        if request.term < self.current_term:
            self.lab.send(sender, InstallSnapshotReply(self.current_term, False, 0))
            return
        self.step_down(request.term)
        self.lab.reset_election_timer()
        self.install_snapshot(Snapshot(request.last_included_index, request.last_included_term, request.data))
        self.lab.send(sender, InstallSnapshotReply(self.current_term, True, request.last_included_index))
        # <<< pass  # Your code goes here.

    def install_snapshot(self, snapshot: Snapshot) -> None:
        """Blank 22: a follower takes the snapshot of its leader.

        Figure 13, steps 5 to 8: ignore a late snapshot, which covers only entries that are already committed here. If
        the log has the snapshot's last entry, keep the entries after it, and otherwise none. Then `load_snapshot`.
        """
        # >>> snapshots
        index = snapshot.last_included_index
        if index <= self.commit_index:
            return
        matches = self.has_entry(index, snapshot.last_included_term)
        self.log = self.log[self.position(index + 1) :] if matches else []
        self.load_snapshot(snapshot)
        self.persist()
        # <<< pass  # Your code goes here.

    def has_entry(self, index: int, term: int) -> bool:
        """Blank 23: does this server have the leader's entry of this index and term?

        Section 7: a late AppendEntries can refer to entries that the snapshot has replaced. Those are committed, so
        they are the same as the leader's.
        """
        # >>> snapshots
        return index < self.snapshot.last_included_index or self.term_at(index) == term
        # <<< return self.term_at(index) == term  # This is enough until stage 5.


if __name__ == "__main__":
    run(Server, Service)
