//! Tests the listings of objects, with prefixes, delimiters and pages.

use std::collections::BTreeSet;

use super::*;

const KEYS: [&str; 12] =
    ["a", "a/", "a/b", "a/b/c", "a/c", "a0", "ab/ab", "b", "b/a", "bab", "c/d/e", "é/a"];

/// The keys and common prefixes of a page, in order.
fn entries(reply: &Reply) -> Vec<String> {
    let prefixes = reply.all("Prefix").into_iter().skip(1);
    reply.all("Key").into_iter().chain(prefixes).collect::<BTreeSet<_>>().into_iter().collect()
}

#[test]
fn pages_of_any_size_add_up_to_the_listing() {
    with_rig(async |rig| {
        for key in KEYS {
            rig.put(key, "").await;
        }
        rig.ok("PUT /box0").await;
        rig.ok("PUT /box0/outside").await;
        let versions = [
            ("", "marker", "NextMarker"),
            ("list-type=2&", "continuation-token", "NextContinuationToken"),
            ("versions&", "key-marker", "NextKeyMarker"),
        ];
        let selections = [
            ("", ""),
            ("", "/"),
            ("a", "/"),
            ("a/", "/"),
            ("", "b"),
            ("", "ab"),
            ("", "ox"),
            ("z", ""),
        ];
        for (prefix, delimiter) in selections {
            let entry = |key: &str| match key[prefix.len()..].find(delimiter) {
                Some(at) if !delimiter.is_empty() => {
                    key[..prefix.len() + at + delimiter.len()].to_owned()
                }
                _ => key.to_owned(),
            };
            let selected = KEYS.into_iter().filter(|key| key.starts_with(prefix));
            let expected = Vec::from_iter(selected.map(entry).collect::<BTreeSet<_>>());
            for ((version, parameter, element), size) in
                versions.iter().flat_map(|it| [(it, 1), (it, 5)])
            {
                let line = format!(
                    "GET /box?{version}prefix={prefix}&delimiter={delimiter}&max-keys={size}"
                );
                let mut listed = Vec::new();
                let mut next = String::new();
                loop {
                    let page =
                        rig.ok(format!("{line}&{parameter}={}", signer::encode(&next))).await;
                    listed.extend(entries(&page));
                    next = page.one(element);
                    assert_eq!(
                        page.one("IsTruncated"),
                        (listed.len() < expected.len()).to_string(),
                        "{line}"
                    );
                    if next.is_empty() {
                        break;
                    }
                    assert_eq!(entries(&page).len(), size, "{line}");
                }
                assert_eq!(listed, expected, "{line}");
            }
        }
    });
}

#[test]
fn parameters_are_checked_and_repeated() {
    with_rig(async |rig| {
        for key in ["a", "b/1", "b/2", "c"] {
            rig.put(key, "").await;
        }
        let none = rig.ok("GET /box?max-keys=0").await;
        assert_eq!((entries(&none).len(), &*none.one("IsTruncated")), (0, "false"));
        let page = rig.ok("GET /box?list-type=2&start-after=a&delimiter=/&max-keys=5000").await;
        assert_eq!(entries(&page), ["b/", "c"]);
        let said =
            ["KeyCount", "MaxKeys", "StartAfter", "Delimiter", "Owner"].map(|it| page.one(it));
        assert_eq!(said, ["2", "1000", "a", "/", ""]);
        assert_eq!(rig.ok("GET /box?list-type=2&fetch-owner=true").await.all("Owner").len(), 4);
        assert_eq!(entries(&rig.ok("GET /box?marker=b/1&delimiter=/").await), ["c"]);
        assert_eq!(rig.ok("GET /box?versions&prefix=c").await.all("VersionId"), ["null"]);
        for query in [
            "max-keys=-1",
            "max-keys=many",
            "encoding-type=rot13",
            "list-type=2&continuation-token=%21",
        ] {
            assert_eq!(
                rig.error(format!("GET /box?{query}")).await,
                "400 InvalidArgument",
                "{query}"
            );
        }
    });
}

#[test]
fn keys_are_encoded_on_request_and_tokens_never() {
    with_rig(async |rig| {
        for key in ["a+ %/<b>", "a+ %é", "z"] {
            rig.put(key, "").await;
        }
        assert_eq!(rig.ok("GET /box").await.one("Key"), "a+ %/&lt;b&gt;");
        let query = "encoding-type=url&prefix=a%2B%20&delimiter=/&max-keys=1";
        let first = rig.ok(format!("GET /box?list-type=2&{query}")).await;
        assert_eq!(first.all("Prefix"), ["a%2B%20", "a%2B%20%25/"]);
        let token = first.one("NextContinuationToken");
        assert_eq!(signer::encode(&token), token);
        let second =
            rig.ok(format!("GET /box?list-type=2&{query}&continuation-token={token}")).await;
        assert_eq!(second.all("Key"), ["a%2B%20%25%C3%A9"]);
        let old = rig.ok(format!("GET /box?{query}")).await;
        assert_eq!([old.one("Prefix"), old.one("NextMarker")], ["a%2B ", "a%2B%20%25/"]);
    });
}
