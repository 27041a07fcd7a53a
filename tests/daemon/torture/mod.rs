//! In the torture test, processes are killed with -9, again and again, while clients use the files
//! over HTTP and S3. The history of all calls must be linearizable, all servers must end up with
//! the same files, and each acknowledged write must be there exactly once.
//!
//! `JANGADA_TORTURE_CYCLES` sets the number of cycles, and `JANGADA_TORTURE_SEED` the
//! seed of the faults. A seed does not reproduce a run: the timing of processes and system still
//! varies. If `JANGADA_HISTORIES` names a folder, every history is saved there.

mod clients;
mod counter;
mod cycle;
mod mixed_load;
mod rolling_upgrade;
mod s3;
mod verdict;

use std::time::Instant;

use self::clients::Clients;
use self::cycle::FaultInjector;
use self::s3::S3;
use crate::process::{Cluster, ClusterOptions};

/// The number of servers, of clients over HTTP, and of those over S3.
const SERVERS: u64 = 5;
const CLIENTS: u64 = 6;
const S3_CLIENTS: u64 = 3;
/// After so many cycles the clients use new files, and the history of the old ones is checked.
const ROUND: u64 = 10;
/// The server with a small disk, and the size of the disk in MiB. The log may fill it even without
/// a fault.
const SMALL_DISK: (u64, u64) = (SERVERS, 160);

#[test]
fn servers_that_are_killed_again_and_again_keep_what_they_acknowledged() {
    let (cycles, seed) = cycles_and_seed(12);
    let began = Instant::now();
    let flags = &["--chaos", "--snapshot-entries", "1500", "--scrub", "5s"];
    let options = ClusterOptions {
        servers: SERVERS,
        s3: true,
        flags: &flags[..],
        small_disks: (&[SMALL_DISK.0], SMALL_DISK.1),
        ..Default::default()
    };
    let mut cluster = Cluster::with_options(options);
    cluster.leader();
    let clients = Clients::start(&cluster, Some(&S3::prepare(&cluster)), seed);
    let mut injector = FaultInjector::new(seed);
    for cycle in 1..=cycles {
        injector.run_cycle(&mut cluster, &clients);
        if cycle == cycles {
            clients.wait_for_all_kinds_over_s3();
        }
        if cycle % ROUND == 0 || cycle == cycles {
            clients.next_round();
        }
        if cycle % 50 == 0 {
            println!("after {:.0?}: {cycle} cycles, {}", began.elapsed(), clients.tally());
        }
    }
    let ledgers = clients.stop();
    let kept = verdict::verify(&mut cluster, &ledgers);
    println!(
        "{cycles} cycles in {:.0?}: {}\n{}\nwrites over S3: {:?}\n{kept}\nno violation",
        began.elapsed(),
        injector.tally(),
        ledgers.tally,
        ledgers.over_s3
    );
}

/// Returns the number of cycles and the seed of this run, and prints them.
fn cycles_and_seed(default_cycles: u64) -> (u64, u64) {
    let cycles = number("JANGADA_TORTURE_CYCLES").unwrap_or(default_cycles);
    let seed =
        number("JANGADA_TORTURE_SEED").unwrap_or_else(|| uuid::Uuid::new_v4().as_u64_pair().0);
    println!("JANGADA_TORTURE_CYCLES={cycles} JANGADA_TORTURE_SEED={seed}");
    (cycles, seed)
}

/// Reads a number from an environment variable.
fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is a number, not `{text}`")))
}
