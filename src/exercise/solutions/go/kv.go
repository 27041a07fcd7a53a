// Stage 6, `kv`: a key-value service on top of your Raft (section 8 of the paper).
//
// Each client numbers its requests from 1, and may send each of them again, to any server, at any
// later time. The functions encode and decode turn a value into a text and back.

package main

type Service struct {
	lab  *Laboratory // Has the method Reply.
	raft *Server
	// The value of a key that was never written is the empty text.
	values map[string]string
	// For each client, the sequence number of its latest request that was executed.
	executed map[int]int
	// For each client that waits for this server's reply, the sequence number of that request.
	waiting map[int]int
}

func NewService(lab *Laboratory, raft *Server) *Service {
	return &Service{lab, raft, map[string]string{}, map[int]int{}, map[int]int{}}
}

// Blank 24: a client sends a request.
//
// Section 8: the leader proposes it with raft.onCommand, and notes that the client is waiting,
// unless it waits for a later request. Any other server ignores it. A get goes through the log, too:
// a leader may not know yet that it has been deposed.
func (s *Service) onRequest(request Request) {
	// >>> kv
	if s.raft.role == Leader {
		if request.Sequence > s.waiting[request.Client] {
			s.waiting[request.Client] = request.Sequence
		}
		s.raft.onCommand(encode(request))
	}
	// <<< // Your code goes here.
}

// Blank 25: Raft has committed a command. All servers get the same ones, in the same order.
//
// Section 8: the log can have a request twice, so execute it only if it is newer than the client's
// latest. Then call lab.Reply if the client waits here for exactly this request, even if it is a
// retry. Do not reply to an older request than the latest, because it may never have been executed.
func (s *Service) apply(command string) {
	// >>> kv
	request := decode[Request](command)
	if request.Sequence > s.executed[request.Client] {
		s.executed[request.Client] = request.Sequence
		switch request.Operation {
		case "put":
			s.values[request.Key] = request.Value
		case "append":
			s.values[request.Key] += request.Value
		}
	}
	if s.waiting[request.Client] == request.Sequence && s.executed[request.Client] == request.Sequence {
		delete(s.waiting, request.Client)
		result := ""
		if request.Operation == "get" {
			result = s.values[request.Key]
		}
		s.lab.Reply(request, result)
	}
	// <<< // Your code goes here.
}

// Image is what a snapshot has.
type Image struct {
	// >>> kv
	Values   map[string]string
	Executed map[int]int
	// <<< // Blank 26 needs fields here, with capital initials.
}

// Blank 26: returns the replicated state of the service as a text.
//
// Section 7: a server that starts from this text must handle all later commands as this one does.
func (s *Service) takeSnapshot() string {
	// >>> kv
	return encode(Image{s.values, s.executed})
	// <<< return "" // Your code goes here.
}

// Blank 27: replaces the replicated state with that of a snapshot, which may be from another server.
func (s *Service) restoreSnapshot(data string) {
	// >>> kv
	image := decode[Image](data)
	s.values, s.executed = image.Values, image.Executed
	// <<< // Your code goes here.
}
