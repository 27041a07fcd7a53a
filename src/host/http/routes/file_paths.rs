//! Recognizes requests for the file API at a server of another state machine. Such a server tells
//! an authorized client what it replicates instead (409 `other_machine`), which helps more than a
//! 404. A test of the file server checks that this list covers its routes.

use super::operation::Operation;
use super::parameters::{ANY, IF_LOCK, IF_MATCH};
use crate::http::access::tokens::Role;

/// Returns an operation that needs the same role as this request would at a file server, and
/// accepts all parameters. Returns `None` if the path is not one of the file API.
pub fn file_operation(method: &str, path: &str) -> Option<Operation> {
    let reads = matches!(method, "GET" | "HEAD");
    let path = path.strip_prefix("/v1/")?;
    let role = match (path.split('/').next()?, path) {
        (
            "files" | "copy" | "attributes" | "delete" | "upload" | "uploads" | "lock" | "locks"
            | "watch",
            _,
        ) => {
            if reads {
                Role::Read
            } else {
                Role::Write
            }
        }
        (_, "cluster/limits") if reads => Role::Read,
        ("keys", _) | (_, "cluster/limits" | "cluster/upgrade") => Role::Admin,
        _ => return None,
    };
    let parameters = &[ANY, IF_MATCH, IF_LOCK];
    Some(Operation { name: "none", role: Some(role), parameters, ..Operation::DEFAULT })
}
