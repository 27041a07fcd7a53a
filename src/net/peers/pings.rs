//! This module encodes small messages in the 64-bit number of a ping, for compatibility with older
//! servers. An older server closes the connection when it receives an unknown kind of frame. But it
//! accepts a ping with any number, and merely echoes it in a pong.
//!
//! The highest bits of the number are a tag that identifies the message. A number without one of
//! these tags is an ordinary keepalive.
//!
//! | tag | bits in the tag | message | sent to |
//! |---|---|---|---|
//! | `0b1` | 1 | the link is busy (`load.rs`) | all |
//! | `0x4000_0000` | 32 | a feature level (`level.rs`) | all |
//! | `0b0011` | 4 | the time of the sender's wall clock | older servers |
//! | `0b0010` | 4 | the free space on the sender's disk | older servers |
//! | `0x11` | 8 | a part of a roster | older servers |
//! | `0x10` | 8 | a fingerprint of the archive's retention settings | older servers |
//!
//! The last four messages are *reports*, which newer servers get in a frame of their own
//! (`report.rs`). A *roster* is a server's view of the membership: the members, the removed
//! servers, and the *tickets*. A ticket is a secret with which a server that was removed and added
//! again proves that it is a member (`roster.rs`).
//!
//! All of these encodings are in released versions, and must not change. Any new message must be a
//! [`Report`], and gets no encoding here.

use std::collections::BTreeSet;
use std::time::Duration;

use jangada_raft::{Index, ServerId};

use super::report::Report;
use super::roster::{Roster, Ticket};
use crate::free_space::FreeSpace;

/// The ping for a busy link. Its value is the nanoseconds for which the link counts as busy.
const BUSY: Layout = Layout { tag: 1, bits: 63 };
/// The ping whose value is the sender's current feature level.
const LEVEL: Layout = Layout { tag: 1 << 30, bits: 32 };
/// The ping whose value is the sender's date, in seconds of Unix time.
const DATE: Layout = Layout { tag: 0b0011, bits: 60 };
/// The ping for a `FreeSpace`. The upper half of its value is `freeing`, and the lower is `bytes`.
const FREE_SPACE: Layout = Layout { tag: 0b0010, bits: 2 * SPACE_BITS };
/// The ping for one part of a roster. Its value is the number of the part, followed by
/// [`PART_BITS`] bits of content.
const ROSTER: Layout = Layout { tag: 0x11, bits: 56 };
/// The ping whose value is the fingerprint of the sender's retention settings.
const RETENTION: Layout = Layout { tag: 0x10, bits: 56 };

/// The latest date that fits in a ping.
pub(super) const MAX_SECONDS: u64 = mask(DATE.bits);
/// The two fields of a `FreeSpace` each have this many bits in a ping. They count in units of
/// `SPACE_UNIT` bytes, so each can express up to 64 TiB.
const SPACE_BITS: u32 = 30;
const SPACE_UNIT: u64 = 64 << 10;

/// A roster does not fit in one ping, so it is sent in numbered parts:
///
/// - Parts 0 and 1 are the lower and the upper half of a bitmap of the members, by server ID.
/// - Parts 2 and 3 are the same for the removed servers.
/// - Parts 4 and 5 are sent once for each ticket, with its fields `since` and `secret`.
const MEMBERS: u64 = 0;
const REMOVED: u64 = 2;
const TICKET_SINCE: u64 = 4;
const TICKET_SECRET: u64 = 5;
/// The number of bits of content in each part of a roster.
const PART_BITS: u32 = 52;
/// A bitmap has one bit for each server ID, and all valid IDs must fit in its two parts.
const SERVERS_PER_PART: u64 = PART_BITS as u64;
const _: () = assert!(ServerId::MAX_NUMBER < 2 * SERVERS_PER_PART);
/// The number of bits for a field of a ticket. The remaining seven bits of the part, above the
/// field, hold the ID of the server that issued the ticket.
const TICKET_BITS: u32 = 45;

/// The meaning of a ping's number.
#[derive(PartialEq, Debug)]
pub(super) enum Ping {
    /// The sender wants the number back, to measure the round trip.
    Keepalive,
    /// The sender of the ping is still receiving a frame, so the link counts as busy for this long.
    Busy(Duration),
    /// The sender announces its current feature level.
    Level(u32),
    Report(Report),
    RosterPart(RosterPart),
}

/// One of the pings that make up a roster.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct RosterPart(u64);

/// The layout of a ping's number: the lowest `bits` bits hold a value, and the bits above hold
/// `tag`.
struct Layout {
    tag: u64,
    bits: u32,
}

impl Layout {
    fn encode(&self, value: u64) -> u64 {
        (self.tag << self.bits) | (value & mask(self.bits))
    }

    /// Returns the value, if the number has this tag.
    fn decode(&self, number: u64) -> Option<u64> {
        (number >> self.bits == self.tag).then_some(number & mask(self.bits))
    }
}

impl Ping {
    pub(super) fn decode(number: u64) -> Self {
        if let Some(nanos) = BUSY.decode(number) {
            Self::Busy(Duration::from_nanos(nanos))
        } else if let Some(level) = LEVEL.decode(number) {
            Self::Level(level as u32)
        } else if let Some(seconds) = DATE.decode(number) {
            Self::Report(Report::WallClock { seconds })
        } else if let Some(both) = FREE_SPACE.decode(number) {
            let bytes = (both & mask(SPACE_BITS)) * SPACE_UNIT;
            let freeing = (both >> SPACE_BITS) * SPACE_UNIT;
            Self::Report(Report::FreeSpace(FreeSpace { bytes, freeing }))
        } else if let Some(part) = ROSTER.decode(number) {
            Self::RosterPart(RosterPart(part))
        } else if let Some(fingerprint) = RETENTION.decode(number) {
            Self::Report(Report::Retention { fingerprint })
        } else {
            Self::Keepalive
        }
    }
}

pub(super) fn encode_busy(time: Duration) -> u64 {
    BUSY.encode(time.as_nanos() as u64)
}

pub(super) fn encode_level(level: u32) -> u64 {
    LEVEL.encode(level.into())
}

/// Returns the pings that carry a report to an older server. Sizes are rounded down, and hashes and
/// secrets lose their highest bits.
pub(super) fn encode_report(report: &Report) -> Vec<u64> {
    match report {
        Report::FreeSpace(FreeSpace { bytes, freeing }) => {
            let units = |bytes: &u64| (bytes / SPACE_UNIT).min(mask(SPACE_BITS));
            vec![FREE_SPACE.encode(units(freeing) << SPACE_BITS | units(bytes))]
        }
        Report::WallClock { seconds } => vec![DATE.encode(MAX_SECONDS.min(*seconds))],
        Report::Retention { fingerprint } => vec![RETENTION.encode(*fingerprint)],
        Report::Roster(roster) => encode_roster(roster),
    }
}

fn encode_roster(roster: &Roster) -> Vec<u64> {
    let mut pings = Vec::new();
    let mut push = |part: u64, value: u64| pings.push(ROSTER.encode(part << PART_BITS | value));

    for (first_part, set) in [(MEMBERS, &roster.members), (REMOVED, &roster.removed)] {
        for half in 0..2 {
            let ids = set.iter().filter(|id| id.0 / SERVERS_PER_PART == half);
            let bits = ids.map(|id| 1 << (id.0 % SERVERS_PER_PART)).sum();
            push(first_part + half, bits);
        }
    }

    for (issuer, ticket) in &roster.tickets {
        let issuer = issuer.0 << TICKET_BITS;
        push(TICKET_SINCE, issuer | ticket.since.0.min(mask(TICKET_BITS)));
        push(TICKET_SECRET, issuer | short_secret(ticket.secret));
    }
    pings
}

impl RosterPart {
    /// Updates `roster` with this part. A ticket arrives as two parts, so the caller provides
    /// `since`, which stores the ticket's index until the part with its secret arrives.
    pub(super) fn apply(self, roster: &mut Roster, since: &mut Index) {
        let part = self.0 >> PART_BITS;
        let value = self.0 & mask(PART_BITS);
        match part {
            MEMBERS..REMOVED => replace_half(&mut roster.members, part - MEMBERS, value),
            REMOVED..TICKET_SINCE => replace_half(&mut roster.removed, part - REMOVED, value),
            TICKET_SINCE => *since = Index(value & mask(TICKET_BITS)),
            TICKET_SECRET => {
                if let Some(issuer) = ServerId::from_number(value >> TICKET_BITS) {
                    let ticket = Ticket { since: *since, secret: short_secret(value) };
                    roster.tickets.insert(issuer, ticket);
                }
            }
            _ => {}
        }
    }
}

/// Replaces half of a set of servers with the servers in the bitmap `bits`. `half` is 0 for the IDs
/// below `SERVERS_PER_PART`, and 1 for the others.
fn replace_half(set: &mut BTreeSet<ServerId>, half: u64, bits: u64) {
    set.retain(|id| id.0 / SERVERS_PER_PART != half);
    for bit in (0..SERVERS_PER_PART).filter(|bit| bits >> bit & 1 == 1) {
        if let Some(id) = ServerId::from_number(half * SERVERS_PER_PART + bit) {
            set.insert(id);
        }
    }
}

/// Returns the part of a fingerprint that fits in a ping.
pub(super) fn short_fingerprint(fingerprint: u64) -> u64 {
    fingerprint & mask(RETENTION.bits)
}

/// Returns the part of a ticket's secret that fits in a ping.
pub(super) fn short_secret(secret: u64) -> u64 {
    secret & mask(TICKET_BITS)
}

/// Returns a number whose lowest `bits` bits are set.
const fn mask(bits: u32) -> u64 {
    (1 << bits) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_numbers_keep_their_meaning() {
        let busy = Duration::from_nanos(7);
        assert_eq!(encode_busy(busy), 0x8000_0000_0000_0007);
        assert_eq!(Ping::decode(encode_busy(busy)), Ping::Busy(busy));
        assert_eq!(encode_level(3), 0x4000_0000_0000_0003);
        assert_eq!(Ping::decode(encode_level(3)), Ping::Level(3));

        let free_space = FreeSpace { bytes: 5 << 20, freeing: (64 << 40) - (64 << 10) };
        for (report, number) in [
            (Report::FreeSpace(free_space), 0x2fff_ffff_c000_0050),
            (Report::WallClock { seconds: 9 }, 0x3000_0000_0000_0009),
            (Report::Retention { fingerprint: 9 }, 0x1000_0000_0000_0009),
        ] {
            assert_eq!(encode_report(&report), [number]);
            assert_eq!(Ping::decode(number), Ping::Report(report));
        }

        // A keepalive has the age of its connection in nanoseconds, here 30 years.
        assert_eq!(Ping::decode(946 * 10_u64.pow(15)), Ping::Keepalive);
    }

    #[test]
    fn values_that_do_not_fit_leave_the_tag_alone() {
        let free_space = FreeSpace { bytes: (5 << 20) + 1, freeing: u64::MAX };
        for (report, number) in [
            (Report::FreeSpace(free_space), 0x2fff_ffff_c000_0050),
            (Report::WallClock { seconds: 1 << 63 }, 0x3fff_ffff_ffff_ffff),
            (Report::Retention { fingerprint: u64::MAX }, 0x10ff_ffff_ffff_ffff),
        ] {
            assert_eq!(encode_report(&report), [number]);
        }
    }

    #[test]
    fn the_pings_of_a_roster_replace_the_previous_one() {
        let ids = |numbers: &[u64]| numbers.iter().copied().map(ServerId).collect();
        let roster = |secret| Roster {
            members: ids(&[1, 51, 52]),
            removed: ids(&[3, 99]),
            tickets: [(ServerId(99), Ticket { since: Index(7), secret })].into(),
        };
        let pings = encode_report(&Report::Roster(roster(u64::MAX)));
        let sets = [0x1108 << 48 | 2, 0x1110 << 48 | 1, 0x1120 << 48 | 8, 0x1130_8000 << 32];
        assert_eq!(pings[..4], sets);
        assert_eq!(pings[4..], [0x114c_6000_0000_0007, 0x115c_7fff_ffff_ffff]);

        let mut received = Roster { members: ids(&[3, 99]), ..Roster::default() };
        let mut since = Index(0);
        for ping in pings {
            let Ping::RosterPart(part) = Ping::decode(ping) else { panic!("{ping:x}") };
            part.apply(&mut received, &mut since);
        }
        assert_eq!(received, roster((1 << 45) - 1));
    }
}
