//! These tests back up a cluster that is in use, and that keeps only a short history of changes.

use std::io::{self, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use serde_json::Value;

use crate::fake_servers::{TAG, answer_of, headers_of, message, refuse, server};
use crate::helpers::{all_endpoints, http, listen, run, run_anywhere};
use crate::process::{Cluster, send_signal, until};

/// Stands before a server, and gives it lists of four files a page and a history that a test ends.
#[derive(Default)]
struct Proxy {
    behind: String,
    /// The first index that the history has.
    first: AtomicU64,
    /// The targets of the requests that were passed on.
    passed: Mutex<Vec<String>>,
}

impl Proxy {
    /// Starts one, which calls `before` with the target of each request. Returns its URL, too.
    fn start(
        behind: &str,
        before: impl Fn(&Self, &str) + Send + Sync + 'static,
    ) -> (Arc<Self>, String) {
        let proxy = Arc::new(Self { behind: behind.to_owned(), ..Self::default() });
        let (listener, url) = listen();
        let shared = Arc::new((Arc::clone(&proxy), before));
        thread::spawn(move || {
            for mut client in listener.incoming().flatten() {
                let shared = Arc::clone(&shared);
                thread::spawn(move || {
                    let (proxy, before) = &*shared;
                    let Some(request) = message(&mut client) else { return };
                    let request =
                        String::from_utf8(request).unwrap().replace("limit=500", "limit=4");
                    let request = request.replacen("\r\n", "\r\nConnection: close\r\n", 1);
                    let target = request.split(' ').nth(1).unwrap();
                    before(proxy, target);
                    if index_in(target).is_some_and(|index| index < proxy.first.load(SeqCst)) {
                        return refuse(&mut client, 410, "history_gone");
                    }
                    if target.starts_with("/v1/watch") {
                        let mut events =
                            TcpStream::connect(&proxy.behind["http://".len()..]).unwrap();
                        events.write_all(request.as_bytes()).unwrap();
                        // It counts once the server has begun it.
                        let _ = events.peek(&mut [0]);
                        proxy.passed.lock().unwrap().push(target.to_owned());
                        return drop(io::copy(&mut events, &mut client));
                    }
                    let answer = answer_of(&proxy.behind, request.as_bytes());
                    proxy.passed.lock().unwrap().push(target.to_owned());
                    let _ = client.write_all(&answer);
                });
            }
        });
        (proxy, url)
    }

    /// How many of the requests that were passed on begin like this.
    fn count(&self, front: &str) -> usize {
        self.passed.lock().unwrap().iter().filter(|target| target.starts_with(front)).count()
    }

    fn wait_for(&self, front: &str) {
        until(front, || (self.count(front) > 0).then_some(()));
    }

    /// Lets the history begin with the present.
    fn forget(&self) {
        let page = answer_of(&self.behind, b"GET /v1/files HTTP/1.1\r\nHost: localhost\r\n\r\n");
        let page = String::from_utf8(page).unwrap();
        let page: Value = serde_json::from_str(page.split_once("\r\n\r\n").unwrap().1).unwrap();
        self.first.store(page["index"].as_u64().unwrap(), SeqCst);
    }
}

/// The index from which a request needs the history.
fn index_in(target: &str) -> Option<u64> {
    let (_, rest) = target.split_once("?at=").or_else(|| target.split_once("?from="))?;
    rest.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()
}

/// Runs commands, each with itself as its input.
fn change(endpoints: &str, commands: &str) {
    for command in commands.split(", ") {
        run_anywhere(endpoints, &command.split(' ').collect::<Vec<_>>(), command.as_bytes()).good();
    }
}

/// Saves a cluster, and returns the manifest without what depends on the index.
fn backup(endpoints: &str) -> Value {
    let folder = tempfile::tempdir().unwrap();
    run(endpoints, folder.path(), &["backup", "saved"], b"").good();
    run(endpoints, folder.path(), &["backup", "--verify", "saved"], b"").good();
    let mut manifest = manifest_in(&folder.path().join("saved"));
    (manifest["index"], manifest["checksum"]) = Default::default();
    manifest
}

fn manifest_in(folder: &Path) -> Value {
    serde_json::from_slice(&fs::read(folder.join("manifest.json")).unwrap()).unwrap()
}

const FILES: &str =
    "put - appended, put - deleted, put - moved, put - replaced, put - twice, put - z";
const CHANGES: &str = "append - appended, rm deleted, mv moved new, put - replaced, \
                       mv twice gone, rm gone, put - twice, put - created, append - z";
const FIRST_PAGE: &str = "/v1/files?limit=4";

/// When the last page is read, the history no longer reaches back to the first.
#[test]
fn a_backup_follows_the_changes_while_it_lists() {
    let cluster = Cluster::alone(&[]);
    change(&http(&cluster, 1), FILES);
    let (proxy, url) = Proxy::start(&http(&cluster, 1), |proxy, target| {
        if target.starts_with("/v1/files?after=") {
            proxy.wait_for("/v1/watch");
            change(&proxy.behind, CHANGES);
            proxy.forget();
        }
    });
    assert_eq!(backup(&url), backup(&proxy.behind));
    assert_eq!(proxy.count(FIRST_PAGE), 1);
}

#[test]
fn a_backup_follows_the_changes_at_another_server_if_one_fails() {
    let cluster = Cluster::insecure(3);
    let all = all_endpoints(&cluster);
    let process = cluster.process(1);
    let others = all.split_once(',').unwrap().1.to_owned();
    change(&all, FILES);
    let left = others.clone();
    let has_failed = Arc::new(AtomicBool::new(false));
    let is_over = Arc::clone(&has_failed);
    let (first, first_url) = Proxy::start(&http(&cluster, 1), move |proxy, target| {
        if target.starts_with("/v1/files?after=") && !has_failed.load(SeqCst) {
            proxy.wait_for("/v1/watch");
            send_signal(process, "KILL");
            change(&left, CHANGES);
            has_failed.store(true, SeqCst);
        }
    });
    let (second, second_url) = Proxy::start(&http(&cluster, 2), move |_, target| {
        if !target.starts_with("/v1/watch") {
            until("all is changed", || is_over.load(SeqCst).then_some(()));
        }
    });
    assert_eq!(backup(&format!("{first_url},{second_url}")), backup(&others));
    assert_eq!(first.count(FIRST_PAGE) + second.count(FIRST_PAGE), 1);
}

/// All other downloads last until the history has lost the index of the backup. The files that
/// change are the last in line.
#[test]
fn a_backup_fetches_a_file_at_once_if_it_changes() {
    let cluster = Cluster::alone(&[]);
    let endpoint = http(&cluster, 1);
    let large = vec![7; (1 << 20) + 1];
    run_anywhere(&endpoint, &["put", "-", "joined", "--part-size", "1MiB"], &large).good();
    for number in 0..8 {
        change(&endpoint, &format!("put - slow{number}"));
    }
    let expected = backup(&endpoint);
    assert_eq!(expected["layouts"]["joined"][1]["size"], 1);
    let (proxy, url) = Proxy::start(&endpoint, |proxy, target| {
        if target == "/v1/files/slow0" {
            proxy.wait_for("/v1/watch");
            change(&proxy.behind, "put - other");
            proxy.forget();
            change(&proxy.behind, "put - joined");
        }
        if target.starts_with("/v1/files/slow") {
            proxy.wait_for("/v1/files/joined?at=");
        }
    });
    assert_eq!(backup(&url), expected);
    assert_eq!(proxy.count("/v1/files/other"), 0);
}

/// Returns a proxy at which `hot` is replaced, and forgotten, just before each of the first `times`
/// requests for it. Its server has two more files.
fn with_hot_file(cluster: &Cluster, times: u64, loses_changes: bool) -> (Arc<Proxy>, String) {
    change(&http(cluster, 1), "put - cold, put - cool, put - hot");
    let seen = AtomicU64::new(0);
    Proxy::start(&http(cluster, 1), move |proxy, target| {
        if target.starts_with("/v1/watch") && loses_changes {
            proxy.wait_for("/v1/files/hot");
        } else if target == "/v1/files/hot" && seen.fetch_add(1, SeqCst) < times {
            if !loses_changes {
                proxy.wait_for("/v1/watch");
            }
            let content = seen.load(SeqCst).to_string();
            run_anywhere(&proxy.behind, &["put", "-", "hot"], content.as_bytes()).good();
            proxy.forget();
        }
    })
}

#[test]
fn a_backup_that_has_missed_something_fetches_only_what_has_changed() {
    for loses_changes in [false, true] {
        let cluster = Cluster::alone(&[]);
        let (proxy, url) = with_hot_file(&cluster, 1, loses_changes);
        assert_eq!(backup(&url), backup(&proxy.behind));
        assert_eq!(proxy.count("/v1/files/co"), 2);
        assert!(!loses_changes || proxy.count(FIRST_PAGE) == 2);
    }
}

#[test]
fn a_backup_gives_up_if_no_pass_is_complete() {
    let cluster = Cluster::alone(&[]);
    let (_proxy, url) = with_hot_file(&cluster, u64::MAX, false);
    let output = run_anywhere(&url, &["backup", "saved"], b"");
    assert_eq!((output.code, output.error.contains("less busy")), (4, true), "{}", output.error);
}

/// Returns a server that answers a request with the first body whose beginning its target has, and
/// keeps the connection open.
fn scripted(answers: Vec<(&'static str, String, &'static str)>) -> String {
    let mut open = Vec::new();
    server(move |client, request| {
        let is_for = |front: &str| request.starts_with(format!("GET {front}").as_bytes());
        let Some((_, headers, body)) = answers.iter().find(|(front, ..)| is_for(front)) else {
            return refuse(client, 404, "no_such_route");
        };
        let _ = write!(client, "HTTP/1.1 200 OK\r\nConnection: close\r\n{headers}\r\n\r\n{body}");
        open.extend(headers.contains("event-stream").then(|| client.try_clone().unwrap()));
    })
}

/// The hash of a file is the name of its content, unless the server lies.
#[test]
fn a_backup_fetches_a_file_whose_hash_is_a_path() {
    let page = r#"{"files":[{"uuid":"4f4c0f3a-0000-4000-8000-000000000001","name":"a","size":1,
                   "hash":"/","revision":1,"index":1}],"next":null,"index":1}"#;
    let content = format!("ETag: {TAG}\r\nContent-Length: 1\r\n{}", headers_of("x"));
    let endpoint =
        scripted(vec![("/v1/files?", "X: y".into(), page), ("/v1/files/a", content, "x")]);
    assert_eq!(backup(&endpoint)["files"][0]["hash"], blake3::hash(b"x").to_string());
}

/// On a quiet cluster, an open watch does not tell of entries that have changed no file.
#[test]
fn a_backup_does_not_wait_for_a_heartbeat_after_its_last_page() {
    let cluster = Cluster::alone(&[]);
    change(&http(&cluster, 1), FILES);
    let (proxy, url) = Proxy::start(&http(&cluster, 1), |proxy, target| {
        if target.starts_with("/v1/files?after=") {
            proxy.wait_for("/v1/watch");
            change(&proxy.behind, "limits --files 99");
        }
    });
    assert_eq!(backup(&url)["left_out"]["limits"]["files"], 99);
    assert_eq!(proxy.count("/v1/watch"), 2);
}
