//! Validates the names of stored folders, and improves the error message when a user passes a
//! folder to a command that expects a file.

use jangada::actors::Consistency;
use jangada::client::{Client, Error};
use jangada::files::FileName;
use jangada_sync::internal::absent;

use super::Failure;

/// The advice for a user who has given a folder to a command that has the flag `-r`.
pub(super) const USE_RECURSIVE: &str = "use -r for the files in it";

/// If `error` says that the file `name` was not found, and `name` is a folder, returns an error
/// that says so and includes `advice`. Otherwise returns `error` unchanged.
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
    // The listing only improves a message, so a stale read is enough. It works without a leader.
    match client.list(&prefix, Consistency::Stale).next().await {
        Ok(files) if !files.is_empty() => absent(format!("`{name}` is a folder: {advice}")),
        _ => error,
    }
}

/// Validates the name of a folder, and returns it with exactly one trailing `/`.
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
