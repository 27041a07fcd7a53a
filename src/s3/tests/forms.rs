//! Tests uploads from forms, and their policies.

use proptest::proptest;

use super::*;

const DENIED: &str = "403 AccessDenied";
const KEY: (&str, &str) = ("key", "up/a");

/// Returns a form whose policy allows keys in `up/`, and has these conditions, too.
fn form(fields: &[(&str, &str)], conditions: &[&str], file: impl AsRef<[u8]>) -> Request {
    let all = [&[r#"{"bucket": "box"}, ["Starts-With", "$Key", "up/"]"#], conditions].concat();
    Request::new("POST /box").body(file).in_form(fields, &all.join(","), 60)
}

fn any(field: &str) -> String {
    format!(r#"["starts-with", "${field}", ""]"#)
}

fn edited(request: Request, from: &str, to: &str) -> Request {
    let body = String::from_utf8(request.body.clone()).unwrap();
    assert!(body.contains(from));
    request.body(body.replace(from, to))
}

#[test]
fn a_form_makes_an_object_of_its_fields_and_its_file() {
    with_rig(async |rig| {
        let tags = "<Tagging><TagSet><Tag><Key>k</Key><Value>a+b</Value></Tag></TagSet></Tagging>";
        let fields = [
            ("kEy", "up/${filename}"),
            ("Content-Type", "image/png"),
            ("x-amz-meta-by", "ada"),
            ("tagging", tags),
            ("x-ignore-me", "1"),
        ];
        let conditions = ["content-type", "x-amz-meta-by", "tagging"].map(any).join(",");
        for size in [0, 3 << 20] {
            let request =
                form(&fields, &[&conditions], noise(size)).header("x-amz-meta-unsigned", "1");
            let reply = rig.ok(request).await;
            assert_eq!((reply.status, reply.header("etag")), (204, &*etag_of(noise(size))));
            let read = rig.ok("GET /box/up/a%3B%20b.png").await;
            assert!(read.body == noise(size));
            let headers =
                ["content-type", "x-amz-meta-by", "x-amz-meta-unsigned"].map(|it| read.header(it));
            assert_eq!(headers, ["image/png", "ada", ""]);
        }
        assert_eq!(rig.ok("GET /box/up/a%3B%20b.png?tagging").await.one("Value"), "a+b");
    });
}

#[test]
fn the_name_of_the_file_goes_into_every_field_as_text() {
    with_rig(async |rig| {
        let tags =
            "<Tagging><TagSet><Tag><Key>k</Key><Value>${filename}</Value></Tag></TagSet></Tagging>";
        let fields = [
            KEY,
            ("x-amz-meta-source", "${filename}"),
            ("redirect", "https://a.test/?name=${filename}"),
            ("tagging", tags),
        ];
        let conditions = ["x-amz-meta-source", "redirect", "tagging"].map(any).join(",");
        let request = edited(form(&fields, &[&conditions], ""), "a; b.png", "a=b c");
        let moved = rig.send(request).await;
        assert!(moved.header("location").starts_with("https://a.test/?name=a%3Db%20c&bucket="));
        assert_eq!(rig.ok("GET /box/up/a").await.header("x-amz-meta-source"), "a=b c");
        assert_eq!(rig.ok("GET /box/up/a?tagging").await.one("Value"), "a=b c");
    });
}

#[test]
fn a_form_chooses_its_response() {
    with_rig(async |rig| {
        let with = |field, value| rig.send(form(&[KEY, (field, value)], &[&any(field)], ""));
        let created = with("success_action_status", "201").await;
        assert_eq!((created.status, &*created.one("Key")), (201, "up/a"));
        assert_eq!(with("success_action_status", "404").await.status, 204);
        assert_eq!(with("success_action_redirect", "javascript:1").await.status, 204);
        let moved = with("success_action_redirect", "https://a.test/?b#c").await;
        let expected = format!(
            "https://a.test/?b&bucket=box&key=up/a&etag={}#c",
            signer::encode(&etag_of(""))
        );
        assert_eq!((moved.status, moved.header("location")), (303, &*expected));
    });
}

#[test]
fn a_form_that_its_policy_does_not_allow_stores_nothing() {
    with_rig(async |rig| {
        rig.add_key("READER", &[("box", Access::Read)]).await;
        let valid = || form(&[KEY], &[], "x");
        let unknown = "400 InvalidPolicyDocument";
        let sizes = r#"["content-length-range", 2, "1000000"]"#;
        let pictures = r#"["starts-with", "$Content-Type", "image/"]"#;
        let open = [any("key"), any("bucket")].join(",");
        let second_file = "boundary\r\nContent-Disposition: form-data; name=\"file\"\r\n\r\n\r\n--form-boundary--";
        for (place, (request, outcome)) in [
            (form(&[("key", "down/a")], &[], ""), DENIED),
            (form(&[KEY, ("acl", "private")], &[], ""), DENIED),
            (form(&[KEY, ("bucket", "other")], &[], ""), DENIED),
            (form(&[KEY], &[pictures], ""), DENIED),
            (form(&[KEY, ("content-type", "image/png, text/html")], &[pictures], ""), DENIED),
            (Request::new("POST /box").in_form(&[KEY], &any("key"), 60), DENIED),
            (Request::new("POST /box").in_form(&[KEY], &open, 0), DENIED),
            (Request::new("POST /box").by("READER").in_form(&[KEY], &open, 60), DENIED),
            (edited(valid(), "x-amz-", "x-ignore-"), DENIED),
            (edited(valid(), "eyJ", "IHs"), "403 SignatureDoesNotMatch"),
            (edited(valid(), "ADMIN", "NOBODY"), "403 InvalidAccessKeyId"),
            (form(&[KEY], &[r#"["ends-with", "$key", "a"]"#], ""), unknown),
            (form(&[KEY], &[r#"["content-length-range", -1, 0]"#], ""), unknown),
            (form(&[KEY], &["{}"], ""), unknown),
            (form(&[KEY], &[sizes], "x"), "400 EntityTooSmall"),
            (form(&[KEY], &[sizes], noise(1_000_001)), "400 EntityTooLarge"),
            (form(&[], &[], ""), "400 InvalidArgument"),
            (
                edited(form(&[("key", "up/${filename}")], &[], ""), "a; b.png", ""),
                "400 InvalidArgument",
            ),
            (valid().header("content-length", u64::MAX.to_string()), "400 EntityTooLarge"),
            (form(&[KEY, ("KEY", "up/b")], &[], ""), "400 InvalidArgument"),
            (form(&[("key", "up/../a")], &[], ""), "400 InvalidArgument"),
            (edited(valid(), "\"file\"", "\"x-ignore-file\""), "400 InvalidArgument"),
            (edited(valid(), "boundary--", second_file), "400 InvalidArgument"),
            (edited(valid(), "boundary--", "bound"), "400 MalformedPOSTRequest"),
            (form(&[KEY], &[], "a\r\n--form-boundary2"), "400 MalformedPOSTRequest"),
            (
                form(&[KEY, ("x-ignore-a", &"x".repeat(21_000))], &[], ""),
                "400 MaxPostPreDataLengthExceededError",
            ),
            (
                form(&[KEY, ("x-amz-copy-source", "box/a")], &[&any("x-amz-copy-source")], ""),
                "501 NotImplemented",
            ),
            (form(&[KEY, ("x-amz-checksum-crc32", "AAAAAA==")], &[], "x"), "400 BadDigest"),
        ]
        .into_iter()
        .enumerate()
        {
            assert_eq!(rig.error(request).await, outcome, "case {place}");
        }
        assert_eq!(rig.ok("GET /box").await.all("Key"), [""; 0]);
        rig.ok(form(&[KEY], &[sizes], noise(1_000_000))).await;
    });
}

#[test]
fn the_file_of_a_stranger_is_not_read() {
    with_rig(async |rig| {
        let mut request =
            Request::new("POST /box").secret("guessed").body(noise(100)).in_form(&[KEY], "{}", 60);
        request.body.truncate(request.body.len() - 100);
        request.failure = Some(std::io::ErrorKind::TimedOut);
        assert_eq!(rig.error(request).await, "403 SignatureDoesNotMatch");
    });
}

#[test]
fn an_empty_form_is_read_alike_however_it_arrives() {
    crate::fuzzing::form(b"");
}

proptest! {
    #[test]
    fn a_form_is_read_alike_however_it_arrives(
        body in "(--B|--|\r\n|\r|x|Content-Disposition: form-data; name=(file|a)\r\n\r\n){0,20}",
    ) {
        crate::fuzzing::form(body.as_bytes());
    }
}
