//! An *envelope* is a header that a server puts before a client's request in the log. It holds the
//! fields that the client cannot be trusted to set:
//!
//! - The leader's time.
//! - The *author*: the token or key with which the client authenticated.
//! - The *scope*: the name prefixes that the client is limited to, if any.
//!
//! The whole content of a log entry is its *payload*: an optional envelope, then an operation, then
//! any data. An *operation* is usually a *request*, which carries a command. Other operations open
//! a session or renew a lock, for example.
//!
//! There are three kinds of envelope, which differ in their first byte.
//!
//! | feature level | bytes |
//! |---|---|
//! | 3 | 127, and the leader's time as 8 bytes of nanoseconds |
//! | 4 | 126, that time, one byte of length, and an [`Author`] in postcard |
//! | 5 | 125, that time, the author's length (0 if none), the author, and a [`Scope`] in postcard |
//!
//! The first two kinds precede only requests. The last kind is only for clients with a scope, and
//! precedes all of their operations.
//!
//! An envelope [raises the store's feature level](super::operation::raise_level) to the level in
//! the table, instead of requiring that level. An envelope is thus valid whatever the store's level
//! was before. This matters because a leader may not have applied all entries yet, and so cannot
//! know which level the store will have when it applies the new entry.

use bytes::Bytes;

use super::author::Author;
use super::level::FeatureLevel;
use super::operation::{is_chunk, is_request};
use super::scope::Scope;
use super::timestamp::Timestamp;

// The first byte of each kind of envelope. No operation begins with one of these bytes.
/// Marks an envelope with only a time.
const TIMED: u8 = 127;
/// Marks an envelope with a time and an author.
const ATTRIBUTED: u8 = 126;
/// Marks an envelope with a time, an optional author, and a scope.
const SCOPED: u8 = 125;

/// The offset in an envelope at which the time ends. If an author follows, its length is the byte
/// at this offset.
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
    /// Parses the envelope at the start of a payload. A malformed envelope counts as no envelope.
    #[inline]
    pub(crate) fn of(payload: &'a [u8]) -> Self {
        let (nanos, author, rest) = match payload.split_first_chunk::<TIME_END>() {
            Some(([TIMED, nanos @ ..], rest)) => (nanos, None, rest),
            Some(([ATTRIBUTED, nanos @ ..], [length, rest @ ..])) => {
                // If the author is cut short, `rest` becomes empty, and fails the check below.
                let (author, rest) =
                    rest.split_at_checked(usize::from(*length)).unwrap_or_default();
                (nanos, Some(author), rest)
            }
            Some(([SCOPED, nanos @ ..], rest)) => {
                return Self::scoped(*nanos, rest).unwrap_or_default();
            }
            _ => return Self::default(),
        };

        // An envelope without a scope is valid only in front of a client's request.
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
        // Every kind of envelope has a time, so `time` shows whether there is an envelope.
        self.time.map(|_| match (self.scope, self.author) {
            (Some(_), _) => FeatureLevel::SCOPES,
            (None, Some(_)) => FeatureLevel::BUCKET_SETTINGS,
            (None, None) => FeatureLevel::ATTRIBUTES,
        })
    }
}

impl Scope<'_> {
    /// Adds this scope to a payload, in place of any other scope. The payload keeps its author, and
    /// the leader fills in the time.
    pub fn confine_command(self, payload: &[u8]) -> Bytes {
        let Envelope { author, end, .. } = Envelope::of(payload);
        let author = author.unwrap_or_default();

        // The envelope starts with its marker, a time of zero, and the length of the author.
        let mut start = [0; TIME_END + 1];
        start[0] = SCOPED;
        start[TIME_END] = author.len() as u8;
        let scope = postcard::to_stdvec(&self).expect("invariant: a scope serializes");
        [&start, author, &scope, &payload[end..]].concat().into()
    }
}

impl Author<'_> {
    /// Returns the envelope to put before a request of this author, in any buffer type `T`. The
    /// time is zero until the leader fills it in.
    pub fn envelope<T: for<'b> From<&'b [u8]>>(&self) -> T {
        // The buffer is large enough, because `Author::new` truncates the name to 128 bytes.
        let mut bytes = [0; 256];
        let author = postcard::to_slice(self, &mut bytes[TIME_END + 1..]);
        let length = author.expect("invariant: the name has been cut").len();
        bytes[0] = ATTRIBUTED;
        bytes[TIME_END] = length as u8;
        bytes[..=TIME_END + length].into()
    }

    /// Puts this author's envelope on a client's request, in place of any envelope that the client
    /// has supplied. Other operations, and large chunks of uploads, are returned unchanged.
    pub fn attribute(&self, payload: Bytes) -> Bytes {
        match &payload[Envelope::of(&payload).end..] {
            // Stop a client from hiding its authorship. `is_request` looks only at the first byte,
            // which is the operation's variant number. But postcard also accepts that number padded
            // to several bytes, such as `0x82 0x00` for 2. Such a request would be applied without
            // an author, so replace it with an empty, invalid payload.
            [0x80..=0xff, ..] => Bytes::new(),
            request if is_request(request) && !is_chunk(&payload) => {
                [&self.envelope::<Vec<u8>>(), request].concat().into()
            }
            _ => payload,
        }
    }
}

/// Adds the leader's time to a payload, before it is logged.
///
/// - If the payload has an envelope with an author or a scope, the time is written into it.
/// - A request without an envelope gets one with only the time. The exception is a large chunk of
///   an upload, which needs no time, and would be expensive to copy.
/// - Any other payload is returned unchanged.
pub fn timed(payload: Bytes, now: Timestamp) -> Bytes {
    let nanos = now.nanos().to_le_bytes();
    let has_author_or_scope = matches!(
        Envelope::of(&payload),
        Envelope { author: Some(_), .. } | Envelope { scope: Some(_), .. }
    );
    if has_author_or_scope {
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

/// Skips an envelope that has a scope, so that the caller can recognize the operation by its first
/// byte. Any other payload is returned unchanged.
pub fn without_scope(payload: &[u8]) -> &[u8] {
    match payload.first() {
        Some(&SCOPED) => &payload[Envelope::of(payload).end..],
        _ => payload,
    }
}
