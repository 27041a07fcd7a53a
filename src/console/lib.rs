//! The console: a prompt for a live cluster.
//!
//! In real time the actors run on the main thread. Lines are read on a thread of their own and
//! executed one by one ([`script::Runner`](jangada_lab::run::Runner)); notices are printed on another,
//! above the line that is being typed. Piped standard input works the same way, without prompt,
//! colours and notices; it ends at the first error, which names its line.
//!
//! In virtual time (`--virtual`, `jangada replay`) nothing happens while a line is typed or read: a
//! [`Debugger`](jangada_lab::replay) advances the cluster as the lines say, and all output is in order.
//!
//! `jangada run` has no prompt, and shows the same tables on a [`PlainScreen`].

#![forbid(unsafe_code)]

pub mod fleet;
mod helper;
mod logs;
mod members;
mod notices;
mod options;
mod paint;
mod plain;
mod prompt;
mod render;
mod screen;
mod session;
mod status;
mod table;
mod virtual_session;
mod wall_clock;

pub use notices::watch_notices;
pub use options::{Options, SessionOptions};
pub use paint::ColorChoice;
pub use plain::PlainScreen;
pub use session::main;
pub use virtual_session::replay;
