//! Tests the documents of lifecycle rules. `tests/cluster/lifecycle.rs` carries rules out.

use jangada_files::BucketChange;

use super::*;

const RULE: &str = "<ID>old ones</ID><Status>Enabled</Status><Filter><And><Prefix>tmp/</Prefix>\
    <Tag><Key>k</Key><Value>v</Value></Tag><ObjectSizeLessThan>9</ObjectSizeLessThan></And></Filter>\
    <Expiration><Days>2</Days></Expiration>";

fn document(rule: &str) -> String {
    format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>")
}

#[test]
fn rules_are_read_back_as_they_were_put_and_get_an_id() {
    with_rig(async |rig| {
        let old_style = "<Prefix></Prefix><Expiration><Date>2030-01-01T00:00:00Z</Date></Expiration><Status>Disabled</Status>";
        assert_eq!(rig.set("lifecycle", &document(old_style)).await, "200");
        let read = rig.ok("GET /box?lifecycle").await;
        assert!(read.one("Rule").ends_with(old_style) && !read.one("ID").is_empty());

        rig.set("lifecycle", &document(RULE)).await;
        let mut change =
            BucketChange::from(rig.native.bucket_details("box").await.unwrap().settings);
        change.expiry.as_mut().unwrap()[0].days = Some(3);
        rig.native.configure_bucket("box", change).await.unwrap();
        assert_eq!(rig.ok("GET /box?lifecycle").await.one("Rule"), RULE.replace('2', "3"));
    });
}

#[test]
fn an_object_says_when_it_expires() {
    with_rig(async |rig| {
        let put = |tags| Request::new("PUT /box/tmp/a").header("x-amz-tagging", tags).body("");
        assert_eq!(rig.ok(put("k=v")).await.header("x-amz-expiration"), "");
        rig.set("lifecycle", &document(RULE)).await;
        // The clocks of a sandbox begin on 9 September 2001.
        let expected = r#"expiry-date="Wed, 12 Sep 2001 00:00:00 GMT", rule-id="old%20ones""#;
        for (tags, expected) in [("k=v", expected), ("k=w", "")] {
            assert_eq!(rig.ok(put(tags)).await.header("x-amz-expiration"), expected);
            assert_eq!(rig.ok("HEAD /box/tmp/a").await.header("x-amz-expiration"), expected);
        }
    });
}

/// A part of a filter that was ignored would have more objects deleted.
#[test]
fn invalid_rules_change_nothing() {
    with_rig(async |rig| {
        let malformed = "400 MalformedXML";
        let invalid = "400 InvalidArgument";
        for (from, to, outcome) in [
            ("Enabled", "enabled", malformed),
            ("Prefix", "prefix", malformed),
            ("<Filter>", "<Prefix>a</Prefix><Filter>", malformed),
            ("<And>", "<Prefix></Prefix><And>", malformed),
            ("<Prefix>tmp/</Prefix>", "tmp/", malformed),
            (">2<", ">0<", invalid),
            ("old ones", &"x".repeat(256), invalid),
            ("<ID>", &format!("{RULE}</Rule><Rule><ID>"), invalid),
            ("<Days>2</Days>", "<Date>2030-01-01T00:00:01Z</Date>", invalid),
            ("<Days>2</Days>", "", "400 InvalidRequest"),
            ("Expiration", "Transition", "501 NotImplemented"),
        ] {
            assert_eq!(
                rig.set("lifecycle", &document(&RULE.replace(from, to))).await,
                outcome,
                "{to}"
            );
        }
        assert_eq!(rig.error("GET /box?lifecycle").await, "404 NoSuchLifecycleConfiguration");
    });
}
