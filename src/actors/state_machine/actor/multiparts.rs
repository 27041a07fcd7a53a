//! Expires the uploads in parts that their clients have abandoned.

use std::time::Duration;

use jangada_files::expire_multiparts;
use jangada_raft::{RoleKind, Time};

use super::StateMachineActor;

/// How often a leader looks for them, while any upload is open.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

impl StateMachineActor {
    /// Proposes an expiry if one is due and this server leads. The entry has only the time, so a
    /// part that gets into the log before it keeps its upload. Returns when to look again.
    pub(super) fn expire_multiparts(&mut self) -> Option<Time> {
        let files = self.machine.file_store().filter(|files| files.has_multiparts())?;
        self.shared.role().filter(|(role, _)| *role == RoleKind::Leader)?;
        let now = self.server.clock.now();
        if now >= self.next_sweep {
            self.next_sweep = now + SWEEP_INTERVAL;
            let date = self.server.local.date(now);
            if files.has_abandoned_multiparts(date) {
                self.server.propose(expire_multiparts(date));
            }
        }
        Some(self.next_sweep)
    }
}
