//! The calls that create, list and revoke the access keys of the S3 API. All need the role `admin`.

use http::Method;

use super::api::{AccessKey, AccessKeys, KEYS, KeyRequest, encode};
use super::call::Client;
use super::error::Error;
use crate::call::request::Request;

impl Client {
    /// Creates an access key, which every server accepts from then on. The secret is returned only
    /// by this call.
    ///
    /// # Errors
    /// See [`Error`]. Refused if a key has this name, or the server has no S3 port.
    pub async fn create_key(&self, key: &KeyRequest) -> Result<AccessKey, Error> {
        self.call(Request::keyed(Method::POST, KEYS).json(key)).await?.json()
    }

    /// Returns all access keys, sorted by name.
    pub async fn keys(&self) -> Result<Vec<AccessKey>, Error> {
        Ok(self.call(Request::get(KEYS)).await?.json::<AccessKeys>()?.keys)
    }

    /// Revokes the access key with this ID. All servers reject it in requests that start
    /// afterwards.
    pub async fn revoke_key(&self, id: &str) -> Result<(), Error> {
        let target = format!("{KEYS}/{}", encode(id));
        self.call(Request::keyed(Method::DELETE, target)).await?.without_content()
    }
}
