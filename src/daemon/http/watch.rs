//! Watches: changes of files as server-sent events.
//!
//! The watches of one worker share a [`Feed`], which polls the server for changes while there are
//! watches, and keeps the latest ones. A watch takes changes from there when its connection accepts
//! more data. If it is further behind, it queries the server itself. If the server no longer has
//! the changes it needs, it sends a `gone` event and ends. So a slow client holds one page in
//! memory.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt::Write;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use actix_web::body::{self, BodySize, MessageBody};
use actix_web::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use actix_web::http::{ConnectionType, Method, Version};
use actix_web::{HttpRequest, HttpResponse};
use bytes::Bytes;
use jangada_actors::{ClientError, Consistency};
use jangada_client::api::ChangeEvent;
use jangada_files::{Answer, Change, ChangeKind, MAX_PAGE, Query, Refusal};
use tokio::sync::watch;
use tokio::time::Instant;

use super::auth::AuthContext;
use super::connection::RequestTracker;
use super::parameters;
use super::problem::{Code, Problem};
use super::worker::{WatchPermits, Worker};

/// The latest changes, shared by the watches of one worker.
#[derive(Default)]
pub(super) struct Feed {
    /// The latest changes, in contiguous pages.
    pages: RefCell<VecDeque<Rc<ChangePage>>>,
    /// Whether a task polls for changes.
    is_running: Cell<bool>,
    /// The index up to which changes are known; `u64::MAX` when the server stops.
    head: watch::Sender<u64>,
}

/// The changes after index `after`, up to and including `next`.
struct ChangePage {
    after: u64,
    next: u64,
    changes: Vec<Change>,
}

struct Watch {
    worker: Rc<Worker>,
    prefix: String,
    /// All changes up to this index have been handled.
    position: u64,
    /// How many of the matching changes of the next entry have been handled, too.
    part: usize,
    /// The latest index that was sent to the client.
    last_sent: u64,
    /// The index that the server had applied when the watch began.
    began: u64,
    head: watch::Receiver<u64>,
    /// When the next heartbeat is due, counted from the last data sent.
    heartbeat: Instant,
    /// The step that is being waited for.
    next: Option<Pin<Box<dyn Future<Output = Step>>>>,
    ended: bool,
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
    /// The server stops.
    Stop,
}

/// How often the server is polled for changes, unless it had a whole page of them.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// After this many log entries without a matching change, a watch sends the current index. A server
/// keeps many times as many changes, so that the client can resume from that index at another
/// server.
const PROGRESS_ENTRIES: u64 = 1024;
/// The most changes that a watch sends at a time, and that it queries itself while it is further
/// behind. They are not counted towards the memory for bodies, and names may be long.
const PIECE_CHANGES: usize = 64;
/// The most pages kept for watches that are a little behind, each with 500 changes at the most, and
/// the rest of those of one entry.
const MAX_PAGES: usize = 64;

impl Feed {
    /// Responds with the changes after `Last-Event-ID`, or else `from`, or else the current index.
    pub(super) async fn watch(
        worker: &Rc<Worker>,
        request: &HttpRequest,
        auth: &AuthContext,
    ) -> Result<HttpResponse, Problem> {
        let parameters::Watch { from, prefix } = parameters::from_request(request)?;
        let permits = worker.shared.acquire_watch(auth.token.as_deref())?;
        let start = match request.headers().get("last-event-id") {
            None => from,
            Some(id) => {
                let index = id.to_str().ok().and_then(|id| id.trim().parse().ok());
                let bad = || {
                    let detail = "`Last-Event-ID` must be the id of an event: a log index";
                    Problem::new(Code::BadHeader, detail)
                };
                Some(index.ok_or_else(bad)?)
            }
        };
        // If these changes are gone, fail now, while the status of the response can still say so.
        let client = worker.reader(Consistency::Stale);
        let query = Query::Changes { after: start.unwrap_or(u64::MAX), limit: 0 };
        let done = client.query(query).await?;
        if let Some(start) = start.filter(|start| *start > done.index.0) {
            Self::check_reached(worker, start).await?;
        }
        let mut response = HttpResponse::Ok();
        response.insert_header((CONTENT_TYPE, "text/event-stream"));
        response.insert_header((CACHE_CONTROL, "no-store"));
        // Otherwise nginx buffers events until it has a page of them.
        response.insert_header(("x-accel-buffering", "no"));
        if request.method() == Method::HEAD {
            // actix-http would read the body to its end without sending it, and a watch has none.
            return Ok(response.body(body::None::new()));
        }
        let mut watch = Watch::new(worker, prefix, start.unwrap_or(done.index.0), permits);
        watch.began = done.index.0;
        if start.is_none() {
            // Send the starting index at once: if the connection breaks before the first change,
            // the client must be able to resume from there.
            watch.heartbeat = Instant::now();
        }
        Self::run(worker, done.index.0);
        if let Some(requests) = request.conn_data::<Rc<RequestTracker>>() {
            requests.watch();
        }
        let mut response = response.body(watch);
        // The connection counts as that of a watch to its end: a later request might not be read.
        response.head_mut().set_connection_type(ConnectionType::Close);
        if request.version() < Version::HTTP_11 {
            // HTTP/1.0 has no chunked encoding: the response ends with the connection.
            response.head_mut().no_chunking(true);
        }
        Ok(response)
    }

    /// Refuses an index that the log has not reached, for example because it is from another
    /// cluster: the client would miss all changes up to there. This server alone may just lag
    /// behind. Without a leader, nobody knows, and the watch waits.
    async fn check_reached(worker: &Worker, start: u64) -> Result<(), Problem> {
        let query = Query::Changes { after: start, limit: 0 };
        match worker.reader(Consistency::Linearizable).query(query).await {
            Ok(done) if done.index.0 < start => {
                let last = done.index;
                let detail = format!(
                    "the log ends at index {last}, before {start}: is that from another cluster?"
                );
                Err(Problem::new(Code::NotYet, detail))
            }
            _ => Ok(()),
        }
    }

    /// Starts the task that polls for changes, from `index` on, unless it is running.
    fn run(worker: &Rc<Worker>, index: u64) {
        let feed = Rc::clone(&worker.feed);
        if feed.is_running.replace(true) {
            return;
        }
        feed.pages.borrow_mut().clear();
        feed.head.send_replace(index);
        let worker = Rc::clone(worker);
        actix_web::rt::spawn(async move {
            while feed.head.receiver_count() > 0 {
                if !feed.poll_changes(&worker).await {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                if worker.shared.admin.is_stopping() {
                    // All watches see this, because they wait for the head to change.
                    feed.head.send_replace(u64::MAX);
                    return;
                }
            }
            feed.is_running.set(false);
        });
    }

    /// Fetches the next page of changes. Returns whether the server has more already.
    async fn poll_changes(&self, worker: &Worker) -> bool {
        let after = *self.head.borrow();
        let query = Query::Changes { after, limit: MAX_PAGE as u64 };
        match worker.reader(Consistency::Stale).query(query).await {
            Ok(done) => {
                let Answer::Changes { changes, next } = done.answer else { return false };
                if next > after {
                    let pages = &mut *self.pages.borrow_mut();
                    if pages.len() == MAX_PAGES {
                        pages.pop_front();
                    }
                    pages.push_back(Rc::new(ChangePage { after, next, changes }));
                    self.head.send_replace(next);
                }
                after < next && next < done.index.0
            }
            Err(ClientError::Refused(Refusal::HistoryGone { first })) => {
                // The server has discarded the next changes. Let each watch query for itself.
                self.pages.borrow_mut().clear();
                self.head.send_replace(first);
                false
            }
            // The server is down. Keep polling: it may come back.
            Err(_) => false,
        }
    }

    /// The page with the first changes after `position`, if it is among the latest.
    fn page_after(&self, position: u64) -> Option<Rc<ChangePage>> {
        let pages = self.pages.borrow();
        let page = pages.partition_point(|page| page.next <= position);
        pages.get(page).filter(|page| page.after <= position).cloned()
    }
}

impl Watch {
    /// Creates a watch for the changes after `position`.
    fn new(worker: &Rc<Worker>, prefix: String, position: u64, permits: WatchPermits) -> Self {
        worker.shared.metrics.watches.inc();
        Self {
            worker: Rc::clone(worker),
            prefix,
            position,
            part: 0,
            last_sent: position,
            began: position,
            head: worker.feed.head.subscribe(),
            heartbeat: Instant::now() + worker.shared.config.limits.heartbeat,
            next: None,
            ended: false,
            _permits: permits,
        }
    }

    /// Waits for the next step: until there are changes, or a heartbeat is due.
    fn step(&self) -> Pin<Box<dyn Future<Output = Step>>> {
        let (worker, position) = (Rc::clone(&self.worker), self.position);
        let (mut head, heartbeat) = (self.head.clone(), self.heartbeat);
        Box::pin(async move {
            if heartbeat <= Instant::now() {
                // Checked first: a steady stream of changes that do not match must not delay it.
                return Step::Nothing;
            }
            let news = async {
                // Cannot fail: the worker keeps the sender.
                let _ = head.wait_for(|head| *head > position || *head == u64::MAX).await;
            };
            if tokio::time::timeout_at(heartbeat, news).await.is_err() {
                return Step::Nothing;
            }
            if *head.borrow() == u64::MAX {
                return Step::Stop;
            }
            if let Some(page) = worker.feed.page_after(position) {
                return Step::Page(page);
            }
            let query = Query::Changes { after: position, limit: PIECE_CHANGES as u64 };
            match worker.reader(Consistency::Stale).query(query).await {
                Ok(done) => match done.answer {
                    Answer::Changes { changes, next } if next > position => {
                        Step::Page(Rc::new(ChangePage { after: position, next, changes }))
                    }
                    _ => Step::Nothing,
                },
                Err(ClientError::Refused(Refusal::HistoryGone { first })) => Step::Gone(first),
                Err(_) => {
                    // The server is down or busy: do not retry in a busy loop.
                    tokio::time::sleep(POLL_INTERVAL).await;
                    Step::Nothing
                }
            }
        })
    }

    /// Applies a step, and returns the events to send; empty if no change matches.
    fn render(&mut self, step: &Step) -> String {
        let mut text = String::new();
        match step {
            Step::Page(page) => {
                let position = self.position;
                let news = page.changes.iter().filter(|change| change.index > position);
                let news: Vec<_> =
                    news.filter(|change| matches_prefix(change, &self.prefix)).collect();
                let end = self.part + PIECE_CHANGES;
                for (i, change) in news.iter().enumerate().take(end).skip(self.part) {
                    // All changes of one entry have the same index. It is sent with the last of
                    // them, so that a client that resumes after it misses none.
                    if news.get(i + 1).is_none_or(|next| next.index != change.index) {
                        let _ = writeln!(text, "id: {}", change.index);
                        self.last_sent = change.index;
                    }
                    let json = serde_json::to_string(&ChangeEvent::from(*change));
                    let json = json.expect("invariant: changes serialize");
                    let _ = write!(text, "data: {json}\n\n");
                }
                (self.position, self.part) = match news.get(end) {
                    None => (page.next, 0),
                    Some(next) => {
                        let first = news.partition_point(|change| change.index < next.index);
                        (next.index - 1, end - first)
                    }
                };
            }
            Step::Nothing => {}
            Step::Gone(first) => {
                let _ = write!(text, "event: gone\ndata: {{\"first\":{first}}}\n\n");
                self.ended = true;
            }
            Step::Stop => self.ended = true,
        }
        // A client that asked for past changes needs to know when it has all of them.
        let caught_up = self.last_sent < self.began && self.position >= self.began;
        if matches!(step, Step::Nothing)
            || caught_up
            || self.position - self.last_sent >= PROGRESS_ENTRIES
        {
            let _ = write!(text, ": nothing new\nid: {}\n\n", self.position);
            self.last_sent = self.position;
        }
        text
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
        loop {
            if this.ended {
                return Poll::Ready(None);
            }
            let mut next = this.next.take().unwrap_or_else(|| this.step());
            let Poll::Ready(step) = next.as_mut().poll(context) else {
                this.next = Some(next);
                return Poll::Pending;
            };
            let text = this.render(&step);
            if !text.is_empty() {
                this.heartbeat = Instant::now() + this.worker.shared.config.limits.heartbeat;
                return Poll::Ready(Some(Ok(text.into())));
            }
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.worker.shared.metrics.watches.dec();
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

    use actix_web::test::TestRequest;

    use super::super::testing;
    use super::*;
    use jangada_actors::{Client, ClockKind, run};
    use jangada_files::Command;

    /// The first two events of a watch, with their times in seconds, while the log grows by
    /// `entries` every 3 s, none of which match.
    fn first_events(entries: u64) -> Vec<(u64, String)> {
        const SECOND: Duration = Duration::from_secs(1);
        let events = run(ClockKind::Virtual, async move {
            let sandbox = testing::sandbox();
            let worker = testing::worker(sandbox.client());
            let permits = worker.shared.acquire_watch(None).unwrap();
            let mut watch = Watch::new(&worker, "a/".to_owned(), 0, permits);
            let feed = Rc::clone(&worker.feed);
            actix_web::rt::spawn(async move {
                for after in (0..).step_by(entries as usize) {
                    tokio::time::sleep(3 * SECOND).await;
                    let page = ChangePage { after, next: after + entries, changes: Vec::new() };
                    feed.pages.borrow_mut().push_back(Rc::new(page));
                    feed.head.send_replace(after + entries);
                }
            });
            let (start, mut events) = (Instant::now(), Vec::new());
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

    /// The first pieces that are sent for a request of this path.
    async fn first_pieces(client: Client, path: &str, count: usize) -> Vec<String> {
        let worker = testing::worker(client);
        let request = TestRequest::get().uri(path).insert_header(("host", "localhost"));
        let request = request.to_http_request();
        let auth = AuthContext::from_request(&request, &worker.shared).unwrap();
        let mut body = Feed::watch(&worker, &request, &auth).await.unwrap().into_body();
        let mut pieces = Vec::new();
        for _ in 0..count {
            let piece = poll_fn(|context| Pin::new(&mut body).poll_next(context)).await;
            pieces.push(String::from_utf8(piece.unwrap().unwrap().into()).unwrap());
        }
        pieces
    }

    fn nothing_up_to(index: u64) -> String {
        format!(": nothing new\nid: {index}\n\n")
    }

    /// It delayed the end of the server.
    #[test]
    fn watch_after_the_last_possible_index_ends_with_the_server() {
        let ended = run(ClockKind::Virtual, async {
            let sandbox = testing::sandbox();
            let worker = testing::worker(sandbox.client());
            let permits = worker.shared.acquire_watch(None).unwrap();
            let mut watch = Watch::new(&worker, String::new(), u64::MAX, permits);
            worker.feed.head.send_replace(u64::MAX);
            let next = poll_fn(|context| Pin::new(&mut watch).poll_next(context));
            next.await.is_none()
        });
        assert!(ended.unwrap());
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
            let (client, worker) = (sandbox.client(), testing::worker(sandbox.client()));
            let mut last = client.load_bytes("a", "").await.unwrap().index;
            for _ in 0..3 * MAX_PAGE {
                last = client.append_bytes("a", "x").await.unwrap().index;
            }
            let (mut head, start) = (worker.feed.head.subscribe(), Instant::now());
            Feed::run(&worker, 0);
            head.wait_for(|head| *head == last.0).await.unwrap();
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
