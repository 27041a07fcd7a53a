//! Most lines of a trace say nothing new. This module finds those that a diagram folds away:
//! heartbeats without new information, and pre-votes with the same outcome as the previous one.
//!
//! An *attempt* is one try of a server to collect pre-votes, with all its requests and replies. A
//! server that is cut off from the majority repeats the same attempt at every election timeout.

use std::collections::{BTreeMap, BTreeSet};

use jangada_raft::{Index, RoleKind, ServerId, Term};

use super::Transmission;
use crate::diagram::trace::{Content, Event, Line};

/// The redundant messages and lines.
#[derive(Default)]
pub(super) struct Redundant {
    /// The numbers of the redundant messages.
    messages: BTreeSet<u64>,
    /// The positions of the lines in which a server begins a redundant pre-vote attempt.
    lines: BTreeSet<usize>,
}

/// The latest `AppendEntries` and the latest reply on each link. Maps (sender, receiver, whether it
/// is a reply) to (term, reported index, whether it was lost).
#[derive(Default)]
pub(super) struct LinkHistory(BTreeMap<(ServerId, ServerId, bool), (Term, Index, bool)>);

/// A server's request for pre-votes.
struct Attempt {
    /// The position of the line in which the server became a pre-candidate.
    line: usize,
    term: Term,
    /// The message numbers of the requests and of their replies.
    messages: Vec<u64>,
    /// Maps (other server, whether the message is a reply) to the label of the message, or to the
    /// reason for its loss.
    outcome: BTreeMap<(ServerId, bool), String>,
}

impl Redundant {
    /// Returns whether the line with this content, at the position `place`, is redundant.
    pub(super) fn contains(&self, place: usize, content: &Content) -> bool {
        match content {
            Content::Sent { number, .. } | Content::Ended { number, .. } => {
                self.messages.contains(number)
            }
            Content::Server { .. } => self.lines.contains(&place),
            Content::Order(_) | Content::Refusal(_) | Content::Violation(_) | Content::Note(_) => {
                false
            }
        }
    }
}

impl LinkHistory {
    /// Records a message, and returns whether it is worth showing. A heartbeat or the reply to one
    /// is redundant if the previous message on the same link had the same content and the same
    /// outcome.
    pub(super) fn record(&mut self, transmission: &Transmission) -> bool {
        let Transmission { from, to, message, lost, .. } = transmission;
        let Some(index) = message.reported_index else { return true };
        let content = (message.term, index, lost.is_some());
        let before = self.0.insert((*from, *to, message.is_reply), content);
        !message.is_heartbeat || before != Some(content)
    }
}

/// Finds the redundant events in these lines, given the `history` before them.
pub(super) fn find(
    lines: &[Line],
    transmissions: &BTreeMap<u64, Transmission>,
    mut history: LinkHistory,
) -> Redundant {
    let mut redundant = Redundant::default();
    // For each server, this holds its current pre-vote attempt and the previous one.
    let mut attempts: BTreeMap<ServerId, (Attempt, Option<Attempt>)> = BTreeMap::new();
    for (place, line) in lines.iter().enumerate() {
        match &line.content {
            Content::Sent { number, from, to, message } => {
                let transmission = &transmissions[number];
                let is_worth_showing = history.record(transmission);
                if !is_worth_showing {
                    redundant.messages.insert(*number);
                }

                // Add a pre-vote request or reply to the attempt of the server that is asking.
                if message.is_pre_vote {
                    let (asking, other) = if message.is_reply { (to, from) } else { (from, to) };
                    if let Some((attempt, _)) = attempts.get_mut(asking) {
                        let lost = transmission.lost.as_ref();
                        let outcome = lost.unwrap_or(&message.label).clone();
                        attempt.messages.push(*number);
                        attempt.outcome.insert((*other, message.is_reply), outcome);
                    }
                }
            }
            Content::Server { id, event: Event::Became { role, term, .. } } => {
                // Any change of role ends the current attempt. That attempt can be redundant only
                // if the server starts another one. Otherwise it had a result, and is shown.
                let ended = attempts.remove(id);
                if *role == RoleKind::PreCandidate {
                    if let Some((attempt, Some(previous))) = &ended {
                        redundant.add_if_repeated(attempt, previous);
                    }
                    let previous = ended.map(|(attempt, _)| attempt);
                    let attempt = Attempt {
                        line: place,
                        term: *term,
                        messages: Vec::new(),
                        outcome: BTreeMap::new(),
                    };
                    attempts.insert(*id, (attempt, previous));
                }
            }
            Content::Server { id, event: Event::Crashed | Event::Stopped | Event::Failed(_) } => {
                attempts.remove(id);
            }
            _ => {}
        }
    }
    redundant
}

impl Redundant {
    /// Marks a finished attempt as redundant if it had the same term and outcome as `previous`.
    fn add_if_repeated(&mut self, attempt: &Attempt, previous: &Attempt) {
        if previous.term == attempt.term && previous.outcome == attempt.outcome {
            self.lines.insert(attempt.line);
            self.messages.extend(&attempt.messages);
        }
    }
}
