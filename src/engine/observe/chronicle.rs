//! Records the history of the entries and elections of a sandbox.
//!
//! A status shows only the present. Scenarios and lessons also ask about the past, such as whether
//! an entry was overwritten or a vote was split, and the [`Chronicle`] answers them.
//!
//! The chronicle is built from *facts*: the reports, such as "wrote these entries", that servers
//! send to the sandbox's invariant monitor.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use jangada_files::internal::checksum;
use jangada_invariants::internal::Fact;
use jangada_raft::internal::majority;
use jangada_raft::{Index, Position, RoleKind, ServerId, Term};

/// The maximum number of elections, and of ranges of overwritten entries, that are kept.
const MAX_KEPT: usize = 4096;
/// How many responses are remembered. A retried command is recognised only if its first attempt is
/// among this many latest commands.
const MAX_ANSWERS: usize = 64;

/// The history of a cluster's log entries and elections.
#[derive(Default)]
pub struct Chronicle {
    /// The current log of each server.
    logs: BTreeMap<ServerId, Terms>,
    /// The committed log. At each index, it has the first entry that any server considered
    /// committed there.
    committed: Terms,
    /// The ranges of entries that some server has overwritten, each with the entries' term.
    overwritten: VecDeque<(Term, RangeInclusive<Index>)>,
    elections: BTreeMap<Term, Election>,
    running: BTreeSet<ServerId>,
    /// The highest index that any server has applied.
    applied: Index,
    /// The checksums of the responses to the latest executed commands, newest first.
    answers: VecDeque<u64>,
    /// Whether a client's retry of a command has been deduplicated: it entered the log a second
    /// time, and got the first attempt's response without being executed again.
    has_repeated: bool,
}

/// The election of one term.
#[derive(Default)]
struct Election {
    /// The number of servers that became candidates.
    candidates: u32,
    /// Whether any server became the leader.
    won: bool,
    /// The candidate for which each server has voted, by voter.
    votes: BTreeMap<ServerId, ServerId>,
    /// Whether the votes were at some point so divided that no candidate could win.
    is_tied: bool,
}

/// The terms of a log's entries from index 1 on, stored as the position of the last entry of each
/// term. For example, the terms 1, 1, 1, 3, 3 are stored as (term 1, index 3), (term 3, index 5).
#[derive(Clone, Default)]
struct Terms(Vec<Position>);

impl Terms {
    /// Returns the index of the last entry, or 0 if the log is empty.
    fn last(&self) -> Index {
        self.0.last().map_or(Index(0), |last| last.index)
    }

    /// Returns the term of the entry at `index`, or `None` if the log has no such entry.
    fn term_at(&self, index: Index) -> Option<Term> {
        let earlier_terms = self.0.partition_point(|end| end.index < index);
        let end = self.0.get(earlier_terms)?;
        (index > Index(0)).then_some(end.term)
    }

    /// Appends entries of `end`'s term, up to `end`'s index. Does nothing if the log already
    /// reaches that index.
    fn extend_to(&mut self, end: Position) {
        if end.index > self.last() {
            self.0.pop_if(|last| last.term == end.term);
            self.0.push(end);
        }
    }

    /// Appends one entry for each of `terms`.
    fn append(&mut self, terms: impl Iterator<Item = Term>) {
        for term in terms {
            self.extend_to(Position::new(term, self.last().next()));
        }
    }

    /// Appends the entries of `other` that lie beyond the end of this log, up to `last`.
    fn extend_from(&mut self, other: &Self, last: Index) {
        let known = other.0.partition_point(|end| end.index <= self.last());
        for end in &other.0[known..] {
            // Once the log has reached `last`, the remaining terms add nothing.
            self.extend_to(Position::new(end.term, end.index.min(last)));
        }
    }

    /// Returns a copy of this log without the entries after `last`.
    fn up_to(&self, last: Index) -> Self {
        let mut terms = Self::default();
        terms.extend_from(self, last);
        terms
    }
}

impl Chronicle {
    /// Returns whether any server has considered this entry committed.
    pub fn is_committed(&self, entry: Position) -> bool {
        self.committed.term_at(entry.index) == Some(entry.term)
    }

    /// Returns whether any server had this entry, and replaced it with its leader's entries.
    pub fn was_overwritten(&self, entry: Position) -> bool {
        self.overwritten
            .iter()
            .any(|(term, indexes)| *term == entry.term && indexes.contains(&entry.index))
    }

    /// Returns the latest term that had several candidates and no winner. The newest election does
    /// not count, because it may still be running.
    pub fn split_term(&self) -> Option<Term> {
        let mut ended = self.elections.iter().rev().skip(1);
        let (term, _) = ended.find(|(_, election)| election.candidates > 1 && !election.won)?;
        Some(*term)
    }

    /// Returns whether a term had a tied vote: no candidate could have reached a majority of all
    /// servers, even with the votes of all running servers that had not voted yet.
    pub fn has_tied_vote(&self) -> bool {
        self.elections.values().any(|election| election.is_tied && !election.won)
    }

    /// Returns whether a client's command entered the log a second time, and was answered without
    /// being executed again.
    pub fn has_repeated_command(&self) -> bool {
        self.has_repeated
    }

    /// Updates the history with a fact that a server has reported.
    pub(crate) fn observe(&mut self, fact: &Fact<'_>) {
        match *fact {
            Fact::Started { server, disk } => {
                // `disk.base` is the entry just before the first one that the disk's log still has.
                let mut log = self.terms_of_snapshot(disk.base);
                log.append(disk.log.iter().map(|entry| entry.term));
                self.logs.insert(server, log);
                self.running.insert(server);
            }
            Fact::Ended { server } => _ = self.running.remove(&server),
            Fact::WroteVote { server, term, voted_for: Some(candidate), .. } => {
                self.count_vote(term, server, candidate);
            }
            // Every server applies each entry, so only the first report of an index counts.
            Fact::Applied { index, answer, request, .. } if index > self.applied => {
                self.applied = index;
                // Look for a deduplicated retry, until one is found. `request` identifies the
                // client request that was executed, and is `None` if a retry only got a stored
                // response.
                if !self.has_repeated && !answer.is_empty() {
                    let was_executed = request.is_some();
                    self.note_answer(checksum::of(answer), was_executed);
                }
            }
            Fact::WroteEntries { server, first, entries, .. } => {
                let terms = entries.iter().map(|entry| entry.term);
                let log = self.logs.entry(server).or_default();
                if first > log.last() {
                    return log.append(terms);
                }

                // The new entries replace a suffix of the log, which is recorded as overwritten.
                let mut new_log = log.up_to(first.previous());
                new_log.append(terms);
                self.replace_log(server, new_log);
            }
            Fact::WroteSnapshot { server, last_included, .. } => {
                self.replace_log(server, self.terms_of_snapshot(last_included));
            }
            Fact::Committed { server, index } if index > self.committed.last() => {
                self.committed.extend_from(self.logs.entry(server).or_default(), index);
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

    /// Records a vote, and checks whether it leaves the election of `term` tied.
    fn count_vote(&mut self, term: Term, voter: ServerId, candidate: ServerId) {
        let Election { votes, is_tied, .. } = self.elections.entry(term).or_default();
        votes.insert(voter, candidate);

        // The election is tied if several candidates have votes, and even the strongest could not
        // reach a majority with all the votes that running servers have yet to cast.
        let undecided = self.running.iter().filter(|id| !votes.contains_key(id)).count();
        let votes_for = |candidate| votes.values().filter(|vote| *vote == candidate).count();
        let most_votes = votes.values().map(votes_for).max().unwrap_or(0);
        let is_divided = most_votes < votes.len();
        if is_divided && most_votes + undecided < majority(self.logs.len()) {
            *is_tied = true;
        }
    }

    /// Looks for deduplicated retries. `answer` is the checksum of the response to a command.
    ///
    /// If the command was executed, the checksum is remembered. Otherwise, the command counts as a
    /// retry if its response equals one of the remembered responses.
    fn note_answer(&mut self, answer: u64, was_executed: bool) {
        if was_executed {
            self.answers.push_front(answer);
            self.answers.truncate(MAX_ANSWERS);
        } else {
            self.has_repeated = self.answers.contains(&answer);
        }
    }

    /// Returns the terms of the entries that a snapshot covers. A snapshot records only the term of
    /// its last entry. But it covers only committed entries, so the committed log has the rest.
    fn terms_of_snapshot(&self, last_included: Position) -> Terms {
        let mut terms = self.committed.up_to(last_included.index);
        terms.extend_to(last_included);
        terms
    }

    /// Replaces a server's log, and records the entries that the new log lacks as overwritten.
    fn replace_log(&mut self, server: ServerId, new_log: Terms) {
        // Go through the old log term by term. `old_end` is the last entry of each term.
        let old_ends = self.logs.get(&server).map_or(&[][..], |old_log| &old_log.0);
        let mut previous_end = Index(0);
        for old_end in old_ends {
            // The entries of one term begin at the same index in every log, so only their ends have
            // to be compared. For example, if term 2 ends at index 7 in the old log and at 5 in the
            // new one, entries 6 and 7 were overwritten. If the new log lacks the term, all of its
            // entries were.
            let new_end = new_log.0.iter().find(|end| end.term == old_end.term);
            let last_kept = new_end.map_or(previous_end, |end| end.index);
            if last_kept < old_end.index {
                if self.overwritten.len() == MAX_KEPT {
                    self.overwritten.pop_front();
                }
                self.overwritten.push_back((old_end.term, last_kept.next()..=old_end.index));
            }
            previous_end = old_end.index;
        }

        self.logs.insert(server, new_log);
    }
}
