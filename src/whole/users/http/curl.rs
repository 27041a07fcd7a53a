//! Lets a simulated user make changes with raw HTTP requests, as with curl. Each change is encoded
//! in one of the equivalent ways that the manual allows. The user also checks that every retry of a
//! request with an idempotency key gets the original response.
//!
//! In a `Check<Outcome<T>>`, the outer error is a violation, which ends the simulated run. The
//! inner error is a `Failure` of the request, which may be legitimate:
//!
//! - `Refused`: the server has refused the request, with an error code.
//! - `Outage`: the request had no effect, because of a fault or a full disk.
//! - `Unknown`: the request may have taken effect, or may still do so.
//!
//! A response is *definite* if it is a success or a refusal.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use bytes::Bytes;
use http::{Request, Response};
use jangada_client::internal::api::Version;
use jangada_client::internal::api::attributes::to_parameters;
use jangada_files::Attributes;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::change::{Action, Change, Condition};
use super::generate::NOON;
use super::outcome::{self, Failure, Outcome};
use super::{STAY, User};
use crate::cluster::Port;
use crate::users::names::escape;
use crate::violation::{Check, ensure};

/// The header with which a server recognizes the retry of a request.
const KEY: &str = "idempotency-key";

/// How many times a request with an idempotency key is sent before the user gives up.
const ATTEMPTS: usize = 4;

/// A raw request. It is sent with the admin token, unless it has an `authorization` of its own.
#[derive(Clone)]
pub(super) struct Curl {
    method: &'static str,
    target: String,
    headers: BTreeMap<&'static str, String>,
    body: Bytes,
}

/// A request with an idempotency key, and the first definite response to it.
pub(super) struct Answered(Curl, Outcome<Value>);

impl Curl {
    pub(super) fn new(method: &'static str, target: impl Into<String>) -> Self {
        Self { method, target: target.into(), headers: BTreeMap::new(), body: Bytes::new() }
    }

    /// Returns a request for a file, or for an `action` on it such as `/stat`.
    pub(super) fn file(method: &'static str, name: &str, action: &str) -> Self {
        // The server would read these endings as a folder or an action. The query parameter
        // `verbatim` tells it that they are part of the file's name.
        let is_ambiguous = ["/", "/stat", "/append", "/rename"].iter().any(|it| name.ends_with(it));
        let needs_verbatim = is_ambiguous && action.is_empty();

        // A `+` in a path does not stand for a space, so it needs no escaping.
        Self::new(method, format!("/v1/files/{}{action}", escape(name).replace("%2B", "+")))
            .optional("verbatim", needs_verbatim.then_some(true))
    }

    /// Adds a query parameter.
    pub(super) fn parameter(mut self, name: &str, value: impl Display) -> Self {
        let separator = if self.target.contains('?') { '&' } else { '?' };
        self.target += &format!("{separator}{name}={}", escape(&value.to_string()));
        self
    }

    /// Adds a query parameter, unless `value` is `None`.
    pub(super) fn optional(self, name: &str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.parameter(name, value),
            None => self,
        }
    }

    pub(super) fn header(mut self, name: &'static str, value: impl Display) -> Self {
        self.headers.insert(name, value.to_string());
        self
    }

    pub(super) fn body(self, body: impl Into<Bytes>) -> Self {
        let body = body.into();
        Self { body: body.clone(), ..self }.header("content-length", body.len())
    }

    fn json(self, body: &Value) -> Self {
        self.body(body.to_string())
    }

    /// Adds a file's attributes as query parameters.
    fn attributes(self, attributes: &Attributes) -> Self {
        to_parameters(attributes)
            .iter()
            .fold(self, |curl, (name, value)| curl.parameter(name, value))
    }
}

impl Display for Curl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:.200}", self.method, self.target)?;
        self.headers.iter().try_for_each(|(name, value)| write!(f, ", {name}: {value:.100}"))
    }
}

impl User<'_> {
    /// Makes one attempt at a request, at any server.
    pub(super) async fn send(&mut self, curl: &Curl) -> Check<Outcome<Response<Bytes>>> {
        let Curl { method, target, mut headers, body } = curl.clone();
        headers.entry("authorization").or_insert(format!("Bearer {}", self.cluster.token()));
        let head = Request::builder().method(method).uri(target);
        let head = headers.into_iter().fold(head, |head, (name, value)| head.header(name, value));
        let request = head.body(body).expect("invariant: targets are escaped, and headers ASCII");
        outcome::of_attempt(self.cluster.send(self.rng, Port::Api, |_| request).await)
    }

    /// Like `send`, but returns the body as JSON, or `Value::Null` if it is not valid JSON.
    pub(super) async fn send_for_json(&mut self, curl: &Curl) -> Check<Outcome<Value>> {
        let outcome = self.send(curl).await?;
        Ok(outcome.map(|response| serde_json::from_slice(response.body()).unwrap_or_default()))
    }

    /// Sends a change with raw requests. Without an idempotency key, there is one attempt. With a
    /// key, the request is retried until it gets a definite response, up to `ATTEMPTS` times.
    pub(super) async fn change_with_curl(&mut self, change: &Change) -> Check<Outcome<Value>> {
        let curl = self.request_for(change);
        // Use no key, or a key in one of its two forms: `UUID` or `UUID:NUMBER`.
        let curl = match self.rng.below(5) {
            0 => return self.send_for_json(&curl).await,
            1 | 2 => curl.header(KEY, self.rng.uuid()),
            _ => curl.header(KEY, format!("{}:{}", self.rng.uuid(), self.rng.range(1..1000))),
        };

        let mut failure = Failure::Outage("no attempt".to_owned());
        for _ in 0..ATTEMPTS {
            self.cluster.note(&curl);
            match self.send_for_json(&curl).await? {
                // Once an attempt may have taken effect, a later outage leaves the outcome unknown.
                Err(Failure::Outage(_)) if matches!(failure, Failure::Unknown(_)) => {}
                Err(latest @ (Failure::Outage(_) | Failure::Unknown(_))) => failure = latest,
                // A success or a refusal is definite. Keep it for `repeat_requests`.
                definite => {
                    self.answered.push(Answered(curl, definite.clone()));
                    return Ok(definite);
                }
            }
            if !self.has_time() {
                break;
            }
            sleep(self.rng.millis(0..1000)).await;
        }
        Ok(Err(failure))
    }

    /// Repeats the requests that were answered, after the store has changed further. Each must get
    /// its original response, and must not take effect again.
    pub(super) async fn repeat_requests(&mut self) -> Check {
        sleep(self.rng.millis(0..3000)).await;
        // The user begins no call after its deadline, `leaves_at`, which may have passed during the
        // original requests. So extend it.
        self.leaves_at += STAY;
        while self.has_time()
            && let Some(Answered(mut curl, mut expected)) = self.answered.pop()
        {
            // Sometimes reuse the key for a different request, which must be refused.
            if self.rng.chance(0.1) {
                curl = Curl::file("DELETE", "another", "").header(KEY, &curl.headers[KEY]);
                expected = Err(Failure::Refused("key_reused".to_owned()));
            }

            let call = self.begin(format_args!("repeat {curl}"));
            let again = self.send_for_json(&curl).await?;
            self.note(&call, &again);
            if matches!(again, Ok(_) | Err(Failure::Refused(_))) {
                self.cluster.count("HTTP requests repeated");
                let again = again.map(without_index);
                let expected = expected.map(without_index);
                ensure!(
                    again == expected,
                    "retry_gets_first_answer",
                    "{curl} got {again:?} instead of {expected:?}"
                );
            }
        }
        Ok(())
    }

    /// Builds the request for a change, choosing at random among equivalent encodings.
    fn request_for(&mut self, Change { name, condition, action }: &Change) -> Curl {
        let request =
            |method, route: &str| Curl::new(method, format!("/v1/{route}/{}", escape(name)));
        let upload_request = |method, id| request(method, &format!("upload/{id}"));
        let rename = Curl::file("POST", name, "/rename");
        let delete = Curl::new("POST", "/v1/delete");

        let mut curl = match action {
            Action::Put { content, attributes } => {
                let curl = self.with_attributes(Curl::file("PUT", name, ""), attributes);
                let curl = curl.optional("redirect", self.rng.chance(0.05).then_some(true));
                self.with_content(curl, content)
            }
            Action::Append { content } => {
                self.with_content(Curl::file("POST", name, "/append"), content)
            }
            Action::Copy { from, attributes: None } => {
                request("POST", "copy").parameter("from", from)
            }
            Action::Copy { from, attributes: Some(given) } => {
                let curl = request("POST", "copy").parameter("from", from);
                curl.parameter("attributes", "given").attributes(given)
            }
            Action::SetAttributes { attributes } => {
                request("PUT", "attributes").attributes(attributes)
            }
            Action::Rename { to, target: Condition::Is(version) } => {
                rename.json(&json!({ "to": to, "replace": version_text(*version) }))
            }
            Action::Rename { to, .. } => rename.json(&json!({ "to": to })),
            Action::RenameFolder { to } => rename.json(&json!({ "to": to, "folder": true })),
            Action::Delete => Curl::file("DELETE", name, ""),
            Action::DeleteEach { names } => delete.json(&json!({ "names": names })),
            Action::DeleteUnchanged { files } => {
                let (names, versions): (Vec<_>, Vec<_>) =
                    files.iter().map(|(name, file)| (name, version_text(file.version()))).unzip();
                delete.json(&json!({ "names": names, "versions": versions }))
            }
            Action::Begin { size, attributes } => {
                request("POST", "uploads").optional("size", *size).attributes(attributes)
            }
            Action::PutPart { upload, number, at, content } => {
                let curl = upload_request("PUT", upload.id).parameter("part", number);
                let curl = curl.optional("at", self.rng.chance(0.5).then_some(at));
                self.with_content(curl, content)
            }
            Action::Complete { upload, parts, .. } => {
                upload_request("POST", upload.id).json(&json!({ "parts": parts }))
            }
            Action::Abort { upload } => upload_request("DELETE", upload.id),
        };

        if self.rng.chance(0.3) {
            curl = curl.header("prefer", format!("wait={}", self.rng.below(3)));
        }

        // For a new file, `replace=false` is another way to spell `If-None-Match: *`.
        if *condition == Condition::Absent && !action.needs_file() && self.rng.chance(0.5) {
            return curl.parameter("replace", false);
        }
        self.with_condition(curl, *condition)
    }

    /// Adds the header for `condition`. An ETag is sometimes sent as weak, or as part of a list.
    pub(super) fn with_condition(&mut self, curl: Curl, condition: Condition) -> Curl {
        let prefix = *self.rng.pick(&["", "", "W/", "\"other\", "]);
        let tags = |version| format!("{prefix}{}", etag(version));
        match condition {
            Condition::Always => curl,
            Condition::Absent => curl.header("if-none-match", "*"),
            Condition::Exists => curl.header("if-match", "*"),
            Condition::Is(version) | Condition::Revision(version) => {
                curl.header("if-match", tags(version))
            }
            Condition::IsNot(version) => curl.header("if-none-match", tags(version)),
            Condition::UnmodifiedSince(second) => curl.header("if-unmodified-since", date(second)),
        }
    }

    /// Adds the attributes as query parameters, with one exception: if the cluster's feature level
    /// supports attributes, a `text/` media type is sent in the header `Content-Type`. In all other
    /// cases, that header has the value that curl sends by default.
    fn with_attributes(&self, curl: Curl, attributes: &Attributes) -> Curl {
        let mut in_query = attributes.clone();
        let in_header = in_query
            .content_type
            .take_if(|media_type| media_type.starts_with("text/") && self.has_attributes());
        let content_type = in_header.as_deref().unwrap_or("application/x-www-form-urlencoded");
        curl.attributes(&in_query).header("content-type", content_type)
    }

    /// Adds the body. Sometimes it is sent chunked, or with `Expect: 100-continue`.
    fn with_content(&mut self, curl: Curl, content: &Bytes) -> Curl {
        match self.rng.below(5) {
            0 if !content.is_empty() => {
                Curl { body: content.clone(), ..curl }.header("transfer-encoding", "chunked")
            }
            1 => curl.body(content.clone()).header("expect", "100-continue"),
            _ => curl.body(content.clone()),
        }
    }
}

/// Removes the field `index`, the only one that may differ in the response to a retry.
fn without_index(mut answer: Value) -> Value {
    if let Some(fields) = answer.as_object_mut() {
        fields.remove("index");
    }
    answer
}

fn version_text((uuid, revision): Version) -> String {
    format!("{uuid}.{revision}")
}

pub(super) fn etag(version: Version) -> String {
    format!("\"{}\"", version_text(version))
}

/// Formats a Unix time as an HTTP date. Only the two times that the simulation draws are supported:
/// [`NOON`], and the second before it.
pub(super) fn date(second: i64) -> &'static str {
    if second == NOON { "Fri, 01 May 2020 12:00:00 GMT" } else { "Fri, 01 May 2020 11:59:59 GMT" }
}
