//! Tests how objects are copied and renamed.

use super::*;

fn copy(from: &str, to: &str) -> Request {
    Request::new(&format!("PUT /box/{to}")).header("x-amz-copy-source", from)
}

fn rename(from: &str, to: &str) -> Request {
    Request::new(&format!("PUT /box/{to}?renameObject")).header("x-amz-rename-source", from)
}

#[test]
fn a_copy_keeps_or_replaces_the_metadata() {
    with_rig(async |rig| {
        let put = Request::new("PUT /box/a%20%2B").header("content-type", "a/b").body("content");
        rig.ok(put.header("x-amz-meta-old", "1")).await;
        let reply = rig.ok(copy("/box/a%20%2B?versionId=null", "b")).await;
        assert_eq!(reply.one("ETag"), etag_of("content"));
        let kept = rig.ok("GET /box/b").await;
        assert_eq!((kept.header("content-type"), kept.header("x-amz-meta-old")), ("a/b", "1"));
        assert_eq!(rig.error(copy("box/b", "b")).await, "400 InvalidRequest");
        let replace = copy("box/b", "b").header("x-amz-metadata-directive", "REPLACE");
        rig.ok(replace.header("x-amz-meta-new", "2")).await;
        let replaced = rig.ok("GET /box/b").await;
        assert_eq!(
            (replaced.header("x-amz-meta-old"), replaced.header("x-amz-meta-new")),
            ("", "2")
        );
        assert_eq!((replaced.header("etag"), &*replaced.text()), (&*etag_of("content"), "content"));
        for (source, expected) in [
            ("box/missing", "404 NoSuchKey"),
            ("missing/b", "404 NoSuchBucket"),
            ("box/", "400 InvalidArgument"),
            ("box/b?versionId=1", "400 InvalidArgument"),
        ] {
            assert_eq!(rig.error(copy(source, "c")).await, expected);
        }
    });
}

#[test]
fn a_copy_computes_the_checksum_that_is_asked_for() {
    with_rig(async |rig| {
        rig.put("a", "123456789").await;
        let reply = rig.ok(copy("box/a", "a").header("x-amz-checksum-algorithm", "CRC32C")).await;
        assert_eq!(reply.one("ChecksumCRC32C"), "4waSgw==");
        rig.ok(copy("box/a", "b")).await;
        let attributes =
            Request::new("GET /box/b?attributes").header("x-amz-object-attributes", "Checksum");
        assert_eq!(rig.ok(attributes).await.one("ChecksumCRC32C"), "4waSgw==");
    });
}

#[test]
fn a_copy_never_gets_the_checksum_of_another_version() {
    with_rig(async |rig| {
        rig.put("a", "hashed").await;
        // The copy waits for memory after it has found its original.
        rig.host.wait.set(Some(Duration::from_secs(2)));
        let hashing = copy("box/a", "b").header("x-amz-checksum-algorithm", "CRC32");
        let appending = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            rig.native.append_bytes("box/a", ", and more").await.unwrap();
        };
        assert_eq!(tokio::join!(rig.error(hashing), appending).0, "503 ServiceUnavailable");
        assert_eq!(rig.get("b").await, None);
    });
}

#[test]
fn every_spelling_of_a_source_means_one_object() {
    with_rig(async |rig| {
        rig.put("my file", "space").await;
        rig.put("my+file", "plus").await;
        let upload = super::multipart::begin(rig, "POST /box/to?uploads").await;
        for (source, content) in [
            ("box/my+file", "space"),
            ("/box/my file", "space"),
            ("%2fbox%2fmy%20file?versionId=", "space"),
            ("box%2Fmy%2bfile?versionId=null", "plus"),
        ] {
            for to in ["to", &format!("to?partNumber=1&uploadId={upload}")] {
                assert_eq!(
                    rig.ok(copy(source, to)).await.one("ETag"),
                    etag_of(content),
                    "{source}"
                );
            }
        }
        rig.ok(rename("my+file?versionId=null", "to")).await;
        assert_eq!(rig.get("to").await.unwrap(), "space");
        rig.ok(copy("box/to", "to").header("x-amz-storage-class", "STANDARD")).await;
        rig.ok(copy("box/to", "to").header("x-amz-metadata-directive", "replace")).await;
        assert_eq!(rig.get("to").await.unwrap(), "space");
    });
}

#[test]
fn the_source_of_a_rename_does_not_depend_on_what_exists() {
    with_rig(async |rig| {
        for (source, meant, other) in [("box/1", "box/1", "1"), ("/box/1", "1", "box/1")] {
            rig.put(meant, "meant").await;
            rig.put(other, "other").await;
            rig.ok(rename(source, "first")).await;
            assert_eq!(rig.error(rename(source, "second")).await, "404 NoSuchKey");
            assert_eq!(rig.get("first").await.unwrap(), "meant");
            assert_eq!(rig.get(other).await.unwrap(), "other");
        }
    });
}

#[test]
fn a_rename_moves_the_object_in_one_step() {
    with_rig(async |rig| {
        let etag = rig.put("a", "content").await;
        rig.put("b", "replaced").await;
        assert_eq!(rig.error("PUT /box/b?renameObject").await, "400 InvalidArgument");
        assert_eq!(rig.error(rename("missing", "b")).await, "404 NoSuchKey");
        let outdated = rename("a", "b").header("x-amz-rename-source-if-match", "older");
        assert_eq!(rig.error(outdated).await, "412 PreconditionFailed");
        assert_eq!(rig.get("b").await.unwrap(), "replaced");
        rig.put("c", "bystander").await;
        for (from, to) in
            [("a", "b"), ("b", "b"), ("/box/b", "box/c"), ("box/c", "d%20e"), ("/d%20e", "f")]
        {
            rig.ok(rename(from, to).header("x-amz-rename-source-if-match", &etag)).await;
        }
        let listed = rig.ok("GET /box").await;
        assert_eq!(listed.all("Key"), ["c", "f"]);
        assert_eq!(listed.all("ETag")[1], etag);
        let token = |request: Request| request.header("x-amz-client-token", "token");
        rig.ok(token(rename("f", "g"))).await;
        rig.ok(token(rename("f", "g"))).await;
        assert_eq!(rig.error(token(rename("g", "h"))).await, "400 IdempotencyParameterMismatch");
    });
}
