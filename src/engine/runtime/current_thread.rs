//! Finds out what kind of runtime the calling thread has, so that the library can return an error
//! where tokio would panic.
//!
//! Tokio panics if a task that is not `Send` has no `LocalSet`, or if a runtime is started within
//! another, and it has no function that checks for either case in advance.

use std::task::{Context, Poll, Waker};
use std::{io, thread};

use actix_rt::Arbiter;
use tokio::runtime::Handle;
use tokio::task::coop::{has_budget_remaining, poll_proceed};

use super::panic::catch_panics;

/// Whether this thread has an actor system.
pub(crate) fn has_actor_system() -> bool {
    Arbiter::try_current().is_some_and(|arbiter| arbiter.alive())
}

/// Whether the clock of this thread's runtime is another than that of all other threads.
#[expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "it is only compared")]
pub(crate) fn has_own_clock() -> bool {
    let before = std::time::Instant::now();
    let now = tokio::time::Instant::now().into_std();
    !(before..=std::time::Instant::now()).contains(&now)
}

/// Whether a runtime is running the caller. Having a handle is not enough: so has a thread of
/// `spawn_blocking`, which may start a runtime.
pub fn is_in_runtime() -> bool {
    Handle::try_current().is_ok_and(|runtime| {
        // The attempt fails only for a task that has opted out of its budget. A guard that is
        // dropped during a panic must not make it: the panic hook cannot be set then.
        let attempt = || try_quietly(|| runtime.block_on(async {}));
        has_budget() || thread::panicking() || attempt().is_none()
    })
}

/// Checks that a runtime can be started on this thread.
///
/// # Errors
/// If one is running the caller.
pub fn check_outside_runtime() -> io::Result<()> {
    const ADVICE: &str = "this call starts its own async runtime, so it cannot run inside another \
        one, such as that of `#[tokio::main]`; call it in `spawn_blocking`, or on a separate \
        thread";
    if is_in_runtime() { Err(io::Error::other(ADVICE)) } else { Ok(()) }
}

/// Calls a function of tokio that panics where it cannot work, and returns `None` then, without a
/// message. A program whose panics abort still ends, with tokio's message.
pub(crate) fn try_quietly<T>(attempt: impl FnOnce() -> T) -> Option<T> {
    catch_panics(true, attempt).0
}

/// Whether tokio limits the work of the caller, as it does for every future that it polls.
fn has_budget() -> bool {
    let mut context = Context::from_waker(Waker::noop());
    let mut borrowed = Vec::new();
    while has_budget_remaining()
        && borrowed.len() <= usize::from(u8::MAX)
        && let Poll::Ready(unit) = poll_proceed(&mut context)
    {
        borrowed.push(unit);
    }
    let is_used_up = !has_budget_remaining();
    // Each restores the budget as it found it.
    for guard in borrowed.into_iter().rev() {
        drop(guard);
    }
    is_used_up
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Builder;
    use tokio::task::coop::unconstrained;

    use super::*;

    #[test]
    fn a_handle_alone_is_no_running_runtime() {
        let runtime = Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            assert!(has_budget() && has_budget_remaining());
            unconstrained(async { assert!(!has_budget() && is_in_runtime()) }).await;
        });
        let _entered = runtime.enter();
        assert!(!is_in_runtime());
    }

    #[test]
    fn a_paused_clock_is_told_from_the_real_one() {
        for paused in [true, false] {
            let runtime = Builder::new_current_thread().enable_time().start_paused(paused).build();
            let own = runtime.unwrap().block_on(async {
                tokio::time::sleep(std::time::Duration::from_secs(3600 * u64::from(paused))).await;
                has_own_clock()
            });
            assert_eq!(own, paused);
        }
    }
}
