//! This target parses arbitrary bytes as the path, query and headers of an HTTP request. Its checks
//! are in `src/daemon/api/fuzzing.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| jangada::internal::http_path(data));
