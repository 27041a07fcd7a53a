//! These tests check that any server answers a request: on its own, by forwarding to the leader, or
//! by redirecting to it.

use crate::process::{Cluster, assert_transient, until};
use crate::raw_client::{Answer, RawClient, ask, get};

const CLIENT: &str = "4f4c0f3a-0000-4000-8000-000000000001";

fn follower(cluster: &Cluster, leader: u64) -> u64 {
    cluster.running().into_iter().find(|id| *id != leader).unwrap()
}

#[test]
fn any_server_answers_or_redirects_to_the_leader() {
    let cluster = Cluster::steady(3);
    let leader = cluster.leader();
    for id in 1..=3 {
        let name = format!("/v1/files/{id}");
        ask(&cluster, id, "PUT", &name, &[], b"0").good();
        ask(&cluster, id, "POST", &format!("{name}/append"), &[], b"1").good();
        for reader in 1..=3 {
            for consistency in ["linearizable", "lease"] {
                let target = format!("{name}?consistency={consistency}");
                assert_eq!(get(&cluster, reader, &target).good().body, b"01");
            }
            let target = format!("{name}?consistency=stale");
            until("it has been applied everywhere", || {
                (get(&cluster, reader, &target).body == b"01").then_some(())
            });
        }
        let there = ask(&cluster, id, "PUT", &format!("{name}?redirect=true"), &[], b"2");
        let list = get(&cluster, id, "/v1/files?redirect=true&limit=5");
        if id == leader {
            assert_eq!((there.status, list.status), (200, 200));
            continue;
        }
        let place = |target: &str| format!("http://{}{target}", cluster.http(leader));
        assert_eq!((there.status, list.status), (307, 307));
        assert_eq!(there.header("location"), Some(&*place(&format!("{name}?redirect=true"))));
        assert_eq!(list.header("location"), Some(&*place("/v1/files?redirect=true&limit=5")));
        assert_eq!(there.problem(), "not_leader");
        assert_eq!(there.json()["leader"]["id"], leader);
        assert_eq!(there.json()["leader"]["address"], cluster.http(leader));
        // The leader could not tell which site a page is from.
        let page = format!("Origin: http://{}", cluster.http(id));
        ask(&cluster, id, "GET", "/v1/files?redirect=true", &[&page], b"").good();
    }
}

#[test]
fn admin_requests_are_forwarded_to_the_leader() {
    let cluster = Cluster::steady(3);
    let leader = cluster.leader();
    let other = follower(&cluster, leader);
    let third = 6 - leader - other;
    let body = format!(r#"{{"to":{third}}}"#);
    let to_leader =
        ask(&cluster, other, "POST", "/v1/cluster/transfer?redirect=true", &[], body.as_bytes());
    assert_eq!((to_leader.status, to_leader.problem().as_str()), (307, "not_leader"));
    let is_accepted = |answer: Answer| {
        if answer.status != 202 {
            assert_transient(&String::from_utf8_lossy(&answer.body));
        }
        (answer.status == 202).then_some(())
    };
    until("the transfer begins", || {
        is_accepted(ask(&cluster, other, "POST", "/v1/cluster/transfer", &[], body.as_bytes()))
    });
    until("the third leads", || (cluster.leader() == third).then_some(()));
    let at = cluster.status(third).unwrap()["configuration_index"].as_u64().unwrap();
    let members =
        |id, body: String| ask(&cluster, id, "POST", "/v1/cluster/members", &[], body.as_bytes());
    let late = members(other, format!(r#"{{"remove":{other},"if":{}}}"#, at + 99));
    assert_eq!((late.status, late.problem().as_str()), (409, "refused"));
    for (bad, code) in [
        ("{}", "bad_body"),
        ("{", "bad_body"),
        ("", "bad_body"),
        (r#"{"remove":1,"voters":[1]}"#, "bad_body"),
        (r#"{"remove":1,"by":2}"#, "bad_body"),
        (r#"{"remove":100}"#, "bad_body"),
        (r#"{"voters":[1,2,1]}"#, "bad_body"),
        (r#"{"remove":-1}"#, "bad_body"),
    ] {
        let refused = members(other, bad.to_owned());
        assert_eq!((refused.status, refused.problem().as_str()), (400, code), "{bad}");
    }
    // A new leader may change the members once it has committed an entry of its own term.
    until("the third changes the members", || {
        is_accepted(members(leader, format!(r#"{{"remove":{leader},"if":{at}}}"#)))
    });
    until("it has left", || {
        let status = cluster.status(third)?;
        (status["members"].as_array()?.len() == 2).then_some(())
    });
    assert_eq!(ask(&cluster, other, "POST", "/v1/cluster/snapshot", &[], b"").status, 202);
    until("it is taken", || (cluster.status(other)?["snapshot_index"].as_u64()? > 0).then_some(()));
}

/// A request that may have reached the crashed leader is retried at another server.
#[test]
fn idempotency_key_survives_a_leader_crash() {
    let mut cluster = Cluster::start(3);
    let mut leader = cluster.leader();
    ask(&cluster, leader, "PUT", "/v1/files/log", &[], b"").good();
    let key = |serial: usize| match serial % 2 {
        0 => format!("Idempotency-Key: {CLIENT}:{serial}"),
        _ => format!("Idempotency-Key: \"drawn-for-{serial}\""),
    };
    for serial in 0..6 {
        let line = format!("{serial}\n");
        let append = |cluster: &Cluster, id, wait: bool| {
            let mut wire = RawClient::connect(cluster, id);
            let head = format!(
                "POST /v1/files/log/append HTTP/1.1\r\nHost: localhost\r\n{}\r\n\
                 Content-Length: {}\r\n\r\n{line}",
                key(serial),
                line.len()
            );
            wire.send(head);
            if wait { wire.answer() } else { None }
        };
        // Two times in three without waiting for an answer, so that the request may be anywhere
        // when the leader is killed.
        append(&cluster, leader, serial % 3 == 0);
        cluster.kill(leader);
        let other = cluster.running()[serial % 2];
        let first = until("somebody answers", || {
            append(&cluster, other, true).filter(|answer| answer.status == 200)
        });
        let again = append(&cluster, cluster.running()[0], true).unwrap().good();
        for key in ["uuid", "size", "added", "revision"] {
            assert_eq!(first.json()[key], again.json()[key]);
        }
        assert_eq!(first.json()["revision"], serial + 2);
        cluster.serve(leader, &[]);
        leader = cluster.leader();
    }
    assert_eq!(get(&cluster, leader, "/v1/files/log").good().body, b"0\n1\n2\n3\n4\n5\n");
    let other = ask(&cluster, leader, "POST", "/v1/files/log/append", &[&key(4)], b"other");
    assert_eq!((other.status, other.problem().as_str()), (422, "key_reused"));
    assert!(
        other.json()["detail"].to_string().contains("this key was used for a different request")
    );
    for bad in ["", "a b", &"x".repeat(300)] {
        let header = format!("Idempotency-Key: {bad}");
        let refused = ask(&cluster, leader, "POST", "/v1/files/log/append", &[&header], b"x");
        assert_eq!((refused.status, refused.problem().as_str()), (400, "bad_header"), "{bad}");
    }
}

/// The retry gets the answer of the first attempt even though the file has been deleted since.
#[test]
fn repeated_large_append_gets_the_same_answer() {
    let cluster = Cluster::alone(&[]);
    ask(&cluster, 1, "PUT", "/v1/files/a", &[], b"").good();
    let key = &["Idempotency-Key: once"];
    let large = vec![7; 600_000];
    let append = || ask(&cluster, 1, "POST", "/v1/files/a/append", key, &large).good().json();
    let first = append();
    ask(&cluster, 1, "DELETE", "/v1/files/a", &[], b"").good();
    let again = append();
    for key in ["uuid", "size", "added", "revision"] {
        assert_eq!(first[key], again[key]);
    }
    let other = ask(&cluster, 1, "POST", "/v1/files/a/append", &["Idempotency-Key: 2"], &large);
    assert_eq!((other.status, other.problem().as_str()), (404, "no_such_file"));
}

#[test]
fn lost_quorum_is_reported_as_unavailable() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let left = follower(&cluster, leader);
    ask(&cluster, left, "PUT", "/v1/files/a", &[], b"kept").good();
    until("it has been applied there", || {
        (get(&cluster, left, "/v1/files/a?consistency=stale").status == 200).then_some(())
    });
    let other = 6 - leader - left;
    cluster.kill(leader);
    cluster.kill(other);
    let refused = ask(&cluster, left, "PUT", "/v1/files/a", &[], b"x");
    assert!([503, 504].contains(&refused.status), "{refused:?}");
    assert!(refused.header("retry-after").is_some());
    refused.problem();
    let stale = get(&cluster, left, "/v1/files/a?consistency=stale");
    assert_eq!(stale.good().body, b"kept");
    let unready = until("it is not ready", || {
        Some(get(&cluster, left, "/readyz")).filter(|answer| answer.status == 503)
    });
    assert_eq!(unready.problem(), "not_ready");
    assert!(unready.json()["detail"].as_str().unwrap().contains("no leader"), "{unready:?}");
    get(&cluster, left, "/livez").good();
}

#[test]
fn why_explains_lost_leadership() {
    let cluster = Cluster::insecure(3);
    let leader = cluster.leader();
    let why = |id, question: &str| get(&cluster, id, &format!("/v1/cluster/why?{question}"));
    let question = format!("q=why+S{leader}+lost+leadership");
    let before = String::from_utf8(why(leader, &question).good().body).unwrap();
    cluster.transfer_leadership(leader, leader % 3 + 1);
    let answer = String::from_utf8(why(leader, &question).good().body).unwrap();
    assert!(answer.contains(&format!("S{leader}")) && answer != before, "{before}\n{answer}");
    for bad in ["", "q=", "q=S1", "q=why+S1+sings", "q=cut+S1+S2", "q=why+no-leader&x=1"] {
        let refused = why(leader, bad);
        assert_eq!((refused.status, refused.problem().as_str()), (400, "bad_parameter"), "{bad}");
    }
    let refused = why(leader, "q=no-leader").json();
    assert!(refused["detail"].as_str().unwrap().contains("ask `why no-leader`"), "{refused}");
}

/// The answer uses the configured timeouts and the members, which no event reports until they
/// change.
#[test]
fn why_explains_a_lost_quorum() {
    let mut cluster = Cluster::steady(3);
    let leader = cluster.leader();
    for id in [1, 2, 3].into_iter().filter(|id| *id != leader) {
        cluster.kill(id);
    }
    let question = format!("/v1/cluster/why?q=why+S{leader}+lost+leadership");
    let answer = until("it steps down", || {
        let answer = String::from_utf8(get(&cluster, leader, &question).good().body).unwrap();
        answer.contains("by a quorum").then_some(answer)
    });
    assert!(answer.contains("of the last 3s") && answer.contains("it takes 2 of 3"), "{answer}");
}

/// An isolated server must not take its own view for that of the cluster.
#[test]
fn why_answers_only_what_the_server_saw() {
    let cluster = Cluster::insecure(3);
    let leader = cluster.leader();
    let other = leader % 3 + 1;
    let why = |id, question: &str| get(&cluster, id, &format!("/v1/cluster/why?q=why+{question}"));
    let explain = |id, question: &str| String::from_utf8(why(id, question).good().body).unwrap();
    for id in [leader, other] {
        let expected = format!("There is a leader: S{leader}");
        until("it knows who leads", || {
            explain(id, "no-leader").starts_with(&expected).then_some(())
        });
    }
    // The asking client has another clock.
    let clock = format!("from when S{other} started");
    assert!(explain(other, "no-leader").contains(&clock), "{}", explain(other, "no-leader"));
    let refused = |id, question: &str| {
        let answer = why(id, question);
        assert_eq!((answer.status, answer.problem().as_str()), (409, "refused"), "{question}");
        answer.json()["detail"].as_str().unwrap().to_owned()
    };
    let elsewhere = refused(other, &format!("S{leader}+lost+leadership"));
    assert!(elsewhere.contains(&format!("ask S{leader}")), "{elsewhere}");
    let recorded = refused(leader, &format!("S{leader}+refused+its+vote"));
    assert!(recorded.contains("`jangada replay DIR"), "{recorded}");
    until("it is committed", || {
        explain(leader, "1+is+not+committed").contains("is committed").then_some(())
    });
    assert!(explain(other, "999+is+not+committed").contains("no entry 999"));
}

#[test]
fn chaos_needs_the_chaos_flag() {
    let mut cluster = Cluster::alone(&[]);
    let order = |cluster: &Cluster, order: &str| {
        ask(cluster, 1, "POST", "/v1/chaos", &[], order.as_bytes())
    };
    let refused = order(&cluster, "cut S1 -> S2");
    assert_eq!((refused.status, refused.problem().as_str()), (403, "forbidden"));
    cluster.kill(1);
    cluster.serve(1, &["--chaos"]);
    for bad in ["", "flood S1", "kill S1", "\u{0}", "propose x"] {
        let refused = order(&cluster, bad);
        assert!([400, 409].contains(&refused.status), "{bad}: {refused:?}");
        refused.problem();
    }
}
