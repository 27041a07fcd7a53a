//! The laboratory: everything that runs a cluster to learn something about it.
//!
//! Only [`run`] works in real time, too. The rest relies on virtual time, where the same seed gives
//! the same run.

#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod confinement;
pub mod diagram;
pub mod explore;
#[doc(hidden)]
pub mod lesson;
mod machine;
mod model;
pub mod replay;
pub mod run;
pub mod sim;
pub mod why;

pub use sim::{Random, Simulation};
