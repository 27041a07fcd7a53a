//! An envelope precedes a request in its log entry, and holds the fields that the client cannot be
//! trusted to set.
//!
//! | feature level | bytes |
//! |---|---|
//! | 3 | 127, and the leader's time as 8 bytes of nanoseconds |
//! | 4 | 126, that time, one byte of length, and an [`Author`] in postcard |
//! | 5 | 125, that time, that length and author (or 0), and a [`Scope`] in postcard |
//!
//! Only a client with a *scope*, which limits it to certain name prefixes, uses the last kind. That
//! envelope precedes all of the client's operations, not only its requests.
//!
//! An envelope [raises the store's feature level](super::operation::raise_level) to the level in
//! the table. Otherwise a leader that has not yet applied all entries could not know whether it may
//! use the envelope.

use bytes::Bytes;

use super::author::Author;
use super::level::FeatureLevel;
use super::operation::{is_chunk, is_request};
use super::scope::Scope;
use super::timestamp::Timestamp;

/// The first byte of each kind of envelope. No operation begins with one of these.
const TIMED: u8 = 127;
const ATTRIBUTED: u8 = 126;
const SCOPED: u8 = 125;
/// The offset at which the time ends.
const TIME_END: usize = 1 + size_of::<i64>();

/// The parsed envelope of a payload. All fields are empty if the payload has no envelope.
#[derive(Default)]
pub(crate) struct Envelope<'a> {
    pub(crate) time: Option<Timestamp>,
    /// The encoded author.
    pub(crate) author: Option<&'a [u8]>,
    pub(crate) scope: Option<Scope<'a>>,
    /// The offset of the operation that follows the envelope.
    pub(crate) end: usize,
}

impl<'a> Envelope<'a> {
    #[inline]
    pub(crate) fn of(payload: &'a [u8]) -> Self {
        let (nanos, author, rest) = match payload.split_first_chunk::<TIME_END>() {
            Some(([TIMED, nanos @ ..], rest)) => (nanos, None, rest),
            Some(([ATTRIBUTED, nanos @ ..], [length, rest @ ..])) => {
                let (author, rest) =
                    rest.split_at_checked(usize::from(*length)).unwrap_or_default();
                (nanos, Some(author), rest)
            }
            Some(([SCOPED, nanos @ ..], rest)) => {
                return Self::scoped(*nanos, rest).unwrap_or_default();
            }
            _ => return Self::default(),
        };
        if !is_request(rest) {
            return Self::default();
        }
        Self {
            time: Some(Timestamp::from_nanos(i64::from_le_bytes(*nanos))),
            author,
            scope: None,
            end: payload.len() - rest.len(),
        }
    }

    /// Parses the bytes that follow the time in an envelope with a scope.
    #[cold]
    fn scoped(nanos: [u8; 8], bytes: &'a [u8]) -> Option<Self> {
        let (length, rest) = bytes.split_first()?;
        let (author, rest) = rest.split_at_checked(usize::from(*length))?;
        let (scope, rest) = postcard::take_from_bytes(rest).ok()?;
        Some(Self {
            time: Some(Timestamp::from_nanos(i64::from_le_bytes(nanos))),
            author: Some(author).filter(|author| !author.is_empty()),
            scope: Some(scope),
            end: TIME_END + bytes.len() - rest.len(),
        })
    }

    /// Returns the feature level to which this envelope raises the store, or `None` if there is no
    /// envelope.
    pub(crate) fn level(&self) -> Option<FeatureLevel> {
        self.time.map(|_| match (self.scope, self.author) {
            (Some(_), _) => FeatureLevel::SCOPES,
            (None, Some(_)) => FeatureLevel::BUCKET_SETTINGS,
            (None, None) => FeatureLevel::ATTRIBUTES,
        })
    }
}

impl Scope<'_> {
    /// Adds this scope to a payload, in place of any other. The payload keeps its author, and the
    /// leader fills in the time.
    pub fn confine_command(self, payload: &[u8]) -> Bytes {
        let Envelope { author, end, .. } = Envelope::of(payload);
        let author = author.unwrap_or_default();
        let mut start = [0; TIME_END + 1];
        start[0] = SCOPED;
        start[TIME_END] = author.len() as u8;
        let scope = postcard::to_stdvec(&self).expect("invariant: a scope serializes");
        [&start, author, &scope, &payload[end..]].concat().into()
    }
}

impl Author<'_> {
    /// Returns the bytes to put before a request of this author. The leader fills in the time.
    pub fn envelope<T: for<'b> From<&'b [u8]>>(&self) -> T {
        let mut bytes = [0; 256];
        let author = postcard::to_slice(self, &mut bytes[TIME_END + 1..]);
        let length = author.expect("invariant: the name has been cut").len();
        bytes[0] = ATTRIBUTED;
        bytes[TIME_END] = length as u8;
        bytes[..=TIME_END + length].into()
    }

    /// Attributes a client's payload to this author, and discards any author that the payload
    /// claims.
    pub fn attribute(&self, payload: Bytes) -> Bytes {
        match &payload[Envelope::of(&payload).end..] {
            // An overlong varint could disguise a request as another operation, so such a payload
            // is replaced with an empty, invalid one.
            [0x80..=0xff, ..] => Bytes::new(),
            request if is_request(request) && !is_chunk(&payload) => {
                [&self.envelope::<Vec<u8>>(), request].concat().into()
            }
            _ => payload,
        }
    }
}

/// Adds the leader's time to a request, before it is logged. Any other payload is returned
/// unchanged. So is a chunk of an upload, which needs no time and should not be copied.
pub fn timed(payload: Bytes, now: Timestamp) -> Bytes {
    let nanos = now.nanos().to_le_bytes();
    if matches!(
        Envelope::of(&payload),
        Envelope { author: Some(_), .. } | Envelope { scope: Some(_), .. }
    ) {
        let mut rewritten = Vec::from(payload);
        rewritten[1..TIME_END].copy_from_slice(&nanos);
        return rewritten.into();
    }
    if !is_request(&payload) || is_chunk(&payload) {
        return payload;
    }
    [&[TIMED][..], &nanos, &payload].concat().into()
}

/// Removes an envelope that has an author, for a cluster whose feature level is too low for
/// authors. An envelope with a scope is never removed.
pub fn without_author(payload: Bytes) -> Bytes {
    match Envelope::of(&payload) {
        Envelope { author: Some(_), scope: None, end, .. } => payload.slice(end..),
        _ => payload,
    }
}

/// Returns a payload without its envelope if that has a scope, for recognizing its operation.
pub fn without_scope(payload: &[u8]) -> &[u8] {
    match payload.first() {
        Some(&SCOPED) => &payload[Envelope::of(payload).end..],
        _ => payload,
    }
}
