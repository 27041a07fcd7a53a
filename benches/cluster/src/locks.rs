//! Compares the locks of jangada and etcd: how often one can change hands, how soon it passes on
//! when its holder dies, and what it costs to keep many alive.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use jangada::files::LockToken;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, sleep_until};

use crate::client::Client;
use crate::cluster::{Cluster, Port};
use crate::etcd::KeepAlive;
use crate::http::Http;
use crate::usage;

/// The time to live of a lock that is never renewed, and how long a client waits for one.
const LONG: Duration = Duration::from_secs(60);
/// The time to live of a holder that dies. With these timeouts, etcd grants no less than 2 s.
pub(crate) const DYING_TTL: Duration = Duration::from_secs(3);
/// The time to live of holders that live. They renew three times in it, as both libraries do.
const LIVE_TTL: Duration = Duration::from_secs(10);
/// The number of live holders that share a client, which renews them in turn.
const HOLDERS_PER_CLIENT: usize = 10;

/// A client that takes locks.
struct Locker {
    client: Client,
    /// The stream on which a client of etcd renews all its leases.
    keep_alive: Option<KeepAlive>,
}

/// A contender for one lock.
struct Holder {
    name: String,
    ttl: Duration,
    /// The token of the lock that it holds in jangada.
    token: Option<LockToken>,
    /// Its lease in etcd, which it keeps from one lock to the next, and what it holds there.
    lease: Option<i64>,
    key: Bytes,
}

impl Holder {
    fn new(name: &str, ttl: Duration) -> Self {
        Self { name: name.to_owned(), ttl, token: None, lease: None, key: Bytes::new() }
    }

    fn token(&self) -> Result<LockToken> {
        self.token.context("it holds no lock")
    }
}

impl Locker {
    async fn all(cluster: &Cluster, port: Port, count: usize) -> Result<Vec<Self>> {
        let clients = cluster.clients(port, cluster.leader().await?, count).await?;
        Ok(clients.into_iter().map(|client| Self { client, keep_alive: None }).collect())
    }

    /// Waits for the lock, and takes it.
    async fn lock(&mut self, holder: &mut Holder) -> Result<()> {
        let Holder { name, ttl, .. } = holder;
        match &mut self.client {
            Client::Http(client) => {
                let ttl = ttl.as_secs();
                let wait = LONG.as_secs();
                let path = format!("/v1/locks/{name}?ttl={ttl}s&wait={wait}s");
                let (status, body) = client.ask("PUT", &path, Some(b"")).await?;
                ensure!(status == 201, "{status}: {}", String::from_utf8_lossy(&body));
                let lock: serde_json::Value = serde_json::from_slice(&body)?;
                holder.token = Some(lock["token"].as_str().context("no token")?.parse()?);
            }
            Client::Native(client) => {
                let lock = client.lock(name, "", *ttl, LONG).await?;
                holder.token = Some(lock.token());
                // Renewals are made here, at the same times for all systems.
                lock.abandon();
            }
            Client::Etcd(client) => {
                let lease = match holder.lease {
                    Some(lease) => lease,
                    None => *holder.lease.insert(client.grant(*ttl).await?),
                };
                holder.key = client.lock(name, lease).await?;
            }
            Client::ZooKeeper(_) => bail!("its locks are recipes of its clients"),
        }
        Ok(())
    }

    async fn renew(&mut self, holder: &Holder) -> Result<()> {
        match &mut self.client {
            Client::Http(client) => post(client, "/v1/lock/renew", holder.token()?).await,
            Client::Native(client) => Ok(client.renew(holder.token()?).await.map(drop)?),
            Client::Etcd(client) => {
                let lease = holder.lease.context("it has no lease")?;
                client.keep_alive(&mut self.keep_alive, lease).await
            }
            Client::ZooKeeper(_) => bail!("it holds no lock"),
        }
    }

    async fn unlock(&mut self, holder: &Holder) -> Result<()> {
        match &mut self.client {
            Client::Http(client) => post(client, "/v1/lock/release", holder.token()?).await,
            Client::Native(client) => Ok(client.release(holder.token()?).await?),
            Client::Etcd(client) => client.unlock(holder.key.clone()).await,
            Client::ZooKeeper(_) => bail!("it holds no lock"),
        }
    }

    /// Gives up all that a holder has, so that nothing expires during a later measurement.
    async fn leave(&mut self, holder: &Holder, holds: bool) -> Result<()> {
        match (&mut self.client, holder.lease) {
            (Client::Etcd(client), Some(lease)) => client.revoke(lease).await,
            _ if holds => self.unlock(holder).await,
            _ => Ok(()),
        }
    }
}

async fn post(client: &mut Http, path: &str, token: LockToken) -> Result<()> {
    let (status, body) = client.post(path, &format!("if-lock: {token}")).await?;
    ensure!(status == 204, "{status}: {}", String::from_utf8_lossy(&body));
    Ok(())
}

/// What the tasks of a measurement share.
#[derive(Default)]
struct Shared {
    /// Hand-overs or renewals so far.
    done: Cell<u64>,
    /// Locks that are held.
    held: Cell<usize>,
    is_over: Cell<bool>,
}

impl Shared {
    /// Lets the tasks work for a while, and ends them. Returns how much they did per second.
    async fn rate(&self, time: Duration) -> f64 {
        let began = Instant::now();
        let before = self.done.get();
        sleep(time).await;
        self.is_over.set(true);
        (self.done.get() - before) as f64 / began.elapsed().as_secs_f64()
    }
}

/// Lets contenders take one lock and release it at once, again and again. Returns how often it was
/// taken per second.
pub(crate) async fn handovers(
    cluster: &Cluster,
    port: Port,
    contenders: usize,
    time: Duration,
) -> Result<f64> {
    let shared = Rc::new(Shared::default());
    let contend = async |mut locker: Locker, shared: Rc<Shared>| {
        let mut holder = Holder::new("contended", LONG);
        while !shared.is_over.get() {
            locker.lock(&mut holder).await?;
            ensure!(shared.held.replace(1) == 0, "two hold the lock");
            shared.done.set(shared.done.get() + 1);
            yield_now().await;
            shared.held.set(0);
            locker.unlock(&holder).await?;
        }
        locker.leave(&holder, false).await
    };
    let lockers = Locker::all(cluster, port, contenders).await?.into_iter();
    let tasks: Vec<_> = lockers.map(|it| actix_rt::spawn(contend(it, shared.clone()))).collect();
    sleep(time / 4).await;
    let rate = shared.rate(time).await;
    for task in tasks {
        task.await??;
    }
    Ok(rate)
}

/// Lets a holder die right after a renewal. Returns the milliseconds from the end of its time to
/// live until the client that waits has the lock.
pub(crate) async fn succession(cluster: &Cluster, port: Port) -> Result<f64> {
    let mut lockers = Locker::all(cluster, port, 2).await?;
    let mut dying = Holder::new("mortal", DYING_TTL);
    let mut next = Holder::new("mortal", LONG);
    lockers[0].lock(&mut dying).await?;
    let sent = Instant::now();
    lockers[0].renew(&dying).await?;
    lockers[1].lock(&mut next).await?;
    let late = sent.elapsed().checked_sub(DYING_TTL).context("the lock has expired early")?;
    lockers[1].leave(&next, true).await?;
    Ok(late.as_secs_f64() * 1000.0)
}

/// Keeps this many locks alive, with their renewals spread evenly. Returns the CPU time of all
/// servers meanwhile, in milliseconds per second.
pub(crate) async fn live_holders(
    cluster: &Cluster,
    port: Port,
    count: usize,
    time: Duration,
) -> Result<f64> {
    let shared = Rc::new(Shared::default());
    let began = Instant::now();
    let clients = count / HOLDERS_PER_CLIENT;
    let step = LIVE_TTL / 3 / HOLDERS_PER_CLIENT as u32;
    let hold = |mut locker: Locker, number: usize, shared: Rc<Shared>| async move {
        let mut holders = Vec::new();
        for own in 0..HOLDERS_PER_CLIENT {
            let mut holder = Holder::new(&format!("live-{number}-{own}"), LIVE_TTL);
            locker.lock(&mut holder).await?;
            shared.held.set(shared.held.get() + 1);
            holders.push(holder);
        }
        let mut next = began + step * number as u32 / clients as u32;
        for holder in holders.iter().cycle().take_while(|_| !shared.is_over.get()) {
            while next < Instant::now() {
                next += step;
            }
            sleep_until(next).await;
            locker.renew(holder).await?;
            shared.done.set(shared.done.get() + 1);
        }
        for holder in &holders {
            locker.leave(holder, true).await?;
        }
        anyhow::Ok(())
    };
    let lockers = Locker::all(cluster, port, clients).await?.into_iter().enumerate();
    let spawn = |(number, locker)| actix_rt::spawn(hold(locker, number, shared.clone()));
    let tasks: Vec<_> = lockers.map(spawn).collect();
    while shared.held.get() < count && !tasks.iter().any(|task| task.is_finished()) {
        sleep(Duration::from_millis(50)).await;
    }
    sleep(time / 4).await;
    let pids = cluster.pids();
    let counted = Instant::now();
    let before = usage::cpu_of(&pids);
    let rate = shared.rate(time).await;
    let cpu = (usage::cpu_of(&pids) - before) / counted.elapsed().as_secs_f64();
    for task in tasks {
        task.await??;
    }
    let due = clients as f64 / step.as_secs_f64();
    ensure!(rate > 0.9 * due, "only {rate:.0} of {due:.0} renewals a second were made");
    Ok(cpu * 1000.0)
}
