//! Recognizes requests for the file API at a server that runs a custom state machine. Such a server
//! has no files. It tells an authorized client which state machine it runs (409 `other_machine`),
//! which is more helpful than a 404. A test of the file server checks that this list covers its
//! routes.

use std::sync::LazyLock;

use super::file_router::FileRouter;
use super::operation::{Operation, Route};
use super::parameters::ANY;
use crate::http::access::roles::Role::{self, Admin, Read, Write};

/// The router for the file API's routes, without their handlers. It provides the name of a route,
/// for the metrics, and the role that a file server would require for it.
pub static REFUSED_FILE_ROUTES: LazyLock<FileRouter<()>> =
    LazyLock::new(|| FileRouter::new(ROUTES));

static ROUTES: &[Route<()>] = &[
    refused("PUT", "/v1/files/{name}", "put", Write),
    refused("GET", "/v1/files/{name}", "get", Read),
    refused("DELETE", "/v1/files/{name}", "delete", Write),
    refused("POST", "/v1/files/{name}/append", "append", Write),
    refused("POST", "/v1/files/{name}/rename", "rename", Write),
    refused("GET", "/v1/files/{name}/stat", "stat", Read),
    refused("GET", "/v1/files", "list", Read),
    refused("POST", "/v1/copy/{name}", "copy", Write),
    refused("PUT", "/v1/attributes/{name}", "set_attributes", Write),
    refused("POST", "/v1/delete", "delete_each", Write),
    refused("POST", "/v1/uploads/{name}", "begin_upload", Write),
    refused("GET", "/v1/uploads", "uploads", Read),
    refused("PUT", "/v1/upload/{id}/{name}", "put_part", Write),
    refused("GET", "/v1/upload/{id}/{name}", "parts", Read),
    refused("POST", "/v1/upload/{id}/{name}", "complete_upload", Write),
    refused("DELETE", "/v1/upload/{id}/{name}", "abort_upload", Write),
    refused("GET", "/v1/cluster/limits", "limits", Read),
    refused("POST", "/v1/cluster/limits", "set_limits", Admin),
    refused("PUT", "/v1/locks/{name}", "lock", Write),
    refused("GET", "/v1/locks/{name}", "holder", Read),
    refused("POST", "/v1/lock/renew", "renew", Write),
    refused("POST", "/v1/lock/release", "release", Write),
    refused("GET", "/v1/watch", "watch", Read),
    refused("POST", "/v1/cluster/upgrade", "upgrade", Admin),
    refused("GET", "/v1/keys", "keys", Admin),
    refused("POST", "/v1/keys", "create_key", Admin),
    refused("DELETE", "/v1/keys/{name}", "revoke_key", Admin),
    refused("GET", "/v1/tokens", "tokens", Admin),
    refused("POST", "/v1/tokens", "create_token", Admin),
    refused("DELETE", "/v1/tokens/{name}", "revoke_token", Admin),
    refused("GET", "/v1/credentials", "credentials", Admin),
    refused("POST", "/v1/credentials", "restore_credentials", Admin),
    refused("GET", "/v1/buckets", "buckets", Read),
    refused("GET", "/v1/buckets/{name}", "bucket", Read),
    refused("POST", "/v1/buckets/{name}", "configure_bucket", Admin),
    refused("DELETE", "/v1/buckets/{name}", "delete_bucket", Admin),
    refused("PUT", "/v1/tags/{name}", "set_tags", Write),
    refused("GET", "/v1/size", "folder_size", Read),
    refused("GET", "/v1/locks", "holders", Read),
    refused("GET", "/v1/overview", "overview", Read),
    refused("POST", "/v1/links", "link", Admin),
    refused("POST", "/v1/plan", "plan", Write),
    refused("GET", "/v1/procedures", "procedures", Read),
    refused("POST", "/v1/procedures", "update_procedure", Admin),
    refused("POST", "/v1/restores", "update_restore", Write),
    refused("GET", "/v1/revocations", "revocations", Admin),
    refused("POST", "/v1/revocations", "restore_revocations", Admin),
];

/// Returns a route without a handler. It accepts any query, and skips the usual checks of limits
/// and conditional headers, so that their errors do not hide `other_machine`.
const fn refused(
    method: &'static str,
    path: &'static str,
    name: &'static str,
    role: Role,
) -> Route<()> {
    let operation = Operation {
        name,
        method,
        path,
        role: Some(role),
        // This is not a monitoring route. The flag only serves to skip the checks of the limits
        // and of the conditional headers.
        is_monitoring: true,
        parameters: &[ANY],
        ..Operation::DEFAULT
    };
    Route { operation, handler: () }
}
