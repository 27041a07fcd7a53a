//! Tests that the gate refuses requests that are malformed, or whose meaning would partly be
//! ignored.

use proptest::prelude::*;
use proptest::sample::select;

use super::*;

#[test]
fn a_url_for_an_upload_cannot_be_made_to_copy() {
    with_rig(async |rig| {
        rig.put("private", "secret").await;
        let put = || Request::new("PUT /box/public");
        for signed in [put().presigned(60), put().signed(), put().presigned_v2(60)] {
            let in_header = signed.clone().header("x-amz-copy-source", "box/private");
            let mut in_query = signed;
            in_query.add_query("x-amz-copy-source=box/private");
            for request in [in_header, in_query] {
                assert_eq!(rig.send(request).await.status, 403);
            }
        }
        let hidden = put().presigned_v2(60).header("x-amz-meta-note", b"\xff");
        assert_eq!(rig.error(hidden).await, "400 InvalidArgument");
        let mut twice = put().presigned_v2(60);
        twice.add_query("uploadId=1&uploadId=2");
        assert_eq!(rig.error(twice).await, "400 InvalidArgument");
        assert_eq!(rig.get("public").await, None);
    });
}

#[test]
fn headers_in_a_presigned_url_count() {
    with_rig(async |rig| {
        rig.ok(Request::new("PUT /box/a?x-amz-meta-by=me&x-id=PutObject").presigned(60)).await;
        assert_eq!(rig.ok("HEAD /box/a").await.header("x-amz-meta-by"), "me");
        let public = Request::new("PUT /box/a?x-amz-acl=public-read-write").presigned(60);
        assert_eq!(rig.error(public).await, "501 NotImplemented");

        // The holder of a URL may repeat its header, but cannot give it another value.
        let url = Request::new("PUT /box/a?x-amz-meta-by=me").presigned(60);
        rig.ok(url.clone().header("x-amz-meta-by", "me")).await;
        assert_eq!(rig.error(url.header("x-amz-meta-by", "you")).await, "400 InvalidArgument");
    });
}

#[test]
fn a_body_is_not_read_for_a_stranger() {
    with_rig(async |rig| {
        let stranger = Request::new("PUT /box/a").body("data").secret("guessed");
        for request in
            [stranger.clone().anonymous(), stranger.clone().in_signed_chunks(2, None), stranger]
        {
            let request =
                request.build().map(|_| Box::pin(Untouchable) as crate::host::RequestBody);
            assert_eq!(rig.service.answer(request).await.response.status(), 403);
        }
    });
}

struct Untouchable;

impl futures_core::Stream for Untouchable {
    type Item = std::io::Result<bytes::Bytes>;

    fn poll_next(
        self: Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Self::Item>> {
        panic!("the body was read");
    }
}

#[test]
fn what_is_not_supported_gets_501_and_changes_nothing() {
    with_rig(async |rig| {
        rig.put("a", "kept").await;
        let settings = "encryption object-lock replication website";
        let of_bucket = settings.split(' ').map(|setting| format!("PUT /box?{setting}"));
        let lines = [
            "DELETE /box?acl",
            "DELETE /box?versions",
            "DELETE /box?ofNextYear",
            "GET /box?ofNextYear",
            "GET /box?events=s3%3AObjectCreated%3A%2A&prefix=",
            "GET /box/a?torrent",
            "PUT /box/a?policy",
            "PUT /box/a?retention",
            "PUT /box/a?append&position=4",
            "PUT /box/a?partNumber=1",
            "POST /box/a?restore",
        ];
        let headers = [
            ("x-amz-acl", "public-read-write"),
            ("x-amz-grant-read", "id=somebody"),
            ("x-amz-storage-class", "GLACIER"),
            ("x-amz-server-side-encryption", "AES256"),
            ("x-amz-object-lock-mode", "COMPLIANCE"),
            ("x-amz-website-redirect-location", "/b"),
            ("x-amz-rename-source", "b"),
            ("x-amz-checksum-xxhash64", "AAAAAAAAAAA="),
            ("x-amz-of-next-year", "1"),
            ("content-range", "bytes 4-5/6"),
            ("if-range", "\"etag\""),
        ];
        let puts = headers.map(|(name, value)| Request::new("PUT /box/a").header(name, value));
        let others = [
            Request::new("DELETE /box").header("if-match", "*"),
            Request::new("POST /box/a?uploads").header("if-none-match", "*"),
            Request::new("PUT /new").header("x-amz-bucket-object-lock-enabled", "true"),
            Request::new("PUT /new")
                .body("<CreateBucketConfiguration><Bucket/></CreateBucketConfiguration>"),
        ];
        let plain = of_bucket.map(Request::from).chain(lines.map(Request::new));
        for request in plain.chain(puts).chain(others) {
            let shown =
                format!("{} {} {:?}", request.method, request.target, request.headers.last());
            assert_eq!(rig.error(request).await, "501 NotImplemented", "{shown}");
        }
        assert_eq!(rig.get("a").await.unwrap(), "kept");
        assert_eq!(rig.ok("GET /").await.all("Name"), ["box"]);
    });
}

#[test]
fn xml_is_limited_and_read_in_full() {
    with_rig(async |rig| {
        rig.put("a", "kept").await;
        let object = "<Object><Key>a</Key></Object>";
        let nested = format!("{}{}", "<Object>".repeat(50_000), "</Object>".repeat(50_000));
        for content in [
            &nested,
            &object.repeat(1001),
            "",
            "<Object><Key><![CDATA[b]]>a</Key></Object>",
            "<Object><Key>a</Key><OnlyOnSundays/></Object>",
            "<Object><Key>b</Key><Key>a</Key></Object>",
            "<Object><Key>&entity;a</Key></Object>",
            "&entity;<Object><Key>a</Key></Object>",
            "<Object><Key>&#1;</Key></Object>",
            "<Object><Key>&#+65;</Key></Object>",
            "<Object><Key>a<?xml version='1.0'?></Key></Object>",
            "<Object><Key>&#xFFFF;</Key></Object>",
            "<Object><Key>a</Key>",
        ] {
            let request =
                Request::new("POST /box?delete").body(format!("<Delete>{content}</Delete>"));
            assert_eq!(rig.error(request).await, "400 MalformedXML", "{content:.80}");
        }
        let large = format!("<Delete>{object}{}</Delete>", " ".repeat(4 << 20));
        let announced = Request::new("POST /box?delete").body(large);
        let unannounced =
            announced.clone().without("content-length").header("transfer-encoding", "chunked");
        for request in [announced, unannounced] {
            assert_eq!(rig.error(request).await, "400 MaxMessageLengthExceeded");
        }
        let long = format!("GET /box?prefix={}", "a".repeat(20_000));
        assert_eq!(rig.error(long).await, "400 InvalidURI");
        assert_eq!(rig.get("a").await.unwrap(), "kept");
    });
}

/// Inputs of the fuzz target, from pieces that get far into the gate.
fn request() -> impl Strategy<Value = Vec<u8>> {
    let some = |pieces: &'static [&'static str], most| {
        let piece = prop_oneof![9 => select(pieces).prop_map(str::to_owned), 1 => "[ -~é]{0,6}"];
        prop::collection::vec(piece, 0..most)
    };
    let start =
        select(&["PUT /box/a", "PUT /box", "POST /box", "GET /", "PUT /box/%ff", "PUT /a"][..]);
    let query = some(
        &[
            "uploadId=1",
            "partNumber=1",
            "renameObject",
            "append",
            "x-amz-copy-source=box/b",
            "AWSAccessKeyId=A&Expires=1800000100&Signature=x",
            "X-Amz-Signature=0&X-Amz-Expires=9&X-Amz-SignedHeaders=host",
            "X-Amz-Credential=A/20270115/x/s3/aws4_request",
        ],
        3,
    );
    let headers = some(
        &[
            "host: box.s3.test",
            "content-length: 3",
            "transfer-encoding: chunked",
            "content-range: bytes 0-2/9",
            "x-amz-rename-source: b",
            "x-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER\n\
             x-amz-decoded-content-length: 3",
            "x-amz-trailer: x-amz-checksum-crc32",
            "authorization: AWS A:b\ndate: Fri, 15 Jan 2027 08:00:00 GMT",
            "authorization: AWS4-HMAC-SHA256 Credential=A/20270115/x/s3/aws4_request, \
             SignedHeaders=host;x-amz-date, Signature=0\nx-amz-date: 20270115T080000Z",
        ],
        4,
    );
    let body = some(
        &[
            "abc",
            "3\r\nabc\r\n0\r\n",
            "ffffffffffffffff\r\n",
            "\r\n",
            "x-amz-checksum-crc32:NSRBwg==\r\n",
            "<Delete><Object><Key>",
            "<CompleteMultipartUpload><Part>",
        ],
        4,
    );
    (start, query, headers, body).prop_map(|(start, query, headers, body)| {
        let lines = [vec![format!("{start}?{}", query.join("&"))], headers].concat();
        format!("{}\n\n{}", lines.join("\n"), body.concat()).into_bytes()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn no_input_gets_past_the_gate(data in request()) {
        crate::fuzzing::gate(&data);
    }
}
