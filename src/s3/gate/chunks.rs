//! The framing of `aws-chunked` bodies.
//!
//! s3s keeps each chunk in memory, and accepts a body that ends early. Chunks without signatures,
//! which may be as large as the object, are therefore decoded here alone, piece by piece. Signed
//! ones pass through here on their way to s3s, and have a limit.

use std::mem;

use bytes::{Buf, Bytes};
use s3s::{S3Error, S3Result, s3_error};

/// The largest signed chunk, in bytes. SDKs send from 8 KiB to 1 MiB.
pub(crate) const MAX_SIGNED_CHUNK: usize = 8 << 20;
/// The longest line before a chunk, and the most bytes after the last one.
const MAX_TEXT: usize = 1024;

/// A decoder, which takes the body in any pieces.
pub(crate) struct Chunks {
    is_signed: bool,
    state: State,
    /// What has arrived of the current line, or of the trailers.
    text: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Size,
    /// So many bytes of the chunk are to come.
    Data(u64),
    EndOfData,
    Trailers,
}

impl Chunks {
    pub(crate) fn new(is_signed: bool) -> Self {
        Self { is_signed, state: State::Size, text: Vec::new() }
    }

    /// Consumes `input` up to the end of the next data, and returns that; empty if it has none.
    pub(crate) fn decode(&mut self, input: &mut Bytes) -> S3Result<Bytes> {
        while !input.is_empty() {
            if let State::Data(left) = self.state {
                let length = left.min(input.len() as u64);
                self.state =
                    if length == left { State::EndOfData } else { State::Data(left - length) };
                return Ok(input.split_to(length as usize));
            }
            let byte = input.get_u8();
            self.text.push(byte);
            if self.text.len() > MAX_TEXT {
                return Err(malformed());
            }
            if byte == b'\n' && self.state != State::Trailers {
                self.state = self.after_line()?;
                self.text.clear();
            }
        }
        Ok(Bytes::new())
    }

    fn after_line(&self) -> S3Result<State> {
        let line = str::from_utf8(&self.text).ok().and_then(|line| line.strip_suffix("\r\n"));
        let line = line.ok_or_else(malformed)?;
        if self.state == State::EndOfData {
            return if line.is_empty() { Ok(State::Size) } else { Err(malformed()) };
        }
        let (size, most_digits) = match (self.is_signed, line.split_once(";chunk-signature=")) {
            // s3s reads no more digits, and both must agree on where a chunk ends.
            (true, Some((size, _))) => (size, 8),
            (false, None) => (line, 16),
            _ => return Err(malformed()),
        };
        if size.len() > most_digits || !size.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(malformed());
        }
        match u64::from_str_radix(size, 16).map_err(|_| malformed())? {
            0 => Ok(State::Trailers),
            size if self.is_signed && size > MAX_SIGNED_CHUNK as u64 => Err(s3_error!(
                EntityTooLarge,
                "a signed chunk has at most {MAX_SIGNED_CHUNK} bytes: send smaller ones"
            )),
            size => Ok(State::Data(size)),
        }
    }

    /// Checks that the last chunk has arrived.
    pub(crate) fn check_ended(&self) -> S3Result {
        match self.state {
            State::Trailers => Ok(()),
            _ => Err(s3_error!(IncompleteBody, "the body ends before its last chunk")),
        }
    }

    /// Checks that the body has ended with its last chunk and with the trailer that was
    /// `announced`, if any, and returns the value of that.
    pub(crate) fn finish(&mut self, announced: Option<&str>) -> S3Result<Option<String>> {
        self.check_ended()?;
        let text = String::from_utf8(mem::take(&mut self.text)).map_err(|_| malformed())?;
        let mut found = None;
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let (name, value) = line.split_once(':').ok_or_else(malformed)?;
            if self.is_signed && name.eq_ignore_ascii_case("x-amz-trailer-signature") {
                continue;
            }
            let is_announced = announced.is_some_and(|it| it.eq_ignore_ascii_case(name));
            if !is_announced || found.replace(value.trim().to_owned()).is_some() {
                return Err(s3_error!(InvalidRequest, "the trailer {name:?} was not announced"));
            }
        }
        match (announced, found) {
            (Some(name), None) => Err(s3_error!(IncompleteBody, "the trailer `{name}` is missing")),
            (_, found) => Ok(found),
        }
    }
}

fn malformed() -> S3Error {
    s3_error!(InvalidRequest, "the body is not valid `aws-chunked`")
}
