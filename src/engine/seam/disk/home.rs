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
    /// In this directory, with a worker thread that the spawner starts. The thread holds a clone of
    /// the path for as long as it uses the directory, and stores its ID in the `OnceLock`.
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
    /// Created when a machine needs it.
    directory: RefCell<Option<Box<dyn AsRef<Path>>>>,
}

/// The handle through which the actor gives jobs to its worker.
pub(crate) enum Runner {
    /// The channel to the worker thread. The actor sends a job only when the previous one is done,
    /// so the channel holds at most one job, plus a [`Job::MarkDiverged`]. Dropping it makes the
    /// thread close the machine.
    Thread(mpsc::UnboundedSender<Job>),
    Inline(Weak<SandboxHome>),
}

crate::impl_debug!(SandboxHome);

impl MachineHome {
    pub(crate) fn inline(directory: &Path) -> Self {
        let directory = RefCell::new(Some(Box::new(directory.to_owned()) as _));
        Self::Inline(Rc::new(SandboxHome { worker: RefCell::default(), directory }))
    }

    /// Opens the state machine, and returns the reports that are available immediately. A worker
    /// thread sends its reports to `actor` instead.
    pub(crate) fn open(
        &self,
        opener: Arc<dyn MachineOpener>,
        cluster: Uuid,
        actor: Recipient<Report>,
    ) -> Result<(Runner, Vec<Report>), String> {
        match self {
            Self::Directory(directory, thread, spawn) => {
                let (sender, mut jobs) = mpsc::unbounded_channel();
                let directory = Arc::clone(directory);
                let thread = Arc::clone(thread);
                let runtime = tokio::runtime::Handle::current();
                let system = System::try_current();

                let work = move || {
                    // A state machine may spawn tasks, as it can on the thread of its server. Local
                    // tasks run between two jobs. The jobs run outside the runtime, so that they
                    // may block.
                    let _runtime = runtime.enter();
                    let local = LocalSet::new();
                    let _local = local.enter();
                    if let Some(system) = system {
                        System::set_current(system);
                    }

                    // Serve jobs until the actor ends, and report an error or a panic to it.
                    let jobs =
                        std::iter::from_fn(|| runtime.block_on(local.run_until(jobs.recv())));
                    thread.get_or_init(|| std::thread::current().id());
                    let work = || serve(&*opener, &directory, cluster, jobs, &actor);
                    match catch_unwind(AssertUnwindSafe(work)) {
                        Ok(Ok(())) => {}
                        Ok(Err(reason)) => actor.do_send(Report::Failed(reason)),
                        Err(_) => actor.do_send(Report::Panicked(last_panic_message())),
                    }
                };

                spawn("jangada-machine", Box::new(work))
                    .map_err(|error| format!("cannot start its worker thread: {error}"))?;
                Ok((Runner::Thread(sender), Vec::new()))
            }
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

    /// Whether a thread still has the machine open.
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

/// Returns a function that collects reports.
fn collect(reports: &mut Vec<Report>) -> impl FnMut(Report) -> bool {
    |report| {
        reports.push(report);
        true
    }
}

impl SandboxHome {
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

    /// Removes the directory.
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

    /// Calls `look` with the worker. Returns `None` unless the worker is open and runs inline.
    pub(crate) fn look<T>(&self, look: impl FnOnce(&Worker) -> T) -> Option<T> {
        let Self::Inline(home) = self else { return None };
        home.upgrade()?.worker.borrow().as_ref().map(look)
    }
}
