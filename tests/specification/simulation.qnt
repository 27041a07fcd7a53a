/// Lets Quint's simulator search for allowed steps of `raft.qnt` that violate its invariants.
///
/// Steps that are drawn one by one would hardly ever elect a leader. So the simulator draws
/// *moves*: a few steps that belong together, with random arguments. A move attempts each of its
/// steps whether or not that makes sense, and only the specification decides which of them happen.
module simulation {
  import raft.* from "./raft"

  pure val IDS = 1.to(4)
  pure val FOUNDERS = 1.to(3)

  var cluster: Cluster
  /// The servers on one side of a partition. It lasts for several moves, so that each side can make
  /// some progress.
  var side: Set[Id]
  /// Whether this run changes the voters, or loses disks. Either one can keep a cluster from
  /// electing another leader, so some runs do neither.
  var theme: str

  /// Takes a step if it is allowed, and otherwise does nothing.
  pure def attempt(c: Cluster, id: Id, event: Event): Cluster =
    match afterStep(c, id, event) { | Allowed(after) => after | Forbidden(_) => c }

  /// The random arguments of a move.
  type Luck = {
    id: Id,
    // The servers that take part beside `id`.
    reached: Set[Id],
    // The voters that a change of members asks for.
    wanted: Set[Id],
    // The one server, if it exists, whose disk does not complete its writes during the move.
    slow: Id,
    // Selects an index, counted back from the end of a log.
    back: int,
  }

  pure def storedBy(c: Cluster, id: Id): Stored = c.servers.get(id).stored

  pure def indexOf(c: Cluster, id: Id, back: int): int =
    higher(c.storedBy(id).log.length() - back, 0)

  pure def tell(c: Cluster, id: Id, receiver: Id, message: Message): Cluster =
    c.attempt(id, Send({ receiver: receiver, term: c.storedBy(id).term, message: message }))

  pure def syncIfFast(c: Cluster, id: Id, luck: Luck): Cluster =
    if (id != luck.slow) c.attempt(id, Sync(c.servers.get(id).disks.length() - 1)) else c

  pure def withEachPeer(c: Cluster, luck: Luck, move: (Cluster, Id) => Cluster): Cluster =
    luck.reached.exclude(Set(luck.id)).fold(c, move)

  /// The peers answer the requests for votes that the server has sent, perhaps long ago.
  pure def collectVotes(c: Cluster, luck: Luck): Cluster = {
    val term = c.storedBy(luck.id).term
    c.syncIfFast(luck.id, luck)
      .withEachPeer(luck, (acc, peer) =>
        acc.attempt(peer, EnterTerm(term))
          .attempt(peer, Vote({ term: term, candidate: luck.id }))
          .attempt(peer, Recover)
          .tell(peer, luck.id, GrantVote)
          .syncIfFast(peer, luck))
      .attempt(luck.id, Lead)
  }

  pure def campaign(c: Cluster, luck: Luck): Cluster = {
    val id = luck.id
    val term = c.storedBy(id).term + 1
    val last = c.storedBy(id).log.lastOf()
    val stood = c
      .withEachPeer(luck, (acc, peer) =>
        acc.attempt(id, Send({ receiver: peer, term: term, message: AskPreVote(last) }))
          .attempt(peer, Send({ receiver: id, term: term, message: GrantPreVote })))
      .attempt(id, Recover)
      .attempt(id, Stand(term))
    val request = AskVote({ last: last, isForced: luck.back > 0 })
    IDS.exclude(Set(id)).fold(stood, (acc, peer) => acc.tell(id, peer, request)).collectVotes(luck)
  }

  pure def nextEntry(c: Cluster, id: Id): Proposal = {
    val stored = c.storedBy(id)
    { position: { term: stored.term, index: stored.log.length() + 1 }, value: id }
  }

  pure def propose(c: Cluster, id: Id): Cluster = c.attempt(id, Append(c.nextEntry(id)))

  /// Begins or completes a change of the voters. It first tries to skip the joint configuration.
  pure def changeVoters(c: Cluster, luck: Luck): Cluster = {
    val old = c.votersOf(c.servers.get(luck.id))
    val wanted = luck.wanted
    val entry = c.nextEntry(luck.id)
    val change =
      if (old.outgoing != Set()) { entry: entry, incoming: old.incoming, outgoing: Set() }
      else { entry: entry, incoming: wanted, outgoing: old.incoming }
    val direct = { ...change, outgoing: Set() }
    if (wanted == Set()) c
    else c.attempt(luck.id, Reconfigure(direct)).attempt(luck.id, Reconfigure(change))
  }

  /// The peer acts on what the leader of its term has sent up to the index `last`, and replies.
  pure def follow(c: Cluster, luck: Luck, peer: Id, last: int): Cluster = {
    val term = c.storedBy(peer).term
    val sent = c.link(term, luck.id, peer)
    val log = c.terms[term].log
    pure def storeEntry(acc: Cluster, index: int): Cluster =
      if (index > log.length()) acc
      else acc.attempt(peer, Store({ first: index, values: [log[index - 1].value] }))

    val after = range(higher(last - 5, 1), last + 1)
      .foldl(c, storeEntry)
      .attempt(peer, Commit(sent.commit))
      .syncIfFast(peer, luck)
      .attempt(peer, Recover)
    val isRecovering = after.storedBy(peer).isRecovering
    val reply = Reply({ matched: last, round: sent.round, isRecovering: isRecovering })
    after.tell(peer, luck.id, reply)
  }

  /// One round of heartbeats, with entries or a snapshot, after which the server tries to commit.
  pure def replicate(c: Cluster, luck: Luck, offersSnapshot: bool): Cluster = {
    val id = luck.id
    val me = c.servers.get(id)
    val last = c.indexOf(id, luck.back)
    val round = c.terms[me.stored.term].round + 1
    val snapshot = me.stored.log.positionAt(me.commit)
    val message =
      if (offersSnapshot) OfferSnapshot({ last: snapshot, round: round })
      else AppendEntries({ previous: START, last: last, commit: me.commit, round: round })

    c.syncIfFast(id, luck)
      .withEachPeer(luck, (acc, peer) =>
        acc.tell(id, peer, message)
          .attempt(peer, EnterTerm(me.stored.term))
          .attempt(peer, Install(snapshot))
          .follow(luck, peer, last))
      .attempt(id, Commit(last))
  }

  /// Begins a read, and tries to confirm it both before and after a round.
  pure def readAt(c: Cluster, luck: Luck): Cluster = {
    val id = luck.id
    pure def confirm(now: Cluster): Cluster =
      now.attempt(id, EndRead({ read: c.reads.length(), index: now.servers.get(id).commit }))
    c.attempt(id, BeginRead).confirm().replicate(luck, false).confirm()
  }

  /// Each peer asks to rejoin. The leader tries to assign its last entry, before and after it has
  /// appended a new one.
  pure def rejoin(c: Cluster, luck: Luck): Cluster =
    c.withEachPeer(luck, (acc, peer) => {
      val life = acc.servers.get(peer).life
      pure def assignLast(now: Cluster): Cluster =
        now.tell(luck.id, peer, AssignEntry({ life: life, index: now.indexOf(luck.id, 0) }))
      if (not(acc.storedBy(peer).isRecovering)) acc
      else acc.tell(peer, luck.id, AskToRejoin(life))
        .assignLast()
        .propose(luck.id)
        .assignLast()
    })

  /// Starts a server that is down. Its crash has lost up to `lost` writes.
  pure def restart(c: Cluster, id: Id, lost: int): Cluster = {
    val disks = c.servers.get(id).disks
    val disk = disks[higher(disks.length() - 1 - lost, 0)]
    val last = disk.log.lastOf()
    val found =
      { term: disk.term, vote: disk.vote, last: last, isRecovering: disk.isRecovering, commit: 0 }
    c.attempt(id, Start(found))
  }

  /// Replaces a disk, unless another founder is recovering, so that the cluster would get stuck.
  /// The other founders have then heard of an election, so the server may be reinitialized.
  pure def loseDisk(c: Cluster, id: Id, reinitializes: bool): Cluster = {
    val isWell = FOUNDERS.exclude(Set(id)).forall(other => not(c.storedBy(other).isRecovering))
    val format = Format(reinitializes and id.in(FOUNDERS))
    if (isWell) c.attempt(id, Crash).attempt(id, format).restart(id, 0) else c
  }

  /// Adds the servers on the same side as `id` to a move.
  pure def by(luck: Luck, id: Id, apart: Set[Id]): Luck =
    { ...luck, id: id, reached: if (id.in(apart)) apart else IDS.exclude(apart) }

  /// The founders begin as `jangada init` leaves them.
  action init = {
    nondet chosen = Set("elections", "voters", "disks").oneOf()
    all {
      theme' = chosen,
      side' = Set(),
      cluster' = IDS.fold(
        newCluster(IDS, FOUNDERS),
        (acc, id) => acc.attempt(id, Format(id.in(FOUNDERS))).restart(id, 0)
      ),
    }
  }

  action step = {
    val leaders = IDS.filter(id => cluster.servers.get(id).role == Leader)
    nondet dice = 1.to(100).oneOf()
    nondet anyone = IDS.oneOf()
    nondet leader = (if (leaders == Set()) IDS else leaders).oneOf()
    nondet wanted = IDS.powerset().oneOf()
    nondet slow = 0.to(12).oneOf()
    nondet back = 0.to(6).oneOf()
    nondet movesPartition = 1.to(5).oneOf()
    nondet nextSide = IDS.powerset().oneOf()

    val luck = { id: NOBODY, reached: Set(), wanted: wanted, slow: slow, back: higher(back - 4, 0) }
    val ofAnyone = luck.by(anyone, side)
    val ofLeader = luck.by(leader, side)
    all {
      theme' = theme,
      side' = if (movesPartition == 1) nextSide else side,
      cluster' =
        if (leaders == Set() or dice <= 20) cluster.campaign(ofAnyone)
        else if (dice <= 25) cluster.collectVotes(ofAnyone)
        else if (dice <= 30) cluster.attempt(anyone, Crash).restart(anyone, back)
        else if (dice <= 35) cluster.replicate(ofLeader, true)
        else if (dice <= 50) cluster.readAt(ofLeader)
        else if (dice <= 70) cluster.propose(leader).replicate(ofLeader, false)
        else if (dice <= 85) cluster.rejoin(ofLeader).replicate(ofLeader, false)
        else if (theme == "voters") cluster.changeVoters(ofLeader).replicate(ofLeader, false)
        else if (theme == "disks" and dice > 92) cluster.loseDisk(anyone, back > 3)
        else cluster.replicate(ofLeader, false),
    }
  }

  invariant safety = cluster.isSafe()

  // A search that never reaches these states would prove little.
  observation hasCommitted = cluster.committed.length() >= 3
  observation hasChangedVoters = cluster.committed.select(entry =>
    entry.voters.outgoing == Set() and entry.voters.incoming != FOUNDERS) != []
  observation hasRecovered = FOUNDERS.exists(id =>
    not(cluster.servers.get(id).isFounder or cluster.storedBy(id).isRecovering))
  observation hasRead = cluster.reads.select(read => read.confirmed != Set()) != []
}
