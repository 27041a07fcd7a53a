//! This crate is [`jangada_engine`] with virtual time switched on. That crate has the code of the
//! three actors, [`Server`], [`Supervisor`] and [`StateMachineActor`], and their introduction.
//!
//! Virtual time needs tokio's feature `test-util`, which slows every reading of the clock in the
//! whole program. So use this crate for tests and sandboxes, and `jangada-engine` for a server in
//! production. The types of both are the same.
//!
//! ```
//! use jangada_actors::{ClockKind, run};
//!
//! assert_eq!(run(ClockKind::Virtual, async { 7 })?, 7);
//! # Ok::<(), std::io::Error>(())
//! ```

#![forbid(unsafe_code)]

#[doc(inline)]
pub use jangada_engine::*;
