//! The calls that read and change how much the file store may hold.

use http::Method;

use super::api::{LIMITS, NewLimits, StoreLimits};
use super::call::Client;
use super::error::Error;
use crate::call::request::Request;

impl Client {
    /// Returns the limits of the store, and how much of them is used.
    pub async fn limits(&self) -> Result<StoreLimits, Error> {
        self.call_recent_route(Request::get(LIMITS)).await?.json()
    }

    /// Changes limits on all servers. Existing files stay, even if they exceed the new limits.
    ///
    /// # Errors
    /// See [`Error`]. It needs the role `admin`, and feature level 3.
    pub async fn set_limits(&self, limits: &NewLimits) -> Result<StoreLimits, Error> {
        self.call_recent_route(Request::keyed(Method::POST, LIMITS).json(limits)).await?.json()
    }
}
