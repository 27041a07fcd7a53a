//! These handlers read and change the settings of buckets, and the tags of files.
//!
//! They share three helpers with the other handlers:
//!
//! - `with_wait` applies the header `Prefer: wait=SECONDS`. It limits how long a read is retried,
//!   for example while there is no leader.
//! - A `Sender` holds the two optional safeguards of a change: its idempotency key, and the fencing
//!   token with which the client proves that it still holds a lock.
//! - `change_as_requested` executes a command. It recognizes a retry by the idempotency key and a
//!   hash of the HTTP request, which is why it takes the body.

use actix_web::{HttpRequest, HttpResponse};
use jangada_client::internal::api::{BucketPage, NewTags};
use jangada_engine::{ClientError, Consistency};
use jangada_files::internal::prelude::*;
use jangada_files::{Answer, BucketSettings, Command, Condition, FeatureLevel, FileName, Query};
use jangada_host::internal::{Call, Code, Problem, Token, json, parse_json, query};
use serde::Deserialize;

use super::sender::{Sender, unexpected};
use crate::api::FileApi;
use crate::api::headers::fence;
use crate::api::headers::prefer::with_wait;

/// The maximum size of a request body with bucket settings, in bytes.
const MAX_BODY: usize = 256 << 10;

/// The query parameters of all handlers in this file.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Parameters {
    /// List only the buckets after the one with this name.
    after: Option<String>,
    consistency: Consistency,
    /// Create the bucket if it does not exist.
    create: bool,
    /// Whether the request has a fencing token in the header `If-Lock`.
    fenced: bool,
}

impl FileApi {
    /// Lists one page of the buckets that have settings.
    pub(crate) async fn buckets(
        &self,
        request: &HttpRequest,
        token: Option<&Token>,
    ) -> Result<HttpResponse, Problem> {
        let Parameters { after, consistency, .. } = query::from_request(request)?;
        let found = with_wait(self.reader(request, consistency), request)
            .query(Query::Buckets { after })
            .await?;
        let Answer::Buckets { buckets, more } = found.answer else { return Err(unexpected()) };
        let next = if more { buckets.last().map(|bucket| bucket.name.clone()) } else { None };
        self.large_json(token, &BucketPage { buckets, next })
    }

    /// Returns the size and the settings of one bucket.
    pub(crate) async fn bucket(
        &self,
        request: &HttpRequest,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let reader = with_wait(self.reader(request, Consistency::Linearizable), request);
        Ok(json(HttpResponse::Ok(), &reader.bucket_details(&bucket_name(name)?).await?))
    }

    /// Changes the settings of a bucket, which must exist unless the parameter `create` is set.
    pub(crate) async fn configure_bucket(
        &self,
        call: Call<'_>,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let Call { request, payload, auth } = call;
        let name = bucket_name(name)?;
        let Parameters { create, fenced, .. } = query::from_request(request)?;
        let sender = Sender::of(request, auth, fence::of_change(request, fenced)?)?;
        let (body, _memory) =
            self.large_body(request, payload, auth.token.as_deref(), MAX_BODY).await?;

        // Without `create`, the command applies only on the condition that the bucket exists.
        let conditions =
            if create { Vec::new() } else { vec![Condition::Bucket { name: name.clone() }] };
        let change = parse_json(&body)?;

        // The servers' configuration can declare a bucket public, but it must not undo a command
        // that has made the bucket private. Such a command therefore leaves a mark in the bucket's
        // settings. `with_private_mark` compares the change with the current settings, and extends
        // it to set or clear that mark. If the lookup is refused, as for a bucket that does not
        // exist yet, compare with the default settings.
        let reader = with_wait(self.reader(request, Consistency::Linearizable), request);
        let change = match reader.bucket_details(&name).await {
            Err(ClientError::Refused(_)) => BucketSettings::default().with_private_mark(change),
            details => details?.settings.with_private_mark(change),
        };
        let command = Command::ConfigureBucket { name, change: Box::new(change) };
        self.change_setting(request, sender, command.when(conditions), &body).await
    }

    pub(crate) async fn delete_bucket(
        &self,
        Call { request, auth, .. }: Call<'_>,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let Parameters { fenced, .. } = query::from_request(request)?;
        let command = Command::DeleteBucket { name: bucket_name(name)? };
        let sender = Sender::of(request, auth, fence::of_change(request, fenced)?)?;
        self.change_as_requested(request, sender, command, &[]).await?;
        Ok(HttpResponse::NoContent().finish())
    }

    pub(crate) async fn set_tags(
        &self,
        Call { request, payload, auth }: Call<'_>,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let Parameters { fenced, .. } = query::from_request(request)?;
        let body = self.worker.small_body(request, payload).await?;
        let NewTags { tags } = parse_json(&body)?;
        let command = Command::SetTags { file: format!("/{}", name.as_str()), tags };
        let sender = Sender::of(request, auth, fence::of_change(request, fenced)?)?;
        self.change_setting(request, sender, command, &body).await
    }

    /// Executes a command that needs the feature level for bucket settings. Below that level,
    /// refuses the request. The refusal goes through the request's idempotency key, so that every
    /// attempt gets the same response even if the level is raised in between.
    async fn change_setting(
        &self,
        request: &HttpRequest,
        sender: Sender,
        command: Command,
        body: &[u8],
    ) -> Result<HttpResponse, Problem> {
        match self.require_level(FeatureLevel::BUCKET_SETTINGS).await {
            Ok(()) => self.change_as_requested(request, sender, command, body).await?,
            Err(problem) => self.refuse_as_requested(request, sender, problem, body).await?,
        };
        Ok(HttpResponse::NoContent().finish())
    }
}

/// Returns the bucket's name without trailing slashes. Fails unless `name` is a top-level folder.
fn bucket_name(name: &FileName) -> Result<String, Problem> {
    let name = name.as_str().trim_end_matches('/');
    if name.contains('/') {
        let detail = format!(
            "`{}` is not a bucket: a bucket is a top-level folder, so its name cannot contain `/`",
            name.escape_debug()
        );
        return Err(Problem::new(Code::BadName, detail));
    }
    Ok(name.to_owned())
}
