//! A watch sends the changes of files to a client as server-sent events, in the order of the log.
//!
//! The watches of one worker share a [`Feed`], which polls the server for changes while there are
//! watches, and keeps the latest ones. A watch takes changes from the feed whenever its connection
//! accepts more data. A watch that has fallen behind the feed queries the server itself, so a slow
//! client holds only one page in memory. If the server no longer has the next changes, the watch
//! sends a `gone` event and ends. Watches also end, and new ones are refused, when the server is
//! not [current](freshness).
//!
//! A log index is only valid together with the bootstrap ID, but a browser cannot add that ID when
//! it reconnects. So a request whose `User-Agent` begins with `Mozilla/` also gets *bookmarks*:
//! blocks with the ID `INDEX@FOUNDING` and no data. The browser does not show them to the page as
//! events, but its `EventSource` sends their ID in `Last-Event-ID`.

pub(super) mod feed;
pub(super) mod freshness;
mod start;

use std::convert::Infallible;
use std::fmt::Write;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use actix_web::body::{self, BodySize, MessageBody};
use actix_web::http::header::{CACHE_CONTROL, CONTENT_TYPE, USER_AGENT};
use actix_web::http::{ConnectionType, Method, Version};
use actix_web::{HttpRequest, HttpResponse};
use bytes::Bytes;
use feed::{ChangePage, Feed, Head, POLL_INTERVAL};
use jangada_client::internal::api::AttributedChange;
use jangada_engine::internal::prelude::*;
use jangada_engine::internal::watch;
use jangada_engine::{ClientError, Consistency};
use jangada_files::internal::Scope;
use jangada_files::{Answer, Change, ChangeKind, Query, Refusal};
use jangada_host::internal::{
    AuthContext, Code, Problem, RequestTracker, Token, WatchPermits, query,
};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use serde::Deserialize;
use start::Start;
use tokio::time::Instant;
use uuid::Uuid;

use super::FileApi;

/// The body of the response to a watch request: an endless stream of events.
struct Watch {
    api: Rc<FileApi>,
    prefix: String,
    /// All changes up to this index have been handled.
    position: u64,
    /// How many matching changes of the entry after `position` have already been sent. One entry
    /// can have more changes than are sent at a time.
    part: usize,
    /// The latest index that was sent to the client.
    last_sent: u64,
    /// The index that the leader had applied when the watch began.
    began: u64,
    /// The bootstrap ID, if the client gets bookmarks.
    founding: Option<Uuid>,
    /// The bookmark to send before anything else.
    opening: Option<String>,
    feed: Rc<Feed>,
    head: watch::Receiver<Head>,
    /// When the next heartbeat is due, counted from the last data sent.
    heartbeat: Instant,
    /// The step that is being waited for.
    next: Option<Pin<Box<dyn Future<Output = Step>>>>,
    ended: bool,
    /// The client's token. The watch ends if the token is revoked or changed.
    token: Option<Arc<Token>>,
    _permits: WatchPermits,
}

/// The next step of a watch.
enum Step {
    /// Changes to send.
    Page(Rc<ChangePage>),
    /// There are no new changes.
    Nothing,
    /// The server no longer has the next changes, only those after this index.
    Gone(u64),
    /// No more changes will come from this server, for this reason.
    End(String),
}

/// After this many log entries without a matching change, a watch sends the current index. A server
/// keeps many times as many changes, so that the client can resume from that index at another
/// server.
const PROGRESS_ENTRIES: u64 = 1024;
/// The maximum number of changes that a watch sends at a time, or queries at a time when it is
/// behind the feed. The number is small because these changes do not count towards the memory limit
/// for bodies, and names may be long.
const PIECE_CHANGES: usize = 64;

/// Parameters of `watch`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct WatchParameters {
    from: Option<u64>,
    founding: Option<Uuid>,
    prefix: String,
}

impl FileApi {
    /// Responds with the changes after `Last-Event-ID`, or else `from`, or else the current index.
    pub(crate) async fn watch(
        self: &Rc<Self>,
        request: &HttpRequest,
        auth: &AuthContext,
    ) -> Result<HttpResponse, Problem> {
        let WatchParameters { from, founding, prefix } = query::from_request(request)?;
        if let Some(scope) = auth.token.as_deref().and_then(Token::scope) {
            Scope::new(scope).require_part_of(&prefix).map_err(ClientError::Refused)?;
        }
        let permits = self.shared.acquire_watch(auth.token.as_deref())?;
        let start = Start::of(request, from, founding)?;

        // Confirm that this server keeps up with the leader, and validate the start against its
        // log.
        let mut last = freshness::confirm(self).await?;
        // A server that is current knows its bootstrap ID.
        let founding = self.shared.admin.founding();
        let start = start.index_in(founding)?;
        let mut beyond_log = start.filter(|start| *start > last);
        if is_on(Bug::WatchWaitsBeyondLog) {
            beyond_log = None;
        }
        // Refuse a start beyond the log, because the client would miss all changes up to that
        // index.
        if let Some(start) = beyond_log {
            let detail = format!(
                "cannot watch from index {start}, because the log ends at index {last}: check \
                 whether the index came from another cluster"
            );
            return Err(Problem::new(Code::NotYet, detail));
        }

        // If these changes are gone, fail now, while the status of the response can still say so.
        let query = Query::Changes { after: start.unwrap_or(last), limit: 0 };
        let reader = self.store.reader(Consistency::Stale);
        let applied = match reader.query(query).await {
            // The server has just installed a snapshot. A watch without a start begins after that.
            Err(ClientError::Refused(Refusal::HistoryGone { .. })) if start.is_none() => {
                last = reader.query(Query::Level).await?.index.0;
                last
            }
            response => response?.index.0,
        };

        let mut response = HttpResponse::Ok();
        response.insert_header((CONTENT_TYPE, "text/event-stream"));
        response.insert_header((CACHE_CONTROL, "no-store"));
        // Otherwise nginx buffers events until it has a page of them.
        response.insert_header(("x-accel-buffering", "no"));

        if request.method() == Method::HEAD {
            if is_on(Bug::HeadOfWatchStays) {
                let feed = Feed::of(self, applied);
                return Ok(response.body(Watch::new(self, feed, prefix, last, permits)));
            }
            // Send no stream: actix-http would read the body to its end, and a watch never ends.
            return Ok(response.body(body::None::new()));
        }

        let mut watch =
            Watch::new(self, Feed::of(self, applied), prefix, start.unwrap_or(last), permits);
        watch.began = last;
        watch.token = auth.token.clone();
        // Only browsers get bookmarks. Some libraries would show them to programs as events.
        let agent = request.headers().get(USER_AGENT);
        let is_browser = agent.is_some_and(|it| it.as_bytes().starts_with(b"Mozilla/"));
        watch.founding = if is_browser { founding } else { None };
        watch.opening = watch.bookmark();
        if start.is_none() {
            // Send the starting index at once: if the connection breaks before the first change,
            // the client must be able to resume from there.
            watch.heartbeat = Instant::now();
            if is_on(Bug::WatchHidesItsStart) {
                watch.heartbeat += self.shared.config.limits.heartbeat;
            }
        }

        if let Some(requests) = request.conn_data::<Rc<RequestTracker>>() {
            requests.watch();
        }
        let mut response = response.body(watch);
        // Close the connection after the watch. It stays marked as a watch's connection, so a later
        // request on it might not be read.
        response.head_mut().set_connection_type(ConnectionType::Close);
        if request.version() < Version::HTTP_11 {
            // HTTP/1.0 has no chunked encoding: the response ends with the connection.
            response.head_mut().no_chunking(true);
        }
        Ok(response)
    }
}

impl Watch {
    /// Creates a watch for the changes after `position`.
    fn new(
        api: &Rc<FileApi>,
        feed: Rc<Feed>,
        prefix: String,
        position: u64,
        permits: WatchPermits,
    ) -> Self {
        api.shared.metrics.watches.inc();
        Self {
            api: Rc::clone(api),
            prefix,
            position,
            part: 0,
            last_sent: position,
            began: position,
            founding: None,
            opening: None,
            head: feed.head.subscribe(),
            feed,
            heartbeat: Instant::now() + api.shared.config.limits.heartbeat,
            next: None,
            ended: false,
            token: None,
            _permits: permits,
        }
    }

    /// Waits for the next step: until there are changes, or a heartbeat is due.
    fn step(&self) -> Pin<Box<dyn Future<Output = Step>>> {
        let api = Rc::clone(&self.api);
        let feed = Rc::clone(&self.feed);
        let position = self.position;
        let mut head = self.head.clone();
        let heartbeat = self.heartbeat;
        let token = self.token.clone();
        Box::pin(async move {
            if heartbeat <= Instant::now() {
                // The heartbeat is checked first, so that a steady stream of changes that do not
                // match cannot delay it.
                return Step::Nothing;
            }

            // Wait until the feed moves past this watch, or ends.
            let news = async {
                // Cannot fail: the feed keeps the sender.
                let _ = head.wait_for(|head| head.index > position || head.end.is_some()).await;
            };
            if tokio::time::timeout_at(heartbeat, news).await.is_err() {
                return Step::Nothing;
            }

            // Take the page from the shared feed if possible. That is not possible if a file was
            // renamed into or out of the token's scope, because only the store can say how such a
            // rename appears within the scope.
            let scope = token.as_deref().and_then(Token::scope);
            let crosses = |it: &Change| {
                it.index > position && scope.is_some_and(|own| Scope::new(own).is_crossed_by(it))
            };
            if let Some(page) = feed.page_after(position)
                && (scope.is_none() || !page.changes.iter().any(crosses))
            {
                return Step::Page(page);
            }

            // Otherwise query the server. A feed that has ended ends the watch only after its last
            // change.
            let mut reader = api.store.reader(Consistency::Stale);
            if let Some(scope) = scope {
                reader = reader.within(scope);
            }
            let index = head.borrow().index;
            let end = head.borrow().end.clone();
            if index <= position
                && let Some(reason) = end
            {
                return Step::End(reason);
            }

            let query = Query::AttributedChanges { after: position, limit: PIECE_CHANGES as u64 };
            match reader.query(query).await {
                Ok(done) => match done.answer {
                    Answer::AttributedChanges { changes, attributions, next }
                        if next > position =>
                    {
                        Step::Page(Rc::new(ChangePage {
                            after: position,
                            next,
                            changes,
                            attributions,
                        }))
                    }
                    _ => Step::Nothing,
                },
                Err(ClientError::Refused(Refusal::HistoryGone { first })) => Step::Gone(first),
                Err(_) => {
                    // The server is down or busy: do not retry in a busy loop.
                    tokio::time::sleep(POLL_INTERVAL).await;
                    end.map_or(Step::Nothing, Step::End)
                }
            }
        })
    }

    /// Applies a step, and returns the events to send; empty if no change matches.
    fn render(&mut self, step: &Step) -> String {
        let mut text = String::new();
        let before = self.last_sent;
        match step {
            Step::Page(page) => {
                let position = self.position;
                let news = page.changes.iter().filter(|change| change.index > position);
                // The feed is shared, so it has the changes of all scopes.
                let scope = self.token.as_deref().and_then(Token::scope).map(Scope::new);
                let news = news.filter(|it| scope.is_none_or(|own| own.covers(it.name.as_str())));
                let news: Vec<_> =
                    news.filter(|change| matches_prefix(change, &self.prefix)).collect();

                // Send at most `PIECE_CHANGES` changes at a time.
                let end = self.part + PIECE_CHANGES;
                for (i, change) in news.iter().enumerate().take(end).skip(self.part) {
                    // All changes of one entry have the same index. It is sent with the last of
                    // them, so that a client that resumes after it misses none.
                    if news.get(i + 1).is_none_or(|next| next.index != change.index) {
                        let _ = writeln!(text, "id: {}", change.index);
                        self.last_sent = change.index;
                    }
                    let json =
                        serde_json::to_string(&AttributedChange::new(change, &page.attributions));
                    let json = json.expect("invariant: changes serialize");
                    let _ = write!(text, "data: {json}\n\n");
                }

                // If changes are left, stop before the entry of the next one, and remember how many
                // changes of that entry have been sent.
                match news.get(end) {
                    None => {
                        self.position = page.next;
                        self.part = 0;
                    }
                    Some(next) => {
                        let first_of_entry =
                            news.partition_point(|change| change.index < next.index);
                        self.position = next.index - 1;
                        self.part = end - first_of_entry;
                    }
                }
            }
            Step::Nothing => {}
            Step::Gone(first) => {
                let _ = write!(text, "event: gone\ndata: {{\"first\":{first}}}\n\n");
                self.ended = true;
            }
            Step::End(reason) => {
                let _ = writeln!(text, ": {reason}");
                self.ended = true;
            }
        }

        // Send a progress event as a heartbeat, at the end, after many entries without a match, and
        // when a client that asked for past changes has received all of them.
        let caught_up = self.last_sent < self.began && self.position >= self.began;
        if matches!(step, Step::Nothing | Step::End(_))
            || caught_up
            || self.position - self.last_sent >= PROGRESS_ENTRIES
        {
            // The event has an empty `data` field. Some clients ignore the ID of an event without
            // that field, and others treat any non-empty data as a change.
            let _ = write!(text, "event: progress\nid: {}\ndata:\n\n", self.position);
            self.last_sent = self.position;
        }

        // An event without an id inherits the previous id. That may be a bookmark's, so reset it to
        // the plain index that a web page expects.
        if self.founding.is_some() && (text.starts_with("data:") || matches!(step, Step::Gone(_))) {
            text.insert_str(0, &format!("event: bookmark\nid: {before}\n\n"));
        }
        if !text.is_empty() {
            text.extend(self.bookmark());
        }
        text
    }

    /// Returns a bookmark for the last index sent, or `None` if the client gets no bookmarks.
    ///
    /// A bookmark has no data, so it is not an event, and a web page sees only numeric IDs. But the
    /// page's `EventSource` remembers the bookmark's ID, and sends it when it reconnects.
    fn bookmark(&self) -> Option<String> {
        Some(format!("event: bookmark\nid: {}@{}\n\n", self.last_sent, self.founding?))
    }
}

impl MessageBody for Watch {
    type Error = Infallible;

    fn size(&self) -> BodySize {
        BodySize::Stream
    }

    fn poll_next(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Infallible>>> {
        let this = self.get_mut();
        if let Some(opening) = this.opening.take() {
            return Poll::Ready(Some(Ok(opening.into())));
        }

        loop {
            if this.ended {
                return Poll::Ready(None);
            }
            let mut next = this.next.take().unwrap_or_else(|| this.step());
            let Poll::Ready(step) = next.as_mut().poll(context) else {
                this.next = Some(next);
                return Poll::Pending;
            };

            // The token may have been revoked while the step was pending.
            let is_withdrawn = this.token.as_deref().is_some_and(Token::is_withdrawn);
            let step = if is_withdrawn {
                Step::End("the token has been revoked or changed".to_owned())
            } else {
                step
            };

            let text = this.render(&step);
            if !text.is_empty() {
                this.heartbeat = Instant::now() + this.api.shared.config.limits.heartbeat;
                return Poll::Ready(Some(Ok(text.into())));
            }
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.api.shared.metrics.watches.dec();
    }
}

/// Whether the name of the changed file begins with `prefix`, or did before a rename.
fn matches_prefix(change: &Change, prefix: &str) -> bool {
    let before = match &change.kind {
        ChangeKind::Renamed { from } => from.as_str().starts_with(prefix),
        _ => false,
    };
    before || change.name.as_str().starts_with(prefix)
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use actix_web::test::TestRequest;

    use super::*;
    use crate::api::testing;
    use jangada_engine::{Client, ClockKind, Order, Sandbox, SandboxOptions, run};
    use jangada_files::{Command, MAX_PAGE};
    use jangada_raft::ServerId;

    /// The first two events of a watch, with their times in seconds, while the log grows by
    /// `entries` every 3 s, none of which match.
    fn first_events(entries: u64) -> Vec<(u64, String)> {
        const SECOND: Duration = Duration::from_secs(1);
        let events = run(ClockKind::Virtual, async move {
            let sandbox = testing::sandbox();
            let api = testing::api(sandbox.client());
            let permits = api.shared.acquire_watch(None).unwrap();
            let feed = Rc::<Feed>::default();
            let mut watch = Watch::new(&api, Rc::clone(&feed), "a/".to_owned(), 0, permits);
            actix_web::rt::spawn(async move {
                for after in (0..).step_by(entries as usize) {
                    tokio::time::sleep(3 * SECOND).await;
                    feed.push(ChangePage {
                        after,
                        next: after + entries,
                        changes: Vec::new(),
                        attributions: Vec::new(),
                    });
                }
            });
            let start = Instant::now();
            let mut events = Vec::new();
            for _ in 0..2 {
                let next = poll_fn(|context| Pin::new(&mut watch).poll_next(context));
                let bytes = tokio::time::timeout(60 * SECOND, next).await.expect("a heartbeat");
                let text = String::from_utf8(bytes.unwrap().unwrap().into()).unwrap();
                events.push((start.elapsed().as_secs(), text));
            }
            events
        });
        events.unwrap()
    }

    async fn open(api: &Rc<FileApi>, path: &str) -> Result<body::BoxBody, Problem> {
        let request = TestRequest::get().uri(path).to_http_request();
        Ok(Rc::clone(api).watch(&request, &AuthContext::default()).await?.into_body())
    }

    /// Everything that a watch sends until it ends, which must be within a minute.
    async fn rest(body: body::BoxBody) -> String {
        let all = tokio::time::timeout(Duration::from_secs(60), body::to_bytes(body)).await;
        String::from_utf8(all.expect("it ends").unwrap().into()).unwrap()
    }

    /// The first pieces that are sent for a request of this path.
    async fn first_pieces(client: Client, path: &str, count: usize) -> Vec<String> {
        let mut body = open(&testing::api(client), path).await.unwrap();
        let mut pieces = Vec::new();
        for _ in 0..count {
            let piece = poll_fn(|context| Pin::new(&mut body).poll_next(context)).await;
            pieces.push(String::from_utf8(piece.unwrap().unwrap().into()).unwrap());
        }
        pieces
    }

    fn nothing_up_to(index: u64) -> String {
        format!("event: progress\nid: {index}\ndata:\n\n")
    }

    /// The last change is made in the same instant, so no poll has fetched it yet.
    #[test]
    fn a_stop_sends_the_last_changes_and_the_position() {
        let test = async {
            let sandbox = testing::sandbox();
            let client = sandbox.client();
            let (api, state) = testing::with_admin(sandbox.client());
            let watch = open(&api, "/v1/watch?prefix=a").await.unwrap();
            client.load_bytes("a", "x").await.unwrap();
            let last = client.load_bytes("b", "x").await.unwrap().index.0;
            state.stop();
            let sent = rest(watch).await;
            assert!(sent.contains(r#""name":"a""#) && sent.contains("shutting down"), "{sent}");
            assert!(sent.ends_with(&nothing_up_to(last)), "{sent}");
            assert!(open(&api, "/v1/watch").await.is_err());
        };
        run(ClockKind::Virtual, test).unwrap();
    }

    #[test]
    fn watches_outlast_an_election_but_not_a_lasting_lack_of_a_leader() {
        let test = async {
            let sandbox = testing::sandbox();
            let (api, state) = testing::with_admin(sandbox.client());
            let watch = open(&api, "/v1/watch").await.unwrap();
            for (ready, time) in [(false, freshness::GRACE / 2), (true, freshness::GRACE * 2)] {
                state.set_ready(ready);
                tokio::time::sleep(time).await;
            }
            state.set_ready(false);
            let since = Instant::now();
            assert!(rest(watch).await.contains("S1 may be out of date (no leader)"));
            assert!((freshness::GRACE / 2..freshness::GRACE * 2).contains(&since.elapsed()));
            assert_eq!(open(&api, "/v1/watch").await.unwrap_err().code, Code::NoLeader);
            state.set_ready(true);
            let watch = open(&api, "/v1/watch").await.unwrap();
            sandbox.client().load_bytes("later", "x").await.unwrap();
            state.stop();
            assert!(rest(watch).await.contains("later"));
        };
        run(ClockKind::Virtual, test).unwrap();
    }

    #[test]
    fn a_server_that_seems_ready_but_gets_no_entries_is_not_current() {
        let test = async {
            let options = SandboxOptions { servers: 3, ..SandboxOptions::default() };
            let sandbox = Sandbox::start(options).unwrap();
            let client = sandbox.client();
            let api = testing::api(sandbox.client());
            let watch = open(&api, "/v1/watch").await.unwrap();
            let alone = [1, 2, 3].map(ServerId).to_vec();
            let sides = vec![alone[..1].to_vec().into(), alone[1..].to_vec().into()];
            sandbox.order(Order::Partition(sides)).await.unwrap();
            client.load_bytes("a", "x").await.unwrap();
            assert!(rest(watch).await.contains("S1 may be out of date"));
            assert!(open(&api, "/v1/watch").await.is_err());
        };
        run(ClockKind::Virtual, test).unwrap();
    }

    /// Otherwise the client would take the connection for dead.
    #[test]
    fn heartbeats_continue_during_unmatched_changes() {
        assert_eq!(first_events(1), [(10, nothing_up_to(3)), (20, nothing_up_to(6))]);
    }

    /// Otherwise a client that wants past changes, such as a backup, would wait for a heartbeat.
    #[test]
    fn catching_up_is_reported_at_once() {
        let (waited, text, last) = run(ClockKind::Virtual, async {
            let sandbox = testing::sandbox();
            let client = sandbox.client();
            let loaded = client.load_bytes("a", "x").await.unwrap().index;
            client.check_writable().await.unwrap();
            let last = client.query(Query::Checksum).await.unwrap().index;
            assert!(last > loaded);
            let start = Instant::now();
            let text = first_pieces(client, &format!("/v1/watch?from={loaded}"), 1).await;
            (start.elapsed().as_secs(), text.concat(), last.0)
        })
        .unwrap();
        assert_eq!((waited, text), (0, nothing_up_to(last)));
    }

    /// With one page for each interval, watches fell behind a busy cluster until they were ended.
    #[test]
    fn feed_does_not_pause_while_there_are_more_changes() {
        let took = run(ClockKind::Virtual, async {
            let sandbox = testing::sandbox();
            let client = sandbox.client();
            let api = testing::api(sandbox.client());
            let mut last = client.load_bytes("a", "").await.unwrap().index;
            for _ in 0..3 * MAX_PAGE {
                last = client.append_bytes("a", "x").await.unwrap().index;
            }
            let mut head = Feed::of(&api, 0).head.subscribe();
            let start = Instant::now();
            head.wait_for(|head| head.index == last.0).await.unwrap();
            start.elapsed()
        });
        assert!(took.unwrap() < POLL_INTERVAL);
    }

    /// 192 clients that did not read them took 300 MB.
    #[test]
    fn changes_are_sent_in_small_pieces() {
        let pieces = run(ClockKind::Virtual, async {
            let sandbox = testing::sandbox();
            let client = sandbox.client();
            for number in 0..=PIECE_CHANGES {
                client.load_bytes(&format!("a/{number}"), "x").await.unwrap();
            }
            let created = first_pieces(client.clone(), "/v1/watch?from=0", 1).await;
            let rename = Command::RenameFolder { folder: "a".into(), name: "b".into() };
            let index = client.change(rename, &[]).await.unwrap().index.0;
            let renamed = first_pieces(client, &format!("/v1/watch?from={}", index - 1), 2).await;
            // A client that resumes from the last id that it got misses none of them.
            assert!(!renamed[0].contains("id: "), "{}", renamed[0]);
            assert!(renamed[1].starts_with(&format!("id: {index}\n")), "{}", renamed[1]);
            assert!(renamed[1].contains(r#""name":"b/9""#), "{}", renamed[1]);
            [created, renamed].concat()
        });
        let pieces = pieces.unwrap();
        let counts: Vec<_> = pieces.iter().map(|piece| piece.matches("data: ").count()).collect();
        assert_eq!(counts, [PIECE_CHANGES, PIECE_CHANGES, 1]);
    }

    /// Otherwise a client might resume at another server from an index whose changes are long gone.
    #[test]
    fn progress_is_reported_without_matching_changes() {
        assert_eq!(
            first_events(PROGRESS_ENTRIES),
            [(3, nothing_up_to(PROGRESS_ENTRIES)), (6, nothing_up_to(2 * PROGRESS_ENTRIES))]
        );
    }
}
