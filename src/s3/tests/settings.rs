//! Tests the defaults of settings, and that those which are not supported keep them.

use super::*;

#[test]
fn a_setting_that_was_never_made_is_reported_as_amazon_does() {
    with_rig(async |rig| {
        rig.put("a", "content").await;
        for (subresource, code) in [
            ("cors", "NoSuchCORSConfiguration"),
            ("encryption", "ServerSideEncryptionConfigurationNotFoundError"),
            ("lifecycle", "NoSuchLifecycleConfiguration"),
            ("metrics&id=1", "NoSuchConfiguration"),
            ("object-lock", "ObjectLockConfigurationNotFoundError"),
            ("policy", "NoSuchBucketPolicy"),
            ("publicAccessBlock", "NoSuchPublicAccessBlockConfiguration"),
            ("replication", "ReplicationConfigurationNotFoundError"),
            ("tagging", "NoSuchTagSet"),
            ("website", "NoSuchWebsiteConfiguration"),
        ] {
            assert_eq!(rig.error(format!("GET /box?{subresource}")).await, format!("404 {code}"));
            assert_eq!(rig.error(format!("GET /none?{subresource}")).await, "404 NoSuchBucket");
            assert_eq!(rig.error(format!("DELETE /box?{subresource}")).await, "204");
        }
        assert_eq!(rig.ok("GET /box?inventory").await.one("IsTruncated"), "false");
        assert_eq!(rig.error("GET /box/a?retention").await, "400 InvalidRequest");
        assert_eq!(rig.error("DELETE /box/a?tagging").await, "204");
        assert_eq!(rig.get("a").await.unwrap(), "content");
    });
}

#[test]
fn what_is_read_can_be_put_back() {
    with_rig(async |rig| {
        rig.put("a", "content").await;
        for (target, part) in [
            ("/box?acl", "<Permission>FULL_CONTROL</Permission>"),
            ("/box/a?acl", r#"xsi:type="CanonicalUser"><ID>jangada</ID>"#),
            ("/box/a?tagging", "<TagSet></TagSet>"),
            ("/box?versioning", "\"></VersioningConfiguration>"),
            ("/box?logging", "\"></BucketLoggingStatus>"),
            ("/box?notification", "\"></NotificationConfiguration>"),
            ("/box?requestPayment", "<Payer>BucketOwner</Payer>"),
            ("/box?ownershipControls", ">BucketOwnerEnforced<"),
        ] {
            let read = rig.ok(format!("GET {target}")).await.text();
            assert!(read.contains(part), "{read}");
            rig.ok(Request::new(&format!("PUT {target}")).body(&read)).await;
            assert_eq!(rig.ok(format!("GET {target}")).await.text(), read);
        }
        rig.ok(Request::new("PUT /box?tagging").body("<Tagging><TagSet/></Tagging>")).await;
        assert_eq!(rig.error("GET /box/missing?acl").await, "404 NoSuchKey");
        assert_eq!(rig.get("a").await.unwrap(), "content");
    });
}

#[test]
fn suspended_versioning_is_read_back_until_the_bucket_is_deleted() {
    with_rig(async |rig| {
        rig.native.load_bytes("native/a", "").await.unwrap();
        let body = "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";
        let suspend = |bucket| Request::new(&format!("PUT /{bucket}?versioning")).body(body);
        for bucket in ["box", "native"] {
            rig.ok(suspend(bucket)).await;
            assert_eq!(
                rig.ok(format!("GET /{bucket}?versioning")).await.one("Status"),
                "Suspended"
            );
        }
        rig.ok("DELETE /box").await;
        assert_eq!(rig.error(suspend("box")).await, "404 NoSuchBucket");
        rig.ok("PUT /box").await;
        assert_eq!(rig.ok("GET /box?versioning").await.one("Status"), "");
    });
}

#[test]
fn a_setting_that_would_change_something_is_refused() {
    with_rig(async |rig| {
        rig.put("a", "content").await;
        let acl = rig.ok("GET /box?acl").await.text();
        let enable = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        for (target, body) in [
            ("/box?acl", &*acl.replace("<ID>jangada</ID>", "<URI>AllUsers</URI>")),
            ("/box/a?acl", &acl.replace("<ID>jangada", "<ID>other")),
            ("/box?versioning", enable),
            ("/box?logging", "<BucketLoggingStatus><LoggingEnabled/></BucketLoggingStatus>"),
        ] {
            let put = |body| Request::new(&format!("PUT {target}")).body(body);
            assert_eq!(rig.error(put(body)).await, "501 NotImplemented", "{body}");
            assert_eq!(rig.error(put("<Other/>")).await, "400 MalformedXML");
        }
    });
}
