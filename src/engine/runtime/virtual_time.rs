//! Runs an actor system in virtual time, where the clock jumps from one timer to the next.
//!
//! The clock advances only while a thread *drives* the system, by calling `VirtualTime::block_on`.
//! So a run can be stopped at any moment, inspected, and continued, without changing its outcome.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

use actix_rt::SystemRunner;
use jangada_museum::Bug;
use jangada_museum::internal::replace_bug_of_run;
use jangada_net::internal::lock;

use crate::runtime::current_thread::check_outside_runtime;

/// An actor system whose virtual time passes only inside [`block_on`](Self::block_on), and stands
/// still between two calls. Dividing a run into several calls does not change it: tokio polls the
/// future of `block_on` before the tasks that are ready, so the tasks run in the same order whether
/// or not `block_on` returns in between.
pub struct VirtualTime {
    system: SystemRunner,
    idle: Arc<Mutex<IdleState>>,
    /// The deliberate bug (see `jangada-museum`) that this run has switched on. It is stored with
    /// the run because several runs can take turns on one thread, as they do for the command `why`.
    bug: Cell<Option<Bug>>,
}

/// The main future of a run, with its type erased to reduce the amount of compiled code. tokio's
/// scheduler is compiled anew for each type of future that it blocks on, and the program and its
/// tests have hundreds of such types.
pub(super) type Main<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// Erases the type of a future. The returned future writes the result of `main` to `output`.
pub(super) fn erase<'a, T>(
    main: impl Future<Output = T> + 'a,
    output: &'a mut Option<T>,
) -> Main<'a> {
    // Box `main` first, because it may be large. The async block below would otherwise reserve
    // space for it twice: as a captured variable, and as the future that is being awaited.
    let main = Box::pin(main);
    Box::pin(async { *output = Some(main.await) })
}

/// Runs `main` with `run_bug` switched on, which is one of the deliberate bugs of `jangada-museum`.
///
/// The active bug is a setting of the thread, so this function swaps it with `run_bug` for the
/// duration of the call. Afterwards, `run_bug` holds whichever bug the run left switched on, and
/// the thread has its previous bug again.
pub(super) fn block_on_with_bug(
    system: &SystemRunner,
    run_bug: &Cell<Option<Bug>>,
    main: Main<'_>,
) {
    /// Swaps the bugs back when it is dropped, even after a panic.
    struct SwapBack<'a>(&'a Cell<Option<Bug>>);

    impl Drop for SwapBack<'_> {
        fn drop(&mut self) {
            self.0.set(replace_bug_of_run(self.0.get()));
        }
    }

    run_bug.set(replace_bug_of_run(run_bug.get()));
    let _swap_back = SwapBack(run_bug);
    system.block_on(main);
}

/// Lets one task wait until the runtime is idle.
#[derive(Default)]
struct IdleState {
    /// The task that is waiting.
    waiting: Option<Waker>,
    /// How many times the runtime has become idle while a task was waiting.
    idle_count: u64,
}

thread_local! {
    /// The idle state of the system whose `VirtualTime::block_on` this thread is currently inside.
    static DRIVEN: RefCell<Option<Arc<Mutex<IdleState>>>> = const { RefCell::new(None) };
}

#[cfg(feature = "virtual-time")]
fn with_paused_clock() -> io::Result<tokio::runtime::Builder> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.start_paused(true);
    Ok(builder)
}

#[cfg(not(feature = "virtual-time"))]
fn with_paused_clock() -> io::Result<tokio::runtime::Builder> {
    Err(io::Error::other("virtual time needs the feature `virtual-time` of jangada-engine"))
}

impl VirtualTime {
    /// Starts a system at time zero.
    ///
    /// # Errors
    /// If the runtime cannot be created, for example inside another runtime.
    pub fn start() -> io::Result<Self> {
        check_outside_runtime()?;
        let idle = Arc::<Mutex<IdleState>>::default();
        let idle_for_hook = idle.clone();
        let runtime = with_paused_clock()?
            // Enable timers but not I/O. A run gets no outside input, and polling for I/O would
            // cost system calls.
            .enable_time()
            // Tokio calls this hook when no task is ready. If the hook wakes a task, that task runs
            // before the clock advances.
            .on_thread_park(move || {
                let idle = &mut *lock(&idle_for_hook);
                if let Some(waker) = idle.waiting.take() {
                    idle.idle_count += 1;
                    waker.wake();
                }
            })
            .build()?;
        Ok(Self { system: actix_rt::System::with_tokio_rt(|| runtime), idle, bug: Cell::new(None) })
    }

    /// Lets time pass until `main` has completed.
    pub fn block_on<T>(&self, main: impl Future<Output = T>) -> T {
        let mut output = None;
        DRIVEN.set(Some(self.idle.clone()));
        block_on_with_bug(&self.system, &self.bug, erase(main, &mut output));
        DRIVEN.set(None);
        output.expect("invariant: the future has completed")
    }

    /// Returns whether this thread is inside [`block_on`](Self::block_on).
    pub(crate) fn is_driven() -> bool {
        DRIVEN.with_borrow(Option::is_some)
    }

    /// Waits until no task has anything left to do at the current virtual time. At that point, the
    /// caller can inspect the actors with read-only messages without affecting the rest of the run.
    ///
    /// Only one task can wait at a time: a second waiter replaces the first.
    pub async fn until_idle(&self) {
        Self::wait_for_idle(&self.idle).await;
    }

    /// Waits as [`until_idle`](Self::until_idle) does, for the system in which it is called. In
    /// real time it returns at once.
    pub async fn settle() {
        if let Some(idle) = DRIVEN.with_borrow(Clone::clone) {
            Self::wait_for_idle(&idle).await;
        }
    }

    /// Waits until the runtime next becomes idle, counting from the first poll of this future.
    async fn wait_for_idle(state: &Mutex<IdleState>) {
        let mut target_count = None;
        poll_fn(|cx| {
            let idle = &mut *lock(state);
            let target = *target_count.get_or_insert(idle.idle_count + 1);
            if idle.idle_count >= target {
                return Poll::Ready(());
            }
            idle.waiting = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }
}
