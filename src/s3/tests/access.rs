//! Tests that a request needs a valid signature, and an access key with the right for its bucket.

use jangada_engine::{Order, Servers};

use super::multipart::{begin, completion};
use super::*;

const WEEK: u64 = 7 * 24 * 60 * 60;

/// A request for each operation on `box`, which has the object `a` and this upload for it, with the
/// access that it needs.
fn every_operation(upload: &str) -> Vec<(Access, Request)> {
    let new = Request::new;
    let copy = |line: &str| Request::new(line).header("x-amz-copy-source", "box/a");
    let reads = [
        new("HEAD /box"),
        new("GET /box"),
        new("GET /box?list-type=2"),
        new("GET /box?versions"),
        new("GET /box?uploads"),
        new("GET /box?location"),
        new("GET /box?versioning"),
        new("GET /box?acl"),
        new("GET /box?logging"),
        new("GET /box/a?acl"),
        new("GET /box/a"),
        new("HEAD /box/a"),
        new("GET /box/a?tagging"),
        new("GET /box/a?attributes").header("x-amz-object-attributes", "ETag"),
        new(&format!("GET /box/a?uploadId={upload}")),
    ];
    let writes = [
        new("PUT /box/a").body("changed"),
        new("PUT /box/a").body(noise(300_000)),
        new("PUT /box/a").header("x-amz-write-offset-bytes", "4").body("more"),
        new("PUT /box?acl").header("x-amz-acl", "private"),
        new("PUT /box/a?acl").header("x-amz-acl", "private"),
        new("PUT /box?logging").body("<BucketLoggingStatus/>"),
        new("DELETE /box?cors"),
        new("PUT /box/a?tagging").body("<Tagging/>"),
        new("DELETE /box/a?tagging"),
        copy("PUT /box/b"),
        new("PUT /box/b?renameObject").header("x-amz-rename-source", "a"),
        new("DELETE /box/a"),
        new("POST /box?delete").body("<Delete><Object><Key>a</Key></Object></Delete>"),
        new("POST /box/a?uploads"),
        new(&format!("PUT /box/a?partNumber=1&uploadId={upload}")).body("part"),
        copy(&format!("PUT /box/a?partNumber=1&uploadId={upload}")),
        completion("a", upload, &[(1, &etag_of("part"))]),
        new(&format!("DELETE /box/a?uploadId={upload}")),
    ];
    let reads = reads.into_iter().map(|request| (Access::Read, request));
    let writes = writes.into_iter().map(|request| (Access::Write, request));
    let suspend = "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";
    let rest = [new("PUT /new"), new("DELETE /box"), new("PUT /box?versioning").body(suspend)];
    let unset = ["GET /box?cors", "GET /box/a?retention", "GET /box/a?legal-hold"].map(new);
    let unset = unset.map(|request| (Access::Read, request));
    reads.chain(unset).chain(writes).chain(rest.map(|request| (Access::Admin, request))).collect()
}

#[test]
fn every_operation_needs_a_living_key_with_the_right() {
    with_rig(async |rig| {
        rig.put("a", "kept").await;
        let upload = begin(rig, "POST /box/a?uploads").await;
        rig.add_key("OTHER", &[("other", Access::Admin)]).await;
        rig.add_key("READER", &[("box", Access::Read)]).await;
        rig.add_key("WRITER", &[("box", Access::Write)]).await;
        rig.add_key("REVOKED", &[("*", Access::Admin)]).await;
        rig.ok(Request::new("GET /box/a").by("REVOKED")).await;
        rig.native.revoke_access_key("REVOKED").await.unwrap();
        // Forms and preflights have no signature in their heads, and are tested on their own.
        let mut seen = vec!["Unknown", "ListBuckets", "PostObject", "Preflight"];
        for (needs, request) in every_operation(&upload) {
            let mut refused = vec![
                (request.clone().anonymous(), "AccessDenied"),
                (request.clone().secret("guessed"), "SignatureDoesNotMatch"),
                (request.clone().by("REVOKED"), "InvalidAccessKeyId"),
                (request.clone().by("OTHER"), "AccessDenied"),
            ];
            for (key, has) in [("READER", Access::Read), ("WRITER", Access::Write)] {
                if has < needs {
                    refused.push((request.clone().by(key), "AccessDenied"));
                } else if needs == Access::Read {
                    let allowed = rig.error(request.clone().by(key)).await;
                    assert_ne!(&allowed[..3], "403", "{}", request.target);
                }
            }
            for (attempt, code) in refused {
                let reply = rig.send(attempt).await;
                let code = if request.method == "HEAD" { "" } else { code };
                assert_eq!((reply.status, &*reply.one("Code")), (403, code), "{}", request.target);
                seen.push(reply.operation);
            }
        }
        assert_eq!(
            crate::gate::operation::OPERATIONS.iter().find(|name| !seen.contains(name)),
            None
        );
        assert_eq!(rig.error(Request::new("GET /").by("REVOKED")).await, "403 InvalidAccessKeyId");
        assert_eq!(rig.ok("GET /box").await.all("ETag"), [etag_of("kept")]);
        assert_eq!(rig.ok("GET /box?uploads").await.all("UploadId"), [upload]);
        rig.ok(Request::new("PUT /box/a").by("WRITER")).await;
        rig.ok(Request::new("PUT /box").by("WRITER")).await;
        assert_eq!(rig.error(Request::new("PUT /box").by("READER")).await, "403 AccessDenied");
        rig.add_key("ANYWHERE", &[("*", Access::Write)]).await;
        assert_eq!(rig.error(Request::new("PUT /new").by("ANYWHERE")).await, "403 AccessDenied");
    });
}

#[test]
fn a_server_that_has_not_heard_of_a_revocation_refuses_the_key() {
    with_rig(async |rig| {
        rig.put("a", "secret").await;
        rig.add_key("LEAKED", &[("box", Access::Write)]).await;
        rig.sandbox.wait_for_agreement(Duration::from_secs(10)).await.unwrap();
        let behind = rig.sandbox.followers()[0];
        let rest = rig.sandbox.followers()[1];
        let majority = vec![rest, rig.sandbox.leader().unwrap()];
        rig.sandbox
            .order(Order::Partition(vec![behind.into(), Servers::Only(majority)]))
            .await
            .unwrap();
        rig.native.revoke_access_key("LEAKED").await.unwrap();
        let (_, service) = serve(rig.sandbox.client().at(behind));
        for line in ["GET /box/a", "PUT /box/a", "GET /"] {
            let reply = Reply::of(&service, Request::new(line).by("LEAKED")).await;
            assert_eq!(reply.outcome(), "503 ServiceUnavailable", "{line}");
        }
    });
}

#[test]
fn rights_hold_for_the_source_of_a_copy_and_the_list_of_buckets() {
    with_rig(async |rig| {
        rig.ok("PUT /vault").await;
        rig.ok(Request::new("PUT /vault/gold").body("gold")).await;
        rig.add_key("OUTSIDE", &[("box", Access::Admin)]).await;
        rig.add_key("INSIDE", &[("box", Access::Write), ("vault", Access::Read)]).await;
        let part =
            format!("PUT /box/a?partNumber=1&uploadId={}", begin(rig, "POST /box/a?uploads").await);
        for line in ["PUT /box/a", &part] {
            let copy = |source| Request::new(line).header("x-amz-copy-source", source);
            for source in ["vault/gold", "/vault/missing", "vault%2Fgold"] {
                assert_eq!(rig.error(copy(source).by("OUTSIDE")).await, "403 AccessDenied");
            }
            let sideways = copy("box/../vault/gold").by("OUTSIDE");
            assert_eq!(rig.error(sideways).await, "400 InvalidArgument");
            rig.ok(copy("vault/gold").by("INSIDE")).await;
        }
        let rename =
            Request::new("PUT /box/b?renameObject").header("x-amz-rename-source", "/vault/gold");
        assert_eq!(rig.error(rename.by("OUTSIDE")).await, "404 NoSuchKey");
        assert_eq!(rig.ok(Request::new("GET /").by("OUTSIDE")).await.all("Name"), ["box"]);
        assert_eq!(rig.ok(Request::new("GET /").by("INSIDE")).await.all("Name"), ["box", "vault"]);
    });
}

#[test]
fn a_request_that_was_altered_after_signing_is_refused() {
    with_rig(async |rig| {
        let put = Request::new("PUT /box/a").header("x-amz-meta-by", "me").body("signed");
        let signers: [fn(Request) -> Request; 4] =
            [Request::signed, Request::signed_v2, |it| it.presigned(60), |it| it.presigned_v2(60)];
        for sign in signers {
            let signed = sign(put.clone());
            let mut elsewhere = signed.clone();
            let mut deleting = signed.clone();
            elsewhere.target = signed.target.replace("/box/a", "/box/b");
            deleting.method = "DELETE".to_owned();
            let relabelled = signed.clone().header("x-amz-meta-by", "you");
            let longer = signed.clone().repeated("x-amz-meta-by", "you");
            for altered in [elsewhere, deleting, relabelled, longer] {
                assert_eq!(rig.error(altered).await, "403 SignatureDoesNotMatch");
            }
            assert_eq!(rig.ok("GET /box").await.all("Key"), [""; 0]);
            rig.ok(signed).await;
            rig.ok("DELETE /box/a").await;
        }
        let other_port = put.clone().signed().header("host", "127.0.0.1:3502");
        assert_eq!(rig.error(other_port).await, "403 SignatureDoesNotMatch");
        assert_eq!(rig.error(put.signed().body("forged")).await, "400 XAmzContentSHA256Mismatch");
        assert_eq!(rig.get("a").await, None);
    });
}

#[test]
fn signatures_expire_and_urls_last_at_most_a_week() {
    with_rig(async |rig| {
        rig.put("a", "").await;
        let get = || Request::new("GET /box/a");
        for (request, expected) in [
            (get().ago(3600).signed(), "403 RequestTimeTooSkewed"),
            (get().ago(3600).signed_v2(), "403 RequestTimeTooSkewed"),
            (get().signed_v2().header("x-amz-date", "yesterday"), "403 AccessDenied"),
            (get().ago(3600).presigned(60), "403 AccessDenied"),
            (get().ago(3600).presigned_v2(60), "403 AccessDenied"),
            (get().presigned(WEEK as i64 + 1), "400 AuthorizationQueryParametersError"),
            (get().presigned_v2(WEEK + 3600), "403 AccessDenied"),
            (get().ahead(3600).presigned(60), "403 AccessDenied"),
            (get().ahead(600).presigned(60), "200"),
            // A key that was derived for another day signs nothing today.
            (
                get().ago(WEEK).header("x-amz-date", crate::text::http_date(now())).signed(),
                "400 AuthorizationHeaderMalformed",
            ),
            (get().presigned(0), "403 AccessDenied"),
            (get().presigned(-1), "400 AuthorizationQueryParametersError"),
            (get().ago(3600).presigned(WEEK as i64), "200"),
            (get().presigned_v2(WEEK), "200"),
        ] {
            let target = request.target.clone();
            assert_eq!(rig.error(request).await, expected, "{target}");
        }
    });
}

#[test]
fn a_wrong_signature_is_explained() {
    with_rig(async |rig| {
        rig.native.add_access_key(AccessKey::new("FOREIGN", [7; 32])).await.unwrap();
        rig.sandbox.wait_for_agreement(Duration::from_secs(10)).await.unwrap();
        let guess = |id| Request::new("GET /").by(id).secret("guessed");
        assert_eq!(rig.error(guess("NOBODY")).await, "403 InvalidAccessKeyId");
        assert!(rig.send(guess("FOREIGN")).await.one("Message").contains("s3-secret"));
    });
}

#[test]
fn a_previous_root_key_signs_only_for_the_access_keys_that_it_created() {
    with_rig(async |rig| {
        let previous = root_key();
        let current = RootKey::new(b"after the rotation");
        let mut new = AccessKey::new("NEW", current.check());
        new.grants.insert("box".to_owned(), Access::Write);
        rig.native.add_access_key(new).await.unwrap();
        rig.sandbox.wait_for_agreement(Duration::from_secs(10)).await.unwrap();
        let service = Service::new(rig.host.clone(), current.clone(), &[])
            .with_previous_root(Some(root_key()));
        let service = Rc::new(service);
        for (id, root, code) in [
            ("NEW", &previous, "SignatureDoesNotMatch"),
            ("NEW", &current, ""),
            (ADMIN, &previous, ""),
            ("NOBODY", &previous, "InvalidAccessKeyId"),
        ] {
            let signed = |line| Request::new(line).by(id).secret(&root.secret(id));
            for request in [
                signed("GET /box"),
                signed("GET /box").presigned_v2(60),
                signed("POST /box").in_form(&[("key", "a")], r#"{"bucket":"box"},{"key":"a"}"#, 60),
            ] {
                assert_eq!(Reply::of(&service, request).await.all("Code").concat(), code, "{id}");
            }
        }
    });
}

#[test]
fn secrets_never_change_and_are_not_shown() {
    let root = root_key();
    assert_eq!(root.secret("JG1"), "K1mDa63jmysYQffwa5RP1fqRUvLCne0AT1UPn4Tg");
    assert_ne!(root.secret("JG1"), root.secret("JG2"));
    assert_ne!(root.secret("JG1"), RootKey::new(b"another").secret("JG1"));
    assert_eq!(format!("{root:?}"), "RootKey { .. }");
}
