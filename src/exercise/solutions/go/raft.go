// One server of Raft, as in figures 2 and 13 of the paper. README.md says how to work on it.
//
// Go iterates over a map in a random order. Use the slice peers to send messages, or runs will not
// repeat.

package main

import "fmt"

// The most entries in one AppendEntries.
const maxEntries = 3

type Server struct {
	// Has the methods Send, ResetElectionTimer, Save, Apply and Restore.
	lab *Laboratory
	id  int
	// The other servers.
	peers       []int
	role        Role
	currentTerm int
	votedFor    int // A server, or Nobody.
	// The entries after the snapshot. The entry at index i is log[position(i)].
	log []Entry
	// This is empty until stage 5.
	snapshot    Snapshot
	commitIndex int
	lastApplied int
	// The servers that have voted for this candidate, itself included.
	votes map[int]bool
	// For each peer, the next entry that a leader sends, and the last that it knows to be there.
	nextIndex  map[int]int
	matchIndex map[int]int
}

// Saved is what is on the disk.
type Saved struct {
	// >>> persistence
	CurrentTerm int
	VotedFor    int
	Log         []Entry
	Snapshot    Snapshot
	// <<< // Blank 15 needs fields here, with capital initials.
}

// These functions are given. The blanks below can use them.

func NewServer(lab *Laboratory, id int, peers []int) *Server {
	return &Server{lab: lab, id: id, peers: peers, role: Follower, votedFor: Nobody}
}

func min(a, b int) int {
	if a < b {
		return a
	}
	return b
}

func max(a, b int) int { return -min(-a, -b) }

// position returns the place of an entry in log. The paper counts from 1, and a snapshot replaces
// the first entries.
func (s *Server) position(index int) int { return index - s.snapshot.LastIncludedIndex - 1 }

func (s *Server) lastIndex() int { return s.snapshot.LastIncludedIndex + len(s.log) }

// termAt returns the term of an entry: 0 for index 0, and -1 if the server has no such entry.
func (s *Server) termAt(index int) int {
	switch {
	case index == s.snapshot.LastIncludedIndex:
		return s.snapshot.LastIncludedTerm
	case index < s.snapshot.LastIncludedIndex || index > s.lastIndex():
		return -1
	}
	return s.log[s.position(index)].Term
}

func (s *Server) lastTerm() int { return s.termAt(s.lastIndex()) }

func (s *Server) clusterSize() int { return len(s.peers) + 1 }

// stepDown becomes a follower in the current term, or in a later one, in which it has not voted yet.
func (s *Server) stepDown(term int) {
	s.role = Follower
	if term > s.currentTerm {
		s.currentTerm = term
		s.votedFor = Nobody
		s.persist()
	}
}

func (s *Server) becomeLeader() {
	fmt.Println("I lead term", s.currentTerm)
	s.role = Leader
	s.nextIndex, s.matchIndex = map[int]int{}, map[int]int{}
	for _, peer := range s.peers {
		s.nextIndex[peer], s.matchIndex[peer] = s.lastIndex()+1, 0
	}
	s.onHeartbeat()
}

func (s *Server) replyToVote(candidate int, granted bool) {
	s.lab.Send(candidate, RequestVoteReply{s.currentTerm, granted})
}

func (s *Server) replyToAppend(leader int, request AppendEntries, success bool) {
	reply := AppendEntriesReply{Term: s.currentTerm, Success: success}
	if success {
		reply.MatchIndex = request.PrevLogIndex + len(request.Entries)
	}
	s.lab.Send(leader, reply)
}

// onTimeout starts an election. The timer of a follower or a candidate has run out, and begins again
// by itself.
func (s *Server) onTimeout() {
	s.role = Candidate
	s.currentTerm++
	s.votedFor = s.id
	s.votes = map[int]bool{s.id: true}
	s.persist()
	fmt.Println("I stand for election in term", s.currentTerm)
	for _, peer := range s.peers {
		s.lab.Send(peer, RequestVote{s.currentTerm, s.lastIndex(), s.lastTerm()})
	}
}

// onHeartbeat sends AppendEntries to all peers. The laboratory calls this every 50 ms while the
// server leads.
func (s *Server) onHeartbeat() {
	for _, peer := range s.peers {
		s.sendAppend(peer)
	}
}

// sendAppend sends a peer the entries from its nextIndex on. Without any, this is a heartbeat.
func (s *Server) sendAppend(peer int) {
	next := s.nextIndex[peer]
	if next < 1 || next > s.lastIndex()+1 {
		panic(fmt.Sprintf("nextIndex is %d, and must be from 1 to lastIndex() + 1", next))
	}
	if next <= s.snapshot.LastIncludedIndex {
		s.sendSnapshot(peer)
		return
	}
	entries := s.log[s.position(next):]
	entries = entries[:min(len(entries), maxEntries)]
	s.lab.Send(peer, AppendEntries{s.currentTerm, next - 1, s.termAt(next - 1), entries, s.commitIndex})
}

// onMessage hands a message to the method for its kind and the present role.
func (s *Server) onMessage(sender int, message Message) {
	if reply, ok := message.(InstallSnapshotReply); ok {
		message = AppendEntriesReply(reply)
	}
	switch m := message.(type) {
	case RequestVote:
		switch s.role {
		case Follower:
			s.followerRequestVote(sender, m)
		case Candidate:
			s.candidateRequestVote(sender, m)
		case Leader:
			s.leaderRequestVote(sender, m)
		}
		return
	case AppendEntries:
		switch s.role {
		case Follower:
			s.followerAppendEntries(sender, m)
		case Candidate:
			s.candidateAppendEntries(sender, m)
		case Leader:
			s.leaderAppendEntries(sender, m)
		}
		return
	case InstallSnapshot:
		s.onInstallSnapshot(sender, m)
		return
	case RequestVoteReply:
		if s.role == Candidate {
			s.candidateRequestVoteReply(sender, m)
			return
		}
	case AppendEntriesReply:
		if s.role == Leader {
			s.leaderAppendEntriesReply(sender, m)
			return
		}
	}
	// Of a reply to what it has asked in an earlier role, only the term still matters.
	if message.senderTerm() > s.currentTerm {
		s.stepDown(message.senderTerm())
	}
}

// Stage 1, `election` (sections 5.1 and 5.2). One rule of figure 2 belongs into all eight blanks: a
// server that sees a higher term than its own takes that term, and becomes a follower. Each request
// gets exactly one reply.

// Blank 1: a candidate asks a follower for its vote.
//
// Figure 2, RequestVote: refuse a candidate of an earlier term. Grant the vote if you have voted for
// nobody else in this term, and the candidate isUpToDate. Remember the vote. Granting it resets the
// election timer. A higher term alone does not.
func (s *Server) followerRequestVote(sender int, request RequestVote) {
	// >>> election
	if request.Term > s.currentTerm {
		s.stepDown(request.Term)
	}
	isFree := s.votedFor == Nobody || s.votedFor == sender
	granted := request.Term == s.currentTerm && isFree && s.isUpToDate(request)
	if granted {
		s.votedFor = sender
		s.persist()
		s.lab.ResetElectionTimer()
	}
	s.replyToVote(sender, granted)
	// <<< // Your code goes here.
}

// Blank 2: a follower hears from a leader.
//
// Figure 2, AppendEntries: refuse a leader of an earlier term. Any other resets the election timer,
// and acceptEntries says whether its request is a success.
func (s *Server) followerAppendEntries(sender int, request AppendEntries) {
	// >>> election
	if request.Term < s.currentTerm {
		s.replyToAppend(sender, request, false)
		return
	}
	s.stepDown(request.Term)
	s.lab.ResetElectionTimer()
	s.replyToAppend(sender, request, s.acceptEntries(request))
	// <<< // Your code goes here.
}

// Blank 3: a rival asks a candidate for its vote.
//
// Figure 2, candidates: in its own term, a candidate has voted for itself. If it steps down, it
// handles the same request again, as a follower.
func (s *Server) candidateRequestVote(sender int, request RequestVote) {
	// >>> election
	if request.Term > s.currentTerm {
		s.stepDown(request.Term)
		s.followerRequestVote(sender, request)
	} else {
		s.replyToVote(sender, false)
	}
	// <<< // Your code goes here.
}

// Blank 4: a candidate hears from a leader.
//
// Figure 2, candidates: a leader of its own term or of a later one makes it a follower, which then
// handles the request. A leader of an earlier term is refused.
func (s *Server) candidateAppendEntries(sender int, request AppendEntries) {
	// >>> election
	if request.Term >= s.currentTerm {
		s.stepDown(request.Term)
		s.followerAppendEntries(sender, request)
	} else {
		s.replyToAppend(sender, request, false)
	}
	// <<< // Your code goes here.
}

// Blank 5: a voter answers a candidate.
//
// Figure 2, candidates: with the votes of a majority of all servers, it becomes the leader. A reply
// may come twice, or belong to an earlier election.
func (s *Server) candidateRequestVoteReply(sender int, reply RequestVoteReply) {
	// >>> election
	if reply.Term > s.currentTerm {
		s.stepDown(reply.Term)
	} else if reply.Term == s.currentTerm && reply.VoteGranted {
		s.votes[sender] = true
		if 2*len(s.votes) > s.clusterSize() {
			s.becomeLeader()
		}
	}
	// <<< // Your code goes here.
}

// Blank 6: a candidate asks a leader for its vote.
//
// Figure 2, all servers: only a higher term ends a leadership. In its own term, a leader has voted
// for itself.
func (s *Server) leaderRequestVote(sender int, request RequestVote) {
	// >>> election
	if request.Term > s.currentTerm {
		s.stepDown(request.Term)
		s.followerRequestVote(sender, request)
	} else {
		s.replyToVote(sender, false)
	}
	// <<< // Your code goes here.
}

// Blank 7: a leader hears from another leader.
//
// Figure 2, all servers: the one with the lower term has to go. The other tells it so by refusing.
func (s *Server) leaderAppendEntries(sender int, request AppendEntries) {
	// >>> election
	if request.Term > s.currentTerm {
		s.stepDown(request.Term)
		s.followerAppendEntries(sender, request)
	} else {
		s.replyToAppend(sender, request, false)
	}
	// <<< // Your code goes here.
}

// Blank 8: a server answers a leader.
//
// Figure 2, all servers: a reply can bring a higher term, too. Pass one of the current term to
// trackFollower, and ignore one of an earlier term.
func (s *Server) leaderAppendEntriesReply(sender int, reply AppendEntriesReply) {
	// >>> election
	if reply.Term > s.currentTerm {
		s.stepDown(reply.Term)
	} else if reply.Term == s.currentTerm {
		s.trackFollower(sender, reply)
	}
	// <<< // Your code goes here.
}

// Stage 2, `replication` (sections 5.3 and 5.4.1).

// Blank 9: a client has a command.
//
// Figure 2, leaders: the leader appends it to its log, and sends it now or with the next heartbeat.
// Any other server ignores it.
func (s *Server) onCommand(command string) {
	// >>> replication
	if s.role == Leader {
		s.log = append(s.log, Entry{s.currentTerm, command})
		s.persist()
		s.onHeartbeat()
	}
	// <<< // Your code goes here.
}

// Blank 10: a follower takes the entries of its leader, and returns whether it could.
//
// Figure 2, AppendEntries, steps 2 to 5: fail unless the server hasEntry before the new ones. Where
// an entry has another term than the new one at its index, delete it and all that follow. Append
// what is missing. Raise commitIndex to the leader's, but not beyond the end of this request, and
// never lower it.
func (s *Server) acceptEntries(request AppendEntries) bool {
	// >>> replication
	if !s.hasEntry(request.PrevLogIndex, request.PrevLogTerm) {
		return false
	}
	index := request.PrevLogIndex
	for _, entry := range request.Entries {
		index++
		if !s.hasEntry(index, entry.Term) {
			s.log = append(s.log[:s.position(index)], entry)
			s.persist()
		}
	}
	s.commitIndex = max(s.commitIndex, min(request.LeaderCommit, index))
	return true
	// <<< return true // Your code goes here.
}

// Blank 11: a leader learns how far the log of a follower agrees with its own.
//
// Figure 2, leaders: after a success, raise matchIndex and nextIndex, and call advanceCommit. After
// a refusal, lower nextIndex, and try again. Replies may be late or come twice: matchIndex never
// falls, and nextIndex stays above it. Send nothing to the other peers here.
func (s *Server) trackFollower(peer int, reply AppendEntriesReply) {
	// >>> replication
	if reply.Success {
		s.matchIndex[peer] = max(s.matchIndex[peer], reply.MatchIndex)
		s.nextIndex[peer] = s.matchIndex[peer] + 1
		s.advanceCommit()
	} else if s.nextIndex[peer] > s.matchIndex[peer]+1 {
		s.nextIndex[peer]--
		s.sendAppend(peer)
	}
	// <<< // Your code goes here.
}

// Blank 12: a leader commits.
//
// Figure 2, leaders: raise commitIndex to the highest index that a majority of all servers has, and
// that the leader mayCommit.
func (s *Server) advanceCommit() {
	// >>> replication
	for index := s.commitIndex + 1; index <= s.lastIndex(); index++ {
		copies := 1
		for _, peer := range s.peers {
			if s.matchIndex[peer] >= index {
				copies++
			}
		}
		if 2*copies > s.clusterSize() && s.mayCommit(index) {
			s.commitIndex = index
		}
	}
	// <<< // Your code goes here.
}

// Blank 13: the laboratory calls this after each event.
//
// Figure 2, all servers: while lastApplied is behind commitIndex, give the next command to lab.Apply.
func (s *Server) applyCommitted() {
	// >>> replication
	for s.lastApplied < s.commitIndex {
		s.lastApplied++
		s.lab.Apply(s.log[s.position(s.lastApplied)].Command)
	}
	// <<< // Your code goes here.
}

// Blank 14: is a candidate's log at least as up to date as this one?
//
// Figure 2, RequestVote, and section 5.4.1: the log whose last entry has the later term is ahead. If
// those terms are equal, the longer log is.
func (s *Server) isUpToDate(request RequestVote) bool {
	// >>> replication
	if request.LastLogTerm != s.lastTerm() {
		return request.LastLogTerm > s.lastTerm()
	}
	return request.LastLogIndex >= s.lastIndex()
	// <<< return true // Your code goes here.
}

// Stage 3, `persistence`. From here on, crashed servers start again.

// Blank 15: writes to the disk, with lab.Save.
//
// Figure 2, state: three variables must survive a crash. Call this wherever your blanks change one
// of them.
func (s *Server) persist() {
	// >>> persistence
	s.lab.Save(Saved{s.currentTerm, s.votedFor, s.log, s.snapshot})
	// <<< // Your code goes here.
}

// Blank 16: a new server gets what it has last saved before its crash.
//
// Figure 2, state: the persistent variables come back, and all others begin anew.
func (s *Server) restore(saved Saved) {
	// >>> persistence
	s.currentTerm, s.votedFor, s.log = saved.CurrentTerm, saved.VotedFor, saved.Log
	s.loadSnapshot(saved.Snapshot)
	// <<< // Your code goes here.
}

// Stage 4, `figure-8` (section 5.4.2). Before you fill this in, watch what happens without it:
// `jangada exercise show . figure-8`.

// Blank 17: may a leader commit this entry, once a majority has it?
//
// Figure 2, leaders: the last rule has one more condition, about the term of the entry.
func (s *Server) mayCommit(index int) bool {
	// >>> figure-8
	return s.termAt(index) == s.currentTerm
	// <<< return true // Your code goes here.
}

// Stage 5, `snapshots` (section 7 and figure 13). The snapshot is persistent state, too: persist
// must save it, and restore must pass it to loadSnapshot.

// Blank 18: the state machine has taken a snapshot after applying the entry at this index.
//
// Section 7: keep the data with the index and the term of that entry, and discard the log up to
// there.
func (s *Server) onSnapshot(index int, data string) {
	// >>> snapshots
	term := s.termAt(index)
	s.log = s.log[s.position(index+1):]
	s.snapshot = Snapshot{index, term, data}
	s.persist()
	// <<< // Your code goes here.
}

// Blank 19: a server continues from a snapshot, which comes from its disk or from its leader.
//
// Figure 13, step 8: keep the snapshot, and give its data to lab.Restore. Its entries are now
// committed and applied.
func (s *Server) loadSnapshot(snapshot Snapshot) {
	// >>> snapshots
	s.snapshot = snapshot
	s.commitIndex, s.lastApplied = snapshot.LastIncludedIndex, snapshot.LastIncludedIndex
	s.lab.Restore(snapshot.Data)
	// <<< // Your code goes here.
}

// Blank 20: a follower needs entries that the leader has discarded.
//
// Figure 13: send it an InstallSnapshot. Blank 8 receives the reply, which has the same fields as
// that to an AppendEntries.
func (s *Server) sendSnapshot(peer int) {
	// >>> snapshots
	s.lab.Send(peer, InstallSnapshot{s.currentTerm, s.snapshot})
	// <<< // Your code goes here.
}

// Blank 21: a leader sends its snapshot to a server in any role.
//
// Figure 13, step 1: terms, roles and the timer work as for AppendEntries. Call installSnapshot, and
// send an InstallSnapshotReply. After a success, its MatchIndex is the last index that the request
// includes.
func (s *Server) onInstallSnapshot(sender int, request InstallSnapshot) {
	// >>> snapshots
	if request.Term < s.currentTerm {
		s.lab.Send(sender, InstallSnapshotReply{s.currentTerm, false, 0})
		return
	}
	s.stepDown(request.Term)
	s.lab.ResetElectionTimer()
	s.installSnapshot(request.Snapshot)
	s.lab.Send(sender, InstallSnapshotReply{s.currentTerm, true, request.LastIncludedIndex})
	// <<< // Your code goes here.
}

// Blank 22: a follower takes the snapshot of its leader.
//
// Figure 13, steps 5 to 8: ignore a late snapshot, which covers only entries that are already
// committed here. If the log has the snapshot's last entry, keep the entries after it, and otherwise
// none. Then call loadSnapshot.
func (s *Server) installSnapshot(snapshot Snapshot) {
	// >>> snapshots
	index := snapshot.LastIncludedIndex
	if index <= s.commitIndex {
		return
	}
	if s.hasEntry(index, snapshot.LastIncludedTerm) {
		s.log = s.log[s.position(index+1):]
	} else {
		s.log = nil
	}
	s.loadSnapshot(snapshot)
	s.persist()
	// <<< // Your code goes here.
}

// Blank 23: does this server have the leader's entry of this index and term?
//
// Section 7: a late AppendEntries can refer to entries that the snapshot has replaced. Those are
// committed, so they are the same as the leader's.
func (s *Server) hasEntry(index, term int) bool {
	// >>> snapshots
	return index < s.snapshot.LastIncludedIndex || s.termAt(index) == term
	// <<< return s.termAt(index) == term // This is enough until stage 5.
}
