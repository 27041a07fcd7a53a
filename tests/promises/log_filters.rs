//! Log filters and the targets of log lines name modules as `jangada::net::peers`, whichever crate
//! their code is in.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::process::{Cluster, ClusterOptions, jangada, until};
use crate::raw_client::{RawClient, ask};

/// Starts servers with flags that make them log JSON.
fn start(servers: u64, flags: &'static [&'static str]) -> Cluster {
    let cluster = Cluster::with_options(ClusterOptions { servers, flags, ..Default::default() });
    cluster.leader();
    cluster
}

/// The levels and targets of what the running servers have logged, as `info jangada::daemon::serve`.
fn logged(cluster: &Cluster) -> BTreeSet<String> {
    let log: String =
        cluster.running().into_iter().map(|id| whole_lines(cluster.log(id))).collect();
    let line = |line| {
        let line: Value = serde_json::from_str(line).unwrap();
        format!("{} {}", line["level"].as_str().unwrap(), line["target"].as_str().unwrap())
    };
    log.lines().map(line).collect()
}

/// The server may be writing the last one.
fn whole_lines(mut log: String) -> String {
    log.truncate(log.rfind('\n').map_or(0, |end| end + 1));
    log
}

fn wait_for(cluster: &Cluster, beginning: &str) {
    until(beginning, || logged(cluster).iter().any(|it| it.starts_with(beginning)).then_some(()));
}

/// Fails if a line begins with none of these.
fn assert_only(cluster: &Cluster, beginnings: &[&str]) {
    for line in logged(cluster) {
        assert!(beginnings.iter().any(|it| line.starts_with(it)), "`{line}` was not asked for");
    }
}

#[test]
fn a_module_is_selected_beside_a_level_for_the_rest() {
    let cluster = start(2, &["--log-format=json", "--log=warn,jangada::net=debug"]);
    wait_for(&cluster, "debug jangada::net::");
    assert_only(&cluster, &["error ", "warn ", "info jangada::net::", "debug jangada::net::"]);
}

#[test]
fn a_module_inside_a_module_is_selected() {
    let cluster = start(2, &["--log-format=json", "--log=jangada::net::peers::accept=debug"]);
    wait_for(&cluster, "debug jangada::net::peers::accept");
    assert!(logged(&cluster).iter().all(|it| it.ends_with(" jangada::net::peers::accept")));
}

#[test]
fn the_longest_path_decides() {
    let cluster = start(2, &["--log-format=json", "--log=jangada=debug,jangada::net::peers=off"]);
    wait_for(&cluster, "info jangada::daemon::");
    assert!(logged(&cluster).iter().all(|it| !it.contains("net::peers")));
}

#[test]
fn jangada_selects_all_modules() {
    let mut cluster = start(2, &["--log-format=json", "--log=jangada=debug"]);
    wait_for(&cluster, "debug jangada::net::");
    // Without a quorum it repeats its pre-vote.
    cluster.kill(2);
    wait_for(&cluster, "debug jangada::daemon::");
    assert!(logged(&cluster).iter().all(|it| it.contains(" jangada::")));
}

#[test]
fn each_crate_logs_under_its_module_of_jangada() {
    for (module, target) in [
        ("jangada_s3::service", "jangada::s3::service"),
        ("jangada_node::node", "jangada::node::node"),
        ("jangada_machine::disk", "jangada::machine::disk"),
        ("jangada_client::call", "jangada::client::call"),
        ("jangada_storage::directory", "jangada::storage::directory"),
        ("jangada_web::server", "jangada::web::server"),
        ("jangada_console::fleet::local", "jangada::fleet::local"),
        ("jangada_invariants::blackbox::recorder", "jangada::blackbox::recorder"),
        ("jangada_lab::run", "jangada::script::run"),
        ("jangada_lab::sim", "jangada::sim"),
    ] {
        assert_eq!(log::target_of(module), target);
    }
}

/// For a download that nobody reads for a while.
const PATIENT: &str = "--http-silence=10m";

/// Makes `http` log a warning, which it does before the client sees the end.
fn break_off_a_download(cluster: &Cluster) {
    // More than the buffers of a connection hold.
    let content = vec![0; 20 << 20];
    let stored = ask(cluster, 1, "PUT", "/v1/files/a", &[], &content).good().json();
    let mut client = RawClient::connect(cluster, 1);
    client.send(format!("GET /v1/files/a HTTP/1.1\r\nHost: {}\r\n\r\n", cluster.http(1)));
    assert_eq!(client.line().unwrap(), "HTTP/1.1 200 OK\r\n");
    let mut other = RawClient::connect(cluster, 1);
    other.ask("DELETE", "/v1/files/a", &[], b"").good();
    // A deleted file is kept for its reader, but only among the 1024 that were read last.
    let paths = || (0..1024).map(|number| format!("/v1/files/{number}"));
    paths().for_each(|path| drop(other.ask("PUT", &path, &[], b"ab").good()));
    // Whoever has read a part of a file may come back for the rest.
    let part = ["Range: bytes=0-0"];
    paths().for_each(|path| drop(other.ask("GET", &path, &part, b"").good()));
    let version = format!("/v1/files/a/stat?at={}", stored["index"]);
    until("no snapshot holds it as an earlier version", || {
        other.ask("PUT", "/v1/files/0", &[], b"").good();
        other.ask("POST", "/v1/cluster/snapshot", &[], b"").good();
        (other.ask("GET", &version, &[], b"").status != 200).then_some(())
    });
    assert!(client.take(content.len()).is_none());
}

#[test]
fn http_is_selected_without_the_daemon() {
    let cluster = start(1, &["--log-format=json", PATIENT, "--log=jangada::http=debug"]);
    break_off_a_download(&cluster);
    wait_for(&cluster, "warn jangada::http::");
    assert!(logged(&cluster).iter().all(|it| it.contains(" jangada::http::")));
}

#[test]
fn the_daemon_is_selected_without_http() {
    let cluster = start(1, &["--log-format=json", PATIENT, "--log=jangada::daemon=debug"]);
    break_off_a_download(&cluster);
    wait_for(&cluster, "info jangada::daemon::");
    let logged = logged(&cluster);
    assert!(logged.iter().all(|it| it.contains(" jangada::daemon::") && !it.contains("http")));
}

/// S2 asks in vain for the chunks of its snapshot, and says so.
const CORRUPTED_SNAPSHOT: &str = "\
servers 3
disks simulated
load notes.txt
snapshot all
wait 1s
crash 2
disk-rot 2
partition 2 | 1,3
recover 2
wait 5s
";

#[test]
fn the_other_commands_take_the_same_filters() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("notes.txt"), [b'x'; 5000]).unwrap();
    std::fs::write(folder.path().join("rot.jangada"), CORRUPTED_SNAPSHOT).unwrap();
    for (variable, flag, is_shown) in [
        ("", None, false),
        ("jangada=info", None, true),
        ("jangada::actors=info", None, true),
        ("warn,jangada::actors::server=debug", None, true),
        ("jangada::actors::server=warn", None, false),
        ("jangada::net=debug", None, false),
        ("info,jangada::actors::server=off", None, false),
        ("off", Some("--log=jangada::actors::server=info"), true),
        ("info", Some("--log=jangada::daemon=info"), false),
    ] {
        let mut command = jangada(&["run", "rot.jangada"]);
        let output = command.args(flag).env("RUST_LOG", variable).current_dir(&folder).output();
        let output = output.unwrap();
        let log = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{log}");
        let line = log.lines().find(|line| line.ends_with("It asks the other servers for it"));
        assert_eq!(line.is_some(), is_shown, "RUST_LOG={variable} {flag:?}: {log}");
        assert!(line.is_none_or(|it| it.contains(" INFO  jangada::actors::server::")), "{log}");
    }
}
