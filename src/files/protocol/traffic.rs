//! Classifies requests for the leader's flow control, which lets small requests overtake the chunks
//! of uploads.

use bytes::Bytes;

use super::command::Command;
use super::declined::is_stand_in;
use super::operation::{Operation, renews};
use super::query::Query;
use super::scope::Scope;

/// The class of a request in the leader's flow control.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Traffic {
    /// A chunk of an upload, which can wait.
    Bulk,
    /// A request whose latency matters to a client.
    Small,
    /// A request that is part of a transfer, or of the store's background work. It never waits for
    /// admission, and it does not delay upload chunks either.
    Incidental,
}

/// The session of a write, and its serial number in that session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionSerial {
    /// The id of the session.
    pub session: u64,
    /// The serial number.
    pub serial: u64,
}

impl Traffic {
    /// Classifies the payload of a write. Also returns the write's session and serial number, if it
    /// is a request in a session.
    pub fn of_write(payload: &Bytes) -> (Self, Option<SessionSerial>) {
        // A lock renewal is latency-sensitive, and has no session.
        if renews(payload) {
            return (Self::Small, None);
        }

        let Ok((operation, _data)) = Operation::decode(payload) else {
            return (Self::Incidental, None);
        };
        let Some((request, ..)) = operation.into_request() else {
            return (Self::Incidental, None);
        };

        let traffic = match request.command.innermost() {
            Command::Stage { .. } | Command::StagePart { .. } => Self::Bulk,
            Command::BeginMultipart { .. }
            | Command::CompleteMultipart { .. }
            | Command::Discard { .. } => Self::Incidental,
            // A command that consumes a staged upload is the end of a transfer. A stand-in is a
            // no-op that only records the refusal of another command (see `declined.rs`).
            command if is_stand_in(command) || !command.uploads().is_empty() => Self::Incidental,
            _ => Self::Small,
        };
        (traffic, Some(SessionSerial { session: request.session, serial: request.serial }))
    }

    /// Classifies an encoded query.
    pub fn of_read(query: &[u8]) -> Self {
        let (_scope, query) = Scope::of_query(query);
        match Query::innermost(query) {
            Some(
                Query::Stat { .. }
                | Query::Fetch { .. }
                | Query::Get { .. }
                | Query::List { .. }
                | Query::Browse(_),
            ) => Self::Small,
            _ => Self::Incidental,
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::internal::prelude::*;
    use crate::protocol::operation::renew;
    use crate::{LockToken, Refusal, Request, open_session};

    #[test]
    fn only_chunks_are_bulk_and_the_rest_of_an_upload_is_incidental() {
        let upload = Uuid::from_u128(1);
        let file = || "a".to_owned();
        let declined = Refusal::Declined { code: String::new(), detail: String::new() };
        for (command, expected) in [
            (Command::Stage { upload, offset: 0, onto: None }, Traffic::Bulk),
            (Command::StagePart { upload, offset: 0, at: 0 }, Traffic::Bulk),
            (Command::AppendStaged { file: file(), upload, size: 1 }, Traffic::Incidental),
            (Command::Discard { upload }.if_revision("a", 1), Traffic::Incidental),
            (declined.stand_in(), Traffic::Incidental),
            (Command::Append { file: file() }, Traffic::Small),
        ] {
            let payload = Request { session: 7, serial: 9, acknowledged: 8, command }.encode(&[]);
            let id = SessionSerial { session: 7, serial: 9 };
            assert_eq!(Traffic::of_write(&payload), (expected, Some(id)));
        }
        assert_eq!(Traffic::of_write(&renew(LockToken::new(upload, 1))), (Traffic::Small, None));
        assert_eq!(Traffic::of_write(&open_session()), (Traffic::Incidental, None));
    }

    #[test]
    fn a_read_of_a_file_is_small_but_a_check_of_the_limits_is_not() {
        let stat = Query::Stat { file: "a".to_owned() }.with_locks();
        assert_eq!(Traffic::of_read(&stat.encode()), Traffic::Small);
        assert_eq!(Traffic::of_read(&Query::Usage.encode()), Traffic::Incidental);
    }
}
