//! Puts the settings of a bucket into words, also for `status`, `stat` and `restore`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jangada::actors::Consistency;
use jangada::client::{Backup, Client, Error, FileDetails};
use jangada::files::{Bucket, BucketSettings, ByteSize, ExpiryRule, Timestamp, escape_control};
use jangada_client::internal::api::attributes::format_time;

use crate::cli::print_error;

/// How long a command waits for settings that it only mentions.
const PATIENCE: Duration = Duration::from_secs(2);

/// Returns what is public in each bucket in which anything is.
pub(in crate::cli) async fn public_buckets(
    client: &Client,
    consistency: Consistency,
) -> Result<BTreeMap<String, String>, Error> {
    let all = client.with_timeout(PATIENCE).configured_buckets(consistency).await?.into_iter();
    Ok(all.filter(|it| it.settings.is_public()).map(|it| (it.name, public(&it.settings))).collect())
}

/// Names the present settings that would publish or delete the files of a backup. Returns the
/// buckets that have settings, if the cluster tells.
pub(in crate::cli) async fn warn_before_restore(client: &Client, backup: &Backup) -> Vec<Bucket> {
    let saved: BTreeSet<_> =
        backup.files.iter().filter_map(|file| Some(file.name.split_once('/')?.0)).collect();
    if saved.is_empty() {
        return Vec::new();
    }
    let all = client.with_timeout(PATIENCE).configured_buckets(Consistency::Linearizable).await;
    for Bucket { name, settings, .. } in all.iter().flatten().filter(|it| saved.contains(&*it.name))
    {
        let public = settings.is_public().then(|| format!("shows everybody {}", public(settings)));
        for effect in public
            .into_iter()
            .chain(settings.expiry.iter().map(|it| format!("deletes {}", expiry(it))))
        {
            print_error(&format!("jangada: at present, the bucket {name} {effect}"));
        }
    }
    all.unwrap_or_default()
}

/// Names the rules that delete old files below a prefix, for a command that keeps the times of files.
pub(in crate::cli) async fn warn_of_expiry(client: &Client, prefix: &str) {
    let Some((name, rest)) = prefix.split_once('/') else { return };
    let bucket = client.with_timeout(PATIENCE).bucket_details(name).await.unwrap_or_default();
    for rule in bucket.settings.expiry.iter().filter(|rule| rule.days.is_some() && !rule.disabled) {
        if rest.starts_with(&rule.prefix) || rule.prefix.starts_with(rest) {
            print_error(&format!(
                "jangada: the bucket {name} deletes {}, counted from their local times",
                expiry(rule)
            ));
        }
    }
}

/// Returns when the rules of its bucket delete a file, if they do and can be read.
pub(in crate::cli) async fn expiry_of(client: &Client, details: &FileDetails) -> Option<Timestamp> {
    let FileDetails { file, attributes, ttl_ms: None, .. } = details else { return None };
    let bucket =
        client.with_timeout(PATIENCE).bucket_details(file.name.split_once('/')?.0).await.ok()?;
    let (rules, tags) = (bucket.settings.expiry.iter(), attributes.tags());
    rules.filter_map(|rule| rule.expiry_of(&file.name, file.size, attributes.modified, &tags)).min()
}

/// Returns a line for the size of a bucket, and for each of its settings and rules.
pub(super) fn describe(Bucket { name, files, bytes, settings, .. }: &Bucket) -> Vec<String> {
    let mut lines = vec![
        ("bucket", name.clone()),
        ("files", files.to_string()),
        ("size", ByteSize(*bytes).to_string()),
        ("quota", quota(settings)),
        ("public", public(settings)),
    ];
    lines.extend(settings.cors.iter().map(|rule| {
        ("cors", format!("{} from {}", rule.methods.join(", "), rule.origins.join(", ")))
    }));
    lines.extend(settings.expiry.iter().map(|rule| ("expire", expiry(rule))));
    lines.extend(settings.tags.iter().map(|(key, value)| ("tag", format!("{key}={value}"))));
    lines.iter().map(|(label, text)| format!("{label:<8}{}", escape_control(text))).collect()
}

pub(super) fn quota(settings: &BucketSettings) -> String {
    if settings.quota == 0 { "none".to_owned() } else { ByteSize(settings.quota).to_string() }
}

/// Says what everybody can get from a bucket.
pub(super) fn public(settings: &BucketSettings) -> String {
    let mut all =
        Vec::from_iter(settings.public_read.iter().map(|prefix| selection("files", prefix)));
    all.extend(settings.public_acls.then(|| "files with the ACL public-read".to_owned()));
    match settings.lets_everybody_list("") {
        true => all.push(selection("names", "")),
        false => all.extend(settings.public_list.iter().map(|prefix| selection("names", prefix))),
    }
    if all.is_empty() { "nothing".to_owned() } else { all.join(", ") }
}

fn selection(things: &str, prefix: &str) -> String {
    if prefix.is_empty() { format!("all {things}") } else { format!("the {things} {prefix}*") }
}

fn expiry(rule: &ExpiryRule) -> String {
    let after = |days| format!("after {days} day{}", if days == 1 { "" } else { "s" });
    let mut files = vec![selection("files", &rule.prefix)];
    files.extend(rule.tags.iter().map(|(key, value)| format!("tagged {key}={value}")));
    files.extend(rule.larger_than.map(|size| format!("above {}", ByteSize(size))));
    files.extend(rule.smaller_than.map(|size| format!("below {}", ByteSize(size))));
    let date = rule.date.map(|date| format!("from {}", format_time(Timestamp::from_seconds(date))));
    let files = rule.days.map(after).or(date).map(|when| format!("{} {when}", files.join(" ")));
    let uploads = rule
        .upload_days
        .map(|days| format!("{} {}", selection("unfinished uploads", &rule.prefix), after(days)));
    match Vec::from_iter(files.into_iter().chain(uploads)).join("; ") {
        text if text.is_empty() => "nothing".to_owned(),
        text if rule.disabled => text + " (disabled)",
        text => text,
    }
}
