//! The S3 operation `PutObject`, which writes an object. With the header
//! `x-amz-write-offset-bytes`, it appends to an object whose size must equal that offset.
//!
//! A request takes three steps: choose the `Mode`, receive and upload the content, and commit the
//! content with one command. An append at offset 0 is special, because it also creates the object
//! if there is none. Its mode therefore depends on a read, which a concurrent write can invalidate.

use http02::StatusCode;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, ClientError, Staged};
use jangada_files::{Access, Answer, Attributes, Command, Refusal, Test};

use super::cache::LOCAL_READ_TIMEOUT;
use super::conditions::Conditions;
use super::idempotency::{Outcome, Received, unexpected};
use super::{Call, attributes};
use crate::checksum::{Checksum, Kind};
use crate::codes::{S3Result, s3_error};
use crate::documents::acl;
use crate::error::{OrS3, full, is_missing};
use crate::payload::Payload;
use crate::response::{Response, WithHeader, empty, quoted};
use crate::text::hex;

/// What a `PutObject` does with its content.
#[derive(Clone, Copy)]
enum Mode {
    /// An ordinary write, which creates or overwrites the object.
    Replace,
    /// An append at offset 0 to an object that does not exist.
    Create,
    /// An append at offset 0 with new attributes, which replaces the existing empty object.
    ReplaceEmpty,
    /// An append to an object that must have this size.
    Append(u64),
}

impl Call<'_> {
    /// Handles `PutObject`. A small object takes one command. A large one is first uploaded in
    /// chunks, without any lock.
    pub(super) async fn put_object(&self, mut payload: Payload) -> S3Result<Response> {
        let head = self.head;
        let name = self.name()?;
        let mut attributes = attributes::of_request(head)?;
        let conditions = Conditions::of(head, "")?;
        if Kind::requested(head)? == Some(Kind::Composite) {
            return Err(s3_error!(
                InvalidRequest,
                "only a multipart upload can have a composite checksum"
            ));
        }

        // Receive the content. If a check fails, pass its error to `receive` instead of returning
        // it. The request may be a retry, which must get the answer of the first attempt.
        let tags = attributes.tags();
        let (mode, checked) = match self.mode(&name, &attributes).await {
            Ok(mode) => (mode, self.check_tags_and_acl(&tags, attributes.has_public_acl()).await),
            // Only an append can fail here. Nothing is uploaded then, so `Create` is a placeholder.
            // Any mode but `Replace` would do: it makes the response to a retry that of an append.
            Err(error) => (Mode::Create, Err(error)),
        };
        let upload = async |writer: &Client, payload: &mut Payload| match mode {
            Mode::Append(_) => writer.upload_onto(&name, payload.length(), payload).await,
            _ => writer.upload(payload.length(), payload).await,
        };
        let received = self.receive(&mut payload, "", checked, upload).await?;

        // Commit the content, unless an earlier attempt already has an answer. `Staged` means that
        // the content has been uploaded, and waits for the command that makes it visible.
        let checksum = payload.checksum();
        let answer = match received {
            Received::Staged(writer, content, _memory) => {
                attributes.etag = Some(hex(&payload.digests()?.md5));
                attributes.checksum = checksum.as_ref().map(Checksum::to_stored);
                let writer = conditions.on(writer, &name);
                self.answer_to_content(commit(&writer, mode, name, content, attributes).await)?
            }
            Received::Answered(answer) => *answer,
        };

        let mut response = empty(StatusCode::OK);
        // Go by the answer and not by `mode`: a retry gets the answer of the first attempt, which
        // may have chosen another mode.
        let (etag, size, wrote_whole_object) = match answer {
            Answer::Written(written) => {
                self.set_expiration(&mut response, &written.file, written.modified, &tags).await;
                (written.etag, written.file.size, true)
            }
            // After an append, the MD5 of the whole object is unknown. The store's ETag for such a
            // file consists of its UUID and its revision, which counts its changes.
            Answer::Appended { uuid, revision, size, .. } => {
                (format!("{}-{revision}", uuid.simple()), size, false)
            }
            _ => return Err(unexpected()),
        };

        response.set("etag", &quoted(&etag));
        if !matches!(mode, Mode::Replace) {
            response.set("x-amz-object-size", &size.to_string());
        }
        if let Some(checksum) = checksum {
            checksum.set_header(&mut response);
            if wrote_whole_object {
                response.set("x-amz-checksum-type", Kind::FullObject.name());
            }
        }
        Ok(response)
    }

    /// Decides whether the request creates, replaces or appends. The state that is read here only
    /// selects the command; the command checks that state again.
    async fn mode(&self, name: &str, attributes: &Attributes) -> S3Result<Mode> {
        // The content type does not count as metadata here, because many clients always send one.
        let has_metadata = !attributes.metadata.is_empty() || !attributes.headers.is_empty();
        match self.head.number_header("x-amz-write-offset-bytes")? {
            None => Ok(Mode::Replace),
            Some(0) => {
                let found = self.reader(Access::Write).details(name).await.or_s3();
                if is_missing(&found) {
                    return Ok(Mode::Create);
                }
                let is_public = found?.attributes.has_public_acl();
                let changes_acl = acl::requested(self.head).is_some_and(|it| it != is_public);
                // An append cannot change attributes. But offset 0 requires an empty object, so
                // replacing the object gives the same content, with the new attributes.
                Ok(if has_metadata || changes_acl { Mode::ReplaceEmpty } else { Mode::Append(0) })
            }
            Some(_) if has_metadata => {
                Err(s3_error!(NotImplemented, "an append cannot change the metadata"))
            }
            // An append keeps the object's ACL, so refuse a request that asks for another.
            Some(offset) => self.require_present_acl(name).await.map(|()| Mode::Append(offset)),
        }
    }

    /// Returns whether the request is an append at offset 0.
    pub(super) fn appends_at_zero(&self) -> bool {
        matches!(self.head.number_header("x-amz-write-offset-bytes"), Ok(Some(0)))
    }

    /// Returns whether `error` means that an append at offset 0 has lost a race: another write has
    /// created or deleted the object since the [mode](Self::mode) was chosen. A retry chooses the
    /// mode again, and may succeed.
    pub(super) fn is_overtaken(&self, error: &ClientError) -> bool {
        if !self.appends_at_zero() {
            return false;
        }

        match error {
            // The object was missing when the mode was chosen, and has been created since.
            ClientError::Refused(Refusal::NameExists { .. }) => true,
            // The object has been deleted, so a retry would create it. But if the request has a
            // condition that needs the object to exist, such as `If-Match`, the refusal stands.
            ClientError::Refused(Refusal::NoSuchFile { .. }) => {
                let allows_absence = |test| matches!(test, Test::Absent | Test::EtagNotIn(_));
                Conditions::of(self.head, "").is_ok_and(|it| it.tests().all(allows_absence))
            }
            _ => false,
        }
    }

    /// Checks the permission, the size limit, the quota and the free space before a large content
    /// is uploaded. The chunks of an upload carry no access key, so the store cannot check them.
    ///
    /// The caller, [`receive`](Self::receive), ignores an error from here if an earlier attempt of
    /// the same request has succeeded.
    pub(super) async fn admit_upload(&self, length: u64) -> S3Result {
        let max_size = self.reader(Access::Write).capacity().await.or_s3()?.capacity.file_bytes;
        if length > max_size {
            return Err(s3_error!(EntityTooLarge, "an object has at most {max_size} bytes"));
        }

        // Check the quota locally first, which is fast. The local state may be behind, so a
        // linearizable read must confirm a refusal.
        let exceeds_quota_locally = self
            .quota_refusal(&self.host.local().with_timeout(LOCAL_READ_TIMEOUT), length)
            .await
            .is_some();
        if exceeds_quota_locally
            && let Some(refusal) = self.quota_refusal(&self.host.reader(), length).await
        {
            return Err(refusal.into()).or_s3();
        }

        match self.host.check_free_space(length).await {
            Some(reason) => Err(full(&reason)),
            None => Ok(()),
        }
    }

    /// Returns the refusal that a content of this length would get for exceeding the bucket's
    /// quota, or `None` if the content is not known to exceed it.
    async fn quota_refusal(&self, client: &Client, length: u64) -> Option<Refusal> {
        // A part of a multipart upload may replace an earlier part, which frees space. So the quota
        // is checked only when the part has arrived.
        if self.head.parameter("uploadId").is_some() {
            return None;
        }
        client.excess_over_quota(&self.name().ok()?, length).await
    }
}

/// Sends the command that turns the uploaded content into the object, or appends it.
async fn commit(
    writer: &Client,
    mode: Mode,
    name: String,
    content: Staged,
    attributes: Attributes,
) -> Outcome {
    match mode {
        Mode::Append(offset) => {
            writer.when(&name, Test::Size(offset)).append_staged(&name, content).await
        }
        Mode::Replace | Mode::Create | Mode::ReplaceEmpty => {
            // `ReplaceEmpty` has the precondition that the object is still empty.
            let conditional_writer =
                matches!(mode, Mode::ReplaceEmpty).then(|| writer.when(&name, Test::Size(0)));
            let uuid = writer.new_uuid();
            let attributes = Box::new(attributes);
            let replace = !matches!(mode, Mode::Create);
            let put = |size, upload| Command::Put { uuid, name, size, upload, replace, attributes };
            conditional_writer.as_ref().unwrap_or(writer).commit(content, put).await
        }
    }
}
