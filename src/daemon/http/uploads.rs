//! The API for uploads in parts: begin, part, list, complete, abort.

use std::sync::Arc;

use actix_web::dev::Payload;
use actix_web::http::header::LOCATION;
use actix_web::{HttpRequest, HttpResponse};
use jangada_actors::Consistency;
use jangada_client::api::{self, Part, Parts, UPLOAD, UploadPage, encode_path};
use jangada_files::{
    Answer, Command, Completion, FileName, MAX_PARTS, Multipart, PartLabel, Selection,
};

use super::answers::{or_earlier_refusal, settle_content};
use super::attributes;
use super::auth::AuthContext;
use super::body::{Body, Upload};
use super::fence;
use super::files::{ChangeHeaders, Sender, file_reference, json, unexpected, written};
use super::limits::Growth;
use super::parameters::{self, Begin, By, Complete, Fenced, NoParameters, PartPlace, Uploads};
use super::prefer::with_wait;
use super::problem::{Code, Problem};
use super::reads::page_size;
use super::tokens::Token;
use super::worker::Worker;

impl Worker {
    pub(super) async fn begin_upload(
        &self,
        request: &HttpRequest,
        auth: &AuthContext,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let (attributes, Begin { size, mark, fenced }) = attributes::from_request(request)?;
        let sender = Sender::of(request, auth, fence::of_change(request, fenced)?)?;
        let file = file_reference(name, By::Name);
        let checked = async {
            self.require_attributes().await?;
            self.check_limits(&file, Growth::Replace, size.unwrap_or(0)).await
        };
        let done = match checked.await {
            Ok(()) => {
                let id = self.writer()?.new_uuid();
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

    pub(super) async fn put_part(
        &self,
        request: &HttpRequest,
        payload: Payload,
        auth: &AuthContext,
        upload: Multipart,
    ) -> Result<HttpResponse, Problem> {
        let PartPlace { part: number, at, s3_checksum, fenced } =
            parameters::from_request(request)?;
        if !(1..=MAX_PARTS).contains(&(number as usize)) {
            let detail = format!("`part` is {number}, and must be from 1 to {MAX_PARTS}");
            return Err(Problem::new(Code::BadParameter, detail));
        }
        let sender = Sender::of(request, auth, fence::of_change(request, fenced)?)?;
        let body = Body::content(request, payload, &self.shared.config.limits)?;
        let (length, client) = (body.length(), with_wait(self.writer()?, request));
        // Before the body is sent for nothing.
        let admitted = async {
            body.check_length()?;
            self.require_attributes().await?;
            client.parts(&upload, 0, 0).await?;
            let file = format!("/{}", upload.name);
            self.check_limits(&file, Growth::Replace, length.unwrap_or(0)).await?;
            self.shared.reserve_for_request(auth.token.as_deref(), body.memory()).await
        };
        let admitted = admitted.await;
        // If all parts before it are as long as this one.
        let at = at.unwrap_or(length.unwrap_or(0).saturating_mul(u64::from(number - 1)));
        let (shared, request) = (Arc::clone(&self.shared), request.clone());
        // In its own task, so that the staged data is discarded if the client disconnects.
        let task = actix_web::rt::spawn(async move {
            let key_for = |hash: blake3::Hash| {
                sender.request_id.map(|id| id.key_for_request(&request, hash.as_bytes()))
            };
            let mut content = &mut Upload::new(body, true);
            let staged = async {
                let memory = admitted?;
                Ok((client.upload_part(at, length, &mut content).await?, memory))
            };
            let (staged, _memory) = match staged.await {
                Ok(staged) => staged,
                Err(problem) => return settle_content(&client, key_for, content, problem).await,
            };
            shared.metrics.received.inc_by(staged.size());
            let hash = content.hash().await?.ok_or_else(unexpected)?;
            let client = key_for(hash).map_or(client.clone(), |key| client.with_key(key));
            let mut label = PartLabel::new(number, hash.to_string());
            label.checksum = s3_checksum;
            let put =
                |size, staged| sender.guard(Command::PutPart { upload, label, at, size, staged });
            or_earlier_refusal(&client, key_for, length, client.commit(staged, put).await).await
        });
        let done = task.await.unwrap_or_else(|_| Err(unexpected()));
        let Answer::Part(part) = done?.answer else { return Err(unexpected()) };
        Ok(json(HttpResponse::Ok(), &Part::from(part)))
    }

    pub(super) async fn parts(
        &self,
        request: &HttpRequest,
        token: Option<&Token>,
        upload: &Multipart,
    ) -> Result<HttpResponse, Problem> {
        let NoParameters {} = parameters::from_request(request)?;
        let client = with_wait(self.reader(Consistency::Linearizable), request);
        let listing = client.parts(upload, 0, MAX_PARTS as u64).await?;
        self.large_json(
            token,
            &Parts { parts: listing.parts.into_iter().map(Part::from).collect() },
        )
    }

    pub(super) async fn complete_upload(
        &self,
        request: &HttpRequest,
        payload: Payload,
        auth: &AuthContext,
        upload: Multipart,
    ) -> Result<HttpResponse, Problem> {
        let Complete { replace, fenced } = parameters::from_request(request)?;
        let ChangeHeaders { conditions, sender } =
            self.change_headers(request, auth, fenced).await?;
        let (body, _memory) = self.list_body(request, payload, auth).await?;
        let Parts { parts } = parameters::json(&body)?;
        let mut completion =
            Completion::new(parts.into_iter().map(|it| (it.number, it.hash)).collect());
        // The store takes a completion with the same ETag for a repetition, which succeeds.
        let reader = with_wait(self.reader(Consistency::Linearizable), request);
        let open = reader.parts(&upload, 0, 0).await;
        if !open.is_ok_and(|open| open.upload.attributes.etag.is_some()) {
            completion.etag = Some(etag_of(&completion.parts, sender));
        }
        completion.replace = replace.unwrap_or(true);
        let (file, has_date) =
            (format!("/{}", upload.name), conditions.if_unmodified_since.is_some());
        let command = conditions.guard(&file, Command::CompleteMultipart { upload, completion });
        let done = self.change_as_requested(request, sender, command, &body).await;
        written(done.map_err(|problem| problem.or_failed_date(has_date))?, None)
    }

    pub(super) async fn abort_upload(
        &self,
        request: &HttpRequest,
        auth: &AuthContext,
        upload: Multipart,
    ) -> Result<HttpResponse, Problem> {
        let Fenced { fenced } = parameters::from_request(request)?;
        let sender = Sender::of(request, auth, fence::of_change(request, fenced)?)?;
        self.change_as_requested(request, sender, Command::AbortMultipart { upload }, &[]).await?;
        Ok(HttpResponse::NoContent().finish())
    }

    pub(super) async fn uploads(
        &self,
        request: &HttpRequest,
        token: Option<&Token>,
    ) -> Result<HttpResponse, Problem> {
        let Uploads { prefix, after, after_id, limit } = parameters::from_request(request)?;
        let mut selection = Selection::new(prefix);
        (selection.after, selection.limit) = (after, page_size(limit)?);
        let client = with_wait(self.reader(Consistency::Linearizable), request);
        let listing = client.multiparts(selection, after_id).await?;
        let uploads = listing.uploads.into_iter().map(api::Upload::from).collect();
        self.large_json(token, &UploadPage { uploads, more: listing.more })
    }
}

/// The ETag at the S3 port of a file from these parts. It differs for other parts, and for another
/// idempotency key: of two clients that share an upload, only one may be told that it has won.
fn etag_of(parts: &[(u32, String)], sender: Sender) -> String {
    let described = format!("{parts:?} {:?}", sender.request_id);
    format!("{}-{}", &blake3::hash(described.as_bytes()).to_hex()[..32], parts.len())
}
