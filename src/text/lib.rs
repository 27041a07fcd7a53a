//! This crate reads the text that users write or save for jangada: scenarios, settings, tokens,
//! histories and traces. Every input has a limit on its size. The crate also replaces users' files
//! durably, with [`replace_durably`](internal::replace_durably).
//!
//! Editors, shells and chat programs change text in invisible ways. Input that is still unambiguous
//! is accepted, and ambiguous input is rejected with a message that names the cause. The contents
//! of stored files never pass through this crate.
//!
//! - [`Lines`] and [`read`] handle encodings, line endings, and limits on size.
//! - [`is_blank`], [`words`] and [`list`] split a text into words or items.
//! - [`duration`], [`size`] and [`boolean`] parse values.
//! - [`expand_home`] and [`is_standard`] interpret `~` and `-` in paths.

#![forbid(unsafe_code)]

mod blanks;
mod durable;
#[doc(hidden)]
pub mod internal;
mod lines;
mod paths;
#[cfg(feature = "twins")]
pub mod twins;
mod values;

pub use blanks::{is_blank, list, plain_blanks, trim, words};
pub use lines::{Error, Limits, Line, Lines, read, read_from};
pub use paths::{expand_home, is_standard, name, resolve};
pub use values::{boolean, duration, duration_range, is_unit_of_time, months_or_minutes, size};
