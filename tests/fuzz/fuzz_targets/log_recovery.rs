//! This target recovers a segment log from arbitrary bytes. Its checks are in
//! `src/storage/fuzzing.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| jangada::internal::log_recovery(data));
