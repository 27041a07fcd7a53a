//! Clients that knew a cluster are told when it has been bootstrapped again.

use std::cell::{Cell, RefCell};
use std::fs;
use std::time::Duration;

use jangada::actors::{ClientError, Consistency, NotDone};
use jangada::client::{Client, Options};
use jangada::node::{self, Machine, Node, connect};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{bootstrap_again, names, put};
use crate::levels::endpoints;
use crate::load::{patient, with_runtime};
use crate::process::{Cluster, PATIENCE, reserve_port, run};
use crate::raw_client::{RawClient, ask, get};

const BROWSER: &str = "User-Agent: Mozilla/5.0\r\n";

/// Bootstraps the cluster again, and takes its log beyond that of the old one.
fn begin_again(cluster: &mut Cluster) {
    bootstrap_again(cluster, &[1], "1");
    for number in 0..8 {
        put(cluster, 1, &format!("new{number}"));
    }
}

/// The id in force after each block that a watch sends up to the change of the file `last`, with
/// whether that block is an event, which has data.
fn ids(cluster: &Cluster, target: &str, headers: &str, last: &str) -> Vec<(String, bool)> {
    let mut wire = RawClient::connect(cluster, 1);
    wire.send(format!("GET {target} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n"));
    assert!(wire.line().unwrap().contains(" 200 "));
    while wire.line().unwrap() != "\r\n" {}
    let mut text = String::new();
    while !text.contains(&format!(r#""name":"{last}""#)) {
        text += std::str::from_utf8(&wire.chunk().unwrap()).unwrap();
    }
    let id = |block: &str| block.lines().find_map(|it| it.strip_prefix("id: ")).map(str::to_owned);
    let mut current = String::new();
    let in_force = |block| {
        current = id(block).unwrap_or_else(|| current.clone());
        (current.clone(), block.contains("data:"))
    };
    text.split_terminator("\n\n").map(in_force).collect()
}

#[test]
fn a_browser_resumes_only_in_its_own_founding() {
    let mut cluster = Cluster::alone(&[]);
    put(&cluster, 1, "a");
    let founding = get(&cluster, 1, "/v1/files").header("x-jangada-founding").unwrap().to_owned();
    let is_number = |(id, _): &(String, bool)| id.parse::<u64>().is_ok();
    let library = "Accept: text/event-stream\r\n";
    assert!(ids(&cluster, "/v1/watch?from=0", library, "a").iter().all(is_number));
    let sent = ids(&cluster, "/v1/watch?from=0", BROWSER, "a");
    assert!(sent.iter().all(|it| is_number(it) == it.1), "{sent:?}");
    assert_eq!(sent[0].0, format!("0@{founding}"));
    let last = format!("Last-Event-ID: {}", sent.last().unwrap().0);
    put(&cluster, 1, "b");
    assert_eq!(ids(&cluster, "/v1/watch?from=0", &format!("{last}\r\n"), "b")[0].0, "4");

    // Of the changes of one step, only the last has an id of its own.
    for name in ["d/1", "d/2"] {
        put(&cluster, 1, name);
    }
    assert_eq!(run(&["mv", "d/", "e/", "--endpoints", &endpoints(&cluster)]).0, 0);
    let sent = ids(&cluster, "/v1/watch?from=6", BROWSER, "e/2");
    assert!(sent.iter().filter(|(_, is_event)| *is_event).all(is_number), "{sent:?}");

    begin_again(&mut cluster);
    let named = get(&cluster, 1, &format!("/v1/watch?from=3&founding={founding}"));
    for answer in [ask(&cluster, 1, "GET", "/v1/watch", &[&last], b""), named] {
        assert_eq!((answer.status, answer.problem().as_str()), (410, "history_gone"));
    }
}

#[test]
fn watches_of_programs_end_and_other_requests_go_on() {
    let mut cluster = Cluster::alone(&[]);
    put(&cluster, 1, "a");
    let url = endpoints(&cluster);
    let watch = |more: &[&str]| {
        run(&[&["watch", "--endpoints", &url, "--limit", "1", "-o", "json"], more].concat())
    };
    let line: Value = serde_json::from_str(&watch(&["--from", "0"]).1).unwrap();
    let saved = ["--from", "0", "--founding", line["founding"].as_str().unwrap()];
    assert_eq!(watch(&saved).0, 0);
    with_runtime(async {
        let endpoints = vec![url.parse().unwrap()];
        let client = Client::new(Options { endpoints, ..Options::default() }).unwrap();
        let mut begun = client.watch(Some(0), "").await.unwrap();
        assert_eq!(begun.next().await.unwrap().name, "a");
        let mut waiting = client.watch(None, "").await.unwrap();
        begin_again(&mut cluster);
        for watch in [&mut begun, &mut waiting] {
            assert_eq!(watch.next().await.unwrap_err().code(), "other_cluster");
        }
        assert_eq!(client.watch(Some(0), "").await.unwrap().next().await.unwrap().name, "new0");
    });
    let (code, changes, error) = watch(&saved);
    assert!(
        code == 1 && changes.is_empty() && error.contains("a different bootstrap ID"),
        "{error}"
    );
}

#[test]
fn a_backup_takes_nothing_from_another_founding() {
    let cluster = RefCell::new(Cluster::alone(&[]));
    put(&cluster.borrow(), 1, "new0");
    let endpoints = vec![endpoints(&cluster.borrow()).parse().unwrap()];
    let folder = tempfile::tempdir().unwrap();
    let has_listed = Cell::new(false);
    let progress = |_, _| {
        if !has_listed.replace(true) {
            begin_again(&mut cluster.borrow_mut());
        }
    };
    let backup = with_runtime(async {
        let client = Client::new(Options { endpoints, ..Options::default() }).unwrap();
        Box::pin(client.backup(folder.path(), Consistency::Linearizable, progress)).await
    });
    assert_eq!(backup.unwrap_err().code(), "other_cluster");
}

/// Both sessions have the same number, and the new cluster has an answer for the next serial one.
#[test]
fn a_native_client_takes_no_session_of_another_founding() {
    let mut cluster = Cluster::alone(&[]);
    with_runtime(async {
        let old = patient(&cluster).await;
        old.load_bytes("old", "").await.unwrap();
        bootstrap_again(&mut cluster, &[1], "1");
        let new = patient(&cluster).await;
        new.load_bytes("a", "").await.unwrap();
        new.load_bytes("b", "").await.unwrap();
        // The first may be sent over the connection that is lost.
        let _ = old.read_bytes("old").await;
        let error = old.load_bytes("c", "").await.unwrap_err();
        assert!(matches!(error, ClientError::NotDone(NotDone::OtherCluster { .. })), "{error}");
    });
    assert_eq!(names(&cluster, 1), ["a", "b"]);
}

#[derive(Default, Serialize, Deserialize)]
struct Total(u64);

impl Machine for Total {
    const NAME: &'static str = "total";
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

#[test]
fn nor_does_a_client_of_nodes() {
    let folder = tempfile::tempdir().unwrap();
    let port = reserve_port(0).unwrap();
    let members = [(1, port.local_addr().unwrap().as_socket().unwrap())];
    let data = folder.path().join("1");
    let builder = Node::<Total>::builder(1, &data).cluster("sums").members(members);
    let start = || builder.clone().admin("127.0.0.1:0").start_blocking().unwrap();
    let client = || {
        let client = node::block_on(connect::<Total>("sums", members).into_future()).unwrap();
        client.with_timeout(PATIENCE)
    };
    let first = start();
    let old = client();
    assert_eq!(node::block_on(old.propose(1)), Ok(1));
    first.stop_blocking().unwrap();
    fs::remove_dir_all(&data).unwrap();
    let _second = start();
    let new = client();
    assert_eq!([10, 20].map(|it| node::block_on(new.propose(it))), [Ok(10), Ok(30)]);
    let error = node::block_on(old.with_timeout(Duration::from_secs(30)).propose(2)).unwrap_err();
    assert!(error.to_string().contains("different bootstrap ID"), "{error}");
    assert_eq!(node::block_on(new.query(())), Ok(30));
}
