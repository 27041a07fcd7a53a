//! Maps the four operations of a bucket (put, get, list and delete) to the crate `object_store`.
//! The clients for S3 and for directories both use this module.
//!
//! Most of the code deals with reads of a range that extends past the end of the object. Readers
//! request such ranges if they do not know an object's size, and stores differ in how they respond.

use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt};
use tokio::time::timeout;

use super::failure::Failure;
use super::{Listing, WHOLE};

/// The timeout for asking the size of an object after a failed read. It is short, because the read
/// may have failed through an outage of the store.
const SIZE_TIMEOUT: Duration = Duration::from_secs(5);

/// The objects below a prefix. The methods are those of [`Bucket`](super::Bucket).
pub(super) struct Objects {
    store: Box<dyn ObjectStore>,
    prefix: Path,
    /// Whether the store has aborted a response because the range extended past the end of the
    /// object. Each such response may cost a timeout.
    breaks_off_long_ranges: AtomicBool,
}

impl Objects {
    pub(super) fn new(store: impl ObjectStore, prefix: Path) -> Self {
        Self { store: Box::new(store), prefix, breaks_off_long_ranges: AtomicBool::new(false) }
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(name.split('/').map(Into::into)).collect()
    }

    pub(super) async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Failure> {
        self.store.put(&self.path(name), bytes.into()).await?;
        Ok(())
    }

    pub(super) async fn get(
        &self,
        name: &str,
        range: Range<u64>,
    ) -> Result<Option<Bytes>, Failure> {
        let path = self.path(name);
        let read = if range == WHOLE {
            self.read(&path, None).await
        } else {
            self.read_range(&path, range).await
        };
        match read {
            Err(Failure::NotFound) => Ok(None),
            read => read.map(Some),
        }
    }

    /// Reads the part of a range that the object has, however the store treats a range that ends
    /// after the object. Amazon shortens such a range. Other stores send the whole object, refuse,
    /// fail, or stop in mid-response.
    async fn read_range(&self, path: &Path, range: Range<u64>) -> Result<Bytes, Failure> {
        // If this store is known to abort such responses, ask for the size first. Only a read from
        // offset 0 needs this. Other reads take their ranges from the index of a pack, so they stay
        // within an intact object.
        if range.start == 0
            && self.breaks_off_long_ranges.load(Relaxed)
            && let Ok(size) = self.size_of(path).await
        {
            return self.read_within(path, range, size).await;
        }

        let failure = match self.read(path, Some(range.clone())).await {
            Err(failure) if failure.may_concern_range() => failure,
            read => return read,
        };

        // After a 416 (Range Not Satisfiable), read the whole object and cut the range out of it.
        if matches!(failure, Failure::Refused { status: 416, .. }) {
            let whole = self.read(path, None).await?;
            let size = whole.len() as u64;
            return Ok(whole.slice(range.start.min(size) as usize..range.end.min(size) as usize));
        }

        // Any other failure may or may not be due to the range. Ask for the object's size, and if
        // the range was too long, read again with a shortened range.
        match self.size_of(path).await {
            Ok(size) if size < range.end => {
                let bytes = self.read_within(path, range, size).await?;
                // The long range broke the response off, whereas the shortened range has worked.
                if matches!(failure, Failure::Broken(_)) && !bytes.is_empty() {
                    self.breaks_off_long_ranges.store(true, Relaxed);
                }
                Ok(bytes)
            }
            // The read was rejected, and the request for the size failed transiently. The caller
            // would not retry the rejection, although a retry may learn the size and succeed. So
            // report a transient failure instead.
            Err(outage) if failure.is_rejection() && !outage.is_rejection() => {
                Err(Failure::Broken(format!("{failure}, and then {outage}")))
            }
            _ => Err(failure),
        }
    }

    /// Reads a range, truncated to the object's `size`.
    async fn read_within(
        &self,
        path: &Path,
        range: Range<u64>,
        size: u64,
    ) -> Result<Bytes, Failure> {
        if range.start >= size {
            return Ok(Bytes::new());
        }
        self.read(path, Some(range.start..range.end.min(size))).await
    }

    /// Makes one request for a range, or for the whole object.
    async fn read(&self, path: &Path, range: Option<Range<u64>>) -> Result<Bytes, Failure> {
        let found = self.store.get_opts(path, GetOptions::new().with_range(range)).await?;
        let announced = found.range.end - found.range.start;
        if announced > WHOLE.end {
            return Err(Failure::Broken(format!("it has more than {} bytes", WHOLE.end)));
        }

        let bytes = found.bytes().await?;
        if bytes.len() as u64 != announced {
            let sent = bytes.len();
            return Err(Failure::Broken(format!(
                "the object store has announced {announced} bytes, but sent {sent}"
            )));
        }
        Ok(bytes)
    }

    async fn size_of(&self, path: &Path) -> Result<u64, Failure> {
        match timeout(SIZE_TIMEOUT, self.store.head(path)).await {
            Ok(found) => Ok(found?.size),
            Err(_) => Err(Failure::Broken(format!("there was no response for {SIZE_TIMEOUT:?}"))),
        }
    }

    pub(super) async fn list(&self, folder: &str) -> Result<Listing, Failure> {
        let folder = self.path(folder);
        let prefix = format!("{folder}/");
        let mut objects = self.store.list(Some(&folder));
        let mut listing = Listing::new();
        while let Some(object) = objects.try_next().await? {
            // Some stores also list the folder itself.
            if let Some(name) = object.location.as_ref().strip_prefix(&prefix) {
                listing.insert(name.to_owned(), object.size);
            }
        }
        Ok(listing)
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), Failure> {
        match self.store.delete(&self.path(name)).await.map_err(Failure::from) {
            Err(Failure::NotFound) => Ok(()),
            deleted => deleted,
        }
    }
}
