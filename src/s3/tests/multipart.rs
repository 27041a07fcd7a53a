//! Tests multipart uploads, from their creation to their completion.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::*;

const PART: usize = 5 << 20;

/// Returns the id of the new upload.
pub(super) async fn begin(rig: &Rig, request: impl Into<Request>) -> String {
    rig.ok(request).await.one("UploadId")
}

pub(super) fn completion(key: &str, upload: &str, parts: &[(u32, &str)]) -> Request {
    let part = |(number, etag): &(u32, &str)| {
        format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
    };
    let parts: String = parts.iter().map(part).collect();
    Request::new(&format!("POST /box/{key}?uploadId={upload}"))
        .body(format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>"))
}

fn part(upload: &str, number: u32) -> Request {
    Request::new(&format!("PUT /box/a?partNumber={number}&uploadId={upload}"))
}

#[test]
fn parts_come_in_any_order_again_and_to_any_server() {
    with_rig(async |rig| {
        let upload =
            begin(rig, Request::new("POST /box/a?uploads").header("content-type", "a/b")).await;
        let first = noise(PART);
        let last = noise(1000);
        let (_, elsewhere) = serve(rig.sandbox.client());
        rig.ok(part(&upload, 7).body("replaced")).await;
        assert_eq!(Reply::of(&elsewhere, part(&upload, 7).body(&last)).await.status, 200);
        assert_eq!(rig.ok(part(&upload, 2).body(&first)).await.header("etag"), etag_of(&first));
        rig.ok(part(&upload, 9).body("left out")).await;
        assert_eq!(rig.get("a").await, None);
        let page =
            rig.ok(format!("GET /box/a?uploadId={upload}&max-parts=1&part-number-marker=2")).await;
        let said =
            ["PartNumber", "Size", "NextPartNumberMarker", "IsTruncated"].map(|it| page.one(it));
        assert_eq!(said, ["7", "1000", "7", "true"]);

        let md5s = [md5(&first), md5(&last)].concat();
        let etag = format!("\"{}-2\"", hex(&md5(&md5s)));
        for _ in 0..2 {
            let complete = completion("a", &upload, &[(2, &etag_of(&first)), (7, &etag_of(&last))]);
            assert_eq!(rig.ok(complete).await.one("ETag"), etag);
        }
        let whole = rig.ok("GET /box/a").await;
        assert_eq!((whole.header("etag"), whole.header("content-type")), (&*etag, "a/b"));
        assert!(whole.body == [&first[..], &last].concat());
        let second = rig.ok("GET /box/a?partNumber=2").await;
        assert_eq!((second.status, second.header("x-amz-mp-parts-count")), (206, "2"));
        assert_eq!(second.body, last);
        assert_eq!(rig.error("GET /box/a?partNumber=3").await, "416 InvalidPartNumber");
        let attributes = Request::new("GET /box/a?attributes").header("x-amz-max-parts", "1");
        let reply = rig.ok(attributes.header("x-amz-object-attributes", "ETag,ObjectParts")).await;
        let said = ["ETag", "PartsCount", "IsTruncated", "Size"].map(|it| reply.one(it));
        assert_eq!(said, [etag.trim_matches('"'), "2", "true", &PART.to_string()]);
        assert_eq!(rig.error(part(&upload, 1)).await, "404 NoSuchUpload");
    });
}

#[test]
fn a_wrong_completion_leaves_the_upload_as_it_is() {
    with_rig(async |rig| {
        let upload = begin(rig, "POST /box/a?uploads").await;
        let one = etag_of("1");
        let two = etag_of("2");
        rig.ok(part(&upload, 1).body("1")).await;
        rig.ok(part(&upload, 2).body("2")).await;
        let complete = |parts: &[(u32, &str)]| completion("a", &upload, parts);
        for (request, expected) in [
            (complete(&[]), "400 MalformedXML"),
            (complete(&[(3, &one)]), "400 InvalidPart"),
            (complete(&[(1, &two)]), "400 InvalidPart"),
            (complete(&[(2, &two), (1, &one)]), "400 InvalidPartOrder"),
            (complete(&[(1, &one), (1, &one)]), "400 InvalidPartOrder"),
            (complete(&[(1, &one), (2, &two)]), "400 EntityTooSmall"),
            (complete(&[(1, &one)]).header("x-amz-mp-object-size", "2"), "400 InvalidRequest"),
            (completion("b", &upload, &[(1, &one)]), "404 NoSuchUpload"),
            (completion("a", "unknown", &[(1, &one)]), "404 NoSuchUpload"),
            (part(&upload, 0), "400 InvalidArgument"),
            (part(&upload, 10_001), "400 InvalidArgument"),
        ] {
            let shown = String::from_utf8_lossy(&request.body).into_owned();
            assert_eq!(rig.error(request).await, expected, "{shown}");
        }
        rig.ok(complete(&[(2, &etag_of("an earlier attempt")), (2, &two)])).await;
        assert_eq!(rig.get("a").await.unwrap(), "2");
        assert_eq!(rig.error(complete(&[(1, &one)])).await, "404 NoSuchUpload");
    });
}

#[test]
fn uploads_are_listed_until_they_are_aborted() {
    with_rig(async |rig| {
        let mut uploads = Vec::new();
        for key in ["a", "a", "b/c", "d"] {
            uploads.push((key.to_owned(), begin(rig, format!("POST /box/{key}?uploads")).await));
        }
        uploads.sort();
        let mut markers = String::new();
        for (place, upload) in uploads.iter().enumerate() {
            let page = rig.ok(format!("GET /box?uploads&max-uploads=1{markers}")).await;
            assert_eq!((page.one("Key"), page.one("UploadId")), *upload);
            assert_eq!(page.one("IsTruncated"), (place < 3).to_string());
            let key = page.one("NextKeyMarker");
            let id = page.one("NextUploadIdMarker");
            markers = format!("&key-marker={key}&upload-id-marker={id}");
        }
        let folded = rig.ok("GET /box?uploads&delimiter=/&key-marker=a").await;
        assert_eq!([folded.one("Key"), folded.one("CommonPrefixes")], ["d", "<Prefix>b/</Prefix>"]);
        for (key, id) in uploads {
            let abort = Request::new(&format!("DELETE /box/{key}?uploadId={id}"));
            let other = abort
                .clone()
                .header("x-amz-if-match-initiated-time", "Sat, 01 Jan 2000 00:00:00 GMT");
            assert_eq!(rig.error(other).await, "412 PreconditionFailed");
            assert_eq!(rig.error(abort.clone()).await, "204");
            assert_eq!(rig.error(abort).await, "404 NoSuchUpload");
        }
        assert_eq!(rig.ok("GET /box?uploads").await.all("Upload").len(), 0);
    });
}

#[test]
fn copied_parts_have_the_etags_and_checksums_of_their_bytes() {
    with_rig(async |rig| {
        let content = noise(PART + 1000);
        rig.put("original", &content).await;
        let first = &content[7..PART + 7];
        let last = &content[..100];
        let whole = [first, last].concat();
        let sha256s = [digest("SHA256", first), digest("SHA256", last)].concat();
        for (algorithm, kind, expected) in [
            ("CRC32", "FULL_OBJECT", BASE64.encode(digest("CRC32", &whole))),
            ("CRC64NVME", "FULL_OBJECT", BASE64.encode(digest("CRC64NVME", &whole))),
            ("SHA256", "COMPOSITE", BASE64.encode(digest("SHA256", &sha256s)) + "-2"),
        ] {
            let create = Request::new("POST /box/a?uploads").header("x-amz-checksum-type", kind);
            let upload = begin(rig, create.header("x-amz-checksum-algorithm", algorithm)).await;
            let copy = |range: &str| {
                let request = part(&upload, 1).header("x-amz-copy-source", "box/original");
                request.header("x-amz-copy-source-range", range)
            };
            for range in ["0-2", "bytes=0-", "bytes=2-1", "bytes=0-1,3-4"] {
                assert_eq!(rig.error(copy(range)).await, "400 InvalidArgument", "{range}");
            }
            assert_eq!(
                rig.error(copy(&format!("bytes=0-{}", PART + 1000))).await,
                "400 InvalidRange"
            );
            assert_eq!(
                rig.ok(copy(&format!("bytes=7-{}", PART + 6))).await.one("ETag"),
                etag_of(first)
            );
            let header = format!("x-amz-checksum-{}", algorithm.to_lowercase());
            let of_last = rig.ok(part(&upload, 2).body(last)).await.header(&header).to_owned();
            let complete = completion("a", &upload, &[(1, &etag_of(first)), (2, &etag_of(last))]);
            assert_eq!(
                rig.error(complete.clone().header(&header, &of_last)).await,
                "400 BadDigest"
            );
            for _ in 0..2 {
                let done = rig.ok(complete.clone().header(&header, &expected)).await;
                assert_eq!(done.one(&format!("Checksum{algorithm}")), expected);
            }
            for (line, checksum) in
                [("HEAD /box/a", &expected), ("HEAD /box/a?partNumber=2", &of_last)]
            {
                let reply =
                    rig.ok(Request::new(line).header("x-amz-checksum-mode", "ENABLED")).await;
                assert_eq!(
                    (reply.header(&header), reply.header("x-amz-checksum-type")),
                    (&**checksum, kind)
                );
            }
        }
        assert!(rig.ok("GET /box/a").await.body == whole);
    });
}

#[test]
fn an_object_with_the_type_of_a_form_can_be_uploaded_in_parts() {
    with_rig(async |rig| {
        let typed = |request: Request| request.header("content-type", "multipart/form-data");
        let upload = begin(rig, typed("POST /box/a?uploads".into())).await;
        let part = Request::new(&format!("PUT /box/a?partNumber=1&uploadId={upload}"));
        rig.ok(part.body("form")).await;
        rig.ok(typed(completion("a", &upload, &[(1, &etag_of("form"))]))).await;
        assert_eq!(rig.ok("HEAD /box/a").await.header("content-type"), "multipart/form-data");
    });
}
