//! These tests cover the commands for attributes, uploads in parts and limits, also on a cluster
//! whose feature level is too low for them.

use std::fs;
use std::io::Write;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, mpsc};

use crate::fake_servers::{answer_of, refuse, refusing_some, respond, server};
use crate::helpers::{http, run, run_anywhere};
use crate::process::{Cluster, ClusterOptions};
use crate::sync::Place;

#[test]
fn attributes_are_given_shown_and_copied() {
    let place = Place::new(Cluster::alone(&[]));
    let shown = place.sh("echo x > a.svg; chmod 640 a.svg; touch -d @1588334400 a.svg
        jangada put -p a.svg d/ --meta Turned=$'\\xe2\\x80\\xaex'
        jangada cp -p d/a.svg d/e/b --type 'text/plain; charset=utf-8'
        fails 2 jangada put a.svg --meta a=$'\\e[2J'; fails 5 jangada cp d/a.svg d/e/b --no-replace
        jangada stat d/e/b | grep -A3 ^modified; jangada ls d/ -dl | tr -s ' '");
    let expected = "modified  2020-05-01T12:00:00Z\nmode      0640\n\
                    type      text/plain; charset=utf-8\nmeta      turned=\\u{202e}x\n \
                    SIZE REVISION MODE MODIFIED TYPE NAME\n \
                    2 1 0640 2020-05-01T12:00:00Z image/svg+xml d/a.svg\n - - - - - d/e/\n";
    assert_eq!(shown, expected);
    place.sh(
        "long=bucket/$(printf %01024d 7); jangada put a.svg $long; jangada mv $long ${long/7/8}
        jangada backup saved; fails 3 jangada rm ${long/7/8} none d/a.svg; jangada restore saved
        jangada cat ${long/7/8} d/a.svg
        jangada limits --files 3 --file-size '1 MiB' | grep -E 'file-size +1 MiB'
        fails 4 jangada put a.svg 2>error; grep 'jangada limits' error",
    );
}

#[test]
fn an_interrupted_put_sends_only_what_is_missing_or_changed() {
    let place = Place::new(Cluster::alone(&[]));
    let real = http(&place.cluster, 1);
    let path = place.folder.path().join("a");
    let (sent, parts) = mpsc::channel();
    let is_broken = Arc::new(AtomicBool::new(true));
    let breaks = Arc::clone(&is_broken);
    let changed = path.clone();
    let proxy = server(move |client, request| {
        let line = String::from_utf8_lossy(&request[..request.len().min(120)]).into_owned();
        let part = line.split_once("?part=").map(|(_, rest)| rest[..1].to_owned());
        if part.as_deref() == Some("4") && breaks.swap(false, SeqCst) {
            return refuse(client, 500, "internal");
        }
        if part.is_some() && line.contains("/racing?part=4") {
            fs::OpenOptions::new().write(true).open(&changed).unwrap().write_all(b"!").unwrap();
        }
        if let Some(part) = part {
            sent.send(part).unwrap();
        }
        client.write_all(&answer_of(&real, request)).unwrap();
    });
    let put = |name| {
        let ran = run(&proxy, place.folder.path(), &["put", "a", name, "--part-size", "1MiB"], b"");
        (ran.code, parts.try_iter().collect::<String>())
    };
    let mut content: Vec<_> = (0..(3 << 20) + 7_u32).map(|at| (at % 251) as u8).collect();
    fs::write(&path, &content).unwrap();
    assert_eq!(put("a"), (1, "123".to_owned()));
    content[1 << 20] ^= 1;
    fs::write(&path, &content).unwrap();
    assert_eq!(put("a"), (0, "24".to_owned()));
    place.sh(&format!("jangada cat a | cmp - a; jangada stat a | grep {}", blake3::hash(&content)));

    assert_eq!(put("racing"), (5, "1234".to_owned()));
    place.sh("fails 3 jangada stat racing; jangada uploads | grep racing; jangada uploads --abort");
    assert_eq!(place.sh("jangada uploads -o json"), "[]\n");
}

#[test]
fn a_put_goes_on_with_its_own_upload_that_has_no_part_and_with_no_other() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh("seq 300000 > own; seq 300000 | tr 1 2 > other
        curl -fsS -X POST $JANGADA_ENDPOINTS/v1/uploads/a");
    let (proxy, _) = refusing_some(&http(&place.cluster, 1), "?part=");
    let interrupt = |file| {
        let ran = run(&proxy, place.folder.path(), &["put", file, "a", "--part-size=1MiB"], b"");
        assert_ne!(ran.code, 0);
        place.sh("jangada uploads -o json")
    };
    let of_others = interrupt("other");
    for _ in 0..2 {
        assert_eq!(interrupt("own").matches("\"id\"").count(), 3);
    }
    place.sh("jangada put own a --part-size 1MiB; jangada cat a | cmp - own");
    assert_eq!(place.sh("jangada uploads -o json"), of_others);
}

#[test]
fn a_put_goes_in_parts_to_a_server_that_knows_no_marks() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh("seq 300000 > a");
    let real = http(&place.cluster, 1);
    let older = server(move |client, request| {
        let request = String::from_utf8_lossy(request).replacen("&mark=", "&what=", 1);
        let _ = client.write_all(&answer_of(&real, request.as_bytes()));
    });
    run(&older, place.folder.path(), &["put", "a", "--part-size=1MiB"], b"").good();
    place.sh("jangada stat a -o json | grep '\"parts\":2'");
}

/// More than 64 MiB of it were hashed for another place.
#[test]
fn a_file_without_a_hash_is_fetched_saved_and_restored() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh(r#"url=$JANGADA_ENDPOINTS; truncate -s 65M a
        upload=$url$(curl -fsS -X POST -D - $url/v1/uploads/a | tr -d '\r' | sed -n 's/^location: //p')
        curl -fsS -T a "$upload?part=2&at=0"; head -c 1 a | curl -fsS -T - "$upload?part=1"
        curl -fsS $upload | curl -fsS -d @- $upload; truncate -s +1 a
        test -z "$(jangada stat a | grep blake3)"; jangada cat a | cmp - a
        jangada backup saved; jangada restore saved 2>&1 | grep '1 already there'
        jangada rm a; jangada restore saved; jangada cat a | cmp - a"#);
}

#[test]
fn below_level_3_old_commands_work_and_new_ones_say_what_to_do() {
    let mut place = Place::new(Cluster::with_options(ClusterOptions::default()));
    place.cluster.make("init", 1, &["--voters", "1"]);
    let identity = place.cluster.data(1).join("identity");
    let older = fs::read_to_string(&identity).unwrap().replace(
        &format!("founding-level {}", jangada_raft::internal::NEWEST_LEVEL),
        "founding-level 2",
    );
    fs::write(&identity, older).unwrap();
    place.cluster.serve(1, &[]);
    place.sh("mkdir d; echo x > d/a.html; seq 300000 > d/b; jangada put -r d --part-size 1MiB
        test $(jangada stat d/a.html | wc -l) = 6; jangada get -rp d got; jangada sync --down d got
        jangada backup saved; grep -q jangada-backup-1 saved/manifest.json
        jangada rm d/a.html d/b; jangada restore saved; jangada ls -d
        for new in 'put -p d/b' 'put d/b --type a/b' 'cp d/b c' 'sync d e' 'sync -n d e' 'limits --files 9'; do
            fails 1 jangada $new 2>error; grep 'jangada upgrade' error
        done
        jangada rm -r d; test -z $(jangada ls --names); jangada restore saved
        jangada upgrade --raise; jangada cp d/b c; jangada stat c | grep modified
        test $(jangada stat d/b | wc -l) = 6");
}

/// As the first release does, it refuses unknown parameters and paths.
#[test]
fn a_server_of_the_first_release_ignores_nothing() {
    let older = server(|client, request| {
        let request = String::from_utf8_lossy(request);
        let (code, detail) = match request.lines().next().unwrap() {
            line if !line.contains("/v1/files") => ("no_such_route", ""),
            line if line.contains('?') => ("bad_parameter", "unknown field `x`"),
            _ => ("the_change_was_made", ""),
        };
        let body = format!(r#"{{"status":400,"code":"{code}","detail":"{detail}"}}"#);
        respond(client, "400 x", &body);
    });
    for command in ["put - a --meta a=b", "cp a b", "ls -d", "limits", "uploads"] {
        let refused = run_anywhere(&older, &command.split(' ').collect::<Vec<_>>(), b"");
        assert!(refused.error.contains("upgrade all servers"), "{command}: {refused:?}");
    }
}
