//! Tests the framing and the checksums of request bodies, and what becomes of a corrupted body.

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;

use super::*;
use crate::gate::Chunks;

/// The check values of the catalogue of CRCs, and the hashes of the same nine digits.
const DIGITS: &str = "123456789";
const CHECKSUMS: [(&str, &str); 5] = [
    ("x-amz-checksum-crc32", "y/Q5Jg=="),
    ("x-amz-checksum-crc32c", "4waSgw=="),
    ("x-amz-checksum-crc64nvme", "rosUhgp5mIg="),
    ("x-amz-checksum-sha1", "98O8HYCOBHMq32eZZczDTKeuNEE="),
    ("x-amz-checksum-sha256", "FeKw08M4keuw8e9gnsQZQgwg4yDOlMZfvIwzEkSOsiU="),
];
const TRAILER: &str = "x-amz-checksum-crc32:y/Q5Jg==";

fn put(content: impl AsRef<[u8]>) -> Request {
    Request::new("PUT /box/a").body(content)
}

fn trailer_of(content: &[u8]) -> String {
    format!("x-amz-checksum-crc32:{}", BASE64.encode(digest("CRC32", content)))
}

/// Returns the request with the first `from` in its body replaced.
fn edited(request: &Request, from: &str, to: &str) -> Request {
    let body = String::from_utf8(request.body.clone()).unwrap();
    assert!(body.contains(from));
    request.clone().body(body.replacen(from, to, 1))
}

#[test]
fn every_checksum_is_verified_and_stored() {
    with_rig(async |rig| {
        for (name, value) in CHECKSUMS {
            let trailer = format!("{name}:{value}");
            let ways = |content| {
                [
                    put(content).header(name, value),
                    put(content).in_chunks(4, &trailer),
                    put(content).in_signed_chunks(4, Some(&trailer)),
                ]
            };
            for (right, wrong) in ways(DIGITS).into_iter().zip(ways("123456780")) {
                assert_eq!(rig.ok(right).await.header(name), value);
                assert_eq!(rig.error(wrong).await, "400 BadDigest");
                let get = Request::new("GET /box/a");
                let reply = rig.ok(get.clone().header("x-amz-checksum-mode", "ENABLED")).await;
                assert_eq!((reply.header(name), &*reply.text()), (value, DIGITS));
                assert_eq!(rig.ok(get).await.header(name), "");
            }
        }
        // It is not that of a range.
        let get = Request::new("GET /box/a").header("x-amz-checksum-mode", "ENABLED");
        assert_eq!(rig.ok(get.header("range", "bytes=1-")).await.header(CHECKSUMS[4].0), "");
    });
}

#[test]
fn content_md5_is_verified() {
    with_rig(async |rig| {
        let md5 = "JfnnlDI7RTiF9RgfG2JNCw==";
        rig.ok(put(DIGITS).header("content-md5", md5)).await;
        let delete =
            Request::new("POST /box?delete").body("<Delete><Object><Key>a</Key></Object></Delete>");
        for request in [put("other"), put(noise(600_000)), delete] {
            assert_eq!(rig.error(request.header("content-md5", md5)).await, "400 BadDigest");
        }
        for md5 in ["", "c2hvcnQ=", "?"] {
            assert_eq!(
                rig.error(put("other").header("content-md5", md5)).await,
                "400 InvalidDigest"
            );
        }
        assert_eq!(rig.get("a").await.unwrap(), DIGITS);
    });
}

#[test]
fn a_body_in_chunks_must_be_complete() {
    with_rig(async |rig| {
        let unsigned = put(DIGITS).in_chunks(4, TRAILER);
        let signed = put(DIGITS).in_signed_chunks(4, Some(TRAILER));
        for whole in [&unsigned, &signed] {
            // Only the line breaks at the very end say nothing.
            for length in 0..whole.body.len() - 4 {
                let reply = rig.send(whole.clone().body(&whole.body[..length])).await;
                assert!(matches!(reply.status, 400 | 403), "{length}: {}", reply.text());
            }
        }
        for (request, expected) in [
            (unsigned.clone().header("x-amz-decoded-content-length", "10"), "400 IncompleteBody"),
            (unsigned.clone().header("x-amz-decoded-content-length", "8"), "400 IncompleteBody"),
            (edited(&unsigned, TRAILER, ""), "400 IncompleteBody"),
            (edited(&unsigned, "crc32", "crc32c"), "400 InvalidRequest"),
            (edited(&unsigned, "4\r\n", "3\r\n"), "400 InvalidRequest"),
            (edited(&unsigned, "4\r\n", &"0".repeat(2000)), "400 InvalidRequest"),
            (unsigned.header("x-amz-content-sha256", "UNSIGNED-PAYLOAD"), "400 InvalidRequest"),
            (edited(&signed, "\r\n5678", "\r\n8765"), "403 SignatureDoesNotMatch"),
            (edited(&signed, "y/Q5Jg==", "AAAAAA=="), "403 SignatureDoesNotMatch"),
        ] {
            let shown = String::from_utf8_lossy(&request.body).into_owned();
            assert_eq!(rig.error(request).await, expected, "{shown:?}");
        }
        assert_eq!(rig.get("a").await, None);
    });
}

#[test]
fn signed_chunks_cannot_be_swapped_dropped_or_altered() {
    with_rig(async |rig| {
        let signed = put("aabb").in_signed_chunks(2, None);
        let body = String::from_utf8(signed.body.clone()).unwrap();
        let lines: Vec<_> = body.split_inclusive("\r\n").collect();
        for order in [&[2, 3, 0, 1, 4, 5][..], &[0, 1, 0, 1, 4, 5], &[0, 1, 4, 5]] {
            let body: String = order.iter().map(|&line| lines[line]).collect();
            assert_eq!(rig.error(signed.clone().body(body)).await, "403 SignatureDoesNotMatch");
        }
        // All but the end of this one has gone to the cluster when its signature is verified.
        let mut large = put(noise(900_000)).in_signed_chunks(900_000, None);
        large.body[1000] ^= 1;
        assert_eq!(rig.error(large).await, "403 SignatureDoesNotMatch");
        assert_eq!(rig.get("a").await, None);
        rig.ok(signed).await;
    });
}

#[test]
fn the_checksum_of_nothing_in_a_presigned_url_is_a_placeholder() {
    with_rig(async |rig| {
        let upload = super::multipart::begin(rig, "POST /box/a?uploads").await;
        let presigned = |target: &str, checksum: &str| {
            let line = format!("PUT {target}&x-amz-checksum-{checksum}");
            Request::new(&line).presigned(60).body(DIGITS)
        };
        for target in ["/box/a?x-id=PutObject", &format!("/box/a?partNumber=1&uploadId={upload}")] {
            let of_sdk = presigned(target, "crc32=AAAAAA%3D%3D&x-amz-sdk-checksum-algorithm=CRC32");
            assert_eq!(rig.ok(of_sdk).await.header(CHECKSUMS[0].0), CHECKSUMS[0].1);
            rig.ok(presigned(target, "sha1=2jmj7l5rSw0yVb%2FvlWAYkK%2FYBwk%3D")).await;
            assert_eq!(rig.error(presigned(target, "crc32=AAAAAQ%3D%3D")).await, "400 BadDigest");
        }
        // Whoever sends a header has the body.
        let in_header = put(DIGITS).header("x-amz-checksum-crc32", "AAAAAA==").presigned(60);
        assert_eq!(rig.error(in_header).await, "400 BadDigest");
    });
}

#[test]
fn a_chunk_is_passed_on_before_it_ends() {
    let mut start = Bytes::from("10000000000\r\nfirst bytes of a terabyte");
    assert_eq!(Chunks::new(None).decode(&mut start).unwrap(), "first bytes of a terabyte");
}

#[test]
fn a_content_is_the_same_however_it_is_sent() {
    with_rig(async |rig| {
        for (length, piece) in
            [(0, 1), (100, 1), (64 << 10, 999), (256 << 10, 4096), (700_001, 65_537)]
        {
            let content = noise(length);
            for mut request in [
                put(&content),
                put(&content).header("x-amz-content-sha256", "UNSIGNED-PAYLOAD"),
                put(&content).without("content-length").header("transfer-encoding", "chunked"),
                put(&content).in_chunks(8192, &trailer_of(&content)),
                put(&content).in_signed_chunks(65_536, None),
            ] {
                request.piece = piece;
                assert_eq!(rig.ok(request).await.header("etag"), etag_of(&content));
                assert!(rig.ok("GET /box/a").await.body == content);
                rig.ok("DELETE /box/a").await;
            }
        }
    });
}

#[test]
fn a_body_that_breaks_off_changes_nothing() {
    with_rig(async |rig| {
        rig.put("a", "kept").await;
        for (kind, expected) in [
            (io::ErrorKind::TimedOut, "400 RequestTimeout"),
            (io::ErrorKind::ConnectionReset, "400 IncompleteBody"),
        ] {
            for mut request in
                [put("small"), put(noise(600_000)), put("ab").in_signed_chunks(1, None)]
            {
                request.body.truncate(request.body.len() / 2);
                request.failure = Some(kind);
                assert_eq!(rig.error(request).await, expected);
            }
        }
        assert_eq!(rig.error(put("").without("content-length")).await, "411 MissingContentLength");
        assert_eq!(rig.get("a").await.unwrap(), "kept");
    });
}

#[test]
fn large_bodies_need_memory() {
    with_rig(async |rig| {
        rig.put("large", noise(100_000)).await;
        rig.put("small", "small").await;
        let download = rig.service.answer(Request::new("GET /box/large").build()).await;
        assert!(rig.host.reserved.get() > 0);
        drop(download);
        rig.host.wait.set(None);
        assert_eq!(rig.error(put("content")).await, "503 SlowDown");
        assert_eq!(rig.error("GET /box/large").await, "503 SlowDown");
        rig.ok("GET /box/small").await;
    });
}
