//! A lesson is written as a text file that consists of *parts*. Each part begins with a heading
//! such as `== setup` or `== goal`; docs/teaching.md lists all parts. This module parses such a
//! file, and checks it for its author's mistakes.

use std::path::Path;

use jangada_script::Scenario;
use jangada_script::internal::{Statement, Variables};

use super::{Kind, Lesson};
use crate::replay::Timeline;

const PARTS: &str =
    "title, section, text, setup, allowed, goal, then, choice, hint, solution and moral";

impl Lesson {
    /// The maximum size of a lesson file, in bytes.
    pub const MAX_BYTES: usize = 64 << 10;

    /// Parses the text of a lesson file.
    ///
    /// # Errors
    /// If the text is not a valid lesson. The message says what is wrong, and where.
    pub fn parse(name: &str, text: &str) -> Result<Self, String> {
        if text.len() > Self::MAX_BYTES {
            return Err(format!(
                "a lesson file can have at most {} KiB: split it into several lessons",
                Self::MAX_BYTES >> 10
            ));
        }

        // Add the parts one by one. Each extends from its heading to the next heading.
        let text = normalize(text);
        let mut lesson = Self { name: name.to_owned(), ..Self::default() };
        let mut lines =
            (1..).zip(text.lines()).skip_while(|(_, line)| is_blank_or_comment(line)).peekable();
        while let Some((number, heading)) = lines.next() {
            let mut body = Vec::new();
            while let Some((_, line)) = lines.next_if(|(_, line)| !line.starts_with("==")) {
                body.push(line.trim_end());
            }
            lesson.add(heading, &body).map_err(|why| format!("line {number}: {why}"))?;
        }

        // The file does not state the lesson's kind. A lesson with `== choice` parts asks for a
        // prediction. In any other lesson, the student has to reach a goal; the kind is `Break` if
        // the set-up switches on a deliberate Raft bug with a line `bug NAME`.
        let bug = lesson.setup.iter().find_map(|line| line.strip_prefix("bug "));
        lesson.bug = bug.map(str::to_owned);
        lesson.kind = match (&lesson.choices[..], &lesson.bug) {
            ([], None) => Kind::Make,
            ([], Some(_)) => Kind::Break,
            _ => Kind::Predict,
        };

        lesson.check()?;
        Ok(lesson)
    }

    /// Returns whether a text is a lesson file rather than a scenario: apart from comments, it
    /// begins with a `==` heading.
    pub fn is_in(text: &str) -> bool {
        normalize(text)
            .lines()
            .find(|line| !is_blank_or_comment(line))
            .is_some_and(|line| line.starts_with("=="))
    }

    /// Returns the text of a lesson file without the parts that may reveal the answer: the
    /// solution, the hints, the moral and the comments.
    pub fn for_exam(text: &str) -> String {
        let mut exam = String::new();
        let mut part = String::new();
        for line in normalize(text).lines() {
            if let Some(heading) = line.strip_prefix("==") {
                part = heading.split_whitespace().next().unwrap_or_default().to_ascii_lowercase();
            }
            match part.as_str() {
                "solution" | "hint" | "moral" => {}
                _ if line.trim_start().starts_with('#') => {}
                // These parts are prose, in which a `#` within a line does not begin a comment.
                "title" | "section" | "text" => exam.extend([line, "\n"]),
                _ => exam.extend([without_comment(line), "\n"]),
            }
        }
        exam
    }

    /// Adds one part of the file to the lesson, given its `==` line and the lines below it.
    fn add(&mut self, heading: &str, body: &[&str]) -> Result<(), String> {
        let Some(heading) = heading.strip_prefix("==").map(str::trim) else {
            return Err("a lesson begins with a line like `== title Split a vote`".to_owned());
        };
        let (part, rest) = heading.split_once(char::is_whitespace).unwrap_or((heading, ""));

        // Depending on its name, a part contains prose or commands, so prepare both forms. The
        // content may begin on the heading line, as in `== title Split a vote`.
        let prose = format!("{rest}\n{}", body.join("\n")).trim().to_owned();
        let commands = |text: &[&str]| -> Vec<String> {
            text.iter()
                .filter(|line| !is_blank_or_comment(line))
                .map(|line| line.trim().to_owned())
                .collect()
        };
        let lines = commands(&[&[rest], body].concat());

        match part.to_ascii_lowercase().as_str() {
            "title" => self.title = prose,
            "section" => self.section = prose,
            "text" => self.text = prose,
            "setup" => self.setup = lines,
            "allowed" => self.allowed = jangada_text::list(&prose).map(str::to_lowercase).collect(),
            "goal" => self.goal = lines,
            "then" => self.then = lines,
            // Choices are named by the letters `a` to `z`.
            "choice" if self.choices.len() == 26 => {
                return Err("a lesson can have at most 26 choices".to_owned());
            }
            // The heading has the answer that the student can choose. The body has its *outcome*:
            // the `expect` lines that hold if that answer is right.
            "choice" => {
                self.choices.push(rest.trim().to_owned());
                self.outcomes.push(commands(body));
            }
            "hint" => self.hints.push(prose),
            "solution" => self.solution = lines,
            "moral" => self.moral = prose,
            _ => return Err(format!("a lesson has no part `{part}`; the valid parts are {PARTS}")),
        }
        Ok(())
    }

    /// Checks for the author's mistakes: a missing title or goal, or commands that do not parse.
    fn check(&self) -> Result<(), String> {
        let goals = match self.kind {
            Kind::Predict => &self.outcomes[..],
            Kind::Make | Kind::Break => std::slice::from_ref(&self.goal),
        };
        if self.title.is_empty() || goals.iter().any(Vec::is_empty) {
            return Err(
                "a lesson needs a title, and `expect` lines under `== goal` or under each \
                        `== choice`"
                    .to_owned(),
            );
        }

        for goal in goals {
            scenario(&[&self.setup, &self.then, goal])?;
        }
        Ok(())
    }
}

/// Concatenates these lists of lines, and parses them as one scenario.
pub(super) fn scenario(parts: &[&[String]]) -> Result<Scenario, String> {
    Scenario::parse(parts.concat().join("\n").as_bytes()).map_err(|error| {
        let mistakes = error.errors.iter().map(|line| format!("`{}`: {}", line.text, line.error));
        mistakes.collect::<Vec<_>>().join("\n")
    })
}

/// Converts a lesson's scenario to a `Timeline`, which can be replayed. If the scenario switches a
/// bug on, the timeline treats the violation of an invariant as expected.
pub(super) fn timeline(scenario: &Scenario) -> Timeline {
    let mut timeline = Timeline::new(scenario, Path::new("lesson"));
    timeline.expects_violation |= scenario.steps.iter().any(|step| step.text.starts_with("bug "));
    timeline
}

/// Removes a byte order mark, and converts the line endings to `\n`.
fn normalize(text: &str) -> String {
    text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n")
}

/// Removes a trailing comment from a command. A `#` does not begin a comment inside quotes, nor in
/// an unquoted text argument, which extends to the end of the line.
fn without_comment(line: &str) -> &str {
    let mut is_quoted = false;
    let mut is_escaped = false;
    for (offset, character) in line.char_indices() {
        let before = &line[..offset];
        if character == '#' && !is_quoted && before.ends_with(char::is_whitespace) {
            let is_comment = match parse_loosely(line) {
                // In a command, the rest is a comment if the command means the same without it.
                Some(command) => parse_loosely(before) == Some(command),
                // In other text, such as the label of a choice, `#2` is not a comment.
                None => !line[offset + 1..].starts_with(|next: char| next.is_ascii_digit()),
            };
            if is_comment {
                return before.trim_end();
            }
        }

        if character == '"' && !is_escaped {
            is_quoted = !is_quoted;
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    line
}

/// Parses a line of a lesson file on its own, or returns `None` if it is not a command. Skips a
/// leading `== NAME`. The values of variables are unknown here, so `1` stands in for each.
fn parse_loosely(line: &str) -> Option<Statement> {
    let has_heading = line.starts_with("==");
    let words = line.trim_start_matches('=').split_whitespace().skip(usize::from(has_heading));
    let words: Vec<_> = words.map(|word| if word.contains('$') { "1" } else { word }).collect();
    jangada_script::internal::parse(&words.join(" "), &Variables::new()).ok()?
}

fn is_blank_or_comment(line: &str) -> bool {
    line.trim().is_empty() || line.trim().starts_with('#')
}
