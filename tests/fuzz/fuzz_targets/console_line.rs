//! This target parses arbitrary text as lines of the console. `jangada::internal::check_line` says
//! what holds for every line. `src/script/properties.rs` has the same check for CI.
#![no_main]

libfuzzer_sys::fuzz_target!(|lines: &str| lines.lines().for_each(jangada::internal::check_line));
