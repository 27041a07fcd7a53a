//! Tests conditions on files, buckets and access keys, and deletions of many files.

use super::*;
use crate::testing::objects::{at, complete, put, rich};
use crate::testing::{Harness, append};
use crate::{Access, AccessKey, Attributes, Command, FileName, MAX_ACCESS_KEYS, Query, makes_room};

fn touch(harness: &mut Harness, name: &str) {
    harness.put(name, b"", Attributes::default()).unwrap();
}

/// Returns what a command gets that depends on this.
fn check(harness: &mut Harness, condition: Condition) -> Result<(), Refusal> {
    harness.run_timed(Command::Batch { parts: Vec::new() }.when(vec![condition]), b"").map(drop)
}

#[test]
fn tests_tell_a_missing_file_from_another_one() {
    let mut harness = Harness::with_attributes();
    let modified = Some(Timestamp::from_nanos(100_900_000_000));
    harness.put("a", b"123", Attributes { modified, ..rich("e") }).unwrap();
    let tags = |tags: &[&str]| tags.iter().map(ToString::to_string).collect();
    let second = Timestamp::from_seconds;
    let failed = Refusal::ConditionFailed { file: "a".into() };
    for (test, holds, holds_if_missing) in [
        (Test::Exists, true, false),
        (Test::Absent, false, true),
        (Test::EtagIn(tags(&["d", "e"])), true, false),
        (Test::EtagIn(tags(&["d"])), false, false),
        (Test::EtagNotIn(tags(&["d", "e"])), false, true),
        (Test::EtagNotIn(tags(&["d"])), true, true),
        (Test::ModifiedSince(second(99)), true, false),
        (Test::ModifiedSince(second(100)), false, false),
        (Test::UnmodifiedSince(second(99)), false, false),
        (Test::UnmodifiedSince(second(100)), true, false),
        (Test::Size(3), true, false),
    ] {
        let found = check(&mut harness, Condition::on("a", test.clone()));
        assert_eq!(found.err(), (!holds).then(|| failed.clone()), "{test:?}");
        // The uuid of `a` begins with this.
        let missing = check(&mut harness, Condition::on("0000", test.clone()));
        let none = Refusal::NoSuchFile { file: "0000".into() };
        assert_eq!(missing.err(), (!holds_if_missing).then_some(none), "{test:?}");
    }
    let many = append("a").when(vec![Condition::on("a", Test::Exists); MAX_CONDITIONS + 1]);
    assert!(matches!(harness.run_timed(many, b""), Err(Refusal::TooMany { .. })));
}

#[test]
fn an_append_at_an_offset_happens_once() {
    let mut harness = Harness::with_attributes();
    harness.put("a", b"123", Attributes::default()).unwrap();
    let command = append("a").when(vec![Condition::on("a", Test::Size(3))]);
    harness.run_timed(command.clone(), b"45").unwrap();
    let refused = Refusal::WrongSize { file: "a".into(), expected: 3, found: 5 };
    assert_eq!(harness.run_timed(command, b"45"), Err(refused));
}

#[test]
fn a_bucket_exists_while_it_has_a_record_or_a_file() {
    let mut harness = Harness::with_attributes();
    let bucket = || Condition::Bucket { name: "b".into() };
    let delete =
        |harness: &mut Harness| harness.run_timed(Command::DeleteBucket { name: "b".into() }, b"");
    let none = Refusal::NoSuchBucket { bucket: "b".into() };
    let full = Refusal::BucketNotEmpty { bucket: "b".into() };
    for neighbour in ["b", "b.txt", "b0/", "bb/k"] {
        touch(&mut harness, neighbour);
    }
    assert_eq!(delete(&mut harness), Err(none.clone()));
    touch(&mut harness, "b/k");
    assert_eq!((check(&mut harness, bucket()), delete(&mut harness)), (Ok(()), Err(full.clone())));
    touch(&mut harness, "b/");
    assert_eq!(delete(&mut harness), Err(full));
    harness.delete("b/k").unwrap();
    let query = Query::InBucket { bucket: "b".into(), query: Box::new(Query::Level) };
    assert!(harness.query(&query).is_ok());

    let [inside, outside] = ["b/big", "b0/big"].map(|name| harness.begin(name));
    assert_eq!(delete(&mut harness), Ok(Answer::Done));
    assert_eq!(harness.query(&query), Err(none.clone()));
    let late = put(99, "b/k", 0, Attributes::default()).when(vec![bucket()]);
    assert_eq!(harness.run_timed(late, b""), Err(none));
    assert_eq!(harness.part(&inside, 1, 0, b""), Err(Refusal::NoSuchMultipart { id: inside.id }));
    harness.part(&outside, 1, 0, b"").unwrap();
}

#[test]
fn each_deletion_has_its_own_answer() {
    let mut harness = Harness::with_attributes();
    for name in ["a", "b", "c"] {
        harness.put(name, b"", at(1, rich(name))).unwrap();
    }
    let tagged =
        |name| Deletion { tests: vec![Test::EtagIn(vec!["b".into()])], ..Deletion::new(name) };
    let files = vec![
        Deletion::new("a"),
        Deletion::new("a"),
        tagged("b"),
        tagged("c"),
        Deletion::new("0000"),
    ];
    let deleted = Removal::Deleted;
    let missing = Removal::Missing;
    let expected = vec![deleted, missing, deleted, Removal::ConditionFailed, missing];
    assert_eq!(
        harness.run_timed(Command::DeleteEach { files }, b""),
        Ok(Answer::Removals(expected))
    );
    assert_eq!(harness.store.size().0, 1);
}

#[test]
fn the_most_deletions_of_the_longest_names_are_one_entry_that_makes_room() {
    let mut harness = Harness::with_attributes();
    let name = |number| format!("{:b<63}/{number:01024}", "");
    assert_eq!(name(0).len(), FileName::MAX_EXTENDED_BYTES);
    for number in 0..=MAX_DELETIONS {
        touch(&mut harness, &name(number));
    }
    let delete =
        |count| Command::DeleteEach { files: (0..count).map(name).map(Deletion::new).collect() };
    let refused = harness.run_timed(delete(MAX_DELETIONS + 1), b"");
    assert!(matches!(refused, Err(Refusal::TooMany { .. })));
    let in_bucket = delete(MAX_DELETIONS).when(vec![Condition::Bucket { name: "b".repeat(63) }]);
    let payload = harness.timed_request(in_bucket, b"");
    assert!(makes_room(&payload));
    assert_eq!(harness.apply(payload), Ok(Answer::Removals(vec![Removal::Deleted; MAX_DELETIONS])));
}

fn put_key(harness: &mut Harness, key: &AccessKey, replace: bool) -> Reply {
    harness.run_timed(Command::PutAccessKey { key: key.clone(), replace }, b"")
}

#[test]
fn a_key_has_its_grants_until_it_is_revoked() {
    let mut harness = Harness::with_attributes();
    let mut key = AccessKey::new("K1", [7; 32]);
    put_key(&mut harness, &key, false).unwrap();
    assert_eq!(
        put_key(&mut harness, &key, false),
        Err(Refusal::AccessKeyExists { id: "K1".into() })
    );
    key.grants = [("*".to_owned(), Access::Read), ("b".to_owned(), Access::Write)].into();
    put_key(&mut harness, &key, true).unwrap();
    harness.restart_from_snapshot();
    key.created = Some(Timestamp::from_seconds(2));
    let all = harness.query(&Query::AccessKeys { id: None });
    assert_eq!(all, Ok(Answer::AccessKeys(vec![key.clone()])));
    let may = |harness: &mut Harness, bucket: &str, access| {
        let key = "K1".to_owned();
        let bucket = bucket.to_owned();
        let query = Box::new(Query::Level);
        let queried = harness.query(&Query::Granted {
            key: key.clone(),
            bucket: bucket.clone(),
            access,
            query,
        });
        let changed = check(harness, Condition::Granted { key, bucket, access });
        assert_eq!(queried.map(drop), changed);
        changed
    };
    assert_eq!(
        [may(&mut harness, "b", Access::Write), may(&mut harness, "c", Access::Read)],
        [Ok(()), Ok(())]
    );
    for (bucket, access) in [("b", Access::Admin), ("c", Access::Write)] {
        assert_eq!(
            may(&mut harness, bucket, access),
            Err(Refusal::NotGranted { bucket: bucket.into() })
        );
    }

    let upload = harness.begin("b/k");
    harness.part(&upload, 1, 0, b"x").unwrap();
    let granted =
        Condition::Granted { key: "K1".into(), bucket: "b".into(), access: Access::Write };
    let finish = complete(&upload, [1]).when(vec![granted]);
    harness.run_timed(finish.clone(), b"").unwrap();
    harness.run_timed(Command::RevokeAccessKey { id: "K1".into() }, b"").unwrap();
    let revoked = Refusal::NoSuchAccessKey { id: "K1".into() };
    assert_eq!(may(&mut harness, "b", Access::Read), Err(revoked.clone()));
    assert_eq!(harness.run_timed(finish, b""), Err(revoked.clone()));
    assert_eq!(put_key(&mut harness, &key, true), Err(revoked), "a change does not bring it back");
    assert_eq!(harness.store.files.access_keys.checksum(), 0);
}

#[test]
fn keys_are_bounded() {
    let mut harness = Harness::with_attributes();
    let key = |id: &str| AccessKey::new(id, [0; 32]);
    let labelled = AccessKey { label: "two\nlines".into(), ..key("K") };
    for bad in [key(""), key("a/b"), key(&"K".repeat(129)), labelled] {
        assert!(matches!(put_key(&mut harness, &bad, false), Err(Refusal::BadValue { .. })));
    }
    for number in 0..MAX_ACCESS_KEYS {
        put_key(&mut harness, &key(&number.to_string()), false).unwrap();
    }
    harness.restart_from_snapshot();
    assert!(matches!(put_key(&mut harness, &key("K"), false), Err(Refusal::TooMany { .. })));
    put_key(&mut harness, &key("0"), true).unwrap();
}

#[test]
fn a_version_needs_level_4_and_notices_new_tags() {
    let mut harness = Harness::with_attributes();
    harness.put("a", b"", Attributes::default()).unwrap();
    let uuid = harness.stat("a").unwrap().uuid;
    let delete = |revision| Command::DeleteEach {
        files: vec![Deletion { name: "a".into(), tests: vec![Test::Version(uuid, revision)] }],
    };
    for command in [delete(1), append("a").when(vec![Condition::on("a", Test::Version(uuid, 1))])] {
        assert!(matches!(harness.run_timed(command, b""), Err(Refusal::NeedsLevel { .. })));
    }
    harness.store = harness.store.with_level(crate::FeatureLevel::BUCKET_SETTINGS);
    let tags = [("keep".into(), "yes".into())].into();
    harness.run_timed(Command::SetTags { file: "a".into(), tags }, b"").unwrap();
    for (revision, removal) in [(1, Removal::ConditionFailed), (2, Removal::Deleted)] {
        assert_eq!(harness.run_timed(delete(revision), b""), Ok(Answer::Removals(vec![removal])));
    }
}
