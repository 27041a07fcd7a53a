//! [`Lines`] reads text from a file or a pipe, line by line. It detects the encoding and the line
//! endings, and refuses an input that exceeds its [`Limits`].

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_16BE, UTF_16LE, WINDOWS_1252};

use super::{expand_home, is_standard};

/// How many bytes are read at a time.
const CHUNK: usize = 16 << 10;

/// The size limits above which an input is refused. UTF-16 is measured after its conversion to
/// UTF-8.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The maximum number of bytes in the whole input.
    pub bytes: u64,
    /// The maximum number of bytes in one line, without its ending.
    pub line: usize,
}

/// A line without its ending, and without a byte order mark.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Line {
    /// The line number, starting at 1.
    pub number: usize,
    /// Its text.
    pub text: String,
    /// Whether the line is not UTF-8 and was read as Latin-1 (Windows-1252). That is good enough
    /// for a comment, but not for data.
    pub guessed: bool,
    /// Whether this is the last line of the input, and lacks a line ending.
    pub unfinished: bool,
}

/// Why an input cannot be read. The message does not name the input.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The system cannot open or read the input.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The input has more bytes than this limit.
    #[error("it is larger than {}, which is the limit", bytes(*.0))]
    TooLarge(u64),
    /// A line is too long. The fields are the line number, and the limit in bytes.
    #[error("line {} is longer than {}, which is the limit of a line", .0, bytes(*.1 as u64))]
    LongLine(usize, usize),
    /// The line with this number has a zero byte.
    #[error("line {0} has a zero byte: this is not text in UTF-8 or UTF-16")]
    Binary(usize),
    /// The input is UTF-16, and the line with this number has an incomplete character.
    #[error("line {0} is not valid UTF-16, although the file begins as UTF-16: save it as UTF-8")]
    BrokenUtf16(usize),
}

/// Formats a number of bytes in the largest unit that divides it.
fn bytes(count: u64) -> String {
    // Each unit comes with its power of two.
    let units = [("GiB", 30), ("MiB", 20), ("KiB", 10)];
    let unit = units.into_iter().find(|&(_, shift)| count.trailing_zeros() >= shift);
    let (unit, shift) = unit.unwrap_or(("bytes", 0));
    format!("{} {unit}", count >> shift)
}

impl Error {
    /// Returns the line number, if the error is about a single line.
    pub fn line(&self) -> Option<usize> {
        match self {
            Self::LongLine(line, _) | Self::Binary(line) | Self::BrokenUtf16(line) => Some(*line),
            Self::Io(_) | Self::TooLarge(_) => None,
        }
    }

    /// Returns whether the error is that the file does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::NotFound)
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Io(error) => error,
            other => Self::new(io::ErrorKind::InvalidData, other),
        }
    }
}

/// Reads a whole file or pipe, or standard input for `-`, and decodes it as [`Lines`] does. The
/// input may have at most `limit` bytes. Each line of the result ends with `\n`.
///
/// # Errors
/// If the input cannot be read, is too large, or is not text.
pub fn read(path: &Path, limit: u64) -> Result<String, Error> {
    Lines::open(path, Limits { bytes: limit, line: usize::MAX })?.join()
}

/// Reads at most `limit` bytes like [`read`], but from an input that is open already.
///
/// # Errors
/// If the input cannot be read, is too large, or is not text.
pub fn read_from(input: impl Read, limit: u64) -> Result<String, Error> {
    Lines::new(input, Limits { bytes: limit, line: usize::MAX }).join()
}

/// An iterator over the lines of a text in UTF-8, UTF-16 or Latin-1. A line ends with LF, CRLF or
/// CR.
///
/// A line is returned as soon as its end has arrived, so a program at the other end of a pipe can
/// send one line and wait for the response to it. The iterator ends after its first error.
pub struct Lines<R> {
    input: R,
    limits: Limits,
    /// `None` until the first bytes have revealed the encoding. After that, the inner `Option` has
    /// the decoder if the text is UTF-16, and is `None` otherwise.
    utf16: Option<Option<Decoder>>,
    /// The last bytes that were read, converted to UTF-8 if the input is UTF-16. The bytes before
    /// `start` have been consumed.
    buffer: Vec<u8>,
    start: usize,
    /// How many bytes have passed through the buffer in total.
    total: u64,
    /// The number of the line that is being read.
    number: usize,
    /// Whether the previous line ended with CR. An LF that comes next is part of that line ending.
    after_cr: bool,
    /// Whether decoding has stopped at invalid UTF-16. The error is returned once the valid text in
    /// the buffer has been consumed.
    broken: bool,
    /// Whether the input has reached its end, or has failed.
    ended: bool,
}

impl Lines<Box<dyn Read + Send>> {
    /// Opens a file or a pipe, or standard input for `-`. A leading `~` is the home directory.
    ///
    /// # Errors
    /// If the input cannot be opened, or its size shows that it is too large.
    pub fn open(path: &Path, limits: Limits) -> Result<Self, Error> {
        if is_standard(path) {
            return Ok(Self::new(Box::new(io::stdin()), limits));
        }
        let file = File::open(expand_home(path))?;
        // UTF-16 takes up to twice as many bytes as the UTF-8 that the limit counts.
        if file.metadata()?.len() / 2 > limits.bytes {
            return Err(Error::TooLarge(limits.bytes));
        }
        Ok(Self::new(Box::new(file), limits))
    }
}

impl<R: Read> Lines<R> {
    /// Reads from `input`, which needs no buffer of its own.
    pub fn new(input: R, limits: Limits) -> Self {
        Self {
            input,
            limits,
            utf16: None,
            buffer: Vec::new(),
            start: 0,
            total: 0,
            number: 0,
            after_cr: false,
            broken: false,
            ended: false,
        }
    }

    /// Concatenates all lines, each followed by `\n`.
    fn join(self) -> Result<String, Error> {
        self.map(|line| Ok(line?.text + "\n")).collect()
    }

    /// Reads the next line. Returns `None` at the end of the input.
    fn read_line(&mut self) -> Result<Option<Line>, Error> {
        self.number += 1;
        let mut line = Vec::new();
        loop {
            // Refill an empty buffer. The last line of the input needs no line ending.
            if self.start == self.buffer.len() {
                if self.broken {
                    return Err(Error::BrokenUtf16(self.number));
                }
                if self.ended {
                    if line.is_empty() {
                        return Ok(None);
                    }
                    let unfinished = true;
                    return Ok(Some(decode(self.number, line, unfinished)));
                }
                self.fill()?;
                continue;
            }

            // Skip the LF of a CRLF, whose CR has already ended the previous line.
            let rest = &self.buffer[self.start..];
            let follows_cr = std::mem::take(&mut self.after_cr);
            if follows_cr && rest[0] == b'\n' {
                self.start += 1;
                continue;
            }

            // Take the bytes up to a line ending or a NUL, which marks the input as binary.
            let end = rest.iter().position(|byte| matches!(byte, b'\n' | b'\r' | 0));
            let length = end.unwrap_or(rest.len());
            if line.len() + length > self.limits.line {
                return Err(Error::LongLine(self.number, self.limits.line));
            }
            line.extend_from_slice(&rest[..length]);
            self.start += length;

            match rest.get(length) {
                // The buffer has ended in the middle of the line.
                None => {}
                Some(0) => return Err(Error::Binary(self.number)),
                Some(&ending) => {
                    self.start += 1;
                    self.after_cr = ending == b'\r';
                    let unfinished = false;
                    return Ok(Some(decode(self.number, line, unfinished)));
                }
            }
        }
    }

    /// Replaces the buffer with the next bytes of the input.
    fn fill(&mut self) -> Result<(), Error> {
        let mut chunk = [0; CHUNK];
        let mut length = self.read(&mut chunk)?;
        // Detecting the encoding takes two bytes. But a lone newline is a complete line, and must
        // be returned without blocking for more input.
        if self.utf16.is_none() && length == 1 && chunk[0] != b'\n' {
            length += self.read(&mut chunk[1..])?;
        }
        let chunk = &chunk[..length];

        // Move the chunk into the buffer, and convert it if it is UTF-16. The first chunk decides
        // the encoding.
        self.start = 0;
        self.buffer.clear();
        let detect = || utf16_of(chunk).map(Encoding::new_decoder_with_bom_removal);
        match self.utf16.get_or_insert_with(detect) {
            None => self.buffer.extend_from_slice(chunk),
            Some(decoder) => {
                // Two bytes of UTF-16 become at most three of UTF-8. The extra space is for a
                // character that began in the previous chunk.
                self.buffer.resize(2 * length + 16, 0);
                let (result, _, written) =
                    decoder.decode_to_utf8_without_replacement(chunk, &mut self.buffer, self.ended);
                self.buffer.truncate(written);
                self.broken = result != DecoderResult::InputEmpty;
            }
        }

        self.total += self.buffer.len() as u64;
        if self.total > self.limits.bytes {
            Err(Error::TooLarge(self.limits.bytes))
        } else {
            Ok(())
        }
    }

    /// Reads from the input, retries if it is interrupted, and records whether the input has ended.
    fn read(&mut self, chunk: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.input.read(chunk) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
                Ok(length) => {
                    self.ended = length == 0;
                    return Ok(length);
                }
            }
        }
    }
}

impl<R: Read> Iterator for Lines<R> {
    type Item = Result<Line, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let line = self.read_line();
        if line.is_err() {
            // End the iteration after the error.
            self.start = self.buffer.len();
            self.broken = false;
            self.ended = true;
        }
        line.transpose()
    }
}

/// Recognizes UTF-16 by its byte order mark, or by the zero byte in its first character. All of
/// jangada's text formats begin with an ASCII character.
fn utf16_of(start: &[u8]) -> Option<&'static Encoding> {
    match start {
        [0xff, 0xfe, ..] | [1..0x80, 0, ..] => Some(UTF_16LE),
        [0xfe, 0xff, ..] | [0, 1..0x80, ..] => Some(UTF_16BE),
        _ => None,
    }
}

/// Decodes one line as UTF-8, or as Windows-1252 if it is not valid UTF-8.
fn decode(number: usize, mut bytes: Vec<u8>, unfinished: bool) -> Line {
    // Strip a byte order mark from every line, not just the first. Concatenated files have such
    // marks in the middle.
    const MARK: &[u8] = "\u{feff}".as_bytes();
    if bytes.starts_with(MARK) {
        bytes.drain(..MARK.len());
    }
    match String::from_utf8(bytes) {
        Ok(text) => Line { number, text, guessed: false, unfinished },
        Err(error) => {
            let text = WINDOWS_1252.decode_without_bom_handling(error.as_bytes()).0.into_owned();
            Line { number, text, guessed: true, unfinished }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits { bytes: 1 << 20, line: 100 };

    /// A pipe that gives one byte at a time.
    struct Trickle<'a>(&'a [u8]);

    impl Read for Trickle<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read(&mut buffer[..1])
        }
    }

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    fn refusal(input: impl Read) -> String {
        let mut lines = Lines::new(input, LIMITS);
        let error = lines.find_map(Result::err).unwrap();
        assert!(lines.next().is_none());
        error.to_string()
    }

    #[test]
    fn every_encoding_and_ending_gives_the_clean_text() {
        let clean = "# été 🛶\n\nwait\n";
        for ending in ["\n", "\r\n", "\r"] {
            for mark in ["", "\u{feff}"] {
                let text = format!("{mark}{}", clean.replace('\n', ending));
                let little = utf16(&text, u16::to_le_bytes);
                let big = utf16(&text, u16::to_be_bytes);
                for bytes in [text.as_bytes(), &little, &big] {
                    assert_eq!(read_from(bytes, 100).unwrap(), clean, "{bytes:?}");
                    assert_eq!(read_from(Trickle(bytes), 100).unwrap(), clean, "{bytes:?}");
                }
            }
        }
        assert_eq!(read_from(&b"a"[..], 1).unwrap(), "a\n");
        assert_eq!(read_from(&b""[..], 1).unwrap(), "");
    }

    #[test]
    fn latin_1_is_marked_as_a_guess() {
        let lines = Lines::new(&b"tu\xe9 \x80\ntu\xc3\xa9"[..], LIMITS).map(Result::unwrap);
        let lines: Vec<_> = lines.map(|line| (line.number, line.text, line.guessed)).collect();
        assert_eq!(lines, [(1, "tué €".to_owned(), true), (2, "tué".to_owned(), false)]);
    }

    #[test]
    fn endless_and_broken_inputs_are_refused() {
        assert!(refusal(io::repeat(0)).starts_with("line 1 has a zero byte"));
        assert!(refusal(io::repeat(b'x')).starts_with("line 1 is longer than 100 bytes"));
        assert!(refusal(io::repeat(b'\n')).starts_with("it is larger than 1 MiB"));
        assert!(refusal(&b"a\0\n\0b"[..]).starts_with("line 2 is not valid UTF-16"));
    }

    #[test]
    fn a_line_does_not_wait_for_the_next() {
        for line in ["\n", "a\r", "a\n"] {
            let mut pipe = line.as_bytes().chain(&b"later"[..]);
            assert!(Lines::new(&mut pipe, LIMITS).next().is_some());
            assert_eq!(pipe.into_inner().1, b"later");
        }
    }
}
