//! This target parses arbitrary bytes as the body of an HTTP request. Its checks are in
//! `src/daemon/api/fuzzing.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| jangada::internal::http_body(data));
