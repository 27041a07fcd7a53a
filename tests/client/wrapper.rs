//! These tests cover `jangada lock`, which runs a command under a lock, and what becomes of that
//! command's processes.

use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;

use crate::fake_servers::nobody;
use crate::helpers::{all_endpoints, http, run_anywhere};
use crate::holders::{
    FAMILY, Holder, answered, assert_succeeded_by_another, jangada, until_waiting,
};
use crate::process::{Cluster, send_signal, shell, skip, until};

#[test]
fn the_command_has_the_input_and_the_token_and_gives_its_status() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    // Each needs the one before to have released the lock.
    let lock = |command: &[&str]| {
        let arguments = ["lock", "a", "--ttl", "1h", "--wait", "0s", "--"];
        run_anywhere(&endpoints, &[&arguments, command].concat(), b"input\n")
    };
    let done = lock(&["sh", "-c", "cat; echo $JANGADA_LOCK; exit 7"]);
    assert_eq!((done.code, done.error.as_str()), (7, ""));
    let token = done.text().trim_end().strip_prefix("input\n");
    assert!(token.unwrap().parse::<jangada::files::LockToken>().is_ok(), "{done:?}");
    assert_eq!(lock(&["sh", "-c", "kill -USR1 $$"]).code, 128 + 10);
    let missing = lock(&["no-such-command"]);
    assert!(missing.code == 127 && missing.error.contains("`no-such-command`"), "{missing:?}");
    assert_eq!(lock(&["/dev/null"]).code, 126);
    let program = env!("CARGO_BIN_EXE_jangada");
    assert!(lock(&[program, "stat", "a"]).good().text().contains("ttl       3600s\n"));
    let inner = lock(&[program, "lock", "a", "--wait", "100ms", "--", "true"]);
    assert!(inner.code == 124 && inner.error.contains("held by `process "), "{inner:?}");
}

#[test]
fn invalid_arguments_are_explained() {
    for (arguments, code, message) in [
        ("lock a --ttl 10 -- true", 2, "needs a unit"),
        ("lock a --ttl 500ms -- true", 2, "from 1 s to 24 h"),
        ("lock a --wait soon -- true", 2, "not a duration"),
        ("lock a/../b -- true", 2, "name is not valid"),
        ("lock a", 2, "<COMMAND>"),
        ("elect a", 2, "<VALUE>"),
        ("elect a b --observe", 2, "cannot be used with"),
        ("announce /a b", 2, "name is not valid"),
        (&format!("announce a {}", "x".repeat(4097)), 2, "the limit is 4096"),
        ("rm a --if-lock=", 2, "a lock's token is"),
        ("lock a --wait 0s -- true", 125, "refused"),
        ("lock a --wait 1s -- true", 125, "refused"),
    ] {
        let done = jangada(&nobody(), arguments);
        assert!(done.code == code && done.error.contains(message), "{arguments}: {done:?}");
    }
}

#[test]
fn trap_80_the_command_does_not_outlive_its_wrapper() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    for signal in ["KILL", "STOP"] {
        let mut wrapper = Holder::start(&endpoints, &format!("lock a --ttl 3s -- {FAMILY}"));
        let processes = wrapper.line(0);
        wrapper.signal(signal);
        assert_succeeded_by_another(&endpoints, &processes);
        if signal == "STOP" {
            wrapper.signal("CONT");
            wrapper.assert_exits(123, "the lock `a` is lost");
        }
    }
}

#[test]
fn what_the_command_leaves_behind_ends_before_the_release() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let command = FAMILY.replace("; wait", "");
    let mut wrapper = Holder::start(&endpoints, &format!("lock a --ttl 5s -- {command}"));
    assert_succeeded_by_another(&endpoints, &wrapper.line(0));
    wrapper.assert_exits(0, "");
    // It would have six minutes.
    let mut wrapper = Holder::start(&endpoints, &format!("lock a --ttl 1h -- {command}"));
    let processes = wrapper.line(0);
    let command = format!("/proc/{}", processes.split(' ').next().unwrap());
    until("the command ends", || (!std::path::Path::new(&command).exists()).then_some(()));
    wrapper.signal("TERM");
    wrapper.assert_exits(0, "");
    assert_succeeded_by_another(&endpoints, &processes);
}

#[test]
fn the_job_does_not_outlive_its_watchdog() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let command = FAMILY.replace("echo $$", "echo $PPID; cat /proc/$PPID/comm; echo $$");
    let mut wrapper = Holder::start(&endpoints, &format!("lock a --ttl 1h -- {command}"));
    let processes = wrapper.line(2);
    assert!(!wrapper.line(1).contains("jangada"), "`pkill jangada` would kill the watchdog, too");
    send_signal(wrapper.line(0).parse().unwrap(), "KILL");
    assert_succeeded_by_another(&endpoints, &processes);
    wrapper.assert_exits(128 + 9, "");
}

/// The watchdog may be hit before or after it has reported the start. Both must end alike.
#[test]
fn the_job_does_not_outlive_a_watchdog_that_is_hit_at_its_start() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    for (signal, code) in [("KILL", 128 + 9), ("KILL", 128 + 9), ("STOP", 0)] {
        let command = format!("sh -c 'sleep 600 & echo $!; kill -{signal} $PPID'");
        let mut wrapper = Holder::start(&endpoints, &format!("lock a --ttl 6s -- {command}"));
        assert_succeeded_by_another(&endpoints, &wrapper.line(0));
        wrapper.assert_exits(code, "");
    }
}

#[test]
fn a_daemon_of_the_job_may_end_cleanly_and_an_earlier_child_of_the_wrapper_is_spared() {
    let cluster = Cluster::insecure(1);
    let daemon = r#"sleep 600 & trap \"echo cleanly >&3; exit\" TERM; echo; wait"#;
    let command = format!(r#"sh -c 'exec 3>&1; (setsid sh -c "{daemon}" &) | read ready'"#);
    let arguments = format!("lock a --ttl 1h -- {command}");
    let earlier = "sleep 600 & echo $!; exec";
    let mut wrapper = Holder::start_by(earlier, &all_endpoints(&cluster), &arguments);
    wrapper.assert_exits(0, "");
    assert_eq!(wrapper.lines()[1..], ["cleanly"]);
    let status = std::fs::read_to_string(format!("/proc/{}/status", wrapper.line(0))).unwrap();
    send_signal(wrapper.line(0).parse().unwrap(), "KILL");
    assert!(!status.contains("zombie"), "{status}");
}

/// As under `sudo`, a step belongs to a user whom the wrapper may not signal.
#[test]
fn the_lock_is_kept_for_a_process_that_cannot_be_killed() {
    if !rustix::process::geteuid().is_root() {
        return skip::because("only root can start a process as another user");
    }
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let step = r#"setpriv --reuid 65534 sh -c "echo \$\$; exec sleep 600""#;
    let arguments = format!("lock a --ttl 3s -- sh -c '({step} &) | head -1'");
    let powerless = "exec setpriv --bounding-set -kill --inh-caps -kill";
    let mut wrapper = Holder::start_by(powerless, &endpoints, &arguments);
    let step = wrapper.line(0);
    wrapper.until_it_says(&format!("process {step} (`sleep`) of the job has survived"));
    assert_eq!(jangada(&endpoints, "lock a --wait 0s -- true").code, 124);
    send_signal(step.parse().unwrap(), "KILL");
    wrapper.assert_exits(0, "");
}

#[test]
fn all_commands_wait_for_a_cluster_that_is_down() {
    let mut cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let mistyped = endpoints.replace("http:", "https:");
    Holder::start(&mistyped, "lock a -- true").assert_exits(125, "does not speak TLS");
    cluster.kill(1);
    let waiters = [
        ("lock a -- echo locked", "locked"),
        ("lock b --wait 1h -- echo locked", "locked"),
        ("elect master ada --ttl 1h -o json", "\"token\""),
        ("elect master --observe", "ada"),
        ("announce here I --ttl 1h -o json", "\"token\""),
    ]
    .map(|(arguments, output)| (Holder::start(&endpoints, arguments), output));
    for (waiter, _) in &waiters {
        waiter.until_it_says("waiting for the cluster");
    }
    cluster.serve(1, &[]);
    for (waiter, output) in &waiters {
        assert!(waiter.line(0).contains(output), "{:?}", waiter.lines());
    }
}

#[test]
fn trap_80_signals_are_not_lost() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let script = "for s in HUP INT QUIT USR1 USR2; do trap \"echo $s\" $s; done; \
                  trap \"exit 9\" TERM; echo ready; while :; do sleep 600 & wait; done";
    let mut wrapper = Holder::start(&endpoints, &format!("lock a --ttl 1h -- sh -c '{script}'"));
    wrapper.line(0);
    for (number, signal) in ["HUP", "INT", "QUIT", "USR1", "USR2"].into_iter().enumerate() {
        wrapper.signal(signal);
        assert_eq!(wrapper.line(number + 1), signal);
    }
    for (signal, number) in [("INT", 2), ("TERM", 15)] {
        // The holder watches its lock.
        until_waiting(&cluster, 1);
        let mut waiter = Holder::start(&endpoints, "lock a --ttl 1h -- true");
        until_waiting(&cluster, 2);
        waiter.signal(signal);
        assert_eq!(waiter.end().0.signal(), Some(number));
    }
    until_waiting(&cluster, 1);
    wrapper.signal("TERM");
    wrapper.assert_exits(9, "");
    jangada(&endpoints, "lock a --wait 0s -- true").good();
}

#[test]
fn trap_81_the_holder_does_not_miss_the_deletion_of_its_lock() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let mut wrapper = Holder::start(&endpoints, &format!("lock a --ttl 1h -- {FAMILY}"));
    let processes = wrapper.line(0);
    until_waiting(&cluster, 1);
    jangada(&endpoints, "rm a").good();
    wrapper.assert_exits(123, "was deleted");
    assert_eq!(answered(&cluster, 1, "holder", "4xx"), 1, "it has not waited for a renewal");
    assert_succeeded_by_another(&endpoints, &processes);
}

/// The holder knows only the leader, which hangs while the others go on.
#[test]
fn trap_79_the_holder_does_not_learn_too_late_that_it_has_lost_the_lock() {
    let cluster = Cluster::insecure(3);
    let leader = cluster.leader();
    let others: Vec<_> = (1..=3).filter(|id| *id != leader).map(|id| http(&cluster, id)).collect();
    let mut wrapper =
        Holder::start(&http(&cluster, leader), &format!("lock a --ttl 3s -- {FAMILY}"));
    let processes = wrapper.line(0);
    cluster.signal(leader, "STOP");
    assert_succeeded_by_another(&others.join(","), &processes);
    wrapper.assert_exits(123, "no renewal was confirmed in time");
}

#[test]
fn trap_77_a_leader_without_a_majority_confirms_no_renewal() {
    let cluster = Cluster::insecure(3);
    let leader = cluster.leader();
    let mut wrapper =
        Holder::start(&http(&cluster, leader), &format!("lock a --ttl 3s -- {FAMILY}"));
    wrapper.line(0);
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.signal(id, "STOP");
    }
    wrapper.assert_exits(123, "no renewal was confirmed in time");
}

/// A shell with job control, at the terminal that `script` makes.
#[test]
fn the_command_can_use_the_terminal_and_be_suspended() {
    if skip::without("script") {
        return;
    }
    let cluster = Cluster::insecure(1);
    let folder = tempfile::tempdir().unwrap();
    let session = r#"
        set -m
        jangada lock a --ttl 1h -- sh -c 'read a; echo "first $a"; read b; echo "second $b"'
        echo "suspended $?"
        fg
        set +m
        jangada lock a --ttl 1h -- sh -c 'read c; echo "third $c"'
        read d; echo "fourth $d"
    "#;
    std::fs::write(folder.path().join("session"), session).unwrap();
    let script = "exec env --default-signal script -qec 'bash session' /dev/null > screen";
    let mut terminal = shell(script, folder.path());
    terminal.env("JANGADA_ENDPOINTS", all_endpoints(&cluster)).stdin(Stdio::piped());
    let mut terminal = terminal.spawn().unwrap();
    let screen = || std::fs::read_to_string(folder.path().join("screen")).ok();
    for (keys, shown) in [
        ("1\n", "first 1"),
        ("\x1a", "suspended 148"),
        ("2\n", "second 2"),
        ("3\n", "third 3"),
        ("4\n", "fourth 4"),
    ] {
        terminal.stdin.as_ref().unwrap().write_all(keys.as_bytes()).unwrap();
        until(shown, || screen().filter(|screen| screen.contains(shown)));
    }
    assert!(terminal.wait().unwrap().success());
}

#[test]
fn the_wrapper_may_be_in_a_process_group_from_outside_its_namespace() {
    let unshare = "unshare --map-root-user --pid --mount-proc --kill-child";
    if !shell(&format!("{unshare} true"), ".".as_ref()).status().unwrap().success() {
        return skip::because("this needs namespaces");
    }
    let cluster = Cluster::insecure(1);
    Holder::start_by(unshare, &all_endpoints(&cluster), "lock a -- true").assert_exits(0, "");
}
