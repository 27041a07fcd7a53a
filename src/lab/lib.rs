//! The laboratory contains the tools for testing and studying clusters. It executes scenarios
//! ([`run`]), simulates random faults ([`sim`]), tries every schedule ([`explore`]), travels in
//! time ([`replay`]), finds causes ([`why`]) and draws diagrams ([`diagram`]).
//!
//! Only [`run`] works in real time, too. The rest relies on virtual time, which is tokio's paused
//! clock: when no task can run, it jumps to the next timer.
//!
//! In virtual time, the same seed gives the same trace, byte for byte. That requires one thread, no
//! wall clock, no unordered map and no unseeded random number, which `.clippy.toml` enforces.
//! Servers, clients and the network use separate random streams, so that an extra draw in one of
//! them does not change the numbers that the others get.

#![forbid(unsafe_code)]

pub mod diagram;
pub mod explore;
#[doc(hidden)]
pub mod internal;
mod lesson;
mod machine;
mod model;
pub mod replay;
pub mod run;
pub mod sim;
pub mod why;

pub use sim::{Random, Simulation};
