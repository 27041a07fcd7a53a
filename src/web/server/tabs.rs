//! Each browser tab of the laboratory page gets its own engine (the page's back end), on its own
//! thread. This module starts the engines, routes requests to them, and limits their number.

use std::io;
use std::sync::Mutex;
use std::sync::mpsc::{SyncSender, sync_channel};

use bytes::Bytes;
use tokio::sync::oneshot;

use super::Subject;

/// The maximum number of engines. Opening a further tab evicts the least recently used engine.
const MAX_TABS: usize = 8;
/// The capacity of an engine's request queue. It is small, because the page sends one request at a
/// time.
const MAX_WAITING: usize = 4;
/// The maximum length of a tab's ID, in bytes.
const MAX_NAME: usize = 64;
/// An engine's stack is as large as the main thread's, because scenarios nest their futures deeply.
const STACK_BYTES: usize = 8 << 20;

/// The queue of an engine: each request comes with the channel for its response.
type Requests = SyncSender<(Bytes, oneshot::Sender<String>)>;

pub(super) struct Tabs {
    subject: Subject,
    /// The ID that each tab has chosen, and the queue of its engine. The most recently used is
    /// last.
    engines: Mutex<Vec<(String, Requests)>>,
}

impl Tabs {
    pub(super) fn new(subject: Subject) -> Self {
        Self { subject, engines: Mutex::default() }
    }

    /// Returns the answer of a tab's engine, or why there is none.
    pub(super) async fn ask(&self, tab: &str, request: Bytes) -> Result<String, String> {
        if tab.len() > MAX_NAME {
            return Err(format!("the ID of a browser tab can have at most {MAX_NAME} bytes"));
        }
        let engine = self.engine(tab).map_err(|error| {
            format!(
                "cannot start a session for this browser tab: {error}; close other tabs, and \
                 reload the page"
            )
        })?;
        let (reply, answer) = oneshot::channel();
        let unavailable = "the engine of this tab is busy, or has ended: reload the page";
        engine.try_send((request, reply)).map_err(|_| unavailable)?;
        Ok(answer.await.map_err(|_| unavailable)?)
    }

    /// Returns the queue of a tab's engine, which is started if necessary, and marks the engine as
    /// most recently used.
    fn engine(&self, tab: &str) -> io::Result<Requests> {
        let mut engines = self.engines.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let engine = match engines.iter().position(|(name, _)| name == tab) {
            Some(index) => engines.remove(index).1,
            None => self.start()?,
        };
        if engines.len() == MAX_TABS {
            engines.remove(0);
        }
        engines.push((tab.to_owned(), engine.clone()));
        Ok(engine)
    }

    /// Starts an engine, which ends when its sender is dropped.
    fn start(&self) -> io::Result<Requests> {
        let (sender, requests): (Requests, _) = sync_channel(MAX_WAITING);
        let subject = self.subject.clone();
        let thread = std::thread::Builder::new().name("engine".to_owned()).stack_size(STACK_BYTES);
        thread.spawn(move || {
            let mut engine = subject.engine();
            for (request, reply) in requests {
                // Ignore a failure to reply, because the tab may have been closed.
                let _ = reply.send(engine.answer_json(&request));
            }
        })?;
        Ok(sender)
    }
}
