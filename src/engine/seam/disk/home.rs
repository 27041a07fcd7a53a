//! Provides the *home* of an on-disk state machine: its directory, and the place where its worker
//! runs. The *worker* (`worker.rs`) owns the machine, and executes the jobs that the state machine
//! actor gives it.
//!
//! A real server starts a thread for the worker. A sandbox or a simulated process runs each job
//! inline, on the actor's thread, so that the run stays repeatable.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::rc::{Rc, Weak};
use std::sync::{Arc, OnceLock};
use std::thread::ThreadId;

use actix::{Recipient, System};
use tokio::sync::mpsc;
use tokio::task::LocalSet;
use uuid::Uuid;

use super::worker::{Job, Report, Worker};
use super::{MachineOpener, Spawner};
use crate::runtime::panic::last_panic_message;

/// Where a server's state machine is stored, and where its worker runs.
#[derive(Debug)]
pub(crate) enum MachineHome {
    /// The worker runs on its own thread. The fields are:
    ///
    /// - the directory. The thread holds a clone of this `Arc` for as long as it uses the
    ///   directory;
    /// - the cell in which the thread stores its ID;
    /// - the function that starts the thread.
    Directory(Arc<Path>, Arc<OnceLock<ThreadId>>, Spawner),
    /// In a process without threads, where jobs run inline.
    Inline(Rc<SandboxHome>),
    /// In a sandbox, where jobs run inline and the supervisor owns the home.
    Sandbox(Weak<SandboxHome>),
}

/// The worker and the directory of a state machine whose jobs run inline.
///
/// In a sandbox, the supervisor owns this value, for two reasons. The directory outlives the
/// server. And a crash must close the machine at once, because the restarted server may open it
/// before the old actor has ended.
#[derive(Default)]
pub(crate) struct SandboxHome {
    worker: RefCell<Option<Worker>>,
    /// The machine's directory. If there is none when the machine is opened, a temporary directory
    /// is created.
    directory: RefCell<Option<Box<dyn AsRef<Path>>>>,
}

/// The handle through which the actor gives jobs to its worker.
pub(crate) enum Runner {
    /// The channel to the worker thread. The actor sends a job only when the previous one is done,
    /// so the channel holds at most one job, plus a [`Job::MarkDiverged`]. Dropping it makes the
    /// thread close the machine.
    Thread(mpsc::UnboundedSender<Job>),
    /// The home of a worker whose jobs run on the actor's thread.
    Inline(Weak<SandboxHome>),
}

crate::impl_debug!(SandboxHome);

impl MachineHome {
    /// Creates a home in `directory` whose jobs run inline.
    pub(crate) fn inline(directory: &Path) -> Self {
        let directory = RefCell::new(Some(Box::new(directory.to_owned()) as _));
        Self::Inline(Rc::new(SandboxHome { worker: RefCell::default(), directory }))
    }

    /// Opens the state machine. Returns the handle for running jobs, and the reports that an inline
    /// worker has produced while opening. A worker thread sends its reports to `actor` instead.
    pub(crate) fn open(
        &self,
        opener: Arc<dyn MachineOpener>,
        cluster: Uuid,
        actor: Recipient<Report>,
    ) -> Result<(Runner, Vec<Report>), String> {
        match self {
            Self::Directory(directory, thread_id, spawn) => {
                let (sender, mut receiver) = mpsc::unbounded_channel();
                let directory = Arc::clone(directory);
                let thread_id = Arc::clone(thread_id);
                let runtime = tokio::runtime::Handle::current();
                let system = System::try_current();

                let thread_main = move || {
                    // Enter the server's runtime and a `LocalSet`, so that the state machine can
                    // spawn tasks here as it can on the server's thread. Local tasks run while this
                    // thread waits for the next job. The jobs themselves run outside `block_on`, so
                    // that they may block.
                    let _runtime = runtime.enter();
                    let local = LocalSet::new();
                    let _local = local.enter();
                    if let Some(system) = system {
                        System::set_current(system);
                    }

                    // Serve jobs until the actor ends, and report an error or a panic to it.
                    let jobs =
                        std::iter::from_fn(|| runtime.block_on(local.run_until(receiver.recv())));
                    thread_id.get_or_init(|| std::thread::current().id());
                    let serve_jobs = || serve(&*opener, &directory, cluster, jobs, &actor);
                    match catch_unwind(AssertUnwindSafe(serve_jobs)) {
                        Ok(Ok(())) => {}
                        Ok(Err(reason)) => actor.do_send(Report::Failed(reason)),
                        Err(_) => actor.do_send(Report::Panicked(last_panic_message())),
                    }
                };

                spawn("jangada-machine", Box::new(thread_main))
                    .map_err(|error| format!("cannot start its worker thread: {error}"))?;
                Ok((Runner::Thread(sender), Vec::new()))
            }
            // `Inline` differs from `Sandbox` only in who owns the home.
            Self::Inline(home) => Self::Sandbox(Rc::downgrade(home)).open(opener, cluster, actor),
            Self::Sandbox(weak) => {
                let home = weak.upgrade().ok_or("the sandbox has ended")?;
                Ok((Runner::Inline(weak.clone()), home.open(&*opener, cluster)?))
            }
        }
    }

    /// Returns the function that starts further threads, if the process uses threads.
    pub(crate) fn spawner(&self) -> Option<Spawner> {
        if let Self::Directory(.., spawn) = self { Some(*spawn) } else { None }
    }

    /// Returns whether the worker thread still has the machine open, which is the case while the
    /// thread holds its clone of the path.
    pub(crate) fn is_in_use(&self) -> bool {
        matches!(self, Self::Directory(directory, ..) if Arc::strong_count(directory) > 1)
    }
}

/// Opens the machine, and runs jobs until the actor has ended.
fn serve(
    opener: &dyn MachineOpener,
    directory: &Path,
    cluster: Uuid,
    jobs: impl Iterator<Item = Job>,
    actor: &Recipient<Report>,
) -> Result<(), String> {
    // The callback returns `false` once the actor has ended, which makes the worker stop early.
    let mut report = |report| {
        actor.do_send(report);
        actor.connected()
    };
    let mut worker = Worker::new(opener.open(directory, cluster)?, &mut report);
    for job in jobs {
        worker = worker.run(job, &mut report)?;
    }
    worker.close();
    Ok(())
}

/// Returns a report callback for an inline worker. The callback appends each report to `reports`,
/// and returns `true` to let the worker continue.
fn collect(reports: &mut Vec<Report>) -> impl FnMut(Report) -> bool {
    |report| {
        reports.push(report);
        true
    }
}

impl SandboxHome {
    /// Opens the machine, and returns the new worker's first reports. A machine that is still open
    /// is closed first, as in a crash.
    fn open(&self, opener: &dyn MachineOpener, cluster: Uuid) -> Result<Vec<Report>, String> {
        self.close_without_commit();
        let directory = &mut *self.directory.borrow_mut();
        let directory = match directory {
            Some(directory) => directory,
            None => directory.insert(opener.temporary_directory()?),
        };

        let machine = opener.open((**directory).as_ref(), cluster)?;
        let mut reports = Vec::new();
        self.worker.replace(Some(Worker::new(machine, &mut collect(&mut reports))));
        Ok(reports)
    }

    /// Runs a job, and returns its reports. If the job fails, the machine stays closed.
    fn run(&self, job: Job) -> Vec<Report> {
        let mut reports = Vec::new();
        let Some(worker) = self.worker.take() else { return reports };
        let result = worker.run(job, &mut collect(&mut reports));
        match result {
            Ok(worker) => drop(self.worker.replace(Some(worker))),
            Err(reason) => reports.push(Report::Failed(reason)),
        }
        reports
    }

    /// Closes the machine. If `orderly`, it commits first. Otherwise it loses its uncommitted
    /// changes, as in a crash.
    pub(crate) fn close(&self, orderly: bool) {
        let worker = self.worker.take();
        if orderly && let Some(worker) = worker {
            worker.close();
        }
    }

    fn close_without_commit(&self) {
        self.close(false);
    }

    /// Closes the machine without a commit, and drops its directory. Dropping a temporary directory
    /// removes it.
    pub(crate) fn destroy(&self) {
        self.close_without_commit();
        self.directory.take();
    }
}

impl Runner {
    /// Starts a job. Returns the reports of a job that ran inline; a thread sends its reports
    /// later.
    pub(crate) fn run(&self, job: Job) -> Vec<Report> {
        match self {
            Self::Thread(jobs) => {
                // If the thread has ended, it has already reported why.
                let _ = jobs.send(job);
                Vec::new()
            }
            Self::Inline(home) => home.upgrade().map(|home| home.run(job)).unwrap_or_default(),
        }
    }

    /// Calls `inspect` with the worker. Returns `None` unless the worker is open and runs inline.
    pub(crate) fn look<T>(&self, inspect: impl FnOnce(&Worker) -> T) -> Option<T> {
        let Self::Inline(home) = self else { return None };
        home.upgrade()?.worker.borrow().as_ref().map(inspect)
    }
}
