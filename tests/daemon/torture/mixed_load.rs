//! This torture test kills servers while large uploads run beside the small requests, so that the
//! leader has chunks waiting for admission.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use jangada::actors::Consistency;
use jangada::client::{self, Content, Endpoint, Precondition};

use super::clients::{Clients, client_of, endpoint};
use super::cycle::FaultInjector;
use super::{ROUND, cycles_and_seed, verdict};
use crate::process::{Cluster, ClusterOptions, until};

const UPLOADERS: u64 = 2;
const UPLOAD_BYTES: usize = 5 << 20;

/// Stops the uploaders when it is dropped, also by a panic.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn uploads_and_small_writes_survive_kills() {
    let (cycles, seed) = cycles_and_seed(4);
    let options = ClusterOptions { servers: 3, flags: &["--chaos"], ..Default::default() };
    let mut cluster = Cluster::with_options(options);
    cluster.leader();
    let endpoints: Vec<_> = cluster.running().iter().map(|id| endpoint(&cluster, *id)).collect();
    let clients = Clients::start(&cluster, None, seed);
    let mut injector = FaultInjector::new(seed);
    let stops = AtomicBool::new(false);
    let uploaded = AtomicU64::new(0);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stops);
        for number in 0..UPLOADERS {
            let mut endpoints = endpoints.clone();
            let stops = &stops;
            let uploaded = &uploaded;
            endpoints.rotate_left(number as usize);
            scope.spawn(move || client::run(upload(number, endpoints, stops, uploaded)));
        }
        for cycle in 1..=cycles {
            let before = uploaded.load(Ordering::Relaxed);
            injector.run_cycle(&mut cluster, &clients);
            until("an upload succeeds", || {
                (uploaded.load(Ordering::Relaxed) > before).then_some(())
            });
            if cycle % ROUND == 0 || cycle == cycles {
                clients.next_round();
            }
        }
    });
    let ledgers = clients.stop();
    let kept = verdict::verify(&mut cluster, &ledgers);
    println!("{}\n{}\n{uploaded:?} uploads\n{kept}", injector.tally(), ledgers.tally);
}

/// Replaces one file again and again. After each attempt, the file must be the last acknowledged
/// version, or one whose upload has failed: that may have been applied all the same, but only once.
async fn upload(number: u64, endpoints: Vec<Endpoint>, stops: &AtomicBool, uploaded: &AtomicU64) {
    let client = client_of(endpoints);
    let name = format!("large-{number}");
    let mut acknowledged = None;
    let mut failed = Vec::new();
    for version in (0_u64..).take_while(|_| !stops.load(Ordering::Relaxed)) {
        // No two chunks are equal, so a wrong order changes the hash.
        let line = |at| format!("{number} {version:013} {at:01007}\n");
        let bytes = String::from_iter((0..UPLOAD_BYTES / 1024).map(line));
        let hash = Some(blake3::hash(bytes.as_bytes()).to_string());
        match client.put(&name, &Content::from_bytes(bytes), Precondition::Always, |_| {}).await {
            Ok(_) => {
                acknowledged = hash;
                uploaded.fetch_add(1, Ordering::Relaxed);
            }
            Err(_) => failed.push(hash),
        }
        let found = match client.stat(&name, None, Consistency::Linearizable).await {
            Ok(file) => file.hash,
            Err(error) if error.code() == "no_such_file" => None,
            Err(_) => continue,
        };
        if found != acknowledged {
            let applied = failed.iter().position(|it| *it == found);
            acknowledged = failed.swap_remove(applied.expect("a version was lost"));
        }
    }
}
