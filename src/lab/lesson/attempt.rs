//! An [`Attempt`] is a student's work on one lesson, at the prompt or in the browser. It handles
//! commands such as `hint` and `check`, and refuses the student's commands (*moves*) that the
//! lesson does not allow.
//!
//! A lesson begins with its *set-up*, the scenario lines that create the starting situation. The
//! student then either predicts what will happen (`Kind::Predict`), or makes moves to reach a goal
//! (`Kind::Make`, or `Kind::Break` if the servers have a deliberate bug).
//!
//! `save` writes the file that the student *hands in* for grading. In a prediction lesson, the
//! first prediction is graded. In any other lesson, the last run that has passed a `check` is
//! graded. If the student goes on after that `check`, the later run is appended to the file as
//! comments, so that the student can resume the session without changing the grade.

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
    /// The lesson's set-up, which forms the first steps of every run.
    setup: Scenario,
    hints_shown: usize,
    /// The student's first prediction, as an index into the lesson's `choices`.
    prediction: Option<usize>,
    /// The student's run that has solved the lesson, as the text of a scenario.
    solution: Option<String>,
    /// The verdict that counts for the grade: on `prediction` or on `solution`. A later failed
    /// `check` does not change it.
    graded: Option<Verdict>,
    /// The result of the last `check` or `predict`.
    latest: Option<Verdict>,
    /// The command `fix` replays the student's moves on servers without the lesson's bug. While the
    /// debugger shows that replay, this holds the student's original run, as the text of a
    /// scenario.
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
    /// If the text is not a scenario, or breaks the rules of the lesson.
    pub fn resume(lesson: Lesson, text: &str, debugger: &mut Debugger) -> Result<Self, Failure> {
        // If the student went on after a successful `check`, resume that later run.
        let later: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix(LATER)).collect();
        let latest_run = if later.is_empty() { text } else { &later.join("\n") };

        // A prediction lesson has no moves to check: use the saved run as it is, or only the set-up
        // if the text has no run. Otherwise, `run_of` joins the set-up and the student's moves.
        let run = match lesson.kind {
            Kind::Predict => match Scenario::parse(latest_run.as_bytes()) {
                Ok(saved) if !saved.steps.is_empty() => saved,
                _ => scenario(&[&lesson.setup]).map_err(other)?,
            },
            Kind::Make | Kind::Break => lesson.run_of(latest_run).map_err(other)?,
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
            graded: None,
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
        // The text has no verdict, so grade it again. A saved solution counts only if it passes,
        // and does not replace a solution that this attempt already has.
        match (self.lesson.grade(text), self.lesson.run_of(text)) {
            (Ok(verdict), _) if prediction.is_some() => {
                self.prediction = prediction;
                self.graded = Some(verdict);
            }
            (Ok(verdict), Ok(run)) if verdict.passed && self.solution.is_none() => {
                self.solution = Some(run.to_string());
                self.graded = Some(verdict);
            }
            _ => {}
        }
    }

    /// Returns the lesson.
    pub fn lesson(&self) -> &Lesson {
        &self.lesson
    }

    /// Returns the verdict that the student's work would get, as of the last `check` or `predict`.
    /// Returns `None` if there is no such verdict yet.
    pub fn verdict(&self) -> Option<&Verdict> {
        self.graded.as_ref().or(self.latest.as_ref())
    }

    /// Returns the result of the last `check` or `predict` if it differs from the verdict that
    /// counts for the grade, for example after a second prediction.
    pub fn later_verdict(&self) -> Option<&Verdict> {
        self.latest.as_ref().filter(|latest| Some(*latest) != self.verdict())
    }

    /// Returns the letter of the first prediction, if the student has made one.
    pub fn prediction(&self) -> Option<char> {
        self.prediction.map(letter)
    }

    /// Returns how many hints the student has been shown.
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

        let current_run = self.whole_run(debugger)?;
        let Some(solution) = &self.solution else { return Ok(text + &current_run) };

        // The solution is graded. If the student has gone on since, add the current run as
        // comments, for `resume`.
        text.extend([solution, CHECKED]);
        if current_run != *solution {
            text.extend(current_run.lines().flat_map(|line| [LATER, line, "\n"]));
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

    /// Handles a line that the student has typed. Returns:
    ///
    /// - `Some(Ok(text))` with the output of a lesson command, such as `hint` or `check`;
    /// - `Some(Err(_))` if such a command fails, or if the lesson does not allow the line;
    /// - `None` for any other line, which the caller must execute.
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

    /// Returns whether the debugger is at a point before the end of the set-up.
    fn is_in_setup(&self, debugger: &Debugger) -> bool {
        let (steps_begun, is_last_running) = debugger.progress();
        let steps_finished = steps_begun - usize::from(is_last_running);
        steps_finished < self.setup.steps.len()
    }

    /// Checks that the lesson allows this statement at the current point of the run.
    fn permit(&self, statement: &Statement, debugger: &Debugger) -> Result<(), String> {
        let changes_run = match Move::of(statement) {
            // Inspecting and time travel change nothing, except for `fork`, which discards the
            // steps that lie ahead.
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
        let judged = match self.graded.clone() {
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

    /// Grades the student's prediction or run. A run that passes becomes the solution.
    ///
    /// After a `rewind`, the run up to the current moment is graded first. If that part does not
    /// pass, the whole run is graded, including the moves that lie ahead.
    fn judge(&mut self, debugger: &Debugger) -> Result<Verdict, Failure> {
        if self.lesson.kind == Kind::Predict {
            return self.lesson.judge_prediction(self.prediction).map_err(other);
        }

        let is_rewound =
            debugger.has_future() && self.before_fix.is_none() && !self.is_in_setup(debugger);
        let grade = |run: String| -> Result<(String, Verdict), Failure> {
            let verdict = self.lesson.grade(&run).map_err(other)?;
            Ok((run, verdict))
        };
        let (run, verdict) = if is_rewound
            && let Ok((run_so_far, verdict)) = debugger.script().and_then(grade)
            && verdict.passed
        {
            (run_so_far, verdict)
        } else {
            grade(self.whole_run(debugger)?)?
        };

        if verdict.passed {
            self.solution = Some(run);
            self.graded = Some(verdict.clone());
        }
        Ok(verdict)
    }

    /// Executes the command `check`, and returns its output.
    fn check(&mut self, debugger: &mut Debugger) -> Result<String, Failure> {
        let verdict = self.judge(debugger)?;
        if verdict.passed && self.lesson.kind != Kind::Predict && self.before_fix.is_none() {
            // Show the student the state in which the goal held. That may be later than now,
            // because an `expect` line of the goal can wait, for example for an election.
            //
            // After a `rewind`, the solution may be only the run so far (`script`), while later
            // moves still lie ahead (`has_steps`). Those moves were not graded, and must not run.
            // A *horizon* makes the debugger hold them back until the time of the verdict.
            if debugger.has_steps() && self.solution == Some(debugger.script()?) {
                let (steps_begun, _) = debugger.progress();
                debugger.set_horizon(verdict.at, steps_begun).map_err(other)?;
            }
            debugger.goto(verdict.at).map_err(other)?;
        }
        Ok(self.announce(verdict))
    }

    /// Stores a verdict as the latest. Returns the text for the student: which lines of the goal
    /// hold, and what that means for the grade.
    fn announce(&mut self, verdict: Verdict) -> String {
        let Lesson { kind, moral, .. } = &self.lesson;
        let at = verdict.at;
        // The first prediction or an earlier solution determines the grade, whatever this verdict
        // says.
        let graded = self.graded.as_ref().unwrap_or(&verdict);
        // The cases are: (the first prediction, whether the grade is a pass, whether this verdict
        // is a pass).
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

    /// Executes the command `predict`. Records the prediction if it is the student's first. Then
    /// restarts the lesson and runs its `then` lines, which show the student what really happens.
    fn predict(&mut self, choice: &str, debugger: &mut Debugger) -> Result<String, Failure> {
        let choice = self.lesson.choice(choice).map_err(other)?;
        let verdict = self.lesson.judge_prediction(Some(choice)).map_err(other)?;
        self.again(debugger)?;
        self.prediction.get_or_insert(choice);
        self.graded.get_or_insert_with(|| verdict.clone());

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

    /// Executes the command `fix`, which replays the student's moves on servers without the
    /// lesson's bug.
    fn fix(&mut self, debugger: &mut Debugger) -> Result<String, Failure> {
        let Some(bug) = &self.lesson.bug else {
            return Err(other("the servers of this lesson have no bug"));
        };

        // Replace the line `bug NAME` by `bug none`. The added newline lets the pattern match the
        // first line, too.
        let current_run = self.whole_run(debugger)?;
        let moves = self.solution.as_ref().unwrap_or(&current_run);
        let fixed = format!("\n{moves}").replacen(&format!("\nbug {bug}\n"), "\nbug none\n", 1);
        let fixed = Scenario::parse(fixed.as_bytes()).map_err(other)?;

        debugger.restart(timeline(&fixed)).map_err(other)?;
        // Run all steps without showing their output. Ignore failures: a move may refer to a
        // message that the correct code does not send.
        debugger.finish_unseen(fixed.steps.len());
        self.before_fix = Some(current_run);

        let has_violation = debugger.violated();
        Ok(if has_violation() {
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
        match debugger.finish_unseen(self.setup.steps.len()) {
            Some(failure) => Err(failure),
            None => Ok(()),
        }
    }
}

/// Formats one line of a goal. If the line does not hold, `unmet` says what was found instead.
fn goal_line((line, unmet): &(String, Option<String>)) -> String {
    match unmet {
        None => format!("  yes  {line}"),
        Some(found) => format!("  no   {line}\n       {found}"),
    }
}

/// Converts any error to a `Failure::Other`.
fn other(error: impl std::fmt::Display) -> Failure {
    Failure::Other(format!("{error}"))
}
