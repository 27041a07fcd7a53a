//! The S3 API of the file store.
//!
//! A `Service` turns a request into a response. It does no network I/O and keeps no state: its
//! `Host` has the connections and the clients, and the cluster has buckets, objects and keys. A
//! bucket is a top-level folder, and an object a file in it. A request passes through these stages:
//!
//! 1. `gate` finds the request's operation and its signature.
//! 2. `gate/signature.rs` verifies the signature with a secret that is derived from the `RootKey`.
//! 3. `gate/admission.rs` refuses a write that has an unsupported header or parameter, which would
//!    otherwise be silently ignored.
//! 4. `operations` reads the body through `payload`, which verifies its checksums, and turns the
//!    request into one command or query. The command or query carries the access key, the bucket
//!    and the preconditions, so the state machine checks them atomically with the operation.
//!
//! Browsers send three kinds of request without a signature in the headers or the URL:
//!
//! - A form upload has its signature in the body. The module `form` handles it.
//! - A CORS preflight is never signed. The module `cors` answers it.
//! - A public read needs no signature, because the bucket allows it to everybody.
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
