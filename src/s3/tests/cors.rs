//! Tests the answers that pages of other origins get.

use super::*;

const RULES: &str = "<CORSConfiguration>\
    <CORSRule><AllowedOrigin>https://*.app.test</AllowedOrigin><AllowedMethod>PUT</AllowedMethod>\
    <AllowedMethod>GET</AllowedMethod><AllowedHeader>x-amz-*</AllowedHeader>\
    <ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>60</MaxAgeSeconds></CORSRule>\
    <CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>\
    </CORSConfiguration>";
const APP: &str = "https://my.app.test";
const ALLOWED: &str = "access-control-allow-origin";

#[test]
fn a_preflight_is_answered_by_the_first_rule_that_allows_all_of_it() {
    with_rig(async |rig| {
        rig.set("cors", RULES).await;
        for (origin, method, headers, allowed) in [
            (APP, "PUT", "X-Amz-Acl, x-amz-date", APP),
            (APP, "GET", "", APP),
            ("https://other.test", "GET", "", "*"),
            (APP, "PUT", "x-amz-acl, range", ""),
            (APP, "DELETE", "", ""),
            ("https://my.app.test.example", "PUT", "", ""),
        ] {
            let request = Request::new("OPTIONS /box/a?uploadId=1&X-Amz-Signature=0")
                .header("origin", origin)
                .header("access-control-request-method", method)
                .header("access-control-request-headers", headers);
            let reply = rig.send(request.anonymous()).await;
            let expected = if allowed.is_empty() { (403, "", "") } else { (200, allowed, headers) };
            assert_eq!(
                (reply.status, reply.header(ALLOWED), reply.header("access-control-allow-headers")),
                expected
            );
        }
        assert_eq!(rig.unsigned("OPTIONS /box/a").await, "400 InvalidRequest");
    });
}

#[test]
fn a_page_can_read_responses_and_errors_and_caches_keep_them_apart() {
    with_rig(async |rig| {
        rig.set("cors", RULES).await;
        let from_app = |line| Request::new(line).header("origin", APP);
        for (request, status) in [
            (from_app("PUT /box/a").body("x"), 200),
            (from_app("GET /box/b"), 404),
            (from_app("GET /box/a").anonymous(), 403),
        ] {
            let reply = rig.send(request).await;
            assert_eq!(
                (
                    reply.status,
                    reply.header(ALLOWED),
                    reply.header("access-control-expose-headers")
                ),
                (status, APP, "ETag")
            );
        }
        let plain = rig.ok("GET /box/a").await;
        assert_eq!((plain.header(ALLOWED), plain.header("vary")), ("", "Origin"));
        rig.ok("DELETE /box?cors").await;
        assert_eq!(rig.ok(from_app("GET /box/a")).await.header(ALLOWED), "");
    });
}

#[test]
fn invalid_rules_change_nothing() {
    with_rig(async |rig| {
        rig.set("cors", RULES).await;
        for (from, to, outcome) in [
            (">PUT<", ">PATCH<", "400 InvalidRequest"),
            ("https://", "*", "400 InvalidRequest"),
            ("<AllowedOrigin>*</AllowedOrigin>", "", "400 MalformedXML"),
            ("ExposeHeader", "Expose", "400 MalformedXML"),
            (">60<", ">-1<", "400 InvalidArgument"),
        ] {
            assert_eq!(rig.set("cors", &RULES.replace(from, to)).await, outcome, "{from}");
        }
        assert!(
            rig.ok("GET /box?cors")
                .await
                .text()
                .ends_with(RULES.trim_start_matches("<CORSConfiguration>"))
        );
    });
}
