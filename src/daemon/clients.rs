//! The file API and the S3 port reach the file store through these clients. Each HTTP worker has
//! its own clients, because a client cannot leave the thread that has created it.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use jangada_engine::internal::prelude::*;
use jangada_engine::internal::{ChunkMemory, RunBlocking};
use jangada_engine::{Client, Consistency};
use jangada_files::{ByteSize, Limits};
use jangada_host::internal::{Code, Owner, Problem, Reservation, Shared};

/// The maximum number of writer clients of one worker, which allows about 3,000 concurrent changes.
const MAX_WRITERS: usize = 16;

/// The pause between checks of the free space. It gives the servers time to tell each other of a
/// deletion that has just been acknowledged.
const SPACE_CHECK_DELAY: Duration = Duration::from_millis(600);

/// The maximum number of checks while an upload waits for the space of deleted files. If freeing
/// takes longer, as on a large disk, the upload starts anyway.
const SPACE_CHECKS: u32 = 8;

/// `full_disks` counts a disk as full if it has less free space than this.
///
/// Whenever a leader refuses a chunk for lack of space, `full_disks` must find the disks that are
/// to blame. So the amount has room for the chunk itself and for the other chunks that one server
/// has in flight.
const UPLOAD_SPACE: u64 = 5 << 20;

/// The clients with which one worker reads and changes the file store.
pub(crate) struct StoreClients {
    pub(crate) shared: Arc<Shared>,
    /// Runs the hashing of large uploads on other threads. `None` in a simulation, which has one
    /// thread, and in which computing takes no time.
    pub(crate) threads: Option<RunBlocking>,
    /// Sends queries, which need no session.
    client: Client,
    /// The clients for changes, each with its own session. A session remembers only a limited
    /// number of answers, which limits the changes that its client can have in flight. When all
    /// sessions are nearly full, `writer` adds another client.
    writers: RefCell<Vec<Client>>,
}

impl StoreClients {
    pub(crate) fn new(shared: Arc<Shared>, client: Client) -> Self {
        client.set_timeout(shared.config.limits.request_timeout);

        // An environment without a spawner runs everything on one thread.
        let threads = Arc::clone(&shared.config.environment.threads);
        let threads =
            threads.spawner().map(|_| Arc::new(move |job| threads.run_blocking(job)) as _);
        Self { shared, threads, client, writers: RefCell::default() }
    }

    /// Returns a client for queries with this consistency. Stale queries go only to this server.
    pub(crate) fn reader(&self, consistency: Consistency) -> Client {
        let client = self.client.with(consistency);
        match consistency {
            Consistency::Stale => client.waiting_at(self.shared.config.server),
            _ => client,
        }
    }

    /// Returns a client whose session has room for another change.
    ///
    /// # Errors
    /// If too many changes are in flight.
    pub(crate) fn writer(&self) -> Result<Client, Problem> {
        let mut writers = self.writers.borrow_mut();
        if let Some(free) = writers.iter().find(|client| !client.is_session_nearly_full()) {
            return Ok(free.clone());
        }
        if writers.len() == MAX_WRITERS {
            return Err(Problem::new(
                Code::Overloaded,
                "too many changes are in progress: try again later",
            ));
        }
        let another = self.client.with_new_session();
        writers.push(another.clone());
        Ok(another)
    }

    /// Waits for and reserves the minimum memory for an upload of several chunks.
    ///
    /// The cluster allows only a limited number of such uploads at a time, and each one occupies a
    /// *slot*. Slow uploads at one server must not take the slots that the other servers need. The
    /// server does not count its uploads. Instead, each upload reserves so much memory that the
    /// memory runs out before the server has more than its fair number of slots.
    ///
    /// For example, with 1,024 slots and 4 servers, each server may use 256 slots. If it has
    /// 192 MiB for request bodies, each upload reserves at least 192 MiB / 256 = 768 KiB. In a
    /// large cluster, this is more than the `bytes` that the upload really needs.
    ///
    /// The memory is charged to the quota of `owner`, which stands for the sender's token or access
    /// key.
    ///
    /// # Errors
    /// Fails if the memory for request bodies, or the owner's quota, stays exhausted.
    pub(crate) async fn reserve_for_chunks(
        &self,
        owner: Owner,
        bytes: usize,
    ) -> Result<Reservation, Problem> {
        let servers = self.shared.admin.connected_servers().len() + 1;
        let bytes_per_slot =
            self.shared.request_memory_limit() / Limits::default().uploads * servers;
        self.shared.reserve_for_request_of(owner, bytes.max(bytes_per_slot)).await
    }

    /// Returns an allowance with which an upload can buffer additional chunks while memory is
    /// spare.
    pub(crate) fn chunk_memory(&self, owner: Owner) -> ChunkMemory {
        let mut spare = self.shared.spare_memory(owner);
        ChunkMemory::new(move |bytes| spare.try_resize(bytes))
    }

    /// Returns an explanation if `length` bytes do not fit on a majority of the disks. Returns
    /// `None` if they fit, or if the free space is unknown. May wait a few seconds for deletions to
    /// free space.
    pub(crate) async fn check_free_space(&self, length: u64) -> Option<String> {
        let admin = &self.shared.admin;
        // `lack_of_space` names the full disks, or returns `None` if there is enough space. With
        // `false`, it counts only the space that is free now. With `true`, it also counts the space
        // that the servers are about to free.
        let Ok(Some(_)) = admin.lack_of_space(length, false).await else { return None };

        // The space is short at the moment, but recent deletions may free enough.
        for _ in 0..SPACE_CHECKS {
            tokio::time::sleep(SPACE_CHECK_DELAY).await;
            let Ok(Some(disks)) = admin.lack_of_space(length, false).await else { return None };
            // Refuse only if the space that the latest deletions will free is not enough either.
            if admin.lack_of_space(length, true).await.ok()?.is_some() {
                return Some(format!(
                    "{} do not fit: {disks}. Every server holds all files: delete some, or enlarge \
                     the disks. A deleted file may keep its space for a minute after its last read",
                    ByteSize(length)
                ));
            }
        }

        // Enough space is still being freed, so let the upload start.
        None
    }

    /// Names the full disks if a majority has no space for the chunks of an upload. A leader's
    /// refusal does not say which disks are full.
    pub(crate) async fn full_disks(&self) -> Option<String> {
        // With `false`, only the space that is free now counts.
        self.shared.admin.lack_of_space(UPLOAD_SPACE, false).await.ok()?
    }
}
