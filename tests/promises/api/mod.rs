//! A program that uses each public item of the releases. The files here are for commit a9fd7c1e,
//! and each folder has what a later release added.
//!
//! It passes by compiling. **It is never edited to make it compile**: where it breaks, the programs
//! of users break, too. A file lists the items of one module; `uses.rs` turns the lists into code.
#![allow(dead_code, reason = "nothing here is run")]

#[macro_use]
mod uses;

mod actors;
mod blackbox;
mod cfe76432;
mod client;
mod console;
mod daemon;
mod daemon_config;
mod diagram;
mod explore;
mod files;
mod fleet;
mod http;
mod invariants;
mod museum;
mod net;
mod net_frame;
mod net_handshake;
mod net_packet;
mod net_tls;
mod r52a9c40a;
mod r87e592b3;
mod raft;
mod replay;
mod script;
mod sim;
mod storage;
mod why;

use std::cell::Cell;
use std::fmt::Debug;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::rc::Rc;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// All traits that the compiler implements by itself, and that a private field can take away.
trait Auto: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe {}
impl<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe> Auto for T {}

trait Value: Auto + Clone + Debug + Eq {}
impl<T: Auto + Clone + Debug + Eq> Value for T {}

trait Serde: Serialize + DeserializeOwned {}
impl<T: Serialize + DeserializeOwned> Serde for T {}

// Each public trait is implemented by the weakest of these that it accepts, so that it cannot
// begin to ask for more.
struct Local(Rc<()>);
struct Sent(Cell<()>);
#[derive(Debug)]
struct Shared;
