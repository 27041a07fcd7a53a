//! A cluster that is bootstrapped a second time has the same UUID, certificates and settings as
//! before. Its [`Charter`] distinguishes the two bootstraps. Each initial member (or *founder*)
//! draws a random UUID for its disk, called its *disk number*. The charter lists these disk
//! numbers, and the bootstrap ID is derived from them.
//!
//! This module has the data types, and `peers/bootstrap/` says how servers agree on a charter. An
//! *end* is the server or client at one end of a connection.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::ServerId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The placeholder for the disk number of a disk that an older release has formatted or uses. Such
/// a release has no charters, and draws no disk number.
pub(crate) const OLD_DISK: Uuid = Uuid::nil();

/// The initial members that may take part in the first election, each with its disk number. A
/// cluster that an older release has bootstrapped has the empty charter.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Charter {
    /// The sequence number of the charter, which increases whenever the list of disks changes. A
    /// charter with a higher round replaces an earlier charter that has not been used.
    pub(crate) round: u32,
    pub(crate) disks: BTreeMap<ServerId, Uuid>,
}

/// What one end of a connection tells the other about its bootstrap.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct BootstrapStatus {
    /// The sender's disk number, if it began as an initial member with an empty log.
    pub(crate) disk: Option<Uuid>,
    pub(crate) charter: Option<Charter>,
    pub(crate) stage: Stage,
}

/// Whether one end of a connection may still change its charter.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// The end may change its charter, because it has no data of any cluster yet.
    #[default]
    Open,
    /// The end must keep its charter, because it depends on that bootstrap: it has won the first
    /// election, or has accepted log entries, a request for its vote or the answer to a call from
    /// the running cluster.
    Final,
    /// The end has announced no status, like the servers of older releases. It is unknown whether
    /// its log is empty.
    Unannounced,
}

/// What a server keeps on its disk about its bootstrap: its own disk number and its charter.
///
/// The text form is `DISK ROUND ID=DISK,ID=DISK,...`: the own disk number, the charter's round, and
/// the charter's disk number for each server ID. A `-` replaces a missing own disk number, and an
/// empty list of disks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Record {
    pub(crate) disk: Option<Uuid>,
    pub(crate) charter: Charter,
}

impl Charter {
    /// Returns the bootstrap ID. It is a UUID made from the XOR of all disk numbers, so it changes
    /// if any of the disks is replaced.
    ///
    /// Returns `None` if an older release took part in bootstrapping the cluster, because that
    /// release could not store an ID.
    pub(crate) fn id(&self) -> Option<Uuid> {
        if self.disks.is_empty() || self.names(OLD_DISK) {
            return None;
        }
        let bits = self.disks.values().fold(0, |bits, disk| bits ^ disk.as_u128());
        Some(uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid())
    }

    /// Returns whether the charter lists this disk number.
    pub(crate) fn names(&self, disk: Uuid) -> bool {
        self.disks.values().any(|named| *named == disk)
    }
}

impl BootstrapStatus {
    /// Returns the status that is assumed for a server that announces none.
    pub(crate) fn unannounced() -> Self {
        Self { disk: Some(OLD_DISK), charter: Some(Charter::default()), stage: Stage::Unannounced }
    }

    /// Returns the bootstrap ID, or `None` if this end has no charter or its charter has no ID.
    pub(crate) fn id(&self) -> Option<Uuid> {
        self.charter.as_ref()?.id()
    }

    /// Returns whether this end may still change its charter.
    pub(crate) fn is_open(&self) -> bool {
        self.stage == Stage::Open
    }

    /// Returns whether the two ends belong to different bootstraps, and neither can still change
    /// its charter.
    pub(crate) fn conflicts_with(&self, other: &Self) -> bool {
        if is_on(Bug::FoundingsMerge) {
            return false;
        }
        !self.is_open() && !other.is_open() && self.id() != other.id()
    }

    /// Returns whether the two ends may vote for each other in the first election. That is so in
    /// two cases:
    ///
    /// - They have the same charter, and it lists both of their disks.
    /// - Each has a charter without a bootstrap ID, because an older release takes part in the
    ///   bootstrap.
    pub(crate) fn bootstraps_with(&self, other: &Self) -> bool {
        let (Some(own_charter), Some(other_charter)) = (&self.charter, &other.charter) else {
            return false;
        };
        let is_listed = |end: &Self| end.disk.is_some_and(|disk| own_charter.names(disk));
        match own_charter.id() {
            Some(_) => own_charter == other_charter && is_listed(self) && is_listed(other),
            None => other_charter.id().is_none(),
        }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Charter { round, disks } = &self.charter;
        let disks: Vec<_> = disks.iter().map(|(id, disk)| format!("{}={disk}", id.0)).collect();
        let disks = if disks.is_empty() { "-".to_owned() } else { disks.join(",") };
        let disk = self.disk.map_or_else(|| "-".to_owned(), |disk| disk.to_string());
        write!(f, "{disk} {round} {disks}")
    }
}

impl FromStr for Record {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let [disk, round, disks] = text.split(' ').collect::<Vec<_>>()[..] else { return Err(()) };
        let parse_member = |part: &str| {
            let (id, disk) = part.split_once('=')?;
            Some((ServerId(id.parse().ok()?), disk.parse().ok()?))
        };
        let disks = match disks {
            "-" => BTreeMap::new(),
            list => list.split(',').map(parse_member).collect::<Option<_>>().ok_or(())?,
        };
        let disk = match disk {
            "-" => None,
            number => Some(number.parse().map_err(drop)?),
        };
        Ok(Self { disk, charter: Charter { round: round.parse().map_err(drop)?, disks } })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Data directories have these lines, and programs have the tokens with this id.
    #[test]
    fn records_and_their_ids_stay() {
        let one = "5b0e7c3a-91d4-4f6b-8a27-c3e1f09d4b68";
        let other = "e2a94d17-06bc-4358-b9f0-7d5a82c61e03";
        let id = "b9a7312d-9768-4c33-b3d7-bebb725b556b".parse().ok();
        for (text, id) in [
            (format!("{one} 2 1={one},3={other}"), id),
            (format!("- 2 1={one},3={other}"), id),
            (format!("{one} 1 1={one},2={OLD_DISK}"), None),
            ("- 0 -".to_owned(), None),
        ] {
            let record: Record = text.parse().unwrap();
            assert_eq!((record.to_string(), record.charter.id()), (text, id));
        }
        for bad in ["", "- 0", "- x -", "x 0 -", "- 0 1", "- 0 1=x", "- 0 - -"] {
            assert_eq!(bad.parse::<Record>(), Err(()), "{bad}");
        }
    }
}
