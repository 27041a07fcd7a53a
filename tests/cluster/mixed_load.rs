//! These tests send small requests beside uploads, and check the leader's admission control. The
//! figures are in virtual time; `scripts/bench-cluster mixed` measures real servers.

use std::cell::Cell;
use std::time::Duration;

use jangada::actors::{Client, Order, Sandbox, Servers};
use jangada::files::CHUNK_BYTES;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::rates::{MEGABIT, content, keeps_its_leader, set_links, time_on_the_link};
use crate::support::*;

const RATE: u64 = 200 * MEGABIT;
const ROUND_TRIP: Duration = Duration::from_millis(2);
const BYTES: usize = 32 << 20;
/// Chunks that were admitted before the leader saw a small request are committed within this time.
const WARM_UP: Duration = Duration::from_millis(400);

/// Uploads so many bytes as `count` files, each from its own client. Returns how long that takes.
async fn upload(sandbox: &Sandbox, count: usize, bytes: usize) -> Duration {
    let began = Instant::now();
    let mut uploads = JoinSet::new();
    for number in 0..count {
        let client = sandbox.client();
        let content = content(bytes / count);
        uploads.spawn_local(async move {
            client.load_bytes(&format!("large-{number}"), content).await.unwrap();
        });
    }
    uploads.join_all().await;
    began.elapsed()
}

/// Repeats a request with this pause until the work is done. Returns the result of the work, and the
/// longest time that a request took after the warm-up.
async fn beside<T>(
    work: impl Future<Output = T>,
    pause: Duration,
    request: impl AsyncFn(),
) -> (T, Duration) {
    let began = Instant::now();
    let is_done = Cell::new(false);
    let work = async { (work.await, is_done.set(true)).0 };
    let requests = async {
        let mut longest = Duration::ZERO;
        while !is_done.get() {
            let sent = Instant::now();
            request().await;
            if sent >= began + WARM_UP {
                longest = longest.max(sent.elapsed());
            }
            sleep(pause).await;
        }
        longest
    };
    tokio::join!(biased; work, requests)
}

async fn write(client: &Client) {
    append(client, "small").await.unwrap();
}

/// Two chunks on the link, and the request's own time.
fn longest_wait() -> Duration {
    time_on_the_link(2 * CHUNK_BYTES, RATE) + 3 * ROUND_TRIP
}

fn assert_fills_the_link(took: Duration, bytes: usize) {
    let share = time_on_the_link(bytes, RATE).div_duration_f64(took);
    assert!(share > 0.85, "the upload had {share:.2} of the link");
}

#[test]
fn small_write_waits_for_two_chunks_however_many_uploads_there_are() {
    for count in [1, 8] {
        keeps_its_leader(async |sandbox| {
            let client = client_with_file(sandbox).await;
            set_links(sandbox, RATE, ROUND_TRIP).await;
            let uploads = upload(sandbox, count, BYTES);
            let (took, longest) = beside(uploads, ms(7), async || write(&client).await).await;
            assert!(longest <= longest_wait(), "{count} uploads: {longest:?}");
            assert_fills_the_link(took, BYTES);
        });
    }
}

#[test]
fn read_does_not_queue_behind_an_upload() {
    keeps_its_leader(async |sandbox| {
        let client = client_with_file(sandbox).await;
        set_links(sandbox, RATE, ROUND_TRIP).await;
        let read = async || drop(client.stat(FILE).await.unwrap());
        let (_, longest) = beside(upload(sandbox, 1, BYTES), ms(7), read).await;
        // A read may have to wait for the heartbeat round of an earlier one.
        assert!(longest <= 2 * longest_wait(), "{longest:?}");
    });
}

#[test]
fn one_write_a_second_is_enough_to_keep_the_queue_short() {
    keeps_its_leader(async |sandbox| {
        let client = client_with_file(sandbox).await;
        set_links(sandbox, RATE, ROUND_TRIP).await;
        let work = upload(sandbox, 1, 2 * BYTES);
        let writes = async {
            sleep(ms(100)).await;
            beside(sleep(ms(2200)), ms(900), async || write(&client).await).await.1
        };
        let (_, longest) = tokio::join!(biased; work, writes);
        assert!(!longest.is_zero() && longest <= longest_wait(), "{longest:?}");
    });
}

/// The session must keep the answers of all requests that have overtaken its oldest chunk.
#[test]
fn upload_and_many_writes_share_a_session_and_neither_starves() {
    keeps_its_leader(async |sandbox| {
        let client = client_with_file(sandbox).await;
        set_links(sandbox, RATE, ROUND_TRIP).await;
        let work = async {
            let began = Instant::now();
            client.load_bytes("large", content(BYTES)).await.unwrap();
            began.elapsed()
        };
        let writes = async || {
            let mut writes = JoinSet::new();
            for client in vec![client.clone(); 100] {
                writes.spawn_local(async move { write(&client).await });
            }
            writes.join_all().await;
        };
        assert_fills_the_link(beside(work, ms(0), writes).await.0, BYTES);
    });
}

#[test]
fn slow_follower_slows_neither_kind() {
    keeps_its_leader(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        set_links(sandbox, RATE, ROUND_TRIP).await;
        let slow = jangada::raft::ServerId(first.0 % 3 + 1);
        sandbox.set_rate(only(first), only(slow), Some(RATE / 10)).await.unwrap();
        let uploads = upload(sandbox, 1, BYTES);
        let (took, longest) = beside(uploads, ms(7), async || write(&client).await).await;
        assert!(longest <= longest_wait(), "{longest:?}");
        assert_fills_the_link(took, BYTES);
    });
}

/// Changes the round trip of all links after a delay.
async fn change_round_trip(sandbox: &Sandbox, after: Duration, round_trip: Duration) {
    sleep(after).await;
    set_links(sandbox, RATE, round_trip).await;
}

/// With the budget of the short link, the upload would take 6 to 13 s.
#[test]
fn budget_grows_when_the_link_becomes_long() {
    for (round_trip, delay) in [(16, 1400), (28, 1800), (60, 3000)] {
        keeps_its_leader(async |sandbox| {
            let client = client_with_file(sandbox).await;
            set_links(sandbox, RATE, ROUND_TRIP).await;
            let lengthen = change_round_trip(sandbox, ms(500), ms(round_trip));
            let work = async { tokio::join!(biased; upload(sandbox, 1, 3 * BYTES), lengthen).0 };
            let (took, _) = beside(work, ms(7), async || write(&client).await).await;
            let most = time_on_the_link(3 * BYTES, RATE) + ms(delay);
            assert!(took < most, "{round_trip} ms: {took:?}");
        });
    }
}

/// The budget of the long link delays no chunk, so only a probe can find out.
#[test]
fn budget_shrinks_when_the_link_is_short_again() {
    keeps_its_leader(async |sandbox| {
        let client = client_with_file(sandbox).await;
        set_links(sandbox, RATE, ROUND_TRIP).await;
        let write = async || write(&client).await;
        let changes = async {
            change_round_trip(sandbox, ms(300), ms(90)).await;
            change_round_trip(sandbox, ms(2500), ROUND_TRIP).await;
            sleep(ms(4000)).await;
        };
        let writes = async {
            beside(changes, ms(7), &write).await;
            beside(sleep(ms(800)), ms(7), &write).await.1
        };
        let (took, longest) = tokio::join!(biased; upload(sandbox, 1, 5 * BYTES), writes);
        assert!(took > ms(7600) && longest <= longest_wait(), "{took:?}, {longest:?}");
    });
}

#[test]
fn waiting_chunks_go_to_the_next_leader() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        set_links(sandbox, RATE, ROUND_TRIP).await;
        let isolate = async {
            sleep(ms(500)).await;
            order(sandbox, Order::Partition(vec![Servers::Leader])).await;
        };
        let work = async { tokio::join!(biased; upload(sandbox, 1, BYTES), isolate) };
        beside(work, ms(7), async || write(&client).await).await;
        assert_ne!(leader(sandbox).await, first);
        assert!(client.read_bytes("large-0").await.unwrap() == content(BYTES));
    });
}

/// A chunk that the old leader kept would delay the upload until the client's attempt times out.
#[test]
fn former_leader_refuses_its_waiting_chunks_at_once() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        set_links(sandbox, RATE, ROUND_TRIP).await;
        let transfer = async {
            sleep(ms(500)).await;
            order(sandbox, Order::Transfer(None)).await;
        };
        let work = async { tokio::join!(biased; upload(sandbox, 1, BYTES), transfer).0 };
        let (took, _) = beside(work, ms(7), async || write(&client).await).await;
        assert_ne!(leader(sandbox).await, first);
        assert!(took < time_on_the_link(BYTES, RATE) + ms(300), "{took:?}");
    });
}
