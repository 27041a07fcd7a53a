//! The OpenAPI document. A test generates it from a table of operations and the types of the API,
//! and checks that the file is up to date.

use actix_web::HttpResponse;
use actix_web::http::header::CONTENT_TYPE;
use bytes::Bytes;

use super::content::BufferedBody;

/// How much of the document is passed on at a time: a client needs no token for it, and need not
/// read it.
const PIECE_BYTES: usize = 16 * 1024;

pub(super) fn response() -> HttpResponse {
    let bytes = Bytes::from_static(include_bytes!("../openapi.json"));
    let body = BufferedBody { bytes, piece: PIECE_BYTES, _memory: None };
    HttpResponse::Ok().insert_header((CONTENT_TYPE, "application/json")).body(body)
}

#[cfg(test)]
mod document;
#[cfg(test)]
mod operations;
#[cfg(test)]
mod parameters;
#[cfg(test)]
mod tests;
