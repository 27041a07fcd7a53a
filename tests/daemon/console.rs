//! These tests connect the console to a cluster of processes.

use std::io::Write;
use std::process::{Output, Stdio};

use jangada::http::hash_token;

use crate::process::{Cluster, ClusterOptions, jangada};

fn console(arguments: &[&str], lines: &str) -> (i32, String, String) {
    let mut child = jangada(&[&["console"], arguments].concat())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    // A console that exits early does not read the rest.
    let _ = child.stdin.take().expect("piped").write_all(lines.as_bytes());
    let Output { status, stdout, stderr } = child.wait_with_output().expect("it ends");
    let text = |bytes| String::from_utf8(bytes).expect("it speaks UTF-8");
    (status.code().expect("it exits"), text(stdout), text(stderr))
}

#[test]
fn a_cluster_is_used_and_operated_from_the_prompt() {
    // A transfer is aborted after an election timeout, and the disk may stall for a moment.
    let flags = &["--chaos", "--election-timeout", "2s..3s"];
    let cluster = Cluster::with_options(ClusterOptions { servers: 3, flags, ..Default::default() });
    let old = cluster.leader();
    let next = old % 3 + 1;
    // One address is enough: the console learns the others from the cluster.
    let connect = ["--connect", &cluster.http(old)];
    let (code, output, error) = console(
        &connect,
        &format!(
            "load Cargo.toml as f\nappend f \"more\\n\"\nlist\nstatus\nmembers\n\
             transfer {next}\nexpect leader {next} within 30s\n\
             partition {next}\nexpect leader within 30s\nappend f again\nheal\n\
             expect files equal within 30s\nexpect linearizable\n"
        ),
    );
    assert_eq!((code, error.as_str()), (0, ""), "{output}");
    assert!(output.contains("appended 5 B to `f`"), "{output}");
    assert!(output.contains("S1") && output.contains("S2") && output.contains("S3"), "{output}");
    assert!(output.contains('%'), "`members` says how far they are: {output}");
}

#[test]
fn members_shows_the_priority_that_was_set() {
    let cluster = Cluster::alone(&[]);
    let connect = ["--connect", &cluster.http(1)];
    let (code, _, error) = console(&connect, "load Cargo.toml as f\npriority 1 7\n");
    assert_eq!((code, error.as_str()), (0, ""));
    let (code, output, error) = console(&connect, "members\n");
    assert_eq!((code, error.as_str()), (0, ""));
    let row = ["S1", "voter", "7"];
    assert!(output.lines().any(|line| line.split_whitespace().take(3).eq(row)), "{output}");
}

/// Content from before the console connected is unknown to it, which is no fault of the cluster.
#[test]
fn preexisting_file_is_no_violation() {
    let cluster = Cluster::alone(&[]);
    let connect = ["--connect", &cluster.http(1)];
    let (code, _, error) = console(&connect, "load Cargo.toml as f\nexpect linearizable\n");
    assert_eq!((code, error.as_str()), (0, ""));
    let (code, _, error) = console(&connect, "cat f\nexpect linearizable\n");
    assert_eq!(code, 1);
    assert!(error.contains("existed before"), "{error}");
}

#[test]
fn process_orders_name_the_command_to_use_instead() {
    let cluster = Cluster::alone(&[]);
    let connect = ["--keep-going", "--connect", &cluster.http(1)];
    let (code, _, error) =
        console(&connect, "crash leader\nstart 1\npause 1\nlog 1\npartition 1\nclock-rate 1 2\n");
    assert_eq!(code, 1);
    for instead in ["`kill -9 PID`", "`jangada serve`", "`kill -STOP PID`", "`jangada log dump"] {
        assert!(error.contains(instead), "{instead}: {error}");
    }
    assert!(error.contains("without --chaos"), "{error}");
    assert!(error.contains("the clock of this host"), "{error}");
}

/// With TLS, the console needs a certificate, and says so if it has none.
#[test]
fn a_cluster_with_certificates_asks_for_one() {
    let cluster = Cluster::start(1);
    cluster.leader();
    let (code, _, error) = console(&["--connect", &cluster.http(1)], "status\n");
    assert_eq!(code, 1);
    assert!(error.contains("--tls DIR"), "{error}");
    let certs = cluster.certs();
    let certs = certs.to_str().expect("a path");
    cluster.cert(&["client", "console", "--dir", certs]);
    let connect = ["--connect", &cluster.http(1), "--tls", certs];
    let (code, output, error) = console(&connect, "load Cargo.toml as f\nlist\n");
    assert_eq!((code, error.as_str()), (0, ""));
    assert!(output.contains("loaded `f`"), "{output}");
}

#[test]
fn prompt_reads_the_client_environment_variables() {
    let connect = ["console", "--connect", "https://127.0.0.1:1"];
    for variable in ["JANGADA_CACERT", "JANGADA_TOKEN_FILE"] {
        let console = jangada(&connect).env(variable, "no-such-file").output().expect("it ends");
        let error = String::from_utf8_lossy(&console.stderr);
        assert!(error.contains("no-such-file: "), "{error}");
    }
}

/// If the servers have tokens, the native port must not be a way around them.
#[test]
fn the_native_port_asks_for_a_token_where_http_does() {
    let mut cluster = Cluster::alone(&[]);
    cluster.kill(1);
    let tokens = cluster.path("tokens");
    let line = |name, roles| format!("{name} {roles} {}\n", hash_token(name));
    let text = [line("all", "read,write"), line("reader", "read")].concat();
    std::fs::write(&tokens, text).expect("a file");
    cluster.serve(1, &["--tokens", tokens.to_str().expect("a path")]);
    let load_with = |token: &str| {
        let shown = cluster.path(token);
        std::fs::write(&shown, token).expect("a file");
        let shown = shown.to_str().expect("a path");
        let connect = ["--connect", &cluster.http(1), "--token-file", shown];
        console(&connect, "wait leader\nload Cargo.toml as f\n")
    };
    let (code, output, error) = load_with("all");
    assert_eq!((code, error.as_str()), (0, ""), "{output}");
    let all = format!("--token-file={}", cluster.path("all").display());
    let (_, stat, _) = crate::process::run(&["stat", "f", "--endpoints", &cluster.http(1), &all]);
    assert!(stat.contains("author    token all from 127.0.0.1 at "), "{stat}");
    let (code, _, error) = load_with("reader");
    assert!(code == 1 && error.contains("`read` and `write`"), "{error}");
}

/// It was sent in plain text, where anyone on the network could read it.
#[test]
fn a_token_is_encrypted_on_the_native_port_of_servers_with_https() {
    let mut cluster = Cluster::start(1);
    cluster.kill(1);
    let certs = cluster.certs();
    for old in ["server1.pem", "server1.key"] {
        std::fs::remove_file(certs.join(old)).expect("a file");
    }
    let folder = certs.to_str().expect("a path");
    cluster.cert(&["server", "1", "--dir", folder, "--host", "127.0.0.1"]);
    let tokens = format!("{folder}/tokens");
    let token = format!("{folder}/token");
    std::fs::write(&tokens, format!("all read,write {}\n", hash_token("all"))).expect("a file");
    std::fs::write(&token, "all").expect("a file");
    cluster.serve(1, &["--https", "--tokens", &tokens]);
    let url = format!("https://{}", cluster.http(1));
    let authority = format!("{folder}/ca.pem");
    let connect = ["--connect", &url, "--cacert", &authority, "--token-file", &token];
    let (code, output, error) = console(&connect, "wait leader\nload Cargo.toml as f\n");
    assert_eq!((code, error.as_str()), (0, ""), "{output}");
}

#[test]
fn reports_unreachable_cluster() {
    let (code, _, error) = console(&["--connect", "http://127.0.0.1:1"], "status\n");
    assert_eq!(code, 1);
    assert!(error.contains("jangada: ") && error.contains("127.0.0.1:1"), "{error}");
}
