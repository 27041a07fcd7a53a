//! Servers send each other [`Report`]s about themselves, outside the Raft protocol. A report may be
//! lost, and replaces the previous one of its kind.
//!
//! A report travels in a frame whose first byte is 12, in postcard's wire format. The receiver
//! ignores a report of an unknown kind, and any bytes after the fields that it knows, so a later
//! release can add both.
//!
//! A server that does not understand [`REPORT_LEVEL`] would close the connection at that frame. It
//! gets its reports as [pings](super::pings).

use std::sync::Mutex;
use std::time::Duration;

use jangada_raft::Index;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::pings::{self, RosterPart};
use super::roster::Roster;
use crate::free_space::FreeSpace;
use crate::mutex::lock;

/// A server that understands this feature level can read reports, whatever the cluster's level is.
pub(super) const REPORT_LEVEL: u32 = 6;
/// The first byte of the frame.
const FRAME: u8 = 12;
/// The maximum size of a report's frame. The largest report is a *roster*, a server's view of the
/// membership. With 99 servers and all their *tickets* (the secrets that prove membership), it
/// takes less than 2,300 bytes.
const MAX_REPORT_BYTES: usize = 4 << 10;
/// The number of variants of [`Report`].
const KNOWN_KINDS: u32 = 4;
/// A retention report expires after this time, because its sender may have restarted without an
/// archive.
const RETENTION_LIFETIME: Duration = Duration::from_secs(10);

/// What a server says about itself. The order of the variants is the wire format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Report {
    /// The free space on the sender's disk.
    FreeSpace(FreeSpace),
    /// The sender's date, so that a leader need not trust its own clock alone.
    WallClock {
        /// The seconds of Unix time.
        seconds: u64,
    },
    /// The sender's retention settings, which say how long the cluster's archive keeps its restore
    /// points. A leader checks that a majority has the same settings before it deletes anything.
    Retention {
        /// A hash of the settings.
        fingerprint: u64,
    },
    /// The sender's view of the membership.
    Roster(Roster),
}

/// Why a frame is not a valid report.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReportError {
    /// The frame is longer than any report.
    #[error("a report has {0} B; the limit is {MAX_REPORT_BYTES} B")]
    TooLarge(usize),
    /// The frame is truncated, or has an impossible value.
    #[error("a report is truncated, or has an impossible value")]
    Malformed,
}

impl Report {
    /// Returns whether this frame holds a report.
    pub(super) fn is_in(frame: &[u8]) -> bool {
        frame.first() == Some(&FRAME)
    }

    /// Appends the encoded frame to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(FRAME);
        postcard::to_io(self, out).expect("invariant: numbers and lists can be written to memory");
    }

    /// Decodes a frame. Returns `None` for a kind of report that this release does not know.
    pub fn decode(frame: &[u8]) -> Result<Option<Self>, ReportError> {
        if frame.len() > MAX_REPORT_BYTES {
            return Err(ReportError::TooLarge(frame.len()));
        }
        let [FRAME, body @ ..] = frame else { return Err(ReportError::Malformed) };

        // Postcard begins an enum with the number of its variant. Read that number alone first, to
        // distinguish a report of a later release from a malformed report.
        let kind: u32 = postcard::from_bytes(body).map_err(|_| ReportError::Malformed)?;
        if kind >= KNOWN_KINDS {
            return Ok(None);
        }

        match postcard::from_bytes(body) {
            Ok(Self::Roster(roster)) if !roster.has_valid_ids() => Err(ReportError::Malformed),
            Ok(report) => Ok(Some(report)),
            Err(_) => Err(ReportError::Malformed),
        }
    }
}

/// A date that a server has reported, and when that was.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReportedDate {
    seconds: u64,
    at: Instant,
}

impl ReportedDate {
    /// Records a date that was reported just now. It is capped, so that adding its age cannot
    /// overflow.
    pub(super) fn new(seconds: u64) -> Self {
        Self { seconds: seconds.min(pings::MAX_SECONDS), at: Instant::now() }
    }

    /// Returns the date, and how long ago it was reported.
    pub(super) fn with_age(self) -> (Duration, Duration) {
        (Duration::from_secs(self.seconds), self.at.elapsed())
    }
}

/// The latest reports of one other server, from all connections with it.
#[derive(Debug, Default)]
pub(super) struct ReceivedReports(Mutex<Latest>);

#[derive(Debug, Default)]
struct Latest {
    free_space: Option<FreeSpace>,
    date: Option<ReportedDate>,
    /// The fingerprint, and when it arrived.
    retention: Option<(u64, Instant)>,
    roster: Roster,
    /// An older server sends each ticket of its roster as two pings. This field keeps the index
    /// from the first ping until the second ping arrives.
    ticket_since: Index,
}

impl ReceivedReports {
    pub(super) fn record(&self, report: Report) {
        let latest = &mut *lock(&self.0);
        match report {
            Report::FreeSpace(free_space) => latest.free_space = Some(free_space),
            Report::WallClock { seconds } => latest.date = Some(ReportedDate::new(seconds)),
            Report::Retention { fingerprint } => {
                latest.retention = Some((fingerprint, Instant::now()));
            }
            Report::Roster(roster) => latest.roster = roster,
        }
    }

    /// Records a part of an older server's roster.
    pub(super) fn record_part(&self, part: RosterPart) {
        let latest = &mut *lock(&self.0);
        part.apply(&mut latest.roster, &mut latest.ticket_since);
    }

    /// Forgets the free space and the roster, because a connection has ended. The date and the
    /// retention fingerprint are kept: their arrival time is stored, so a reader can tell when they
    /// are stale.
    pub(super) fn clear(&self) {
        let latest = &mut *lock(&self.0);
        *latest = Latest { date: latest.date, retention: latest.retention, ..Latest::default() };
    }

    pub(super) fn free_space(&self) -> Option<FreeSpace> {
        lock(&self.0).free_space
    }

    pub(super) fn date(&self) -> Option<ReportedDate> {
        lock(&self.0).date
    }

    pub(super) fn roster(&self) -> Roster {
        lock(&self.0).roster.clone()
    }

    /// Returns whether the server has recently reported this fingerprint of retention settings. An
    /// older server reports only the bits that fit in a ping, which also count as a match.
    pub(super) fn confirm_retention(&self, fingerprint: u64) -> bool {
        let Some((reported, at)) = lock(&self.0).retention else { return false };
        let matches = reported == fingerprint || reported == pings::short_fingerprint(fingerprint);
        matches && at.elapsed() <= RETENTION_LIFETIME
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;

    use jangada_raft::ServerId;

    use super::super::roster::Ticket;
    use super::*;

    fn encoded(report: &Report) -> Vec<u8> {
        let mut frame = Vec::new();
        report.encode(&mut frame);
        frame
    }

    /// One report of each kind, with its name in the golden file.
    fn samples() -> [(&'static str, Report); KNOWN_KINDS as usize] {
        let roster = Roster {
            members: [ServerId(1), ServerId(99)].into(),
            removed: [ServerId(3)].into(),
            tickets: [(ServerId(1), Ticket { since: Index(300), secret: u64::MAX })].into(),
        };
        [
            ("free-space", Report::FreeSpace(FreeSpace { bytes: 300, freeing: 5 })),
            ("wall-clock", Report::WallClock { seconds: 1 << 31 }),
            ("retention", Report::Retention { fingerprint: 1 << 63 }),
            ("roster", Report::Roster(roster)),
        ]
    }

    #[test]
    fn the_format_stays_as_it_is() {
        let mut lines = String::new();
        for (name, report) in samples() {
            let frame = encoded(&report);
            let hex: Vec<_> = frame.iter().map(|byte| format!("{byte:02x}")).collect();
            writeln!(lines, "{name} {}", hex.concat()).unwrap();
            assert_eq!(Report::decode(&frame), Ok(Some(report)));
        }
        assert_eq!(lines, include_str!("../../../tests/golden/wire/v1-reports.txt"));
    }

    #[test]
    fn later_kinds_and_fields_are_ignored() {
        assert_eq!(Report::decode(&[FRAME, KNOWN_KINDS as u8, 7]), Ok(None));
        assert_eq!(Report::decode(&[FRAME, 0xac, 0x02]), Ok(None));
        for (_, report) in samples() {
            let longer = [encoded(&report), vec![7]].concat();
            assert_eq!(Report::decode(&longer), Ok(Some(report)));
        }

        // This fails if a kind is added without being counted.
        let next_kind = [&[KNOWN_KINDS as u8][..], &[0; 100]].concat();
        assert!(postcard::from_bytes::<Report>(&next_kind).is_err());
    }

    #[test]
    fn truncated_reports_and_impossible_servers_are_refused() {
        for (_, report) in samples() {
            let frame = encoded(&report);
            for length in 0..frame.len() {
                assert_eq!(Report::decode(&frame[..length]), Err(ReportError::Malformed));
            }
        }

        let roster = Roster { removed: [ServerId(100)].into(), ..Roster::default() };
        assert_eq!(Report::decode(&encoded(&Report::Roster(roster))), Err(ReportError::Malformed));
    }

    #[test]
    fn the_largest_roster_is_within_the_limit() {
        let ids = || (1..=ServerId::MAX_NUMBER).map(ServerId);
        let ticket = Ticket { since: Index(u64::MAX), secret: u64::MAX };
        let tickets = ids().map(|id| (id, ticket)).collect();
        let roster = Roster { members: ids().collect(), removed: ids().collect(), tickets };
        let report = Report::Roster(roster);

        let mut frame = encoded(&report);
        frame.resize(MAX_REPORT_BYTES, 0);
        assert_eq!(Report::decode(&frame), Ok(Some(report)));
        frame.push(0);
        assert_eq!(Report::decode(&frame), Err(ReportError::TooLarge(MAX_REPORT_BYTES + 1)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_fingerprint_counts_while_it_is_recent_in_either_size() {
        let own = u64::MAX;
        let reports = ReceivedReports::default();
        for (fingerprint, is_same) in [(own - 1, false), (own >> 8, true), (own, true)] {
            reports.record(Report::Retention { fingerprint });
            assert_eq!(reports.confirm_retention(own), is_same);
        }

        tokio::time::advance(RETENTION_LIFETIME + Duration::from_millis(1)).await;
        assert!(!reports.confirm_retention(own));
    }
}
