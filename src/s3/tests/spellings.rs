//! Tests that the service accepts the many ways in which clients spell the same request, and the
//! additions that ask for nothing.

use super::multipart::{begin, completion};
use super::*;
use crate::text::parse_date;

/// The time of the tests, as clients write it.
const DATES: [fn(u64) -> String; 12] = [
    |_| "20270105T080000Z".into(),
    |_| "2027-01-05T08:00:00Z".into(),
    |_| "2027-01-05T08:00:00.000+00:00".into(),
    |_| "Tue, 05 Jan 2027 08:00:00 GMT".into(),
    |_| "Tue, 5 Jan 2027 08:00:00 GMT".into(),
    |_| "Tue, 05 Jan 2027 08:00:00 UTC".into(),
    |_| "Tue, 05 Jan 2027 08:00:00 +0000".into(),
    |_| "Tue, 05 Jan 2027 08:00:00 GMT+00:00".into(),
    |_| "Mon, 04 Jan 2027 23:00:00 -0900".into(),
    |_| "05 Jan 2027 03:00:00 EST".into(),
    |_| "Tuesday, 05-Jan-27 08:00:00 GMT".into(),
    |_| "Tue Jan  5 08:00:00 2027".into(),
];

#[test]
fn a_signature_may_have_its_time_in_any_form_and_in_either_header() {
    with_rig(async |rig| {
        for form in DATES {
            assert_eq!(parse_date(&form(0)), Some(now()), "{}", form(0));
            for name in ["date", "x-amz-date"] {
                let put = Request::new("PUT /box/a").body("data").dated(name, form);
                rig.ok(put.clone().signed_v2()).await;
                rig.ok(put.clone().in_signed_chunks(3, None)).await;
                let later = put.signed().header(name, "Tue, 05 Jan 2027 08:00:01 GMT");
                assert_eq!(rig.error(later).await, "403 SignatureDoesNotMatch");
            }
        }
        let old = Request::new("GET /box").ago(1000).dated("date", crate::text::http_date);
        assert_eq!(rig.error(old).await, "403 RequestTimeTooSkewed");
    });
}

#[test]
fn a_signature_may_be_for_any_region() {
    with_rig(async |rig| {
        for region in ["US", "RegionOne", "my_region.1", "auto", ""] {
            let put = Request::new("PUT /box/a").body("data").region(region);
            rig.ok(put.clone().presigned(60)).await;
            rig.ok(put.in_signed_chunks(3, None)).await;
            assert_eq!(rig.ok(format!("GET /?bucket-region={region}")).await.all("Name"), ["box"]);
        }
    });
}

#[test]
fn a_plus_in_a_signature_of_version_2_need_not_be_escaped() {
    with_rig(async |rig| {
        rig.put("a", "").await;
        let mut urls = (60..600).map(|seconds| Request::new("GET /box/a").presigned_v2(seconds));
        let mut url = urls.find(|url| url.target.contains("%2B")).unwrap();
        url.target = url.target.replace("%2B", "+");
        rig.ok(url).await;
    });
}

/// The examples in Amazon's reference, so that the signer of these tests is not the only witness.
#[test]
fn the_signatures_in_amazons_examples_are_valid() {
    let is_valid = |target: &str, headers: &[(&str, &str)], now| {
        let request = http02::Request::get(target).header("host", "examplebucket.s3.amazonaws.com");
        let request = headers.iter().fold(request, |it, (name, value)| it.header(*name, *value));
        let domains = crate::gate::Domains(vec!["s3.amazonaws.com".to_owned()]);
        let parts = request.body(()).unwrap().into_parts().0;
        let head = crate::gate::Head::parse(parts, &domains).unwrap();
        let claim = crate::gate::Claim::of(&head, now).unwrap();
        let secret = || "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_owned();
        crate::gate::signature::Verifier::default().verify(&head, &claim, secret).is_ok()
    };
    let authorization = "AWS4-HMAC-SHA256 \
        Credential=EXAMPLE/20130524/us-east-1/s3/aws4_request,\
        SignedHeaders=host;range;x-amz-content-sha256;x-amz-date,\
        Signature=f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41";
    let headers = [
        ("range", "bytes=0-9"),
        ("x-amz-content-sha256", &signer::sha256(b"")),
        ("x-amz-date", "20130524T000000Z"),
        ("authorization", authorization),
    ];
    assert!(is_valid("/test.txt", &headers, 1_369_353_600));
    assert!(!is_valid("/test.text", &headers, 1_369_353_600));
}

#[test]
fn the_signature_tells_whether_a_plus_in_a_path_is_a_space() {
    with_rig(async |rig| {
        rig.put("a b", "space").await;
        rig.put("a+b", "plus").await;
        for (signed, content) in [("a%20b", "space"), ("a%2Bb", "plus"), ("a+b", "plus")] {
            let mut request = Request::new(&format!("GET /box/{signed}")).presigned(60);
            request.target = request.target.replacen(signed, "a+b", 1);
            assert_eq!(rig.ok(request).await.text(), content);
        }
    });
}

#[test]
fn a_read_may_have_any_hint() {
    with_rig(async |rig| {
        rig.put("a", "content").await;
        let upload = begin(rig, "POST /box/a?uploads").await;
        for line in [
            "GET /?",
            "HEAD /box/?",
            "GET /box?",
            "GET /box/?list-type=2&",
            "GET /box?versions&",
            "GET /box?uploads&",
            "GET /box/?location&",
            "GET /box/a?",
            "HEAD /box/a?",
            &format!("GET /box/a?uploadId={upload}&"),
        ] {
            let plain = rig.ok(line).await;
            for hint in ["metadata=true", "1700000000", "versionId=", "max-keys=&encoding-type="] {
                let hinted = Request::new(&format!("{line}{hint}"))
                    .header("x-amz-of-next-year", "1")
                    .header("x-amz-server-side-encryption", "AES256")
                    .signed()
                    .header("user-agent", b"Latin \xb9");
                assert_eq!(rig.ok(hinted).await.text(), plain.text(), "{line}{hint}");
            }
        }
        assert_eq!(rig.ok("GET /box/a?location=x&session=1").await.text(), "content");
        assert_eq!(rig.ok("GET /box?encoding-type=URL&list-type=1&hint").await.all("Key"), ["a"]);
        assert_eq!(
            rig.ok(Request::new("GET /box/a").header("range", "Bytes=1-2")).await.text(),
            "on"
        );
        let mut twice = Request::new("GET /box/a").presigned_v2(60);
        twice.add_query("download&tag=1&tag=2");
        assert_eq!(rig.ok(twice).await.text(), "content");
    });
}

#[test]
fn a_write_may_have_whatever_asks_for_nothing() {
    with_rig(async |rig| {
        let idle = |mut request: Request| {
            request.add_query("versionId=null");
            let headers = [
                ("x-amz-meta-mode", "33188"),
                ("x-amz-metadata-directive", "REPLACE"),
                ("x-amz-tagging-directive", "replace"),
                ("x-amz-tagging", ""),
                ("x-amz-acl", "Private"),
                ("x-amz-grant-full-control", "id=\"jangada\""),
                ("x-amz-storage-class", "standard"),
                ("x-amz-server-side-encryption", ""),
                ("x-amz-bucket-object-lock-enabled", "FALSE"),
                ("x-amz-expected-bucket-owner", "123456789012"),
                ("x-amz-request-payer", "requester"),
                ("x-amz-checksum-mode", "ENABLED"),
            ];
            headers.iter().fold(request, |request, (name, value)| request.header(name, value))
        };
        let send = async |line: &str| rig.ok(idle(Request::new(line))).await;
        send("PUT /new/").await;
        send("PUT /box/a").await;
        rig.ok(idle(Request::new("PUT /box/b").header("x-amz-copy-source", "box/a"))).await;
        let upload = send("POST /box/c?uploads").await.one("UploadId");
        send(&format!("PUT /box/c?partNumber=1&uploadId={upload}")).await;
        let complete = idle(completion("c", &upload, &[(1, &etag_of(""))]));
        let changed = complete.clone().header("x-amz-meta-mode", "0");
        assert_eq!(rig.error(changed).await, "400 InvalidArgument");
        rig.ok(complete).await;
        for key in ["a", "b", "c"] {
            assert_eq!(send(&format!("HEAD /box/{key}")).await.header("x-amz-meta-mode"), "33188");
            send(&format!("DELETE /box/{key}")).await;
        }
        send("DELETE /new/").await;
        let elsewhere = Request::new("GET /box").header("x-amz-expected-bucket-owner", "other");
        assert_eq!(rig.error(elsewhere).await, "403 AccessDenied");
    });
}

#[test]
fn a_star_in_quotes_is_a_star() {
    with_rig(async |rig| {
        let create = || Request::new("PUT /box/a").header("if-none-match", "\"*\"");
        rig.ok(create()).await;
        assert_eq!(rig.error(create()).await, "412 PreconditionFailed");
    });
}
