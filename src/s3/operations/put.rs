//! Writing an object, and appending to one.

use http::StatusCode;
use jangada_actors::{Client, Staged};
use jangada_files::{Access, Answer, Attributes, CHUNK_BYTES, Command, Test};
use s3s::{S3Result, s3_error};

use super::conditions::Conditions;
use super::{Call, attributes};
use crate::checksum::{Checksum, Kind};
use crate::error::{OrS3, failed, is_missing};
use crate::host::Direction;
use crate::payload::Payload;
use crate::response::{Response, WithHeader, empty, quoted};
use crate::text::hex;

/// What a `PutObject` does with its content.
#[derive(Clone, Copy)]
enum Mode {
    Replace,
    /// An append at 0 to an object that does not exist.
    Create,
    /// An append at 0 with new attributes.
    ReplaceEmpty,
    Append(u64),
}

impl Call<'_> {
    /// A small object takes one command. A large one is sent in chunks before, without any lock.
    pub(super) async fn put_object(&self, mut payload: Payload) -> S3Result<Response> {
        let (head, name) = (self.head, self.name()?);
        let mut attributes = attributes::of_request(head)?;
        let conditions = Conditions::of(head, "")?;
        if Kind::requested(head)? == Some(Kind::Composite) {
            return Err(s3_error!(InvalidRequest, "only an upload in parts has such a checksum"));
        }
        let mode = self.mode(&name, &attributes).await?;
        let length = payload.length();
        if length.is_none_or(|length| length > CHUNK_BYTES as u64) {
            self.admit_upload(length.unwrap_or(0)).await?;
        }
        let _memory = self.reserve(Direction::Request, payload.memory()).await?;
        let writer = self.writer()?;
        let content = match mode {
            Mode::Append(_) => writer.upload_onto(&name, length, &mut payload).await,
            _ => writer.upload(length, &mut payload).await,
        };
        let content = content.or_s3()?;
        let (md5, checksum) = (payload.digests()?.md5, payload.checksum());
        attributes.etag = Some(hex(&md5));
        attributes.checksum = checksum.as_ref().map(Checksum::to_stored);
        let writer = self.once(conditions.on(writer, &name), &md5);
        let (etag, size) = commit(&writer, mode, name, content, attributes).await?;
        let mut response = empty(StatusCode::OK).with("etag", &quoted(&etag));
        if !matches!(mode, Mode::Replace) {
            response.set("x-amz-object-size", &size.to_string());
        }
        if let Some(checksum) = checksum {
            checksum.set_header(&mut response);
            if !matches!(mode, Mode::Append(_)) {
                response.set("x-amz-checksum-type", Kind::FullObject.name());
            }
        }
        Ok(response)
    }

    /// What is found here only chooses the command, which tests it again.
    async fn mode(&self, name: &str, attributes: &Attributes) -> S3Result<Mode> {
        // Not the type, which many clients send without being asked.
        let describes = !attributes.metadata.is_empty() || !attributes.headers.is_empty();
        match self.head.number_header("x-amz-write-offset-bytes")? {
            None => Ok(Mode::Replace),
            Some(0) => {
                let found = self.reader(Access::Write).details(name).await.or_s3();
                if is_missing(&found) {
                    return Ok(Mode::Create);
                }
                found.map(|_| if describes { Mode::ReplaceEmpty } else { Mode::Append(0) })
            }
            Some(_) if describes => {
                Err(s3_error!(NotImplemented, "an append cannot change the metadata"))
            }
            Some(offset) => Ok(Mode::Append(offset)),
        }
    }

    /// Chunks carry no key, so the right to send them is checked before. The conditions are not:
    /// this may be the retry of a request that has succeeded.
    async fn admit_upload(&self, length: u64) -> S3Result {
        let most = self.reader(Access::Write).capacity().await.or_s3()?.capacity.file_bytes;
        if length > most {
            return Err(s3_error!(EntityTooLarge, "an object has at most {most} bytes"));
        }
        Ok(())
    }
}

/// Makes the change, and returns the object's ETag and size.
async fn commit(
    writer: &Client,
    mode: Mode,
    name: String,
    content: Staged,
    attributes: Attributes,
) -> S3Result<(String, u64)> {
    let done = match mode {
        Mode::Append(offset) => {
            writer.when(&name, Test::Size(offset)).append_staged(&name, content).await
        }
        Mode::Replace | Mode::Create | Mode::ReplaceEmpty => {
            let sized =
                matches!(mode, Mode::ReplaceEmpty).then(|| writer.when(&name, Test::Size(0)));
            let (uuid, attributes) = (writer.new_uuid(), Box::new(attributes));
            let replace = !matches!(mode, Mode::Create);
            let put = |size, upload| Command::Put { uuid, name, size, upload, replace, attributes };
            sized.as_ref().unwrap_or(writer).commit(content, put).await
        }
    };
    // A retry gets the answer of the first attempt, which may have chosen another mode.
    match done.or_s3()?.answer {
        Answer::Written(written) => Ok((written.etag, written.file.size)),
        Answer::Appended { uuid, revision, size, .. } => {
            Ok((format!("{}-{revision}", uuid.simple()), size))
        }
        _ => Err(failed(&"the cluster has given an answer of another kind")),
    }
}
