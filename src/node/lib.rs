//! This crate runs a custom state machine as a durable node of a Raft cluster, inside your
//! application.
//!
//! Write a [`Machine`], start a [`Node`] for it in each process, and use the [`Client`] of any
//! node:
//!
//! ```
//! use jangada_node::{Machine, Node};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Counter(u64);
//!
//! impl Machine for Counter {
//!     const NAME: &str = "counter";
//!     type Command = u64;
//!     type Reply = u64;
//!     type Query = ();
//!     type Answer = u64;
//!
//!     fn apply(&mut self, step: u64) -> u64 {
//!         self.0 = self.0.saturating_add(step);
//!         self.0
//!     }
//!
//!     fn query(&self, (): ()) -> u64 {
//!         self.0
//!     }
//! }
//!
//! #[tokio::main(flavor = "current_thread")]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! #   let folder = tempfile::tempdir()?;
//! #   let data = folder.path().join("1");
//!     let node = Node::<Counter>::builder(1, data)
//!         .cluster("my-counter")
//!         .members([(1, "127.0.0.1:0")]) // Three or five, to survive a failure.
//!         .start()
//!         .await?;
//!     let counter = node.client();
//!     assert_eq!(counter.propose(2).await?, 2);
//!     assert_eq!(counter.query(()).await?, 2);
//!     node.stop().await?;
//!     Ok(())
//! }
//! ```
//!
//! A process without a node gets the same client from [`connect`]. `examples/bank.rs` has three
//! nodes, and a simulation of its state machine. The feature `sqlite` adds a ready-made state
//! machine for a SQLite database.
//!
//! A node is built on `jangada-host`, as `jangada serve` is, but has your state machine in place of
//! the file store. It logs through the crate `log`, handles no signals, and never exits the
//! process.
//!
//! Its HTTP port is for operators only. After each start, a node serves requests only once it has
//! verified that replaying its log gives the results that were acknowledged. Until then it delays
//! client calls and snapshots, but it votes and replicates.

mod backup;
mod builder;
mod error;
#[doc(hidden)]
pub mod internal;
mod node;
mod operator;
mod remote;
mod replay_check;
mod settings;
#[cfg(feature = "sqlite")]
pub mod sqlite;
#[cfg(test)]
mod tests;
mod versions;

pub use builder::Builder;
pub use error::NodeError;
#[doc(inline)]
pub use jangada_client::internal::api::{Member, Membership, Status};
#[doc(inline)]
pub use jangada_client::{MachineBackup, Restored};
pub use jangada_machine::{
    AnyMachine, Before, BlockingClient, BlockingWatch, Change, ChangeKind, Client, Consistency,
    Context, DiskMachine, DiskResult, Error, MAX_VALUE_BYTES, Machine, OnDisk, Since, StateHash,
    Watch, block_on,
};
pub use jangada_raft::{MachineName, ServerId};
pub use jangada_storage::DataDir;
pub use node::Node;
pub use remote::{Connect, connect};
pub use versions::Versions;
