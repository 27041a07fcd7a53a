//! A [`Case`] describes one corruption trial of the whole-server simulation: what is corrupted, in
//! which kind of cluster, and how it is repaired. Its methods predict what the servers can recover
//! by themselves.
//!
//! A trial corrupts the same bytes on all servers, except on one that is absent. The servers can
//! still recover those bytes in three ways: from the archive, from the absent server, or by
//! correcting a flipped bit with a checksum.
//!
//! The word "block" has two meanings in this file:
//!
//! - The enum [`Block`] names the data that is corrupted, which can be of any kind.
//! - A *block of the snapshot* is the chunk that holds the records of several files, including
//!   their names and small contents. A server needs all of the names in order to start.

use crate::random::Rng;

#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub(super) block: Block,
    pub(super) corruption: Corruption,
    pub(super) servers: u64,
    pub(super) moment: Moment,
    pub(super) archive: Archive,
    /// Whether later writes have retired the log segment in which the block was written.
    pub(super) is_old: bool,
    pub(super) cure: Cure,
    /// If a second file is corrupted at the same time, the kind of data that is corrupted in it.
    pub(super) second: Option<Block>,
}

/// The kind of stored data that is corrupted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Block {
    /// One of the chunks of a large file.
    Piece,
    /// The only chunk of a file.
    OnlyPiece,
    /// A part of a file that was uploaded in parts.
    Part,
    /// A file so small that its content is inside a block of the snapshot.
    SmallFile,
    /// The bytes that were appended to a large file, which are also inside a block of the snapshot.
    Tail,
    /// The name of a file.
    Metadata,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Corruption {
    FlippedBit,
    /// Several bytes are zeroed, which no checksum can correct.
    ZeroedBytes,
}

/// What the servers are doing when the corruption happens.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Moment {
    Running,
    /// The servers are running, and the data is not in a snapshot yet.
    BeforeSnapshot,
    /// The servers are stopped, and then start from the corrupted disks.
    Stopped,
    /// One server is down for a while, and keeps its intact copy.
    OneIsAbsent,
    /// One server is down for so long that it needs a snapshot, and keeps its intact copy.
    OneIsFarBehind,
    /// One server has not yet applied an append, which the others applied while the bytes were
    /// intact.
    OneLags,
}

/// The state of the cluster's archive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Archive {
    Off,
    /// All files are archived before they are corrupted.
    On,
    /// The files were renamed after they were archived. So the archive has all their contents, but
    /// not the current blocks of the snapshot.
    Outdated,
    /// The archive is switched on only after the corruption.
    Late,
}

/// What the operator does about the corrupted files in the end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Cure {
    Upload,
    Restore,
    Sync,
    Delete,
}

const BLOCKS: [Block; 6] =
    [Block::Piece, Block::OnlyPiece, Block::Part, Block::SmallFile, Block::Tail, Block::Metadata];

/// The kinds of cluster: the number of servers, and what they are doing.
const CLUSTERS: [(u64, Moment); 7] = [
    (1, Moment::Running),
    (1, Moment::BeforeSnapshot),
    (1, Moment::Stopped),
    (3, Moment::Running),
    (3, Moment::Stopped),
    (3, Moment::OneIsAbsent),
    (3, Moment::OneIsFarBehind),
];

impl Case {
    /// Returns the cases in which all running servers have applied the same entries.
    pub(super) fn all(rng: &mut Rng) -> Vec<Self> {
        Self::in_clusters(&CLUSTERS, rng)
    }

    /// Returns the cases in which one server has not yet applied an append.
    pub(super) fn with_lagging_server(rng: &mut Rng) -> Vec<Self> {
        Self::in_clusters(&[(3, Moment::OneLags)], rng)
    }

    /// Returns a case for each combination of block, corruption, cluster and archive. The other
    /// fields are chosen at random.
    fn in_clusters(clusters: &[(u64, Moment)], rng: &mut Rng) -> Vec<Self> {
        let mut cases = Vec::new();
        for block in BLOCKS {
            for corruption in [Corruption::FlippedBit, Corruption::ZeroedBytes] {
                for &(servers, moment) in clusters {
                    for archive in [Archive::Off, Archive::On, Archive::Outdated, Archive::Late] {
                        let is_old = rng.chance(0.3);
                        let cure =
                            *rng.pick(&[Cure::Upload, Cure::Restore, Cure::Sync, Cure::Delete]);
                        let second =
                            *rng.pick(&[None, Some(Block::SmallFile), Some(Block::OnlyPiece)]);
                        let allows_second = matches!(moment, Moment::Running | Moment::OneLags);
                        let second = if allows_second { second } else { None };
                        cases.push(Self {
                            block,
                            corruption,
                            servers,
                            moment,
                            archive,
                            is_old,
                            cure,
                            second,
                        });
                    }
                }
            }
        }

        cases.retain(|case| !case.needs_salvage() && !case.is_redundant());
        cases
    }

    /// Returns whether the servers could not start again, so that only a salvage would help. That
    /// happens if a name is lost while they are stopped: a starting server then cannot tell which
    /// files exist. `records.rs` covers those cases.
    fn needs_salvage(&self) -> bool {
        self.moment == Moment::Stopped && self.must_be_noticed()
    }

    /// Returns whether the servers must notice the corruption while they are running. That is so if
    /// a name is lost: a server cannot start from that snapshot, and so has to take a new snapshot
    /// before it restarts.
    pub(super) fn must_be_noticed(&self) -> bool {
        self.block == Block::Metadata && self.loses_block()
    }

    /// Returns whether the corruption is in a block of the snapshot that cannot be recovered.
    pub(super) fn loses_block(&self) -> bool {
        // `is_beyond_repair` assumes that an archive has every corrupted byte. An outdated archive
        // lacks the current blocks of the snapshot, so such a block is lost unless the checksum
        // corrects it.
        let is_archive_useless = self.archive == Archive::Outdated && !self.is_correctable();
        self.is_in_snapshot_block() && (self.is_beyond_repair() || is_archive_useless)
    }

    /// Returns whether a server is sure to correct the error by means of the checksum. That works
    /// only for a block of the snapshot in which a single bit is flipped. If the second file is
    /// corrupted in a block of the snapshot too, one block may get both flipped bits, so the
    /// correction is not certain.
    fn is_correctable(&self) -> bool {
        let may_be_hit_twice = self.of_second_file().is_some_and(|it| it.is_in_snapshot_block());
        self.is_in_snapshot_block()
            && self.corruption == Corruption::FlippedBit
            && !may_be_hit_twice
    }

    /// Returns whether the trial stops the only server right after the first read of the corrupted
    /// block. That tests that the server replaces its unusable snapshot while it shuts down.
    pub(super) fn stops_at_once(&self) -> bool {
        let is_only_block = self.loses_block() && self.second.is_none();
        self.servers == 1
            && self.moment == Moment::Running
            && self.archive == Archive::Off
            && is_only_block
    }

    /// Returns whether appends use the native port instead of HTTP. The cure is random and has no
    /// other effect on an append, so it selects half of the cases.
    pub(super) fn appends_natively(&self) -> bool {
        matches!(self.cure, Cure::Upload | Cure::Delete)
    }

    /// Returns whether an append is the first command. With an outdated archive, that tests that
    /// the append waits for the repair of the file's end, which is a log entry of its own.
    pub(super) fn appends_at_once(&self) -> bool {
        self.archive == Archive::Outdated && self.appends_natively()
    }

    /// Returns whether a restart and a read are the first commands. A starting server has no state
    /// yet, so it can repair a file from an outdated archive only after it has restored the rest.
    pub(super) fn restarts_at_once(&self) -> bool {
        self.archive == Archive::Outdated && !self.appends_at_once()
    }

    /// Returns whether one server is cut off during the cure, and then catches up from a snapshot.
    /// It knows of the corruption, but never applies the entries that have the correct bytes.
    pub(super) fn one_misses_cure(&self) -> bool {
        self.servers == 3 && self.moment == Moment::Running && self.archive == Archive::Off
    }

    /// Returns this case with `block` and `second` swapped, so that its methods make predictions
    /// about the second file. Returns `None` if only one file is corrupted.
    pub(super) fn of_second_file(&self) -> Option<Self> {
        Some(Self { block: self.second?, second: Some(self.block), ..*self })
    }

    pub(super) fn begins_with_archive(&self) -> bool {
        matches!(self.archive, Archive::On | Archive::Outdated)
    }

    /// Returns whether this combination of moment and archive would test nothing new. Either the
    /// archive alone determines the outcome, or the case becomes equal to another. For example,
    /// `BeforeSnapshot` is pointless with an archive, because taking a restore point also takes a
    /// snapshot.
    fn is_redundant(&self) -> bool {
        match self.moment {
            Moment::Running => self.archive == Archive::Outdated && !self.is_in_snapshot_block(),
            Moment::Stopped => self.archive == Archive::Outdated,
            Moment::OneLags => matches!(self.archive, Archive::Outdated | Archive::Late),
            Moment::BeforeSnapshot | Moment::OneIsAbsent | Moment::OneIsFarBehind => {
                self.archive != Archive::Off
            }
        }
    }

    pub(super) fn has_absent_server(&self) -> bool {
        matches!(self.moment, Moment::OneIsAbsent | Moment::OneIsFarBehind)
    }

    pub(super) fn is_in_snapshot_block(&self) -> bool {
        matches!(self.block, Block::SmallFile | Block::Tail | Block::Metadata)
    }

    /// Returns whether the servers have no way to get the bytes back by themselves.
    pub(super) fn is_beyond_repair(&self) -> bool {
        let has_peer_copy = match self.moment {
            Moment::OneIsAbsent => true,
            // A server that needs a snapshot to catch up cannot repair bytes that are inside a
            // block of the snapshot. It only saves its copy of them for the operator.
            Moment::OneIsFarBehind => !self.is_in_snapshot_block(),
            _ => false,
        };
        !self.begins_with_archive() && !has_peer_copy && !self.is_correctable()
    }
}

impl Corruption {
    /// Returns a corrupted copy of the bytes.
    pub(super) fn apply(self, intact: &[u8], rng: &mut Rng) -> Vec<u8> {
        let mut changed = intact.to_vec();
        match self {
            Self::FlippedBit => {
                changed[rng.below(intact.len() as u64) as usize] ^= 1 << rng.below(8);
            }
            Self::ZeroedBytes => changed.fill(0),
        }
        changed
    }
}
