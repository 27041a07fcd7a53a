//! Sends the chunks of a large [`Staged`] content, each as an entry of the log. An upload that no
//! change will use takes space on every server, so this module also discards such uploads.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::pending;
use std::rc::{Rc, Weak};
use std::time::Duration;

use jangada_files::Command;
use jangada_net::internal::lock;
use jangada_raft::{Refusal, Time};
use tokio::task::{JoinHandle, LocalSet};
use uuid::Uuid;

use super::cutter::{Chunk, Cutter, Source};
use super::memory::Lease;
use super::{Client, ClientError, ClientExt, ClientResponse, Shared, Staged};
use crate::client::NotDone;
use crate::files::client::session::{ClientSessionExt, Data};

/// Uploads that nobody will use, but that may be in the cluster.
#[derive(Default)]
pub(super) struct Abandoned {
    /// The uploads, each with the time at which it was abandoned.
    uploads: VecDeque<(Time, Uuid)>,
    /// Whether a task is discarding them.
    has_task: bool,
}

/// How long an abandoned upload waits before it is discarded, and between attempts. By then, no
/// request from before it was abandoned can still be applied.
const DISCARD_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of abandoned uploads that are remembered. The cluster holds no more uploads
/// than that.
const MAX_ABANDONED: usize = 1024;
/// The maximum number of chunks of one upload in flight at a time.
const MAX_CHUNKS: usize = 16;

impl Client {
    /// Whether to use large chunks for a content with `left` more bytes. The link must be fast, and
    /// no disk may be short of space, because a large chunk can leave the end of a segment unused.
    pub(super) fn suits_large_chunks(&self, left: Option<u64>) -> bool {
        let requester = &self.shared.requester;
        requester.window().is_fast() && !requester.transport.is_short_of_space(left.unwrap_or(0))
    }

    /// Sends a content to the cluster as an upload, several chunks at a time: first what is
    /// `at_hand`, and then the `rest`. `command` returns the command that stages a chunk, given the
    /// uuid of the upload and the offset of the chunk.
    pub(super) async fn send_chunks(
        &self,
        command: &dyn Fn(Uuid, u64) -> Command,
        mut at_hand: Chunk,
        mut rest: Cutter<'_, impl Source>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Staged, ClientError> {
        let upload = self.new_uuid();
        let size = rest.size;
        // If this future is dropped, so is `content`, which then discards the upload.
        let mut content = Staged::in_cluster(self, upload, size.unwrap_or(0));
        // Whether any chunk may have reached the cluster.
        let mut reached = false;
        let mut under_way = VecDeque::with_capacity(MAX_CHUNKS);
        // Receives the reason if a chunk gets no answer.
        let lost = Rc::<Cell<_>>::default();

        // If the thread cannot spawn local tasks, this future runs the tasks of the chunks itself.
        let own_tasks = (!self.spawns_locally()).then(LocalSet::new);
        let staging = async {
            // `offset` counts the bytes that were sent, and `staged` those that were confirmed.
            let mut offset = 0;
            let mut staged = 0;
            let mut ended = false;
            // The tasks that send the parts of a chunk share its memory.
            let mut lease = rest.take_lease().map(Rc::new);
            loop {
                // Without memory for another chunk, the upload waits for one of its own to be
                // confirmed. It never waits for other uploads, which may be slow.
                let mut lacks_memory = false;
                let mut may_be_large = false;
                if at_hand.len() == 0 {
                    lease = None;
                    may_be_large = self.suits_large_chunks(rest.left());
                    lacks_memory =
                        !ended && !under_way.is_empty() && !rest.try_reserve(may_be_large);
                }

                // Read more of the source, and check it against the announced size.
                if at_hand.len() == 0 && !ended && !lacks_memory {
                    at_hand = rest.next(may_be_large).await.map_err(ClientError::Source)?;
                    lease = rest.take_lease().map(Rc::new);
                    ended = at_hand.len() == 0;
                    let found = offset + at_hand.len() as u64;
                    if let Some(size) = size
                        && (found > size || (ended && found < size))
                    {
                        return Err(ClientError::SizeChanged { expected: size, found });
                    }
                }

                // Either wait for the oldest chunk in flight, or send another. A chunk is cut only
                // when it can be sent, so that its size matches the current window.
                let (length, window) = self.shared.requester.window().sizes(at_hand.len());
                let in_flight = (offset - staged) as usize;
                let is_full = under_way.len() == MAX_CHUNKS || in_flight + length > window;
                if (ended || is_full || lacks_memory)
                    && let Some(oldest) = under_way.pop_front()
                {
                    let outcome = joined(oldest).await;
                    reached |= !matches!(outcome, Err(ClientError::NotDone(_)));
                    staged += outcome?;
                    progress(staged);
                } else if ended {
                    return Ok(offset);
                } else {
                    let client = Client { chunk_lost: Some(Rc::clone(&lost)), ..self.clone() };
                    let send = client.stage(
                        command(upload, offset),
                        at_hand.split_to(length),
                        lease.clone(),
                    );
                    offset += length as u64;
                    under_way.push_back(match &own_tasks {
                        Some(tasks) => tasks.spawn_local(send),
                        None => actix_rt::spawn(send),
                    });
                }
            }
        };

        // After a failure, wait for the remaining chunks, so that `reached` accounts for them too.
        let outcome = run_with_tasks(own_tasks.as_ref(), staging).await;
        if outcome.is_err() {
            for chunk in under_way {
                let sent = run_with_tasks(own_tasks.as_ref(), joined(chunk)).await;
                reached |= !matches!(sent, Err(ClientError::NotDone(_)));
            }
        }

        // Even if the outcome of a chunk is unknown, the change that needs the upload was never
        // requested, so it is certainly not done.
        let outcome = outcome.map_err(|error| match error {
            ClientError::Unknown => ClientError::NotDone(match lost.get() {
                Some(full @ NotDone::Refused { refusal: Refusal::DiskFull, .. }) => full,
                _ => NotDone::UploadLost,
            }),
            error => error,
        });

        // Discard a failed upload, which would otherwise take space on every server.
        match &outcome {
            Err(ClientError::NotDone(_)) if reached => self.discard_in_background(upload),
            Err(_) if reached => self.discard(upload).await,
            _ => {}
        }

        // Despite a failed upload, an earlier attempt with the same key may have an answer.
        match outcome {
            Ok(size) => content.size = size,
            Err(error) => {
                content.upload = None;
                let first = Box::pin(self.after_failed_upload(error)).await?;
                content.first_answer = Some(Box::new(first));
            }
        }
        Ok(content)
    }

    /// Sends one chunk, and returns its length. The lease keeps the chunk's memory reserved until
    /// the chunk is answered.
    async fn stage(
        self,
        command: Command,
        chunk: Chunk,
        _lease: Option<Rc<Lease>>,
    ) -> Result<u64, ClientError> {
        let length = chunk.len() as u64;
        self.send(command, Data::Chunk(chunk), None).await.map(|_| length)
    }

    /// Discards an upload that nobody will use.
    pub(super) async fn discard(&self, upload: Uuid) {
        let discarded = self.request(Command::Discard { upload }, &[], None).await;
        if is_unresolved(&discarded) {
            self.discard_later(upload);
        }
    }

    /// Discards an upload without making the caller wait. If a command has just timed out, waiting
    /// for another would double the time until the caller learns of the failure.
    pub(super) fn discard_in_background(&self, upload: Uuid) {
        if self.spawn(move |client| async move { client.discard(upload).await }).is_err() {
            self.shared.abandon(upload);
        }
    }

    /// Schedules an upload to be discarded after `DISCARD_INTERVAL`.
    pub(super) fn discard_later(&self, upload: Uuid) {
        self.shared.abandon(upload);
        self.ensure_discard_task();
    }

    /// Starts the task that discards abandoned uploads, unless it is running or there are none. The
    /// task ends with the client, whose session then soon expires together with its uploads.
    pub(super) fn ensure_discard_task(&self) {
        let mut abandoned = lock(&self.shared.session.abandoned);
        if !abandoned.uploads.is_empty() && !abandoned.has_task {
            // If it cannot be started, the next request tries again.
            let task = |client: Client| discard_abandoned(Rc::downgrade(&client.shared));
            abandoned.has_task = self.spawn(task).is_ok();
        }
    }
}

/// Discards each abandoned upload when its time has come, until none is left or the client is gone.
async fn discard_abandoned(shared: Weak<Shared>) {
    while let Some(client) = shared.upgrade().map(Client::from_shared) {
        let clock = client.shared.requester.clock;
        let first = {
            let abandoned = &mut *lock(&client.shared.session.abandoned);
            abandoned.has_task = !abandoned.uploads.is_empty();
            abandoned.uploads.front().copied()
        };
        let Some(first @ (since, upload)) = first else { return };
        let waited = clock.now().since(since);
        if waited < DISCARD_INTERVAL {
            // Do not keep the client alive while sleeping.
            drop(client);
            clock.sleep(DISCARD_INTERVAL - waited).await;
            continue;
        }
        let discarded = client.request(Command::Discard { upload }, &[], None).await;
        let uploads = &mut lock(&client.shared.session.abandoned).uploads;
        uploads.retain(|it| *it != first);
        if is_unresolved(&discarded) {
            uploads.push_back((clock.now(), upload));
        }
    }
}

impl Shared {
    /// Remembers an upload that nobody will use.
    pub(super) fn abandon(&self, upload: Uuid) {
        let uploads = &mut lock(&self.session.abandoned).uploads;
        if uploads.len() < MAX_ABANDONED {
            uploads.push_back((self.requester.clock.now(), upload));
        }
    }
}

/// Awaits `main`, and drives `tasks` meanwhile. `main` is not run inside the `LocalSet`, because
/// the code of a [`Source`] could not use `block_in_place` there.
async fn run_with_tasks<T>(tasks: Option<&LocalSet>, main: impl Future<Output = T>) -> T {
    let Some(tasks) = tasks else { return main.await };
    tokio::select! {
        biased;
        done = main => done,
        never = tasks.run_until(pending()) => never,
    }
}

/// Waits for the task that sends a chunk. Returns the chunk's length.
async fn joined(chunk: JoinHandle<Result<u64, ClientError>>) -> Result<u64, ClientError> {
    chunk.await.unwrap_or(Err(ClientError::Unknown))
}

/// Whether a change may not have been applied, and must be requested again.
fn is_unresolved(outcome: &Result<ClientResponse, ClientError>) -> bool {
    matches!(
        outcome,
        Err(ClientError::NotDone(_)
            | ClientError::Unknown
            // The session has space again once an earlier request is answered.
            | ClientError::Refused(jangada_files::Refusal::TooManyUnacknowledged { .. }))
    )
}
