//! Keeps the messages of panics, so that they can be reported.
//!
//! The runtime catches the panic of an actor and continues without that actor. A panic hook
//! therefore saves the message for the event or the error that says why the server has stopped.

use std::any::Any;
use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use jangada_invariants::internal::panic_message;

thread_local! {
    /// The message of the last panic on this thread.
    static LAST: RefCell<String> = const { RefCell::new(String::new()) };
    /// Set while this thread is inside `catch_panics`.
    static CATCHER: RefCell<Option<Catcher>> = const { RefCell::new(None) };
}

/// A panic that [`catch_panics`] has observed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Panic {
    /// Where the code has panicked, as `FILE:LINE:COLUMN`.
    pub location: String,
    /// The text with which the code has panicked.
    pub message: String,
}

/// The state of the innermost [`catch_panics`] call on a thread.
struct Catcher {
    /// Whether to suppress the printing of panics.
    is_quiet: bool,
    /// The first panic during the call.
    first: Option<Panic>,
}

/// Installs a panic hook that saves each message for [`last_panic_message`]. The previous hook
/// still runs, unless [`catch_panics`] silences it.
pub(crate) fn install_panic_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            LAST.set(panic_message(info.payload()).unwrap_or_default().to_owned());
            let describe_panic = || Panic {
                location: info.location().map(ToString::to_string).unwrap_or_default(),
                message: last_panic_message(),
            };
            let is_quiet = CATCHER.with_borrow_mut(|catcher| {
                let Some(Catcher { is_quiet, first }) = catcher else { return false };
                first.get_or_insert_with(describe_panic);
                // A panic that ends the process is always printed.
                *is_quiet && cfg!(panic = "unwind")
            });
            if !is_quiet {
                previous_hook(info);
            }
        }));
    });
}

/// Calls `run`, and returns two things: its result, or `None` if it panicked; and the first panic
/// on this thread during the call, even if other code caught that panic. If `is_quiet`, panics are
/// not printed.
pub fn catch_panics<T>(is_quiet: bool, run: impl FnOnce() -> T) -> (Option<T>, Option<Panic>) {
    install_panic_hook();

    // Calls can be nested, so save the catcher of the enclosing call and put it back afterwards.
    let outer_catcher = CATCHER.replace(Some(Catcher { is_quiet, first: None }));
    let result = panic::catch_unwind(AssertUnwindSafe(run)).ok();
    let own_catcher = CATCHER.replace(outer_catcher);

    (result, own_catcher.and_then(|catcher| catcher.first))
}

/// Returns the message of a panic that was caught.
pub fn panic_text(payload: &(dyn Any + Send)) -> String {
    panic_message(payload).unwrap_or("a panic without a message").to_owned()
}

/// Returns the message of the last panic on this thread. It is empty unless the hook is installed.
pub(crate) fn last_panic_message() -> String {
    LAST.with_borrow(String::clone)
}
