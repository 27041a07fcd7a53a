//! Tests how locks are acquired, renewed, released and expired, and how their tokens fence
//! commands.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::protocol::limits::MAX_EXPIRED;
use crate::protocol::operation::{expire_locks, report_ages, reports_ages, with_cluster};
use crate::protocol::query::awaited_turn;
use crate::store::FileStoreExt;
use crate::testing::{
    Harness, acquire, append, cases, create_from, delete, name, rename, replace, uuid,
};
use crate::{ChangeKind, Command, FeatureLevel, FileStore, Query, makes_room, renew};

impl Harness {
    fn lock(&mut self, number: u128, name: &str) -> LockInfo {
        acquired(self.run(acquire(number, name), b"holder"))
    }

    fn batch(&mut self, commands: impl IntoIterator<Item = Command>) -> Reply {
        self.run(Command::batch(commands.into_iter().map(|it| (it, &b""[..]))).0, b"")
    }

    fn changes(&self, after: u64) -> Vec<ChangeKind> {
        match self.query(&Query::Changes { after, limit: 100 }) {
            Ok(Answer::Changes { changes, .. }) => changes.into_iter().map(|it| it.kind).collect(),
            other => panic!("{other:?}"),
        }
    }
}

fn acquired(reply: Reply) -> LockInfo {
    match reply {
        Ok(Answer::Acquired { lock, .. }) => lock,
        other => panic!("{other:?}"),
    }
}

fn announce(number: u128, name: &str, ttl: Duration) -> Command {
    Command::Acquire { uuid: uuid(number), name: name.to_owned(), ttl, replace: true }
}

fn expire(lock: LockInfo) -> Bytes {
    expire_locks(vec![(lock.uuid, lock.renewed)])
}

fn lost(lock: LockInfo) -> Reply {
    Err(Refusal::LockLost { token: lock.token })
}

#[test]
fn a_lock_has_one_holder_and_tokens_rise() {
    let mut harness = Harness::with_locks();
    let first = harness.lock(1, "lock");
    assert_eq!((first.token.index(), harness.cat("lock").unwrap()), (2, b"holder".to_vec()));
    assert!(matches!(harness.run(acquire(2, "lock"), b""), Err(Refusal::NameExists { .. })));
    let release = Command::Release { token: first.token };
    assert!(matches!(harness.run(release.clone(), b""), Ok(Answer::Deleted { .. })));
    // Even with the uuid of the first.
    let second = harness.lock(1, "lock");
    assert!(second.token > first.token);
    assert_eq!(harness.run(release, b""), lost(first));
    assert_eq!(harness.apply(expire(first)), Ok(Answer::Expired { files: 0 }));
    assert_eq!(harness.store.locks().collect::<Vec<_>>(), [second]);
}

#[test]
fn a_renewal_is_no_change_and_needs_no_session() {
    let mut harness = Harness::with_locks();
    let lock = harness.lock(1, "lock");
    let tables = |store: &FileStore| (store.sessions.checksum(), store.keys.checksum());
    let before = (harness.stat("lock"), tables(&harness.store));
    let hash = harness.store.state_hash();
    let renewed = LockInfo { renewed: 3, ..lock };
    assert_eq!(harness.apply(renew(lock.token)), Ok(Answer::Renewed(renewed)));
    assert_eq!((harness.stat("lock"), tables(&harness.store)), before);
    assert_eq!(harness.changes(2), []);
    assert_ne!(harness.store.state_hash(), hash);
}

#[test]
fn only_an_expiry_that_names_the_last_renewal_deletes() {
    let mut harness = Harness::with_locks();
    let lock = harness.lock(1, "lock");
    harness.create(2, "plain", b"").unwrap();
    harness.apply(renew(lock.token)).unwrap();
    let late = expire_locks(vec![(uuid(1), 2), (uuid(2), 3), (uuid(3), 4)]);
    assert_eq!(harness.apply(late), Ok(Answer::Expired { files: 0 }));
    let timely = expire(LockInfo { renewed: 4, ..lock });
    assert_eq!(harness.apply(timely), Ok(Answer::Expired { files: 1 }));
    assert_eq!(harness.changes(3), [ChangeKind::Deleted { size: 6 }]);
    assert_eq!(harness.apply(renew(lock.token)), lost(lock));
}

#[test]
fn whatever_frees_the_name_ends_the_token() {
    let folder = Command::RenameFolder { folder: "d".into(), name: "e".into() };
    for (command, locks) in [
        (delete("d/lock"), 0),
        (replace(5, "d/lock", 0), 0),
        (announce(5, "d/lock", MIN_TTL), 1),
        (rename("d/lock", "other"), 1),
        (folder, 1),
    ] {
        let mut harness = Harness::with_locks();
        let lock = harness.lock(1, "d/lock");
        harness.create(2, "data", b"").unwrap();
        harness.append("d/lock", b", still").unwrap();
        let fenced = append("data").if_lock(lock.token);
        harness.run(fenced.clone(), b"1").unwrap();
        harness.run(command, b"").unwrap();
        harness.restart_from_snapshot();
        assert_eq!(harness.run(fenced, b"2"), lost(lock));
        assert_eq!(harness.apply(renew(lock.token)), lost(lock));
        assert_eq!(harness.cat("data").unwrap(), b"1");
        assert_eq!(harness.store.locks().count(), locks, "a renamed file still expires");
    }
}

#[test]
fn a_token_passes_only_in_its_cluster() {
    let mut harness = Harness::with_locks();
    let old = uuid(70);
    let new = uuid(71);
    let payload = harness.request(acquire(1, "lock"), b"");
    let lock = acquired(harness.apply(with_cluster(payload, old)));
    let own = LockToken::new(old, 2);
    let foreign = LockToken::new(new, 2);
    assert_eq!(lock.token, own);
    for (token, cluster) in [(foreign, old), (own, new), (foreign, new)] {
        let fenced = harness.request(append("lock").if_lock(token), b"x");
        for payload in [fenced, renew(token)] {
            assert_eq!(
                harness.apply(with_cluster(payload, cluster)),
                Err(Refusal::LockLost { token })
            );
        }
    }
    harness.apply(with_cluster(renew(own), old)).unwrap();
    for other in [harness.request(append("lock"), &[0; 50]), Bytes::new(), vec![4; 16].into()] {
        assert_eq!(with_cluster(other.clone(), old), other);
    }
}

#[test]
fn a_fence_fits_around_the_deepest_command() {
    let mut harness = Harness::with_locks();
    let token = harness.lock(1, "lock").token;
    harness.stage(9, 0, b"abc").unwrap();
    let inner = create_from(2, "a", 3, 9).if_revision("a", 0);
    let deepest = Command::batch([(inner, &b""[..])]).0.if_revision("lock", 1);
    let fenced = |count| (0..count).fold(deepest.clone(), |it: Command, _| it.if_lock(token));
    assert!(matches!(harness.run(fenced(4), b""), Err(Refusal::Malformed { .. })));
    harness.run(fenced(3), b"").unwrap();
    assert_eq!(harness.cat("a").unwrap(), b"abc");
}

#[test]
fn a_refused_batch_leaves_the_locks_as_they_were() {
    let mut harness = Harness::with_locks();
    let locks = [harness.lock(1, "a"), harness.lock(2, "b")];
    let before = harness.store.files.locks.checksum();
    let release = Command::Release { token: locks[0].token };
    let refused = |place, reason| Err(Refusal::InBatch { place, reason: Box::new(reason) });
    let fenced = append("c").if_lock(locks[0].token);
    let reply = harness.batch([release, rename("b", "c"), acquire(1, "b"), fenced]);
    assert_eq!(reply, refused(4, Refusal::LockLost { token: locks[0].token }));
    let reply = harness.batch([acquire(3, "c"), delete("c"), acquire(4, "d")]);
    assert_eq!(reply, refused(3, Refusal::SecondLockInBatch));
    assert_eq!(harness.store.locks().collect::<Vec<_>>(), locks);
    assert_eq!(harness.store.files.locks.checksum(), before);
    harness.apply(renew(locks[1].token)).unwrap();
}

#[test]
fn the_time_to_live_is_limited() {
    let mut harness = Harness::with_locks();
    let tick = Duration::from_nanos(1);
    for ttl in [Duration::ZERO, MIN_TTL - tick, MAX_TTL + tick, Duration::MAX] {
        assert_eq!(harness.run(announce(1, "a", ttl), b""), Err(Refusal::BadTtl { ttl }));
    }
    harness.run(announce(1, "a", MIN_TTL), b"").unwrap();
    harness.run(announce(2, "a", MAX_TTL), b"").unwrap();
    let message = Refusal::BadTtl { ttl: MIN_TTL / 2 }.to_string();
    assert_eq!(message, "a time to live of 0.5 s is not possible: choose one from 1 s to 24 h");
}

#[test]
fn the_number_of_locks_is_limited() {
    let mut harness = Harness::with_locks();
    harness.create(1 << 100, "plain", b"").unwrap();
    let all: Vec<_> = (0..MAX_LOCKS as u128).map(|n| harness.lock(n, &n.to_string())).collect();
    let too_many = Err(Refusal::TooManyLocks { limit: MAX_LOCKS as u64 });
    assert_eq!(harness.run(acquire(2 << 100, "more"), b""), too_many);
    assert_eq!(harness.run(announce(2 << 100, "plain", MIN_TTL), b""), too_many);
    assert!(matches!(harness.run(acquire(2 << 100, "7"), b""), Err(Refusal::NameExists { .. })));
    harness.run(announce(2 << 100, "7000", MIN_TTL), b"").unwrap();
    let due = |count| expire_locks(all[..count].iter().map(|it| (it.uuid, it.renewed)).collect());
    assert!(matches!(harness.apply(due(MAX_EXPIRED + 1)), Err(Refusal::Malformed { .. })));
    assert_eq!(harness.apply(due(MAX_EXPIRED)), Ok(Answer::Expired { files: MAX_EXPIRED as u64 }));
    harness.lock(3 << 100, "more");
}

#[test]
fn full_disks_take_renewals_releases_and_expiries() {
    let mut harness = Harness::with_locks();
    let lock = harness.lock(1, "lock");
    let release = harness.request(Command::Release { token: lock.token }, b"");
    let fenced = harness.request(delete("a").if_lock(lock.token), b"");
    assert!([renew(lock.token), expire(lock), release, fenced].iter().all(makes_room));
    let ages = report_ages(Vec::new());
    assert!(reports_ages(&ages) && !reports_ages(&expire(lock)));
    assert!(!makes_room(&ages) && !makes_room(&harness.request(acquire(2, "b"), b"")));
}

#[test]
fn the_store_tells_which_locks_the_last_entry_has_touched() {
    let mut harness = Harness::with_locks();
    harness.lock(1, "other");
    let lock = harness.lock(2, "lock");
    assert_eq!(Vec::from_iter(harness.store.touched_locks()), [(3, Some(lock))]);
    harness.run(Command::Release { token: lock.token }, b"").unwrap();
    assert_eq!(Vec::from_iter(harness.store.touched_locks()), [(3, None)]);
    harness.create(3, "file", b"").unwrap();
    assert_eq!(harness.store.touched_locks().count(), 0);
}

#[test]
fn reported_ages_survive_a_restart() {
    let mut harness = Harness::with_locks();
    let lock = harness.lock(1, "lock");
    harness.apply(report_ages(vec![(lock.renewed, 700)])).unwrap();
    harness.restart_from_snapshot();
    assert_eq!(harness.store.reported_ages(), [(lock.renewed, 700)]);
}

#[test]
fn queries_tell_which_files_are_locks() {
    let mut harness = Harness::with_locks();
    harness.create(1, "a", b"").unwrap();
    let lock = harness.lock(2, "b");
    for (query, locks) in [
        (Query::Stat { file: "a".into() }, vec![]),
        (Query::Stat { file: "b".into() }, vec![lock]),
        (Query::Fetch { file: "b".into(), offset: 0, limit: 9 }, vec![lock]),
        (Query::List { after: None, limit: 9 }, vec![lock]),
    ] {
        let answer = Box::new(harness.query(&query).unwrap());
        assert_eq!(harness.query(&query.with_locks()), Ok(Answer::WithLocks { answer, locks }));
    }
    let turn = |name: &str, place| Query::Turn { name: name.into(), place, wait: MIN_TTL };
    assert_eq!(awaited_turn(&turn("b", None).encode()), Some(("b".into(), MIN_TTL)));
    assert_eq!(harness.query(&turn("b", None)), Ok(Answer::Turn { free: false, place: 3 }));
    assert_eq!(harness.query(&turn("c", Some(1))), Ok(Answer::Turn { free: true, place: 1 }));
    assert!(matches!(harness.query(&turn("..", None)), Err(Refusal::BadName { .. })));
    harness.delete("b").unwrap();
    let earlier = harness.query(&Query::StatAt { file: "b".into(), index: 3 }.with_locks());
    assert!(matches!(earlier, Ok(Answer::WithLocks { locks, .. }) if locks == [lock]));
}

proptest! {
    #![proptest_config(cases(128))]

    /// The model is the token of each name. One store is restored again and again, one never.
    #[test]
    fn random_histories_of_locks_match_the_model(
        steps in prop::collection::vec((0..9_u8, 0..4_u8, any::<prop::sample::Index>()), 1..50)
    ) {
        let mut harness = Harness::with_locks();
        let mut holders = BTreeMap::new();
        let mut known = vec![harness.lock(0, &name(0))];
        holders.insert(name(0), known[0]);
        for (number, (step, file, which)) in (1..).zip(steps) {
            let file = name(file);
            let lock = *which.get(&known);
            let token = lock.token;
            let is_held = holders.values().any(|held| held.token == token);
            match step {
                0 | 1 => {
                    let command = [acquire(number, &file), announce(number, &file, MIN_TTL)];
                    let reply = harness.run(command[usize::from(step)].clone(), b"");
                    prop_assert_eq!(reply.is_ok(), step == 1 || !holders.contains_key(&file));
                    if let Ok(Answer::Acquired { lock, .. }) = reply {
                        holders.insert(file, lock);
                        known.push(lock);
                    }
                }
                2 => {
                    let reply = harness.apply(renew(token));
                    prop_assert_eq!(reply.is_ok(), is_held);
                    if let Ok(Answer::Renewed(lock)) = reply {
                        let renewed = holders.values_mut().filter(|it| it.token == token);
                        for held in renewed {
                            *held = lock;
                        }
                        known.push(lock);
                    }
                }
                3 => {
                    harness.apply(expire(lock)).unwrap();
                    holders.retain(|_, held| *held != lock);
                }
                4 => {
                    prop_assert_eq!(harness.run(Command::Release { token }, b"").is_ok(), is_held);
                    holders.retain(|_, held| held.token != token);
                }
                5 => {
                    let deleted = harness.run(delete(&file).if_lock(token), b"").is_ok();
                    prop_assert_eq!(deleted, is_held && holders.remove(&file).is_some());
                }
                6 => {
                    let undone = [announce(number, &file, MIN_TTL), delete("nothing")];
                    harness.batch(undone).unwrap_err();
                }
                7 => drop(harness.apply(report_ages(vec![(lock.renewed, 1000)]))),
                _ => harness.restart_from_snapshot(),
            }
            let mut expected: Vec<_> = holders.values().copied().collect();
            expected.sort_by_key(|lock| lock.token);
            prop_assert_eq!(harness.store.locks().collect::<Vec<_>>(), expected);
            prop_assert_eq!(harness.store.size().0, holders.len() as u64);
        }
        let mut replayed = FileStore::default().with_level(FeatureLevel::LOCKS);
        for (index, payload) in (1..).zip(&harness.log) {
            replayed.apply_without_reply(index, payload);
        }
        prop_assert_eq!(replayed.state_hash(), harness.store.state_hash());
    }
}
