//! A student at work on a lesson, at the prompt or on the page.

use jangada_script::{Scenario, Statement, TimeTravel};

use super::file::{scenario, timeline};
use super::grade::{HandIn, Verdict};
use super::moves::Move;
use super::{Kind, Lesson, letter};
use crate::replay::{Debugger, StopReason, Until};
use crate::run::Failure;

/// How far a student has come. The run itself is that of a [`Debugger`].
#[derive(Debug)]
pub struct Attempt {
    lesson: Lesson,
    /// The first steps of the timeline.
    setup: Scenario,
    hints_shown: usize,
    prediction: Option<usize>,
    verdict: Option<Verdict>,
    /// The moves on the servers with the bug, once `mend` has put the right code in their place.
    before_mending: Option<String>,
}

impl Attempt {
    /// Sets the lesson up, in place of the debugger's run.
    ///
    /// # Errors
    /// If the set-up fails, as it does with a bug that this build does not have.
    pub fn begin(lesson: Lesson, debugger: &mut Debugger) -> Result<Self, Failure> {
        let mut attempt = Self::new(lesson)?;
        attempt.again(debugger)?;
        Ok(attempt)
    }

    /// Opens what [`hand_in`](Self::hand_in) gave, at time zero, in place of the debugger's run.
    ///
    /// # Errors
    /// If it is not a scenario, or names no lesson of the course.
    pub fn resume(text: &str, debugger: &mut Debugger) -> Result<Self, Failure> {
        let hand_in = HandIn::parse(text).map_err(Failure::Other)?;
        let lesson = Lesson::named(hand_in.lesson.unwrap_or_default()).map_err(Failure::Other)?;
        let prediction = hand_in.prediction.and_then(|choice| lesson.choice(choice).ok());
        debugger.restart(timeline(&hand_in.scenario)).map_err(other)?;
        Ok(Self { prediction, ..Self::new(lesson)? })
    }

    fn new(lesson: Lesson) -> Result<Self, Failure> {
        Ok(Self {
            setup: scenario(&[&lesson.setup]).map_err(Failure::Other)?,
            lesson,
            hints_shown: 0,
            prediction: None,
            verdict: None,
            before_mending: None,
        })
    }

    /// The lesson.
    pub fn lesson(&self) -> &Lesson {
        &self.lesson
    }

    /// The result of the last `check` or `predict`.
    pub fn verdict(&self) -> Option<&Verdict> {
        self.verdict.as_ref()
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
        match &self.before_mending {
            Some(text) => Ok(text.clone()),
            None => {
                let predicted = self.prediction.map(|it| format!("# predict {}\n", letter(it)));
                let (name, predicted) = (&self.lesson.name, predicted.unwrap_or_default());
                Ok(format!("# lesson {name}\n{predicted}{}", debugger.script()?))
            }
        }
    }

    /// Answers a line that is about the lesson, and refuses one that the lesson does not allow.
    /// `None` leaves the line to the caller.
    pub fn take(&mut self, line: &str, debugger: &mut Debugger) -> Option<Result<String, Failure>> {
        let lower = line.to_lowercase();
        Some(match jangada_text::words(&lower).collect::<Vec<_>>()[..] {
            ["lesson"] => Ok(self.lesson.introduction()),
            ["hint"] => Ok(self.hint()),
            ["solution"] => Ok(self.lesson.solution.join("\n")),
            ["check"] => self.check(debugger),
            ["predict", ref choice @ ..] => self.predict(&choice.join(" "), debugger),
            ["mend"] => self.mend(debugger),
            ["again"] => self.again(debugger).map(|()| "back at the start of the lesson".into()),
            _ => {
                let statement = jangada_script::parse(line, debugger.variables()).ok()??;
                if let Statement::Save(path) = &statement {
                    let saved = self.hand_in(debugger).and_then(|text| debugger.save(path, text));
                    return Some(
                        saved.map(|()| format!("hand in {path}: `jangada grade` checks it")),
                    );
                }
                Err(Failure::Other(self.permit(&statement, debugger).err()?))
            }
        })
    }

    fn hint(&mut self) -> String {
        let Some(hint) = self.lesson.hints.get(self.hints_shown) else {
            return "there are no more hints; `solution` shows one way".to_owned();
        };
        self.hints_shown += 1;
        format!("hint {} of {}: {hint}", self.hints_shown, self.lesson.hints.len())
    }

    fn permit(&self, statement: &Statement, debugger: &Debugger) -> Result<(), String> {
        let (begun, under_way) = debugger.progress();
        let in_setup = begun - usize::from(under_way) < self.setup.steps.len();
        let changes = match Move::of(statement) {
            Move::Look => matches!(statement, Statement::TimeTravel(TimeTravel::Fork)),
            it => self.lesson.permit(&it).map(|()| true)?,
        };
        match changes && in_setup {
            true => {
                Err("this moment is part of the lesson's set-up: `play` on, or type `again`".into())
            }
            false => Ok(()),
        }
    }

    fn check(&mut self, debugger: &Debugger) -> Result<String, Failure> {
        let verdict = self.lesson.grade(&self.hand_in(debugger)?).map_err(Failure::Other)?;
        let mut lines: Vec<String> = verdict.goals.iter().map(goal_line).collect();
        lines.push(match (verdict.passed, self.lesson.kind) {
            (true, Kind::Break) => format!(
                "\nSolved.\n{}\n\n`mend` plays your moves on the right code.",
                self.lesson.moral
            ),
            (true, _) => format!("\nSolved.\n{}", self.lesson.moral),
            (false, Kind::Predict) => "\nNot so. Look at what happened, and predict again.".into(),
            (false, _) => "\nNot yet. Go on, `rewind`, or ask for a `hint`.".into(),
        });
        self.verdict = Some(verdict);
        Ok(lines.join("\n"))
    }

    /// Notes the prediction, and lets the student see what happens.
    fn predict(&mut self, choice: &str, debugger: &mut Debugger) -> Result<String, Failure> {
        let choice = self.lesson.choice(choice).map_err(Failure::Other)?;
        self.again(debugger)?;
        self.prediction = Some(choice);
        for line in &self.lesson.then {
            let statement = jangada_script::parse(line, debugger.variables()).map_err(other)?;
            let Some(statement) = statement else { continue };
            debugger.submit(line, &statement).map_err(other)??;
            if let StopReason::Failed { failure, .. } = debugger.go(Until::end()) {
                return Err(failure);
            }
        }
        self.check(debugger)
    }

    /// Replaces the run by one with the same moves and without the bug.
    fn mend(&mut self, debugger: &mut Debugger) -> Result<String, Failure> {
        let Some(bug) = &self.lesson.bug else {
            return Err(other("the servers of this lesson have no bug"));
        };
        let text = self.hand_in(debugger)?;
        let right = text.replacen(&format!("\nbug {bug}\n"), "\nbug none\n", 1);
        let right = HandIn::parse(&right).map_err(Failure::Other)?.scenario;
        debugger.restart(timeline(&right)).map_err(other)?;
        // A move may fail now, such as one with a message that the right code does not send.
        debugger.finish_unseen(right.steps.len());
        self.before_mending = Some(text);
        Ok(match debugger.violated()() {
            false => format!(
                "These were your moves on the right code, and every property held.\n{}\n\n\
                 `events` and `rewind` show where the runs part; `again` brings the bug back.",
                self.lesson.moral
            ),
            true => "A property is violated without the bug, too. Please report this run.".into(),
        })
    }

    fn again(&mut self, debugger: &mut Debugger) -> Result<(), Failure> {
        (self.prediction, self.verdict, self.before_mending) = (None, None, None);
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
