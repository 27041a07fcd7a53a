//! Runs the examples of docs/client.md, docs/backups.md, docs/programs.md and docs/locks.md.

use std::time::Duration;

use jangada::actors::{ClockKind, run};
use jangada::client::{Client, Content, Options, Precondition};

use crate::helpers::{all_endpoints, http};
use crate::process::{Cluster, output_of, shell};
use crate::program;
use crate::support::manual::blocks;

const CLIENT: &str = include_str!("../../docs/client.md");
const BACKUPS: &str = include_str!("../../docs/backups.md");
const PROGRAMS: &str = include_str!("../../docs/programs.md");

/// One shell for each block of commands, all in one folder and on one cluster.
#[test]
fn the_commands_of_the_pages_succeed() {
    let cluster = Cluster::start(3);
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("notes.txt"), "first line\n").unwrap();
    let (commands, rest): (Vec<_>, Vec<_>) = [CLIENT, BACKUPS, PROGRAMS]
        .into_iter()
        .flat_map(blocks)
        .partition(|(kind, _)| *kind == "sh");
    assert!(commands.len() >= 6, "the pages have lost their commands");
    // Other tests run these.
    assert!(
        matches!(rest[..], [("nginx", _), ("rust", _), ("rust", _)]),
        "no test runs one of these: {rest:?}"
    );
    for (_, block) in commands {
        let mut command = shell(block, folder.path());
        command.env("JANGADA_ENDPOINTS", all_endpoints(&cluster));
        output_of(command);
    }
}

#[test]
fn the_program_of_the_page_writes_its_notes() {
    let shown =
        blocks(PROGRAMS).into_iter().find(|(kind, _)| *kind == "rust").expect("a program").1;
    let shown = shown.replace("pub async fn", "pub(crate) async fn");
    assert!(include_str!("program.rs").ends_with(&shown), "another program is shown");
    let cluster = Cluster::start(3);
    cluster.leader();
    let certs = cluster.certs();
    cluster.cert(&["client", "ada", "--dir", certs.to_str().unwrap()]);
    let uuid = cluster.uuid.parse().unwrap();
    let (code, _, error) =
        crate::process::run(&["put", "--endpoints", &all_endpoints(&cluster), "-", "log.txt"]);
    assert_eq!(code, 0, "{error}");
    run(ClockKind::Real, program::note(uuid, &certs, cluster.addresses())).unwrap().unwrap();
    let endpoints = all_endpoints(&cluster).split(',').map(|it| it.parse().unwrap()).collect();
    jangada::client::run(program::note_over_http(endpoints)).unwrap();
    let (_, content, error) =
        crate::process::run(&["cat", "--endpoints", &all_endpoints(&cluster), "log.txt"]);
    assert_eq!((content.as_str(), error.as_str()), ("hello\nhello again\n", ""));
}

#[test]
fn the_page_on_locks_works() {
    let cluster = Cluster::alone(&[]);
    let folder = tempfile::tempdir().unwrap();
    let endpoint = http(&cluster, 1);
    let mut shown = String::new();
    for (kind, block) in blocks(include_str!("../../docs/locks.md")) {
        if kind == "rust" {
            let indented: String = block.lines().map(|line| format!("    {line}\n")).collect();
            assert!(include_str!("manual.rs").contains(&indented), "another program is shown");
            jangada::client::run(be_the_master(&endpoint)).unwrap();
            continue;
        }
        let mut command = shell(&block.replace("http://127.0.0.1:3001", &endpoint), folder.path());
        command.env("JANGADA_ENDPOINTS", &endpoint);
        shown += &output_of(command);
    }
    assert!(shown.contains("10.0.0.7:5432\n") && shown.contains(" workers/7\n"), "{shown}");
    let (_, files, _) =
        crate::process::run(&["cat", "--endpoints", &endpoint, "counter", "report"]);
    assert_eq!(files, "1\nall is well, says the master");
}

#[rustfmt::skip]
async fn be_the_master(endpoint: &str) -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new(Options { endpoints: vec![endpoint.parse()?], ..Options::default() })?;
    let words = Content::from_bytes(", says the master");
    let serve = async |it: &Client| it.append("report", &words, Precondition::Always, drop).await.map(drop);
    let lock = client.lock("db/master", "10.0.0.7:5432", Duration::from_secs(10), Duration::MAX).await?;
    let fenced = client.if_lock(lock.token());
    tokio::select! {
        loss = lock.lost() => eprintln!("no longer the master: {loss}"),
        done = serve(&fenced) => done?,
    }
    Ok(())
}
