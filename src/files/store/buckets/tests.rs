//! Tests the quotas, public reads and expiry rules of buckets, and the tags of files.

use crate::protocol::operation::{expire_by_rules, raise_level};
use crate::store::expiry::{FileStoreExpiryExt, Sweep};
use crate::testing::objects::{at, complete, copy, move_to, put};
use crate::testing::{Harness, acquire, append, uuid};
use crate::*;

const DAY: i64 = 86_400;

/// Returns a store whose bucket `b` has these settings, and no record.
fn with(settings: BucketSettings) -> Harness {
    let mut harness = Harness::with_attributes();
    harness.apply(raise_level(FeatureLevel::BUCKET_SETTINGS)).unwrap();
    harness.configure("b", settings.into()).unwrap();
    harness
}

fn with_quota(quota: u64) -> Harness {
    with(BucketSettings { quota, ..BucketSettings::default() })
}

fn with_rule(rule: ExpiryRule) -> Harness {
    with(BucketSettings { expiry: vec![rule], ..BucketSettings::default() })
}

fn after_days(days: u32) -> ExpiryRule {
    ExpiryRule { days: Some(days), ..ExpiryRule::default() }
}

fn tags(key: &str, value: &str) -> Tags {
    [(key.to_owned(), value.to_owned())].into()
}

impl Harness {
    fn write(&mut self, name: &str, size: usize) {
        self.put(name, &vec![0; size], Attributes::default()).unwrap();
    }

    fn tag(&mut self, file: &str, tags: Tags) {
        self.run_timed(Command::SetTags { file: file.to_owned(), tags }, b"").unwrap();
    }

    /// Does what a leader does at this second, and returns the names that are left.
    fn sweep_at(&mut self, second: i64) -> Vec<String> {
        let now = Timestamp::from_seconds(second);
        let mut rest = Some(Sweep::Uploads(None));
        while let Some(sweep) = rest {
            let (due, next) = self.store.sweep(sweep, now, &mut |_| true);
            self.apply(expire_by_rules(now, due)).unwrap();
            rest = next;
        }
        self.store.files.catalogue.after(None).map(|(_, file)| file.name.to_string()).collect()
    }

    fn shows_everybody(&self, query: Query) -> bool {
        let key = AccessKey::ANONYMOUS.to_owned();
        let bucket = "b".to_owned();
        let query = Query::Granted { key, bucket, access: Access::Read, query: Box::new(query) };
        !matches!(self.query(&query), Err(Refusal::NotGranted { .. }))
    }
}

#[test]
fn every_way_into_a_bucket_stops_at_its_last_byte() {
    let text = str::to_owned;
    let ways: [(Command, &[u8]); 9] = [
        (put(90, "b/new", 4, Attributes::default()), b"four"),
        (put(90, "b/old", 10, Attributes::default()), b"ten bytes!"),
        (acquire(90, "b/lock"), b"four"),
        (append("b/old"), b"four"),
        (copy("out/four", 90, "b/new", None), b""),
        (move_to("out/four", "b/new"), b""),
        (move_to("ten", "b/old"), b""),
        (Command::Rename { file: text("out/four"), name: text("b/new") }, b""),
        (Command::RenameFolder { folder: text("halves"), name: text("b/in") }, b""),
    ];
    for (command, data) in ways {
        for (quota, bytes) in [(9, 6), (10, 10)] {
            let mut harness = with_quota(quota);
            for (name, size) in
                [("b/old", 6), ("out/four", 4), ("ten", 10), ("halves/1", 2), ("halves/2", 2)]
            {
                harness.write(name, size);
            }
            let refusal = harness.run_timed(command.clone(), data).err();
            let exceeded = Refusal::QuotaExceeded { bucket: text("b"), bytes: 4, used: 6, quota };
            assert_eq!(refusal, (quota == 9).then_some(exceeded), "{command:?}");
            assert_eq!(harness.store.files.bucket("b").bytes, bytes, "{command:?}");
        }
    }
}

#[test]
fn parts_count_when_they_arrive_and_not_again_when_they_are_joined() {
    let mut harness = with_quota(10);
    let [one, other] = ["b/one", "b/other"].map(|name| harness.begin(name));
    harness.part(&one, 1, 0, &[0; 6]).unwrap();
    assert!(matches!(harness.part(&other, 1, 0, &[0; 5]), Err(Refusal::QuotaExceeded { .. })));
    harness.part(&one, 1, 0, &[0; 10]).unwrap();
    harness.run_timed(complete(&one, [1]), b"").unwrap();
    assert_eq!(harness.store.files.bucket("b").bytes, 10);
}

#[test]
fn a_bucket_above_its_quota_can_shrink_and_a_refused_batch_counts_nothing() {
    let mut harness = with_quota(0);
    harness.write("b/a", 20);
    harness.configure("b", BucketChange { quota: Some(10), ..BucketChange::default() }).unwrap();
    harness.write("b/a", 15);
    harness.rename("b/a", "b/c").unwrap();
    harness.write("b/c", 5);
    let (batch, data) = Command::batch([(append("b/c"), &b"123"[..]), (append("b/c"), b"456")]);
    harness.run_timed(batch, &data).unwrap_err();
    let Bucket { files, bytes, .. } = harness.store.files.bucket("b");
    assert_eq!((files, bytes), (1, 5));
}

#[test]
fn settings_keep_a_bucket_and_end_with_it() {
    let mut harness = with_quota(1);
    let bucket = Query::Bucket { name: "b".to_owned() };
    harness.query(&bucket).unwrap();
    harness.run_timed(Command::DeleteBucket { name: "b".to_owned() }, b"").unwrap();
    assert!(matches!(harness.query(&bucket), Err(Refusal::NoSuchBucket { .. })));
    harness.write("b/large", 2);
}

#[test]
fn everybody_sees_only_what_the_settings_name() {
    let public_read = vec!["read/".to_owned()];
    let public_list = vec!["list/".to_owned()];
    let mut harness =
        with(BucketSettings { public_read, public_list, ..BucketSettings::default() });
    let names = ["b/read/a", "b/reader", "b/list/a", "b/acl", "bb/read/a"];
    for name in &names {
        harness.write(name, 1);
    }
    harness.run_timed(Command::SetAcl { file: "b/acl".to_owned(), is_public: true }, b"").unwrap();
    let get = |name| Query::Get { file: format!("/{name}"), span: Span::From(0), limit: 1 };
    let readable = |harness: &Harness| names.map(|name| harness.shows_everybody(get(name)));
    assert_eq!(readable(&harness), [true, false, false, false, false]);
    harness
        .configure("b", BucketChange { public_acls: Some(true), ..BucketChange::default() })
        .unwrap();
    assert_eq!(readable(&harness), [true, false, false, true, false]);

    let lists = |prefix| harness.shows_everybody(Query::Browse(Selection::new(prefix)));
    assert_eq!(
        ["b/list/x", "b/list", "b/read/", "b/", ""].map(lists),
        [true, false, false, false, false]
    );
    assert!(!harness.shows_everybody(get("b/missing")));
    assert!(!harness.shows_everybody(Query::Bucket { name: "b".to_owned() }));
}

#[test]
fn tags_keep_any_text_and_leave_the_time_and_the_etag() {
    let mut harness = with_quota(0);
    harness.write("b/a", 1);
    let before = harness.details("b/a");
    let odd = tags("a=b&c", "%26 + é");
    harness.tag("b/a", odd.clone());
    let after = harness.details("b/a");
    assert_eq!(
        (after.etag(), after.attributes.modified),
        (before.etag(), before.attributes.modified)
    );
    assert_eq!(after.attributes.tags(), odd);
}

#[test]
fn a_rule_deletes_what_it_selects_at_the_midnight_after_its_days() {
    let mut harness = with_rule(ExpiryRule {
        prefix: "tmp/".to_owned(),
        tags: tags("k", "v"),
        larger_than: Some(1),
        smaller_than: Some(3),
        ..after_days(2)
    });
    let kept = [
        ("b/else", 2, "v"),
        ("b/tmp/large", 3, "v"),
        ("b/tmp/small", 1, "v"),
        ("b/tmp/tag", 2, "w"),
        ("c/tmp/a", 2, "v"),
    ];
    for (name, size, value) in kept.into_iter().chain([("b/tmp/due", 2, "v")]) {
        harness.write(name, size);
        harness.tag(name, tags("k", value));
    }
    assert_eq!(harness.sweep_at(3 * DAY - 1).len(), 6);
    assert_eq!(harness.sweep_at(3 * DAY), kept.map(|(name, ..)| name));
}

#[test]
fn a_sweep_reaches_every_file_and_upload_but_spares_locks_and_records() {
    let rule = ExpiryRule { upload_days: Some(1), ..after_days(1) };
    let mut harness = with_rule(rule.clone());
    // As a bucket, `b-2` comes after `b`, but its files come before those of `b`.
    harness
        .configure("b-2", BucketChange { expiry: Some(vec![rule]), ..BucketChange::default() })
        .unwrap();
    for number in 0..=MAX_DELETIONS {
        harness.write(&format!("b/{number}"), 0);
        harness.begin("b/upload");
    }
    for name in ["b/", "b-2/a"] {
        harness.write(name, 0);
    }
    harness.run_timed(acquire(1 << 100, "b/lock"), b"").unwrap();
    assert_eq!(harness.sweep_at(2 * DAY), ["b/", "b/lock"]);
    assert_eq!(harness.store.files.multiparts.counts(), (0, 0));
}

#[test]
fn what_has_changed_since_the_sweep_stays() {
    let mut harness = with_rule(after_days(1));
    for (number, name) in [(91, "b/appended"), (92, "b/moved"), (93, "b/due")] {
        harness.run_timed(put(number, name, 0, at(-9 * DAY, Attributes::default())), b"").unwrap();
    }
    harness.run_timed(append("b/appended"), b"x").unwrap();
    harness.rename("b/moved", "safe").unwrap();
    let entry = expire_by_rules(Timestamp::from_seconds(0), [91, 92, 93].map(uuid).into());
    assert_eq!(harness.apply(entry), Ok(Answer::Expired { files: 1 }));
    assert!(harness.stat("b/due").is_err());
}

#[test]
fn an_invalid_change_changes_nothing() {
    let mut harness = with_quota(7);
    let valid = BucketChange { quota: Some(8), ..BucketChange::default() };
    for change in [
        BucketChange { expiry: Some(vec![after_days(0)]), ..valid.clone() },
        BucketChange { expiry: Some(vec![after_days(1); 101]), ..valid.clone() },
        BucketChange {
            cors: Some(vec![CorsRule::for_origins(vec!["*.*".to_owned()])]),
            ..valid.clone()
        },
        BucketChange { public_read: Some(vec!["x".repeat(1000); 70]), ..valid.clone() },
    ] {
        assert!(matches!(harness.configure("b", change), Err(Refusal::BadValue { .. })));
        assert_eq!(harness.store.files.bucket("b").settings.quota, 7);
    }
    assert!(harness.configure("b/c", valid.clone()).is_err());
    let refused = Harness::with_attributes().configure("b", valid);
    assert!(matches!(refused, Err(Refusal::NeedsLevel { .. })));
}

#[test]
fn folders_are_measured_in_pages_and_follow_every_change() {
    let mut harness = with_quota(0);
    for number in 0..3000 {
        harness.write(&format!("b/in/{}/{number}", 100 + number % 150), 2);
    }
    for name in ["b/in/", "b/in/loose", "b/other"] {
        harness.write(name, 0);
    }
    harness.append("b/in/100/0", b"123").unwrap();
    harness.rename("b/in/101/1", "b/in/100/1").unwrap();
    for number in (2..3000).step_by(150) {
        drop(harness.delete(&format!("b/in/102/{number}")).unwrap());
    }
    for _ in 0..2 {
        let first = harness.store.files.folder_size(crate::internal::Scope::ALL, "b/in/", Some(""));
        let sizes: Vec<_> = [&first]
            .into_iter()
            .chain(&first.folders[..3])
            .map(|it| (&*it.prefix, it.files, it.bytes))
            .collect();
        assert_eq!(
            sizes,
            [
                ("b/in/", 2981, 5963),
                ("b/in/100/", 21, 45),
                ("b/in/101/", 19, 38),
                ("b/in/103/", 20, 40)
            ]
        );
        let FolderSize { folders, next, .. } = harness.store.files.folder_size(
            crate::internal::Scope::ALL,
            "b/in/",
            first.next.as_deref(),
        );
        assert_eq!((first.folders.len(), folders.len(), next), (100, 49, None));
        harness.restart_from_snapshot();
    }
}

#[test]
fn rules_that_contradict_themselves_are_refused() {
    let rule = || ExpiryRule { days: Some(1), ..ExpiryRule::default() };
    let rules = [
        ExpiryRule { date: Some(DAY), ..rule() },
        ExpiryRule { larger_than: Some(5), smaller_than: Some(5), ..rule() },
        ExpiryRule { upload_days: Some(1), larger_than: Some(5), ..rule() },
    ];
    let changes =
        rules.map(|rule| BucketChange { expiry: Some(vec![rule]), ..BucketChange::default() });
    let for_nobody =
        BucketChange { cors: Some(vec![CorsRule::default()]), ..BucketChange::default() };
    for change in changes.into_iter().chain([for_nobody]) {
        assert!(matches!(with_rule(rule()).configure("b", change), Err(Refusal::BadValue { .. })));
    }
}

#[test]
fn a_thousand_buckets_can_have_settings() {
    let mut harness = with_quota(1);
    let mut limit = |name: &str| {
        harness.configure(name, BucketChange { quota: Some(2), ..BucketChange::default() }).is_ok()
    };
    assert_eq!((0..1000).filter(|number| limit(&number.to_string())).count(), 999);
    assert!(limit("b"));
}
