//! The laboratory page can present a scenario as a talk. Each comment is then the caption of a
//! *stop* (a slide), which consists of the lines below it.
//!
//! Three kinds of comment line are directives, and not part of the caption:
//!
//! - `title: TEXT` names the talk.
//! - `show: PANEL` selects a panel of the page for this stop.
//! - `after: N` makes this stop continue from stop N, instead of from the previous stop.
//!
//! With `after`, a talk can branch. An *ending* is one path through the talk, from its first stop
//! on. For example, if the fourth of five stops has `after: 2`, the endings are 1, 2, 3 and
//! 1, 2, 4, 5. Each ending is run as a scenario of its own.
//!
//! Several stops can share one moment of virtual time, if none of their lines waits. So a moment
//! alone does not identify the end of a stop. It also takes the number of *steps* (scenario lines)
//! that have run by then.
//!
//! To show the end of a stop, the debugger that runs the scenario holds the later steps back. That
//! differs from a normal run, in which those steps begin before the other events of that moment. So
//! once time passes beyond that moment, the debugger replays the run from the start, with all
//! steps.

use std::ops::Range;

use jangada_lab::replay::Step;
use jangada_raft::Time;

use crate::protocol::{Caption, Moment};

/// The panels of the page that a `show:` directive can name.
const PANELS: [&str; 10] =
    ["logs", "ring", "roles", "terms", "rules", "network", "files", "locks", "events", "lamps"];

/// A scenario that is divided into stops by its comments.
#[derive(Clone, Default)]
pub struct Talk {
    source: String,
    stops: Vec<Stop>,
}

jangada_engine::impl_debug!(Talk);

#[derive(Clone, Default)]
struct Stop {
    caption: Caption,
    /// The stop's line numbers, from 1, including its comment. The last stop ends at `usize::MAX`.
    lines: Range<usize>,
    /// The index of the stop that it continues from, if that is not the previous stop.
    after: Option<usize>,
    /// A warning about a line of its comment that looks like a mistyped directive.
    warning: Option<String>,
}

impl Talk {
    /// Divides the text of a scenario into stops. Its statements are not checked.
    pub fn parse(source: &str) -> Self {
        let source =
            source.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
        let lines: Vec<(usize, &str)> = (1..).zip(source.lines().map(str::trim)).collect();
        let mut stops: Vec<Stop> = Vec::new();

        // A block is a run of comment lines, or a single other line. A block with a caption begins
        // a new stop.
        let are_comments = |one: &(usize, &str), other: &(usize, &str)| {
            one.1.starts_with('#') && other.1.starts_with('#')
        };
        for block in lines.chunk_by(are_comments) {
            let (first_number, first_line) = block[0];
            let mut stop = Stop { lines: first_number..usize::MAX, ..Stop::default() };
            for text in block.iter().filter_map(|(_, line)| line.strip_prefix('#')) {
                stop.add_comment(text.trim(), stops.len());
            }
            stop.caption.text.truncate(stop.caption.text.trim_end().len());
            if !stop.caption.text.is_empty() {
                if let Some(last) = stops.last_mut() {
                    last.lines.end = first_number;
                }
                stops.push(stop);
            } else if let Some(last) = stops.last_mut() {
                last.add_line(first_line);
            }
        }
        Self { source, stops }
    }

    pub(super) fn source(&self) -> &str {
        &self.source
    }

    /// Returns a scenario for each ending that a normal run does not reach, because it comes after
    /// `quit`.
    pub fn other_endings(&self) -> impl Iterator<Item = String> {
        let quit = self.source.lines().position(|line| line.trim().eq_ignore_ascii_case("quit"));
        let begins_other_ending = move |stop: &Stop| {
            stop.after.is_some() && quit.is_some_and(|quit| quit < stop.lines.start)
        };
        let first_stops =
            (0..self.stops.len()).filter(move |index| begins_other_ending(&self.stops[*index]));
        first_stops.map(|index| self.scenario_with(index))
    }

    /// Returns warnings about comment lines that look like mistyped directives.
    pub fn doubts(&self) -> impl Iterator<Item = &String> {
        self.stops.iter().filter_map(|stop| stop.warning.as_ref())
    }

    pub(super) fn captions(&self) -> Vec<Caption> {
        self.stops.iter().map(|stop| stop.caption.clone()).collect()
    }

    /// Returns the indexes of all stops in the ending that contains `stop`, in reverse order. The
    /// result is empty if there is no such stop.
    fn path_through(&self, stop: usize) -> Vec<usize> {
        // Find the last stop of this ending. The next stop that has `after` begins another ending.
        let following = self.stops.iter().skip(stop + 1).take_while(|it| it.after.is_none());
        let last = stop + following.count();
        if last >= self.stops.len() {
            return Vec::new();
        }

        // Walk backwards, from each stop to the stop that it continues from.
        let predecessor = |index: &usize| self.stops[*index].after.or(index.checked_sub(1));
        std::iter::successors(Some(last), predecessor).collect()
    }

    /// Returns the scenario for the ending that contains this stop. The lines of other endings are
    /// blanked, so that line numbers stay the same.
    pub(super) fn scenario_with(&self, stop: usize) -> String {
        let mut lines: Vec<&str> = self.source.split('\n').collect();
        let mut is_kept = vec![false; self.stops.len()];
        for index in self.path_through(stop) {
            is_kept[index] = true;
        }
        for (other, _) in self.stops.iter().zip(is_kept).filter(|(_, is_kept)| !is_kept) {
            let end = lines.len().min(other.lines.end - 1);
            lines[other.lines.start - 1..end].fill("");
        }
        lines.join("\n")
    }

    /// Records when each stop begins and ends. `steps` are from a run of the ending that contains
    /// `stop`, and `end` is the time at which that run has ended. The stops of other endings have
    /// not run, so they get the time `end`.
    pub(super) fn time(&mut self, stop: usize, steps: &[Step], end: Time) {
        let start_of_line = |line| steps.get(steps_before(line, steps)).and_then(|it| it.began);
        for Stop { caption, .. } in &mut self.stops {
            caption.from = Moment(end);
            caption.to = Moment(end);
        }
        for index in self.path_through(stop) {
            let Stop { caption, lines, .. } = &mut self.stops[index];
            caption.from = Moment(start_of_line(lines.start).unwrap_or(end));
            caption.to = Moment(start_of_line(lines.end).unwrap_or(end));
        }
    }

    /// Returns the caption of a stop, and how many steps are done at its end.
    pub(super) fn place(&self, stop: usize, steps: &[Step]) -> Result<(&Caption, usize), String> {
        let stop = self.stops.get(stop).ok_or("the presentation has no step with this number")?;
        Ok((&stop.caption, steps_before(stop.lines.end, steps)))
    }
}

impl Stop {
    /// Adds a comment line, as a directive or as caption text. `index` is this stop's index.
    fn add_comment(&mut self, line: &str, index: usize) {
        let lower = line.to_lowercase();
        let (key, value) = lower.split_once(':').unwrap_or_default();
        let panel = PANELS.into_iter().find(|it| *it == value.trim());
        // The value as the number of an earlier stop. The author counts stops from 1.
        let earlier = value.trim().parse::<usize>().ok().filter(|it| (1..=index).contains(it));

        // Warn about a directive with an invalid value. Such a line stays in the caption.
        if key == "show" && panel.is_none() {
            self.warning =
                Some(format!("`{line}` names no panel; there are {}", PANELS.join(", ")));
        } else if key == "after" && earlier.is_none() && value.trim().parse::<usize>().is_ok() {
            self.warning = Some(format!("`{line}` names no stop before its own, {}", index + 1));
        }

        let text = &mut self.caption.text;
        match (key, panel, earlier) {
            ("title", ..) => {}
            ("show", Some(panel), _) => self.caption.panel = Some(panel),
            ("after", _, Some(earlier)) => {
                // Naming the previous stop is the same as having no directive. For example, the
                // third stop has the index 2. There `after: 2` names the previous stop, whereas
                // `after: 1` branches from the stop with the index 0.
                self.after = if earlier < index { Some(earlier - 1) } else { None };
            }
            // The rest is caption text. Lines are joined, and an empty line ends a paragraph.
            _ if text.is_empty() || text.ends_with('\n') => text.push_str(line),
            _ if line.is_empty() => text.push_str("\n\n"),
            _ => text.extend([" ", line]),
        }
    }

    /// Processes a line below the stop's comment. The caption lists the `expect` lines with which
    /// the stop ends, so any other statement clears that list.
    fn add_line(&mut self, line: &str) {
        match line.split_whitespace().next() {
            Some("expect") => self.caption.expects.push(line.to_owned()),
            None | Some("quit" | "#") => {}
            Some(_) => self.caption.expects.clear(),
        }
    }
}

/// Counts the steps before a line. A step without a line number belongs to the last stop.
fn steps_before(line: usize, steps: &[Step]) -> usize {
    // `usize::MAX - 1` is after every real line, but before the end of the last stop.
    steps.partition_point(|step| step.line.unwrap_or(usize::MAX - 1) < line)
}
