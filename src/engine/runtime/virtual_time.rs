//! In virtual time, the clock of an actor system jumps from timer to timer, and only while its
//! owner drives it. So a run can be stopped at any moment, looked at, and continued without being
//! changed.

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
/// it stops there or not.
pub struct VirtualTime {
    system: SystemRunner,
    idle: Arc<Mutex<IdleState>>,
    /// The deliberate bug (see `jangada-museum`) that this run has switched on. It is stored with
    /// the run because several runs can take turns on one thread, as they do for the command `why`.
    bug: Cell<Option<Bug>>,
}

/// A future whose type is hidden. tokio's scheduler is compiled anew for each type of future that it
/// blocks on, and the program and its tests have hundreds of them.
pub(super) type Main<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// Hides the type of a future. It writes its result to `output` instead of returning it.
pub(super) fn erase<'a, T>(
    main: impl Future<Output = T> + 'a,
    output: &'a mut Option<T>,
) -> Main<'a> {
    // Without this box, the block below would have room for two copies of a large future.
    let main = Box::pin(main);
    Box::pin(async { *output = Some(main.await) })
}

/// Runs `main` with the deliberate bug in `kept` switched on. Afterwards, `kept` holds whichever
/// bug the run left on, and the thread's previous bug is restored.
pub(super) fn block_on_with_bug(system: &SystemRunner, kept: &Cell<Option<Bug>>, main: Main<'_>) {
    /// Swaps the bugs back when it is dropped, even after a panic.
    struct SwapBack<'a>(&'a Cell<Option<Bug>>);

    impl Drop for SwapBack<'_> {
        fn drop(&mut self) {
            self.0.set(replace_bug_of_run(self.0.get()));
        }
    }

    kept.set(replace_bug_of_run(kept.get()));
    let _swap_back = SwapBack(kept);
    system.block_on(main);
}

/// Lets one task wait until the runtime is idle.
#[derive(Default)]
struct IdleState {
    /// The task that is waiting.
    waiting: Option<Waker>,
    /// How many times the runtime has become idle while a task was waiting.
    reached: u64,
}

thread_local! {
    /// The state of the system that this thread drives, if it drives one in virtual time.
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
        let hook = idle.clone();
        let runtime = with_paused_clock()?
            // Without I/O: nothing comes from outside, and polling for it would take system calls.
            .enable_time()
            // Called when no task is ready. If this wakes one, time does not advance.
            .on_thread_park(move || {
                let idle = &mut *lock(&hook);
                if let Some(waker) = idle.waiting.take() {
                    idle.reached += 1;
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

    /// Whether this thread is inside [`block_on`](Self::block_on).
    pub(crate) fn is_driven() -> bool {
        DRIVEN.with_borrow(Option::is_some)
    }

    /// Waits until nothing is left to do at the current time. Looking at the actors then, with
    /// messages that change nothing, does not affect the rest of the run. Only one task can wait at
    /// a time: a second one replaces the first.
    pub async fn until_idle(&self) {
        Self::idle(&self.idle).await;
    }

    /// Waits as [`until_idle`](Self::until_idle) does, for the system in which it is called. In
    /// real time it returns at once.
    pub async fn settle() {
        if let Some(idle) = DRIVEN.with_borrow(Clone::clone) {
            Self::idle(&idle).await;
        }
    }

    async fn idle(state: &Mutex<IdleState>) {
        let mut awaited = None;
        poll_fn(|cx| {
            let idle = &mut *lock(state);
            let awaited = *awaited.get_or_insert(idle.reached + 1);
            if idle.reached >= awaited {
                return Poll::Ready(());
            }
            idle.waiting = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }
}
