//! Known mistakes of replicated services, as far as they concern the state machine. For the
//! protocol, see `src/raft/tests/raft_traps`.

use bytes::Bytes;
use proptest::prelude::*;

use crate::testing::{Harness, append, cases, create, uuid};
use crate::{Answer, Command, FileStore, Query, Refusal, Request, close_session};

/// The answer to a request was lost, and the client sends it again.
#[test]
fn trap_64_retry_is_applied_once() {
    let mut harness = Harness::new();
    harness.create(1, "notes.txt", b"a").unwrap();
    let payload = harness.request(append("notes.txt"), b"b");
    let first = harness.store.apply(100, &payload);
    for index in 101..104 {
        assert_eq!(harness.store.apply(index, &payload), first, "byte for byte");
    }
    assert_eq!(harness.cat("notes.txt").unwrap(), b"ab");
    assert_eq!(harness.stat("notes.txt").unwrap().index, 100);
}

/// A refusal is an answer, too: the retry gets it, even if the command would succeed by now.
#[test]
fn trap_64_retry_of_a_refused_request_is_refused_again() {
    let mut harness = Harness::new();
    let early = harness.request(append("notes.txt"), b"b");
    let refused = harness.apply(early.clone());
    assert!(matches!(refused, Err(Refusal::NoSuchFile { .. })));
    let Harness { session, serial, .. } = harness;
    let command = create(1, "notes.txt", 0);
    let pipelined = Request { session, serial: serial + 1, acknowledged: serial, command };
    harness.apply(pipelined.encode(b"")).unwrap();
    assert_eq!(harness.apply(early), refused);
    assert_eq!(harness.cat("notes.txt").unwrap(), b"");
}

/// The retry is delayed until the client has received its answer, or has closed its session.
#[test]
fn trap_64_late_retry_is_never_applied() {
    let mut harness = Harness::new();
    harness.create(1, "notes.txt", b"a").unwrap();
    let payload = harness.request(append("notes.txt"), b"b");
    let session = harness.session;
    let serial = harness.serial;
    harness.apply(payload.clone()).unwrap();
    harness.append("notes.txt", b"c").unwrap();
    let acknowledged = serial + 1;
    let late = harness.apply(payload.clone());
    assert_eq!(late, Err(Refusal::AlreadyAcknowledged { serial, acknowledged }));
    harness.apply(close_session(session)).unwrap();
    assert_eq!(harness.apply(payload), Err(Refusal::SessionExpired { session }));
    assert_eq!(harness.cat("notes.txt").unwrap(), b"abc");
}

/// The server that answered was restored from a snapshot meanwhile, and no longer has the log.
#[test]
fn trap_64_retry_after_a_snapshot_is_applied_once() {
    let mut harness = Harness::new();
    harness.create(1, "notes.txt", b"a").unwrap();
    let payload = harness.request(append("notes.txt"), b"b");
    let first = harness.apply(payload.clone());
    harness.restart_from_snapshot();
    assert_eq!(harness.apply(payload), first);
    assert_eq!(harness.cat("notes.txt").unwrap(), b"ab");
}

/// Servers have the entry in different memory (a frame from the network, a segment from the disk),
/// and answer different queries in between. None of this may make a difference.
#[test]
fn trap_66_apply_depends_on_the_log_alone() {
    let mut harness = Harness::new();
    harness.create(1, "a", &[1; 40_000]).unwrap();
    for _ in 0..100 {
        harness.append("a", &[2; 1000]).unwrap();
    }
    harness.stage(9, 1000, &[3; 20_000]).unwrap();
    harness.stage(9, 0, &[3; 1000]).unwrap();
    let file = "a".into();
    let upload = uuid(9);
    let size = 21_000;
    let append_staged = Command::AppendStaged { file, upload, size };
    harness.run(append_staged, b"").unwrap();
    harness.create(1, "b", b"").unwrap_err();

    let mut other = FileStore::default();
    let mut replies = Vec::new();
    for (i, payload) in harness.log.iter().enumerate() {
        let frame = Bytes::from([b"frame", &payload[..], b"end"].concat());
        let payload = frame.slice(5..frame.len() - 3);
        replies.push(other.apply(i as u64 + 1, &payload));
        other.query(&Query::List { after: None, limit: 10 }.encode());
    }
    let mut again = FileStore::default();
    for ((i, payload), reply) in harness.log.iter().enumerate().zip(replies) {
        assert_eq!(again.apply(i as u64 + 1, payload), reply);
    }
    assert_eq!(other.digest(), harness.store.digest());
    assert_eq!(again.digest(), harness.store.digest());
}

proptest! {
    #![proptest_config(cases(256))]

    /// Whatever a committed entry contains, every server must get past it.
    #[test]
    fn trap_67_no_payload_stops_the_store(
        payloads in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..64), 0..32),
        flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..64),
    ) {
        let mut harness = Harness::new();
        harness.create(1, "a", b"x").unwrap();
        for payload in payloads {
            let _ = harness.apply(payload.clone());
            let _ = harness.store.query(&payload.into());
        }
        for (turn, (place, bits)) in flips.into_iter().enumerate() {
            let parts = [(append("a").if_revision("a", 1), &b"y"[..]), (append("a"), b"z")];
            let (command, data) = match turn % 2 {
                0 => (append("a"), Bytes::from_static(b"y")),
                _ => Command::batch(parts),
            };
            let mut payload = harness.request(command, &data).to_vec();
            let place = place.index(payload.len());
            payload[place] ^= bits;
            let _ = harness.apply(payload);
        }
        let served = matches!(harness.query(&Query::Checksum), Ok(Answer::Checksum { .. }));
        prop_assert!(served);
    }
}

/// The most likely poison: numbers at the limits of their range.
#[test]
fn trap_67_extreme_numbers_are_refused() {
    let mut harness = Harness::new();
    harness.create(1, "a", b"x").unwrap();
    assert!(matches!(harness.stage(2, u64::MAX, b"xy"), Err(Refusal::FileTooLarge { .. })));
    let upload = uuid(2);
    harness.stage(2, 0, b"xy").unwrap();
    let huge = Command::AppendStaged { file: "a".into(), upload, size: u64::MAX };
    assert!(matches!(harness.run(huge, b""), Err(Refusal::FileTooLarge { .. })));
    let read = Query::Read { uuid: uuid(1), offset: u64::MAX, limit: u64::MAX };
    assert!(matches!(harness.query(&read), Ok(Answer::Content { bytes, .. }) if bytes.is_empty()));
    let Harness { session, .. } = harness;
    let command = append("a");
    let last = Request { session, serial: u64::MAX, acknowledged: u64::MAX, command };
    harness.apply(last.encode(b"y")).unwrap();
    assert_eq!(harness.cat("a").unwrap(), b"xy");
}
