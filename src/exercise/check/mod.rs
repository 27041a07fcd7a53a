//! A [`Check`] runs a student's program through the scenarios of one stage of the exercise, and
//! shrinks the first scenario that fails.
//!
//! A stage has prepared scenarios, called *situations*, and random ones that are generated from
//! seeds. The program reads one line for each event, and prints one line as its *answer*. A
//! *finding* is a rule that the program has broken. A *trial* is one scenario, and a *run* is one
//! execution of a scenario. A trial may need several runs: to check that the program is
//! deterministic, or to rule out an overloaded host as the cause of a missing answer.
//!
//! By default, each step must follow figure 2 of the Raft paper. The *relaxed* check (`--relaxed`)
//! requires only safety, durability and progress.

mod shrink;

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jangada_lab::internal::run_seeds;
use jangada_net::internal::lock;
use jangada_raft::ServerId;
use jangada_script::Scenario;
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use crate::finding::Finding;
use crate::process::ANSWER_TIMEOUT;
use crate::program::Program;
use crate::referee::rules;
use crate::sandbox;
use crate::server::Exchange;
use crate::stage::{Mode, Stage, Trial};
use shrink::shrink;

/// The program has a budget of real time for all its answers in a stage: `TIME_PER_STAGE`, plus
/// this much for each trial.
const TIME_PER_RUN: Duration = Duration::from_secs(2);
/// The fixed part of a stage's time budget.
const TIME_PER_STAGE: Duration = Duration::from_secs(60);
/// The maximum number of attempts at a run whose missing answer may be due to an overloaded host.
const MAX_TRIES: usize = 3;
/// The maximum number of steps that are compared between two runs.
const MAX_COMPARED_STEPS: usize = 20_000;
/// The maximum length of a line in a report.
const MAX_SHOWN_BYTES: usize = 600;
/// The maximum length of an answer that a `Step` keeps.
const MAX_KEPT_BYTES: usize = 2048;

/// The check of one stage.
#[derive(Clone)]
pub struct Check {
    program: Arc<Program>,
    mode: Mode,
    /// The rest of the stage's time budget, which all threads share.
    time_left: Arc<Mutex<Duration>>,
}

/// A mistake, and a run that shows it.
pub struct Failure {
    /// Names the situation or the seed that failed first.
    pub origin: String,
    /// The mistake, as it happens in `scenario`.
    pub finding: Finding,
    /// The shortest run with this mistake that was found.
    pub scenario: Scenario,
}

/// The result of one run of a scenario.
#[derive(Default)]
struct Record {
    finding: Option<Finding>,
    /// The first `MAX_COMPARED_STEPS` steps.
    steps: Vec<Step>,
    /// The total number of steps.
    step_count: usize,
    /// The real time that all answers before the last one took together.
    earlier_answers_took: Duration,
    /// The real time that the last answer took.
    last_answer_took: Duration,
}

/// One event of a run, with the beginnings of the program's input line and output line.
struct Step {
    at: Duration,
    server: ServerId,
    input: String,
    output: String,
    /// Two runs are compared by the hashes of their answers. Hashing parses the JSON, and most
    /// answers are never compared, so the hash is normally computed from `output` on demand. It is
    /// stored here only if `output` was truncated.
    hash: Option<u64>,
}

impl Step {
    fn new(at: Duration, server: ServerId, input: &str, output: &str) -> Self {
        let hash = (output.len() > MAX_KEPT_BYTES).then(|| hash_of(output));
        let input = prefix(input, MAX_SHOWN_BYTES);
        let output = prefix(output, MAX_KEPT_BYTES);
        Self { at, server, input, output, hash }
    }

    fn has_same_answer(&self, other: &Self) -> bool {
        let is_identical = (self.hash, &self.output) == (other.hash, &other.output);
        // Answers that differ only in the order of their JSON fields have the same hash.
        let hash = |step: &Self| step.hash.unwrap_or_else(|| hash_of(&step.output));
        is_identical || hash(self) == hash(other)
    }
}

fn prefix(line: &str, max_bytes: usize) -> String {
    line[..line.floor_char_boundary(max_bytes)].trim_end().to_owned()
}

impl Check {
    fn new(program: &Arc<Program>, mode: Mode, runs: u64) -> Self {
        let time_left = Arc::new(Mutex::new(TIME_PER_STAGE + TIME_PER_RUN * runs as u32));
        Self { program: program.clone(), mode, time_left }
    }

    /// Runs a teacher's own scenario, under the rules of a stage. A failure is not shrunk.
    pub fn run_own(
        program: &Arc<Program>,
        mode: Mode,
        origin: &str,
        scenario: &Scenario,
    ) -> io::Result<Option<Failure>> {
        let trial = Trial {
            origin: origin.to_owned(),
            scenario: scenario.clone(),
            closing: None,
            is_repeated: true,
        };
        let check = Self::new(program, mode, 1);
        let mut finding = check.attempt(&trial)?;
        if let Some(finding) = &mut finding {
            check.verify_advice(finding, &trial.scenario)?;
        }
        Ok(finding.map(|finding| Failure {
            origin: trial.origin,
            finding,
            scenario: trial.scenario,
        }))
    }

    /// Runs the situations of a stage and the given number of `seeds` on `jobs` threads. Returns
    /// the failure of the lowest-numbered trial that fails, so the result does not depend on the
    /// number of threads. `found` receives that failure's origin and finding before it is shrunk.
    /// `mode` has the stage, and says whether the check is relaxed.
    pub fn run(
        program: &Arc<Program>,
        mode: Mode,
        seeds: u64,
        jobs: usize,
        found: impl FnOnce(&str, &Finding),
    ) -> io::Result<Option<Failure>> {
        let runs = mode.stage.situations().len() as u64 + seeds;
        let check = Self::new(program, mode, runs);

        // Run the trials until one fails. `Duration::MAX` disables the timeout for stuck runs, and
        // the last closure returns whether to continue.
        let shared = check.clone();
        let mut failed = Vec::new();
        let attempt = move |number| shared.attempt(&mode.trial(number));
        run_seeds(0..runs, jobs, Duration::MAX, attempt, |number, finding| {
            if let Some(finding) = finding {
                failed.push((number, finding));
            }
            failed.is_empty()
        })?;

        // Shrink the earliest failure. Advise `--relaxed` only if the same trial passes the relaxed
        // check.
        let first = failed.into_iter().min_by_key(|(number, _)| *number);
        let failure = first
            .map(|(number, finding)| {
                let trial = mode.trial(number);
                found(&trial.origin, &finding);
                let mut failure = check.shrink(trial, finding)?;
                let relaxed = Mode { is_relaxed: true, ..mode }.trial(number);
                check.verify_advice(&mut failure.finding, &relaxed.scenario)?;
                Ok(failure)
            })
            .transpose();

        program.end_idle_processes();
        failure
    }

    /// Runs a trial, and returns its finding. The trial is run a second time if it fails or is
    /// marked as repeated, to check that the program is deterministic. After a failure, the second
    /// run uses new processes.
    fn attempt(&self, trial: &Trial) -> io::Result<Option<Finding>> {
        let Record { finding, steps: first_steps, .. } = self.run_despite_load(&trial.scenario)?;
        match &finding {
            Some(finding) if is_final(finding) => return Ok(Some(finding.clone())),
            Some(_) => {}
            None if trial.is_repeated => {}
            None => return Ok(None),
        }

        let check = if finding.is_some() { self.with_new_processes() } else { self.clone() };
        let Record { finding: second_finding, steps: second_steps, .. } =
            check.run_despite_load(&trial.scenario)?;

        if second_finding.as_ref().is_some_and(is_final) {
            return Ok(second_finding);
        }
        // If the two runs differ, report that rather than the first run's finding.
        Ok(difference(&first_steps, &second_steps).or(finding))
    }

    /// Runs a scenario, and repeats it in new processes if an answer is missing.
    ///
    /// On an overloaded host, even a correct program may time out or be killed. So the program is
    /// blamed only if two runs in a row fail at the same step, and their earlier answers came
    /// promptly: within `ANSWER_TIMEOUT` in total. If that has not happened after `MAX_TRIES` runs,
    /// or the program did not even start, the finding becomes `BUSY`, which blames the host.
    fn run_despite_load(&self, scenario: &Scenario) -> io::Result<Record> {
        let mut record = self.run_once(scenario)?;
        let mut previously_blamed_step = None;
        for tries in 1.. {
            let Some(finding) = record.finding.as_mut().filter(|it| it.may_be_due_to_load()) else {
                break;
            };

            // A program that fails at its very first event may never have started. The finding
            // `HANG` shows that it did start, because it implies that the program read the event.
            let has_started = record.step_count > 1 || finding.is(rules::HANG);
            let may_blame_program = has_started
                && !finding.is(rules::BUSY)
                && record.earlier_answers_took < ANSWER_TIMEOUT;
            let blamed_step = may_blame_program.then_some(record.step_count);
            if blamed_step.is_some() && blamed_step == previously_blamed_step {
                // The same step has failed twice in a row, so the finding stands.
                break;
            }
            if tries == MAX_TRIES || !has_started {
                finding.name = rules::BUSY.name.to_owned();
                finding.rule = rules::BUSY.text;
                break;
            }
            record = self.with_new_processes().run_once(scenario)?;
            previously_blamed_step = blamed_step;
        }
        Ok(record)
    }

    /// Checks whether `--relaxed` would really help the student. A finding advises that option if
    /// its `design` names a safe extension of Raft that could explain it. This function runs the
    /// scenario in relaxed mode, and withdraws the advice if that finds a mistake too.
    fn verify_advice(&self, finding: &mut Finding, scenario: &Scenario) -> io::Result<()> {
        if finding.design.is_some() {
            let relaxed = Self::new(&self.program, Mode { is_relaxed: true, ..self.mode }, 1);
            let relaxed_finding = relaxed.run_despite_load(scenario)?.finding;
            // `is_error` means that the run itself went wrong, which says nothing about the Raft.
            if relaxed_finding.is_some_and(|it| !it.is_error()) {
                finding.design = None;
            }
        }
        Ok(())
    }

    /// Returns a copy of this check that reuses none of its processes.
    fn with_new_processes(&self) -> Self {
        Self { program: self.program.anew(), ..self.clone() }
    }

    /// Runs a scenario once, records its steps, and charges their time to the stage's budget.
    fn run_once(&self, scenario: &Scenario) -> io::Result<Record> {
        let record = Rc::new(RefCell::new(Record::default()));
        let check = self.clone();
        let recorded = record.clone();
        // The sandbox calls this closure after each answer. Returning a finding fails the run.
        let watch = move |at, server, Exchange { input, output, took, .. }: &Exchange| {
            let record = &mut *recorded.borrow_mut();
            if record.steps.len() < MAX_COMPARED_STEPS {
                record.steps.push(Step::new(at, server, input, output));
            }
            record.step_count += 1;
            record.earlier_answers_took += record.last_answer_took;
            record.last_answer_took = *took;
            let time_left = &mut *lock(&check.time_left);
            *time_left = time_left.saturating_sub(*took);
            time_left.is_zero().then(|| Finding::new(rules::SLOW, at, "the program is too slow"))
        };
        let finding = sandbox::run(&self.program, scenario, self.mode, Box::new(watch))?;

        // The rule against committing entries of earlier terms (figure 8 of the Raft paper) is
        // introduced in the stage `figure-8`. In earlier stages, breaking it ends the run without a
        // finding.
        let applies_in_stage =
            |it: &Finding| self.mode.stage >= Stage::Figure8 || !it.is(rules::OLD_TERM);
        Ok(Record { finding: finding.filter(applies_in_stage), ..record.take() })
    }

    /// Builds the failure of a trial. Its scenario is shrunk if a single run shows the mistake
    /// (`can_be_watched`), which is not true of nondeterminism, for example.
    fn shrink(&self, trial: Trial, finding: Finding) -> io::Result<Failure> {
        let mut failure = Failure { origin: trial.origin, finding, scenario: trial.scenario };
        if failure.finding.can_be_watched() {
            let run = |scenario: &Scenario| {
                self.run_once(scenario).map(|record| (record.finding, record.step_count))
            };
            shrink(&mut failure, trial.closing, &run)?;
        }
        Ok(failure)
    }
}

/// Whether a finding is reported without a second run. That run would take too long if the program
/// hangs or floods the network (`is_costly`). It would add nothing if the program has misused
/// standard output, or if the finding is not a mistake that a single run shows.
fn is_final(finding: &Finding) -> bool {
    finding.is_costly() || finding.is(rules::OUTPUT) || !finding.can_be_watched()
}

/// Hashes an answer with its JSON fields sorted, because some languages write them in random order.
fn hash_of(answer: &str) -> u64 {
    let sorted = serde_json::from_str(answer).map(|mut json: Value| {
        json.sort_all_objects();
        json.to_string()
    });
    xxh3_64(sorted.as_deref().unwrap_or(answer).as_bytes())
}

/// Returns a finding of nondeterminism for the first answer in which two runs of one scenario
/// differ, or `None` if all answers agree.
fn difference(first: &[Step], second: &[Step]) -> Option<Finding> {
    let (one, other) = first.iter().zip(second).find(|(one, other)| !one.has_same_answer(other))?;
    let what = format!(
        "{} is not deterministic: it responded differently to the same events in two runs",
        one.server
    );
    let facts = [("event", &one.input), ("once", &one.output), ("then", &other.output)];
    let shown =
        |text: &str| prefix(if text.is_empty() { "no answer" } else { text }, MAX_SHOWN_BYTES);
    let facts = facts.map(|(label, text)| (label, shown(text))).into();
    Some(Finding { facts, ..Finding::new(rules::REPEATABLE, one.at, what) })
}
