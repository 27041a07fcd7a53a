//! This crate parses the one language that jangada's prompt, scenarios and simulations share. It
//! turns text into typed statements, and executes nothing.
//!
//! The language is typed at the prompt, read from `*.jangada` files, and written by `save`. Each
//! line is one statement, its words separated by whitespace; keywords are accepted in any case. The
//! table in `grammar/keywords/` is the single source for parsing, help, completion and suggestions.
//!
//! # Words, quotes, comments
//!
//! - A bare word ends at whitespace. Only variables are expanded in it; even a backslash is
//!   literal, so that the paths of every system can be typed.
//! - `"double quotes"` may contain spaces, variables and the escapes `\n \r \t \\ \" \$ \xNN`.
//! - `'single quotes'` may contain anything but a single quote, and all of it is literal.
//! - Quotes are special only at the start of a word: `don't.txt` is a plain name.
//! - `#` at the start of a word begins a comment, up to the end of the line.
//! - `$name` and `${name}` are replaced with the value that `let` bound; the result is never split
//!   into words. Any other `$` is literal.
//!
//! The text of `append FILE TEXT`, `write NAME TEXT` and `expect content FILE TEXT` is the rest of
//! the line after the spaces that follow FILE, byte for byte, including trailing spaces, `#` and
//! `$`. There are two exceptions:
//!
//! - If TEXT starts with a double quote, it is a quoted text as above.
//! - If TEXT starts with `@`, it is the path of a host file that holds the content.
//!
//! In these two cases, the line may continue with other words, such as the condition
//! `if revision 3`. A text must therefore be quoted before a condition, and also in a `batch`,
//! whose commands are separated by `;`.
//!
//! `propose`, `query` and `expect reply` take JSON, to which the rules above do not apply. The JSON
//! may also be written in the style of Rust. A bare word is a string or, if a value follows it, an
//! enum variant, and parentheses enclose the fields: `Deposit(ada, 5)` is `{"Deposit":["ada",5]}`.
//!
//! # Files
//!
//! A scenario is a file of statements, which `jangada-text` reads as UTF-8 or UTF-16. Latin-1 is
//! accepted in comments only. Control characters other than the tab are rejected. A line has at
//! most 64 KiB, a scenario at most 4 MiB.
//!
//! Variables get their values when a scenario runs, so each line is parsed twice: once beforehand,
//! with placeholders for the values, to find every mistake before anything runs; and once when it
//! is executed.

#![forbid(unsafe_code)]

mod complete;
#[cfg(any(test, feature = "fuzzing"))]
mod fuzzing;
mod glossary;
mod grammar;
mod help;
#[doc(hidden)]
pub mod internal;
#[cfg(test)]
mod properties;
mod scenario;
#[cfg(test)]
mod tests;

pub use grammar::error::ParseError;
pub use grammar::statement::{Inquiry, Question, Snapshots};
pub use grammar::value::parse_duration;
pub use scenario::{LineError, Scenario, ScenarioError, Step};
