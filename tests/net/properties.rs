//! Any bytes are either decoded or refused, and what has been decoded can be encoded again.

use bytes::Bytes;
use jangada::net::frame::{FrameReader, MAX_FRAME, write_frame};
use jangada::net::handshake::{Hello, decode_reply};
use jangada::net::packet::Frame;
use jangada_net::internal::Report;
use proptest::prelude::*;

use crate::golden::{GOLDEN, golden};

/// The checks of the fuzz target `wire`.
fn check(bytes: &Bytes) {
    if let Ok(frame) = Frame::decode(bytes) {
        let mut out = Vec::new();
        frame.encode(&mut out);
        assert_eq!(Frame::decode(&out.into()), Ok(frame));
    }
    let _ = decode_reply(bytes);
    if let Ok((hello, _)) = Hello::decode(bytes) {
        let mut out = Vec::new();
        hello.encode(&mut out);
        assert_eq!(Hello::decode(&out.into()), Ok((hello, 1)));
    }
}

proptest! {
    #[test]
    fn any_bytes_are_decoded_or_rejected(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        check(&bytes.into());
    }

    /// The check of the fuzz target `report`. Small bytes make known kinds and short lists likely.
    #[test]
    fn any_report_is_decoded_ignored_or_rejected(
        body in prop::collection::vec(prop_oneof![3 => 0..5_u8, 1 => any::<u8>()], 0..40),
    ) {
        if let Ok(Some(report)) = Report::decode(&[vec![12], body].concat()) {
            let mut out = Vec::new();
            report.encode(&mut out);
            prop_assert_eq!(Report::decode(&out), Ok(Some(report)));
        }
    }

    #[test]
    fn corrupted_frames_are_decoded_or_rejected(
        line in prop::sample::select(GOLDEN.lines().collect::<Vec<_>>()),
        at in any::<prop::sample::Index>(),
        byte: u8,
        cut in any::<prop::sample::Index>(),
    ) {
        let (name, _) = line.split_once(' ').expect("a name and bytes");
        let mut bytes = golden(name).to_vec();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        check(&bytes.clone().into());
        bytes.truncate(cut.index(bytes.len()));
        check(&bytes.into());
    }

    /// Frames arrive intact however the stream is split.
    #[test]
    fn frames_survive_any_split_of_the_stream(
        frames in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..100), 0..10),
        pieces in prop::collection::vec(1_usize..50, 1..50),
    ) {
        let mut stream = Vec::new();
        for frame in &frames {
            write_frame(&mut stream, |out| out.extend(frame));
        }
        let mut cutter = FrameReader::new(MAX_FRAME);
        let mut received = Vec::new();
        let mut sizes = pieces.iter().cycle();
        let mut rest = &stream[..];
        while !rest.is_empty() {
            let (piece, behind) = rest.split_at(rest.len().min(*sizes.next().expect("a cycle")));
            rest = behind;
            cutter.feed(piece);
            while let Some(frame) = cutter.next_frame().expect("none is too large") {
                received.push(frame.to_vec());
            }
        }
        prop_assert_eq!(received, frames);
    }
}

#[test]
fn oversized_frame_is_rejected_by_its_length() {
    let mut frames = FrameReader::new(1000);
    frames.feed(&1001_u32.to_be_bytes());
    assert!(frames.next_frame().is_err());
    let mut frames = FrameReader::new(1000);
    frames.feed(b"GET / HTTP/1.1\r\n\r\n");
    assert!(frames.next_frame().is_err());
}

/// A payload is a slice of the frame's buffer.
#[test]
fn payloads_are_not_copied() {
    let bytes = golden("write");
    let Ok(Frame::Packet(jangada::net::packet::Packet::Call { request, .. })) =
        Frame::decode(&bytes)
    else {
        panic!("a call");
    };
    let jangada::net::Request::Write(command) = request else { panic!("a write") };
    assert!(bytes.as_ptr_range().contains(&command.as_ptr()));
}
