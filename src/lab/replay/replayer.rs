//! A [`Replayer`] executes the steps of a timeline on a sandbox in virtual time. It can stop at any
//! moment and be inspected there, without changing the rest of the run.
//!
//! A *step* is one line of the timeline, and a *moment* is one instant of virtual time. A line of a
//! scenario begins as soon as the previous step has ended, whereas a typed line begins at its
//! recorded time.
//!
//! The command `why` finds causes by replaying a run with some steps left out. So that the other
//! steps do not shift, it *pins* each of them to its original times: the step begins at `Step::at`,
//! and is interrupted if it is still running at `Step::until`. In the changed run, however, a step
//! may need longer than it originally did. A step that has a `timeout` may therefore *overrun* its
//! end time by that much, which delays all later steps.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use easy_ext::ext;
use jangada_engine::internal::VirtualTime;
use jangada_engine::{Clock, ClockKind, ClusterStatus, Event, Sandbox};
use jangada_raft::Time;
use jangada_script::internal::Statement;
use tokio::sync::oneshot;

use super::fingerprint::{Fingerprint, TraceCheckpoints};
use super::played::{Ending, Played};
use super::replay_screen::ReplayScreen;
use super::timeline::{LONGEST, Step, Timeline};
use super::trace_sink::{TraceListener, TraceSink};
use crate::run::holders::Standing;
use crate::run::shown_calls::ShownCall;
use crate::run::{Failure, Flow, Runner, RunnerExt, Screen, confinement};

/// A sandbox in virtual time, and how far it has followed its timeline.
pub struct Replayer {
    /// The runner that executes the steps. It is `None` while a running step owns it.
    runner: Option<Runner>,
    under_way: Option<UnderWay>,
    /// A second runner for inspection, which is available even while a step is running.
    pub(super) observer: Runner,
    clock: Clock,
    pub(super) trace_sink: TraceSink,
    replay_screen: Rc<ReplayScreen>,
    /// The steps that have begun.
    played: Vec<Played>,
    /// The delays that overruns have caused, as pairs of a recorded time and the total delay from
    /// that time on. With `[(5 s, 1 s), (9 s, 3 s)]`, a step that was recorded at 6 s begins at 7 s
    /// in this run, and one that was recorded at 10 s begins at 13 s.
    delays: Vec<(Time, Duration)>,
    /// Counts down from `MAX_FAILED_OVERRUNS` whenever a step overruns and still does not succeed.
    failed_overruns_left: u8,
    /// Whether nothing has happened yet, not even the start of the servers.
    fresh: bool,
    /// The runtime. It is the last field, because everything that runs in it must be dropped first.
    time: Rc<VirtualTime>,
}

/// The step that is running.
struct UnderWay {
    work: Pin<Box<dyn Future<Output = StepOutput>>>,
    /// Interrupts the step; `None` once it has been used.
    interrupt: Option<oneshot::Sender<()>>,
}

/// After this many steps have overrun and still not succeeded, no other step may overrun.
const MAX_FAILED_OVERRUNS: u8 = 3;

/// What the future of a step returns: the runner, which the future owned, and the step's result.
type StepOutput = (Runner, Result<Flow, Failure>);

/// The conditions on which a replayer stops. It stops as soon as any of them holds.
#[derive(Clone, Copy)]
pub struct Until<'a> {
    /// The replayer stops at this moment at the latest.
    pub time: Time,
    /// Whether the replayer stops when the last step has ended.
    pub finished: bool,
    /// The replayer stops as soon as this function returns `true`.
    pub seen: Option<&'a dyn Fn() -> bool>,
}

/// Why a replayer has stopped.
#[derive(Debug)]
pub enum StopReason {
    /// The time `Until::time` was reached.
    Reached,
    /// The function `Until::seen` returned `true`.
    Seen,
    /// There are no more steps.
    Finished,
    /// A step failed. The next ones can still be executed.
    Failed {
        /// The step's index in the timeline.
        step: usize,
        /// The failure.
        failure: Failure,
    },
}

/// What ended a wait of the replayer.
enum WakeReason {
    /// The running step ended.
    Done(Box<StepOutput>),
    /// The awaited time was reached.
    Reached,
    /// The function `Until::seen` returned `true`.
    Seen,
}

impl Until<'_> {
    /// Returns the condition to stop at this time.
    pub fn time(time: Time) -> Self {
        Self { time, finished: false, seen: None }
    }

    /// Returns the condition to stop when the last step has ended.
    pub(crate) fn end() -> Self {
        Self { time: Time::default() + LONGEST, finished: true, seen: None }
    }
}

impl Replayer {
    /// Creates a sandbox at time zero, with hidden output.
    ///
    /// - `checkpoints` has hashes of the traces of earlier runs. The new trace is compared with
    ///   them, and adds to them.
    /// - `listener` receives every item of the trace. The command `why` uses it to analyze its
    ///   trial runs.
    /// - `watch` is called with every event, and with whether that event is shown.
    ///
    /// # Errors
    /// If a runtime or the sandbox cannot be created.
    pub(super) fn new(
        timeline: &Timeline,
        checkpoints: Option<Rc<RefCell<TraceCheckpoints>>>,
        listener: Option<TraceListener>,
        screen: Rc<dyn Screen>,
        mut watch: impl FnMut(&Event, bool) + 'static,
    ) -> io::Result<Self> {
        let time = VirtualTime::start()?;
        let mut options = timeline.options();

        // Switch the invariant monitor off where possible. It stays on in three cases:
        //
        // - The run has no listener. A run with one is a trial of `why`, which is compared only
        //   with other trials.
        // - A step may wait for something that only the monitor sees. The keywords below identify
        //   such steps. A false positive is harmless, because the monitor does not affect the run.
        // - The listener needs the *facts*, the events that servers report to the monitor.
        let may_need_monitor = |step: &Step| {
            let text = step.text.to_ascii_lowercase();
            ["entry", "split", "tied", "repeated", "violated", "submit"]
                .iter()
                .any(|word| text.contains(word))
        };
        options.monitor = listener.is_none() || timeline.steps.iter().any(may_need_monitor);
        options.monitor |= timeline.needs_facts;

        // Start the sandbox, and connect its trace and its events.
        let trace_sink = TraceSink::new(checkpoints, listener);
        let replay_screen = Rc::new(ReplayScreen::new(screen, trace_sink.clone()));
        let sandbox = time.block_on(async { Sandbox::start(options) }).map_err(io::Error::other)?;
        let clock = sandbox.clock();
        let sink = trace_sink.clone();
        sandbox.events().watch_trace(move |line| {
            sink.add(line);
            // An untrusted scenario, as in the browser laboratory, is *confined*: it is aborted if
            // it takes too long. `note_work` checks that limit, and `confinement::bounded`, which
            // wraps the run, aborts it. For any other run, neither has an effect.
            confinement::note_work(sink.fingerprint().lines);
        });
        let event_screen = replay_screen.clone();
        sandbox.events().watch(move |event| watch(event, event_screen.shows_events()));

        // Create the runner. It may not write local files until `show(true)`, because a statement
        // that is only replayed must not write its files again.
        let mut runner = Runner::new(sandbox, replay_screen.clone(), ClockKind::Virtual);
        if let Some((blueprint, attach)) = &timeline.machine {
            runner = attach(runner, blueprint.clone());
        }
        runner.expects_violation = timeline.expects_violation;
        runner.narrows_orders = timeline.narrows_orders;
        runner.set_host_writes(false);

        Ok(Self {
            observer: runner.new_observer(),
            runner: Some(runner),
            under_way: None,
            clock,
            trace_sink,
            replay_screen,
            played: Vec::new(),
            delays: Vec::new(),
            failed_overruns_left: MAX_FAILED_OVERRUNS,
            fresh: true,
            time: Rc::new(time),
        })
    }

    /// Makes each order skip the servers that cannot carry it out. For example, if `crash 5` was
    /// left out of the run, `recover 1,5` still recovers S1. Call this before the first step.
    pub(crate) fn narrow_orders(&mut self) {
        if let Some(runner) = &mut self.runner {
            runner.narrows_orders = true;
        }
    }

    /// Returns the current time.
    pub fn now(&self) -> Time {
        // Outside of its runtime, the clock would show real time.
        self.time.block_on(async { self.clock.now() })
    }

    /// Returns the fingerprint of the trace so far.
    pub fn fingerprint(&self) -> Fingerprint {
        self.trace_sink.fingerprint()
    }

    /// Returns the sandbox.
    pub fn sandbox(&self) -> &Sandbox {
        self.observer.cluster()
    }

    /// Returns the status of every server, without an effect on the run.
    pub fn status(&self) -> Option<ClusterStatus> {
        // A sandbox that has ended has no status.
        self.time.block_on(async { self.sandbox().status().await.ok() })
    }

    /// Returns the steps that have begun.
    pub(crate) fn played(&self) -> &[Played] {
        &self.played
    }

    /// Converts a time in the timeline into a time in this run, by adding the delays so far.
    pub(crate) fn delayed(&self, moment: Time) -> Time {
        let overruns_so_far = self.delays.partition_point(|(from, _)| *from <= moment);
        match self.delays[..overruns_so_far].last() {
            Some((_, total_delay)) => moment + *total_delay,
            None => moment,
        }
    }

    /// Returns the index of the step that is running, if any.
    pub(super) fn under_way(&self) -> Option<usize> {
        self.under_way.is_some().then(|| self.next() - 1)
    }

    /// Returns the index of the next step to begin.
    pub(super) fn next(&self) -> usize {
        self.played.len()
    }

    /// Sets whether output is shown, and whether files on the host are written.
    pub(super) fn show(&self, visible: bool) {
        self.replay_screen.set_visible(visible);
        self.observer.set_host_writes(visible);
    }

    /// Returns whether the run has not started and its first step is a scenario line. That line
    /// must begin before anything else happens, so even a query would change the run now.
    pub(super) fn is_untouched(&self, steps: &[Step]) -> bool {
        self.fresh && steps.first().is_some_and(|step| step.at.is_none())
    }

    /// Executes a read-only statement. Events that happen before its answer are not shown.
    pub(super) fn look(&mut self, statement: &Statement) -> Result<Flow, Failure> {
        self.fresh = false;
        let time = self.time.clone();
        self.replay_screen.show_events(false);
        // The answer is shown at once, and not queued.
        let queue = self.trace_sink.replace_queue(None);
        let result = time.block_on(confinement::bounded(async {
            time.until_idle().await;
            self.observer.execute(statement).await
        }));
        self.trace_sink.replace_queue(queue);
        self.replay_screen.show_events(true);
        result
    }

    /// Executes the steps, except those whose indexes are in `without`, until a condition of
    /// `until` holds or a step fails. Before it returns, lets all tasks run until they are idle at
    /// the current time.
    pub fn follow(
        &mut self,
        steps: &[Step],
        without: &BTreeSet<usize>,
        until: Until<'_>,
    ) -> StopReason {
        let time = self.time.clone();
        self.fresh = false;
        time.block_on(confinement::bounded(async {
            loop {
                let reason = self.next_stop(steps, without, until).await;
                time.until_idle().await;
                match reason {
                    Some(reason) => return reason,
                    // `next_stop` has run out of steps.
                    None if until.finished && self.is_done(steps) => return StopReason::Finished,
                    None => {}
                }
            }
        }))
    }

    /// Executes the steps as [`follow`](Self::follow) does, but goes on after a step that fails.
    pub(crate) fn follow_past_failures(
        &mut self,
        steps: &[Step],
        without: &BTreeSet<usize>,
        until: Until<'_>,
    ) {
        while let StopReason::Failed { .. } = self.follow(steps, without, until) {}
    }

    fn is_done(&self, steps: &[Step]) -> bool {
        self.next() >= steps.len() && self.under_way().is_none()
    }

    /// Executes steps until there is a reason to stop. Returns `None` if `until.finished` is set
    /// and the steps have run out; the caller then decides whether the run is finished.
    async fn next_stop(
        &mut self,
        steps: &[Step],
        without: &BTreeSet<usize>,
        until: Until<'_>,
    ) -> Option<StopReason> {
        loop {
            // If no step is running, begin the next one when its time comes, or wait for the stop.
            if self.under_way().is_none() {
                if without.contains(&self.next()) {
                    self.skip();
                    continue;
                }
                match steps.get(self.next()).map(|step| (step, step.at)) {
                    // A scenario line begins as soon as the previous step has ended.
                    Some((step, None)) => self.begin(step),
                    // A scenario line that is pinned to its recorded time also begins at once, if
                    // that time has come.
                    Some((step, Some(at)))
                        if step.at_once && self.delayed(at) <= self.clock.now() =>
                    {
                        self.begin(step);
                    }
                    // Any other step waits until its time, and until all tasks are idle.
                    Some((step, Some(at))) if at <= until.time => {
                        let wake_reason = self.wait(self.delayed(at), until.seen).await;
                        if matches!(wake_reason, WakeReason::Seen) {
                            return Some(StopReason::Seen);
                        }
                        // A void step originally failed to access a local file. It might succeed
                        // now, which would change the run.
                        if step.void {
                            self.skip();
                            continue;
                        }
                        self.begin(step);
                    }
                    None if until.finished => return None,
                    // No step is due before the stop.
                    _ => {
                        return Some(match self.wait(self.delayed(until.time), until.seen).await {
                            WakeReason::Seen => StopReason::Seen,
                            _ => StopReason::Reached,
                        });
                    }
                }
            }

            // A step is running. Wait until its recorded end time or until the replayer has to
            // stop, whichever comes first. `deadline` is `Some` only in the first case.
            let step = steps.get(self.next() - 1);
            let recorded_end = step.and_then(|step| step.until);
            let deadline = recorded_end.filter(|end| *end <= until.time);
            let wake_at = self.delayed(deadline.unwrap_or(until.time));
            let mut wake_reason = self.wait(wake_at, until.seen).await;

            // If the step has missed its deadline, let it overrun as far as its timeout allows.
            // Interrupt it if it is still running after that.
            if matches!(wake_reason, WakeReason::Reached)
                && let Some(step) = step
                && let Some(deadline) = deadline
            {
                wake_reason = self.overrun(deadline, step.timeout).await;
            }
            match wake_reason {
                WakeReason::Seen => return Some(StopReason::Seen),
                WakeReason::Reached if deadline.is_some() => self.interrupt(),
                WakeReason::Reached => return Some(StopReason::Reached),
                WakeReason::Done(output) => {
                    let failure = self.end(steps, *output);
                    if failure.is_some() {
                        return failure;
                    }
                    if until.finished && self.is_done(steps) {
                        return None;
                    }
                }
            }
        }
    }

    /// Lets the running step continue for up to `timeout` after `deadline`, the time in the
    /// timeline at which it should have ended. All later steps are delayed accordingly.
    async fn overrun(&mut self, deadline: Time, timeout: Duration) -> WakeReason {
        if timeout.is_zero() || self.failed_overruns_left == 0 {
            return WakeReason::Reached;
        }

        let wake_reason = self.wait(self.clock.now() + timeout, None).await;
        let succeeded = match &wake_reason {
            WakeReason::Done(output) => {
                let (_, result) = &**output;
                result.is_ok()
            }
            WakeReason::Reached | WakeReason::Seen => false,
        };
        if !succeeded {
            self.failed_overruns_left -= 1;
        }

        self.delays.push((deadline, self.clock.now().since(deadline)));
        wake_reason
    }

    /// Ends the step that was running. Returns a reason to stop if it failed.
    fn end(&mut self, steps: &[Step], (runner, flow): StepOutput) -> Option<StopReason> {
        let step = self.next() - 1;
        // `interrupt` takes the sender, so a missing sender means that the step was interrupted.
        let interrupted =
            self.under_way.as_ref().is_some_and(|running| running.interrupt.is_none());
        let ending = if interrupted { Ending::Interrupted } else { Ending::of(&flow) };
        self.played[step].end = Some((self.clock.now(), ending));
        // If an order skipped some of its servers, record the order that was really carried out.
        if let Some(narrowed) = runner.narrowed.take() {
            self.played[step].statement = Some(narrowed);
        }

        // Pass the runner's new state to the observer, and take the runner back.
        let may_bind_variables = matches!(
            self.played[step].statement,
            Some(Statement::Let { .. } | Statement::Submit(_) | Statement::TryFor { .. })
        );
        self.observer.sync_from(&runner, may_bind_variables);
        self.runner = Some(runner);
        self.under_way = None;

        match flow {
            Ok(Flow::Next) => {}
            // `quit` skips the rest of the scenario, but not the lines that were typed after it.
            Ok(Flow::Quit) => {
                while steps.get(self.next()).is_some_and(|step| step.at.is_none()) {
                    self.skip();
                }
            }
            Err(failure) => return Some(StopReason::Failed { step, failure }),
        }
        None
    }

    /// Leaves out the next step, which counts as begun and ended now.
    fn skip(&mut self) {
        let now = self.clock.now();
        self.played.push(Played { began: now, statement: None, end: Some((now, Ending::Void)) });
    }

    /// Starts a step. It makes progress whenever `wait` polls it.
    fn begin(&mut self, step: &Step) {
        let runner = self.runner.take();
        let mut runner = runner.expect("invariant: a step begins when the one before has ended");

        // Record that the step begins, and show it if it is a line of a scenario.
        self.trace_sink.begin(self.next());
        let statement =
            jangada_script::internal::parse(&step.text, runner.variables()).ok().flatten();
        self.played.push(Played { began: self.clock.now(), statement, end: None });
        runner.set_working_dir(step.file.parent().unwrap_or(Path::new("")));
        if let Some(number) = step.line {
            let text = step.text.clone();
            let comment = step.comment.clone();
            self.replay_screen.step(&jangada_script::Step { number, text, comment });
        }

        // The step runs as a future that owns the runner, and returns it even if it is interrupted.
        let (interrupt, mut interrupted) = oneshot::channel();
        let text = step.text.clone();
        // Choose how the step runs. If the cluster has no leader, a scenario line waits for one,
        // whereas a typed line fails at once. `Some` selects the former, and holds the line's
        // location as `FILE:LINE: `.
        let location = match step.line {
            Some(number) => Some(format!("{}:{number}: ", step.file.display())),
            // A typed line has a timeout only if `why` has pinned it and it succeeded originally.
            // It should succeed in this changed run, too, so let it wait for a leader.
            None if !step.timeout.is_zero() => Some(String::new()),
            None => None,
        };
        let work = Box::pin(async move {
            let carry_out = async {
                match location {
                    Some(location) => runner.run_scenario_line(&text, location).await,
                    None => runner.run_line(&text).await,
                }
            };
            let flow = tokio::select! {
                biased;
                _ = &mut interrupted => Ok(Flow::Next),
                flow = carry_out => flow,
            };
            (runner, flow)
        });
        self.under_way = Some(UnderWay { work, interrupt: Some(interrupt) });
    }

    /// Tells the running step to stop. The step ends when `wait` next polls it.
    fn interrupt(&mut self) {
        if let Some(UnderWay { interrupt, .. }) = &mut self.under_way
            && let Some(interrupt) = interrupt.take()
        {
            // The receiver lives as long as the step.
            let _ = interrupt.send(());
        }
    }

    /// Lets virtual time pass, and drives the running step if there is one. Returns when that step
    /// ends, when the time `at` is reached, or when `seen` returns `true`.
    async fn wait(&mut self, at: Time, seen: Option<&dyn Fn() -> bool>) -> WakeReason {
        let clock = self.clock;
        let time = self.time.clone();

        let step_ended = async {
            match &mut self.under_way {
                Some(step) => (&mut step.work).await,
                None => std::future::pending().await,
            }
        };

        let time_reached = async {
            clock.sleep_until(at).await;
            time.until_idle().await;
        };

        // Check the condition once for each moment, when all tasks are idle.
        let condition_met = async {
            let Some(seen) = seen else { return std::future::pending().await };
            while !seen() {
                let before = clock.now();
                // Wait for the clock to advance. No waker is registered, because this future is
                // polled at each new moment before anything else happens.
                poll_fn(|_| if clock.now() > before { Poll::Ready(()) } else { Poll::Pending })
                    .await;
                time.until_idle().await;
            }
        };

        tokio::select! {
            biased;
            output = step_ended => WakeReason::Done(Box::new(output)),
            () = time_reached => WakeReason::Reached,
            () = condition_met => WakeReason::Seen,
        }
    }
}

/// The methods of [`Replayer`] that only jangada's own crates use. They are not part of the public
/// API.
#[ext(ReplayerExt)]
pub impl Replayer {
    /// Runs a future that inspects the sandbox without changing it.
    fn inspect<T>(&self, inspection: impl Future<Output = T>) -> T {
        self.time.block_on(inspection)
    }

    /// Returns the latest file commands and their outcomes, oldest first.
    fn latest_calls(&self) -> Vec<ShownCall> {
        self.observer.latest_calls()
    }

    /// Returns each client's own view of the locks that it has asked for, by lock and by client.
    fn standings(&self) -> Vec<Standing> {
        self.observer.standings()
    }
}
