//! Arbitrary bytes are decoded as frames and greetings, or rejected. What is decoded survives
//! encoding and decoding. `tests/net/properties.rs` has the same checks for CI.
#![no_main]

use bytes::Bytes;
use jangada::net::frame::{FrameReader, MAX_FRAME};
use jangada::net::handshake::{Hello, decode_reply};
use jangada::net::packet::Frame;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    packet(&Bytes::copy_from_slice(bytes));
    greeting(&Bytes::copy_from_slice(bytes));
    // With the magic in front, which the fuzzer would hardly find.
    greeting(&[b"jangada\0", bytes].concat().into());
    // The same bytes as a stream of frames, in two pieces.
    let (one, other) = bytes.split_at(bytes.len() / 2);
    let mut frames = FrameReader::new(MAX_FRAME);
    for piece in [one, other] {
        frames.feed(piece);
        while let Ok(Some(frame)) = frames.next_frame() {
            packet(&frame);
        }
    }
});

fn packet(bytes: &Bytes) {
    if let Ok(frame) = Frame::decode(bytes) {
        let mut out = Vec::new();
        frame.encode(&mut out);
        assert_eq!(Frame::decode(&out.into()), Ok(frame));
    }
}

fn greeting(bytes: &Bytes) {
    let _ = decode_reply(bytes);
    if let Ok((hello, _)) = Hello::decode(bytes) {
        let mut out = Vec::new();
        hello.encode(&mut out);
        assert_eq!(Hello::decode(&out.into()), Ok((hello, 1)));
    }
}
