//! The grammar of the language that the prompt and scenarios share: its statements, how they are
//! parsed, and their canonical text, which is what `Display` writes. A statement can contain
//! another one, as in `try crash 2`, so these modules use each other.
//!
//! Start at `parse.rs`, which looks the first word of a line up in `keywords/`.

pub(crate) mod cursor;
pub(crate) mod display;
pub(crate) mod error;
pub(crate) mod expect;
pub(crate) mod files;
mod interventions;
pub(crate) mod json;
pub(crate) mod keywords;
pub(crate) mod locks;
pub(crate) mod machine;
mod orders;
pub(crate) mod parse;
pub(crate) mod remark;
pub(crate) mod statement;
mod time_travel;
pub(crate) mod value;
pub(crate) mod why;
