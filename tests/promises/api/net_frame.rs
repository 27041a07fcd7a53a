//! `jangada::net::frame` of release 0.1.0. Never edit this file to make it compile.

use std::fmt::Debug;
use std::io;

use bytes::Bytes;
use jangada::net::frame::{FrameReader, MAX_FRAME, write_frame};

use super::Auto;

constants! {
    MAX_FRAME: usize;
}

implements! {
    for FrameReader { Auto + Debug }
}

functions! {
    fn write_frame(out: &mut Vec<u8>, body: impl FnOnce(&mut Vec<u8>));
}

functions! { FrameReader:
    fn new(limit: usize) -> FrameReader;
    fn feed(it: &mut FrameReader, bytes: &[u8]);
    fn next_frame(it: &mut FrameReader) -> io::Result<Option<Bytes>>;
}
