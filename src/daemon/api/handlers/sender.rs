//! Builds the file store clients through which a request sends its changes and queries.
//!
//! A client carries the sender's *scope*, the name prefixes to which its token is restricted. A
//! client for changes also carries the sender's name, which the store records as the *author*.

use std::sync::Arc;

use actix_web::{HttpMessage, HttpRequest};
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, Consistency};
use jangada_files::internal::Author;
use jangada_files::{Command, LockToken, Via};
use jangada_host::internal::{AuthContext, Code, Problem, Token};

use crate::api::FileApi;
use crate::api::headers::agent::is_up_to_0_1_2;
use crate::api::headers::idempotency::RequestId;
use crate::api::headers::prefer::with_wait;

/// The idempotency key and the fencing token with which a request makes its change.
#[derive(Clone, Copy)]
pub(crate) struct Sender {
    /// The identity that the header `Idempotency-Key` gives the request, if it has one.
    pub(crate) request_id: Option<RequestId>,
    /// The fencing token of the lock that must still be held when the change is applied.
    fence: Option<LockToken>,
}

impl Sender {
    /// Reads the request's idempotency key, if it has one, and pairs it with the fencing token
    /// `fence`. Fails if the key is malformed.
    pub(crate) fn of(
        request: &HttpRequest,
        auth: &AuthContext,
        fence: Option<LockToken>,
    ) -> Result<Self, Problem> {
        // Each *owner* has its own namespace of idempotency keys. The owner consists of the name of
        // the bearer token (`auth.owner()`) and its scope. The name alone is not enough: an earlier
        // token of the same name may have had a wider scope, and the answers that it got must not
        // be replayed to this token.
        let scope = auth.token.as_deref().and_then(Token::scope);
        let name_and_scope = scope.map(|scope| format!("{}\n{scope}", auth.owner()));
        let owner = name_and_scope.as_deref().unwrap_or(auth.owner());
        let request_id = RequestId::from_headers(request.headers(), owner)?;
        Ok(Self { request_id: request_id.map(|it| it.fenced_by(fence)), fence })
    }

    /// Wraps a command so that the store applies it only while the lock of the fencing token is
    /// held. Without a fencing token, returns the command unchanged.
    pub(crate) fn guard(self, command: Command) -> Command {
        match self.fence {
            Some(token) => command.if_lock(token),
            None => command,
        }
    }
}

/// Returns the problem for an answer of the cluster that does not match the query or command.
pub(crate) fn unexpected() -> Problem {
    Problem::new(Code::Internal, "the cluster returned an unexpected response")
}

impl FileApi {
    /// Returns the client for the queries that a request asks for. It has the sender's scope.
    pub(crate) fn reader(&self, request: &HttpRequest, consistency: Consistency) -> Client {
        scoped(self.store.reader(consistency), request)
    }

    /// Returns the client for the change that a request asks for. It has the sender's name and
    /// scope.
    pub(crate) fn writer(&self, request: &HttpRequest) -> Result<Client, Problem> {
        let mut client = scoped(with_wait(self.store.writer()?, request), request);
        // A copy first reads its source to check it for corruption. Old clients time out after
        // eight seconds, so they could never copy a large file unless that check is cut short.
        if is_up_to_0_1_2(request) {
            client = client.with_short_verification();
        }
        // Commands can name their author only if the cluster's feature level is high enough.
        Ok(if self.shared.admin.keeps_authors() { attributed(client, request) } else { client })
    }

    /// Returns a client that has the sender's name but no scope. The cluster's feature level must
    /// support authors.
    pub(super) fn unscoped_writer(&self, request: &HttpRequest) -> Result<Client, Problem> {
        Ok(attributed(with_wait(self.store.writer()?, request), request))
    }
}

/// Restricts a client to the scope of the request's token, if it has one.
fn scoped(client: Client, request: &HttpRequest) -> Client {
    match request.extensions().get::<Arc<Token>>().and_then(|token| token.scope()) {
        Some(scope) => client.within(scope),
        None => client,
    }
}

/// Returns a client whose changes are attributed to the sender of a request that has been
/// authorized.
fn attributed(client: Client, request: &HttpRequest) -> Client {
    let address = request.peer_addr().map(|it| it.ip());
    match request.extensions().get::<Arc<Token>>() {
        Some(token) => client.by(token.as_author(Via::Http, address)),
        None => client.by(Author::new(Via::Http, "", address)),
    }
}
