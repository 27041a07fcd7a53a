//! Filters the calls that clients send to the native port, before they reach the replica.
//!
//! For each call, the filter checks that the client's token is still valid. It then adds two things
//! to the request: the token's *scope*, which limits the files that the token may access, and the
//! client's identity, as the *author* of its changes. Calls from other servers pass unchanged,
//! because servers are trusted to have set the scope and the author themselves.
//!
//! A second filter verifies the end of a file before a client appends to it.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use jangada_engine::ReplicaHandle;
use jangada_engine::internal::confine;
use jangada_engine::internal::prelude::*;
use jangada_files::internal::{Author, queries_before_append, reads_tokens, with_stand_in};
use jangada_files::{Answer, FeatureLevel, Refusal, Via};
use jangada_net::internal::prelude::*;
use jangada_net::internal::{Levels, LogLimiter, Origin, Proof, lock};
use jangada_net::{CallError, Consistency, Delivery, Request, Role};
use tokio::sync::Semaphore;

use crate::hosted::Services;
use crate::http::access::tokens::Tokens;

/// The most memory for the appends that are being verified. Further ones are refused as busy.
const MAX_VERIFYING_BYTES: usize = 64 << 20;
/// An append counts with its payload and this much more, which also limits the number of appends.
const APPEND_OVERHEAD_BYTES: usize = 1 << 10;

/// Returns a function that checks each delivery (an incoming message or call), and passes it on to
/// `next`. If the state machine is the file store (`has_files`), the function also adds the author
/// to each write. `levels` supplies the cluster's feature level.
pub(super) fn guard(
    has_files: bool,
    tokens: Option<Arc<Tokens>>,
    levels: Arc<Levels>,
    services: Arc<dyn Services>,
    next: impl Fn(Delivery) + Send + Sync,
) -> impl Fn(Delivery) + Send + Sync {
    let log_limiter = Mutex::new(LogLimiter::default());
    move |delivery| {
        let Delivery::Call { caller, mut request } = delivery else { return next(delivery) };
        if let Origin { role: Role::Client(name), address: ip, proof, .. } = caller.origin() {
            // A server refuses clients while it waits for its data to be restored from the archive.
            if !services.admits_native_clients() {
                return caller.answer(Err(CallError::Unreachable));
            }

            // Identify the author. The token is looked up for each call, because it may have been
            // revoked since the handshake.
            // `proof` says how the client authenticated itself in that handshake.
            let address = Some(*ip);
            let mut token = None;
            let author = match proof {
                Proof::Certificate => Author::new(Via::Certificate, name, address),
                Proof::Token(secret) => {
                    token = tokens.as_ref().and_then(|tokens| tokens.find_native(secret));
                    let Some(token) = &token else {
                        // The limiter suppresses repeated warnings. `left_out` is the number of
                        // lines that it has suppressed before this one.
                        if let Some(left_out) = lock(&log_limiter).allow_new(ip.to_string()) {
                            // No finding: the client was refused.
                            log::warn!(address:% = ip, left_out; "refused a revoked token on the native port");
                        }
                        // Refuse this call, and close the connection at the next call.
                        return caller.expel();
                    };
                    token.as_author(Via::Native, address)
                }
                // This server requires no authentication, so the author has no name.
                Proof::Nothing => Author::new(Via::Native, "", address),
            };

            // Refuse a token with a scope unless the state machine can enforce that scope.
            let scope = token.as_ref().and_then(|token| token.native_scope());
            let can_enforce_scope = || has_files && levels.current() >= FeatureLevel::SCOPES.get();
            if scope.is_some() && !can_enforce_scope() {
                if let Some(left_out) = lock(&log_limiter).allow_new(format!("{ip} scope")) {
                    // No finding: the client was refused.
                    log::warn!(
                        address:% = ip, left_out;
                        "refused a token with a scope on the native port: scopes need a file \
                         store at feature level 5"
                    );
                }
                // A new server may not have learned the cluster's feature level yet. `Unreachable`
                // makes the client try another server.
                return caller.answer(Err(CallError::Unreachable));
            }

            // Add the author and the scope to the request.
            match &mut request {
                Request::Write(payload) if has_files => {
                    *payload = author.attribute(std::mem::take(payload));
                }
                // Clients must not read the tokens. Clearing the query makes the store refuse it.
                Request::Read(query, _) if has_files && reads_tokens(query) => query.clear(),
                _ => {}
            }
            if let Some(scope) = scope {
                request = confine(scope, request);
            }
        }
        next(Delivery::Call { caller, request });
    }
}

/// Returns a function that holds back a client's append until `server` has verified the end of the
/// file, and passes each delivery on to `next`. Only a file server (`has_files`) verifies.
///
/// A logged append cannot be refused, and it gives up a corrupted end for good. The verification
/// lets the server first repair that end from its archive. The client inside a server, which the
/// HTTP and S3 ports use, makes the same check by itself, and under the same conditions.
pub(super) fn verify_appends(
    has_files: bool,
    server: ReplicaHandle,
    next: impl Fn(Delivery) + Send + Sync + 'static,
) -> impl Fn(Delivery) + Send + Sync {
    let next = Arc::new(next);
    let memory = Arc::new(Semaphore::new(MAX_VERIFYING_BYTES));
    move |delivery| {
        // Pass on everything but a client's append.
        let must_verify = has_files && (server.has_archive() || server.has_corruption());
        let (caller, payload) = match delivery {
            Delivery::Call { caller, request: Request::Write(payload) }
                if must_verify && matches!(caller.from(), Role::Client(_)) =>
            {
                (caller, payload)
            }
            delivery => return next(delivery),
        };
        let queries = queries_before_append(&payload);
        if queries.is_empty() {
            return next(Delivery::Call { caller, request: Request::Write(payload) });
        }

        let bytes = u32::try_from(payload.len() + APPEND_OVERHEAD_BYTES).unwrap_or(u32::MAX);
        let Ok(permit) = memory.clone().try_acquire_many_owned(bytes) else {
            return caller.answer(Err(CallError::Refused(jangada_raft::Refusal::Busy)));
        };

        // A repair can take seconds, so each append waits in a task of its own.
        let server = server.clone();
        let next = next.clone();
        tokio::spawn(async move {
            match verified(&server, payload, queries).await {
                Ok(payload) => next(Delivery::Call { caller, request: Request::Write(payload) }),
                // The append was not proposed, so the client may safely try again.
                Err(_) => caller.answer(Err(CallError::Unreachable)),
            }
            drop(permit);
        });
    }
}

/// Runs the `queries` that verify an append, and returns the payload to propose.
///
/// If a file is corrupted beyond repair, that payload is a stand-in, which only logs the refusal.
/// If an earlier attempt of the same request has succeeded, the store repeats that answer instead.
async fn verified(
    server: &ReplicaHandle,
    payload: Bytes,
    queries: Vec<Bytes>,
) -> Result<Bytes, CallError> {
    let local = server.proposer(server.id());
    for query in queries {
        let response = local.query(query, Consistency::Stale).await?;
        // Ignore any other refusal, because the append itself will get it.
        if let Err(refusal @ Refusal::Corrupted { .. }) = Answer::decode(&response.answer) {
            return Ok(with_stand_in(&payload, &refusal).unwrap_or(payload));
        }
    }
    Ok(payload)
}
