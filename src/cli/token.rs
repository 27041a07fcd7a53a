//! `jangada token NAME ROLES --file FILE` generates a token for an HTTP client, and appends its
//! hash to the servers' token file. That form needs no running cluster, and is implemented here.
//!
//! `jangada token` also has subcommands, such as `list` and `revoke`. They manage tokens through a
//! running cluster, and are implemented in `remote::tokens`.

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
    let has_file_flag = std::env::args_os()
        .any(|word| word == "--file" || word.as_encoded_bytes().starts_with(b"--file="));
    if !has_file_flag {
        return program;
    }
    program.mut_subcommand("token", |_| ForFile::augment_args(Command::new("token")))
}

/// Runs a subcommand, or else adds a new token to the token file and prints the token.
pub(crate) fn run(Arguments { command, for_file }: Arguments) -> Outcome {
    let Some(ForFile { name, roles, prefixes, file }) = &for_file else {
        return Ok(command.expect("invariant: clap demands one of the two forms").run());
    };

    let failed = |why| failed(format!("jangada token: {why}"));
    reject_mistaken_subcommand(name, roles, file).map_err(failed)?;
    let token = generate(name, &with_prefixes(roles, prefixes), file).map_err(failed)?;
    // In `jangada token WORD admin`, the user may have meant `admin` as the name of a token, so say
    // how the arguments were understood.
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
fn reject_mistaken_subcommand(name: &str, roles: &str, file: &Path) -> Result<(), String> {
    // If the user meant a subcommand, the second argument is the name of a token. That is plausible
    // if the file has a token with that name, if it is `admin`, or if it is not a list of roles.
    let file_text = if file.is_file() {
        jangada_text::read(file, Tokens::MAX_FILE_BYTES).unwrap_or_default()
    } else {
        String::new()
    };
    let names_existing_token =
        file_text.lines().any(|line| jangada_text::words(line).next() == Some(roles));
    let parses_as_roles = Tokens::parse(&format!("name {roles} {}", hash_token("any"))).is_ok();
    let may_be_token_name = names_existing_token || roles == "admin" || !parses_as_roles;

    // `revoke` as the first argument is rejected whatever follows it. Other verbs, such as `list`,
    // are rejected only if the second argument may be the name of a token.
    let is_escaped = std::env::args_os().take_while(|word| word != name).any(|word| word == "--");
    let verb = name.to_ascii_lowercase();
    if is_escaped || (verb != "revoke" && !may_be_token_name) {
        return Ok(());
    }

    // Suggest the command that the user probably meant. A word that is no known verb is accepted.
    // `nearest` tolerates a typo or two. Requiring a `v` keeps an ordinary name, such as `remote`,
    // from counting as a typo of `revoke`.
    let is_misspelled_revoke = verb.contains('v')
        && jangada_script::internal::nearest(&verb, ["revoke"].into_iter()).is_some();
    let intended_verb = if is_misspelled_revoke { "revoke" } else { verb.as_str() };
    let path = file.display();
    let advice = match intended_verb {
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
    // The name is the first word of a line in the token file. Servers would read that line as a
    // comment if the name began with `#`, and would find too many words if the name had a space.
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
    // Convert the roles to lower case. Leave an item with `=`, such as `prefix=App/`, unchanged,
    // because name prefixes are case-sensitive.
    let normalize =
        |item: &str| if item.contains('=') { item.to_owned() } else { item.to_ascii_lowercase() };
    let roles = Vec::from_iter(jangada_text::list(roles).map(normalize)).join(",");
    let line = format!("{name} {roles} {}\n", hash_token(&token));

    // Check the line before `append` creates the file, so that an invalid line leaves no empty
    // file.
    Tokens::parse(&line)?;
    append(file, &line).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(token)
}

/// Appends a line to a token file, and syncs the file. The user receives the token right
/// afterwards, so the line must survive a crash.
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
    let existing_text = jangada_text::read_from(&bytes[..], Tokens::MAX_FILE_BYTES)?;
    // `read_from` also decodes UTF-16, but the new line is in UTF-8. Zero bytes reveal UTF-16.
    if bytes.contains(&0) {
        return Err(io::Error::other(
            "cannot append to a token file in UTF-16: save the file as UTF-8",
        ));
    }
    Tokens::parse(&format!("{existing_text}{line}")).map_err(io::Error::other)?;

    // Append the line. If the file's last line lacks its newline, add that first.
    let separator = if bytes.last().is_none_or(|last| *last == b'\n') { "" } else { "\n" };
    let written = file.write_all(format!("{separator}{line}").as_bytes());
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
                let checked =
                    super::reject_mistaken_subcommand(name, "admin", Path::new("missing"));
                assert!(checked.is_err(), "{name}");
            }
        }
    }
}
