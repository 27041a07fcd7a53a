//! Lets a request wait until the file with one name changes, for example until a lock gets a new
//! holder. The changes come from the worker's `Feed`, the task that polls the store on behalf of
//! all watches. Unlike a watch, a subscription is not woken by changes to other files.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use jangada_engine::Consistency;
use jangada_engine::internal::watch;
use jangada_files::{Change, ChangeKind, FileName};
use jangada_host::internal::{Code, Problem};

use super::{Feed, Head};
use crate::api::FileApi;
use crate::api::watch::freshness::NOTHING;

/// The channels that wake the subscriptions, by file name.
#[derive(Default)]
pub(crate) struct Subscribers(RefCell<BTreeMap<FileName, watch::Sender<()>>>);

/// One request's interest in changes to one name.
pub(crate) struct Subscription {
    feed: Rc<Feed>,
    name: FileName,
    changes: watch::Receiver<()>,
    /// Reports why the feed has ended, if it has. Holding this receiver keeps the feed running.
    head: watch::Receiver<Head>,
}

impl Subscribers {
    /// Wakes the subscriptions to the changed names. A rename changes both the old and the new
    /// name.
    pub(super) fn wake(&self, changes: &[Change]) {
        let by_name = self.0.borrow();
        for change in changes {
            let old_name_sender = match &change.kind {
                ChangeKind::Renamed { from } => by_name.get(from),
                _ => None,
            };
            for sender in old_name_sender.into_iter().chain(by_name.get(&change.name)) {
                sender.send_replace(());
            }
        }
    }

    pub(super) fn wake_all(&self) {
        for sender in self.0.borrow().values() {
            sender.send_replace(());
        }
    }
}

impl Subscription {
    /// Subscribes to changes of `name`.
    ///
    /// A caller that subscribes and then makes a linearizable read misses no change: each change is
    /// either visible to that read, or reported by the subscription.
    pub(crate) async fn new(api: &Rc<FileApi>, name: &FileName) -> Result<Self, Problem> {
        let applied = api.store.reader(Consistency::Stale).query(NOTHING).await?.index.0;
        let feed = Feed::of(api, applied);
        let changes = feed.subscribers.0.borrow_mut().entry(name.clone()).or_default().subscribe();
        Ok(Self { head: feed.head.subscribe(), feed, name: name.clone(), changes })
    }

    /// Waits until the name may have changed.
    ///
    /// # Errors
    /// Fails if the feed has ended, because the server no longer keeps up with the leader.
    pub(crate) async fn changed(&mut self) -> Result<(), Problem> {
        // Cannot fail: the feed keeps the sender.
        let _ = self.changes.changed().await;
        let end = self.head.borrow().end.clone();
        match end {
            Some(reason) => Err(Problem::new(Code::Unavailable, reason)),
            None => Ok(()),
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let by_name = &mut *self.feed.subscribers.0.borrow_mut();
        // The last subscription to a name removes its channel.
        if by_name.get(&self.name).is_some_and(|it| it.receiver_count() == 1) {
            by_name.remove(&self.name);
        }
    }
}
