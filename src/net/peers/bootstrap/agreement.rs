//! The initial members of a cluster agree on one charter, and the other servers learn it from them.
//! [`Agreement`] is one server's part in that protocol. It does no I/O: it is given the bootstrap
//! status of each other server, and asked whether each of their messages may be delivered.
//!
//! A *founder* is an initial member. Each founder draws a random number for its disk, and a
//! *charter* lists these numbers; the bootstrap ID is derived from them. To *sign* a charter is to
//! store it durably and announce it. A server's status is *open* while it may still sign another
//! charter, and *final* afterwards.
//!
//! The protocol has three phases:
//!
//! 1. The founders converge on one charter. Charters are ordered by their *round*, a sequence
//!    number. A founder that has not voted signs the latest charter that it sees. If that charter
//!    lacks a disk that the founder knows of, the founder adds the disk, increments the round, and
//!    signs the result instead.
//! 2. In Raft's first election, votes pass only between servers that have signed the same charter
//!    and are listed in it. The winner's charter becomes final.
//! 3. Every other server adopts the final charter from a server that already has it.
//!
//! This gives two guarantees.
//!
//! **A bootstrap never has two IDs.** The first leader is elected by a majority of the founders,
//! which have all signed its charter. A founder that has voted gives up its charter only when it
//! sees that the charter can never get a majority. The leader's charter has one already, so these
//! founders all keep it. The remaining founders are too few to elect a leader with another charter.
//!
//! **Two bootstraps never share an ID.** To get the same ID, a second bootstrap would need the same
//! charter, and so the same disks. A first election needs empty logs on a majority of these disks.
//! But once the first cluster has committed an entry, a majority of them has a log that is not
//! empty.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jangada_raft::internal::majority;
use jangada_raft::{Message, Position, ServerId, Term};

use crate::charter::{BootstrapStatus, Charter, Record, Stage};

/// Durably stores a record, or returns the reason why it cannot.
pub(super) type Persist = Box<dyn FnMut(&Record) -> Result<(), String> + Send>;

/// What one end knows about the bootstrap of its cluster.
pub(super) struct Agreement {
    /// The status that this end announces to others.
    own: Arc<BootstrapStatus>,
    persist: Persist,
    /// This server's ID and the IDs of all founders, if this server is a founder with an empty log.
    founders: Option<(ServerId, Vec<ServerId>)>,
    /// The latest status of each other founder that is connected.
    others: BTreeMap<ServerId, Arc<BootstrapStatus>>,
    /// Whether this server may have voted in a first election.
    has_voted: bool,
    /// The latest term in which this server has received votes.
    vote_term: Term,
    /// The servers that have voted for this one in `vote_term`. It is `None` if their votes are
    /// void, because this server has signed another charter since.
    voters: Option<BTreeSet<ServerId>>,
}

impl Agreement {
    /// Creates the state of an *end* (a server or a client) that is not a founder.
    pub(super) fn new(own: BootstrapStatus, persist: Persist) -> Self {
        Self {
            own: Arc::new(own),
            persist,
            founders: None,
            others: BTreeMap::new(),
            has_voted: false,
            vote_term: Term(0),
            voters: None,
        }
    }

    /// Makes this server, whose ID is `server`, one of the `founders`. `has_voted` says whether it
    /// may have voted before this start. A sole founder has nobody to agree with, so its charter is
    /// final at once.
    pub(super) fn become_founder(
        &mut self,
        server: ServerId,
        founders: Vec<ServerId>,
        has_voted: bool,
    ) -> Result<(), String> {
        let is_alone = founders == [server];
        self.founders = Some((server, founders));
        self.has_voted = has_voted;
        self.sign_next_charter()?;
        if is_alone {
            self.finalize();
        }
        Ok(())
    }

    pub(super) fn own(&self) -> &Arc<BootstrapStatus> {
        &self.own
    }

    /// Records the status of another server, and signs a new charter if that status calls for one.
    /// `status` is `None` when the last connection with the server has ended.
    pub(super) fn observe(
        &mut self,
        id: ServerId,
        status: Option<Arc<BootstrapStatus>>,
    ) -> Result<(), String> {
        let is_founder = self.founders.as_ref().is_some_and(|(_, all)| all.contains(&id));
        if is_founder && let Some(status) = status {
            self.others.insert(id, status);
        } else {
            self.others.remove(&id);
        }
        self.sign_next_charter()
    }

    /// Returns whether this message may be delivered to Raft. If not, the message counts as lost.
    /// This also advances the protocol: it tracks votes, and may sign or adopt a charter.
    ///
    /// The caller must have checked that `sender`, the status of the server `from`, does not
    /// conflict with this server's status.
    pub(super) fn may_deliver(
        &mut self,
        from: ServerId,
        sender: &BootstrapStatus,
        message: &Message,
    ) -> Result<bool, String> {
        let is_open = self.own.is_open();
        Ok(match message {
            // A server that stores no charter on a disk announces no status. It behaves like an
            // older release, and filters nothing.
            _ if self.own.stage == Stage::Unannounced => true,
            // Requests for pre-votes and refused votes always pass. They are not binding, and Raft
            // needs them to find out whether the cluster exists.
            Message::RequestVote(request) if request.pre_vote => {
                // Retry signing here: a full disk may have prevented it, and there may be no
                // further status change to trigger it. The failure has been reported already.
                _ = self.sign_next_charter();
                true
            }
            Message::RequestVoteReply(reply) if reply.vote.is_err() => true,
            // With enough granted pre-votes, a server votes for itself, so it needs a charter
            // first.
            Message::RequestVoteReply(reply) if reply.pre_vote => self.own.charter.is_some(),
            // A candidate with an empty log is in the first election, in which votes pass only
            // between servers that have signed the same charter.
            Message::RequestVote(request) if request.last_log == Position::default() => {
                let may_vote = self.own.bootstraps_with(sender);
                self.has_voted |= may_vote;
                may_vote
            }
            // A granted vote while this server is open: it is a candidate in the first election,
            // and its charter becomes final if it wins.
            Message::RequestVoteReply(reply) if is_open => {
                if !self.own.bootstraps_with(sender) {
                    return Ok(false);
                }
                self.count_vote(from, reply.term)
            }
            // This server is final already, but the voter is not. The vote passes only if both have
            // signed the same charter, as in the first election.
            Message::RequestVoteReply(_) if sender.is_open() => self.own.bootstraps_with(sender),
            // These messages show that the cluster exists. They pass only if the sender's charter
            // is final, and this server then adopts that charter if it is still open.
            Message::RequestVote(_) | Message::AppendEntries(_) | Message::InstallSnapshot(_) => {
                self.adopt_final_charter(sender)?
            }
            // All other messages require both charters to be final.
            _ => !is_open && !sender.is_open(),
        })
    }

    /// Returns the disconnected founders that this founder must wait for.
    ///
    /// A founder must wait if it has voted under a charter, and less than a majority of that
    /// charter's founders is connected. It cannot abandon the charter, because a disconnected
    /// founder may have won the election.
    pub(super) fn awaited(&self) -> Vec<ServerId> {
        let (Some((server, _)), Some(charter)) = (&self.founders, &self.own.charter) else {
            return Vec::new();
        };
        let is_present = |id: &ServerId| id == server || self.others.contains_key(id);
        let (present, absent): (Vec<_>, Vec<_>) =
            self.possible_voters(charter).partition(is_present);

        // There is no need to wait if a connected founder has a final charter, because that founder
        // knows how the election has ended.
        let is_decided = self.others.values().any(|other| !other.is_open());
        let awaits_outcome = self.own.is_open() && self.has_voted && !is_decided;
        let needs_absent_founders = present.len() < self.majority() && self.is_viable(charter);
        if awaits_outcome && needs_absent_founders { absent } else { Vec::new() }
    }

    /// Adopts the final charter of another end, unless this end's charter is final already. Returns
    /// whether the other end has a final charter.
    pub(super) fn adopt_final_charter(&mut self, other: &BootstrapStatus) -> Result<bool, String> {
        if other.is_open() {
            return Ok(false);
        }
        let Some(charter) = &other.charter else {
            return Ok(false);
        };
        if self.own.is_open() {
            self.sign(charter.clone())?;
            self.finalize();
        }
        Ok(true)
    }

    /// Lets a server that stores no charter take the first final bootstrap ID that it sees. Such a
    /// server announces no status at first. If `other` has a final ID, the server copies that
    /// status, and announces it from then on. For any other end, this does nothing.
    pub(super) fn adopt_id_of(&mut self, other: &BootstrapStatus) {
        if self.own.stage == Stage::Unannounced && !other.is_open() && other.id().is_some() {
            self.own = Arc::new(BootstrapStatus { disk: None, ..other.clone() });
        }
    }

    /// Counts a vote for this server, and returns whether the vote is valid. The vote that
    /// completes a majority makes the charter final, before the first entry is written.
    fn count_vote(&mut self, voter: ServerId, term: Term) -> bool {
        if term > self.vote_term {
            self.vote_term = term;
            self.voters = Some(BTreeSet::new());
        }

        let needed = self.majority();
        // The votes of this term are void if this server has signed another charter since.
        let Some(voters) = &mut self.voters else { return false };
        if term < self.vote_term {
            return false;
        }
        voters.insert(voter);
        // The server's own vote counts, too.
        if voters.len() + 1 >= needed {
            self.finalize();
        }
        true
    }

    /// Signs a new charter, if this founder should change its charter.
    fn sign_next_charter(&mut self) -> Result<(), String> {
        match self.next_charter() {
            Some(charter) => self.sign(charter),
            None => Ok(()),
        }
    }

    /// Returns the charter that this founder should sign next. Returns `None` if it should keep its
    /// current charter, or if it knows the disks of less than a majority.
    fn next_charter(&self) -> Option<Charter> {
        let (server, _) = self.founders.as_ref()?;
        let own_charter = self.own.charter.as_ref();
        if !self.own.is_open() {
            return None;
        }

        // A founder that has voted must keep its charter for as long as a majority is possible
        // under it.
        if self.has_voted && own_charter.is_some_and(|charter| self.is_viable(charter)) {
            return None;
        }

        // Find the latest charter among the founders that are not final. That includes servers of
        // an older release, because they may be needed for the majority.
        let undecided = || self.others.iter().filter(|(_, other)| other.stage != Stage::Final);
        let signed = undecided().filter_map(|(_, other)| other.charter.as_ref());
        let latest = signed.chain(own_charter).max().cloned().unwrap_or_default();

        // Add the disks that are known now. If that changes anything, a new round begins.
        let mut disks = latest.disks.clone();
        disks.extend(undecided().filter_map(|(id, other)| Some((*id, other.disk?))));
        disks.insert(*server, self.own.disk?);
        let next = if disks == latest.disks {
            latest
        } else {
            Charter { round: latest.round.checked_add(1)?, disks }
        };

        let lists_majority = next.disks.len() >= self.majority();
        let is_new = Some(&next) != own_charter;
        if lists_majority && is_new { Some(next) } else { None }
    }

    /// Returns whether a majority may have voted under this charter, or may still do so.
    fn is_viable(&self, charter: &Charter) -> bool {
        self.possible_voters(charter).count() >= self.majority()
    }

    /// Returns the founders that may have voted under this charter, or may still do so. A founder
    /// is ruled out if it has lost the disk that the charter lists, or has moved on to another
    /// charter. A disconnected founder is never ruled out.
    fn possible_voters(&self, charter: &Charter) -> impl Iterator<Item = ServerId> {
        let is_possible_voter = move |(id, disk): &(&ServerId, &uuid::Uuid)| {
            let Some(other) = self.others.get(id) else { return true };
            if other.disk != Some(**disk) {
                return false;
            }

            let signed = other.charter.as_ref();
            if other.stage == Stage::Final {
                signed == Some(charter)
            } else {
                // A founder with no charter or with an earlier charter may still sign this one.
                // Charters compare by their round first, and `None` is less than any charter.
                signed <= Some(charter)
            }
        };
        charter.disks.iter().filter(is_possible_voter).map(|(id, _)| *id)
    }

    /// Returns how many founders form a majority. If this server is not a founder, returns
    /// `usize::MAX`, which no count reaches.
    fn majority(&self) -> usize {
        self.founders.as_ref().map_or(usize::MAX, |(_, all)| majority(all.len()))
    }

    /// Stores a charter durably and makes it this server's charter, which voids the votes received
    /// so far. Does nothing if the server has this charter already.
    fn sign(&mut self, charter: Charter) -> Result<(), String> {
        if self.own.charter.as_ref() != Some(&charter) {
            let record = Record { disk: self.own.disk, charter };
            (self.persist)(&record)?;
            Arc::make_mut(&mut self.own).charter = Some(record.charter);
            self.voters = None;
        }
        Ok(())
    }

    fn finalize(&mut self) {
        Arc::make_mut(&mut self.own).stage = Stage::Final;
    }
}
