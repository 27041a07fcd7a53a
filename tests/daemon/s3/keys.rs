//! These tests cover S3 access keys, and the server's secret from which their secrets are derived.

use std::fs;

use serde_json::json;

use super::{OK, start};
use crate::process::{Cluster, S3_SECRET, output_of, shell, until};
use crate::signer::Key;

const DENIED: (u16, &str) = (403, "AccessDenied");
const UNKNOWN_KEY: (u16, &str) = (403, "InvalidAccessKeyId");
const STEADY: &[&str] = &["--chaos", "--election-timeout", "2s..3s"];

/// Runs a script with one server as the endpoint. Returns all that it prints, and its exit code.
fn at(cluster: &Cluster, id: u64, script: &str) -> String {
    let mut command = shell(&format!("({script}) 2>&1 || echo \"exit $?\""), &cluster.path(""));
    command.env("JANGADA_ENDPOINTS", cluster.http(id));
    output_of(command)
}

#[test]
fn a_key_has_its_rights_on_all_servers_at_once_and_loses_them_so() {
    let (cluster, all) = start(3, STEADY);
    assert_eq!(all.ask(&cluster.s3(2), "PUT", "/logs", "").outcome(), OK);
    assert_eq!(all.ask(&cluster.s3(3), "PUT", "/other", "").outcome(), OK);
    let key = Key::create(&cluster, 1, "ci --write notes --read logs,notes");
    for address in [1, 2, 3].map(|id| cluster.s3(id)) {
        for (method, target, outcome) in [
            ("PUT", "/notes/a", OK),
            ("GET", "/logs", OK),
            ("PUT", "/logs/a", DENIED),
            ("GET", "/other", DENIED),
            ("DELETE", "/notes", DENIED),
        ] {
            assert_eq!(
                key.ask(&address, method, target, "").outcome(),
                outcome,
                "{method} {target}"
            );
        }
    }
    let listed = at(&cluster, 2, "jangada key list");
    let row: Vec<_> = listed.lines().last().unwrap().split_whitespace().collect();
    assert_eq!(row, ["ci", &key.id, "logs", "notes", "-"]);

    // This one has the key, and the commands that follow it, but applies them too late.
    let leader = cluster.leader();
    let behind = leader % 3 + 1;
    assert_eq!(
        cluster.post_text(behind, "/v1/chaos", &format!("apply {behind} stall")).unwrap().0,
        202
    );
    assert!(at(&cluster, leader, "jangada key revoke ci").starts_with("revoked ci"));
    for id in 1..=3 {
        for method in ["GET", "PUT"] {
            let answer = key.ask(&cluster.s3(id), method, "/notes/a", "");
            let cannot_know = id == behind && answer.status == 503;
            assert!(answer.outcome() == UNKNOWN_KEY || cannot_know, "S{id} {method}: {answer:?}");
        }
    }
}

#[test]
fn a_key_that_would_be_a_mistake_is_refused() {
    let (cluster, _) = start(1, &[]);
    for (arguments, why, code) in [
        ("create all --read notes", "there is a key named `all`", 5),
        ("create 'a b' --read notes", "cannot be the name of a key", 2),
        ("create a --read s3://notes", "cannot be the name of a bucket", 2),
        ("create a --read ,", "no rights", 2),
        ("create a", "--read", 2),
        ("revoke nobody", "there is no key `nobody`", 3),
    ] {
        let said = at(&cluster, 1, &format!("jangada key {arguments}"));
        assert!(said.contains(why) && said.ends_with(&format!("exit {code}\n")), "{said}");
    }
    let without = Cluster::alone(&[]);
    let (status, said) = without.post(1, "/v1/keys", &json!({"name": "a", "read": ["*"]})).unwrap();
    assert!(status == 409 && said.contains("no S3 port"), "{said}");
}

#[test]
fn a_repeated_request_makes_one_key_and_revives_none() {
    let (cluster, _) = start(1, &[]);
    let create = r#"curl -sS --noproxy '*' -H 'Idempotency-Key: 1' -d '{"name":"a","read":["*"]}' \
        "$JANGADA_ENDPOINTS/v1/keys""#;
    let first = at(&cluster, 1, create);
    assert_eq!(at(&cluster, 1, create), first);
    let key = Key::parse(&first);
    assert_eq!(at(&cluster, 1, &format!("jangada key revoke {}", key.id)).lines().count(), 1);
    assert!(at(&cluster, 1, create).contains("has been revoked since"));
    assert_eq!(key.ask(&cluster.s3(1), "GET", "/notes", "").outcome(), UNKNOWN_KEY);
}

#[test]
fn a_request_that_was_refused_for_its_name_makes_no_key_later() {
    let (cluster, key) = start(1, &[]);
    let create = r#"curl -sS --noproxy '*' -H 'Idempotency-Key: 1' -d '{"name":"all","read":["*"]}' \
        "$JANGADA_ENDPOINTS/v1/keys""#;
    let first = at(&cluster, 1, create);
    assert!(first.contains("name_exists"), "{first}");
    assert_eq!(at(&cluster, 1, &format!("jangada key revoke {}", key.id)).lines().count(), 1);
    assert_eq!(at(&cluster, 1, create), first);
}

#[test]
fn a_server_with_another_secret_says_so() {
    let (mut cluster, key) = start(2, &[]);
    cluster.kill(2);
    fs::write(cluster.path("s3-secret"), S3_SECRET.to_uppercase()).unwrap();
    cluster.serve(2, &[]);
    until("it counts the key", || {
        cluster.metric(2, "jangada_s3_foreign_keys").filter(|it| *it == 1)
    });
    until("the doctor says so", || {
        at(&cluster, 2, "jangada doctor || true").find("refuses access keys")
    });
    let complaint = "(`s3-secret`) is not the secret of the access key `all`";
    until("it logs that", || cluster.log(2).contains(complaint).then_some(()));
    assert!(at(&cluster, 2, "jangada key create new --read notes").contains(complaint));
    let refusal = key.ask(&cluster.s3(2), "GET", "/notes", "");
    assert!(refusal.status == 403 && refusal.body.contains("s3-secret"), "{refusal:?}");

    assert_eq!(key.ask(&cluster.s3(1), "GET", "/notes", "").outcome(), OK);
    assert_eq!(cluster.metric(1, "jangada_s3_foreign_keys"), Some(0));
}

#[test]
fn old_keys_work_during_a_rotation_which_doctor_reports_until_they_are_revoked() {
    let (mut cluster, old) = start(2, &[]);
    assert!(!at(&cluster, 1, "jangada backup saved").contains("exit "));
    let previous = cluster.path("s3-previous-secret");
    fs::copy(cluster.path("s3-secret"), &previous).unwrap();
    fs::write(cluster.path("s3-secret"), S3_SECRET.to_uppercase()).unwrap();
    for id in [1, 2] {
        cluster.kill(id);
        cluster.serve(id, &["--s3-previous-secret", previous.to_str().unwrap()]);
    }
    let new = Key::create(&cluster, cluster.leader(), "new --read notes");
    let statuses = || [&old, &new].map(|key| key.ask(&cluster.s3(2), "GET", "/notes", "").status);
    let is_reported = || at(&cluster, 1, "jangada doctor").contains("1 left, starting with `all`");
    assert_eq!(statuses(), [200, 200]);
    until("the rotation is reported", || is_reported().then_some(()));

    at(&cluster, 1, "jangada key revoke all");
    assert_eq!(statuses(), [403, 200]);
    until("the rotation is finished", || (!is_reported()).then_some(()));

    let restored = at(&cluster, 1, "jangada restore saved --credentials --replace");
    assert!(!restored.contains("exit "), "{restored}");
    assert_eq!(statuses(), [200, 200]);
}

#[test]
fn no_secret_is_on_a_disk_in_a_backup_or_in_a_line_of_the_log() {
    let (mut cluster, key) = start(2, &["--log", "trace"]);
    assert_eq!(key.ask(&cluster.s3(2), "PUT", "/notes/a", "in plain text").outcome(), OK);
    let wrong = Key { secret: "wrong".to_owned(), ..key.clone() };
    assert_eq!(wrong.ask(&cluster.s3(1), "GET", "/notes/a", "").status, 403);
    let shown = "jangada backup saved && jangada snapshot && jangada key list -o json > listed && \
                 curl -fsS --noproxy '*' $JANGADA_ENDPOINTS/metrics > metrics";
    let said = at(&cluster, 1, shown);
    assert!(!said.contains("exit "), "{said}");
    for id in [1, 2] {
        cluster.signal(id, "TERM");
        cluster.wait(id);
    }
    let places = |text: &str| {
        output_of(shell(&format!("grep -rlF -e '{text}' . || true"), &cluster.path("")))
    };
    // What is not secret is found in such places.
    let of_id = places(&key.id);
    let of_content = places("in plain text");
    assert!(of_id.contains("./2/log/") && of_id.contains("./listed"), "{of_id}");
    assert!(of_content.contains("./saved/"), "{of_content}");
    assert!(fs::read_dir(cluster.data(1).join("blackbox")).unwrap().count() > 0);
    assert_eq!(places(&key.secret), "");
    assert_eq!(places("Signature="), "");
    assert_eq!(places(S3_SECRET), "./s3-secret\n");
}
