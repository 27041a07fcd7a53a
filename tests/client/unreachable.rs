//! These tests run the client commands when servers are down, hang, or are not of this cluster, or
//! not servers at all. `src/client/transport/probe/tests.rs` checks in virtual time how long the
//! client waits.

use std::io::{Read, Write};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use jangada::client::{Client, Options};
use jangada::raft::ServerId;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::{ServerConfig, ServerConnection, Stream};

use crate::fake_servers::{gone, mute, nobody, refusing, server, website};
use crate::helpers::{http, listen, run_anywhere};
use crate::process::{Cluster, PATIENCE, until};

#[test]
fn unreachable_servers_are_reported_quickly() {
    let endpoints = [nobody(), nobody(), nobody()].join(",");
    let verbs = [
        &["ls"][..],
        &["cat", "a"],
        &["put", "-", "a"],
        &["rm", "a", "b"],
        &["status"],
        &["member", "list"],
        &["member", "remove", "1"],
        &["snapshot"],
        &["watch"],
    ];
    for verb in verbs {
        let began = Instant::now();
        let ran = run_anywhere(&endpoints, verb, b"x");
        assert_eq!(ran.code, 4, "{verb:?}: {}", ran.error);
        assert!(ran.error.contains("refused"), "{verb:?}: {}", ran.error);
        assert!(began.elapsed() < Duration::from_secs(10), "{verb:?} took {:?}", began.elapsed());
    }
}

/// A script that restarts servers one by one waits for all members, and may know only one address.
#[test]
fn status_fails_while_a_member_is_down() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let one = http(&cluster, leader);
    let down = leader % 3 + 1;
    let status = || run_anywhere(&one, &["status"], b"");
    until("all are there", || (status().code == 0).then_some(()));
    until("the others are shown", || {
        (status().text().matches(" not asked ").count() == 2).then_some(())
    });
    cluster.kill(down);
    let output = until("one is missed", || Some(status()).filter(|output| output.code == 4));
    assert!(output.error.contains(&format!("S{down} is down")), "{}", output.error);
    assert!(output.text().contains(" leader "), "{}", output.text());
    cluster.serve(down, &[]);
    until("it is there again", || (status().code == 0).then_some(()));
}

/// The other servers need some time to notice that it hangs, and do not notice a certificate that
/// only its clients refuse.
#[test]
fn status_fails_while_a_member_does_not_answer() {
    let cluster = Cluster::start(3);
    let leader = cluster.leader();
    let hangs = leader % 3 + 1;
    let status = |endpoints: &str| run_anywhere(endpoints, &["status"], b"");
    until("the addresses are known", || {
        let output = status(&http(&cluster, leader));
        (output.text().matches(" not asked ").count() == 2).then_some(())
    });
    cluster.signal(hangs, "STOP");
    let output = status(&[leader, hangs].map(|id| http(&cluster, id)).join(","));
    assert_eq!(output.code, 4, "{output:?}");
    let row = output.text().lines().find(|line| line.starts_with(&format!("S{hangs} ")));
    assert!(row.is_some_and(|row| row.contains(" no answer ")), "{}", output.text());
}

/// The refused server runs, and answers its own clients.
#[test]
fn status_says_why_a_member_is_refused() {
    let mut cluster = Cluster::insecure(3);
    let leader = cluster.leader();
    let stranger = leader % 3 + 1;
    cluster.kill(stranger);
    std::fs::remove_dir_all(cluster.data(stranger)).unwrap();
    cluster.uuid = "00000000-0000-4000-8000-000000000000".to_owned();
    cluster.make("init", stranger, &["--voters", "1,2,3"]);
    cluster.serve(stranger, &[]);
    let endpoints = [leader, stranger].map(|id| http(&cluster, id));
    let status = |endpoints: &str| run_anywhere(endpoints, &["status"], b"");
    let why =
        format!("S{leader} has no connection to S{stranger}: it refuses: it belongs to cluster 0");
    until("it is said", || status(&endpoints.join(",")).error.contains(&why).then_some(()));
    // With only the leader's address, the other server is not reported as down.
    let output = status(&endpoints[0]);
    assert_eq!((output.code, output.error.lines().count()), (4, 1), "{}", output.error);
    assert!(output.error.starts_with(&why), "{}", output.error);
}

/// The removed server was down at that time and does not know that it was removed.
#[test]
fn status_says_who_is_no_member_any_more() {
    let mut cluster = Cluster::insecure(3);
    let leader = cluster.leader();
    let removed = leader % 3 + 1;
    cluster.kill(removed);
    let endpoints = [leader, removed].map(|id| http(&cluster, id)).join(",");
    let run = |arguments: &[&str]| run_anywhere(&endpoints, arguments, b"");
    until("it is removed", || {
        let output = run(&["member", "remove", &removed.to_string()]);
        if output.code != 0 {
            crate::process::assert_transient(&output.error);
        }
        (output.code == 0).then_some(())
    });
    until("two are left", || {
        (cluster.status(leader)?["members"].as_array()?.len() == 2).then_some(())
    });
    // Otherwise the leader would tell the server that it has been removed.
    cluster.kill(leader);
    cluster.serve(leader, &[]);
    cluster.leader();
    cluster.serve(removed, &[]);
    let output = run(&["status"]);
    let row = output.text().lines().find(|line| line.starts_with(&format!("S{removed} ")));
    assert!(row.is_some_and(|row| row.contains(" no member ")), "{}", output.text());
}

/// The system still accepts connections for a stopped server.
#[test]
fn skips_server_that_hangs() {
    let cluster = Cluster::start(3);
    let leader = cluster.leader();
    let stopped = leader % 3 + 1;
    let endpoints = [stopped, leader].map(|id| http(&cluster, id)).join(",");
    cluster.signal(stopped, "STOP");
    let run = |arguments: &[&str]| {
        run_anywhere(&endpoints, &[arguments, &["--timeout", "5s"]].concat(), b"x")
    };
    run(&["put", "-", "a"]).good();
    run(&["append", "-", "a"]).good();
    assert_eq!(run(&["cat", "a"]).good().text(), "xx");
}

#[test]
fn a_snapshot_reports_each_server_that_fails() {
    let endpoints = [server(|_, _| {}), refusing(0, 403, "forbidden")];
    let output = run_anywhere(&endpoints.join(","), &["snapshot"], b"");
    assert_eq!((output.code, output.error.contains("forbidden")), (6, true), "{output:?}");
    assert!(endpoints.iter().all(|it| output.error.contains(it)), "{output:?}");
}

/// Even with a short timeout.
#[test]
fn connect_timeout_leaves_time_for_other_servers() {
    let (gone, _socket, _waiting) = gone();
    let endpoints = [gone, refusing(0, 404, "no_such_file")].join(",");
    let output = run_anywhere(&endpoints, &["rm", "a", "--timeout", "3s"], b"");
    assert_eq!(output.code, 3, "{}", output.error);
}

/// A script may still use `http://` after the servers have moved to HTTPS.
#[test]
fn plain_http_to_an_https_port_applies_nothing() {
    let endpoint = server(|client, _| {
        // The TLS alert for an unexpected message.
        let _ = client.write_all(&[21, 3, 3, 0, 2, 2, 10]);
    });
    let output = run_anywhere(&endpoint, &["rm", "a", "--timeout", "3s"], b"");
    assert_eq!((output.code, output.error.contains("`https://`")), (4, true), "{}", output.error);
}

/// The text of rustls for it refers to its manual.
#[test]
fn a_closed_connection_has_the_same_message_over_tls() {
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let trusted = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&trusted, own.cert.pem()).unwrap();
    let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![own.cert.der().clone()], key).unwrap();
    let (listener, secure) = listen();
    thread::spawn(move || {
        let mut tls = ServerConnection::new(Arc::new(config)).unwrap();
        Stream::new(&mut tls, &mut listener.accept().unwrap().0).read(&mut [0; 4096]).unwrap()
    });
    let transfer = ["transfer", "--cacert", trusted.path().to_str().unwrap()];
    for endpoint in [server(|_, _| {}), secure.replace("http", "https")] {
        let output = run_anywhere(&endpoint, &transfer, b"");
        let why = output.error.contains("it closed the connection");
        assert_eq!((output.code, why), (6, true), "{}", output.error);
    }
}

/// The login page of a network does.
#[test]
fn a_website_that_answers_every_request_has_done_nothing() {
    let endpoint = website("200 OK");
    for verb in [
        &["rm", "a"][..],
        &["put", "-", "a"],
        &["cat", "a"],
        &["watch", "--from", "0"],
        &["snapshot"],
        &["transfer"],
        &["member", "remove", "1"],
    ] {
        let output = run_anywhere(&endpoint, verb, b"x");
        let why = output.error.contains("does not respond like a jangada server");
        assert_eq!((output.code, why), (1, true), "{verb:?}: {}", output.error);
    }
}

/// One of the addresses is wrong. The others are right.
#[test]
fn skips_website() {
    let cluster = Cluster::alone(&[]);
    for status in ["301 Moved Permanently", "404 Not Found", "501 Not Implemented"] {
        let website = website(status);
        let endpoints = [website.as_str(), &http(&cluster, 1)].join(",");
        run_anywhere(&endpoints, &["put", "-", "a"], b"x").good();
        // Without another server, the error names the address.
        let output = run_anywhere(&website, &["put", "-", "a"], b"x");
        assert_eq!((output.code, output.error.contains(&website)), (1, true), "{}", output.error);
    }
}

/// Each server has two ports, which are easily confused.
#[test]
fn http_at_the_peer_port_is_explained() {
    let cluster = Cluster::insecure(1);
    let wrong = format!("http://{}", cluster.addresses()[&ServerId(1)]);
    for verb in [&["put", "-", "a"][..], &["status"]] {
        let output = run_anywhere(&wrong, verb, &vec![7; 1 << 19]);
        let why = output.error.contains("this port is for servers");
        assert_eq!((output.code, why), (2, true), "{verb:?}: {}", output.error);
    }
    cluster.leader();
    let endpoints = [wrong, http(&cluster, 1)].join(",");
    run_anywhere(&endpoints, &["put", "-", "a"], b"x").good();
}

#[test]
fn timeouts_have_their_exit_codes() {
    let endpoints = mute();
    let code = |arguments: &[&str]| {
        let arguments = [arguments, &["--timeout", "300ms"]].concat();
        run_anywhere(&endpoints, &arguments, b"x").code
    };
    assert_eq!(code(&["cat", "a"]), 124);
    assert_eq!(code(&["append", "-", "a"]), 6, "it may have been heard");
    assert_eq!(code(&["transfer"]), 6);
}

/// This is what a command shows at a terminal while it waits.
#[test]
fn a_client_says_what_it_waits_for() {
    let endpoint = mute();
    let endpoints = vec![endpoint.parse().unwrap()];
    let options = Options { endpoints, authority: None, token: None, timeout: PATIENCE };
    jangada::client::run(async {
        let client = Client::new(options).unwrap();
        assert_eq!(client.waiting_for(Duration::ZERO), None);
        let message = || async {
            loop {
                if let Some(what) = client.waiting_for(Duration::ZERO) {
                    break what;
                }
                tokio::task::yield_now().await;
            }
        };
        let expected = format!("no response from {endpoint} yet");
        tokio::select! {
            answer = client.status() => panic!("{answer:?}"),
            message = message() => assert_eq!(message, expected),
        }
        tokio::select! {
            answers = client.statuses() => panic!("{answers:?}"),
            message = message() => assert_eq!(message, expected),
        }
        assert_eq!(client.waiting_for(Duration::ZERO), None, "nobody asks any more");
    });
}
