//! Makes writes idempotent: every retry gets the response of the first attempt, if the client
//! identifies the write with a client token or an SDK invocation ID.
//!
//! An *attempt* is one HTTP request of a write. Its *head* is its URL and headers, and its
//! *content* is the uploaded data. All attempts of a write derive the same idempotency key, or
//! *key*, from the client's ID for the write. The file store records the answer to the first
//! command with a given key, and returns that answer for every later command with the key.
//!
//! For a simple write, it is enough to attach the key to the command, which `once` does. The rest
//! of this module handles three harder cases.
//!
//! # Refusals before the command is sent
//!
//! An operation may refuse a request because of the state that it has read. For a retry, that
//! refusal can be wrong. For example, a copy succeeds, its response is lost, and its source is
//! deleted. The retry finds no source, but must still report success.
//!
//! So the operation passes its refusal to `change` or `receive`, which prefer an answer that is
//! already recorded under the key. They use two requests to the store:
//!
//! - To *recall* is to read the recorded answer.
//! - To *decline* is to record a refusal as the answer, unless the key already has one. No delayed
//!   attempt can succeed after that.
//!
//! # Large uploads
//!
//! The key of an upload covers the MD5 of the content, so it is unknown until the whole content has
//! been read. But a large upload should be refused before the client sends it. Such an upload
//! therefore has a second key, the *head key*, which does not depend on the content.
//!
//! Under the head key, the first attempt records whether it was refused or *admitted*, that is,
//! allowed to upload. An attempt that fails its checks looks at that record. If no attempt was
//! admitted, none can have succeeded, and the request is refused without reading its content.
//! Otherwise the content is read, only to compute the full key and find the earlier answer.
//!
//! # Lost races
//!
//! Some commands are prepared from a read, and are refused if another write gets in between. This
//! applies to a copy that has hashed its source. It also applies to an append at offset 0, which
//! creates the object only if the read found none. The client is then asked to retry, but the store
//! would repeat the recorded refusal for every retry.
//!
//! So a key includes a serial number. Each attempt starts at 0, and skips the numbers under which a
//! lost race is recorded. All attempts try the numbers in the same order, so at most one attempt is
//! applied. The store remembers only `KEY_WINDOW` numbers, which limits the skipping.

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

/// The code of a pseudo-refusal which records that an attempt was *admitted*: it passed the checks,
/// and was allowed to upload its content. The record has the form of a refusal because `decline`
/// stores a refusal under a key without changing any file.
const ADMITTED: &str = "admitted";

/// The result of sending a command to the cluster.
pub(super) type Outcome = Result<ClientResponse, ClientError>;

/// A command that an operation has prepared.
pub(super) struct Change {
    /// The client through which to send the command.
    pub(super) writer: Client,
    pub(super) command: Command,
    /// Set if the command was prepared from a file, such as the source of a copy, and requires that
    /// the file has not changed since. Holds the file's UUID and its revision, which counts its
    /// changes.
    pub(super) pinned: Option<(String, u64)>,
}

/// The result of `Call::receive`, which reads the content of a request.
#[expect(clippy::large_enum_variant, reason = "the large one is the usual one, and is not stored")]
pub(super) enum Received {
    /// The content is uploaded, and waits for the command that commits it. The client carries the
    /// idempotency key, and the reservation holds the content's memory.
    Staged(Client, Staged, Option<Reservation>),
    /// The content was discarded, because an earlier attempt already got this answer.
    Answered(Box<Answer>),
}

/// An error that has occurred before the command of a write was sent.
struct Failure {
    /// The error for the client, unless an earlier attempt has another answer.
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
    /// that error is returned, unless an earlier attempt has another answer. `content` is what
    /// identifies the request besides its head, such as its body.
    pub(super) async fn change(
        &self,
        content: &[u8],
        prepared: S3Result<Change>,
    ) -> S3Result<Answer> {
        let Some(mut key) = self.key(content) else {
            let Change { writer, command, .. } = prepared?;
            return answer(writer.change(command, &[]).await);
        };

        // Both loops skip the serial numbers under which earlier attempts have lost a race.
        match prepared.map_err(Failure::from) {
            Ok(Change { writer, command, pinned }) => loop {
                let outcome = writer.with_key(key).change(command.clone(), &[]).await;
                let should_resend = advance_serial(&mut key, &outcome, pinned.as_ref());
                if !should_resend {
                    return answer(outcome);
                }
            },
            Err(failure) => loop {
                let Some(outcome) = self.decline_or_recall(key, &failure).await? else {
                    return Err(failure.error);
                };
                let should_resend = advance_serial(&mut key, &outcome, None);
                if !should_resend {
                    return answer(outcome);
                }
            },
        }
    }

    /// Reads the content of a request, and sends it to the cluster with `upload`. `checked` is the
    /// result of the caller's checks; if it is an error, nothing is uploaded. `part` is the part
    /// number as text for `UploadPart`, and empty for `PutObject`.
    ///
    /// If a check or the upload fails, an earlier attempt's answer takes precedence over the error.
    /// "Large uploads" in the module documentation explains how the head key helps to find it.
    pub(super) async fn receive(
        &self,
        payload: &mut Payload,
        part: &str,
        checked: S3Result,
        upload: impl AsyncFnOnce(&Client, &mut Payload) -> Result<Staged, ClientError>,
    ) -> S3Result<Received> {
        // A content is large if it may exceed one chunk. Before such a content is uploaded,
        // `admit_upload` checks the permission, the size limit, the quota and the free space.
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

        // Reserve the memory through which the content passes.
        let direction = if is_large { Direction::ChunkedRequest } else { Direction::Request };
        let memory = self.reserve(direction, payload.memory()).await?;
        let mut writer = self.writer()?;
        if is_large {
            writer = writer.with_chunk_memory(self.host.chunk_memory(self.access_key));
        }

        // Record the admission concurrently with the upload, so that it does not delay the content.
        // `admitted` is `Ok(true)` if this attempt is known to be the first that was admitted.
        let (admitted, staged) = match head_key {
            Some(key) => {
                let both =
                    async { tokio::join!(biased; admit(&writer, key), upload(&writer, payload)) };
                Box::pin(both).await
            }
            None => (Ok(false), upload(&writer, payload).await),
        };

        match (admitted, staged) {
            (Ok(_), Ok(staged)) => {
                if let Some(key) = self.key_of_content(payload, part).await? {
                    writer = writer.with_key(key);
                }
                Ok(Received::Staged(writer, staged, memory))
            }
            // The admission has failed, for example because an earlier attempt was refused.
            (Err(error), staged) => {
                if let Ok(staged) = staged {
                    Box::pin(staged.discard()).await;
                }
                Err(error)
            }
            // An append at offset 0 has lost a race with another write, so the client must retry.
            (Ok(_), Err(error)) if self.is_overtaken(&error) => Err(changed_meanwhile()),
            // The upload has failed, but an earlier attempt may have an answer that takes
            // precedence.
            (Ok(is_first), Err(error)) => {
                // If the cluster did not accept the upload and disks are full, name those disks.
                let is_not_done = matches!(error, ClientError::NotDone(_));
                let mut failure = Failure::from(error);
                if is_not_done && let Some(disks) = self.host.full_disks().await {
                    let reason = &failure.error.message;
                    failure.error = full(&format!("{reason}; {disks}"));
                }

                // Return the error directly if the key is not needed: the first attempt has no
                // earlier answer to look up, and a temporary error need not be recorded.
                if is_first && failure.refusal.is_none() {
                    return Err(failure.error);
                }

                // `refuse_content` reserves its own memory. The admission is settled by now, so it
                // needs no head key.
                drop(memory);
                Box::pin(self.refuse_content(payload, part, None, failure)).await
            }
        }
    }

    /// Refuses a request whose content was not read to its end, unless an earlier attempt has
    /// another answer. If `head_key` is given, it is used first to find out whether an earlier
    /// attempt was admitted.
    async fn refuse_content(
        &self,
        payload: &mut Payload,
        part: &str,
        head_key: Option<IdempotencyKey>,
        failure: Failure,
    ) -> S3Result<Received> {
        // Without an ID, no earlier answer can be found. And an error that leaves the outcome open,
        // such as 503, is truthful even if an earlier attempt has succeeded.
        if self.id().is_none() || !failure.implies_not_applied() {
            return Err(failure.error);
        }

        // If no earlier attempt was admitted, none can have succeeded, so the content is not
        // needed.
        if let Some(key) = head_key {
            let Some(recorded) = self.decline_or_recall(key, &failure).await? else {
                return Err(failure.error);
            };
            // This returns the recorded refusal, unless the record is an admission.
            admitted_attempt(recorded)?;
        }

        // Read and discard the rest of the content, because the key depends on its MD5.
        let _memory = self.reserve(Direction::Request, payload.memory()).await?;
        while payload.next().await.map_err(ClientError::Source).or_s3()?.is_some() {}

        let recorded = match self.key_of_content(payload, part).await? {
            Some(key) => self.decline_or_recall(key, &failure).await?,
            None => None,
        };
        let recorded = recorded.ok_or(failure.error)?;
        Ok(Received::Answered(Box::new(self.answer_to_content(recorded)?)))
    }

    /// Returns the key of an upload whose content was read to its end, or `None` if the client has
    /// given the write no ID.
    ///
    /// An append at offset 0 can lose a race with a write that creates or deletes the object. The
    /// key skips the serial numbers under which earlier attempts have lost such a race, as
    /// [`advance_serial`] does for copies.
    async fn key_of_content(
        &self,
        payload: &Payload,
        part: &str,
    ) -> S3Result<Option<IdempotencyKey>> {
        let Some(mut key) = self.key(&content_of(payload, part)?) else { return Ok(None) };
        while self.appends_at_zero()
            && key.serial + 1 < KEY_WINDOW
            && let Some(Err(recorded)) = Box::pin(self.host.reader().with_key(key).recall()).await
            && self.is_overtaken(&recorded)
        {
            key.serial += 1;
        }
        Ok(Some(key))
    }

    /// Converts the outcome of an upload like [`answer`]. But if an append at offset 0 has lost a
    /// race with another write, returns an error that asks the client to retry.
    pub(super) fn answer_to_content(&self, outcome: Outcome) -> S3Result<Answer> {
        match outcome {
            Err(error) if self.is_overtaken(&error) => Err(changed_meanwhile()),
            outcome => answer(outcome),
        }
    }

    /// Returns the outcome that is recorded under `key`, which takes precedence over `failure`. If
    /// the key has no outcome yet and `failure` is a final refusal, records and returns that
    /// refusal.
    ///
    /// Returns `None` if the caller should report `failure` itself: either nothing is recorded, or
    /// the failure leaves open whether the write was applied.
    async fn decline_or_recall(
        &self,
        key: IdempotencyKey,
        failure: &Failure,
    ) -> S3Result<Option<Outcome>> {
        if !failure.implies_not_applied() {
            return Ok(None);
        }
        let client = self.writer()?.with_key(key);
        Ok(match &failure.refusal {
            Some(refusal) => Some(client.decline(refusal.clone()).await),
            None => client.recall().await,
        })
    }

    /// Returns the ID that the client has given the write, and whether that is a client token
    /// rather than an SDK invocation ID. Returns `None` if the request has neither.
    fn id(&self) -> Option<(&str, bool)> {
        if is_on(Bug::PartsHaveNoKey) && self.head.parameter("partNumber").is_some() {
            return None;
        }
        let token = self.head.header("x-amz-client-token");
        let id = token.or_else(|| self.head.header("amz-sdk-invocation-id"))?;
        Some((id, token.is_some()))
    }

    /// Returns the request's idempotency key; `None` if the client has given the write no ID.
    fn key(&self, content: &[u8]) -> Option<IdempotencyKey> {
        let (id, is_token) = self.id()?;
        let fingerprint = self.fingerprint(content);

        // The store looks an answer up by the key's `client` and `serial`, and refuses the command
        // if the recorded `fingerprint` differs. So `client` decides what happens if an ID is
        // reused for a different request:
        //
        // - S3 refuses a reused client token. So `client` leaves the fingerprint out, and the store
        //   finds the first request's record and refuses the second request.
        // - S3 promises nothing about invocation IDs. So `client` includes the fingerprint, and the
        //   second request gets a key of its own.
        //
        // The bit `ONE_SHOT` marks a `client` that makes only this request. The store keeps such
        // clients separately, so that they do not evict long-lived ones.
        let scope = if is_token { 0 } else { fingerprint };
        let client_id = hash([self.access_key.as_bytes(), id.as_bytes(), &scope.to_le_bytes()]);
        Some(IdempotencyKey {
            client: client_id | IdempotencyKey::ONE_SHOT,
            serial: 0,
            fingerprint,
        })
    }

    /// Returns the head key, under which the admission of an upload is recorded. It depends only on
    /// what is known before the content is read. Returns `None` if the write has no ID.
    fn key_of_head(&self, part: &str, length: Option<u64>) -> Option<IdempotencyKey> {
        let (id, _) = self.id()?;
        let fingerprint = self.fingerprint(part.as_bytes());
        let length = length.unwrap_or(u64::MAX);
        let client_id = hash([
            self.access_key.as_bytes(),
            id.as_bytes(),
            &fingerprint.to_le_bytes(),
            &length.to_le_bytes(),
        ]);
        Some(IdempotencyKey {
            client: client_id | IdempotencyKey::ONE_SHOT,
            serial: 0,
            fingerprint,
        })
    }

    /// Hashes what the request asks for. Headers that may differ in a retry are left out, because a
    /// retry may go to another server, at another time.
    fn fingerprint(&self, content: &[u8]) -> u64 {
        let head = self.head;
        let identifies_request = |&(name, _): &(&str, &str)| match name.strip_prefix("x-amz-") {
            Some(rest) => !["date", "security-token", "user-agent"].contains(&rest),
            None => name.starts_with("if-") || attributes::is_stored(name),
        };
        let mut headers: Vec<_> = head.all_headers().filter(identifies_request).collect();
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
    fn implies_not_applied(&self) -> bool {
        if is_on(Bug::S3RefusesOwnRetry) {
            return false;
        }
        self.refusal.is_some() || self.error.status == StatusCode::INSUFFICIENT_STORAGE
    }
}

/// Converts an error that an operation has found before it sent its command.
impl From<S3Error> for Failure {
    fn from(error: S3Error) -> Self {
        // Only a 4xx error is final.
        if !error.status.is_client_error() {
            return Self { error, refusal: None };
        }

        // Record the status with the code, as in `404 NoSuchKey`, so that `to_s3` can restore both.
        let code = format!("{} {}", error.status.as_u16(), error.code.as_str());
        let refusal = Refusal::Declined { code, detail: error.message.clone() };
        Self { error, refusal: Some(refusal) }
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

/// Records under `key` that this attempt may upload its content. Returns whether it is the first
/// attempt to be admitted. Fails if the first attempt was refused.
async fn admit(writer: &Client, key: IdempotencyKey) -> S3Result<bool> {
    // The store returns the first record under the key. A random ID shows whose record that is.
    let this_attempt = writer.new_uuid().to_string();
    let record = Refusal::Declined { code: ADMITTED.to_owned(), detail: this_attempt.clone() };
    let first_attempt = admitted_attempt(writer.with_key(key).decline(record).await)?;
    Ok(first_attempt == this_attempt)
}

/// Interprets the answer under the key of a request's head. Returns the ID of the first admitted
/// attempt, or the error with which the first attempt was refused.
fn admitted_attempt(recorded: Outcome) -> S3Result<String> {
    match recorded {
        Err(ClientError::Refused(Refusal::Declined { code, detail })) if code == ADMITTED => {
            Ok(detail)
        }
        Err(error) => Err(to_s3(error)),
        Ok(_) => Err(unexpected()),
    }
}

/// Advances `key` to its next serial number if the command was refused because a file no longer has
/// the required revision. Returns whether to send the command again under the new number.
///
/// `pinned` is the UUID and the revision that this attempt requires. Suppose that the first attempt
/// of a copy required revision 5 and was refused, and that the retry requires revision 6. Under
/// serial number 0, the retry gets the recorded refusal, which names revision 5. That refusal is
/// not its own, so it sends the command again under number 1.
///
/// The refusal stands if it names this attempt's own revision, or if the serial numbers are used
/// up.
fn advance_serial(
    key: &mut IdempotencyKey,
    outcome: &Outcome,
    pinned: Option<&(String, u64)>,
) -> bool {
    let Err(ClientError::Refused(Refusal::RevisionChanged { file, expected, .. })) = outcome else {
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

/// Converts the outcome of a write to the store's answer, or to an S3 error. That error may be a
/// refusal that an earlier attempt has recorded.
pub(super) fn answer(outcome: Outcome) -> S3Result<Answer> {
    outcome.map(|response| response.answer).map_err(to_s3)
}

/// Returns the error for an answer whose type does not fit the command.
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
    let mut digest = [0; 8];
    hasher.finalize_xof().fill(&mut digest);
    u64::from_le_bytes(digest)
}
