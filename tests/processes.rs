//! This is the end-to-end check of `cargo test`: three server processes with real disks and
//! mutual TLS serve HTTP and S3, and keep every acknowledged write through `kill -9`. It needs no
//! privilege and no other program. `tests/daemon/torture` does the same with many more faults.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test that called")]
#![expect(clippy::disallowed_methods, reason = "clients write from threads")]

mod support;

use std::sync::mpsc::{self, Receiver};
use std::thread;

use support::process::{Cluster, ClusterOptions, PATIENCE, output_of, request, shell, until};
use support::signer::{Key, Request, connect};

const SERVERS: [u64; 3] = [1, 2, 3];

/// One of the two APIs of a server, with its address.
#[derive(Clone)]
enum Api {
    Http(String),
    S3(String, Key),
}

impl Api {
    /// Sends a request about a file of the bucket, and retries it while the cluster is unavailable.
    fn send(&self, method: &str, name: &str, body: &str) -> (u16, String) {
        let attempt = || match self {
            Self::Http(address) => {
                let path = format!("/v1/files/box/{name}");
                request(address, method, &path, "text/plain", body, PATIENCE)
            }
            Self::S3(address, key) => {
                let target = &format!("/box/{name}");
                let request = Request { method, target, headers: &[], body: body.as_bytes() };
                let response = key.send(connect(address, PATIENCE).ok()?, request).ok()?;
                Some((response.status, response.body))
            }
        };
        until("the cluster responds", || {
            attempt().filter(|(status, _)| !matches!(status, 503 | 504))
        })
    }

    /// Writes new files until the receiver is dropped. That gets the names of the acknowledged ones.
    fn keep_writing(self, writer: usize) -> Receiver<String> {
        let (sender, names) = mpsc::channel();
        thread::spawn(move || {
            (0..).map(|number| format!("{writer}-{number}")).try_for_each(|name| {
                let (status, body) = self.send("PUT", &name, &content_of(&name));
                assert!(matches!(status, 200 | 201), "PUT {name}: {status} {body}");
                sender.send(name)
            })
        });
        names
    }
}

fn content_of(name: &str) -> String {
    name.repeat(100)
}

#[test]
fn writes_over_http_and_s3_survive_kill_9() {
    // With frequent snapshots, a restart needs both a snapshot and the log after it.
    let flags = &["--snapshot-entries", "50"];
    let options = ClusterOptions { servers: 3, tls: true, s3: true, flags, ..Default::default() };
    let mut cluster = Cluster::with_options(options);
    let key = Key::create(&cluster, cluster.leader(), "app --write box");
    let create = format!("jangada bucket create box --endpoints {}", cluster.http(1));
    output_of(shell(&create, &cluster.path("")));
    let apis =
        SERVERS.map(|id| [Api::Http(cluster.http(id)), Api::S3(cluster.s3(id), key.clone())]);
    let apis = apis.as_flattened();
    let writers =
        Vec::from_iter(apis.iter().zip(0..).map(|(api, it)| api.clone().keep_writing(it)));

    let mut acknowledged = Vec::new();
    let mut wait_for_writes = |cluster: &Cluster| {
        acknowledged.extend(writers.iter().flat_map(Receiver::try_iter));
        let by_server = writers.chunks(2).zip(SERVERS);
        let running = by_server.filter(|(_, id)| cluster.running().contains(id));
        for names in running.flat_map(|(writers, _)| writers) {
            acknowledged.extend((0..10).map(|_| names.recv().expect("the writer has failed")));
        }
    };
    wait_for_writes(&cluster);

    let leader = cluster.leader();
    cluster.kill(leader);
    wait_for_writes(&cluster);
    cluster.serve(leader, &[]);
    wait_for_writes(&cluster);

    for id in SERVERS {
        cluster.kill(id);
    }
    for id in SERVERS {
        cluster.serve(id, &[]);
    }
    wait_for_writes(&cluster);
    drop(writers);

    for (name, api) in acknowledged.iter().zip(apis.iter().cycle()) {
        assert_eq!(api.send("GET", name, ""), (200, content_of(name)), "{name}");
    }
    cluster.assert_all_run();
}

#[test]
fn a_debug_build_logs_once_that_release_is_faster() {
    let log = Cluster::alone(&["--log-format", "json"]).log(1);
    let notes = Vec::from_iter(log.lines().filter(|line| line.contains("--release")));
    assert_eq!(notes.len(), usize::from(cfg!(debug_assertions)), "{log}");
    assert!(notes.iter().all(|line| line.starts_with('{')), "{log}");
}
