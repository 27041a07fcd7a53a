//! Serves the two documents that are compiled into the binary: a home page for a person who has put
//! the server's address into a browser, and the OpenAPI document.

use actix_web::HttpResponse;
use actix_web::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use bytes::Bytes;

use crate::http::message::response::BufferedBody;

/// Returns the home page. It needs no token, so it says nothing about the cluster. Its links are
/// relative, so that they work behind a proxy that adds a prefix.
pub(crate) fn home() -> HttpResponse {
    HttpResponse::Ok()
        .insert_header((CONTENT_TYPE, "text/html; charset=utf-8"))
        .insert_header((CONTENT_SECURITY_POLICY, "default-src 'none'; style-src 'unsafe-inline'"))
        .body(include_str!("home.html"))
}

/// The size of the pieces in which the OpenAPI document is handed to actix-web, which copies each
/// piece. Anyone can request the document without a token, and then never read it. Small pieces
/// limit the memory that such a client ties up.
const PIECE_BYTES: usize = 16 * 1024;

pub(super) fn openapi() -> HttpResponse {
    let bytes = Bytes::from_static(include_bytes!("openapi.json"));
    let body = BufferedBody { bytes, piece: PIECE_BYTES, _memory: None };
    HttpResponse::Ok().insert_header((CONTENT_TYPE, "application/json")).body(body)
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::Pin;

    use actix_web::body::MessageBody;

    /// Otherwise a thousand clients that do not read it would take 100 MB.
    #[tokio::test]
    async fn document_is_passed_on_in_pieces() {
        let mut body = super::openapi().into_body();
        let mut whole = Vec::new();
        while let Some(piece) = poll_fn(|context| Pin::new(&mut body).poll_next(context)).await {
            let piece = piece.unwrap();
            assert!(piece.len() <= super::PIECE_BYTES);
            whole.extend_from_slice(&piece);
        }
        assert!(whole == include_bytes!("../../../../docs/openapi.json"));
    }
}
