//! The protocol between clients and the file store: commands, queries, responses and refusals, and
//! their encoding as bytes.
//!
//! A [`command`] changes the store, and travels through the log inside an [`operation`]. A
//! [`query`] only reads. Either gets a [`reply`], which is a response or a [`refusal`]. The other
//! modules define the values that these carry. Nothing here knows how the store keeps its files.
//!
//! These types are written to disk with postcard, which numbers the variants of an enum by their
//! position. So variants are only ever added at the end, and never reordered or merged.

pub(crate) mod access_keys;
pub(crate) mod attributes;
pub(crate) mod author;
pub(crate) mod bucket;
pub(crate) mod capacity;
pub(crate) mod change;
pub(crate) mod command;
pub(crate) mod condition;
pub(crate) mod corruption;
pub(crate) mod cors;
pub(crate) mod declined;
pub(crate) mod envelope;
pub(crate) mod escape;
pub(crate) mod expiry;
pub(crate) mod level;
pub(crate) mod limits;
pub(crate) mod listing;
pub(crate) mod locks;
pub(crate) mod logged;
pub(crate) mod metadata;
pub(crate) mod multipart;
pub(crate) mod name;
pub(crate) mod nested;
pub(crate) mod operation;
pub(crate) mod page;
pub(crate) mod public_access;
pub(crate) mod query;
pub(crate) mod recovery;
pub(crate) mod refusal;
pub(crate) mod reply;
pub(crate) mod scope;
pub(crate) mod tags;
pub(crate) mod timestamp;
pub(crate) mod tokens;
pub(crate) mod traffic;
