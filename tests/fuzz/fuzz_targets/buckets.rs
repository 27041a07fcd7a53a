//! This target parses arbitrary text as the setting `buckets`. Its checks are in
//! `src/host/config/fuzzing.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| jangada_host::internal::fuzzing::buckets(text));
