//! Implements cross-origin resource sharing (CORS) for the S3 API. The CORS rules in a bucket's
//! settings say which web pages of other origins may use the bucket.

use std::time::Duration;

use http02::header::VARY;
use http02::{HeaderValue, StatusCode};
use jangada_engine::{Client, ClientError};
use jangada_files::CorsRule;

use crate::codes::{S3Result, s3_error};
use crate::gate::Head;
use crate::host::Host;
use crate::response::{Response, WithHeader, empty};

/// The timeout for reading the rules. If the leader does not answer in time, this server's local
/// copy is used. Otherwise, the errors of a cluster without a leader would lack CORS headers, and
/// the browser would hide them from the page.
const TIMEOUT: Duration = Duration::from_secs(1);

const REQUEST_METHOD: &str = "access-control-request-method";

/// Answers a preflight request, with which a browser asks whether it may send the actual request.
pub(crate) async fn preflight(host: &dyn Host, head: &Head) -> S3Result<Response> {
    let (Some(origin), Some(method)) = (head.header("origin"), head.header(REQUEST_METHOD)) else {
        return Err(s3_error!(
            InvalidRequest,
            "a CORS preflight request needs the headers `Origin` and `{REQUEST_METHOD}`"
        ));
    };
    let headers = head.header("access-control-request-headers").unwrap_or_default().split(',');
    let headers: Vec<_> = headers.map(str::trim).filter(|name| !name.is_empty()).collect();

    let asks_leader = true;
    let rules = rules(host, &head.bucket, asks_leader).await;
    let rule = rules.iter().find(|rule| rule.allows(origin, method, &headers)).ok_or_else(|| {
        s3_error!(
            AccessForbidden,
            "no CORS rule of the bucket allows {origin} to {method} with the headers {headers:?}: \
             see `jangada bucket set --cors`"
        )
    })?;

    let mut response = empty(StatusCode::OK);
    allow(&mut response, rule, origin);
    if !headers.is_empty() {
        response.set("access-control-allow-headers", &headers.join(", "));
    }
    Ok(response)
}

/// Adds the CORS headers that let the requesting page read the response, if a rule allows that.
/// Error responses get them, too.
///
/// `may_ask_leader` allows reading the rules through the leader instead of from this server's local
/// copy. It must be set only for a request that was signed, or was counted against the rate limit
/// for anonymous requests. Otherwise anyone could put unlimited load on the leader.
pub(crate) async fn share(
    host: &dyn Host,
    head: &Head,
    origin: &str,
    may_ask_leader: bool,
    response: &mut Response,
) {
    let method = head.header(REQUEST_METHOD).unwrap_or(head.method.as_str());
    // After a 5xx error, the leader may be unreachable, so use the local copy at once.
    let asks_leader = may_ask_leader && !response.status().is_server_error();
    let rules = rules(host, &head.bucket, asks_leader).await;
    if let Some(rule) = rules.iter().find(|rule| rule.allows(origin, method, &[])) {
        allow(response, rule, origin);
    }
}

/// Sets `Vary: Origin`. The response to a request without an `Origin` has no CORS headers, so a
/// cache must not reuse it for a cross-origin request.
pub(crate) fn vary(response: &mut Response) {
    response.headers_mut().insert(VARY, HeaderValue::from_static("Origin"));
}

/// Reads the bucket's CORS rules. They come from the leader if `asks_leader` is set and the leader
/// answers, and otherwise from this server's local copy. A missing bucket has no rules.
async fn rules(host: &dyn Host, bucket: &str, asks_leader: bool) -> Vec<CorsRule> {
    // Returns `None` if the cluster gave no answer. A refusal, such as "no such bucket", is an
    // answer.
    let read_rules =
        async |client: Client| match client.with_timeout(TIMEOUT).bucket_details(bucket).await {
            Ok(bucket) => Some(bucket.settings.cors),
            Err(ClientError::Refused(_)) => Some(Vec::new()),
            Err(_) => None,
        };
    if asks_leader && let Some(rules) = read_rules(host.reader()).await {
        return rules;
    }
    read_rules(host.local()).await.unwrap_or_default()
}

/// Sets the `Access-Control-*` headers that grant `origin` what the rule allows.
fn allow(response: &mut Response, rule: &CorsRule, origin: &str) {
    if rule.origins.iter().any(|allowed| allowed == "*") {
        response.set("access-control-allow-origin", "*");
    } else {
        response.set("access-control-allow-origin", origin);
        response.set("access-control-allow-credentials", "true");
    }
    response.set("access-control-allow-methods", &rule.methods.join(", "));
    if !rule.expose_headers.is_empty() {
        response.set("access-control-expose-headers", &rule.expose_headers.join(", "));
    }
    if let Some(seconds) = rule.max_age {
        response.set("access-control-max-age", &seconds.to_string());
    }
}
