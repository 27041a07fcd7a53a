//! This target reads arbitrary bytes as the objects of an archive. Its checks are in
//! `src/archive/fuzzing.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| jangada_archive::internal::objects(data));
