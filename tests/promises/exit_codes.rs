//! The exit codes that no other test pins. `tests/daemon` has those of the servers, `tests/client`
//! those of the file commands, `tests/cli` and `tests/why` most of the others.

use std::process::Command;

use crate::process::{Cluster, jangada, run, until};

#[test]
fn exit_codes_of_the_tools_stay() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("calm.jangada"), "servers 3\nwait leader\n").unwrap();
    for (command, code) in [
        ("--version", 0),
        ("no-such-command", 2),
        ("--no-such-flag", 2),
        ("explore --servers 1", 0),
        ("explore --states 10", 1),
        ("explore --servers 0", 2),
        ("why no-leader --scenario calm.jangada", 1),
        ("why no-leader --scenario missing.jangada", 2),
        ("sim --seeds 0..0 --json missing/report.json", 2),
        ("log verify missing", 2),
        ("log dump missing", 2),
        ("man calm.jangada/pages", 1),
        ("config show", 2),
    ] {
        let arguments: Vec<_> = command.split(' ').collect();
        let output = jangada(&arguments).current_dir(&folder).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{command}: {output:?}");
    }
}

#[test]
fn a_local_file_that_cannot_be_read_is_exit_code_1() {
    let cluster = Cluster::alone(&[]);
    let (missing, endpoint) = (cluster.path("missing"), format!("http://{}", cluster.http(1)));
    let (code, _, error) = run(&["put", missing.to_str().unwrap(), "--endpoints", &endpoint]);
    assert_eq!(code, 1, "{error}");
}

#[test]
fn a_server_that_a_signal_ends_at_once_exits_with_128_and_its_number() {
    let mut cluster = Cluster::insecure(1);
    cluster.kill(1);
    // Nobody writes to it, so the server hangs while it starts.
    let tokens = cluster.path("tokens");
    assert!(Command::new("mkfifo").arg(&tokens).status().unwrap().success());
    cluster.spawn(1, &["--tokens", tokens.to_str().unwrap()]);
    until("it starts", || (cluster.log(1).matches("S1 starts").count() == 2).then_some(()));
    cluster.signal(1, "TERM");
    assert_eq!(cluster.wait(1).0.code(), Some(143), "{}", cluster.log(1));
}
