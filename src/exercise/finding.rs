//! A [`Finding`] tells a student which rule the program has broken, at which server, and when.
//!
//! Most findings come from the *referee*, which compares each step of a server with figure 2 of the
//! Raft paper. This file creates the findings of two other sources: the sandbox's invariant
//! monitor, and a process that fails to respond.

use std::fmt::{self, Display, Formatter};
use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use jangada_lab::sim::Violation;

use crate::process::{MAX_MEMORY_MIB, Trouble};
use crate::referee::rules::{self, Breach, Rule};

/// The maximum number of lines that are shown of what a program printed in its last step.
const SHOWN_LINES: usize = 20;
/// The width at which text is wrapped for a terminal.
const WIDTH: usize = 80;

/// A mistake of a program.
#[derive(Clone)]
pub struct Finding {
    /// The short name of the rule.
    pub name: String,
    /// One sentence that says what has happened.
    pub what: String,
    /// The text of the rule.
    pub(crate) rule: &'static str,
    pub(crate) at: Duration,
    /// The name of a safe extension of Raft, such as pre-vote, that would also cause this finding.
    /// If it is set, the student is advised to use `--relaxed`, which accepts such extensions.
    pub(crate) design: Option<&'static str>,
    /// The details of the failing step, each with a label such as `event` or `sent`.
    pub(crate) facts: Vec<(&'static str, String)>,
}

impl Finding {
    /// Creates a finding at the virtual time `at`. `what` describes the mistake. This function
    /// truncates it to 600 characters, and adds the time and a full stop.
    pub(crate) fn new(rule: Rule, at: Duration, what: impl Display) -> Self {
        let what = format!("At {:.3} s, {:.600}.", at.as_secs_f64(), what.to_string());
        Self {
            name: rule.name.to_owned(),
            what,
            rule: rule.text,
            at,
            design: None,
            facts: Vec::new(),
        }
    }

    /// Converts a violation that the invariant monitor has found, or a scenario's failed
    /// expectation.
    pub(crate) fn of_violation(Violation { property, text, at }: Violation) -> Self {
        let mut lines = text.lines().map(str::trim);
        let first = lines.next().unwrap_or_default();
        let is_safety_property = !matches!(&*property, "liveness" | "scenario");
        if is_safety_property {
            let what = format!("{property} is violated: {first}");
            return Self { name: property.replace('_', "-"), ..Self::new(rules::SAFETY, at, what) };
        }

        // The first line has the form `LOCATION: PROBLEM`, and the other lines have details.
        let (_location, unmet) = first.split_once(": ").unwrap_or(("", first));
        let facts = lines.map(|line| ("", line.to_owned())).collect();
        let rule = if property == "scenario" { rules::SCENARIO } else { rules::PROGRESS };
        Self { facts, ..Self::new(rule, at, format!("the run cannot continue: {unmet}")) }
    }

    /// Whether this finding says nothing about the student's Raft: the program did not start, an
    /// order was refused, or the host may be overloaded.
    pub fn is_error(&self) -> bool {
        self.is(rules::SETUP) || self.is(rules::SCENARIO) || self.is_inconclusive()
    }

    /// Whether the program was too slow to be judged.
    pub fn is_inconclusive(&self) -> bool {
        self.is(rules::BUSY) || self.is(rules::SLOW)
    }

    /// Whether a single run shows the mistake, so that a student can watch it happen.
    pub fn can_be_watched(&self) -> bool {
        !(self.is(rules::REPEATABLE) || self.is(rules::SETUP) || self.is_inconclusive())
    }

    /// Returns what has happened, and any advice about the check itself, as one line.
    pub fn summary(&self) -> String {
        let advice =
            if self.is_inconclusive() { Some(self.rule.to_owned()) } else { self.advice() };
        match advice {
            Some(advice) => format!("{} {advice}", self.what),
            None => self.what.clone(),
        }
    }

    /// Returns the advice to use `--relaxed`, if a safe design could explain this finding.
    fn advice(&self) -> Option<String> {
        Some(format!(
            "If this is deliberate: {} can be safe, but goes beyond the paper's rules. Check such a \
             design with --relaxed.",
            self.design?
        ))
    }

    /// Whether an overloaded host could cause this finding for a correct program.
    pub(crate) fn may_be_due_to_load(&self) -> bool {
        [rules::BUSY, rules::HANG, rules::KILLED, rules::MEMORY]
            .into_iter()
            .any(|rule| self.is(rule))
    }

    /// Returns whether the program misbehaves in a way that makes it slow to run any further, for
    /// example by hanging or by flooding the network.
    pub(crate) fn is_costly(&self) -> bool {
        [rules::FLOOD, rules::HANG, rules::KILLED, rules::MEMORY, rules::STORM]
            .into_iter()
            .any(|rule| self.is(rule))
    }

    pub(crate) fn is(&self, rule: Rule) -> bool {
        self.name == rule.name
    }

    /// Adds the last lines of the program's debug output to the facts.
    pub(crate) fn add_printed(&mut self, printed: &str) {
        let last = printed.lines().skip(printed.lines().count().saturating_sub(SHOWN_LINES));
        self.facts.extend(last.map(|line| ("printed", format!("{line:.300}"))));
    }
}

/// Explains why a program has not responded within `limit`, using what it has `printed`.
pub(crate) fn breach_of(trouble: Trouble, limit: Duration, printed: &str) -> Breach {
    // Fragments of the messages that common languages print when they run out of a resource.
    // "esource" matches both "Resource" and "resource".
    let lacks_memory = ["MemoryError", "memory allocation", "out of memory", "bad_alloc"];
    let lacks_threads =
        ["Cannot fork", "new thread", "new OS thread", "esource temporarily unavailable"];

    // The likely cause is the last line that looks like an error, or else the very last line.
    let mut lines = printed.lines().map(str::trim).filter(|line| !line.is_empty());
    let cause = lines
        .clone()
        .rfind(|line| ["Error", "panicked at", "panic: "].iter().any(|mark| line.contains(mark)))
        .or(lines.next_back());
    let cause = cause.map(|line| format!(" ({line:.200})")).unwrap_or_default();

    match trouble {
        Trouble::Ended(_) if lacks_memory.iter().any(|words| printed.contains(words)) => {
            rules::MEMORY.broken(format!("needs more than {MAX_MEMORY_MIB} MiB of memory"))
        }
        Trouble::Ended(_) if lacks_threads.iter().any(|words| printed.contains(words)) => {
            rules::BUSY.broken(format!("cannot start a process or a thread{cause}"))
        }
        // The shell reports a signal as 128 plus its number, and a command that it cannot run as
        // 126 or 127.
        Trouble::Ended(status) => match status.code().or(status.signal().map(|it| 128 + it)) {
            Some(126 | 127) => rules::SETUP.broken(format!("cannot be started{cause}")),
            Some(137) => rules::KILLED.broken("is killed with signal 9"),
            Some(code @ 129..=192) => {
                rules::CRASH.broken(format!("crashes with signal {}{cause}", code - 128))
            }
            code => {
                rules::CRASH.broken(format!("crashes with exit code {}{cause}", code.unwrap_or(0)))
            }
        },
        Trouble::Silent => rules::HANG.broken(format!("hangs: it has not answered for {limit:?}")),
        Trouble::SlowToStart => rules::BUSY.broken(format!("has not started within {limit:?}")),
        Trouble::Floods => rules::FLOOD.broken("prints too much for one event"),
        Trouble::Io(error) => rules::SETUP.broken(format!("cannot be run: {error}")),
    }
}

/// Breaks a text into lines for a terminal.
fn wrapped(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut().filter(|line| line.len() + word.len() < WIDTH) {
            Some(line) => line.extend([" ", word]),
            None => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}

/// With `{:#}`, the text of the rule and the advice are wrapped to the width of a terminal.
impl Display for Finding {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let is_wrapped = f.alternate();
        let paragraph = |text: &str| if is_wrapped { wrapped(text) } else { text.to_owned() };
        write!(f, "{}\n{}", self.what, paragraph(self.rule))?;
        if let Some(advice) = self.advice() {
            write!(f, "\n{}", paragraph(&advice))?;
        }

        // List the facts after a blank line. A run of facts with the same label shows it only once.
        let mut previous = None;
        for (label, text) in &self.facts {
            let gap = if previous.is_none() { "\n" } else { "" };
            let is_repeated = previous == Some(label);
            previous = Some(label);
            let label = if is_repeated { "" } else { label };
            write!(f, "{gap}\n  {label:8} {text}")?;
        }
        Ok(())
    }
}
