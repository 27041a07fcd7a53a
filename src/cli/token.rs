//! `jangada token NAME ROLES --file FILE` generates a token for an HTTP client, and appends its
//! hash to the servers' token file. The subcommands manage tokens through a running cluster
//! instead.

use std::fs::OpenOptions;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Command};
use jangada::http::{Tokens, hash_token};
use jangada_host::internal::prelude::*;
use uuid::Uuid;

use super::bootstrap::file;
use super::remote::tokens::{TokenCommand, with_prefixes};
use super::{Outcome, failed};

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Option<TokenCommand>,
    #[command(flatten)]
    for_file: Option<ForFile>,
}

#[derive(Args)]
struct ForFile {
    /// The name of the token, for the logs
    name: String,
    /// The token's roles: any of read, write, admin, chaos, metrics (`read` includes metrics)
    #[arg(value_name = "ROLE,...")]
    roles: String,
    /// Limit the token to the files and locks whose names begin with this, such as `app/`; may be
    /// repeated
    #[arg(long = "prefix", value_name = "PREFIX")]
    prefixes: Vec<String>,
    /// The token file of the servers; the new token's name, roles and hash are added to it
    #[arg(long, value_parser = file())]
    file: PathBuf,
}

/// Removes the subcommands of `jangada token` if `--file` is given, so that a token can have the
/// same name as a subcommand.
pub(super) fn with_any_name(program: Command) -> Command {
    if !std::env::args_os()
        .any(|it| it == "--file" || it.as_encoded_bytes().starts_with(b"--file="))
    {
        return program;
    }
    program.mut_subcommand("token", |_| ForFile::augment_args(Command::new("token")))
}

pub(crate) fn run(Arguments { command, for_file }: Arguments) -> Outcome {
    let Some(ForFile { name, roles, prefixes, file }) = &for_file else {
        return Ok(command.expect("invariant: clap demands one of the two forms").run());
    };
    let failed = |why| failed(format!("jangada token: {why}"));
    check_is_no_command(name, roles, file).map_err(failed)?;
    let token = generate(name, &with_prefixes(roles, prefixes), file).map_err(failed)?;
    if roles == "admin" {
        super::print_error(&format!("created the token `{name}` with the role `admin`"));
    }
    writeln!(io::stdout(), "{token}").map_err(|error| {
        let file = file.display();
        failed(format!(
            "cannot write to standard output: {error}; the token is lost: remove `{name}` from \
             {file}"
        ))
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Rejects arguments that look like a subcommand with `--file`. For example, `token revoke admin
/// --file FILE` would create a token with the name `revoke` and the role `admin`. A name after `--`
/// is always accepted.
fn check_is_no_command(name: &str, roles: &str, file: &Path) -> Result<(), String> {
    // Could the second argument be meant as the name of a token, and not as roles?
    let lines = if file.is_file() {
        jangada_text::read(file, Tokens::MAX_FILE_BYTES).unwrap_or_default()
    } else {
        String::new()
    };
    let is_in_file = lines.lines().any(|line| jangada_text::words(line).next() == Some(roles));
    let are_roles = Tokens::parse(&format!("name {roles} {}", hash_token("any"))).is_ok();
    let may_be_name = is_in_file || roles == "admin" || !are_roles;

    // The first argument `revoke` is always rejected, and other verbs only before a possible name.
    let is_escaped = std::env::args_os().take_while(|it| it != name).any(|it| it == "--");
    let verb = name.to_ascii_lowercase();
    if is_escaped || (verb != "revoke" && !may_be_name) {
        return Ok(());
    }

    let is_misspelled = verb.contains('v')
        && jangada_script::internal::nearest(&verb, ["revoke"].into_iter()).is_some();
    let meant = if is_misspelled { "revoke" } else { verb.as_str() };
    let path = file.display();
    let advice = match meant {
        "list" | "ls" | "show" => "run `jangada token list` without --file".to_owned(),
        "revoke" | "remove" | "delete" | "rm" | "del" | "drop" | "disable" => format!(
            "to revoke `{roles}`, run `jangada token revoke {roles}` without --file, or delete its \
             line from {path} on every server"
        ),
        "create" | "add" | "new" | "rotate" | "renew" => {
            format!("to add `{roles}`, run `jangada token {roles} ROLE,... --file {path}`")
        }
        _ => return Ok(()),
    };
    Err(format!(
        "nothing was changed, because `{name}` would be the name of a new token: {advice}. If you mean \
         that name, run `jangada token --file {path} -- {name} ROLE,...`"
    ))
}

/// Generates a token, appends its line to the token file, and returns the token. Fails if the line
/// would make the file invalid.
pub(super) fn generate(name: &str, roles: &str, file: &Path) -> Result<String, String> {
    // Servers would parse the line as a comment, or with too many words.
    if name.starts_with('#') || !jangada_text::words(name).eq([name]) {
        return Err(format!(
            "`{name}` cannot be the name of a token: use one word that does not begin with `#`"
        ));
    }
    if jangada_text::is_standard(file) {
        return Err(
            "--file cannot be `-`, because the token is printed to standard output: name the \
             servers' token file"
                .to_owned(),
        );
    }
    let token = format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple());
    // Convert roles to lower case, but not an item with `=`: a name prefix is case-sensitive.
    let normalize =
        |it: &str| if it.contains('=') { it.to_owned() } else { it.to_ascii_lowercase() };
    let roles = Vec::from_iter(jangada_text::list(roles).map(normalize)).join(",");
    let line = format!("{name} {roles} {}\n", hash_token(&token));
    // The line is checked first, so that an invalid one does not create the file.
    Tokens::parse(&line)?;
    append(file, &line).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(token)
}

/// Durably adds a line to a token file: the token is handed out next, and must not be lost.
fn append(path: &Path, line: &str) -> io::Result<()> {
    let mut file =
        OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }

    // The file lock keeps another process from adding the same name. A failure is ignored, because
    // some network file systems have no locks.
    let _ = file.lock();

    // Check that the file stays valid with the new line.
    let mut bytes = Vec::new();
    (&file).take(Tokens::MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    let there = jangada_text::read_from(&bytes[..], Tokens::MAX_FILE_BYTES)?;
    if bytes.contains(&0) {
        return Err(io::Error::other(
            "cannot append to a token file in UTF-16: save the file as UTF-8",
        ));
    }
    Tokens::parse(&format!("{there}{line}")).map_err(io::Error::other)?;

    let begin = if bytes.last().is_none_or(|last| *last == b'\n') { "" } else { "\n" };
    let written = file.write_all(format!("{begin}{line}").as_bytes());
    if let Err(error) = written {
        // Remove a partial line, because servers would refuse the whole file.
        let _ = file.set_len(bytes.len() as u64);
        return Err(error);
    }
    file.sync_all()?;
    jangada_text::internal::sync_parent(&path.canonicalize()?)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    #[test]
    fn no_subcommand_or_alias_is_taken_for_the_name_of_a_new_admin_token() {
        let program = crate::cli::command();
        for command in program.find_subcommand("token").unwrap().get_subcommands() {
            for name in command.get_all_aliases().chain([command.get_name()]) {
                let checked = super::check_is_no_command(name, "admin", Path::new("missing"));
                assert!(checked.is_err(), "{name}");
            }
        }
    }
}
