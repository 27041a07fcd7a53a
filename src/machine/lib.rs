//! This crate replicates a custom, typed state machine. The servers of `jangada-engine` handle only
//! bytes; this crate adds types, sessions and clients.
//!
//! Implement [`Machine`], and call it through a [`Client`]. Each command is applied exactly once,
//! even if servers crash. Snapshots, and the hash by which servers compare their states, are
//! derived from the serde implementations.
//!
//! ```
//! use jangada_actors::{ClockKind, Order, Sandbox, SandboxOptions, Servers, run};
//! use jangada_machine::{Client, Machine, state_machine};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Sum(u64);
//!
//! impl Machine for Sum {
//!     const NAME: &str = "sum";
//!     type Command = u32;
//!     type Reply = u64;
//!     type Query = ();
//!     type Answer = u64;
//!
//!     fn apply(&mut self, amount: u32) -> u64 {
//!         self.0 += u64::from(amount);
//!         self.0
//!     }
//!
//!     fn query(&self, (): ()) -> u64 {
//!         self.0
//!     }
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! run(ClockKind::Virtual, async {
//!     let options = SandboxOptions::default().with_state_machine(state_machine::<Sum>);
//!     let sandbox = Sandbox::start(options)?;
//!     let sum = Client::<Sum>::of_sandbox(&sandbox);
//!     assert_eq!(sum.propose(3).await?, 3);
//!     sandbox.order(Order::Crash(Servers::Leader)).await?;
//!     assert_eq!(sum.propose(4).await?, 7);
//!     assert_eq!(sum.query(()).await?, 7);
//!     Ok(())
//! })?
//! # }
//! ```
//!
//! `jangada-node` runs a state machine on real disks and networks, and `jangada-lab` simulates it.

#![forbid(unsafe_code)]

mod backup;
mod blueprint;
mod client;
mod describe;
mod disk;
mod error;
mod fields;
mod hash;
mod instance;
#[doc(hidden)]
pub mod internal;
mod json_hash;
mod machine;
mod memory;
mod sessions;
mod shape;
mod skips;
mod snapshot;
mod specimen;
#[cfg(test)]
mod tests;
mod unopened;
mod value;
mod wire;

pub use client::{BlockingClient, BlockingWatch, Change, ChangeKind, Client, Watch};
pub use error::{Error, MAX_VALUE_BYTES};
pub use fields::{Before, Since};
pub use hash::StateHash;
pub use machine::Machine;
pub use machine::any::AnyMachine;
pub use machine::context::Context;
pub use machine::disk::{DiskMachine, DiskResult, OnDisk};
pub use memory::state_machine;

pub use jangada_engine::{Consistency, block_on};
