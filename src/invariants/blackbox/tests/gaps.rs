//! These tests replay recordings with gaps, of servers whose clocks differ. A recording may lack
//! its beginning, as when its ring has wrapped around, a part in the middle, or its end.

use std::time::Duration;

use jangada_raft::Time;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::cluster::recordings;
use super::*;
use crate::blackbox::cluster_view::ClusterView;
use crate::blackbox::replayer::NodeReplayer;

/// The recording of one server: one file for each time that it was started.
type Lives = Vec<(Header, Vec<Record>)>;

fn lives(folder: &Path) -> Lives {
    let file = |path: PathBuf| {
        let (header, records, fault) = read(fs::read(path).unwrap()).unwrap();
        assert_eq!(fault, None);
        (header, records)
    };
    files(folder).into_iter().map(file).collect()
}

/// Removes these ranges of records from a file. Returns the rest, in files as the server would have
/// begun them. Its clock is ahead of the others by `skew` nanoseconds.
fn without(life: &(Header, Vec<Record>), gaps: &[std::ops::Range<usize>], skew: u64) -> Lives {
    let (mut header, records) = life.clone();
    header.wall = header.local.as_nanos() + skew;
    let mut records = records.into_iter();
    let Some(Record::Checkpoint(first)) = records.next() else { panic!("no beginning") };
    let mut replayer = NodeReplayer::new(&header, (*first).clone());
    let mut left = Vec::new();
    let mut open = Some((header.clone(), vec![Record::Checkpoint(first)]));
    for (number, record) in records.enumerate() {
        let missing = gaps.iter().any(|gap| gap.contains(&number));
        match &mut open {
            Some(_) if missing => left.extend(open.take()),
            None if !missing => {
                let wall = replayer.wall();
                header = Header { part: header.part + 1, wall, lost: 1, ..header };
                header.local = Time::from_nanos(wall - skew);
                let checkpoint = Record::Checkpoint(Box::new(replayer.checkpoint()));
                open = Some((header.clone(), vec![checkpoint]));
            }
            _ => {}
        }
        assert!(replayer.play(&record, &mut ClusterView::default()).is_ok());
        if let Some((_, records)) = &mut open {
            records.push(record);
        }
    }
    left.extend(open);
    left.retain(|(_, records)| records.len() > 1);
    left
}

fn put(folder: &Path, lives: Lives) {
    fs::remove_dir_all(folder).unwrap();
    fs::create_dir(folder).unwrap();
    for (number, (mut header, records)) in (1..).zip(lives) {
        header.number = number;
        fs::write(folder.join(format!("{number:08}.box")), file_of(&header, &records)).unwrap();
    }
}

/// Three servers at work for some seconds, with restarts and a change of leader.
fn work(seed: u64) -> TempDir {
    let mut cluster = TestCluster::seeded(seed, LARGE);
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    cluster.lively = true;
    for _ in 0..6 {
        cluster.propose(rng.random_range(1..60));
        let server = SERVERS[rng.random_range(0..3)];
        match rng.random_range(0..6) {
            0 | 1 => cluster.restart(server, true),
            2 if cluster.paused.is_none() => cluster.cut_off = Some(server),
            3 if cluster.cut_off.is_none() => {
                cluster.resume();
                cluster.paused = Some(server);
            }
            _ => {
                cluster.cut_off = None;
                cluster.resume();
            }
        }
        let most = if cluster.paused.is_some() { 4000 } else { 900 };
        cluster.pass(Duration::from_millis(rng.random_range(1..most)));
    }
    cluster.cut_off = None;
    cluster.resume();
    cluster.propose(20);
    cluster.end()
}

/// Whatever is missing, no invariant is violated.
#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn gaps_cause_no_violation() {
    const SEEDS: u64 = 40;
    const CUTS: u64 = 4;
    let mut judged = 0;
    for seed in 0..SEEDS {
        let folder = work(seed);
        let whole = SERVERS.map(|id| lives(&folder.path().join(id.to_string())));
        for cut in 0..CUTS {
            let mut rng = ChaCha8Rng::seed_from_u64(seed << 32 | cut);
            for (id, lives) in SERVERS.into_iter().zip(&whole) {
                let skew = rng.random_range(0..900_000_000);
                let first = rng.random_range(0..lives.len());
                let mut left = Lives::new();
                for (place, life) in lives.iter().enumerate().skip(first) {
                    let count = life.1.len();
                    let mut gaps = Vec::new();
                    // Its beginning, something in the middle, its end.
                    if place == first && cut > 0 {
                        gaps.push(0..rng.random_range(0..count));
                    }
                    if rng.random_ratio(1, 4) {
                        let from = rng.random_range(0..count);
                        gaps.push(from..from + rng.random_range(0..100));
                    }
                    if rng.random_ratio(1, 4) {
                        gaps.push(rng.random_range(0..count)..count);
                    }
                    left.extend(without(life, &gaps, skew));
                }
                if left.is_empty() {
                    left = without(&lives[first], &[], skew);
                }
                put(&folder.path().join(id.to_string()), left);
            }
            let report = replayed(&folder);
            assert!(report.is_equal(), "seed {seed}, cut {cut}: {report}");
            judged += u64::from(report.notes.is_empty());
        }
    }
    assert_eq!(judged, SEEDS * CUTS, "nothing was monitored");
}

/// The ring has wrapped since the leader was elected, and the disk was too slow for some records.
/// `jangada why` would take the leader for a follower, and then for a crashed server.
#[test]
fn trace_shows_state_at_the_beginning_and_no_crash_at_a_gap() {
    let mut cluster = TestCluster::start(LARGE);
    cluster.propose(100);
    let leader = cluster.leader();
    let folder = cluster.end();
    let path = folder.path().join(leader.to_string());
    let life = lives(&path).swap_remove(0);
    let half = life.1.len() / 2;
    put(&path, without(&life, &[0..half, half + 20..half + 30], 0));
    let mut trace = Vec::new();
    let report = replay(&recordings(&folder), Some(&mut trace)).unwrap();
    assert!(report.is_equal(), "{report}");
    let trace = String::from_utf8(trace).unwrap();
    let has = |text: &str| trace.contains(&format!(" {leader} {text}"));
    assert!(has("is leader (term ") && has("knows the members as of entry 0: voters S1 S2 S3"));
    assert!(has("has a gap in its recording") && !has("crashed"));
    assert_eq!(trace.matches(&format!(" {leader} started")).count(), 1);
}

/// The leader is killed before its last records are written, and starts again within the time by
/// which clocks may differ.
#[test]
fn messages_from_a_gap_delay_no_event() {
    let mut cluster = TestCluster::start(LARGE);
    cluster.propose(50);
    let leader = cluster.leader();
    cluster.paused = Some(leader);
    cluster.pass(Duration::from_millis(600));
    cluster.restart(leader, true);
    cluster.paused = None;
    cluster.propose(50);
    cluster.pass(Duration::from_secs(2));
    let folder = cluster.end();
    let changes_of_role = || {
        let mut trace = Vec::new();
        let report = replay(&recordings(&folder), Some(&mut trace)).unwrap();
        assert!(report.is_equal(), "{report}");
        let trace = String::from_utf8(trace).unwrap();
        trace.lines().filter(|line| line.contains(" (term ")).map(str::to_owned).collect::<Vec<_>>()
    };
    let whole = changes_of_role();
    assert!(whole.iter().any(|line| line.contains("is leader (term 2)")), "{whole:?}");
    let path = folder.path().join(leader.to_string());
    let mut lives = lives(&path);
    let kept = lives[0].1.len() - 30;
    lives[0].1.truncate(kept);
    put(&path, lives);
    assert_eq!(changes_of_role(), whole);
}

/// With the setting `blackbox = "off"`, for example.
#[test]
fn server_may_have_run_without_a_recording() {
    let mut cluster = TestCluster::start(LARGE);
    cluster.propose(20);
    let leader = cluster.leader();
    let follower = SERVERS.into_iter().find(|id| *id != leader).unwrap();
    for _ in 0..2 {
        cluster.restart(follower, true);
        cluster.pass(Duration::from_millis(200));
    }
    let folder = cluster.end();
    // It only answered heartbeats meanwhile, so its disk is as before.
    fs::remove_file(&files(&folder.path().join(follower.to_string()))[1]).unwrap();
    let report = replayed(&folder);
    assert!(report.is_equal(), "{report}");
    let unmatched = report.server_reports.iter().map(|it| it.unmatched_messages).sum::<u64>();
    assert!(unmatched > 0, "{report}");
}

/// The leader commits an entry that its own disk does not have and only one other has, some seconds
/// after all recordings have begun.
#[test]
fn finds_violation_after_all_recordings_began() {
    let second = Duration::from_secs(1);
    let mut cluster = TestCluster::start(LARGE);
    cluster.propose(100);
    cluster.pass(second);
    let leader = cluster.leader();
    cluster.propose(100);
    cluster.pass(3 * second);
    cluster.propose(10);
    cluster.cut_off = SERVERS.into_iter().find(|id| *id != leader);
    cluster.propose(1);
    cluster.skips_writes = Some(leader);
    cluster.propose(1);
    let folder = cluster.end();
    let whole = SERVERS.map(|id| lives(&folder.path().join(id.to_string())));
    for cut in 0..20 {
        let mut rng = ChaCha8Rng::seed_from_u64(cut);
        for (id, lives) in SERVERS.into_iter().zip(&whole) {
            let skew = rng.random_range(0..900_000_000);
            let half = lives[0].1.len() / 2;
            let beginning = 0..rng.random_range(0..half);
            let left = without(&lives[0], std::slice::from_ref(&beginning), skew);
            put(&folder.path().join(id.to_string()), left);
        }
        let report = replayed(&folder);
        assert!(report.differences.is_empty(), "{report}");
        let violation = report.violation.as_ref().unwrap_or_else(|| panic!("cut {cut}: {report}"));
        assert_eq!(violation.server, leader);
        let text = "leader_completeness is violated";
        assert!(violation.text.contains(text), "{report}");
        assert!(violation.text.contains("is on 1 of 3 disks"), "{report}");
    }
}
