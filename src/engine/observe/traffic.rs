//! Counts the messages between the servers of a sandbox, and hashes them into a digest. The counts
//! show what a simulation has exercised, and the digest shows whether two runs were the same.

use std::hash::{DefaultHasher, Hash, Hasher};

use easy_ext::ext;
use jangada_raft::{AppendOutcome, Message, RoleKind, ServerId, Time};

/// Counts of the messages between the servers of a sandbox, and a digest of them.
#[derive(Clone, Default, Debug)]
pub struct Traffic {
    /// The number of messages that were dropped because their link was cut.
    pub cut: u64,
    /// The number of messages that were dropped at random.
    pub lost: u64,
    /// The number of messages that were duplicated.
    pub doubled: u64,
    /// The number of messages that were held back, so that later ones could overtake them.
    pub overtaken: u64,
    /// The number of large commands that a leader refused because they would have filled the disks.
    pub(crate) without_space: u64,
    /// The number of delivered messages, by the receiver's role and then by the message's kind.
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

    /// The roles of receivers for which messages are counted separately.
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
        if let Some(role_index) = Self::ROLES.iter().position(|known| Some(*known) == role) {
            self.received[role_index][kind_index(message)] += 1;
        }

        let mut hasher = BufferedHasher { bytes: [0; _], length: 0, digest: &mut self.digest };
        (at, from, to, message).hash(&mut hasher);
        hasher.flush();
    }
}

/// The methods of [`Traffic`] that only jangada's own crates use. They are not a stable API.
#[ext(TrafficExt)]
pub impl Traffic {
    /// Returns how many commands were refused for lack of disk space.
    fn without_space(&self) -> u64 {
        self.without_space
    }
}

/// A buffer that passes all fields of a message to the digest in one write. That gives the same
/// digest as one write per field, in half the time.
struct BufferedHasher<'a> {
    bytes: [u8; 128],
    /// How many of `bytes` are in use.
    length: usize,
    digest: &'a mut DefaultHasher,
}

impl BufferedHasher<'_> {
    /// Writes the buffered bytes to the digest, and empties the buffer.
    fn flush(&mut self) {
        self.digest.write(&self.bytes[..self.length]);
        self.length = 0;
    }
}

impl Hasher for BufferedHasher<'_> {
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
fn kind_index(message: &Message) -> usize {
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
