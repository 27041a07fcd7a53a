//! This target gives arbitrary requests to the gate that admits S3 requests. Its checks are in
//! `src/s3/fuzzing.rs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| jangada_s3::internal::fuzzing::gate(data));
