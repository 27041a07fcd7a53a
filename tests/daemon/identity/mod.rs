//! No state machine gets the directory, the peers or the clients of another. Tests that need the
//! released program are ignored unless `scripts/check upgrade` runs them.

mod directories;
mod foundings;
mod peers;
mod program;
