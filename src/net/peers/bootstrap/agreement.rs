//! The initial members of a cluster agree on one charter, and the other servers learn it from them.
//! [`Agreement`] is one server's part in that protocol. It does no I/O: it is given the bootstrap
//! status of each other server, and asked whether each of their messages may be delivered.
//!
//! An initial member that has not voted signs the latest charter that it sees, and begins a new
//! round if it sees a disk that the charter lacks. Raft's first election then makes one charter
//! final, because votes pass only between servers that have signed the same charter, and that this
//! charter names.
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

/// Durably keeps a record, or says why it cannot.
pub(super) type Persist = Box<dyn FnMut(&Record) -> Result<(), String> + Send>;

/// What one end knows about the bootstrap of its cluster.
pub(super) struct Agreement {
    own: Arc<BootstrapStatus>,
    persist: Persist,
    /// This server and all founders, if it is a founder with an empty log.
    founders: Option<(ServerId, Vec<ServerId>)>,
    /// The latest status of each other founder that is connected.
    others: BTreeMap<ServerId, Arc<BootstrapStatus>>,
    /// Whether this server may have voted in a first election.
    has_voted: bool,
    /// The latest term in which this server has received votes, and from whom. They are void if it
    /// has signed another charter since.
    votes: (Term, Option<BTreeSet<ServerId>>),
}

impl Agreement {
    /// Creates the state of an end that is not a founder.
    pub(super) fn new(own: BootstrapStatus, persist: Persist) -> Self {
        let others = BTreeMap::new();
        let votes = (Term(0), None);
        Self { own: Arc::new(own), persist, founders: None, others, has_voted: false, votes }
    }

    /// Makes `server` one of these founders. A sole founder has nobody to agree with.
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
        match status.filter(|_| is_founder) {
            Some(status) => self.others.insert(id, status),
            None => self.others.remove(&id),
        };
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
            _ => !is_open && !sender.is_open(),
        })
    }

    /// Returns the absent founders that this one waits for. It waits if it has voted under a
    /// charter for which too few founders are present: it cannot leave that charter while an absent
    /// one may have won.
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

    /// Takes over the final charter of another end, unless this one has its own. Returns whether
    /// the other has one.
    pub(super) fn adopt_final_charter(&mut self, other: &BootstrapStatus) -> Result<bool, String> {
        let Some(charter) = other.charter.as_ref().filter(|_| !other.is_open()) else {
            return Ok(false);
        };
        if self.own.is_open() {
            self.sign(charter.clone())?;
            self.finalize();
        }
        Ok(true)
    }

    /// Gives an end that keeps no record the id of the first server that has one.
    pub(super) fn adopt_id_of(&mut self, other: &BootstrapStatus) {
        if self.own.stage == Stage::Unannounced && !other.is_open() && other.id().is_some() {
            self.own = Arc::new(BootstrapStatus { disk: None, ..other.clone() });
        }
    }

    /// Counts a vote for this server, and returns whether it is valid. The one that wins the
    /// election makes the charter final, before the first entry is written.
    fn count_vote(&mut self, voter: ServerId, term: Term) -> bool {
        if term > self.votes.0 {
            self.votes = (term, Some(BTreeSet::new()));
        }
        let needed = self.majority();
        let (latest, Some(voters)) = &mut self.votes else { return false };
        if term < *latest {
            return false;
        }
        voters.insert(voter);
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
        if !self.own.is_open() || self.has_voted && own.is_some_and(|it| self.is_viable(it)) {
            return None;
        }
        // An older server is included, because it may be needed for the majority.
        let empty = || self.others.iter().filter(|(_, other)| other.stage != Stage::Final);
        let signed = empty().filter_map(|(_, other)| other.charter.as_ref());
        let latest = signed.chain(own).max().cloned().unwrap_or_default();
        let mut disks = latest.disks.clone();
        disks.extend(empty().filter_map(|(id, other)| Some((*id, other.disk?))));
        disks.insert(*server, self.own.disk?);
        let next = if disks == latest.disks {
            latest
        } else {
            Charter { round: latest.round.checked_add(1)?, disks }
        };
        (next.disks.len() >= self.majority() && Some(&next) != own).then_some(next)
    }

    /// Whether a majority may have voted under a charter, or may still.
    fn is_viable(&self, charter: &Charter) -> bool {
        self.possible_voters(charter).count() >= self.majority()
    }

    /// The founders that may have voted under a charter, or may still. That excludes those that
    /// have lost the disk that it names, or have gone on to another charter.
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

    fn sign(&mut self, charter: Charter) -> Result<(), String> {
        if self.own.charter.as_ref() != Some(&charter) {
            let record = Record { disk: self.own.disk, charter };
            (self.persist)(&record)?;
            Arc::make_mut(&mut self.own).charter = Some(record.charter);
            self.votes.1 = None;
        }
        Ok(())
    }

    fn finalize(&mut self) {
        Arc::make_mut(&mut self.own).stage = Stage::Final;
    }
}
