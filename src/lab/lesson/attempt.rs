//! An [`Attempt`] is a student's work on one lesson, at the prompt or in the browser. It handles
//! commands such as `hint` and `check`, and refuses the student's commands (*moves*) that the
//! lesson does not allow.
//!
//! The student hands in the first prediction, or else the last run that has passed a `check`. Later
//! commands are appended as comments, so that the student can resume the session without changing
//! the grade.

use jangada_script::Scenario;
use jangada_script::internal::{Statement, TimeTravel};

use super::file::{scenario, timeline};
use super::grade::Verdict;
use super::moves::Move;
use super::{Kind, Lesson, letter};
use crate::replay::debugger::Debugger;
use crate::replay::{StopReason, Until};
use crate::run::Failure;

/// The comment below a run that has passed a `check`.
const CHECKED: &str = "# This is the run that was checked.\n";
/// The prefix that comments out the lines of a later run.
const LATER: &str = "#> ";

/// A student's progress in a lesson. The cluster itself runs in a separate [`Debugger`].
#[derive(Debug)]
pub struct Attempt {
    lesson: Lesson,
    /// The lesson's set-up, which forms the first steps of the timeline.
    setup: Scenario,
    hints_shown: usize,
    /// The first prediction.
    prediction: Option<usize>,
    /// The run that has solved the lesson.
    solution: Option<String>,
    /// The verdict on the first prediction or on the solution. Later moves do not change it.
    settled: Option<Verdict>,
    /// The result of the last `check` or `predict`.
    latest: Option<Verdict>,
    /// After `fix` has replayed the moves without the bug, the original run with the bug.
    before_fix: Option<String>,
}

impl Attempt {
    /// Sets the lesson up, replacing the debugger's current run.
    ///
    /// # Errors
    /// If the set-up fails.
    pub fn begin(lesson: Lesson, debugger: &mut Debugger) -> Result<Self, Failure> {
        let mut attempt = Self::new(lesson)?;
        attempt.again(debugger)?;
        Ok(attempt)
    }

    /// Resumes from a text that [`hand_in`](Self::hand_in) returned. The saved run replaces the
    /// debugger's current run, and starts at time zero.
    ///
    /// # Errors
    /// If it is not a scenario, or breaks the rules of the lesson.
    pub fn resume(lesson: Lesson, text: &str, debugger: &mut Debugger) -> Result<Self, Failure> {
        // If the student went on after a successful `check`, resume that later run.
        let later: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix(LATER)).collect();
        let present = if later.is_empty() { text } else { &later.join("\n") };
        let run = match lesson.kind {
            Kind::Predict => match Scenario::parse(present.as_bytes()) {
                Ok(saved) if !saved.steps.is_empty() => saved,
                _ => scenario(&[&lesson.setup]).map_err(other)?,
            },
            Kind::Make | Kind::Break => lesson.run_of(present).map_err(other)?,
        };
        debugger.restart(timeline(&run)).map_err(other)?;
        let mut attempt = Self::new(lesson)?;
        attempt.recall(text);
        Ok(attempt)
    }

    fn new(lesson: Lesson) -> Result<Self, Failure> {
        Ok(Self {
            setup: scenario(&[&lesson.setup]).map_err(other)?,
            lesson,
            hints_shown: 0,
            prediction: None,
            solution: None,
            settled: None,
            latest: None,
            before_fix: None,
        })
    }

    /// Restores the prediction, or the solution that passed a `check`, from previously saved work.
    pub fn recall(&mut self, text: &str) {
        let prediction = self.lesson.read(text).ok().and_then(|work| work.prediction);
        if prediction.is_none() && !text.contains(CHECKED.trim_end()) {
            return;
        }
        match (self.lesson.grade(text), self.lesson.run_of(text)) {
            (Ok(verdict), _) if prediction.is_some() => {
                self.prediction = prediction;
                self.settled = Some(verdict);
            }
            (Ok(verdict), Ok(run)) if verdict.passed && self.solution.is_none() => {
                self.solution = Some(run.to_string());
                self.settled = Some(verdict);
            }
            _ => {}
        }
    }

    /// The lesson.
    pub fn lesson(&self) -> &Lesson {
        &self.lesson
    }

    /// The verdict on what is handed in, as of the last `check` or `predict`.
    pub fn verdict(&self) -> Option<&Verdict> {
        self.settled.as_ref().or(self.latest.as_ref())
    }

    /// The result of the last `check` or `predict`, if it differs from the verdict on what is
    /// handed in.
    pub fn later_verdict(&self) -> Option<&Verdict> {
        self.latest.as_ref().filter(|latest| Some(*latest) != self.verdict())
    }

    /// The letter of the first prediction.
    pub fn prediction(&self) -> Option<char> {
        self.prediction.map(letter)
    }

    /// How many hints were asked for.
    pub fn hints_shown(&self) -> usize {
        self.hints_shown
    }

    /// Returns the work so far as a scenario, for [`Lesson::grade`].
    ///
    /// # Errors
    /// If the run cannot be written as a scenario.
    pub fn hand_in(&self, debugger: &Debugger) -> Result<String, Failure> {
        let mut text = self.lesson.heading().join("\n") + "\n";
        text.extend(self.prediction().map(|letter| format!("# predict {letter}\n")));
        let present = self.whole_run(debugger)?;
        let Some(solution) = &self.solution else { return Ok(text + &present) };
        text.extend([solution, CHECKED]);
        if present != *solution {
            text.extend(present.lines().flat_map(|line| [LATER, line, "\n"]));
        }
        Ok(text)
    }

    /// Returns the student's run as a scenario, including the moves that lie ahead after a
    /// `rewind`.
    fn whole_run(&self, debugger: &Debugger) -> Result<String, Failure> {
        match &self.before_fix {
            Some(run) => Ok(run.clone()),
            None => debugger.whole_script(),
        }
    }

    /// Executes a lesson command, or refuses a line that the lesson does not allow. Returns `None`
    /// for any other line, which the caller must execute.
    pub fn take(&mut self, line: &str, debugger: &mut Debugger) -> Option<Result<String, Failure>> {
        let lower = line.split('#').next().unwrap_or_default().to_lowercase();
        Some(match jangada_text::words(&lower).collect::<Vec<_>>()[..] {
            ["lesson"] => Ok(self.lesson.introduction()),
            ["hint"] => Ok(self.hint()),
            ["solution"] if self.lesson.solution.is_empty() => {
                Ok("this lesson comes without its solution".into())
            }
            ["solution"] => Ok(self.lesson.solution.join("\n")),
            ["check"] => self.check(debugger),
            ["predict", ref choice @ ..] => self.predict(&choice.join(" "), debugger),
            ["fix" | "mend"] => self.fix(debugger),
            ["again"] => self.again(debugger).map(|()| "back at the start of the lesson".into()),
            _ => {
                let Ok(Some(statement)) =
                    jangada_script::internal::parse(line, debugger.variables())
                else {
                    return None;
                };
                match statement {
                    Statement::Save(path) => self.save(&path, debugger),
                    statement => match self.permit(&statement, debugger) {
                        Ok(()) => return None,
                        Err(why) => Err(other(why)),
                    },
                }
            }
        })
    }

    fn hint(&mut self) -> String {
        let Some(hint) = self.lesson.hints.get(self.hints_shown) else {
            return if self.lesson.solution.is_empty() {
                "there are no more hints".to_owned()
            } else {
                "there are no more hints; `solution` shows one way".to_owned()
            };
        };
        self.hints_shown += 1;
        format!("hint {} of {}: {hint}", self.hints_shown, self.lesson.hints.len())
    }

    /// Whether the debugger is at a point before the end of the set-up.
    fn is_in_setup(&self, debugger: &Debugger) -> bool {
        let (begun, under_way) = debugger.progress();
        begun - usize::from(under_way) < self.setup.steps.len()
    }

    /// Checks that the lesson allows this statement at the current point of the run.
    fn permit(&self, statement: &Statement, debugger: &Debugger) -> Result<(), String> {
        let changes_run = match Move::of(statement) {
            Move::Look => matches!(statement, Statement::TimeTravel(TimeTravel::Fork)),
            student_move => {
                self.lesson.permit(&student_move)?;
                true
            }
        };
        if changes_run && self.is_in_setup(debugger) {
            Err("you cannot change the lesson's set-up: use `play` to move past it, or \
                     `again` to restart the lesson"
                .into())
        } else {
            Ok(())
        }
    }

    /// Writes the file to hand in, and says whether it would pass.
    fn save(&mut self, path: &str, debugger: &Debugger) -> Result<String, Failure> {
        let judged = match self.settled.clone() {
            Some(verdict) => Ok(verdict),
            None => self.judge(debugger),
        };
        debugger.save(path, self.hand_in(debugger)?)?;
        Ok(match judged {
            Ok(verdict) if verdict.passed => format!("hand in {path}: `jangada grade` passes it"),
            Ok(_) => format!("saved {path}, but it would fail: `check` says why"),
            Err(why) => format!("saved {path}, but it would not count: {why}"),
        })
    }

    /// Grades the run up to this moment. If that fails, grades it again with the moves that lie
    /// ahead after a `rewind`. A run that passes becomes the solution.
    fn judge(&mut self, debugger: &Debugger) -> Result<Verdict, Failure> {
        if self.lesson.kind == Kind::Predict {
            return self.lesson.judge_prediction(self.prediction).map_err(other);
        }
        let is_midway =
            debugger.has_future() && self.before_fix.is_none() && !self.is_in_setup(debugger);
        let grade = |run: String| self.lesson.grade(&run).map(|it| (run, it)).map_err(other);
        let (run, verdict) = match is_midway.then(|| debugger.script().and_then(grade)) {
            Some(Ok((run, verdict))) if verdict.passed => (run, verdict),
            _ => grade(self.whole_run(debugger)?)?,
        };
        if verdict.passed {
            self.solution = Some(run);
            self.settled = Some(verdict.clone());
        }
        Ok(verdict)
    }

    fn check(&mut self, debugger: &mut Debugger) -> Result<String, Failure> {
        let verdict = self.judge(debugger)?;
        if verdict.passed && self.lesson.kind != Kind::Predict && self.before_fix.is_none() {
            // The goal may have waited for the cluster, so advance to the time at which it held.
            // Moves that lie ahead and were not graded must not run on the way.
            if debugger.has_steps() && self.solution == Some(debugger.script()?) {
                let (steps_begun, _) = debugger.progress();
                debugger.set_horizon(verdict.at, steps_begun).map_err(other)?;
            }
            debugger.goto(verdict.at).map_err(other)?;
        }
        Ok(self.announce(verdict))
    }

    /// Keeps a verdict as the latest, and says what it means for the grade.
    fn announce(&mut self, verdict: Verdict) -> String {
        let Lesson { kind, moral, .. } = &self.lesson;
        let at = verdict.at;
        // The first prediction or an earlier solution determines the grade, whatever this verdict
        // says.
        let graded = self.settled.as_ref().unwrap_or(&verdict);
        let meaning = match (self.prediction(), graded.passed, verdict.passed) {
            (Some(_), true, true) => format!("Solved.\n{moral}"),
            (Some(first), true, false) => {
                format!(
                    "Solved. This does not happen, but your first prediction counts: `{first}`."
                )
            }
            (Some(first), false, true) => {
                format!(
                    "That is what happens, but your first prediction counts: `{first}`.\n{moral}"
                )
            }
            (Some(_), false, false) => {
                "Not so, and only the first prediction counts. Look at what happened.".into()
            }
            (None, ..) if *kind == Kind::Predict => "Not yet. Answer as in `predict a`.".into(),
            (None, _, true) if *kind == Kind::Break => format!(
                "Solved. The goal holds at {at} s.\n{moral}\n\n`fix` plays your moves on the \
                 right code."
            ),
            (None, _, true) => format!("Solved. The goal holds at {at} s.\n{moral}"),
            (None, true, false) => format!(
                "Solved. The goal does not hold at {at} s, but you hand in the run in which it held at \
                 {} s.",
                graded.at
            ),
            (None, false, false) => {
                format!("Not yet, at {at} s. Go on, `rewind`, or ask for a `hint`.")
            }
        };

        let goals: Vec<String> = verdict.goals.iter().map(goal_line).collect();
        self.latest = Some(verdict);
        format!("{}\n\n{}", goals.join("\n"), meaning.trim_end())
    }

    /// Notes the prediction if it is the first, and lets the student see what happens.
    fn predict(&mut self, choice: &str, debugger: &mut Debugger) -> Result<String, Failure> {
        let choice = self.lesson.choice(choice).map_err(other)?;
        let verdict = self.lesson.judge_prediction(Some(choice)).map_err(other)?;
        self.again(debugger)?;
        self.prediction.get_or_insert(choice);
        self.settled.get_or_insert_with(|| verdict.clone());
        for line in &self.lesson.then {
            let statement =
                jangada_script::internal::parse(line, debugger.variables()).map_err(other)?;
            let Some(statement) = statement else { continue };
            debugger.submit(line, &statement).map_err(other)??;
            if let StopReason::Failed { failure, .. } = debugger.go(Until::end()) {
                return Err(failure);
            }
        }
        Ok(self.announce(verdict))
    }

    /// Replaces the run by one with the same moves and without the bug.
    fn fix(&mut self, debugger: &mut Debugger) -> Result<String, Failure> {
        let Some(bug) = &self.lesson.bug else {
            return Err(other("the servers of this lesson have no bug"));
        };
        let present = self.whole_run(debugger)?;
        let moves = self.solution.as_ref().unwrap_or(&present);
        let fixed = format!("\n{moves}").replacen(&format!("\nbug {bug}\n"), "\nbug none\n", 1);
        let fixed = Scenario::parse(fixed.as_bytes()).map_err(other)?;
        debugger.restart(timeline(&fixed)).map_err(other)?;
        // Ignore failures: a move may refer to a message that the correct code does not send.
        debugger.finish_unseen(fixed.steps.len());
        self.before_fix = Some(present);
        Ok(if debugger.violated()() {
            "A property is violated without the bug, too. Please report this run.".into()
        } else {
            format!(
                "These were your moves on the right code, and every property held.\n{}\n\n\
                 `events` and `rewind` show where the runs part; `again` brings the bug back.",
                self.lesson.moral
            )
        })
    }

    /// Restarts the lesson, and runs its set-up silently.
    fn again(&mut self, debugger: &mut Debugger) -> Result<(), Failure> {
        self.latest = None;
        self.before_fix = None;
        debugger.restart(timeline(&self.setup)).map_err(other)?;
        debugger.finish_unseen(self.setup.steps.len()).map_or(Ok(()), Err)
    }
}

fn goal_line((line, unmet): &(String, Option<String>)) -> String {
    match unmet {
        None => format!("  yes  {line}"),
        Some(found) => format!("  no   {line}\n       {found}"),
    }
}

fn other(error: impl std::fmt::Display) -> Failure {
    Failure::Other(format!("{error}"))
}
