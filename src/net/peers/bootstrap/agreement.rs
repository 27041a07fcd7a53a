//! The initial members of a cluster agree on one charter, and the other servers learn it from them.
//! [`Agreement`] is one server's part in that protocol. It does no I/O: it is given the bootstrap
//! status of each other server, and asked whether each of their messages may be delivered.
//!
//! A *founder* is an initial member. Each founder draws a random number for its disk, and a
//! *charter* lists these numbers; the bootstrap ID is derived from them. To *sign* a charter is to
//! store it durably and announce it. A server's status is *open* while it may still sign another
//! charter, and *final* afterwards.
//!
//! A founder that has not voted signs the latest charter that it sees. If it sees a disk that this
//! charter lacks, it signs a charter of a new round instead. Raft's first election then makes one
//! charter final, because votes pass only between servers that have signed the same charter and are
//! listed in it.
//!
//! **A bootstrap never has two IDs.** The first leader has the votes of a majority under its
//! charter. A voter keeps that charter unless it sees that no majority can vote under it. That
//! cannot happen once a majority has voted, so no other charter gets a majority.
//!
//! **Two bootstraps never share an ID.** The first election under a charter requires a majority of
//! empty logs on the very disks that it names. Once an entry is committed, there is no such
//! majority any more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jangada_raft::internal::majority;
use jangada_raft::{Message, Position, ServerId, Term};

use crate::charter::{BootstrapStatus, Charter, Record, Stage};

/// Durably stores a record, or returns the reason why it cannot.
pub(super) type Persist = Box<dyn FnMut(&Record) -> Result<(), String> + Send>;

/// What one end knows about the bootstrap of its cluster.
pub(super) struct Agreement {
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
    /// Creates the state of an end that is not a founder.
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

    /// Makes this server, `server`, one of the `founders`. A sole founder has nobody to agree with,
    /// so its charter is final at once.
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

    /// Records the status of another server, or `None` when the last connection with it has ended.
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

    /// Returns whether this message may be delivered to Raft. Its sender's status must not conflict
    /// with this server's. A refused message counts as lost.
    pub(super) fn may_deliver(
        &mut self,
        from: ServerId,
        sender: &BootstrapStatus,
        message: &Message,
    ) -> Result<bool, String> {
        let is_open = self.own.is_open();
        Ok(match message {
            // A server that keeps no record behaves like an older release, and filters nothing.
            _ if self.own.stage == Stage::Unannounced => true,
            // Pre-votes and refusals are not binding, and Raft needs them to find out whether the
            // cluster exists.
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
            // In the first election, votes pass only between servers that have signed the same
            // charter.
            Message::RequestVote(request) if request.last_log == Position::default() => {
                let may_vote = self.own.bootstraps_with(sender);
                self.has_voted |= may_vote;
                may_vote
            }
            Message::RequestVoteReply(reply) if is_open => {
                self.own.bootstraps_with(sender) && self.count_vote(from, reply.term)
            }
            Message::RequestVoteReply(_) if sender.is_open() => self.own.bootstraps_with(sender),
            // These messages show that the cluster exists, so the sender's final charter applies.
            Message::RequestVote(_) | Message::AppendEntries(_) | Message::InstallSnapshot(_) => {
                self.adopt_final_charter(sender)?
            }
            // All other messages require both charters to be final.
            _ => !is_open && !sender.is_open(),
        })
    }

    /// Returns the disconnected founders that this one must wait for. It must wait if it has voted
    /// under a charter of which too few founders are connected. It cannot abandon that charter,
    /// because a disconnected founder may have won the election.
    pub(super) fn awaited(&self) -> Vec<ServerId> {
        let (Some((server, _)), Some(charter)) = (&self.founders, &self.own.charter) else {
            return Vec::new();
        };
        let is_present = |id: &ServerId| id == server || self.others.contains_key(id);
        let (present, absent): (Vec<_>, Vec<_>) =
            self.possible_voters(charter).partition(is_present);
        // A founder with a final charter can tell this one how the election has ended.
        let is_decided = self.others.values().any(|other| !other.is_open());
        let waits = self.own.is_open() && self.has_voted && !is_decided;
        let is_needed = present.len() < self.majority() && self.is_viable(charter);
        if waits && is_needed { absent } else { Vec::new() }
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

    /// If this end keeps no record of its bootstrap, it adopts the bootstrap ID of the first server
    /// that announces a final one.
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

    fn sign_next_charter(&mut self) -> Result<(), String> {
        self.next_charter().map_or(Ok(()), |charter| self.sign(charter))
    }

    /// The charter that this founder is to sign, if that differs from its current one.
    fn next_charter(&self) -> Option<Charter> {
        let (server, _) = self.founders.as_ref()?;
        let own = self.own.charter.as_ref();

        // A founder that has voted must keep its charter for as long as a majority is possible
        // under it.
        if !self.own.is_open() || self.has_voted && own.is_some_and(|it| self.is_viable(it)) {
            return None;
        }
        // Find the latest charter among the founders that are not final. That includes servers of
        // an older release, because they may be needed for the majority.
        let undecided = || self.others.iter().filter(|(_, other)| other.stage != Stage::Final);
        let signed = undecided().filter_map(|(_, other)| other.charter.as_ref());
        let latest = signed.chain(own).max().cloned().unwrap_or_default();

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
        (lists_majority && Some(&next) != own).then_some(next)
    }

    /// Whether a majority may have voted under a charter, or may still.
    fn is_viable(&self, charter: &Charter) -> bool {
        self.possible_voters(charter).count() >= self.majority()
    }

    /// The founders that may have voted under a charter, or still may. A founder is ruled out if it
    /// has lost the disk that the charter lists, or has moved on to another charter. A disconnected
    /// founder is never ruled out.
    fn possible_voters(&self, charter: &Charter) -> impl Iterator<Item = ServerId> {
        let stays = move |(id, disk): &(&ServerId, &uuid::Uuid)| {
            self.others.get(id).is_none_or(|other| match (other.stage, &other.charter) {
                _ if other.disk != Some(**disk) => false,
                (Stage::Final, signed) => signed.as_ref() == Some(charter),
                (_, signed) => signed.as_ref() <= Some(charter),
            })
        };
        charter.disks.iter().filter(stays).map(|(id, _)| *id)
    }

    fn majority(&self) -> usize {
        self.founders.as_ref().map_or(usize::MAX, |(_, all)| majority(all.len()))
    }

    /// Stores a charter durably and makes it this server's own, unless it is that already.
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
