//! The file names, attributes and contents that all simulated users choose from.
//!
//! There are few names, so that users of different interfaces collide on the same files. Most names
//! contain something that some layer has to escape, or could misinterpret.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use bytes::Bytes;
use jangada_files::CHUNK_BYTES;
use jangada_files::internal::LARGE_CHUNK_BYTES;

use crate::random::Rng;

/// The bucket that has most of the files. To the HTTP API, it is a top-level folder.
pub(crate) const BUCKET: &str = "shared";

/// The keys that most requests use.
const BUSY_KEYS: [&str; 3] = ["a", "b.txt", "dir/a"];

/// The keys that fewer requests use. They need escaping, or are easily confused with another key,
/// with a folder or with a route of the HTTP API.
const ODD_KEYS: [&str; 11] = [
    "dir",
    "dir/",
    "dir/stat",
    "dir/sub/append",
    "dir-2/a",
    "a b",
    "a+b",
    "c%2F&d=?#",
    "ação/日本 ",
    "<'\"\\>;",
    "A",
];

/// The names of files that are not in `BUCKET`. The last name, `cafe`, is hexadecimal, and so could
/// be mistaken for the prefix of a UUID.
const OUTSIDE_THE_BUCKET: [&str; 3] = ["top", "shared.old/a", "cafe"];

const FOLDERS: [&str; 5] =
    ["shared/dir", "shared/dir-2", "shared/dir/sub", "shared/ação", "shared.old"];

/// Returns the key of an object in the [bucket](BUCKET).
pub(crate) fn key(rng: &mut Rng) -> String {
    match rng.below(50) {
        // The longest key that S3 allows, 1024 bytes.
        0 => "long/".repeat(204) + "name",
        1..=18 => one_of(rng, &ODD_KEYS),
        _ => one_of(rng, &BUSY_KEYS),
    }
}

/// Returns the name of a file, which is mostly in the bucket.
pub(crate) fn name(rng: &mut Rng) -> String {
    if rng.chance(0.1) {
        return one_of(rng, &OUTSIDE_THE_BUCKET);
    }
    format!("{BUCKET}/{}", key(rng))
}

/// Returns a folder that some of the names are in, without a `/` at its end.
pub(crate) fn folder(rng: &mut Rng) -> String {
    one_of(rng, &FOLDERS)
}

/// Returns a media type that every interface accepts.
pub(crate) fn content_type(rng: &mut Rng) -> String {
    let types = [
        "text/plain",
        "text/html; charset=\"UTF-8\"",
        "Image/SVG+xml",
        "video/mp4; codecs=\"a, b\"",
        "application/octet-stream",
    ];
    one_of(rng, &types)
}

/// Returns a content type that may be invalid or need special handling. S3 stores it unchecked.
pub(crate) fn odd_content_type(rng: &mut Rng) -> String {
    if rng.chance(0.5) {
        return content_type(rng);
    }
    let types =
        ["text", "a/b, c/d", "multipart/form-data", "application/x-www-form-urlencoded", "*/*;"];
    one_of(rng, &types)
}

/// Returns up to two pairs of user metadata, in ASCII.
pub(crate) fn metadata(rng: &mut Rng) -> BTreeMap<String, String> {
    let names = ["author", "x-y_z.1", "mtime"];
    let values = ["ada", "", "a  b+c%20&d=\"e\"", "1588334400"];
    (0..rng.below(3)).map(|_| (one_of(rng, &names), one_of(rng, &values))).collect()
}

/// Returns a file size. Most are tiny, and the others are within one byte of a size at which
/// hashing or storage splits the data.
pub(crate) fn size(rng: &mut Rng) -> usize {
    let boundary = match rng.below(100) {
        0..10 => return 0,
        10..18 => 1 << 10,
        18..21 => 16 << 10,
        21..25 => 64 << 10,
        25..28 => CHUNK_BYTES,
        // A file that is big enough for the uploader to switch to large chunks before its end,
        // unless the link is slow.
        28 if rng.chance(0.03) => 6 * LARGE_CHUNK_BYTES,
        28 => CHUNK_BYTES * (2 + rng.below(4) as usize),
        _ => return 1 + rng.below(100) as usize,
    };
    boundary - 1 + rng.below(3) as usize
}

/// Returns random bytes of some [size]. Sometimes returns a fixed text instead, so that several
/// files have identical content.
pub(crate) fn content(rng: &mut Rng) -> Bytes {
    if rng.chance(0.15) {
        return Bytes::from_static(b"the same again");
    }
    let size = size(rng);
    rng.bytes(size)
}

/// Percent-encodes all but the unreserved characters (RFC 3986) and `/`.
pub(crate) fn escape(text: &str) -> String {
    text.bytes().fold(String::new(), |mut escaped, byte| {
        if byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte) {
            escaped.push(byte.into());
        } else {
            let _ = write!(escaped, "%{byte:02X}");
        }
        escaped
    })
}

/// Returns a copy of one of `texts`, chosen at random.
pub(crate) fn one_of(rng: &mut Rng, texts: &[&str]) -> String {
    texts[rng.below(texts.len() as u64) as usize].to_owned()
}
