//! Connects the file store of `jangada-files` to the actors, which know nothing about it.
//!
//! The actors reach a state machine only through the traits of the module `seam`.
//!
//! | module | job |
//! |---|---|
//! | `store` | implements [`StateMachine`](crate::StateMachine) for the file store |
//! | `admission` | implements the hooks of the [seam](crate::seam) that prepare commands for the log |
//! | `upkeep` | implements the hooks for background work, such as expiring locks |
//! | `hooks` | chooses between these hooks and the hooks of another state machine |
//! | `bulk` | holds back the chunks of uploads while small requests arrive |
//! | `locks` | keeps the state of locks that is not replicated, such as their timers and queues |
//! | `expiry` | paces the search for files that have expired |
//! | `identity` | checks whether a disk or a log belongs to the file store or another state machine |
//! | `corruption` | recovers the intact data from a disk that has lost chunks |
//! | `client` | is the [`Client`] of the file store |

mod admission;
mod bulk;
pub(crate) mod client;
mod corruption;
mod expiry;
pub(crate) mod hooks;
mod identity;
mod locks;
mod store;
mod upkeep;

pub use client::{
    Client, ClientError, ClientResponse, Holder, Lock, LockRequest, Loss, Renewal, Source, Staged,
    Tenure,
};
pub use corruption::{find_corruption, recover_files};
pub(crate) use hooks::choose_seam;
pub use identity::claim_disk;
#[cfg(feature = "tcp")]
pub(crate) use identity::{check_disk_is_unnamed, name_of};
