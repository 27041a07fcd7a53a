//! Decides which requests the HTTP API serves while [the cluster's data is missing](MissingData),
//! as when all servers have started on empty disks. Only the requests of a restore are served then,
//! and those that prepare the cluster for a restore.
//!
//! A server that has started empty does not know at once whether data is missing. It must first
//! consult the leader and the archive. The result is its `Verdict`, for which most requests wait.

use std::rc::Rc;
use std::sync::Arc;

use actix_web::dev::Payload;
use actix_web::http::{Method, StatusCode};
use actix_web::{HttpRequest, HttpResponse};
use jangada_client::internal::api::{ARCHIVE, BUCKETS, RESTORE, RESTORE_MARKER, UPLOADS};
use jangada_engine::Consistency;
use jangada_host::internal::{Code, Operation, Problem, preferred_wait};

use super::FileApi;
use super::router::ROUTER;
use crate::api::headers::agent::is_up_to_0_1_2;
use crate::missing_data::{MissingData, Verdict};

/// The operations of the file API that neither show nor change files, and that a restore may need.
///
/// `create_key` is not among them. The data may be missing only because the servers' volumes are
/// not mounted, and a new access key would vanish once the operator mounts them.
const ADMINISTRATION: [&str; 16] = [
    "limits",
    "set_limits",
    "upgrade",
    "keys",
    "revoke_key",
    "tokens",
    "create_token",
    "revoke_token",
    "credentials",
    "restore_credentials",
    "revocations",
    "restore_revocations",
    "procedures",
    "update_procedure",
    "update_restore",
    "uploads",
];

/// The operations with which a client up to release 0.1.2 plans a restore.
///
/// Newer clients mark every request of a restore with the header [`RESTORE`]. An old client does
/// not, so these operations are allowed by name. After planning, it begins a placeholder upload
/// whose name starts with `RESTORE_MARKER`. That shows that a restore has begun, and from then on,
/// the server serves all requests.
const PLANNING: [&str; 3] = ["list", "buckets", "bucket"];
/// The response header that carries the bootstrap ID.
const BOOTSTRAP_ID: &str = "x-jangada-founding";

impl FileApi {
    /// Answers a request at a server that may not serve files yet.
    ///
    /// The request is either refused, or passed on to `answer`, whose response is then adjusted.
    pub(super) async fn answer_without_data(
        self: Rc<Self>,
        missing_data: Arc<MissingData>,
        request: HttpRequest,
        payload: Payload,
    ) -> HttpResponse {
        if let Some(problem) = self.refusal(&missing_data, &request).await {
            return self.worker.respond(&request, None, async |_| Err(problem)).await;
        }

        let has_body = request.method() != Method::HEAD;
        let may_be_backup = is_up_to_0_1_2(&request) && request.path() == BUCKETS;
        let mut response = Self::answer(self, request, payload).await;

        // An old client sends the same requests for a backup as for planning a restore. The restore
        // must work, but the backup must fail rather than save the empty store. Only a backup
        // checks that the list of buckets came with the same bootstrap ID as the list of files. So
        // removing that header makes the backup fail, and does not affect the restore.
        if may_be_backup && !missing_data.may_serve() {
            response.headers_mut().remove(BOOTSTRAP_ID);
        }

        // An empty cluster does not know the tokens that the previous cluster created. So a 401
        // response also explains that the data is missing, rather than only that the token is
        // wrong.
        match missing_data.problem() {
            Some(problem) if has_body && response.status() == StatusCode::UNAUTHORIZED => {
                let detail = format!(
                    "the token is missing, wrong or revoked, or is not in this server's token \
                     file. Besides, {problem}"
                );
                response.set_body(Problem::new(Code::Unauthorized, detail).response().into_body())
            }
            _ => response,
        }
    }

    /// Returns the problem with which a request is refused, or `None` if it may be served.
    async fn refusal(&self, missing_data: &MissingData, request: &HttpRequest) -> Option<Problem> {
        let _in_flight = self.shared.begin(request);
        let found = ROUTER.find(request.method().as_str(), request.path(), request.query_string());
        // `operation` is `None` if the request is not for the file API. It may then be for one of
        // the routes that administer the cluster itself.
        let operation = found.and_then(Result::ok).map(|(route, _)| &route.operation);

        // A request to create a restore point must be refused, or a backup job would believe that
        // all data is archived.
        let asks_for_point = request.method() == Method::POST && request.path() == ARCHIVE;

        // Some requests are served without waiting for the verdict.
        //
        // Reaching a verdict has a side effect that matters here. The archive has the data of an
        // earlier cluster, and the server revokes the tokens that this earlier cluster had revoked.
        let skips_verdict = match operation {
            // Revoking tokens needs a high enough feature level. If `upgrade` waited for the
            // verdict, a cluster at a lower level could never reach one.
            Some(operation) => operation.name == "upgrade",
            None if asks_for_point => false,
            // A request for one of the cluster's own routes waits only so that a revoked token
            // cannot make a change. So it need not wait if it is a read, or if authentication is
            // off. It does not wait without a leader either, because that is when these routes are
            // needed most.
            None => {
                request.method().is_safe()
                    || self.shared.config.tokens.is_none()
                    || self.shared.admin.leader().is_none()
            }
        };
        if skips_verdict {
            return None;
        }

        let client = self.store.reader(Consistency::Linearizable);
        let verdict = missing_data.verdict(&client, preferred_wait(request)).await;
        let is_allowed_without_data = match operation {
            Some(operation) => helps_restore(request, operation),
            None => !asks_for_point,
        };
        let code = match verdict {
            Verdict::Serve => return None,
            Verdict::Undecided | Verdict::Stuck(_) => Code::Unavailable,
            Verdict::Missing(_) if is_allowed_without_data => return None,
            // Clients do not retry after this code.
            Verdict::Missing(_) => Code::NotReady,
        };
        Some(Problem::new(code, verdict.explanation()))
    }
}

/// Returns whether a request belongs to a restore, or may be needed to prepare one.
fn helps_restore(request: &HttpRequest, operation: &Operation) -> bool {
    let is_for_marker_upload = request.path().starts_with(&format!("{UPLOADS}/{RESTORE_MARKER}"));

    request.headers().contains_key(RESTORE)
        || ADMINISTRATION.contains(&operation.name)
        || is_for_marker_upload
        || (is_up_to_0_1_2(request) && PLANNING.contains(&operation.name))
}
