//! Does fixed amounts of work in virtual time, so that `scripts/bench instructions` can count the
//! instructions that a write or a simulated second takes.

use bytes::Bytes;
use jangada_actors::{ClockKind, run};
use jangada_lab::sim::{self, World, WorldOptions};
use jangada_peers::Args;
use tokio::task::spawn_local;

use crate::cluster::{Counter, SERVERS, applied_everywhere, digest_of, options, start};
use crate::typed;

/// Has each client write `each` commands of 16 bytes, one after the other. Returns how many that
/// makes.
pub fn writes(clients: u32, each: u32) -> Result<u64, String> {
    // In real time, the work would depend on the speed: slow commands are timed one by one.
    run(ClockKind::Virtual, write(clients, each)).map_err(|error| format!("no runtime: {error}"))?
}

async fn write(clients: u32, each: u32) -> Result<u64, String> {
    let (sandbox, leader) = start(options(SERVERS).with_state_machine(|| Counter(0))).await?;
    let proposer = sandbox.proposer(leader).ok_or("the leader is gone")?;
    let client = |_| {
        let proposer = proposer.clone();
        spawn_local(async move {
            for _ in 0..each {
                let written = proposer.propose(Bytes::copy_from_slice(&[7; 16])).await;
                written.map_err(|error| format!("a write failed: {error}"))?;
            }
            Ok::<_, String>(())
        })
    };
    for client in (0..clients).map(client).collect::<Vec<_>>() {
        client.await.map_err(|error| format!("a client's task ended early: {error}"))??;
    }
    let all = u64::from(clients) * u64::from(each);
    applied_everywhere(&sandbox, &format!("{all} writes"), digest_of(all)).await?;
    Ok(all)
}

/// Makes the writes of [`writes`] through the typed API.
pub fn typed_writes(args: Args, each: u32) -> Result<u64, String> {
    let write = async {
        let (sandbox, count) = typed::start_counting(&args).await?;
        let client = |_| {
            let count = count.clone();
            let content = vec![7; args.bytes as usize];
            tokio::spawn(async move {
                for _ in 0..each {
                    typed::write(count.clone(), Bytes::copy_from_slice(&content)).await?;
                }
                Ok::<_, String>(())
            })
        };
        for client in (0..args.clients).map(client).collect::<Vec<_>>() {
            client.await.map_err(|error| format!("a client's task ended early: {error}"))??;
        }
        let all = u64::from(args.clients) * u64::from(each);
        typed::check(&sandbox, &count, all).await.map(|()| all)
    };
    run(ClockKind::Virtual, write).map_err(|error| format!("no runtime: {error}"))?
}

/// Runs the worlds of five servers that the first seeds stand for. Returns their virtual seconds.
pub fn worlds(seeds: u64) -> Result<f64, String> {
    let options = WorldOptions { servers: Some(5), ..WorldOptions::default() };
    let seconds = |seed| {
        let outcome = sim::run(&World::expand(seed, options));
        let outcome = outcome.map_err(|error| format!("no runtime: {error}"))?;
        match outcome.violation {
            Some(violation) => Err(format!("seed {seed}: {violation}")),
            None => Ok(outcome.tally.virtual_time.as_secs_f64()),
        }
    };
    (0..seeds).map(seconds).sum()
}
