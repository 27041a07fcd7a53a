//! Records each administrative request that this server handles in the audit log, including refused
//! requests. A request is administrative if its route needs the role `admin` or `chaos`, and its
//! method is not `GET`. While such a request is handled, the worker holds an `Act` for it.

use actix_web::{HttpMessage, HttpRequest};
use bytes::Bytes;
use serde_json::json;
use tokio::time::Instant;

use super::Worker;
use crate::http::access::auth::AuthContext;
use crate::http::access::roles::Role;
use crate::http::access::tokens::RateLimiter;
use crate::http::routes::cluster::FORWARDED_BY;
use crate::http::routes::operation::Operation;
use crate::monitoring::audit::AuditLog;

/// The most refused requests that are logged per second. Together with [`MAX_TARGET`], this keeps a
/// client whose token lacks the role from filling the disk.
const REFUSALS_PER_SECOND: u32 = 2;
/// The most characters of a request's URI that are logged.
const MAX_TARGET: usize = 256;

/// The short body of a request. The handler stores it in the request's extensions, for the audit
/// log.
pub(crate) struct ReadBody(pub(crate) Bytes);

/// An administrative request in progress. It is logged when this value is dropped, so that a client
/// cannot avoid the audit log by disconnecting.
pub(super) struct Act<'a> {
    log: &'a AuditLog,
    /// Limits how many refused requests are logged.
    refusals: &'a RateLimiter,
    request: &'a HttpRequest,
    /// The name of the route.
    operation: &'static str,
    /// The name of the sender's token, or empty on a server without tokens.
    token: String,
    /// The status of the response. It stays `None` if the client disconnects before the response.
    pub(super) status: Option<u16>,
}

impl Worker {
    /// Begins to audit a request. Returns `None` if there is no audit log, if the request is not
    /// administrative, or if it lacks a valid token. Requests without a valid token are not logged
    /// because anybody could send them.
    pub(super) fn begin_act<'a>(
        &'a self,
        request: &'a HttpRequest,
        operation: &Operation,
        auth: &AuthContext,
    ) -> Option<Act<'a>> {
        let is_administrative =
            matches!(operation.role, Some(Role::Admin | Role::Chaos)) && operation.method != "GET";
        let is_unauthenticated = auth.token.is_none() && self.shared.config.tokens.is_some();
        if !is_administrative || is_unauthenticated {
            return None;
        }
        Some(Act {
            log: self.shared.admin.audit_log()?,
            refusals: &self.shared.audited_refusals,
            request,
            operation: operation.name,
            token: auth.owner().to_owned(),
            status: None,
        })
    }
}

impl Drop for Act<'_> {
    fn drop(&mut self) {
        let Self { log, refusals, request, operation, token, status } = self;

        // Refused requests beyond the rate limit are only counted, and get no line of their own.
        let is_refused = matches!(status, Some(403 | 429));
        if is_refused && !refusals.try_acquire(REFUSALS_PER_SECOND, Instant::now()) {
            log.drop_request();
            return;
        }

        let address = request.peer_addr().map(|peer| peer.ip().to_canonical());
        let target: String = request.uri().to_string().chars().take(MAX_TARGET).collect();
        let mut line = json!({
            "kind": "request", "operation": operation, "target": target, "status": status,
            "author": { "time": log.now(), "via": "http", "name": token, "address": address },
        });

        // Leave out bodies with the hash of a token, from which a weak token could be guessed.
        let has_token_hash = matches!(*operation, "create_token" | "restore_credentials");
        if !has_token_hash && let Some(ReadBody(body)) = request.extensions().get::<ReadBody>() {
            line["body"] = String::from_utf8_lossy(body).into();
        }

        // If a follower has forwarded the request, record that follower's ID.
        if let Some(header) = request.headers().get(FORWARDED_BY)
            && let Ok(text) = header.to_str()
            && let Ok(server) = text.parse::<u64>()
        {
            line["forwarded_by"] = server.into();
        }
        log.add(&line);
    }
}
