//! Parses the values of the flags of `jangada bucket`. An empty value is refused wherever it would
//! stand for all files, because it is usually a variable that was not set.

use std::path::Path;

use jangada::files::{BucketChange, ExpiryRule};
use serde_json::Value;

/// The largest file with settings, in bytes.
const MAX_FILE: u64 = 1 << 20;

pub(super) fn parse_name(text: &str) -> Result<String, String> {
    let name = text.trim_start_matches("s3://").trim_end_matches('/');
    match name.is_empty() || name.contains('/') {
        true => Err("a bucket is a top folder, such as `media`".to_owned()),
        false => Ok(name.to_owned()),
    }
}

pub(super) fn parse_prefix(text: &str) -> Result<String, String> {
    let prefix = text.strip_suffix('*').unwrap_or(text);
    match text.is_empty() || is_none(text) || prefix.starts_with('/') || prefix.contains('*') {
        true => {
            Err("write a prefix such as `avatars/`, or '*' for all; --private makes nothing public"
                .to_owned())
        }
        false => Ok(prefix.to_owned()),
    }
}

/// Returns an origin as browsers send it: in lower case, without a path or the usual port.
pub(super) fn parse_origin(text: &str) -> Result<String, String> {
    let origin = text.trim_end_matches('/').to_ascii_lowercase();
    match origin.split_once("://") {
        None if origin == "*" => Ok(origin),
        Some((scheme, site)) if !site.contains('/') => {
            Ok(origin.trim_end_matches(if scheme == "https" { ":443" } else { ":80" }).to_owned())
        }
        _ => Err(format!(
            "--cors: write `{}` in the form https://app.example.org",
            text.escape_debug()
        )),
    }
}

/// Parses `[PREFIX=]DAYS`, the rule at this place among those given.
pub(super) fn parse_rule(place: usize, text: &str) -> Result<ExpiryRule, String> {
    let (prefix, days) = text.rsplit_once('=').unwrap_or(("*", text));
    let days = jangada_text::trim(days);
    let (Ok(prefix), Ok(days)) =
        (parse_prefix(prefix), days.strip_suffix('d').unwrap_or(days).parse())
    else {
        return Err(format!(
            "--expire: write `{}` in the form `30` or `tmp/=7`, in days",
            text.escape_debug()
        ));
    };
    let mut rule = ExpiryRule::default();
    (rule.id, rule.prefix, rule.days) = (format!("expire-{place}"), prefix, Some(days));
    Ok(rule)
}

pub(super) fn parse_quota(text: &str) -> Result<u64, String> {
    match jangada_text::size(text) {
        _ if is_none(text) => Ok(0),
        Ok(0) => Err("a quota is 1 byte or more; `none` removes it".to_owned()),
        size => size,
    }
}

/// Returns the values of a flag; none if the only one is the word `none`.
pub(super) fn unless_none(values: &[String]) -> &[String] {
    if matches!(values, [only] if is_none(only)) { &[] } else { values }
}

fn is_none(text: &str) -> bool {
    jangada_text::trim(text).eq_ignore_ascii_case("none")
}

/// Reads settings, which may be within the description of a bucket.
pub(super) fn read_settings(path: &Path) -> Result<BucketChange, String> {
    let text = jangada_text::read(path, MAX_FILE).map_err(|error| error.to_string())?;
    let json = serde_json::from_str(&text)
        .or_else(|_| serde_json::from_str(&jangada_text::plain_blanks(&text)));
    let settings = json.map(|json: Value| json.get("settings").cloned().unwrap_or(json));
    let change: BucketChange =
        settings.and_then(serde_json::from_value).map_err(|error| error.to_string())?;
    // A rule from S3 may only be about earlier versions, of which there are none.
    let is_idle =
        |rule: &ExpiryRule| rule.days.or(rule.upload_days).is_none() && rule.date.is_none();
    if change.expiry.iter().flatten().any(is_idle) && !change.s3_wording.contains_key("lifecycle") {
        return Err("an expiry rule needs `days`, `date` or `upload_days`".to_owned());
    }
    Ok(change)
}
