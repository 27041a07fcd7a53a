//! A scenario has the same verdict in virtual time, in real time, and on separate processes.
//! `scripts/check scenarios` runs the examples in these three ways.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

/// Runs a scenario. Returns its exit code, its standard output and its standard error.
fn run(file: &Path, more: &[&str]) -> (i32, String, String) {
    let file = file.to_str().unwrap();
    crate::process::run(&[&["run"], more, &[file]].concat())
}

/// Runs a scenario in all three modes.
fn run_in_every_mode(text: &str) -> [(i32, String, String); 3] {
    let folder = scenario(text);
    let file = folder.path().join("it.jangada");
    let cluster = folder.path().join("cluster");
    let processes = ["--cluster", cluster.to_str().unwrap()];
    [run(&file, &[]), run(&file, &["--real"]), run(&file, &processes)]
}

fn assert_passes_in_every_mode(text: &str) {
    for (code, said, complained) in run_in_every_mode(text) {
        assert_eq!(code, 0, "{said}{complained}");
    }
}

fn scenario(text: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("it.jangada"), text).unwrap();
    folder
}

/// A paused server has not stopped: it continues where it was.
#[test]
fn paused_leader_is_replaced() {
    assert_passes_in_every_mode(
        "servers 3\nwait leader\nload it.jangada as f\nlet old = leader\npause $old\n\
         expect leader within 20s\nappend f more\nresume $old\n\
         expect role $old follower within 20s\nexpect caught-up all within 20s\n\
         expect files equal within 20s\nexpect linearizable\n",
    );
}

/// Holders wait, renew and fence over the native port as in a sandbox. The lock that must last has
/// time for a busy machine.
#[test]
fn stalled_holder_is_fenced_off() {
    assert_passes_in_every_mode(
        "servers 3\nwait leader\nlock p as ada ttl 1s wait 60s\nstall ada\n\
         lock p as bob ttl 1h wait 60s\ncrash leader\nexpect leader within 20s\n\
         if-lock p as bob write f bob\nexpect refused because 'is not held' if-lock p as ada write f ada\n\
         wake ada\nexpect lost p as ada within 20s\nelect p as cy ttl 1h\nunlock p as bob\n\
         expect holder p cy within 20s\nexpect content f bob\nexpect linearizable\n",
    );
}

/// Paused followers are still followers. When they resume, links that were repaired meanwhile work.
#[test]
fn paused_followers_catch_up() {
    assert_passes_in_every_mode(
        "servers 3\nwait leader\nload it.jangada as f\nlet one = follower\ncut $one -> all\n\
         pause followers\nheal\nelection-timeout 1s..2s\nresume followers\nappend f more\n\
         expect caught-up all within 20s\ntry transfer $one\nexpect leader $one within 20s\n",
    );
}

/// If one of the named servers cannot campaign, none of them does; `all` means those that can.
#[test]
fn paused_server_cannot_campaign() {
    assert_passes_in_every_mode(
        "servers 3\nwait leader\nload it.jangada as f\nexpect caught-up all within 20s\n\
         election-timeout 1s..2s\ntry transfer 1\nexpect leader 1 within 20s\npause 3\n\
         try timeout 2,3\nwait 500ms\nexpect leader 1\n\
         timeout all\nexpect leader within 20s\nresume 3\n",
    );
}

/// Nobody calls a server that has crashed. It starts again, also with timings that its settings
/// would not allow.
#[test]
fn crashed_cluster_recovers() {
    assert_passes_in_every_mode(
        "servers 3\nwait leader\nload it.jangada as f\nelection-timeout 1s..2s\n\
         heartbeat 600ms\ncrash all\n\
         expect refused because \"0 of 3 servers are up\" append f more\n\
         recover all\nexpect leader within 20s\nappend f more\n",
    );
}

/// A partition does not concern servers that are added later: here, only the new one has links to
/// both others.
#[test]
fn new_server_is_not_partitioned() {
    assert_passes_in_every_mode(
        "servers 3\nwait leader\nlet old = leader\npartition $old\n\
         expect role $old candidate within 20s\nexpect leader within 20s\n\
         add 4\nwait members 1,2,3,4\nexpect caught-up 4 within 20s\n\
         crash leader\nexpect leader within 20s\n",
    );
}

/// While the leader is paused, no other server is asked to change the members.
#[test]
fn paused_leader_takes_no_orders() {
    let text = "servers 3\nwait leader\nelection-timeout 20s..30s\npause leader\nadd 4\n";
    for (code, _, complained) in run_in_every_mode(text) {
        assert!(code == 1 && complained.contains(" is paused; use `resume "), "{complained}");
    }
}

/// The cluster refuses a number that no server can have, and nothing is left of it.
#[test]
fn refused_member_is_not_created() {
    let text = "servers 1\nwait leader\ntry add 100\nrecover 100\n";
    for (code, _, complained) in run_in_every_mode(text) {
        assert!(code == 1 && complained.contains("there is no S100: "), "{complained}");
    }
}

/// Orders about links, or about the followers, succeed even if there are none.
#[test]
fn orders_without_links_or_followers() {
    assert_passes_in_every_mode(
        "servers 1\nwait leader\npartition leader | followers\npartition followers\n\
         cut leader <-> followers\napply followers stall\nloss 10%\nload it.jangada as f\n",
    );
}

/// An expectation that does not hold fails in every mode, at the same line.
#[test]
fn failed_expectation_fails_in_every_mode() {
    let text = "servers 3\nwait leader\nlet a = leader\nexpect role $a dead\n";
    for (code, said, complained) in run_in_every_mode(text) {
        assert_eq!((code, said.as_str()), (1, ""), "{complained}");
        let place = "it.jangada:4: expect role ";
        assert!(complained.contains(place) && complained.contains(" is leader in term "));
    }
}

/// Orders that processes do not support are reported before anything starts.
#[test]
fn rejects_orders_unsupported_by_processes() {
    let folder = scenario("servers 3\nwait leader\nclock-rate 1 2\ndisk-full 2\n");
    let cluster = folder.path().join("cluster");
    let file = folder.path().join("it.jangada");
    let (code, said, complained) = run(&file, &["--cluster", cluster.to_str().unwrap()]);
    assert_eq!((code, said.as_str()), (2, ""));
    assert!(complained.contains("it.jangada:3: not for a cluster of processes"), "{complained}");
    assert!(complained.contains("it.jangada:4: not for a cluster of processes"), "{complained}");
    assert!(!cluster.exists());
}

/// An existing directory is never taken for a new cluster.
#[test]
fn refuses_existing_cluster_directory() {
    let folder = scenario("servers 1\n");
    let cluster = folder.path().join("cluster");
    fs::create_dir_all(cluster.join("it")).unwrap();
    let file = folder.path().join("it.jangada");
    let (code, _, complained) = run(&file, &["--cluster", cluster.to_str().unwrap()]);
    assert_eq!(code, 1);
    assert!(complained.contains("already exists"), "{complained}");
}
