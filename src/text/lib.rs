//! The one way to read what people write or save: scenarios, settings, tokens, histories, traces.
//!
//! Editors, shells and chat programs change a text without showing it. Whatever has only one
//! reading gives the result of the clean text; whatever has two gives a message that names the
//! cause. The contents of stored files never pass through here.
//!
//! - [`Lines`] and [`read`]: encodings, line endings, and limits on size.
//! - [`is_blank`], [`list`] and their neighbours: what separates words.
//! - [`duration`], [`size`], [`boolean`]: values.
//! - [`expand_home`], [`is_standard`]: `~` and `-`.

#![forbid(unsafe_code)]

mod blanks;
mod lines;
mod paths;
#[cfg(feature = "twins")]
pub mod twins;
mod values;

pub use blanks::{is_blank, list, plain_blanks, trim, words};
pub use lines::{Error, Limits, Line, Lines, read, read_from};
pub use paths::{expand_home, is_standard, name, resolve};
pub use values::{boolean, duration, duration_range, is_unit_of_time, size};
