//! A watch sends the changes of files to a client as server-sent events, in the order of the log.
//!
//! The watches of one worker share a [`Feed`], which polls the server for changes while there are
//! watches, and keeps the latest ones. A watch takes changes from the feed whenever its connection
//! accepts more data. A watch that has fallen behind the feed queries the server itself, so a slow
//! client holds only one page in memory. If the server no longer has the next changes, the watch
//! sends a `gone` event and ends. Watches also end, and new ones are refused, when the server is
//! not [current](freshness), which means that it does not keep up with the leader.
//!
//! The ID of an event is a log index, from which a client resumes after it reconnects. A `progress`
//! event carries only such an index, and also serves as the heartbeat.
//!
//! If a cluster is bootstrapped again, its log indexes start over. A client that resumes therefore
//! also sends the cluster's bootstrap ID (`founding`), so that an index from another cluster is
//! refused. A browser cannot do that: its `EventSource` reconnects by itself, and adds only the
//! last ID in the stream, as the header `Last-Event-ID`.
//!
//! So a request whose `User-Agent` begins with `Mozilla/` also gets *bookmarks*. A bookmark is
//! written like an event, with the ID `INDEX@FOUNDING` and no data. The browser does not show it to
//! the page, but does send its ID in `Last-Event-ID`.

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
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder};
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
    /// A change *matches*, and is sent, only if its file's name begins with this prefix.
    prefix: String,
    /// All changes up to this log index have been sent or skipped.
    position: u64,
    /// How many matching changes of the entry after `position` have already been sent. One entry
    /// can have more changes than are sent at a time.
    sent_of_next_entry: usize,
    /// The latest index that was sent to the client, which would resume from there. It lags behind
    /// `position` while the watch skips changes that do not match.
    last_sent: u64,
    /// The index that the leader had applied when the watch began.
    leader_index_at_start: u64,
    /// The bootstrap ID, if the client gets bookmarks.
    founding: Option<Uuid>,
    /// The bookmark to send before anything else.
    first_bookmark: Option<String>,
    feed: Rc<Feed>,
    /// Reports how far the feed has got, and whether it has ended.
    head: watch::Receiver<Head>,
    /// When the next heartbeat is due, counted from the last data sent.
    heartbeat_due: Instant,
    /// The future of the next step, if it has been polled but has not completed.
    pending_step: Option<Pin<Box<dyn Future<Output = Step>>>>,
    ended: bool,
    /// The client's token. The watch ends if the token is revoked or changed.
    token: Option<Arc<Token>>,
    /// Counts this watch towards the limits on the number of watches.
    _permits: WatchPermits,
}

/// The next step of a watch.
enum Step {
    /// Changes to send.
    Page(Rc<ChangePage>),
    /// There is no page to send, usually because a heartbeat is due. The client gets a `progress`
    /// event.
    Nothing,
    /// The server no longer has the next changes, only those after this index.
    Gone(u64),
    /// No more changes will come from this server, for this reason.
    End(String),
}

/// After this many log entries without a matching change, a watch sends a `progress` event with the
/// current index. Otherwise the client's last index could become too old to resume from. Every
/// server keeps a much longer history than this, so the client can also resume at another server.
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
        // A token with a *scope* may access only certain name prefixes. Refuse the watch if no name
        // that begins with `prefix` is in that scope.
        if let Some(scope) = auth.token.as_deref().and_then(Token::scope) {
            Scope::new(scope).require_part_of(&prefix).map_err(ClientError::Refused)?;
        }
        let permits = self.shared.acquire_watch(auth.token.as_deref())?;
        let start = Start::of(request, from, founding)?;

        // Confirm that this server keeps up with the leader, and validate the start against the
        // log. `last` is the last index that the leader has applied.
        let mut last = freshness::confirm(self).await?;
        // A server that is current knows its bootstrap ID.
        let founding = self.shared.admin.founding();
        let start = start.index_in(founding)?;
        require_within_log(start, last)?;

        // Check that the server still has the changes after the start. If they are gone, fail now,
        // while the HTTP status can still report that. The query also yields this server's applied
        // index, at which the feed begins if it is not running yet.
        let query = Query::Changes { after: start.unwrap_or(last), limit: 0 };
        let reader = self.store.reader(Consistency::Stale);
        let applied = match reader.query(query).await {
            // The server has just installed a snapshot, which has discarded its history. The client
            // asked for no particular start, so begin at the server's current index. `Query::Level`
            // serves only to learn that index.
            Err(ClientError::Refused(Refusal::HistoryGone { .. })) if start.is_none() => {
                last = reader.query(Query::Level).await?.index.0;
                last
            }
            response => response?.index.0,
        };

        let mut response = event_stream_response();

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
        watch.leader_index_at_start = last;
        watch.token = auth.token.clone();
        // Only browsers get bookmarks. Some libraries would show them to programs as events.
        let agent = request.headers().get(USER_AGENT);
        let is_browser = agent.is_some_and(|it| it.as_bytes().starts_with(b"Mozilla/"));
        watch.founding = if is_browser { founding } else { None };
        watch.first_bookmark = watch.bookmark();
        if start.is_none() {
            // Make a heartbeat due at once, so that the client learns the starting index. It needs
            // that index to resume if the connection breaks before the first change.
            watch.heartbeat_due = Instant::now();
            if is_on(Bug::WatchHidesItsStart) {
                watch.heartbeat_due += self.shared.config.limits.heartbeat;
            }
        }

        Ok(respond_with_watch(request, &mut response, watch))
    }
}

/// Refuses a `start` beyond the `last` index of the log, because the client would miss all changes
/// up to that start.
fn require_within_log(start: Option<u64>, last: u64) -> Result<(), Problem> {
    let mut beyond_log = start.filter(|start| *start > last);
    if is_on(Bug::WatchWaitsBeyondLog) {
        beyond_log = None;
    }
    if let Some(start) = beyond_log {
        let detail = format!(
            "cannot watch from index {start}, because the log ends at index {last}: check \
             whether the index came from another cluster"
        );
        return Err(Problem::new(Code::NotYet, detail));
    }
    Ok(())
}

/// Begins a response with the headers of a stream of server-sent events.
fn event_stream_response() -> HttpResponseBuilder {
    let mut response = HttpResponse::Ok();
    response.insert_header((CONTENT_TYPE, "text/event-stream"));
    response.insert_header((CACHE_CONTROL, "no-store"));
    // Otherwise nginx buffers events until it has a page of them.
    response.insert_header(("x-accel-buffering", "no"));
    response
}

/// Makes `watch` the body of the response, and dedicates the request's connection to it.
fn respond_with_watch(
    request: &HttpRequest,
    response: &mut HttpResponseBuilder,
    watch: Watch,
) -> HttpResponse {
    // Mark the connection as a watch's, so that the watch ends when the client closes its side.
    if let Some(tracker) = request.conn_data::<Rc<RequestTracker>>() {
        tracker.watch();
    }
    let mut response = response.body(watch);
    // Close the connection after the watch. It stays marked as a watch's connection, so a later
    // request on it might not be read.
    response.head_mut().set_connection_type(ConnectionType::Close);
    if request.version() < Version::HTTP_11 {
        // HTTP/1.0 has no chunked encoding: the response ends with the connection.
        response.head_mut().no_chunking(true);
    }
    response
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
            sent_of_next_entry: 0,
            last_sent: position,
            leader_index_at_start: position,
            founding: None,
            first_bookmark: None,
            head: feed.head.subscribe(),
            feed,
            heartbeat_due: Instant::now() + api.shared.config.limits.heartbeat,
            pending_step: None,
            ended: false,
            token: None,
            _permits: permits,
        }
    }

    /// Returns a future that yields the next step, once there are changes or a heartbeat is due.
    fn step(&self) -> Pin<Box<dyn Future<Output = Step>>> {
        let api = Rc::clone(&self.api);
        let feed = Rc::clone(&self.feed);
        let position = self.position;
        let mut head = self.head.clone();
        let heartbeat_due = self.heartbeat_due;
        let token = self.token.clone();
        Box::pin(async move {
            if heartbeat_due <= Instant::now() {
                // The heartbeat is checked first, so that a steady stream of changes that do not
                // match cannot delay it.
                return Step::Nothing;
            }

            // Wait until the feed moves past this watch, or ends.
            let feed_progress = async {
                // Cannot fail: the feed keeps the sender.
                let _ = head.wait_for(|head| head.index > position || head.end.is_some()).await;
            };
            if tokio::time::timeout_at(heartbeat_due, feed_progress).await.is_err() {
                return Step::Nothing;
            }

            // Take the page from the shared feed if possible.
            let scope = token.as_deref().and_then(Token::scope);
            if let Some(page) = usable_page(&feed, position, scope) {
                return Step::Page(page);
            }

            // Otherwise this watch must query the server itself.
            let mut reader = api.store.reader(Consistency::Stale);
            if let Some(scope) = scope {
                reader = reader.within(scope);
            }

            // If the feed has ended, end the watch too, but only once it has caught up with the
            // feed.
            let feed_index = head.borrow().index;
            let end_reason = head.borrow().end.clone();
            if feed_index <= position
                && let Some(reason) = end_reason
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
                    end_reason.map_or(Step::Nothing, Step::End)
                }
            }
        })
    }

    /// Advances the watch by a step, and returns the text of the events to send. The text is empty
    /// if there is nothing to send.
    fn render(&mut self, step: &Step) -> String {
        let mut text = String::new();
        let previous_index = self.last_sent;
        match step {
            Step::Page(page) => self.render_changes(page, &mut text),
            Step::Nothing => {}
            Step::Gone(first) => {
                let _ = write!(text, "event: gone\ndata: {{\"first\":{first}}}\n\n");
                self.ended = true;
            }
            Step::End(reason) => {
                // In server-sent events, a line that begins with a colon is a comment.
                let _ = writeln!(text, ": {reason}");
                self.ended = true;
            }
        }

        // Send a `progress` event in four cases:
        //
        // - A heartbeat is due.
        // - The watch ends, and the client can resume at another server.
        // - A client that asked for past changes has just received all of them.
        // - Many entries have passed without a matching change.
        let has_just_caught_up = self.last_sent < self.leader_index_at_start
            && self.position >= self.leader_index_at_start;
        if matches!(step, Step::Nothing | Step::End(_))
            || has_just_caught_up
            || self.position - self.last_sent >= PROGRESS_ENTRIES
        {
            // The event has an empty `data` field. Some clients ignore the ID of an event without
            // that field, and others treat any non-empty data as a change.
            let _ = write!(text, "event: progress\nid: {}\ndata:\n\n", self.position);
            self.last_sent = self.position;
        }

        // An event without an ID inherits the last ID in the stream. For a browser, that is a
        // bookmark's `INDEX@FOUNDING`, but a web page expects a plain index. So if the text begins
        // with such an event, put a bookmark with only the index in front of it.
        let first_event_lacks_id = text.starts_with("data:") || matches!(step, Step::Gone(_));
        if self.founding.is_some() && first_event_lacks_id {
            text.insert_str(0, &format!("event: bookmark\nid: {previous_index}\n\n"));
        }
        // End with a full bookmark, so that a browser has it as the last ID when it reconnects.
        if !text.is_empty()
            && let Some(bookmark) = self.bookmark()
        {
            text.push_str(&bookmark);
        }
        text
    }

    /// Appends to `text` the events for the next matching changes in `page`, at most
    /// `PIECE_CHANGES` of them, and advances the watch past those changes.
    fn render_changes(&mut self, page: &ChangePage, text: &mut String) {
        // The feed is shared, so its pages also have changes outside this token's scope.
        let position = self.position;
        let scope = self.token.as_deref().and_then(Token::scope).map(Scope::new);
        let matching: Vec<_> = page
            .changes
            .iter()
            .filter(|change| change.index > position)
            .filter(|change| scope.is_none_or(|scope| scope.covers(change.name.as_str())))
            .filter(|change| matches_prefix(change, &self.prefix))
            .collect();

        // `matching` begins with the changes of the entry after `position`. Skip those that an
        // earlier call has sent.
        let end = self.sent_of_next_entry + PIECE_CHANGES;
        for (i, change) in matching.iter().enumerate().take(end).skip(self.sent_of_next_entry) {
            // All changes of one log entry have the same index, and a client resumes after the last
            // ID that it has received. So only the entry's last change gets the ID. Otherwise a
            // client that is disconnected within the entry would miss the remaining changes.
            let is_last_of_entry =
                matching.get(i + 1).is_none_or(|next| next.index != change.index);
            if is_last_of_entry {
                let _ = writeln!(text, "id: {}", change.index);
                self.last_sent = change.index;
            }
            let json = serde_json::to_string(&AttributedChange::new(change, &page.attributions));
            let json = json.expect("invariant: changes serialize");
            let _ = write!(text, "data: {json}\n\n");
        }

        match matching.get(end) {
            None => {
                self.position = page.next;
                self.sent_of_next_entry = 0;
            }
            // Changes are left. Stop before the log entry of the first unsent change, and remember
            // how many changes of that entry have been sent.
            Some(unsent) => {
                let first_of_entry = matching.partition_point(|change| change.index < unsent.index);
                self.position = unsent.index - 1;
                self.sent_of_next_entry = end - first_of_entry;
            }
        }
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
        if let Some(bookmark) = this.first_bookmark.take() {
            return Poll::Ready(Some(Ok(bookmark.into())));
        }

        loop {
            if this.ended {
                return Poll::Ready(None);
            }
            let mut pending_step = this.pending_step.take().unwrap_or_else(|| this.step());
            let Poll::Ready(step) = pending_step.as_mut().poll(context) else {
                this.pending_step = Some(pending_step);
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
                this.heartbeat_due = Instant::now() + this.api.shared.config.limits.heartbeat;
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

/// Returns the feed's page after `position`, if it has one that a token with this `scope` can use.
///
/// A token's *scope* is the set of name prefixes that it may access. The feed's page is unusable if
/// it has a rename into or out of that scope, because only the store can say how such a rename
/// appears to the token.
fn usable_page(feed: &Feed, position: u64, scope: Option<&str>) -> Option<Rc<ChangePage>> {
    let crosses_scope = |change: &Change| {
        change.index > position
            && scope.is_some_and(|prefixes| Scope::new(prefixes).is_crossed_by(change))
    };
    feed.page_after(position)
        .filter(|page| scope.is_none() || !page.changes.iter().any(crosses_scope))
}

/// Returns whether the name of the changed file begins with `prefix`, or did before a rename.
fn matches_prefix(change: &Change, prefix: &str) -> bool {
    let old_name_matches = match &change.kind {
        ChangeKind::Renamed { from } => from.as_str().starts_with(prefix),
        _ => false,
    };
    old_name_matches || change.name.as_str().starts_with(prefix)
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
