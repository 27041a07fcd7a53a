//! These tests use files with attributes, buckets, and uploads in parts, through the native client.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use jangada::actors::{Client, ClientError, Order, Sandbox, SandboxOptions, Servers, Source};
use jangada::files::{
    Access, AccessKey, Attributes, CHUNK_BYTES, Capacity, Completion, Deletion, FeatureLevel,
    FileStore, IdempotencyKey, MULTIPART_LIFETIME, Multipart, PartLabel, Refusal, Removal,
    Selection, Span, Test,
};
use jangada::storage::{DiskFault, DiskKind};
use jangada_actors::internal::prelude::*;

use crate::support::*;

const MINUTE: Duration = Duration::from_secs(60);

fn pattern(length: usize) -> Bytes {
    (0..length).map(|place| (place % 251) as u8).collect()
}

/// Provides its bytes in pieces of the size of a network packet.
struct Packets(Bytes);

impl Source for Packets {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let length = self.0.len().min(1400);
        Ok((length > 0).then(|| self.0.split_to(length)))
    }
}

#[track_caller]
fn refusal<T: std::fmt::Debug>(result: Result<T, ClientError>) -> Refusal {
    match result {
        Err(ClientError::Refused(refusal)) => refusal,
        other => panic!("{other:?}"),
    }
}

async fn put(client: &Client, name: &str, content: &'static str) -> Result<(), ClientError> {
    client.put_bytes(name, content, Attributes::default()).await.map(drop)
}

async fn put_part(client: &Client, upload: &Multipart, number: u32, at: usize, mut bytes: Bytes) {
    let content = client.upload_part(at as u64, None, &mut bytes).await.unwrap();
    client.put_part(upload, PartLabel::new(number, "tag"), content).await.unwrap();
}

fn simulated(test: impl AsyncFnOnce(&Sandbox)) {
    cluster_of(SandboxOptions { disks: DiskKind::Simulated, ..SandboxOptions::default() }, test);
}

#[test]
fn a_change_has_the_time_of_its_leader_on_every_server() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let seconds = async |client: &Client| {
            client.details(FILE).await.unwrap().attributes.modified.unwrap().seconds()
        };
        let created = seconds(&client).await;
        let first = leader(sandbox).await;
        order(sandbox, Order::ClockJump { servers: only(first), by: MINUTE / 2, back: true }).await;
        append(&client, "line").await.unwrap();
        for server in others(5, &[]) {
            assert_eq!(seconds(&client.at(server)).await, created - 30);
        }
    });
}

#[test]
fn a_raised_level_brings_times_and_higher_limits() {
    let older = || FileStore::default().with_level(FeatureLevel::LOCKS);
    cluster_of(SandboxOptions::default().with_state_machine(older), async |sandbox| {
        let client = client_with_file(sandbox).await;
        assert!(matches!(refusal(put(&client, "a", "").await), Refusal::NeedsLevel { .. }));
        assert_eq!(client.capacity().await.unwrap().capacity.file_bytes, 1 << 30);
        client.raise_level(FeatureLevel::ATTRIBUTES).await.unwrap();
        assert_eq!(client.capacity().await.unwrap().capacity, Capacity::default());
        assert_eq!(client.details(FILE).await.unwrap().attributes.modified, None);
        append(&client, "line").await.unwrap();
        assert!(client.details(FILE).await.unwrap().attributes.modified.is_some());
    });
}

#[test]
fn content_is_sent_in_full_chunks_and_seen_only_when_it_is_put() {
    cluster(async |sandbox| {
        let client = sandbox.client();
        let mut last = client.load_bytes(FILE, "").await.unwrap().index.0;
        for (size, entries) in [(0, 1), (CHUNK_BYTES, 1), (CHUNK_BYTES + 1, 32), (600_000, 32)] {
            let name = size.to_string();
            let content = pattern(size);
            let staged = client.upload(None, &mut Packets(content.clone())).await.unwrap();
            assert!(matches!(refusal(client.details(&name).await), Refusal::NoSuchFile { .. }));
            let index = client.put(&name, staged, Attributes::default()).await.unwrap().file.index;
            assert!(index - std::mem::replace(&mut last, index) <= entries, "{size}");
            assert!(client.read_bytes(&name).await.unwrap() == content);
        }
        for size in [10, 600_000] {
            let short = client.upload(Some(size as u64 + 1), &mut pattern(size)).await;
            assert!(matches!(short, Err(ClientError::SizeChanged { .. })), "{short:?}");
        }
    });
}

#[test]
fn content_that_is_not_used_takes_no_space() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let upload = async || client.upload(None, &mut pattern(CHUNK_BYTES + 1)).await.unwrap();
        let bytes = async || client.capacity().await.unwrap().bytes;
        upload().await.discard().await;
        let only_new = client.when(FILE, Test::Absent);
        refusal(only_new.put(FILE, upload().await, Attributes::default()).await);
        assert_eq!(bytes().await, 0);
        drop(upload().await);
        put(&client, FILE, "").await.unwrap();
        sleep(MINUTE + ms(1000)).await;
        assert_eq!(bytes().await, 0);
    });
}

#[test]
fn of_racing_conditional_puts_one_wins_and_its_retry_does_too() {
    cluster(async |sandbox| {
        let attempt = |client: u64| {
            let key = IdempotencyKey { client, serial: 1, fingerprint: 0 };
            let client = sandbox.client().with_key(key).when("state", Test::Absent);
            async move { put(&client, "state", "mine").await.is_ok() }
        };
        let mut outcomes = Vec::new();
        for _ in 0..2 {
            for task in Vec::from_iter((0..8).map(attempt).map(tokio::task::spawn_local)) {
                outcomes.push(task.await.unwrap());
            }
        }
        let (first, again) = outcomes.split_at(8);
        assert!(first == again && first.iter().filter(|won| **won).count() == 1, "{outcomes:?}");
    });
}

#[test]
fn a_client_is_held_to_its_bucket_and_its_key() {
    cluster(async |sandbox| {
        let admin = sandbox.client();
        let client = admin.granted("K", "b", Access::Write).in_bucket("b");
        assert!(matches!(refusal(put(&client, "b/k", "").await), Refusal::NoSuchAccessKey { .. }));
        let mut key = AccessKey::new("K", [0; 32]);
        key.grants.insert("b".to_owned(), Access::Write);
        admin.add_access_key(key).await.unwrap();
        assert!(matches!(refusal(client.details("b/k").await), Refusal::NoSuchBucket { .. }));
        assert!(
            admin.create_bucket("b").await.unwrap() && !admin.create_bucket("b").await.unwrap()
        );
        assert_eq!(admin.buckets().await.unwrap(), [admin.bucket("b").await.unwrap()]);

        put(&client, "b/k", "0123").await.unwrap();
        client.copy("b/k", "b/copy", None).await.unwrap();
        client.rename("b/copy", "b/k").await.unwrap();
        let more = client.upload_onto("b/k", None, &mut Bytes::from("45")).await.unwrap();
        client.when("b/k", Test::Size(4)).append_staged("b/k", more).await.unwrap();
        let begun = client.get("b/k", Span::From(1), 2).await.unwrap();
        assert_eq!(begun.bytes, "12");
        client.delete("b/k").await.unwrap();
        admin.delete_bucket("b").await.unwrap();
        admin.revoke_access_key("K").await.unwrap();
        assert_eq!(client.read_page(begun.file.info.uuid, 3..6).await.unwrap(), "345");
        assert!(matches!(refusal(client.details("b/k").await), Refusal::NoSuchAccessKey { .. }));
    });
}

#[test]
fn parts_survive_their_clients_their_leaders_and_restarts() {
    const PART: usize = CHUNK_BYTES + (10 << 10);
    simulated(async |sandbox| {
        let content = pattern(2 * PART + 1000);
        let upload = sandbox.client().begin_multipart("big", Attributes::default()).await.unwrap();
        put_part(&sandbox.client(), &upload, 1, 0, "sent again later".into()).await;
        for number in [3, 1, 2] {
            let at = (number as usize - 1) * PART;
            let bytes = content.slice(at..content.len().min(at + PART));
            put_part(&sandbox.client(), &upload, number, at, bytes).await;
            if number == 1 {
                order(sandbox, Order::Snapshot(Servers::All)).await;
                sleep(ms(1000)).await;
            }
            let down = if number == 3 { only(leader(sandbox).await) } else { Servers::All };
            order(sandbox, Order::Crash(down)).await;
            sleep(ms(1000)).await;
            order(sandbox, Order::Recover(Servers::All)).await;
        }
        let client = sandbox.client();
        let parts = client.parts(&upload, 0, 9).await.unwrap().parts.into_iter();
        let completion =
            Completion::new(parts.map(|it| (it.label.number, it.label.etag)).collect());
        for client in [&client, &sandbox.client()] {
            let file = client.complete_multipart(&upload, completion.clone()).await.unwrap().file;
            assert_eq!(file.hash, blake3::hash(&content).into());
        }
        assert!(client.read_bytes("big").await.unwrap() == content);
        assert_converges(sandbox, 5).await;
    });
}

#[test]
fn the_next_leader_expires_an_abandoned_upload() {
    cluster(async |sandbox| {
        let client = sandbox.client();
        let begin = async |name| client.begin_multipart(name, Attributes::default()).await.unwrap();
        begin("idle").await;
        let busy = begin("busy").await;
        let open = async || {
            let uploads = client.multiparts(Selection::new(""), None).await.unwrap().uploads;
            Vec::from_iter(uploads.into_iter().map(|it| it.upload.name))
        };
        let by = MULTIPART_LIFETIME - MINUTE / 2;
        order(sandbox, Order::ClockJump { servers: Servers::All, by, back: false }).await;
        put_part(&client, &busy, 1, 0, "x".into()).await;
        order(sandbox, Order::Crash(only(leader(sandbox).await))).await;
        sleep(ms(2000)).await;
        assert_eq!(open().await, ["busy", "idle"]);
        // The date for expiry is two minutes behind the clocks.
        sleep(3 * MINUTE).await;
        assert_eq!(open().await, ["busy"]);
    });
}

/// Probes, deletions of nothing and new clients come without end, and free no space.
#[test]
fn small_entries_leave_the_reserve_to_deletions() {
    simulated(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let names = Vec::from_iter((0..5).map(|number| format!("old{number}")));
        for (size, name) in (3000..).zip(&names) {
            client.put_bytes(name, pattern(size), Attributes::default()).await.unwrap();
        }
        let upload = client.begin_multipart("big", Attributes::default()).await.unwrap();
        order(sandbox, Order::DiskFault { servers: Servers::All, fault: DiskFault::Low }).await;
        while append(&client, &"x".repeat(500)).await.is_ok() {}
        let leader = leader(sandbox).await;
        for _ in 0..100 {
            let _ = client.at(leader).check_writable().await;
            let _ = client.at(leader).delete("nothing").await;
        }
        let latecomer = sandbox.client();
        latecomer.abort_multipart(&upload).await.unwrap();
        for _ in 0..100 {
            let _ = sandbox.client().at(leader).delete("nothing").await;
        }
        let removals = latecomer.delete_each(names.iter().map(Deletion::new).collect()).await;
        assert_eq!(removals.unwrap(), [Removal::Deleted; 5]);
    });
}
