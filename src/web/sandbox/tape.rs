//! The tape is the timeline on the laboratory page. This module builds it for a sandbox, from the
//! Raft terms of the run, and the lines and comments of its scenario.

use jangada_lab::internal::prelude::*;
use jangada_lab::replay::Step;

use super::run::Run;
use crate::protocol::{Moment, Order, Tape};

/// The keywords of lines that do nothing to the cluster.
const PASSIVE: [&str; 9] =
    ["wait", "expect", "status", "log", "members", "events", "messages", "help", "as-typed"];

impl Run {
    pub(super) fn tape(&self) -> Tape {
        let chronicle = self.chronicle.borrow();
        let ahead = self.ahead.borrow();
        // A rewind replays the run only up to the chosen moment. To keep showing the future, use
        // the record of an earlier replay (`ahead`) if that replay got further.
        let track = if ahead.lines > chronicle.track.lines { &ahead } else { &chronicle.track };
        let steps = self.debugger().timeline().steps();
        let order = |step: &Step| Order {
            at: step.moment().map(Moment),
            line: step.text.clone(),
            acts: acts(&step.text),
            typed: step.was_typed(),
        };
        Tape {
            title: self.title.clone(),
            terms: track.terms.iter().copied().collect(),
            orders: steps.iter().map(order).collect(),
            marks: track.marks.iter().cloned().collect(),
            captions: self.talk.captions(),
        }
    }
}

/// Returns whether a line of a scenario does something to the cluster, instead of only waiting or
/// looking.
fn acts(line: &str) -> bool {
    let line = line.to_ascii_lowercase();
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        // These forms of `expect` run a command.
        ["expect", "refused" | "unknown", ..] => true,
        // `let x = leader` only gives a server a name.
        ["let", .., "leader" | "follower"] | [] => false,
        [first, ..] => !PASSIVE.contains(&first),
    }
}
