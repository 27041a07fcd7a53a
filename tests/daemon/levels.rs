//! These tests check at which feature level a cluster begins, and who may raise it. Tests that need
//! the released program are ignored unless `scripts/check upgrade` runs them.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use jangada::actors::{ClientError, Consistency};
use jangada::files::{self, Answer, FeatureLevel, Query, Refusal};
use jangada::raft::ServerId;
use jangada_raft::internal::NEWEST_LEVEL;
use serde_json::json;

use crate::load::{connect, patient, with_runtime};
use crate::process::{Cluster, ClusterOptions, PATIENCE, output_of, run, shell, until};
use crate::released::Release;

/// Returns the program of the first release, which understands only the first level.
pub(crate) fn released() -> &'static Path {
    static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| Release::First.program());
    &PROGRAM
}

/// Returns a cluster of three founders that do not run yet. `old` ones have the released program.
pub(crate) fn founders(old: &[u64], flags: &'static [&'static str]) -> Cluster {
    let mut cluster = Cluster::with_options(ClusterOptions { flags, ..Default::default() });
    for id in 1..=3 {
        cluster.install(id, old.contains(&id).then(released));
        cluster.make("init", id, &["--voters", "1,2,3"]);
    }
    cluster
}

/// The addresses of all running servers, for `--endpoints`.
pub(crate) fn endpoints(cluster: &Cluster) -> String {
    let urls = cluster.running().into_iter().map(|id| format!("http://{}", cluster.http(id)));
    urls.collect::<Vec<_>>().join(",")
}

/// Runs `jangada upgrade`.
fn upgrade(cluster: &Cluster, more: &[&str]) -> (i32, String, String) {
    run(&[&["upgrade", "--endpoints", &endpoints(cluster)], more].concat())
}

/// Waits until `jangada upgrade` says this at every new server.
fn await_outlook(cluster: &Cluster, outlook: &str) {
    for id in cluster.running() {
        let url = format!("http://{}", cluster.http(id));
        let says = || run(&["upgrade", "--endpoints", &url]).2.contains(outlook);
        until(outlook, || (cluster.get(id, "/v1/cluster/level")?.0 == 404 || says()).then_some(()));
    }
}

/// Checks that the level cannot be raised because of exactly these `obstacles`.
pub(crate) fn assert_stays(cluster: &Cluster, obstacles: &str) {
    await_outlook(cluster, &format!("cannot rise to {NEWEST_LEVEL} yet: {obstacles}\n"));
    let (code, _, error) = upgrade(cluster, &["--raise"]);
    assert!(code == 5 && error.contains(&format!("level 1: {obstacles}. ")), "{code}: {error}");
}

pub(crate) fn await_readiness_to_rise(cluster: &Cluster) {
    await_outlook(cluster, &format!("`jangada upgrade --raise` takes it to {NEWEST_LEVEL}"));
}

/// Takes a lock, unless the cluster refuses that for its level.
pub(crate) fn has_locks(cluster: &Cluster) -> bool {
    let uuid = uuid::Uuid::new_v4();
    let ttl = Duration::from_secs(1);
    let acquire = files::Command::Acquire { uuid, name: uuid.to_string(), ttl, replace: false };
    with_runtime(async {
        let client = patient(cluster).await;
        match client.change(acquire, b"").await.map(|done| done.answer) {
            Ok(Answer::Acquired { lock, .. }) => {
                // It may have expired.
                let _ = client.change(files::Command::Release { token: lock.token }, b"").await;
                true
            }
            Err(ClientError::Refused(Refusal::NeedsLevel { .. })) => false,
            other => panic!("{other:?}"),
        }
    })
}

/// Creates a file with a command of the first level. Returns whether it has got today's date.
#[expect(clippy::disallowed_types, reason = "servers in processes have the system's date")]
pub(crate) fn has_times(cluster: &Cluster) -> bool {
    with_runtime(async {
        let client = patient(cluster).await;
        let name = uuid::Uuid::new_v4().to_string();
        client.load_bytes(&name, "").await.unwrap();
        let modified = client.details(&name).await.unwrap().attributes.modified;
        client.delete(&name).await.unwrap();
        let now = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        modified.is_some_and(|time| now.abs_diff(time.seconds().unsigned_abs()) < 24 * 60 * 60)
    })
}

/// Proposes the entries that raise the level as a native client, past all checks. Then every new
/// server must have applied it, and be where it was.
pub(crate) fn assert_clients_cannot_raise(cluster: &Cluster) {
    let command = files::Command::Delete { file: String::new() };
    let request = files::Request { session: 0, serial: 1, acknowledged: 1, command }.encode(b"");
    let timed = jangada_files::internal::timed(request, files::Timestamp::from_nanos(0));
    with_runtime(async {
        let client = connect(cluster).await.state_machine_client();
        client.set_timeout(PATIENCE);
        for payload in [jangada_files::internal::raise_level(FeatureLevel::NEWEST), timed] {
            let answer = loop {
                match client.propose(payload.clone()).await {
                    Ok(response) => break Answer::decode(&response.answer),
                    Err(error) => println!("it is proposed again: {error}"),
                }
            };
            // A server takes off the envelope of a client, and the request in it has no session.
            if !matches!(answer, Err(Refusal::SessionExpired { .. })) {
                assert_first_level(&answer);
            }
        }
    });
    for id in cluster.running() {
        assert_first_level(&replicated_level(cluster, id));
    }
}

fn assert_first_level(answer: &Result<Answer, Refusal>) {
    let is_old = matches!(answer, Err(Refusal::Malformed { .. }));
    assert!(is_old || *answer == Ok(Answer::Level(FeatureLevel::FIRST)), "{answer:?}");
}

/// Asks a server for the level of its own state, once it has applied what is committed.
fn replicated_level(cluster: &Cluster, id: u64) -> Result<Answer, Refusal> {
    with_runtime(async {
        let connection = connect(cluster).await;
        let server = connection.proposer(ServerId(id));
        loop {
            match server.query(Query::Level.encode(), Consistency::Linearizable).await {
                Ok(response) => return Answer::decode(&response.answer),
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    })
}

fn identity(cluster: &Cluster, id: u64) -> String {
    fs::read_to_string(cluster.data(id).join("identity")).unwrap()
}

fn await_newest_level(cluster: &Cluster, id: u64) {
    until("it has the level", || {
        cluster.metric(id, "jangada_feature_level").filter(|it| *it == u64::from(NEWEST_LEVEL))
    });
    assert!(identity(cluster, id).starts_with(&format!("format {NEWEST_LEVEL}\n")));
}

/// Starts a server that joins as a learner.
fn add_learner(cluster: &mut Cluster, id: u64) {
    cluster.make("join", id, &[]);
    cluster.serve(id, &[]);
    let add = json!({ "add": { "id": id, "learner": true } });
    cluster.post_until_accepted("it is added", 1, "/v1/cluster/members", &add);
}

#[test]
fn a_new_cluster_has_locks_at_once_and_so_have_latecomers() {
    let mut cluster = founders(&[], &[]);
    for id in 1..=2 {
        cluster.serve(id, &[]);
    }
    let usage = with_runtime(async { patient(&cluster).await.capacity().await.unwrap() });
    assert_eq!(usage.capacity, files::Capacity::default());
    assert!(has_locks(&cluster) && has_times(&cluster));
    cluster.serve(3, &[]);
    add_learner(&mut cluster, 4);
    cluster.leader();
    for id in 1..=4 {
        await_newest_level(&cluster, id);
    }
    let (_, table, _) = run(&["status", "--endpoints", &endpoints(&cluster)]);
    let levels: Vec<_> = table.lines().filter_map(|row| row.split_whitespace().nth(7)).collect();
    let newest = NEWEST_LEVEL.to_string();
    assert_eq!(levels, ["LEVEL", &newest, &newest, &newest, &newest], "{table}");
    assert_eq!(replicated_level(&cluster, 4), Ok(Answer::Level(FeatureLevel::NEWEST)));
    let (code, _, error) = upgrade(&cluster, &["--raise", "--to", "1"]);
    assert!(code == 5 && error.contains("cannot be lowered"), "{error}");
    let (code, _, error) = upgrade(&cluster, &["--raise", "--to", &(NEWEST_LEVEL + 1).to_string()]);
    assert!(
        code == 5 && error.contains(&format!("S1 understands only level {newest}, S2 ")),
        "{error}"
    );
}

#[test]
fn only_the_operator_raises_the_level_when_every_member_is_there() {
    let mut cluster = founders(&[], &[]);
    for id in 1..=3 {
        let as_released =
            identity(&cluster, id).replace(&format!("founding-level {NEWEST_LEVEL}\n"), "");
        fs::write(cluster.data(id).join("identity"), as_released).unwrap();
        cluster.serve(id, &[]);
    }
    cluster.leader();
    assert_clients_cannot_raise(&cluster);

    // A founder that has lost its disk does not found anything.
    cluster.kill(3);
    fs::remove_dir_all(cluster.data(3)).unwrap();
    cluster.make("init", 3, &["--voters", "1,2,3"]);
    cluster.serve(3, &[]);
    add_learner(&mut cluster, 4);
    cluster.leader();
    cluster.kill(4);
    assert_stays(&cluster, "S4 is unreachable");
    assert!(!has_locks(&cluster) && !has_times(&cluster));
    assert!((1..=4).all(|id| identity(&cluster, id).starts_with("format 1\n")));

    cluster.serve(4, &[]);
    await_readiness_to_rise(&cluster);
    for _ in 0..2 {
        let (code, _, said) = upgrade(&cluster, &["--raise"]);
        assert_eq!((code, said), (0, format!("the cluster is at feature level {NEWEST_LEVEL}\n")));
    }
    // Before a new session would bring it.
    assert_eq!(replicated_level(&cluster, 4), Ok(Answer::Level(FeatureLevel::NEWEST)));
    assert!(has_locks(&cluster) && has_times(&cluster));
    for id in 1..=4 {
        await_newest_level(&cluster, id);
    }
}

#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn a_cluster_that_needs_an_old_founder_begins_at_its_level() {
    let mut cluster = founders(&[1], &[]);
    for id in 1..=2 {
        cluster.serve(id, &[]);
    }
    cluster.leader();
    // The old program can use what the new one has made.
    cluster.install(3, Some(released()));
    cluster.serve(3, &[]);
    add_learner(&mut cluster, 4);
    cluster.leader();
    cluster.kill(4);
    cluster.install(4, Some(released()));
    cluster.serve(4, &[]);
    cluster.leader();
    let behind = [1, 3, 4].map(|id| format!("S{id} understands only level 1"));
    assert_stays(&cluster, &behind.join(", "));
}

#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn an_old_server_remembers_what_a_new_one_has_refused() {
    let mut cluster = founders(&[1], &[]);
    for id in 1..=3 {
        cluster.serve(id, &[]);
    }
    cluster.transfer_leadership(cluster.leader(), 1);
    let put = |cluster: &Cluster| {
        let url = format!("http://{}/v1/files/a?type=text/csv", cluster.http(2));
        let curl = format!("curl -sS --noproxy '*' -X PUT -H 'Idempotency-Key: 1' -d x '{url}'");
        output_of(shell(&curl, &cluster.path("")))
    };
    let first = put(&cluster);
    assert!(first.contains("needs_upgrade"), "{first}");
    assert_eq!(put(&cluster), first);
    cluster.kill(1);
    cluster.install(1, None);
    cluster.serve(1, &[]);
    await_readiness_to_rise(&cluster);
    assert_eq!(upgrade(&cluster, &["--raise"]).0, 0);
    await_newest_level(&cluster, 2);
    assert_eq!(put(&cluster), first);
    cluster.assert_all_run();
}

#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn an_old_server_is_refused_in_its_own_words() {
    let mut cluster = founders(&[3], &[]);
    for id in 1..=2 {
        cluster.serve(id, &[]);
    }
    assert!(has_locks(&cluster));
    cluster.serve(3, &[]);
    for (id, says) in [
        (
            3,
            &format!(
                "it refuses: it speaks wire versions {NEWEST_LEVEL} to {NEWEST_LEVEL}, but the other end"
            ),
        ),
        (
            1,
            &format!(
                "it understands feature level 1, but the cluster is at {NEWEST_LEVEL}: upgrade it"
            ),
        ),
    ] {
        until(says, || cluster.log(id).contains(says).then_some(()));
    }
    assert_eq!(cluster.status(3).unwrap()["last_log_index"], 0);
    cluster.kill(3);
    cluster.install(3, None);
    cluster.serve(3, &[]);
    cluster.leader();
    await_newest_level(&cluster, 3);

    cluster.kill(3);
    cluster.install(3, Some(released()));
    cluster.spawn(3, &[]);
    let (ended, _) = cluster.wait(3);
    let log = cluster.log(3);
    let says = &format!("has format {NEWEST_LEVEL}; this version of jangada reads format 1\n");
    assert!(ended.code() == Some(3) && log.ends_with(says), "{ended}: {log}");
}
