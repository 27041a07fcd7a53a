//! Starts the in-process cluster that a benchmark measures, and checks afterwards that every server
//! has applied what the clients wrote.

use std::time::{Duration, Instant};

use bytes::Bytes;
use jangada_actors::{
    Client, ClockKind, Order, Sandbox, SandboxOptions, Servers, SnapshotPolicy, StateMachine,
    StateRestorer, StateSnapshot, run,
};
use jangada_files::{Answer, Query};
use jangada_raft::{self as raft, ChunkId, Index, ServerId, Timing};
use tokio::time::sleep;

use crate::FILE;

pub const SERVERS: u64 = 3;
/// A policy under which snapshots are taken by order only.
pub const BY_ORDER: SnapshotPolicy = SnapshotPolicy { entries: u64::MAX, bytes: u64::MAX };

/// A state machine that only counts the commands; its digest is the count.
pub struct Counter(pub u64);

impl StateMachine for Counter {
    fn apply(&mut self, _index: Index, _command: &Bytes) -> Bytes {
        self.0 += 1;
        Bytes::new()
    }

    fn query(&self, _query: &Bytes) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_le_bytes())
    }

    fn digest(&self) -> [u8; 32] {
        digest_of(self.0)
    }

    // With snapshots, the log is compacted, as those of the peers are.
    fn snapshot(&self) -> Option<Box<dyn StateSnapshot>> {
        Some(Box::new(self.query(&Bytes::new())))
    }

    fn restore(&self) -> Option<Box<dyn StateRestorer>> {
        Some(Box::new(Self(0)))
    }
}

impl StateRestorer for Counter {
    fn feed(&mut self, _id: ChunkId, chunk: &Bytes) -> Result<(), String> {
        let count = chunk[..].try_into().map_err(|_| "a count has eight bytes")?;
        self.0 = u64::from_le_bytes(count);
        Ok(())
    }

    fn finish(self: Box<Self>, _index: Index) -> Result<Box<dyn StateMachine>, String> {
        Ok(self)
    }
}

pub fn digest_of(count: u64) -> [u8; 32] {
    let mut digest = [0; 32];
    digest[..8].copy_from_slice(&count.to_le_bytes());
    digest
}

/// Options with the same timeouts as for the peers, and without events for single commands.
pub fn options(servers: u64) -> SandboxOptions {
    let timing = Timing {
        election_timeout_min: Duration::from_secs(1),
        election_timeout_max: Duration::from_secs(2),
        ..Timing::default()
    };
    let raft = raft::Options { timing, ..raft::Options::default() };
    let record_commands = false;
    let monitor = false;
    SandboxOptions { servers, raft, record_commands, monitor, ..SandboxOptions::default() }
}

/// Starts the servers, and makes the first one the leader.
pub async fn start(options: SandboxOptions) -> Result<(Sandbox, ServerId), String> {
    let sandbox = Sandbox::start(options).map_err(|error| error.to_string())?;
    let first = Order::Timeout(Servers::Only(vec![ServerId(1)]));
    sandbox.order(first).await.map_err(|error| error.to_string())?;
    let leader = sandbox.wait_for_leader(Duration::from_secs(10)).await;
    let leader = leader.ok_or("no server led within 10 s")?;
    Ok((sandbox, leader))
}

/// Waits until the state of every server has this digest, for at most 10 s.
pub async fn applied_everywhere(
    sandbox: &Sandbox,
    expected: &str,
    digest: [u8; 32],
) -> Result<(), String> {
    let since = Instant::now();
    loop {
        let states = sandbox.states().await.map_err(|error| error.to_string())?;
        if states.iter().all(|(_, _, state)| *state == digest) {
            return Ok(());
        }
        if since.elapsed() > Duration::from_secs(10) {
            return Err(format!("{expected} were answered, the servers hold {states:?}"));
        }
        sleep(Duration::from_millis(1)).await;
    }
}

/// Waits until every server has the same file as the leader, and checks its size in bytes.
pub async fn same_everywhere(sandbox: &Sandbox, client: &Client, size: u64) -> Result<(), String> {
    let stat = client.query(Query::Stat { file: FILE.to_owned() }).await;
    let Answer::Stat(info) = stat.map_err(|error| error.to_string())?.answer else {
        return Err("the file cannot be looked at".into());
    };
    if info.size != size {
        return Err(format!("the file has {} bytes, {size} were answered", info.size));
    }
    let agreed = sandbox.wait_for_agreement(Duration::from_secs(10)).await;
    agreed.ok_or("the servers differ after 10 s")?;
    Ok(())
}

/// Runs `main` in its own actor system, in real time.
///
/// # Errors
/// Those of `main`.
pub fn in_system<T>(main: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    run(ClockKind::Real, main).map_err(|error| format!("no runtime: {error}"))?
}
