//! A state machine gets its threads and temporary files from the process that hosts it, so that a
//! simulation can do without both.

use std::io::{self, Read, Seek, Write};

/// Starts a thread with this name.
pub type Spawner = fn(&str, Box<dyn FnOnce() + Send>) -> io::Result<()>;

/// The [`Spawner`] of the operating system.
pub fn spawn_thread(name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
    std::thread::Builder::new().name(name.to_owned()).spawn(work).map(drop)
}

/// A file without a name, which is removed when it is dropped.
pub trait TemporaryFile: Read + Write + Seek {}

impl<T: Read + Write + Seek> TemporaryFile for T {}
