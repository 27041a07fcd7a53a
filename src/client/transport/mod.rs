//! Carries one HTTP request to one server: connections, their pool, TLS, and request bodies.

pub(crate) mod body;
pub(crate) mod connection;
pub(crate) mod connector;
pub(crate) mod exchange;
pub(crate) mod pool;
pub(crate) mod probe;
mod trust;
