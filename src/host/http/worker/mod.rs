//! Each thread of the HTTP server has a [`Worker`], which does what all routes have in common. It
//! checks the sender, the limits and the parameters of a request, calls the handler, and completes
//! the response.

pub(crate) mod audit;
pub(crate) mod exchange;
pub(crate) mod memory;
mod redirect;
pub(crate) mod shared;

use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;

use actix_web::dev::Payload;
use actix_web::http::Method;
use actix_web::http::header::{
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, CACHE_CONTROL, HeaderMap,
    HeaderName, HeaderValue, VARY, X_CONTENT_TYPE_OPTIONS,
};
use actix_web::{HttpMessage, HttpRequest, HttpResponse};
use jangada_client::internal::api;
use shared::Shared;
use tokio::time::Instant;

use super::access::auth::AuthContext;
use super::message::etags::is_not_modified;
use super::message::response::without_body;
use super::problem::{Code, Problem};
use super::routes::file_paths::REFUSED_FILE_ROUTES;
use super::routes::find_cluster_route;
use super::routes::operation::{Call, Operation};
use super::routes::parameters::{IF_LOCK, IF_MATCH};
use super::server::{LocalFuture, Responder};

/// Handles the requests of one thread of the HTTP server.
pub struct Worker {
    /// The limits and the state that all workers share.
    pub shared: Arc<Shared>,
    /// Caches the bootstrap ID as a header value, once the server knows it. The ID distinguishes
    /// two clusters that were bootstrapped with the same configuration, and never changes.
    founding: OnceCell<HeaderValue>,
}

/// A client sends this header to ask for the HTTP addresses of all members, and the response lists
/// them in the same header.
const SERVERS: HeaderName = HeaderName::from_static(api::SERVERS);
const BOOTSTRAP_ID: HeaderName = HeaderName::from_static("x-jangada-founding");

impl Worker {
    /// Creates a worker on the thread that will use it.
    pub fn new(shared: Arc<Shared>) -> Self {
        Self { shared, founding: OnceCell::new() }
    }

    /// Answers a request that matches none of the routes that the state machine adds.
    pub async fn answer_for_cluster(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> HttpResponse {
        let method = request.method().as_str();
        let path = request.uri().path();

        // A server with a custom state machine explains that it has no file API.
        if let Some(machine) = self.shared.config.machine
            && let Some(found) = REFUSED_FILE_ROUTES.find(method, path, request.query_string())
        {
            let operation = found.as_ref().ok().map(|(route, _)| &route.operation);
            let refuse = async |auth: &AuthContext| {
                // A wrong method or a malformed name gets the same error as at a file server.
                found?;
                auth.check_rate(&self.shared)?;
                Err(Problem::other_machine(machine.as_str()))
            };
            return self.respond(request, operation, refuse).await;
        }

        // Everything else is a cluster route, or an unknown path.
        let route = find_cluster_route(method, path);
        let operation = route.as_ref().ok().map(|route| &route.operation);
        let handle = async |auth: &AuthContext| {
            (route?.handler)(self, Call { request, payload, auth }).await
        };
        self.respond(request, operation, handle).await
    }

    /// Checks a request, lets `handle` respond to it, and adds the headers that every response has.
    ///
    /// `operation` describes the request's route, and so determines the checks. It is `None` if
    /// routing has failed, and `handle` must then return the routing error.
    pub async fn respond(
        &self,
        request: &HttpRequest,
        operation: Option<&Operation>,
        handle: impl AsyncFnOnce(&AuthContext) -> Result<HttpResponse, Problem>,
    ) -> HttpResponse {
        let began = Instant::now();
        // Count the request as in flight. The guard also ends the count if the client disconnects,
        // which drops this future.
        let _in_flight = self.shared.begin(request);
        let label = operation.map_or("none", |operation| operation.name);

        // Identify the sender, and begin the audit record of an administrative request.
        let auth = AuthContext::from_request(request, operation, &self.shared);
        let origin = auth.as_ref().ok().and_then(|auth| auth.origin.clone());
        let mut audit_record = match (&auth, operation) {
            (Ok(auth), Some(operation)) => self.begin_act(request, operation, auth),
            _ => None,
        };

        // Run the checks and the handler. `handle` is called only if the request passes the checks,
        // so wrap it to record that.
        let mut is_authorized = false;
        let handle = async |auth: &AuthContext| {
            is_authorized = true;
            handle(auth).await
        };
        let answer = match auth {
            Ok(auth) if auth.is_preflight(request) => Ok(auth.preflight()),
            Ok(auth) => self.check_and_handle(request, operation, &auth, handle).await,
            Err(refused) => Err(refused),
        };
        let mut response = match answer {
            Ok(response) => response,
            Err(problem) => self.with_known_leader(problem).response(),
        };
        if let Some(audit_record) = &mut audit_record {
            audit_record.status = Some(response.status().as_u16());
        }

        // Add the members' addresses if the client has asked for them. They are not public, so the
        // request must have been authorized for a route that needs a role.
        let needs_role = operation.is_some_and(|operation| operation.role.is_some());
        if request.headers().contains_key(SERVERS)
            && is_authorized
            && needs_role
            && let Ok(members) = self.shared.admin.http_addresses().join(",").try_into()
        {
            response.headers_mut().insert(SERVERS, members);
        }
        insert_common_headers(response.headers_mut(), origin);
        if let Some(founding) = self.bootstrap_id_header() {
            response.headers_mut().insert(BOOTSTRAP_ID, founding);
        }

        self.shared.close_if_needed(request, &mut response);
        self.shared.metrics.record(label, response.status().as_u16(), began.elapsed());
        match *request.method() {
            Method::HEAD => without_body(response),
            _ => response,
        }
    }

    /// Checks the sender's rights, the limits and the parameters of a request, then calls `handle`.
    async fn check_and_handle(
        &self,
        request: &HttpRequest,
        operation: Option<&Operation>,
        auth: &AuthContext,
        handle: impl AsyncFnOnce(&AuthContext) -> Result<HttpResponse, Problem>,
    ) -> Result<HttpResponse, Problem> {
        // If routing has failed, there is nothing to check, and `handle` returns the routing error.
        let Some(operation) = operation else { return handle(auth).await };
        auth.authorize(operation, &self.shared)
            .inspect_err(|_| auth.log_refusal(request, &self.shared))?;

        // Attach the token to the request if the handler needs it. A request other than `GET` needs
        // it to record the author of its change. Any request needs a token that has a scope, which
        // limits the request to the files with certain name prefixes.
        if let Some(token) = &auth.token
            && (operation.method != "GET" || token.scope().is_some())
        {
            request.extensions_mut().insert(Arc::clone(token));
        }

        // Monitoring is exempt from the limits, so that it works on an overloaded server.
        let _permit;
        if !operation.is_monitoring {
            auth.check_rate(&self.shared)?;
            _permit = self.shared.acquire_request()?;

            // A route that lists a conditional header as a parameter evaluates it in its handler.
            // For the other routes, evaluate `If-Match` and `If-None-Match` here, and refuse
            // `If-Lock`, which makes a request depend on holding a lock.
            if !operation.takes(&IF_MATCH) && is_not_modified(request)? {
                return Ok(HttpResponse::NotModified().finish());
            }
            if !operation.takes(&IF_LOCK) && request.headers().contains_key(IF_LOCK.name) {
                let detail = "`If-Lock` is only for locks and for changes of files";
                return Err(Problem::new(Code::BadHeader, detail));
            }
        }

        operation.check_query(request.query_string())?;
        handle(auth).await
    }

    fn bootstrap_id_header(&self) -> Option<HeaderValue> {
        let id = self.shared.admin.founding()?;
        let header = || id.to_string().try_into().expect("invariant: a uuid is visible ASCII");
        Some(self.founding.get_or_init(header).clone())
    }
}

impl Responder for Worker {
    fn answer(
        self: Rc<Self>,
        request: HttpRequest,
        payload: Payload,
    ) -> LocalFuture<'static, HttpResponse> {
        Box::pin(async move { self.answer_for_cluster(&request, payload).await })
    }
}

/// Adds the headers that every response has. For a cross-origin request, `origin` is its allowed
/// origin, and the CORS headers are added too.
fn insert_common_headers(headers: &mut HeaderMap, origin: Option<HeaderValue>) {
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if !headers.contains_key(CACHE_CONTROL) {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    }
    if let Some(origin) = origin {
        // The response headers that a cross-origin page may read.
        const EXPOSED: &str = "accept-ranges, content-range, etag, location, retry-after, \
                               x-jangada-revision, x-jangada-index, x-jangada-hash, \
                               x-jangada-body-hash, x-jangada-modified, x-jangada-mode, \
                               x-jangada-parts, x-jangada-founding";

        // `Vary` keeps a cache from serving this response to another origin.
        headers.append(VARY, HeaderValue::from_static("origin"));
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED));
    }
}
