//! This target restores a file store from arbitrary and corrupted snapshots. Its checks are in
//! `src/files/snapshot/fuzzing.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| jangada::internal::snapshot(data));
