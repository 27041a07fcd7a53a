//! Stands in for `gateway.rs` in a build without the feature `s3`, so that the rest of the daemon
//! compiles without `cfg` attributes.
//!
//! Every `S3Port` contains a `RootKey`, which is an empty enum here. So no port can be created, and
//! the methods below are never called.

use std::rc::Rc;
use std::sync::Arc;

use jangada_client::internal::api::LinkRequest;
use jangada_files::AccessKey;
use jangada_host::internal::Responder;

use super::S3Port;
use crate::clients::StoreClients;

pub(super) enum RootKey {}

impl RootKey {
    pub(super) fn secret(&self, _: &str) -> String {
        match *self {}
    }

    pub(super) fn check(&self) -> [u8; 32] {
        match *self {}
    }
}

/// Always returns `None`, which the caller reports as a binary without the feature `s3`.
pub(super) fn root_key(_: &[u8]) -> Option<RootKey> {
    None
}

impl S3Port {
    pub(crate) fn responder(self: Arc<Self>, _: StoreClients) -> Rc<dyn Responder> {
        match self.secret.root {}
    }

    pub(crate) fn sign_link(&self, _: &LinkRequest, _: &AccessKey, _: u64) -> Option<String> {
        None
    }
}
