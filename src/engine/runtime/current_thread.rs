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

/// Returns whether this thread has an actor system.
pub(crate) fn has_actor_system() -> bool {
    Arbiter::try_current().is_some_and(|arbiter| arbiter.alive())
}

/// Returns whether this thread's tokio clock differs from the system's monotonic clock, as it does
/// in virtual time.
#[expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "it is only compared")]
pub(crate) fn has_own_clock() -> bool {
    // If tokio uses the system's clock, its reading lies between the two others.
    let before = std::time::Instant::now();
    let tokio_now = tokio::time::Instant::now().into_std();
    let after = std::time::Instant::now();
    !(before..=after).contains(&tokio_now)
}

/// Returns whether the caller is being run by a tokio runtime. A runtime handle alone does not
/// prove that: a `spawn_blocking` thread also has one, and yet may start a runtime.
pub fn is_in_runtime() -> bool {
    Handle::try_current().is_ok_and(|runtime| {
        // Tokio normally gives each task a cooperative scheduling budget.
        if has_budget() {
            return true;
        }

        // The test below needs a panic hook, which cannot be set during a panic (for example in a
        // guard's `drop`). Assume a runtime in that case.
        if thread::panicking() {
            return true;
        }

        // A task can opt out of its budget. To detect such a task, try `block_on`, which panics
        // inside a runtime.
        try_quietly(|| runtime.block_on(async {})).is_none()
    })
}

/// Checks that a runtime can be started on this thread.
///
/// # Errors
/// If the caller is already inside a runtime.
pub fn check_outside_runtime() -> io::Result<()> {
    const ADVICE: &str = "this call starts its own async runtime, so it cannot run inside another \
        one, such as that of `#[tokio::main]`; call it in `spawn_blocking`, or on a separate \
        thread";
    if is_in_runtime() { Err(io::Error::other(ADVICE)) } else { Ok(()) }
}

/// Calls a tokio function that panics in the wrong context. If it panics, returns `None` and prints
/// nothing. A program built with `panic = "abort"` still aborts, with tokio's message.
pub(crate) fn try_quietly<T>(attempt: impl FnOnce() -> T) -> Option<T> {
    let is_quiet = true;
    let (result, _panic) = catch_panics(is_quiet, attempt);
    result
}

/// Returns whether the caller has a cooperative scheduling budget, as does every future that tokio
/// polls.
///
/// Tokio has no direct query for this. But a budget has at most `u8::MAX` units, so this function
/// tries to use them all up, and then gives them back. If the units never run out, there is no
/// budget.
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
    // Each guard restores the budget to its earlier value, so drop them in reverse order.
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
