//! Opens the files that are named on the command line, where `-` stands for standard input or
//! output.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::Path;

use jangada_text::{expand_home, is_standard};

pub(super) fn open(path: &Path) -> io::Result<Box<dyn BufRead>> {
    Ok(if is_standard(path) {
        Box::new(io::stdin().lock())
    } else {
        Box::new(BufReader::new(File::open(expand_home(path))?))
    })
}

pub(super) fn create(path: &Path) -> io::Result<BufWriter<Box<dyn Write>>> {
    Ok(BufWriter::new(if is_standard(path) {
        Box::new(UntilClosed(io::stdout()))
    } else {
        Box::new(File::create(expand_home(path))?)
    }))
}

/// Standard output that discards writes after its reader has closed the pipe, as `head` does.
struct UntilClosed(io::Stdout);

impl Write for UntilClosed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        unless_closed(self.0.write(bytes), bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        unless_closed(self.0.flush(), ())
    }
}

/// Turns a broken-pipe error into a success with the value `instead`.
fn unless_closed<T>(done: io::Result<T>, instead: T) -> io::Result<T> {
    match done {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(instead),
        done => done,
    }
}
