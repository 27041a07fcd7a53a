//! Sends the chunks of a large [`Staged`] content, each as an entry of the log. An upload that no
//! change will use takes space on every server, so this module also discards such uploads.
//!
//! Each chunk is sent by its own task. Three things limit how many are in flight: `MAX_CHUNKS`, the
//! *upload window*, which is a number of bytes that adapts to the link, and the upload's memory.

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

/// How long an abandoned upload waits before it is discarded, and between attempts to discard it. A
/// request that uses the upload may still be in flight when the upload is abandoned, but can no
/// longer be applied after this time.
const DISCARD_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of abandoned uploads that are remembered. The cluster holds no more uploads
/// than that.
const MAX_ABANDONED: usize = 1024;
/// The maximum number of chunks of one upload in flight at a time.
const MAX_CHUNKS: usize = 16;

impl Client {
    /// Returns whether to use large chunks for content with `left` more bytes. The link must be
    /// fast, and no disk may be short of space, because a large chunk can leave the end of a log
    /// segment (one file of the log) unused.
    pub(super) fn suits_large_chunks(&self, left: Option<u64>) -> bool {
        let requester = &self.shared.requester;
        requester.window().is_fast() && !requester.transport.is_short_of_space(left.unwrap_or(0))
    }

    /// Sends content to the cluster as an upload, several chunks at a time.
    ///
    /// The content consists of `unsent`, which has already been read, followed by `rest`. `command`
    /// returns the command that carries a chunk, given the UUID of the upload and the offset of the
    /// chunk. `progress` is called with the number of bytes that the cluster has confirmed.
    pub(super) async fn send_chunks(
        &self,
        command: &dyn Fn(Uuid, u64) -> Command,
        mut unsent: Chunk,
        mut rest: Cutter<'_, impl Source>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Staged, ClientError> {
        let upload = self.new_uuid();
        let size = rest.size;
        // If this future is dropped, so is `content`, which then discards the upload.
        let mut content = Staged::in_cluster(self, upload, size.unwrap_or(0));
        // Whether any chunk may have reached the cluster.
        let mut may_be_in_cluster = false;
        // The tasks that send the unconfirmed chunks, oldest first.
        let mut chunk_tasks = VecDeque::with_capacity(MAX_CHUNKS);
        // Receives the reason if a chunk gets no answer.
        let chunk_failure = Rc::<Cell<_>>::default();

        // If the thread cannot spawn local tasks, this future runs the tasks of the chunks itself.
        let own_tasks = if self.spawns_locally() { None } else { Some(LocalSet::new()) };
        let staging = async {
            // The number of bytes that were sent, which is the offset of the next chunk.
            let mut offset: u64 = 0;
            let mut confirmed_bytes = 0;
            let mut has_source_ended = false;
            // The memory reservation for `unsent`. If `unsent` is split into several chunks, their
            // tasks share the reservation.
            let mut lease = rest.take_lease().map(Rc::new);
            loop {
                // Reserve memory to read more of the source. If there is none, the upload waits
                // below until one of its own chunks is confirmed, which frees memory. It never
                // waits for other uploads, which may be slow.
                let mut lacks_memory = false;
                let mut may_be_large = false;
                if unsent.len() == 0 {
                    lease = None;
                    may_be_large = self.suits_large_chunks(rest.left());
                    // With no chunk in flight, there is always memory for one ordinary chunk.
                    if !has_source_ended && !chunk_tasks.is_empty() {
                        lacks_memory = !rest.try_reserve(may_be_large);
                    }
                }

                // Read more of the source, and check it against the announced size.
                if unsent.len() == 0 && !has_source_ended && !lacks_memory {
                    unsent = rest.next(may_be_large).await.map_err(ClientError::Source)?;
                    lease = rest.take_lease().map(Rc::new);
                    has_source_ended = unsent.len() == 0;
                    check_size(size, offset + unsent.len() as u64, has_source_ended)?;
                }

                // Either wait for the oldest chunk in flight, or send another. A chunk of `length`
                // bytes is split off `unsent` only when it can be sent, so that its size matches
                // the current window. With nothing in flight, a chunk is sent even if the window is
                // too small for it.
                let (length, window) = self.shared.requester.window().sizes(unsent.len());
                let in_flight = (offset - confirmed_bytes) as usize;
                let is_window_full = chunk_tasks.len() == MAX_CHUNKS || in_flight + length > window;
                let must_wait = has_source_ended || is_window_full || lacks_memory;
                if must_wait && let Some(oldest) = chunk_tasks.pop_front() {
                    let outcome = wait_for_chunk(oldest).await;
                    // Only `NotDone` proves that the chunk has not reached the cluster.
                    may_be_in_cluster |= !matches!(outcome, Err(ClientError::NotDone(_)));
                    confirmed_bytes += outcome?;
                    progress(confirmed_bytes);
                } else if has_source_ended {
                    // All chunks are confirmed.
                    return Ok::<u64, ClientError>(offset);
                } else {
                    let client =
                        Client { chunk_lost: Some(Rc::clone(&chunk_failure)), ..self.clone() };
                    let send = client.stage(
                        command(upload, offset),
                        unsent.split_to(length),
                        lease.clone(),
                    );
                    offset += length as u64;
                    chunk_tasks.push_back(match &own_tasks {
                        Some(tasks) => tasks.spawn_local(send),
                        None => actix_rt::spawn(send),
                    });
                }
            }
        };

        // After a failure, wait for the remaining chunks, so that `may_be_in_cluster` accounts for
        // them too.
        let outcome = run_with_tasks(own_tasks.as_ref(), staging).await;
        if outcome.is_err() {
            for task in chunk_tasks {
                let chunk_outcome = run_with_tasks(own_tasks.as_ref(), wait_for_chunk(task)).await;
                may_be_in_cluster |= !matches!(chunk_outcome, Err(ClientError::NotDone(_)));
            }
        }

        let outcome = outcome.map_err(|error| upload_error(error, chunk_failure.get()));

        // Discard a failed upload, which would otherwise take space on every server.
        match &outcome {
            Err(ClientError::NotDone(_)) if may_be_in_cluster => self.discard_in_background(upload),
            Err(_) if may_be_in_cluster => self.discard(upload).await,
            _ => {}
        }

        // Even if this upload has failed, an earlier attempt with the same idempotency key may have
        // made the change. In that case, keep its answer, which committing `content` will return.
        match outcome {
            Ok(size) => content.size = size,
            Err(error) => {
                // The upload was dealt with above, so dropping `content` must not discard it.
                content.upload = None;
                let saved_answer = Box::pin(self.after_failed_upload(error)).await?;
                content.first_answer = Some(Box::new(saved_answer));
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
            // If the task cannot be started, the next request tries again.
            let task = |client: Client| discard_abandoned(Rc::downgrade(&client.shared));
            abandoned.has_task = self.spawn(task).is_ok();
        }
    }
}

/// Discards each abandoned upload when its time has come, until none is left or the client is gone.
async fn discard_abandoned(shared: Weak<Shared>) {
    while let Some(client) = shared.upgrade().map(Client::from_shared) {
        let clock = client.shared.requester.clock;
        let oldest = {
            let abandoned = &mut *lock(&client.shared.session.abandoned);
            // If nothing is left, this task ends. Record that under the same lock, so that the next
            // abandoned upload gets a new task.
            abandoned.has_task = !abandoned.uploads.is_empty();
            abandoned.uploads.front().copied()
        };
        let Some((abandoned_at, upload)) = oldest else { return };

        let waited = clock.now().since(abandoned_at);
        if waited < DISCARD_INTERVAL {
            // Do not keep the client alive while sleeping.
            drop(client);
            clock.sleep(DISCARD_INTERVAL - waited).await;
            continue;
        }

        // Discard the upload. If that may have failed, queue it again.
        let discarded = client.request(Command::Discard { upload }, &[], None).await;
        let uploads = &mut lock(&client.shared.session.abandoned).uploads;
        uploads.retain(|entry| *entry != (abandoned_at, upload));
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

/// Checks the `found` bytes that a source has provided so far against its announced `size`.
fn check_size(size: Option<u64>, found: u64, has_source_ended: bool) -> Result<(), ClientError> {
    if let Some(size) = size
        && (found > size || (has_source_ended && found < size))
    {
        return Err(ClientError::SizeChanged { expected: size, found });
    }
    Ok(())
}

/// Returns the error to report for a failed upload. `chunk_failure` says why a chunk got no answer.
///
/// Even if the outcome of a chunk is unknown, the change that needs the upload was never requested,
/// so it is certainly not done.
fn upload_error(error: ClientError, chunk_failure: Option<NotDone>) -> ClientError {
    match error {
        ClientError::Unknown => ClientError::NotDone(match chunk_failure {
            Some(full @ NotDone::Refused { refusal: Refusal::DiskFull, .. }) => full,
            _ => NotDone::UploadLost,
        }),
        error => error,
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
async fn wait_for_chunk(task: JoinHandle<Result<u64, ClientError>>) -> Result<u64, ClientError> {
    task.await.unwrap_or(Err(ClientError::Unknown))
}

/// Returns whether a change may not have been applied, and must be requested again.
fn is_unresolved(outcome: &Result<ClientResponse, ClientError>) -> bool {
    matches!(
        outcome,
        Err(ClientError::NotDone(_)
            | ClientError::Unknown
            // The session has space again once an earlier request is answered.
            | ClientError::Refused(jangada_files::Refusal::TooManyUnacknowledged { .. }))
    )
}
