//! Acknowledged writes survive, whichever server is killed.

use serde_json::json;

use crate::load::{Load, patient, with_runtime};
use crate::process::{Cluster, run, until};

#[test]
fn all_servers_killed_at_once_have_what_they_acknowledged() {
    let mut cluster = Cluster::insecure(3);
    with_runtime(async {
        let load = Load::begin(&cluster, 4).await;
        load.wait_for_progress(200).await;
        for id in [1, 2, 3] {
            cluster.kill(id);
        }
        for id in [1, 2, 3] {
            cluster.serve(id, &[]);
        }
        load.wait_for_progress(200).await;
        load.end().await;
    });
}

/// Two disks are lost, and the remaining server has been restarted, so it does not know what was
/// committed.
#[test]
fn last_server_is_salvaged_as_a_new_cluster() {
    let mut cluster = Cluster::insecure(3);
    with_runtime(async {
        let client = patient(&cluster).await;
        client.load_bytes("notes.txt", "precious").await.expect("a write");
    });
    let path = "/v1/files/notes.txt";
    let stale = format!("{path}?consistency=stale");
    until("the server has it", || cluster.get(1, &stale).filter(|(code, _)| *code == 200));
    until("the server has written it", || {
        let segment = std::fs::read(cluster.data(1).join("log/00000001.log")).ok()?;
        segment.windows(8).any(|bytes| bytes == b"precious").then_some(())
    });
    // A clean shutdown would take a snapshot, which shows what was committed.
    for id in [1, 2, 3] {
        cluster.kill(id);
    }
    cluster.serve(1, &[]);
    assert_eq!(cluster.get(1, &stale).map(|(code, _)| code), Some(404));
    cluster.kill(1);

    let data = cluster.data(1);
    let old = cluster.path("old");
    std::fs::rename(&data, &old).expect("it can be renamed");
    let [data, old] = [data, old].map(|path| path.to_str().expect("a path").to_owned());
    let (code, output, error) = run(&["salvage", &old, &data]);
    assert_eq!((code, error.as_str()), (0, ""), "{output}");
    cluster.serve(1, &[]);
    assert_eq!(cluster.leader(), 1);
    assert_eq!(cluster.get(1, path), Some((200, "precious".to_owned())));
}

/// Three new servers replace the original three. Each knows only the address of one server, which
/// is removed in the end: through it, they have learned each other's addresses.
#[test]
fn every_server_is_replaced() {
    let mut cluster = Cluster::start(3);
    with_runtime(async {
        let client = patient(&cluster).await;
        client.load_bytes("notes.txt", "there before").await.expect("a write");
    });
    let first = format!("1={}", cluster.addresses()[&jangada::raft::ServerId(1)]);
    let change = |cluster: &Cluster, id: u64, change: serde_json::Value| {
        cluster.post_until_accepted("the change begins", id, "/v1/cluster/members", &change);
    };
    let members = |cluster: &Cluster, id: u64, wanted: &[u64]| {
        until("the change is done", || {
            let members = cluster.status(id)?["members"].as_array()?.clone();
            let voters = members.iter().filter(|member| member["membership"] == "voter");
            let voters: Vec<_> = voters.filter_map(|member| member["id"].as_u64()).collect();
            (voters == wanted && members.len() == wanted.len()).then_some(())
        });
    };
    for id in 4..=6 {
        cluster.make("join", id, &[]);
        cluster.serve(id, &["--peers", &first]);
        change(&cluster, 1, json!({"add": {"id": id}}));
        members(&cluster, 1, &(1..=id).collect::<Vec<_>>());
    }
    for id in 1..=3 {
        change(&cluster, 6, json!({ "remove": id }));
        members(&cluster, 6, &(id + 1..=6).collect::<Vec<_>>());
        cluster.kill(id);
    }
    until("the new ones go on", || {
        let leader = cluster.status(4)?["leader"].as_u64()?;
        let all = [4, 5, 6].map(|id| cluster.status(id).map(|it| it["leader"].as_u64()));
        all.iter().all(|known| *known == Some(Some(leader))).then_some(())
    });
    with_runtime(async {
        let client = patient(&cluster).await;
        assert_eq!(client.read_bytes("notes.txt").await.expect("a read"), "there before");
        client.append_bytes("notes.txt", ", and after").await.expect("a write");
    });
}
