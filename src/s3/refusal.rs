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
    /// What the client was told.
    pub reason: String,
    /// The method, the bucket and the key; empty if the request could not be read.
    pub request: String,
    /// The access key, but only if its signature was valid: a client with swapped settings sends
    /// its secret in this place.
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
        let is_answer = match error.status {
            StatusCode::NOT_FOUND => head.is_some_and(|head| head.method.is_safe()),
            StatusCode::PRECONDITION_FAILED | StatusCode::RANGE_NOT_SATISFIABLE => true,
            _ => false,
        };
        if is_answer {
            return None;
        }

        let request = |head: &Head| {
            shortened(
                format!("{} /{}/{}", head.method, head.bucket, head.key).trim_end_matches('/'),
            )
        };
        Some(Self {
            code: error.code.as_str().to_owned(),
            reason: shortened(&error.message),
            request: head.map(request).unwrap_or_default(),
            access_key,
        })
    }
}

/// Truncates a text after `MAX_TEXT` characters, or where a signature would begin. A presigned URL
/// that was encoded twice has its signature in the key or in the name of a parameter.
fn shortened(text: &str) -> String {
    let lowercase = text.to_ascii_lowercase();
    let signature = ["signature=", "signature%"].iter().filter_map(|it| lowercase.find(it)).min();
    let limit = text.char_indices().nth(MAX_TEXT).map(|(place, _)| place);
    let end = signature.into_iter().chain(limit).min();
    end.map_or_else(|| text.to_owned(), |end| format!("{}…", &text[..end]))
}
