//! The S3 port answers health checks without credentials, because it is often the only port that a
//! container publishes. MinIO's paths work too, so that existing checks need no change.

use actix_web::http::header::{AUTHORIZATION, HOST};
use actix_web::{HttpRequest, HttpResponse};
use jangada_host::internal::{Admin, Code, Problem, health};

/// Responds to a health check. Returns `None` for any other request, including an S3 request that
/// happens to have the path of a health check.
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
    if is_s3_request(request, domains) {
        return None;
    }

    if request.query_string().contains("maintenance=true") {
        // With this parameter, the caller asks whether the server can be stopped without an outage.
        // These checks cannot tell, so refuse the request: MinIO's users would take a 200 for a
        // yes.
        let detail = "`maintenance` is not supported: use `jangada doctor` before a restart";
        return Some(Problem::new(Code::PreconditionFailed, detail).response());
    }
    Some(health(check(admin)).unwrap_or_else(|problem| problem.response()))
}

/// Returns whether a request with the path of a health check is really meant for a bucket or an
/// object, such as a bucket that is called `livez`.
fn is_s3_request(request: &HttpRequest, domains: &[String]) -> bool {
    let query = request.query_string();
    let is_signed = query.contains("Signature=")
        || request.headers().get(AUTHORIZATION).is_some_and(|it| it.as_bytes().starts_with(b"AWS"));

    // Only MinIO's health checks have query parameters.
    let has_s3_parameters = !query.is_empty() && !request.path().starts_with("/minio/");

    // A virtual-hosted-style request names its bucket in the host name, as in `BUCKET.DOMAIN`.
    let host_and_port =
        request.headers().get(HOST).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let host = host_and_port
        .split(':')
        .next()
        .unwrap_or_default()
        .trim_end_matches('.')
        .to_ascii_lowercase();
    let has_bucket_in_host =
        !domains.contains(&host) && domains.iter().any(|it| host.ends_with(&format!(".{it}")));

    !request.method().is_safe() || is_signed || has_s3_parameters || has_bucket_in_host
}
