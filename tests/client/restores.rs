//! These tests check what `restore` and `backup --verify` do with backups that are corrupted, or do
//! not fit.

use std::fs;
use std::io::Write;

use serde_json::{Value, json};

use crate::fake_servers::{answer_of, nobody, refuse, refusing_some, server};
use crate::helpers::{CommandOutput, http, run};
use crate::process::{Cluster, ClusterOptions};
use crate::sync::Place;

fn jangada(place: &Place, endpoint: &str, command: &str) -> CommandOutput {
    run(endpoint, place.folder.path(), &command.split(' ').collect::<Vec<_>>(), b"")
}

fn names_in(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|file| file["name"].as_str().unwrap()).collect()
}

#[test]
fn a_backup_is_verified_without_a_cluster() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh(&format!(
        "echo one | jangada put - a --meta by=Grace; echo two | jangada put - b; jangada cp b c
        jangada backup saved; jangada backup - > saved.tar
        export JANGADA_ENDPOINTS={} TMPDIR=/nonexistent
        jangada backup --verify saved; jangada backup --verify saved.tar
        tar -c saved | jangada backup --verify -; jangada backup --verify <(cat saved.tar)
        head -c 2600 saved.tar | fails 1 jangada backup --verify -
        fails 1 jangada backup --verify none; test ! -e none
        sed s/two/owt/ saved.tar > content.tar; sed s/Grace/Hedy./ saved.tar > manifest.tar
        mkdir content manifest; tar -xf content.tar -C content; tar -xf manifest.tar -C manifest",
        nobody()
    ));
    for (path, corrupted) in [("content", &["b", "c"][..]), ("manifest", &[])] {
        for path in [path.to_owned(), format!("{path}.tar")] {
            let ran = jangada(&place, &nobody(), &format!("backup --verify {path} -o json"));
            assert!(ran.code == 1 && ran.text().contains("\"sound\":false"), "{ran:?}");
            let found = ran.json();
            assert_eq!(names_in(&found["damaged"]), corrupted);
            assert_eq!(found["doubt"].is_string(), corrupted.is_empty());
            let ran = jangada(&place, &http(&place.cluster, 1), &format!("restore {path}"));
            assert_eq!(ran.code, 1, "{}", ran.error);
        }
    }
}

#[test]
fn a_restore_goes_on_past_bad_files_and_lists_them() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh("mkdir d; for name in a damaged misnamed z; do echo $name > d/$name; done
        seq 400000 > d/large; jangada put -r d; jangada backup saved; jangada rm -r d
        jangada limits --file-size 1MiB; sed -i 's|\"d/misnamed|\"../misnamed|' saved/manifest.json
        rm $(grep -l damaged saved/contents/*); tar -cf saved.tar saved");
    let endpoint = http(&place.cluster, 1);
    for path in ["saved", "saved.tar"] {
        let ran = jangada(&place, &endpoint, &format!("restore {path} --partial -o json"));
        let report = ran.json();
        assert_eq!((ran.code, &report["stored"]), (1, &json!(2)), "{}", ran.error);
        assert_eq!(names_in(&report["failed"]), ["../misnamed", "d/damaged", "d/large"]);
        for said in ["`d/damaged` is corrupted", "`d/large` cannot", "`jangada limits`", "checksum"]
        {
            assert!(ran.error.contains(said), "{}", ran.error);
        }
        assert_eq!(place.sh("jangada cat d/a d/z; jangada rm -r d"), "a\nz\n");
    }
}

#[test]
fn a_restore_sends_the_content_of_copies_once() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh("seq 1000 | jangada put - d/a --meta by=ada; jangada cp d/a d/b --meta by=bob
        for name in {1..12}; do jangada cp d/a d/$name; done; jangada backup saved; jangada rm -r d");
    let behind = http(&place.cluster, 1);
    let (sent, puts) = std::sync::mpsc::channel();
    let proxy = server(move |client, request| {
        sent.send(request.starts_with(b"PUT")).unwrap();
        let _ = client.write_all(&answer_of(&behind, request));
    });
    assert_eq!(jangada(&place, &proxy, "restore saved -o json").good().json()["stored"], 14);
    assert_eq!(puts.try_iter().filter(|is_put| *is_put).count(), 1);
    place.sh("jangada cat d/b | cmp - <(seq 1000); jangada stat d/b | grep bob");
}

#[test]
fn files_with_one_content_get_their_own_s3_etags_back() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh(r#"for name in a b; do
            curl -fsS -X PUT -d same "$JANGADA_ENDPOINTS/v1/files/$name?s3_etag=of-$name"
        done
        jangada backup saved; jangada rm a b; jangada restore saved
        for name in a b; do jangada stat $name -o json | grep of-$name; done"#);
}

#[test]
fn a_restore_of_a_large_file_goes_on_wherever_it_was_interrupted() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh(r#"truncate -s 65M a; url=$JANGADA_ENDPOINTS
        curl -fsS -T a "$url/v1/files/a?s3_etag=7&s3_checksum=8&modified=2020-05-01T12:00:00Z"
        jangada cp -p a b; jangada backup saved"#);
    let facts = || {
        ["a", "b"].map(|name| {
            let stat = place.sh(&format!("jangada stat {name} -o json"));
            let mut stat: serde_json::Map<_, _> = serde_json::from_str(&stat).unwrap();
            stat.retain(|field, _| {
                !["uuid", "revision", "index", "author"].contains(&field.as_str())
            });
            stat
        })
    };
    let saved = facts();
    let real = http(&place.cluster, 1);
    // When the original fails, a run begins to send the copy. The next one has no use for that.
    place.sh("jangada rm a b; curl -fsS -X POST $JANGADA_ENDPOINTS/v1/uploads/b");
    let foreign = place.sh("jangada uploads -o json");
    assert_ne!(jangada(&place, &refusing_some(&real, "?part=").0, "restore saved").code, 0);
    assert_eq!(place.sh("jangada uploads -o json").matches("\"id\"").count(), 3);
    place.sh("jangada restore saved; jangada rm a");

    // Each run gets one write further.
    let mut sent = Vec::new();
    for refused in ["/append", "PUT /v1/attributes/", "PUT /v1/attributes/"] {
        let (proxy, lines) = refusing_some(&real, refused);
        assert_ne!(jangada(&place, &proxy, "restore saved").code, 0, "{refused}");
        sent.push(lines.try_iter().filter(|line| line.contains("?part=")).count());
    }
    assert_eq!(sent, [2, 0, 0]);
    place.sh("jangada rm b");
    let (proxy, _) = refusing_some(&real, "/v1/upload");
    let report = jangada(&place, &proxy, "restore saved -o json").good().json();
    assert_eq!((&report["stored"], &report["losses"]), (&json!(2), &json!([])));
    assert_eq!(facts(), saved);
    assert_eq!(place.sh("jangada uploads -o json"), foreign);

    // The same content from somebody else looks like the first step, and is left as it is.
    place.sh("jangada put a");
    let theirs = facts();
    assert_eq!(jangada(&place, &real, "restore saved -o json").good().json()["present"], 2);
    assert_eq!(facts(), theirs);
}

#[test]
fn a_restore_replaces_no_lock() {
    let place = Place::new(Cluster::alone(&[]));
    let left = place.sh("for name in a equal held; do printf saved | jangada put - $name; done
        jangada backup saved; jangada rm equal held; printf new | jangada put - a
        curl -fsS -X PUT -d saved \"$JANGADA_ENDPOINTS/v1/locks/equal?ttl=1h\" >&2
        curl -fsS -X PUT -d ada \"$JANGADA_ENDPOINTS/v1/locks/held?ttl=1h\" >&2
        fails 5 jangada restore saved --replace -o json > report; jangada cat a held");
    assert_eq!(left, "savedada");
    let report: Value = serde_json::from_str(&place.sh("cat report")).unwrap();
    assert_eq!(names_in(&report["failed"]), ["equal", "held"]);
}

#[test]
fn a_restore_ends_if_the_cluster_takes_no_file() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh("mkdir d; touch d/{1..40}; jangada put -r d; jangada backup saved; jangada rm -r d");
    let behind = http(&place.cluster, 1);
    let read_only = server(move |client, request| {
        if request.starts_with(b"GET") {
            drop(client.write_all(&answer_of(&behind, request)));
        } else {
            refuse(client, 403, "forbidden");
        }
    });
    let ran = jangada(&place, &read_only, "restore saved -o json");
    let failed = names_in(&ran.json()["failed"]).len();
    let not_tried = ran.json()["not_tried"].as_u64();
    assert!(ran.code != 0 && failed < 24, "{}", ran.error);
    assert_eq!(not_tried, Some(40 - failed as u64));
}

#[test]
fn a_restore_names_what_it_does_not_bring_back() {
    let options = ClusterOptions { servers: 1, s3: true, ..ClusterOptions::default() };
    let place = Place::new(Cluster::with_options(options));
    place.cluster.leader();
    place.sh(
"url=$JANGADA_ENDPOINTS; echo x | jangada put - a --meta by=ada
        echo x | jangada put - bucket/$(printf %01024d 7)
        curl -fsS -X PUT -d '' \"$url/v1/files/bucket/?verbatim=true\"
        curl -fsS -X PUT -d '' \"$url/v1/locks/master?ttl=1h\"; curl -fsS -X POST $url/v1/uploads/big
        jangada key create ci --read bucket; jangada limits --files 77; jangada backup saved");
    let mut older = Cluster::with_options(ClusterOptions::default());
    older.make("init", 1, &["--voters", "1"]);
    let identity = fs::read_to_string(older.data(1).join("identity")).unwrap();
    let identity = identity.replace(
        &format!("founding-level {}", jangada_raft::internal::NEWEST_LEVEL),
        "founding-level 2",
    );
    fs::write(older.data(1).join("identity"), identity).unwrap();
    older.serve(1, &[]);

    let refused = jangada(&place, &http(&older, 1), "restore saved");
    assert!(refused.error.contains("the name needs feature level 3"), "{}", refused.error);
    let ran = jangada(&place, &http(&older, 1), "restore saved --partial -o json");
    let report = ran.json();
    assert_eq!((ran.code, &report["stored"]), (1, &json!(1)), "{}", ran.error);
    assert_eq!(names_in(&report["failed"]), [format!("bucket/{:01024}", 7)]);
    assert_eq!(report["losses"], json!([{ "name": "a", "lacks": ["modified", "metadata"] }]));
    assert_eq!(report["skipped_markers"], json!(["bucket/"]));
    let causes = |said: &str| ["feature level", "--replace"].map(|it| said.contains(it));
    assert_eq!(causes(&ran.error), [true, false], "{}", ran.error);
    let left_out = json!({ "locks": ["master"], "uploads": ["big"], "keys": ["ci"], "limits": { "files": 77 } });
    assert_eq!(report["left_out"], left_out);
    let said = jangada(&place, &http(&older, 1), "restore saved --partial").error;
    for part in
        ["`metadata` of 1 file: `a`", "`bucket/`", "`master`", "`big`", "`ci`", "--files 77`"]
    {
        assert!(said.contains(part), "{said}");
    }

    jangada(&place, &http(&older, 1), "upgrade --raise").good();
    let ran = jangada(&place, &http(&older, 1), "restore saved -o json").good();
    assert_eq!((&ran.json()["stored"], causes(&ran.error)), (&json!(2), [false, true]));
    assert_eq!(ran.json()["losses"][0]["was_present"], true);
    let report = jangada(&place, &http(&older, 1), "restore saved --replace -o json").good().json();
    assert_eq!((&report["stored"], &report["losses"]), (&json!(1), &json!([])));
}
