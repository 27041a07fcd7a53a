//! Makes writes idempotent: every retry gets the response of the first attempt, if the client
//! identifies the write with a client token or an SDK invocation ID.
//!
//! The file store looks up the idempotency key of a command before anything else. But an operation
//! may refuse a request before it sends its command, based on the state at that time. Such a
//! refusal passes through this module, and is returned only if no other response is recorded for
//! the key.
//!
//! In this module, a *key* is an idempotency key, and an *attempt* is one HTTP request of a write.
//! The *head* of a request is its URL and headers, and its *content* is the uploaded data. To
//! *decline* is to record a refusal under a key, and to *recall* is to read what is recorded.
//!
//! A key has a serial number, which starts at 0. An attempt that loses a race with another write is
//! told to retry, but the store has recorded its refusal. So the retry skips to the next serial
//! number. All attempts try the numbers in the same order, so only one of them is applied.

use http02::StatusCode;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, ClientError, ClientResponse, Source, Staged};
use jangada_files::{Answer, CHUNK_BYTES, Command, IdempotencyKey, KEY_WINDOW, Refusal};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::{Call, attributes};
use crate::codes::{S3Error, S3Result};
use crate::error::{OrS3, changed_meanwhile, custom, failed, full};
use crate::gate::Operation;
use crate::host::{Direction, Reservation};
use crate::payload::Payload;

/// The code under which the store remembers that an attempt was allowed to upload its content.
const ADMITTED: &str = "admitted";

pub(super) type Outcome = Result<ClientResponse, ClientError>;

/// A command that an operation has prepared.
pub(super) struct Change {
    pub(super) writer: Client,
    pub(super) command: Command,
    /// The UUID and the revision of the file that the command was prepared from, if the command
    /// requires that they are unchanged.
    pub(super) pinned: Option<(String, u64)>,
}

/// What has become of the content of a request.
#[expect(clippy::large_enum_variant, reason = "the large one is the usual one, and is not stored")]
pub(super) enum Received {
    /// The content is uploaded, and waits for the command that commits it. The client carries the
    /// idempotency key, and the reservation holds the content's memory.
    Staged(Client, Staged, Option<Reservation>),
    /// The content was discarded, because an earlier attempt already got this answer.
    Answered(Box<Answer>),
}

/// Why the command of a write is not sent.
struct Failure {
    error: S3Error,
    /// The refusal to record under the key; `None` if the error is temporary.
    refusal: Option<Refusal>,
}

impl Call<'_> {
    /// Adds the request's idempotency key to `client`, if it has one, so that a retry gets the
    /// first answer. `content` is what identifies the request besides its head, such as its body.
    pub(super) fn once(&self, client: Client, content: &[u8]) -> Client {
        match self.key(content) {
            Some(key) => client.with_key(key),
            None => client,
        }
    }

    /// Sends a prepared command under the request's idempotency key. If the preparation has failed,
    /// that error is returned, unless an earlier attempt has another answer.
    pub(super) async fn change(
        &self,
        content: &[u8],
        prepared: S3Result<Change>,
    ) -> S3Result<Answer> {
        let Some(mut key) = self.key(content) else {
            let Change { writer, command, .. } = prepared?;
            return answer(writer.change(command, &[]).await);
        };
        match prepared.map_err(Failure::from) {
            Ok(Change { writer, command, pinned }) => loop {
                let done = writer.with_key(key).change(command.clone(), &[]).await;
                if !advance_serial(&mut key, &done, pinned.as_ref()) {
                    return answer(done);
                }
            },
            Err(failure) => loop {
                let Some(done) = self.decline_or_recall(key, &failure).await? else {
                    return Err(failure.error);
                };
                if !advance_serial(&mut key, &done, None) {
                    return answer(done);
                }
            },
        }
    }

    /// Reads the content of a request and uploads it, unless `checked`, the result of the caller's
    /// checks, is an error. `part` is the number of a part as text, and empty for an object.
    ///
    /// The idempotency key of a content covers its MD5, so it cannot be looked up until the whole
    /// content has been read. But a large content should be refused before it is sent. So the store
    /// also records whether the first attempt was admitted, under a key for the request's head. A
    /// refused content is read only if that attempt was admitted.
    pub(super) async fn receive(
        &self,
        payload: &mut Payload,
        part: &str,
        checked: S3Result,
        upload: impl AsyncFnOnce(&Client, &mut Payload) -> Result<Staged, ClientError>,
    ) -> S3Result<Received> {
        let length = payload.length();
        let is_large = length.is_none_or(|length| length > CHUNK_BYTES as u64);
        let head_key = if is_large { self.key_of_head(part, length) } else { None };
        let checked = match checked {
            Ok(()) if is_large => Box::pin(self.admit_upload(payload.least_length())).await,
            checked => checked,
        };
        if let Err(error) = checked {
            return Box::pin(self.refuse_content(payload, part, head_key, error.into())).await;
        }

        let direction = if is_large { Direction::ChunkedRequest } else { Direction::Request };
        let memory = self.reserve(direction, payload.memory()).await?;
        let mut writer = self.writer()?;
        if is_large {
            writer = writer.with_chunk_memory(self.host.chunk_memory(self.access_key));
        }

        // Record the admission concurrently with the upload, so that it does not delay the content.
        let (is_first, staged) = match head_key {
            Some(key) => {
                let both =
                    async { tokio::join!(biased; admit(&writer, key), upload(&writer, payload)) };
                Box::pin(both).await
            }
            None => (Ok(false), upload(&writer, payload).await),
        };

        match (is_first, staged) {
            (Ok(_), Ok(staged)) => {
                let key = self.key_of_content(payload, part).await?;
                let writer = key.map(|key| writer.with_key(key)).unwrap_or(writer);
                Ok(Received::Staged(writer, staged, memory))
            }
            // The admission has failed, for example because an earlier attempt was refused.
            (Err(refused), staged) => {
                if let Ok(staged) = staged {
                    Box::pin(staged.discard()).await;
                }
                Err(refused)
            }
            (Ok(_), Err(error)) if self.is_overtaken(&error) => Err(changed_meanwhile()),
            // The upload has failed, but an earlier attempt may have an answer that takes
            // precedence.
            (Ok(is_first), Err(error)) => {
                let is_not_done = matches!(error, ClientError::NotDone(_));
                let mut failure = Failure::from(error);
                if is_not_done && let Some(disks) = self.host.full_disks().await {
                    let reason = &failure.error.message;
                    failure.error = full(&format!("{reason}; {disks}"));
                }
                if is_first && failure.refusal.is_none() {
                    return Err(failure.error);
                }
                drop(memory);
                Box::pin(self.refuse_content(payload, part, None, failure)).await
            }
        }
    }

    /// Refuses a request whose content was not read to its end, unless an earlier attempt has
    /// another answer. `head_key` is given if it is not yet known whether an earlier attempt was
    /// admitted.
    async fn refuse_content(
        &self,
        payload: &mut Payload,
        part: &str,
        head_key: Option<IdempotencyKey>,
        failure: Failure,
    ) -> S3Result<Received> {
        if self.id().is_none() || !failure.may_contradict() {
            return Err(failure.error);
        }

        // If no earlier attempt was admitted, none can have succeeded, so the content is not
        // needed.
        if let Some(key) = head_key {
            let Some(first) = self.decline_or_recall(key, &failure).await? else {
                return Err(failure.error);
            };
            admission(first)?;
        }

        // Read and discard the rest of the content, because the key depends on its MD5.
        let _memory = self.reserve(Direction::Request, payload.memory()).await?;
        while payload.next().await.map_err(ClientError::Source).or_s3()?.is_some() {}
        let first = match self.key_of_content(payload, part).await? {
            Some(key) => self.decline_or_recall(key, &failure).await?,
            None => None,
        };
        let first = first.ok_or(failure.error)?;
        Ok(Received::Answered(Box::new(self.answer_to_content(first)?)))
    }

    /// Returns the key of a content that was read to its end. It skips the serial numbers of
    /// attempts that were [overtaken](Self::is_overtaken), as [`advance_serial`] does for copies.
    async fn key_of_content(
        &self,
        payload: &Payload,
        part: &str,
    ) -> S3Result<Option<IdempotencyKey>> {
        let Some(mut key) = self.key(&content_of(payload, part)?) else { return Ok(None) };
        while self.appends_at_zero()
            && key.serial + 1 < KEY_WINDOW
            && let Some(Err(first)) = Box::pin(self.host.reader().with_key(key).recall()).await
            && self.is_overtaken(&first)
        {
            key.serial += 1;
        }
        Ok(Some(key))
    }

    /// Returns the [`answer`] to a write with a content, or asks for another attempt.
    pub(super) fn answer_to_content(&self, done: Outcome) -> S3Result<Answer> {
        match done {
            Err(error) if self.is_overtaken(&error) => Err(changed_meanwhile()),
            done => answer(done),
        }
    }

    /// Returns the first answer under `key`, which takes precedence over `failure`. A final refusal
    /// is recorded, and so becomes that answer if there was none. Returns `None` if nothing is
    /// recorded, or if the failure cannot contradict an earlier answer.
    async fn decline_or_recall(
        &self,
        key: IdempotencyKey,
        failure: &Failure,
    ) -> S3Result<Option<Outcome>> {
        if !failure.may_contradict() {
            return Ok(None);
        }
        let client = self.writer()?.with_key(key);
        Ok(match &failure.refusal {
            Some(refusal) => Some(client.decline(refusal.clone()).await),
            None => client.recall().await,
        })
    }

    /// Returns the ID that the client has given the write, and whether that is a client token
    /// rather than an SDK invocation ID.
    fn id(&self) -> Option<(&str, bool)> {
        if is_on(Bug::PartsHaveNoKey) && self.head.parameter("partNumber").is_some() {
            return None;
        }
        let token = self.head.header("x-amz-client-token");
        Some((token.or_else(|| self.head.header("amz-sdk-invocation-id"))?, token.is_some()))
    }

    /// Returns the request's idempotency key; `None` if the client has given the write no ID.
    fn key(&self, content: &[u8]) -> Option<IdempotencyKey> {
        let (id, is_token) = self.id()?;
        let fingerprint = self.fingerprint(content);
        // S3 refuses a client token that is reused for a different request. It promises nothing
        // about invocation IDs, so a different request with the same one gets a key of its own.
        let scope = if is_token { 0 } else { fingerprint };
        let who = hash([self.access_key.as_bytes(), id.as_bytes(), &scope.to_le_bytes()]);
        Some(IdempotencyKey { client: who | IdempotencyKey::ONE_SHOT, serial: 0, fingerprint })
    }

    /// Returns the key under which the admission of an upload is recorded. It depends only on what
    /// is known before the content is read.
    fn key_of_head(&self, part: &str, length: Option<u64>) -> Option<IdempotencyKey> {
        let (id, _) = self.id()?;
        let fingerprint = self.fingerprint(part.as_bytes());
        let length = length.unwrap_or(u64::MAX);
        let [head, length] = [fingerprint, length].map(u64::to_le_bytes);
        let who = hash([self.access_key.as_bytes(), id.as_bytes(), &head, &length]);
        Some(IdempotencyKey { client: who | IdempotencyKey::ONE_SHOT, serial: 0, fingerprint })
    }

    /// Hashes what the request asks for. Headers that may differ in a retry are left out, because a
    /// retry may go to another server, at another time.
    fn fingerprint(&self, content: &[u8]) -> u64 {
        let head = self.head;
        let matters = |&(name, _): &(&str, &str)| match name.strip_prefix("x-amz-") {
            Some(rest) => !["date", "security-token", "user-agent"].contains(&rest),
            None => name.starts_with("if-") || attributes::is_stored(name),
        };
        let mut headers: Vec<_> = head.all_headers().filter(matters).collect();
        headers.sort_unstable();
        let upload = head.parameter("uploadId").unwrap_or_default();
        let request = [Operation::of(head).name(), &head.bucket, &head.key, upload];
        let texts = request.into_iter().chain(headers.into_iter().flat_map(<[&str; 2]>::from));
        hash(texts.map(str::as_bytes).chain([content]))
    }
}

impl Failure {
    /// Returns whether a client would conclude from this failure that the write was not applied.
    /// That conclusion would be wrong if an earlier attempt has succeeded.
    fn may_contradict(&self) -> bool {
        if is_on(Bug::S3RefusesOwnRetry) {
            return false;
        }
        self.refusal.is_some() || self.error.status == StatusCode::INSUFFICIENT_STORAGE
    }
}

/// Converts an error that an operation has found before it sent its command.
impl From<S3Error> for Failure {
    fn from(error: S3Error) -> Self {
        // Only a 4xx error is final. Its status is recorded with its code, for `to_s3`.
        let refusal = Some(error.status).filter(StatusCode::is_client_error).map(|status| {
            let code = format!("{} {}", status.as_u16(), error.code.as_str());
            Refusal::Declined { code, detail: error.message.clone() }
        });
        Self { error, refusal }
    }
}

/// Converts the error of an upload. A faulty body is not recorded as a refusal, because the next
/// attempt may send an intact one.
impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let refusal = match &error {
            ClientError::Refused(refusal) if refusal.is_final() => Some(refusal.clone()),
            _ => None,
        };
        Self { error: to_s3(error), refusal }
    }
}

/// Records that an attempt may upload its content, unless an earlier one was refused. Returns
/// whether no attempt was admitted before.
async fn admit(writer: &Client, key: IdempotencyKey) -> S3Result<bool> {
    let attempt = writer.new_uuid().to_string();
    let admitted = Refusal::Declined { code: ADMITTED.to_owned(), detail: attempt.clone() };
    Ok(admission(writer.with_key(key).decline(admitted).await)? == attempt)
}

/// Interprets the answer under the key of a request's head. Returns the ID of the first admitted
/// attempt, or the error with which the first attempt was refused.
fn admission(first: Outcome) -> S3Result<String> {
    match first {
        Err(ClientError::Refused(Refusal::Declined { code, detail })) if code == ADMITTED => {
            Ok(detail)
        }
        Err(error) => Err(to_s3(error)),
        Ok(_) => Err(unexpected()),
    }
}

/// Advances `key` to its next serial number if `done` says that a pinned file has changed. Returns
/// whether to send the command again under the new number.
///
/// That is the case if the refusal was recorded for an earlier attempt, which had pinned another
/// revision and was told to retry. If this attempt's own revision is out of date, or the numbers
/// are used up, the refusal stands.
fn advance_serial(
    key: &mut IdempotencyKey,
    done: &Outcome,
    pinned: Option<&(String, u64)>,
) -> bool {
    let Err(ClientError::Refused(Refusal::RevisionChanged { file, expected, .. })) = done else {
        return false;
    };
    key.serial += 1;
    key.serial < KEY_WINDOW && pinned != Some(&(file.clone(), *expected))
}

/// Returns the bytes that identify a content in its key: its MD5 and its part number. The content
/// must have been read to its end.
fn content_of(payload: &Payload, part: &str) -> S3Result<Vec<u8>> {
    Ok([&payload.digests()?.md5[..], part.as_bytes()].concat())
}

/// Returns the answer to a write, which may be a refusal that was remembered.
pub(super) fn answer(done: Outcome) -> S3Result<Answer> {
    done.map(|done| done.answer).map_err(to_s3)
}

pub(super) fn unexpected() -> S3Error {
    failed(&"the cluster returned an unexpected response")
}

/// Converts an error of the cluster's client. A recorded S3 refusal gets its original status and
/// code back.
fn to_s3(error: ClientError) -> S3Error {
    if let ClientError::Refused(Refusal::Declined { code, detail }) = &error
        && let Some((status, code)) = code.split_once(' ')
        && let Ok(status) = status.parse()
    {
        return custom(status, code, detail);
    }
    Err::<(), _>(error).or_s3().expect_err("invariant: an error stays one")
}

/// Hashes a list of fields. Idempotency keys are stored, so neither this function nor its inputs
/// may change between releases.
fn hash<'a>(fields: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let mut hasher = blake3::Hasher::new();
    for field in fields {
        hasher.update(&(field.len() as u64).to_le_bytes()).update(field);
    }
    let mut first = [0; 8];
    hasher.finalize_xof().fill(&mut first);
    u64::from_le_bytes(first)
}
