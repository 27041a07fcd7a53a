//! A [`Timeline`] lists the settings of a sandbox and the lines that are executed on it, each with
//! its time. It is all that is needed to repeat a run, which a `Replayer` does.
//!
//! Each line is a `Step`, and either comes from a scenario or was typed at the prompt. A scenario
//! line begins as soon as the previous step has ended, whereas a typed line begins at its recorded
//! time.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use easy_ext::ext;
use jangada_engine::SandboxOptions;
use jangada_machine::internal::Blueprint;
use jangada_raft::Time;
use jangada_script::Scenario;
use jangada_script::internal::Statement;
use jangada_script::internal::prelude::*;
use jangada_storage::DiskKind;

use super::fingerprint::TraceCheckpoints;
use super::played::{Ending, Played};
use super::replayer::{Replayer, StopReason, Until};
use super::trace_sink::TraceListener;
use crate::run::machine::RunnerMachineExt;
use crate::run::{NoScreen, Runner, expects_violation};

/// The settings of a run, and the lines that are executed in it. The lines have at most
/// [`MAX_BYTES`](Self::MAX_BYTES) bytes.
#[derive(Clone)]
pub struct Timeline {
    /// The settings of the sandbox, as a scenario that is cut down to its first two steps. Those
    /// are kept because the initial feature level is given by a `level` step, which may follow a
    /// `machine` step.
    pub(super) settings: Scenario,
    /// A custom state machine, with the function that attaches it to a runner. The function is
    /// called through a pointer so that the linker can drop the code for custom state machines from
    /// programs that never use one, such as the browser laboratory.
    pub(super) machine: Option<(Blueprint, Attach)>,
    pub(super) steps: Vec<Step>,
    /// Hashes of the *trace*, the list of the run's messages and events. A replay is compared with
    /// them, to verify that it is identical to the original run.
    pub(super) checkpoints: Rc<RefCell<TraceCheckpoints>>,
    /// The latest time that any run of this timeline has reached.
    pub(super) end: Time,
    /// Whether the run is meant to violate an invariant. If so, a violation does not make a step
    /// fail.
    pub(crate) expects_violation: bool,
    /// Whether the caller of `replayer` analyzes the *facts*, the events that servers report to the
    /// invariant monitor. If so, the replay must not switch that monitor off.
    pub(crate) needs_facts: bool,
    /// Whether each order skips the servers that cannot carry it out. That is needed when steps
    /// have been left out: without `crash 5`, `recover 1,5` must still recover S1.
    pub(super) narrows_orders: bool,
    /// The total length of the steps' texts.
    bytes: usize,
}

type Attach = fn(Runner, Blueprint) -> Runner;

/// A line, and when it is executed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    /// The text of the line.
    pub text: String,
    /// The comment lines above the step, if it is part of a scenario.
    pub(super) comment: String,
    /// The step's line number, if it is part of a scenario.
    pub line: Option<usize>,
    /// The scenario file, from whose directory relative paths start; empty for a typed line.
    pub(super) file: Rc<Path>,
    /// The earliest time at which the step begins. If `None`, it begins as soon as the previous
    /// step has ended.
    pub(super) at: Option<Time>,
    /// Whether the step begins immediately if the time `at` has already come, as a scenario line
    /// does. Otherwise, it first waits until all tasks are idle, as a typed line does.
    pub(super) at_once: bool,
    /// The time at which a replay interrupts the step if it is still running. It is set when the
    /// user interrupts the step. `Timeline::pinned` sets it to the time at which the step ended in
    /// the original run.
    pub(super) until: Option<Time>,
    /// Whether the step was typed, and failed to read or write a local file. Replays skip such a
    /// step, because it might succeed the next time and so change the run.
    pub(super) void: bool,
    /// How long the step may keep running after `until` before it is interrupted. Any such extra
    /// time delays all later steps.
    pub(super) timeout: Duration,
    /// When the step began, if it has run.
    pub began: Option<Time>,
}

/// The maximum length of a run, in virtual time.
pub(super) const LONGEST: Duration = Duration::from_secs(48 * 60 * 60);

impl Timeline {
    /// The maximum total length of a timeline's lines, in bytes.
    pub const MAX_BYTES: usize = 4 << 20;

    /// Creates the timeline of a scenario that was read from `path`.
    pub fn new(scenario: &Scenario, path: &Path) -> Self {
        let file: Rc<Path> = path.into();
        let convert_step = |step: &jangada_script::Step| Step {
            text: step.text.trim_start().to_owned(),
            comment: step.comment.clone(),
            line: Some(step.number),
            ..Step::new(file.clone())
        };
        let mut steps: Vec<Step> = scenario.steps.iter().map(convert_step).collect();

        // At its end, a scenario waits for its background jobs. A timeline simply ends with its
        // last step, so append the step `wait jobs` if the scenario may start a job. The exceptions
        // are a scenario that quits, which skips this step, and one that contains `as-typed`, which
        // makes it behave like a session at the prompt.
        let may_start_job = |step: &Step| {
            let word = step.text.split_whitespace().next().unwrap_or_default();
            // `&` runs a command in the background. It may follow a prefix such as `at 2`, so
            // search the whole line. A false positive is harmless, because waiting for no jobs
            // takes no time.
            step.text.contains('&')
                || ["clients", "submit"].iter().any(|keyword| word.eq_ignore_ascii_case(keyword))
        };
        let is_as_typed = |(_, statement): &(_, Statement)| *statement == Statement::AsTyped;
        if steps.iter().any(may_start_job) && !scenario.statements().iter().any(is_as_typed) {
            steps.push(Step { text: "wait jobs".to_owned(), ..Step::new(file) });
        }

        let bytes = steps.iter().map(|step| step.text.len()).sum();
        // The sandbox's initial feature level may be set by one of the first two steps.
        let first_steps = scenario.steps.iter().take(2).cloned().collect();
        let settings = Scenario { steps: first_steps, ..scenario.clone() };
        let expects_violation = steps.iter().any(|step| expects_violation(&step.text));
        Self {
            settings,
            machine: None,
            steps,
            checkpoints: Rc::default(),
            end: Time::default(),
            expects_violation,
            needs_facts: false,
            narrows_orders: false,
            bytes,
        }
    }

    /// Creates a timeline in which each of these lines counts as typed at the given time. Returns
    /// `None` if the lines exceed `MAX_BYTES`.
    pub(crate) fn recorded(
        (servers, seed, disks): (u64, u64, DiskKind),
        lines: &[(Time, String)],
    ) -> Option<Self> {
        let mut timeline = Self::interactive(servers, seed, disks);
        for (at, line) in lines {
            if !timeline.push(*at, line) {
                return None;
            }
        }
        Some(timeline)
    }

    /// Returns the steps.
    pub fn steps(&self) -> &[Step] {
        &self.steps
    }

    pub(super) fn options(&self) -> SandboxOptions {
        match self.machine() {
            Some(blueprint) => blueprint.install(self.settings.sandbox()),
            None => self.settings.sandbox(),
        }
    }

    /// Runs the steps in a new sandbox, except those whose indexes are in `without`. Returns the
    /// replayer, and why it has stopped. Nothing is shown, and no file on the host is written.
    /// After a step that failed, [`Replayer::follow`] continues.
    ///
    /// # Errors
    /// If a runtime cannot be created.
    pub fn run(
        &self,
        without: &BTreeSet<usize>,
        until: Until<'_>,
    ) -> io::Result<(Replayer, StopReason)> {
        let mut replayer = self.replayer(None)?;
        let reason = replayer.follow(&self.steps, without, until);
        Ok((replayer, reason))
    }

    /// Runs the timeline, and returns the time at which it ends. As with `jangada run`, it ends
    /// with its last step, or with the first step that fails.
    ///
    /// # Errors
    /// If a runtime cannot be created.
    pub fn finish(&self) -> io::Result<Time> {
        let (replayer, _) = self.run(&BTreeSet::new(), Until::end())?;
        Ok(replayer.now())
    }

    /// Creates a replayer for this timeline, at time zero and without any output. `listener`
    /// receives its trace.
    pub(crate) fn replayer(&self, listener: Option<TraceListener>) -> io::Result<Replayer> {
        Replayer::new(self, None, listener, Rc::new(NoScreen), |_, _| {})
    }

    /// Prepares a timeline for the command `why`, which replays a run with some steps left out.
    /// `played` says how each step went in the original run; steps that did not begin are dropped.
    ///
    /// Each step is *pinned* to the times at which it began and ended, so that removing other steps
    /// does not shift it. A step that succeeded may take up to `timeout` longer, because later
    /// steps may rely on its success.
    pub(crate) fn pinned(&self, played: &[Played], timeout: Duration) -> Self {
        let mut pinned = self.clone();
        pinned.checkpoints = Rc::default();
        pinned.truncate(played.len());
        for (step, played) in pinned.steps.iter_mut().zip(played) {
            // A step that began directly after its predecessor must still do so.
            step.at_once = step.at.is_none();
            step.at = Some(played.began);
            if let Some((ended, ending)) = played.end {
                step.until = Some(ended);
                step.timeout = if ending == Ending::Done { timeout } else { Duration::ZERO };
            }
        }
        pinned
    }

    /// Adds a line that a person typed at this time. Returns `false` if the timeline is full.
    pub(super) fn push(&mut self, at: Time, text: &str) -> bool {
        if self.bytes + text.len() > Self::MAX_BYTES {
            return false;
        }
        self.bytes += text.len();
        let no_file = Path::new("").into();
        self.steps.push(Step { text: text.to_owned(), at: Some(at), ..Step::new(no_file) });
        true
    }

    /// Drops all steps after the first `kept`.
    pub(super) fn truncate(&mut self, kept: usize) {
        let dropped = self.steps.drain(kept.min(self.steps.len())..);
        self.bytes -= dropped.map(|step| step.text.len()).sum::<usize>();
    }
}

/// The methods of [`Timeline`] that only jangada's own crates use. They are not part of the public
/// API.
#[ext(TimelineExt)]
pub impl Timeline {
    /// Makes the sandbox run a custom state machine instead of the file store.
    fn with_machine(self, blueprint: Blueprint) -> Self {
        Self { machine: Some((blueprint, Runner::with_machine)), ..self }
    }

    /// Returns the custom state machine, or `None` if the sandbox runs the file store.
    fn machine(&self) -> Option<&Blueprint> {
        self.machine.as_ref().map(|(blueprint, _)| blueprint)
    }

    /// Creates a timeline without steps, for an interactive session.
    fn interactive(servers: u64, seed: u64, disks: DiskKind) -> Self {
        let scenario = Scenario {
            servers: Some(servers),
            seed: Some(seed),
            disks: Some(disks),
            ..Scenario::default()
        };
        Self::new(&scenario, Path::new(""))
    }

    /// Returns how many servers the run begins with.
    fn servers(&self) -> u64 {
        self.settings.servers.unwrap_or(Scenario::SERVERS)
    }

    /// Returns the seed of the run.
    fn seed(&self) -> u64 {
        self.settings.seed.unwrap_or(Scenario::SEED)
    }

    /// Returns the latest time that any run of this timeline has reached.
    fn end(&self) -> Time {
        self.end
    }

    /// Returns a copy of the timeline without the steps at these indexes. In the copy, no step has
    /// begun. Typed lines keep their times.
    fn without(&self, omitted: &BTreeSet<usize>) -> Self {
        let kept = self.steps.iter().enumerate().filter(|(index, _)| !omitted.contains(index));
        let steps = kept.map(|(_, step)| Step { began: None, ..step.clone() }).collect();
        Self {
            steps,
            checkpoints: Rc::default(),
            settings: self.settings.clone(),
            machine: self.machine.clone(),
            narrows_orders: true,
            ..*self
        }
    }
}

impl Step {
    fn new(file: Rc<Path>) -> Self {
        Self {
            text: String::new(),
            comment: String::new(),
            line: None,
            file,
            at: None,
            at_once: false,
            until: None,
            void: false,
            timeout: Duration::ZERO,
            began: None,
        }
    }
}

/// The methods of [`Step`] that only jangada's own crates use. They are not part of the public API.
#[ext(StepExt)]
pub impl Step {
    /// Returns whether a person typed the line, as opposed to it being part of a scenario.
    fn was_typed(&self) -> bool {
        self.file.as_os_str().is_empty()
    }

    /// Returns the time for which the step is scheduled, or else the time at which it began.
    /// Returns `None` for a scenario line that has not run yet.
    fn moment(&self) -> Option<Time> {
        self.at.or(self.began)
    }
}
