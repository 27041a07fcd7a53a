//! Follows the changes of files, which a server streams as server-sent events. After a broken
//! connection, the watch continues on another server without losing or repeating a change.
//!
//! The position of a watch is a log index. One log entry can change many files, so the connection
//! may break in the middle of an entry. The watch then resumes at the start of that entry, and
//! skips the changes that it has already returned.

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
    /// A server has accepted this watch before.
    begun: bool,
    events: EventParser,
    /// All changes up to this index were returned.
    pub(super) last_index: u64,
    /// The log index of a partly returned entry, and how many of its changes were returned. `(0,
    /// 0)` between entries.
    part: (u64, usize),
    /// The value of `part` when the connection broke. These changes are skipped after reconnecting.
    skip: (u64, usize),
    author: Option<Author>,
}

#[derive(Debug)]
pub(super) enum WatchEvent {
    Change(Box<Change>),
    /// There are no further changes up to `last_index`.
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

/// The event of a server that no longer has the next changes.
#[derive(Deserialize)]
struct Gone {
    first: u64,
}

/// How long a server may send nothing: three times the interval of its keep-alive messages.
const SILENCE: Duration = Duration::from_secs(30);
/// The pause before reconnecting after a response has ended. There may be no other server to try.
const PAUSE: Duration = Duration::from_millis(50);
const MAX_EVENT: usize = 1 << 20;

impl Client {
    /// Watches changes of files whose names begin with `prefix`: those after the log index `from`,
    /// or from now on.
    pub async fn watch<'a>(&self, from: Option<u64>, prefix: &str) -> Result<Watch<'a>, Error> {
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
            begun: false,
            events: EventParser::default(),
            last_index,
            part: (0, 0),
            skip: (0, 0),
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

    /// The bootstrap ID, once a server has answered. A cluster that an older
    /// release has bootstrapped has none. Save it with a log index, for [`Client::of_founding`].
    pub fn founding(&self) -> Option<Uuid> {
        self.client.founding()
    }

    /// The author of the change that [`next`](Self::next) returned last, if known.
    pub fn author(&self) -> Option<&Author> {
        self.author.as_ref()
    }

    /// Whether the latest change's log entry has more changes. A new watch from that index would
    /// miss them, so this is not a safe position to save.
    pub fn is_within_entry(&self) -> bool {
        self.part.1 > 0
    }

    /// Waits for the next event. If a server no longer has the next changes, tries the others.
    pub(super) async fn next_event(&mut self) -> Result<WatchEvent, Error> {
        let mut others = self.client.endpoints().len() - 1;
        loop {
            match self.receive().await {
                Err(error)
                    if others > 0 && (error.is_history_gone() || error.code() == OTHER_CLUSTER) =>
                {
                    log::debug!("{error}; trying another server");
                    others -= 1;
                    self.answer = None;
                    self.client.skip_server();
                }
                result => return result,
            }
        }
    }

    /// Waits for the next event from the current server.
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
                none => {
                    let from = Some(self.last_index.to_string());
                    let prefix = Some(self.prefix.clone()).filter(|prefix| !prefix.is_empty());
                    let target = with_query("/v1/watch", &[("from", from), ("prefix", prefix)]);
                    let request = Request::read(Media::Events, target).continuing(self.begun);
                    let answer = self.client.call(request).await?;
                    self.begun = true;
                    self.skip = self.part;
                    self.events = EventParser::default();
                    none.insert(answer)
                }
            };

            match answer.chunk(SILENCE).await {
                Ok(Some(bytes)) if self.events.buffer.len() < MAX_EVENT => {
                    self.events.buffer.extend_from_slice(&bytes);
                }
                Ok(_) => {
                    // The server is stopping or no longer up to date, or it sent an oversized
                    // event.
                    self.answer = None;
                    self.client.skip_server();
                    sleep(PAUSE).await;
                }
                Err(reason) => {
                    log::debug!(
                        "{}: {reason}; continuing after {}",
                        answer.endpoint,
                        self.last_index
                    );
                    // The server may hang, so move to the next one now. Otherwise a caller that
                    // waits only briefly each time would never get past it.
                    self.answer = None;
                    self.client.skip_server();
                    sleep(PAUSE).await;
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

        // A change is an event without a name. Any other event, including kinds that later servers
        // may add, only advances the position.
        if event.data.is_empty() || !matches!(event.kind.as_str(), "" | "message") {
            let Some(id) = event.id else { return Ok(None) };
            self.last_index = self.last_index.max(id);
            return Ok(Some(WatchEvent::Progress));
        }

        let AttributedChange { change, author } = serde_json::from_str(&event.data)
            .map_err(|error| parse_error(error.to_string(), &self.answer))?;

        // Skip the changes that were returned before the connection broke. All changes of an entry
        // have the same index, and only the last of them has an id.
        let (skip_index, skip_count) = self.skip;
        if skip_index == change.index && skip_count > 0 {
            self.skip.1 -= 1;
            return Ok(None);
        }

        let (part_index, part_count) = self.part;
        self.part = match event.id {
            Some(id) => {
                self.last_index = self.last_index.max(id);
                (0, 0)
            }
            None if part_index == change.index => (change.index, part_count + 1),
            None => (change.index, 1),
        };
        self.author = author;
        Ok(Some(WatchEvent::Change(Box::new(change))))
    }
}

impl EventParser {
    /// Returns the next complete event.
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
