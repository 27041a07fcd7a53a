//! Lets a simulated HTTP user send common invalid requests, and fetch the pages that must always
//! work. Each invalid request must be refused with the right error code. It must not change the
//! store either, which needs no check here: the simulation reports any change that no valid request
//! explains.

use super::User;
use super::curl::Curl;
use super::outcome::Failure;
use crate::setup::READ_TOKEN;
use crate::violation::{Check, ensure};

/// The routes that answer a `GET` in every state of the store.
const PAGES: [&str; 13] = [
    "/",
    "/livez",
    "/readyz",
    "/version",
    "/metrics",
    "/openapi.json",
    "/v1/cluster",
    "/v1/cluster/level",
    "/v1/cluster/limits",
    "/v1/cluster/why?q=why%20no-leader",
    "/v1/files",
    "/v1/keys",
    "/v1/uploads",
];

/// Returns invalid requests about a file, each with the error code that it must get.
fn mistakes(name: &str) -> Vec<(&'static str, Curl)> {
    let put = || Curl::file("PUT", name, "").body("a mistake");
    let get = || Curl::file("GET", name, "");
    let delete = || Curl::file("DELETE", name, "");
    let rename = |body: &str| Curl::file("POST", name, "/rename").body(body.to_owned());
    let delete_each = |body: &'static str| Curl::new("POST", "/v1/delete").body(body);
    let put_at = |path: &str| Curl::new("PUT", format!("/v1/{path}")).body("a mistake");

    vec![
        ("bad_name", put_at("files/shared/")),
        ("bad_name", put_at("files/shared//a")),
        ("bad_name", put_at("files/shared/%2E%2E/top")),
        ("bad_name", put_at("files/shared/a%0A")),
        ("bad_name", put_at("files/shared/%FF")),
        ("bad_name", rename(r#"{"to": "/top"}"#)),
        ("bad_name", delete_each(r#"{"names": ["shared/a", ""]}"#)),
        ("bad_parameter", put().parameter("overwrite", false)),
        ("bad_parameter", put().parameter("replace", "no")),
        ("bad_parameter", put().parameter("mode", 999)),
        ("bad_parameter", put().parameter("mode", 644).parameter("mode", 600)),
        ("bad_parameter", put().parameter("type", "text")),
        ("bad_parameter", put().parameter("modified", "yesterday")),
        ("bad_parameter", put().parameter("meta.long", "x".repeat(3000))),
        ("bad_parameter", get().parameter("consistency", "eventual")),
        ("bad_parameter", Curl::new("GET", "/v1/files?limit=0")),
        ("bad_parameter", Curl::new("POST", "/v1/copy/top")),
        ("bad_header", put().header("content-range", "bytes 5-13/14")),
        ("bad_header", put().header("content-encoding", "gzip")),
        ("bad_header", put().header("x-jangada-mode", 644)),
        ("bad_header", put().header("idempotency-key", "k".repeat(300))),
        ("bad_header", delete().header("if-match", "unquoted")),
        ("bad_header", delete().header("if-lock", 42)),
        ("bad_body", rename("to=top")),
        ("bad_body", rename(r#"{"to": "top", "replace": "yes"}"#)),
        ("bad_body", delete_each(r#"{"names": ["shared/a"], "versions": []}"#)),
        ("unauthorized", put().header("authorization", "Bearer outdated")),
        ("unauthorized", get().header("authorization", "")),
        ("forbidden", delete().header("authorization", format!("Bearer {READ_TOKEN}"))),
        ("host_refused", put().header("host", "elsewhere.example")),
        ("origin_refused", put().header("origin", "https://elsewhere.example")),
        ("no_such_route", put_at("file/top")),
        ("no_such_route", put_at("upload/top")),
        ("method_not_allowed", put_at("files/shared/dir/stat")),
        ("method_not_allowed", Curl::file("POST", name, "").body("a mistake")),
        ("length_required", Curl::file("PUT", name, "")),
        ("length_required", Curl::file("POST", name, "/append")),
        ("precondition_failed", delete().header("if-match", "\"of another store\"")),
        ("precondition_failed", delete_each(r#"{"names": ["top"]}"#).header("if-none-match", "*")),
        ("too_large", rename(&" ".repeat(20 << 10))),
        ("uri_too_long", get().parameter("at", "1".repeat(40 << 10))),
        ("form_refused", put().header("content-type", "multipart/form-data; boundary=x")),
        ("headers_too_large", put().header("cookie", "c".repeat(40 << 10))),
    ]
}

impl User<'_> {
    /// Sends one invalid request, and checks its error code.
    pub(super) async fn blunder(&mut self) -> Check {
        let mistakes = mistakes(&self.random_used_name());
        let (code, curl) = self.rng.pick(&mistakes);
        self.expect(curl, Some(code), "mistake_is_refused").await
    }

    /// Requests one of the `PAGES`, as a person, a health probe or a script from the allowed CORS
    /// origin would.
    pub(super) async fn browse(&mut self) -> Check {
        let page = *self.rng.pick(&PAGES);
        let cross_origin = |method| Curl::new(method, page).header("origin", "https://example.org");
        let curl = match self.rng.below(8) {
            0 => Curl::new("HEAD", "/v1/watch"),
            1 | 2 => Curl::new("HEAD", page),
            3 => cross_origin("OPTIONS").header("access-control-request-method", "GET"),
            4 => cross_origin("GET"),
            _ => Curl::new("GET", page),
        };
        self.expect(&curl, None, "page_is_served").await
    }

    /// Sends a request, and checks that it is refused with `code`, or that it succeeds if `code` is
    /// `None`. An outage or an unknown outcome is accepted too, because an injected fault can cause
    /// those. Any other outcome is a violation of `property`.
    async fn expect(&mut self, curl: &Curl, code: Option<&str>, property: &'static str) -> Check {
        let call = self.begin(curl);
        let outcome = self.send(curl).await?.map(|response| response.status());
        self.note(&call, &outcome);
        let is_right = match &outcome {
            Ok(_) => code.is_none(),
            Err(Failure::Refused(found)) => code == Some(found),
            Err(Failure::Outage(_) | Failure::Unknown(_)) => true,
        };
        ensure!(is_right, property, "{curl} got {outcome:?}, not {}", code.unwrap_or("its page"));
        Ok(())
    }
}
