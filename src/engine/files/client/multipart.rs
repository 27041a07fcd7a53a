//! These methods of the file store's client implement multipart uploads, as in S3. Such an upload
//! belongs to no session, so any client can continue it through any server.

use std::ops::Range;

use jangada_files::{
    Answer, Attributes, Command, Completion, JoinedPart, Multipart, MultipartListing, PartInfo,
    PartLabel, PartListing, Query, Selection, Written,
};
use uuid::Uuid;

use super::{Client, ClientError, ClientExt, Staged, answer};
use crate::files::client::staged::ClientStagedExt;

impl Client {
    /// Begins a multipart upload of a file with this name and these attributes.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn begin_multipart(
        &self,
        name: &str,
        attributes: Attributes,
    ) -> Result<Multipart, ClientError> {
        let upload = Multipart::new(name, self.new_uuid());
        let attributes = Box::new(attributes);
        let begun = self.change(Command::BeginMultipart { upload, attributes }, &[]).await?;
        answer!(begun, Answer::Begun(upload) => upload)
    }

    /// Stores [uploaded](Self::upload_part) content as a part, replacing any part with the same
    /// number.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn put_part(
        &self,
        upload: &Multipart,
        label: PartLabel,
        content: Staged,
    ) -> Result<PartInfo, ClientError> {
        let upload = upload.clone();
        let at = content.at;
        let build_command = |size, staged| Command::PutPart { upload, label, at, size, staged };
        let response = self.commit(content, build_command).await?;
        answer!(response, Answer::Part(part) => part)
    }

    /// Creates a part from the file `from`, or from a range of it, without transferring its bytes.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn copy_part(
        &self,
        upload: &Multipart,
        label: PartLabel,
        from: &str,
        range: Option<Range<u64>>,
    ) -> Result<PartInfo, ClientError> {
        // The leading slash makes the store take `from` as a name, even if it looks like a UUID.
        let copy =
            Command::CopyPart { upload: upload.clone(), label, file: format!("/{from}"), range };
        answer!(self.change(copy, &[]).await?, Answer::Part(part) => part)
    }

    /// Completes an upload by joining its parts into the file. Repeating the same completion
    /// succeeds, too.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn complete_multipart(
        &self,
        upload: &Multipart,
        completion: Completion,
    ) -> Result<Written, ClientError> {
        let complete = Command::CompleteMultipart { upload: upload.clone(), completion };
        answer!(self.change(complete, &[]).await?, Answer::Written(written) => written)
    }

    /// Aborts an upload, and deletes its parts.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn abort_multipart(&self, upload: &Multipart) -> Result<(), ClientError> {
        self.change(Command::AbortMultipart { upload: upload.clone() }, &[]).await.map(drop)
    }

    /// Returns a page of the open uploads: see [`Query::Multiparts`].
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn multiparts(
        &self,
        selection: Selection,
        after_id: Option<Uuid>,
    ) -> Result<MultipartListing, ClientError> {
        let listed = self.query(Query::Multiparts { selection, after_id }).await?;
        answer!(listed, Answer::Multiparts(listing) => listing)
    }

    /// Returns up to `limit` parts of an upload, with numbers above `after`.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn parts(
        &self,
        upload: &Multipart,
        after: u32,
        limit: u64,
    ) -> Result<PartListing, ClientError> {
        let listed = self.query(Query::Parts { upload: upload.clone(), after, limit }).await?;
        answer!(listed, Answer::Parts(listing) => *listing)
    }

    /// Returns the parts that a file was joined from.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn layout(&self, uuid: Uuid) -> Result<Vec<JoinedPart>, ClientError> {
        answer!(self.query(Query::Layout { uuid }).await?, Answer::Layout(parts) => parts)
    }
}
