//! The page at the root, for a person who has put the server's address into a browser.

use actix_web::HttpResponse;
use actix_web::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};

/// It needs no token, so it says nothing about the cluster. Its links are relative, and so hold
/// behind a proxy that adds a prefix.
pub(super) fn response() -> HttpResponse {
    HttpResponse::Ok()
        .insert_header((CONTENT_TYPE, "text/html; charset=utf-8"))
        .insert_header((CONTENT_SECURITY_POLICY, "default-src 'none'; style-src 'unsafe-inline'"))
        .body(include_str!("home.html"))
}
