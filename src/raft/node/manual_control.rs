//! These methods let a sandbox change the options and the election timer of a running server, so
//! that a scenario can stage a situation from the paper. They are not [`Input`](crate::Input)s,
//! because they never happen to a server of a real cluster.
//!
//! A *sandbox* is a whole cluster in one process, and a *scenario* is a script that controls it. A
//! *lease* is a short time in which a leader answers reads without asking the other servers.

use easy_ext::ext;

use super::{Context, Node, RandomSource};
use crate::{Options, Time};

/// Methods of [`Node`] for the other crates of the workspace. Not part of the public API.
#[ext(NodeManualControlExt)]
impl Node {
    /// Replaces the options, except for the timings.
    ///
    /// The caller may only switch protocol features off, never on, and must do so on all servers at
    /// once. The reason is that a leader's read lease relies on the other servers having already
    /// promised to elect no other leader for a while.
    pub fn set_options(&mut self, options: Options) {
        self.options = Options { timing: self.options.timing, ..options };
    }

    /// Restarts the election timer with a new random timeout. Does nothing on a leader.
    pub fn restart_election_timer(&mut self, now: Time, rng: &mut dyn RandomSource) {
        let context = &mut Context { now, rng, effects: &mut Vec::new() };
        self.set_election_deadline(self.new_election_deadline(context));
    }

    /// Returns whether this server must not start an election yet, because a leader may still be
    /// serving reads under a lease that relies on this server.
    pub fn backs_lease(&self, now: Time) -> bool {
        self.options.leases && self.promise_broken_by(self.id, now).is_some()
    }

    /// Makes the election timer due, unless the server [backs a lease](Self::backs_lease).
    pub fn expire_election_timer(&mut self, now: Time) {
        if !self.backs_lease(now) {
            self.set_election_deadline(now);
        }
    }
}
