//! The object store of the whole-server simulation, with seeded failures, delays and stale
//! listings. A write that has failed, or whose sender has crashed, may still take effect seconds
//! later.
//!
//! In some runs, the store is behind a proxy that sometimes reports existing objects as missing.
//! Listings are never stale in those runs, because no archive can work if both listings and reads
//! hide an object.
//!
//! In some runs, the object store is write-once. One object may also be corrupted: servers then
//! read the corrupted bytes. The *audit*, which checks the archive, still sees the intact bytes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use jangada_archive::internal::{Bucket, Listing, MemoryBucket, Pending};
use jangada_client::Error;
use jangada_net::internal::lock;
use tokio::time::{Instant, sleep_until};

use crate::random::Rng;

/// The longest time by which a change is delayed, or a listing is stale.
pub(super) const MOST_DELAY: Duration = Duration::from_secs(4);

/// The one bucket that all clusters of a run share.
#[derive(Default)]
pub(crate) struct ObjectStore(Arc<Inner>);

#[derive(Default)]
struct Inner {
    objects: MemoryBucket,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The changes in flight, by arrival time: an object's name, with its bytes for a put, or
    /// `None` for a delete.
    pending: BTreeMap<Instant, Vec<(String, Option<Bytes>)>>,
    /// The objects that were created or deleted within [`MOST_DELAY`], which a stale listing may
    /// miss.
    recent: Vec<(Instant, String)>,
    /// The number of changes that have arrived.
    changes: u64,
    /// For each series of restore points, the number of the cluster that wrote to it first.
    owners: BTreeMap<String, usize>,
    /// The probability that a request fails, and until when it applies.
    trouble: Option<(f64, Instant)>,
    /// Whether there is a proxy. This is chosen at random at the first connection.
    has_proxy: Option<bool>,
    /// Whether listings are never stale.
    lists_exactly: bool,
    /// The name prefix for which the proxy responds with 404, and until when.
    denied: Option<(&'static str, Instant)>,
    /// An object that was overwritten with different bytes, which the archive must never do.
    overwritten: Option<String>,
    is_write_once: bool,
    corrupted: Option<(String, Corruption)>,
}

/// What has happened to a corrupted object.
#[derive(Clone, Debug)]
enum Corruption {
    Missing,
    Unreadable,
    /// The object is truncated or altered, and reads as these bytes.
    Replaced(Bytes),
}

/// The connection of one process.
struct Connection {
    store: Arc<Inner>,
    /// The number of the process's cluster.
    cluster: usize,
    rng: Mutex<Rng>,
}

impl ObjectStore {
    /// Returns a connection for a server process of the cluster with this number.
    pub(crate) fn connect(&self, cluster: usize, mut rng: Rng) -> Arc<dyn Bucket> {
        let mut state = lock(&self.0.state);
        // The first connection decides what kind of object store this run has.
        if state.has_proxy.is_none() {
            state.has_proxy = Some(rng.chance(0.3));
            state.is_write_once = rng.chance(0.3);
        }
        Arc::new(Connection { store: self.0.clone(), cluster, rng: Mutex::new(rng) })
    }

    /// For the given time, makes some requests slow, and makes each fail with the probability
    /// `failures`.
    pub(super) fn disturb(&self, failures: f64, time: Duration) {
        lock(&self.0.state).trouble = Some((failures, Instant::now() + time));
    }

    /// Makes all further listings up to date, instead of possibly stale.
    pub(super) fn list_exactly(&self) {
        lock(&self.0.state).lists_exactly = true;
    }

    /// For the given time, makes the proxy respond with 404 to all reads and some changes of
    /// objects with the given prefix. Returns false, and has no effect, if this run has no proxy.
    pub(super) fn deny(&self, prefix: &'static str, time: Duration) -> bool {
        let mut state = lock(&self.0.state);
        state.denied = (state.has_proxy == Some(true)).then(|| (prefix, Instant::now() + time));
        state.denied.is_some()
    }

    /// Corrupts one object, and returns its name and what has happened to it.
    pub(super) fn corrupt(&self, rng: &mut Rng) -> Option<String> {
        let mut state = self.0.apply_due_changes();
        let objects = self.0.objects.objects();
        let folder = *rng.pick(&["format", "catalogues", "packs", "packs", "metadata"]);
        let candidates =
            Vec::from_iter(objects.iter().filter(|(name, _)| name.starts_with(folder)));
        // Pick one of the last three objects, because earlier objects may no longer be in use.
        let (name, bytes) =
            candidates.iter().rev().nth(rng.below(3) as usize).or(candidates.last())?;

        let offset = rng.below(bytes.len() as u64) as usize;
        let mut flipped = bytes.to_vec();
        flipped[offset] ^= 1;
        let (what, corruption) = match rng.below(4) {
            0 => ("is missing", Corruption::Missing),
            1 => ("is unreadable", Corruption::Unreadable),
            2 => ("is cut short", Corruption::Replaced(bytes.slice(..offset))),
            _ => ("has a flipped bit", Corruption::Replaced(flipped.into())),
        };

        // Do not combine a missing object with stale listings: no archive can work if both
        // listings and reads hide objects.
        if matches!(corruption, Corruption::Missing) {
            state.lists_exactly = true;
        }
        state.corrupted = Some(((*name).clone(), corruption));
        Some(format!("{name} {what}"))
    }

    pub(super) fn end_corruption(&self) {
        lock(&self.0.state).corrupted = None;
    }

    /// Returns a copy of the objects as a server would read them, including the corruption. An
    /// unreadable object is left out. Returns `None` if no object is corrupted.
    pub(super) fn corrupted_copy(&self) -> Option<Arc<MemoryBucket>> {
        let copy = self.copy();
        let (name, corruption) = lock(&self.0.state).corrupted.clone()?;
        match corruption {
            Corruption::Replaced(bytes) => copy.objects().insert(name, bytes),
            Corruption::Missing | Corruption::Unreadable => copy.objects().remove(&name),
        };
        Some(copy)
    }

    /// Returns the number of changes so far, and an object that was overwritten with different
    /// bytes, if any.
    pub(super) fn changes(&self) -> (u64, Option<String>) {
        let state = self.0.apply_due_changes();
        (state.changes, state.overwritten.clone())
    }

    /// Returns a copy of the current objects, without any injected corruption.
    pub(super) fn copy(&self) -> Arc<MemoryBucket> {
        let _state = self.0.apply_due_changes();
        let copy = MemoryBucket::default();
        copy.objects().clone_from(&self.0.objects.objects());
        Arc::new(copy)
    }

    /// Returns the number of the cluster that first wrote to a series.
    pub(super) fn owner_of(&self, series: &str) -> usize {
        let state = lock(&self.0.state);
        let owner = state.owners.iter().find(|(name, _)| name.starts_with(series));
        let (_, cluster) = owner.expect("invariant: it was written");
        *cluster
    }
}

impl State {
    fn corruption_of(&self, name: &str) -> Option<Corruption> {
        self.corrupted.clone().filter(|it| it.0 == name).map(|it| it.1)
    }

    /// Returns whether the proxy currently responds with 404 for this object.
    fn denies(&self, name: &str) -> bool {
        self.denied.is_some_and(|(prefix, end)| name.starts_with(prefix) && Instant::now() < end)
    }
}

impl Inner {
    /// Applies the pending changes that are due, and returns the locked state.
    fn apply_due_changes(&self) -> std::sync::MutexGuard<'_, State> {
        let mut state = lock(&self.state);
        let mut objects = self.objects.objects();
        while let Some(due) = state.pending.first_entry().filter(|it| *it.key() <= Instant::now()) {
            let (at, changes) = due.remove_entry();
            for (name, new) in changes {
                // Writing or deleting an object ends its corruption.
                state.corrupted.take_if(|it| it.0 == name);
                let old = objects.remove(&name);
                if let Some(bytes) = &new {
                    objects.insert(name.clone(), bytes.clone());
                }
                state.changes += 1;

                let is_created_or_deleted = old.is_some() != new.is_some();
                if is_created_or_deleted {
                    state.recent.push((at, name));
                } else if old != new {
                    state.overwritten = Some(name);
                }
            }
        }
        state.recent.retain(|(at, _)| at.elapsed() <= MOST_DELAY);
        state
    }
}

impl Connection {
    /// Simulates a request, and waits for its response. A `change` is an object's name, with its
    /// bytes for a put, or `None` for a delete.
    async fn request(&self, change: Option<(&str, Option<Bytes>)>) -> Result<(), Error> {
        let (response_time, fails) = {
            let mut state = self.store.apply_due_changes();
            let mut rng = lock(&self.rng);
            let now = Instant::now();

            // While the store is disturbed, a tenth of the requests are slow, and some fail.
            let failure_rate = state.trouble.filter(|(_, end)| *end > now).map(|(rate, _)| rate);
            let max_delay_ms = if failure_rate.is_some() && rng.chance(0.1) { 1500 } else { 8 };
            let response_time = now + rng.millis(1..max_delay_ms);
            let fails = failure_rate.is_some_and(|rate| rng.chance(rate));
            let is_denied =
                change.as_ref().is_some_and(|(name, _)| state.denies(name)) && rng.chance(0.5);

            // Half of the changes that fail still take effect, possibly much later.
            if let Some((name, bytes)) = change
                && !is_denied
                && (!fails || rng.chance(0.5))
            {
                // The second component of a name is the series, as in `packs/SERIES/...`.
                let series = name.split('/').nth(1).unwrap_or_default();
                state.owners.entry(series.to_owned()).or_insert(self.cluster);
                let arrives = if fails {
                    now + rng.millis(0..MOST_DELAY.as_millis() as u64)
                } else {
                    response_time
                };
                state.pending.entry(arrives).or_default().push((name.to_owned(), bytes));
            }
            (response_time, fails || is_denied)
        };

        // Apply the changes that are due by the time of the response, so that the caller sees them.
        sleep_until(response_time).await;
        drop(self.store.apply_due_changes());
        if fails { Err(Error::Unavailable("the store fails".to_owned())) } else { Ok(()) }
    }
}

impl Bucket for Connection {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Pending<'a, ()> {
        Box::pin(async move {
            let is_refused = {
                let state = self.store.apply_due_changes();
                let is_missing = matches!(state.corruption_of(name), Some(Corruption::Missing));
                // A write-once store refuses to write an existing object again. There are two
                // exceptions. An object that corruption has made missing does not count as
                // existing. And a put of different bytes is let through, because it is a bug that
                // the audit must see.
                state.is_write_once
                    && !is_missing
                    && self.store.objects.objects().get(name) == Some(&bytes)
            };
            let change = if is_refused { None } else { Some((name, Some(bytes))) };
            self.request(change).await?;
            if is_refused {
                Err(Error::Conflict("the store is write-once".to_owned()))
            } else {
                Ok(())
            }
        })
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Pending<'a, Option<Bytes>> {
        Box::pin(async move {
            self.request(None).await?;
            let (is_denied, corruption) = {
                let state = lock(&self.store.state);
                (state.denies(name), state.corruption_of(name))
            };
            match corruption {
                _ if is_denied => Ok(None),
                None => self.store.objects.get(name, range).await,
                Some(Corruption::Missing) => Ok(None),
                Some(Corruption::Unreadable) => {
                    Err(Error::Damaged(format!("{name} is unreadable")))
                }
                Some(Corruption::Replaced(bytes)) => {
                    let start = bytes.len().min(range.start as usize);
                    let end = bytes.len().min(range.end as usize);
                    Ok(Some(bytes.slice(start..end)))
                }
            }
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Listing> {
        Box::pin(async move {
            self.request(None).await?;
            let mut names = self.store.objects.list(folder).await?;
            let state = lock(&self.store.state);

            // Make the listing stale: undo each recent change with the probability `missed`. A new
            // object disappears, and a deleted one reappears.
            let is_exact = state.lists_exactly || state.has_proxy == Some(true);
            let missed = if is_exact { 0.0 } else { *lock(&self.rng).pick(&[0.0, 0.5, 1.0]) };
            for (_, name) in &state.recent {
                if !lock(&self.rng).chance(missed) {
                    continue;
                }
                let Some(name) = name.strip_prefix(&format!("{folder}/")) else { continue };
                let was_listed = names.remove(name).is_some();
                if !was_listed {
                    names.insert(name.to_owned(), 0);
                }
            }

            // List a corrupted object with its new size, or not at all if it is missing.
            names.retain(|name, size| match state.corruption_of(&format!("{folder}/{name}")) {
                Some(Corruption::Replaced(bytes)) => {
                    *size = bytes.len() as u64;
                    true
                }
                other => !matches!(other, Some(Corruption::Missing)),
            });
            Ok(names)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        Box::pin(self.request(Some((name, None))))
    }
}
