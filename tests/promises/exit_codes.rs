//! These tests check the exit codes that no other test pins. `tests/daemon` has those of the
//! servers, `tests/client` those of the file commands, `tests/cli` and `tests/why` most of the
//! others.

use std::process::Command;

use crate::process::{Cluster, jangada, reserve_port, run, shell, until};

#[test]
fn exit_codes_of_the_tools_stay() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("calm.jangada"), "servers 3\nwait leader\n").unwrap();
    let closed_port = reserve_port(0).unwrap();
    let closed_address = closed_port.local_addr().unwrap().as_socket().unwrap();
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
        ("lesson list", 0),
        ("lesson no-such-lesson", 2),
        ("grade new-leader missing", 1),
        ("grade no-such-lesson calm.jangada", 2),
        ("adopt missing --machine bank", 3),
        ("exercise new python new", 0),
        ("exercise new cobol other", 2),
        ("exercise create go other --solved kv", 0),
        (&format!("ready --endpoints http://{closed_address}"), 1),
        ("archive ls", 2),
        ("archive verify", 2),
        ("cluster create a,b,c --dir calm.jangada", 1),
    ] {
        let arguments: Vec<_> = command.split(' ').collect();
        let output = jangada(&arguments).current_dir(&folder).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{command}: {output:?}");
    }
}

#[test]
fn exit_codes_of_the_client_commands_stay() {
    let cluster = Cluster::alone(&[]);
    std::fs::write(cluster.path("text"), "text").unwrap();
    for (command, code) in [
        ("put text a", 0),
        ("cp a b", 0),
        ("cp missing b", 3),
        ("cp a b --no-replace", 5),
        ("sync missing stored", 2),
        ("uploads --abort", 0),
        ("limits --files 2", 0),
        ("put text c", 4),
        ("limits --files 9", 0),
        ("lock job -- true", 0),
        ("lock job -- false", 1),
        ("lock job --ttl 0s -- true", 2),
        ("lock job -- jangada lock job --wait 0s -- true", 124),
        ("lock a --wait 0s -- true", 125),
        ("lock job -- ./text", 126),
        ("lock job -- ./missing", 127),
        ("key revoke missing", 3),
        ("token list", 0),
        ("token revoke missing", 3),
        ("du", 0),
        ("tag a kind=draft", 0),
        ("tag missing kind=draft", 3),
        ("bucket create box", 0),
        ("bucket list", 0),
        ("bucket delete box", 0),
        ("bucket delete box", 3),
        ("bucket show box", 3),
        ("archive now", 5),
        ("unlock not-a-token", 2),
        ("ready", 0),
        ("upgrade", 0),
        ("upgrade --raise --to 1", 5),
    ] {
        let mut shell = shell(&format!("jangada {command}"), &cluster.path(""));
        let output = shell.env("JANGADA_ENDPOINTS", cluster.http(1)).output().unwrap();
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
