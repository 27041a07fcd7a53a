//! These methods of the file store's client read a file's content or the list of files. A response
//! is limited in size, so they ask page by page.
//!
//! Overwriting a file gives it a new UUID, so the content of one UUID only ever grows. Reading by
//! UUID, up to a fixed size, therefore returns one consistent version even while the file changes.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use easy_ext::ext;
use jangada_files::{Answer, CHUNK_BYTES, Query};
use jangada_raft::Index;
use uuid::Uuid;

use super::{Client, ClientError, ClientResponse};

impl Client {
    /// Reads a whole file, and passes it to `sink` chunk by chunk. The content of a UUID only
    /// grows, so all chunks belong to the version that the file had when the read began.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail. An error of `sink` becomes
    /// [`ClientError::Sink`].
    pub async fn read(
        &self,
        file: &str,
        mut sink: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<ClientResponse, ClientError> {
        let stat = self.query(Query::Stat { file: file.to_owned() }).await?;
        let Answer::Stat(info) = &stat.answer else { return Ok(stat) };
        let mut hasher = blake3::Hasher::new();
        if info.size > 0 {
            let page_query = |offset, limit| Query::Read { uuid: info.uuid, offset, limit };
            let hash_and_pass_on = |bytes: &[u8]| {
                hasher.update(bytes);
                sink(bytes)
            };
            self.read_pages(info.uuid, 0..info.size, page_query, hash_and_pass_on).await?;
        }

        if info.hash.is_known() && *hasher.finalize().as_bytes() != info.hash.0 {
            return Err(ClientError::Damaged { name: info.name.as_str().to_owned() });
        }
        Ok(stat)
    }

    /// Reads a whole file into memory; see [`read`](Self::read).
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn read_bytes(&self, file: &str) -> Result<Bytes, ClientError> {
        let mut content = Vec::new();
        let sink = |chunk: &[u8]| {
            content.extend_from_slice(chunk);
            Ok(())
        };
        self.read(file, sink).await?;
        Ok(content.into())
    }

    /// Reads a file as it was at the log index `index`, and passes it to `sink` chunk by chunk.
    ///
    /// # Errors
    /// It is refused if the store's history does not reach back to `index`. It can also fail in the
    /// same ways as [`read`](Self::read).
    pub async fn read_at(
        &self,
        file: &str,
        index: Index,
        sink: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<ClientResponse, ClientError> {
        let file = file.to_owned();
        let index = index.0;
        let stat = self.query(Query::StatAt { file: file.clone(), index }).await?;
        let Answer::Version(version) = &stat.answer else { return Ok(stat) };
        let page_query = |offset, limit| Query::ReadAt { file: file.clone(), index, offset, limit };
        self.read_pages(version.uuid, 0..version.size, page_query, sink).await?;
        Ok(stat)
    }

    /// Reads a range of a file, and passes it to `sink` chunk by chunk. The range is cut off at the
    /// end of the file. All bytes belong to `revision`, or to the current revision if that is
    /// `None`.
    ///
    /// # Errors
    /// It is refused if the revision is neither the current one nor in the store's history. It can
    /// also fail in the same ways as [`read`](Self::read).
    pub async fn read_range(
        &self,
        file: &str,
        range: Range<u64>,
        revision: Option<u64>,
        sink: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<ClientResponse, ClientError> {
        let mut stat = self.query(Query::Stat { file: file.to_owned() }).await?;
        let Answer::Stat(info) = &mut stat.answer else { return Ok(stat) };
        // The returned metadata names the revision that is read.
        info.revision = revision.unwrap_or(info.revision);
        let uuid = info.uuid;
        let revision = info.revision;
        let page_query = |offset, limit| Query::ReadRevision { uuid, revision, offset, limit };
        self.read_pages(uuid, range, page_query, sink).await?;
        Ok(stat)
    }

    /// Reads `range` page by page, up to the end of one version of a file. `page_query` builds the
    /// query for that version from an offset and a limit.
    ///
    /// Only the first page normally uses that query, because the store's history of old versions
    /// may forget this one during the read. The first answer gives the size of the version. Later
    /// pages are plain reads by UUID up to that size, which is correct because the content of a
    /// UUID only grows.
    async fn read_pages(
        &self,
        uuid: Uuid,
        mut range: Range<u64>,
        page_query: impl Fn(u64, u64) -> Query,
        mut sink: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<(), ClientError> {
        let page_length =
            |range: &Range<u64>| range.end.saturating_sub(range.start).min(CHUNK_BYTES as u64);
        let mut bytes = Bytes::new();
        loop {
            // Use `page_query` for the first page, and whenever the plain read at the end of the
            // previous iteration returned nothing.
            if bytes.is_empty() {
                let answer = self.query(page_query(range.start, page_length(&range))).await?.answer;
                let Answer::Content { size, bytes: first, .. } = answer else { return Ok(()) };
                range.end = range.end.min(size);
                bytes = first;
            }

            sink(&bytes).map_err(ClientError::Sink)?;
            range.start += bytes.len() as u64;
            if bytes.is_empty() || range.start >= range.end {
                return Ok(());
            }

            let next = Query::Read { uuid, offset: range.start, limit: page_length(&range) };
            bytes = match self.query(next).await.map(|response| response.answer) {
                Ok(Answer::Content { bytes, .. }) => bytes,
                // The server may lag behind, so the next iteration retries with `page_query`.
                Ok(_) | Err(ClientError::Refused(_)) => Bytes::new(),
                Err(error) => return Err(error),
            };
        }
    }

    /// Returns every file, sorted by name. More than [`MAX_PAGE`](jangada_files::MAX_PAGE) files
    /// take several queries, so the list is then not an atomic snapshot.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn list(&self) -> Result<Vec<jangada_files::FileInfo>, ClientError> {
        self.list_with_index().await.map(|(_, files)| files)
    }
}

/// The methods of [`Client`] that only jangada's own crates use. They are not public API.
#[ext(ClientReadExt)]
pub impl Client {
    /// Returns every file, sorted by name, and the log index of the first page. All pages reflect
    /// at least that index.
    async fn list_with_index(&self) -> Result<(Index, Vec<jangada_files::FileInfo>), ClientError> {
        let mut all: Vec<jangada_files::FileInfo> = Vec::new();
        let mut first_page_index = None;
        loop {
            let after = all.last().map(|info| info.name.as_str().to_owned());
            let page =
                self.query(Query::List { after, limit: jangada_files::MAX_PAGE as u64 }).await?;
            let index = *first_page_index.get_or_insert(page.index);
            let Answer::List { files, more } = page.answer else { return Ok((index, all)) };
            all.extend(files);
            if !more {
                return Ok((index, all));
            }
        }
    }
}
