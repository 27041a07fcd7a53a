//! Arbitrary bytes are decoded as a report between servers, ignored, or rejected. What is decoded
//! survives encoding and decoding. `tests/net/properties.rs` has the same check for CI.
#![no_main]

use jangada_net::internal::Report;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    // Every report begins with the number of its frame.
    if let Ok(Some(report)) = Report::decode(&[&[12], bytes].concat()) {
        let mut out = Vec::new();
        report.encode(&mut out);
        assert_eq!(Report::decode(&out), Ok(Some(report)));
    }
});
