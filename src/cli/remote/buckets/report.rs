//! Describes a bucket's settings, and their effect on the files that a command writes.
//!
//! A bucket's settings can make files public, or delete them after some days. A user who uploads a
//! file may not know that, so commands such as `put`, `cp` and `restore` print a note. `jangada
//! bucket` uses the same descriptions to show the settings.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use jangada::actors::Consistency;
use jangada::client::{Client, Error, FileDetails};
use jangada::files::{
    Bucket, BucketChange, BucketSettings, ByteSize, ExpiryRule, Timestamp, escape_control,
};
use jangada_client::internal::api::attributes::format_time;
use jangada_client::internal::api::{PlanRequest, is_bucket};
use jangada_client::internal::prelude::*;
use jangada_client::internal::{BucketEffects, RuleEffects, apply_rules, planned};

use super::Screen;
use crate::cli::print_error;

/// The timeout for reading bucket settings that a command needs only for a note or a warning.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Maps the name of each bucket with public access to a description of that access.
pub(in crate::cli) async fn public_buckets(
    client: &Client,
    consistency: Consistency,
) -> Result<BTreeMap<String, String>, Error> {
    let all = client.with_timeout(TIMEOUT).configured_buckets(consistency).await?.into_iter();
    Ok(all.filter(|it| it.settings.is_public()).map(|it| (it.name, public(&it.settings))).collect())
}

/// Returns the time on this host's clock, in whole seconds.
pub(in crate::cli) fn now() -> Timestamp {
    Timestamp::from_seconds(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed())
}

/// The file or the folder that a command has written.
pub(in crate::cli) struct Written<'a> {
    /// The name of the file, or the name of the folder with a trailing `/`.
    pub(in crate::cli) name: &'a str,
    /// Whether the content was already stored in the cluster, as with `cp` and `mv`. It may have
    /// been private there, so a note that it is now public is printed even with `--quiet`.
    pub(in crate::cli) was_stored: bool,
}

impl Written<'_> {
    /// Prints a note if the bucket's settings make the written files public, or will expire them.
    pub(in crate::cli) async fn report(&self, client: &Client, screen: &Screen) {
        // A top-level file is in no bucket.
        if !self.name.contains('/') {
            return;
        }
        match client.with_timeout(TIMEOUT).effects_on(self.name, now()).await {
            Ok(Some(effects)) => print_effects(screen, &effects, self.was_stored),
            // The folder cannot be listed, or the file is gone, perhaps because a rule has already
            // deleted it. Warn of the rules that could apply.
            Ok(None) => warn_of_expiry(client, self.name).await,
            Err(Error::Refused(_)) => {}
            Err(error) => {
                screen.say(format!(
                    "jangada: cannot check whether the bucket's rules publish or expire these \
                     files: {error}"
                ));
            }
        }
    }
}

/// Names the buckets that no longer exist because a command has deleted or moved their last files.
/// A bucket is a top-level folder, so unless it was created explicitly, it exists only while it has
/// files.
///
/// `names` are the files that the command removed. Prints nothing if the server has no S3 port.
pub(in crate::cli) async fn report_ended_buckets(client: &Client, screen: &Screen, names: &[&str]) {
    if screen.is_json() || screen.is_quiet() {
        return;
    }
    let client = client.with_timeout(TIMEOUT);
    let buckets = names.iter().filter_map(|name| Some(name.split_once('/')?.0));
    for bucket in BTreeSet::from_iter(buckets.filter(|bucket| is_bucket(bucket))) {
        let is_gone =
            client.bucket_details(bucket).await.is_err_and(|it| it.code() == "no_such_file");
        if !is_gone {
            continue;
        }
        let has_s3_port =
            matches!(client.overview().await, Ok(Some(overview)) if overview.s3.is_some());
        if has_s3_port {
            screen.say(format!(
                "the bucket `{bucket}` has ended with its last file; `jangada bucket create {bucket}` \
                 keeps it for S3 clients"
            ));
        }
    }
}

/// Predicts which files of `bucket` would be public or would expire, if `change` were applied to
/// its settings.
pub(super) async fn effects_of_change(
    client: &Client,
    bucket: &str,
    change: BucketChange,
) -> Result<RuleEffects, Error> {
    let client = client.with_timeout(TIMEOUT);
    let Bucket { settings, .. } = client.bucket_details(bucket).await?;
    let settings = settings.clone().changed(change).unwrap_or(settings);
    let now = now();

    // Evaluate the new settings for each file. `planned` extracts the properties that rules depend
    // on, and skips locks, which no rule deletes. `apply_rules` only predicts, and changes nothing.
    let mut effects = RuleEffects::default();
    let mut list = client.list(&format!("{bucket}/"), Consistency::Linearizable);
    while let Some(page) = list.next_page().await? {
        for file in page.files.iter().filter_map(planned) {
            effects.add(&settings, &file.name, &apply_rules(&settings, &file, now), now);
        }
    }
    Ok(effects)
}

/// Says which files the buckets' rules make public or delete.
///
/// Two notes are printed even with `--quiet`: that files have already expired, and, if
/// `may_have_been_private` is set, that files become public.
pub(in crate::cli) fn print_effects(
    screen: &Screen,
    effects: &RuleEffects,
    may_have_been_private: bool,
) {
    for (name, effects) in &effects.0 {
        let BucketEffects { settings, public: readable, listed, expired, expiring, first_expiry } =
            effects;

        // Name the publicly readable files, or else the files whose names are publicly listed.
        let shown = if readable.count > 0 { readable } else { listed };
        if shown.count > 0 {
            let note = format!(
                "jangada: the bucket {name} gives public access to {}: that includes {shown}",
                public(settings)
            );
            if may_have_been_private { print_error(&note) } else { screen.say(note) }
        }

        // Name the files that have already expired, or else those that will. `{:.10}` cuts the
        // timestamp down to its date.
        let Some((date, rule)) = first_expiry else { continue };
        let rule_text = format!("the bucket {name} deletes {}", expiry(rule));
        match expired.count {
            0 => screen.say(format!(
                "jangada: {rule_text}: that includes {expiring}, from {:.10} on",
                format_time(*date)
            )),
            _ => print_error(&format!(
                "jangada: warning: {rule_text}, counted from their modification times: that \
                 includes {expired}, usually within an hour. To keep a file, move it elsewhere, or \
                 change the rule with `jangada bucket set`"
            )),
        }
    }
}

/// Warns of each rule that may delete old files whose names begin with `prefix`. This is the
/// fallback for when the files themselves cannot be examined.
async fn warn_of_expiry(client: &Client, prefix: &str) {
    let Some((name, rest)) = prefix.split_once('/') else { return };
    let rules = expiry_rules(client, prefix).await;
    for rule in rules.iter().filter(|rule| rule.days.is_some() && !rule.disabled) {
        // A rule's prefix is relative to the bucket, like `rest`. The two overlap if either begins
        // with the other: a rule for `logs/` affects `logs/old/`, and the reverse.
        if rest.starts_with(&rule.prefix) || rule.prefix.starts_with(rest) {
            print_error(&format!(
                "jangada: the bucket {name} deletes {}, counted from their local modification \
                 times",
                expiry(rule)
            ));
        }
    }
}

/// Returns when the bucket's lifecycle rules will delete a file. Returns `None` if the file is a
/// lock (it has a TTL), if no rule applies, or if the rules cannot be read.
pub(in crate::cli) async fn expiry_of(client: &Client, details: &FileDetails) -> Option<Timestamp> {
    let FileDetails { file, attributes, ttl_ms: None, .. } = details else { return None };
    let tags = attributes.tags();
    let rules = expiry_rules(client, &file.name).await;
    let expiry =
        |rule: &ExpiryRule| rule.expiry_of(&file.name, file.size, attributes.modified, &tags);
    rules.iter().filter_map(expiry).min()
}

/// Returns the lifecycle rules of the bucket that contains the file or folder `name`. Returns no
/// rules if they cannot be read.
async fn expiry_rules(client: &Client, name: &str) -> Vec<ExpiryRule> {
    let Some((bucket, _)) = name.split_once('/') else { return Vec::new() };
    let client = client.with_timeout(TIMEOUT);
    match client.bucket_details(bucket).await {
        Err(error) if error.code() == "forbidden" => {}
        found => return found.unwrap_or_default().settings.expiry,
    }

    // The token lacks permission to read the whole bucket. Ask the server instead to plan (dry-run)
    // a write of `name`: the response includes the rules that apply to that name.
    let request = PlanRequest { stored: Some(name.to_owned()), ..PlanRequest::default() };
    let mut plan = client.plan(&request, now()).await.unwrap_or_default();
    plan.rules.remove(bucket).unwrap_or_default().expiry
}

/// Returns a line for the size of a bucket, and for each of its settings and rules.
pub(super) fn describe(Bucket { name, files, bytes, settings, .. }: &Bucket) -> Vec<String> {
    let sizes = [
        ("bucket", name.clone()),
        ("files", files.to_string()),
        ("size", ByteSize(*bytes).to_string()),
    ];
    sizes.iter().map(labelled).chain(describe_settings(settings)).collect()
}

/// Returns a line for each setting and rule.
pub(in crate::cli) fn describe_settings(settings: &BucketSettings) -> Vec<String> {
    let mut lines = vec![("quota", quota(settings)), ("public", public(settings))];
    lines.extend(settings.cors.iter().map(|rule| {
        ("cors", format!("{} from {}", rule.methods.join(", "), rule.origins.join(", ")))
    }));
    lines.extend(settings.expiry.iter().map(|rule| ("expire", expiry(rule))));
    lines.extend(settings.tags.iter().map(|(key, value)| ("tag", format!("{key}={value}"))));
    lines.iter().map(labelled).collect()
}

/// Formats one line of `bucket show`, with the label padded to a fixed width.
fn labelled((label, text): &(&str, String)) -> String {
    format!("{label:<8}{}", escape_control(text))
}

pub(super) fn quota(settings: &BucketSettings) -> String {
    if settings.quota == 0 { "none".to_owned() } else { ByteSize(settings.quota).to_string() }
}

/// Describes what anonymous clients can read or list in a bucket.
pub(super) fn public(settings: &BucketSettings) -> String {
    let mut grants =
        Vec::from_iter(settings.public_read.iter().map(|prefix| selection("files", prefix)));
    if settings.public_acls {
        grants.push("files with the ACL public-read".to_owned());
    }
    if settings.lets_everybody_list("") {
        grants.push(selection("names", ""));
    } else {
        grants.extend(settings.public_list.iter().map(|prefix| selection("names", prefix)));
    }
    if grants.is_empty() { "nothing".to_owned() } else { grants.join(", ") }
}

/// Describes the `things` whose names begin with `prefix`, such as "the files tmp/*".
fn selection(things: &str, prefix: &str) -> String {
    if prefix.is_empty() { format!("all {things}") } else { format!("the {things} {prefix}*") }
}

/// Describes what an expiry rule deletes and when, such as "the files tmp/* after 7 days".
fn expiry(rule: &ExpiryRule) -> String {
    let after = |days| format!("after {days} day{}", if days == 1 { "" } else { "s" });

    let mut filters = vec![selection("files", &rule.prefix)];
    filters.extend(rule.tags.iter().map(|(key, value)| format!("tagged {key}={value}")));
    if let Some(size) = rule.larger_than {
        filters.push(format!("above {}", ByteSize(size)));
    }
    if let Some(size) = rule.smaller_than {
        filters.push(format!("below {}", ByteSize(size)));
    }

    // A rule can delete files, unfinished uploads, or both.
    let date = rule.date.map(|date| format!("from {}", format_time(Timestamp::from_seconds(date))));
    let when = rule.days.map(after).or(date);
    let files = when.map(|when| format!("{} {when}", filters.join(" ")));
    let uploads = rule
        .upload_days
        .map(|days| format!("{} {}", selection("unfinished uploads", &rule.prefix), after(days)));
    match Vec::from_iter(files.into_iter().chain(uploads)).join("; ") {
        text if text.is_empty() => "nothing".to_owned(),
        text if rule.disabled => text + " (disabled)",
        text => text,
    }
}
