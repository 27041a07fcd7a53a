//! Follows the changes of files, which a server streams as server-sent events. After a broken
//! connection, the watch continues on another server without losing or repeating a change.
//!
//! The position of a watch is a log index. One log entry can change many files, so the connection
//! may break in the middle of an entry. The watch then resumes at the start of that entry, and
//! skips the changes that it has already returned. For example, suppose that entry 8 has five
//! changes, and the connection breaks after two. The watch asks for everything after index 7, and
//! drops the first two changes that arrive.

use std::marker::PhantomData;
use std::time::Duration;

use bytes::BytesMut;
use serde::Deserialize;
use tokio::time::sleep;
use uuid::Uuid;

use super::Change;
use super::call::{Client, OTHER_CLUSTER};
use super::error::Error;
use crate::api::{AttributedChange, Author, Page};
use crate::call::answer::Answer;
use crate::call::request::{Media, Request, with_query};

/// A stream of changes, each exactly once and in order, even if the server changes. See
/// [`Client::watch`].
///
/// The watch owns a clone of the client, so the lifetime can be anything, including `'static`.
pub struct Watch<'a> {
    client: Client,
    lifetime: PhantomData<&'a Client>,
    prefix: String,
    /// The response that is being read, or `None` while disconnected.
    answer: Option<Answer>,
    /// Whether a server has accepted this watch before, so that a new request is a reconnection.
    has_connected: bool,
    events: EventParser,
    /// The log index up to which all changes have been returned.
    pub(super) last_index: u64,
    /// How many changes of the current, incomplete entry have been returned to the caller. The
    /// count is 0 between entries.
    returned: EntryProgress,
    /// How many of those changes the server has yet to repeat after a reconnection. They must be
    /// skipped. This starts as a copy of `returned`, and counts down.
    to_skip: EntryProgress,
    /// The author of the change that was returned last.
    author: Option<Author>,
}

/// A number of changes that all belong to one log entry.
#[derive(Clone, Copy, Default)]
struct EntryProgress {
    /// The log index of the entry.
    index: u64,
    count: usize,
}

#[derive(Debug)]
pub(super) enum WatchEvent {
    Change(Box<Change>),
    /// The watch's `last_index` may have advanced, but there is no change to report.
    Progress,
}

/// Assembles server-sent events from pieces of the stream.
#[derive(Default)]
struct EventParser {
    buffer: BytesMut,
}

#[derive(PartialEq, Eq, Debug, Default)]
struct ServerSentEvent {
    id: Option<u64>,
    kind: String,
    data: String,
}

/// The data of a `gone` event, which a server sends if it no longer retains the next changes.
#[derive(Deserialize)]
struct Gone {
    /// The log index after which the server still has the changes.
    first: u64,
}

/// How long a server may send nothing: three times the interval of its keep-alive messages.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause before reconnecting after a response has ended. It prevents a busy loop if there is
/// no other server to try.
const RECONNECT_DELAY: Duration = Duration::from_millis(50);
/// The watch disconnects if it has buffered this many bytes without finding the end of an event.
const MAX_EVENT_BYTES: usize = 1 << 20;

impl Client {
    /// Watches changes of files whose names begin with `prefix`: those after the log index `from`,
    /// or from now on.
    pub async fn watch<'a>(&self, from: Option<u64>, prefix: &str) -> Result<Watch<'a>, Error> {
        // Log indexes are meaningful only within one cluster, so use a client that rejects
        // responses with a different bootstrap ID.
        let client = self.in_one_cluster();
        let last_index = match from {
            Some(from) => from,
            None => {
                // Any page of the list has the current log index.
                let answer = client.call(Request::get("/v1/files?limit=1")).await?;
                answer.json::<Page>()?.index
            }
        };
        Ok(Watch {
            client,
            lifetime: PhantomData,
            prefix: prefix.to_owned(),
            answer: None,
            has_connected: false,
            events: EventParser::default(),
            last_index,
            returned: EntryProgress::default(),
            to_skip: EntryProgress::default(),
            author: None,
        })
    }
}

impl Watch<'_> {
    /// Waits for the next change, for as long as some server is up to date. The call is cancel
    /// safe: if the future is dropped, as in a `select!`, no change is lost.
    ///
    /// # Errors
    /// If no up-to-date server is found within the timeout, or if no server still retains the next
    /// changes. If the cluster has been bootstrapped again since the watch began, the code is
    /// `other_cluster`.
    pub async fn next(&mut self) -> Result<Change, Error> {
        loop {
            if let WatchEvent::Change(change) = self.next_event().await? {
                return Ok(*change);
            }
        }
    }

    /// Returns the cluster's bootstrap ID. To resume the watch later, save the ID together with
    /// the log index, and pass it to [`Client::of_founding`].
    ///
    /// Returns `None` until a server has answered, or if an older release has bootstrapped the
    /// cluster.
    pub fn founding(&self) -> Option<Uuid> {
        self.client.founding()
    }

    /// Returns the author of the change that [`next`](Self::next) returned last, if known.
    pub fn author(&self) -> Option<&Author> {
        self.author.as_ref()
    }

    /// Returns whether the log entry of the latest change has more changes to come. If so, do not
    /// save the change's index as a position: a new watch from that index would miss the rest.
    pub fn is_within_entry(&self) -> bool {
        self.returned.count > 0
    }

    /// Waits for the next event. If a server no longer has the next changes, or belongs to another
    /// cluster, tries each of the other servers before it returns the error.
    pub(super) async fn next_event(&mut self) -> Result<WatchEvent, Error> {
        let mut untried_servers = self.client.endpoints().len() - 1;
        loop {
            match self.receive().await {
                Err(error)
                    if untried_servers > 0
                        && (error.is_history_gone() || error.code() == OTHER_CLUSTER) =>
                {
                    log::debug!("{error}; trying another server");
                    untried_servers -= 1;
                    self.answer = None;
                    self.client.skip_server();
                }
                result => return result,
            }
        }
    }

    /// Waits for the next event. Connects if necessary, and reconnects to the next server whenever
    /// the response ends or fails.
    async fn receive(&mut self) -> Result<WatchEvent, Error> {
        loop {
            while let Some(event) = self.events.next() {
                if let Some(interpreted) = self.interpret(&event)? {
                    return Ok(interpreted);
                }
            }

            // Without a connection, continue after the last complete entry. The changes of the next
            // entry that were already returned will be skipped.
            let answer = match &mut self.answer {
                Some(answer) => answer,
                disconnected => {
                    let from = Some(self.last_index.to_string());
                    let prefix = Some(self.prefix.clone()).filter(|prefix| !prefix.is_empty());
                    let target = with_query("/v1/watch", &[("from", from), ("prefix", prefix)]);
                    // `continuing` makes a reconnection retry even while no server is reachable,
                    // because the previous server may be restarting.
                    let request =
                        Request::read(Media::Events, target).continuing(self.has_connected);
                    let answer = self.client.call(request).await?;
                    self.has_connected = true;
                    self.to_skip = self.returned;
                    self.events = EventParser::default();
                    disconnected.insert(answer)
                }
            };

            match answer.chunk(IDLE_TIMEOUT).await {
                Ok(Some(bytes)) if self.events.buffer.len() < MAX_EVENT_BYTES => {
                    self.events.buffer.extend_from_slice(&bytes);
                }
                Ok(_) => {
                    // Either the event is too large, or the response has ended because the server
                    // is stopping or no longer up to date. Continue on the next server.
                    self.answer = None;
                    self.client.skip_server();
                    sleep(RECONNECT_DELAY).await;
                }
                Err(reason) => {
                    log::debug!(
                        "{}: {reason}; continuing after {}",
                        answer.endpoint,
                        self.last_index
                    );
                    // The server may hang, so move to the next server now. A new request to a hung
                    // server would fail over only after a timeout, and a caller that cancels
                    // `next` sooner than that would retry the same server forever.
                    self.answer = None;
                    self.client.skip_server();
                    sleep(RECONNECT_DELAY).await;
                }
            }
        }
    }

    /// Converts a server-sent event and advances the position. Returns `None` for an event to
    /// ignore.
    fn interpret(&mut self, event: &ServerSentEvent) -> Result<Option<WatchEvent>, Error> {
        let parse_error = |reason: String, answer: &Option<Answer>| match answer {
            Some(answer) => answer.invalid(reason),
            None => Error::Damaged(reason),
        };

        if event.kind == "gone" {
            let gone: Gone = serde_json::from_str(&event.data)
                .map_err(|error| parse_error(error.to_string(), &self.answer))?;
            return Err(Error::Gone { first: gone.first });
        }

        // A change is an event that has data and the default kind, which is empty or `message`. Any
        // other event, including kinds that later servers may add, only advances the position. An
        // event's ID is a log index.
        if event.data.is_empty() || !matches!(event.kind.as_str(), "" | "message") {
            let Some(id) = event.id else { return Ok(None) };
            self.last_index = self.last_index.max(id);
            return Ok(Some(WatchEvent::Progress));
        }

        let AttributedChange { change, author } = serde_json::from_str(&event.data)
            .map_err(|error| parse_error(error.to_string(), &self.answer))?;

        // Skip the changes that were returned before the connection broke.
        if self.to_skip.index == change.index && self.to_skip.count > 0 {
            self.to_skip.count -= 1;
            return Ok(None);
        }

        // Advance the position. All changes of an entry have the same index, and only the last of
        // them has an event ID, so an ID means that the entry is complete.
        match event.id {
            Some(id) => {
                self.last_index = self.last_index.max(id);
                self.returned = EntryProgress::default();
            }
            None if self.returned.index == change.index => self.returned.count += 1,
            None => self.returned = EntryProgress { index: change.index, count: 1 },
        }
        self.author = author;
        Ok(Some(WatchEvent::Change(Box::new(change))))
    }
}

impl EventParser {
    /// Removes the next event from the buffer. Returns `None` if the blank line that ends the event
    /// has not arrived yet.
    fn next(&mut self) -> Option<ServerSentEvent> {
        let end = self.buffer.windows(2).position(|pair| pair == b"\n\n")?;
        let text = self.buffer.split_to(end + 2);
        let mut event = ServerSentEvent::default();
        for line in String::from_utf8_lossy(&text).lines() {
            let (field, value) = line.split_once(':').unwrap_or((line, ""));
            let value = value.strip_prefix(' ').unwrap_or(value);
            match field {
                "id" => event.id = value.parse().ok(),
                "event" => value.clone_into(&mut event.kind),
                "data" => event.data.push_str(value),
                _ => {}
            }
        }
        Some(event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_put_together_from_any_pieces() {
        let text =
            b"data: {\"a\":1}\n\n: nothing new\nid: 7\n\nid: 8\nevent: gone\ndata: x\n\nid: 9";
        for piece in 1..text.len() {
            let mut events = EventParser::default();
            let mut all = Vec::new();
            for part in text.chunks(piece) {
                events.buffer.extend_from_slice(part);
                while let Some(event) = events.next() {
                    all.push((event.id, event.kind, event.data));
                }
            }
            let event = |id, kind: &str, data: &str| (id, kind.to_owned(), data.to_owned());
            let expected =
                [event(None, "", "{\"a\":1}"), event(Some(7), "", ""), event(Some(8), "gone", "x")];
            assert_eq!(all, expected);
        }
    }
}
