//! These methods of the file store's client work on files with attributes. Most send one command or
//! query and unpack its response.
//!
//! The `file` field of a command or a query can hold a name or a UUID. These methods prefix a name
//! with `/`, so that the store takes it as a name even if it looks like a UUID.

use std::ops::Range;

use bytes::Bytes;
use jangada_files::{
    Access, Answer, Attributes, Command, Condition, Deletion, Excerpt, FileDetails, FileInfo,
    Listing, Query, Removal, Selection, Span, Tags, Test, Written,
};
use uuid::Uuid;

use super::{Client, ClientError, ClientExt, ClientResponse, Staged, answer};
use crate::files::client::staged::ClientStagedExt;

impl Client {
    /// Returns a client whose changes are applied only if the file `name` passes `test` at that
    /// time. The test is added to any earlier ones.
    pub fn when(&self, name: &str, test: Test) -> Client {
        let mut client = self.clone();
        client.conditions.push(Condition::on(name, test));
        client
    }

    /// Returns a client whose changes and queries are refused unless this
    /// [bucket](Condition::Bucket) exists at that time. File names must still begin with the
    /// bucket's name.
    pub fn in_bucket(&self, bucket: &str) -> Client {
        Client { bucket: Some(bucket.into()), ..self.clone() }
    }

    /// Returns a client whose changes and queries are refused unless this access key [has this
    /// right](Condition::Granted) at that time. A query can have at most two such conditions.
    pub fn granted(&self, key: &str, bucket: &str, access: Access) -> Client {
        let mut client = self.clone();
        client.grants.push((key.into(), bucket.into(), access));
        client
    }

    /// Stores [uploaded](Self::upload) content as a file, replacing any file with this name.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn put(
        &self,
        name: &str,
        content: Staged,
        attributes: Attributes,
    ) -> Result<Written, ClientError> {
        let uuid = self.new_uuid();
        let name = name.to_owned();
        let attributes = Box::new(attributes);
        let build_command =
            |size, upload| Command::Put { uuid, name, size, upload, replace: true, attributes };
        let response = self.commit(content, build_command).await?;
        answer!(response, Answer::Written(written) => written)
    }

    /// Uploads bytes in memory, and [puts](Self::put) them.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn put_bytes(
        &self,
        name: &str,
        content: impl Into<Bytes>,
        attributes: Attributes,
    ) -> Result<Written, ClientError> {
        attributes.check()?;
        let content = self.upload(None, &mut content.into()).await?;
        self.put(name, content, attributes).await
    }

    /// Appends [uploaded](Self::upload_onto) content to a file. To append only at a certain offset,
    /// use a client from `when` with [`Test::Size`].
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn append_staged(
        &self,
        name: &str,
        content: Staged,
    ) -> Result<ClientResponse, ClientError> {
        self.commit_append(format!("/{name}"), content).await
    }

    /// Copies a file without transferring its bytes, replacing any file named `to`. If `attributes`
    /// is `None`, the copy gets those of the original.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn copy(
        &self,
        from: &str,
        to: &str,
        attributes: Option<Attributes>,
    ) -> Result<Written, ClientError> {
        let copy = Command::Copy {
            file: format!("/{from}"),
            uuid: self.new_uuid(),
            name: to.to_owned(),
            replace: true,
            attributes: attributes.map(Box::new),
        };
        answer!(self.change(copy, &[]).await?, Answer::Written(written) => written)
    }

    /// Renames a file, replacing any file that has the new name.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn rename_over(&self, from: &str, to: &str) -> Result<(), ClientError> {
        let rename = Command::Move { file: format!("/{from}"), name: to.to_owned(), replace: true };
        self.change(rename, &[]).await.map(drop)
    }

    /// Renames a file, replacing any file that has the new name.
    ///
    /// The `rename` of the HTTP clients refuses a name that is taken. Prefer
    /// [`rename_over`](Self::rename_over), which means the same in all clients.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn rename(&self, from: &str, to: &str) -> Result<(), ClientError> {
        self.rename_over(from, to).await
    }

    /// Replaces the attributes of a file.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn set_attributes(
        &self,
        name: &str,
        attributes: Attributes,
    ) -> Result<Written, ClientError> {
        let set =
            Command::SetAttributes { file: format!("/{name}"), attributes: Box::new(attributes) };
        answer!(self.change(set, &[]).await?, Answer::Written(written) => written)
    }

    /// Deletes a file.
    ///
    /// # Errors
    /// It is refused if the file does not exist. [`ClientError`] lists the other ways in which this
    /// can fail.
    pub async fn delete(&self, name: &str) -> Result<(), ClientError> {
        self.change(Command::Delete { file: format!("/{name}") }, &[]).await.map(drop)
    }

    /// Deletes up to [`MAX_DELETIONS`](jangada_files::MAX_DELETIONS) files in one step, and returns
    /// the outcome for each.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn delete_each(&self, files: Vec<Deletion>) -> Result<Vec<Removal>, ClientError> {
        answer!(self.change(Command::DeleteEach { files }, &[]).await?, Answer::Removals(all) => all)
    }

    /// Returns the metadata of a file and up to `limit` bytes of a span of it, in one query. Use
    /// [`read_page`](Self::read_page) for the remaining bytes.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn get(&self, name: &str, span: Span, limit: u64) -> Result<Excerpt, ClientError> {
        let get = Query::Get { file: format!("/{name}"), span, limit };
        answer!(self.query(get).await?, Answer::Excerpt(excerpt) => *excerpt)
    }

    /// Returns the uuid, size, hash and revision of a file.
    ///
    /// # Errors
    /// It is refused if the file does not exist. [`ClientError`] lists the other ways in which this
    /// can fail.
    pub async fn stat(&self, name: &str) -> Result<FileInfo, ClientError> {
        answer!(self.query(Query::Stat { file: format!("/{name}") }).await?, Answer::Stat(info) => info)
    }

    /// Returns all metadata of a file, without its content.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn details(&self, name: &str) -> Result<FileDetails, ClientError> {
        Ok(self.get(name, Span::From(0), 0).await?.file)
    }

    /// Returns the first bytes of a range of a file, at most [`MAX_READ`](jangada_files::MAX_READ).
    /// A reader can continue even after the file or its bucket has been deleted.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn read_page(&self, uuid: Uuid, range: Range<u64>) -> Result<Bytes, ClientError> {
        let offset = range.start;
        let limit = range.end.saturating_sub(range.start);
        let read = self.query_anywhere(&Query::Read { uuid, offset, limit }).await?;
        answer!(read, Answer::Content { bytes, .. } => bytes)
    }

    /// Returns a page of files and folders.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn browse(&self, selection: Selection) -> Result<Listing, ClientError> {
        answer!(self.query(Query::Browse(selection)).await?, Answer::Listing(listing) => listing)
    }

    /// Replaces the tags of a file, without changing its modification time or its ETag.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn set_tags(&self, name: &str, tags: Tags) -> Result<(), ClientError> {
        self.change(Command::SetTags { file: format!("/{name}"), tags }, &[]).await.map(drop)
    }
}
