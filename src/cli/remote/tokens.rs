//! `jangada token create`, `list` and `revoke` manage the tokens of a running cluster.

use std::process::ExitCode;

use clap::{Args, Subcommand, value_parser};
use jangada::client::{Client, TokenInfo};
use jangada::files::Timestamp;
use jangada_client::internal::api::attributes::format_time;
use jangada_client::internal::api::prefix_role;
use serde_json::json;

use super::{ClientCommand, Failure, Screen, WithOptions, print_error, print_result};

#[derive(Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token that all servers accept, and print it; it cannot be shown again.
    Create(WithOptions<Create>),
    /// List the tokens, with their roles.
    #[command(visible_alias = "ls")]
    List(WithOptions<List>),
    /// Revoke a token on all servers, even if it is defined in a token file.
    #[command(visible_aliases = ["delete", "remove", "rm"])]
    Revoke(WithOptions<Revoke>),
}

#[derive(Args)]
pub(crate) struct Create {
    /// A name for the token, under which its changes are recorded
    name: String,
    /// The token's roles: any of read, write, admin, chaos, metrics (`read` includes metrics)
    #[arg(value_name = "ROLE,...")]
    roles: String,
    /// Limit the token to the files and locks whose names begin with this, such as `app/`; may be
    /// repeated
    #[arg(long = "prefix", value_name = "PREFIX")]
    prefixes: Vec<String>,
    /// The token's rate limit, in requests per second at each server [default: the servers'
    /// `http-rate`]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    rate: Option<u32>,
}

#[derive(Args)]
pub(crate) struct List {}

#[derive(Args)]
pub(crate) struct Revoke {
    /// The name of the token
    name: String,
}

impl TokenCommand {
    pub(crate) fn run(self) -> ExitCode {
        match self {
            Self::Create(command) => command.run(),
            Self::List(command) => command.run(),
            Self::Revoke(command) => command.run(),
        }
    }
}

/// Appends an entry for each name prefix to the comma-separated list `roles`, which limits a token
/// to those prefixes. Warns of a prefix that was probably meant as a folder, but lacks the `/`.
pub(crate) fn with_prefixes(roles: &str, prefixes: &[String]) -> String {
    for prefix in prefixes.iter().filter(|it| !it.is_empty() && !it.ends_with(['/', '*'])) {
        let prefix = prefix.escape_debug();
        print_error(&format!(
            "jangada: the prefix `{prefix}` also matches names such as `{prefix}2/a`; for one \
             folder, use `{prefix}/`"
        ));
    }
    prefixes.iter().fold(roles.to_owned(), |list, prefix| format!("{list},{}", prefix_role(prefix)))
}

impl ClientCommand for Create {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let name = &self.name;
        let role_list = with_prefixes(&self.roles, &self.prefixes);
        let roles = Vec::from_iter(jangada_text::list(&role_list));
        let token = client.create_token(name, &roles, self.rate).await?;

        let printed = if screen.is_json() {
            screen.print_json(&json!({ "name": name, "token": token }))
        } else {
            print_result(format!("{token}\n").as_bytes())
        };
        if printed.is_err() {
            print_error(&format!(
                "jangada: the token was created but could not be printed, so it is lost: revoke \
                 `{name}`, and create it again"
            ));
        }
        Ok(printed?)
    }
}

impl ClientCommand for List {
    fn only_prints(&self) -> bool {
        true
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let tokens = client.tokens().await?;
        if screen.is_json() {
            return Ok(tokens.iter().try_for_each(|token| screen.print_json(token))?);
        }
        let row = |TokenInfo { name, roles, rate, created, .. }| {
            let rate = rate.map_or_else(|| "-".to_owned(), |rate| format!("{rate}/s"));
            let created = created
                .map(Timestamp::from_seconds)
                .map_or_else(|| "in the token file".to_owned(), format_time);
            vec![name, roles.join(","), rate, created]
        };
        Ok(screen.print_table(
            &["NAME", "ROLES", "RATE", "CREATED"],
            tokens.into_iter().map(row).collect(),
        )?)
    }
}

impl ClientCommand for Revoke {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        client.revoke_token(&self.name).await?;
        Ok(screen.show(&json!({ "name": self.name }), format!("revoked {}", self.name))?)
    }
}
