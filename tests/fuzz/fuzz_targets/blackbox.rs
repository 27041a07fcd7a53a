//! This target replays arbitrary bytes as a server's black box. Its checks are in
//! `src/invariants/blackbox/fuzzing.rs`.
#![no_main]

use std::panic::{set_hook, take_hook};

libfuzzer_sys::fuzz_target!(
    // The replay catches panics of the Raft core, which are no findings. But the fuzzer's panic
    // hook aborts the process before that.
    init: {
        let report = take_hook();
        set_hook(Box::new(move |panic| {
            if !panic.location().is_some_and(|location| location.file().contains("src/raft/")) {
                report(panic);
            }
        }));
    },
    |data: &[u8]| jangada::internal::blackbox(data)
);
