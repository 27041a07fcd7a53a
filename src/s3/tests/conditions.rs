//! Tests conditional requests, retries and appends.

use super::multipart::{begin, completion};
use super::*;
use crate::text::{http_date, parse_date};

const FAILED: &str = "412 PreconditionFailed";
const INVOCATION: &str = "amz-sdk-invocation-id";

/// Each request that writes `new` to the object `a`.
async fn writes(rig: &Rig) -> [Request; 4] {
    rig.put("original", "new").await;
    let upload = begin(rig, "POST /box/a?uploads").await;
    rig.ok(Request::new(&format!("PUT /box/a?partNumber=1&uploadId={upload}")).body("new")).await;
    [
        Request::new("PUT /box/a").body("new"),
        Request::new("PUT /box/a").header("x-amz-copy-source", "box/original"),
        completion("a", &upload, &[(1, &etag_of("new"))]),
        Request::new("PUT /box/a?renameObject").header("x-amz-rename-source", "original"),
    ]
}

#[test]
fn every_write_heeds_its_conditions() {
    with_rig(async |rig| {
        let old = etag_of("old");
        let listed = format!("\"other\", {old}");
        for (exists, name, value, expected) in [
            (false, "if-none-match", "*", "200"),
            (true, "if-none-match", "*", FAILED),
            (true, "if-none-match", &old, FAILED),
            (true, "if-none-match", "other", "200"),
            (false, "if-match", &old, "404 NoSuchKey"),
            (false, "if-match", "*", "404 NoSuchKey"),
            (true, "if-match", "*", "200"),
            (true, "if-match", &listed, "200"),
            (true, "if-match", old.trim_matches('"'), "200"),
            (true, "if-match", "\"other\"", FAILED),
            (true, "if-match", "", FAILED),
            (true, "if-unmodified-since", "Sat, 01 Jan 2000 00:00:00 GMT", FAILED),
            (true, "if-unmodified-since", "soon", "400 InvalidArgument"),
        ] {
            for write in writes(rig).await {
                rig.ok(if exists {
                    Request::new("PUT /box/a").body("old")
                } else {
                    "DELETE /box/a".into()
                })
                .await;
                let shown = format!("{} {name}: {value}", write.target);
                assert_eq!(rig.error(write.header(name, value)).await, expected, "{shown}");
                let content = if expected == "200" { Some("new") } else { exists.then_some("old") };
                assert_eq!(rig.get("a").await.as_deref(), content, "{shown}");
            }
        }
    });
}

#[test]
fn a_condition_is_tested_after_the_upload() {
    with_rig(async |rig| {
        let slow = Request::new("PUT /box/a").header("if-none-match", "*").body(noise(3 << 20));
        let (slow, _) = tokio::join!(rig.error(slow), rig.put("a", "quick"));
        assert_eq!((&*slow, &*rig.get("a").await.unwrap()), (FAILED, "quick"));
    });
}

#[test]
fn deletes_heed_their_conditions() {
    with_rig(async |rig| {
        for name in ["if-match", "x-amz-if-match-size", "x-amz-if-match-last-modified-time"] {
            let etag = rig.put("a", "four").await;
            let time = parse_date(rig.ok("HEAD /box/a").await.header("last-modified")).unwrap();
            let [right, wrong @ ..] = match name {
                "if-match" => [etag, etag_of("other"), String::new()],
                "x-amz-if-match-size" => [4, 3, 5].map(|size| size.to_string()),
                _ => [time, time - 1, time + 1].map(http_date),
            };
            let delete = |value: &str| Request::new("DELETE /box/a").header(name, value);
            for value in &wrong {
                assert_eq!(rig.error(delete(value)).await, FAILED, "{name}: {value}");
            }
            assert_eq!(rig.error(delete(&right)).await, "204");
            assert_eq!(rig.get("a").await, None);
            let missing = if name == "if-match" { "404 NoSuchKey" } else { "204" };
            assert_eq!(rig.error(delete(&right)).await, missing, "{name}");
        }
    });
}

#[test]
fn reads_and_sources_heed_their_conditions() {
    with_rig(async |rig| {
        let etag = rig.put("a", "content").await;
        let time = parse_date(rig.ok("HEAD /box/a").await.header("last-modified")).unwrap();
        let weak = format!("W/{etag}");
        let then = http_date(time);
        let before = http_date(time - 1);
        let cases: [(&[(&str, &str)], u16); 10] = [
            (&[("if-match", &etag)], 200),
            (&[("if-match", &weak)], 412),
            (&[("if-none-match", &weak)], 304),
            (&[("if-none-match", "\"other\"")], 200),
            (&[("if-modified-since", &then)], 304),
            (&[("if-modified-since", &before)], 200),
            (&[("if-unmodified-since", &then)], 200),
            (&[("if-unmodified-since", &before)], 412),
            (&[("if-match", &etag), ("if-unmodified-since", &before)], 200),
            (&[("if-none-match", &etag), ("if-modified-since", &before)], 304),
        ];
        for (headers, status) in cases {
            let with = |request: Request, prefix: &str| {
                let add = |it: Request, (name, value): &(&str, &str)| {
                    it.header(&format!("{prefix}{name}"), value)
                };
                headers.iter().fold(request, add)
            };
            let reply = rig.send(with("GET /box/a".into(), "")).await;
            assert_eq!(reply.status, status, "{headers:?}");
            assert!(status != 304 || (reply.header("etag") == etag && reply.length.is_none()));
            let copy = Request::new("PUT /box/b").header("x-amz-copy-source", "box/a");
            let copied = rig.send(with(copy, "x-amz-copy-source-")).await;
            assert_eq!(copied.status, if status == 200 { 200 } else { 412 }, "{headers:?}");
        }
    });
}

#[test]
fn a_retry_gets_the_first_answer_from_any_server() {
    with_rig(async |rig| {
        let (_, elsewhere) = serve(rig.sandbox.client());
        let large = Request::new("PUT /box/a").body(noise(600_000));
        for write in writes(rig).await.into_iter().chain([large]) {
            rig.ok("DELETE /box/a").await;
            let write = write.header("if-none-match", "*").header(INVOCATION, "one");
            let first = rig.ok(write.clone().ago(5)).await;
            rig.put("a", "somebody else's").await;
            let again = Reply::of(&elsewhere, write.header("amz-sdk-request", "attempt=2")).await;
            assert_eq!((again.status, again.header("etag")), (200, first.header("etag")));
            assert_eq!(again.text(), first.text());
            assert_eq!(rig.get("a").await.unwrap(), "somebody else's");
        }
        let delete = Request::new("DELETE /box/a").header(INVOCATION, "one");
        rig.ok(delete.clone()).await;
        rig.put("a", "later").await;
        rig.ok(delete).await;
        assert_eq!(rig.get("a").await.unwrap(), "later");
    });
}

#[test]
fn an_id_covers_one_request_of_one_key() {
    with_rig(async |rig| {
        rig.add_key("SECOND", &[("box", Access::Write)]).await;
        let create =
            Request::new("PUT /box/a").header("if-none-match", "*").header(INVOCATION, "one");
        let create = create.header("x-amz-content-sha256", "UNSIGNED-PAYLOAD").body("first");
        rig.ok(create.clone()).await;
        for other in [
            create.clone().by("SECOND"),
            create.clone().body("other"),
            create.clone().header("x-amz-meta-a", "b"),
            create.clone().header(INVOCATION, "two"),
            create.clone().without(INVOCATION),
        ] {
            assert_eq!(rig.error(other).await, FAILED);
        }
        let mut elsewhere = create;
        elsewhere.target = "/box/b".to_owned();
        rig.ok(elsewhere).await;
        assert_eq!(rig.get("b").await.unwrap(), "first");
    });
}

#[test]
fn an_append_is_at_the_end_and_applied_once() {
    with_rig(async |rig| {
        let append = |offset: usize, content: &[u8]| {
            let request = Request::new("PUT /box/log").header(INVOCATION, "one").body(content);
            request.header("x-amz-write-offset-bytes", offset.to_string())
        };
        assert_eq!(rig.error(append(1, b"early")).await, "404 NoSuchKey");
        let mut log = Vec::<u8>::new();
        for content in [noise(3), noise(4), noise(600_000)] {
            let request = append(log.len(), &content);
            log.extend(&content);
            for _ in 0..2 {
                let reply = rig.ok(request.clone()).await;
                assert_eq!(reply.header("x-amz-object-size"), log.len().to_string());
                assert_eq!(reply.header("etag"), rig.ok("HEAD /box/log").await.header("etag"));
            }
            for offset in [0, log.len() - 1, log.len() + 1] {
                assert_eq!(rig.error(append(offset, b"lost")).await, "400 InvalidWriteOffset");
            }
        }
        let labelled = append(log.len(), b"more").header("x-amz-meta-a", "b");
        assert_eq!(rig.error(labelled).await, "501 NotImplemented");
        assert!(rig.ok("GET /box/log").await.body == log);
        rig.ok(Request::new("PUT /box/log").header("x-amz-meta-a", "b")).await;
        rig.ok(append(0, b"first")).await;
        assert_eq!(rig.ok("HEAD /box/log").await.header("x-amz-meta-a"), "b");
    });
}
