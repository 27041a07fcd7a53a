//! The S3 port answers health checks without credentials, because it is often the only port that a
//! container publishes. MinIO's paths work too, so that existing checks need no change.

use actix_web::http::header::{AUTHORIZATION, HOST};
use actix_web::{HttpRequest, HttpResponse};
use jangada_host::internal::{Admin, Code, Problem, health};

/// Responds to a health check. A request that is signed, or that names a bucket in its host, is an
/// S3 request for the same path.
pub(super) fn respond(
    request: &HttpRequest,
    domains: &[String],
    admin: &dyn Admin,
) -> Option<HttpResponse> {
    let check = match request.path() {
        "/livez" | "/minio/health/live" => Admin::live,
        "/readyz"
        | "/minio/health/ready"
        | "/minio/health/cluster"
        | "/minio/health/cluster/read" => Admin::ready,
        _ => return None,
    };
    let host = request.headers().get(HOST).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let host =
        host.split(':').next().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
    let query = request.query_string();
    let is_s3 = !request.method().is_safe()
        || query.contains("Signature=")
        || !query.is_empty() && !request.path().starts_with("/minio/")
        || request.headers().get(AUTHORIZATION).is_some_and(|it| it.as_bytes().starts_with(b"AWS"))
        || !domains.contains(&host) && domains.iter().any(|it| host.ends_with(&format!(".{it}")));
    if !is_s3 && query.contains("maintenance=true") {
        // MinIO responds with 200 only if the server can be stopped without an outage.
        let detail = "`maintenance` is not supported: use `jangada doctor` before a restart";
        return Some(Problem::new(Code::PreconditionFailed, detail).response());
    }
    (!is_s3).then(|| health(check(admin)).unwrap_or_else(|problem| problem.response()))
}
