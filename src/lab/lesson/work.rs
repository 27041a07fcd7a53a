//! A student may hand in a file that `save` has written, or lines copied from a terminal. This
//! module extracts the prediction and the moves from either.

use std::collections::BTreeMap;

use jangada_script::Scenario;
use jangada_script::internal::prelude::*;
use jangada_script::internal::{Setting, Statement, Variables};

use super::file::scenario;
use super::moves::Move;
use super::{Kind, Lesson};

/// The most lines that are handed in.
const MAX_LINES: usize = 2_000;

/// The lines of a student, without headings, comments and the lesson's set-up.
#[derive(Debug, Default)]
pub struct Work {
    /// The first prediction.
    pub(super) prediction: Option<usize>,
    /// The lines that the prompt would have accepted.
    pub lines: Vec<String>,
    /// Whether some of them, such as `play` or `check`, are understood at a prompt only.
    pub needs_prompt: bool,
    /// What is wrong with the first other line. It matters only if the accepted lines do not pass.
    pub mistake: Option<String>,
    pub(super) orders: usize,
}

impl Lesson {
    /// Returns the name of the lesson that a text says it is the work on.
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
    /// If it is for another lesson, has other settings, or is too long.
    pub fn read(&self, text: &str) -> Result<Work, String> {
        self.check_name(text)?;

        // First take out the lines that only a prompt understands. Each is replaced by an empty
        // line, so that the rest keeps its line numbers.
        let mut work = Work::default();
        // These map line numbers to the accepted lines, and to the mistakes.
        let mut lines = BTreeMap::new();
        let mut mistakes = BTreeMap::new();
        let mut rest = commands(text);
        let is_of_terminal = text.lines().any(|it| after_prompt(it).is_some());
        for (number, line) in (1..).zip(&mut rest) {
            let is_comment = line.starts_with('#');
            let lower = line.to_lowercase();
            let bare = lower.trim_start_matches('#').split('#').next().unwrap_or_default();
            match jangada_text::words(bare).collect::<Vec<_>>()[..] {
                ["predict", choice] => match self.choice(choice) {
                    Ok(choice) => work.prediction = work.prediction.or(Some(choice)),
                    Err(_) if is_comment => {}
                    Err(why) => _ = mistakes.insert(number, why),
                },
                _ if is_comment => {}
                ["lesson" | "hint" | "solution" | "why", ..] => {}
                [word @ ("check" | "again" | "fix" | "mend")] => {
                    _ = lines.insert(number, word.to_owned());
                }
                _ => match jangada_script::internal::parse(line, &Variables::new()) {
                    Ok(Some(Statement::TimeTravel(_))) => {
                        lines.insert(number, line.to_string());
                    }
                    // Keep every line of a terminal transcript. If the prompt refused it when the
                    // student typed it, it will refuse it again.
                    _ if is_of_terminal && !line.is_empty() => {
                        lines.insert(number, line.to_string());
                    }
                    _ => continue,
                },
            }
            *line = "";
        }
        work.needs_prompt = !lines.is_empty();

        // Parse the rest as a scenario, and record each line that does not parse as a mistake. The
        // moves may use the set-up's variables even if the text omits the set-up, so prepend the
        // missing `let`s.
        let is_missing =
            |line: &&str| line.starts_with("let ") && !rest.iter().any(|it| it.starts_with(line));
        let bound: Vec<&str> = self.setup.iter().map(String::as_str).filter(is_missing).collect();
        let parse =
            |lines: &[&str]| Scenario::parse([&bound, lines].concat().join("\n").as_bytes());
        let given = parse(&rest).or_else(|error| {
            for it in &error.errors {
                let number = it.number.saturating_sub(bound.len()).max(1);
                mistakes.entry(number).or_insert(it.error.to_string());
                if let Some(line) = rest.get_mut(number - 1) {
                    *line = "";
                }
            }
            // The parser reports a limited number of errors. If more remain, ignore the text from
            // the next one on.
            parse(&rest).or_else(|error| {
                let Some(first) = error.errors.first() else { return Err(error) };
                parse(&rest[..rest.len().min(first.number.saturating_sub(bound.len() + 1))])
            })
        });
        let given = given.map_err(|error| error.to_string())?;

        // Skip the steps that repeat the set-up, and keep the moves that the lesson allows.
        let repeated = self.setup_steps_in(&given)?.max(bound.len());
        for (step, statement) in given.statements().into_iter().skip(repeated) {
            let it = Move::of(&statement);
            let number = step.number - bound.len();
            match (statement, self.permit(&it)) {
                (Statement::Quit, _) => {
                    lines.retain(|other, _| *other < number);
                    break;
                }
                (Statement::AsTyped, _) => {}
                // The student has copied the line that was to write this file.
                (Statement::Save(_), _) if work.orders > 0 => {
                    work.needs_prompt = true;
                    lines.insert(number, "check".to_owned());
                }
                (_, Err(why)) => _ = mistakes.insert(number, why),
                (_, Ok(())) => _ = lines.insert(number, step.text.clone()),
            }
            work.orders += usize::from(matches!(it, Move::Order(_)));
        }

        work.mistake = mistakes.pop_first().map(|(number, why)| format!("line {number}: {why}"));
        if self.kind == Kind::Predict {
            // Nothing but the prediction counts.
            let prediction = work.prediction;
            let mistake = work.mistake;
            let mistake = mistake.filter(|_| prediction.is_none());
            return Ok(Work { prediction, mistake, ..Work::default() });
        }
        match lines.len() {
            ..=MAX_LINES => Ok(Work { lines: lines.into_values().collect(), ..work }),
            count => Err(format!("it has {count} lines; the limit is {MAX_LINES}")),
        }
    }

    /// Whether a text that was handed in is for this lesson. The title counts, too, because the
    /// file of a lesson may get another name on its way to the student.
    pub fn is_named_in(&self, text: &str) -> bool {
        let [_, title] = self.heading();
        Self::named_in(text).is_some_and(|name| name.eq_ignore_ascii_case(&self.name))
            || text.lines().any(|line| line.trim() == title)
    }

    /// The first lines of what is handed in.
    pub(super) fn heading(&self) -> [String; 2] {
        [("lesson", &self.name), ("title:", &self.title)].map(|(label, text)| {
            format!("# {label} {}", text.split_whitespace().collect::<Vec<_>>().join(" "))
        })
    }

    /// Fails if the text is the work on another lesson. A heading such as `# lesson 4` names none.
    fn check_name(&self, text: &str) -> Result<(), String> {
        let was_saved = text.lines().any(|line| line.starts_with("# title: "));
        match Self::named_in(text).filter(|name| was_saved || Self::named(name).is_ok()) {
            Some(other) if !self.is_named_in(text) => {
                Err(format!("this is for the lesson `{other}`, not for `{}`", self.name))
            }
            _ => Ok(()),
        }
    }

    /// Returns how many steps of a scenario repeat the set-up: all of those, or none.
    fn setup_steps_in(&self, given: &Scenario) -> Result<usize, String> {
        let setup = scenario(&[&self.setup])?;
        let mut own = setup.settings();
        let sandbox = setup.sandbox();
        own.extend([Setting::Servers(sandbox.servers), Setting::Seed(sandbox.seed)]);
        if let Some(other) = given.settings().iter().find(|it| !own.contains(it)) {
            return Err(format!("`{other}` is not a setting of this lesson"));
        }
        // In a line that ends with a text, a comment would be part of that.
        let words = |scenario: &Scenario| -> Vec<String> {
            let bare = scenario.steps.iter().filter_map(|step| step.text.split('#').next());
            bare.map(|line| jangada_text::words(line).collect::<String>().to_lowercase()).collect()
        };
        Ok(if words(given).starts_with(&words(&setup)) { setup.steps.len() } else { 0 })
    }
}

/// Returns the lines of a text, with an empty one in place of each that is not meant as a command.
fn commands(text: &str) -> Vec<&str> {
    let lines = || text.trim_start_matches('\u{feff}').lines().map(str::trim_start);
    if lines().any(|line| after_prompt(line).is_some()) {
        return lines().map(|line| after_prompt(line).unwrap_or_default()).collect();
    }
    let first = lines().position(is_command).unwrap_or(0);
    let command = |(place, line): (usize, &str)| {
        // What begins with a small letter is rather a command with a typing error.
        let is_heading =
            place < first && !line.starts_with(|it: char| it.is_lowercase() || it == '#');
        !is_heading && !line.starts_with("```") && !line.starts_with("//")
    };
    lines().enumerate().map(|it| if command(it) { it.1 } else { "" }).collect()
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
