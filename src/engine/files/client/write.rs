//! These methods of the file store's client create a file or append to one in a single call, from a
//! [`Source`] of known size. Each combines the two steps of `staged.rs`: upload and commit.

use std::io;

use bytes::Bytes;
use jangada_files::{CHUNK_BYTES, Command};

use super::cutter::{Chunk, Cutter, Source};
use super::{Client, ClientError, ClientExt, ClientResponse, Staged};
use crate::files::client::staged::ClientStagedExt;

impl Client {
    /// Stores `size` bytes from `source` as a new file, which appears all at once or not at all. If
    /// `size` exceeds [`CHUNK_BYTES`], `progress` is called with the number of bytes that the
    /// cluster has confirmed so far.
    ///
    /// # Errors
    /// It is refused if a limit is exceeded, or if the name is taken and `replace` is `false`.
    /// [`ClientError`] lists the other ways in which this can fail.
    pub async fn load(
        &self,
        name: &str,
        size: u64,
        source: impl Source,
        replace: bool,
        progress: impl FnMut(u64),
    ) -> Result<ClientResponse, ClientError> {
        let uuid = self.new_uuid();
        let name = name.to_owned();
        let content = self.upload_sized(None, size, source, progress).await?;
        self.commit(content, |size, upload| Command::Create { uuid, name, size, upload, replace })
            .await
    }

    /// Loads bytes in memory as a new file; see [`load`](Self::load).
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail. It is refused if the name is taken.
    pub async fn load_bytes(
        &self,
        name: &str,
        content: impl Into<Bytes>,
    ) -> Result<ClientResponse, ClientError> {
        let content = content.into();
        self.load(name, content.len() as u64, content, false, |_| {}).await
    }

    /// Appends `size` bytes to a file, all at once or not at all. `progress` is called as by
    /// [`load`](Self::load).
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn append(
        &self,
        file: &str,
        size: u64,
        source: impl Source,
        progress: impl FnMut(u64),
    ) -> Result<ClientResponse, ClientError> {
        let content = self.upload_sized(Some(file), size, source, progress).await?;
        self.commit_append(file.to_owned(), content).await
    }

    /// Appends bytes in memory to a file; see [`append`](Self::append).
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn append_bytes(
        &self,
        file: &str,
        content: impl Into<Bytes>,
    ) -> Result<ClientResponse, ClientError> {
        let content = content.into();
        if content.len() <= CHUNK_BYTES {
            return self.change(Command::Append { file: file.to_owned() }, &content).await;
        }
        self.append(file, content.len() as u64, content, |_| {}).await
    }

    /// Appends content to a file, which is given by its name or its uuid.
    pub(super) async fn commit_append(
        &self,
        file: String,
        content: Staged,
    ) -> Result<ClientResponse, ClientError> {
        let append = |size, upload| match upload {
            Some(upload) => Command::AppendStaged { file, upload, size },
            None => Command::Append { file },
        };
        self.commit(content, append).await
    }

    /// Uploads content of known size, for a new file or to be appended `onto` a file. Unlike
    /// [`upload`](Self::upload), it passes on the pieces of the source as they come, and joins them
    /// only for large chunks.
    async fn upload_sized(
        &self,
        onto: Option<&str>,
        size: u64,
        mut source: impl Source,
        mut progress: impl FnMut(u64),
    ) -> Result<Staged, ClientError> {
        if size <= CHUNK_BYTES as u64 {
            let data = read_small(&mut source, size).await.map_err(ClientError::Source)?;
            return Staged::inline(self, data, Some(size));
        }

        let onto_uuid = match onto {
            Some(file) => self.append_target(file, self.key.is_some()).await?,
            None => None,
        };
        let chunk_command = |upload, offset| Command::Stage { upload, offset, onto: onto_uuid };
        // Nothing has been read from the source yet, so the first, unsent chunk is empty.
        self.send_chunks(
            &chunk_command,
            Chunk::default(),
            Cutter::eager(&mut source, size),
            &mut progress,
        )
        .await
    }
}

/// Reads a source to its end, or until it has provided more than `size` bytes.
async fn read_small(source: &mut impl Source, size: u64) -> io::Result<Bytes> {
    let mut data = Vec::with_capacity(size as usize);
    while data.len() as u64 <= size
        && let Some(chunk) = source.next().await?
    {
        data.extend_from_slice(&chunk);
    }
    Ok(data.into())
}
