//! These tests call the blocking client from plain threads, and from places where it should not be
//! used.

use std::io::{BufRead, Read};
use std::thread;
use std::time::Duration;

use jangada::actors::Loss;
use jangada::client::Precondition::{Absent, Always, Revision};
use jangada::client::blocking::Client;
use jangada::client::{Content, Error, Options, ReadOptions};
use tokio::runtime::Builder;

use crate::helpers::http;
use crate::process::{Cluster, PATIENCE};
use crate::support::manual::blocks_in;

const HOUR: Duration = Duration::from_secs(3600);

fn connect(cluster: &Cluster, timeout: Duration) -> Client {
    let endpoints = vec![http(cluster, 1).parse().unwrap()];
    Client::new(Options { endpoints, timeout, ..Options::default() }).unwrap()
}

fn text(text: &'static str) -> Content {
    Content::from_bytes(text)
}

#[test]
fn files_are_changed_read_and_watched() {
    let cluster = Cluster::insecure(1);
    let client = connect(&cluster, PATIENCE);
    assert_eq!(client.status().unwrap().id, 1);
    let mut watch = client.watch(None, "log/").unwrap();
    assert!(watch.next_within(Duration::from_millis(10)).unwrap().is_none());

    client.put("log/a", &text("set sail\n"), Absent).unwrap();
    assert_eq!(client.put("log/a", &text(""), Absent).unwrap_err().code(), "name_exists");
    client.append("log/a", &text("at noon\n"), Revision(1)).unwrap();
    assert_eq!(client.delete("log/a", Revision(1)).unwrap_err().code(), "precondition_failed");
    client.copy("log/a", "log/b", Absent).unwrap();
    client.rename("log/b", "log/c", Always).unwrap();
    client.delete("log/a", Always).unwrap();
    let kinds: Vec<_> = watch.take(5).map(|change| change.unwrap().kind).collect();
    assert_eq!(kinds, ["created", "appended", "created", "renamed", "deleted"]);

    client.run(|client| client.rename_folder("log", "old")).unwrap();
    assert_eq!(client.list("old/").unwrap(), [client.stat("old/c").unwrap()]);
    let lines = client.read("old/c", ReadOptions::default()).unwrap().lines();
    assert_eq!(lines.map(Result::unwrap).collect::<Vec<_>>(), ["set sail", "at noon"]);

    let large: Vec<u8> = (0..3 << 20).map(|place| (place % 251) as u8).collect();
    client.put("large", &Content::from_bytes(large.clone()), Absent).unwrap();
    assert!(client.get("large").unwrap() == large);
    let rest = ReadOptions { range: Some(5..u64::MAX), ..ReadOptions::default() };
    let mut download = client.read("large", rest).unwrap();
    let mut read = Vec::new();
    drop(client);
    assert_eq!(download.read_to_end(&mut read).unwrap() as u64, download.length());
    assert!(read == large[5..]);
}

fn take_a_number(client: &Client) -> Result<u8, Error> {
    let lock = client.lock("count.lock", "ada", Duration::from_secs(60), Duration::MAX)?;
    let number = client.get("count")?[0] + 1;
    client.if_lock(lock.token()).put("count", &Content::from_bytes(vec![number]), Always)?;
    Ok(number) // the lock is released here
}

#[test]
fn threads_take_turns_as_the_manual_shows() {
    let page = include_str!("../../docs/programs.md");
    let shown = blocks_in("rust", page).pop().unwrap();
    assert!(include_str!("blocking.rs").contains(shown), "another program is shown");
    let cluster = Cluster::insecure(1);
    let client = connect(&cluster, PATIENCE);
    client.put("count", &Content::from_bytes(vec![0]), Absent).unwrap();
    let take_three = || [(); 3].map(|()| take_a_number(&client).unwrap());
    let mut numbers = thread::scope(|threads| {
        [(); 4].map(|()| threads.spawn(take_three)).map(|thread| thread.join().unwrap()).concat()
    });
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=12));
    assert!(client.holder("count.lock").unwrap().is_none(), "a drop waits for the release");
}

#[test]
fn a_lock_is_kept_while_its_thread_waits_and_until_it_is_lost() {
    let cluster = Cluster::insecure(1);
    let client = connect(&cluster, PATIENCE);
    let ttl = Duration::from_secs(7);
    let kept = client.lock("kept", "ada", ttl, PATIENCE).unwrap();
    client.announce("left", "ada", ttl).unwrap().abandon();
    // This takes until the later of the two has expired.
    client.lock("left", "bob", HOUR, PATIENCE).unwrap().release().unwrap();
    assert!(kept.is_held() && kept.lost_within(Duration::ZERO).is_none());
    assert_eq!(client.holder(kept.name()).unwrap().unwrap().token, kept.token());

    client.delete("kept", Always).unwrap();
    assert_eq!(kept.lost_within(PATIENCE), Some(Loss::Gone));
    assert!(!kept.is_held());
    let late = client.if_lock(kept.token()).put("result", &text("ada"), Always);
    assert_eq!(late.unwrap_err().code(), "lock_lost");
}

#[test]
fn a_watch_ends_after_an_error() {
    let mut cluster = Cluster::insecure(1);
    let mut watch = connect(&cluster, Duration::from_millis(100)).watch(Some(0), "").unwrap();
    cluster.kill(1);
    assert!(matches!(watch.next(), Some(Err(Error::Unavailable(_) | Error::Timeout { .. }))));
    assert!(watch.next().is_none());
}

#[test]
fn it_is_made_used_and_dropped_within_a_runtime() {
    let cluster = Cluster::insecure(1);
    for mut kind in [Builder::new_multi_thread(), Builder::new_current_thread()] {
        kind.worker_threads(1).build().unwrap().block_on(async {
            let client = connect(&cluster, PATIENCE);
            let task = tokio::spawn(async move {
                let _lock = client.lock("job", "ada", HOUR, Duration::ZERO).unwrap();
                // More than a task may do before it has to yield.
                let large = vec![7; 3 << 20];
                client.put("large", &Content::from_bytes(large.clone()), Always).unwrap();
                assert!(client.get("large").unwrap() == large);
            });
            task.await.unwrap();
        });
    }
}
