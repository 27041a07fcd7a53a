//! These tests limit the bandwidth of links, and check that nothing depends on a timeout or a
//! window that only suits fast ones. The figures are in virtual time, and the same on every
//! machine; `scripts/links` measures real TCP.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use jangada::actors::{EventKind, Order, Sandbox, SandboxOptions, Servers};
use jangada::files::CHUNK_BYTES;
use tokio::time::Instant;

use crate::support::*;

pub(crate) const MEGABIT: u64 = 1_000_000;

/// Runs a test on three servers with a leader, and the timeouts of processes. Nobody may so much as
/// stand for election in it.
pub(crate) fn keeps_its_leader(test: impl AsyncFnOnce(&Sandbox)) {
    let mut options = SandboxOptions { servers: 3, ..SandboxOptions::default() };
    options.raft.timing.election_timeout_min = ms(300);
    options.raft.timing.election_timeout_max = ms(600);
    options.raft.limits.kept_entries = 0;
    cluster_of(options, async |sandbox| {
        let first = leader(sandbox).await;
        let term = server(sandbox, first).await.term;
        test(sandbox).await;
        assert_eq!((sandbox.leader(), server(sandbox, first).await.term), (Some(first), term));
    });
}

pub(crate) async fn set_links(sandbox: &Sandbox, bits_per_second: u64, round_trip: Duration) {
    let all = || Servers::All;
    let latency = round_trip / 2;
    sandbox.set_rate(all(), all(), Some(bits_per_second)).await.unwrap();
    order(sandbox, Order::Delay { from: all(), to: all(), latency, jitter: ms(0) }).await;
}

/// Returns content without equal parts, which a snapshot would hold only once.
pub(crate) fn content(bytes: usize) -> Bytes {
    let mut content = vec![0; bytes];
    blake3::Hasher::new().finalize_xof().fill(&mut content);
    content.into()
}

/// Returns how long the work takes, and the longest time that a small write beside it takes.
async fn beside_small_writes(sandbox: &Sandbox, work: impl Future) -> (Duration, Duration) {
    let client = client_with_file(sandbox).await;
    let took = Cell::new(None);
    let began = Instant::now();
    let work = async {
        work.await;
        took.set(Some(began.elapsed()));
    };
    let write = async {
        let mut longest = Duration::ZERO;
        while took.get().is_none() {
            let sent = Instant::now();
            append(&client, "small").await.unwrap();
            longest = longest.max(sent.elapsed());
            sleep(ms(100)).await;
        }
        longest
    };
    let ((), longest) = tokio::join!(work, write);
    (took.get().unwrap(), longest)
}

pub(crate) fn time_on_the_link(bytes: usize, bits_per_second: u64) -> Duration {
    Duration::from_secs_f64(8.0 * bytes as f64 / bits_per_second as f64)
}

#[test]
fn upload_fills_the_link_and_lets_small_writes_pass() {
    // The second is 3 Mbit/s for two followers. A chunk of 256 KiB takes 4 s on the first.
    for (rate, round_trip, bytes, longest_write) in [
        (MEGABIT / 2, ms(2), 2_000_000, ms(900)),
        (3 * MEGABIT / 2, ms(2), 20_000_000, ms(600)),
        (4 * MEGABIT, ms(50), 5_000_000, ms(800)),
        (100 * MEGABIT, ms(150), 20_000_000, ms(600)),
        (50 * MEGABIT, ms(250), 20_000_000, ms(1000)),
    ] {
        keeps_its_leader(async |sandbox| {
            set_links(sandbox, rate, round_trip).await;
            let upload = async { sandbox.client().load_bytes("a", content(bytes)).await.unwrap() };
            let (took, longest) = beside_small_writes(sandbox, upload).await;
            // It opens a session, sends a chunk, doubles its window five times, and makes the file.
            let most = time_on_the_link(bytes, rate) * 13 / 10 + 9 * round_trip;
            assert!(took < most, "{rate} bit/s, {round_trip:?}: {took:?}, not {most:?}");
            assert!(longest < longest_write, "{rate} bit/s, {round_trip:?}: {longest:?}");
        });
    }
}

#[test]
fn short_lock_is_kept_behind_an_upload_on_a_narrow_link() {
    keeps_its_leader(async |sandbox| {
        set_links(sandbox, MEGABIT / 2, ms(20)).await;
        let lock = sandbox.client().lock("lock", "", ms(2000), ms(0)).await.unwrap();
        sandbox.client().load_bytes("a", content(1_000_000)).await.unwrap();
        assert!(lock.is_held());
    });
}

/// The window has grown to 4 MiB, whose last chunk waits for 11 s. None is sent twice.
#[test]
fn upload_goes_on_when_the_link_becomes_narrow() {
    keeps_its_leader(async |sandbox| {
        let client = sandbox.client();
        let bytes = 12_000_000;
        set_links(sandbox, 100 * MEGABIT, ms(20)).await;
        let narrow = async {
            sleep(ms(500)).await;
            set_links(sandbox, 3 * MEGABIT, ms(20)).await;
        };
        let began = Instant::now();
        let (loaded, ()) = tokio::join!(client.load_bytes("a", content(bytes)), narrow);
        loaded.unwrap();
        let took = began.elapsed();
        assert!((ms(15_000)..ms(24_000)).contains(&took), "{took:?}");
    });
}

/// What was measured on a fast link is soon forgotten.
#[test]
fn later_upload_measures_the_link_anew() {
    keeps_its_leader(async |sandbox| {
        let client = sandbox.client();
        client.load_bytes("fast", content(8 << 20)).await.unwrap();
        set_links(sandbox, 3 * MEGABIT / 2, ms(2)).await;
        sleep(ms(3000)).await;
        let upload = async { client.load_bytes("slow", content(4 << 20)).await.unwrap() };
        let (_, longest) = beside_small_writes(sandbox, upload).await;
        assert!(longest < ms(1500), "{longest:?}");
    });
}

/// It takes seven election timeouts, and longer than a client waits for a silent server.
#[test]
fn single_large_entry_is_sent_once() {
    keeps_its_leader(async |sandbox| {
        let client = client_with_file(sandbox).await;
        set_links(sandbox, MEGABIT / 2, ms(2)).await;
        let index = client.load_bytes("a", content(CHUNK_BYTES)).await.unwrap().index;
        assert_eq!(append(&client, "next").await.unwrap().index, index.next());
    });
}

#[test]
fn follower_catches_up_at_the_rate_of_its_link() {
    for by_snapshot in [false, true] {
        keeps_its_leader(async |sandbox| {
            let bytes = 5_000_000;
            let rate = 3 * MEGABIT / 2;
            let late = others(3, &[leader(sandbox).await])[0];
            order(sandbox, Order::Crash(only(late))).await;
            let wanted = sandbox.client().load_bytes("a", content(bytes)).await.unwrap().index;
            if by_snapshot {
                sleep(ms(1000)).await;
                order(sandbox, Order::Snapshot(Servers::Leader)).await;
                sleep(ms(100)).await;
            }
            set_links(sandbox, rate, ms(150)).await;
            order(sandbox, Order::Recover(only(late))).await;
            let most = time_on_the_link(bytes, rate) * 11 / 10;
            sleep(most).await;
            assert!(server(sandbox, late).await.commit_index >= wanted, "{by_snapshot}");
            let events = sandbox.events().latest(usize::MAX);
            let installed = events.iter().any(|it| matches!(it.kind, EventKind::Installed { .. }));
            assert_eq!(installed, by_snapshot);
        });
    }
}

/// A busy link is no excuse once nothing moves on it.
#[test]
fn leader_that_is_cut_off_during_an_upload_is_replaced() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let old = leader(sandbox).await;
        set_links(sandbox, MEGABIT, ms(2)).await;
        let cut = async {
            sleep(ms(3000)).await;
            order(sandbox, Order::Partition(vec![only(old)])).await;
            let began = Instant::now();
            leader_after(sandbox, old).await;
            assert!(began.elapsed() < ms(700), "{:?}", began.elapsed());
        };
        let (loaded, ()) = tokio::join!(client.load_bytes("a", content(1 << 20)), cut);
        loaded.unwrap();
        assert_eq!(client.read_bytes("a").await.unwrap(), content(1 << 20));
    });
}
