//! Tests what policies and ACLs let everybody read, and quotas.

use jangada_files::{BucketChange, FeatureLevel, FileStore};

use super::*;

const DENIED: &str = "403 AccessDenied";
const POLICY: &str = r#"{"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Principal": "*",
    "Action": "s3:GetObject", "Resource": ["arn:aws:s3:::box/open/*"]}}"#;
const WITH_ACLS: &str = "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>";

fn public(line: &str) -> Request {
    Request::new(line).header("x-amz-acl", "public-read").body("")
}

#[test]
fn a_policy_opens_its_prefix_for_reading_and_nothing_else() {
    with_rig(async |rig| {
        let large = noise(300_000);
        rig.put("open/a", &large).await;
        rig.put("opener", "secret").await;
        assert_eq!(rig.unsigned("GET /box/open/a").await, DENIED);
        assert_eq!(rig.set("policy", POLICY).await, "204");
        assert_eq!(rig.ok("GET /box?policy").await.text(), POLICY);

        let read = rig.ok(Request::new("GET /box/open/a").anonymous()).await;
        assert_eq!((read.body == large, read.header("content-security-policy")), (true, "sandbox"));
        assert_eq!(rig.unsigned("GET /box/open/none").await, "404 NoSuchKey");
        assert_eq!(rig.unsigned("GET /box/open/../opener").await, "404 NoSuchKey");
        assert_eq!(
            rig.unsigned("GET /box/open/a?response-content-type=text/html").await,
            "400 InvalidRequest"
        );
        for line in [
            "GET /box/opener",
            "GET /box/none",
            "GET /none/open/a",
            "GET /box?prefix=open/",
            "GET /box?policy",
            "GET /box/open/a?tagging",
            "PUT /box/open/a",
            "DELETE /box/open/a",
        ] {
            assert_eq!(rig.unsigned(line).await, DENIED, "{line}");
        }
        rig.ok("DELETE /box?policy").await;
        assert_eq!(rig.unsigned("GET /box/open/a").await, DENIED);
    });
}

#[test]
fn a_policy_that_says_more_is_refused_and_changes_nothing() {
    with_rig(async |rig| {
        let other = "501 NotImplemented";
        let malformed = "400 MalformedPolicy";
        for (from, to, outcome) in [
            ("Allow", "Deny", other),
            ("GetObject", "*", other),
            (r#""*","#, r#"{"AWS": "ada"},"#, other),
            (r#""*","#, r#""*", "Condition": {"IpAddress": {}},"#, other),
            ("open/*", "*.png", other),
            ("open/*", "open", other),
            ("open/", "${aws:username}/", other),
            ("Resource", "NotResource", other),
            ("box/", "boxes/", malformed),
            ("/open/*", "", malformed),
            ("Effect", "effect", malformed),
            ("}}", "", malformed),
            (r#""Effect""#, r#""Effect": "Deny", "Effect""#, malformed),
            ("\n", &" ".repeat(21_000), malformed),
        ] {
            assert_eq!(rig.set("policy", &POLICY.replace(from, to)).await, outcome, "{from}");
        }
        assert_eq!(rig.error("GET /box?policy").await, "404 NoSuchBucketPolicy");
    });
}

#[test]
fn settings_from_another_api_are_read_as_a_policy_that_can_be_put_back() {
    with_rig(async |rig| {
        rig.set("policy", POLICY).await;
        let mut change = BucketChange::default();
        change.public_read = Some(vec!["a*${?}".to_owned()]);
        change.public_list = Some(vec!["list/".to_owned()]);
        rig.native.configure_bucket("box", change.clone()).await.unwrap();
        assert_eq!(rig.set("policy", &rig.ok("GET /box?policy").await.text()).await, "204");
        let settings = rig.native.bucket_details("box").await.unwrap().settings;
        assert_eq!(Some(settings.public_read), change.public_read);
        assert_eq!(rig.unsigned("GET /box?list-type=2&prefix=list/").await, "200");
        assert_eq!(rig.unsigned("GET /box?prefix=lis").await, DENIED);
    });
}

#[test]
fn an_acl_counts_only_while_the_bucket_allows_it_and_is_not_copied() {
    with_rig(async |rig| {
        let copy = |request: Request| request.header("x-amz-copy-source", "box/a");
        rig.put("a", "").await;
        for request in [
            public("PUT /box/a"),
            public("PUT /box/a?acl"),
            public("POST /box/a?uploads"),
            copy(public("PUT /box/b")),
        ] {
            assert_eq!(rig.error(request).await, "400 AccessControlListNotSupported");
        }
        rig.set("ownershipControls", WITH_ACLS).await;
        rig.ok(public("PUT /box/a")).await;
        rig.ok(copy(Request::new("PUT /box/b"))).await;
        assert_eq!(
            [rig.unsigned("GET /box/a").await, rig.unsigned("GET /box/b").await],
            ["200", DENIED]
        );

        rig.ok(Request::new("PUT /box/b?acl").body(rig.ok("GET /box/a?acl").await.body)).await;
        rig.ok(Request::new("PUT /box/a?acl").header("x-amz-acl", "private")).await;
        assert_eq!(
            [rig.unsigned("GET /box/a").await, rig.unsigned("GET /box/b").await],
            [DENIED, "200"]
        );
        rig.ok("DELETE /box?ownershipControls").await;
        assert_eq!(
            rig.error("GET /box?ownershipControls").await,
            "404 OwnershipControlsNotFoundError"
        );
        rig.set("ownershipControls", &WITH_ACLS.replace("ObjectWriter", "BucketOwnerEnforced"))
            .await;
        rig.ok("GET /box?ownershipControls").await;
        assert_eq!(rig.unsigned("GET /box/b").await, DENIED);
    });
}

/// rclone creates the bucket before every upload, with the ACL that it gives to objects.
#[test]
fn creating_a_bucket_again_does_not_make_it_public() {
    with_rig(async |rig| {
        rig.native.load_bytes("native/a", "").await.unwrap();
        for (bucket, outcome) in [("box", DENIED), ("native", DENIED), ("new", "200")] {
            let created = rig.send(public(&format!("PUT /{bucket}"))).await.outcome();
            assert_eq!(
                created,
                if outcome == DENIED { "409 BucketAlreadyOwnedByYou" } else { "200" }
            );
            assert_eq!(rig.unsigned(&format!("GET /{bucket}")).await, outcome, "{bucket}");
        }
    });
}

#[test]
fn a_key_without_rights_reads_what_everybody_may_and_nothing_else() {
    with_rig(async |rig| {
        rig.add_key("APP", &[("other", Access::Write)]).await;
        rig.put("open/a", "text").await;
        rig.put("closed", "secret").await;
        rig.set("policy", POLICY).await;
        assert_eq!(rig.ok(Request::new("GET /box/open/a").by("APP")).await.text(), "text");
        for line in ["GET /box/closed", "GET /box", "GET /box/open/a?tagging", "PUT /box/open/a"] {
            assert_eq!(rig.error(Request::new(line).by("APP")).await, DENIED, "{line}");
        }
        let unknown = rig.error(Request::new("GET /box/open/a").by("REVOKED")).await;
        assert_eq!(unknown, "403 InvalidAccessKeyId");
    });
}

#[test]
fn a_writer_may_repeat_a_setting_but_not_change_it() {
    with_rig(async |rig| {
        rig.add_key("APP", &[("box", Access::Write)]).await;
        let put = || Request::new("PUT /box?policy").body(POLICY).by("APP");
        assert_eq!(rig.error(put()).await, DENIED);
        rig.set("policy", POLICY).await;
        rig.ok(put()).await;
        assert_eq!(rig.error(Request::new("DELETE /box?policy").by("APP")).await, DENIED);
    });
}

#[test]
fn a_flood_without_signatures_reaches_no_leader_and_stops_no_signed_request() {
    with_rig(async |rig| {
        rig.host.is_flooded.set(true);
        let rounds = rig.host.rounds.get();
        for line in ["GET /box/a", "OPTIONS /box/a"] {
            let request = Request::new(line).header("origin", "https://a.test").anonymous();
            assert_eq!(rig.error(request).await, "503 SlowDown");
        }
        assert_eq!(rig.host.rounds.get(), rounds);
        rig.put("a", "").await;
    });
}

#[test]
fn uploads_that_run_at_once_do_not_overrun_a_quota() {
    with_rig(async |rig| {
        let mut change = BucketChange::default();
        change.quota = Some(1_000_000);
        rig.native.configure_bucket("box", change).await.unwrap();
        let put = |key| rig.error(Request::new(&format!("PUT /box/{key}")).body(noise(600_000)));
        let mut outcomes = <[_; 2]>::from(tokio::join!(biased; put("a"), put("b")));
        outcomes.sort();
        assert_eq!(outcomes, ["200", "403 QuotaExceeded"]);
        assert_eq!(rig.native.bucket_details("box").await.unwrap().bytes, 600_000);
        let announced = Request::new("PUT /box/c").header("content-length", "400001");
        assert_eq!(rig.error(announced).await, "403 QuotaExceeded");
    });
}

#[test]
fn below_their_feature_level_settings_keep_their_defaults() {
    let machine = || Box::new(FileStore::default().with_level(FeatureLevel::ATTRIBUTES)) as _;
    with_options(
        SandboxOptions { servers: 3, machine: Rc::new(machine), ..SandboxOptions::default() },
        async |rig| {
            rig.put("a", "").await;
            let tagged = Request::new("PUT /box/a").header("x-amz-tagging", "a=b").body("");
            for request in [
                Request::new("PUT /box?policy").body(POLICY),
                public("PUT /new"),
                public("PUT /box/a"),
                tagged,
            ] {
                let reply = rig.send(request).await;
                assert!(
                    reply.status == 501 && reply.text().contains("upgrade --raise"),
                    "{}",
                    reply.text()
                );
            }
            for line in ["DELETE /box?cors", "DELETE /box/a?tagging", "GET /box?acl"] {
                rig.ok(line).await;
            }
            rig.ok(Request::new("PUT /box/b").header("x-amz-copy-source", "box/a")).await;
        },
    );
}

#[test]
fn a_public_access_block_is_accepted_only_if_it_blocks_nothing() {
    with_rig(async |rig| {
        for (blocks, outcome) in [(false, "200"), (true, "501 NotImplemented")] {
            let root = "PublicAccessBlockConfiguration";
            let body = format!("<{root}><BlockPublicPolicy>{blocks}</BlockPublicPolicy></{root}>");
            assert_eq!(rig.set("publicAccessBlock", &body).await, outcome);
        }
        assert_eq!(rig.ok("GET /box?publicAccessBlock").await.one("BlockPublicAcls"), "false");
        rig.ok("DELETE /box?publicAccessBlock").await;
        assert_eq!(
            rig.error("GET /box?publicAccessBlock").await,
            "404 NoSuchPublicAccessBlockConfiguration"
        );
    });
}

#[test]
fn unclear_acls_and_policies_are_refused() {
    with_rig(async |rig| {
        let owned_by =
            |id| format!("<AccessControlPolicy><Owner><ID>{id}</ID></Owner></AccessControlPolicy>");
        let put = |subresource| Request::new(&format!("PUT /box?{subresource}"));
        for (request, outcome) in [
            (put("acl"), "400 MissingSecurityHeader"),
            (public("PUT /box?acl").body(owned_by("jangada")), "400 InvalidRequest"),
            (put("acl").body(owned_by("other")), "501 NotImplemented"),
            (
                put("ownershipControls").body(WITH_ACLS.replace("Writer", "Reader")),
                "400 InvalidArgument",
            ),
            (
                public("PUT /new").header("x-amz-object-ownership", "BucketOwnerEnforced"),
                "400 AccessControlListNotSupported",
            ),
            (put("policy").body(POLICY.replace("Allow", "deny")), "400 MalformedPolicy"),
            (put("policy").body(r#"{"Statement": []}"#), "400 MalformedPolicy"),
        ] {
            assert_eq!(rig.error(request).await, outcome);
        }
    });
}

#[test]
fn a_policy_without_a_condition_lets_everybody_list_all_names() {
    with_rig(async |rig| {
        let policy = POLICY.replace("GetObject", "ListBucket").replace("/open/*", "");
        assert_eq!(
            [rig.set("policy", &policy).await, rig.unsigned("GET /box").await],
            ["204", "200"]
        );
    });
}

#[test]
fn a_request_that_cannot_change_an_acl_is_refused_if_it_names_another() {
    with_rig(async |rig| {
        assert_eq!(rig.set("ownershipControls", WITH_ACLS).await, "200");
        let private = |line: &str| Request::new(line).header("x-amz-acl", "private");
        let append = |key: &str, offset: &str| {
            private(&format!("PUT /box/{key}")).header("x-amz-write-offset-bytes", offset).body("x")
        };
        rig.ok(public("PUT /box/open").body("a")).await;
        rig.ok(public("PUT /box/empty")).await;
        rig.put("closed", "a").await;
        let id = rig.ok(public("POST /box/parts?uploads")).await.one("UploadId");
        let part = format!("PUT /box/parts?uploadId={id}&partNumber=1");
        let etag = rig.ok(public(&part).body("a")).await.header("etag").to_owned();
        let parts = format!(
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>\
             </CompleteMultipartUpload>"
        );

        for request in [
            append("open", "1"),
            private("PUT /box/new?renameObject").header("x-amz-rename-source", "open").body(""),
            private(&part).body("b"),
            private(&format!("POST /box/parts?uploadId={id}")).body(parts),
        ] {
            assert_eq!(rig.error(request).await, "501 NotImplemented");
        }
        assert_eq!(rig.get("open").await.unwrap(), "a");
        assert_eq!(rig.error(public("PUT /box")).await, "409 BucketAlreadyOwnedByYou");

        rig.ok(private("PUT /box").body("")).await;
        rig.ok(append("closed", "1")).await;
        rig.ok(append("empty", "0")).await;
        assert_eq!(rig.unsigned("GET /box/empty").await, DENIED);
    });
}
