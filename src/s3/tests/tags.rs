//! Tests the tags of objects and buckets.

use super::*;

/// Returns a document with so many tags, whose keys and values have these lengths.
fn document(count: usize, key: usize, value: usize) -> String {
    let tag = |number| format!("<Tag><Key>{number:0key$}</Key><Value>{:0value$}</Value></Tag>", 0);
    format!("<Tagging><TagSet>{}</TagSet></Tagging>", Vec::from_iter((0..count).map(tag)).concat())
}

#[test]
fn tags_are_replaced_up_to_their_limits_and_the_object_stays() {
    with_rig(async |rig| {
        let etag = rig.put("a", "content").await;
        let put = |body: String| Request::new("PUT /box/a?tagging").body(body);
        rig.ok(put(document(10, 128, 256))).await;
        let twice = document(2, 1, 1).replace('1', "0");
        for body in [
            document(11, 2, 1),
            document(1, 129, 1),
            document(1, 1, 257),
            twice,
            document(10, 1, 256).replace('0', "é"),
        ] {
            assert_eq!(rig.error(put(body)).await, "400 InvalidTag");
        }
        let read = rig.ok("GET /box/a").await;
        assert_eq!((read.header("etag"), read.header("x-amz-tagging-count")), (&*etag, "10"));
        rig.ok("DELETE /box/a?tagging").await;
        assert_eq!(rig.ok("GET /box/a?tagging").await.one("TagSet"), "");

        assert_eq!(rig.set("tagging", &document(50, 2, 1)).await, "204");
        assert_eq!(rig.set("tagging", &document(51, 2, 1)).await, "400 InvalidTag");
        assert_eq!(rig.ok("GET /box?tagging").await.all("Key").len(), 50);
    });
}

#[test]
fn a_copy_has_tags_and_metadata_each_by_its_own_directive() {
    with_rig(async |rig| {
        let with = |line, word| {
            Request::new(line)
                .header("x-amz-meta-is", word)
                .header("x-amz-tagging", format!("is={word}+%3C&bare"))
        };
        rig.ok(with("PUT /box/a", "old").body("")).await;
        let choices = [("COPY", "old"), ("REPLACE", "new")];
        for (for_tags, tag) in choices {
            for (for_metadata, metadata) in choices {
                let copy = with("PUT /box/b", "new").header("x-amz-copy-source", "box/a");
                rig.ok(copy
                    .header("x-amz-tagging-directive", for_tags)
                    .header("x-amz-metadata-directive", for_metadata))
                    .await;
                assert_eq!(
                    rig.ok("GET /box/b?tagging").await.all("Value"),
                    ["", &format!("{tag} &lt;")]
                );
                assert_eq!(rig.ok("GET /box/b").await.header("x-amz-meta-is"), metadata);
            }
        }
    });
}

/// OpenTofu sends them this way.
#[test]
fn a_new_bucket_can_be_given_tags() {
    with_rig(async |rig| {
        let tags = "<Tags><Tag><Key>a</Key><Value>b</Value></Tag></Tags>";
        let body = format!("<CreateBucketConfiguration>{tags}</CreateBucketConfiguration>");
        rig.ok(Request::new("PUT /new").body(body)).await;
        assert_eq!(rig.ok("GET /new?tagging").await.one("Value"), "b");
    });
}
