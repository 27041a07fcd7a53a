//! Records the history of the entries and elections of a sandbox.
//!
//! A status shows only the present. Scenarios and lessons also ask about the past, such as whether
//! an entry was overwritten or a vote was split, and the [`Chronicle`] answers them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use jangada_files::internal::checksum;
use jangada_invariants::internal::Fact;
use jangada_raft::internal::majority;
use jangada_raft::{Index, Position, RoleKind, ServerId, Term};

/// The most elections that are kept, and the most stretches of overwritten entries.
const MAX_KEPT: usize = 4096;
/// A repeated command is recognised within this many others.
const MAX_ANSWERS: usize = 64;

/// The past of a cluster, from the facts that its monitor is told.
#[derive(Default)]
pub struct Chronicle {
    logs: BTreeMap<ServerId, Terms>,
    /// The entry at each index that a server first took for committed.
    committed: Terms,
    overwritten: VecDeque<(Term, RangeInclusive<Index>)>,
    elections: BTreeMap<Term, Election>,
    running: BTreeSet<ServerId>,
    /// The last entry that a server has applied, and checksums of the answers to the latest
    /// commands.
    applied: Index,
    answers: VecDeque<u64>,
    has_repeated: bool,
}

#[derive(Default)]
struct Election {
    candidates: u32,
    won: bool,
    /// For whom each server has voted.
    votes: BTreeMap<ServerId, ServerId>,
    is_tied: bool,
}

/// The terms of a log from index 1 on: the last entry of each.
#[derive(Clone, Default)]
struct Terms(Vec<Position>);

impl Terms {
    fn last(&self) -> Index {
        self.0.last().map_or(Index(0), |last| last.index)
    }

    fn term_at(&self, index: Index) -> Option<Term> {
        let end = self.0.get(self.0.partition_point(|end| end.index < index))?;
        (index > Index(0)).then_some(end.term)
    }

    /// Adds entries of one term, up to this one.
    fn extend_to(&mut self, end: Position) {
        if end.index > self.last() {
            self.0.pop_if(|last| last.term == end.term);
            self.0.push(end);
        }
    }

    fn append(&mut self, terms: impl Iterator<Item = Term>) {
        for term in terms {
            self.extend_to(Position::new(term, self.last().next()));
        }
    }

    /// Adds what `other` has beyond the end of these, up to `last`.
    fn copy(&mut self, other: &Self, last: Index) {
        let known = other.0.partition_point(|end| end.index <= self.last());
        for end in &other.0[known..] {
            self.extend_to(Position::new(end.term, end.index.min(last)));
        }
    }

    fn up_to(&self, last: Index) -> Self {
        let mut terms = Self::default();
        terms.copy(self, last);
        terms
    }
}

impl Chronicle {
    /// Whether a server has taken this entry for committed.
    pub fn is_committed(&self, entry: Position) -> bool {
        self.committed.term_at(entry.index) == Some(entry.term)
    }

    /// Whether a server has had this entry, and has given it up for its leader's log.
    pub fn was_overwritten(&self, entry: Position) -> bool {
        self.overwritten.iter().any(|(term, all)| *term == entry.term && all.contains(&entry.index))
    }

    /// Returns a term in which several servers stood, and that another followed without a leader.
    pub fn split_term(&self) -> Option<Term> {
        let mut ended = self.elections.iter().rev().skip(1);
        ended.find(|(_, it)| it.candidates > 1 && !it.won).map(|(term, _)| *term)
    }

    /// Whether the votes of a term were so divided that those of the other running servers could
    /// give no candidate a majority of all servers.
    pub fn has_tied_vote(&self) -> bool {
        self.elections.values().any(|it| it.is_tied && !it.won)
    }

    /// Whether a second entry with a client's command was answered without being executed again.
    pub fn has_repeated_command(&self) -> bool {
        self.has_repeated
    }

    pub(crate) fn observe(&mut self, fact: &Fact<'_>) {
        match *fact {
            Fact::Started { server, disk } => {
                let mut log = self.snapshot(disk.base);
                log.append(disk.log.iter().map(|entry| entry.term));
                self.logs.insert(server, log);
                self.running.insert(server);
            }
            Fact::Ended { server } => _ = self.running.remove(&server),
            Fact::WroteVote { server, term, voted_for: Some(candidate), .. } => {
                self.count_vote(term, server, candidate);
            }
            Fact::Applied { index, answer, request, .. } if index > self.applied => {
                self.applied = index;
                if !self.has_repeated && !answer.is_empty() {
                    self.note_answer(checksum::of(answer), request.is_some());
                }
            }
            Fact::WroteEntries { server, first, entries, .. } => {
                let terms = entries.iter().map(|entry| entry.term);
                let log = self.logs.entry(server).or_default();
                if first > log.last() {
                    return log.append(terms);
                }

                // The new entries replace a suffix of the log, which is recorded as overwritten.
                let mut log = log.up_to(first.previous());
                log.append(terms);
                self.replace(server, log);
            }
            Fact::WroteSnapshot { server, last_included, .. } => {
                self.replace(server, self.snapshot(last_included));
            }
            Fact::Committed { server, index } if index > self.committed.last() => {
                self.committed.copy(self.logs.entry(server).or_default(), index);
            }
            Fact::Became {
                role: role @ (RoleKind::Candidate | RoleKind::Leader), term, ..
            } => {
                let election = self.elections.entry(term).or_default();
                election.candidates += u32::from(role == RoleKind::Candidate);
                election.won |= role == RoleKind::Leader;
                if self.elections.len() > MAX_KEPT {
                    self.elections.pop_first();
                }
            }
            _ => {}
        }
    }

    fn count_vote(&mut self, term: Term, voter: ServerId, candidate: ServerId) {
        let Election { votes, is_tied, .. } = self.elections.entry(term).or_default();
        votes.insert(voter, candidate);
        let open = self.running.iter().filter(|id| !votes.contains_key(id)).count();
        let of = |candidate| votes.values().filter(|it| *it == candidate).count();
        let most = votes.values().map(of).max().unwrap_or(0);
        *is_tied |= most < votes.len() && most + open < majority(self.logs.len());
    }

    fn note_answer(&mut self, answer: u64, was_executed: bool) {
        if was_executed {
            self.answers.push_front(answer);
            self.answers.truncate(MAX_ANSWERS);
        } else {
            self.has_repeated = self.answers.contains(&answer);
        }
    }

    /// Returns the terms of the entries that a snapshot stands for.
    fn snapshot(&self, last_included: Position) -> Terms {
        let mut terms = self.committed.up_to(last_included.index);
        terms.extend_to(last_included);
        terms
    }

    /// Replaces a server's log, and notes the entries that it no longer has.
    fn replace(&mut self, server: ServerId, log: Terms) {
        let mut before = Index(0);
        for end in self.logs.get(&server).map_or(&[][..], |old| &old.0) {
            // Entries of one term begin at the same index in every log.
            let kept = log.0.iter().find(|it| it.term == end.term).map_or(before, |it| it.index);
            if kept < end.index {
                if self.overwritten.len() == MAX_KEPT {
                    self.overwritten.pop_front();
                }
                self.overwritten.push_back((end.term, kept.next()..=end.index));
            }
            before = end.index;
        }
        self.logs.insert(server, log);
    }
}
