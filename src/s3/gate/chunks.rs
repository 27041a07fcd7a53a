//! Decodes `aws-chunked` bodies, in which SDKs send a content as chunks with signatures, or with a
//! checksum at the end.
//!
//! A chunk may be as large as the object, so its data is passed on piece by piece, before its
//! signature is verified. Nothing is committed unless the body has ended without an error.
//!
//! Each chunk is a line `SIZE` or `SIZE;chunk-signature=SIGNATURE`, with the size in hexadecimal,
//! followed by the data and a line break. A chunk of size 0 ends the content, and trailers may
//! follow.

use std::mem;

use bytes::{Buf, Bytes};
use ring::digest::{Context, SHA256};

use super::signature::Chain;
use crate::codes::{S3Error, S3Result, s3_error};

/// The maximum length, in bytes, of the size line of a chunk, and of all trailers together.
const MAX_TEXT: usize = 1024;

/// An incremental decoder. The body may arrive in pieces of any size.
pub(crate) struct Chunks {
    /// `None` if the chunks have no signatures.
    signed: Option<Box<Signed>>,
    state: State,
    /// Buffers the current line until it is complete. After the last chunk, it buffers all
    /// trailers.
    text: Vec<u8>,
}

/// The state for verifying the signatures of the chunks.
struct Signed {
    /// Verifies each signature, which also covers the previous signature.
    chain: Chain,
    /// The signature in the size line of the current chunk.
    signature: String,
    /// The running SHA-256 of the current chunk's data.
    hash: Context,
}

/// What the decoder expects next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The line with the size of a chunk.
    Size,
    /// This many more bytes of the chunk's data.
    Data(u64),
    /// The line break after the data.
    EndOfData,
    Trailers,
}

impl Chunks {
    /// Creates a decoder. If a signature `chain` is given, every chunk must be signed, and so must
    /// the trailer.
    pub(crate) fn new(chain: Option<Chain>) -> Self {
        let signed = chain.map(|chain| {
            Box::new(Signed { chain, signature: String::new(), hash: Context::new(&SHA256) })
        });
        Self { signed, state: State::Size, text: Vec::new() }
    }

    /// Consumes `input` up to the end of the next piece of content, and returns that piece. The
    /// result is empty if `input` runs out before any content.
    pub(crate) fn decode(&mut self, input: &mut Bytes) -> S3Result<Bytes> {
        while !input.is_empty() {
            // Pass the data of a chunk on without copying it.
            if let State::Data(left) = self.state {
                let length = left.min(input.len() as u64);
                self.state =
                    if length == left { State::EndOfData } else { State::Data(left - length) };
                let data = input.split_to(length as usize);
                if let Some(signed) = &mut self.signed {
                    signed.hash.update(&data);
                }
                return Ok(data);
            }

            // Everything else is text, which is buffered byte by byte.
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

    /// Handles the complete line in `text`, and returns the next state.
    fn after_line(&mut self) -> S3Result<State> {
        let line = str::from_utf8(&self.text).ok().and_then(|line| line.strip_suffix("\r\n"));
        let line = line.ok_or_else(malformed)?;
        if self.state == State::EndOfData {
            return if line.is_empty() { self.end_chunk(State::Size) } else { Err(malformed()) };
        }

        // This is a size line. It must have a signature if and only if the body is signed.
        let size = match (&mut self.signed, line.split_once(";chunk-signature=")) {
            (Some(signed), Some((size, signature))) => {
                signature.clone_into(&mut signed.signature);
                size
            }
            (None, None) => line,
            _ => return Err(malformed()),
        };
        if !size.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(malformed());
        }
        match u64::from_str_radix(size, 16).map_err(|_| malformed())? {
            0 => self.end_chunk(State::Trailers),
            size => Ok(State::Data(size)),
        }
    }

    /// Verifies the chunk whose data has arrived, and returns `next`.
    fn end_chunk(&mut self, next: State) -> S3Result<State> {
        if let Some(signed) = &mut self.signed {
            let hash = mem::replace(&mut signed.hash, Context::new(&SHA256)).finish();
            signed.chain.verify_chunk(hash.as_ref(), &signed.signature)?;
        }
        Ok(next)
    }

    /// Checks that the body is complete. `announced` is the name of the trailer that the header
    /// `x-amz-trailer` has declared, if any. Returns the value of that trailer, which must be
    /// present.
    pub(crate) fn finish(&mut self, announced: Option<&str>) -> S3Result<Option<String>> {
        if self.state != State::Trailers {
            return Err(s3_error!(IncompleteBody, "the body ends before its last chunk"));
        }

        // The only trailers allowed are the announced one and its signature.
        let text = String::from_utf8(mem::take(&mut self.text)).map_err(|_| malformed())?;
        let mut trailer_value = None;
        let mut signature = "";
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let (name, value) = line.split_once(':').ok_or_else(malformed)?;
            if self.signed.is_some() && name.eq_ignore_ascii_case("x-amz-trailer-signature") {
                signature = value.trim();
                continue;
            }
            let is_announced = announced.is_some_and(|it| it.eq_ignore_ascii_case(name));
            if !is_announced || trailer_value.is_some() {
                return Err(s3_error!(
                    InvalidRequest,
                    "the trailer {name:?} is repeated, or was not declared in `x-amz-trailer`"
                ));
            }
            trailer_value = Some(value.trim());
        }

        let Some(name) = announced else { return Ok(None) };
        let value = trailer_value
            .ok_or_else(|| s3_error!(IncompleteBody, "the trailer `{name}` is missing"))?;
        if let Some(signed) = &mut self.signed {
            signed.chain.verify_trailer(name, value, signature)?;
        }
        Ok(Some(value.to_owned()))
    }
}

fn malformed() -> S3Error {
    s3_error!(InvalidRequest, "the body is not valid `aws-chunked`")
}
