//! Keeps the messages of panics. The runtime catches a panic of an actor, and goes on without it.

use std::cell::RefCell;
use std::panic;
use std::sync::Once;

use jangada_invariants::panic_message;

thread_local! {
    static LAST: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Has the message of each panic kept for [`last_panic_message`]. The previous panic hook still
/// runs.
pub(crate) fn install_panic_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            LAST.set(panic_message(info.payload()).unwrap_or_default().to_owned());
            previous(info);
        }));
    });
}

/// Returns the message of the last panic on this thread, if messages are kept.
pub(crate) fn last_panic_message() -> String {
    LAST.with_borrow(String::clone)
}
