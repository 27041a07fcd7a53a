//! Reads and writes the tags of objects and buckets. S3 carries tags in three places: the XML
//! document `Tagging`, the header `x-amz-tagging`, and the filters of lifecycle rules.

use jangada_files::Tags;
use jangada_files::internal::{MAX_TAGS, check_tags};

use crate::codes::{S3Result, s3_error};
use crate::gate::Head;
use crate::response::{Response, document};
use crate::text::form_decode;
use crate::xml::{Node, Xml};

/// The byte allowance for one tag: 128 for its key and 256 for its value. Only the total is checked
/// against it, so with a limit of ten tags, all tags together may have 3,840 bytes. That fits into
/// the space for an object's headers, with room to spare.
const TAG_BYTES: usize = 128 + 256;

/// Reads a `Tagging` document with at most `limit` tags.
pub(crate) fn parse(body: &[u8], limit: usize) -> S3Result<Tags> {
    let mut root = Node::parse(body, "Tagging", &["TagSet", "Tag"])?;
    let mut set = root.optional("TagSet").unwrap_or_default();
    let tags = take(&mut set, limit)?;
    set.finish()?;
    root.finish()?;
    Ok(tags)
}

/// Removes the `Tag` elements from `parent`, and returns them as tags. Fails if there are more than
/// `limit`.
pub(crate) fn take(parent: &mut Node, limit: usize) -> S3Result<Tags> {
    let pairs = parent.all("Tag").into_iter().map(|mut tag| {
        let pair = (tag.required("Key")?.text, tag.text_of("Value"));
        tag.finish().map(|()| pair)
    });
    collect(pairs, limit)
}

/// Reads the header `x-amz-tagging`, which has the format of a URL query.
pub(crate) fn of_request(head: &Head) -> S3Result<Tags> {
    let decode = |text| {
        form_decode(text)
            .map_err(|_| s3_error!(InvalidTag, "`x-amz-tagging` is not URL-encoded UTF-8"))
    };
    let pairs =
        head.header("x-amz-tagging").unwrap_or_default().split('&').filter(|it| !it.is_empty());
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    collect(pairs.map(|(key, value)| Ok((decode(key)?, decode(value)?))), MAX_TAGS)
}

/// Collects key-value pairs into tags. Fails on duplicate keys, invalid tags, or too many bytes.
fn collect(
    pairs: impl Iterator<Item = S3Result<(String, String)>>,
    limit: usize,
) -> S3Result<Tags> {
    let mut tags = Tags::new();
    for pair in pairs {
        let (key, value) = pair?;
        if tags.insert(key, value).is_some() {
            return Err(s3_error!(InvalidTag, "two tags have the same key"));
        }
    }

    check_tags(&tags, limit).map_err(|refusal| s3_error!(InvalidTag, "{refusal}"))?;
    let bytes = tags.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
    let max_bytes = limit * TAG_BYTES;
    if bytes > max_bytes {
        return Err(s3_error!(InvalidTag, "the tags have {bytes} bytes; the limit is {max_bytes}"));
    }
    Ok(tags)
}

pub(crate) fn show(tags: &Tags) -> Response {
    document("Tagging", |xml| xml.element("TagSet", |xml| write(xml, tags)))
}

pub(super) fn write(xml: &mut Xml, tags: &Tags) {
    for (key, value) in tags {
        xml.element("Tag", |xml| {
            xml.text("Key", key);
            xml.text("Value", value);
        });
    }
}
