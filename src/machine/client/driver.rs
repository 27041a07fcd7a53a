//! The driver is the task that does the work of a `Client` and its clones. It runs on the thread of
//! the client's server or connections, and receives the client's calls through a channel.
//!
//! The driver batches the commands that are queued at the same time into one log entry. So the more
//! callers there are, the less each of them costs in the log, on the network and in the session
//! table. Queries are not batched: the driver spawns a task for each. The calls of `wait_for` and
//! of watches, which wait for the state to change, are handed to `Waiters`.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::thread::{self, ThreadId};
use std::time::Duration;

use bytes::Bytes;
use jangada_engine::{Consistency, NotDone, Response};
use jangada_raft::{Index, ServerId};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, sleep_until};

use super::session::{Done, SessionClient};
use super::waiters::{Topic, Waiters};
use crate::error::Error;

/// The capacity of the channel to the driver. Further callers wait for space, in FIFO order.
const MAX_QUEUED: usize = 1024;
/// The driver stops receiving calls while its running queries and unsent commands add up to this
/// many bytes.
const MAX_HELD_BYTES: usize = 64 << 20;
/// The overhead that is counted for each call, in addition to the bytes of its value.
const CALL_BYTES: usize = 2048;
/// The maximum number of entries in flight. Each of them needs its own session, because a session
/// has only one request at a time.
const MAX_ENTRIES: usize = 16;
/// The maximum number of commands in an entry. A server applies all commands of an entry in one go,
/// so a larger batch would delay its other work.
const MAX_BATCH: usize = 256;
/// The maximum total size of the commands in an entry. A single larger command gets an entry of its
/// own. At this size, a server decodes the commands while they are still in the processor's cache.
const MAX_BATCH_BYTES: usize = 64 << 10;
/// How long after its deadline a command may time out. It can be late for two reasons:
///
/// - The deadlines of unsent commands are checked only at this interval.
/// - A batch times out as a whole, at the latest deadline of its commands. Commands are batched
///   only if their deadlines differ by at most this much.
const DEADLINE_TOLERANCE: Duration = Duration::from_millis(25);
/// Timeouts are capped at this, so that computing a deadline cannot overflow.
const MAX_TIMEOUT: Duration = Duration::from_secs(1 << 30);

/// What a call asks for. The `Option<ServerId>` of a read is the server that should answer it, if
/// the client prefers one.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// Proposes a command.
    Write,
    /// Runs a query.
    Read(Consistency, Option<ServerId>),
    /// Runs a long query, which the server answers on a separate thread.
    LongRead(Option<ServerId>),
    /// Reads as soon as an entry after the given index is committed, or at once if the index is
    /// `None`. The `Topic` says what to read: the state for `wait_for`, or the latest changes for a
    /// watch.
    Wait(Topic, Option<ServerId>, Option<Index>),
    /// Gets the cluster's current log index, through a linearizable read without a query. The
    /// answer is empty.
    Now,
    /// Sleeps for the call's timeout, on behalf of a thread that has no timers. The answer is
    /// empty.
    Sleep,
}

/// What a caller hands to the driver.
pub(super) struct Call {
    /// The encoded command or query.
    pub(super) value: Vec<u8>,
    /// Tries to decode `value` in this process. It is called only after the server has failed to
    /// decode the value: if it fails here too, the cause is a type that postcard does not support.
    pub(super) check: fn(&[u8]) -> Result<(), Error>,
    pub(super) kind: Kind,
    pub(super) timeout: Duration,
    pub(super) result: oneshot::Sender<Result<Response, Error>>,
}

/// The sending end of the channel to the driver. The driver ends when this is dropped.
pub(super) struct Handle {
    pub(super) calls: mpsc::Sender<Call>,
    /// The thread on which the driver runs, once it has started.
    thread: Arc<OnceLock<ThreadId>>,
    /// The thread of the server's state machine, if it has a thread of its own.
    machine_thread: Arc<OnceLock<ThreadId>>,
}

/// The receiving end of the channel from the callers to the driver.
pub(super) struct Inbox {
    calls: mpsc::Receiver<Call>,
    thread: Arc<OnceLock<ThreadId>>,
}

struct Driver {
    client: SessionClient,
    waiters: Rc<Waiters>,
    /// The commands that have not been put into a batch yet, each with its deadline.
    unsent: RefCell<VecDeque<(Instant, Call)>>,
    /// The number of entries in flight.
    entries_in_flight: Cell<usize>,
    /// The memory that is counted against `MAX_HELD_BYTES`.
    held_bytes: Cell<usize>,
}

/// Creates the channel from a client to its driver.
pub(super) fn channel(machine_thread: Arc<OnceLock<ThreadId>>) -> (Handle, Inbox) {
    let (sender, receiver) = mpsc::channel(MAX_QUEUED);
    let thread = Arc::<OnceLock<_>>::default();
    (
        Handle { calls: sender, thread: thread.clone(), machine_thread },
        Inbox { calls: receiver, thread },
    )
}

impl Handle {
    /// Returns whether the current thread runs the driver or the state machine. Blocking that
    /// thread on a call could deadlock.
    pub(super) fn needs_this_thread(&self) -> bool {
        let current = thread::current().id();
        self.thread.get() == Some(&current) || self.machine_thread.get() == Some(&current)
    }
}

impl Call {
    /// Returns how much this call counts against `MAX_HELD_BYTES`.
    fn bytes(&self) -> usize {
        CALL_BYTES + self.value.len()
    }

    /// Sends the result to the caller.
    pub(super) fn finish(self, mut result: Result<Response, Error>) {
        // If this binary cannot decode the value either, report that more precise error.
        if matches!(result, Err(Error::NotUnderstood))
            && let Err(local_error) = (self.check)(&self.value)
        {
            result = Err(local_error);
        }

        // The caller may have given up.
        let _ = self.result.send(result);
    }

    /// Serves a `Kind::Sleep` call: answers it after its timeout, unless the caller gives up first.
    async fn sleep(mut self) {
        tokio::select! {
            biased;
            () = self.result.closed() => {}
            () = sleep(self.timeout.min(MAX_TIMEOUT)) => {
                self.finish(Ok(Response { index: Index(0), answer: Bytes::new() }));
            }
        }
    }
}

impl Inbox {
    /// Returns the driver's future, which must run on this thread. The future ends when the
    /// `Handle` is dropped.
    ///
    /// `has_ended` tells whether the client's server has stopped. If so, the future also ends, once
    /// the next call arrives.
    pub(super) fn drive(
        mut self,
        client: SessionClient,
        has_ended: impl Fn() -> bool + 'static,
    ) -> impl Future<Output = ()> {
        self.thread.get_or_init(|| thread::current().id());
        let waiters = Waiters::new(client.clone(), Box::new(has_ended));
        let driver = Rc::new(Driver {
            client,
            waiters,
            unsent: RefCell::default(),
            entries_in_flight: Cell::new(0),
            held_bytes: Cell::new(0),
        });

        async move {
            let mut calls = Vec::new();
            let mut next_expiry_check = Instant::now();
            loop {
                // Receive calls only while there is memory for them. While commands are waiting to
                // be sent, wake up regularly to expire them.
                let has_space = driver.held_bytes.get() < MAX_HELD_BYTES;
                // This future yields the number of calls, which is 0 only if the channel is closed.
                let receive = self.calls.recv_many(&mut calls, MAX_QUEUED);
                let is_open = if has_space && driver.unsent.borrow().is_empty() {
                    receive.await > 0
                } else {
                    tokio::select! {
                        biased;
                        () = sleep_until(next_expiry_check) => {
                            next_expiry_check = Instant::now() + DEADLINE_TOLERANCE;
                            driver.expire_unsent();
                            true
                        }
                        count = receive, if has_space => count > 0,
                    }
                };

                if !is_open || driver.waiters.has_ended() {
                    break;
                }
                driver.dispatch(&mut calls);
            }

            // Fail the commands that were never sent, and the calls that are still in the channel.
            self.calls.close();
            while self.calls.recv_many(&mut calls, MAX_QUEUED).await > 0 {}
            let unsent = driver.unsent.take().into_iter().map(|(_, call)| call);
            for call in unsent.chain(calls) {
                call.finish(Err(Error::Stopped));
            }
        }
    }
}

impl Driver {
    /// Drains `calls`. Commands are queued and then sent in batches; all other calls start at once.
    fn dispatch(self: &Rc<Self>, calls: &mut Vec<Call>) {
        let now = Instant::now();
        for call in calls.drain(..) {
            match call.kind {
                // Waiting calls do not count against `MAX_HELD_BYTES`. Otherwise enough of them
                // would stop the driver from receiving the very command that they are waiting for.
                Kind::Wait(topic, server, seen) => self.waiters.add(call, topic, server, seen),
                Kind::Sleep => drop(spawn_local(call.sleep())),
                Kind::Now => drop(spawn_local(self.clone().read_index(call))),
                Kind::Read(consistency, server) => {
                    self.held_bytes.update(|held| held + call.bytes());
                    spawn_local(self.clone().read(call, consistency, server));
                }
                Kind::LongRead(server) => {
                    self.held_bytes.update(|held| held + call.bytes());
                    spawn_local(self.clone().read_long(call, server));
                }
                Kind::Write => {
                    self.held_bytes.update(|held| held + call.bytes());
                    let deadline = now + call.timeout.min(MAX_TIMEOUT);
                    self.unsent.borrow_mut().push_back((deadline, call));
                }
            }
        }

        // Send the queued commands in batches, with a limited number of entries in flight.
        while self.entries_in_flight.get() < MAX_ENTRIES
            && let Some(batch) = self.next_batch()
        {
            self.entries_in_flight.update(|entries| entries + 1);
            spawn_local(self.clone().write(batch));
        }
    }

    async fn read(self: Rc<Self>, call: Call, consistency: Consistency, server: Option<ServerId>) {
        let done = self.client.read(Some(&call.value), consistency, server, call.timeout).await;
        self.held_bytes.update(|held| held - call.bytes());
        call.finish(done.and_then(Done::only_result));
    }

    async fn read_long(self: Rc<Self>, call: Call, server: Option<ServerId>) {
        let done = self.client.read_long(&call.value, server, call.timeout).await;
        self.held_bytes.update(|held| held - call.bytes());
        call.finish(done.and_then(Done::only_result));
    }

    async fn read_index(self: Rc<Self>, call: Call) {
        let done = self.client.read(None, Consistency::Linearizable, None, call.timeout).await;
        call.finish(done.map(|done| Response { index: done.index, answer: Bytes::new() }));
    }

    /// Proposes `batch`, which is a deadline and its commands, and then further batches until no
    /// command is queued.
    async fn write(self: Rc<Self>, batch: (Instant, Vec<Call>)) {
        let mut next = Some(batch);
        while let Some((deadline, mut calls)) = next {
            let commands = calls.iter().map(|call| &call.value[..]);
            let timeout = deadline.saturating_duration_since(Instant::now());
            let done = self.client.request(commands, timeout).await;
            let mut waiting = calls.into_iter();
            match done {
                Ok(done) => {
                    for (result, call) in done.results().zip(&mut waiting) {
                        call.finish(result);
                    }
                }
                Err(error) => {
                    for call in waiting.by_ref() {
                        call.finish(Err(error.clone()));
                    }
                }
            }

            // A server stops applying an entry's commands once their replies fill its response. So
            // any commands that got no reply were not applied, and are proposed again.
            calls = waiting.collect();
            next = if calls.is_empty() { self.next_batch() } else { Some((deadline, calls)) };
        }
        self.entries_in_flight.update(|entries| entries - 1);
    }

    /// Takes the commands for the next entry from the queue. Returns the latest of their deadlines,
    /// and the commands. Returns `None` if no command is left to send.
    fn next_batch(&self) -> Option<(Instant, Vec<Call>)> {
        let unsent = &mut *self.unsent.borrow_mut();
        loop {
            // Count the commands that fit into one entry, and have about the same deadline.
            let (first_deadline, _) = *unsent.front()?;
            let mut count = 0;
            let mut bytes = 0;
            let mut latest_deadline = first_deadline;
            for (deadline, call) in unsent.iter().take(MAX_BATCH) {
                bytes += call.value.len();
                let has_similar_deadline = *deadline == latest_deadline
                    || (first_deadline..=first_deadline + DEADLINE_TOLERANCE).contains(deadline);
                let fits = bytes <= MAX_BATCH_BYTES && has_similar_deadline;
                // The first command is taken even if it is too large for a batch.
                if count > 0 && !fits {
                    break;
                }
                count += 1;
                latest_deadline = latest_deadline.max(*deadline);
            }

            // Dequeue these commands, and drop the ones whose callers have given up.
            let mut batch = Vec::with_capacity(count);
            for (_, call) in unsent.drain(..count) {
                self.held_bytes.update(|held| held - call.bytes());
                if !call.result.is_closed() {
                    batch.push(call);
                }
            }
            if !batch.is_empty() {
                return Some((latest_deadline, batch));
            }
        }
    }

    /// Fails the unsent commands that have timed out, and drops those whose callers have given up.
    fn expire_unsent(&self) {
        let now = Instant::now();
        for (deadline, call) in self.unsent.take() {
            if deadline > now && !call.result.is_closed() {
                self.unsent.borrow_mut().push_back((deadline, call));
                continue;
            }
            self.held_bytes.update(|held| held - call.bytes());
            let timeout = NotDone::Timeout(call.timeout);
            call.finish(Err(Error::NotDone(timeout)));
        }
    }
}
