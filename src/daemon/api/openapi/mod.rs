//! The OpenAPI document. A test generates it from a table of operations and the types of the API,
//! and checks that the file is up to date.

mod document;
mod tests;
