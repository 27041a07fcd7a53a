//! `jangada bucket` creates, shows and deletes buckets, and changes their settings.
//!
//! This module also exports helpers with which other commands describe buckets. For example,
//! `jangada status` lists the buckets that have public access.

mod flags;
mod report;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use jangada::actors::Consistency;
use jangada::client::{Client, Error};
use jangada::files::{Bucket, BucketChange, BucketSettings, ByteSize, CorsRule};
use jangada_client::internal::api::is_bucket;
use serde_json::json;

use self::flags::{
    parse_name, parse_origin, parse_prefix, parse_quota, parse_rule, read_settings, unless_none,
};
pub(super) use self::report::{
    Written, describe_settings, expiry_of, now, print_effects, public_buckets, report_ended_buckets,
};
use self::report::{describe, effects_of_change, public, quota};
use super::limits::warn_if_tight;
use super::{ClientCommand, Failure, Screen, WithOptions, print_result};

/// Returns the rule for `--cors`. It exposes `Location`, because a web page that uploads a file
/// with a form finds the file's URL in that header.
fn cors_rule(origins: Vec<String>) -> CorsRule {
    let mut rule = CorsRule::for_origins(origins);
    rule.expose_headers.push("Location".to_owned());
    rule
}

#[derive(Subcommand)]
pub(crate) enum BucketCommand {
    /// Create a bucket if it does not exist, and apply the given settings.
    Create(WithOptions<Create>),
    /// Change the settings of a bucket.
    Set(WithOptions<Set>),
    /// Show the size and the settings of a bucket.
    Show(WithOptions<Show>),
    /// List the buckets, with their sizes and public access.
    #[command(visible_alias = "ls")]
    List(WithOptions<List>),
    /// Delete an empty bucket, with its settings and its unfinished uploads.
    #[command(visible_aliases = ["remove", "rm"])]
    Delete(WithOptions<Delete>),
}

#[derive(Args)]
pub(crate) struct Create {
    #[command(flatten)]
    set: Set,
}

#[derive(Args)]
pub(crate) struct Set {
    /// The bucket
    #[arg(value_parser = parse_name)]
    name: String,
    /// Allow anonymous S3 reads of files with this prefix, or of all files with '*'; may be
    /// repeated
    #[arg(long, value_name = "PREFIX", value_parser = parse_prefix)]
    public: Option<Vec<String>>,
    /// Allow anonymous S3 listing of names with this prefix; may be repeated
    #[arg(long, value_name = "PREFIX", value_parser = parse_prefix)]
    public_list: Option<Vec<String>>,
    /// Allow anonymous reads of files that have the ACL `public-read`
    #[arg(long)]
    public_acls: bool,
    /// Remove all public access, except what this command grants
    #[arg(long)]
    private: bool,
    /// Allow cross-origin (CORS) requests from these origins, or `none`
    #[arg(long, value_name = "ORIGIN,...")]
    cors: Option<Vec<String>>,
    /// Set a lifecycle rule: delete files this many days after their modification time, which
    /// `put -p` and `sync` copy from the local file; `none` removes all rules; may be repeated
    #[arg(long, value_name = "[PREFIX=]DAYS")]
    expire: Option<Vec<String>>,
    /// Limit the total size of the bucket's files and unfinished uploads, such as `50GiB`, or
    /// `none`
    #[arg(long, value_name = "SIZE", value_parser = parse_quota)]
    quota: Option<u64>,
    /// Read settings from this file, in the format of `bucket show -o json`; flags override them
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    // The change that `--from` and the other flags describe together. `prepare` fills it in.
    #[arg(skip)]
    change: Box<BucketChange>,
}

#[derive(Args)]
pub(crate) struct Show {
    /// The bucket
    #[arg(value_parser = parse_name)]
    name: String,
}

#[derive(Args)]
pub(crate) struct List {}

#[derive(Args)]
pub(crate) struct Delete {
    /// The bucket
    #[arg(value_parser = parse_name)]
    name: String,
}

impl BucketCommand {
    pub(super) fn run(self) -> ExitCode {
        match self {
            Self::Create(command) => command.run(),
            Self::Set(command) => command.run(),
            Self::Show(command) => command.run(),
            Self::List(command) => command.run(),
            Self::Delete(command) => command.run(),
        }
    }
}

impl Set {
    /// Shows the bucket after a change. Reading the bucket can fail, for example if the token may
    /// not read it. That does not fail the command, because the change has already been made.
    async fn report(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let bucket = match client.bucket_details(&self.name).await {
            Ok(bucket) if screen.is_json() => return Ok(screen.print_json(&bucket)?),
            Ok(bucket) => bucket,
            Err(error) => {
                return Ok(screen.show(
                    &json!({ "name": self.name }),
                    format!("the settings were applied, but the bucket cannot be shown: {error}"),
                )?);
            }
        };
        for line in &describe(&bucket) {
            screen.say(line);
        }

        // Point out likely mistakes: a prefix that repeats the bucket's name, a prefix that looks
        // like a list or a boolean (`--public true`), and a quota that leaves no room for writes.
        let BucketSettings { public_read, public_list, expiry, .. } = &bucket.settings;
        let name = &self.name;
        let mut prefixes =
            public_read.iter().chain(public_list).chain(expiry.iter().map(|rule| &rule.prefix));
        if let Some(prefix) = prefixes.find(|prefix| prefix.starts_with(&format!("{name}/"))) {
            screen.say(format!(
                "prefixes are relative to the bucket, so `{prefix}` means {name}/{prefix}"
            ));
        }
        let mut given_prefixes = self.public.iter().chain(&self.public_list).flatten();
        if let Some(prefix) =
            given_prefixes.find(|it| it.contains([',', ' ']) || jangada_text::boolean(it).is_ok())
        {
            screen.say(format!(
                "`{prefix}` is one prefix: repeat the flag for several, or use '*' or --private"
            ));
        }
        // A quota of 0 stands for `--quota none`.
        if let Some(quota @ 1..) = self.quota {
            warn_if_tight("quota", quota, bucket.bytes);
        }
        Ok(())
    }

    /// Awaits `request`, which creates or configures the bucket. Then names the files that the new
    /// expiry rules delete, and shows the bucket. The files are looked up before the request,
    /// because the rules may delete them immediately.
    async fn apply(
        &self,
        client: &Client,
        screen: &Screen,
        request: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Failure> {
        let effects = match self.change.expiry.as_deref() {
            Some([_, ..]) => effects_of_change(client, &self.name, (*self.change).clone()).await,
            _ => Ok(Default::default()),
        };
        request.await?;
        match effects {
            // With `false`, `--quiet` suppresses the note on which files are public.
            Ok(effects) => print_effects(screen, &effects, false),
            // The bucket did not exist before, so it has no files to expire.
            Err(error) if error.code() == "no_such_file" => {}
            Err(_) => screen
                .say("files that have already expired under the new rules will be deleted now"),
        }
        self.report(client, screen).await
    }

    /// Combines the settings from the `--from` file and from the flags into one change.
    fn read_change(&self) -> Result<BucketChange, String> {
        let mut change = BucketChange::default();
        if let Some(path) = &self.from {
            change = read_settings(path)
                .map_err(|why| format!("{}: {why}", jangada_text::name(path)))?;
        }

        // The flags override the file. `--private` comes first, so that the other flags can grant
        // access again.
        if self.private {
            change.public_read = Some(Vec::new());
            change.public_list = Some(Vec::new());
            // Ignore the ACL `public-read` on files, and remove that ACL from the bucket itself.
            change.public_acls = Some(false);
            change.has_public_acl = Some(false);
        }
        change.public_read = self.public.clone().or(change.public_read);
        change.public_list = self.public_list.clone().or(change.public_list);
        if self.public_acls {
            change.public_acls = Some(true);
        }
        change.quota = self.quota.or(change.quota);
        if let Some(lists) = &self.cors {
            let origins = unless_none(lists).iter().flat_map(|list| jangada_text::list(list));
            let origins: Vec<_> = origins.map(parse_origin).collect::<Result<_, _>>()?;
            let rules =
                if unless_none(lists).is_empty() { Vec::new() } else { vec![cors_rule(origins)] };
            change.cors = Some(rules);
        }
        if let Some(rules) = &self.expire {
            change.expiry = Some(
                (1..)
                    .zip(unless_none(rules))
                    .map(|(position, rule)| parse_rule(position, rule))
                    .collect::<Result<_, _>>()?,
            );
        }

        // Validate the change locally, by applying it to the default settings.
        BucketSettings::default().changed(change.clone()).map_err(|refusal| refusal.to_string())?;
        Ok(change)
    }
}

impl ClientCommand for Set {
    fn reads_standard_input(&self) -> bool {
        self.from.as_deref().is_some_and(jangada_text::is_standard)
    }

    fn prepare(&mut self) -> Result<(), Failure> {
        *self.change = self.read_change().map_err(Failure::Usage)?;
        Ok(())
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        if *self.change == BucketChange::default() {
            return Err(Failure::Usage(
                "no setting was given: name a setting to change, such as --quota; see `jangada \
                 bucket set --help`"
                    .to_owned(),
            ));
        }
        self.apply(client, screen, client.configure_bucket(&self.name, &self.change)).await
    }
}

impl ClientCommand for Create {
    fn reads_standard_input(&self) -> bool {
        self.set.reads_standard_input()
    }

    fn prepare(&mut self) -> Result<(), Failure> {
        if !is_bucket(&self.set.name) {
            let why =
                "a bucket name must consist of 3 to 63 lowercase letters, digits, `-` and `.`";
            return Err(Failure::Usage(why.to_owned()));
        }
        self.set.prepare()
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let creation = client.create_bucket_with(&self.set.name, &self.set.change);
        self.set.apply(client, screen, creation).await
    }
}

impl ClientCommand for Show {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let bucket = client.bucket_details(&self.name).await?;
        if screen.is_json() {
            return Ok(screen.print_json(&bucket)?);
        }
        Ok(print_result((describe(&bucket).join("\n") + "\n").as_bytes())?)
    }
}

impl ClientCommand for List {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let configured = client.configured_buckets(Consistency::Linearizable).await?;
        let mut buckets: BTreeMap<_, _> =
            configured.into_iter().map(|it| (it.name.clone(), it)).collect();

        // Add the buckets that have no settings: every top-level folder with a valid bucket name.
        let mut top_level = client.list_level("", Consistency::Linearizable);
        while let Some(page) = top_level.next_page().await? {
            for name in page.folders.iter().map(|folder| folder.trim_end_matches('/')) {
                if is_bucket(name) && !buckets.contains_key(name) {
                    match client.bucket_details(name).await {
                        // Skip a bucket that cannot be read, as when the token's scope covers only
                        // a part of it.
                        Err(error) if matches!(error.code(), "no_such_file" | "forbidden") => {}
                        found => {
                            buckets.insert(name.to_owned(), found?);
                        }
                    }
                }
            }
        }

        if screen.is_json() {
            return Ok(buckets.values().try_for_each(|bucket| screen.print_json(bucket))?);
        }

        let row = |Bucket { name, files, bytes, settings, .. }| {
            vec![
                name,
                files.to_string(),
                ByteSize(bytes).to_string(),
                quota(&settings),
                public(&settings),
            ]
        };
        Ok(screen.print_table(
            &["NAME", "FILES", "SIZE", "QUOTA", "PUBLIC"],
            buckets.into_values().map(row).collect(),
        )?)
    }
}

impl ClientCommand for Delete {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        client.delete_bucket(&self.name).await?;
        Ok(screen
            .show(&json!({ "name": self.name }), format!("deleted the bucket {}", self.name))?)
    }
}
