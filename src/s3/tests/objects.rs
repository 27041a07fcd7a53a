//! Tests how single objects are written, read and deleted.

use jangada_engine::{Order, SandboxOptions, Servers};

use super::*;
use crate::text::parse_date;

#[test]
fn a_small_object_takes_one_round_each_way() {
    with_rig(async |rig| {
        for request in [Request::new("PUT /box/a").body(noise(4096)), Request::new("GET /box/a")] {
            let before = rig.host.rounds.get();
            rig.ok(request).await;
            assert_eq!(rig.host.rounds.get() - before, 1);
        }
    });
}

#[test]
fn headers_and_metadata_come_back() {
    with_rig(async |rig| {
        let stored = [
            ("content-type", "text/html"),
            ("cache-control", "max-age=60"),
            ("content-disposition", "inline"),
            ("content-language", "pt"),
            ("expires", "0"),
            ("x-amz-meta-empty", ""),
        ];
        let put = Request::new("PUT /box/a").body("<script></script>");
        let put = stored.iter().fold(put, |put, (name, value)| put.header(name, value));
        let put =
            put.header("x-amz-meta-place", "Ceará").header("content-encoding", "gzip, aws-chunked");
        rig.ok(put.header("x-amz-meta-list", "1").repeated("x-amz-meta-list", "2")).await;
        for line in ["GET /box/a", "HEAD /box/a"] {
            let reply = rig.ok(line).await;
            for (name, value) in stored {
                assert_eq!(reply.headers[name], value);
            }
            assert_eq!(reply.length, Some(17));
            assert_eq!(reply.header("content-encoding"), "gzip");
            assert_eq!(reply.header("x-amz-meta-list"), "1,2");
            assert_eq!(reply.header("x-amz-meta-place"), "=?UTF-8?B?Q2VhcsOh?=");
            assert_eq!(reply.header("content-security-policy"), "sandbox");
            assert_eq!(reply.header("x-content-type-options"), "nosniff");
        }
        let reply = rig.ok("GET /box/a?response-content-type=a/b&response-expires=1").await;
        assert_eq!((reply.header("content-type"), reply.header("expires")), ("a/b", "1"));
        for query in ["response-content-security-policy=none", "response-expires=%0D%0Aa%3Ab"] {
            assert_eq!(rig.error(format!("GET /box/a?{query}")).await, "400 InvalidArgument");
        }
        rig.ok(Request::new("PUT /box/a").header("content-encoding", "aws-chunked")).await;
        let reply = rig.ok("HEAD /box/a").await;
        assert!(!reply.headers.contains_key("content-encoding"));
        assert!(!reply.headers.contains_key("x-amz-meta-empty"));
        let large = Request::new("PUT /box/a").header("x-amz-meta-a", "x".repeat(2048));
        assert_eq!(rig.error(large).await, "400 MetadataTooLarge");
    });
}

#[test]
fn objects_are_the_files_of_the_other_apis() {
    with_rig(async |rig| {
        rig.put("from-s3", "one").await;
        assert_eq!(rig.native.read_bytes("box/from-s3").await.unwrap(), "one");
        rig.native.append_bytes("box/from-s3", " two").await.unwrap();
        let reply = rig.ok("GET /box/from-s3").await;
        assert_eq!(reply.text(), "one two");
        // Clients would take an ETag without one for the MD5.
        assert!(reply.header("etag").contains('-'));
        let listed = rig.ok("GET /box").await;
        assert_eq!(listed.one("ETag"), reply.header("etag"));
        assert!(listed.one("LastModified").ends_with(".000Z"));
        let time = parse_date(reply.header("last-modified")).unwrap();
        assert_eq!(parse_date(&listed.one("LastModified")), Some(time));
    });
}

#[test]
fn keys_are_taken_as_they_are_or_refused() {
    with_rig(async |rig| {
        let keys = [" ", "%2F", "+", "?versionId=1", "a", "a/", "a/b", "水"];
        for key in keys {
            rig.put(key, key).await;
        }
        for key in keys {
            assert_eq!(rig.get(&signer::encode(key)).await.unwrap(), key);
        }
        for key in ["/a", "a//b", "a/./b", "../box/a", "..", "a%0A", "/"] {
            for (method, status) in [("PUT", 400), ("GET", 404), ("HEAD", 404), ("DELETE", 204)] {
                assert_eq!(rig.send(format!("{method} /box/{key}")).await.status, status, "{key}");
            }
        }
        assert_eq!(rig.error("GET /box/%FF").await, "400 InvalidURI");
        assert_eq!(rig.ok("GET /box").await.all("Key"), keys);
    });
}

#[test]
fn ranges_are_served_as_s3_serves_them() {
    with_rig(async |rig| {
        let content = noise(600_000);
        let etag = rig.put("a", &content).await;
        let get = |range: &str| Request::new("GET /box/a").header("range", range);
        for (range, start, end) in [
            ("0-0", 0, 1),
            ("100-300000", 100, 300_001),
            ("262143-", 262_143, 600_000),
            ("599999-700000", 599_999, 600_000),
            ("-70000", 530_000, 600_000),
            ("-700000", 0, 600_000),
        ] {
            let reply = rig.ok(get(&format!("bytes={range}")).header("if-match", &etag)).await;
            assert_eq!(reply.status, 206);
            assert_eq!(reply.header("content-range"), format!("bytes {start}-{}/600000", end - 1));
            assert!(reply.body == content[start..end], "{range}");
        }
        let outdated = get("bytes=1-2").header("if-range", "\"older\"");
        let ignored = ["bytes=0-1,5-6", "bytes=5-1", "bytes=-", "lines=1-2"].map(get);
        for request in ignored.into_iter().chain([outdated]) {
            let reply = rig.ok(request).await;
            assert!(reply.status == 200 && reply.body == content);
        }
        let beyond = rig.send(get("bytes=600000-")).await;
        assert_eq!(beyond.outcome(), "416 InvalidRange");
        assert_eq!(beyond.header("content-range"), "bytes */600000");
        rig.put("a", "").await;
        for range in ["bytes=0-", "bytes=-1"] {
            assert_eq!(rig.error(get(range)).await, "416 InvalidRange");
        }
    });
}

#[test]
fn a_download_ends_with_the_version_that_it_began() {
    with_rig(async |rig| {
        let content = noise(900_000);
        rig.put("a", &content).await;
        let answer = rig.service.answer(Request::new("GET /box/a").build()).await;
        let Body::Stream(_, mut stream) = answer.response.into_body() else { panic!("no stream") };
        rig.put("a", noise(900_001)).await;
        let mut read = Vec::new();
        while let Some(piece) = poll_fn(|context| stream.as_mut().poll_next(context)).await {
            read.extend(piece.unwrap());
        }
        assert!(read == content);
    });
}

#[test]
fn only_an_open_download_keeps_a_deleted_object() {
    for (header, value, stays_open) in [
        ("range", "bytes=5-9", false),
        ("if-none-match", "*", false),
        ("range", "bytes=5-", false),
        ("range", "bytes=5-", true),
    ] {
        super::with_options(SandboxOptions { servers: 1, ..Default::default() }, async |rig| {
            rig.put("a", noise(4_000_000)).await;
            let uuid = rig.native.stat("box/a").await.unwrap().uuid;
            let request = Request::new("GET /box/a").header(header, value).build();
            let _open = Some(rig.service.answer(request).await).filter(|_| stays_open);
            rig.ok("DELETE /box/a").await;
            for _ in 0..3 {
                rig.put("b", "").await;
                rig.sandbox.order(Order::Snapshot(Servers::All)).await.unwrap();
                rig.sandbox.clock().sleep(std::time::Duration::from_secs(1)).await;
            }
            assert_eq!(rig.native.read_page(uuid, 0..1).await.is_ok(), stays_open, "{value}");
        });
    }
}

#[test]
fn an_error_names_its_request() {
    with_rig(async |rig| {
        let first = rig.send("GET /box/a").await;
        let second = rig.send("GET /box/a").await;
        assert_eq!((first.operation, &*first.outcome()), ("GetObject", "404 NoSuchKey"));
        assert_eq!(first.one("RequestId"), first.header("x-amz-request-id"));
        assert_ne!(first.one("RequestId"), second.one("RequestId"));
    });
}

#[test]
fn the_limits_of_the_store_are_reported() {
    with_rig(async |rig| {
        rig.native.set_capacity(Some(300_000), Some(400_000), None).await.unwrap();
        let put = |key, length| Request::new(&format!("PUT /box/{key}")).body(noise(length));
        assert_eq!(rig.error(put("a", 300_001)).await, "400 EntityTooLarge");
        rig.ok(put("a", 300_000)).await;
        assert_eq!(rig.error(put("b", 200_000)).await, "507 InsufficientStorage");
    });
}

#[test]
fn many_objects_are_deleted_with_an_answer_each() {
    with_rig(async |rig| {
        for key in ["a", "b&c", "changed", "versioned"] {
            rig.put(key, "content").await;
        }
        let delete = |content: &str| {
            Request::new("POST /box?delete").body(format!("<Delete>{content}</Delete>"))
        };
        let reply = rig
            .ok(delete(
                "<Object><Key></Key></Object>\
                 <Object><Key>a</Key><VersionId>null</VersionId><Size>7</Size></Object>\
                 <Object><Key>changed</Key><ETag>older</ETag></Object>\
                 <Object><Key>b&amp;c</Key></Object>\
                 <Object><Key>versioned</Key><VersionId>2</VersionId></Object>\
                 <Object><Key>missing</Key></Object>",
            ))
            .await;
        assert_eq!(reply.all("Code"), ["InvalidArgument", "PreconditionFailed", "NoSuchVersion"]);
        let deleted =
            ["<Key>a</Key><VersionId>null</VersionId>", "<Key>b&amp;c</Key>", "<Key>missing</Key>"];
        assert_eq!(reply.all("Deleted"), deleted);
        assert_eq!(rig.ok("GET /box").await.all("Key"), ["changed", "versioned"]);
        let longest = format!("<Object><Key>{}</Key></Object>", "k".repeat(1024));
        assert_eq!(rig.ok(delete(&longest.repeat(1000))).await.all("Deleted").len(), 1000);
        let quiet = rig.ok(delete("<Quiet>true</Quiet><Object><Key>changed</Key></Object>")).await;
        assert_eq!((quiet.all("Key").len(), rig.get("changed").await), (0, None));
        let missing = rig.ok("DELETE /box/changed").await;
        assert_eq!((missing.status, missing.length), (204, None));
    });
}
