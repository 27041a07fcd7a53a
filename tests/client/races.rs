//! These tests change files while a client command is at work. A proxy makes each change at one
//! exact request.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::FileExt;
use std::{fs, thread};

use crate::fake_servers::{answer_of, refusing_some, server};
use crate::helpers::{CommandOutput, http, listen, run};
use crate::process::{Cluster, output_of, shell};
use crate::sync::Place;

/// Runs a command, and a script as soon as the server has answered the first request whose first
/// line has the `trigger`. The command gets that answer afterwards.
fn race(place: &Place, command: &str, trigger: &'static str, script: &str) -> CommandOutput {
    let real = http(&place.cluster, 1);
    let mut script = Some(shell(script, place.folder.path()));
    let proxy = server(move |client, request| {
        let answer = answer_of(&real, request);
        let line = request.split(|byte| *byte == b'\n').next().unwrap();
        if let Some(mut script) =
            script.take_if(|_| String::from_utf8_lossy(line).contains(trigger))
        {
            script.env("JANGADA_ENDPOINTS", &real);
            output_of(script);
        }
        let _ = client.write_all(&answer);
    });
    run(&proxy, place.folder.path(), &command.split(' ').collect::<Vec<_>>(), b"")
}

/// Replaces `d/a`, and takes the lock `d/b`.
const MEDDLE: &str = r#"echo theirs | jangada put - d/a; jangada rm d/b || true
    curl -fsS -X PUT -d ada "$JANGADA_ENDPOINTS/v1/locks/d/b?ttl=1h""#;

#[test]
fn a_stored_file_that_changes_after_the_listing_is_left_alone() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh("mkdir tree empty; echo new | tee tree/{a,b}; jangada put -r tree source");
    for (command, before) in [
        ("sync tree d", "a"),
        ("put -r tree d", "b"),
        ("cp -r source d", "a"),
        ("sync empty d --delete", "a b"),
        ("rm -r d", "a b"),
    ] {
        place.sh(&format!("for name in {before}; do echo old | jangada put - d/$name; done"));
        let raced = race(&place, command, "GET /v1/files?after=d.", MEDDLE);
        assert_eq!((raced.code, raced.error.matches("somebody has").count()), (5, 2), "{raced:?}");
        place.sh("jangada cat d/a | grep theirs; jangada stat d/b | grep ttl; jangada rm d/a d/b");
    }
}

#[test]
fn listed_files_are_deleted_in_one_step() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh(r#"mkdir d; touch d/{a,b}; jangada put -r d
        curl -fsS -T d/a "$JANGADA_ENDPOINTS/v1/files/d/c?s3_etag=7"
        index=$(jangada stat d/c | sed -n 's/^index *//p'); jangada rm -r d
        test $(jangada watch --from $index --limit 1 | grep -c deleted) = 3"#);
}

#[test]
fn an_object_that_is_stored_again_with_the_same_s3_etag_is_not_deleted() {
    let place = Place::new(Cluster::alone(&[]));
    let store = |names| {
        let target = format!("/v1/files/d/{names}?s3_etag=7&modified=2020-05-01T12:00:00Z");
        format!(r#"curl -fsS -X PUT -d same "$JANGADA_ENDPOINTS{target}""#)
    };
    for command in ["rm -r d", "sync . d --delete"] {
        place.sh(&store("{a,b,c}"));
        let raced = race(&place, command, "GET /v1/files?after=d.", &store("b"));
        assert_eq!((raced.code, raced.error.matches("somebody has").count()), (5, 1), "{raced:?}");
        assert_eq!(place.sh("jangada ls --names | grep -vx d/"), "d/b\n");
    }

    // They still go many at a time: 64 that have such an ETag, and all 100 that have none.
    place.sh(&format!("{}; mkdir a; touch a/{{1..100}}; jangada put -r a d/a", store("b[1-63]")));
    let (proxy, lines) = refusing_some(&http(&place.cluster, 1), "DELETE ");
    run(&proxy, place.folder.path(), &["rm", "-r", "d"], b"").good();
    assert_eq!(lines.try_iter().filter(|line| line.starts_with("POST")).count(), 2);
}

#[test]
fn a_restore_neither_replaces_nor_copies_a_file_that_changes_meanwhile() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh("echo saved | jangada put - a; jangada cp a b; jangada backup saved; jangada rm a b");
    let meddle = "echo theirs | jangada put - a";
    race(&place, "restore saved", "PUT /v1/files/a", meddle).good();
    assert_eq!(place.sh("jangada cat a b"), "theirs\nsaved\n");

    place.sh("echo old | jangada put - a");
    assert_eq!(race(&place, "restore saved --replace", "GET /v1/files?", meddle).code, 5);
    assert_eq!(place.sh("jangada cat a"), "theirs\n");
}

#[test]
fn a_restore_never_gives_a_name_the_new_content_of_another_file() {
    for trigger in ["PUT /v1/files/a", "GET /v1/files/a/stat"] {
        let place = Place::new(Cluster::alone(&[]));
        place.sh("echo saved | jangada put - a; jangada cp a b; jangada backup saved");
        place.sh("jangada rm a b");
        race(&place, "restore saved", trigger, "echo theirs | jangada put - a").good();
        let all = place.sh("for index in {1..40}; do jangada cat b --at $index || true; done");
        assert!(all.contains("saved") && !all.contains("theirs"), "{trigger}: {all}");
        assert_eq!(place.sh("jangada cat a b"), "theirs\nsaved\n");
    }
}

#[test]
fn a_lock_that_is_taken_after_the_listing_is_not_copied() {
    let place = Place::new(Cluster::alone(&[]));
    for command in ["get -r d got -o json", "cp -r d copy -o json"] {
        place.sh("echo old | jangada put - d/a; echo old | jangada put - d/b");
        let result = race(&place, command, "GET /v1/files?after=d.", MEDDLE).good().json();
        assert_eq!(
            result["skipped"],
            serde_json::json!([{ "path": "b", "reason": "time_to_live" }])
        );
    }
    place.sh("test $(ls got) = a; grep theirs got/a; test $(jangada ls copy/ --names) = copy/a");
}

#[test]
fn a_local_file_that_changes_after_the_walk_is_left_alone() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh("mkdir -p tree/d; echo new > tree/d/a; jangada sync tree t");
    for (command, script, code) in [
        ("sync --down t m", "echo own > m/d/a", 5),
        ("get -r t m", "echo own > m/d/a", 5),
        ("sync --down t m --delete", "echo own > m/gone/b", 5),
        ("sync --down t m --delete", "echo own > m/gone/c", 5),
        ("get -r t n", "echo own > n/d/a", 5),
        ("get -r t o", "mkdir out; echo own > out/a; rmdir o/d; ln -s ../out o/d", 1),
    ] {
        place.sh(
            "rm -rf m n; mkdir -p m/{d,gone}; echo old | tee m/{d/a,gone/b}; touch -d @9 m/*/*",
        );
        let raced = race(&place, command, "GET /v1/files/t/d/a", script);
        assert_eq!(raced.code, code, "{script}: {raced:?}");
        place.sh("grep -r own .");
    }
}

#[test]
fn a_folder_is_private_before_a_file_is_in_it() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh("mkdir -m 700 tree tree/d; mkdir -p open/d; echo secret > tree/d/a");
    let stored = "jangada ls -l t/ | grep -c 0700 >> seen";
    race(&place, "sync tree t", "PUT /v1/files/t/d/a", stored).good();
    for (command, dest) in [("sync --down", "new"), ("sync --down", "open"), ("get -r", "got")] {
        let look = format!("stat -c %a {dest} {dest}/d >> seen");
        race(&place, &format!("{command} t {dest}"), "GET /v1/files/t/d/a", &look).good();
    }
    assert_eq!(place.sh("cat seen"), format!("2\n{}", "700\n".repeat(6)));
}

/// The file is larger than all buffers on the way, so its end has not been read when its beginning
/// arrives.
#[test]
fn a_file_that_is_overwritten_while_it_is_sent_never_arrives_whole() {
    const SIZE: u64 = 48 << 20;
    let folder = tempfile::tempdir().unwrap();
    for command in ["put", "append"] {
        let file = fs::File::create(folder.path().join("a")).unwrap();
        file.set_len(SIZE).unwrap();
        let (listener, address) = listen();
        let received = thread::spawn(move || {
            let mut client = BufReader::new(listener.accept().unwrap().0);
            (&mut client).lines().find(|line| line.as_ref().unwrap().is_empty());
            client.get_mut().write_all(b"HTTP/1.1 100 Continue\r\n\r\n").unwrap();
            client.fill_buf().unwrap();
            for at in [0, SIZE - 3] {
                file.write_all_at(b"new", at).unwrap();
            }
            io::copy(&mut io::Read::take(client, SIZE), &mut io::sink()).unwrap()
        });
        let ran = run(&address, folder.path(), &[command, "a", "a"], b"");
        assert!(received.join().unwrap() < SIZE, "{command}");
        assert_eq!((ran.code, ran.error.contains("a was changed")), (5, true), "{ran:?}");
    }
}

#[test]
fn a_file_that_changes_after_the_walk_is_stored_as_it_is_then_or_not_at_all() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh("mkdir tree; echo old | tee tree/{a,b,c}; echo secret > outside");
    let script =
        "echo newer > tree/a; chmod 600 tree/a; ln -sf ../outside tree/b; rm tree/c; mkfifo tree/c";
    assert_eq!(race(&place, "sync tree t", "GET /v1/files?", script).code, 5);
    place.sh(
        "jangada get -rp t got; test $(ls got) = a; diff <(facts got) <(facts tree | grep ^./a)",
    );
}

#[test]
fn a_file_that_becomes_a_link_during_a_download_is_not_written_as_a_file() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh("echo first | jangada put - d/a; mkdir links; ln -s elsewhere links/a");
    let real = http(&place.cluster, 1);
    let folder = place.folder.path().to_owned();

    // The file changes after the listing, and again after the client has checked its kind.
    let mut changes = vec![
        ("/stat", "jangada sync --links links d"),
        ("GET /v1/files?after=d.", "echo second | jangada put - d/a"),
    ];
    let proxy = server(move |client, request| {
        let answer = answer_of(&real, request);
        let line = String::from_utf8_lossy(request.split(|byte| *byte == b'\n').next().unwrap());
        if let Some((_, script)) = changes.pop_if(|(trigger, _)| line.contains(*trigger)) {
            let mut script = shell(script, &folder);
            script.env("JANGADA_ENDPOINTS", &real);
            output_of(script);
        }
        let _ = client.write_all(&answer);
    });

    let raced = run(&proxy, place.folder.path(), &["sync", "--down", "d", "out"], b"");
    assert_eq!(raced.code, 0, "{raced:?}");
    place.sh("jangada cat d/a | grep elsewhere; grep second out/a");
}
