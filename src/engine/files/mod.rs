//! Connects the file store of `jangada-files` to the actors, which know nothing about it.
//!
//! The actors reach a state machine only through the traits of the module `seam`.
//!
//! | module | job |
//! |---|---|
//! | `store` | implements [`StateMachine`](crate::StateMachine) for the file store |
//! | `admission`, `upkeep` | implement the two traits of the [seam](crate::seam) |
//! | `bulk` | holds back the chunks of uploads while small requests arrive |
//! | `hooks` | chooses those, or the ones of another state machine |
//! | `locks` | keeps what one server knows about locks |
//! | `expiry` | paces the search for files that have expired |
//! | `identity` | tells the data of the file store from that of other state machines |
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
