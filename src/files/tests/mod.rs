//! Tests of the store as a whole. The tests of a single module are beside that module.

mod properties;
mod traps;
