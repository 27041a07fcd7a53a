//! The driver is the task that does the work of a `Client` and its clones. It runs on the thread of
//! the client's server or connections, and receives the client's calls through a channel.
//!
//! The driver batches the commands that are queued at the same time into one log entry. So the more
//! callers there are, the less each of them costs in the log, on the network and in the session
//! table.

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
/// The driver takes no calls while it holds this many bytes of queries and of unsent commands.
const MAX_HELD_BYTES: usize = 64 << 20;
/// The overhead that is counted for each call, in addition to the bytes of its value.
const CALL_BYTES: usize = 2048;
/// The maximum number of entries in flight. Each of them needs its own session.
const MAX_ENTRIES: usize = 16;
/// The maximum number of commands in an entry. It is limited because a server applies them all
/// without a pause.
const MAX_BATCH: usize = 256;
/// The maximum size of an entry's commands, unless it has only one. At this size, a server decodes
/// the commands while they are still in the processor's cache.
const MAX_BATCH_BYTES: usize = 64 << 10;
/// How late a command may time out. The deadlines of unsent commands are checked at this interval.
/// It also limits the spread of the deadlines in one batch, whose commands all get the latest one.
const PRECISION: Duration = Duration::from_millis(25);
/// Timeouts are capped at this, so that computing a deadline cannot overflow.
const MAX_TIMEOUT: Duration = Duration::from_secs(1 << 30);

/// What a call asks for. A read may name the server that is to answer.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Write,
    Read(Consistency, Option<ServerId>),
    LongRead(Option<ServerId>),
    /// A read that waits until the state is newer than the given index, if there is one.
    Wait(Topic, Option<ServerId>, Option<Index>),
    /// Gets the index of a linearizable read. The answer is empty.
    Now,
    /// Sleeps for the call's timeout, on behalf of a thread that has no timers. The answer is
    /// empty.
    Sleep,
}

/// What a caller hands to the driver.
pub(super) struct Call {
    /// The encoded command or query.
    pub(super) value: Vec<u8>,
    /// Decodes the value locally. If the server cannot decode the value, this tells whether the
    /// cause is a type that postcard does not support.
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
    /// The commands that have not been put into a batch yet, with their deadlines.
    unsent: RefCell<VecDeque<(Instant, Call)>>,
    /// The number of entries in flight.
    entries_in_flight: Cell<usize>,
    /// The memory that is counted against `MAX_HELD_BYTES`.
    held_bytes: Cell<usize>,
}

pub(super) fn channel(machine_thread: Arc<OnceLock<ThreadId>>) -> (Handle, Inbox) {
    let (sender, receiver) = mpsc::channel(MAX_QUEUED);
    let thread = Arc::<OnceLock<_>>::default();
    (
        Handle { calls: sender, thread: thread.clone(), machine_thread },
        Inbox { calls: receiver, thread },
    )
}

impl Handle {
    /// Whether the current thread runs the driver or the state machine. Blocking it on a call could
    /// then deadlock.
    pub(super) fn needs_this_thread(&self) -> bool {
        let current = thread::current().id();
        self.thread.get() == Some(&current) || self.machine_thread.get() == Some(&current)
    }
}

impl Call {
    fn bytes(&self) -> usize {
        CALL_BYTES + self.value.len()
    }

    /// Sends the result to the caller.
    pub(super) fn finish(self, mut result: Result<Response, Error>) {
        // If this binary cannot decode the value either, report that more precise error.
        if matches!(result, Err(Error::NotUnderstood)) {
            result = (self.check)(&self.value).and(result);
        }
        // The caller may have given up.
        let _ = self.result.send(result);
    }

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
    /// Returns the driver's future, which must run on this thread. It runs until the handle is
    /// dropped, or until a call arrives after the server `has_ended`.
    pub(super) fn drive(
        mut self,
        client: SessionClient,
        has_ended: impl Fn() -> bool + 'static,
    ) -> impl Future<Output = ()> {
        self.thread.get_or_init(|| thread::current().id());
        let (unsent, entries_in_flight, held_bytes) = Default::default();
        let waiters = Waiters::new(client.clone(), Box::new(has_ended));
        let driver = Rc::new(Driver { client, waiters, unsent, entries_in_flight, held_bytes });

        async move {
            let mut calls = Vec::new();
            let mut next_expiry_check = Instant::now();
            loop {
                // Receive calls only while there is memory for them. While commands are waiting to
                // be sent, wake up regularly to expire them.
                let has_space = driver.held_bytes.get() < MAX_HELD_BYTES;
                let received = self.calls.recv_many(&mut calls, MAX_QUEUED);
                let is_open = if has_space && driver.unsent.borrow().is_empty() {
                    received.await > 0
                } else {
                    tokio::select! {
                        biased;
                        () = sleep_until(next_expiry_check) => {
                            next_expiry_check = Instant::now() + PRECISION;
                            driver.expire_unsent();
                            true
                        }
                        count = received, if has_space => count > 0,
                    }
                };

                if !is_open || driver.waiters.has_ended() {
                    break;
                }
                driver.take(&mut calls);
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
    /// Starts each call, or queues it if it is a command.
    fn take(self: &Rc<Self>, calls: &mut Vec<Call>) {
        let now = Instant::now();
        for call in calls.drain(..) {
            match call.kind {
                // Waiters do not count towards the held bytes, or they could keep out the command
                // that they are waiting for.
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

    /// Proposes this batch, and then further batches until no command is queued.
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
            // The outcome had no space for the replies of the remaining commands, which were
            // therefore not applied and are proposed again.
            calls = waiting.collect();
            next = if calls.is_empty() { self.next_batch() } else { Some((deadline, calls)) };
        }
        self.entries_in_flight.update(|entries| entries - 1);
    }

    /// Takes the commands for the next entry from the queue. Returns them with their latest
    /// deadline.
    fn next_batch(&self) -> Option<(Instant, Vec<Call>)> {
        let unsent = &mut *self.unsent.borrow_mut();
        loop {
            // Count the commands that fit into one entry, and have about the same deadline.
            let (first, _) = *unsent.front()?;
            let mut count = 0;
            let mut bytes = 0;
            let mut last = first;
            for (deadline, call) in unsent.iter().take(MAX_BATCH) {
                bytes += call.value.len();
                let is_near = *deadline == last || (first..=first + PRECISION).contains(deadline);
                if count > 0 && (bytes > MAX_BATCH_BYTES || !is_near) {
                    break;
                }
                count += 1;
                last = last.max(*deadline);
            }

            // Dequeue them, and drop those whose callers have given up.
            let mut batch = Vec::with_capacity(count);
            for (_, call) in unsent.drain(..count) {
                self.held_bytes.update(|held| held - call.bytes());
                if !call.result.is_closed() {
                    batch.push(call);
                }
            }
            if !batch.is_empty() {
                return Some((last, batch));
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
