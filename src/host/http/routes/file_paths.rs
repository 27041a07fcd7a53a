//! Recognizes requests for the file API at a server of another state machine. Such a server tells
//! an authorized client what it replicates instead (409 `other_machine`), which helps more than a
//! 404. A test of the file server checks that this list covers its routes.

use super::operation::Operation;
use super::parameters::ANY;
use crate::http::access::tokens::Role;

/// Returns an operation with the name and the role that this request would have at a file server,
/// or `None` if it is no request of the file API. The operation accepts all parameters, and takes
/// no place among the requests in flight.
pub fn file_operation(method: &str, path: &str) -> Option<Operation> {
    let method = if method == "HEAD" { "GET" } else { method };
    let words: Vec<_> = path.strip_prefix("/v1/")?.split('/').collect();
    let name = match (method, &words[..]) {
        ("GET", ["files"]) => "list",
        ("GET", ["files", _, .., "stat"]) => "stat",
        ("GET", ["files", ..]) => "get",
        ("PUT", ["files", _, ..]) => "put",
        ("DELETE", ["files", _, ..]) => "delete",
        ("POST", ["files", _, .., "append"]) => "append",
        ("POST", ["files", _, .., "rename"]) => "rename",
        ("POST", ["copy", _, ..]) => "copy",
        ("PUT", ["attributes", _, ..]) => "set_attributes",
        ("POST", ["delete"]) => "delete_each",
        ("GET", ["uploads"]) => "uploads",
        ("POST", ["uploads", _, ..]) => "begin_upload",
        ("GET", ["upload", _, ..]) => "parts",
        ("PUT", ["upload", _, ..]) => "put_part",
        ("POST", ["upload", _, ..]) => "complete_upload",
        ("DELETE", ["upload", _, ..]) => "abort_upload",
        ("GET", ["locks", _, ..]) => "holder",
        ("PUT", ["locks", _, ..]) => "lock",
        ("POST", ["lock", "renew"]) => "renew",
        ("POST", ["lock", "release"]) => "release",
        ("GET", ["watch"]) => "watch",
        ("GET", ["cluster", "limits"]) => "limits",
        ("POST", ["cluster", "limits"]) => "set_limits",
        ("POST", ["cluster", "upgrade"]) => "upgrade",
        ("GET", ["keys"]) => "keys",
        ("POST", ["keys"]) => "create_key",
        ("DELETE", ["keys", _, ..]) => "revoke_key",
        _ => return None,
    };
    let role = Some(match (method, words[0]) {
        (_, "keys") | ("POST", "cluster") => Role::Admin,
        ("GET", _) => Role::Read,
        _ => Role::Write,
    });
    Some(Operation { name, role, is_monitoring: true, parameters: &[ANY], ..Operation::DEFAULT })
}
