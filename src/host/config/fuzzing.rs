//! The entry points for the targets `s3_users` and `buckets` in `tests/fuzz/`.

use super::s3_users::{self, DeclaredBucket, S3User, add_users};

/// Parses `text` as the file `s3-users`.
///
/// # Panics
/// If an error names no line, or if the users change when they are written out and parsed again.
pub fn s3_users(text: &str) {
    let parse = |text: &str| {
        let mut users = Vec::new();
        add_users(&mut users, text).map(|()| users)
    };
    match parse(text) {
        Ok(users) => assert_eq!(parse(&String::from_iter(users.iter().map(line_of))), Ok(users)),
        Err(why) => assert!(why.starts_with("line "), "{why}"),
    }
}

/// Returns a line that declares this user.
fn line_of(S3User { key, secret }: &S3User) -> String {
    // A secret with both kinds of quotes cannot have been quoted, and so has no blank.
    let quote = ["\"", "'"].into_iter().find(|quote| !secret.contains(quote)).unwrap_or_default();
    let mut line = format!("{} {quote}{secret}{quote}", key.name);
    for (right, buckets) in [("read", &key.read), ("write", &key.write), ("admin", &key.admin)] {
        line.extend(buckets.iter().map(|bucket| format!(" {right}={bucket}")));
    }
    line + "\n"
}

/// Parses `text` as the setting `buckets`.
///
/// # Panics
/// If a bucket is public although the text does not say so, or if the buckets change when they are
/// written out and parsed again.
pub fn buckets(text: &str) {
    let Ok(buckets) = s3_users::buckets(text) else { return };
    let item = |DeclaredBucket { name, is_public }: &DeclaredBucket| match is_public {
        Some(true) => format!("{name}:public"),
        Some(false) => format!("{name}:private"),
        None => name.clone(),
    };
    let items = Vec::from_iter(buckets.iter().map(item));

    let lowercase = text.to_ascii_lowercase();
    assert!(items.iter().all(|item| lowercase.contains(item)), "{items:?}");
    assert_eq!(s3_users::buckets(&items.join(",")), Ok(buckets));
}
