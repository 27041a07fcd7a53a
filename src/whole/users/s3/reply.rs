//! Parses an S3 response into named fields, and compares it with what the simulation's model has
//! [`Expected`].
//!
//! A field is a header, such as `etag`, or the path of an XML element below the root, such as
//! `Contents/Key`. It has as many values as it has occurrences.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;

/// The field that has all user metadata, each entry as `NAME=VALUE`.
pub(super) const METADATA: &str = "x-amz-meta-";

/// The fields that are ignored, because they describe the exchange rather than the request's
/// outcome. `x-amz-expiration` depends on the rules that a server knows when it replies.
const INCIDENTAL: [&str; 8] = [
    "connection",
    "date",
    "x-amz-expiration",
    "x-amz-request-id",
    "HostId",
    "Location",
    "Message",
    "RequestId",
];

/// The status and the code of an error.
pub(super) type Refusal = (u16, &'static str);

type Fields = BTreeMap<String, Vec<String>>;

#[derive(Clone)]
pub(super) struct Reply {
    status: u16,
    fields: Fields,
    body: Bytes,
    /// Whether this is the reply to a retry, rather than to the first attempt.
    is_to_retry: bool,
}

/// What a successful reply must have. It may have further fields.
#[derive(Clone, Default)]
pub(super) struct Expected {
    status: u16,
    fields: Fields,
    body: Option<Bytes>,
}

impl Reply {
    pub(super) fn new(response: &http::Response<Bytes>, is_to_retry: bool) -> Self {
        let mut fields = Fields::new();
        let body = response.body().clone();

        // Sort the headers by name, so that the entries of `METADATA` have a predictable order.
        let headers = response.headers().iter().map(|(name, value)| (name.as_str(), value));
        for (name, value) in BTreeMap::from_iter(headers) {
            let value = String::from_utf8_lossy(value.as_bytes());
            let (name, value) = match name.strip_prefix(METADATA) {
                Some(name) => (METADATA, format!("{name}={value}")),
                None => (name, value.into_owned()),
            };
            fields.entry(name.to_owned()).or_default().push(value);
        }

        if body.starts_with(b"<?xml") {
            read_elements(&String::from_utf8_lossy(&body), &mut fields);
        }
        fields.retain(|name, _| !INCIDENTAL.contains(&name.as_str()));
        Self { status: response.status().as_u16(), fields, body, is_to_retry }
    }

    /// Returns all values of a field, in the order in which they occur.
    pub(super) fn all(&self, field: &str) -> &[String] {
        self.fields.get(field).map_or(&[], Vec::as_slice)
    }

    /// Returns the last value of a field, which is empty if there is none.
    pub(super) fn last(&self, field: &str) -> &str {
        self.all(field).last().map_or("", String::as_str)
    }

    /// Returns the status and the S3 error code, which is empty if there is none.
    pub(super) fn summary(&self) -> (u16, &str) {
        (self.status, self.last("Code"))
    }

    pub(super) fn is_success(&self) -> bool {
        self.status < 400
    }

    /// Returns whether the reply states the request's outcome, so that an SDK does not retry.
    ///
    /// An SDK retries after a `RequestTimeout`, and after any 5xx except 501 (not implemented). The
    /// reply to a `HEAD` has no body, so its `RequestTimeout` appears as a 400 without a code.
    pub(super) fn is_final(&self) -> bool {
        !matches!(self.summary(), (500 | 502.., _) | (400, "RequestTimeout" | ""))
    }

    /// Returns whether the reply is this error. The reply to a `HEAD` has no body, and so no code.
    pub(super) fn is(&self, (status, code): Refusal) -> bool {
        self.status == status && (self.body.is_empty() || self.last("Code") == code)
    }

    /// Returns whether the reply has the expected status, fields and body.
    pub(super) fn matches(&self, expected: &Expected) -> bool {
        let has_field =
            |(name, values): (&String, &Vec<_>)| self.all(name) == values || self.omits(name);
        self.status == expected.status
            && expected.fields.iter().all(has_field)
            && expected.body.as_ref().is_none_or(|body| *body == self.body)
    }

    /// Returns whether this reply says the same as `first`, the reply to an earlier attempt.
    pub(super) fn repeats(&self, first: &Self) -> bool {
        let mut names = self.fields.keys().chain(first.fields.keys());
        let is_alike =
            |name: &str| self.all(name) == first.all(name) || self.omits(name) || first.omits(name);
        self.status == first.status && names.all(|it| it == "content-length" || is_alike(it))
    }

    /// Returns whether this reply lacks `field`, and is allowed to. Only the reply to a retry may
    /// lack a field, and only a checksum.
    ///
    /// The store keeps the outcome of a write for its retries, but without the checksum of a copied
    /// or multipart object. So a retry gets that checksum only while the object still exists.
    fn omits(&self, field: &str) -> bool {
        self.is_to_retry && field.starts_with("Checksum") && self.all(field).is_empty()
    }
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.status, self.fields)
    }
}

impl Expected {
    pub(super) fn status(status: u16) -> Self {
        Self { status, ..Self::default() }
    }

    pub(super) fn with(self, field: &str, value: impl ToString) -> Self {
        self.with_all(field, [value])
    }

    /// Expects exactly these values of a field, in this order.
    pub(super) fn with_all(mut self, field: &str, all: impl IntoIterator<Item: ToString>) -> Self {
        self.fields.insert(field.to_owned(), all.into_iter().map(|it| it.to_string()).collect());
        self
    }

    pub(super) fn with_body(self, body: Bytes) -> Self {
        Self { body: Some(body), ..self }
    }
}

/// Adds the text of each XML element that has no children to `fields`, under the element's path.
fn read_elements(document: &str, fields: &mut Fields) {
    let mut path = Vec::new();
    // The text after the latest opening tag. If a closing tag comes next, the element has no
    // children, and this text is its value.
    let mut leaf = None::<&str>;
    // Pair each tag with the text after it: `<Key>a</Key>` yields `("Key", "a")` and `("/Key",
    // "")`.
    let tags = document.split('<').filter_map(|it| it.split_once('>'));
    // The first two tags are the declaration and the root.
    for (tag, text) in tags.skip(2) {
        if !tag.starts_with('/') {
            // An opening tag. The element's name ends where its attributes begin.
            if let Some(name) = tag.split(' ').next() {
                path.push(name);
            }
            leaf = Some(text);
            continue;
        }
        if let Some(text) = leaf.take() {
            let text = text.replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&");
            fields.entry(path.join("/")).or_default().push(text);
        }
        path.pop();
    }
}
