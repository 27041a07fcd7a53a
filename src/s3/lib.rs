//! The S3 API of the file store.
//!
//! A `Service` turns a request into a response. It does no network I/O and keeps no state: its
//! `Host` has the connections and the clients, and the cluster has buckets, objects and keys. A
//! bucket is a top-level folder, and an object a file in it. A request passes through these stages:
//!
//! 1. `gate` finds its operation and its one signature;
//! 2. `gate/signature.rs` verifies that with a secret that is derived from the `RootKey`;
//! 3. `gate/admission.rs` refuses a write if a part of its meaning would be ignored;
//! 4. `operations` read the body through `payload`, with all its checksums, and turn the
//!    request into one command or query, which carries the access key, the bucket and the
//!    conditions, so the state machine tests them in the same step in which it acts.
//!
//! Browsers add three kinds of requests without a signature in their head: a `form` has it in its
//! body, a preflight is answered by `cors`, and a public read is one that the store grants to all.
//!
//! This crate logs nothing, because the headers and the URL of a request are enough to replay it. A
//! `Refusal` contains the details that are safe to log.

#![forbid(unsafe_code)]

mod checksum;
mod codes;
mod cors;
mod documents;
mod error;
mod form;
#[cfg(any(test, feature = "fuzzing"))]
mod fuzzing;
mod gate;
mod host;
#[doc(hidden)]
pub mod internal;
mod keep_alive;
mod operations;
mod payload;
mod range;
mod refusal;
mod response;
mod secret;
mod service;
mod signer;
#[cfg(test)]
mod tests;
mod text;
mod xml;
