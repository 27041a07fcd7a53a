//! Each server tells all others which servers are members, and which have ever been removed.
//!
//! A [`Roster`] travels as four pings. The highest byte of each is 0x11, and the next four bits say
//! which part it is. A server of an earlier release just sends them back.

use std::collections::BTreeSet;

use jangada_raft::ServerId;

const TAG: u64 = 0x11;
/// Each ping has one bit for so many servers of one set.
const BITS: u64 = 52;
const _: () = assert!(ServerId::MAX_NUMBER < 2 * BITS);

/// What a server knows about the membership.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Roster {
    /// The members of its latest configuration.
    pub members: BTreeSet<ServerId>,
    /// The servers that were removed at some time. They may have been added again.
    pub removed: BTreeSet<ServerId>,
}

impl Roster {
    pub(super) fn is_part(ping: u64) -> bool {
        ping >> 56 == TAG
    }

    pub(super) fn to_pings(&self) -> [u64; 4] {
        [0, 1, 2, 3].map(|part| {
            let set = if part < 2 { &self.members } else { &self.removed };
            let ids = set.iter().filter(|id| id.0 / BITS == part % 2);
            ids.fold(TAG << 56 | part << BITS, |ping, id| ping | 1 << (id.0 % BITS))
        })
    }

    /// Replaces one part of the roster.
    pub(super) fn update(&mut self, ping: u64) {
        let part = ping >> BITS & 0xf;
        let set = match part {
            0 | 1 => &mut self.members,
            2 | 3 => &mut self.removed,
            _ => return,
        };
        set.retain(|id| id.0 / BITS != part % 2);
        let bits = (0..BITS).filter(|bit| ping >> bit & 1 == 1);
        set.extend(bits.filter_map(|bit| ServerId::from_number(part % 2 * BITS + bit)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn four_pings_replace_the_previous_roster() {
        let ids = |numbers: &[u64]| numbers.iter().copied().map(ServerId).collect();
        let sent = Roster { members: ids(&[1, 51, 52]), removed: ids(&[3, 99]) };
        let pings = [0x1108 << 48 | 2, 0x1110 << 48 | 1, 0x1120 << 48 | 8, 0x1130_8000 << 32];
        assert_eq!(sent.to_pings(), pings);
        let mut received = Roster { members: ids(&[3, 99]), removed: ids(&[]) };
        pings.into_iter().for_each(|ping| received.update(ping));
        assert_eq!(received, sent);
    }
}
