//! Maps the four operations of a bucket to the crate `object_store`.

use std::ops::Range;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};

use super::Listing;
use super::failure::Failure;

/// The objects below a prefix. The methods are those of [`Bucket`](super::Bucket).
pub(super) struct Objects {
    store: Box<dyn ObjectStore>,
    prefix: Path,
}

impl Objects {
    pub(super) fn new(store: impl ObjectStore, prefix: Path) -> Self {
        Self { store: Box::new(store), prefix }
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
        let (path, start) = (self.path(name), range.start);
        let error = match self.store.get_range(&path, range).await {
            Ok(bytes) => return Ok(Some(bytes)),
            Err(error) => error,
        };
        // Stores report a range that begins after the end of an object in many ways.
        let may_be_truncated = error.to_string().to_lowercase().contains("range");
        match error.into() {
            Failure::NotFound => Ok(None),
            Failure::Refused { status: 416, .. } => Ok(Some(Bytes::new())),
            _ if may_be_truncated && self.store.head(&path).await?.size <= start => {
                Ok(Some(Bytes::new()))
            }
            failure => Err(failure),
        }
    }

    pub(super) async fn list(&self, folder: &str) -> Result<Listing, Failure> {
        let folder = self.path(folder);
        let below =
            |path: &str| path.get(folder.as_ref().len() + 1..).unwrap_or_default().to_owned();
        let objects = self.store.list(Some(&folder));
        Ok(objects.map_ok(|it| (below(it.location.as_ref()), it.size)).try_collect().await?)
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), Failure> {
        match self.store.delete(&self.path(name)).await.map_err(Failure::from) {
            Err(Failure::NotFound) => Ok(()),
            deleted => deleted,
        }
    }
}
