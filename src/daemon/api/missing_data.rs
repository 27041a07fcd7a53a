//! Decides which requests the HTTP API serves while [the cluster's data is missing](MissingData),
//! as when all servers have started on empty disks. Only the requests of a restore are served then,
//! and those that prepare the cluster for a restore.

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

/// The operations of the file API that neither show nor change files, and that a restore may need. A
/// new access key is not among them: it would be gone once the volumes are mounted.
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

/// The operations with which a client up to release 0.1.2 plans a restore. Such a client does not
/// send the header [`RESTORE`]. After planning, it begins an upload named `RESTORE_MARKER`, after
/// which the server serves all requests.
const PLANNING: [&str; 3] = ["list", "buckets", "bucket"];
/// The response header that carries the bootstrap ID.
const BOOTSTRAP_ID: &str = "x-jangada-founding";

impl FileApi {
    /// Answers a request at a server that may not serve files yet.
    ///
    /// An empty cluster does not know the tokens that the previous cluster created. So a 401
    /// response also explains that the data is missing, rather than only that the token is wrong.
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

        // An old client sends the same requests for a backup as for a restore, but a backup must
        // not save the empty store. Only a backup checks that the buckets have the same bootstrap
        // ID as the files, so removing that header stops just the backup.
        if may_be_backup && !missing_data.may_serve() {
            response.headers_mut().remove(BOOTSTRAP_ID);
        }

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

    /// Returns why a request is refused, if it is.
    async fn refusal(&self, missing_data: &MissingData, request: &HttpRequest) -> Option<Problem> {
        let _in_flight = self.shared.begin(request);
        let found = ROUTER.find(request.method().as_str(), request.path(), request.query_string());
        let operation = found.and_then(Result::ok).map(|(route, _)| &route.operation);

        // A request for a restore point must be refused, or a backup job would believe that all
        // data is archived.
        let asks_for_point = request.method() == Method::POST && request.path() == ARCHIVE;

        // Some requests pass without a verdict. The cluster's own routes (`None`) must work without
        // a leader, which is when they are needed most. With a leader, their changes wait for the
        // verdict only so that a revoked token cannot make one.
        let is_harmless = match operation {
            // A cluster at a low feature level cannot revoke tokens.
            Some(operation) => operation.name == "upgrade",
            None if asks_for_point => false,
            None => {
                request.method().is_safe()
                    || self.shared.config.tokens.is_none()
                    || self.shared.admin.leader().is_none()
            }
        };
        if is_harmless {
            return None;
        }

        let client = self.store.reader(Consistency::Linearizable);
        let verdict = missing_data.verdict(&client, preferred_wait(request)).await;
        let is_allowed = operation.map_or(!asks_for_point, |it| helps_restore(request, it));
        let code = match verdict {
            Verdict::Serve => return None,
            Verdict::Undecided | Verdict::Stuck(_) => Code::Unavailable,
            Verdict::Missing(_) if is_allowed => return None,
            // Clients do not retry after this code.
            Verdict::Missing(_) => Code::NotReady,
        };
        Some(Problem::new(code, verdict.explanation()))
    }
}

/// Whether a request belongs to a restore, or may be needed to prepare one.
fn helps_restore(request: &HttpRequest, operation: &Operation) -> bool {
    let leaves_marker = request.path().starts_with(&format!("{UPLOADS}/{RESTORE_MARKER}"));

    request.headers().contains_key(RESTORE)
        || ADMINISTRATION.contains(&operation.name)
        || leaves_marker
        || (is_up_to_0_1_2(request) && PLANNING.contains(&operation.name))
}
