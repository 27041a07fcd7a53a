//! A content that cannot fit is refused before the disks are full, and small writes go on.

use std::fs::File;
use std::io::Write;
use std::thread;

use serde_json::Value;

use super::*;
use crate::signer::{self, Key, Request, Response};

/// The size of the small disks in MiB, and that of a content that is larger, in bytes.
const DISK: u64 = 96;
const TOO_LARGE: usize = 100 << 20;

/// Returns three servers of which S1 leads, and has a large disk. `None` if that takes a privilege.
fn with_small_disks(small: &'static [u64]) -> Option<Cluster> {
    let flags = &["--blackbox", "off"];
    let small_disks = (small, DISK);
    let options = ClusterOptions { servers: 3, s3: true, flags, small_disks, ..Default::default() };
    let cluster = Some(Cluster::with_options(options)).filter(Cluster::has_small_disks)?;
    cluster.transfer_leadership(1, 1);
    Some(cluster)
}

/// Begins an upload that is too large for the small disks.
fn begin_upload(cluster: &Cluster, via: u64) -> (u16, String) {
    cluster.post(via, &format!("/v1/uploads/large?size={TOO_LARGE}"), &Value::Null).unwrap()
}

fn names(text: &str, servers: &[u64]) -> bool {
    (1..=3).all(|id| text.contains(&format!("disk of S{id} is too full")) == servers.contains(&id))
}

#[test]
fn content_that_cannot_fit_is_refused_before_it_is_sent() {
    let Some(cluster) = with_small_disks(&[2, 3]) else { return };
    for via in 1..=3 {
        until("it knows the disks of the others", || {
            let (code, body) = begin_upload(&cluster, via);
            (code == 507 && names(&body, &[2, 3])).then_some(())
        });
    }
    let file = cluster.path("large");
    File::create(&file).unwrap().set_len(TOO_LARGE as u64).unwrap();
    let file = file.to_str().unwrap();
    let endpoint = format!("http://{}", cluster.http(2));
    let (code, _, error) = run(&["put", file, "--endpoints", &endpoint]);
    assert!(code == 4 && names(&error, &[2, 3]), "{error}");

    let key = Key::create(&cluster, 1, "all --admin *");
    let address = cluster.s3(3);
    assert_eq!(key.ask(&address, "PUT", "/notes", "").outcome(), (200, ""));
    let headers = &[("expect", "100-continue")];
    let body = &vec![0; TOO_LARGE];
    let head = key.head(&address, Request { method: "PUT", target: "/notes/a", headers, body });
    let mut stream = signer::connect(&address, PATIENCE).unwrap();
    stream.write_all(head.as_bytes()).unwrap();
    let refusal = Response::read(stream, false).unwrap();
    assert!(refusal.status == 507 && names(&refusal.body, &[2, 3]), "{refusal:?}");

    let entries = cluster.status(1).unwrap()["last_log_index"].as_u64().unwrap();
    assert!(entries < 100, "chunks were sent: the log has {entries} entries");
}

/// Returns how many bytes the refusal of S1 says are left, on the disk that has the fewest.
fn announced_room(cluster: &Cluster) -> Option<u64> {
    let (_, refusal) = Some(begin_upload(cluster, 1)).filter(|(code, _)| *code == 507)?;
    let rooms = refusal.split("too full (").skip(1).map(|text| {
        let (number, unit) = text.split_once(' ').unwrap();
        let unit = if unit.starts_with("MiB") { 1 << 20 } else { 1 << 10 };
        (number.parse::<f64>().unwrap() * f64::from(unit)) as u64
    });
    rooms.min()
}

#[test]
fn announced_room_can_be_filled_and_comes_back() {
    let Some(cluster) = with_small_disks(&[2, 3]) else { return };
    let endpoints = [1, 2, 3].map(|id| format!("http://{}", cluster.http(id))).join(",");
    let command = |words: &[&str]| run(&[words, &["--endpoints", &endpoints]].concat());
    let put = |name: &str, number: u64, bytes: u64| {
        let file = cluster.path(name);
        std::fs::write(&file, content((number, bytes))).unwrap();
        command(&["put", file.to_str().unwrap(), name])
    };
    let room_of_at_least = |bytes: u64| {
        until("there is room", || announced_room(&cluster).filter(|room| *room >= bytes))
    };
    // The disks have 70 MiB beside their reserves and what they keep for small writes.
    let empty = room_of_at_least(66 << 20);
    let (code, _, error) = put("larger", 1, empty + (1 << 20));
    assert!(code == 4 && error.contains("do not fit"), "{error}");

    // These two share a segment, of which the deletion leaves a few MiB in use.
    let kept = 20 << 20;
    assert_eq!(put("kept", 2, kept).0, 0);
    let (code, _, error) = put("rest", 3, empty - kept);
    assert_eq!(code, 0, "{error}");
    for number in 4.. {
        let (code, _, error) = put(&number.to_string(), number, 300 << 10);
        if code != 0 {
            assert!(number < 20 && error.contains("too full"), "{number}: {error}");
            break;
        }
    }
    let (code, _, error) = command(&["status"]);
    assert!(code == 4 && error.contains("is full"), "{error}");
    assert_eq!(put("small", 0, 1000).0, 0);
    let filled = announced_room(&cluster);
    assert!(filled < Some(300 << 10), "{filled:?}");

    assert_eq!(command(&["rm", "rest"]).0, 0);
    room_of_at_least(empty - kept - (4 << 20));
    assert_eq!(command(&["status"]).0, 0);
    assert_eq!(command(&["rm", "kept"]).0, 0);
    room_of_at_least(empty - (4 << 20));
    for id in [2, 3] {
        assert!(!cluster.log(id).contains("is full: writes wait"), "{}", cluster.log(id));
    }
}

#[test]
fn one_small_disk_refuses_only_while_the_majority_needs_it() {
    let Some(mut cluster) = with_small_disks(&[2]) else { return };
    cluster.kill(3);
    until("the disk of S2 counts", || names(&begin_upload(&cluster, 1).1, &[2]).then_some(()));
    cluster.serve(3, &[]);
    until("it does not", || (begin_upload(&cluster, 2).0 == 201).then_some(()));
}

#[test]
fn endless_body_is_stopped_and_freed_while_small_writes_pass() {
    let Some(cluster) = with_small_disks(&[2, 3]) else { return };
    until("the leader knows the disks", || (begin_upload(&cluster, 1).0 == 507).then_some(()));
    let mut stream = signer::connect(&cluster.http(2), PATIENCE).unwrap();
    let answer = stream.try_clone().unwrap();
    let head =
        "PUT /v1/files/endless HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n";
    let sender = thread::spawn(move || -> std::io::Result<()> {
        stream.write_all(head.as_bytes())?;
        (0..).try_for_each(|number| {
            stream.write_all(&[b"100000\r\n", &content((number, 1 << 20))[..], b"\r\n"].concat())
        })
    });
    let refusal = thread::spawn(move || {
        let refusal = Response::read(&answer, false);
        let _ = answer.shutdown(std::net::Shutdown::Both);
        refusal.unwrap()
    });
    with_runtime(async {
        let client = patient(&cluster).await;
        client.load_bytes("small", "").await.unwrap();
        for _ in (0..1000).take_while(|_| !refusal.is_finished()) {
            client.append_bytes("small", "x").await.unwrap();
        }
    });
    let refusal = refusal.join().unwrap();
    assert!(refusal.status == 507 && names(&refusal.body, &[2, 3]), "{refusal:?}");
    assert!(sender.join().unwrap().is_err());
    for id in [2, 3] {
        assert!(!cluster.log(id).contains("is full: writes wait"), "{}", cluster.log(id));
    }
    with_runtime(async {
        let client = patient(&cluster).await;
        client.load_bytes("fits", content((1000, 24 << 20))).await.expect("its space was freed");
    });
}
