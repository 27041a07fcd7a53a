//! These tests run the client commands when servers refuse, answers are lost, or connections break.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use jangada::actors::Consistency;
use jangada::client::{Client, Options, Precondition};

use crate::fake_servers::{
    WATCH, answer_of, answering, lossy, message, mute, nobody, refuse, refusing, respond, server,
    website,
};
use crate::helpers::{all_endpoints, client_command, http, listen, run, run_anywhere};
use crate::process::{Cluster, PATIENCE, until};

#[test]
fn a_change_whose_answers_are_lost_is_made_once() {
    let cluster = Cluster::alone(&[]);
    let proxy = lossy(&http(&cluster, 1), 3);
    run_anywhere(&proxy, &["put", "-", "a"], b"0").good();
    let proxy = lossy(&http(&cluster, 1), 3);
    let done = run_anywhere(&proxy, &["append", "-", "a", "-o", "json"], b"1").good().json();
    assert_eq!((done["size"].as_u64(), done["revision"].as_u64()), (Some(2), Some(2)));
    let proxy = lossy(&http(&cluster, 1), 1);
    run_anywhere(&proxy, &["mv", "a", "b"], b"").good();
    let proxy = lossy(&http(&cluster, 1), 1);
    assert_eq!(run_anywhere(&proxy, &["cat", "b"], b"").good().text(), "01");
    run_anywhere(&proxy, &["rm", "b"], b"").good();
}

/// A server without a quorum: it tries each request for a second, then refuses it.
fn without_quorum() -> String {
    server(|client, _| {
        thread::sleep(Duration::from_secs(1));
        refuse(client, 503, "no_quorum");
    })
}

/// Another attempt would be cut off by the timeout, and its outcome would be unknown.
#[test]
fn reports_refusal_when_no_time_is_left_to_retry() {
    for verb in [&["rm", "a"][..], &["cat", "a"]] {
        let arguments = [verb, &["--timeout", "2s"]].concat();
        let output = run_anywhere(&without_quorum(), &arguments, b"");
        assert_eq!(output.code, 4, "{verb:?}: {}", output.error);
        assert!(output.error.contains("no_quorum"), "{verb:?}: {}", output.error);
    }
}

/// By itself, a server tries for 5 s. The command would have given up by then, without knowing
/// whether the change was made, or why not.
#[test]
fn short_timeout_reports_that_there_is_no_leader() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let left = leader % 3 + 1;
    cluster.kill(6 - leader - left);
    cluster.kill(leader);
    until("it knows no leader", || cluster.status(left)?["leader"].is_null().then_some(()));
    thread::scope(|scope| {
        for verb in [&["put", "-", "a"][..], &["rm", "a"], &["ls"]] {
            let endpoint = http(&cluster, left);
            scope.spawn(move || {
                let output = run_anywhere(&endpoint, &[verb, &["--timeout", "3s"]].concat(), b"x");
                assert_eq!(output.code, 4, "{verb:?}: {}", output.error);
            });
        }
    });
}

/// An unreachable server says nothing about why the request fails; a refusal does.
#[test]
fn reports_server_refusal_over_unreachable_servers() {
    let mut servers = [refusing(0, 503, "no_quorum"), nobody(), nobody()];
    for _ in 0..3 {
        let output = run_anywhere(&servers.join(","), &["rm", "a", "--timeout", "1s"], b"");
        assert_eq!(
            (output.code, output.error.contains("no_quorum")),
            (4, true),
            "{}",
            output.error
        );
        servers.rotate_left(1);
    }
}

/// The first server must not use up the whole timeout.
#[test]
fn a_large_upload_is_offered_to_every_server() {
    let cluster = Cluster::alone(&[]);
    let endpoints = [mute(), http(&cluster, 1)].join(",");
    let put = ["put", "-", "a", "--timeout", "3s"];
    run_anywhere(&endpoints, &put, &vec![7; 32 << 20]).good();
}

/// A full disk does not settle the previous attempt, which may still be waiting for space. Nor does
/// a server that takes only smaller bodies.
#[test]
fn only_a_final_refusal_settles_an_unknown_outcome() {
    let append = ["append", "-", "a"];
    for (status, refusal, code) in [(507, "store_full", 4), (413, "too_large", 1)] {
        let output = run_anywhere(&refusing(0, status, refusal), &append, b"0");
        assert_eq!(output.code, code, "{}", output.error);
        let output = run_anywhere(&refusing(1, status, refusal), &append, b"0");
        assert_eq!(output.code, 6, "{}", output.error);
        // The outcome of the earlier attempt is unknown, not that of the refused one.
        assert!(output.error.contains("an earlier attempt may have succeeded"), "{}", output.error);
    }
    let output = run_anywhere(&refusing(1, 404, "no_such_file"), &append, b"0");
    assert_eq!(output.code, 3, "{}", output.error);
}

/// Without its code, the refusal would be taken for the page of a proxy.
#[test]
fn a_refusal_that_breaks_off_is_asked_for_again() {
    let mut is_first = true;
    let endpoint = server(move |client, _| {
        if !std::mem::take(&mut is_first) {
            return refuse(client, 404, "no_such_file");
        }
        let head = "HTTP/1.1 404 Not Found\r\nContent-Type: application/problem+json";
        write!(client, "{head}\r\nContent-Length: 99\r\n\r\n{{").unwrap();
    });
    let output = run_anywhere(&endpoint, &["cat", "a"], b"");
    assert_eq!(output.code, 3, "{}", output.error);
}

#[test]
fn a_stale_download_goes_on_at_a_server_that_lags() {
    let cluster = Cluster::alone(&[]);
    let behind = http(&cluster, 1);
    let mut is_first = true;
    run_anywhere(&behind, &["put", "-", "a"], b"text").good();
    let endpoint = server(move |client, request| {
        let mut answer = answer_of(&behind, request);
        let text = String::from_utf8_lossy(request);
        if std::mem::take(&mut is_first) {
            answer.pop();
        } else if text.contains("consistency=stale") {
            let code = if text.contains("at=") { "not_yet" } else { "no_such_file" };
            return refuse(client, 404, code);
        }
        client.write_all(&answer).unwrap();
    });
    let output = run_anywhere(&endpoint, &["cat", "a", "--consistency", "stale"], b"");
    assert_eq!(output.good().text(), "text");
}

/// A server never applies a partial body, so the outcome is known.
#[test]
fn an_upload_that_breaks_off_changed_nothing() {
    let (listener, endpoint) = listen();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let _ = client.write_all(b"HTTP/1.1 100 Continue\r\n\r\n");
            let _ = client.read_exact(&mut vec![0; 1 << 20]);
        }
    });
    let put = ["put", "-", "a", "--timeout", "500ms"];
    let output = run_anywhere(&endpoint, &put, &vec![7; 32 << 20]);
    assert_eq!(
        (output.code, output.error.contains("of 33554432 bytes")),
        (4, true),
        "{}",
        output.error
    );
}

/// It is the temporary folder that lacks space, not standard input.
#[test]
fn spooling_error_names_the_temporary_folder() {
    let input = tempfile::tempfile().unwrap();
    input.set_len(5 << 20).unwrap();
    let mut put = client_command(&nobody(), &["put", "-", "a"]);
    let output = put.env("TMPDIR", "/nowhere").stdin(input).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("standard input, kept in /nowhere: "), "{error}");
}

/// That server's token file may be out of date.
#[test]
fn skips_server_that_rejects_the_token() {
    let cluster = Cluster::alone(&[]);
    let stranger = refusing(0, 401, "unauthorized");
    let endpoints = [stranger.as_str(), &http(&cluster, 1)].join(",");
    run_anywhere(&endpoints, &["put", "-", "a"], b"x").good();
    assert!(run_anywhere(&endpoints, &["status"], b"").good().text().contains("refuses"));
    // If no server accepts the token, the error comes at once and names the server.
    let endpoints = [refusing(0, 401, "unauthorized"), nobody(), stranger].join(",");
    let output = run_anywhere(&endpoints, &["cat", "a"], b"");
    assert_eq!(
        (output.code, output.error.contains(": unauthorized")),
        (1, true),
        "{}",
        output.error
    );
    assert!(output.error.contains("http://127.0.0.1:"), "{}", output.error);
}

/// Each request tries every server, whatever concurrent requests do.
#[test]
fn concurrent_requests_skip_server_that_rejects_the_token() {
    let endpoints = [refusing(0, 401, "unauthorized"), refusing(0, 404, "no_such_file")];
    let endpoints = endpoints.iter().map(|it| it.parse().unwrap()).collect();
    let options = Options { endpoints, authority: None, token: None, timeout: PATIENCE };
    jangada::client::run(async {
        let client = Client::new(options).unwrap();
        let stat = async || {
            let result = client.stat("a", None, Consistency::Linearizable).await;
            result.unwrap_err().code().to_owned()
        };
        let codes = tokio::join!(stat(), stat());
        assert_eq!((&*codes.0, &*codes.1), ("no_such_file", "no_such_file"));
    });
}

/// A server that waits for `count` requests before it refuses them all. The thread returns the
/// uuids of their idempotency keys.
fn together(count: usize) -> (String, JoinHandle<BTreeSet<String>>) {
    together_after(None, count)
}

/// The same, after it has answered a `first` request with this JSON.
fn together_after(
    first: Option<&'static str>,
    count: usize,
) -> (String, JoinHandle<BTreeSet<String>>) {
    let (listener, address) = listen();
    let serving = thread::spawn(move || {
        if let Some(body) = first {
            respond_with_json(listener.accept().unwrap().0, body);
        }
        let mut clients: Vec<_> = listener.incoming().flatten().take(count).collect();
        let uuid = |client: &mut TcpStream| {
            let request = String::from_utf8(message(client).unwrap()).unwrap().to_lowercase();
            let key = request.lines().find_map(|line| line.strip_prefix("idempotency-key: "))?;
            Some(key.split(':').next()?.to_owned())
        };
        let uuids = clients.iter_mut().filter_map(uuid).collect();
        for client in &mut clients {
            refuse(client, 413, "too_large");
        }
        uuids
    });
    (address, serving)
}

/// A server that responds to one request with this JSON. It stops listening before it responds,
/// because a connection that it reset later would leave the outcome of a change unknown.
fn leaving_after(body: &'static str) -> String {
    let (listener, address) = listen();
    thread::spawn(move || {
        let (client, _) = listener.accept().unwrap();
        drop(listener);
        respond_with_json(client, body);
    });
    address
}

fn respond_with_json(mut client: TcpStream, body: &str) {
    message(&mut client).unwrap();
    let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close";
    write!(client, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
}

/// The cluster remembers only the last 128 numbers of each uuid. With a shared uuid, it could
/// forget a long change while short ones are made.
#[test]
fn concurrent_changes_use_separate_idempotency_keys() {
    let (endpoint, serving) = together(2);
    let endpoints = vec![endpoint.parse().unwrap()];
    let options = Options { endpoints, authority: None, token: None, timeout: PATIENCE };
    jangada::client::run(async {
        let client = Client::new(options).unwrap();
        let results = tokio::join!(
            client.delete("a", Precondition::Always),
            client.delete("b", Precondition::Always)
        );
        assert!(results.0.is_err() && results.1.is_err(), "{results:?}");
    });
    assert_eq!(serving.join().unwrap().len(), 2);
}

/// No more uploads are started once it is clear that all would fail.
#[test]
fn eight_files_of_a_folder_are_under_way_at_a_time() {
    let folder = tempfile::tempdir().unwrap();
    let make = |numbers: std::ops::Range<u32>| {
        for number in numbers {
            std::fs::write(folder.path().join(number.to_string()), "x").unwrap();
        }
    };
    make(0..8);
    const NO_FILES: &str = r#"{"files":[],"next":null,"index":1}"#;
    let (endpoint, serving) = together_after(Some(NO_FILES), 8);
    let put = |endpoint: &str, errors: usize| {
        let output = run(endpoint, folder.path(), &["put", "-r", ".", "days"], b"");
        assert_eq!(output.error.matches("jangada: days/").count(), errors, "{}", output.error);
        output
    };
    assert_eq!(put(&endpoint, 8).code, 1);
    serving.join().unwrap();
    make(8..20);
    let leaving = leaving_after(NO_FILES);
    for (endpoint, errors, code) in
        [(leaving, 8, 4), (nobody(), 1, 4), (refusing(0, 421, "wrong_port"), 1, 2)]
    {
        let output = put(&endpoint, errors);
        assert_eq!(output.code, code, "{}", output.error);
        assert!(output.error.contains("stored 0 of 20 files"), "{}", output.error);
    }
}

#[test]
fn a_failure_that_all_files_would_share_is_told_once() {
    let nobody = nobody();
    let stranger = refusing(0, 421, "wrong_port");
    let website = website("404 Not Found");
    let absent = refusing(0, 404, "no_such_file");
    for (endpoint, code, lines) in
        [(nobody, 4, 1), (stranger, 2, 1), (website, 1, 1), (absent, 3, 3)]
    {
        let output = run_anywhere(&endpoint, &["rm", "a", "b", "c"], b"");
        assert_eq!((output.code, output.error.lines().count()), (code, lines), "{}", output.error);
    }
}

/// Otherwise the upload would end with a broken pipe, and the reason would not be read.
#[test]
fn a_large_upload_that_is_refused_is_not_sent() {
    let (listener, endpoint) = listen();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut head = Vec::new();
            let mut byte = [0];
            while !head.ends_with(b"\r\n\r\n") && client.read_exact(&mut byte).is_ok() {
                head.extend(byte);
            }
            refuse(&mut client, 401, "unauthorized");
        }
    });
    let put = ["put", "-", "a", "--timeout", "2s"];
    let output = run_anywhere(&endpoint, &put, &vec![7; 32 << 20]);
    assert_eq!((output.code, output.error.contains("unauthorized")), (1, true), "{}", output.error);
}

/// A server that has been reinstalled has a shorter history than the others.
#[test]
fn watch_continues_at_server_with_longer_history() {
    let cluster = Cluster::alone(&[]);
    let forgetful = refusing(0, 410, "history_gone");
    let other = http(&cluster, 1);
    run_anywhere(&other, &["put", "-", "a"], b"0").good();
    let watch = ["watch", "--from", "0", "--limit", "1"];
    let output = run_anywhere(&format!("{forgetful},{other}"), &watch, b"").good();
    assert!(output.text().contains("created"), "{}", output.text());
    assert_eq!(run_anywhere(&forgetful, &watch, b"").code, 3);
}

/// A server that shuts down ends its watches first, but still answers requests for a while.
#[test]
fn a_watch_that_is_ended_goes_on_at_another_server() {
    let cluster = Cluster::alone(&[]);
    let other = http(&cluster, 1);
    run_anywhere(&other, &["put", "-", "a"], b"0").good();
    let watch = ["watch", "--from", "0", "--limit", "1"];
    let change = run_anywhere(&other, &[&watch[..], &["-o", "json"]].concat(), b"").good().json();
    let founding = format!("X-Jangada-Founding: {}", change["founding"].as_str().unwrap());
    let mut watched = false;
    let stopping = server(move |client, _| {
        if std::mem::replace(&mut watched, true) {
            refuse(client, 500, "internal");
        } else {
            respond(client, &format!("{WATCH}\r\n{founding}"), "");
        }
    });
    let output = run_anywhere(&format!("{stopping},{other}"), &watch, b"").good();
    assert!(output.text().contains("created"), "{}", output.text());
}

/// A proxy for a server at which somebody else replaces `b` just before each of the first `times`
/// requests to do so.
fn contested(behind: &str, times: usize) -> String {
    let behind = behind.to_owned();
    let mut left = times;
    server(move |client, request| {
        if left > 0 && String::from_utf8_lossy(request).contains("\"replace\"") {
            left -= 1;
            let put =
                b"PUT /v1/files/b HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\n\r\nother";
            answer_of(&behind, put);
        }
        let _ = client.write_all(&answer_of(&behind, request));
    })
}

#[test]
fn mv_replaces_a_file_that_changes_meanwhile() {
    let cluster = Cluster::alone(&[]);
    let endpoint = http(&cluster, 1);
    run_anywhere(&endpoint, &["put", "-", "a"], b"new").good();
    run_anywhere(&endpoint, &["put", "-", "b"], b"old").good();
    // It changes faster than it can be replaced.
    let mv = ["mv", "a", "b", "--replace", "--timeout", "2s"];
    assert_eq!(run_anywhere(&contested(&endpoint, usize::MAX), &mv, b"").code, 5);
    run_anywhere(&contested(&endpoint, 1), &["mv", "a", "b", "--replace"], b"").good();
    assert_eq!(run_anywhere(&endpoint, &["cat", "b"], b"").good().text(), "new");
}

/// This may be the only backup left. It must not pass for a complete one.
#[test]
fn stale_backup_saves_the_last_server() {
    let mut cluster = Cluster::start(3);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let run = |endpoints: &str, arguments: &[&str]| run(endpoints, folder.path(), arguments, b"x");
    run(&endpoints, &["put", "-", "a"]).good();
    let left = http(&cluster, 3);
    until("server 3 has it", || {
        (run(&left, &["stat", "a", "--consistency", "stale"]).code == 0).then_some(())
    });
    cluster.kill(1);
    cluster.kill(2);
    // It may still hear from server 2 for a moment.
    let saved = until("it misses the leader", || {
        let _ = std::fs::remove_dir_all(folder.path().join("saved"));
        let saved = run(&left, &["backup", "saved", "--consistency", "stale"]);
        (saved.code != 0).then_some(saved)
    });
    assert_eq!((saved.code, saved.error.contains("may lack")), (4, true), "{}", saved.error);
    let manifest = std::fs::read_to_string(folder.path().join("saved/manifest.json")).unwrap();
    assert!(manifest.contains("the server knows no leader"), "{manifest}");
    let contents = folder.path().join("saved/contents");
    assert_eq!(std::fs::read(contents.join(blake3::hash(b"x").to_string())).unwrap(), b"x");

    let verified = run(&left, &["backup", "--verify", "saved"]);
    assert!(verified.code == 0 && verified.error.contains("may lack"), "{}", verified.error);
}

/// A proxy that answers only every second request.
fn unsteady(behind: &str) -> String {
    let behind = behind.to_owned();
    let mut answers = false;
    server(move |client, request| {
        answers = !answers;
        if answers {
            let _ = client.write_all(&answer_of(&behind, request));
        }
    })
}

/// Another server may lag behind, or be ahead. Here it has no files at all.
#[test]
fn stale_backup_reads_from_a_single_server() {
    let cluster = Cluster::alone(&[]);
    let behind = Cluster::alone(&[]);
    run_anywhere(&http(&cluster, 1), &["put", "-", "a"], b"x").good();
    let endpoints = format!("{},{}", unsteady(&http(&cluster, 1)), http(&behind, 1));
    let backup = ["backup", "saved", "--consistency", "stale", "-o", "json"];
    let saved = run_anywhere(&endpoints, &backup, b"").good().json();
    assert_eq!(saved["files"], 1);
}

#[test]
fn unanswered_change_has_unknown_outcome() {
    let cluster = Cluster::alone(&[]);
    let proxy = lossy(&http(&cluster, 1), usize::MAX);
    let put = run_anywhere(&proxy, &["put", "-", "a", "--timeout", "500ms"], b"0");
    assert_eq!(put.code, 6, "{}", put.error);
    assert!(put.error.contains("not known"), "{}", put.error);
    // The change was made exactly once.
    let stat = run_anywhere(&proxy, &["stat", "a", "-o", "json"], b"").good().json();
    assert_eq!(stat["revision"], 1);
}

#[test]
fn appends_go_on_while_leaders_are_killed() {
    let mut cluster = Cluster::start(3);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    run(&endpoints, folder.path(), &["put", "-", "log"], b"").good();
    let mut expected = String::new();
    for number in 0..24 {
        let line = format!("{number}\n");
        if number == 8 || number == 16 {
            let leader = cluster.leader();
            let endpoints = endpoints.clone();
            let path = folder.path().to_owned();
            let last = line.clone();
            let writing = thread::spawn(move || {
                run(&endpoints, &path, &["append", "-", "log"], last.as_bytes())
            });
            cluster.kill(leader);
            writing.join().unwrap().good();
            cluster.serve(leader, &[]);
        } else {
            run(&endpoints, folder.path(), &["append", "-", "log"], line.as_bytes()).good();
        }
        expected.push_str(&line);
    }
    assert_eq!(run(&endpoints, folder.path(), &["cat", "log"], b"").good().text(), expected);
}

/// Any server could answer, so the client must not trust the names.
#[test]
fn get_rejects_names_outside_the_folder() {
    let page = r#"{"files":[{"uuid":"4f4c0f3a-0000-4000-8000-000000000001","name":"a/../../b",
                   "size":1,"revision":1,"index":1}],"next":null,"index":1}"#;
    let (endpoint, _) = answering("X-Jangada-Index: 1".to_owned(), [("200 OK", page.len(), page)]);
    let output = run_anywhere(&endpoint, &["get", "-r", "a"], b"");
    assert_eq!((output.code, output.error.contains("`..`")), (1, true), "{}", output.error);
}

/// Otherwise `ls` could go on for ever, or control the terminal.
#[test]
fn ls_rejects_lists_that_no_server_sends() {
    let endless = r#"{"files":[],"next":"a","index":1}"#;
    let named = r#"{"files":[{"uuid":"4f4c0f3a-0000-4000-8000-000000000001","name":"\u001b[2J",
                    "size":1,"revision":1,"index":1}],"next":null,"index":1}"#;
    for (page, reason) in [(endless, "does not advance"), (named, "control character")] {
        let answers = [("200 OK", page.len(), page); 2];
        let (endpoint, _) = answering("X-Jangada-Index: 1".to_owned(), answers);
        let output = run_anywhere(&endpoint, &["ls", "--names"], b"");
        assert_eq!((output.code, output.text()), (1, ""), "{}", output.error);
        assert!(output.error.contains(reason), "{}", output.error);
    }
}

#[test]
fn an_answer_that_trickles_in_is_given_up() {
    let endpoint = server(|client, _| {
        let _ = client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 9999\r\n\r\n");
        while client.write_all(b" ").is_ok() {
            thread::sleep(Duration::from_millis(50));
        }
    });
    let output = run_anywhere(&endpoint, &["stat", "a", "--timeout", "1s"], b"");
    assert_eq!((output.code, output.error.contains("less than")), (4, true), "{}", output.error);
}

#[test]
fn answers_of_servers_do_not_control_the_terminal() {
    let problem = r#"{"status":500,"code":"internal","detail":"\u001b[2J"}"#;
    let answers = [("500 Internal Server Error", problem.len(), problem); 2];
    let (endpoint, _) = answering("X-Jangada-Index: 1".to_owned(), answers);
    for arguments in [["ls", "--names"], ["--connect", &endpoint]] {
        let output = run_anywhere(&endpoint, &arguments, b"");
        assert_eq!((output.code, &*output.error), (1, "jangada: \\u{1b}[2J\n"));
    }
    let file = r#"{"uuid":"4f4c0f3a-0000-4000-8000-000000000001","name":"a","size":1,
                   "hash":"\u001b[2J","revision":1,"index":1}"#;
    let (endpoint, _) = answering("X-Jangada-Index: 1".to_owned(), [("200 OK", file.len(), file)]);
    let output = run_anywhere(&endpoint, &["stat", "a"], b"").good();
    assert!(output.text().contains("blake3    \\u{1b}[2J\n"), "{}", output.text());
}

/// Otherwise the answer could be a page of hundreds of files.
#[test]
fn watch_from_now_lists_one_file_for_the_index() {
    let page = r#"{"files":[],"next":null,"index":7}"#;
    let change = "id: 8\ndata: {\"index\":8,\"kind\":\"deleted\",\"name\":\"a\",\"revision\":1,\
                  \"uuid\":\"4f4c0f3a-0000-4000-8000-000000000001\"}\n\n";
    let answers = [("200 OK", page.len(), page), (WATCH, change.len(), change)];
    let (endpoint, serving) = answering("Cache-Control: no-store".to_owned(), answers);
    run_anywhere(&endpoint, &["watch", "--limit", "1"], b"").good();
    let [page, watch] = serving.join().unwrap();
    assert!(page.starts_with("get /v1/files?limit=1 "), "{page}");
    assert!(watch.starts_with("get /v1/watch?from=7 "), "{watch}");
}
