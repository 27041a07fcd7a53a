//! The runtime of the actors: the actor system, real and virtual time, seeded random numbers, and
//! threads.

pub(crate) mod background;
pub(crate) mod clock;
pub(crate) mod clock_history;
pub(crate) mod current_thread;
pub(crate) mod offload;
pub(crate) mod panic;
pub(crate) mod random;
pub(crate) mod start_error;
pub(crate) mod system;
pub(crate) mod virtual_time;
pub(crate) mod watch;
