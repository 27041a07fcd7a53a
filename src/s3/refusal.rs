//! Describes a refused S3 request for the server's log, without its secrets and signatures.

use http02::StatusCode;

use crate::codes::S3Error;
use crate::gate::Head;

/// The maximum number of characters that are logged of each text.
const MAX_TEXT: usize = 300;

/// Why a request was not carried out. No field contains a secret or a signature, but any field may
/// contain text from the client, which a logger must escape.
#[derive(Debug)]
pub struct Refusal {
    /// The S3 error code.
    pub code: String,
    /// The error message that was sent to the client.
    pub reason: String,
    /// The method, the bucket and the key; empty if the request could not be read.
    pub request: String,
    /// The ID of the access key, but only if the signature was valid. An unverified ID is unsafe to
    /// log: a client that has swapped the ID and the secret in its settings sends the secret as the
    /// ID.
    pub access_key: Option<String>,
}

impl Refusal {
    /// Describes an error for the log. Returns `None` for errors that are normal answers: a read
    /// finds nothing, a precondition fails, or a range is outside the object.
    pub(crate) fn of(
        error: &S3Error,
        head: Option<&Head>,
        access_key: Option<String>,
    ) -> Option<Self> {
        let is_normal_answer = match error.status {
            StatusCode::NOT_FOUND => head.is_some_and(|head| head.method.is_safe()),
            StatusCode::PRECONDITION_FAILED | StatusCode::RANGE_NOT_SATISFIABLE => true,
            _ => false,
        };
        if is_normal_answer {
            return None;
        }

        let describe_request = |head: &Head| {
            shortened(
                format!("{} /{}/{}", head.method, head.bucket, head.key).trim_end_matches('/'),
            )
        };
        Some(Self {
            code: error.code.as_str().to_owned(),
            reason: shortened(&error.message),
            request: head.map(describe_request).unwrap_or_default(),
            access_key,
        })
    }
}

/// Truncates a text after `MAX_TEXT` characters, or earlier where a signature would begin.
///
/// A signature can appear in the text if a client has percent-encoded a presigned URL a second
/// time. The URL's query then becomes part of the object key, or of the name of a parameter.
fn shortened(text: &str) -> String {
    let lowercase = text.to_ascii_lowercase();
    let signature_start =
        ["signature=", "signature%"].iter().filter_map(|it| lowercase.find(it)).min();
    let length_limit = text.char_indices().nth(MAX_TEXT).map(|(offset, _)| offset);
    match signature_start.into_iter().chain(length_limit).min() {
        Some(end) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
