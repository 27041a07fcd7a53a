//! An [`Outbox`] is the send queue of one connection. It is bounded, and adding to it never blocks:
//! when it is full, the oldest messages are dropped, and new calls are refused.
//!
//! The connection's write loop takes batches from the outbox. The outbox also applies backpressure
//! to the read loop, which stops reading calls while too many answers are waiting to be written.
//!
//! A *call* is a command or a query, and gets exactly one *answer*. Only the end that has opened a
//! connection sends calls, so an outbox holds either calls or answers, never both. A *message* is
//! any other packet, such as a Raft message, and may be lost. A *report* is what a server says
//! about itself, such as its free space.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};

use jangada_raft::Refusal;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::report::Report;
use crate::frame::MAX_FRAME;
use crate::mutex::lock;
use crate::packet::{Frame, Packet, PacketExt};
use crate::{Attachment, CallError, Request, Response};

/// The limits on the number and the approximate size of queued messages. Both exceed what a leader
/// has in flight to one peer. Beyond them, the oldest messages are dropped.
const MAX_MESSAGES: usize = 4096;
const MAX_MESSAGE_BYTES: usize = 24 << 20;
/// The additional bytes allowed for queued snapshot parts. A peer asks for up to 64 parts without
/// knowing their sizes, and would wait seconds for those that are dropped.
const EXTRA_SNAPSHOT_BYTES: usize = 48 << 20;
/// The most unanswered calls to one server, and the approximate bytes of those not yet written.
/// Beyond that, calls are refused as if the server were busy.
const MAX_CALLS: usize = 1 << 16;
const MAX_CALL_BYTES: usize = 64 << 20;
/// While this many bytes of answers are queued, no more calls are read.
const ANSWERS_HIGH_WATER: usize = 1 << 20;
/// The memory budget that all clients share for queued answers. Each connection may queue
/// [`ANSWERS_HIGH_WATER`] bytes for free, and further bytes count against this budget. Without it,
/// each client could tie up [`MAX_CALL_BYTES`], by sending many reads and never receiving the
/// answers.
pub(super) const MAX_CLIENT_ANSWER_BYTES: usize = 256 << 20;
/// The approximate number of bytes written at once.
const BATCH_BYTES: usize = 256 << 10;
/// The bytes reserved in each frame for its header and for the headers of its entries.
const FRAME_OVERHEAD: usize = 1 << 20;
/// The approximate size of the largest packet that fits in a frame.
const MAX_PACKET_BYTES: usize = MAX_FRAME - FRAME_OVERHEAD;

/// The send queue of one connection. Raft messages have priority over calls and answers.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    queue: Mutex<Queue>,
    /// Wakes the writer.
    wake: Notify,
    /// Wakes the reader when there is room for answers again.
    room: Notify,
    /// The memory budget of all clients; `None` unless the other end is a client. Each byte of
    /// queued answers beyond [`ANSWERS_HIGH_WATER`] needs one permit.
    answer_memory: Option<Arc<Semaphore>>,
}

#[derive(Debug, Default)]
struct Queue {
    /// Whether there is a connection.
    open: bool,
    /// The number of the keepalive ping to send.
    ping: Option<u64>,
    /// The number of the latest received ping that still needs a pong.
    pong: Option<u64>,
    /// The number of a ping which tells the other end that its frame is still arriving (`load.rs`).
    notice: Option<u64>,
    /// The unsent report of this server's free disk space.
    free_space: Option<Report>,
    /// The unsent report of how long this server's settings keep restore points in the archive.
    retention: Option<Report>,
    /// The unsent report of this server's *roster*, which is its view of the membership.
    roster: Option<Report>,
    /// The report of this server's wall clock. It is kept across reconnections and sent first, so
    /// that a new leader has received this server's date before any vote from this server.
    date: Option<Report>,
    /// Whether `date` has been sent on the current connection.
    has_sent_date: bool,
    messages: PacketQueue,
    /// Calls, or answers to calls.
    calls: PacketQueue,
    /// Calls that were written but not answered.
    unanswered: BTreeSet<u64>,
    /// The number of received calls whose answers were not written yet.
    unsent_answers: usize,
    /// The permits for the answers beyond [`ANSWERS_HIGH_WATER`], if they need any.
    answer_permits: Option<OwnedSemaphorePermit>,
    /// Messages dropped because the queue was full or there was no connection.
    dropped: u64,
}

/// What a connection writes at once.
#[derive(Debug, Default)]
pub(super) struct Batch {
    /// The reports, which are written before the frames. An older server receives reports as pings,
    /// and may mistake them for keepalives. It answers only the last of several pings, so the real
    /// keepalive, which is in `frames`, must come later.
    pub(super) reports: Vec<Report>,
    pub(super) frames: Vec<Frame>,
}

#[derive(Debug, Default)]
struct PacketQueue {
    /// The packets with their approximate sizes.
    packets: VecDeque<(Packet, usize)>,
    bytes: usize,
    /// How many of the `bytes` belong to snapshot parts.
    snapshot_bytes: usize,
}

impl PacketQueue {
    fn push(&mut self, packet: Packet, size: usize) {
        self.bytes += size;
        self.snapshot_bytes += snapshot_bytes(&packet);
        self.packets.push_back((packet, size));
    }

    fn pop(&mut self) -> Option<(Packet, usize)> {
        let (packet, size) = self.packets.pop_front()?;
        self.bytes -= size;
        self.snapshot_bytes -= snapshot_bytes(&packet);
        Some((packet, size))
    }

    /// Returns whether the queue has more messages, or more bytes of messages, than are allowed.
    fn exceeds_message_limits(&self) -> bool {
        let max_bytes = MAX_MESSAGE_BYTES + self.snapshot_bytes.min(EXTRA_SNAPSHOT_BYTES);
        self.packets.len() > MAX_MESSAGES || self.bytes > max_bytes
    }
}

fn snapshot_bytes(packet: &Packet) -> usize {
    match packet {
        Packet::Message { attachment: Attachment::SnapshotData(part), .. } => part.len(),
        _ => 0,
    }
}

impl Outbox {
    /// Creates the queue for a connection from a client. All clients share the budget
    /// `answer_memory`.
    pub(super) fn of_client(answer_memory: Arc<Semaphore>) -> Self {
        Self { answer_memory: Some(answer_memory), ..Self::default() }
    }

    /// Begins to accept packets: there is a connection.
    pub(super) fn open(&self) {
        lock(&self.queue).open = true;
    }

    /// Empties the queue after the connection broke. Returns the number and the error of each
    /// unanswered call: `Unknown` if the call was written, and `Unreachable` if it was still
    /// queued.
    pub(super) fn close(&self) -> Vec<(u64, CallError)> {
        let Queue { messages, calls, unanswered, dropped, date, .. } =
            std::mem::take(&mut *lock(&self.queue));

        // Only the date and the count of dropped messages carry over to the next connection.
        lock(&self.queue).date = date;
        lock(&self.queue).dropped = dropped + messages.packets.len() as u64;
        self.room.notify_one();

        let unsent = calls.packets.into_iter().filter_map(|(packet, _)| match packet {
            Packet::Call { number, .. } => Some((number, CallError::Unreachable)),
            _ => None,
        });
        unanswered.into_iter().map(|number| (number, CallError::Unknown)).chain(unsent).collect()
    }

    /// Queues a message. It is dropped if there is no connection, or if it is larger than a frame.
    /// Returns `true` only if it was dropped for being too large.
    pub(super) fn push_message(&self, packet: Packet) -> bool {
        let size = packet.size();
        let mut queue = lock(&self.queue);
        if !queue.open {
            queue.dropped += 1;
            return false;
        }
        if size > MAX_PACKET_BYTES {
            queue.dropped += 1;
            return true;
        }

        // Add the message, and drop the oldest messages until the queue is within its limits.
        let Queue { messages, dropped, .. } = &mut *queue;
        messages.push(packet, size);
        while messages.exceeds_message_limits() {
            messages.pop();
            *dropped += 1;
        }
        drop(queue);
        self.wake.notify_one();
        false
    }

    /// Queues a call.
    pub(super) fn push_call(&self, number: u64, request: Request) -> Result<(), CallError> {
        let packet = Packet::Call { number, request };
        let size = packet.size();
        let mut queue = lock(&self.queue);
        if !queue.open {
            return Err(CallError::Unreachable);
        }
        if size > MAX_PACKET_BYTES {
            return Err(CallError::Refused(Refusal::TooLarge));
        }
        let waiting = queue.calls.packets.len() + queue.unanswered.len();
        if waiting >= MAX_CALLS || queue.calls.bytes + size > MAX_CALL_BYTES {
            return Err(CallError::Refused(Refusal::Busy));
        }
        queue.calls.push(packet, size);
        drop(queue);
        self.wake.notify_one();
        Ok(())
    }

    /// Records that a call was answered. Returns whether it was still unanswered.
    pub(super) fn complete_call(&self, number: u64) -> bool {
        lock(&self.queue).unanswered.remove(&number)
    }

    /// Records that a call was received, and will need an answer. Returns whether the next call may
    /// be read at once. If not, the reader must first await `wait_for_room`.
    pub(super) fn begin_call(&self) -> bool {
        let mut queue = lock(&self.queue);
        queue.unsent_answers += 1;
        queue.has_room()
    }

    /// Waits until the next call may be read.
    pub(super) async fn wait_for_room(&self) {
        while !lock(&self.queue).has_room() {
            self.room.notified().await;
        }
    }

    /// Queues the answer to a call. If the answer is too large for a frame or for the remaining
    /// memory, the error "outcome unknown" is queued instead.
    pub(super) fn push_answer(&self, number: u64, answer: Result<Response, CallError>) {
        let mut packet = Packet::Answer { number, answer };
        let mut size = packet.size();
        let mut queue = lock(&self.queue);
        if !queue.open {
            return;
        }

        let fits_in_frame = size <= MAX_PACKET_BYTES;
        let is_reserved = fits_in_frame && queue.reserve(size, self.answer_memory.as_ref());
        if !is_reserved {
            packet = Packet::Answer { number, answer: Err(CallError::Unknown) };
            size = packet.size();
        }
        queue.calls.push(packet, size);
        drop(queue);
        self.wake.notify_one();
    }

    /// Queues a keepalive ping, which replaces an unsent one.
    pub(super) fn ping(&self, number: u64) {
        lock(&self.queue).ping = Some(number);
        self.wake.notify_one();
    }

    /// Queues a ping which tells the other end that its frame is still arriving. It replaces an
    /// unsent ping of this kind.
    pub(super) fn notice(&self, number: u64) {
        lock(&self.queue).notice = Some(number);
        self.wake.notify_one();
    }

    /// Queues a report in place of an unsent one of its kind.
    pub(super) fn report(&self, report: Report) {
        let queue = &mut *lock(&self.queue);
        match report {
            Report::FreeSpace(_) => queue.free_space = Some(report),
            Report::Retention { .. } => queue.retention = Some(report),
            Report::WallClock { .. } => {
                queue.date = Some(report);
                queue.has_sent_date = false;
            }
            Report::Roster(_) => {
                // A roster is not urgent, so do not wake the writer. The next batch will include
                // it.
                queue.roster = Some(report);
                return;
            }
        }
        self.wake.notify_one();
    }

    /// Queues the answer to the ping with this number. It replaces an unsent pong.
    pub(super) fn pong(&self, number: u64) {
        lock(&self.queue).pong = Some(number);
        self.wake.notify_one();
    }

    /// Waits until something is queued, and takes about `BATCH_BYTES` of it.
    pub(super) async fn next_batch(&self, batch: &mut Batch) {
        while !self.try_next_batch(batch) {
            self.wake.notified().await;
        }
    }

    /// Moves the next reports and frames to send into `batch`. Returns whether there are any.
    fn try_next_batch(&self, batch: &mut Batch) -> bool {
        let queue = &mut *lock(&self.queue);
        let Batch { reports, frames } = batch;

        if !queue.has_sent_date {
            queue.has_sent_date = true;
            if let Some(date) = &queue.date {
                reports.push(date.clone());
            }
        }
        for report in [&mut queue.free_space, &mut queue.retention, &mut queue.roster] {
            if let Some(report) = report.take() {
                reports.push(report);
            }
        }

        if let Some(number) = queue.ping.take() {
            frames.push(Frame::Ping(number));
        }
        if let Some(number) = queue.notice.take() {
            frames.push(Frame::Ping(number));
        }
        if let Some(number) = queue.pong.take() {
            frames.push(Frame::Pong(number));
        }

        // Messages take precedence over calls and responses.
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some((packet, size)) = queue.messages.pop()
        {
            bytes += size;
            frames.push(Frame::Packet(packet));
        }

        let was_full = !queue.has_room();
        while bytes < BATCH_BYTES
            && let Some((packet, size)) = queue.calls.pop()
        {
            bytes += size;
            if let Packet::Call { number, .. } = &packet {
                queue.unanswered.insert(*number);
            } else {
                queue.unsent_answers -= 1;
            }
            frames.push(Frame::Packet(packet));
        }

        // Wake the reader if it was waiting for space in the queue.
        queue.release_permits();
        if was_full && queue.has_room() {
            self.room.notify_one();
        }
        !reports.is_empty() || !frames.is_empty()
    }

    /// Returns the number of queued bytes, and the number of messages dropped so far.
    pub(super) fn usage(&self) -> (usize, u64) {
        let queue = lock(&self.queue);
        (queue.messages.bytes + queue.calls.bytes, queue.dropped)
    }
}

impl Queue {
    /// Returns whether there is space for further answers, so that more calls may be read.
    fn has_room(&self) -> bool {
        self.unsent_answers < MAX_CALLS && self.calls.bytes < ANSWERS_HIGH_WATER
    }

    /// Reserves memory for an answer of `size` bytes, and returns whether that succeeded. For a
    /// client, the bytes beyond `ANSWERS_HIGH_WATER` are taken from the shared `answer_memory`.
    fn reserve(&mut self, size: usize, answer_memory: Option<&Arc<Semaphore>>) -> bool {
        let bytes = self.calls.bytes + size;
        if bytes > MAX_CALL_BYTES {
            return false;
        }

        let Some(memory) = answer_memory else { return true };
        // One permit stands for one byte. Acquire permits for the bytes that neither the free
        // allowance nor the permits already held cover.
        let held = self.answer_permits.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let missing = bytes.saturating_sub(ANSWERS_HIGH_WATER + held);
        if missing == 0 {
            return true;
        }

        let Ok(more) = memory.clone().try_acquire_many_owned(missing as u32) else { return false };
        match &mut self.answer_permits {
            Some(permits) => permits.merge(more),
            none => *none = Some(more),
        }
        true
    }

    /// Gives back the permits for answers that are no longer queued.
    fn release_permits(&mut self) {
        let needed = self.calls.bytes.saturating_sub(ANSWERS_HIGH_WATER);
        if let Some(permits) = &mut self.answer_permits {
            let surplus = permits.num_permits().saturating_sub(needed);
            drop(permits.split(surplus));
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::Audit;
    use jangada_raft::{Index, InstallSnapshot, Message, Position, Rejoin, Round, Term, Ticket};

    fn opened() -> Outbox {
        let outbox = Outbox::default();
        outbox.open();
        outbox
    }

    fn message(number: u64) -> Packet {
        let message = Message::Rejoin(Rejoin { term: Term(1), life: Ticket(number) });
        Packet::Message { message, attachment: Attachment::Empty }
    }

    fn part(bytes: usize) -> Packet {
        let message = Message::InstallSnapshot(InstallSnapshot {
            term: Term(1),
            last_included: Position::default(),
            round: Round(1),
            part: None,
        });
        Packet::Message {
            message,
            attachment: Attachment::SnapshotData(Bytes::from(vec![0; bytes])),
        }
    }

    fn write(bytes: usize) -> Request {
        Request::Write(Bytes::from(vec![0; bytes]))
    }

    fn drain(outbox: &Outbox) -> Vec<Frame> {
        let mut batch = Batch::default();
        while outbox.try_next_batch(&mut batch) && outbox.usage().0 > 0 {}
        batch.frames
    }

    #[test]
    fn full_queue_drops_the_oldest_messages() {
        let outbox = opened();
        for number in 0..MAX_MESSAGES as u64 + 10 {
            outbox.push_message(message(number));
        }
        assert_eq!(outbox.usage().1, 10);
        let frames = drain(&outbox);
        assert_eq!(frames.len(), MAX_MESSAGES);
        assert_eq!(frames.first(), Some(&Frame::Packet(message(10))));
    }

    #[test]
    fn snapshot_parts_are_bounded_in_bytes_but_a_whole_window_of_them_fits() {
        let outbox = opened();
        for _ in 0..100 {
            outbox.push_message(part(1 << 20));
            assert!(outbox.usage().0 <= MAX_MESSAGE_BYTES + EXTRA_SNAPSHOT_BYTES);
        }
        assert_eq!(outbox.usage().1, 100 - 71);
        assert!(outbox.push_message(part(MAX_FRAME)), "it is larger than a frame");
        assert_eq!(outbox.usage().1, 100 - 70);
    }

    #[test]
    fn pings_precede_messages_and_messages_precede_calls() {
        let outbox = opened();
        outbox.push_call(1, write(10)).unwrap();
        outbox.push_message(message(2));
        outbox.push_message(Packet::Audit(Audit::Same(Index(3))));
        outbox.ping(4);
        let frames = drain(&outbox);
        let call = Frame::Packet(Packet::Call { number: 1, request: write(10) });
        let audit = Frame::Packet(Packet::Audit(Audit::Same(Index(3))));
        assert_eq!(frames, [Frame::Ping(4), Frame::Packet(message(2)), audit, call]);
    }

    #[test]
    fn nothing_is_queued_without_a_connection() {
        let outbox = Outbox::default();
        outbox.push_message(message(1));
        assert_eq!(outbox.push_call(1, write(1)), Err(CallError::Unreachable));
        assert_eq!(outbox.usage(), (0, 1));
    }

    #[test]
    fn calls_beyond_the_limit_are_refused() {
        let busy = Err(CallError::Refused(Refusal::Busy));
        let outbox = opened();
        for number in 0..MAX_CALLS as u64 {
            outbox.push_call(number, write(1)).unwrap();
        }
        assert_eq!(outbox.push_call(1 << 20, write(1)), busy);
        // Written calls count until they are answered.
        assert_eq!(drain(&outbox).len(), MAX_CALLS);
        assert_eq!(outbox.push_call(1 << 20, write(1)), busy);
        assert!(outbox.complete_call(7));
        assert!(!outbox.complete_call(7), "one answer each");
        assert_eq!(outbox.push_call(1 << 20, write(1)), Ok(()));

        let outbox = opened();
        let sent = (0..100).take_while(|number| outbox.push_call(*number, write(1 << 20)).is_ok());
        assert_eq!(sent.count(), 63);
        assert_eq!(outbox.push_call(200, write(1 << 20)), busy);
        let too_large = Err(CallError::Refused(Refusal::TooLarge));
        assert_eq!(outbox.push_call(200, write(MAX_FRAME)), too_large);
    }

    #[test]
    fn close_reports_the_outcome_of_open_calls() {
        let outbox = opened();
        outbox.push_call(1, write(1)).unwrap();
        outbox.push_call(2, write(1)).unwrap();
        assert_eq!(drain(&outbox).len(), 2);
        outbox.complete_call(1);
        outbox.push_call(3, write(1)).unwrap();
        assert_eq!(outbox.close(), [(2, CallError::Unknown), (3, CallError::Unreachable)]);
        assert_eq!(outbox.close(), []);
    }

    #[test]
    fn unsent_answers_hold_back_further_calls() {
        let outbox = opened();
        let answer = || Ok(Response { index: Index(1), answer: Bytes::from(vec![0; 300 << 10]) });
        for number in 0..3 {
            assert!(outbox.begin_call());
            outbox.push_answer(number, answer());
        }
        assert!(outbox.begin_call(), "900 KiB are not enough");
        outbox.push_answer(3, answer());
        assert!(!outbox.begin_call());
        drain(&outbox);
        assert!(outbox.begin_call());
    }

    /// A client can send thousands of calls before the first one is answered.
    #[test]
    fn clients_share_the_memory_for_unread_answers() {
        let memory = Arc::new(Semaphore::new(4 << 20));
        let client = || {
            let outbox = Outbox::of_client(memory.clone());
            outbox.open();
            outbox
        };
        let answer = |outbox: &Outbox, bytes: usize| {
            outbox.begin_call();
            let answer = Bytes::from(vec![0; bytes]);
            outbox.push_answer(1, Ok(Response { index: Index(1), answer }));
        };
        let greedy = client();
        let other = client();
        for _ in 0..50 {
            answer(&greedy, 1 << 20);
        }
        assert!((4 << 20..5 << 20).contains(&greedy.usage().0), "{}", greedy.usage().0);
        answer(&other, 900 << 10);
        assert!(other.usage().0 > 900 << 10, "it has taken its answers");
        assert!(drain(&greedy).len() == 50 && memory.available_permits() == 4 << 20);
        for _ in 0..3 {
            answer(&greedy, 1 << 20);
        }
        greedy.close();
        assert_eq!(memory.available_permits(), 4 << 20);
    }

    #[test]
    fn answer_without_room_becomes_unknown() {
        let outbox = opened();
        for number in 0..64 {
            outbox.begin_call();
            let answer = Bytes::from(vec![0; 1 << 20]);
            outbox.push_answer(number, Ok(Response { index: Index(1), answer }));
        }
        assert!(outbox.usage().0 <= MAX_CALL_BYTES);
        let frames = drain(&outbox);
        let unknown = Packet::Answer { number: 63, answer: Err(CallError::Unknown) };
        assert_eq!(frames.len(), 64);
        assert_eq!(frames.last(), Some(&Frame::Packet(unknown)));
    }

    #[test]
    fn every_connection_begins_with_the_date() {
        let outbox = Outbox::default();
        outbox.report(Report::WallClock { seconds: 7 });
        for _ in 0..2 {
            outbox.open();
            let mut batch = Batch::default();
            for _ in 0..2 {
                _ = outbox.try_next_batch(&mut batch);
            }
            assert_eq!(batch.reports, [Report::WallClock { seconds: 7 }]);
            outbox.close();
        }
    }
}
