//! These tests check how a server process starts and stops.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::load::{Load, patient, with_runtime};
use crate::process::{Cluster, ClusterOptions, jangada, run, until};

/// The leader transfers leadership first, so that clients hardly notice, and then exits in time.
#[test]
fn sigterm_ends_a_leader_in_good_order_within_five_seconds() {
    let mut cluster = Cluster::steady(3);
    with_runtime(async {
        let load = Load::begin(&cluster, 4).await;
        load.wait_for_progress(100).await;
        let leader = cluster.leader();
        let term = cluster.status(leader).expect("it answers")["term"].as_u64().expect("a term");
        cluster.signal(leader, "TERM");
        let (ended, took) = cluster.wait(leader);
        assert_eq!(ended.code(), Some(0), "{}", cluster.log(leader));
        assert!(took < Duration::from_secs(5), "it took {took:?}");
        assert!(cluster.log(leader).contains("hands over to"), "{}", cluster.log(leader));
        let next = cluster.leader();
        let now = cluster.status(next).expect("it answers")["term"].as_u64();
        assert_eq!(now, Some(term + 1), "one election is all that it took");
        load.wait_for_progress(100).await;
        load.end().await;
    });
}

/// The other servers keep most of their log only on disk.
#[test]
fn returning_follower_receives_entries_read_from_disk() {
    const FILES: [&str; 5] = ["a", "b", "c", "d", "e"];
    let content = |name: &str| name.repeat(1 << 20);
    let mut cluster = Cluster::insecure(3);
    let away = cluster.leader() % 3 + 1;
    cluster.kill(away);
    with_runtime(async {
        let client = patient(&cluster).await;
        for name in FILES {
            client.load_bytes(name, content(name)).await.expect("a write");
        }
    });
    cluster.serve(away, &[]);
    for name in FILES {
        let path = format!("/v1/files/{name}?consistency=stale");
        let (_, found) =
            until("it has the file", || cluster.get(away, &path).filter(|(code, _)| *code == 200));
        assert!(found == content(name), "{name} is another file");
    }
    let status = cluster.status(away).expect("it runs");
    assert_eq!(status["log_base_index"], 0, "no snapshot was sent: {status}");
}

#[test]
fn a_server_tells_its_metrics() {
    let cluster = Cluster::start(3);
    with_runtime(async {
        let client = patient(&cluster).await;
        client.load_bytes("notes.txt", "some").await.expect("a write");
    });
    until("the metrics tell of the leader", || {
        let (_, text) = cluster.get(cluster.leader(), "/metrics")?;
        let has = |line: &str| text.lines().any(|it| it.starts_with(line));
        let complete = has("jangada_raft_is_leader 1")
            && has("jangada_raft_term ")
            && has("jangada_elections_total ")
            && has("jangada_apply_seconds_bucket{le=")
            // How close the store is to its limits.
            && has("jangada_store_files 1")
            && has("jangada_store_bytes 4")
            && has("jangada_store_max_files 10000000")
            && has("jangada_store_max_bytes 17592186044416")
            && has("jangada_disk_sync_seconds_count ")
            // Quantiles cannot be computed without this bucket.
            && has("jangada_disk_sync_seconds_bucket{le=\"+Inf\"} ")
            && has("jangada_peer_round_trip_seconds{peer=")
            && has("jangada_peer_lag_entries{peer=")
            && has("jangada_certificate_valid_until_seconds ")
            // Nothing may follow this mark.
            && text.split_once("# EOF").is_some_and(|(_, rest)| rest == "\n");
        complete.then_some(())
    });
}

/// Reading the disk may take minutes.
#[test]
fn a_server_that_is_still_starting_heeds_signals() {
    let mut cluster = Cluster::insecure(1);
    cluster.kill(1);
    // Opening a FIFO for reading blocks until there is a writer, so the server hangs while it
    // starts.
    let tokens = cluster.path("tokens");
    assert!(Command::new("mkfifo").arg(&tokens).status().expect("`mkfifo` runs").success());
    let begin = |cluster: &mut Cluster, start: usize| {
        cluster.spawn(1, &["--tokens", tokens.to_str().expect("a path")]);
        until("it starts", || (cluster.log(1).matches("S1 starts").count() == start).then_some(()));
    };
    begin(&mut cluster, 2);
    cluster.signal(1, "TERM");
    assert!(!cluster.wait(1).0.success());
    begin(&mut cluster, 3);
    cluster.signal(1, "HUP");
    std::fs::write(&tokens, "").expect("it reads its tokens");
    cluster.await_serving(1);
    let reloads = || cluster.log(1).contains("log filter reloaded").then_some(());
    until("it reads again what it had read before the signal", reloads);
}

/// Two processes on one directory could vote twice.
#[test]
fn a_directory_has_one_process_at_a_time() {
    let cluster = Cluster::insecure(1);
    let data = cluster.data(1);
    let data = data.to_str().expect("a path");
    let serve = ["serve", "--id", "1", "--data", data, "--insecure"];
    let (code, _, error) = run(&[&serve[..], &["--listen", "127.0.0.1:0"]].concat());
    assert_eq!(code, 3, "{error}");
    assert!(error.contains("in use by another process"), "{error}");
}

/// A process that is killed at the end of its test.
struct Twin(Child);

impl Drop for Twin {
    fn drop(&mut self) {
        self.0.kill().expect("it can be killed");
        self.0.wait().expect("it has ended");
    }
}

/// No lock protects against two processes on two copies of a directory, but the other servers
/// notice.
#[test]
fn a_copy_of_a_server_is_noticed() {
    let mut cluster = Cluster::insecure(3);
    cluster.kill(3);
    let copy = cluster.path("copy");
    let copied = Command::new("cp").arg("-a").arg(cluster.data(3)).arg(&copy).status();
    assert!(copied.expect("`cp` runs").success());
    cluster.serve(3, &[]);
    let peers: Vec<_> =
        cluster.addresses().iter().map(|(id, address)| format!("{}={address}", id.0)).collect();
    let addresses = ["--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--peers"];
    let twin = jangada(&["serve", "--id", "3", "--insecure"])
        .args(addresses)
        .arg(peers.join(","))
        .arg("--data")
        .arg(&copy)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    let _twin = Twin(twin.expect("it starts"));
    let expected = "two processes run as the same server";
    until("it is said", || cluster.log(1).contains(expected).then_some(()));
    assert!(cluster.log(1).contains("peer=S3 address=127.0.0.1:"), "{}", cluster.log(1));
}

/// Both ports have the same certificate, so TLS alone does not notice.
#[test]
fn https_address_among_the_peers_is_reported_as_another_protocol() {
    let flags = &["--https"];
    let options = ClusterOptions { servers: 1, tls: true, flags, ..Default::default() };
    let mut cluster = Cluster::with_options(options);
    let peers = format!("1={}", cluster.http(1));
    cluster.make("join", 2, &[]);
    cluster.serve(2, &["--peers", &peers]);
    let expected = "it does not speak jangada's protocol: is the address right";
    until("it is said", || cluster.log(2).contains(expected).then_some(()));
}

#[test]
fn an_address_that_is_taken_is_named() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let at = taken.local_addr().expect("an address").to_string();
    let folder = tempfile::tempdir().expect("a folder");
    let data = folder.path().join("data");
    let data = data.to_str().expect("a path");
    let (code, ..) = run(&["init", "--id", "1", "--data", data, "--voters", "1"]);
    assert_eq!(code, 0);
    let serve = ["serve", "--id", "1", "--data", data, "--insecure"];
    for (listen, http) in [(at.as_str(), "127.0.0.1:0"), ("127.0.0.1:0", at.as_str())] {
        let (code, _, error) = run(&[&serve[..], &["--listen", listen, "--http", http]].concat());
        assert_eq!(code, 4, "{error}");
        assert!(error.contains(&at), "{error}");
    }
}

/// With `--log-format json`, every line is an object.
#[test]
fn the_log_can_be_read_by_programs() {
    let mut cluster = Cluster::insecure(1);
    cluster.leader();
    cluster.kill(1);
    std::fs::remove_file(cluster.data(1).with_extension("log")).expect("the log so far");
    cluster.serve(1, &["--log-format", "json"]);
    cluster.leader();
    cluster.signal(1, "INT");
    let (ended, _) = cluster.wait(1);
    assert_eq!(ended.code(), Some(0));
    let log = cluster.log(1);
    let lines = log.lines().map(serde_json::from_str::<serde_json::Value>);
    let lines: Vec<_> = lines.collect::<Result<_, _>>().unwrap_or_else(|_| panic!("{log}"));
    let leads = lines.iter().find(|line| line["role"] == "leader").expect("it leads");
    assert!(leads["term"].is_u64() && leads["level"] == "info", "{leads}");
    assert_eq!(lines.last().expect("a line")["message"], "S1 stopped");
}

/// A restart might end the very condition that somebody wants to see more of.
#[test]
fn sighup_reloads_the_log_filter() {
    let mut cluster = Cluster::insecure(1);
    cluster.kill(1);
    std::fs::remove_file(cluster.data(1).with_extension("log")).expect("the log so far");
    let file = cluster.path("server.toml");
    let write = |log: &str| std::fs::write(&file, format!("log = '{log}'\n")).expect("a file");
    write("off");
    cluster.serve(1, &["--config", file.to_str().expect("a path")]);
    write("info");
    cluster.signal(1, "HUP");
    let expected = "log filter reloaded filter=info";
    until("it says so", || cluster.log(1).contains(expected).then_some(()));
    assert!(!cluster.log(1).contains("S1 starts"), "{}", cluster.log(1));
    // A typo changes nothing.
    write("inof");
    cluster.signal(1, "HUP");
    let expected = "the log filter was not changed: `log` = `inof`";
    until("it says what is wrong", || cluster.log(1).contains(expected).then_some(()));
    let needs_restart = || cluster.log(1).contains("other settings have changed");
    assert!(!needs_restart(), "{}", cluster.log(1));
    std::fs::write(&file, "log = 'info'\nscrub = '3d'\n").expect("a file");
    cluster.signal(1, "HUP");
    until("it says that they need a restart", || needs_restart().then_some(()));
    cluster.signal(1, "TERM");
    assert_eq!(cluster.wait(1).0.code(), Some(0));
    assert!(cluster.log(1).contains("S1 stopped"), "{}", cluster.log(1));
}
