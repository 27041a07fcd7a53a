//! The explorer (the model checker) allows only a few commands, crashes and similar events on each
//! path, so each state counts how many have happened.

use super::server::Action;

/// Counts the bounded events that have happened on the path to a state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Spent {
    pub(crate) crashes: u8,
    /// The number of commands that clients have proposed.
    pub(crate) entries: u8,
    /// Whether a membership change has been requested.
    pub(crate) changed: bool,
    /// The number of snapshots that servers have taken; less than 128.
    pub(crate) snapshots: u8,
    pub(crate) reads: u8,
    pub(crate) lost_disks: u8,
}

impl Spent {
    /// Returns the counts after this action.
    pub(crate) fn after(self, action: Action) -> Self {
        match action {
            // Commands and reads are numbered from 1, so the latest number is also their count.
            Action::Propose(entries) => Self { entries, ..self },
            Action::Read(reads) => Self { reads, ..self },
            Action::Change => Self { changed: true, ..self },
            Action::Restart => Self { crashes: self.crashes + 1, ..self },
            Action::Snapshot => Self { snapshots: self.snapshots + 1, ..self },
            Action::Rejoin | Action::Reinitialize => {
                Self { lost_disks: self.lost_disks + 1, ..self }
            }
            Action::Deliver(_) | Action::Timer | Action::Sync | Action::Downloaded => self,
        }
    }

    /// Packs all fields except `crashes` into one number, which no action decreases.
    pub(crate) fn rest(self) -> u32 {
        let shared = (self.snapshots << 1) | u8::from(self.changed);
        u32::from_le_bytes([self.entries, shared, self.reads, self.lost_disks])
    }

    /// Reconstructs the value from its crash count and the result of [`rest`](Self::rest).
    pub(crate) fn of(crashes: u8, rest: u32) -> Self {
        let [entries, shared, reads, lost_disks] = rest.to_le_bytes();
        let changed = shared & 1 == 1;
        Self { crashes, entries, changed, snapshots: shared >> 1, reads, lost_disks }
    }
}
