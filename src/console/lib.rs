//! The console is the prompt at which a user sends commands to a cluster, such as `crash leader`,
//! and sees what happens. The cluster is a sandbox in this process, or a set of server processes.
//!
//! In real time, the cluster keeps running while the user types. The console uses three threads:
//!
//! - The main thread runs the actors, and a [`Runner`](jangada_lab::run::Runner) that executes the
//!   input lines one by one.
//! - A second thread reads those lines.
//! - A third thread prints *notices*, which are short lines about events such as elections. They
//!   appear above the line that is being typed.
//!
//! Piped standard input works the same way, but without prompt, colours and notices. The session
//! ends at the first error, and reports the number of the line that failed.
//!
//! In virtual time (`--virtual`, `jangada replay`), the cluster has a simulated clock, and nothing
//! happens while a line is typed or read. A [`Debugger`](jangada_lab::replay) advances the cluster
//! as the lines say, and all output is in order.
//!
//! [`prompt()`] is the same console in virtual time, for a custom state machine.
//!
//! `jangada run` has no prompt, and shows the same tables on a [`PlainScreen`]. `jangada web` uses
//! the virtual-time session and the tables without a terminal, so only those parts are built for
//! WebAssembly.

#![forbid(unsafe_code)]
#![cfg_attr(not(unix), allow(dead_code, reason = "colours and queued notices are for terminals"))]

#[cfg(unix)]
mod custom_machine;
#[cfg(unix)]
pub mod fleet;
mod grade;
#[cfg(unix)]
mod helper;
#[doc(hidden)]
pub mod internal;
mod logs;
mod members;
mod notices;
#[cfg(unix)]
mod options;
mod paint;
#[cfg(unix)]
mod piped;
mod plain;
#[cfg(unix)]
mod prompt;
mod render;
#[cfg(unix)]
mod screen;
#[cfg(unix)]
mod session;
mod status;
mod table;
#[cfg(unix)]
mod terminal;
#[cfg(unix)]
mod virtual_prompt;
mod virtual_session;
#[cfg(unix)]
mod wall_clock;

#[cfg(unix)]
pub use custom_machine::{prompt, prompt_with};
pub use notices::watch_notices;
#[cfg(unix)]
pub use options::{Options, SessionOptions};
pub use paint::ColorChoice;
pub use plain::PlainScreen;
#[cfg(unix)]
pub use session::main;
#[cfg(unix)]
pub use virtual_prompt::replay;
