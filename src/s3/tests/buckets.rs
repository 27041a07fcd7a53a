//! Tests how buckets are created, listed, deleted and addressed.

use super::*;

#[test]
fn a_bucket_exists_from_its_creation_to_its_deletion() {
    with_rig(async |rig| {
        for line in ["GET /new", "DELETE /new", "PUT /new/a", "GET /new/a", "DELETE /new/a"] {
            assert_eq!(rig.error(line).await, "404 NoSuchBucket", "{line}");
        }
        let region = "<CreateBucketConfiguration><LocationConstraint>eu-west-1\
                      </LocationConstraint></CreateBucketConfiguration>";
        assert_eq!(rig.ok(Request::new("PUT /new").body(region)).await.header("location"), "/new");
        assert_eq!(rig.ok("HEAD /new").await.header("x-amz-bucket-region"), "us-east-1");
        assert!(rig.ok("GET /new?location").await.text().ends_with("\"></LocationConstraint>"));
        assert!(
            rig.ok("GET /new?versioning").await.text().ends_with("\"></VersioningConfiguration>")
        );
        rig.ok(Request::new("PUT /new/a").body("kept")).await;
        rig.ok("PUT /new/").await;
        assert_eq!(rig.error("DELETE /new").await, "409 BucketNotEmpty");
        assert_eq!(rig.ok("GET /new/a").await.text(), "kept");
        rig.ok("DELETE /new/a").await;
        assert_eq!(rig.error("DELETE /new").await, "204");
        assert_eq!(rig.error("HEAD /new").await, "404");
    });
}

#[test]
fn a_top_folder_outlasts_its_last_object() {
    with_rig(async |rig| {
        let each = "<Delete><Object><Key>a</Key></Object></Delete>";
        for (bucket, deletion) in [
            ("one", Request::new("DELETE /one/a")),
            ("each", Request::new("POST /each?delete").body(each)),
        ] {
            rig.native.load_bytes(&format!("{bucket}/a"), "native").await.unwrap();
            rig.ok(deletion).await;
            assert_eq!(rig.ok(format!("GET /{bucket}")).await.all("Key"), [""; 0]);
            rig.ok(format!("DELETE /{bucket}")).await;
            assert_eq!(rig.error(format!("DELETE /{bucket}/a")).await, "404 NoSuchBucket");
            assert_eq!(rig.error(format!("HEAD /{bucket}")).await, "404");
        }
        // There is no room for a record before the deletion.
        rig.native.load_bytes("full/a", "native").await.unwrap();
        rig.native.set_capacity(None, None, Some(2)).await.unwrap();
        assert_eq!(rig.error("PUT /full/b").await, "507 InsufficientStorage");
        rig.ok("DELETE /full/a").await;
        rig.ok("HEAD /full").await;
    });
}

#[test]
fn names_of_buckets_are_those_of_dns() {
    with_rig(async |rig| {
        for name in
            ["ab", "Box", "a_b", "-ab", "ab-", "a..b", "a.-b", "a-.b", "10.0.0.1", &"a".repeat(64)]
        {
            assert_eq!(rig.error(format!("PUT /{name}")).await, "400 InvalidBucketName", "{name}");
        }
        let longest = "a".repeat(63);
        rig.ok(format!("PUT /{longest}")).await;
        rig.ok(format!("PUT /{longest}/{}", "k".repeat(1024))).await;
        assert_eq!(
            rig.error(format!("PUT /box/{}", "k".repeat(1025))).await,
            "400 KeyTooLongError"
        );
    });
}

#[test]
fn top_folders_are_listed_as_buckets_in_pages() {
    with_rig(async |rig| {
        rig.ok("PUT /box-2").await;
        for name in ["native/file", "No Bucket/file", "top"] {
            rig.native.load_bytes(name, "native").await.unwrap();
        }
        assert_eq!(rig.ok("GET /").await.all("Name"), ["box", "box-2", "native"]);
        assert_eq!(rig.ok("GET /?prefix=n").await.all("Name"), ["native"]);
        let first = rig.ok("GET /?max-buckets=1").await;
        assert_eq!(first.all("Name"), ["box"]);
        let token = first.one("ContinuationToken");
        let rest = rig.ok(format!("GET /?max-buckets=2&continuation-token={token}")).await;
        assert_eq!(rest.all("Name"), ["box-2", "native"]);
        assert_eq!(rest.one("ContinuationToken"), "");
    });
}

#[test]
fn a_host_below_a_domain_names_a_bucket() {
    with_rig(async |rig| {
        let at = |host, line| Request::new(line).header("host", host);
        rig.ok(at("box.s3.test:3501", "PUT /dir/a").body("here")).await;
        assert_eq!(rig.ok(at("Box.S3.test.", "GET /")).await.all("Key"), ["dir/a"]);
        for host in ["s3.test", "boxs3.test", "box.elsewhere.test", "[::1]:3501"] {
            assert_eq!(rig.ok(at(host, "GET /box/dir/a")).await.text(), "here");
        }
    });
}

#[test]
fn version_2_may_sign_a_bucket_with_a_slash_and_send_it_without() {
    with_rig(async |rig| {
        let mut request = Request::new("GET /box/").signed_v2();
        request.target.pop();
        rig.ok(request).await;
    });
}
