//! The handlers of the file API are grouped by subject. Each one is named by a row of the table in
//! `routes.rs`, turns its request into commands or queries of the file store, and turns the result
//! into a response.

mod buckets;
pub(crate) mod keys;
pub(crate) mod limits;
pub(crate) mod locks;
mod overview;
mod plan;
pub(crate) mod reads;
mod recovery;
mod sender;
mod tokens;
pub(crate) mod uploads;
pub(crate) mod writes;
