//! A test generates docs/openapi.json from the route table and the JSON types of the API, and
//! checks that the committed file is up to date. Servers only serve that file.

mod document;
mod tests;
