//! Runs what a student hands in, and checks the goal.
//!
//! Settings, set-up and goal are always the lesson's own. Of the student's file only the moves
//! count, and only if the lesson allows every one.

use std::collections::BTreeSet;
use std::time::Duration;

use jangada_raft::Time;
use jangada_script::{Scenario, Setting, Statement};
use serde::Serialize;

use super::file::{scenario, timeline};
use super::moves::Move;
use super::{Kind, Lesson, letter};
use crate::replay::{StopReason, Until};
use crate::run::Failure;

/// The longest run of a lesson, in virtual time.
const LONGEST: Duration = Duration::from_secs(10 * 60);
/// The most lines that are handed in.
const MAX_LINES: usize = 2_000;

/// Whether a lesson is solved.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct Verdict {
    /// Whether the whole goal is met.
    pub passed: bool,
    /// Each line of the goal, and what was found if it does not hold.
    pub goals: Vec<(String, Option<String>)>,
    /// How many orders the student gave.
    pub orders: usize,
}

/// A scenario, with the lesson and the prediction that its comments name.
pub(super) struct HandIn<'a> {
    pub(super) lesson: Option<&'a str>,
    pub(super) prediction: Option<&'a str>,
    pub(super) scenario: Scenario,
}

impl<'a> HandIn<'a> {
    /// `lesson NAME` and `predict X` may stand without their `#`, as they are typed at the prompt.
    pub(super) fn parse(text: &'a str) -> Result<Self, String> {
        let (mut lesson, mut prediction, mut rest) = (None, None, String::new());
        for line in text.lines() {
            let words: Vec<&str> = jangada_text::words(line.trim_start_matches('#')).collect();
            match words[..] {
                [word, name] if word.eq_ignore_ascii_case("lesson") => {
                    lesson = lesson.or(Some(name));
                }
                [word, choice] if word.eq_ignore_ascii_case("predict") => prediction = Some(choice),
                _ => rest.push_str(line),
            }
            rest.push('\n');
        }
        let scenario = Scenario::parse(rest.as_bytes()).map_err(|error| error.to_string())?;
        Ok(Self { lesson, prediction, scenario })
    }
}

impl Lesson {
    /// Grades a scenario: what [`Attempt::hand_in`](super::Attempt::hand_in) gave, or just moves.
    ///
    /// # Errors
    /// Why it does not count: it is no scenario, is for another lesson or breaks this one's rules.
    pub fn grade(&self, text: &str) -> Result<Verdict, String> {
        let hand_in = HandIn::parse(text)?;
        if let Some(other) = hand_in.lesson.filter(|it| !it.eq_ignore_ascii_case(&self.name)) {
            return Err(format!("this is for the lesson `{other}`, not for `{}`", self.name));
        }
        if self.kind != Kind::Predict {
            let (moves, orders) = self.moves(&hand_in.scenario)?;
            return self.verdict(&moves, &self.goal, orders);
        }
        let Some(prediction) = hand_in.prediction else {
            let goals = vec![("a prediction".to_owned(), Some("no line like `predict a`".into()))];
            return Ok(Verdict { passed: false, goals, orders: 0 });
        };
        self.verdict(&self.then, &self.outcomes[self.choice(prediction)?], 0)
    }

    /// Runs the set-up alone, and returns the moment at which the student begins.
    ///
    /// # Errors
    /// If it fails, as it does with a bug that this build does not have.
    pub fn try_setup(&self) -> Result<Time, String> {
        self.verdict(&[], &[], 0)?;
        timeline(&scenario(&[&self.setup])?).finish().map_err(|error| error.to_string())
    }

    /// The place of the choice with this letter.
    pub(super) fn choice(&self, given: &str) -> Result<usize, String> {
        let Some(last) = self.choices.len().checked_sub(1) else {
            return Err("this lesson asks for no prediction; `lesson` shows its task".to_owned());
        };
        let given = given.trim_matches(['(', ')', '.']);
        (0..=last).find(|place| given.eq_ignore_ascii_case(&letter(*place).to_string())).ok_or_else(
            || format!("a prediction is a line from `predict a` to `predict {}`", letter(last)),
        )
    }

    /// Returns the lines after the set-up, and how many of them are orders.
    fn moves(&self, given: &Scenario) -> Result<(Vec<String>, usize), String> {
        let setup = scenario(&[&self.setup])?;

        let mut own = setup.settings();
        own.extend([
            Setting::Servers(setup.sandbox().servers),
            Setting::Seed(setup.sandbox().seed),
        ]);
        if let Some(other) = given.settings().iter().find(|it| !own.contains(it)) {
            return Err(format!("`{other}` is not a setting of this lesson"));
        }
        if given.steps.len() > MAX_LINES {
            return Err(format!("it has {} lines; the limit is {MAX_LINES}", given.steps.len()));
        }
        let (setup, given) = (setup.statements(), given.statements());
        let same = setup.iter().zip(&given).take_while(|(own, it)| own.0.text == it.0.text.trim());
        let skip = if same.count() == setup.len() { setup.len() } else { 0 };
        let (mut lines, mut orders) = (vec![Statement::AsTyped.to_string()], 0);
        for (step, statement) in &given[skip..] {
            let it = Move::of(statement);
            self.permit(&it).map_err(|why| format!("line {}: {why}", step.number))?;
            orders += usize::from(matches!(it, Move::Order(_)));
            match statement {
                Statement::Quit => break,
                Statement::AsTyped => {}
                _ => lines.push(step.text.clone()),
            }
        }
        Ok((lines, orders))
    }

    fn verdict(&self, moves: &[String], goal: &[String], orders: usize) -> Result<Verdict, String> {
        let run = scenario(&[&self.setup, moves, goal])?;
        let first_goal = run.steps.len() - goal.len();
        let timeline = timeline(&run);
        let mut replayer = timeline.replayer(None).map_err(|error| error.to_string())?;
        let steps = &timeline.steps()[..run.steps.len()];
        let until = Until { time: Time::default() + LONGEST, finished: true, seen: None };
        let mut goals: Vec<_> = goal.iter().map(|line| (line.clone(), None)).collect();
        loop {
            match replayer.follow(steps, &BTreeSet::new(), until) {
                StopReason::Failed { step, failure } if step < first_goal - moves.len() => {
                    return Err(format!("the lesson cannot be set up: {failure}"));
                }
                // As at the prompt, a move that fails is just a move.
                StopReason::Failed { step, .. } if step < first_goal => {}
                StopReason::Failed { step, failure } => {
                    goals[step - first_goal].1 = Some(match failure {
                        Failure::UnmetExpectation(unmet) => unmet.found,
                        other => other.to_string(),
                    });
                }
                StopReason::Finished => break,
                StopReason::Reached | StopReason::Seen => {
                    return Err(format!("it runs longer than {} min", LONGEST.as_secs() / 60));
                }
            }
        }
        Ok(Verdict { passed: goals.iter().all(|(_, unmet)| unmet.is_none()), goals, orders })
    }
}
