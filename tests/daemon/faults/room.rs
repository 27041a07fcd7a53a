//! A content that cannot fit is refused before the disks are full, and small writes go on.

use std::fs::File;
use std::io::Write;
use std::thread;

use serde_json::Value;

use super::*;
use crate::s3::signer::{self, Key, Request, Response};

/// The size of the small disks in MiB, and that of a content that is larger, in bytes.
const DISK: u64 = 96;
const TOO_LARGE: usize = 100 << 20;

/// Returns three servers of which S1 leads, and has a large disk. `None` if that takes a privilege.
fn with_small_disks(small: &'static [u64]) -> Option<Cluster> {
    let (flags, small_disks) = (&["--blackbox", "off"], (small, DISK));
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
    let (file, endpoint) = (file.to_str().unwrap(), format!("http://{}", cluster.http(2)));
    let (code, _, error) = run(&["put", file, "--endpoints", &endpoint]);
    assert!(code == 4 && names(&error, &[2, 3]), "{error}");

    let (key, address) = (Key::create(&cluster, 1, "all --admin *"), cluster.s3(3));
    assert_eq!(key.ask(&address, "PUT", "/notes", "").outcome(), (200, ""));
    let (headers, body) = (&[("expect", "100-continue")], &vec![0; TOO_LARGE]);
    let head = key.head(&address, Request { method: "PUT", target: "/notes/a", headers, body });
    let mut stream = signer::connect(&address, PATIENCE).unwrap();
    stream.write_all(head.as_bytes()).unwrap();
    let refusal = Response::read(stream, false).unwrap();
    assert!(refusal.status == 507 && names(&refusal.body, &[2, 3]), "{refusal:?}");

    let entries = cluster.status(1).unwrap()["last_log_index"].as_u64().unwrap();
    assert!(entries < 100, "chunks were sent: the log has {entries} entries");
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
