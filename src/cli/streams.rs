//! Opens the files that are named on the command line, where `-` stands for standard input or
//! output.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::Path;

use jangada_text::{expand_home, is_standard};

/// Opens a file for reading, or standard input if `path` is `-`.
pub(super) fn open(path: &Path) -> io::Result<Box<dyn BufRead>> {
    Ok(if is_standard(path) {
        Box::new(io::stdin().lock())
    } else {
        Box::new(BufReader::new(File::open(expand_home(path))?))
    })
}

/// Creates or truncates a file for writing. Returns standard output if `path` is `-`.
pub(super) fn create(path: &Path) -> io::Result<BufWriter<Box<dyn Write>>> {
    Ok(BufWriter::new(if is_standard(path) {
        Box::new(UntilClosed(io::stdout()))
    } else {
        Box::new(File::create(expand_home(path))?)
    }))
}

/// Standard output that silently discards writes after its reader has closed the pipe. For example,
/// `head` closes the pipe after its last line, which should not make the command fail.
struct UntilClosed(io::Stdout);

impl Write for UntilClosed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        ignore_broken_pipe(self.0.write(bytes), bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        ignore_broken_pipe(self.0.flush(), ())
    }
}

/// Turns a broken-pipe error into a success with the value `fallback`.
fn ignore_broken_pipe<T>(result: io::Result<T>, fallback: T) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(fallback),
        other => other,
    }
}
