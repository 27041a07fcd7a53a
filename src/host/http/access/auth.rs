//! Decides whether a request may be served. Its `Host` and `Origin` must be allowed, which keeps
//! the pages of other sites out. Its token must have the role of the route, and be within its rate
//! limit.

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

/// The sender of a request.
#[derive(Default)]
pub struct AuthContext {
    /// Its token, if the request has a valid one.
    pub token: Option<Arc<Token>>,
    /// The request has a token that is not valid.
    has_unknown_token: bool,
    /// The origin of a cross-origin request, which is an allowed one.
    pub(crate) origin: Option<HeaderValue>,
}

impl AuthContext {
    /// Checks where a request comes from, before anything else is done with it.
    ///
    /// # Errors
    /// If its host is not a name of this server, or its origin is not allowed.
    pub(crate) fn from_request(
        request: &HttpRequest,
        operation: Option<&Operation>,
        shared: &Shared,
    ) -> Result<Self, Problem> {
        // Find the token first, because some routes accept any host from a sender with a token.
        let presented = shared.config.tokens.as_ref().zip(bearer_token(request));
        let token = presented.and_then(|(tokens, token)| tokens.find(token));
        let takes_any_host = match operation.map_or(Hosts::Own, |it| it.hosts) {
            Hosts::Any => true,
            Hosts::AnyWithToken => token.is_some(),
            Hosts::Own => false,
        };

        // An `https` URL must arrive over TLS (RFC 9110, section 7.4).
        if request.uri().scheme_str() == Some("https") && shared.config.tls.is_none() {
            let detail = "the request has an `https` URL, but arrived without TLS";
            return Err(Problem::new(Code::HostRefused, detail));
        }

        // The host must be a name of this server, which defeats DNS rebinding.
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

        Ok(Self { has_unknown_token: presented.is_some() && token.is_none(), token, origin })
    }

    /// Checks that the sender may use this route.
    ///
    /// # Errors
    /// If the route needs a token, a role that the token lacks, or a token without a scope.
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

    /// Logs that the token of a request was refused, at a limited rate. A request without a token is
    /// not logged.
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
        let address = request.peer_addr().map(|it| it.ip().to_string()).unwrap_or_default();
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

    /// Whether the sender has this role. The request must already have been authorized for its
    /// route. On a server without tokens, every sender has every role.
    pub fn has_role(&self, role: Role) -> bool {
        self.token.as_ref().is_none_or(|token| token.has_role(role))
    }

    /// The owner of the request's idempotency key: the name of the token, or empty.
    pub fn owner(&self) -> &str {
        self.token.as_ref().map_or("", |token| &token.name)
    }

    /// Whether this is a CORS preflight request from an allowed origin.
    pub(crate) fn is_preflight(&self, request: &HttpRequest) -> bool {
        let asks = request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD);
        self.origin.is_some() && asks && *request.method() == Method::OPTIONS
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

fn bearer_token(request: &HttpRequest) -> Option<&str> {
    let (scheme, token) = request.headers().get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// The host, and port if there is one, that the request is addressed to. Headers that proxies add,
/// such as `X-Forwarded-Host`, are ignored.
///
/// # Errors
/// If it is malformed (RFC 9112, section 3.2). actix-web has refused a repeated or missing one.
fn request_host(request: &HttpRequest) -> Result<Option<&str>, Problem> {
    let header = request.headers().get(HOST).map(HeaderValue::as_bytes);
    let target = request.uri().authority().map(|authority| authority.as_str().as_bytes());
    // Both must be well-formed. An authority in the request target overrides the header.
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

/// The name or address in `HOST[:PORT]`; `None` if it has another form (RFC 3986, section 3.2.2).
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
    let is_name_byte =
        |byte: u8| byte.is_ascii_alphanumeric() || b"-._~%!$&'()*+,;=:".contains(&byte);
    let digits = if port.is_empty() { port } else { port.strip_prefix(':')? };
    let is_valid =
        name.bytes().all(is_name_byte) && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_valid.then_some(name)
}

/// Whether the server may be addressed by this name. IP addresses are always allowed: unlike a
/// name, an attacker cannot make them resolve to this server (DNS rebinding).
fn is_allowed_host(name: &str, config: &HttpConfig) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    name.parse::<IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || config.hosts.iter().any(|known| known.eq_ignore_ascii_case(name))
        || config.tls.as_ref().is_some_and(|tls| tls.has_name(name))
}

/// Whether the origin is this server itself, as the request addressed it.
fn is_same_origin(origin: &HeaderValue, host: Option<&str>) -> bool {
    let origin = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    match (origin, host) {
        (Some((_, page)), Some(host)) => page.eq_ignore_ascii_case(host),
        _ => false,
    }
}
