//! These checks decide at the end of a torture run whether it has passed.

use std::collections::BTreeMap;
use std::fmt;

use jangada::actors::Consistency;
use jangada::client;

use super::clients::{Ledgers, client_of, content, endpoint};
use crate::process::{Cluster, run};

/// How servers log that the others had to replace what their disks had lost.
const LOSSES: [&str; 2] = ["its disk had lost", "its disk went back"];

/// What the checks have found.
pub(super) struct Verdict {
    servers: usize,
    files: usize,
    acknowledged: usize,
    /// Lines that are there although no client knew the outcome of the append.
    unknown: usize,
}

/// Compares the files of all servers with each other and with the ledgers, and panics if anything
/// is wrong. Stops the cluster.
pub(super) fn verify(cluster: &mut Cluster, ledgers: &Ledgers) -> Verdict {
    cluster.leader();
    let servers = cluster.running();
    let endpoints: Vec<_> = servers.iter().map(|id| endpoint(cluster, *id)).collect();
    let contents = client::run(async {
        let all = client_of(endpoints.clone());
        let files = all.list("", Consistency::Linearizable).all().await.expect("a list");
        for (id, endpoint) in servers.iter().zip(&endpoints) {
            let own = client_of(vec![endpoint.clone()]);
            // A stale read may not return the latest files at first.
            let deadline = std::time::Instant::now() + crate::process::PATIENCE;
            loop {
                let seen = own.list("", Consistency::Stale).all().await.expect("a list");
                if seen == files {
                    break;
                }
                let late = std::time::Instant::now() > deadline;
                let other = files.iter().find(|file| !seen.contains(file));
                let count = (seen.len(), files.len());
                assert!(!late, "S{id} has {count:?} files, and not all of them: {other:?}");
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
            for file in &files {
                let bytes = content(&own, &file.name, Consistency::Stale).await.expect("a content");
                let hash = blake3::hash(&bytes).to_string();
                assert_eq!(Some(&hash), file.hash.as_ref(), "S{id}, {}", file.name);
            }
        }
        let mut contents = BTreeMap::new();
        for file in files {
            let bytes = content(&all, &file.name, Consistency::Linearizable).await;
            contents.insert(file.name, bytes.expect("a content"));
        }
        contents
    });
    let files = contents.len();
    let (acknowledged, unknown) = count(contents, ledgers);
    for id in &servers {
        cluster.signal(*id, "TERM");
    }
    for id in &servers {
        let (ended, _) = cluster.wait(*id);
        assert_eq!(ended.code(), Some(0), "S{id}: {}", cluster.log(*id));
        let log = cluster.log(*id);
        let loss = log.lines().find(|line| LOSSES.iter().any(|loss| line.contains(loss)));
        assert_eq!(loss, None, "no disk is at fault");
        let data = cluster.data(*id);
        let verify = ["log", "verify", data.to_str().expect("a path")];
        let (code, output, error) = run(&verify);
        assert_eq!(code, 0, "S{id}: {output}{error}");
    }
    Verdict { servers: servers.len(), files, acknowledged, unknown }
}

/// Checks that every acknowledged line is there exactly once, and every other line at most once.
fn count(contents: BTreeMap<String, Vec<u8>>, ledgers: &Ledgers) -> (usize, usize) {
    let mut found: BTreeMap<(String, String), u64> = BTreeMap::new();
    for (name, content) in contents {
        let content = String::from_utf8(content).expect("clients write text");
        for line in content.split_inclusive('\n') {
            *found.entry((name.clone(), line.to_owned())).or_default() += 1;
        }
    }
    let mut acknowledged = 0;
    let mut unknown = 0;
    for (line, (ledger, done)) in &ledgers.lines {
        let times = found.remove(&(ledger.clone(), line.clone())).unwrap_or(0);
        match (done, times) {
            (true, 1) => acknowledged += 1,
            (false, 0) => {}
            (false, 1) => unknown += 1,
            _ => panic!("{line:?} is in {ledger} {times} times; acknowledged: {done}"),
        }
    }
    let stranger = found.keys().find(|(name, _)| name.ends_with("ledger"));
    assert_eq!(stranger, None, "nobody was told that it may be there");
    (acknowledged, unknown)
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { servers, files, acknowledged, unknown } = self;
        write!(
            f,
            "{files} files, the same on {servers} servers; {acknowledged} acknowledged lines are \
             there once, and {unknown} of which nobody knew"
        )
    }
}

#[cfg(test)]
mod tests {
    use jangada::actors::EventKind;
    use jangada::raft::{ChunkId, Index, ServerId};

    use super::*;

    fn judged(content: &str, acknowledged: bool) -> (usize, usize) {
        let mut ledgers = Ledgers::default();
        let outcome = ("0/ledger".to_owned(), acknowledged);
        ledgers.lines.insert("1.1\n".to_owned(), outcome);
        let contents = BTreeMap::from([("0/ledger".to_owned(), content.as_bytes().to_vec())]);
        count(contents, &ledgers)
    }

    #[test]
    fn losses_are_logged_like_this() {
        let server = ServerId(1);
        let other = ServerId(2);
        let index = Index(7);
        let repaired = EventKind::Repaired { server, chunk: ChunkId([0; 32]), from: other };
        let back = EventKind::RolledBack { server, peer: other, first: index, last: index };
        assert!(repaired.to_string().contains(LOSSES[0]));
        assert!(back.to_string().contains(LOSSES[1]));
    }

    #[test]
    fn counts_acknowledged_and_unknown_lines() {
        assert_eq!(judged("1.1\n", true), (1, 0));
        assert_eq!(judged("1.1\n", false), (0, 1));
        assert_eq!(judged("", false), (0, 0));
    }

    #[test]
    #[should_panic(expected = "0 times; acknowledged: true")]
    fn a_lost_line_is_found() {
        judged("", true);
    }

    #[test]
    #[should_panic(expected = "2 times; acknowledged: true")]
    fn a_doubled_line_is_found() {
        judged("1.1\n1.1\n", true);
    }

    #[test]
    #[should_panic(expected = "nobody was told")]
    fn a_line_from_nowhere_is_found() {
        judged("1.1\n2.2\n", true);
    }
}
