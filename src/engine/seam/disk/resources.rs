//! A state machine gets its threads and temporary files from the process that hosts it, so that a
//! simulation can do without both.

use std::io::{self, Read, Seek, Write};

/// The stack size of a state machine's threads. It is large because SQLite recurses once for each
/// wildcard of a pattern, and for each level of views and triggers. Only the used part of a stack
/// takes memory.
const STACK_BYTES: usize = if usize::BITS < 64 { 16 << 20 } else { 256 << 20 };

/// A function that starts a thread, given the thread's name and the closure that it runs.
pub type Spawner = fn(&str, Box<dyn FnOnce() + Send>) -> io::Result<()>;

/// Starts a thread of the operating system. This is the [`Spawner`] of a real server.
pub fn spawn_thread(name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
    std::thread::Builder::new().name(name.to_owned()).stack_size(STACK_BYTES).spawn(work).map(drop)
}

/// A file without a name, which is removed when it is dropped.
pub trait TemporaryFile: Read + Write + Seek {}

impl<T: Read + Write + Seek> TemporaryFile for T {}
