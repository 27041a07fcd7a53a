//! These handlers change files: they put, append, copy, rename and delete them, and set their
//! attributes. Each handler builds one command, and wraps it in the request's preconditions and
//! fencing token, so that the store checks those when it applies the change. The two methods named
//! `guard` do that wrapping.
//!
//! A body of at most one chunk travels with its command. A larger body is first *staged*: its
//! chunks are written to the log under the ID of an upload, and the command then refers to that ID.
//!
//! A client may send a request several times, and each sending is an *attempt*. If the request has
//! an idempotency key, the store saves the first answer and replays it to later attempts. Before a
//! handler refuses such a request because of a limit, it therefore looks for a saved answer. The
//! store also saves a hash of the request, its *fingerprint*, to detect that a key is reused for a
//! different request.

use actix_web::dev::Payload;
use actix_web::http::StatusCode;
use actix_web::http::header::{ETAG, HeaderName, HeaderValue, LOCATION};
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder};
use bytes::Bytes;
use jangada_client::internal::api::attributes::to_parameters;
use jangada_client::internal::api::{
    Appended, Deleted, File, Names, Renamed, Version, etag, file_location,
};
use jangada_client::internal::prelude::*;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, ClientResponse};
use jangada_files::{
    Answer, Attributes, CHUNK_BYTES, Command, Deletion, FeatureLevel, FileName, IdempotencyKey,
    MAX_BATCH, MAX_DELETIONS, Removal, Test,
};
use jangada_host::internal::{
    AuthContext, Body, Code, Owner, Problem, Reservation, Token, checked_name, json, parse_json,
    parse_version, query,
};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::limits::Growth;
use super::sender::{Sender, unexpected};
use crate::api::FileApi;
use crate::api::answers::{or_earlier_refusal, refuse_content_or_replay, refuse_or_replay};
use crate::api::headers::preconditions::Preconditions;
use crate::api::headers::{attributes, fence};
use crate::api::upload::Upload;

/// The new name of a file.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct NewName {
    /// The new name. No file may have it, except the one to be replaced.
    #[cfg_attr(test, schema(min_length = 1, max_length = 1088))]
    pub(crate) to: String,
    /// The version of the file to be replaced, as its ETag names it. Not with `folder`.
    #[cfg_attr(test, schema(pattern = r"^[0-9a-fA-F-]{32,36}\.[0-9]+$"))]
    pub(crate) replace: Option<String>,
    /// Rename all files whose names begin with the name in the path and a `/`.
    #[serde(default)]
    pub(crate) folder: bool,
}

/// A change that has a request body: a put or an append.
struct ContentChange {
    /// The string by which the command refers to the file, such as `/NAME` (see `file_reference`).
    file: String,
    headers: ChangeHeaders,
    /// The name of the new file, and whether it may replace another; `None` for an append.
    create: Option<(String, bool)>,
    /// The attributes that the request gives as query parameters.
    given: Attributes,
    /// The attributes to store with the new file: `given`, and perhaps the request's
    /// `Content-Type`. `None` for an append, and for a put that stores no attributes. Such a put
    /// uses the older `Command::Create` instead of `Command::Put`.
    attributes: Option<Box<Attributes>>,
}

/// The preconditions, the idempotency key and the fencing token from the headers of a change.
pub(crate) struct ChangeHeaders {
    pub(crate) conditions: Preconditions,
    pub(crate) sender: Sender,
}

/// The revision of a file, as in its ETag.
const REVISION: HeaderName = HeaderName::from_static("x-jangada-revision");
/// The log index up to which a response is current.
pub(super) const INDEX: HeaderName = HeaderName::from_static("x-jangada-index");
/// The largest JSON body with a list of names or of parts.
const MAX_LIST_BODY: usize = 4 << 20;

/// How the NAME in the path identifies a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum By {
    /// By name only.
    #[default]
    Name,
    /// By name, or else by UUID, or else by the first digits of a UUID.
    Any,
}

/// Parameters of `PUT`.
#[derive(Debug, Deserialize)]
#[serde(default)]
pub(crate) struct Put {
    /// Whether an existing file of the same name is replaced.
    replace: bool,
    /// Whether the request has a fencing token in `If-Lock`.
    fenced: bool,
    /// Whether a follower redirects the request to the leader.
    redirect: bool,
}

impl Default for Put {
    fn default() -> Self {
        Self { replace: true, fenced: false, redirect: false }
    }
}

/// Parameters of `append`, `rename` and `DELETE`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Change {
    by: By,
    fenced: bool,
    redirect: bool,
}

/// Parameters of a change whose only parameter is `fenced`, which says whether the request has a
/// fencing token in `If-Lock`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Fenced {
    pub(super) fenced: bool,
}

/// Parameters of a copy, besides attributes.
#[derive(Debug, Deserialize)]
pub(crate) struct CopyFrom {
    /// The name of the source file.
    from: String,
    /// The version, as `UUID.REVISION`, that the source must have.
    from_version: Option<String>,
    #[serde(default)]
    attributes: AttributeSource,
    replace: Option<bool>,
    #[serde(default)]
    fenced: bool,
}

/// Where the attributes of a copy come from, if the request has none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AttributeSource {
    /// The copy gets the attributes of the source.
    #[default]
    Copied,
    /// The copy gets only the attributes of the request, even if there are none.
    Given,
}

impl FileApi {
    /// Parses the preconditions, the idempotency key and the fencing token of a change.
    pub(crate) async fn change_headers(
        &self,
        request: &HttpRequest,
        auth: &AuthContext,
        fenced: bool,
    ) -> Result<ChangeHeaders, Problem> {
        let sender = Sender::of(request, auth, fence::of_change(request, fenced)?)?;
        let mut conditions = Preconditions::from_headers(request.headers())?;
        // Ignore `If-Unmodified-Since` if the cluster's feature level is too low to store
        // attributes, because no file then has a modification time.
        if conditions.if_unmodified_since.is_some() && !self.keeps_attributes().await? {
            conditions.if_unmodified_since = None;
        }
        Ok(ChangeHeaders { conditions, sender })
    }
}

impl NewName {
    /// Validates the request. Returns the new name, and the version of the file to be replaced, if
    /// there is one.
    fn parse(&self) -> Result<(FileName, Option<Version>), Problem> {
        if self.folder && self.replace.is_some() {
            return Err(Problem::new(Code::BadBody, "a folder cannot replace a file"));
        }
        let name = checked_name(&self.to)?;
        let replaced = self.replace.as_ref().map(|text| {
            let detail = "`replace` must be a file version, as in the ETag: UUID.REVISION";
            parse_version(text).ok_or_else(|| Problem::new(Code::BadBody, detail))
        });
        Ok((name, replaced.transpose()?))
    }
}

impl ContentChange {
    /// Builds the command. `upload` identifies the staged content. If it is `None`, the content
    /// travels with the command.
    fn command(&mut self, uuid: Uuid, size: u64, upload: Option<Uuid>) -> Command {
        let file = self.file.clone();
        let command = match (self.create.clone(), upload) {
            (Some((name, replace)), upload) => match self.attributes.take() {
                Some(attributes) => Command::Put { uuid, name, size, upload, replace, attributes },
                None => Command::Create { uuid, name, size, upload, replace },
            },
            (None, Some(upload)) => Command::AppendStaged { file, upload, size },
            (None, None) => Command::Append { file },
        };
        let conditional = self.headers.conditions.clone().guard(&self.file, command);
        self.headers.sender.guard(conditional)
    }

    /// Returns whether the request has an idempotency key.
    fn is_keyed(&self) -> bool {
        self.headers.sender.request_id.is_some()
    }

    /// Returns the idempotency key for this change and this content hash, if the request has a key.
    fn key(&self, content: blake3::Hash) -> Option<IdempotencyKey> {
        let request_id = self.headers.sender.request_id?;
        let create = self.create.as_ref();
        let conditions = &self.headers.conditions;
        let given = to_parameters(&self.given);
        Some(request_id.key_for_content(&self.file, create, conditions, content, &given))
    }

    /// Adds the idempotency key to `client`, if the request has one. `content` is the hash of the
    /// content, which is computed only for such requests.
    fn client(&self, client: Client, content: Option<blake3::Hash>) -> Client {
        match content.and_then(|content| self.key(content)) {
            Some(key) => client.with_key(key),
            None => client,
        }
    }

    /// Stages the content, and then makes the change. For a large append, `onto` is the UUID of the
    /// file that the content is expected to be appended to. That hint lets the store extend the
    /// file's hash as each chunk arrives.
    async fn stage_and_commit(
        mut self,
        client: Client,
        mut content: Upload,
        onto: Option<Uuid>,
    ) -> Result<ClientResponse, Problem> {
        let length = content.body.length();
        let staged = match client.upload_after(onto, length, &mut &mut content).await {
            Ok(staged) => staged,
            // Fail with this error, unless an earlier attempt has a saved answer.
            Err(error) => {
                let key_for = |hash| self.key(hash);
                let refused =
                    refuse_content_or_replay(&client, key_for, &mut content, error.into());
                return Box::pin(refused).await;
            }
        };

        let client = self.client(client, content.hash().await?);
        let command = |size, upload| self.command(client.new_uuid(), size, upload);
        let done = client.commit(staged, command).await;
        // An earlier attempt that was refused before its content was read has a different
        // fingerprint. Replay its refusal instead of reporting that the key is reused.
        or_earlier_refusal(&client, |hash| self.key(hash), length, done).await
    }
}

impl FileApi {
    /// Creates or replaces the file `name`, with the request body as its content.
    pub(crate) async fn put(
        &self,
        request: &HttpRequest,
        payload: Payload,
        auth: &AuthContext,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let (given, Put { replace, fenced, redirect }) = attributes::from_request(request)?;
        let headers = self.change_headers(request, auth, fenced).await?;
        self.worker.check_redirect(request, redirect)?;

        // Pass a failure on to `store_body`, which first checks whether an earlier attempt has an
        // answer.
        let (attributes, precheck) = match self.attributes_to_store(request, name, &given).await {
            Ok(attributes) => (attributes, Ok(())),
            Err(problem) => (None, Err(problem)),
        };
        let file = file_reference(name, By::Name);
        let create = Some((name.to_string(), replace));
        let has_date_condition = headers.conditions.if_unmodified_since.is_some();
        let change = ContentChange { file, headers, create, given, attributes };
        let done = self.store_body(request, payload, auth.token.as_deref(), change, precheck).await;
        // With `If-Unmodified-Since`, a missing file counts as a failed precondition.
        written(done.map_err(|problem| problem.or_failed_date(has_date_condition))?, None)
    }

    /// Returns the attributes that a put stores. With `None`, the put uses `Command::Create`, which
    /// servers of all feature levels understand.
    async fn attributes_to_store(
        &self,
        request: &HttpRequest,
        name: &FileName,
        given: &Attributes,
    ) -> Result<Option<Box<Attributes>>, Problem> {
        let declared_type = attributes::declared_type(request.headers());
        // `Command::Create` supports neither attributes nor the extended names that are valid only
        // for objects in a bucket. `FileName::new` rejects those names.
        let needs_put_command =
            *given != Attributes::default() || FileName::new(name.as_str()).is_err();
        if needs_put_command {
            self.require_attributes().await?;
        } else if declared_type.is_none() || !self.keeps_attributes().await? {
            // There is no type to store, or the cluster's feature level is too low for attributes.
            // A `Content-Type` alone must not fail the request, so it is ignored in that case.
            return Ok(None);
        }
        let mut attributes = Box::new(given.clone());
        attributes.content_type = given.content_type.clone().or(declared_type);
        attributes.check().map_err(|refusal| Problem::new(Code::BadHeader, refusal.to_string()))?;
        Ok(Some(attributes))
    }

    /// Copies the file that the parameter `from` names to `name`.
    pub(crate) async fn copy(
        &self,
        request: &HttpRequest,
        auth: &AuthContext,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let (given, CopyFrom { from, from_version, attributes, replace, fenced }) =
            attributes::from_request(request)?;
        let ChangeHeaders { conditions, sender } =
            self.change_headers(request, auth, fenced).await?;

        let overrides_attributes =
            attributes == AttributeSource::Given || given != Attributes::default();
        let source = file_reference(&checked_name(&from)?, By::Name);
        let mut copy = Command::Copy {
            file: source.clone(),
            uuid: self.store.writer()?.new_uuid(),
            name: name.to_string(),
            replace: replace.unwrap_or(true),
            attributes: overrides_attributes.then(|| Box::new(given)),
        };

        // With `from_version`, copy the source only if it has that version. The `true` of
        // `if_version` means that the file must have a listed version, rather than must not.
        if let Some(text) = from_version {
            // Each condition wraps the command once more. With all three of these conditions, the
            // command would be nested more deeply than the log allows.
            if conditions.if_unmodified_since.is_some() && conditions.if_none_match.is_some() {
                let detail = "`from_version` cannot be combined with both `If-Unmodified-Since` \
                              and `If-None-Match`: omit one of them";
                return Err(Problem::new(Code::BadParameter, detail));
            }
            let detail = "`from_version` must be a file version, as in the ETag: UUID.REVISION";
            let invalid = || Problem::new(Code::BadParameter, detail);
            let version = parse_version(&text).ok_or_else(invalid)?;
            copy = copy.if_version(&source, vec![version], true);
        }

        let target = file_reference(name, By::Name);
        let has_date_condition = conditions.if_unmodified_since.is_some();
        let mut command = conditions.guard(&target, copy);
        if has_date_condition {
            // If the target is missing, the store fails the date condition with "not found". But
            // the client would take that to mean that the source is missing. So first require that
            // the target exists, which fails with "precondition failed", as a put does in this
            // case. The empty list stands for any version.
            command = command.if_version(target, Vec::new(), true);
        }

        written(self.change_as_requested(request, sender, command, &[]).await?, None)
    }

    /// Sets the attributes of a file from the query parameters.
    pub(crate) async fn set_attributes(
        &self,
        request: &HttpRequest,
        auth: &AuthContext,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let (attributes, Fenced { fenced }) = attributes::from_request(request)?;
        let ChangeHeaders { conditions, sender } =
            self.change_headers(request, auth, fenced).await?;
        let file = file_reference(name, By::Name);
        let set = Command::SetAttributes { file: file.clone(), attributes: Box::new(attributes) };
        let done =
            self.change_as_requested(request, sender, conditions.guard(&file, set), &[]).await;
        written(done?, Some(StatusCode::OK))
    }

    /// Appends the request body to a file.
    pub(crate) async fn append(
        &self,
        request: &HttpRequest,
        payload: Payload,
        auth: &AuthContext,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let Change { by, fenced, redirect } = query::from_request(request)?;
        let headers = self.change_headers(request, auth, fenced).await?;
        let change = ContentChange {
            file: file_reference(name, by),
            headers,
            create: None,
            given: Attributes::default(),
            attributes: None,
        };
        self.worker.check_redirect(request, redirect)?;
        let done = self.store_body(request, payload, auth.token.as_deref(), change, Ok(())).await?;

        let index = done.index.0;
        let Answer::Appended { uuid, name, size, revision, added } = done.answer else {
            return Err(unexpected());
        };
        let mut response = HttpResponse::Ok();
        insert_version_headers(&mut response, (uuid, revision), index);
        let name = name.to_string();
        Ok(json(response, &Appended { uuid, name, size, revision, added, index }))
    }

    /// Uploads a body and applies the change. A body of at most one chunk travels with the command.
    ///
    /// `precheck` is the result of the caller's own checks. If it is an error, the request is
    /// refused, unless an earlier attempt has an answer.
    ///
    /// The calls that are needed only for a large or a refused body are boxed. Their futures would
    /// otherwise be inlined into the future of every small write.
    async fn store_body(
        &self,
        request: &HttpRequest,
        payload: Payload,
        token: Option<&Token>,
        change: ContentChange,
        precheck: Result<(), Problem>,
    ) -> Result<ClientResponse, Problem> {
        let mut body = Body::content(request, payload, &self.shared.config.limits)?;
        let length = body.length();
        // The memory that buffers the body is charged to the quota of this owner.
        let owner = Token::owner_of_request(token);

        // Check the limits, reserve memory, and read the first chunk. If a request with an
        // idempotency key is refused here, an earlier attempt may still have an answer for it.
        let admission = async {
            precheck?;
            body.check_length()?;
            if let Some(length) = length.filter(|length| *length > CHUNK_BYTES as u64) {
                let growth = if change.create.is_some() { Growth::Replace } else { Growth::Append };
                Box::pin(self.check_limits(request, &change.file, growth, length)).await?;
            }
            let memory = self.reserve_for_content(owner, &body).await?;
            Ok::<_, Problem>((memory, body.chunk(CHUNK_BYTES).await?))
        };
        let (memory, first_chunk) = match admission.await {
            Ok(admitted) => admitted,
            Err(problem) if change.is_keyed() => {
                let client = self.writer(request)?;
                // With `true`, the content is hashed if it is read, for the request's fingerprint.
                let mut content = Upload::new(body, true, &self.store);
                let key_for = |hash| change.key(hash);
                return Box::pin(refuse_content_or_replay(&client, key_for, &mut content, problem))
                    .await;
            }
            Err(problem) => return Err(problem),
        };

        // Take one of the limited writer clients only after the first chunk has arrived. Otherwise
        // slow senders could hold all of them.
        let client = self.writer(request)?;
        let is_small = first_chunk.len() < CHUNK_BYTES || body.is_complete();
        let mut content = Upload::new(body, change.is_keyed(), &self.store);
        content.first = Some(first_chunk);
        if is_small {
            return change.stage_and_commit(client, content, None).await;
        }

        // A large append looks up the UUID of its file. With an idempotency key, a missing file is
        // not yet an error, because it may have been deleted since an earlier attempt succeeded.
        let mut may_be_gone = change.is_keyed();
        if is_on(Bug::LargeAppendNeedsFile) {
            may_be_gone = false;
        }
        let onto = match change.create {
            Some(_) => None,
            None => Box::pin(client.append_target(&change.file, may_be_gone)).await?,
        };

        // A handler can be cancelled if its client disconnects. A large upload therefore runs in a
        // task of its own, which lives on to discard the staged chunks.
        let client = client.with_chunk_memory(self.store.chunk_memory(owner));
        let task = actix_web::rt::spawn(async move {
            let _memory = memory;
            change.stage_and_commit(client, content, onto).await
        });
        task.await.unwrap_or_else(|_| Err(unexpected()))
    }

    /// Waits for and reserves the minimum memory that uploading `body` needs.
    pub(super) async fn reserve_for_content(
        &self,
        owner: Owner,
        body: &Body,
    ) -> Result<Reservation, Problem> {
        if body.has_several_chunks() {
            return self.store.reserve_for_chunks(owner, body.memory_to_stream()).await;
        }
        self.shared.reserve_for_request_of(owner, body.memory_to_stream()).await
    }

    pub(crate) async fn delete(
        &self,
        request: &HttpRequest,
        auth: &AuthContext,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let Change { by, fenced, redirect } = query::from_request(request)?;
        self.worker.check_redirect(request, redirect)?;
        let ChangeHeaders { conditions, sender } =
            self.change_headers(request, auth, fenced).await?;
        let file = file_reference(name, by);
        let command = conditions.guard(&file, Command::Delete { file: file.clone() });
        let done = self.change(request, sender, command).await?;
        Ok(HttpResponse::NoContent().insert_header((INDEX, done.index.0)).finish())
    }

    /// Deletes the files that the request body lists.
    pub(crate) async fn delete_each(
        &self,
        request: &HttpRequest,
        payload: Payload,
        auth: &AuthContext,
    ) -> Result<HttpResponse, Problem> {
        let Fenced { fenced } = query::from_request(request)?;
        let sender = Sender::of(request, auth, fence::of_change(request, fenced)?)?;
        let (body, _memory) = self.list_body(request, payload, auth).await?;
        let names: Names = parse_json(&body)?;
        let can_test_versions =
            names.s3_etags.is_some() && self.has_level(FeatureLevel::BUCKET_SETTINGS).await?;
        let command = deletion_of(names, can_test_versions)?;
        let done = self.change_as_requested(request, sender, command, &body).await?;
        let deleted = match done.answer {
            Answer::Removals(removals) => {
                removals.iter().map(|removal| *removal == Removal::Deleted).collect()
            }
            // A batch that succeeds has deleted every file.
            Answer::Batch(answers) => vec![true; answers.len()],
            _ => return Err(unexpected()),
        };
        Ok(json(HttpResponse::Ok(), &Deleted::new(deleted, done.index.0)))
    }

    /// Reads a body with a list of names or of parts, and returns it with its memory reservation.
    pub(crate) async fn list_body(
        &self,
        request: &HttpRequest,
        payload: Payload,
        auth: &AuthContext,
    ) -> Result<(Bytes, Reservation), Problem> {
        let limits = &self.shared.config.limits;
        let mut body = Body::new(request, payload, limits, MAX_LIST_BODY as u64)?;
        let token = auth.token.as_deref();
        let memory = self.shared.reserve_for_request(token, body.memory_to_collect()).await?;
        // Asking for one byte more than the limit reads the whole body, or fails.
        Ok((body.chunk(MAX_LIST_BODY + 1).await?, memory))
    }

    /// Renames a file or a folder. The request body is a `NewName`.
    pub(crate) async fn rename(
        &self,
        request: &HttpRequest,
        payload: Payload,
        auth: &AuthContext,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let Change { by, fenced, redirect } = query::from_request(request)?;
        self.worker.check_redirect(request, redirect)?;
        let ChangeHeaders { conditions, sender } =
            self.change_headers(request, auth, fenced).await?;
        let new_name: NewName = parse_json(&self.worker.small_body(request, payload).await?)?;
        let (to, replaced) = new_name.parse()?;
        let file = file_reference(name, by);

        if new_name.folder {
            let rename = Command::RenameFolder { folder: name.to_string(), name: to.to_string() };
            let done = self.change(request, sender, conditions.guard(&file, rename)).await?;
            return Ok(HttpResponse::NoContent().insert_header((INDEX, done.index.0)).finish());
        }

        // Use the older command `Rename` unless the new name is valid only as the name of an object
        // in a bucket.
        let rename = match FileName::new(to.as_str()) {
            Ok(_) => Command::Rename { file: file.clone(), name: to.to_string() },
            Err(_) => Command::Move { file: file.clone(), name: to.to_string(), replace: false },
        };
        let rename = conditions.guard(&file, rename);

        // To replace a file, delete it and rename in one atomic batch. The batch fails unless the
        // replaced file has the given version.
        let command = match replaced {
            // No file can replace itself.
            Some(version) if to != *name => {
                let target = file_reference(&to, By::Name);
                let delete = Command::Delete { file: target.clone() };
                let delete = delete.if_version(target, vec![version], true);
                // Neither command has content, so the content that `batch` returns is not needed.
                Command::batch([(delete, &b""[..]), (rename, b"")]).0
            }
            _ => rename,
        };

        let done = self.change(request, sender, command).await?;
        let index = done.index.0;
        let renamed = match done.answer {
            Answer::Batch(mut answers) => answers.pop(),
            answer => Some(answer),
        };
        let Some(Answer::Renamed { uuid, from, name, revision }) = renamed else {
            return Err(unexpected());
        };

        let mut response = HttpResponse::Ok();
        response.insert_header((LOCATION, file_location(name.as_str())));
        insert_version_headers(&mut response, (uuid, revision), index);
        let from = from.to_string();
        let name = name.to_string();
        Ok(json(response, &Renamed { uuid, from, name, revision, index }))
    }

    /// Applies a change without content, such as a deletion or a rename.
    ///
    /// If the request has an idempotency key, its fingerprint is a hash of the command. Only the
    /// commands that `RequestId::key_for_command` supports have such a hash.
    pub(crate) async fn change(
        &self,
        request: &HttpRequest,
        sender: Sender,
        command: Command,
    ) -> Result<ClientResponse, Problem> {
        let mut client = self.writer(request)?;
        if let Some(request_id) = sender.request_id {
            client = client.with_key(request_id.key_for_command(&command).ok_or_else(unexpected)?);
        }
        Ok(client.change(sender.guard(command), &[]).await?)
    }

    /// Applies a change that needs feature level 3, the level of attributes.
    ///
    /// Unlike in `change`, the fingerprint of the idempotency key is a hash of the HTTP request:
    /// its method, its URL and its `body`. So this works for any command.
    pub(crate) async fn change_as_requested(
        &self,
        request: &HttpRequest,
        sender: Sender,
        command: Command,
        body: &[u8],
    ) -> Result<ClientResponse, Problem> {
        if let Err(problem) = self.require_attributes().await {
            return self.refuse_as_requested(request, sender, problem, body).await;
        }
        let mut client = self.writer(request)?;
        if let Some(request_id) = sender.request_id {
            client = client.with_key(request_id.key_for_request(request, body));
        }
        Ok(client.change(sender.guard(command), &[]).await?)
    }

    /// Fails with `problem`, for a request that would otherwise have gone to
    /// [`change_as_requested`](Self::change_as_requested). If an earlier attempt with the same
    /// idempotency key has an answer, that answer is returned instead.
    pub(crate) async fn refuse_as_requested(
        &self,
        request: &HttpRequest,
        sender: Sender,
        problem: Problem,
        body: &[u8],
    ) -> Result<ClientResponse, Problem> {
        let key = sender.request_id.map(|request_id| request_id.key_for_request(request, body));
        refuse_or_replay(&self.writer(request)?, key, problem).await
    }
}

/// Returns the command that deletes many files.
///
/// The request may list the version or the S3 ETag that each file must have:
///
/// - With versions but no ETags, the command is a batch. A batch deletes all of the files or none,
///   and has a lower limit on the number of files.
/// - Otherwise the command is `DeleteEach`, which decides for each file separately. A file is
///   deleted if it has the listed ETag and version, where the request lists them. The versions are
///   ignored unless `can_test_versions` is true, because that test needs a higher feature level.
fn deletion_of(
    Names { names, s3_etags, versions }: Names,
    can_test_versions: bool,
) -> Result<Command, Problem> {
    let is_batch = versions.is_some() && s3_etags.is_none();
    let count = names.len();
    let limit = if is_batch { MAX_BATCH } else { MAX_DELETIONS };
    if count > limit {
        let detail = format!("the request has {count} names, but the limit is {limit}");
        return Err(Problem::new(Code::TooLarge, detail));
    }

    for name in &names {
        checked_name(name)?;
    }
    let parse_versions = |texts: Vec<String>| {
        let versions: Option<Vec<_>> = texts.iter().map(|text| parse_version(text)).collect();
        let detail = "`versions` must have one UUID.REVISION for each name";
        versions.filter(|all| all.len() == count).ok_or_else(|| Problem::new(Code::BadBody, detail))
    };
    let versions = versions.map(parse_versions).transpose()?.unwrap_or_default();

    // A batch deletes all of the files or none.
    if is_batch {
        let delete = |(name, version)| {
            let file = format!("/{name}");
            let delete = Command::Delete { file: file.clone() };
            (delete.if_version(file, vec![version], true), &[][..])
        };
        return Ok(Command::batch(names.iter().zip(versions).map(delete)).0);
    }

    // Otherwise, each file is deleted if it passes its own tests.
    if s3_etags.as_ref().is_some_and(|etags| etags.len() != count) {
        return Err(Problem::new(Code::BadBody, "`s3_etags` must have one ETag for each name"));
    }
    let mut files: Vec<_> = names.into_iter().map(Deletion::new).collect();
    for (file, etag) in files.iter_mut().zip(s3_etags.into_iter().flatten()) {
        file.tests.push(Test::EtagIn(vec![etag]));
    }
    if can_test_versions {
        for (file, (uuid, revision)) in files.iter_mut().zip(versions) {
            file.tests.push(Test::Version(uuid, revision));
        }
    }
    Ok(Command::DeleteEach { files })
}

/// Builds the response to a change that has written a file. The default `status` is 201 for a new
/// file, and 200 for a replaced one.
pub(crate) fn written(
    done: ClientResponse,
    status: Option<StatusCode>,
) -> Result<HttpResponse, Problem> {
    let (file, replaced) = match done.answer {
        Answer::Created { file, replaced } => (file, replaced),
        Answer::Written(written) => (written.file, written.replaced),
        _ => return Err(unexpected()),
    };

    let default_status = if replaced.is_some() { StatusCode::OK } else { StatusCode::CREATED };
    let status = status.unwrap_or(default_status);
    let mut response = HttpResponse::build(status);
    if status == StatusCode::CREATED {
        response.insert_header((LOCATION, file_location(file.name.as_str())));
    }
    insert_version_headers(&mut response, (file.uuid, file.revision), done.index.0);
    Ok(json(response, &File { replaced, ..file.into() }))
}

/// Returns the string by which a command or query refers to a file. With a leading `/`, the store
/// matches it only against names, and not against UUIDs.
pub(crate) fn file_reference(name: &FileName, by: By) -> String {
    match by {
        By::Name => format!("/{name}"),
        By::Any => name.to_string(),
    }
}

/// Adds the headers that every response about one file has.
pub(crate) fn insert_version_headers(
    response: &mut HttpResponseBuilder,
    version: Version,
    index: u64,
) {
    response.insert_header((ETAG, etag(version)));
    response.insert_header((REVISION, HeaderValue::from(version.1)));
    response.insert_header((INDEX, HeaderValue::from(index)));
}
