// Connects your server to the laboratory, as PROTOCOL.md describes. You need not change this file.

package main

import (
	"bufio"
	"encoding/json"
	"io"
	"os"
	"reflect"
	"runtime"
)

type Role string

const (
	Follower  Role = "follower"
	Candidate Role = "candidate"
	Leader    Role = "leader"
)

// Nobody is the vote of a server that has not voted. Servers are numbered from 1.
const Nobody = 0

type Entry struct {
	Term    int    `json:"term"`
	Command string `json:"command"`
}

// Snapshot is the state of the state machine after an entry. With index 0, there is no snapshot.
type Snapshot struct {
	LastIncludedIndex int    `json:"last_included_index"`
	LastIncludedTerm  int    `json:"last_included_term"`
	Data              string `json:"data"`
}

// Request is a client's request to the key-value service. A retry has the same Client and Sequence.
type Request struct {
	Client    int    `json:"client"`
	Sequence  int    `json:"sequence"`
	Operation string `json:"operation"` // "get", "put" or "append"
	Key       string `json:"key"`
	Value     string `json:"value"`
}

// Message is one of the six types below. Each has the current term of its sender.
type Message interface{ senderTerm() int }

type RequestVote struct {
	Term         int `json:"term"`
	LastLogIndex int `json:"last_log_index"`
	LastLogTerm  int `json:"last_log_term"`
}

type RequestVoteReply struct {
	Term        int  `json:"term"`
	VoteGranted bool `json:"vote_granted"`
}

type AppendEntries struct {
	Term         int     `json:"term"`
	PrevLogIndex int     `json:"prev_log_index"`
	PrevLogTerm  int     `json:"prev_log_term"`
	Entries      []Entry `json:"entries"`
	LeaderCommit int     `json:"leader_commit"`
}

type AppendEntriesReply struct {
	Term    int  `json:"term"`
	Success bool `json:"success"`
	// After a success, the logs agree up to this index. The paper's leader knows that from its
	// request, but here a reply is a message of its own.
	MatchIndex int `json:"match_index"`
}

type InstallSnapshot struct {
	Term int `json:"term"`
	Snapshot
}

// InstallSnapshotReply has the LastIncludedIndex of the request as its MatchIndex, after a success.
type InstallSnapshotReply AppendEntriesReply

func (m RequestVote) senderTerm() int          { return m.Term }
func (m RequestVoteReply) senderTerm() int     { return m.Term }
func (m AppendEntries) senderTerm() int        { return m.Term }
func (m AppendEntriesReply) senderTerm() int   { return m.Term }
func (m InstallSnapshot) senderTerm() int      { return m.Term }
func (m InstallSnapshotReply) senderTerm() int { return m.Term }

var decoders = map[string]func(string) Message{
	"RequestVote":          decodeMessage[RequestVote],
	"RequestVoteReply":     decodeMessage[RequestVoteReply],
	"AppendEntries":        decodeMessage[AppendEntries],
	"AppendEntriesReply":   decodeMessage[AppendEntriesReply],
	"InstallSnapshot":      decodeMessage[InstallSnapshot],
	"InstallSnapshotReply": decodeMessage[InstallSnapshotReply],
}

func decodeMessage[T Message](text string) Message { return decode[T](text) }

// encode writes a value as JSON. Only the fields whose names begin with a capital letter count.
func encode(value any) string {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return string(text)
}

// decode reads what encode has written.
func decode[T any](text string) (value T) {
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		panic(err)
	}
	return value
}

// Laboratory is the network, the timer, the disk and the state machine of one server.
type Laboratory struct{ answer answer }

type answer struct {
	State      state           `json:"state"`
	Send       []outgoing      `json:"send,omitempty"`
	ResetTimer bool            `json:"reset_timer,omitempty"`
	Save       json.RawMessage `json:"save,omitempty"`
	Restore    *string         `json:"restore,omitempty"`
	Apply      []string        `json:"apply,omitempty"`
	Reply      []reply         `json:"reply,omitempty"`
}

type state struct {
	Role        Role        `json:"role"`
	CurrentTerm int         `json:"current_term"`
	VotedFor    *int        `json:"voted_for"`
	CommitIndex int         `json:"commit_index"`
	NextIndex   map[int]int `json:"next_index,omitempty"`
	MatchIndex  map[int]int `json:"match_index,omitempty"`
	Log         *[]Entry    `json:"log,omitempty"`
	Snapshot    *Snapshot   `json:"snapshot,omitempty"`
}

type outgoing struct {
	To      int             `json:"to"`
	Message json.RawMessage `json:"message"`
}

type reply struct {
	Client   int    `json:"client"`
	Sequence int    `json:"sequence"`
	Value    string `json:"value"`
}

// Send sends a message. It may be lost, late, overtaken, or delivered twice.
func (lab *Laboratory) Send(to int, message Message) {
	name := reflect.Indirect(reflect.ValueOf(message)).Type().Name()
	text := `{"type":"` + name + `",` + encode(message)[1:]
	lab.answer.Send = append(lab.answer.Send, outgoing{to, json.RawMessage(text)})
}

// ResetElectionTimer begins a new, random election timeout.
func (lab *Laboratory) ResetElectionTimer() { lab.answer.ResetTimer = true }

// Save replaces what is on the disk.
func (lab *Laboratory) Save(saved Saved) { lab.answer.Save = json.RawMessage(encode(saved)) }

// Apply gives a committed command to the state machine.
func (lab *Laboratory) Apply(command string) { lab.answer.Apply = append(lab.answer.Apply, command) }

// Restore replaces the state of the state machine with the data of a snapshot. Empty data changes
// nothing.
func (lab *Laboratory) Restore(data string) { lab.answer.Restore = &data }

// Reply tells a client that its request is done. The value is the result of a get.
func (lab *Laboratory) Reply(request Request, value string) {
	lab.answer.Reply = append(lab.answer.Reply, reply{request.Client, request.Sequence, value})
}

type event struct {
	Event   string
	ID      int
	Peers   []int
	Saved   *Saved
	Service bool
	From    int
	Message json.RawMessage
	Command string
	Index   int
	Data    string
	Request
}

// process is a server, its service if the stage has one, and what the laboratory knows of them.
type process struct {
	server       *Server
	service      *Service
	toldLog      []Entry
	toldSnapshot Snapshot
}

func (p *process) handle(event event) {
	switch event.Event {
	case "start":
		*p = process{server: NewServer(&Laboratory{}, event.ID, event.Peers)}
		if event.Service {
			p.service = NewService(p.server.lab, p.server)
		}
		if event.Saved != nil {
			p.server.restore(*event.Saved)
		}
	case "message":
		text := string(event.Message)
		p.server.onMessage(event.From, decoders[decode[struct{ Type string }](text).Type](text))
	case "timeout":
		p.server.onTimeout()
	case "heartbeat":
		p.server.onHeartbeat()
	case "command":
		p.server.onCommand(event.Command)
	case "snapshot":
		if p.service != nil {
			event.Data = p.service.takeSnapshot()
		}
		p.server.onSnapshot(event.Index, event.Data)
	case "request":
		p.service.onRequest(event.Request)
	}
	s := p.server
	// An index outside the log is a mistake of another method, which the check can name.
	if s.snapshot.LastIncludedIndex <= s.lastApplied && s.commitIndex <= s.lastIndex() {
		s.applyCommitted()
	}
	if p.service != nil {
		if data := s.lab.answer.Restore; data != nil && *data != "" {
			p.service.restoreSnapshot(*data)
		}
		for _, command := range s.lab.answer.Apply {
			p.service.apply(command)
		}
	}
}

// takeAnswer returns what the server has done since the last call, with its state.
func (p *process) takeAnswer() answer {
	s := p.server
	done := s.lab.answer
	s.lab.answer = answer{}
	done.State = state{s.role, s.currentTerm, nil, s.commitIndex, s.nextIndex, s.matchIndex, nil, nil}
	if s.votedFor != Nobody {
		done.State.VotedFor = &s.votedFor
	}
	if !areEqual(s.log, p.toldLog) {
		p.toldLog = append([]Entry{}, s.log...)
		done.State.Log = &p.toldLog
	}
	if s.snapshot != p.toldSnapshot {
		p.toldSnapshot = s.snapshot
		done.State.Snapshot = &p.toldSnapshot
	}
	return done
}

func areEqual(one, other []Entry) bool {
	equal := len(one) == len(other)
	for i := 0; equal && i < len(one); i++ {
		equal = one[i] == other[i]
	}
	return equal
}

// main hands each event to the server, and answers with what that has done.
func main() {
	// Several servers run at once, and none needs a second thread.
	runtime.GOMAXPROCS(1)
	events, answers := bufio.NewReader(os.Stdin), json.NewEncoder(os.Stdout)
	// Standard output is for the answers, so fmt.Println goes to standard error.
	os.Stdout = os.Stderr
	var p process
	for {
		line, err := events.ReadString('\n')
		if err == io.EOF {
			return
		}
		if err == nil {
			p.handle(decode[event](line))
			err = answers.Encode(p.takeAnswer())
		}
		if err != nil {
			panic(err)
		}
	}
}
