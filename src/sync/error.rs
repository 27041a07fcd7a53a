//! Constructs the errors of a folder transfer, and decides which of them abort the whole transfer.

use std::io;
use std::path::Path;

use jangada_client::{Error, Refusal};

/// Wraps an I/O error together with the path of the local file that caused it.
pub fn local_error(path: &Path, error: io::Error) -> Error {
    Error::Local { what: path.display().to_string(), error }
}

/// Returns whether all other files would fail with the same error. That is so if no server
/// responds, the client is not authorized, the cluster is full, the address is wrong, the client
/// has lost the lock that its writes depend on, or the cluster is too old.
pub fn affects_all_files(error: &Error) -> bool {
    match error {
        // A code that begins with `http_` means that the response is not from a jangada server, but
        // for example from a proxy. Status 413 (Content Too Large) affects only the large files.
        Error::Refused(refusal) if refusal.code.starts_with("http_") => refusal.status != 413,
        Error::Refused(refusal) if matches!(&*refusal.code, "lock_lost" | "needs_upgrade") => true,
        // Unauthorized, Forbidden, Misdirected Request and Insufficient Storage.
        Error::Refused(refusal) => [401, 403, 421, 507].contains(&refusal.status),
        Error::Local { .. } | Error::Damaged(_) | Error::Conflict(_) => false,
        _ => true,
    }
}

/// Returns the error for a folder that does not exist in the cluster.
pub fn nothing_below(prefix: &str) -> Error {
    absent(format!("the folder does not exist: no file's name begins with `{prefix}`"))
}

/// Returns the refusal that a server would give for a missing file.
pub fn absent(detail: String) -> Error {
    let code = "no_such_file".to_owned();
    Error::Refused(Refusal { status: 404, code, detail, retry_after: None })
}

/// Returns the error for a path that has changed in the destination since it was listed.
pub(crate) fn changed_meanwhile() -> Error {
    let reason = "somebody has changed this path in the destination since the command began, so \
         it was left unchanged; check it, and run the command again";
    Error::Conflict(reason.to_owned())
}
