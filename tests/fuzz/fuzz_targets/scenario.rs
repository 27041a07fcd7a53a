//! Every file is parsed as a scenario, or rejected with a list of errors.
//! `src/script/properties.rs` has the same check for CI.
#![no_main]

use jangada::script::Scenario;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    if let Err(error) = Scenario::parse(data) {
        assert!(!error.errors.is_empty() && !error.report("a.jangada").is_empty());
    }
});
