//! Provides the directory of an on-disk state machine, and runs its worker. A real server starts a
//! thread for the worker. A sandbox or a simulated process runs each job at once, so that the run
//! stays repeatable.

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

/// Where the machine of a server is.
#[derive(Debug)]
pub(crate) enum MachineHome {
    /// In this directory. The worker's thread has a clone for as long as it uses it, and tells
    /// which thread it is.
    Directory(Arc<Path>, Arc<OnceLock<ThreadId>>, Spawner),
    /// In a process without threads.
    Inline(Rc<SandboxHome>),
    Sandbox(Weak<SandboxHome>),
}

/// The machine of a server of a sandbox. The supervisor owns it, because the directory outlives the
/// server, and a crash must close the machine at once: the next incarnation may open it before the
/// actor has ended.
#[derive(Default)]
pub(crate) struct SandboxHome {
    worker: RefCell<Option<Worker>>,
    /// Created when a machine needs it.
    directory: RefCell<Option<Box<dyn AsRef<Path>>>>,
}

/// The way to a worker.
pub(crate) enum Runner {
    /// The actor sends the next job when the last is done, so this has one at most, and a
    /// [`Job::MarkDiverged`]. The thread closes the machine when this is dropped.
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

    /// Returns what starts further threads, if the process has any.
    pub(crate) fn spawner(&self) -> Option<Spawner> {
        if let Self::Directory(.., spawn) = self { Some(*spawn) } else { None }
    }

    /// Whether a thread still has the machine open.
    pub(crate) fn is_in_use(&self) -> bool {
        matches!(self, Self::Directory(directory, ..) if Arc::strong_count(directory) > 1)
    }
}

/// Does jobs until the actor has ended.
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
        self.close(false);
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
        let done = self.worker.take().map(|worker| worker.run(job, &mut collect(&mut reports)));
        match done.transpose() {
            Ok(worker) => drop(self.worker.replace(worker)),
            Err(reason) => reports.push(Report::Failed(reason)),
        }
        reports
    }

    /// Closes the machine. Unless that is `orderly`, it loses what it has not committed.
    pub(crate) fn close(&self, orderly: bool) {
        if let Some(worker) = self.worker.take().filter(|_| orderly) {
            worker.close();
        }
    }

    /// Removes the directory.
    pub(crate) fn destroy(&self) {
        self.close(false);
        self.directory.take();
    }
}

impl Runner {
    /// Begins a job. Returns what is to be reported at once.
    pub(crate) fn run(&self, job: Job) -> Vec<Report> {
        match self {
            Self::Thread(jobs) => {
                // A thread that has ended has reported why.
                let _ = jobs.send(job);
                Vec::new()
            }
            Self::Inline(home) => home.upgrade().map(|home| home.run(job)).unwrap_or_default(),
        }
    }

    /// Looks at the worker, which is possible only in a sandbox.
    pub(crate) fn look<T>(&self, look: impl FnOnce(&Worker) -> T) -> Option<T> {
        let Self::Inline(home) = self else { return None };
        home.upgrade()?.worker.borrow().as_ref().map(look)
    }
}
