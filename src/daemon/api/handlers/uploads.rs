//! These handlers implement multipart uploads. A client starts an upload, sends the parts in any
//! order, and then completes the upload, which creates the file atomically, or aborts it.
//!
//! A client may send a request several times, and each sending is an *attempt*. If the request has
//! an idempotency key, the store saves the first answer and replays it to later attempts. The store
//! also saves a hash of the request, its *fingerprint*, to detect that a key is reused for a
//! different request.

use actix_web::dev::Payload;
use actix_web::http::header::LOCATION;
use actix_web::{HttpRequest, HttpResponse};
use jangada_client::internal::api::{self, Mark, Part, Parts, UPLOAD, UploadPage, encode_path};
use jangada_client::internal::prelude::*;
use jangada_engine::Consistency;
use jangada_engine::internal::prelude::*;
use jangada_files::{
    Answer, Command, Completion, FileName, MAX_PARTS, Multipart, PartLabel, Selection,
};
use jangada_host::internal::{AuthContext, Body, Code, Problem, Token, json, parse_json, query};
use serde::Deserialize;
use uuid::Uuid;

use super::limits::Growth;
use super::reads::page_size;
use super::sender::{Sender, unexpected};
use super::writes::{By, ChangeHeaders, Fenced, file_reference, written};
use crate::api::FileApi;
use crate::api::answers::{or_earlier_refusal, refuse_content_or_replay};
use crate::api::headers::prefer::with_wait;
use crate::api::headers::{attributes, fence};
use crate::api::upload::Upload;

/// Parameters of the request that begins an upload, apart from the file's attributes.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Begin {
    /// The final size of the file, so that an upload that exceeds a limit is refused at once.
    size: Option<u64>,
    /// A number that becomes the end of the upload's ID, so that the client can find the upload
    /// again.
    mark: Option<Mark>,
    /// Whether the request has a fencing token in `If-Lock`.
    fenced: bool,
}

/// Parameters of the request that uploads a part.
#[derive(Debug, Deserialize)]
pub(crate) struct PartPlace {
    /// The number of the part, counted from 1.
    part: u32,
    /// The offset that the part is expected to have in the file.
    at: Option<u64>,
    /// The checksum that the S3 port is to report for the part.
    s3_checksum: Option<String>,
    #[serde(default)]
    fenced: bool,
}

/// Parameters of the completion of an upload.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Complete {
    replace: Option<bool>,
    fenced: bool,
}

/// Parameters of the list of uploads.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Uploads {
    prefix: String,
    after: Option<String>,
    after_id: Option<Uuid>,
    limit: Option<u64>,
}

impl FileApi {
    /// Begins a multipart upload for the file `name`, and responds with the upload's ID.
    pub(crate) async fn begin_upload(
        &self,
        request: &HttpRequest,
        auth: &AuthContext,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let (attributes, Begin { size, mark, fenced }) = attributes::from_request(request)?;
        let sender = Sender::of(request, auth, fence::of_change(request, fenced)?)?;
        let file = file_reference(name, By::Name);

        // A retry must get the same answer as the first attempt. So if a check fails,
        // `refuse_as_requested` first looks for an earlier answer under the idempotency key.
        let checks = async {
            self.require_attributes().await?;
            self.check_limits(request, &file, Growth::Replace, size.unwrap_or(0)).await
        };
        let done = match checks.await {
            Ok(()) => {
                let id = self.store.writer()?.new_uuid();
                let upload = Multipart::new(name.as_str(), mark.map_or(id, |it| it.put_on(id)));
                let begin =
                    Command::BeginMultipart { upload, attributes: Box::new(attributes.clone()) };
                self.change_as_requested(request, sender, begin, &[]).await?
            }
            Err(problem) => self.refuse_as_requested(request, sender, problem, &[]).await?,
        };

        let Answer::Begun(Multipart { name, id, .. }) = done.answer else {
            return Err(unexpected());
        };
        let mut response = HttpResponse::Created();
        response.insert_header((LOCATION, format!("{UPLOAD}{id}/{}", encode_path(&name))));
        Ok(json(response, &api::Upload::begun(name, id, attributes)))
    }

    /// Stores the request body as one part of a multipart upload.
    pub(crate) async fn put_part(
        &self,
        request: &HttpRequest,
        payload: Payload,
        auth: &AuthContext,
        upload: &Multipart,
    ) -> Result<HttpResponse, Problem> {
        let PartPlace { part: number, at, s3_checksum, fenced } = query::from_request(request)?;
        if !(1..=MAX_PARTS).contains(&(number as usize)) {
            let detail = format!("`part` is {number}, but must be from 1 to {MAX_PARTS}");
            return Err(Problem::new(Code::BadParameter, detail));
        }

        let sender = Sender::of(request, auth, fence::of_change(request, fenced)?)?;
        let body = Body::content(request, payload, &self.shared.config.limits)?;
        let length = body.length();
        // The memory that buffers the body is charged to the quota of this owner.
        let owner = Token::owner_of_request(auth.token.as_deref());
        let client = self.writer(request)?.with_chunk_memory(self.store.chunk_memory(owner));

        // These checks come first, so that the client does not send a body in vain.
        let admission = async {
            body.check_length()?;
            self.require_attributes().await?;
            // Listing zero parts only checks that the upload exists.
            client.parts(upload, 0, 0).await?;
            // The leading `/` makes the store look the file up by name only, and not by UUID.
            let file = format!("/{}", upload.name);
            self.check_limits(request, &file, Growth::Replace, length.unwrap_or(0)).await?;
            self.reserve_for_content(owner, &body).await
        };
        // A failure is handled in the task below, because an earlier attempt may have succeeded.
        let admitted = admission.await;

        // By default, the offset assumes that all earlier parts are as long as this one.
        let at = at.unwrap_or(length.unwrap_or(0).saturating_mul(u64::from(number - 1)));
        let request = request.clone();
        let upload = upload.clone();
        // With `true`, the content is hashed as it is read. Every part needs its hash.
        let mut content = Upload::new(body, true, &self.store);

        // The content is *staged*: its chunks are written to the log before the command that uses
        // them. A handler can be cancelled if its client disconnects, so this runs in a task of its
        // own, which lives on to discard the staged chunks.
        let task = actix_web::rt::spawn(async move {
            // Builds the request's idempotency key, if it has one, from the hash of the content.
            let key_for = |hash: blake3::Hash| {
                sender.request_id.map(|id| id.key_for_request(&request, hash.as_bytes()))
            };
            let mut content = &mut content;
            let staging = async {
                let memory = admitted?;
                Ok((client.upload_part(at, length, &mut content).await?, memory))
            };
            let (staged, _memory) = match staging.await {
                Ok(staged) => staged,
                Err(problem) => {
                    return refuse_content_or_replay(&client, key_for, content, problem).await;
                }
            };

            // Commit the part. The fingerprint of the request includes the hash of the content,
            // which is known only now.
            let hash = content.hash().await?.ok_or_else(unexpected)?;
            let client = key_for(hash).map_or(client.clone(), |key| client.with_key(key));
            let mut label = PartLabel::new(number, hash.to_string());
            label.checksum = s3_checksum;
            let put_part =
                |size, staged| sender.guard(Command::PutPart { upload, label, at, size, staged });
            let result = client.commit(staged, put_part).await;
            // An earlier attempt that was refused before its content was read has a different
            // fingerprint. Replay its refusal instead of reporting that the key is reused.
            or_earlier_refusal(&client, key_for, length, result).await
        });

        let done = task.await.unwrap_or_else(|_| Err(unexpected()));
        let Answer::Part(part) = done?.answer else { return Err(unexpected()) };
        Ok(json(HttpResponse::Ok(), &Part::from(part)))
    }

    /// Responds with the parts that an upload has received.
    pub(crate) async fn parts(
        &self,
        request: &HttpRequest,
        token: Option<&Token>,
        upload: &Multipart,
    ) -> Result<HttpResponse, Problem> {
        let client = with_wait(self.reader(request, Consistency::Linearizable), request);
        let listing = client.parts(upload, 0, MAX_PARTS as u64).await?;
        self.large_json(
            token,
            &Parts { parts: listing.parts.into_iter().map(Part::from).collect() },
        )
    }

    /// Creates the file from the parts that the request body lists.
    pub(crate) async fn complete_upload(
        &self,
        request: &HttpRequest,
        payload: Payload,
        auth: &AuthContext,
        upload: &Multipart,
    ) -> Result<HttpResponse, Problem> {
        let Complete { replace, fenced } = query::from_request(request)?;
        let ChangeHeaders { conditions, sender } =
            self.change_headers(request, auth, fenced).await?;
        let (body, _memory) = self.list_body(request, payload, auth).await?;
        let Parts { parts } = parse_json(&body)?;
        let mut completion =
            Completion::new(parts.into_iter().map(|it| (it.number, it.hash)).collect());

        // The store recognizes a retried completion by the file's S3 ETag: if the file already has
        // the ETag that the completion names, the store reports success. So derive the ETag from
        // the request, which is the same for every attempt.
        //
        // An ETag that the client gave as an attribute when it began the upload takes precedence.
        // A listing of zero parts returns the upload's attributes.
        let reader = with_wait(self.reader(request, Consistency::Linearizable), request);
        let listing = reader.parts(upload, 0, 0).await;
        let has_etag = listing.is_ok_and(|listing| listing.upload.attributes.etag.is_some());
        if !has_etag {
            completion.etag = Some(etag_of(&completion.parts, sender));
        }
        completion.replace = replace.unwrap_or(true);

        let file = format!("/{}", upload.name);
        let has_date_condition = conditions.if_unmodified_since.is_some();
        let command = conditions
            .guard(&file, Command::CompleteMultipart { upload: upload.clone(), completion });
        let done = self.change_as_requested(request, sender, command, &body).await;
        // With `If-Unmodified-Since`, a missing file counts as a failed precondition.
        written(done.map_err(|problem| problem.or_failed_date(has_date_condition))?, None)
    }

    /// Discards an upload and its parts.
    pub(crate) async fn abort_upload(
        &self,
        request: &HttpRequest,
        auth: &AuthContext,
        upload: &Multipart,
    ) -> Result<HttpResponse, Problem> {
        let Fenced { fenced } = query::from_request(request)?;
        let sender = Sender::of(request, auth, fence::of_change(request, fenced)?)?;
        let abort = Command::AbortMultipart { upload: upload.clone() };
        self.change_as_requested(request, sender, abort, &[]).await?;
        Ok(HttpResponse::NoContent().finish())
    }

    /// Responds with one page of the list of unfinished uploads.
    pub(crate) async fn uploads(
        &self,
        request: &HttpRequest,
        token: Option<&Token>,
    ) -> Result<HttpResponse, Problem> {
        let Uploads { prefix, after, after_id, limit } = query::from_request(request)?;
        let mut selection = Selection::new(prefix);
        selection.after = after;
        selection.limit = page_size(limit)?;
        let client = with_wait(self.reader(request, Consistency::Linearizable), request);
        let listing = client.multiparts(selection, after_id).await?;
        let uploads = listing.uploads.into_iter().map(api::Upload::from).collect();
        self.large_json(token, &UploadPage { uploads, more: listing.more })
    }
}

/// Returns the S3 ETag of a file that is assembled from `parts`.
///
/// The ETag depends on the idempotency key as well as on the parts. If two clients complete the
/// same upload, only one of them may succeed. With equal ETags, the store would take the second
/// completion for a retry of the first.
fn etag_of(parts: &[(u32, String)], sender: Sender) -> String {
    let described = format!("{parts:?} {:?}", sender.request_id);
    format!("{}-{}", &blake3::hash(described.as_bytes()).to_hex()[..32], parts.len())
}
