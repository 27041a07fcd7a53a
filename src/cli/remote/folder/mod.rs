//! Transfers whole folders, for `jangada sync`, `put -r`, `get -r` and `cp -r`. The folder that the
//! user has named is called the *top*. In the cluster, a folder's own attributes are kept in its
//! *marker*, an empty file whose name ends in `/`.
//!
//! Each command reads its source and its destination into a [`Side`], and hands both to
//! [`transfer`]. `plan` compares them, and `run` orders the steps, which a [`LocalFolder`] or a
//! [`StoredFolder`] carries out. Every step first checks that the destination still has what the
//! plan has seen there. The [`Report`] accounts for all that is done, skipped or has failed.

mod local;
mod plan;
mod report;
mod run;
mod side;
mod spelling;
mod stored;
mod walk;

use std::io;
use std::path::Path;

use jangada::actors::Consistency;
use jangada::client::{Client, Error, Refusal};
use jangada::files::FileName;

pub(crate) use self::local::LocalFolder;
pub(crate) use self::plan::Compare;
pub(crate) use self::report::{Action, Report};
pub(crate) use self::run::{Route, Settings, transfer};
pub(crate) use self::side::{Reason, Side};
pub(crate) use self::stored::StoredFolder;
pub(crate) use self::walk::{walk, walk_along};
use super::Failure;

/// What to do if the name of a directory was given to a command that has `-r`.
pub(super) const USE_RECURSIVE: &str = "use -r for the files in it";

/// The error about a local file.
pub(super) fn local_error(path: &Path, error: io::Error) -> Error {
    Error::Local { what: path.display().to_string(), error }
}

/// Whether other files would fail for the same reason: no server answers, accepts the client or has
/// space, the address is wrong, the lock is lost, or the cluster is too old.
pub(super) fn affects_all_files(error: &Error) -> bool {
    match error {
        // This refusal is not from a jangada server. A proxy may refuse just the files that are too
        // large for it.
        Error::Refused(refusal) if refusal.code.starts_with("http_") => refusal.status != 413,
        Error::Refused(refusal) if matches!(&*refusal.code, "lock_lost" | "needs_upgrade") => true,
        Error::Refused(refusal) => [401, 403, 421, 507].contains(&refusal.status),
        Error::Local { .. } | Error::Damaged(_) | Error::Conflict(_) => false,
        _ => true,
    }
}

pub(super) fn nothing_below(prefix: &str) -> Error {
    absent(format!("no file's name begins with `{prefix}`"))
}

/// Explains why a file was not found, and what to do, if its name is that of a directory. Otherwise
/// returns the same error.
pub(super) async fn explain_not_found(
    client: &Client,
    name: &str,
    error: Error,
    advice: &str,
) -> Error {
    if !["no_such_file", "bad_name"].contains(&error.code()) {
        return error;
    }
    let prefix = format!("{}/", name.trim_end_matches('/'));
    // A stale read is enough, and works without a leader.
    match client.list(&prefix, Consistency::Stale).next().await {
        Ok(files) if !files.is_empty() => absent(format!("`{name}` is a folder: {advice}")),
        _ => error,
    }
}

pub(super) fn absent(detail: String) -> Error {
    let code = "no_such_file".to_owned();
    Error::Refused(Refusal { status: 404, code, detail, retry_after: None })
}

/// The prefix of the names of all files in a directory.
pub(super) fn prefix(name: &str) -> Result<String, Failure> {
    let name = name.trim_end_matches('/');
    FileName::extended(name).map_err(|reason| {
        Failure::Usage(format!(
            "`{}` cannot be the name of a folder: {reason}",
            name.escape_debug()
        ))
    })?;
    Ok(format!("{name}/"))
}

/// The error if the destination no longer has what the plan has seen there.
pub(super) fn changed_meanwhile() -> Error {
    let reason = "somebody has changed it in the destination since the command began, so it is left \
                  as it is";
    Error::Conflict(reason.to_owned())
}
