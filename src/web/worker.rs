//! This is the entry point of the laboratory page's back end (its *engine*), when that runs in the
//! browser as WebAssembly. `page/engines/wasm.js` calls it.
//!
//! A request comes on standard input and its response goes to standard output, so that neither side
//! touches the memory of the other.

use std::cell::RefCell;
use std::io::{self, Read, Write};

use jangada_invariants::internal::panic_message;
use serde::Deserialize;
use serde_json::json;

use crate::protocol::{Engine, Limits};
use crate::sandbox::{Rescue, SandboxEngine};

/// The last output of an engine that has panicked. The page sends it to the next engine as its
/// first request, so that the run is reopened.
#[derive(Deserialize)]
struct LastWords {
    rescue: Rescue,
}

thread_local! {
    static ENGINE: RefCell<SandboxEngine> = {
        std::panic::set_hook(Box::new(|info| {
            let rescue = Rescue::up_to(panic_message(info.payload()).unwrap_or_default());
            write(&json!({ "rescue": rescue }).to_string());
        }));
        RefCell::new(SandboxEngine::new(None, Limits::DEFAULT))
    };
}

/// Answers one request.
#[expect(unsafe_code, reason = "the host calls it by this name, which nothing else has")]
#[unsafe(no_mangle)]
extern "C" fn jangada_answer() {
    let mut request = Vec::new();
    io::stdin().read_to_end(&mut request).expect("invariant: the host has the request in memory");

    let response = ENGINE.with_borrow_mut(|engine| match serde_json::from_slice(&request) {
        Ok(LastWords { rescue }) => engine.rescue(rescue).json(),
        // Anything else is an ordinary request.
        Err(_) => engine.answer_json(&request),
    });
    write(&response);
}

fn write(text: &str) {
    let mut out = io::stdout().lock();
    // The JavaScript host accepts all output, so the write cannot fail.
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}
