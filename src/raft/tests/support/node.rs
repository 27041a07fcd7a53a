//! This harness runs one server of a cluster. The test plays all the others, and decides what
//! arrives, when, and which random numbers are drawn.

use std::time::Duration;

use jangada_raft::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Change, ChangeRequest, Configuration, Effect,
    EntryMeta, ForcedBy, Index, Input, Message, Node, Options, PersistentState, Position,
    RandomSource, ReadIndex, ReadIndexReply, RequestVote, RequestVoteReply, RoleKind, Round,
    ServerId, SnapshotMeta, Status, Term, Ticket, Time, Timing, VoteRefusal,
};

/// The server under test, usually S1, and its surroundings.
pub(crate) struct Server {
    pub(crate) node: Node,
    pub(crate) now: Time,
    pub(crate) rng: TestRng,
    options: Options,
    /// The configuration that its disk was formatted with, or what its snapshot covers.
    snapshot: SnapshotMeta,
    recovering: bool,
    /// The latest term and vote that it has asked its disk to store.
    vote: (Term, Option<ServerId>),
    /// The entries that it has asked its disk to store.
    log: Vec<EntryMeta>,
    /// The latest round that it has begun as a leader.
    round: u64,
}

/// Draws 1 ms, 2 ms, ..., so that no two timeouts are equal, and counts the draws.
#[derive(Clone, Default)]
pub(crate) struct TestRng {
    pub(crate) draws: u64,
}

impl RandomSource for TestRng {
    fn next_u64(&mut self) -> u64 {
        self.draws += 1;
        self.draws * 1_000_000
    }
}

pub(crate) const S1: ServerId = ServerId(1);
pub(crate) const S2: ServerId = ServerId(2);
pub(crate) const S3: ServerId = ServerId(3);
pub(crate) const S4: ServerId = ServerId(4);
pub(crate) const S5: ServerId = ServerId(5);

impl Server {
    /// Creates a follower that knows no leader, in term 0 with an empty log, in a cluster of `size`
    /// voters.
    pub(crate) fn of(size: u64) -> Self {
        Self::with(size, Options::default(), PersistentState::default())
    }

    /// Creates a follower in `term` whose log has entries of these terms, in a cluster of `size`
    /// voters.
    pub(crate) fn with_log(size: u64, term: u64, log: &[u64]) -> Self {
        Self::with(size, Options::default(), persistent(term, None, log))
    }

    pub(crate) fn with(size: u64, options: Options, persistent: PersistentState) -> Self {
        let voters = (1..=size).map(ServerId);
        Self::member(Configuration::new(voters), options, persistent)
    }

    pub(crate) fn member(
        configuration: Configuration,
        options: Options,
        persistent: PersistentState,
    ) -> Self {
        let snapshot = SnapshotMeta::founding(configuration);
        Self::on(options, PersistentState { snapshot, ..persistent })
    }

    /// Creates a server with any kind of disk. If it has run before, that was long enough ago for
    /// it to vote.
    pub(crate) fn on(options: Options, persistent: PersistentState) -> Self {
        Self::with_id(S1, options, persistent)
    }

    pub(crate) fn with_id(id: ServerId, options: Options, persistent: PersistentState) -> Self {
        let mut rng = TestRng::default();
        let vote = (persistent.current_term, persistent.voted_for);
        let log = persistent.log.clone();
        let snapshot = persistent.snapshot.clone();
        let recovering = persistent.recovering;
        let now = Time::from_nanos(0);
        let node = Node::new(id, options.clone(), persistent, now, &mut rng);
        let mut server =
            Self { node, now, rng, options, snapshot, recovering, vote, log, round: 0 };
        if server.term() > 0 {
            server.advance(shortest_timeout().as_millis() as u64);
            let timing = server.options.timing;
            server.step(Input::SetTiming(timing)); // Its timer begins now.
        }
        server
    }

    /// Steps the server, and records what it stores on its disk.
    pub(crate) fn step(&mut self, input: Input<'_>) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.node.step(self.now, input, &mut self.rng, &mut effects);
        for effect in &effects {
            match effect {
                Effect::SaveVote { term, voted_for } => self.vote = (*term, *voted_for),
                Effect::AppendNoOp { position } => self.log.push(EntryMeta::new(position.term, 0)),
                Effect::AppendConfiguration { position, configuration } => {
                    let configuration = Some(configuration.clone());
                    self.log.push(EntryMeta { configuration, ..EntryMeta::new(position.term, 0) });
                }
                Effect::Append { first, entries } => {
                    self.log.truncate(first.0 as usize - 1);
                    match input {
                        Input::Message { entries: metas, .. } => {
                            self.log.extend_from_slice(&metas[entries.clone()]);
                        }
                        Input::Propose { sizes } => {
                            let meta = |bytes: &u32| EntryMeta::new(self.node.term(), *bytes);
                            self.log.extend(sizes[entries.clone()].iter().map(meta));
                        }
                        _ => panic!("only messages and proposals carry entries"),
                    }
                }
                Effect::SaveRecovered => self.recovering = false,
                Effect::Send { message: Message::AppendEntries(append), .. } => {
                    self.round = append.round.0;
                }
                _ => {}
            }
        }
        effects
    }

    pub(crate) fn receive(&mut self, from: ServerId, message: Message) -> Vec<Effect> {
        self.step(Input::Message { from, message, entries: &[] })
    }

    /// Delivers an `AppendEntries` from `from`, with entries of these terms after `prev`.
    pub(crate) fn append(
        &mut self,
        from: ServerId,
        term: u64,
        prev: Position,
        terms: &[u64],
        leader_commit: u64,
    ) -> Vec<Effect> {
        let entries = metas(terms);
        let message = append_entries(term, prev, terms.len() as u64, leader_commit, 1);
        self.step(Input::Message { from, message, entries: &entries })
    }

    /// Delivers a heartbeat from `from`, of the first round, which matches any log.
    pub(crate) fn heartbeat(&mut self, from: ServerId, term: u64) -> Vec<Effect> {
        self.append(from, term, Position::default(), &[], 0)
    }

    pub(crate) fn propose(&mut self, count: usize) -> Vec<Effect> {
        self.step(Input::Propose { sizes: &vec![10; count] })
    }

    pub(crate) fn read(&mut self, ticket: u64) -> Vec<Effect> {
        self.step(Input::Read { ticket: Ticket(ticket), lease: false })
    }

    /// Reports that the disk has completed all writes.
    pub(crate) fn persist(&mut self) -> Vec<Effect> {
        let status = self.status();
        self.step(Input::Persisted { term: status.term, last: status.last_log.index })
    }

    pub(crate) fn advance(&mut self, milliseconds: u64) {
        self.now = self.now + Duration::from_millis(milliseconds);
    }

    /// Moves the clock to the server's deadline, and wakes it.
    pub(crate) fn wake(&mut self) -> Vec<Effect> {
        self.now = self.now.max(self.node.deadline());
        self.step(Input::Deadline)
    }

    /// Makes it start an election that it wins.
    pub(crate) fn elect(&mut self) -> Vec<Effect> {
        let mut effects = self.wake();
        for pre_vote in [true, false] {
            for voter in self.status().configuration.voters() {
                let status = self.status();
                let term = status.term.0 + u64::from(pre_vote);
                let standing = match status.role {
                    RoleKind::PreCandidate => pre_vote,
                    RoleKind::Candidate => !pre_vote,
                    RoleKind::Follower | RoleKind::Leader => false,
                };
                if voter != status.id && standing {
                    effects.extend(self.receive(voter, vote_reply(term, pre_vote, Ok(()))));
                }
            }
        }
        assert_eq!(self.role(), RoleKind::Leader);
        effects
    }

    /// Elects it, and has its no-op stored and matched by everybody, so that it can commit.
    pub(crate) fn establish(&mut self) {
        self.elect();
        self.persist();
        self.match_all();
    }

    /// Has every peer answer the latest round, with the whole log.
    pub(crate) fn match_all(&mut self) -> Vec<Effect> {
        let peers: Vec<_> = self.status().peers.iter().map(|peer| peer.id).collect();
        self.match_with(&peers)
    }

    /// Has these peers answer the latest round, with the whole log.
    pub(crate) fn match_with(&mut self, peers: &[ServerId]) -> Vec<Effect> {
        let reply = self.acknowledgement();
        peers.iter().flat_map(|peer| self.receive(*peer, reply.into())).collect()
    }

    /// Returns the reply of a peer that has the whole log, and has seen the latest round.
    pub(crate) fn acknowledgement(&self) -> AppendEntriesReply {
        AppendEntriesReply {
            term: self.node.term(),
            round: Round(self.round),
            outcome: AppendOutcome::Matched(self.status().last_log.index),
            applied: Index(0),
            recovering: false,
        }
    }

    /// Has a leader begin this many heartbeat rounds, which only these peers answer.
    pub(crate) fn run_rounds(&mut self, count: usize, peers: &[ServerId]) -> Vec<Effect> {
        let mut effects = Vec::new();
        for _ in 0..count {
            effects.extend(self.wake());
            effects.extend(self.match_with(peers));
        }
        effects
    }

    pub(crate) fn change(&mut self, change: Change) -> Vec<Effect> {
        self.step(Input::Change(&ChangeRequest { change, expected: None }))
    }

    /// Reports that a snapshot of its own state, up to `index`, has reached its disk.
    pub(crate) fn take_snapshot(&mut self, index: u64) -> Vec<Effect> {
        let snapshot = self.node.snapshot_at(Index(index)).expect("an entry of the log");
        self.step(Input::Snapshotted(&snapshot))
    }

    /// Crashes it, and starts it again with what it has asked its disk to store.
    pub(crate) fn restart(&mut self) {
        let persistent = PersistentState {
            current_term: self.vote.0,
            voted_for: self.vote.1,
            snapshot: self.snapshot.clone(),
            base: Position::default(),
            log: self.log.clone(),
            recovering: self.recovering,
        };
        let options = self.options.clone();
        self.node = Node::new(self.status().id, options, persistent, self.now, &mut self.rng);
    }

    pub(crate) fn status(&self) -> Status {
        self.node.status(self.now)
    }

    pub(crate) fn role(&self) -> RoleKind {
        self.node.role()
    }

    pub(crate) fn term(&self) -> u64 {
        self.status().term.0
    }

    pub(crate) fn commit(&self) -> u64 {
        self.status().commit_index.0
    }

    /// Returns the latest round that it has begun as a leader.
    pub(crate) fn round(&self) -> u64 {
        self.round
    }

    /// Returns the terms of the entries that its disk would hold.
    pub(crate) fn log(&self) -> Vec<u64> {
        let terms: Vec<u64> = self.log.iter().map(|entry| entry.term.0).collect();
        assert_eq!(self.status().last_log.index.0, terms.len() as u64, "the disk has its log");
        terms
    }
}

pub(crate) fn persistent(term: u64, voted_for: Option<ServerId>, log: &[u64]) -> PersistentState {
    let current_term = Term(term);
    let log = metas(log);
    PersistentState { current_term, voted_for, log, ..PersistentState::default() }
}

pub(crate) fn metas(terms: &[u64]) -> Vec<EntryMeta> {
    terms.iter().map(|term| EntryMeta::new(Term(*term), 10)).collect()
}

pub(crate) fn at(term: u64, index: u64) -> Position {
    Position::new(Term(term), Index(index))
}

pub(crate) fn without_pre_vote() -> Options {
    Options { pre_vote: false, ..Options::default() }
}

/// Returns options with neither check-quorum nor leader stickiness.
pub(crate) fn without_check_quorum() -> Options {
    Options { check_quorum: false, ..Options::default() }
}

pub(crate) fn shortest_timeout() -> Duration {
    Timing::default().election_timeout_min
}

pub(crate) fn longest_timeout() -> Duration {
    Timing::default().election_timeout_max
}

pub(crate) fn request_vote(term: u64, last_log: Position) -> Message {
    let term = Term(term);
    Message::RequestVote(RequestVote { term, last_log, pre_vote: false, forced: None })
}

pub(crate) fn forced_vote(term: u64, last_log: Position) -> Message {
    let term = Term(term);
    let forced = Some(ForcedBy::Operator);
    Message::RequestVote(RequestVote { term, last_log, pre_vote: false, forced })
}

pub(crate) fn pre_vote(term: u64, last_log: Position) -> Message {
    let term = Term(term);
    Message::RequestVote(RequestVote { term, last_log, pre_vote: true, forced: None })
}

pub(crate) fn vote_reply(term: u64, pre_vote: bool, vote: Result<(), VoteRefusal>) -> Message {
    let term = Term(term);
    let early = false;
    Message::RequestVoteReply(RequestVoteReply { term, pre_vote, vote, early })
}

pub(crate) fn append_entries(
    term: u64,
    prev_log: Position,
    count: u64,
    leader_commit: u64,
    round: u64,
) -> Message {
    Message::AppendEntries(AppendEntries {
        term: Term(term),
        prev_log,
        last: Index(prev_log.index.0 + count),
        leader_commit: Index(leader_commit),
        round: Round(round),
    })
}

pub(crate) fn matched(term: u64, index: u64, round: u64) -> Message {
    append_reply(term, round, AppendOutcome::Matched(Index(index)))
}

pub(crate) fn rejected(term: u64, prev: u64, hint: Position, round: u64) -> Message {
    append_reply(term, round, AppendOutcome::Rejected { prev: Index(prev), hint })
}

fn append_reply(term: u64, round: u64, outcome: AppendOutcome) -> Message {
    Message::AppendEntriesReply(AppendEntriesReply {
        term: Term(term),
        round: Round(round),
        outcome,
        applied: Index(0),
        recovering: false,
    })
}

pub(crate) fn read_index(term: u64, ticket: u64) -> Message {
    Message::ReadIndex(ReadIndex { term: Term(term), ticket: Ticket(ticket), lease: false })
}

pub(crate) fn read_index_reply(term: u64, ticket: u64, index: Option<u64>) -> Message {
    let term = Term(term);
    let ticket = Ticket(ticket);
    Message::ReadIndexReply(ReadIndexReply { term, ticket, index: index.map(Index) })
}

/// Returns the messages among the effects.
pub(crate) fn sent(effects: &[Effect]) -> Vec<(ServerId, Message)> {
    let message = |effect: &Effect| match effect {
        Effect::Send { to, message } => Some((*to, *message)),
        _ => None,
    };
    effects.iter().filter_map(message).collect()
}

/// Returns the only vote reply among the effects.
pub(crate) fn vote_of(effects: &[Effect]) -> RequestVoteReply {
    match sent(effects)[..] {
        [(_, Message::RequestVoteReply(reply))] => reply,
        ref other => panic!("one vote reply expected, not {other:?}"),
    }
}

/// Returns the only answer to an `AppendEntries` among the effects.
pub(crate) fn answer_of(effects: &[Effect]) -> AppendEntriesReply {
    match sent(effects)[..] {
        [(_, Message::AppendEntriesReply(reply))] => reply,
        ref other => panic!("one answer expected, not {other:?}"),
    }
}
