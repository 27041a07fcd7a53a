//! Encodes and decodes the payloads of the store's log entries.
//!
//! A payload has up to three parts:
//!
//! 1. An optional *envelope*, with the leader's time, the *author* (the client's token or key), and
//!    the client's *scope* (the name prefixes that the client is limited to).
//! 2. The *header*, which is an [`Operation`] encoded by postcard. Its first byte is the number of
//!    the variant, so many operations can be recognized without decoding them.
//! 3. The *data*, which is raw file content.
//!
//! Most operations are requests of clients; the others manage sessions, the lifetime of locks and
//! uploads, and the feature level. The store can look nothing up outside the log, so the leader
//! writes its time and the uuid of its cluster into a payload before it logs it.
//!
//! "Answered with `X`" below names the variant of `Answer` that an operation returns.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::command::{Command, IdempotencyKey, Request};
use super::declined::RefusalExt;
use super::envelope::{Envelope, without_scope};
use super::level::FeatureLevel;
use super::limits::{ByteSize, MAX_AGES, MAX_BATCH, MAX_DATA, MAX_DELETIONS, MAX_EXPIRED};
use super::locks::LockToken;
use super::refusal::Refusal;
use super::scope::Scope;
use super::timestamp::Timestamp;

/// The maximum size of a payload's header (everything before the data), per command in the payload.
const MAX_HEADER: usize = 8 * 1024;

/// The maximum size of a header from feature level 3 on, whose commands carry attributes, and long
/// lists of parts or deletions.
const MAX_LONG_HEADER: usize = 2 << 20;

/// The uuid of the cluster that has logged an entry. The leader [fills it in](with_cluster).
type ClusterId = [u8; 16];

/// The first bytes of the operations whose next field is a [`ClusterId`]: `WithCluster` and
/// `Renew`.
const WITH_CLUSTER: [u8; 2] = [4, RENEW];

// The first bytes of the operations that servers recognize without decoding them. Each value is the
// position of the variant in `Operation`.
const RENEW: u8 = 5;
const EXPIRE: u8 = 6;
const AGES: u8 = 7;
const RAISE_LEVEL: u8 = 8;

/// The first bytes of `Request`, `Keyed` and `WithCluster`.
const REQUESTS: [u8; 3] = [2, 3, 4];

/// Everything that a log entry can be: the header of its payload. New variants are only ever added
/// at the end.
///
/// `R` is `Request` for decoding. For encoding, it is `&Request`, or `()` if there is no request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Operation<R = Request> {
    OpenSession,
    CloseSession {
        session: u64,
    },
    Request(R),
    /// A request with an idempotency key.
    Keyed(IdempotencyKey, R),
    /// A request that needs more than the first feature level. It may concern locks, so it carries
    /// the cluster's uuid, which is part of every lock token.
    WithCluster {
        cluster: ClusterId,
        key: Option<IdempotencyKey>,
        request: R,
    },
    /// Renews a lock.
    Renew {
        cluster: ClusterId,
        token: LockToken,
    },
    /// Expires locks. Each is given by its file's uuid and the index of its last renewal.
    Expire(Vec<(Uuid, u64)>),
    /// Tells later leaders how long ago locks were renewed. Each pair is the log index of a
    /// renewal, and how many milliseconds ago it was applied.
    Ages(Vec<(u64, u64)>),
    /// Raises the feature level, and optionally opens a session in the same entry.
    RaiseLevel {
        level: FeatureLevel,
        opens_session: bool,
    },
    /// Drops some of the multipart uploads that count as abandoned at this time.
    ExpireMultiparts {
        now: Timestamp,
    },
    /// Deletes those of the `due` files and multipart uploads that an expiry rule selects at this
    /// time.
    ExpireByRules {
        now: Timestamp,
        due: Vec<Uuid>,
    },
    /// Restores the lost tail (the last bytes) of this file from the payload's data. This changes
    /// no replicated state, and so needs no feature level: a release that cannot decode it keeps
    /// the same state.
    RepairTail {
        file: Uuid,
    },
}

/// Returns the payload that opens a session; answered with `SessionOpened`. If it is logged twice,
/// it opens two sessions, and the unused one eventually expires.
pub fn open_session() -> Bytes {
    Operation::<()>::OpenSession.encode(&[])
}

/// Returns the payload that closes a session, drops its uploads and forgets its answers; answered
/// with `SessionClosed`.
pub fn close_session(session: u64) -> Bytes {
    Operation::<()>::CloseSession { session }.encode(&[])
}

/// Returns the payload that renews a lock; answered with `Renewed`, or refused with
/// [`Refusal::LockLost`]. Logging it twice is harmless, so it needs no session. Lock holders
/// therefore never evict the sessions of other clients, however many holders there are.
pub fn renew(token: LockToken) -> Bytes {
    // The zeros reserve room for the cluster's uuid, which the leader fills in.
    Operation::<()>::Renew { cluster: ClusterId::default(), token }.encode(&[])
}

/// Returns the payload that deletes expired locks; answered with `Expired`.
///
/// `due` has at most [`MAX_EXPIRED`] locks, each given by its file's uuid and the log index of its
/// last renewal. A lock that has been renewed again since then is kept.
pub fn expire_locks(due: Vec<(Uuid, u64)>) -> Bytes {
    Operation::<()>::Expire(due).encode(&[])
}

/// Returns the payload that drops some of the multipart uploads that are abandoned at this time;
/// answered with `Expired`.
pub fn expire_multiparts(now: Timestamp) -> Bytes {
    Operation::<()>::ExpireMultiparts { now }.encode(&[])
}

/// Returns the payload that applies the expiry rules of buckets; answered with `Expired`.
///
/// `due` lists at most [`MAX_DELETIONS`] files and multipart uploads. The store deletes each of
/// them only if it has expired by the time `now`.
pub fn expire_by_rules(now: Timestamp, due: Vec<Uuid>) -> Bytes {
    Operation::<()>::ExpireByRules { now, due }.encode(&[])
}

/// Returns the payload that restores the lost tail (the last bytes) of a file on all servers;
/// answered with `Verified`. The servers ignore the bytes if they are not that file's tail.
pub fn repair_tail(file: Uuid, tail: &[u8]) -> Bytes {
    Operation::<()>::RepairTail { file }.encode(tail)
}

/// Returns whether these bytes begin like a request without an envelope.
pub(super) fn is_request(bytes: &[u8]) -> bool {
    bytes.first().is_some_and(|first| REQUESTS.contains(first))
}

/// Returns whether a payload stages a large chunk of an upload, which callers avoid copying. For a
/// small payload, the result is always false: it is cheap to copy, and so not worth decoding.
pub(super) fn is_chunk(payload: &Bytes) -> bool {
    if payload.len() <= 2 * MAX_HEADER {
        return false;
    }
    let command = command_of(payload);
    matches!(command, Some(Command::Stage { .. } | Command::StagePart { .. }))
}

/// Returns whether a payload may set the timestamp of a file or an upload in one of these buckets.
pub fn may_date_in(payload: &Bytes, buckets: &BTreeSet<String>) -> bool {
    command_of(payload).is_some_and(|it| it.may_date_in(buckets))
}

/// Returns the command of a payload, if it is a request.
pub fn command_of(payload: &Bytes) -> Option<Command> {
    let (operation, _) = Operation::decode(payload).ok()?;
    let (request, ..) = operation.into_request()?;
    Some(request.command)
}

/// Returns a payload that has the stand-in for `refusal` (see `declined.rs`) in place of this
/// payload's command. The envelope, the session, the serial number and the idempotency key stay the
/// same. Returns `None` if the payload is not a request.
pub fn with_stand_in(payload: &Bytes, refusal: &Refusal) -> Option<Bytes> {
    // `Operation::decode` would translate the session and the key of a client with a scope. The
    // store does that when it applies the new payload.
    let (envelope, operation) = payload.split_at(Envelope::of(payload).end);
    let operation: Operation = postcard::from_bytes(operation).ok()?;
    let (request, key, _) = operation.into_request()?;

    let stand_in = Request { command: refusal.stand_in(), ..request };
    let encoded = stand_in.operation(key).encode(&[]);
    Some([envelope, &encoded].concat().into())
}

/// Returns the payload with which a leader tells its successors how much of the locks' TTLs has
/// elapsed.
///
/// `ages` has at most [`MAX_AGES`] pairs, in ascending order of their log indexes. Each pair is the
/// log index of a lock's last renewal, and how many milliseconds ago that entry was applied. The
/// store keeps the last report, but does not act on it.
pub fn report_ages(ages: Vec<(u64, u64)>) -> Bytes {
    Operation::<()>::Ages(ages).encode(&[])
}

/// Returns whether a payload was made by [`report_ages`].
pub fn reports_ages(payload: &[u8]) -> bool {
    payload.first() == Some(&AGES)
}

/// Returns whether a payload was made by [`renew`].
pub fn renews(payload: &[u8]) -> bool {
    without_scope(payload).first() == Some(&RENEW)
}

/// Returns whether a payload only concerns the TTLs of locks: it renews locks, reports their ages,
/// or expires them.
pub fn keeps_time(payload: &[u8]) -> bool {
    matches!(without_scope(payload).first(), Some(&(RENEW | EXPIRE | AGES)))
}

/// Returns the payload that raises the feature level, if it is lower; answered with `Level`. It
/// must not be logged before every member understands that level: the store cannot check that.
pub fn raise_level(level: FeatureLevel) -> Bytes {
    Operation::<()>::RaiseLevel { level, opens_session: false }.encode(&[])
}

/// Returns the payload that does what [`raise_level`] and then [`open_session`] do, in one entry.
pub fn open_session_at(level: FeatureLevel) -> Bytes {
    Operation::<()>::RaiseLevel { level, opens_session: true }.encode(&[])
}

/// Returns the feature level to which a payload raises the store, if any. A payload raises the
/// level if it has an envelope, or if it was made by [`raise_level`] or [`open_session_at`].
pub fn raised_level(payload: &Bytes) -> Option<FeatureLevel> {
    if let Some(level) = Envelope::of(payload).level() {
        return Some(level);
    }

    // Decode the payload only if its first byte may mean `RaiseLevel`. Ignore the highest bit of
    // that byte, because postcard also accepts a variant number that is padded to several bytes.
    let first = *payload.first()?;
    if first & 0x7f != RAISE_LEVEL {
        return None;
    }
    match Operation::decode(payload) {
        Ok((Operation::RaiseLevel { level, .. }, _)) => Some(level),
        _ => None,
    }
}

/// Writes the uuid of the cluster into a payload that may concern locks, before it is logged. Any
/// other payload is returned unchanged.
///
/// The uuid must be in the log, rather than a setting of the store: a salvaged cluster has a new
/// uuid, but must apply the old cluster's entries exactly as the old cluster did.
pub fn with_cluster(payload: Bytes, cluster: Uuid) -> Bytes {
    let start = Envelope::of(&payload).end;
    let is_long_enough = payload.len() > start + size_of::<ClusterId>();
    let has_cluster_field = is_long_enough && WITH_CLUSTER.contains(&payload[start]);

    // A large chunk of an upload concerns no lock, and would be expensive to copy.
    if !has_cluster_field || is_chunk(&payload) {
        return payload;
    }

    // The uuid directly follows the operation's first byte.
    let mut rewritten = Vec::from(payload);
    rewritten[start..][1..=size_of::<ClusterId>()].copy_from_slice(cluster.as_bytes());
    rewritten.into()
}

/// Describes a payload in one line, for people: `append notes.txt +5 B`. Accepts any bytes.
pub(crate) fn describe(payload: &Bytes) -> String {
    match Operation::decode(payload) {
        Ok((Operation::OpenSession | Operation::RaiseLevel { opens_session: true, .. }, _)) => {
            "open session".to_owned()
        }
        Ok((Operation::CloseSession { session }, _)) => format!("close session {session}"),
        Ok((
            Operation::Request(request)
            | Operation::Keyed(_, request)
            | Operation::WithCluster { request, .. },
            data,
        )) => request.command.describe(data.len()),
        Ok((Operation::Renew { token, .. }, _)) => format!("renew lock {}", token.index()),
        Ok((Operation::Expire(due), _)) => match due.len() {
            1 => "expire a lock".to_owned(),
            count => format!("expire {count} locks"),
        },
        Ok((Operation::Ages(_), _)) => "note the ages of locks".to_owned(),
        Ok((Operation::RaiseLevel { level, .. }, _)) => {
            format!("raise the feature level to {level}")
        }
        Ok((Operation::ExpireMultiparts { .. }, _)) => "expire abandoned uploads".to_owned(),
        Ok((Operation::ExpireByRules { due, .. }, _)) => {
            format!("expire {} by the rules of a bucket", due.len())
        }
        Ok((Operation::RepairTail { file }, _)) => format!("repair the end of file {file}"),
        Err(_) => format!("not a file command ({})", ByteSize(payload.len() as u64)),
    }
}

/// Returns whether a full disk should still accept a payload. Accepts any bytes.
///
/// That holds for a payload that frees space, such as deleting a file or dropping an upload. It
/// also holds for opening or closing a session, which a client needs in order to delete anything,
/// and for renewing or expiring locks.
pub fn makes_room(payload: &Bytes) -> bool {
    Operation::decode(payload).is_ok_and(|(operation, _)| match operation {
        Operation::Ages(_)
        | Operation::RaiseLevel { opens_session: false, .. }
        | Operation::RepairTail { .. } => false,
        _ => operation.request().is_none_or(|request| request.command.makes_room()),
    })
}

impl Request {
    /// Encodes the request as the payload of a log entry: a postcard header, then `data` as it is.
    pub fn encode(&self, data: &[u8]) -> Bytes {
        self.operation(None).encode(data)
    }

    /// Encodes the request like [`encode`](Self::encode), together with an idempotency key.
    pub fn encode_keyed(&self, key: IdempotencyKey, data: &[u8]) -> Bytes {
        self.operation(Some(key)).encode(data)
    }

    /// Wraps the request in the simplest kind of operation that can carry it.
    fn operation(&self, key: Option<IdempotencyKey>) -> Operation<&Self> {
        if self.command.level() > FeatureLevel::FIRST {
            // The zeros reserve room for the cluster's uuid, which the leader fills in.
            return Operation::WithCluster { cluster: ClusterId::default(), key, request: self };
        }
        match key {
            Some(key) => Operation::Keyed(key, self),
            None => Operation::Request(self),
        }
    }
}

impl<R: Serialize> Operation<R> {
    fn encode(&self, data: &[u8]) -> Bytes {
        /// A size that is enough for most headers.
        const TYPICAL_HEADER: usize = 128;

        // Try to encode the header on the stack, so that the payload is allocated only once.
        let mut buffer = [0; TYPICAL_HEADER];
        if let Ok(header) = postcard::to_slice(self, &mut buffer) {
            return [header, data].concat().into();
        }

        let mut payload =
            postcard::to_extend(self, Vec::with_capacity(2 * TYPICAL_HEADER + data.len()))
                .expect("invariant: a vector grows, and operations serialize");
        payload.reserve_exact(data.len());
        payload.extend_from_slice(data);
        payload.into()
    }
}

impl Operation {
    /// Decodes and validates a payload. Returns the operation, and its data as a slice of the
    /// payload.
    pub(crate) fn decode(payload: &Bytes) -> Result<(Self, Bytes), Refusal> {
        let Envelope { end: start, scope, .. } = Envelope::of(payload);
        let length = payload.len() - start;
        let malformed = || Refusal::Malformed { bytes: length as u64 };

        // Decode the header. No header may be longer than `MAX_LONG_HEADER`.
        let front = &payload[start..][..length.min(MAX_LONG_HEADER)];
        let (mut operation, rest) =
            postcard::take_from_bytes::<Self>(front).map_err(|_| malformed())?;
        let header_len = front.len() - rest.len();

        // Operations of feature levels 1 and 2 have a lower limit of `MAX_HEADER` per command. For
        // example, the header of a batch of three commands may have 24 KiB.
        let is_short = header_len <= MAX_HEADER * operation.commands().min(MAX_BATCH);
        let is_too_long = !is_short && operation.level() < FeatureLevel::ATTRIBUTES;
        if is_too_long || !operation.is_well_formed() {
            return Err(malformed());
        }
        if let Some(scope) = scope {
            operation.confine(scope)?;
        }

        // The rest of the payload is the data, which only some operations may have.
        let data = payload.slice(start + header_len..);
        if data.len() > MAX_DATA {
            let bytes = data.len() as u64;
            let limit = MAX_DATA as u64;
            return Err(Refusal::DataTooLarge { bytes, limit });
        }
        if data.is_empty() || operation.takes_data() {
            Ok((operation, data))
        } else {
            Err(malformed())
        }
    }

    /// Applies a client's scope, and refuses operations that only servers may send.
    ///
    /// A client with a scope must not be able to use the sessions or idempotency keys of others. So
    /// if it chooses those numbers itself, they are replaced with values derived from its token.
    #[cold]
    fn confine(&mut self, scope: Scope<'_>) -> Result<(), Refusal> {
        let (session, key) = match self {
            Self::OpenSession | Self::Renew { .. } => return Ok(()),
            Self::CloseSession { session } => (session, None),
            Self::Request(request) => (&mut request.session, None),
            Self::Keyed(key, request) => (&mut request.session, Some(key)),
            Self::WithCluster { key, request, .. } => (&mut request.session, key.as_mut()),
            Self::Expire(_)
            | Self::Ages(_)
            | Self::RaiseLevel { .. }
            | Self::ExpireMultiparts { .. }
            | Self::ExpireByRules { .. }
            | Self::RepairTail { .. } => return Err(scope.refuse("a server's operation")),
        };
        *session = scope.session(*session);
        if let Some(key) = key {
            *key = scope.key(*key);
        }
        Ok(())
    }

    /// Returns the feature level that this operation needs. Below that level, it changes nothing.
    pub(crate) fn level(&self) -> FeatureLevel {
        match self {
            Self::OpenSession
            | Self::CloseSession { .. }
            | Self::Request(_)
            | Self::Keyed(..)
            | Self::RaiseLevel { .. }
            | Self::RepairTail { .. } => FeatureLevel::FIRST,
            Self::WithCluster { request, .. } => request.command.level().max(FeatureLevel::LOCKS),
            Self::Renew { .. } | Self::Expire(_) | Self::Ages(_) => FeatureLevel::LOCKS,
            Self::ExpireMultiparts { .. } => FeatureLevel::ATTRIBUTES,
            Self::ExpireByRules { .. } => FeatureLevel::BUCKET_SETTINGS,
        }
    }

    /// Returns whether the operation's lists are within their limits, and a command above the first
    /// feature level is wrapped in `WithCluster`.
    fn is_well_formed(&self) -> bool {
        match self {
            Self::Request(request) | Self::Keyed(_, request) => {
                request.command.level() == FeatureLevel::FIRST
            }
            Self::Expire(due) => due.len() <= MAX_EXPIRED,
            Self::Ages(ages) => ages.len() <= MAX_AGES,
            Self::ExpireByRules { due, .. } => due.len() <= MAX_DELETIONS,
            _ => true,
        }
    }

    fn takes_data(&self) -> bool {
        matches!(self, Self::RepairTail { .. })
            || self.request().is_some_and(|request| request.command.takes_data())
    }

    pub(crate) fn request(&self) -> Option<&Request> {
        match self {
            Self::Request(request)
            | Self::Keyed(_, request)
            | Self::WithCluster { request, .. } => Some(request),
            _ => None,
        }
    }

    /// If this operation is a request, returns it with its idempotency key and the uuid of the
    /// cluster that logged it. The uuid is nil if the operation has none.
    pub(crate) fn into_request(self) -> Option<(Request, Option<IdempotencyKey>, Uuid)> {
        match self {
            Self::Request(request) => Some((request, None, Uuid::nil())),
            Self::Keyed(key, request) => Some((request, Some(key), Uuid::nil())),
            Self::WithCluster { cluster, key, request } => {
                Some((request, key, Uuid::from_bytes(cluster)))
            }
            _ => None,
        }
    }

    /// Returns how many commands this operation counts as, for the limit on its header size.
    fn commands(&self) -> usize {
        match self.request().map(|request| request.command.innermost()) {
            Some(Command::Batch { parts }) => parts.len().max(1),
            // These operations list many locks, so they get as much room as a full batch.
            None if matches!(self, Self::Expire(_) | Self::Ages(_)) => MAX_BATCH,
            _ => 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::protocol::envelope::timed;
    use crate::protocol::nested;
    use crate::testing::cases;

    const UPLOAD: Uuid = Uuid::from_u128(0x0f3a_1111 << 96);

    fn request(command: Command) -> Request {
        Request { session: 300, serial: 2, acknowledged: 1, command }
    }

    fn append(file: &str) -> Request {
        request(Command::Append { file: file.into() })
    }

    #[test]
    fn the_data_is_a_slice_of_the_payload() {
        let payload = append("notes.txt").encode(b"hello");
        match Operation::decode(&payload) {
            Ok((Operation::Request(decoded), data)) => {
                assert_eq!(decoded, append("notes.txt"));
                assert_eq!(data, &b"hello"[..]);
                assert_eq!(data.as_ptr_range().end, payload.as_ptr_range().end);
            }
            other => panic!("{other:?}"),
        }
    }

    /// Logs hold it, and later releases have to read it.
    #[test]
    fn the_repair_of_a_tail_is_a_format() {
        let golden = [&[11, 16][..], UPLOAD.as_bytes(), b"tail"].concat();
        assert_eq!(repair_tail(UPLOAD, b"tail"), golden);
    }

    #[test]
    fn requests_get_one_envelope_but_chunks_are_not_copied() {
        let now = Timestamp::from_nanos(-5);
        let payload = timed(append("a").encode(b"hello"), now);
        assert_eq!(
            (Envelope::of(&payload).time, &*describe(&payload)),
            (Some(now), "append a +5 B")
        );
        let chunk = request(Command::StagePart { upload: UPLOAD, offset: 0, at: 0 });
        for other in [payload, open_session(), chunk.encode(&[0; 1 << 16]), Bytes::new()] {
            assert_eq!(timed(other.clone(), now).as_ptr(), other.as_ptr());
        }
    }

    #[test]
    fn makes_room_only_for_commands_that_free_space() {
        let delete = || Command::Delete { file: "old".into() };
        let makes = |command| makes_room(&request(command).encode(b""));
        assert!(makes(delete()) && makes(Command::Discard { upload: UPLOAD }));
        assert!(makes(delete().if_revision("old", 3)) && makes_room(&open_session()));
        assert!(makes(Command::batch([(delete(), &b""[..]), (delete(), b"")]).0));
        let rename = Command::Rename { file: "old".into(), name: "new".into() };
        assert!(!makes(Command::batch([(delete(), &b""[..]), (rename, b"")]).0));
        assert!(!makes_room(&append("old").encode(b"")) && !makes_room(&Bytes::new()));
    }

    #[test]
    fn rejects_data_for_commands_that_take_none() {
        let from_upload = Command::Create {
            uuid: UPLOAD,
            name: "a".into(),
            size: 1,
            upload: Some(UPLOAD),
            replace: false,
        };
        let delete = Command::Delete { file: "a".into() };
        let (batch, _) = Command::batch([(delete.clone(), &b"x"[..])]);
        for command in [from_upload, delete, batch] {
            let payload = request(command).encode(b"x");
            let bytes = payload.len() as u64;
            assert_eq!(Operation::decode(&payload).unwrap_err(), Refusal::Malformed { bytes });
        }
    }

    #[test]
    fn data_and_header_sizes_are_limited() {
        assert!(Operation::decode(&append("a").encode(&vec![0; MAX_DATA])).is_ok());
        let bytes = MAX_DATA as u64 + 1;
        let limit = MAX_DATA as u64;
        let too_much = Operation::decode(&append("a").encode(&vec![0; MAX_DATA + 1]));
        assert_eq!(too_much.unwrap_err(), Refusal::DataTooLarge { bytes, limit });
        let long_name = Operation::decode(&append(&"x".repeat(MAX_HEADER)).encode(b""));
        assert!(matches!(long_name, Err(Refusal::Malformed { .. })));
    }

    fn batch_of(count: usize) -> Bytes {
        let part = (Command::Append { file: "a".into() }, &b"x"[..]);
        let (command, data) = Command::batch(vec![part; count]);
        request(command).encode(&data)
    }

    #[test]
    fn header_limit_grows_with_batch_length() {
        let name = "x".repeat(6000);
        let long = |count| {
            let part = (Command::Append { file: name.clone() }, &b""[..]);
            request(Command::batch(vec![part; count]).0).encode(b"")
        };
        assert!(Operation::decode(&long(1)).is_ok());
        assert!(Operation::decode(&long(MAX_BATCH)).is_ok());
        // A single command with as many bytes is refused.
        let two = format!("{name}{name}");
        assert!(Operation::decode(&append(&two).encode(b"")).is_err());
    }

    /// With unlimited nesting, a command of 8 KiB would overflow the stack of every server.
    #[test]
    fn rejects_commands_nested_too_deep() {
        let innermost = request(Command::Discard { upload: UPLOAD }).encode(b"");
        let one = request(Command::Discard { upload: UPLOAD }.if_revision("", 0)).encode(b"");
        let (before, command) = innermost.split_at(innermost.len() - 18);
        let condition = &one[before.len()..one.len() - command.len()];
        let nested = |depth: usize| {
            let payload = [before, &condition.repeat(depth), command].concat();
            Operation::decode(&payload.into()).map(|_| ())
        };
        assert_eq!(nested(nested::MAX_DEPTH), Ok(()));
        for depth in [nested::MAX_DEPTH + 1, 2500] {
            assert!(matches!(nested(depth), Err(Refusal::Malformed { .. })));
        }
        assert_eq!(nested(nested::MAX_DEPTH), Ok(()), "the depth is counted anew each time");
    }

    #[test]
    fn payloads_are_described_in_one_line() {
        let create = |upload, replace| {
            let name = "notes.txt".into();
            request(Command::Create { uuid: UPLOAD, name, size: 5, upload, replace })
        };
        let file = || "notes.txt".to_owned();
        let stage = Command::Stage { upload: UPLOAD, offset: 262_144, onto: None };
        let append_staged = Command::AppendStaged { file: file(), upload: UPLOAD, size: 1 << 20 };
        let cases = [
            (open_session(), "open session"),
            (close_session(7), "close session 7"),
            (append("notes.txt").encode(b"hello"), "append notes.txt +5 B"),
            (append("two\nlines").encode(b""), "append two\\nlines +0 B"),
            (request(stage).encode(&[0; 262_144]), "stage 0f3a… @262144 +256 KiB"),
            (create(None, false).encode(b"hello"), "create notes.txt 5 B"),
            (create(Some(UPLOAD), true).encode(b""), "replace notes.txt 5 B from 0f3a…"),
            (request(append_staged).encode(b""), "append notes.txt +1 MiB from 0f3a…"),
            (request(Command::Delete { file: file() }).encode(b""), "delete notes.txt"),
            (
                request(Command::Rename { file: file(), name: "b".into() }).encode(b""),
                "rename notes.txt b",
            ),
            (
                request(Command::RenameFolder { folder: "a".into(), name: "b".into() }).encode(b""),
                "rename a/ b/",
            ),
            (request(Command::Discard { upload: UPLOAD }).encode(b""), "discard 0f3a…"),
            (
                request(Command::Append { file: file() }.if_revision("a", 3)).encode(b"hello"),
                "if a is at revision 3: append notes.txt +5 B",
            ),
            (
                request(Command::Discard { upload: UPLOAD }.if_revision("a", 0)).encode(b""),
                "unless a exists: discard 0f3a…",
            ),
            (renew(LockToken::new(UPLOAD, 7)), "renew lock 7"),
            (
                request(Command::Append { file: file() }.if_lock(LockToken::new(UPLOAD, 7)))
                    .encode(b"hello"),
                "if lock 7 is held: append notes.txt +5 B",
            ),
            (batch_of(2), "batch of 2: append a +1 B; append a +1 B"),
            (batch_of(4), "batch of 4: append a +1 B; append a +1 B; append a +1 B; …"),
            (Bytes::from_static(b"\xff\xff"), "not a file command (2 B)"),
            (Bytes::new(), "not a file command (0 B)"),
        ];
        for (payload, line) in cases {
            assert_eq!(describe(&payload), line);
        }
    }

    proptest! {
        #![proptest_config(cases(256))]

        #[test]
        fn any_bytes_are_described_in_one_line(payload: Vec<u8>) {
            let line = describe(&payload.into());
            prop_assert!(!line.is_empty() && !line.contains(char::is_control));
        }
    }
}
