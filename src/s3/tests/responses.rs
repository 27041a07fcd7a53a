//! Tests the form of responses, and what the log is told about refused requests.

use super::multipart::{begin, completion};
use super::*;

#[test]
fn the_location_of_an_upload_is_its_whole_url() {
    with_rig(async |rig| {
        for (host, forwarded, path, expected) in [
            ("127.0.0.1:3501", "http", "/box/a%20b", "http://127.0.0.1:3501/box/a%20b"),
            ("box.s3.test", "https", "/a%20b", "https://box.s3.test/a%20b"),
        ] {
            let upload = begin(rig, "POST /box/a%20b?uploads").await;
            rig.ok(format!("PUT /box/a%20b?partNumber=1&uploadId={upload}")).await;
            let mut complete = completion("a%20b", &upload, &[(1, &etag_of(""))]);
            complete.target = format!("{path}?uploadId={upload}");
            let complete = complete.header("host", host).header("x-forwarded-proto", forwarded);
            assert_eq!(rig.ok(complete).await.one("Location"), expected);
        }
    });
}

#[test]
fn an_error_has_amazons_code_and_says_what_it_is_about() {
    with_rig(async |rig| {
        rig.put("a", "content").await;
        let range = Request::new("GET /box/a").header("range", "bytes=9-");
        for (request, outcome, element, text) in [
            ("GET /box/b%26".into(), "404 NoSuchKey", "Key", "b&amp;"),
            ("GET /none/a".into(), "404 NoSuchBucket", "BucketName", "none"),
            ("GET /box/a?uploadId=1".into(), "404 NoSuchUpload", "UploadId", "1"),
            ("PATCH /box/a".into(), "405 MethodNotAllowed", "Method", "PATCH"),
            ("DELETE /".into(), "405 MethodNotAllowed", "Resource", "/"),
            ("DELETE /box/a?versionId=3".into(), "400 InvalidArgument", "Resource", "/box/a"),
            ("GET /box/a?acl&tagging".into(), "400 InvalidArgument", "Resource", "/box/a"),
            ("GET /box/a?partNumber=2".into(), "416 InvalidPartNumber", "Resource", "/box/a"),
            (range, "416 InvalidRange", "ActualObjectSize", "7"),
        ] {
            let reply = rig.send(request).await;
            assert_eq!((&*reply.outcome(), &*reply.one(element)), (outcome, text));
        }
        let region = rig.send(Request::new("HEAD /box").anonymous()).await;
        assert_eq!((region.status, region.header("x-amz-bucket-region")), (403, "us-east-1"));
    });
}

#[test]
fn only_what_a_browser_plays_keeps_the_origin() {
    with_rig(async |rig| {
        let policy =
            async |request| rig.send(request).await.header("content-security-policy").to_owned();
        let played = ["audio/wav", "Video/MP4; codecs=\"avc1, mp4a\"", "application/ogg"];
        let shown = ["text/html", "image/svg+xml", "video/x+xml", "video/mp4;a=b, text/html"];
        for kind in played.into_iter().chain(shown) {
            rig.ok(Request::new("PUT /box/a").header("content-type", kind)).await;
            let expected =
                if played.contains(&kind) { "sandbox allow-same-origin" } else { "sandbox" };
            assert_eq!(policy(Request::new("GET /box/a")).await, expected, "{kind}");
            assert_eq!(
                policy("GET /box/a?response-content-type=text/html".into()).await,
                "sandbox"
            );
        }
    });
}

#[test]
fn a_304_renews_a_stored_answer_without_changing_it() {
    with_rig(async |rig| {
        let etag = rig.put("a", "content").await;
        let get = Request::new("GET /box/a?response-cache-control=private");
        let whole = rig.ok(get.clone()).await;
        let renewed = rig.send(get.header("if-none-match", etag)).await;
        assert_eq!((renewed.status, renewed.header("cache-control")), (304, "private"));
        assert!(!renewed.headers.contains_key("content-security-policy"));
        for name in ["etag", "last-modified"] {
            assert_eq!(renewed.headers[name], whole.headers[name]);
        }
    });
}

#[test]
fn a_refusal_has_its_reason_and_nothing_secret() {
    with_rig(async |rig| {
        let refusal = async |request: Request| rig.send(request).await.refusal;
        let public =
            Request::new("PUT /box/a").header("x-amz-acl", "public-read-write").presigned(60);
        let refused = refusal(public.clone()).await.unwrap();
        assert_eq!((&*refused.code, &*refused.request), ("NotImplemented", "PUT /box/a"));
        assert!(refused.reason.contains("x-amz-acl") && refused.access_key.unwrap() == ADMIN);

        let (_, signature) = public.target.rsplit_once('=').unwrap();
        let mut encoded_twice = Request::new("PUT /box/a").anonymous();
        encoded_twice.target = format!("/box/a%3FX-Amz-Signature%3D{signature}");
        let swapped = Request::new("GET /box").by(signature).secret(ADMIN);
        for request in [encoded_twice, swapped] {
            let shown = format!("{:?}", refusal(request).await.unwrap());
            assert!(!shown.contains(signature), "{shown}");
        }
        let unmet = Request::new("PUT /box/a").header("if-none-match", "*");
        rig.ok(unmet.clone()).await;
        for answer in ["GET /box/missing".into(), "GET /box?cors".into(), unmet] {
            assert!(refusal(answer).await.is_none());
        }
    });
}
