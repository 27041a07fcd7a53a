//! The tape of a run: its terms, its lines, and the comments of its scenario.

use jangada_lab::replay::Step;
use jangada_raft::Time;

use super::run::Run;
use crate::protocol::{Caption, Moment, Order, Tape};

/// The keywords of lines that do nothing to the cluster.
const PASSIVE: [&str; 9] =
    ["wait", "expect", "status", "log", "members", "events", "messages", "help", "as-typed"];

impl Run {
    pub(super) fn tape(&self) -> Tape {
        let (chronicle, ahead) = (self.chronicle.borrow(), self.ahead.borrow());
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
            captions: captions(&self.source, steps, self.source_end),
        }
    }
}

fn acts(line: &str) -> bool {
    let line = line.to_ascii_lowercase();
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["expect", "refused" | "unknown", ..] => true,
        ["let", .., "leader" | "follower"] | [] => false,
        [first, ..] => !PASSIVE.contains(&first),
    }
}

/// Returns the comments of a scenario, as far as the `steps` are still its own. It ends at `end`.
fn captions(source: &str, steps: &[Step], end: Time) -> Vec<Caption> {
    let mut captions: Vec<Caption> = Vec::new();
    let mut steps = steps.iter().filter_map(|step| Some((step.line?, step.began?))).peekable();
    let mut continues = false;
    for (number, line) in (1..).zip(source.trim_start_matches('\u{feff}').lines()) {
        let Some(text) = line.trim_start().strip_prefix('#').map(str::trim) else {
            continues = false;
            continue;
        };
        while steps.next_if(|(line, _)| *line < number).is_some() {}
        let from = Moment(steps.peek().map_or(end, |(_, began)| *began));
        match captions.last_mut() {
            Some(last) if continues && text.is_empty() => last.text.push_str("\n\n"),
            Some(last) if continues && last.text.ends_with('\n') => last.text.push_str(text),
            Some(last) if continues => last.text.extend([" ", text]),
            last => {
                last.into_iter().for_each(|last| last.to = from);
                captions.push(Caption { text: text.to_owned(), from, to: Moment(end).max(from) });
            }
        }
        continues = true;
    }
    captions
}
