//! These tests check which settings a builder produces, and how it refuses bad ones.

use std::fs;

use jangada_net::Role;
use jangada_net::tls::{Authority, Validity};

use super::*;
use crate::tests::Bank;
use crate::{Builder, Node};

const LOCAL: [(u64, &str); 2] = [(1, "127.0.0.1:4001"), (2, "localhost:4002")];
const REMOTE: [(u64, &str); 2] = [(1, "db-1:4000"), (2, "db-2:4000")];

fn bare(id: u64) -> Builder<Bank> {
    Node::builder(id, "data")
}

fn local() -> Builder<Bank> {
    bare(1).cluster("my-bank").members(LOCAL)
}

fn config(builder: Builder<Bank>) -> Config {
    builder.given.into_config().unwrap().0
}

#[test]
fn the_defaults_are_for_production() {
    let Config { settings, founders, .. } = config(local());
    assert_eq!(founders, [ServerId(1), ServerId(2)]);
    assert_eq!((&*settings.listen, &*settings.http), ("127.0.0.1:4001", "127.0.0.1:3001"));
    assert!(settings.black_box.is_some() && settings.snapshots.entries > 0 && !settings.chaos);

    let open = config(local().members(REMOTE).listen("0.0.0.0:4000").insecure()).settings;
    assert_eq!((open.advertise.as_deref(), open.tls), (Some("db-1:4000"), None));
    let joins = config(local().join([(3, "127.0.0.1:4003")]));
    assert!(joins.founders.is_empty() && joins.settings.peers.0.len() == 3);
}

#[test]
fn the_builder_overrides_the_file_and_that_the_defaults() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("node.toml");
    let certs = folder.path().join("certs");
    let authority = Authority::create(&certs, Uuid::from_u128(7)).unwrap();
    authority.issue(&Role::Server(ServerId(1)), &[], Validity::default()).unwrap();
    let text = "founders = [1, 2]\npeers = '1=db-1:4000,2=db-2:4000'\nhttp-workers = 2\n\
                snapshot-entries = 5\nhttp = '0.0.0.0:80'\ntokens = 'tokens'";
    fs::write(&file, text).unwrap();
    let builder = bare(1).settings_file(file).tls(&certs).setting("snapshot_entries", 9);
    let settings = config(builder.clone()).settings;
    assert_eq!((settings.snapshots.entries, settings.http_settings.workers), (9, 2));
    assert_eq!((settings.cluster, &*settings.listen), (Some(Uuid::from_u128(7)), "db-1:4000"));
    assert!(settings.http_settings.secure, "tokens would cross the network in plain text");

    let error = builder.cluster("my-bank").given.into_config().unwrap_err().to_string();
    assert!(error.contains("the certificate is for cluster 00000000-"), "{error}");
}

#[test]
fn bad_settings_say_what_to_do() {
    for (builder, part) in [
        (bare(0).cluster("a").members(LOCAL), "from 1 to 99, not 0"),
        (bare(3).cluster("a").members(LOCAL), "S3 is not among the initial members"),
        (bare(1).members(LOCAL), "add `.cluster("),
        (bare(1).cluster("a"), "add `.members(..)`"),
        (local().cluster(""), "expected a name"),
        (
            local().members([(1, "nowhere")]),
            "S1 has the invalid address `nowhere`: expected HOST:PORT",
        ),
        (local().members([(1, "[::1]:1"), (1, "[::1]:2")]), "S1 is listed twice"),
        (local().members([(1, "[::1]:1"), (2, "[::1]:1")]), "S1 and S2 cannot both be"),
        (local().members(REMOTE), "add `.tls(..)`"),
        (local().listen("0.0.0.0:4001"), "add `.tls(..)`"),
        (local().admin("0.0.0.0:8001"), "add `.tokens(file)`"),
        (local().admin("8001"), "`8001` (set by the program): expected HOST:PORT"),
        (local().tls("no-such-folder"), "create the TLS files with `jangada cert`"),
        (local().tls("certs").insecure(), "cannot be combined"),
        (local().setting("heartbaet", "1s"), "did you mean `heartbeat`?"),
        (local().setting("heartbeat", "1s"), "at most half"),
        (local().settings_file("no-such-file"), "cannot read no-such-file"),
    ] {
        let error = builder.given.into_config().unwrap_err().to_string();
        assert!(error.contains(part) && !error.contains("--"), "{part}: {error}");
    }
    for name in ["", "my bank", "files", "unnamed"] {
        assert!(check_name(name).unwrap_err().to_string().contains("`NAME`"), "{name}");
    }
}

#[test]
fn typed_methods_are_the_settings_of_those_names() {
    use std::time::Duration;

    let builder = || {
        crate::Node::<crate::tests::Bank>::builder(1, "d")
            .cluster("c")
            .members([(1, "127.0.0.1:0")])
    };
    let typed = builder()
        .advertise("localhost:9")
        .election_timeout(Duration::from_secs(1)..Duration::from_millis(2500))
        .heartbeat(Duration::from_micros(99_500))
        .leases(true)
        .snapshot_after(7, 2 << 20)
        .black_box(None)
        .shutdown_timeout(Duration::from_secs(60));
    let named = [
        ("advertise", "localhost:9"),
        ("election-timeout", "1s..2.5s"),
        ("heartbeat", "100ms"),
        ("leases", "true"),
        ("snapshot-entries", "7"),
        ("snapshot-bytes", "2MiB"),
        ("blackbox", "off"),
        ("shutdown-timeout", "60s"),
    ];
    let named = named.iter().fold(builder(), |builder, (name, value)| builder.setting(name, value));
    let settings = |builder: crate::Builder<_>| builder.given.into_config().unwrap().0.settings;
    assert_eq!(settings(typed), settings(named));
    assert_eq!(settings(builder().black_box(Some(9 << 20))).black_box, Some(9 << 20));
}
