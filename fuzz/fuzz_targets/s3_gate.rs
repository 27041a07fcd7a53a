//! See `src/s3/fuzzing.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| jangada_s3::internal::fuzzing::gate(data));
