//! Measures how long a cluster takes to replace a killed leader and to restart a follower, and how
//! many durable writes the disk manages without any server.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bytes::Bytes;
use rustix::fs::{FallocateFlags, fallocate};

use crate::cluster::{Cluster, Port, SERVERS};
use crate::usage;

/// The timeout of each attempt to write while there is no leader.
const ATTEMPT: Duration = Duration::from_millis(50);
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(2);

/// Kills the leader, while one client of each other server tries to write. Returns the milliseconds
/// until the first of these writes is acknowledged. Then restarts the old leader.
pub(crate) async fn failover(cluster: &mut Cluster, port: Port) -> Result<f64> {
    let leader = cluster.leader().await?;
    let others: Vec<_> = (0..SERVERS).filter(|server| *server != leader).collect();
    let began = Instant::now();
    cluster.kill(leader);
    let (done, mut first) = tokio::sync::mpsc::channel(SERVERS);
    let mut tasks = Vec::new();
    for server in others {
        let address = cluster.address(server);
        let done = done.clone();
        // Reconnects after each failed attempt, as clients do when a server is in trouble.
        tasks.push(actix_rt::spawn(async move {
            let mut client = None;
            loop {
                let attempt = async {
                    let mut connected = match client.take() {
                        Some(client) => client,
                        None => port.connect(&address).await?,
                    };
                    connected.put(0, &Bytes::from_static(b"after a crash")).await?;
                    anyhow::Ok(connected)
                };
                if let Ok(Ok(_)) = tokio::time::timeout(ATTEMPT, attempt).await {
                    let _ = done.send(Instant::now()).await;
                    return;
                }
                tokio::time::sleep(PAUSE).await;
            }
        }));
    }
    let answered = tokio::time::timeout(Duration::from_secs(30), first.recv()).await;
    for task in tasks.iter() {
        task.abort();
    }
    let answered = answered.ok().flatten();
    let answered = answered.with_context(|| format!("{:?}: no leader in 30 s", cluster.system))?;
    cluster.spawn(leader)?;
    cluster.has(leader, 0).await?;
    // Let the old leader catch up, and the cluster settle under the new one.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    Ok((answered - began).as_secs_f64() * 1000.0)
}

/// Kills and restarts a follower. Returns the seconds until it answers from its own state, and its
/// memory in MiB.
pub(crate) async fn restart(cluster: &mut Cluster, key: usize) -> Result<(f64, f64)> {
    let leader = cluster.leader().await?;
    let follower = (leader + 1) % SERVERS;
    cluster.kill(follower);
    tokio::time::sleep(Duration::from_millis(200)).await;
    let began = Instant::now();
    cluster.spawn(follower)?;
    cluster.has(follower, key).await?;
    let seconds = began.elapsed().as_secs_f64();
    tokio::time::sleep(Duration::from_millis(500)).await;
    Ok((seconds, usage::memory(cluster.pids()[follower])))
}

/// Measures the raw speed of the disk: the durable writes per second of one loop, to a file that
/// was prefilled with zeros.
pub(crate) fn floor(dir: &Path, bytes: usize, seconds: f64) -> Result<f64> {
    const ROOM: u64 = 64 << 20;
    let path = dir.join("floor");
    let file = File::create(&path)?;
    fallocate(&file, FallocateFlags::empty(), 0, ROOM)?;
    file.write_all_at(&vec![0; ROOM as usize], 0)?;
    file.sync_all()?;
    let began = Instant::now();
    let value = vec![b'x'; bytes];
    let mut count = 0_u64;
    let mut at = 0;
    while began.elapsed().as_secs_f64() < seconds {
        file.write_all_at(&value, at)?;
        file.sync_data()?;
        at = (at + bytes as u64) % (ROOM - bytes as u64);
        count += 1;
    }
    let rate = count as f64 / began.elapsed().as_secs_f64();
    fs::remove_file(path)?;
    Ok(rate)
}
