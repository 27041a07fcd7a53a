//! Defines `Bucket`, the interface to the object store. It has only four operations (put, get, list
//! and delete), so that a simulation can replace the store. `open_bucket` creates the client for an
//! S3 bucket or a local directory, and `Retrying` wraps such a client with retries.

#[cfg(feature = "stores")]
mod failure;
#[cfg(feature = "stores")]
mod folder;
pub(crate) mod location;
#[cfg(feature = "stores")]
mod objects;
mod retry;
#[cfg(feature = "stores")]
mod s3;

use std::collections::BTreeMap;
use std::future::ready;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use jangada_net::internal::lock;
pub use location::{Credentials, Location};
pub use retry::{RetryTimeouts, Retrying};

use crate::Result;

/// How many requests of one kind are under way at a time.
pub(crate) const PARALLEL: usize = 8;

/// The idle timeout: how long a server waits for an object store that neither accepts nor sends a
/// byte.
pub const SILENCE: Duration = Duration::from_secs(30);

/// The range that stands for a whole object. No object that is read as a whole is larger.
pub(crate) const WHOLE: Range<u64> = 0..64 << 20;

/// The message of each failed read has these words after the name of the object. `is_store_error`
/// recognizes such a message by them.
const CANNOT_BE_READ: &str = "cannot be read from";

/// Returns whether the message `fault` reports an error response of the object store. The affected
/// object is neither missing nor known to be corrupted, and may be readable later.
pub(crate) fn is_store_error(fault: &str) -> bool {
    fault.contains(CANNOT_BE_READ)
}

/// The future of a [`Bucket`] operation.
pub type Pending<'a, T> = BoxFuture<'a, Result<T>>;

/// The sizes of some objects, by name.
pub type Listing = BTreeMap<String, u64>;

/// The objects below the prefix of an archive.
///
/// A `get` must find an object whose `put` has succeeded. Nothing else is relied on: a listing may
/// be stale, and a change that has failed or was dropped may take effect at any later time.
///
/// The variant of an error says what the caller can do:
///
/// | variant | meaning |
/// |---|---|
/// | `Unavailable` | The store is down or throttles. The request may succeed later. |
/// | `InvalidRequest` | A setting or a permission is wrong, and the message says which. |
/// | `Conflict` | A write-once bucket protects the object. |
/// | `Damaged` | A `get` has failed in a way that may concern only this object. |
pub trait Bucket: Send + Sync {
    /// Stores an object atomically.
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Pending<'a, ()>;

    /// Reads a range of an object, truncated to the object's size. Returns `None` if there is no
    /// such object.
    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Pending<'a, Option<Bytes>>;

    /// Lists all objects below a folder. The returned names are relative to the folder.
    fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Listing>;

    /// Deletes an object, if there is one.
    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()>;

    /// Returns the last error after which a request was retried, if the bucket retries.
    fn last_retried_error(&self) -> Option<String> {
        None
    }
}

/// Creates the client of an object store, without contacting the store. The client does not retry,
/// and fails a request after `idle_timeout` without any traffic.
#[cfg(feature = "stores")]
pub fn open_bucket(
    location: &Location,
    credentials: &Credentials,
    idle_timeout: Duration,
) -> Result<Arc<dyn Bucket>> {
    Ok(match location {
        Location::Folder(path) => Arc::new(folder::Folder::open(path, idle_timeout)?),
        Location::S3(bucket) => Arc::new(s3::S3::open(bucket, credentials, idle_timeout)?),
    })
}

/// Creates an S3 client whose requests are answered by the function `exchange`.
#[cfg(test)]
#[cfg(feature = "stores")]
pub(crate) fn simulated_s3(url: &str, exchange: Arc<s3::Exchange>) -> Arc<dyn Bucket> {
    let Ok(Location::S3(bucket)) = url.parse() else { panic!("{url} names no bucket") };
    let credentials = "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret".parse().unwrap();
    Arc::new(s3::S3::connect(&bucket, &credentials, |_| Ok(exchange)).unwrap())
}

/// Fails, because this program has no client for a store.
#[cfg(not(feature = "stores"))]
pub fn open_bucket(_: &Location, _: &Credentials, _: Duration) -> Result<Arc<dyn Bucket>> {
    let why = "this binary was built without the feature `archive`";
    Err(jangada_client::Error::InvalidRequest(why.to_owned()))
}

/// A bucket that never fails, for tests and the simulation.
#[derive(Default)]
pub struct MemoryBucket(Mutex<BTreeMap<String, Bytes>>);

impl MemoryBucket {
    /// Locks the bucket, and returns its objects by name.
    pub fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        lock(&self.0)
    }
}

impl Bucket for MemoryBucket {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Pending<'a, ()> {
        self.objects().insert(name.to_owned(), bytes);
        Box::pin(ready(Ok(())))
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Pending<'a, Option<Bytes>> {
        let read_range = |object: &Bytes| {
            let start = object.len().min(range.start as usize);
            let end = object.len().min(range.end as usize);
            object.slice(start..end)
        };
        Box::pin(ready(Ok(self.objects().get(name).map(read_range))))
    }

    fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Listing> {
        let entry_in_folder = |(name, bytes): (&String, &Bytes)| {
            let relative_name = name.strip_prefix(folder)?.strip_prefix('/')?;
            Some((relative_name.to_owned(), bytes.len() as u64))
        };
        Box::pin(ready(Ok(self.objects().iter().filter_map(entry_in_folder).collect())))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        self.objects().remove(name);
        Box::pin(ready(Ok(())))
    }
}
