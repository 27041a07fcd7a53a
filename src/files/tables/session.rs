//! The session table makes requests exactly-once (Raft thesis, section 6.3). A client numbers its
//! requests, and the table keeps each response until the client acknowledges it, so that a retry is
//! answered without being executed again. Custom state machines use this table, too.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::rc::Rc;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use crate::content::checksum;
use crate::protocol::command::Request;
use crate::protocol::limits::Limits;
use crate::protocol::refusal::Refusal;
use crate::protocol::reply::{EncodedReply, memory_cost};

/// Identifies a request by its session and its serial number, whatever its command is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestId {
    /// The ID of the client's session.
    pub session: u64,
    /// The client's number for the request.
    pub serial: u64,
    /// The client has received the answers to all requests below this serial number.
    pub acknowledged: u64,
}

impl From<&Request> for RequestId {
    fn from(&Request { session, serial, acknowledged, .. }: &Request) -> Self {
        Self { session, serial, acknowledged }
    }
}

/// One client's session, with the answers that the client has not acknowledged.
#[derive(Clone, Debug)]
pub struct Session {
    /// The log index of the last request in this session.
    pub last_used: u64,
    /// The client has received the answers to all requests below this serial number.
    pub acknowledged: u64,
    /// The answers to the unacknowledged requests, by serial number. This is a queue because most
    /// sessions have one answer at a time, and a queue reuses its small allocation.
    replies: VecDeque<StoredReply>,
    /// The combined checksum and memory cost of the answers in `replies`.
    kept: Total,
    /// What the session adds to the checksum and the memory cost of the whole table. Unlike `kept`,
    /// its checksum also covers the session's ID, `last_used` and `acknowledged`.
    total: Total,
}

/// The checksum and the memory cost of some answers or sessions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Total {
    /// The sum of the checksums of the answers or sessions.
    checksum: u64,
    /// The total [memory cost](memory_cost) of the answers.
    bytes: u64,
}

/// An answer that is kept in case its request is sent again.
#[derive(Clone, Debug)]
pub struct StoredReply {
    /// The serial number of the request.
    pub serial: u64,
    /// The encoded answer.
    pub reply: EncodedReply,
    /// What this answer adds to the checksum of its session.
    checksum: u64,
}

/// All sessions, by ID. The table depends on the log alone, so it is the same on all servers.
/// Clones of the table share the sessions, with copy-on-write.
#[derive(Clone, Debug, Default)]
pub struct Sessions {
    sessions: BTreeMap<u64, Rc<Session>>,
    total: Total,
}

/// A session's queue of answers is never shrunk if its capacity is at most this number.
const SPARE_REPLIES: usize = 32;

impl Total {
    fn add(&mut self, other: Self) {
        self.checksum = self.checksum.wrapping_add(other.checksum);
        self.bytes += other.bytes;
    }

    fn subtract(&mut self, other: Self) {
        self.checksum = self.checksum.wrapping_sub(other.checksum);
        self.bytes -= other.bytes;
    }
}

impl StoredReply {
    fn total(&self) -> Total {
        Total { checksum: self.checksum, bytes: memory_cost(&self.reply) }
    }
}

impl Session {
    /// Creates a session without stored answers.
    pub fn new(last_used: u64, acknowledged: u64) -> Self {
        Self {
            last_used,
            acknowledged,
            replies: VecDeque::new(),
            kept: Total::default(),
            total: Total::default(),
        }
    }

    /// Stores the answer to the request `serial`, replacing any earlier answer to that request.
    fn record(&mut self, serial: u64, reply: EncodedReply, reply_checksum: u64) {
        let checksum = checksum::mix(serial, reply_checksum);
        let stored = StoredReply { serial, reply, checksum };
        self.kept.add(stored.total());

        match self.position_of(serial) {
            Ok(position) => {
                let replaced = mem::replace(&mut self.replies[position], stored);
                self.kept.subtract(replaced.total());
            }
            Err(position) if position == self.replies.len() => self.replies.push_back(stored),
            Err(position) => self.replies.insert(position, stored),
        }
    }

    /// Returns the position in `replies` of the answer to the request `serial`. If there is no such
    /// answer, the `Err` has the position at which it would be inserted.
    fn position_of(&self, serial: u64) -> Result<usize, usize> {
        self.replies.binary_search_by_key(&serial, |stored| stored.serial)
    }

    /// Returns the position in `replies` of the answer to a request that was applied before.
    fn find_reply(&self, serial: u64) -> Option<usize> {
        // The bug museum can switch on this deliberate bug, which executes a retry again.
        if is_on(Bug::AppliesRetries) {
            return None;
        }
        self.position_of(serial).ok()
    }

    /// Returns the position in `replies` of the answer to a retried request, or `None` if the
    /// request is new.
    ///
    /// A request also acknowledges earlier answers. The result is correct whether or not the caller
    /// has dropped those answers yet.
    ///
    /// # Errors
    /// If the session has too many unacknowledged answers to store another, or if the client has
    /// already acknowledged the answer to this request.
    fn look_up(&self, request: RequestId, limits: &Limits) -> Result<Option<usize>, Refusal> {
        let serial = request.serial;
        let acknowledged = self.acknowledged.max(request.acknowledged);
        if serial < acknowledged {
            return Err(Refusal::AlreadyAcknowledged { serial, acknowledged });
        }

        // A new request needs room for its answer. Acknowledged answers do not count.
        let position = self.find_reply(serial);
        let (Ok(acknowledged_count) | Err(acknowledged_count)) = self.position_of(acknowledged);
        let is_full = self.replies.len() - acknowledged_count >= limits.unacknowledged;
        if position.is_none() && is_full {
            return Err(Refusal::TooManyUnacknowledged { limit: limits.unacknowledged as u64 });
        }
        Ok(position)
    }

    /// Returns the stored answers, by serial number.
    pub fn replies(&self) -> &VecDeque<StoredReply> {
        &self.replies
    }

    /// Drops the answers to all requests with a serial number less than `below`.
    fn acknowledge(&mut self, below: u64) {
        self.acknowledged = self.acknowledged.max(below);
        while let Some(first) = self.replies.front()
            && first.serial < self.acknowledged
        {
            self.kept.subtract(first.total());
            self.replies.pop_front();
        }

        // Release spare capacity, because thousands of sessions may each have had a burst of
        // requests. Do not shrink a queue that is still a quarter full: it would soon grow again.
        let needed = self.replies.len();
        if self.replies.capacity() > SPARE_REPLIES.max(4 * needed) {
            self.replies.shrink_to(2 * needed);
        }
    }

    /// Recomputes the checksum and the memory cost of this session, whose ID is `id`, and updates
    /// `table_total` to match.
    fn update_checksum(&mut self, id: u64, table_total: &mut Total) {
        table_total.subtract(self.total);
        let checksum =
            checksum::of_words(&[id, self.last_used, self.acknowledged, self.kept.checksum]);
        self.total = Total { checksum, ..self.kept };
        table_total.add(self.total);
    }
}

impl Sessions {
    pub(crate) fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Returns what the table adds to the checksum of the state.
    pub fn checksum(&self) -> u64 {
        self.total.checksum
    }

    /// Returns whether the session with this ID is open.
    pub fn has(&self, session: u64) -> bool {
        self.sessions.contains_key(&session)
    }

    /// Returns the log index of the last request that named a session; 0 if it does not exist.
    pub fn last_used(&self, session: u64) -> u64 {
        self.sessions.get(&session).map_or(0, |session| session.last_used)
    }

    /// Returns the session with this ID, if it is open.
    pub fn get(&self, session: u64) -> Option<&Session> {
        self.sessions.get(&session).map(|session| &**session)
    }

    /// Returns the IDs of all open sessions, in ascending order.
    pub fn ids(&self) -> impl Iterator<Item = u64> {
        self.sessions.keys().copied()
    }

    /// Returns the session with the lowest ID, and that ID.
    pub fn first(&self) -> Option<(u64, &Session)> {
        self.sessions.first_key_value().map(|(&id, session)| (id, &**session))
    }

    /// Removes the session with the lowest ID.
    pub fn pop_first(&mut self) {
        if let Some((&id, _)) = self.sessions.first_key_value() {
            self.remove(id);
        }
    }

    /// Adds a session whose ID is not in the table.
    pub fn insert(&mut self, id: u64, mut session: Session) {
        session.update_checksum(id, &mut self.total);
        self.sessions.insert(id, Rc::new(session));
    }

    fn remove(&mut self, id: u64) -> Option<Rc<Session>> {
        let session = self.sessions.remove(&id)?;
        self.total.subtract(session.total);
        Some(session)
    }

    /// Opens a session whose ID is the log index `index`. If the table is full, expires the least
    /// recently used session, and returns its ID.
    pub fn open(&mut self, index: u64, limits: &Limits) -> Option<u64> {
        self.open_as(index, index, limits)
    }

    /// Opens a session like [`open`](Self::open), but with the ID `id` instead of the log index.
    pub(crate) fn open_as(&mut self, id: u64, index: u64, limits: &Limits) -> Option<u64> {
        let mut expired = None;
        if self.sessions.len() >= limits.sessions {
            let oldest = self.sessions.iter().min_by_key(|(_, session)| session.last_used);
            expired = oldest.map(|(&id, _)| id);
        }
        if let Some(expired_id) = expired {
            self.remove(expired_id);
        }
        self.insert(id, Session::new(index, 0));
        expired
    }

    /// Expires sessions until the stored answers of all sessions fit into `limits.answer_bytes`,
    /// and returns the IDs of the expired sessions.
    ///
    /// The session whose answers take the most memory goes first, so a client with large answers
    /// cannot cause sessions with small answers to expire. `used` is the session of the current
    /// request, and never expires here.
    pub fn expire_largest(&mut self, used: u64, limits: &Limits) -> Vec<u64> {
        let mut expired = Vec::new();
        while self.total.bytes > limits.answer_bytes {
            let others = self.sessions.iter().filter(|&(&id, _)| id != used);
            let largest = others.max_by_key(|(_, session)| session.total.bytes);
            let Some((&id, _)) = largest else { break };
            self.remove(id);
            expired.push(id);
        }
        expired
    }

    /// Closes a session.
    ///
    /// # Errors
    /// If no session has this ID.
    pub fn close(&mut self, session: u64) -> Result<(), Refusal> {
        match self.remove(session) {
            Some(_) => Ok(()),
            None => Err(Refusal::SessionExpired { session }),
        }
    }

    /// Returns whether the request was applied before, and would only be answered again.
    pub(crate) fn is_duplicate(&self, request: &Request) -> bool {
        let session = self.sessions.get(&request.session);
        session.is_some_and(|session| session.find_reply(request.serial).is_some())
    }

    /// Returns whether the request would be [admitted](Self::admit) as a new one.
    pub(crate) fn is_new(&self, request: &Request, limits: &Limits) -> bool {
        let session = self.sessions.get(&request.session);
        session.is_some_and(|session| matches!(session.look_up(request.into(), limits), Ok(None)))
    }

    /// Drops the answers that the request acknowledges, and returns the stored answer if the
    /// request is a retry. Otherwise the caller must execute the request and [record](Self::record)
    /// the answer.
    ///
    /// # Errors
    /// If the session is unknown or full, or the request itself was acknowledged.
    pub fn admit(
        &mut self,
        index: u64,
        request: impl Into<RequestId>,
        limits: &Limits,
    ) -> Result<Option<EncodedReply>, Refusal> {
        let request = request.into();
        let id = request.session;
        let session = self.sessions.get_mut(&id).ok_or(Refusal::SessionExpired { session: id })?;
        let session = Rc::make_mut(session);
        session.last_used = index;
        session.acknowledge(request.acknowledged);
        session.update_checksum(id, &mut self.total);

        let position = session.look_up(request, limits)?;
        Ok(position.map(|position| session.replies[position].reply.clone()))
    }

    /// Stores the answer to the request `serial` of the session `id`.
    pub(crate) fn record(&mut self, id: u64, serial: u64, reply: EncodedReply) {
        let checksum = checksum::of(&reply);
        self.record_with(id, serial, reply, checksum);
    }

    /// Stores the answer to a request. `checksum` is the checksum of the answer.
    pub fn record_with(&mut self, id: u64, serial: u64, reply: EncodedReply, checksum: u64) {
        if let Some(session) = self.sessions.get_mut(&id).map(Rc::make_mut) {
            session.record(serial, reply, checksum);
            session.update_checksum(id, &mut self.total);
        }
    }
}

#[cfg(test)]
mod tests {
    use smallvec::smallvec;

    use super::*;
    use crate::testing::append;

    const SMALL: fn() -> Limits = || Limits { sessions: 2, unacknowledged: 2, ..Limits::default() };

    fn request(session: u64, serial: u64, acknowledged: u64) -> Request {
        Request { session, serial, acknowledged, command: append("a") }
    }

    /// Admits a request and records an answer if it is new.
    fn apply(
        sessions: &mut Sessions,
        index: u64,
        request: &Request,
    ) -> Result<Option<EncodedReply>, Refusal> {
        let is_new = sessions.is_new(request, &SMALL());
        let known = sessions.admit(index, request, &SMALL());
        assert_eq!(is_new, known == Ok(None));
        if is_new {
            let reply = EncodedReply::from_slice(&[request.serial as u8]);
            sessions.record(request.session, request.serial, reply);
        }
        known
    }

    fn table() -> Sessions {
        let mut sessions = Sessions::default();
        sessions.open(1, &SMALL());
        sessions
    }

    #[test]
    fn duplicate_serial_returns_the_stored_answer() {
        let mut sessions = table();
        assert_eq!(apply(&mut sessions, 2, &request(1, 8, 0)), Ok(None));
        // A lower one that arrives later is new: requests may overtake each other.
        assert_eq!(apply(&mut sessions, 3, &request(1, 5, 0)), Ok(None));
        assert_eq!(apply(&mut sessions, 4, &request(1, 8, 0)), Ok(Some(smallvec![8])));
        assert_eq!(apply(&mut sessions, 5, &request(1, 5, 0)), Ok(Some(smallvec![5])));
    }

    #[test]
    fn acknowledged_answers_are_dropped_and_their_serials_refused() {
        let mut sessions = table();
        apply(&mut sessions, 2, &request(1, 1, 0)).unwrap();
        apply(&mut sessions, 3, &request(1, 2, 2)).unwrap();
        assert_eq!(sessions.sessions[&1].replies.len(), 1);
        let refused = Err(Refusal::AlreadyAcknowledged { serial: 1, acknowledged: 2 });
        // An older request repeats an older acknowledgement, which takes nothing back.
        assert_eq!(apply(&mut sessions, 4, &request(1, 1, 0)), refused);
        assert_eq!(apply(&mut sessions, 5, &request(1, 2, 0)), Ok(Some(smallvec![2])));
    }

    #[test]
    fn acknowledged_answers_free_their_memory() {
        let mut session = Session::new(1, 0);
        for serial in 1..=256 {
            session.record(serial, EncodedReply::new(), 0);
        }
        let mut capacity_with = |answers: u64| {
            session.acknowledge(257 - answers);
            session.replies.capacity()
        };
        assert_eq!(capacity_with(64), 256, "a queue that is a quarter full would soon grow again");
        assert_eq!(capacity_with(63), 126);

        session.acknowledge(256);
        assert_eq!(session.replies.len(), 1);
        assert!(session.replies.capacity() <= SPARE_REPLIES);
    }

    #[test]
    fn a_full_session_refuses_until_answers_are_acknowledged() {
        let mut sessions = table();
        apply(&mut sessions, 2, &request(1, 1, 0)).unwrap();
        apply(&mut sessions, 3, &request(1, 2, 0)).unwrap();
        let full = Err(Refusal::TooManyUnacknowledged { limit: 2 });
        assert_eq!(apply(&mut sessions, 4, &request(1, 3, 0)), full);
        assert_eq!(apply(&mut sessions, 5, &request(1, 1, 0)), Ok(Some(smallvec![1])));
        assert_eq!(apply(&mut sessions, 6, &request(1, 3, 2)), Ok(None));
    }

    #[test]
    fn the_least_recently_used_session_expires() {
        let mut sessions = table();
        assert_eq!(sessions.open(2, &SMALL()), None);
        apply(&mut sessions, 3, &request(1, 1, 0)).unwrap();
        assert_eq!(sessions.open(4, &SMALL()), Some(2));
        let expired = Err(Refusal::SessionExpired { session: 2 });
        assert_eq!(apply(&mut sessions, 5, &request(2, 1, 0)), expired);
        // A retry counts as use.
        apply(&mut sessions, 6, &request(1, 1, 0)).unwrap();
        assert_eq!(sessions.open(7, &SMALL()), Some(4));
        assert_eq!(Vec::from_iter(sessions.ids()), [1, 7]);
        assert_eq!([1, 4, 7].map(|id| sessions.last_used(id)), [6, 0, 7]);
    }

    #[test]
    fn answers_may_fill_their_limit_exactly() {
        let mut sessions = table();
        apply(&mut sessions, 2, &request(1, 1, 0)).unwrap();
        sessions.open(3, &SMALL());
        let mut expired_at =
            |answer_bytes| sessions.expire_largest(3, &Limits { answer_bytes, ..SMALL() });
        assert!(expired_at(memory_cost(&[1])).is_empty());
        assert_eq!(expired_at(memory_cost(&[1]) - 1), [1]);
    }

    #[test]
    fn largest_session_expires_unless_in_use() {
        let limits = Limits { answer_bytes: 10_000, ..Limits::default() };
        let mut sessions = Sessions::default();
        for index in 1..=4 {
            sessions.open(index, &limits);
        }
        let steps: [(u64, u64, &[u64]); 6] =
            [(1, 1, &[]), (2, 1, &[]), (2, 2, &[]), (3, 1, &[2]), (3, 2, &[]), (3, 3, &[1])];
        for (index, (session, serial, expired)) in (5..).zip(steps) {
            assert_eq!(sessions.admit(index, &request(session, serial, 0), &limits), Ok(None));
            sessions.record(session, serial, EncodedReply::from_slice(&[0; 3000]));
            assert_eq!(sessions.expire_largest(session, &limits), expired);
        }
        // Answers that were acknowledged no longer count.
        apply(&mut sessions, 11, &request(3, 4, 4)).unwrap();
        assert_eq!(sessions.total.bytes, memory_cost(&[4]));
        for session in [3, 4] {
            sessions.close(session).unwrap();
        }
        assert_eq!(sessions.total, Total::default());
    }
}
