//! This target gives arbitrary bytes to the parsers of forms and of their policies. Its checks are
//! in `src/s3/fuzzing.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| jangada_s3::internal::fuzzing::form(data));
