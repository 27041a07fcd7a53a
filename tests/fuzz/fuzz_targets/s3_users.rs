//! This target parses arbitrary text as the file `s3-users`. Its checks are in
//! `src/host/config/fuzzing.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| jangada_host::internal::fuzzing::s3_users(text));
