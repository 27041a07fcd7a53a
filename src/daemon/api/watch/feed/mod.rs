//! A *watch* is an HTTP response that streams the changes of files to a client. One task of each
//! HTTP worker polls the store for changes, and keeps the latest ones in a [`Feed`]. All watches of
//! the worker read from there, so more watches cause no additional queries.
//!
//! The feed ends when nobody reads it any more, or when the server is no longer *current*, which
//! means that it has stopped keeping up with the leader.

pub(crate) mod subscription;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use jangada_engine::internal::watch;
use jangada_engine::{ClientError, Consistency};
use jangada_files::{Answer, Attribution, Change, MAX_PAGE, Query, Refusal};
use tokio::time::{sleep, timeout};

use super::freshness;
use crate::api::FileApi;
use subscription::Subscribers;

/// The latest changes, shared by the watches of one worker.
#[derive(Default)]
pub(crate) struct Feed {
    /// The latest changes, in contiguous pages.
    pages: RefCell<VecDeque<Rc<ChangePage>>>,
    /// Publishes the feed's progress. The feed runs while this channel has receivers.
    pub(super) head: watch::Sender<Head>,
    /// The requests that wait for a change of one particular file, such as a lock. Like watches,
    /// they keep the feed running.
    pub(super) subscribers: Subscribers,
}

/// The progress of a feed, which its watches wait on.
#[derive(Clone, Default)]
pub(super) struct Head {
    /// The index up to which changes are known.
    pub(super) index: u64,
    /// The reason why the feed has ended. `None` while it runs.
    pub(super) end: Option<String>,
}

/// The changes after index `after`, up to and including `next`.
pub(super) struct ChangePage {
    pub(super) after: u64,
    pub(super) next: u64,
    pub(super) changes: Vec<Change>,
    /// The authors of the log entries in this range.
    pub(super) attributions: Vec<Attribution>,
}

/// The pause between polls for changes. It is skipped while the server has more changes ready.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long an ending feed may take to fetch the last changes.
const FINAL_POLLS_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum number of pages kept for watches that are slightly behind. A page has up to 500
/// changes, plus the remaining changes of its last log entry.
const MAX_PAGES: usize = 64;

impl Feed {
    /// Returns the worker's feed, and starts one at `index` if there is none. A feed runs as long
    /// as it has watches or subscribers, and the server keeps up with the leader.
    pub(super) fn of(api: &Rc<FileApi>, index: u64) -> Rc<Self> {
        let start = || {
            let feed = Rc::<Self>::default();
            feed.head.send_modify(|head| head.index = index);
            actix_web::rt::spawn(Rc::clone(&feed).run(Rc::clone(api)));
            feed
        };
        Rc::clone(api.feed.borrow_mut().get_or_insert_with(start))
    }

    /// Polls for changes until nobody reads the feed, or the server is no longer current.
    async fn run(self: Rc<Self>, api: Rc<FileApi>) {
        let poll = async {
            while self.head.receiver_count() > 0 {
                if !self.poll_changes(&api).await {
                    sleep(POLL_INTERVAL).await;
                }
            }
        };
        let why_not_current = tokio::select! {
            biased;
            () = poll => None,
            problem = freshness::until_lost(&api) => Some(problem),
        };

        // Detach this feed from the worker, so that the next watch starts a new feed.
        api.feed.take();

        if let Some(problem) = why_not_current {
            // Fetch the last changes, so that the watches can send them before they end. This may
            // be their last chance: if the server restarts, it forgets the changes from before its
            // snapshot. A client that had missed those changes could not resume its watch.
            let fetch_remaining = async { while self.poll_changes(&api).await {} };
            let _ = timeout(FINAL_POLLS_TIMEOUT, fetch_remaining).await;
            self.head.send_modify(|head| head.end = Some(problem.detail.clone()));
            self.subscribers.wake_all();
        }
    }

    /// Fetches the next page of changes. Returns whether the server has more already.
    async fn poll_changes(&self, api: &FileApi) -> bool {
        let after = self.head.borrow().index;
        let query = Query::AttributedChanges { after, limit: MAX_PAGE as u64 };
        match api.store.reader(Consistency::Stale).query(query).await {
            Ok(done) => {
                let Answer::AttributedChanges { changes, attributions, next } = done.answer else {
                    return false;
                };
                let has_advanced = next > after;
                if has_advanced {
                    self.push(ChangePage { after, next, changes, attributions });
                }
                let applied_index = done.index.0;
                has_advanced && next < applied_index
            }
            Err(ClientError::Refused(Refusal::HistoryGone { first })) => {
                // The server has discarded the next changes, so skip ahead to the oldest changes
                // that it has. A watch that finds no page in the feed queries the server itself.
                self.pages.borrow_mut().clear();
                self.head.send_modify(|head| head.index = first);
                self.subscribers.wake_all();
                false
            }
            // The server is busy. If that persists, `freshness::until_lost` ends the feed.
            Err(_) => false,
        }
    }

    /// Appends a page, evicts the oldest page if the feed is full, and wakes the waiting requests.
    pub(super) fn push(&self, page: ChangePage) {
        self.head.send_modify(|head| head.index = page.next);
        self.subscribers.wake(&page.changes);
        let pages = &mut *self.pages.borrow_mut();
        if pages.len() == MAX_PAGES {
            pages.pop_front();
        }
        pages.push_back(Rc::new(page));
    }

    /// Returns the page with the first changes after the log index `position`, or `None` if the
    /// feed does not have that page.
    pub(super) fn page_after(&self, position: u64) -> Option<Rc<ChangePage>> {
        let pages = self.pages.borrow();
        let candidate = pages.partition_point(|page| page.next <= position);
        pages.get(candidate).filter(|page| page.after <= position).cloned()
    }
}
