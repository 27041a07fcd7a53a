//! Decides whether an HTTP request may be served. `AuthContext` has a method for each check:
//!
//! - `from_request` checks the headers `Host` and `Origin`, so that a page of another web site
//!   cannot use a visitor's browser to reach this server.
//! - `authorize` checks that the bearer token has the role that the route needs.
//! - `check_rate` enforces the limit on requests per second.
//!
//! An `Operation` describes a route. A token with a *scope* can access only the files whose names
//! have certain prefixes.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use actix_web::http::Method;
use actix_web::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_METHOD, AUTHORIZATION, HOST, HeaderValue, ORIGIN,
};
use actix_web::{HttpRequest, HttpResponse};
use jangada_net::internal::lock;
use tokio::time::Instant;

use super::roles::Role;
use super::tokens::Token;
use crate::http::config::HttpConfig;
use crate::http::problem::{Code, Problem};
use crate::http::routes::operation::{Hosts, Operation};
use crate::http::worker::shared::Shared;

/// What the server knows about the sender of a request.
#[derive(Default)]
pub struct AuthContext {
    /// The sender's token, if the request has a valid one.
    pub token: Option<Arc<Token>>,
    /// Whether the request has a token that this server does not accept.
    has_unknown_token: bool,
    /// The `Origin` header, if the request is cross-origin. It has been checked against the allowed
    /// origins.
    pub(crate) origin: Option<HeaderValue>,
}

impl AuthContext {
    /// Looks up the token of a request, and checks its host and its origin. This comes before
    /// anything else is done with the request. `operation` is `None` if no route matches.
    ///
    /// # Errors
    /// If the request's host is not a name of this server, or its origin is not allowed.
    pub(crate) fn from_request(
        request: &HttpRequest,
        operation: Option<&Operation>,
        shared: &Shared,
    ) -> Result<Self, Problem> {
        // Find the token first, because some routes accept any host from a sender with a token.
        let mut token = None;
        let mut has_unknown_token = false;
        if let Some(tokens) = &shared.config.tokens
            && let Some(presented) = bearer_token(request)
        {
            token = tokens.find(presented);
            has_unknown_token = token.is_none();
        }
        let takes_any_host = match operation.map_or(Hosts::Own, |operation| operation.hosts) {
            Hosts::Any => true,
            Hosts::AnyWithToken => token.is_some(),
            Hosts::Own => false,
        };

        // An `https` URL must arrive over TLS (RFC 9110, section 7.4).
        if request.uri().scheme_str() == Some("https") && shared.config.tls.is_none() {
            let detail = "the request has an `https` URL, but arrived without TLS";
            return Err(Problem::new(Code::HostRefused, detail));
        }

        // The host must be a name of this server. This defeats DNS rebinding, in which a malicious
        // site makes its own domain resolve to this server.
        let host = request_host(request)?;
        if !takes_any_host
            && let Some(host) = host
            && !host_name(host).is_some_and(|name| is_allowed_host(name, &shared.config))
        {
            let detail = format!(
                "`{}` is not a name of this server: add it to the server's `http-hosts`, or use \
                 the server's address",
                host.escape_debug()
            );
            return Err(Problem::new(Code::HostRefused, detail));
        }

        // A page from another origin must be listed in `http-origins`.
        let origin = request.headers().get(ORIGIN);
        let is_own_origin = origin.is_some_and(|origin| is_same_origin(origin, host));
        let origin = if is_own_origin { None } else { origin.cloned() };
        if let Some(origin) = &origin
            && !shared.config.origins.iter().any(|known| known.as_bytes() == origin.as_bytes())
        {
            let origin = String::from_utf8_lossy(origin.as_bytes());
            let detail = format!(
                "pages from {} may not send requests to this server: to allow them, add the \
                 origin to the setting `http-origins`",
                origin.escape_debug()
            );
            return Err(Problem::new(Code::OriginRefused, detail));
        }

        Ok(Self { token, has_unknown_token, origin })
    }

    /// Checks that the sender may use this route.
    ///
    /// # Errors
    /// If the route needs a role, and the request has no valid token, the token lacks that role, or
    /// the token has a scope although the route concerns the whole cluster.
    pub(crate) fn authorize(&self, operation: &Operation, shared: &Shared) -> Result<(), Problem> {
        let Some(role) = operation.role else { return Ok(()) };
        match &self.token {
            Some(token) if token.scope().is_some() && !operation.allows_scope => {
                let detail = format!(
                    "the token `{}` has a scope, and this request concerns the whole cluster: use \
                     a token without a prefix",
                    token.name
                );
                Err(Problem::new(Code::Forbidden, detail))
            }
            Some(token) if token.has_role(role) => Ok(()),
            Some(token) => {
                let detail = format!("the token `{}` lacks the role `{role}`", token.name);
                Err(Problem::new(Code::Forbidden, detail))
            }
            // A server without a token file lets everyone do everything.
            None if shared.config.tokens.is_none() => Ok(()),
            None if self.has_unknown_token => {
                let detail = "this server does not know the token: it is wrong, has been \
                              revoked, or is missing from this server's token file";
                Err(Problem::new(Code::Unauthorized, detail))
            }
            None => {
                let detail = format!(
                    "this request needs a token with the role `{role}`: send `Authorization: \
                     Bearer TOKEN`, or pass --token-file"
                );
                Err(Problem::new(Code::Unauthorized, detail))
            }
        }
    }

    /// Logs that the token of a request was refused, at a limited rate. A request without a token
    /// is not logged.
    pub(crate) fn log_refusal(&self, request: &HttpRequest, shared: &Shared) {
        let what = match &self.token {
            Some(token) => {
                format!(
                    "the token `{}`, which lacks the role or the scope for the request",
                    token.name
                )
            }
            None if self.has_unknown_token => "an unknown or revoked token".to_owned(),
            None => return,
        };

        // The limiter drops repeated and excessive lines. `left_out` is how many it has dropped
        // since the last line that was logged.
        let address = request.peer_addr().map(|peer| peer.ip().to_string()).unwrap_or_default();
        if let Some(left_out) = lock(&shared.logged_refusals).allow_new(format!("{address} {what}"))
        {
            // No finding: the request was refused.
            log::warn!(address, method:% = request.method(), left_out; "refused {what}");
        }
    }

    /// Counts the request towards the rate limit.
    ///
    /// # Errors
    /// If the limit is exceeded.
    pub(crate) fn check_rate(&self, shared: &Shared) -> Result<(), Problem> {
        let rate = shared.config.limits.rate;
        let now = Instant::now();
        let is_allowed = match &self.token {
            Some(token) => token.try_acquire(rate, now),
            None => rate.is_none_or(|rate| shared.anonymous_limiter.try_acquire(rate, now)),
        };
        let detail = "the limit of requests per second was exceeded: try again later";
        if is_allowed { Ok(()) } else { Err(Problem::new(Code::TooManyRequests, detail)) }
    }

    /// Returns whether the sender has this role. The request must already have been authorized for
    /// its route. On a server without tokens, every sender has every role.
    pub fn has_role(&self, role: Role) -> bool {
        self.token.as_ref().is_none_or(|token| token.has_role(role))
    }

    /// Returns the name of the token, or `""` if there is none. Each such name has its own
    /// namespace of idempotency keys, the IDs by which the server recognizes a client's retries.
    pub fn owner(&self) -> &str {
        self.token.as_ref().map_or("", |token| &token.name)
    }

    /// Returns whether this is a CORS preflight request from an allowed origin.
    pub(crate) fn is_preflight(&self, request: &HttpRequest) -> bool {
        let has_preflight_header = request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD);
        self.origin.is_some() && has_preflight_header && *request.method() == Method::OPTIONS
    }

    /// Returns the response to a CORS preflight request.
    pub(crate) fn preflight(&self) -> HttpResponse {
        let headers = "authorization, content-type, idempotency-key, if-lock, if-match, \
                       if-none-match, if-modified-since, if-unmodified-since, if-range, range, \
                       last-event-id, prefer";
        HttpResponse::NoContent()
            .insert_header((ACCESS_CONTROL_ALLOW_METHODS, "GET, HEAD, PUT, POST, DELETE"))
            .insert_header((ACCESS_CONTROL_ALLOW_HEADERS, headers))
            .insert_header((ACCESS_CONTROL_MAX_AGE, "600"))
            .finish()
    }
}

/// Returns the token in the header `Authorization: Bearer TOKEN`, if the request has one.
fn bearer_token(request: &HttpRequest) -> Option<&str> {
    let (scheme, token) = request.headers().get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// Returns the `HOST[:PORT]` that the request is addressed to, if it names one. Headers that
/// proxies add, such as `X-Forwarded-Host`, are ignored.
///
/// # Errors
/// If the host is malformed (RFC 9112, section 3.2). actix-web has already refused a request whose
/// `Host` header is repeated or missing.
fn request_host(request: &HttpRequest) -> Result<Option<&str>, Problem> {
    let header = request.headers().get(HOST).map(HeaderValue::as_bytes);
    let target = request.uri().authority().map(|authority| authority.as_str().as_bytes());

    // The request line may name a host too, as in `GET http://example.org/ HTTP/1.1`. That host
    // overrides the header, but both must be well-formed.
    let mut effective = None;
    for host in header.into_iter().chain(target) {
        effective = str::from_utf8(host).ok().filter(|host| host_name(host).is_some());
        if effective.is_none() {
            let detail = format!("`{}` is not a host with an optional port", host.escape_ascii());
            return Err(Problem::new(Code::BadRequest, detail));
        }
    }
    Ok(effective)
}

/// Returns the name or address in `HOST[:PORT]`, or `None` if `host` has another form (RFC 3986,
/// section 3.2.2).
fn host_name(host: &str) -> Option<&str> {
    let (name, port) = match host.strip_prefix('[') {
        Some(rest) => {
            // An IPv6 address may have a zone ID after a `%`.
            let (address, port) = rest.split_once(']')?;
            address.split('%').next()?.parse::<Ipv6Addr>().ok()?;
            (address, port)
        }
        None => host.split_at(host.find(':').unwrap_or(host.len())),
    };

    // `port` is empty, or begins with the colon.
    let is_name_byte =
        |byte: u8| byte.is_ascii_alphanumeric() || b"-._~%!$&'()*+,;=:".contains(&byte);
    let digits = if port.is_empty() { port } else { port.strip_prefix(':')? };
    let is_valid =
        name.bytes().all(is_name_byte) && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_valid.then_some(name)
}

/// Returns whether the server may be addressed by this name. The check prevents DNS rebinding, in
/// which an attacker makes their own domain resolve to this server. That attack needs a name, so IP
/// addresses are always allowed.
fn is_allowed_host(name: &str, config: &HttpConfig) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    name.parse::<IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || config.hosts.iter().any(|known| known.eq_ignore_ascii_case(name))
        || config.tls.as_ref().is_some_and(|tls| tls.has_name(name))
}

/// Returns whether `origin`, without its scheme, equals the `host` that the request is addressed
/// to.
fn is_same_origin(origin: &HeaderValue, host: Option<&str>) -> bool {
    let origin = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    match (origin, host) {
        (Some((_scheme, origin_host)), Some(host)) => origin_host.eq_ignore_ascii_case(host),
        _ => false,
    }
}
