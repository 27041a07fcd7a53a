//! These methods let a sandbox change the options and the election timer of a running server, so
//! that a scenario can stage a situation from the paper. They are not [`Input`](crate::Input)s,
//! because they never happen to a server of a real cluster.

use easy_ext::ext;

use super::{Context, Node, RandomSource};
use crate::{Options, Time};

/// Methods of [`Node`] for the other crates of the workspace. Not part of the public API.
#[ext(NodeManualControlExt)]
pub impl Node {
    /// Replaces the options, except for the timings. Parts of the protocol may only be switched
    /// off, and on all servers at once: a lease relies on promises that the others made before.
    fn set_options(&mut self, options: Options) {
        self.options = Options { timing: self.options.timing, ..options };
    }

    /// Restarts the election timer with a new random timeout. Does nothing on a leader.
    fn restart_election_timer(&mut self, now: Time, rng: &mut dyn RandomSource) {
        let context = &mut Context { now, rng, effects: &mut Vec::new() };
        self.set_election_deadline(self.new_election_deadline(context));
    }

    /// Whether a leader's lease may rely on this server not starting an election now.
    fn backs_lease(&self, now: Time) -> bool {
        self.options.leases && self.promise_broken_by(self.id, now).is_some()
    }

    /// Makes the election timer due, unless the server [backs a lease](Self::backs_lease).
    fn expire_election_timer(&mut self, now: Time) {
        if !self.backs_lease(now) {
            self.set_election_deadline(now);
        }
    }
}
