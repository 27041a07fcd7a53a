//! Retries the requests to an object store with backoff, and distinguishes an unreadable object
//! from an outage.
//!
//! After a failed read, a *probe* asks for an object that does not exist. If the object store
//! responds to the probe properly but keeps failing the read, the object is unreadable, and the
//! caller can continue without it. Otherwise the whole object store is at fault, and the caller
//! must not conclude anything about the object.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use jangada_client::Error;
use jangada_net::internal::lock;
use tokio::time::{Instant, sleep};

use super::{Bucket, Listing, Pending, WHOLE};
use crate::Result;

/// The name of the nonexistent object that a probe reads.
const PROBE: &str = "probe";
/// The pause before the first retry. It doubles with each retry, up to `LONGEST_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// An object counts as unreadable after this many failed reads, if they have also lasted for
/// [`UNREADABLE_AFTER`] or for the whole retry timeout.
const UNREADABLE_READS: u32 = 3;
const UNREADABLE_AFTER: Duration = Duration::from_secs(10);
/// How long an object is remembered as unreadable. During that time, each read of it gets one
/// attempt without retries, because other ranges of the object may be intact.
const REMEMBERED: Duration = Duration::from_secs(600);
/// After this many consecutive failed reads of an unreadable object, further reads fail without a
/// request.
const HOPELESS_READS: u32 = 20;

/// Says how long to retry a request while the store fails.
#[derive(Clone)]
pub struct RetryTimeouts {
    /// The limit until the store has responded successfully for the first time. Before that, its
    /// address may simply be wrong.
    pub at_first: Duration,
    /// The limit once the store has responded successfully.
    pub later: Duration,
    /// A callback that is called before each pause, with the error and the time since the first
    /// attempt.
    pub on_retry: Arc<OnRetry>,
}

type OnRetry = dyn Fn(&Error, Duration) + Send + Sync;

/// Returns a new client if the credentials have changed since the last call.
pub(crate) type Reopen = Box<dyn FnMut() -> Option<Arc<dyn Bucket>> + Send>;

/// A wrapper around a bucket that retries failed requests. Its `get` fails with [`Error::Damaged`]
/// only if the object is unreadable although the store works.
pub struct Retrying {
    /// The current client, and the function that replaces it when the credentials change.
    client: Mutex<(Arc<dyn Bucket>, Reopen)>,
    timeouts: RetryTimeouts,
    /// Whether any request has succeeded yet. It selects which of the two timeouts applies.
    has_answered: AtomicBool,
    /// The objects that were recently found to be unreadable, by name.
    unreadable: Mutex<BTreeMap<String, Unreadable>>,
    last_retried_error: Mutex<Option<String>>,
}

/// The record of an object that was found to be unreadable.
struct Unreadable {
    since: Instant,
    why: String,
    /// The number of consecutive failed reads.
    failures: u32,
}

impl RetryTimeouts {
    /// Returns timeouts that retry a request for `limit`, and do not report the retries.
    pub fn of(limit: Duration) -> Self {
        Self { at_first: limit, later: limit, on_retry: Arc::new(|_, _| {}) }
    }
}

impl Retrying {
    /// Wraps a client. After each failure, `reopen` may replace it.
    pub fn new(client: Arc<dyn Bucket>, reopen: Reopen, timeouts: RetryTimeouts) -> Self {
        Self {
            client: Mutex::new((client, reopen)),
            timeouts,
            has_answered: AtomicBool::new(false),
            unreadable: Mutex::default(),
            last_retried_error: Mutex::default(),
        }
    }

    /// Sends a request once. If it fails and the credentials have changed, sends it a second time
    /// with the new credentials.
    async fn attempt<'a, T>(
        &self,
        request: impl Fn(Arc<dyn Bucket>) -> Pending<'a, T>,
    ) -> Result<T> {
        let first_client = lock(&self.client).0.clone();
        let mut outcome = request(first_client.clone()).await;

        if outcome.is_err() {
            // This request may replace the client, or a concurrent request may already have done
            // so.
            let current_client = {
                let (client, reopen) = &mut *lock(&self.client);
                if let Some(reopened) = reopen() {
                    *client = reopened;
                }
                client.clone()
            };
            if !Arc::ptr_eq(&current_client, &first_client) {
                outcome = request(current_client).await;
            }
        }

        self.has_answered.fetch_or(outcome.is_ok(), Relaxed);
        outcome
    }

    /// Repeats a put, a listing or a deletion until it succeeds, is refused, or has taken too long.
    async fn repeat<'a, T>(
        &self,
        name: &str,
        request: impl Fn(Arc<dyn Bucket>) -> Pending<'a, T>,
    ) -> Result<T> {
        let mut backoff = Backoff::new(self, name);
        loop {
            match self.attempt(&request).await {
                Err(error @ Error::Unavailable(_)) => backoff.wait_or_fail(error).await?,
                outcome => return outcome,
            }
        }
    }

    async fn read_once(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        self.attempt(|client| {
            let range = range.clone();
            Box::pin(async move { client.get(name, range).await })
        })
        .await
    }

    /// Sends a probe to decide whether the object or the store caused a read's `error`. Returns
    /// [`Error::Damaged`] only if the store answers the probe.
    ///
    /// On entry, `error` is either `Damaged`, which is so far only a suspicion of corruption, or a
    /// refusal, such as a missing permission.
    async fn classify_with_probe(&self, error: Error) -> Error {
        let probe = self.read_once(PROBE, 0..1).await;
        match (probe, error) {
            // The store works, so the object is at fault.
            (Ok(_), error) => Error::Damaged(error.to_string()),
            // The object looked corrupted, but the probe fails too. Treat that as an outage.
            (Err(_), Error::Damaged(why)) => Error::Unavailable(why),
            // The read was refused, and the probe has failed transiently, for example through
            // throttling. That decides nothing. Report an outage, so that the caller repeats both.
            (Err(Error::Unavailable(outage)), error) => {
                Error::Unavailable(format!("{error}; also, {outage}"))
            }
            // The store refuses the probe too, so the refusal does not concern this object alone.
            (Err(_), error) => error,
        }
    }

    /// Returns the number of consecutive failed reads of an object and their cause, or `None` if
    /// the object is not remembered as unreadable. If the object has a record, all expired records
    /// are dropped first, which may include the object's own.
    fn history_of(&self, name: &str) -> Option<(u32, String)> {
        let mut unreadable = lock(&self.unreadable);
        if !unreadable.contains_key(name) {
            return None;
        }
        unreadable.retain(|_, it| it.since.elapsed() < REMEMBERED);
        unreadable.get(name).map(|it| (it.failures, it.why.clone()))
    }

    /// Remembers an object as unreadable, counts the failure, and returns the error for the caller.
    fn give_up_on(&self, name: &str, why: String) -> Error {
        let record = Unreadable { since: Instant::now(), why: why.clone(), failures: 0 };
        lock(&self.unreadable).entry(name.to_owned()).or_insert(record).failures += 1;
        Error::Damaged(why)
    }

    /// Repeats a read until it succeeds, the object counts as unreadable, the store refuses all
    /// reads, or an outage has lasted too long.
    async fn read(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        // Fail without a request if the reads of this object have failed too often.
        if let Some((earlier_failures, why)) = self.history_of(name)
            && earlier_failures >= HOPELESS_READS
        {
            return Err(Error::Damaged(why));
        }

        let mut backoff = Backoff::new(self, name);
        let mut failures = 0;
        let mut first_failure = None;
        loop {
            // Read once. After this step, `Damaged` means that the object is at fault, and
            // `Unavailable` means that the store is.
            let (is_refusal, error) = match self.read_once(name, range.clone()).await {
                Ok(found) => {
                    if let Some(record) = lock(&self.unreadable).get_mut(name) {
                        record.failures = 0;
                    }
                    return Ok(found);
                }
                Err(error @ Error::Unavailable(_)) => (false, error),
                Err(error) => {
                    // A refusal, such as a missing permission, does not go away with a retry.
                    let is_refusal = !matches!(error, Error::Damaged(_));
                    (is_refusal, self.classify_with_probe(error).await)
                }
            };

            // Give up on an object if the store refuses it, if it keeps failing, or if it has been
            // unreadable before. An outage is retried until the timeout.
            match error {
                Error::Damaged(why) => {
                    failures += 1;
                    let failing_for = first_failure.get_or_insert_with(Instant::now).elapsed();
                    let is_lasting = failures >= UNREADABLE_READS
                        && failing_for >= UNREADABLE_AFTER.min(self.timeouts.later);
                    if is_refusal {
                        return Err(self.give_up_on(name, why));
                    } else if is_lasting || self.history_of(name).is_some() {
                        return Err(self.give_up_on(name, why + " (a later attempt may succeed)"));
                    }
                    backoff.wait(&Error::Damaged(why)).await;
                }
                Error::Unavailable(_) => backoff.wait_or_fail(error).await?,
                // The store has refused both the read and the probe.
                _ => return Err(error),
            }
        }
    }
}

/// The pauses between the attempts at one request.
struct Backoff<'a> {
    bucket: &'a Retrying,
    name: &'a str,
    began: Instant,
    retries: u32,
}

impl<'a> Backoff<'a> {
    fn new(bucket: &'a Retrying, name: &'a str) -> Self {
        Self { bucket, name, began: Instant::now(), retries: 0 }
    }

    /// Waits for the next attempt, or returns the error if the timeout has expired. There is always
    /// at least one retry, because a dead connection may have used up the whole timeout.
    async fn wait_or_fail(&mut self, error: Error) -> Result {
        let Retrying { timeouts, has_answered, .. } = self.bucket;
        let limit = if has_answered.load(Relaxed) { timeouts.later } else { timeouts.at_first };
        if self.retries > 0 && self.began.elapsed() >= limit {
            return Err(error);
        }
        self.wait(&error).await;
        Ok(())
    }

    /// Reports the error, and sleeps until the next attempt.
    async fn wait(&mut self, error: &Error) {
        *lock(&self.bucket.last_retried_error) = Some(error.to_string());
        (self.bucket.timeouts.on_retry)(error, self.began.elapsed());

        let longest = FIRST_PAUSE.saturating_mul(1 << self.retries.min(16)).min(LONGEST_PAUSE);
        // The jitter, from 0 to 255, spreads out parallel requests. It is a byte of the hash of the
        // object's name rather than a random number, so that a simulation is reproducible.
        let jitter = blake3::hash(self.name.as_bytes()).as_bytes()[self.retries as usize % 32];
        self.retries += 1;
        // Sleep for between half and all of `longest`.
        sleep(longest / 2 + longest / 512 * u32::from(jitter)).await;
    }
}

impl Bucket for Retrying {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Pending<'a, ()> {
        Box::pin(async move {
            let put = |client: Arc<dyn Bucket>| -> Pending<'a, ()> {
                let bytes = bytes.clone();
                Box::pin(async move { client.put(name, bytes).await })
            };
            match self.repeat(name, put).await {
                // If a put took effect but its response was lost, a write-once bucket refuses the
                // retry. So treat a refusal as a success if the object has the expected bytes.
                Err(refusal @ (Error::Conflict(_) | Error::InvalidRequest(_))) => {
                    let stored = self.read_once(name, WHOLE).await;
                    if stored.is_ok_and(|it| it == Some(bytes)) { Ok(()) } else { Err(refusal) }
                }
                Err(error) => Err(error),
                Ok(()) => {
                    // The object has been replaced, so forget that it was unreadable.
                    lock(&self.unreadable).remove(name);
                    Ok(())
                }
            }
        })
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Pending<'a, Option<Bytes>> {
        Box::pin(self.read(name, range))
    }

    fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Listing> {
        Box::pin(self.repeat(folder, move |it| Box::pin(async move { it.list(folder).await })))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        Box::pin(self.repeat(name, move |it| Box::pin(async move { it.delete(name).await })))
    }

    fn last_retried_error(&self) -> Option<String> {
        lock(&self.last_retried_error).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::MemoryBucket;

    const MINUTE: Duration = Duration::from_secs(60);

    /// A bucket with one object, `a`. Its requests fail whenever the function returns an error.
    struct Faulty<F>(MemoryBucket, F);

    impl<F: Fn(&str) -> Option<Error> + Send + Sync> Bucket for Faulty<F> {
        fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Pending<'a, ()> {
            Box::pin(async move {
                if self.0.objects().contains_key(name) {
                    return Err(Error::Conflict("the bucket is write-once".into()));
                }
                self.0.put(name, bytes).await?;
                self.1(name).map_or(Ok(()), Err)
            })
        }

        fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Pending<'a, Option<Bytes>> {
            Box::pin(async move { self.1(name).map_or(self.0.get(name, range).await, Err) })
        }

        fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Listing> {
            self.0.list(folder)
        }

        fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
            self.0.delete(name)
        }
    }

    fn faulty(fault: impl Fn(&str) -> Option<Error> + Send + Sync + 'static) -> Arc<dyn Bucket> {
        let objects = MemoryBucket::default();
        objects.objects().insert("a".into(), "text".into());
        Arc::new(Faulty(objects, fault))
    }

    fn retrying(fault: impl Fn(&str) -> Option<Error> + Send + Sync + 'static) -> Retrying {
        let timeouts = RetryTimeouts { later: 10 * MINUTE, ..RetryTimeouts::of(MINUTE) };
        Retrying::new(faulty(fault), Box::new(|| None), timeouts)
    }

    /// Fails all requests during these minutes.
    fn outage(minutes: Range<u32>, error: fn(String) -> Error) -> Retrying {
        let began = Instant::now();
        let times = minutes.start * MINUTE..minutes.end * MINUTE;
        retrying(move |_| times.contains(&began.elapsed()).then(|| error("down".into())))
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_outage_is_waited_for_only_after_the_store_has_answered() {
        for error in [Error::Unavailable, Error::Damaged] {
            let failed = outage(0..5, error).get("a", 0..9).await;
            assert!(matches!(failed, Err(Error::Unavailable(_))), "{failed:?}");
            let bucket = outage(1..10, error);
            bucket.get("a", 0..9).await.unwrap();
            sleep(MINUTE).await;
            assert_eq!(bucket.get("a", 0..9).await.unwrap().unwrap(), "text");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_object_that_fails_alone_is_unreadable_and_is_waited_for_once() {
        let bucket = retrying(|name| (name == "a").then(|| Error::Damaged("cut short".into())));
        for is_first in [true, false] {
            let began = Instant::now();
            assert!(matches!(bucket.get("a", 0..9).await, Err(Error::Damaged(_))));
            assert_eq!(began.elapsed() >= UNREADABLE_AFTER, is_first);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_concerns_an_object_only_if_other_reads_are_allowed() {
        let denied = || Error::InvalidRequest("denied".into());
        let all = retrying(move |_| Some(denied())).get("a", 0..9).await;
        assert!(matches!(all, Err(Error::InvalidRequest(_))));
        let one = retrying(move |name| (name == "a").then(denied)).get("a", 0..9).await;
        assert!(matches!(one, Err(Error::Damaged(_))));

        let is_first = AtomicBool::new(true);
        let throttled = retrying(move |name| match name {
            PROBE => is_first.swap(false, Relaxed).then(|| Error::Unavailable("slow down".into())),
            _ => Some(denied()),
        });
        assert!(matches!(throttled.get("a", 0..9).await, Err(Error::Damaged(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn a_put_whose_response_is_lost_succeeds_in_a_write_once_bucket() {
        let is_first = AtomicBool::new(true);
        let lost =
            move |_: &str| is_first.swap(false, Relaxed).then(|| Error::Unavailable("".into()));
        let bucket = retrying(lost);
        bucket.put("b", "text".into()).await.unwrap();
        assert!(matches!(bucket.put("b", "tex".into()).await, Err(Error::Conflict(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn renewed_credentials_are_used_by_the_request_that_has_failed() {
        let expired = faulty(|_| Some(Error::InvalidRequest("expired".into())));
        let mut renewed = Some(faulty(|_| None));
        let bucket =
            Retrying::new(expired, Box::new(move || renewed.take()), RetryTimeouts::of(MINUTE));
        assert_eq!(bucket.get("a", 0..9).await.unwrap().unwrap(), "text");
    }
}
