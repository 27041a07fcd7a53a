//! A cluster that is bootstrapped again under the same uuid is another cluster.

mod clients;

use std::fs;
use std::time::Duration;

use jangada::net::{Peers, PeersConfig, Role};
use jangada::raft::ServerId;
use jangada_net::internal::prelude::*;
use serde_json::{Value, json};

use crate::levels::{endpoints, founders};
use crate::load::with_runtime;
use crate::process::{Cluster, ClusterOptions, run, until};
use crate::raw_client::{ask, get};
use crate::released::Release;

/// What servers of two bootstraps say about each other.
const TWICE: &str = "the cluster was bootstrapped twice";

/// Stops these servers, and makes them founders with empty disks.
fn bootstrap_again(cluster: &mut Cluster, ids: &[u64], voters: &str) {
    init_again(cluster, ids, voters);
    for id in ids {
        cluster.serve(*id, &[]);
    }
    cluster.leader();
}

fn init_again(cluster: &mut Cluster, ids: &[u64], voters: &str) {
    for &id in ids {
        if cluster.running().contains(&id) {
            cluster.kill(id);
        }
        fs::remove_dir_all(cluster.data(id)).unwrap();
        cluster.make("init", id, &["--voters", voters]);
    }
}

fn call(cluster: &Cluster, id: u64, method: &str, path: &str, header: &str) -> (u16, String) {
    let headers = Vec::from_iter(Some(header).filter(|it| !it.is_empty()));
    let answered =
        || Some(ask(cluster, id, method, path, &headers, b"")).filter(|it| it.status < 500);
    let answer = until("it is answered", answered);
    (answer.status, String::from_utf8(answer.body).unwrap())
}

fn put(cluster: &Cluster, id: u64, name: &str) {
    assert!(call(cluster, id, "PUT", &format!("/v1/files/{name}"), "").0 < 300);
}

/// The names of the files in a server's own state.
fn names(cluster: &Cluster, id: u64) -> Vec<String> {
    let (_, page) = call(cluster, id, "GET", "/v1/files?consistency=stale", "");
    let page: Value = serde_json::from_str(&page).unwrap();
    page["files"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap().into()).collect()
}

/// Has a new directory found its cluster at the highest level that the second release understands.
fn bootstrap_at_level_3(cluster: &Cluster, id: u64) {
    let path = cluster.data(id).join("identity");
    let newest = format!("founding-level {}", jangada_raft::internal::NEWEST_LEVEL);
    fs::write(&path, fs::read_to_string(&path).unwrap().replace(&newest, "founding-level 3"))
        .unwrap();
}

/// Takes a lock for an hour, and returns its token.
fn lock(cluster: &Cluster, id: u64) -> String {
    let key = "Idempotency-Key: the-same";
    let (_, holder) = call(cluster, id, "PUT", "/v1/locks/master?ttl=1h", key);
    serde_json::from_str::<Value>(&holder).unwrap()["token"].as_str().unwrap().to_owned()
}

fn with_token(cluster: &Cluster, id: u64, path: &str, token: &str) -> u16 {
    let method = if path.contains("/files/") { "PUT" } else { "POST" };
    call(cluster, id, method, path, &format!("If-Lock: {token}")).0
}

/// Waits until a server is not ready because of another bootstrap, and says what to do.
fn await_refusal(cluster: &Cluster, id: u64) {
    let says = |text: &str| text.contains(TWICE) && text.contains("`jangada join`");
    until("it is not ready", || cluster.get(id, "/readyz").filter(|it| it.0 == 503 && says(&it.1)));
    until("it is logged", || says(&cluster.log(id)).then_some(()));
    let status = || run(&["status", "--endpoints", &endpoints(cluster)]);
    until("status says it", || Some(status()).filter(|it| it.0 == 4 && says(&it.2)));
}

#[test]
fn tokens_of_an_earlier_founding_are_neither_repeated_nor_taken() {
    let mut cluster = Cluster::alone(&[]);
    let old = lock(&cluster, 1);
    let etag = |it: &Cluster| get(it, 1, "/v1/files/master").header("etag").unwrap().to_owned();
    let old_etag = etag(&cluster);
    bootstrap_again(&mut cluster, &[1], "1");
    let new = lock(&cluster, 1);
    assert_ne!(etag(&cluster), old_etag, "the uuid of a lock follows from the key of its request");
    let index = |token: &str| token.split_once('@').unwrap().0.to_owned();
    assert!(index(&old) == index(&new) && old != new, "{old}, {new}");
    cluster.kill(1);
    cluster.serve(1, &[]);
    for path in ["/v1/files/a?fenced=true", "/v1/lock/renew", "/v1/lock/release"] {
        assert_eq!(with_token(&cluster, 1, path, &old), 412, "{path}");
        assert!(with_token(&cluster, 1, path, &new) < 300, "{path}");
    }
}

#[test]
fn a_survivor_and_a_new_majority_refuse_each_other() {
    let mut cluster = Cluster::insecure(3);
    cluster.leader();
    put(&cluster, 3, "old");
    until("it has the file", || (names(&cluster, 3) == ["old"]).then_some(()));
    cluster.kill(3);
    bootstrap_again(&mut cluster, &[1, 2], "1,2,3");
    put(&cluster, 1, "new");
    cluster.serve(3, &[]);
    await_refusal(&cluster, 3);
    cluster.await_ready(1);
    assert!(!names(&cluster, 3).contains(&"new".to_owned()));

    // What the message says to do. All three then take the same token.
    cluster.kill(3);
    fs::remove_dir_all(cluster.data(3)).unwrap();
    cluster.make("join", 3, &[]);
    cluster.serve(3, &[]);
    cluster.leader();
    until("it has the new file", || (names(&cluster, 3) == ["new"]).then_some(()));
    let token = lock(&cluster, 1);
    for leader in 1..=3 {
        cluster.transfer_leadership(1, leader);
        assert_eq!(with_token(&cluster, leader, "/v1/lock/renew", &token), 204);
    }
}

#[test]
fn a_sole_founder_that_begins_again_is_kept_apart_and_so_is_who_joins() {
    let mut cluster = Cluster::insecure(1);
    for id in [2, 3] {
        cluster.make("join", id, &[]);
        cluster.serve(id, &[]);
    }
    let voters = json!({ "voters": [1, 2, 3] });
    cluster.post_until_accepted("they are added", 1, "/v1/cluster/members", &voters);
    until("the change is over", || (cluster.status(1)?["changing"] == false).then_some(()));
    put(&cluster, 1, "old");
    for id in &[2, 3] {
        until("it has it", || names(&cluster, *id).pop().map(drop));
    }
    for id in 1..=3 {
        cluster.kill(id);
    }
    bootstrap_again(&mut cluster, &[1], "1");
    put(&cluster, 1, "new");
    for id in &[2, 3] {
        cluster.serve(*id, &[]);
    }
    await_refusal(&cluster, 1);

    // It knows the addresses of both, and belongs to the one that adds it.
    cluster.make("join", 4, &[]);
    cluster.serve(4, &[]);
    let add = json!({ "add": { "id": 4, "learner": true } });
    cluster.post_until_accepted("it is added", 2, "/v1/cluster/members", &add);
    until("it has the old file", || (names(&cluster, 4) == ["old"]).then_some(()));
    until("it refuses the other", || cluster.log(4).contains(TWICE).then_some(()));
    assert_eq!(names(&cluster, 1), ["new"]);
}

/// Each new disk meets a server that still knows the old bootstrap.
#[test]
fn disks_that_are_lost_one_after_the_other_do_not_pass_the_founding_on() {
    let mut cluster = Cluster::insecure(3);
    cluster.leader();
    let old = lock(&cluster, 1);
    for id in 1..=3 {
        cluster.kill(id);
    }
    cluster.serve(3, &[]);
    for id in 1..=3 {
        if id == 3 {
            let is_met = |id| cluster.status(id)?["members"][2]["connected"].as_bool();
            until("they have met it", || (is_met(1)? && is_met(2)?).then_some(()));
            cluster.kill(3);
        }
        fs::remove_dir_all(cluster.data(id)).unwrap();
        cluster.make("init", id, &["--voters", "1,2,3", "--if-missing"]);
        cluster.serve(id, &[]);
    }
    cluster.leader();
    assert_ne!(lock(&cluster, 1).split_once('@').unwrap().1, old.split_once('@').unwrap().1);
}

#[test]
fn salvaging_twice_under_one_uuid_gives_two_foundings() {
    let mut cluster = Cluster::alone(&[]);
    put(&cluster, 1, "a");
    cluster.kill(1);
    let data = cluster.data(1);
    let old = cluster.path("old");
    fs::rename(&data, &old).unwrap();
    cluster.uuid = uuid::Uuid::new_v4().to_string();
    let tokens = [(); 2].map(|()| {
        let old = old.to_str().unwrap();
        let new = data.to_str().unwrap();
        assert_eq!(run(&["salvage", old, new, "--cluster", &cluster.uuid]).0, 0);
        cluster.serve(1, &[]);
        let token = lock(&cluster, 1);
        cluster.kill(1);
        fs::remove_dir_all(&data).unwrap();
        token.split_once('@').unwrap().1.to_owned()
    });
    assert_ne!(tokens[0], tokens[1]);
}

#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn a_salvaged_cluster_that_the_release_has_served_gets_no_id_by_an_upgrade() {
    let mut cluster = Cluster::with_options(ClusterOptions::default());
    cluster.make("init", 1, &["--voters", "1"]);
    bootstrap_at_level_3(&cluster, 1);
    cluster.serve(1, &[]);
    cluster.leader();
    put(&cluster, 1, "a");
    cluster.kill(1);
    let data = cluster.data(1);
    let old = cluster.path("old");
    fs::rename(&data, &old).unwrap();
    cluster.uuid = uuid::Uuid::new_v4().to_string();
    let old = old.to_str().unwrap();
    let new = data.to_str().unwrap();
    assert_eq!(run(&["salvage", old, new, "--cluster", &cluster.uuid]).0, 0);
    cluster.install(1, Some(&Release::Second.program()));
    cluster.serve(1, &[]);
    put(&cluster, 1, "b");
    cluster.kill(1);
    cluster.install(1, None);
    cluster.serve(1, &[]);
    assert_eq!(lock(&cluster, 1).split_once('@').unwrap().1, cluster.uuid);
}

/// Such a server records no bootstrap. It could join a cluster of `jangada serve` before there were
/// bootstrap IDs, and still can.
#[test]
fn a_server_of_a_program_takes_the_founding_that_it_meets() {
    let cluster = Cluster::alone(&[]);
    let founding = get(&cluster, 1, "/livez").header("x-jangada-founding").unwrap().parse().ok();
    with_runtime(async {
        let uuid = cluster.uuid.parse().unwrap();
        let role = Role::Server(ServerId(2));
        let mut config = PeersConfig::new(uuid, role, cluster.security());
        config.peers = cluster.addresses();
        let peers = Peers::start(config, drop).await.unwrap();
        while !peers.is_connected(ServerId(1)) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(peers.bootstrap().id(), founding);
    });
}

#[test]
fn the_first_write_of_a_new_cluster_has_the_newest_level() {
    let flags = &["--election-timeout", "1s..2s"];
    let cluster = Cluster::with_options(ClusterOptions { servers: 2, flags, ..Default::default() });
    assert_eq!(call(&cluster, 1, "PUT", "/v1/files/a?mode=640", "").0, 201);
}

#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn a_cluster_of_the_release_keeps_its_tokens_and_is_told_from_its_successor() {
    let released = Release::Second.program();
    let mut cluster = founders(&[], &[]);
    let run_all = |cluster: &mut Cluster, program| {
        for id in 1..=3 {
            cluster.kill(id);
            cluster.install(id, program);
            cluster.serve(id, &[]);
            cluster.leader();
        }
    };
    for id in 1..=3 {
        cluster.install(id, Some(&released));
    }
    for id in 1..=3 {
        bootstrap_at_level_3(&cluster, id);
    }
    for id in 1..=3 {
        cluster.serve(id, &[]);
    }
    cluster.leader();
    let token = lock(&cluster, 1);
    for program in [None, Some(&*released)] {
        run_all(&mut cluster, program);
        assert_eq!(with_token(&cluster, 1, "/v1/lock/renew", &token), 204);
    }

    cluster.kill(3);
    for id in 1..=3 {
        cluster.install(id, (id == 3).then_some(&released));
    }
    // At a higher level, the release would be refused for that.
    init_again(&mut cluster, &[1, 2], "1,2,3");
    for id in [1, 2] {
        bootstrap_at_level_3(&cluster, id);
        cluster.serve(id, &[]);
    }
    cluster.leader();
    assert_ne!(lock(&cluster, 1).split_once('@').unwrap().1, cluster.uuid);
    cluster.serve(3, &[]);
    until("it is refused", || {
        cluster.log(1).contains("does not report a bootstrap ID").then_some(())
    });
    cluster.kill(3);
    cluster.install(3, None);
    cluster.serve(3, &[]);
    await_refusal(&cluster, 3);
}
