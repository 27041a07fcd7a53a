//! Decodes log entries for code that inspects a log without applying it, such as the model that
//! checks the store in a simulation. A *payload* is the bytes of one log entry.

use bytes::Bytes;
use uuid::Uuid;

use super::command::{IdempotencyKey, Request};
use super::envelope::Envelope;
use super::operation::Operation;
use super::timestamp::Timestamp;

/// A client's request, together with the other parts of its log entry.
#[derive(Debug)]
pub struct LoggedRequest {
    /// The command, with its session and serial number.
    pub request: Request,
    /// The idempotency key, if the client gave one.
    pub key: Option<IdempotencyKey>,
    /// The leader's time, if the entry has one.
    pub time: Option<Timestamp>,
    /// The content that follows the command.
    pub data: Bytes,
}

/// Returns the request in a payload, if it has one.
pub fn request_of(payload: &Bytes) -> Option<LoggedRequest> {
    let (operation, data) = Operation::decode(payload).ok()?;
    let (request, key, _) = operation.into_request()?;
    Some(LoggedRequest { request, key, time: Envelope::of(payload).time, data })
}

/// How the file store would interpret a log entry's payload, which may come from any state machine.
/// A server samples its log in this way to tell whether the log belongs to a file store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sample {
    /// The payload opens a session.
    OpensSession,
    /// The payload is a client's request.
    Request {
        /// The session that the request names.
        session: u64,
    },
    /// The payload is another valid operation.
    Other,
    /// The file store cannot decode the payload.
    Invalid,
}

/// Classifies a payload as the file store would interpret it. Accepts any bytes.
pub fn sample_of(payload: &Bytes) -> Sample {
    match Operation::decode(payload) {
        Ok((Operation::OpenSession | Operation::RaiseLevel { opens_session: true, .. }, _)) => {
            Sample::OpensSession
        }
        Ok((operation, _)) => match operation.request() {
            Some(request) => Sample::Request { session: request.session },
            None => Sample::Other,
        },
        Err(_) => Sample::Invalid,
    }
}

/// If a payload drops abandoned multipart uploads, returns the time by which it judges their age.
pub fn expiry_of(payload: &Bytes) -> Option<Timestamp> {
    match Operation::decode(payload).ok()? {
        (Operation::ExpireMultiparts { now }, _) => Some(now),
        _ => None,
    }
}

/// If a payload applies the expiry rules of buckets, returns the time at which it evaluates the
/// rules, and the files and uploads that it proposes to delete.
pub fn expiry_by_rules_of(payload: &Bytes) -> Option<(Timestamp, Vec<Uuid>)> {
    match Operation::decode(payload).ok()? {
        (Operation::ExpireByRules { now, due }, _) => Some((now, due)),
        _ => None,
    }
}
