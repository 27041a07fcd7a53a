//! This crate is `jangada exercise`: it runs a student's Raft in the laboratory.
//!
//! The student's program is a process that responds to each event with one line of JSON. It takes
//! the place of the Raft core in a sandbox, so scenarios, faults, the invariant monitor, shrinking
//! and the web page work as they do for jangada's own servers.
//!
//! The invariant monitor checks the safety properties in figure 3 of the Raft paper. A mistake
//! often violates those only much later, so a *referee* also compares each step with the rules in
//! figure 2.
//!
//! | file | contents |
//! |---|---|
//! | `protocol/` | the events and the responses |
//! | `program.rs`, `process.rs` | a student's directory, and its processes within their limits |
//! | `referee/` | the rules of figures 2 and 13 |
//! | `server.rs`, `finding.rs` | one server with its referee, and what it has done wrong |
//! | `sandbox.rs`, `translate.rs` | connects the student's servers to the laboratory |
//! | `overview.rs` | the checks that need to know all servers |
//! | `clients.rs` | the clients of the key-value service, and their history |
//! | `stage/` | the scenarios of each stage |
//! | `check/` | runs the scenarios of a stage, and shrinks a failing one |
//! | `skeleton.rs`, `solutions/` | creates a student's directory from a solution |
//! | `blanks.rs` | which of the blanks that the student fills in may contain a mistake |
//! | `node.rs` | one server in real time, on a port |

#![forbid(unsafe_code)]

mod blanks;
mod check;
mod clients;
mod finding;
#[cfg(feature = "fuzzing")]
mod fuzzing;
mod history;
#[doc(hidden)]
pub mod internal;
mod node;
mod overview;
mod process;
mod program;
mod protocol;
mod referee;
mod sandbox;
mod server;
mod skeleton;
mod stage;
mod translate;
