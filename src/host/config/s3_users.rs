//! Parses the settings in which an operator declares S3 users (`s3-access-key`, `s3-secret-key` and
//! the file `s3-users`) and the buckets that must exist (`buckets`).
//!
//! The secret key of such a user is not replicated: it stays in the memory of the servers that have
//! it in their settings. No error message of this module shows a secret, or a word that may be a
//! misplaced secret.
//!
//! The settings come from `Layers`, which merges the flags, the environment variables and the
//! configuration file into one map from a setting's name to its value.

use std::fmt;

use jangada_client::internal::api::{KeyRequest, check_credential_name, is_bucket_name};
use jangada_client::internal::prelude::*;
use jangada_text::{list, trim, words};

use super::file::read_text;
use super::keys::env_var_name;
use super::layers::Layers;
use super::values::path;
use super::{ConfigError, ConfigErrorExt};
use crate::environment::Environment;

/// The allowed length of a secret, in characters. MinIO has the same minimum.
const SECRET_LENGTH: std::ops::RangeInclusive<usize> = 8..=256;
const MAX_FILE_BYTES: u64 = 1 << 20;
const MAX_USERS: usize = 1000;
const MAX_BUCKETS: usize = 1000;

/// An access key whose ID and secret are in the settings.
#[derive(Clone, PartialEq)]
pub struct S3User {
    /// The user's permissions. `key.name` holds the ID of the access key.
    pub key: KeyRequest,
    /// The secret key.
    pub secret: String,
}

/// A bucket that the setting `buckets` lists.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeclaredBucket {
    /// The name of the bucket.
    pub name: String,
    /// Whether anyone may read the bucket's objects: `Some(true)` for `NAME:public`, `Some(false)`
    /// for `NAME:private`, and `None` for a name without a suffix.
    pub is_public: Option<bool>,
}

impl fmt::Debug for S3User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3User").field("key", &self.key).finish_non_exhaustive()
    }
}

impl Layers {
    /// Returns the S3 users that the settings declare: the user of `s3-access-key`, who administers
    /// all buckets, followed by the users in the file `s3-users`.
    pub(super) fn s3_users(&self) -> Result<Vec<S3User>, ConfigError> {
        let id = self.text_or_file("s3-access-key", "s3-access-key-file", check_id)?;
        let secret = self.text_or_file("s3-secret-key", "s3-secret-key-file", check_secret)?;
        let mut users = match (id, secret) {
            (None, None) => Vec::new(),
            (Some(id), Some(secret)) => {
                let mut key = KeyRequest::new(id);
                key.admin.push("*".to_owned());
                vec![S3User { key, secret }]
            }
            (id, _) => {
                let missing = if id.is_some() { "s3-secret-key" } else { "s3-access-key" };
                return Err(ConfigError(format!(
                    "`s3-access-key` and `s3-secret-key` must be given together: set {}",
                    env_var_name(missing)
                )));
            }
        };

        if let Some(file) = self.get("s3-users", path)? {
            let text = read_text(&*Environment::system().files, &file, MAX_FILE_BYTES)?;
            add_users(&mut users, &text).map_err(|why| ConfigError::in_file(&file, why))?;
        }
        Ok(users)
    }

    /// Returns the value of the setting `key`, or the text of the file that the setting `file_key`
    /// names, after `check` has validated it. Returns `None` if neither is set, and fails if both
    /// are.
    fn text_or_file(
        &self,
        key: &'static str,
        file_key: &'static str,
        check: fn(&str) -> Result<String, String>,
    ) -> Result<Option<String>, ConfigError> {
        let Some(file) = self.get(file_key, path)? else { return self.get(key, check) };
        if self.0.contains_key(key) {
            return Err(ConfigError(format!("`{key}` and `{file_key}` are both set: remove one")));
        }
        let text = read_text(&*Environment::system().files, &file, MAX_FILE_BYTES)?;
        check(&text).map(Some).map_err(|why| ConfigError::in_file(&file, why))
    }
}

/// Validates the ID of an access key, and returns it trimmed.
fn check_id(text: &str) -> Result<String, String> {
    let why = "an access key must have 1 to 64 letters, digits and `-._@`";
    let id = trim(text);
    check_credential_name("key", id).map(|()| id.to_owned()).map_err(|_| why.to_owned())
}

/// Validates a secret key, and returns it trimmed.
fn check_secret(text: &str) -> Result<String, String> {
    let secret = trim(text);
    let least = SECRET_LENGTH.start();
    let most = SECRET_LENGTH.end();
    if SECRET_LENGTH.contains(&secret.chars().count()) && !secret.contains(char::is_control) {
        Ok(secret.to_owned())
    } else {
        Err(format!(
            "a secret key must have {least} to {most} characters on one line; `openssl rand -hex \
             20` generates one"
        ))
    }
}

/// Parses the text of the file `s3-users`, and appends its users to `users`.
pub(super) fn add_users(users: &mut Vec<S3User>, text: &str) -> Result<(), String> {
    // The limit applies to the file alone, so the user of `s3-access-key` does not count.
    let max_users = users.len() + MAX_USERS;
    for (number, line) in (1..).zip(text.lines()) {
        let is_blank_or_comment = words(line).next().is_none_or(|first| first.starts_with('#'));
        if is_blank_or_comment {
            continue;
        }

        let line_error = |why: String| {
            format!(
                "line {number}: {why}; each line must be ACCESS_KEY SECRET_KEY RIGHTS, such as \
                 `app SECRET write=media read=logs,docs`"
            )
        };
        let user = parse_user(line).map_err(line_error)?;
        if users.iter().any(|other| other.key.name == user.key.name) {
            return Err(line_error("this access key is already defined".to_owned()));
        }
        if users.len() == max_users {
            return Err(line_error(format!("there are more than {MAX_USERS} users")));
        }
        users.push(user);
    }
    Ok(())
}

/// Parses one line, such as `app SECRET write=media read=logs,docs`.
fn parse_user(line: &str) -> Result<S3User, String> {
    let (id, rest) = first_word(line);
    let mut key = KeyRequest::new(check_id(id)?);

    // If the secret was left out, a word such as `write=media` must not be taken for the secret.
    let rights_follow_id = ["read=", "write=", "admin="]
        .iter()
        .any(|prefix| rest.to_ascii_lowercase().starts_with(prefix));
    if rights_follow_id {
        return Err("the secret key is missing".to_owned());
    }

    // The secret may be in quotes.
    let quoted =
        ['"', '\''].into_iter().find_map(|quote| rest.strip_prefix(quote)?.split_once(quote));
    let (secret, rest) = quoted.unwrap_or_else(|| first_word(rest));
    let secret = check_secret(secret)?;

    // Parse the rights, which end at a comment. An item without `=` names one more bucket for the
    // previous right, as `docs` does in `read=logs,docs`.
    let rights = Vec::from_iter(words(rest).take_while(|word| !word.starts_with('#'))).join(" ");
    let mut right = String::new();
    for item in list(&rights) {
        let (name, bucket) = item.split_once('=').unwrap_or((&right, item));
        let bucket = trim(bucket).trim_matches(['\'', '"']).to_owned();
        right = trim(name).to_ascii_lowercase();
        if bucket != "*" && !is_bucket_name(&bucket) {
            return Err("the name of a bucket must be `*`, or have 3 to 63 lowercase letters, \
                        digits, `-` and `.`"
                .to_owned());
        }
        match &*right {
            "read" => key.read.push(bucket),
            "write" => key.write.push(bucket),
            "admin" => key.admin.push(bucket),
            _ => return Err("a right must begin with `read=`, `write=` or `admin=`".to_owned()),
        }
    }
    key.check().map(|()| S3User { key, secret })
}

/// Splits a text into its first word and the rest.
fn first_word(text: &str) -> (&str, &str) {
    let word = words(text).next().unwrap_or_default();
    (word, trim(text.split_once(word).unwrap_or_default().1))
}

/// Parses a list such as `media,assets:public`.
pub(super) fn buckets(text: &str) -> Result<Vec<DeclaredBucket>, String> {
    let mut buckets: Vec<DeclaredBucket> = Vec::new();
    for item in list(text) {
        let (name, access) = item.split_once(':').unwrap_or((item, ""));
        let is_public = match &*access.to_ascii_lowercase() {
            "public" => Some(true),
            "private" => Some(false),
            "" => None,
            _ => return Err(format!("write `{name}` or `{name}:public` instead of `{item}`")),
        };
        if !is_bucket_name(name) {
            return Err(format!(
                "`{name}` cannot be the name of a bucket: use 3 to 63 lowercase letters, digits, \
                 `-` and `.`, as in a DNS name"
            ));
        }
        if buckets.iter().any(|other| other.name == name) {
            return Err(format!("`{name}` is named twice"));
        }
        if buckets.len() == MAX_BUCKETS {
            return Err(format!("there are more than {MAX_BUCKETS} buckets"));
        }
        buckets.push(DeclaredBucket { name: name.to_owned(), is_public });
    }
    Ok(buckets)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Vec<S3User>, String> {
        let mut users = Vec::new();
        add_users(&mut users, text).map(|()| users)
    }

    #[test]
    fn a_line_is_read_as_people_write_it() {
        let clean = parse("app #a=b,c;d/e write=media read=logs,docs").unwrap();
        assert_eq!((&*clean[0].secret, clean[0].key.read.len()), ("#a=b,c;d/e", 2));
        let saved =
            "\u{feff}# users\r\n\r\napp\t#a=b,c;d/e  Write = media, READ=logs, docs # old\r\n";
        assert_eq!(parse(saved), Ok(clean));
        assert_eq!(parse("app \"a long 'secret'\" read=*").unwrap()[0].secret, "a long 'secret'");
    }

    #[test]
    fn an_error_names_the_line_and_shows_no_secret() {
        for (line, why) in [
            ("app hunter2 write=media", "8 to 256 characters"),
            ("app hunter2hunter2", "would have no rights"),
            ("app write=media hunter2hunter2", "the secret key is missing"),
            ("app password hunter2hunter2", "a right must begin with"),
            ("hunter2+hunter2 application write=media", "1 to 64 letters"),
            ("app password write=media Hunter2hunter2", "the name of a bucket must be"),
            ("first hunter2hunter2 read=*", "already defined"),
        ] {
            let error = parse(&format!("first password admin=*\n{line}")).unwrap_err();
            assert!(error.starts_with("line 2: ") && error.contains(why), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
