//! These tests use the Rust client in programs with runtimes of their own, and without a
//! `LocalSet`.

use std::cell::Cell;
use std::io::{self, Write};
use std::net::TcpStream;
use std::path::Path;
use std::rc::Rc;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use axum::Router;
use axum::extract::{self, State};
use axum::routing::put;
use bytes::Bytes;
use jangada::actors::{Consistency, Loss};
use jangada::client::{
    Archive, Backup, BackupSource, ChangeMembers, Client, Content, Download, Error, FileList,
    KeyRequest, Lock, NewLimits, Options, Precondition, PutOptions, ReadOptions, Upload,
    Verification, Watch, for_each, run,
};
use jangada::files::Attributes;
use jangada_client::internal::prelude::*;
use socket2::SockRef;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::fake_servers::{answer_of, message, nobody};
use crate::helpers::{http, listen};
use crate::process::{Cluster, PATIENCE};

const ALWAYS: Precondition = Precondition::Always;

fn client_of(endpoint: &str) -> Client {
    let endpoints = vec![endpoint.parse().unwrap()];
    Client::new(Options { endpoints, timeout: PATIENCE, ..Options::default() }).unwrap()
}

/// A server, and a client that was made outside of any runtime.
fn start() -> (Cluster, Client) {
    let cluster = Cluster::alone(&[]);
    let client = client_of(&http(&cluster, 1));
    (cluster, client)
}

fn one_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

fn pattern(length: usize) -> Bytes {
    (0..length).map(|at| (at % 251) as u8).collect()
}

async fn all_of(mut download: Download<'_>) -> Vec<u8> {
    let mut all = Vec::new();
    while let Some(bytes) = download.next().await.unwrap() {
        all.extend_from_slice(&bytes);
    }
    all
}

/// The compiler checks this. Its closures are `Send`, but not `Sync`.
#[expect(dead_code, reason = "it only has to compile")]
fn all_can_go_to_other_threads(
    (client, lock, other): (&Client, Lock, Lock),
    (download, list, watch): (&mut Download<'_>, &mut FileList<'_>, &mut Watch<'_>),
    (content, upload, archive, folder): (&Content, &Upload, &Archive, &Path),
    (members, key, limits): (&ChangeMembers, &KeyRequest, &NewLimits),
) {
    fn movable(_: impl Future + Send) {}
    fn shared<T: Send + Sync + 'static>() {}
    shared::<(Client, Lock, Download<'static>, FileList<'static>, Watch<'static>)>();
    shared::<(Content, Upload, Archive, Backup, Error, Options, PutOptions, ReadOptions)>();

    macro_rules! send {
        ($($future:expr,)*) => { $(movable(async { let _ = $future.await; });)* };
    }
    let attributes = Attributes::default();
    let options = PutOptions::default();
    let how = Consistency::Stale;
    let bytes = || {
        let last = Cell::new(0);
        move |sent: u64| last.set(sent)
    };
    let files = || {
        let last = Cell::new(0);
        move |done: usize, _: usize| last.set(done)
    };
    let own = client.clone();
    send! {
        client.put("a", content, ALWAYS, bytes()),
        client.put_with("a", content, &options, bytes()),
        client.append("a", content, ALWAYS, bytes()),
        client.read("a", ReadOptions::default()),
        client.put_bytes("a", "x", attributes.clone()),
        client.append_bytes("a", "x"),
        client.read_bytes("a"),
        client.copy("a", "b", None, ALWAYS),
        client.set_attributes("a", &attributes, ALWAYS),
        client.rename("a", "b", ALWAYS),
        client.rename_over("a", "b", ALWAYS),
        client.rename_folder("a", "b"),
        client.delete("a", ALWAYS),
        client.delete_each(&[]),
        client.stat("a", None, how),
        client.details("a", None, how),
        client.watch(None, ""),
        client.begin_upload("a", None, &attributes),
        client.put_part(upload, 1, 0, content, bytes()),
        client.parts(upload),
        client.complete_upload(upload, Vec::new(), ALWAYS),
        client.abort_upload(upload),
        client.uploads(""),
        client.lock("a", "", PATIENCE, PATIENCE),
        client.announce("a", "", PATIENCE),
        client.holder("a"),
        client.holders(""),
        client.next_holder("a", None),
        client.backup(folder, how, files()),
        client.backup_to_archive(Vec::new(), "", how, files()),
        client.restore(folder, false, files()),
        client.restore_archive(archive, false, files()),
        async { client.restore_from(&BackupSource::folder(folder).await?, false, files()).await },
        Verification::of_folder(folder),
        client.status(),
        client.statuses(),
        client.change_members(members),
        client.transfer(None),
        client.inject_fault(""),
        client.why(""),
        client.snapshots(),
        client.level(),
        client.levels(),
        client.raise_level(1),
        client.create_key(key),
        client.keys(),
        client.revoke_key(""),
        client.limits(),
        client.set_limits(limits),
        download.next(),
        list.next(),
        list.next_page(),
        list.all(),
        watch.next(),
        lock.lost(),
        other.release(),
        content.hash(),
        Backup::open(folder),
        for_each(&[String::new()], async move |name| own.delete(name, ALWAYS).await.map(drop)),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spawned_tasks_store_read_and_watch_files() {
    let (_cluster, client) = start();
    // At once, after `100 Continue`, and in parts.
    let sizes = [0, 1, 1 << 20, (1 << 20) + 1, 5 << 20];
    let mut watch = client.watch(None, "").await.unwrap();
    let watching = tokio::spawn(async move {
        let mut seen = Vec::new();
        for _ in sizes {
            seen.push(watch.next().await.unwrap().name.parse::<usize>().unwrap());
        }
        seen.sort_unstable();
        seen
    });
    let mut tasks = JoinSet::new();
    for size in sizes {
        let client = client.clone();
        tasks.spawn(async move {
            let name = size.to_string();
            let bytes = pattern(size);
            let mut options = PutOptions::default();
            options.part_bytes = 2 << 20;
            let content = Content::from_bytes(bytes.clone());
            let (report, reports) = mpsc::channel();
            let progress = move |sent| report.send(sent).unwrap();
            client.put_with(&name, &content, &options, progress).await.unwrap();
            assert_eq!(reports.try_iter().last().unwrap_or(0), size as u64);
            let download = client.read(&name, ReadOptions::default()).await.unwrap();
            assert!(tokio::spawn(all_of(download)).await.unwrap() == bytes, "{size}");
        });
    }
    tasks.join_all().await;
    assert_eq!(timeout(PATIENCE, watching).await.unwrap().unwrap(), sizes);
}

/// Appends under a lock, and answers with the whole file.
async fn append_and_show(
    State(client): State<Client>,
    extract::Path(name): extract::Path<String>,
    body: Bytes,
) -> Vec<u8> {
    let lock = client.lock("turn", "a handler", PATIENCE, PATIENCE).await.unwrap();
    let fenced = client.if_lock(lock.token());
    fenced.append(&name, &Content::from_bytes(body), ALWAYS, |_| {}).await.unwrap();
    let all = all_of(client.read(&name, ReadOptions::default()).await.unwrap()).await;
    lock.release().await.unwrap();
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handlers_of_axum_use_files_and_locks() {
    let (_cluster, client) = start();
    client.put("log", &Content::from_bytes(""), ALWAYS, |_| {}).await.unwrap();
    let app = Router::new().route("/{name}", put(append_and_show)).with_state(client);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, app).into_future());
    let body = pattern((1 << 20) + 1);
    let head = format!("PUT /log HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", body.len());
    let request = [head.as_bytes(), &body].concat();
    let mut answers = thread::scope(|scope| {
        let asking = [(); 2].map(|()| scope.spawn(|| answer_of(&address, &request)));
        asking.map(|it| it.join().unwrap())
    });
    // Each had the file to itself.
    answers.sort_by_key(Vec::len);
    for (times, answer) in (1..).zip(answers) {
        let expected = [&b"\r\n\r\n"[..], &body.repeat(times)].concat();
        assert!(answer.starts_with(b"HTTP/1.1 200") && answer.ends_with(&expected), "{times}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_is_renewed_in_another_task_and_released_on_another_thread() {
    let (_cluster, client) = start();
    let taker = client.clone();
    let ttl = Duration::from_secs(6);
    let taking = tokio::spawn(async move { taker.lock("a", "", ttl, Duration::ZERO).await });
    let lock = taking.await.unwrap().unwrap();
    let holding = tokio::spawn(async move {
        lock.renewed_beyond(lock.deadline()).await.unwrap();
        lock
    });
    let lock = holding.await.unwrap();
    assert_eq!(client.holder("a").await.unwrap().unwrap().token, lock.token());
    lock.release().await.unwrap();
    // It would not expire in time.
    let lock = client.lock("a", "", 10 * PATIENCE, Duration::ZERO).await.unwrap();
    thread::spawn(move || drop(lock)).join().unwrap();
    client.lock("a", "", ttl, PATIENCE).await.unwrap().abandon();
}

#[test]
fn a_lock_that_outlives_its_runtime_is_lost_at_its_deadline() {
    let (_cluster, client) = start();
    let taking = client.lock("a", "", Duration::from_secs(1), Duration::ZERO);
    let lock = one_thread().block_on(taking).unwrap();
    assert_eq!(run(async { timeout(PATIENCE, lock.lost()).await }), Ok(Loss::Unconfirmed));
    assert!(!lock.is_held());
}

/// Answers the next request on a connection.
fn accept_request(client: &mut TcpStream) {
    message(client).unwrap();
    client.write_all(b"HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n").unwrap();
}

/// A transfer is not repeated, so it shows whether the first attempt works.
#[test]
fn a_connection_serves_one_runtime_after_the_other() {
    let (listener, endpoint) = listen();
    thread::spawn(move || {
        let mut only = listener.accept().unwrap().0;
        drop(listener);
        for _ in 0..4 {
            accept_request(&mut only);
        }
    });
    let client = client_of(&endpoint);
    let resting = one_thread();
    one_thread().block_on(client.transfer(None)).unwrap();
    resting.block_on(client.transfer(None)).unwrap();
    run(client.transfer(None)).unwrap();
    resting.block_on(client.transfer(None)).unwrap();
}

/// The runtime has not run since, and knows nothing of it.
#[test]
fn a_connection_that_was_closed_while_idle_leaves_no_doubt() {
    let (listener, endpoint) = listen();
    let client = client_of(&endpoint);
    let runtime = one_thread();
    let (keep, served) = mpsc::channel();
    thread::spawn(move || {
        for mut connection in listener.incoming().flatten() {
            accept_request(&mut connection);
            keep.send(connection).unwrap();
        }
    });
    for _ in 0..2 {
        runtime.block_on(client.transfer(None)).unwrap();
        let connection = served.recv().unwrap();
        // With this, closing waits until the client's system has acknowledged it.
        SockRef::from(&connection).set_linger(Some(PATIENCE)).unwrap();
    }
}

/// The rest of the content must not follow: the client has said that nothing was changed.
#[test]
fn an_upload_that_is_dropped_is_not_completed() {
    let (listener, endpoint) = listen();
    let client = client_of(&endpoint);
    let runtime = Runtime::new().unwrap();
    let serving = thread::spawn(move || {
        let mut connection = listener.accept().unwrap().0;
        connection.write_all(b"HTTP/1.1 100 Continue\r\n\r\n").unwrap();
        connection
    });
    let content = Content::from_bytes(vec![7; 32 << 20]);
    // A closure that is not `Send` is taken, too.
    let begun = Rc::new(Notify::new());
    let tell = Rc::clone(&begun);
    runtime.block_on(async {
        tokio::select! {
            done = client.append("a", &content, ALWAYS, move |_| tell.notify_one()) => panic!("{done:?}"),
            () = begun.notified() => {}
        }
    });
    assert!(!client.is_in_doubt());
    let received = io::copy(&mut serving.join().unwrap(), &mut io::sink()).unwrap();
    assert!(received < content.size(), "{received}");
}

#[test]
fn a_type_that_no_header_can_have_is_an_invalid_request() {
    let client = client_of(&nobody());
    let mut options = PutOptions::default();
    options.guessed_type = Some("text/plain\r\nA: b".to_owned());
    let stored = run(client.put_with("a", &Content::from_bytes("x"), &options, |_| {}));
    assert!(matches!(stored, Err(Error::InvalidRequest(_))), "{stored:?}");
}
