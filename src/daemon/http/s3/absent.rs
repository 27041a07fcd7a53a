//! Stands in for `gateway.rs` without the feature `s3`. No key can be made, and so no port.

use std::rc::Rc;
use std::sync::Arc;

use actix_web::dev::Payload;
use actix_web::{HttpRequest, HttpResponse};

use super::S3Port;
use crate::http::worker::Worker;

pub(super) enum RootKey {}

impl RootKey {
    pub(super) fn secret(&self, _: &str) -> String {
        match *self {}
    }

    pub(super) fn check(&self) -> [u8; 32] {
        match *self {}
    }
}

pub(super) fn root_key(_: &[u8]) -> Option<RootKey> {
    None
}

pub(in crate::http) enum Gateway {}

impl Gateway {
    pub(in crate::http) fn new(_: Rc<Worker>, port: Arc<S3Port>) -> Self {
        match port.secret.root {}
    }

    pub(in crate::http) async fn answer(&self, _: HttpRequest, _: Payload) -> HttpResponse {
        match *self {}
    }
}
