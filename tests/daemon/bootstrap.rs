//! These tests cover `jangada init` and `jangada join`, which prepare a server's data directory.

use crate::load::{patient, with_runtime};
use crate::process::{Cluster, SmallDisk, run, until};

/// The uuid of a cluster.
const UUID: &str = "176832c1-8c8f-4703-a65b-f2e73aea0b4e";

#[test]
fn a_directory_is_made_once() {
    let folder = tempfile::tempdir().expect("a folder");
    let data = folder.path().join("data");
    let data = data.to_str().expect("a path");
    let init = ["init", "--id", "1", "--data", data, "--voters", "1,2,3", "--cluster", UUID];
    let (code, output, _) = run(&init);
    assert_eq!(code, 0);
    assert!(
        output.ends_with(&format!("is S1 of cluster {UUID}, founded by S1, S2, S3\n")),
        "{output}"
    );
    let (code, _, error) = run(&init);
    assert_eq!(code, 3);
    assert!(error.contains("already"), "{error}");
    let (code, _, error) = run(&["join", "--id", "1", "--data", data, "--cluster", UUID]);
    assert_eq!(code, 3, "{error}");
    let (code, _, error) =
        run(&["join", "--id", "1", "--data", data, "--cluster", UUID, "--damaged"]);
    assert_eq!(code, 3, "what is sound is not given up: {error}");
}

/// `init` needs a segment and the reserve, but the disk has space for only one of them.
#[test]
fn init_without_disk_space_reports_need_and_cleans_up() {
    let folder = tempfile::tempdir().expect("a folder");
    let disk = folder.path().join("disk");
    let Some(_mounted) = SmallDisk::mount(disk.clone(), 24) else { return };
    let data = disk.join("data");
    let (code, _, error) =
        run(&["init", "--id", "1", "--voters", "1", "--data", data.to_str().expect("a path")]);
    assert_eq!(code, 3, "{error}");
    assert!(error.contains(&format!("no space for the {} bytes", 32 << 20)), "{error}");
    assert_eq!(std::fs::read_dir(data.join("log.new")).expect("a folder").count(), 0);
}

#[test]
fn init_rejects_invalid_arguments() {
    let folder = tempfile::tempdir().expect("a folder");
    let data = folder.path().join("data");
    let data = data.to_str().expect("a path");
    let refused = |more: &[&str]| {
        let (code, _, error) = run(&[&["init", "--data", data][..], more].concat());
        assert_eq!(code, 2, "{error}");
        assert!(!std::path::Path::new(data).exists());
        error
    };
    assert!(refused(&["--id", "4", "--voters", "1,2,3"]).contains("S4 is an initial member"));
    assert!(refused(&["--id", "1", "--voters", "1,1"]).contains("S1 is named twice"));
    assert!(refused(&["--id", "0", "--voters", "1"]).contains("from 1 to 99"));
    assert!(refused(&["--id", "1", "--voters", "1", "--cluster", "x"]).contains("--cluster"));
}

/// A server starts only from its own directory.
#[test]
fn another_servers_directory_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let data = folder.path().join("data");
    let data = data.to_str().expect("a path");
    let serve = |more: &[&str]| {
        let serve = ["serve", "--data", data, "--insecure", "--listen", "127.0.0.1:0"];
        let (code, _, error) = run(&[&serve[..], more].concat());
        assert_eq!(code, 3, "{error}");
        error
    };
    let missing = serve(&["--id", "1"]);
    assert!(
        missing.contains("is not a data directory") && missing.contains("`jangada join`"),
        "{missing}"
    );
    // Whoever creates a directory beside the data loses more time than whoever mounts it.
    assert!(missing.contains("not mounted"), "{missing}");
    run(&["init", "--id", "1", "--data", data, "--voters", "1", "--cluster", UUID]);
    assert!(serve(&["--id", "2"]).contains("but this is"));
    let other = "00000000-0000-4000-8000-000000000000";
    assert!(serve(&["--id", "1", "--cluster", other]).contains(UUID));
}

#[test]
fn init_if_missing_takes_only_its_own_directory() {
    let folder = tempfile::tempdir().expect("a folder");
    let data = folder.path().join("data");
    let init = |more: &str| {
        let line = format!("init --if-missing --data {} {more}", data.display());
        let (code, output, error) = run(&line.split(' ').collect::<Vec<_>>());
        format!("{code} {output}{error}")
    };
    let own = format!("--id 1 --voters 1,2 --cluster {UUID}");
    assert!(init("--id 1 --voters 1,2").starts_with("2 jangada init: all initial members need"));
    assert!(
        init(&own.replace("1,2", "1")).starts_with("2 jangada init: S1 is the only initial member")
    );
    assert!(!data.exists());
    assert!(init(&own).ends_with("founded by S1, S2\n"));
    // As after a crash in its last step.
    std::fs::rename(data.join("log"), data.join("log.new")).expect("it has a log");
    assert!(init(&own).ends_with("founded by S1, S2\n"));
    for again in [&own, "--id 1 --voters 1"] {
        assert_eq!(init(again), format!("0 {} is already S1 of cluster {UUID}\n", data.display()));
    }
    assert!(init(&own.replace("--id 1", "--id 2")).starts_with("3 "));
    assert!(init(&own.replace("176832c1", "00000000")).starts_with("3 "));
}

/// The only server with the files is down, and the two others would be a majority.
#[test]
fn init_if_missing_founds_nothing_over_lost_disks() {
    let mut cluster = Cluster::insecure(3);
    cluster.leader();
    for id in 1..=3 {
        cluster.kill(id);
    }
    for id in [2, 3] {
        std::fs::remove_dir_all(cluster.data(id)).expect("it had a disk");
        cluster.make("init", id, &["--voters", "1,2,3", "--if-missing"]);
        cluster.serve(id, &[]);
    }
    let waits =
        || cluster.log(3).contains("S3 has an empty data directory, and is waiting for a leader");
    let has_term = |id| cluster.status(id).is_some_and(|status| status["term"] != 0);
    until("it waits, or founds", || (waits() || has_term(3)).then_some(()));
    assert!(!has_term(2) && !has_term(3));
}

#[test]
fn a_sole_founder_recovers_once_the_cluster_has_grown() {
    let mut cluster = Cluster::insecure(1);
    let uuid = cluster.uuid.clone();
    let founders = ["--founders", "1", "--cluster", &uuid];
    for id in [2, 3] {
        cluster.serve(id, &founders);
    }
    let voters = serde_json::json!({ "voters": [1, 2, 3] });
    cluster.post_until_accepted("they are added", 1, "/v1/cluster/members", &voters);
    until("the change is over", || {
        (cluster.status(cluster.leader())?["changing"] == false).then_some(())
    });
    with_runtime(async {
        patient(&cluster).await.load_bytes("notes.txt", "precious").await.expect("a write");
    });
    for id in 1..=3 {
        cluster.kill(id);
    }
    std::fs::remove_dir_all(cluster.data(1)).expect("it had a disk");
    cluster.serve(1, &founders);
    let members = until("it answers", || cluster.status(1))["members"].clone();
    assert_eq!(members, serde_json::json!([]), "it is no cluster of its own");
    for id in [2, 3] {
        cluster.serve(id, &founders);
    }
    cluster.leader();
    let read = || cluster.get(1, "/v1/files/notes.txt?consistency=stale");
    until("it has the file", || read().filter(|(_, content)| content == "precious"));
}

/// New users would wonder what has been lost.
#[test]
fn founding_server_logs_no_recovery() {
    let cluster = Cluster::alone(&[]);
    until("it is said", || {
        cluster.log(1).contains("S1 is bootstrapping a new cluster").then_some(())
    });
    assert!(!cluster.log(1).contains("recovered"), "{}", cluster.log(1));
}

/// As a majority, they would elect a leader without its files, and it would delete them.
#[test]
fn single_server_cluster_rejects_servers_founded_later() {
    let mut cluster = Cluster::insecure(1);
    with_runtime(async {
        let client = patient(&cluster).await;
        client.load_bytes("notes.txt", "precious").await.expect("a write");
    });
    for id in [2, 3] {
        cluster.make("init", id, &["--voters", "1,2,3"]);
        cluster.serve(id, &[]);
    }
    until("they have a leader", || cluster.status(2)?["leader"].as_u64());
    let reason = "one was bootstrapped by S1, the other by S1, S2, S3";
    until("it is said", || cluster.log(1).contains(reason).then_some(()));
    let found = cluster.get(1, "/v1/files/notes.txt");
    assert_eq!(found, Some((200, "precious".to_owned())));
}

#[test]
fn rejoining_only_server_logs_that_its_data_is_lost() {
    let mut cluster = Cluster::insecure(1);
    cluster.kill(1);
    std::fs::remove_dir_all(cluster.data(1).join("log")).expect("the log is there");
    cluster.make("join", 1, &["--damaged"]);
    cluster.serve(1, &[]);
    until("it is said", || cluster.log(1).contains("its data is lost").then_some(()));
}
