//! The deterministic simulation runs clusters in virtual time amid random, overlapping faults, and
//! checks their safety and liveness.
//!
//! A seed expands to a [`World`], which is a scenario in the language of the console: the number of
//! servers, the timing, clients that use the files at random, faults at certain times, and an end
//! in which everything is repaired and progress is required. The scenario is run by the same
//! [`Runner`](crate::run::Runner) that runs scenario files, on the same actors. So any failure
//! can be read, run again by itself, and shortened by leaving out lines.
//!
//! | file | contents |
//! |---|---|
//! | `profile.rs` | the kinds of faults, and the profiles that choose among them |
//! | `world.rs` | expands a seed to a world |
//! | `faults.rs` | the orders of each fault, and how it ends |
//! | `deposed.rs` | faults around deposed leaders that clients still use |
//! | `operator.rs` | an operator's actions: snapshots, membership changes, leadership transfers |
//! | `locks.rs` | clients that contend for locks, and checks that abandoned locks expire |
//! | `all_commands.rs` | clients that use every command of the store |
//! | `liveness.rs` | what a cluster must be able to do once everything is repaired |
//! | `run.rs` | runs a world |
//! | `shrink.rs` | searches for a short scenario that fails in the same way |
//! | `batch.rs` | runs many seeds on several threads |
//! | `parallel.rs` | the threads of a batch, and the detection of runs that never end |
//! | `random.rs` | the random numbers from which a world is generated |
//! | `tally.rs` | counts what happened |
//! | `custom_machine/` | all this for a custom state machine: [`Simulation`] |

mod all_commands;
mod batch;
pub(crate) mod custom_machine;
mod deposed;
mod disk_changes;
mod faults;
mod liveness;
mod locks;
mod operator;
pub(crate) mod parallel;
mod profile;
mod random;
mod run;
pub(crate) mod shrink;
mod tally;
#[cfg(test)]
mod tests;
mod world;

pub use batch::{Batch, FailedWorld, Report};
pub use custom_machine::{Counterexample, Coverage, Exchange, Past, Random, Simulation, Step};
pub use profile::{Fault, Profile};
pub use run::{Outcome, Violation, run, run_scenario};
pub use shrink::{PassesWithoutBug, Shrunk, shrink};
pub use tally::Tally;
pub use world::{World, WorldOptions};
