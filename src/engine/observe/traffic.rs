//! Counts the messages between the servers of a sandbox, and hashes them into a digest. The counts
//! show what a simulation has exercised, and the digest shows whether two runs were the same.

use std::hash::{DefaultHasher, Hash, Hasher};

use easy_ext::ext;
use jangada_raft::{AppendOutcome, Message, RoleKind, ServerId, Time};

/// Counts of the messages between the servers of a sandbox, and a digest of them.
#[derive(Clone, Default, Debug)]
pub struct Traffic {
    /// Dropped because the link was cut.
    pub cut: u64,
    /// Dropped at random.
    pub lost: u64,
    /// Delivered a second time, later.
    pub doubled: u64,
    /// Held back so that later ones could overtake them.
    pub overtaken: u64,
    /// Large commands that a leader refused because they would have filled the disks.
    pub(crate) without_space: u64,
    received: [[u64; Traffic::KINDS.len()]; Traffic::ROLES.len()],
    digest: DefaultHasher,
}

impl Traffic {
    /// The kinds of messages that are counted separately.
    pub const KINDS: [&'static str; 16] = [
        "pre-vote request",
        "vote request",
        "pre-vote reply",
        "vote reply",
        "heartbeat",
        "entries",
        "matched",
        "rejected",
        "read index",
        "read index reply",
        "snapshot offer",
        "snapshot part",
        "snapshot reply",
        "timeout now",
        "rejoin",
        "rejoin reply",
    ];

    /// The roles of their receivers.
    pub const ROLES: [RoleKind; 4] =
        [RoleKind::Follower, RoleKind::PreCandidate, RoleKind::Candidate, RoleKind::Leader];

    /// Returns how many messages were delivered, as `received[role][kind]`. The receiver's role is
    /// an index into [`ROLES`](Self::ROLES), and the message's kind an index into
    /// [`KINDS`](Self::KINDS).
    pub fn received(&self) -> &[[u64; Traffic::KINDS.len()]; Traffic::ROLES.len()] {
        &self.received
    }

    /// Returns a number that two runs share only if the same messages were delivered at the same
    /// times in the same order.
    pub fn digest(&self) -> u64 {
        self.digest.finish()
    }

    /// Counts a delivered message, and adds it to the digest. `role` is the receiver's role.
    pub(crate) fn deliver(
        &mut self,
        at: Time,
        from: ServerId,
        to: ServerId,
        role: Option<RoleKind>,
        message: &Message,
    ) {
        if let Some(place) = Self::ROLES.iter().position(|known| Some(*known) == role) {
            self.received[place][kind(message)] += 1;
        }
        let mut fields = Fields { bytes: [0; _], length: 0, digest: &mut self.digest };
        (at, from, to, message).hash(&mut fields);
        fields.flush();
    }
}

/// The methods of [`Traffic`] that are for the other crates, and not for programs.
#[ext(TrafficExt)]
pub impl Traffic {
    /// Returns how many commands were refused for lack of disk space.
    fn without_space(&self) -> u64 {
        self.without_space
    }
}

/// A buffer that passes all fields of a message to the digest in one write. That gives the same
/// digest as one write per field, in half the time.
struct Fields<'a> {
    bytes: [u8; 128],
    length: usize,
    digest: &'a mut DefaultHasher,
}

impl Fields<'_> {
    fn flush(&mut self) {
        self.digest.write(&self.bytes[..std::mem::take(&mut self.length)]);
    }
}

impl Hasher for Fields<'_> {
    #[inline]
    fn write(&mut self, field: &[u8]) {
        if let Some(free) = self.bytes.get_mut(self.length..self.length + field.len()) {
            free.copy_from_slice(field);
            self.length += field.len();
        } else {
            self.flush();
            self.digest.write(field);
        }
    }

    fn finish(&self) -> u64 {
        let mut digest = self.digest.clone();
        digest.write(&self.bytes[..self.length]);
        digest.finish()
    }
}

/// Returns the index of a message's kind in [`Traffic::KINDS`].
fn kind(message: &Message) -> usize {
    match message {
        Message::RequestVote(request) if request.pre_vote => 0,
        Message::RequestVote(_) => 1,
        Message::RequestVoteReply(reply) if reply.pre_vote => 2,
        Message::RequestVoteReply(_) => 3,
        Message::AppendEntries(append) if append.last <= append.prev_log.index => 4,
        Message::AppendEntries(_) => 5,
        Message::AppendEntriesReply(reply) => match reply.outcome {
            AppendOutcome::Matched(_) => 6,
            AppendOutcome::Rejected { .. } => 7,
        },
        Message::ReadIndex(_) => 8,
        Message::ReadIndexReply(_) => 9,
        Message::InstallSnapshot(install) if install.part.is_none() => 10,
        Message::InstallSnapshot(_) => 11,
        Message::InstallSnapshotReply(_) => 12,
        Message::TimeoutNow(_) => 13,
        Message::Rejoin(_) => 14,
        Message::RejoinReply(_) => 15,
    }
}
