//! Filters the calls that clients send to the native port, before they reach the replica.
//!
//! For each call, the filter checks that the client's token is still valid. It then adds two things
//! to the request: the token's *scope*, which limits the files that the token may access, and the
//! client's identity, as the *author* of its changes. Calls from other servers pass unchanged,
//! because servers are trusted to have set the scope and the author themselves.

use std::sync::{Arc, Mutex};

use jangada_engine::internal::confine;
use jangada_files::internal::{Author, reads_tokens};
use jangada_files::{FeatureLevel, Via};
use jangada_net::internal::prelude::*;
use jangada_net::internal::{Levels, LogLimiter, Origin, Proof, lock};
use jangada_net::{CallError, Delivery, Request, Role};

use crate::hosted::Services;
use crate::http::access::tokens::Tokens;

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
