//! Converts between the headers of an S3 object and the attributes of the file that stores it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use jangada_engine::ClientError;
use jangada_files::Attributes;

use crate::codes::S3Result;
use crate::documents::{acl, tagging};
use crate::error::OrS3;
use crate::gate::Head;
use crate::response::{Response, WithHeader};

/// The standard headers that are stored with an object, besides its type and the user's metadata.
const STORED: [&str; 5] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "expires"];
const METADATA: &str = "x-amz-meta-";

/// Returns whether this standard header is kept with an object, and can be overridden for a
/// download.
pub(crate) fn is_stored(name: &str) -> bool {
    name == "content-type" || STORED.contains(&name)
}

/// Returns the attributes that a request gives to an object.
pub(super) fn of_request(head: &Head) -> S3Result<Attributes> {
    let mut attributes = Attributes::default();
    for (name, value) in head.all_headers() {
        if let Some(name) = name.strip_prefix(METADATA) {
            attributes.metadata.insert(name.to_owned(), value.to_owned());
            continue;
        }

        // The ACL and the tags have their own setters. Of the other headers, only the standard ones
        // that S3 stores are kept.
        let value = match name {
            "x-amz-acl" => {
                attributes.set_public_acl(acl::is_public(head));
                continue;
            }
            "x-amz-tagging" => {
                attributes
                    .set_tags(&tagging::of_request(head)?)
                    .map_err(ClientError::Refused)
                    .or_s3()?;
                continue;
            }
            "content-encoding" => without_framing(value),
            _ if is_stored(name) => value.to_owned(),
            _ => continue,
        };
        if value.is_empty() {
            continue;
        }
        if name == "content-type" {
            attributes.content_type = Some(value);
        } else {
            attributes.headers.insert(name.to_owned(), value);
        }
    }

    attributes.check().map_err(ClientError::Refused).or_s3()?;
    Ok(attributes)
}

/// Removes `aws-chunked` from a list of encodings: it describes the transfer, not the content.
fn without_framing(encodings: &str) -> String {
    let kept = encodings.split(',').filter(|it| !it.trim().eq_ignore_ascii_case("aws-chunked"));
    kept.collect::<Vec<_>>().join(",").trim().to_owned()
}

/// Adds an object's stored headers and metadata to a response. jangada's other APIs can store any
/// header with a file, but the response gets only the headers that S3 would store.
pub(super) fn set_headers(response: &mut Response, attributes: &Attributes) {
    let content_type = attributes.content_type.as_deref();
    response.set("content-type", content_type.unwrap_or("binary/octet-stream"));
    for (name, value) in attributes.headers.iter().filter(|(name, _)| is_stored(name)) {
        response.set(name, value);
    }
    for (name, value) in &attributes.metadata {
        let name = [METADATA, name].concat();
        if value.is_ascii() {
            response.set(&name, value);
        } else {
            // The value is encoded as Amazon does it (RFC 2047), because clients disagree on what
            // bytes beyond ASCII mean in a header.
            response.set(&name, &format!("=?UTF-8?B?{}?=", BASE64.encode(value)));
        }
    }
}
