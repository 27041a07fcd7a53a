//! Measures writes through the typed API. Unlike opaque writes, they pay for serde, for sessions,
//! and for a client that tasks of any thread can share.

use bytes::Bytes;
use jangada_actors::{Sandbox, SnapshotPolicy};
use jangada_machine::{Client, Machine, state_machine};
use jangada_peers::{Args, Measured, closed_loop};
use serde::{Deserialize, Serialize};
use tokio::runtime::Builder;

use crate::cluster::{SERVERS, options, start};

/// A machine that only counts its commands.
#[derive(Default, Serialize, Deserialize)]
pub struct Count(u64);

impl Machine for Count {
    const NAME: &str = "count";
    type Command = Bytes;
    type Reply = ();
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, command: Bytes) {
        // Otherwise the optimizer would leave out decoding the command.
        std::hint::black_box(command);
        self.0 += 1;
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

/// Starts servers that compact their logs after as many commands as the peers do, and keep a tenth.
pub async fn start_counting(args: &Args) -> Result<(Sandbox, Client<Count>), String> {
    let mut options = options(SERVERS).with_state_machine(state_machine::<Count>);
    // One entry may have many commands, so their bytes count.
    let bytes = args.log_limit() * u64::from(args.bytes);
    options.snapshots = SnapshotPolicy { entries: args.log_limit(), bytes };
    options.raft.limits.kept_entries = args.log_limit() / 10;
    options.raft.limits.kept_bytes = bytes / 10;
    let (sandbox, _) = start(options).await?;
    let client = Client::of_sandbox(&sandbox);
    Ok((sandbox, client))
}

pub async fn write(client: Client<Count>, command: Bytes) -> Result<(), String> {
    client.propose(command).await.map_err(|error| format!("a write failed: {error}"))
}

/// Checks that every server has applied exactly the acknowledged writes.
pub async fn check(sandbox: &Sandbox, client: &Client<Count>, writes: u64) -> Result<(), String> {
    let count = client.query(()).await.map_err(|error| error.to_string())?;
    if count != writes {
        return Err(format!("{writes} writes were answered, and {count} applied"));
    }
    let agreed = sandbox.wait_for_agreement(std::time::Duration::from_secs(10)).await;
    agreed.map(|_| ()).ok_or_else(|| "the servers differ after 10 s".to_owned())
}

/// Measures with the peers' loop of clients: on the servers' thread, or `apart` on another.
pub async fn writes(args: Args, apart: bool) -> Result<Measured, String> {
    let (sandbox, client) = start_counting(&args).await?;
    let content = vec![7; args.bytes as usize];
    let clients =
        closed_loop(args, client.clone(), move |it| write(it, Bytes::copy_from_slice(&content)));
    let (measured, answered) = if apart {
        let threads = Builder::new_multi_thread().worker_threads(1).enable_time().build();
        let threads = threads.map_err(|error| format!("no threads: {error}"))?;
        let ended = threads.spawn(clients).await;
        threads.shutdown_background();
        ended.map_err(|error| format!("the clients ended early: {error}"))??
    } else {
        clients.await?
    };
    check(&sandbox, &client, answered).await?;
    Ok(measured)
}
