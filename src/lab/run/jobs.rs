//! Jobs are the commands and simulated clients that run in the background. This module starts and
//! counts them, and keeps their failures until a statement waits for them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use jangada_raft::Time;
use jangada_script::internal::FileCall;

use super::caller::Caller;
use super::failure::Failure;
use super::record::CommandOutcome;

/// The maximum number of jobs that can run at the same time.
const MAX_RUNNING: usize = 64;
/// The maximum number of failure messages that are kept until a statement waits for the jobs.
/// Further failures are only counted.
const MAX_FAILURES: usize = 10;

/// Checks that this thread can run commands in the background.
pub(super) fn check_local_set() -> Result<(), Failure> {
    let advice = "only a runner inside `actors::run` or a `LocalSet` can work in the background";
    if jangada_engine::internal::has_local_set() {
        Ok(())
    } else {
        Err(Failure::Other(advice.to_owned()))
    }
}

/// The commands and simulated clients that one runner has started in the background.
#[derive(Default)]
pub(super) struct Jobs {
    state: Rc<RefCell<JobState>>,
    /// How many jobs have been started, which is also the number of the latest job.
    started: u64,
    /// The time at which the last simulated client is scheduled to stop.
    clients_end: Time,
}

/// The state that the jobs' tasks update.
#[derive(Default)]
struct JobState {
    running: usize,
    /// How many jobs have failed since the last call of `check_failures`.
    failed: usize,
    /// The messages of the first `MAX_FAILURES` of those jobs.
    failures: Vec<String>,
}

impl Jobs {
    /// Starts a command in the background, and sets `outcome` when the command has ended.
    ///
    /// If `expected` is given, any other outcome is a failure. `place` is the location of the
    /// statement, as `FILE:LINE: `, and becomes the prefix of the failure's message.
    pub(super) fn start(
        &mut self,
        caller: Caller,
        call: FileCall,
        expected: Option<CommandOutcome>,
        outcome: Rc<Cell<CommandOutcome>>,
        place: &str,
    ) -> Result<(), Failure> {
        let number = self.register()?;
        let state = self.state.clone();
        let place = place.to_owned();
        actix_rt::spawn(async move {
            let caller = Caller { number, ..caller };
            let done = caller.call(&call.command).await;
            outcome.set(CommandOutcome::of(&done));

            // Show the result as soon as the command ends.
            let text = match &done {
                Ok(result) if expected == Some(CommandOutcome::Unknown) => {
                    format!("`{call}` was carried out: {result}")
                }
                // A custom state machine's reply does not name its request, so show the call too.
                Ok(result) if call.command.is_for_machine() => format!("`{call}`: {result}"),
                Ok(result) => result.clone(),
                Err(failure) => format!("`{call}`: {failure}"),
            };
            caller.screen.info(&format!("[{number}] {text}"));

            // Keep an unexpected outcome until a statement waits for the jobs.
            let state = &mut *state.borrow_mut();
            state.running -= 1;
            if expected.is_some_and(|expected| outcome.get() != expected) {
                state.failed += 1;
                if state.failures.len() < MAX_FAILURES {
                    let advice = match outcome.get() {
                        CommandOutcome::Unknown => {
                            "; if that is intended, begin the line with `& expect unknown`"
                        }
                        _ => "",
                    };
                    state.failures.push(format!("{place}in the background, {text}{advice}"));
                }
            }
        });
        Ok(())
    }

    /// Spawns a job that has no result to report, such as a simulated client. The caller must have
    /// called `register` for the job.
    pub(super) fn spawn(&self, job: impl Future<Output = ()> + 'static) {
        let state = self.state.clone();
        // Box the future. A simulated client's future is large, and spawning would otherwise copy
        // it several times.
        let job = Box::pin(job);
        actix_rt::spawn(async move {
            job.await;
            state.borrow_mut().running -= 1;
        });
    }

    /// Counts a new job as running, and returns its number. The caller must then start the job,
    /// because only the job's end decrements the count.
    pub(super) fn register(&mut self) -> Result<u64, Failure> {
        check_local_set()?;
        if self.state.borrow().running == MAX_RUNNING {
            let message = format!(
                "{MAX_RUNNING} commands and clients run in the background already, which is the \
                 limit; `wait jobs` waits for them"
            );
            return Err(Failure::Other(message));
        }
        self.started += 1;
        self.state.borrow_mut().running += 1;
        Ok(self.started)
    }

    /// Records that some simulated clients will run until `clients_end`.
    pub(super) fn extend_clients_end(&mut self, clients_end: Time) {
        self.clients_end = self.clients_end.max(clients_end);
    }

    /// Returns the time at which the last simulated client is scheduled to stop.
    pub(super) fn clients_end(&self) -> Time {
        self.clients_end
    }

    pub(super) fn running(&self) -> usize {
        self.state.borrow().running
    }

    /// Fails if any job has failed since the last call. Each failure is reported only once.
    pub(super) fn check_failures(&self) -> Result<(), Failure> {
        let state = &mut *self.state.borrow_mut();
        let failed = std::mem::take(&mut state.failed);
        let failures = std::mem::take(&mut state.failures);
        if failed == 0 {
            return Ok(());
        }
        let mut message = failures.join("\n");
        if failed > failures.len() {
            message.push_str(&format!("\nand {} more", failed - failures.len()));
        }
        Err(Failure::Other(message))
    }
}
