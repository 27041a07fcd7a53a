//! Writes the audit log, which has one line of JSON for each change and each administrative
//! request.
//!
//! Lines are collected in a queue, which a background task appends to the file. They have two
//! sources:
//!
//! - The HTTP workers add a line for each administrative request.
//! - The task polls this server's own [`ChangeFeed`] for changes to the state machine. So every
//!   server logs all changes, and no client's write waits for the audit log.
//!
//! If the feed discards changes before they are written, or requests have to be left out, a line of
//! the kind `gap` says so. The *position* is the Raft log index up to which changes have been
//! written. It is kept in the data directory, so that a restarted server continues from there.

use std::fmt::Write;
use std::mem;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jangada_client::internal::api::attributes::format_time;
use jangada_files::Timestamp;
use jangada_files::internal::is_control;
use jangada_net::internal::lock;
use serde::Serialize;
use serde_json::json;
use tokio::time::Instant;

use crate::config::{ConfigError, ConfigErrorExt};
use crate::environment::Environment;

/// The pause between two updates of the file.
const INTERVAL: Duration = Duration::from_millis(100);
/// If a write to the file takes longer than this, `jangada doctor` reports that it hangs.
const LONGEST_WRITE: Duration = Duration::from_secs(5);
/// No more changes are fetched while the queue holds this many bytes. The lines of requests, which
/// cannot be fetched later, may fill the queue to twice this size.
const MAX_WAITING: usize = 8 << 20;
/// The file in the data directory that stores the position.
const POSITION_FILE: &str = "audited";
/// The first line of that file. The second line is the position.
const POSITION_FORMAT: &str = "format 1\n";

/// The history of a state machine's changes.
pub trait ChangeFeed {
    /// Returns the next changes after a log index, or `None` if they cannot be read now.
    fn after(&self, index: u64) -> Pin<Box<dyn Future<Output = Option<ChangePage>> + '_>>;
}

/// The changes up to the log index `next`.
pub struct ChangePage {
    /// A line of JSON for each change, or `None` if the history has discarded them.
    pub lines: Option<Vec<String>>,
    /// The index to continue after.
    pub next: u64,
    /// Whether later entries have been applied.
    pub has_more: bool,
}

/// The audit log of a server. Clones write the same file.
#[derive(Clone)]
pub struct AuditLog {
    environment: Environment,
    path: PathBuf,
    position_path: PathBuf,
    queue: Arc<Mutex<Queue>>,
    /// The position that is saved in the data directory. Locked while the files are written.
    saved: Arc<Mutex<u64>>,
}

#[derive(Default)]
struct Queue {
    lines: String,
    /// The log index up to which changes have been written or queued.
    position: u64,
    /// The number of requests that were left out of the audit log, and that no `gap` line has
    /// reported yet.
    lost_requests: u64,
    /// Why the last write failed, if it did.
    error: Option<String>,
    /// When the write that is in progress began.
    writing_since: Option<Instant>,
    /// Whether there are lines, lost requests or a new position to write.
    is_dirty: bool,
}

impl AuditLog {
    /// Checks that the audit log at `path` can be written, and reads the saved position from the
    /// data directory `data`.
    pub(crate) fn open(
        environment: &Environment,
        path: &Path,
        data: &Path,
    ) -> Result<Self, ConfigError> {
        let files = &environment.files;
        let position_path = data.join(POSITION_FILE);
        files.append(path, "").map_err(|error| {
            ConfigError::in_file(path, format!("`audit-log` cannot be written: {error}"))
        })?;

        // Without a valid saved position, start at the beginning of the history.
        let position = files
            .read_text(&position_path, 64)
            .ok()
            .and_then(|text| text.strip_prefix(POSITION_FORMAT)?.trim().parse().ok())
            .unwrap_or(0);

        Ok(Self {
            environment: environment.clone(),
            path: path.to_owned(),
            position_path,
            queue: Arc::new(Mutex::new(Queue { position, ..Queue::default() })),
            saved: Arc::new(Mutex::new(position)),
        })
    }

    /// Returns the current time, formatted for a line of the audit log.
    pub(crate) fn now(&self) -> String {
        format_time(Timestamp::from_nanos(self.environment.now().as_nanos() as i64))
    }

    /// Returns a message for the operator if the last write to the file failed, or the current
    /// write hangs.
    pub(crate) fn error(&self) -> Option<String> {
        let queue = lock(&self.queue);
        let hangs = queue.writing_since.is_some_and(|start| start.elapsed() >= LONGEST_WRITE);
        if queue.error.is_none() && hangs {
            return Some(format!("a write to the audit log {} hangs", self.path.display()));
        }
        queue.error.clone()
    }

    /// Queues the line of a request, or counts the request as lost if the queue is full.
    pub(crate) fn add(&self, request: &impl Serialize) {
        let queue = &mut lock(&self.queue);
        if queue.lines.len() < 2 * MAX_WAITING {
            queue.push(request);
        } else {
            queue.lost_requests += 1;
        }
    }

    /// Counts a request that the caller leaves out of the audit log, because too many requests were
    /// refused in a short time. A later `gap` line reports the count.
    pub(crate) fn drop_request(&self) {
        let queue = &mut lock(&self.queue);
        queue.lost_requests += 1;
        queue.is_dirty = true;
    }

    /// Keeps the file current. Runs until it is dropped.
    pub(crate) async fn follow(&self, changes: Option<&dyn ChangeFeed>) {
        loop {
            self.catch_up(changes).await;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Fetches the pending changes, as far as the queue has room, and writes the queue to the file.
    pub(crate) async fn catch_up(&self, changes: Option<&dyn ChangeFeed>) {
        if let Some(changes) = changes {
            let mut has_more = true;
            while has_more && lock(&self.queue).lines.len() < MAX_WAITING {
                has_more = self.fetch_page(changes).await;
            }
        }

        let was_dirty = mem::take(&mut lock(&self.queue).is_dirty);
        if was_dirty {
            let this = self.clone();
            lock(&self.queue).writing_since = Some(Instant::now());
            self.environment.threads.run_blocking(Box::new(move || this.write())).await;
            lock(&self.queue).writing_since = None;
        }
    }

    /// Queues the next page of changes from the feed. Returns whether the feed has more changes.
    async fn fetch_page(&self, changes: &dyn ChangeFeed) -> bool {
        let position = lock(&self.queue).position;
        let Some(ChangePage { lines, next, has_more }) = changes.after(position).await else {
            return false;
        };
        let queue = &mut lock(&self.queue);
        match lines {
            Some(lines) => {
                for line in &lines {
                    queue.push_json(line);
                }
            }
            None => queue.push(&json!({
                "kind": "gap", "time": self.now(), "after": position, "until": next
            })),
        }
        if queue.position != next {
            queue.position = next;
            queue.is_dirty = true;
        }
        has_more
    }

    /// Appends the queued lines to the audit log, and saves the position that they reach.
    fn write(&self) {
        let mut saved = lock(&self.saved);
        let files = &self.environment.files;

        // Write a copy of the lines, so that the queue is not locked during I/O. After an error,
        // they stay queued for the next attempt.
        let (lines, position) = {
            let queue = lock(&self.queue);
            (queue.lines.clone(), queue.position)
        };
        if !lines.is_empty()
            && let Err(error) = files.append(&self.path, &lines)
        {
            let error = format!("the audit log {} cannot be written: {error}", self.path.display());
            let queue = &mut lock(&self.queue);
            let previous_error = queue.error.replace(error.clone());
            if previous_error.is_none() {
                // Finding: setup
                log::error!("{error}");
            }
            queue.is_dirty = true;
            return;
        }

        // Save the position. If this fails, the next start only repeats some lines.
        if position != *saved {
            let text = format!("{POSITION_FORMAT}{position}\n");
            if files.locate(&self.position_path).replace(&text).is_ok() {
                *saved = position;
            }
        }

        // Remove the written lines from the queue, and record any requests that were lost.
        let queue = &mut lock(&self.queue);
        queue.lines = queue.lines.split_off(lines.len());
        queue.error = None;
        let requests = mem::take(&mut queue.lost_requests);
        if requests > 0 {
            queue.push(&json!({ "kind": "gap", "time": self.now(), "requests": requests }));
        }
    }
}

impl Queue {
    fn push(&mut self, line: &impl Serialize) {
        self.push_json(&serde_json::to_string(line).expect("invariant: all keys are text"));
    }

    /// Queues a line of JSON, and escapes more control characters in it than JSON requires.
    /// Otherwise a crafted file name could send control sequences to the terminal that displays the
    /// audit log, or appear to end the line.
    fn push_json(&mut self, line: &str) {
        for character in line.chars() {
            if is_control(character) {
                _ = write!(self.lines, "\\u{:04x}", u32::from(character));
            } else {
                self.lines.push(character);
            }
        }
        self.lines.push('\n');
        self.is_dirty = true;
    }
}
