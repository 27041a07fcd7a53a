//! A lesson gives a student a cluster in some situation, and a task. Whether the task is solved is
//! decided by running real servers.
//!
//! A [`Lesson`] is read from a text file. A student works on it in an [`Attempt`], and hands in a
//! plain scenario, which [`Lesson::grade`] runs again. The `check` at the prompt grades that same
//! text, so student and teacher get the same verdict.
//!
//! This module is for the other crates of the workspace, and is not a stable interface.

mod attempt;
mod course;
mod file;
mod grade;
mod moves;
#[cfg(test)]
mod tests;
mod work;

use serde::Serialize;

pub use attempt::Attempt;
pub use grade::Verdict;
pub use work::Work;

/// A task for a student, with its set-up, its hints and its goal.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Lesson {
    /// The name on the command line.
    pub name: String,
    /// A short title, which lists of lessons show.
    pub title: String,
    /// What the student does.
    pub kind: Kind,
    /// The section of the Raft paper that the lesson is about; may be empty.
    pub section: String,
    /// The situation and the task: paragraphs, with commands in backticks.
    pub text: String,
    /// The keywords of the commands that the student may use. Commands that only inspect the
    /// cluster or wait are always allowed.
    pub allowed: Vec<String>,
    /// The `expect` lines that must hold after the student's commands, or *moves*.
    pub goal: Vec<String>,
    /// The possible predictions, which are named by letters from `a`.
    pub choices: Vec<String>,
    /// The hints, from the least revealing to the most.
    pub hints: Vec<String>,
    /// The commands of a sample solution.
    pub solution: Vec<String>,
    /// What the lesson teaches. It is shown once the lesson is solved.
    pub moral: String,
    /// The name of the deliberate Raft bug that the set-up switches on, if any.
    pub bug: Option<String>,
    /// The *set-up*: the scenario lines that bring the cluster into the lesson's starting
    /// situation.
    #[serde(skip)]
    setup: Vec<String>,
    /// The scenario lines that run after the student has made a prediction, and whose result the
    /// student predicts.
    #[serde(skip)]
    then: Vec<String>,
    /// For each choice, the `expect` lines that hold if it is right.
    #[serde(skip)]
    outcomes: Vec<Vec<String>>,
}

/// What a student does in a lesson.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Kind {
    /// The student predicts what will happen.
    Predict,
    /// The student makes something happen.
    #[default]
    Make,
    /// The student makes servers that have a bug violate a property.
    Break,
}

impl Lesson {
    /// Returns the text that a student sees first: the task, and the commands for working on it.
    pub fn introduction(&self) -> String {
        let Lesson { title, section, text, goal, choices, allowed, .. } = self;
        let heading = if section.is_empty() {
            format!("{title}\n\n{text}\n")
        } else {
            format!("{title} (section {section} of the paper)\n\n{text}\n")
        };
        let mut lines = vec![heading];
        if self.kind == Kind::Predict {
            for (index, choice) in choices.iter().enumerate() {
                lines.push(format!("  {}  {choice}", letter(index)));
            }
            lines.push(
                "\n`status` and `log all` show the cluster. Answer as in `predict a`; the first counts.".into(),
            );
        } else {
            lines.push("The goal:".into());
            lines.extend(goal.iter().map(|line| format!("  {line}")));
            lines.push(format!("Your commands: {}", allowed.join(", ")));
            lines.push(
                "\n`play 1s` lets time pass, `status` and `log all` show the cluster.".into(),
            );
            lines.push("`check` says whether you are there, `again` starts over.".into());
        }

        let help = if self.solution.is_empty() { "" } else { "`hint` and `solution` help. " };
        lines.push(format!("{help}`save FILE` writes what you hand in."));
        lines.join("\n")
    }
}

impl Kind {
    /// Returns the name of this kind, as lists of lessons show it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Predict => "predict",
            Self::Make => "make it happen",
            Self::Break => "break the bug",
        }
    }
}

/// Returns the letter that names the choice with this index: `a` for 0, and so on.
fn letter(index: usize) -> char {
    ('a'..='z').nth(index).expect("invariant: a lesson has no more choices than there are letters")
}
