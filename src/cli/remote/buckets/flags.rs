//! Parses the flag values of `jangada bucket`. An empty value is rejected wherever it would match
//! all files, because it usually comes from an unset shell variable.

use std::path::Path;

use jangada::files::{BucketChange, ExpiryRule};
use serde_json::Value;

/// The size limit of the settings file for `--from`, in bytes.
const MAX_FILE: u64 = 1 << 20;

/// Parses a bucket name. Accepts the form `s3://media/` as well as `media`.
pub(super) fn parse_name(text: &str) -> Result<String, String> {
    let name = text.trim_start_matches("s3://").trim_end_matches('/');
    if name.is_empty() || name.contains('/') {
        Err("expected a bucket name without `/`, such as `media`".to_owned())
    } else {
        Ok(name.to_owned())
    }
}

/// Parses a name prefix. A trailing `*` is dropped, so `*` alone selects all files.
///
/// Text that looks like a list, such as `a/,b/`, is rejected as a likely mistake. A user who really
/// means one such prefix can write `a/,b/*`.
pub(super) fn parse_prefix(text: &str) -> Result<String, String> {
    let prefix = text.strip_suffix('*').unwrap_or(text);
    let ends_with_star = text.ends_with('*');
    if !ends_with_star && has_several_folders(text) {
        return Err("that looks like several prefixes: repeat the flag for each. If it is one \
                    prefix, end it with `*`"
            .to_owned());
    }
    if text.is_empty() || is_none(text) || prefix.starts_with('/') || prefix.contains('*') {
        Err("write a prefix such as `avatars/`, or '*' for all files; to remove public \
                 access, use --private"
            .to_owned())
    } else {
        Ok(prefix.to_owned())
    }
}

/// Returns an origin as browsers send it: in lower case, without a path or the default port.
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

/// Parses an expiry rule of the form `[PREFIX=]DAYS`. `position` is the rule's position among the
/// `--expire` flags, from 1, and becomes part of its ID.
pub(super) fn parse_rule(position: usize, text: &str) -> Result<ExpiryRule, String> {
    let (prefix, days) = text.rsplit_once('=').unwrap_or(("*", text));

    // Reject a list of rules. Otherwise `a/=1,b/=2` would be one rule, for the prefix `a/=1,b/`. A
    // number of days before a separator, such as `1,`, gives the list away.
    let has_days_before_separator = |part: &str| {
        part.split_once([',', ';']).is_some_and(|(before, _)| parse_days(before).is_some())
    };
    let is_list = has_several_folders(prefix) || prefix.split('=').any(has_days_before_separator);
    if is_list && !prefix.ends_with('*') {
        return Err(format!(
            "--expire: `{}` looks like several rules: repeat the flag for each. If it is one \
             prefix, end that with `*`",
            text.escape_debug()
        ));
    }

    let (Ok(prefix), Some(days)) = (parse_prefix(prefix), parse_days(days)) else {
        return Err(format!(
            "--expire: write `{}` in the form `30` or `tmp/=7`, in days",
            text.escape_debug()
        ));
    };
    let mut rule = ExpiryRule::default();
    rule.id = format!("expire-{position}");
    rule.prefix = prefix;
    rule.days = Some(days);
    Ok(rule)
}

/// Returns whether `text` looks like a list of folders, such as `a/,b/`.
fn has_several_folders(text: &str) -> bool {
    ["/,", "/;", "/ "].iter().any(|it| text.contains(it))
}

/// Parses a number of days, written as `7` or `7d`.
fn parse_days(text: &str) -> Option<u32> {
    let text = jangada_text::trim(text);
    text.strip_suffix('d').unwrap_or(text).parse().ok()
}

/// Parses a quota in bytes. The word `none` becomes 0, which means no quota.
pub(super) fn parse_quota(text: &str) -> Result<u64, String> {
    match jangada_text::size(text) {
        _ if is_none(text) => Ok(0),
        Ok(0) => {
            Err("a quota must be at least 1 byte; write `none` to remove the quota".to_owned())
        }
        size => size,
    }
}

/// Returns the values of a flag, or an empty slice if the only value is the word `none`.
pub(super) fn unless_none(values: &[String]) -> &[String] {
    if matches!(values, [only] if is_none(only)) { &[] } else { values }
}

fn is_none(text: &str) -> bool {
    jangada_text::trim(text).eq_ignore_ascii_case("none")
}

/// Reads bucket settings from a JSON file. The file has either the settings alone, or a whole
/// bucket description with a member `settings`.
pub(super) fn read_settings(path: &Path) -> Result<BucketChange, String> {
    let text = jangada_text::read(path, MAX_FILE).map_err(|error| error.to_string())?;
    // Pasted text may contain non-ASCII blanks, which JSON rejects. If parsing fails, try again
    // with plain spaces in their place.
    let json = serde_json::from_str(&text)
        .or_else(|_| serde_json::from_str(&jangada_text::plain_blanks(&text)));
    let settings = json.map(|json: Value| json.get("settings").cloned().unwrap_or(json));
    let change: BucketChange =
        settings.and_then(serde_json::from_value).map_err(|error| error.to_string())?;

    // Reject a rule that never deletes anything, unless it came from an S3 lifecycle configuration.
    // Such a rule may apply only to noncurrent object versions, which the file store does not keep.
    let deletes_nothing = |rule: &ExpiryRule| {
        rule.days.is_none() && rule.upload_days.is_none() && rule.date.is_none()
    };
    let is_from_s3 = change.s3_wording.contains_key("lifecycle");
    if change.expiry.iter().flatten().any(deletes_nothing) && !is_from_s3 {
        return Err("an expiry rule needs `days`, `date` or `upload_days`".to_owned());
    }
    Ok(change)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_not_taken_for_one_prefix() {
        assert!(parse_prefix("css/,img/").unwrap_err().contains("repeat the flag"));
        for rules in ["tmp/=1,logs/=30", "tmp/=1d; logs/=30d", "90,tmp/=1", "tmp/ logs/=3"] {
            assert!(parse_rule(1, rules).unwrap_err().contains("repeat the flag"), "{rules}");
        }
        for (rule, prefix) in [("year=2024/=7", "year=2024/"), ("x=1,y=2/*=7", "x=1,y=2/")] {
            assert_eq!(parse_rule(1, rule).unwrap().prefix, prefix);
        }
        assert_eq!(parse_prefix("Doe, Jane/").unwrap(), "Doe, Jane/");
    }
}
