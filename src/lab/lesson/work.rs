//! For grading, a student may hand in a file that `save` has written, a handwritten list of
//! commands, or a *transcript*: text copied from a terminal, with prompts and output. This module
//! extracts the prediction and the *moves*, the student's own commands, from any of these.
//!
//! The text is read in two passes. The first pass takes out the lines that only the interactive
//! prompt understands, such as `check` or `rewind`. The second parses the rest as a scenario, and
//! skips the lesson's set-up if the text repeats it. A line that is invalid or not allowed is
//! recorded as a *mistake*, and left out.

use std::collections::BTreeMap;

use jangada_script::Scenario;
use jangada_script::internal::prelude::*;
use jangada_script::internal::{Setting, Statement, Variables};

use super::file::scenario;
use super::moves::Move;
use super::{Kind, Lesson};

/// The maximum number of accepted lines in a student's work.
const MAX_LINES: usize = 2_000;

/// The lines of a student, without headings, comments and the lesson's set-up.
#[derive(Debug, Default)]
pub struct Work {
    /// The student's first prediction, as an index into the lesson's `choices`.
    pub(super) prediction: Option<usize>,
    /// The lines that the prompt would have accepted.
    pub lines: Vec<String>,
    /// Whether `lines` must be replayed at a prompt, because it has commands such as `play` or
    /// `check` that a scenario cannot contain.
    pub needs_prompt: bool,
    /// The error in the first rejected line. It matters only if the accepted lines do not pass.
    pub mistake: Option<String>,
    /// The number of moves that act on the cluster.
    pub(super) orders: usize,
}

impl Lesson {
    /// Returns the name of the lesson that a text's heading refers to, as in `# lesson commit`.
    pub fn named_in(text: &str) -> Option<&str> {
        let lines = text.trim_start_matches('\u{feff}').lines();
        let mut heading = lines.take_while(|line| !is_command(line));
        heading
            .find_map(|line| line.strip_prefix("# lesson ").or(line.strip_prefix("lesson ")))
            .map(str::trim)
    }

    /// Reads the work of a student.
    ///
    /// # Errors
    /// If the text is for another lesson, has other settings, or is too long.
    pub fn read(&self, text: &str) -> Result<Work, String> {
        self.check_name(text)?;

        // These map line numbers to the accepted lines, and to the mistakes.
        let mut lines = BTreeMap::new();
        let mut mistakes = BTreeMap::new();

        // First take out the lines that only a prompt understands. Those that must be replayed go
        // to `lines`, and `rest` keeps the lines for the second pass.
        let mut rest = commands(text);
        let is_transcript = text.lines().any(|line| after_prompt(line).is_some());
        let prediction =
            self.take_prompt_lines(&mut rest, is_transcript, &mut lines, &mut mistakes);
        let mut work = Work { prediction, needs_prompt: !lines.is_empty(), ..Work::default() };

        // Parse the rest as a scenario. The moves may use the set-up's variables even if the text
        // omits the set-up, so prepend the missing `let`s.
        let is_missing_let = |setup_line: &&str| {
            setup_line.starts_with("let ") && !rest.iter().any(|line| line.starts_with(setup_line))
        };
        let missing_lets: Vec<&str> =
            self.setup.iter().map(String::as_str).filter(is_missing_let).collect();
        let given = parse_skipping_mistakes(&missing_lets, &mut rest, &mut mistakes)?;

        // Skip the steps that repeat the set-up, and keep the moves that the lesson allows.
        let setup_steps = self.setup_steps_in(&given)?.max(missing_lets.len());
        for (step, statement) in given.statements().into_iter().skip(setup_steps) {
            let student_move = Move::of(&statement);
            // The line number in the student's text, which lacks the prepended `let`s.
            let number = step.number - missing_lets.len();
            match (statement, self.permit(&student_move)) {
                // Nothing after a `quit` counts, including the lines from the first pass.
                (Statement::Quit, _) => {
                    lines.retain(|other, _| *other < number);
                    break;
                }
                // `save` writes `as-typed` to reproduce the timing of the prompt. It is not a move,
                // and grading adds its own.
                (Statement::AsTyped, _) => {}
                // A `save` after some moves was meant to write the file to hand in. Grading must
                // not write files, so treat it as a `check`, which grades the run at the same
                // point.
                (Statement::Save(_), _) if work.orders > 0 => {
                    work.needs_prompt = true;
                    lines.insert(number, "check".to_owned());
                }
                (_, Err(why)) => {
                    mistakes.insert(number, why);
                }
                (_, Ok(())) => {
                    lines.insert(number, step.text.clone());
                }
            }
            if matches!(student_move, Move::Order(_)) {
                work.orders += 1;
            }
        }

        work.mistake = mistakes.pop_first().map(|(number, why)| format!("line {number}: {why}"));
        if self.kind == Kind::Predict {
            // Nothing but the prediction counts.
            let prediction = work.prediction;
            let mistake = if prediction.is_none() { work.mistake } else { None };
            return Ok(Work { prediction, mistake, ..Work::default() });
        }
        match lines.len() {
            ..=MAX_LINES => Ok(Work { lines: lines.into_values().collect(), ..work }),
            count => Err(format!("it has {count} lines; the limit is {MAX_LINES}")),
        }
    }

    /// Handles the lines of `rest` that only a prompt understands, and returns the first
    /// prediction.
    ///
    /// Lines that must be replayed go to `lines`, and invalid predictions go to `mistakes`; both
    /// maps are keyed by line number. In `rest`, each handled line and each comment is replaced by
    /// an empty line, so that the remaining lines keep their numbers.
    fn take_prompt_lines(
        &self,
        rest: &mut [&str],
        is_transcript: bool,
        lines: &mut BTreeMap<usize, String>,
        mistakes: &mut BTreeMap<usize, String>,
    ) -> Option<usize> {
        let mut prediction = None;
        for (number, line) in (1..).zip(rest) {
            let is_comment = line.starts_with('#');
            let lower = line.to_lowercase();
            // Strip a leading `#` and a trailing comment.
            let bare = lower.trim_start_matches('#').split('#').next().unwrap_or_default();
            match jangada_text::words(bare).collect::<Vec<_>>()[..] {
                // `save` writes the prediction as a comment, so it counts in a comment, too.
                ["predict", choice] => match self.choice(choice) {
                    Ok(choice) => prediction = prediction.or(Some(choice)),
                    Err(_) if is_comment => {}
                    Err(why) => {
                        mistakes.insert(number, why);
                    }
                },
                _ if is_comment => {}
                // These commands only print something, so they need not be replayed.
                ["lesson" | "hint" | "solution" | "why", ..] => {}
                [word @ ("check" | "again" | "fix" | "mend")] => {
                    lines.insert(number, word.to_owned());
                }
                _ => match jangada_script::internal::parse(line, &Variables::new()) {
                    Ok(Some(Statement::TimeTravel(_))) => {
                        lines.insert(number, line.to_string());
                    }
                    // Keep every line of a terminal transcript. If the prompt refused it when the
                    // student typed it, it will refuse it again.
                    _ if is_transcript && !line.is_empty() => {
                        lines.insert(number, line.to_string());
                    }
                    // Leave any other line in `rest`, for the scenario parser.
                    _ => continue,
                },
            }
            *line = "";
        }
        prediction
    }

    /// Returns whether a text that was handed in is for this lesson. A matching title is enough,
    /// because the lesson's file may have been renamed before it reached the student.
    pub fn is_named_in(&self, text: &str) -> bool {
        let [_, title] = self.heading();
        Self::named_in(text).is_some_and(|name| name.eq_ignore_ascii_case(&self.name))
            || text.lines().any(|line| line.trim() == title)
    }

    /// Returns the two lines with which a saved file begins: `# lesson NAME` and `# title: TITLE`.
    pub(super) fn heading(&self) -> [String; 2] {
        [("lesson", &self.name), ("title:", &self.title)].map(|(label, text)| {
            format!("# {label} {}", text.split_whitespace().collect::<Vec<_>>().join(" "))
        })
    }

    /// Fails if the text's heading names another lesson. The heading is trusted if `save` wrote it,
    /// or if it names a built-in lesson. A handwritten heading such as `# lesson 4` is ignored.
    fn check_name(&self, text: &str) -> Result<(), String> {
        let was_saved = text.lines().any(|line| line.starts_with("# title: "));
        let Some(name) = Self::named_in(text) else { return Ok(()) };
        let is_lesson_name = was_saved || Self::named(name).is_ok();
        if is_lesson_name && !self.is_named_in(text) {
            return Err(format!("this is for the lesson `{name}`, not for `{}`", self.name));
        }
        Ok(())
    }

    /// Returns the number of steps in the set-up if the scenario begins with the whole set-up, and
    /// 0 otherwise. Fails if the scenario has a setting that the lesson does not have.
    fn setup_steps_in(&self, given: &Scenario) -> Result<usize, String> {
        let setup = scenario(&[&self.setup])?;
        // A saved file always states the number of servers and the seed, so accept these two even
        // if the set-up leaves them at their defaults.
        let mut lesson_settings = setup.settings();
        let sandbox = setup.sandbox();
        lesson_settings.extend([Setting::Servers(sandbox.servers), Setting::Seed(sandbox.seed)]);
        if let Some(other) =
            given.settings().iter().find(|setting| !lesson_settings.contains(setting))
        {
            return Err(format!("`{other}` is not a setting of this lesson"));
        }

        // Compare the steps as text, ignoring comments, whitespace and case. Comparing the parsed
        // statements would not work, because the parser takes a comment after an unquoted text
        // argument as part of that text.
        let words = |scenario: &Scenario| -> Vec<String> {
            let bare = scenario.steps.iter().filter_map(|step| step.text.split('#').next());
            bare.map(|line| jangada_text::words(line).collect::<String>().to_lowercase()).collect()
        };
        Ok(if words(given).starts_with(&words(&setup)) { setup.steps.len() } else { 0 })
    }
}

/// Parses the lines `prefix` and `rest` as one scenario. Each line of `rest` that does not parse is
/// added to `mistakes` under its line number, and is replaced by an empty line.
fn parse_skipping_mistakes(
    prefix: &[&str],
    rest: &mut [&str],
    mistakes: &mut BTreeMap<usize, String>,
) -> Result<Scenario, String> {
    let parse = |lines: &[&str]| Scenario::parse([prefix, lines].concat().join("\n").as_bytes());
    let error = match parse(&*rest) {
        Ok(given) => return Ok(given),
        Err(error) => error,
    };
    for mistake in &error.errors {
        let number = mistake.number.saturating_sub(prefix.len()).max(1);
        mistakes.entry(number).or_insert(mistake.error.to_string());
        if let Some(line) = rest.get_mut(number - 1) {
            *line = "";
        }
    }

    // Parse again without the invalid lines. The parser reports only a limited number of errors, so
    // more may remain. In that case, keep only the lines before the first remaining error.
    let error = match parse(&*rest) {
        Ok(given) => return Ok(given),
        Err(error) => error,
    };
    let Some(first) = error.errors.first() else { return Err(error.to_string()) };
    let valid_lines = rest.len().min(first.number.saturating_sub(prefix.len() + 1));
    parse(&rest[..valid_lines]).map_err(|error| error.to_string())
}

/// Splits a text into lines, and blanks out every line that is not meant as a command. The other
/// lines thus keep their numbers.
fn commands(text: &str) -> Vec<&str> {
    let lines = || text.trim_start_matches('\u{feff}').lines().map(str::trim_start);

    // In a terminal transcript, only what follows a prompt is a command.
    if lines().any(|line| after_prompt(line).is_some()) {
        return lines().map(|line| after_prompt(line).unwrap_or_default()).collect();
    }

    // Otherwise, drop the headings before the first command, code fences and `//` comments.
    let first_command = lines().position(is_command).unwrap_or(0);
    let should_keep = |index: usize, line: &str| {
        // A line that begins in lower case is more likely a mistyped command than a heading.
        let is_heading = index < first_command
            && !line.starts_with(|first: char| first.is_lowercase() || first == '#');
        !is_heading && !line.starts_with("```") && !line.starts_with("//")
    };
    lines()
        .enumerate()
        .map(|(index, line)| if should_keep(index, line) { line } else { "" })
        .collect()
}

fn is_command(line: &str) -> bool {
    matches!(jangada_script::internal::parse(line, &Variables::new()), Ok(Some(_)))
        || line.to_lowercase().starts_with("predict ")
}

/// Returns what was typed, if a line of a terminal begins with a prompt such as `0.180s>`.
fn after_prompt(line: &str) -> Option<&str> {
    let (time, typed) = line.split_once("s>")?;
    time.trim().parse::<f64>().ok().map(|_| typed.trim_start())
}
