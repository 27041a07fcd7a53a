//! Grading runs the commands, or *moves*, that a student hands in, and checks whether the lesson's
//! goal holds afterwards.
//!
//! The settings, the set-up and the goal always come from the lesson. Only the moves come from the
//! student's file, and only those that the lesson allows.
//!
//! In a prediction lesson, the student hands in a choice instead of moves. Grading runs the
//! lesson's own `then` lines, whose result the student had to predict. The goal is the choice's
//! *outcome*: the `expect` lines that hold if that choice is right.

use std::collections::BTreeSet;
use std::time::Duration;

use jangada_raft::Time;
use jangada_script::Scenario;
use jangada_script::internal::Statement;

use super::file::{scenario, timeline};
use super::work::Work;
use super::{Kind, Lesson, letter};
use crate::replay::{StopReason, Until};
use crate::run::Failure;

/// The maximum duration of a graded run, in virtual time.
const MAX_DURATION: Duration = Duration::from_secs(10 * 60);

/// The result of grading a student's work.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Verdict {
    /// Whether the whole goal is met.
    pub passed: bool,
    /// Each `expect` line of the goal, paired with `None` if the line holds, or else with a
    /// description of what was found instead.
    pub goals: Vec<(String, Option<String>)>,
    /// How many of the student's moves were orders, which act on the cluster, such as `crash 2`.
    pub orders: usize,
    /// If the work passed, the time at which the whole goal held. Otherwise, the time at which the
    /// student's moves ended.
    pub at: Time,
    /// The letter of the prediction that was graded, in a prediction lesson.
    pub prediction: Option<char>,
}

impl Lesson {
    /// Grades a scenario, which is either the output of
    /// [`Attempt::hand_in`](super::Attempt::hand_in) or a plain list of moves.
    ///
    /// # Errors
    /// If the text is not a scenario, is for another lesson, or breaks this lesson's rules.
    pub fn grade(&self, text: &str) -> Result<Verdict, String> {
        let Work { prediction, lines, orders, mistake, .. } = self.read_for_grading(text)?;
        let verdict = match self.kind {
            Kind::Predict => self.judge_prediction(prediction),
            Kind::Make | Kind::Break => self.run_and_judge(&lines, &self.goal, orders),
        }?;
        // `mistake` describes the first line that was left out because it is invalid or not
        // allowed. It matters only if the other lines do not solve the lesson.
        match mistake {
            Some(mistake) if !verdict.passed => Err(mistake),
            _ => Ok(verdict),
        }
    }

    /// Grades a prediction: runs the lesson's `then` lines, and checks the `expect` lines of the
    /// chosen answer. `choice` is an index into `choices`, or `None` if the student predicted
    /// nothing, which does not pass.
    pub(super) fn judge_prediction(&self, choice: Option<usize>) -> Result<Verdict, String> {
        let Some(choice) = choice else {
            let goals = vec![("a prediction".to_owned(), Some("no line like `predict a`".into()))];
            return Ok(Verdict {
                passed: false,
                goals,
                orders: 0,
                prediction: None,
                at: Time::default(),
            });
        };

        // At the prompt, the `then` lines run as if the student had typed them. The statement
        // `as-typed` gives them the same timing in a scenario.
        let then = [&[Statement::AsTyped.to_string()], &self.then[..]].concat();
        let verdict = self.run_and_judge(&then, &self.outcomes[choice], 0)?;
        Ok(Verdict { prediction: Some(letter(choice)), ..verdict })
    }

    /// Returns a scenario that consists of the lesson's set-up and the student's moves in `text`.
    /// Fails if any line of the text is rejected.
    pub(super) fn run_of(&self, text: &str) -> Result<Scenario, String> {
        let Work { lines, mistake, .. } = self.read_for_grading(text)?;
        if let Some(mistake) = mistake {
            return Err(mistake);
        }
        scenario(&[&self.setup, &lines])
    }

    /// Runs the set-up alone, and returns the moment at which the student begins.
    ///
    /// # Errors
    /// If the set-up fails.
    pub fn try_setup(&self) -> Result<Time, String> {
        // `finish` returns a time even if a step fails. So first check the set-up, by grading a run
        // without moves and without a goal.
        self.run_and_judge(&[], &[], 0)?;
        timeline(&scenario(&[&self.setup])?).finish().map_err(|error| error.to_string())
    }

    /// Converts a letter that the student typed, such as `b` or `(B)`, to an index into `choices`.
    pub(super) fn choice(&self, given: &str) -> Result<usize, String> {
        let Some(last) = self.choices.len().checked_sub(1) else {
            return Err("this lesson asks for no prediction; `lesson` shows its task".to_owned());
        };
        let given = given.trim_matches(['(', ')', '.']);
        let found =
            (0..=last).find(|index| given.eq_ignore_ascii_case(&letter(*index).to_string()));
        found.ok_or_else(|| {
            format!("a prediction is a line from `predict a` to `predict {}`", letter(last))
        })
    }

    /// Reads a student's work, and prepares its lines to run as a scenario. Prepends `as-typed`,
    /// which gives the lines the same timing as at the prompt.
    fn read_for_grading(&self, text: &str) -> Result<Work, String> {
        let mut work = self.read(text)?;
        if work.needs_prompt {
            return Err(
                "the solution uses commands that work only at the prompt: grade it with `jangada \
                 grade`"
                    .to_owned(),
            );
        }
        work.lines.insert(0, Statement::AsTyped.to_string());
        Ok(work)
    }

    /// Runs the set-up, the moves and the goal's `expect` lines in a new sandbox. `orders` is only
    /// copied into the verdict.
    fn run_and_judge(
        &self,
        moves: &[String],
        goal: &[String],
        orders: usize,
    ) -> Result<Verdict, String> {
        let run = scenario(&[&self.setup, moves, goal])?;
        let first_goal = run.steps.len() - goal.len();
        let timeline = timeline(&run);
        let mut replayer = timeline.replayer(None).map_err(|error| error.to_string())?;
        // Leave out the step `wait jobs` that a timeline may append, because the goal comes last.
        let steps = &timeline.steps()[..run.steps.len()];

        // Run the set-up, the moves and the goal, and record each line of the goal that fails.
        let until = Until { time: Time::default() + MAX_DURATION, finished: true, seen: None };
        let mut goals: Vec<_> = goal.iter().map(|line| (line.clone(), None)).collect();
        loop {
            // `follow` returns after each failed step, and the next call continues from there. The
            // empty set means that no step is skipped.
            match replayer.follow(steps, &BTreeSet::new(), until) {
                // The steps before the moves are the set-up.
                StopReason::Failed { step, failure } if step < first_goal - moves.len() => {
                    return Err(format!("the lesson cannot be set up: {failure}"));
                }
                // As at the prompt, a failed move does not end the run.
                StopReason::Failed { step, .. } if step < first_goal => {}
                StopReason::Failed { step, failure } => {
                    goals[step - first_goal].1 = Some(match failure {
                        Failure::UnmetExpectation(unmet) => unmet.found,
                        other => other.to_string(),
                    });
                }
                StopReason::Finished => break,
                // The time limit was reached. (`Seen` cannot occur, because `until.seen` is unset.)
                StopReason::Reached | StopReason::Seen => {
                    return Err(format!(
                        "the solution runs longer than {} min of simulated time: shorten its \
                         waits",
                        MAX_DURATION.as_secs() / 60
                    ));
                }
            }
        }

        // A failed `expect` line may have waited until its timeout. So if the goal is not met,
        // report the time at which the moves ended, which is when the first `expect` line began.
        let passed = goals.iter().all(|(_, unmet)| unmet.is_none());
        let at = match replayer.played().get(first_goal) {
            Some(first_check) if !passed => first_check.began,
            _ => replayer.now(),
        };
        Ok(Verdict { passed, goals, orders, prediction: None, at })
    }
}
