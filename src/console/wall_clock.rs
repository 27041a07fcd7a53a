//! Gives a session in virtual time what it needs from real time: it slows `play` down to a pace
//! that a person can follow, and notices Ctrl-C.
//!
//! The *pace* is the number of virtual seconds per real second. `play` advances in short *slices*,
//! and sleeps before each. At a pace of 2, it advances by 40 virtual ms every 20 real ms.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::time::Instant;

/// A real-time runtime, separate from the cluster's virtual one, and its Ctrl-C flag.
pub(super) struct WallClock {
    runtime: Runtime,
    interrupted: Arc<AtomicBool>,
}

/// Paces `play`: it releases one slice of virtual time per slice of real time.
pub(super) struct Pacer {
    /// The real time at which the latest slice was due.
    due: Instant,
    real_slice: Duration,
    virtual_slice: Duration,
}

/// The real duration of a slice. At a very slow pace it is longer, to reach `MIN_VIRTUAL_SLICE`.
const SLICE: Duration = Duration::from_millis(20);
/// The shortest virtual time of a slice: the resolution of the virtual clock.
const MIN_VIRTUAL_SLICE: Duration = Duration::from_millis(1);

impl WallClock {
    /// Installs a Ctrl-C handler if the session is `interactive`. Otherwise Ctrl-C ends the
    /// process, as usual in a pipe.
    ///
    /// # Errors
    /// If a runtime cannot be created.
    pub(super) fn new(interactive: bool) -> io::Result<Self> {
        jangada_engine::internal::check_outside_runtime()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let interrupted = Arc::<AtomicBool>::default();
        if interactive {
            let flag = interrupted.clone();
            runtime.spawn(async move {
                while tokio::signal::ctrl_c().await.is_ok() {
                    flag.store(true, Ordering::Relaxed);
                }
            });
        }
        let wall_clock = Self { runtime, interrupted };
        // Let the listener run once, so that it installs the signal handler.
        wall_clock.poll_ctrl_c();
        Ok(wall_clock)
    }

    /// Waits for something outside of the cluster, in real time.
    pub(super) fn block_on<T>(&self, main: impl Future<Output = T>) -> T {
        self.runtime.block_on(main)
    }

    /// Returns whether Ctrl-C was pressed since the last call.
    pub(super) fn take_interrupt(&self) -> bool {
        self.poll_ctrl_c();
        self.interrupted.swap(false, Ordering::Relaxed)
    }

    /// Runs the Ctrl-C listener, which makes progress only inside `block_on`. That takes several
    /// yields: the listener must first be woken, and then receive the signal.
    fn poll_ctrl_c(&self) {
        self.runtime.block_on(async {
            for _ in 0..3 {
                tokio::task::yield_now().await;
            }
        });
    }

    /// Returns the pacer for this pace, or `None` if time passes as fast as possible.
    pub(super) fn pacer(&self, pace: Option<f64>) -> Option<Pacer> {
        let pace = pace?;
        let real_slice = SLICE.max(MIN_VIRTUAL_SLICE.div_f64(pace));
        let now = self.runtime.block_on(async { Instant::now() });
        Some(Pacer { due: now, real_slice, virtual_slice: real_slice.mul_f64(pace) })
    }
}

impl Pacer {
    /// Sleeps until the next slice is due. Returns how much virtual time that slice covers.
    pub(super) fn wait(&mut self, wall_clock: &WallClock) -> Duration {
        self.due += self.real_slice;
        // A timer must be created inside the runtime it belongs to.
        wall_clock.block_on(async { tokio::time::sleep_until(self.due).await });
        self.virtual_slice
    }
}
