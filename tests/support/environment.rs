//! This module keeps the user's environment variables away from the programs that tests start.

use std::process::Command;

/// Removes the variables that change what jangada does or prints.
pub(crate) fn isolate(command: &mut Command) -> &mut Command {
    let names = std::env::vars_os().map(|(name, _)| name);
    for name in names.filter(|name| name.as_encoded_bytes().starts_with(b"JANGADA_")) {
        command.env_remove(name);
    }
    command.env_remove("RUST_LOG").env_remove("CLICOLOR_FORCE")
}
