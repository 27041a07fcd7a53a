//! A write to a full pipe blocks until its reader reads again, which may never happen. So a server
//! writes its diagnostic output on another thread, behind a bounded queue.

use std::collections::VecDeque;
use std::io::Write;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jangada_net::internal::lock;

/// The most bytes that wait in a queue. Further lines are dropped, and counted.
const MAX_QUEUED_BYTES: usize = 1 << 20;
/// If the queue was empty, a caller waits up to this long for its line to be written. So while the
/// reader keeps up, a line has been written when the call returns, and a crash right after it loses
/// nothing.
const LINE_TIMEOUT: Duration = Duration::from_millis(10);
/// The longest that `flush` waits for the queue to drain.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A queue of lines, and the thread that writes them. It lives as long as the process.
#[derive(Clone)]
pub(crate) struct QueuedOutput(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    has_lines: Condvar,
    has_written: Condvar,
}

#[derive(Default)]
struct Queue {
    lines: VecDeque<Vec<u8>>,
    /// The total size of the queued lines and of the line that is being written.
    bytes: usize,
    /// The number of lines that were dropped because the queue was full, and not yet reported.
    dropped: u64,
}

impl QueuedOutput {
    /// Starts the thread. When `out` has caught up after some lines were dropped, the thread calls
    /// `on_dropped` with their number. Returns `None` if the system refuses a thread.
    pub(crate) fn start(
        mut out: impl Write + Send + 'static,
        on_dropped: impl Fn(u64) + Send + 'static,
    ) -> Option<Self> {
        let shared = Arc::new(Shared::default());
        let output = Self(shared.clone());
        let write_lines = move || {
            loop {
                let line = shared.next_line();
                // Ignore errors, because the reader may have closed its end of the pipe.
                let _ = out.write_all(&line).and_then(|()| out.flush());

                let dropped = lock(&shared.queue).take_dropped_if_empty();
                if dropped > 0 {
                    on_dropped(dropped);
                }

                lock(&shared.queue).bytes -= line.len();
                shared.has_written.notify_all();
            }
        };
        std::thread::Builder::new().name("jangada-output".to_owned()).spawn(write_lines).ok()?;
        Some(output)
    }

    /// Queues a line, or drops it if the queue is full.
    pub(crate) fn write(&self, line: &[u8]) {
        let mut queue = lock(&self.0.queue);
        let was_empty = queue.bytes == 0;
        if !was_empty && queue.bytes + line.len() > MAX_QUEUED_BYTES {
            queue.dropped += 1;
            return;
        }

        queue.bytes += line.len();
        queue.lines.push_back(line.to_vec());
        self.0.has_lines.notify_one();
        if was_empty {
            self.0.wait_until_empty(queue, LINE_TIMEOUT);
        }
    }

    /// Waits until all lines are written, but at most [`FLUSH_TIMEOUT`], in case the reader has
    /// stopped.
    pub(crate) fn flush(&self) {
        self.0.wait_until_empty(lock(&self.0.queue), FLUSH_TIMEOUT);
    }
}

impl Shared {
    /// Blocks until a line is queued, and removes that line from the queue.
    fn next_line(&self) -> Vec<u8> {
        let queue = self.has_lines.wait_while(lock(&self.queue), |it| it.lines.is_empty());
        queue.unwrap_or_else(PoisonError::into_inner).lines.pop_front().unwrap_or_default()
    }

    fn wait_until_empty(&self, queue: MutexGuard<'_, Queue>, timeout: Duration) {
        drop(self.has_written.wait_timeout_while(queue, timeout, |it| it.bytes > 0));
    }
}

impl Queue {
    /// Returns the number of dropped lines and resets it. Returns 0 while lines are still queued,
    /// so that the loss is reported only once the reader has caught up.
    fn take_dropped_if_empty(&mut self) -> u64 {
        if self.lines.is_empty() { std::mem::take(&mut self.dropped) } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, BufRead, BufReader};
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn a_stopped_reader_blocks_nobody_and_learns_how_many_lines_it_has_missed() {
        const LINES: u64 = 4000;
        let (reader, writer) = io::pipe().unwrap();
        let (report, reported) = channel();
        let mut same_pipe = writer.try_clone().unwrap();
        let on_dropped = move |count| report.send(count).unwrap();
        let output = QueuedOutput::start(writer, on_dropped).unwrap();
        for number in 0..LINES {
            output.write(format!("{number:01023}\n").as_bytes());
        }
        output.flush();

        std::thread::scope(|scope| {
            let lines = BufReader::new(reader).lines().map_while(|it| it.unwrap().parse().ok());
            let reading = scope.spawn(|| Vec::<u64>::from_iter(lines));
            let dropped = reported.recv().unwrap();
            same_pipe.write_all(b"end\n").unwrap();
            let read = reading.join().unwrap();
            assert!(dropped > 0 && read.is_sorted() && read[0] == 0);
            assert_eq!(read.len() as u64 + dropped, LINES);
        });
    }
}
