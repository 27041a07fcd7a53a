//! Uploads file content in two steps, for the native client, HTTP and S3 alike.
//!
//! First the content is sent, and becomes a [`Staged`], which is invisible to readers. Then one
//! change commits it as a file, an append or a part. In between, the caller can verify it. Content
//! of at most one chunk is *inline*: the first step only reads it into memory, and the second sends
//! it together with the change.

use std::rc::Rc;

use bytes::Bytes;
use easy_ext::ext;
use jangada_files::{Answer, CHUNK_BYTES, Command, Query};
use uuid::Uuid;

use super::cutter::Cutter;
use super::memory::ChunkMemory;
use super::{Client, ClientError, ClientResponse, Source};

/// Content that was [uploaded](Client::upload), but is not visible yet. It can be used once, by the
/// client that uploaded it or by a clone. If this value is dropped, the content is discarded a
/// while later.
#[must_use = "it is of no use until it is put or appended"]
pub struct Staged {
    client: Client,
    pub(super) size: u64,
    /// For a part of a multipart upload, the offset that the part is expected to have in the file.
    pub(super) at: u64,
    /// The whole content if it fits into one command, and otherwise nothing.
    data: Bytes,
    /// The UUID of the upload, as long as this value is responsible for discarding it.
    pub(super) upload: Option<Uuid>,
    /// Set if the upload failed, but an earlier attempt with the client's idempotency key has an
    /// answer. Committing then returns that answer.
    pub(super) first_answer: Option<Box<ClientResponse>>,
}

crate::impl_debug!(Staged);

impl Staged {
    /// Wraps small content, which will be sent together with its change. Fails if `expected` is
    /// given and differs from the size of `data`.
    pub(super) fn inline(
        client: &Client,
        data: Bytes,
        expected: Option<u64>,
    ) -> Result<Self, ClientError> {
        let size = data.len() as u64;
        if let Some(expected) = expected
            && expected != size
        {
            return Err(ClientError::SizeChanged { expected, found: size });
        }
        Ok(Self { client: client.clone(), size, at: 0, data, upload: None, first_answer: None })
    }

    /// Represents an upload whose chunks are about to be sent. If the returned value is dropped,
    /// the upload is discarded.
    pub(super) fn in_cluster(client: &Client, upload: Uuid, size: u64) -> Self {
        Self {
            client: client.clone(),
            size,
            at: 0,
            data: Bytes::new(),
            upload: Some(upload),
            first_answer: None,
        }
    }

    /// Returns the size of the content in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Discards the content in the cluster now.
    pub async fn discard(mut self) {
        if let Some(upload) = self.upload {
            self.client.discard(upload).await;
            self.upload = None;
        }
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        if let Some(upload) = self.upload {
            self.client.shared.abandon(upload);
        }
    }
}

impl Client {
    /// Uploads everything that a source provides, for [`put`](Self::put). The source may yield
    /// pieces of any size. Content of up to [`CHUNK_BYTES`] is only read here, and is sent later
    /// with the change.
    ///
    /// # Errors
    /// Fails if `size` is given and the source has a different size. [`ClientError`] lists the
    /// other ways in which this can fail.
    pub async fn upload(
        &self,
        size: Option<u64>,
        source: &mut impl Source,
    ) -> Result<Staged, ClientError> {
        self.upload_after(None, size, source).await
    }

    /// [Uploads](Self::upload) content for [`put_part`](Self::put_part). `at` is the offset that
    /// the part is expected to have in the file: see [`Command::PutPart`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`upload`](Self::upload).
    pub async fn upload_part(
        &self,
        at: u64,
        size: Option<u64>,
        source: &mut impl Source,
    ) -> Result<Staged, ClientError> {
        let chunk_command = move |upload, offset| Command::StagePart { upload, offset, at };
        let mut staged = self.upload_chunks(size, source, async || Ok(chunk_command)).await?;
        staged.at = at;
        Ok(staged)
    }

    /// [Uploads](Self::upload) content for [`append_staged`](Self::append_staged) to the file with
    /// this name.
    ///
    /// # Errors
    /// Fails for the same reasons as [`upload`](Self::upload).
    pub async fn upload_onto(
        &self,
        name: &str,
        size: Option<u64>,
        source: &mut impl Source,
    ) -> Result<Staged, ClientError> {
        let prepare = async || {
            let onto = self.append_target(&format!("/{name}"), self.key.is_some()).await?;
            Ok(move |upload, offset| Command::Stage { upload, offset, onto })
        };
        self.upload_chunks(size, source, prepare).await
    }

    /// Reads a source, and sends it to the cluster in full chunks unless it is small enough to be
    /// inline.
    ///
    /// `prepare` is only called if chunks are sent, so inline content saves any query that it
    /// makes. It returns a function that builds the command for a chunk from the upload's UUID and
    /// the chunk's offset.
    async fn upload_chunks<F: Fn(Uuid, u64) -> Command>(
        &self,
        size: Option<u64>,
        source: &mut impl Source,
        prepare: impl AsyncFnOnce() -> Result<F, ClientError>,
    ) -> Result<Staged, ClientError> {
        let mut chunks = Cutter::gathering(source, size).within(self.chunk_memory.clone());
        let first =
            chunks.next(self.suits_large_chunks(size)).await.map_err(ClientError::Source)?;
        if first.len() <= CHUNK_BYTES && !chunks.has_more().await.map_err(ClientError::Source)? {
            return Staged::inline(self, first.into_bytes(), size);
        }

        // Box the large future of `send_chunks`. It would otherwise enlarge this function's future,
        // even for inline content.
        Box::pin(self.send_chunks(&prepare().await?, first, chunks, &mut |_| {})).await
    }
}

/// The methods of [`Client`] that only jangada's own crates use. They are not public API.
#[ext(ClientStagedExt)]
pub impl Client {
    /// Returns a clone for one upload, whose chunks count towards the limit `memory`.
    fn with_chunk_memory(&self, memory: ChunkMemory) -> Client {
        Client { chunk_memory: Some(Rc::new(memory)), ..self.clone() }
    }

    /// Uploads content that is to be appended to the file with the uuid `onto`, which comes from
    /// `append_target`. With `None`, this is [`upload`](Client::upload).
    ///
    /// `onto` is only a hint. It lets the store continue that file's hash as each chunk arrives,
    /// instead of all at once when the upload is appended.
    async fn upload_after(
        &self,
        onto: Option<Uuid>,
        size: Option<u64>,
        source: &mut impl Source,
    ) -> Result<Staged, ClientError> {
        let chunk_command = move |upload, offset| Command::Stage { upload, offset, onto };
        self.upload_chunks(size, source, async || Ok(chunk_command)).await
    }

    /// Makes the change that uses staged content. `build_command` receives the size of the content,
    /// and the UUID of its upload unless the content is sent inline. If the change is not made, the
    /// upload is discarded.
    async fn commit(
        &self,
        mut content: Staged,
        build_command: impl FnOnce(u64, Option<Uuid>) -> Command,
    ) -> Result<ClientResponse, ClientError> {
        if let Some(answer) = content.first_answer.take() {
            return Ok(*answer);
        }

        let command = build_command(content.size, content.upload);
        let result = self.change(command, &content.data).await;
        if let Some(upload) = content.upload {
            match &result {
                Err(ClientError::Refused(_)) => Box::pin(self.discard(upload)).await,
                // The cluster may be unreachable, so do not make the caller wait for it again.
                Err(ClientError::NotDone(_)) => self.discard_in_background(upload),
                // The change may still be made, and needs the upload until then.
                Err(ClientError::Unknown) => self.discard_later(upload),
                _ => {}
            }
            // The upload is taken care of, so dropping `content` must not discard it.
            content.upload = None;
        }
        result
    }

    /// Returns the UUID of the file that an upload is to be appended to.
    ///
    /// If the change has an idempotency key (`keyed`), a missing file gives `None` instead of an
    /// error: it may have existed when an earlier attempt made the change.
    async fn append_target(&self, file: &str, keyed: bool) -> Result<Option<Uuid>, ClientError> {
        match self.query(Query::Stat { file: file.to_owned() }).await {
            Ok(ClientResponse { answer: Answer::Stat(info), .. }) => Ok(Some(info.uuid)),
            Ok(_) => Ok(None),
            Err(ClientError::Refused(_)) if keyed => Ok(None),
            Err(error) => Err(error),
        }
    }
}
