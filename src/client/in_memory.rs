//! Shorthands for contents that fit into memory. They have the same names and arguments in the
//! native client and in the blocking one.

use bytes::Bytes;
use jangada_files::Attributes;

use crate::{Appended, Client, Content, Error, FileInfo, Precondition, PutOptions, ReadOptions};

impl Client {
    /// Stores bytes under a name, and replaces the file that has that name.
    ///
    /// # Errors
    /// Fails for the same reasons as [`put_with`](Self::put_with).
    pub async fn put_bytes(
        &self,
        name: &str,
        content: impl Into<Bytes>,
        attributes: Attributes,
    ) -> Result<FileInfo, Error> {
        let options = PutOptions { attributes, ..PutOptions::default() };
        self.put_with(name, &Content::from_bytes(content), &options, |_| {}).await
    }

    /// Appends bytes to a file.
    pub async fn append_bytes(
        &self,
        name: &str,
        content: impl Into<Bytes>,
    ) -> Result<Appended, Error> {
        self.append(name, &Content::from_bytes(content), Precondition::Always, |_| {}).await
    }

    /// Returns the whole content of a file. [`read`](Self::read) streams it instead.
    pub async fn read_bytes(&self, name: &str) -> Result<Bytes, Error> {
        let mut download = self.read(name, ReadOptions::default()).await?;
        let mut content = Vec::new();
        while let Some(bytes) = download.next().await? {
            content.extend_from_slice(&bytes);
        }
        Ok(content.into())
    }
}
