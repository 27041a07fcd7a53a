//! Adjusts how clap treats the environment variables that stand in for flags, and formats the
//! variables that a command prints for a shell.

use std::borrow::Cow;
use std::ffi::OsStr;

use clap::error::{ContextKind, ContextValue};
use jangada::client::AccessKey;

/// Makes clap ignore the environment variables that are set but empty, in `command` and all its
/// subcommands. A server treats the variables for its settings in the same way.
pub(super) fn ignore_empty(command: clap::Command) -> clap::Command {
    let is_empty = |name: &OsStr| std::env::var_os(name).is_some_and(|value| value.is_empty());
    command
        .mut_args(|arg| {
            if arg.get_env().is_some_and(is_empty) { arg.env(None::<&'static str>) } else { arg }
        })
        .mut_subcommands(ignore_empty)
}

/// Makes an error name the environment variable that an invalid value came from, instead of a flag
/// that the user did not type.
pub(super) fn name_in_error(program: &clap::Command, mut error: clap::Error) -> clap::Error {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    // clap describes the argument as `--flag <VALUE>`, so the flag is the first word.
    let usage = context(ContextKind::InvalidArg);
    let value = context(ContextKind::InvalidValue);
    let flag = usage.split(' ').next().unwrap_or_default();

    let was_typed =
        std::env::args_os().any(|word| word.to_string_lossy().split('=').next() == Some(flag));
    if !was_typed
        && let Some(variable) = variable_for(program, flag.trim_start_matches('-'))
        && std::env::var_os(variable).is_some_and(|actual| actual == *value)
    {
        error.insert(ContextKind::InvalidArg, ContextValue::String(variable.display().to_string()));
    }
    error
}

/// Finds the environment variable for the long option `flag`, in `command` or its subcommands.
fn variable_for<'a>(command: &'a clap::Command, flag: &str) -> Option<&'a OsStr> {
    let argument = command.get_arguments().find(|arg| arg.get_long() == Some(flag));
    argument
        .and_then(clap::Arg::get_env)
        .or_else(|| command.get_subcommands().find_map(|subcommand| variable_for(subcommand, flag)))
}

/// Formats variables as `export` lines for a shell.
pub(super) fn exports(variables: &[(&str, String)]) -> String {
    variables.iter().map(|(name, value)| format!("export {name}={}\n", quote(value))).collect()
}

/// Returns the environment variables that give S3 clients a newly created access key.
pub(in crate::cli) fn s3_key_variables(key: &AccessKey) -> [(&'static str, String); 2] {
    let secret = key.secret.clone().unwrap_or_default();
    [("AWS_ACCESS_KEY_ID", key.id.clone()), ("AWS_SECRET_ACCESS_KEY", secret)]
}

/// Quotes `text`, if necessary, so that a POSIX shell reads it as one word.
pub(crate) fn quote(text: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/.,:_-+@".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.into()
    } else {
        format!("'{}'", text.replace('\'', r"'\''")).into()
    }
}
