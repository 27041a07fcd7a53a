//! These tests cover elections, presence and fenced changes, and the guards behind them.

use std::io::Write;
use std::net::TcpStream;
use std::os::unix::process::ExitStatusExt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use jangada::actors::Loss;
use jangada::client::{Backup, Client, Error, Options, run};

use crate::fake_servers::{answer_of, lossy, refuse, server, stream};
use crate::helpers::{all_endpoints, http};
use crate::holders::{Holder, answered, jangada, until_waiting};
use crate::process::{Cluster, PATIENCE, until};

const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn trap_75_a_paused_holder_cannot_write() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let saved = cluster.path("saved").display().to_string();
    for arguments in ["put - d/a", "put - d/b", &format!("backup {saved}"), "rm d/b"] {
        jangada(&endpoints, arguments).good();
    }
    let mut paused = Holder::start(&endpoints, "elect master one --ttl 1s");
    let old = paused.line(0);
    paused.signal("STOP");
    let next = Holder::start(&endpoints, "elect master two --ttl 1h");
    let new = next.line(0);
    let restore = format!("restore {saved}");
    for change in [
        &restore,
        "put - d/c",
        "append - d/a",
        "mv d/a d/b --replace",
        "mv d/ e/",
        "rm e/b",
        "rm -r e",
    ] {
        let files = jangada(&endpoints, "ls").out;
        let refused = jangada(&endpoints, &format!("{change} --if-lock {old}"));
        assert!(
            refused.code == 5 && refused.error.contains("is not held"),
            "{change}: {refused:?}"
        );
        assert_eq!(jangada(&endpoints, "ls").out, files, "{change}");
        jangada(&endpoints, &format!("{change} --if-lock {new}")).good();
    }
    paused.signal("CONT");
    paused.assert_exits(123, "is lost");
}

/// The lock is granted to a waiter that is stopped, and has expired when it reads the answer.
#[test]
fn trap_76_a_waiter_does_not_get_a_lock_whose_time_is_over() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let first = Holder::start(&endpoints, "elect a first --ttl 1h");
    first.line(0);
    until_waiting(&cluster, 1);
    let waiter = Holder::start(&endpoints, "elect a waiter --ttl 2s");
    until_waiting(&cluster, 2);
    waiter.signal("STOP");
    first.signal("TERM");
    until("the waiter has it", || (answered(&cluster, 1, "lock", "2xx") == 2).then_some(()));
    let third = Holder::start(&endpoints, "elect a third --ttl 1h");
    let index = |token: String| token.split_once('@').unwrap().0.parse::<u64>().unwrap();
    let between = index(third.line(0));
    waiter.signal("CONT");
    third.signal("TERM");
    assert!(index(waiter.line(0)) > between);
}

#[test]
fn trap_78_the_lock_of_a_dead_holder_expires_while_leaders_come_and_go() {
    let cluster = Cluster::insecure(3);
    let endpoints = all_endpoints(&cluster);
    Holder::start(&endpoints, "elect a dead --ttl 3s").line(0);
    until("it expires", || {
        let leader = cluster.leader();
        cluster.transfer_leadership(leader, leader % 3 + 1);
        (jangada(&endpoints, "stat a").code == 3).then_some(())
    });
}

#[test]
fn trap_82_a_lost_answer_does_not_leave_a_client_waiting_for_itself() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    jangada(&lossy(&endpoints, 2), "lock a --ttl 1h --wait 20s -- true").good();
    assert_eq!(answered(&cluster, 1, "lock", "2xx"), 3);
    assert_eq!(jangada(&endpoints, "ls").good().text(), "");
}

#[test]
fn trap_82_holders_and_waiters_go_on_when_their_server_hangs_or_dies() {
    let mut cluster = Cluster::insecure(3);
    let endpoints = all_endpoints(&cluster);
    let mut holder = Holder::start(&endpoints, "elect a one --ttl 6s");
    let token = holder.line(0);
    until_waiting(&cluster, 1);
    let waiter = Holder::start(&endpoints, "elect a two");
    until_waiting(&cluster, 2);
    cluster.signal(1, "STOP");
    let renewals = |cluster: &Cluster, at: &[u64]| -> u64 {
        at.iter().map(|id| answered(cluster, *id, "renew", "2xx")).sum()
    };
    until("it renews elsewhere", || (renewals(&cluster, &[2, 3]) >= 2).then_some(()));
    cluster.signal(1, "CONT");
    cluster.leader();
    cluster.kill(2);
    let before = renewals(&cluster, &[1, 3]);
    until("it renews elsewhere", || (renewals(&cluster, &[1, 3]) >= before + 2).then_some(()));
    jangada(&endpoints, &format!("put - b --if-lock {token}")).good();
    assert!(waiter.lines().is_empty());
    holder.signal("TERM");
    assert_eq!(holder.end().0.signal(), Some(15));
    waiter.line(0);
}

#[test]
fn trap_83_a_restore_brings_back_no_lock_and_no_token() {
    let old = Cluster::insecure(1);
    let new = Cluster::insecure(1);
    let saved = old.path("saved").display().to_string();
    let old = &all_endpoints(&old);
    let new = &all_endpoints(&new);
    jangada(old, "put - file").good();
    let holder = Holder::start(old, "elect a one --ttl 1h");
    let token = holder.line(0);
    jangada(old, &format!("backup {saved}")).good();
    jangada(new, &format!("restore {saved}")).good();
    assert_eq!(jangada(new, "ls --names").good().text(), "file\n");
    let successor = Holder::start(new, "elect a two --ttl 1h");
    // The old cluster's token with the very index of the new one.
    let new_token = successor.line(0);
    let twin =
        format!("{}@{}", new_token.split('@').next().unwrap(), token.split('@').nth(1).unwrap());
    assert_eq!(jangada(new, &format!("rm file --if-lock {twin}")).code, 5);
}

/// The backup learns of them only from the changes between two pages of its list.
#[test]
fn a_backup_leaves_out_locks_that_are_taken_meanwhile() {
    let cluster = Cluster::alone(&[]);
    let real = http(&cluster, 1);
    let saved = cluster.path("saved");
    for name in ["m", "n"] {
        jangada(&real, &format!("put - {name}")).good();
    }
    let behind = real.clone();
    let mut is_deleted = false;
    let proxy = server(move |client, request| {
        let request = String::from_utf8_lossy(request).replace("limit=500", "limit=1");
        let meanwhile = |change: &str| {
            let head = format!("{change} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n");
            assert!(answer_of(&behind, head.as_bytes()).starts_with(b"HTTP/1.1 20"));
        };
        if request.contains("/v1/watch") {
            return stream(&behind, request.as_bytes(), client);
        }
        if request.contains("/b/stat ") && !std::mem::replace(&mut is_deleted, true) {
            meanwhile("DELETE /v1/files/b");
        }
        if request.contains("after=m") {
            let changes = ["PUT /v1/locks/a?ttl=1h", "PUT /v1/locks/b?ttl=1h", "PUT /v1/files/c"];
            for change in changes {
                meanwhile(change);
            }
        }
        client.write_all(&answer_of(&behind, request.as_bytes())).unwrap();
    });
    // With a second endpoint, the backup would go there while the proxy waits for a slow disk.
    jangada(&proxy, &format!("backup {}", saved.display())).good();
    let manifest = std::fs::read(saved.join("manifest.json")).unwrap();
    let manifest: Backup = serde_json::from_slice(&manifest).unwrap();
    assert_eq!(manifest.files.iter().map(|it| &it.name).collect::<Vec<_>>(), ["c", "m", "n"]);
}

/// As the first release does, it refuses unknown parameters and paths, and ignores unknown headers.
#[test]
fn an_older_server_cannot_ignore_a_fence() {
    let older = server(|client, request| match String::from_utf8_lossy(request).lines().next() {
        Some(line) if line.contains("/v1/lock") => refuse(client, 404, "no_such_route"),
        Some(line) if line.contains("fenced=true") => refuse(client, 400, "bad_parameter"),
        Some(line) if line.starts_with("GET /v1/files?") => refuse(client, 403, "forbidden"),
        _ => refuse(client, 500, "the_change_was_made"),
    });
    let token = format!("7@{}", uuid::Uuid::nil());
    for change in ["put - a", "put - a/stat", "append - a", "mv a b", "mv a/ b/", "rm a"] {
        let refused = jangada(&older, &format!("{change} --if-lock {token}"));
        assert!(refused.error.contains("bad_parameter"), "{change}: {refused:?}");
    }
    let refused = jangada(&older, "lock a -- true");
    assert!(refused.code == 125 && refused.error.contains("upgrade it"), "{refused:?}");
}

#[test]
fn an_observer_prints_each_master() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let observer = Holder::start(&endpoints, "elect a --observe");
    for (number, (value, shown)) in
        [("one", "one"), ("one", "one"), ("$'2\\n\\e'", "2\\n\\u{1b}")].into_iter().enumerate()
    {
        let mut master = Holder::start(&endpoints, &format!("elect a {value} --ttl 1h"));
        assert_eq!(observer.line(number), shown);
        master.line(0);
        master.signal("TERM");
        master.end();
    }
    assert_eq!(observer.lines().len(), 3);
}

#[test]
fn a_program_is_present_as_long_as_it_runs() {
    let mut cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let is = |value: &str| {
        until(value, || (jangada(&endpoints, "cat group/a").text() == value).then_some(()));
    };
    let first = Holder::start(&endpoints, "announce group/a first --ttl 2s");
    is("first");
    let second = Holder::start(&endpoints, "announce group/a second --ttl 1h");
    is("second");
    second.signal("TERM");
    is("first");
    cluster.kill(1);
    cluster.serve(1, &[]);
    jangada(&endpoints, "rm group/a");
    is("first");
    drop(first);
    is("");
}

#[test]
fn guards_tell_of_their_loss_and_release_when_dropped() {
    let cluster = Cluster::alone(&[]);
    let endpoints = vec![http(&cluster, 1).parse().unwrap()];
    run(async {
        let client = Client::new(Options { endpoints, ..Options::default() }).unwrap();
        let first = client.announce("group/a", "first", HOUR).await.unwrap();
        let second = client.announce("group/a", "second", HOUR).await.unwrap();
        assert_eq!(first.lost().await, Loss::Gone);
        assert!(!first.is_held() && second.is_held());
        client.lock("group/b", "abandoned", HOUR, Duration::ZERO).await.unwrap().abandon();
        drop(second);
        let _third = client.lock("group/a", "third", HOUR, PATIENCE).await.unwrap();
        let group = client.holders("group/").await.unwrap();
        assert_eq!(group.iter().map(|it| &it.value).collect::<Vec<_>>(), ["third", "abandoned"]);
        assert_eq!(client.holder("nobody's").await.unwrap(), None);
        let inner = client.if_lock(first.token()).lock("c", "", HOUR, Duration::ZERO).await;
        assert_eq!(inner.unwrap_err().code(), "lock_lost");
    });
}

#[test]
fn a_lock_that_was_granted_but_cannot_be_confirmed_has_an_unknown_outcome() {
    let cluster = Cluster::insecure(1);
    let ttl = Duration::from_secs(1);
    let real = http(&cluster, cluster.leader());
    let proxy = server(move |client, request| {
        if request.starts_with(b"POST /v1/lock/renew") {
            return refuse(client, 503, "no_leader");
        }
        let answer = answer_of(&real, request);
        // A grant that comes so late has to be confirmed by a renewal.
        std::thread::sleep(ttl / 2);
        let _ = client.write_all(&answer);
    });
    let endpoints = vec![proxy.parse().unwrap()];
    let timeout = 3 * ttl;
    let client = Client::new(Options { endpoints, timeout, ..Options::default() }).unwrap();
    let error = run(client.lock("a", "", ttl, Duration::ZERO)).unwrap_err();
    assert!(matches!(error, Error::Unknown(_)), "{error:?}");
}

/// Calls `lock` through a proxy. The first request is granted, but another holder has replaced the
/// lock by the time the grant arrives. `answer_again` answers the request that follows.
///
/// Returns the call's error, and the bytes of the first request.
fn lose_a_grant(
    cluster: &Cluster,
    answer_again: impl Fn(&mut TcpStream, &[u8]) + Send + 'static,
) -> (Error, Vec<u8>) {
    let ttl = Duration::from_secs(1);
    let real = http(cluster, cluster.leader());
    let first_request = Arc::new(OnceLock::new());
    let recorded = Arc::clone(&first_request);
    let proxy = server(move |client, request| {
        let is_acquisition = request.starts_with(b"PUT");
        if is_acquisition && recorded.set(request.to_vec()).is_err() {
            return answer_again(client, request);
        }
        let answer = answer_of(&real, request);
        if is_acquisition {
            let replacement = "PUT /v1/locks/a?replace=true&ttl=1h HTTP/1.1\r\nHost: localhost\r\n";
            answer_of(&real, format!("{replacement}Content-Length: 0\r\n\r\n").as_bytes());
            // A grant that comes so late has to be confirmed by a renewal.
            std::thread::sleep(ttl / 2);
        }
        let _ = client.write_all(&answer);
    });

    let endpoints = vec![proxy.parse().unwrap()];
    let client = Client::new(Options { endpoints, ..Options::default() }).unwrap();
    let error = run(client.lock("a", "late", ttl, Duration::ZERO)).unwrap_err();
    (error, first_request.get().unwrap().clone())
}

#[test]
fn a_delayed_attempt_takes_no_lock_after_its_caller_was_refused() {
    let cluster = Cluster::insecure(1);
    let real = http(&cluster, cluster.leader());
    let behind = real.clone();
    let (error, first_request) = lose_a_grant(&cluster, move |client, request| {
        let _ = client.write_all(&answer_of(&behind, request));
    });
    assert_eq!(error.code(), "lock_held");

    let deleted = answer_of(&real, b"DELETE /v1/files/a HTTP/1.1\r\nHost: localhost\r\n\r\n");
    assert!(deleted.starts_with(b"HTTP/1.1 2"));
    let delayed = String::from_utf8(answer_of(&real, &first_request)).unwrap();
    assert!(delayed.contains("lock_held"), "{delayed}");
}

#[test]
fn a_refusal_that_is_not_saved_leaves_a_lost_grant_in_doubt() {
    let cluster = Cluster::insecure(1);
    let (error, _) = lose_a_grant(&cluster, |client, _| refuse(client, 507, "store_full"));
    assert!(matches!(error, Error::Unknown(_)), "{error:?}");
}

#[test]
fn a_lock_can_outlast_its_command() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let exits = |arguments: &str, code, message| {
        Holder::start(&endpoints, arguments).assert_exits(code, message);
    };
    exits("lock cron --min-hold 1h -- false", 1, "");
    exits("lock cron --min-hold 1h -- true", 124, "which has finished");
    assert!(jangada(&endpoints, "stat cron").text().contains("ttl       35"));
    let killed = Holder::start(
        &endpoints,
        "lock b --min-hold 1h --ttl 5s -- sh -c 'echo; tail -f /dev/null'",
    );
    killed.line(0);
    drop(killed);
    assert!(jangada(&endpoints, "stat b.min-hold").text().contains("ttl       3600"));
    exits("lock b --wait 1m -- true", 0, "");
    exits("lock b --min-hold 1h -- true", 124, "b.min-hold");
    exits("stat cron.min-hold", 3, "");
    exits("lock a --detach", 2, "--ttl");
    let token = jangada(&endpoints, "lock a --detach --ttl 1h").text().to_owned();
    exits("lock a --wait 0s -- true", 124, "");
    exits(&format!("unlock {token}"), 0, "released");
    exits(&format!("unlock {token}"), 5, "");
}

#[test]
fn grace_decides_when_a_job_is_killed() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    Holder::start(&endpoints, "lock a --grace 4s -- true").assert_exits(2, "needs --ttl 12s");
    let stubborn = r#"lock a --ttl 10h --grace 1ms -- sh -c 'trap "" TERM; tail -f /dev/null &'"#;
    Holder::start(&endpoints, stubborn).assert_exits(0, "");
}
