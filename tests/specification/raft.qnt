/// What jangada's Raft may do, as far as safety depends on it.
///
/// A cluster changes by *steps*. A step is one `Event` at one server, such as a vote or an fsync.
/// `afterStep`, near the end, either returns the next state or names the rule that forbids the
/// step. `simulation.qnt` checks that the allowed steps keep the invariants, and `main.rs` checks
/// that the real servers take no other steps.
///
/// Three things keep this short:
///
/// - No step receives a message. A server may act on anything that was ever sent to it, or never
///   do so. That covers messages that are lost, delayed, duplicated or reordered.
/// - There is no time. A timeout may fire at any moment, so leases are left out.
/// - A log includes the entries that its snapshot covers, so compaction changes nothing.
///
/// Sections are those of the Raft paper.
module raft {
  // ---- Logs -------------------------------------------------------------------------------------

  type Id = int
  pure val NOBODY = 0

  /// The voters that decide from the log index `since` on. During a change of members, the old
  /// voters are `outgoing`, and the configuration is *joint* (section 6).
  type Voters = { incoming: Set[Id], outgoing: Set[Id], since: int }

  /// `value` stands for the entry's content. `voters` is the configuration as of this entry.
  type Entry = { term: int, value: int, voters: Voters }
  type Log = List[Entry]

  /// The place of an entry. Indexes begin at 1, and `START` is the place before the first entry.
  type Position = { term: int, index: int }
  pure val START = { term: 0, index: 0 }

  /// An index beyond the end of the log has the term -1.
  pure def positionAt(log: Log, index: int): Position =
    if (index == 0) START
    else { index: index, term: if (index <= log.length()) log[index - 1].term else -1 }

  pure def lastOf(log: Log): Position = log.positionAt(log.length())

  pure def holds(log: Log, position: Position): bool =
    position.term >= 0 and log.positionAt(position.index) == position

  /// Whether a log that ends at `last` is at least as up-to-date as `log` (section 5.4.1).
  pure def isUpToDate(last: Position, log: Log): bool = {
    val own = log.lastOf()
    last.term > own.term or (last.term == own.term and last.index >= own.index)
  }

  /// Whether the servers that `agree` are a majority, of both halves if `voters` is joint.
  pure def isQuorum(voters: Voters, agree: Id => bool): bool = {
    pure def isMajority(ids: Set[Id]): bool = 2 * ids.filter(agree).size() > ids.size()
    isMajority(voters.incoming) and (voters.outgoing == Set() or isMajority(voters.outgoing))
  }

  // ---- State ------------------------------------------------------------------------------------

  /// What a server stores. A server `isRecovering` if its disk was formatted, so that it may have
  /// forgotten votes and acknowledgements.
  type Stored = { term: int, vote: Id, log: Log, isRecovering: bool }

  /// A server that asks for pre-votes is still a follower.
  type Role = Down | Follower | Candidate | Leader

  type Server = {
    role: Role,
    commit: int,
    // What the server has written, whether or not that is durable.
    stored: Stored,
    // What a crash can leave on the disk: the durable state, and the state after each later write.
    disks: List[Stored],
    // The messages that wait until the term, the vote and the end of a recovery are durable.
    outbox: List[Packet],
    // Whether the disk was formatted for an initial member, which may bootstrap the cluster.
    isFounder: bool,
    // How often the server has started.
    life: int,
  }

  /// Refusals are left out, because they allow nothing. A *round* is a numbered heartbeat.
  type Message =
    | AskPreVote(Position)
    | GrantPreVote
    | AskVote({ last: Position, isForced: bool })
    | GrantVote
    | AppendEntries({ previous: Position, last: int, commit: int, round: int })
    | OfferSnapshot({ last: Position, round: int })
    | Reply({ matched: int, round: int, isRecovering: bool })
    | ConfirmRead({ read: int, index: int })
    | AskToRejoin(int)
    | AssignEntry({ life: int, index: int })

  type Packet = { receiver: Id, term: int, message: Message }

  /// Everything that one server has sent to another in one term. Of each number in the messages,
  /// only the highest matters.
  type Link = {
    preVoteRequests: Set[Position],
    hasGrantedPreVote: bool,
    voteRequests: Set[Position],
    hasGrantedVote: bool,
    // The last entry that a leader has sent, or that a follower has acknowledged.
    last: int,
    commit: int,
    round: int,
    // For a request to rejoin, `index` is where the leader's log ended when the request was sent.
    // For the leader's response, it is the index of the recovery entry.
    rejoins: Set[{ life: int, index: int }],
  }

  /// What has happened in one term. `log`, `commit` and `round` are the latest of its leader.
  type Term = { links: Id -> Id -> Link, leaders: Set[Id], log: Log, commit: int, round: int }

  /// A linearizable read. The first three fields record how things stood when it began: its
  /// server's term, the latest round of that term, and how many entries were committed.
  type Read = { term: int, round: int, committed: int, confirmed: Set[int] }

  type Cluster = {
    founders: Voters,
    servers: Id -> Server,
    // The list is indexed by the term, and always includes a term that no server has entered.
    terms: List[Term],
    // The snapshots that were offered. The entries of each are in the log of its last entry's term.
    offers: Set[{ receiver: Id, last: Position }],
    reads: List[Read],
    // Each entry, as it was when a server first committed it. Only the invariants use this.
    committed: Log,
  }

  pure val SILENT_LINK = {
    preVoteRequests: Set(), hasGrantedPreVote: false, voteRequests: Set(), hasGrantedVote: false,
    last: 0, commit: 0, round: 0, rejoins: Set(),
  }

  pure def unusedTerm(ids: Set[Id]): Term = {
    val silent = ids.mapBy(_ => SILENT_LINK)
    { links: ids.mapBy(_ => silent), leaders: Set(), log: [], commit: 0, round: 0 }
  }

  pure def newServer(isFounder: bool, isRecovering: bool, life: int): Server = {
    val empty = { term: 0, vote: NOBODY, log: [], isRecovering: isRecovering }
    {
      role: Down, commit: 0, stored: empty, disks: [empty], outbox: [], isFounder: isFounder,
      life: life,
    }
  }

  /// The state before any server has started. The `ids` that are not `founders` may join later.
  pure def newCluster(ids: Set[Id], founders: Set[Id]): Cluster = {
    founders: { incoming: founders, outgoing: Set(), since: 0 },
    servers: ids.mapBy(id => newServer(id.in(founders), not(id.in(founders)), 0)),
    terms: [unusedTerm(ids), unusedTerm(ids)],
    offers: Set(),
    reads: [],
    committed: [],
  }

  // ---- Helpers ----------------------------------------------------------------------------------

  type Verdict = Allowed(Cluster) | Forbidden(str)

  pure def higher(a: int, b: int): int = if (a > b) a else b

  pure def votersAt(c: Cluster, log: Log, index: int): Voters =
    if (index == 0) c.founders else log[index - 1].voters

  /// A server uses the latest configuration in its log, even if it is not committed (section 6).
  pure def votersOf(c: Cluster, me: Server): Voters =
    c.votersAt(me.stored.log, me.stored.log.length())

  pure def link(c: Cluster, term: int, sender: Id, receiver: Id): Link =
    c.terms[term].links.get(sender).get(receiver)

  /// Whether the server has this entry after any crash.
  pure def hasDurably(me: Server, position: Position): bool =
    me.disks.select(disk => not(disk.log.holds(position))) == []

  pure def mayBootstrap(me: Server): bool =
    me.isFounder and me.stored.isRecovering and me.stored.log.length() == 0

  /// Whether a quorum would vote for the server in `term`.
  pure def hasWonPreVote(c: Cluster, id: Id, term: int): bool =
    c.votersOf(c.servers.get(id))
      .isQuorum(voter => voter == id or c.link(term, voter, id).hasGrantedPreVote)

  /// Whether the server may grant one of the `requests`, each of which names the candidate's last
  /// entry. A recovering server only helps to bootstrap the cluster.
  pure def mayGrant(me: Server, requests: Set[Position]): bool =
    if (me.stored.isRecovering) me.mayBootstrap() and START.in(requests)
    else requests.exists(last => last.isUpToDate(me.stored.log))

  /// Requests a disk write, which becomes durable in a later step.
  pure def write(me: Server, stored: Stored): Server =
    { ...me, stored: stored, disks: me.disks.append(stored) }

  pure def withServer(c: Cluster, id: Id, me: Server): Cluster =
    { ...c, servers: c.servers.put(id, me) }

  pure def changeTerm(c: Cluster, term: int, change: Term => Term): Cluster =
    { ...c, terms: c.terms.replaceAt(term, change(c.terms[term])) }

  // ---- Elections (sections 5.1, 5.2 and 5.4.1) --------------------------------------------------

  pure def enterTerm(c: Cluster, id: Id, me: Server, term: int): Verdict =
    if (term <= me.stored.term) Forbidden("a term only increases")
    else if (term >= c.terms.length() - 1) Forbidden("only a candidate begins a term")
    else {
      val stored = { ...me.stored, term: term, vote: NOBODY }
      Allowed(c.withServer(id, { ...me.write(stored), role: Follower }))
    }

  /// The server begins the next term, and votes for itself. A server that is being removed may
  /// still do so, because its log may be the most complete.
  pure def stand(c: Cluster, id: Id, me: Server, term: int): Verdict = {
    pure def votesIn(voters: Voters): bool = id.in(voters.incoming) or id.in(voters.outgoing)
    val latest = c.votersOf(me)
    val previous = c.votersAt(me.stored.log, higher(latest.since - 1, 0))

    if (term != me.stored.term + 1) Forbidden("a candidate begins the next term")
    else if (me.stored.isRecovering) Forbidden("a recovering server is no candidate")
    else if (not(votesIn(latest) or votesIn(previous))) Forbidden("only a voter is a candidate")
    else {
      val stored = { ...me.stored, term: term, vote: id }
      val isNew = term == c.terms.length() - 1
      val terms = if (isNew) c.terms.append(unusedTerm(c.servers.keys())) else c.terms
      Allowed({ ...c.withServer(id, { ...me.write(stored), role: Candidate }), terms: terms })
    }
  }

  pure def vote(c: Cluster, id: Id, me: Server, term: int, candidate: Id): Verdict =
    if (term != me.stored.term) Forbidden("a server votes in its own term")
    else if (me.stored.vote != NOBODY) Forbidden("a server votes once in a term")
    else if (me.stored.isRecovering and term != 1) Forbidden("a recovering server votes in term 1")
    else if (not(me.mayGrant(c.link(term, candidate, id).voteRequests)))
      Forbidden("a vote goes to a candidate that has asked for it with an up-to-date log")
    else Allowed(c.withServer(id, me.write({ ...me.stored, vote: candidate })))

  pure def lead(c: Cluster, id: Id, me: Server): Verdict = {
    val term = me.stored.term
    pure def hasVoted(voter: Id): bool = voter == id or c.link(term, voter, id).hasGrantedVote

    if (me.role != Candidate) Forbidden("only a candidate becomes leader")
    else if (not(c.votersOf(me).isQuorum(hasVoted))) Forbidden("a leader has a quorum's votes")
    else Allowed(
      c.withServer(id, { ...me, role: Leader })
        .changeTerm(term, t => { ...t, leaders: t.leaders.union(Set(id)), log: me.stored.log })
    )
  }

  // ---- Replication (sections 5.3, 6 and 7) ------------------------------------------------------

  type Proposal = { position: Position, value: int }

  pure def appendEntry(c: Cluster, id: Id, me: Server, new: Proposal, voters: Voters): Verdict = {
    val term = me.stored.term
    val log = me.stored.log.append({ term: term, value: new.value, voters: voters })

    if (me.role != Leader) Forbidden("only a leader creates entries")
    else if (new.position != log.lastOf()) Forbidden("a leader only appends, in its own term")
    else Allowed(
      c.withServer(id, me.write({ ...me.stored, log: log }))
        .changeTerm(term, t => { ...t, log: log })
    )
  }

  type Change = { entry: Proposal, incoming: Set[Id], outgoing: Set[Id] }

  /// A change of the voters goes through a joint configuration. An entry that changes only learners
  /// or priorities counts as an ordinary one.
  pure def reconfigure(c: Cluster, id: Id, me: Server, change: Change): Verdict = {
    val old = c.votersOf(me)
    val isSame = change.incoming == old.incoming and change.outgoing == old.outgoing
    val entersJoint = old.outgoing == Set() and change.outgoing == old.incoming
    val leavesJoint = change.incoming == old.incoming and change.outgoing == Set()
    val since = change.entry.position.index
    val voters = { incoming: change.incoming, outgoing: change.outgoing, since: since }

    if (isSame) appendEntry(c, id, me, change.entry, old)
    else if (old.since > me.commit) Forbidden("a change waits until the previous one is committed")
    else if (not(entersJoint or leavesJoint)) Forbidden("a change has a joint configuration")
    else appendEntry(c, id, me, change.entry, voters)
  }

  /// Whether a leader of the server's term has sent it something that satisfies `condition`.
  pure def wasTold(c: Cluster, id: Id, term: int, condition: Link => bool): bool =
    c.terms[term].leaders.exists(leader => condition(c.link(term, leader, id)))

  /// A follower replaces its log from the index `first` on with entries that have these `values`.
  pure def store(c: Cluster, id: Id, me: Server, first: int, values: List[int]): Verdict = {
    val own = me.stored.log
    val leaders = c.terms[me.stored.term].log
    val last = first + values.length() - 1

    if (me.role != Follower) Forbidden("only a follower takes the entries of another server")
    else if (not(c.wasTold(id, me.stored.term, sent => sent.last >= last)))
      Forbidden("a follower stores only what the leader of its term has sent")
    else if (not(own.holds(leaders.positionAt(first - 1))))
      Forbidden("a follower has the entry before those that it stores")
    else if (values == [] or own.holds(leaders.positionAt(first)))
      Forbidden("a follower removes entries only from a conflict on")
    else {
      val entries = leaders.slice(first - 1, last)
      val log = own.slice(0, first - 1).concat(entries)
      if (entries.foldl([], (found, entry) => found.append(entry.value)) != values)
        Forbidden("a follower stores the entries as they were sent")
      else Allowed(c.withServer(id, me.write({ ...me.stored, log: log })))
    }
  }

  pure def setCommit(c: Cluster, id: Id, me: Server, index: int): Cluster = {
    val known = c.committed.length()
    val added = if (index > known) me.stored.log.slice(known, index) else []
    { ...c.withServer(id, { ...me, commit: index }), committed: c.committed.concat(added) }
  }

  /// A leader commits an entry of its own term that a quorum has on disk (section 5.4.2).
  pure def commitAsLeader(c: Cluster, id: Id, me: Server, index: int): Verdict = {
    val term = me.stored.term
    val position = me.stored.log.positionAt(index)
    pure def hasStored(voter: Id): bool =
      if (voter == id) me.hasDurably(position) else c.link(term, voter, id).last >= index

    if (position.term != term) Forbidden("a leader counts copies only of its own term's entries")
    else if (not(c.votersOf(me).isQuorum(hasStored))) Forbidden("a quorum has a committed entry")
    else Allowed(c.setCommit(id, me, index).changeTerm(term, t => { ...t, commit: index }))
  }

  pure def commit(c: Cluster, id: Id, me: Server, index: int): Verdict =
    if (index == me.commit) Allowed(c)
    else if (index < me.commit) Forbidden("a commit index only increases")
    else if (me.role == Leader) commitAsLeader(c, id, me, index)
    else if (not(c.wasTold(id, me.stored.term, sent => sent.commit >= index)))
      Forbidden("a follower commits only what its leader has committed")
    else if (not(me.stored.log.holds(c.terms[me.stored.term].log.positionAt(index))))
      Forbidden("a follower commits only entries that agree with its leader's")
    else Allowed(c.setCommit(id, me, index))

  /// A server replaces its whole log with a snapshot, which a leader of any term may have offered.
  pure def install(c: Cluster, id: Id, me: Server, last: Position): Verdict =
    if (me.role == Leader) Forbidden("a leader installs no snapshot")
    else if (not({ receiver: id, last: last }.in(c.offers))) Forbidden("a snapshot is offered")
    else if (last.index <= me.commit or me.stored.log.holds(last))
      Forbidden("a server that has a snapshot's entries keeps its log")
    else {
      val log = c.terms[last.term].log.slice(0, last.index)
      Allowed(c.setCommit(id, me.write({ ...me.stored, log: log }), last.index))
    }

  // ---- Reads (section 8) ------------------------------------------------------------------------

  pure def beginRead(c: Cluster, me: Server): Cluster = {
    val term = me.stored.term
    val read =
      { term: term, round: c.terms[term].round, committed: c.committed.length(), confirmed: Set() }
    { ...c, reads: c.reads.append(read) }
  }

  /// A leader lets a read be answered from the state at `index`. It must know that no other leader
  /// has committed more, and that its own commit index includes those of the earlier leaders.
  pure def confirmRead(c: Cluster, id: Id, me: Server, number: int, index: int): Verdict = {
    val term = me.stored.term
    val read = c.reads[number]
    pure def hasReplied(voter: Id): bool = voter == id or c.link(term, voter, id).round > read.round

    if (me.role != Leader or read.term != term) Forbidden("the leader confirms a read of its term")
    else if (index != me.commit or me.stored.log.positionAt(index).term != term)
      Forbidden("a read waits for the commit of an entry of the leader's term")
    else if (not(c.votersOf(me).isQuorum(hasReplied)))
      Forbidden("a read waits for a quorum's replies to a later round")
    else {
      val confirmed = { ...read, confirmed: read.confirmed.union(Set(index)) }
      Allowed({ ...c, reads: c.reads.replaceAt(number, confirmed) })
    }
  }

  pure def endRead(c: Cluster, id: Id, me: Server, number: int, index: int): Verdict =
    if (me.role == Leader) confirmRead(c, id, me, number, index)
    else if (index.in(c.reads[number].confirmed)) Allowed(c)
    else Forbidden("a follower's read waits for the leader")

  // ---- Recovery from a lost disk, and the bootstrap ---------------------------------------------

  /// A recovering server may vote and acknowledge again in two cases:
  ///
  /// - The leader has appended a *recovery entry* after the server asked to rejoin, the other
  ///   servers have committed it, and the server has stored it. Then the server has everything that
  ///   its old disk has helped to commit, and no candidate that lacks the entry can win any more.
  /// - The cluster is new. The server has voted for a candidate with an empty log, or a quorum
  ///   would vote for its own empty log. Once it has heard of an election, it needs all voters.
  pure def recover(c: Cluster, id: Id, me: Server): Verdict = {
    val term = me.stored.term
    val hasEntry = c.wasTold(id, term, sent => sent.rejoins.exists(entry => and {
      entry.life == me.life,
      entry.index <= me.commit,
      me.hasDurably({ term: term, index: entry.index }),
    }))
    val isUnanimous = c.founders.incoming
      .forall(voter => voter == id or c.link(term + 1, voter, id).hasGrantedPreVote)
    val mayStand = if (term == 0) c.hasWonPreVote(id, 1) else isUnanimous
    val isNew = me.mayBootstrap() and (me.stored.vote != NOBODY or mayStand)

    if (not(me.stored.isRecovering)) Forbidden("only a recovering server recovers")
    else if (not(hasEntry or isNew)) Forbidden("a recovery waits for its entry to be committed")
    else Allowed(c.withServer(id, me.write({ ...me.stored, isRecovering: false })))
  }

  // ---- Messages ---------------------------------------------------------------------------------

  /// Puts a message on the network.
  pure def transmit(c: Cluster, id: Id, packet: Packet): Cluster = {
    val term = c.terms[packet.term]
    val old = term.links.get(id).get(packet.receiver)
    val new = match packet.message {
      | AskPreVote(last) => { ...old, preVoteRequests: old.preVoteRequests.union(Set(last)) }
      | GrantPreVote => { ...old, hasGrantedPreVote: true }
      | AskVote(m) => { ...old, voteRequests: old.voteRequests.union(Set(m.last)) }
      | GrantVote => { ...old, hasGrantedVote: true }
      | AppendEntries(m) => {
          ...old, last: higher(old.last, m.last), commit: higher(old.commit, m.commit),
          round: higher(old.round, m.round),
        }
      | OfferSnapshot(m) =>
          { ...old, commit: higher(old.commit, m.last.index), round: higher(old.round, m.round) }
      // The replies of a recovering server count for nothing.
      | Reply(m) =>
          if (m.isRecovering) old
          else { ...old, last: higher(old.last, m.matched), round: higher(old.round, m.round) }
      | AskToRejoin(life) =>
          { ...old, rejoins: old.rejoins.union(Set({ life: life, index: term.log.length() })) }
      | AssignEntry(m) => { ...old, rejoins: old.rejoins.union(Set(m)) }
      | ConfirmRead(_) => old
    }

    val links = term.links.setBy(id, sent => sent.put(packet.receiver, new))
    val round = higher(term.round, new.round)
    val sent = c.changeTerm(packet.term, t => { ...t, links: links, round: round })
    match packet.message {
      | OfferSnapshot(m) =>
          { ...sent, offers: c.offers.union(Set({ receiver: packet.receiver, last: m.last })) }
      | _ => sent
    }
  }

  /// Transmits the server's waiting messages, if all that they may rely on is durable.
  pure def flush(c: Cluster, id: Id, me: Server): Cluster = {
    val disk = me.disks.head()
    val isDurable = and {
      disk.term == me.stored.term,
      disk.vote == me.stored.vote,
      disk.isRecovering == me.stored.isRecovering,
    }
    if (not(isDurable)) c.withServer(id, me)
    else me.outbox.foldl(c.withServer(id, { ...me, outbox: [] }), (acc, p) => acc.transmit(id, p))
  }

  pure def send(c: Cluster, id: Id, me: Server, packet: Packet): Verdict = {
    val term = packet.term
    val log = me.stored.log
    val received = c.link(term, packet.receiver, id)
    pure def sendIf(condition: bool, rule: str): Verdict =
      if (condition) Allowed(c.flush(id, { ...me, outbox: me.outbox.append(packet) }))
      else Forbidden(rule)
    val isOwnTerm = term == me.stored.term
    val leads = isOwnTerm and me.role == Leader

    match packet.message {
      // A pre-vote asks whether an election could be won. It changes no term and no vote.
      | AskPreVote(last) => sendIf(
          term == me.stored.term + 1 and last == log.lastOf(),
          "a pre-vote request names the next term and the server's last entry")
      | GrantPreVote => sendIf(
          term > me.stored.term and me.mayGrant(received.preVoteRequests),
          "a pre-vote goes to a server that has asked for a later term with an up-to-date log")

      // An operator or a leader can force an election, which then needs no pre-vote.
      | AskVote(m) =>
          val hasAsked = c.link(term, id, packet.receiver).preVoteRequests != Set()
          if (hasAsked and not(m.isForced or c.hasWonPreVote(id, term)))
            Forbidden("an election waits for the result of its pre-vote")
          else sendIf(
            isOwnTerm and me.role == Candidate and m.last == log.lastOf(),
            "a candidate asks for votes with its own term and last entry")
      | GrantVote => sendIf(
          isOwnTerm and me.stored.vote == packet.receiver and not(me.stored.isRecovering),
          "a server grants only the vote that it has written")

      | AppendEntries(m) => sendIf(
          leads and log.holds(m.previous) and m.last <= log.length() and m.commit <= me.commit,
          "a leader sends its own entries and commit index")
      | OfferSnapshot(m) => sendIf(
          leads and log.holds(m.last) and m.last.index <= me.commit,
          "a leader's snapshot has only committed entries")
      | Reply(m) =>
          if (not(isOwnTerm and m.round <= received.round))
            Forbidden("a reply is to a round that the leader of the server's term has begun")
          else if (m.isRecovering != me.stored.isRecovering)
            Forbidden("a reply says whether the server is recovering")
          else sendIf(
            me.hasDurably(c.terms[term].log.positionAt(m.matched)),
            "a server acknowledges only those of the leader's entries that are on its disk")

      | ConfirmRead(m) => confirmRead(c, id, me, m.read, m.index)
      | AskToRejoin(life) => sendIf(
          isOwnTerm and life == me.life,
          "a request to rejoin is for the server's present life")
      | AssignEntry(m) =>
          val isLater = received.rejoins.exists(it => it.life == m.life and it.index < m.index)
          sendIf(
            leads and log.positionAt(m.index).term == term and isLater,
            "a leader appends a recovery entry after the request to rejoin")
    }
  }

  // ---- Disks and crashes ------------------------------------------------------------------------

  /// The oldest `count` writes become durable.
  pure def sync(c: Cluster, id: Id, me: Server, count: int): Verdict =
    if (count >= me.disks.length()) Forbidden("only a requested write becomes durable")
    else Allowed(c.flush(id, { ...me, disks: me.disks.slice(count, me.disks.length()) }))

  /// Replaces a lost disk. The bootstrap assumes that no request for a vote, and no pre-vote, from
  /// before the loss reaches a reinitialized server.
  pure def format(c: Cluster, id: Id, me: Server, isFounder: bool): Cluster = {
    pure def expire(old: Link): Link = { ...old, voteRequests: Set(), hasGrantedPreVote: false }
    pure def expireAll(t: Term): Term =
      { ...t, links: t.links.keys().mapBy(peer => t.links.get(peer).setBy(id, expire)) }
    val terms = c.terms.foldl([], (done, t) => done.append(expireAll(t)))
    val formatted = c.withServer(id, newServer(isFounder, true, me.life))
    if (isFounder and me.life > 0) { ...formatted, terms: terms } else formatted
  }

  /// What a starting server finds on its disk. Its snapshot ends at the index `commit`.
  type Found = { term: int, vote: Id, last: Position, isRecovering: bool, commit: int }

  /// A crash loses any number of the latest writes that were not durable yet.
  pure def start(c: Cluster, id: Id, me: Server, found: Found): Verdict = {
    val matching = me.disks.select(disk => and {
      disk.term == found.term,
      disk.vote == found.vote,
      disk.log.lastOf() == found.last,
      disk.isRecovering == found.isRecovering,
    })

    if (matching.length() == 0) Forbidden("a disk keeps its durable writes")
    else if (found.commit > me.commit) Forbidden("a snapshot has only committed entries")
    else {
      val disk = matching.head()
      Allowed(c.withServer(id, {
        ...me, role: Follower, commit: found.commit, stored: disk, disks: [disk], outbox: [],
        life: me.life + 1,
      }))
    }
  }

  // ---- Steps ------------------------------------------------------------------------------------

  type Event =
    | Start(Found)
    | Crash
    // The disk is lost. The argument says whether the new one is made for an initial member.
    | Format(bool)
    | Sync(int)
    | EnterTerm(int)
    | Stand(int)
    | Vote({ term: int, candidate: Id })
    | Lead
    | StepDown
    | Append(Proposal)
    | Reconfigure(Change)
    | Store({ first: int, values: List[int] })
    | Commit(int)
    | Install(Position)
    | BeginRead
    | EndRead({ read: int, index: int })
    | Recover
    | Send(Packet)

  pure def afterStep(c: Cluster, id: Id, event: Event): Verdict = {
    val me = c.servers.get(id)
    if (me.role == Down) match event {
      | Start(found) => start(c, id, me, found)
      | Format(isFounder) => Allowed(format(c, id, me, isFounder))
      | _ => Forbidden("a server that is down does nothing")
    }
    else match event {
      | Start(_) => Forbidden("a running server does not start")
      | Format(_) => Forbidden("a running server keeps its disk")
      | Crash => Allowed(c.withServer(id, { ...me, role: Down }))
      | Sync(count) => sync(c, id, me, count)
      | EnterTerm(term) => enterTerm(c, id, me, term)
      | Stand(term) => stand(c, id, me, term)
      | Vote(e) => vote(c, id, me, e.term, e.candidate)
      | Lead => lead(c, id, me)
      | StepDown => Allowed(c.withServer(id, { ...me, role: Follower }))
      | Append(entry) => appendEntry(c, id, me, entry, c.votersOf(me))
      | Reconfigure(change) => reconfigure(c, id, me, change)
      | Store(e) => store(c, id, me, e.first, e.values)
      | Commit(index) => commit(c, id, me, index)
      | Install(last) => install(c, id, me, last)
      | BeginRead => Allowed(c.beginRead(me))
      | EndRead(e) => endRead(c, id, me, e.read, e.index)
      | Recover => recover(c, id, me)
      | Send(packet) => send(c, id, me, packet)
    }
  }

  // ---- Invariants (figure 3) --------------------------------------------------------------------

  pure def sharePrefix(a: Log, b: Log, count: int): bool =
    a.length() >= count and b.length() >= count and a.slice(0, count) == b.slice(0, count)

  /// A term has at most one leader.
  pure def electionSafety(c: Cluster): bool = c.terms.select(t => t.leaders.size() > 1) == []

  /// A log is a prefix of the log of the leader that created its last entry. So two logs with the
  /// same term at an index are identical up to that index.
  pure def logMatching(c: Cluster): bool =
    c.servers.keys().forall(id => {
      val me = c.servers.get(id)
      val log = me.stored.log
      me.role == Down or sharePrefix(log, c.terms[log.lastOf().term].log, log.length())
    })

  /// What a leader has committed is in the log of every later leader.
  pure def leaderCompleteness(c: Cluster): bool =
    c.terms.indices().forall(later => c.terms[later].leaders == Set() or 0.to(later).forall(
      earlier => sharePrefix(c.terms[later].log, c.committed, c.terms[earlier].commit)
    ))

  /// No two servers commit different entries at an index.
  pure def stateMachineSafety(c: Cluster): bool =
    c.servers.keys().forall(id => {
      val me = c.servers.get(id)
      sharePrefix(me.stored.log, c.committed, me.commit)
    })

  /// A read includes everything that was committed when it began.
  pure def freshReads(c: Cluster): bool =
    c.reads.select(read => read.confirmed.exists(index => index < read.committed)) == []

  pure def isSafe(c: Cluster): bool = and {
    electionSafety(c), logMatching(c), leaderCompleteness(c), stateMachineSafety(c), freshReads(c),
  }
}
