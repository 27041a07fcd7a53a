//! The file API and the S3 port reach the file store through these clients. Each HTTP worker has
//! its own, because a client stays on the thread that has created it.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use jangada_engine::internal::prelude::*;
use jangada_engine::internal::{ChunkMemory, RunBlocking};
use jangada_engine::{Client, Consistency};
use jangada_files::{ByteSize, Limits};
use jangada_host::internal::{Code, Owner, Problem, Reservation, Shared};

/// The most clients of one worker for changes: enough for some 3,000 at a time.
const MAX_WRITERS: usize = 16;

/// How long the servers may take to tell each other of a deletion that was just answered.
const SPACE_CHECK_DELAY: Duration = Duration::from_millis(600);

/// How many such delays a content waits at most for the space of what was deleted. If that takes
/// longer, as on a large disk, the content is sent meanwhile.
const SPACE_CHECKS: u32 = 8;

/// If a leader refuses a chunk of an upload for lack of room, there is less than this: the chunk,
/// and those that one server has in flight.
const UPLOAD_SPACE: u64 = 5 << 20;

/// The clients with which one worker reads and changes the file store.
pub(crate) struct StoreClients {
    pub(crate) shared: Arc<Shared>,
    /// Hashes large contents on their way to the store. `None` in a simulation, which has one thread,
    /// and in which computing takes no time.
    pub(crate) threads: Option<RunBlocking>,
    /// Sends queries, which need no session.
    client: Client,
    /// The clients for changes, each with its own session. There are enough of them that none has
    /// more changes in flight than its session keeps answers.
    writers: RefCell<Vec<Client>>,
}

impl StoreClients {
    pub(crate) fn new(shared: Arc<Shared>, client: Client) -> Self {
        client.set_timeout(shared.config.limits.request_timeout);
        let threads = Arc::clone(&shared.config.environment.threads);
        let threads =
            threads.spawner().map(|_| Arc::new(move |job| threads.run_blocking(job)) as _);
        Self { shared, threads, client, writers: RefCell::default() }
    }

    /// A client for queries with this consistency.
    pub(crate) fn reader(&self, consistency: Consistency) -> Client {
        let client = self.client.with(consistency);
        match consistency {
            Consistency::Stale => client.waiting_at(self.shared.config.server),
            _ => client,
        }
    }

    /// A client for a change.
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

    /// Waits for the least memory with which an upload of several chunks works.
    ///
    /// The cluster stages only so many of these uploads at a time. In a large cluster, each counts
    /// with more than it holds, so that slow uploads at all servers cannot take all those places.
    ///
    /// # Errors
    /// If bodies, or those of this owner, take too much memory all the time.
    pub(crate) async fn reserve_for_chunks(
        &self,
        owner: Owner,
        bytes: usize,
    ) -> Result<Reservation, Problem> {
        let servers = self.shared.admin.connected_servers().len() + 1;
        let bytes_per_place =
            self.shared.request_memory_limit() / Limits::default().uploads * servers;
        self.shared.reserve_for_request_of(owner, bytes.max(bytes_per_place)).await
    }

    /// Returns the memory from which an upload takes further chunks while some is spare.
    pub(crate) fn chunk_memory(&self, owner: Owner) -> ChunkMemory {
        let mut spare = self.shared.spare_memory(owner);
        ChunkMemory::new(move |bytes| spare.try_resize(bytes))
    }

    /// Says why a content of this length does not fit on the disks of a majority, if it does not.
    pub(crate) async fn check_free_space(&self, length: u64) -> Option<String> {
        let admin = &self.shared.admin;
        admin.lack_of_space(length, false).await.ok()??;
        for _ in 0..SPACE_CHECKS {
            tokio::time::sleep(SPACE_CHECK_DELAY).await;
            let disks = admin.lack_of_space(length, false).await.ok()??;
            // Refuse only if the space that the latest deletions will free is not enough either.
            if admin.lack_of_space(length, true).await.ok()?.is_some() {
                return Some(format!(
                    "{} do not fit: {disks}. Every server holds all files: delete some, or enlarge \
                     the disks. A deleted file may keep its space for a minute after its last read",
                    ByteSize(length)
                ));
            }
        }
        None
    }

    /// Names the disks that have no room for the chunks of an upload, if those of a majority have
    /// none. The refusal of a leader cannot name them.
    pub(crate) async fn full_disks(&self) -> Option<String> {
        self.shared.admin.lack_of_space(UPLOAD_SPACE, false).await.ok()?
    }
}
