//! `jangada key` creates, lists and revokes the access keys with which S3 clients sign their
//! requests.

use clap::{ArgGroup, Args, Subcommand};
use jangada::client::{AccessKey, Client, KeyRequest};
use jangada_client::internal::prelude::*;
use serde_json::json;

use super::failure::{Failure, NOT_FOUND};
use super::{ClientCommand, Screen, WithOptions, print_error, print_result};
use crate::cli::variables::{exports, s3_key_variables};

#[derive(Subcommand)]
pub(crate) enum Key {
    /// Create an access key, and print its ID and secret as environment variables.
    Create(WithOptions<Create>),
    /// List the access keys, with their permissions.
    #[command(visible_alias = "ls")]
    List(WithOptions<List>),
    /// Revoke an access key, on all servers at once.
    #[command(visible_aliases = ["delete", "remove", "rm"])]
    Revoke(WithOptions<Revoke>),
}

#[derive(Args)]
#[command(group = ArgGroup::new("rights").required(true).multiple(true))]
pub(crate) struct Create {
    /// A name for the key, such as that of its user
    name: String,
    /// Buckets that the key may list and read
    #[arg(long, value_name = "BUCKET,...", group = "rights")]
    read: Vec<String>,
    /// Buckets that the key may list, read and write
    #[arg(long, value_name = "BUCKET,...", group = "rights")]
    write: Vec<String>,
    /// Buckets that the key may read, write, create, configure and delete
    #[arg(long, value_name = "BUCKET,...", group = "rights")]
    admin: Vec<String>,
}

#[derive(Args)]
pub(crate) struct List {}

#[derive(Args)]
pub(crate) struct Revoke {
    /// The key's name or ID
    key: String,
}

impl ClientCommand for Create {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let mut request = KeyRequest::new(&self.name);
        let split = |lists: &[String]| -> Vec<String> {
            lists.iter().flat_map(|list| jangada_text::list(list)).map(String::from).collect()
        };
        request.read = split(&self.read);
        request.write = split(&self.write);
        request.admin = split(&self.admin);
        request.check().map_err(Failure::Usage)?;

        let key = client.create_key(&request).await?;
        let printed = if screen.is_json() {
            screen.print_json(&key)
        } else {
            print_result(exports(&s3_key_variables(&key)).as_bytes())
        };
        if printed.is_err() {
            print_error(&format!(
                "jangada: the key was created but could not be printed, so the secret is lost: \
                 revoke the key `{}`, and create it again",
                key.name
            ));
        }

        // Point out the buckets of `--read` and `--write` that do not exist. The buckets of
        // `--admin` need no note, because the key can create them.
        for bucket in request.read.iter().chain(&request.write).filter(|it| *it != "*") {
            let details = client.bucket_details(bucket).await;
            if details.is_err_and(|it| it.code() == "no_such_file") && !screen.is_json() {
                screen.say(format!("jangada: the bucket `{bucket}` does not exist yet"));
            }
        }
        Ok(printed?)
    }
}

impl ClientCommand for List {
    fn only_prints(&self) -> bool {
        true
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let keys = client.keys().await?;
        if screen.is_json() {
            return Ok(keys.iter().try_for_each(|key| screen.print_json(key))?);
        }
        let row = |key: AccessKey| {
            let rights = [key.read, key.write, key.admin];
            let rights = rights.map(|it| if it.is_empty() { "-".into() } else { it.join(",") });
            [key.name, key.id].into_iter().chain(rights).collect()
        };
        let rows = keys.into_iter().map(row).collect();
        Ok(screen.print_table(&["NAME", "ID", "READ", "WRITE", "ADMIN"], rows)?)
    }
}

impl ClientCommand for Revoke {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let mut keys = client.keys().await?;
        // Several keys can have the same name, if they were created concurrently.
        keys.retain(|key| key.id == self.key || key.name == self.key);
        if keys.is_empty() {
            let key = self.key.escape_debug();
            print_error(&format!("jangada: there is no key `{key}`; see `jangada key list`"));
            return Err(Failure::AlreadyReported(NOT_FOUND));
        }
        for AccessKey { id, name, .. } in keys {
            client.revoke_key(&id).await?;
            screen.show(&json!({ "id": id, "name": name }), format!("revoked {name} ({id})"))?;
        }
        Ok(())
    }
}
