//! The file API serves files, uploads, locks, watches and access keys over HTTP. docs/http.md
//! describes it for its users.
//!
//! `PUT /v1/files/NAME` shows how a request is handled. `router` finds its row in the table of
//! `routes`, and decodes the name. The host's [`Worker`] checks the sender and the parameters
//! against that row. The row's handler, `put` in `handlers/writes.rs`, reads the body, sends a
//! command to the file store through [`StoreClients`], and builds the response when the cluster has
//! applied the command.

mod answers;
mod download;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod handlers;
mod headers;
mod missing_data;
#[cfg(test)]
mod openapi;
mod parameters;
mod router;
mod routes;
#[cfg(test)]
mod testing;
mod upload;
mod watch;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use actix_web::dev::Payload;
use actix_web::http::header::AUTHORIZATION;
use actix_web::{HttpRequest, HttpResponse};
use bytes::Bytes;
use jangada_engine::Client;
use jangada_files::FeatureLevel;
use jangada_host::internal::{
    AuthContext, Body, Call, LocalFuture, Problem, Reservation, Responder, Shared, Token, Worker,
    is_verbatim,
};
use watch::feed::Feed;

use crate::clients::StoreClients;
use crate::missing_data::MissingData;
use crate::s3::S3Port;

/// The file API of one HTTP worker, which is one of the threads that serve HTTP requests. The
/// handlers are its methods.
pub(crate) struct FileApi {
    worker: Worker,
    /// The state that all workers share, such as their settings, memory limits and metrics.
    shared: Arc<Shared>,
    store: StoreClients,
    /// The S3 port, whose secret is needed to create access keys.
    s3: Option<Arc<S3Port>>,
    /// The buffer of recent file changes that this worker's *watches* share. A watch is a response
    /// that streams those changes to a client. `None` while the worker has no watches.
    feed: RefCell<Option<Rc<Feed>>>,
    /// The cluster's feature level when this worker last asked for it. It never decreases.
    level: Cell<FeatureLevel>,
    /// Decides whether the server may serve files. If this is `None`, it always may.
    missing_data: Option<Arc<MissingData>>,
}

impl FileApi {
    pub(crate) fn new(worker: Worker, client: Client, s3: Option<Arc<S3Port>>) -> Self {
        let shared = Arc::clone(&worker.shared);
        let store = StoreClients::new(Arc::clone(&shared), client);
        Self {
            worker,
            shared,
            store,
            s3,
            feed: RefCell::default(),
            level: Cell::new(FeatureLevel::FIRST),
            missing_data: None,
        }
    }

    /// Makes the API refuse to serve files until `missing_data` allows it.
    pub(crate) fn guarded_by(self, missing_data: Arc<MissingData>) -> Self {
        Self { missing_data: Some(missing_data), ..self }
    }

    /// Reads a body of up to `max_bytes`, and returns it with its memory reservation.
    async fn large_body(
        &self,
        request: &HttpRequest,
        payload: Payload,
        token: Option<&Token>,
        max_bytes: usize,
    ) -> Result<(Bytes, Reservation), Problem> {
        let mut body = Body::new(request, payload, &self.shared.config.limits, max_bytes as u64)?;
        let bytes = body.length().map_or(max_bytes, |length| max_bytes.min(length as usize));
        let memory = self.shared.reserve_for_request(token, bytes).await?;
        // Asking for one byte more than the limit reads the whole body, or fails.
        Ok((body.chunk(max_bytes + 1).await?, memory))
    }

    /// Finds the route of a request, authorizes the request, and calls the route's handler.
    async fn answer(self: Rc<Self>, request: HttpRequest, payload: Payload) -> HttpResponse {
        let request = &request;
        let query = request.query_string();
        // A path that the file API does not know may be one of the cluster's own routes.
        let Some(found) =
            router::ROUTER.find(request.method().as_str(), request.uri().path(), query)
        else {
            return Box::pin(self.worker.answer_for_cluster(request, payload)).await;
        };
        let operation = found.as_ref().ok().map(|(route, _)| &route.operation);

        // The worker calls this handler after it has checked the sender and the parameters.
        let handle = async |auth: &AuthContext| {
            // `subject` is what the path names, such as a file or an upload.
            let (route, subject) = found?;
            // This call only checks that the parameter `verbatim` is well-formed.
            is_verbatim(query)?;

            // A request is *doubtful* if this server has accepted its token, but may have missed a
            // revocation. The leader must then confirm the token: before a change, or after a read.
            //
            // The request is tested twice, here and after the awaits, and either test is enough.
            // The later test alone could miss it: the server may catch up during an await, although
            // it has already accepted the token on stale data.
            let was_doubtful = self.is_doubtful_change(request) || self.is_doubtful_read(request);
            let is_read = request.method().is_safe();
            // A token's *scope* restricts it to certain name prefixes. The store enforces that, but
            // only if the cluster's feature level is high enough.
            if auth.token.as_ref().is_some_and(|token| token.scope().is_some()) {
                Box::pin(self.require_level(FeatureLevel::SCOPES)).await?;
            }
            if (was_doubtful && !is_read) || self.is_doubtful_change(request) {
                Box::pin(self.confirm_token(auth)).await?;
            }

            match (route.handler)(&self, Call { request, payload, auth }, &subject).await {
                // If full disks may have caused the problem, name them in the response.
                Err(problem) => Err(Box::pin(self.with_full_disks(problem)).await),
                Ok(response) if (was_doubtful && is_read) || self.is_doubtful_read(request) => {
                    Box::pin(self.confirm_token(auth)).await.map(|()| response)
                }
                response => response,
            }
        };

        // Load the leader's tokens first, so that a new token is not refused as unknown.
        if request.headers().contains_key(AUTHORIZATION) && self.may_lack_tokens() {
            // Mark the request as in flight. Otherwise the connection would count the bytes of its
            // body as headers of the next request.
            let _in_flight = self.shared.begin(request);
            Box::pin(self.load_tokens()).await;
        }
        self.worker.respond(request, operation, handle).await
    }
}

impl Responder for FileApi {
    fn answer(
        self: Rc<Self>,
        request: HttpRequest,
        payload: Payload,
    ) -> LocalFuture<'static, HttpResponse> {
        if let Some(missing_data) = self.missing_data.clone()
            && !missing_data.may_serve()
        {
            return Box::pin(self.answer_without_data(missing_data, request, payload));
        }
        // This is the inherent method `answer` above, not a recursive call.
        Box::pin(Self::answer(self, request, payload))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use actix_http::h1;
    use actix_web::http::StatusCode;
    use actix_web::http::header::CONTENT_LENGTH;
    use actix_web::test::TestRequest;

    use super::*;
    use jangada_engine::{ClockKind, Order, Servers, run};

    /// They need hardly any memory, so one client can have thousands.
    #[test]
    fn unfinished_uploads_do_not_block_changes() {
        let status = run(ClockKind::Virtual, async {
            let sandbox = testing::sandbox();
            let worker = testing::api(sandbox.client());
            let put = |payload: Payload| {
                let request = TestRequest::put().uri("/v1/files/a");
                let request = request.insert_header((CONTENT_LENGTH, 1)).to_http_request();
                Rc::clone(&worker).answer(request, payload)
            };
            let mut senders = Vec::new();
            for _ in 0..4000 {
                let (sender, payload) = h1::Payload::create(false);
                senders.push(sender);
                actix_web::rt::spawn(put(payload.into()));
            }
            // Until all of them wait for their bodies.
            tokio::time::sleep(Duration::from_millis(1)).await;
            put(Bytes::from_static(b"x").into()).await.status()
        });
        assert_eq!(status.unwrap(), StatusCode::CREATED);
    }

    /// A server that has just started is still loading its snapshot, and browsers do not retry.
    #[test]
    fn stale_read_waits_for_a_paused_server() {
        let files = run(ClockKind::Virtual, async {
            let sandbox = testing::sandbox();
            let reader =
                testing::api(sandbox.client()).store.reader(jangada_engine::Consistency::Stale);
            sandbox.order(Order::Pause(Servers::All)).await.unwrap();
            let read = actix_web::rt::spawn(async move { reader.list().await });
            tokio::time::sleep(Duration::from_secs(4)).await;
            sandbox.order(Order::Resume(Servers::All)).await.unwrap();
            read.await.unwrap()
        });
        assert!(files.unwrap().unwrap().is_empty());
    }
}
