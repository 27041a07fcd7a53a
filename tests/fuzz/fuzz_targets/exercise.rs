//! This target judges arbitrary text as the answers of a student's program. Its checks are in
//! `src/exercise/fuzzing.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| jangada_exercise::internal::answers(text));
