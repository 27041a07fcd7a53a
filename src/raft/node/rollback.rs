//! A leader detects a follower whose disk was rolled back to an older copy. That happens if a data
//! directory is restored from a backup, or a disk loses writes that it had reported as complete.
//!
//! The follower cannot notice the rollback, and continues as if nothing had happened. The leader
//! notices it when the follower rejects an entry that it has already acknowledged in this term. An
//! intact follower never does that, because within a term it never replaces entries that agree with
//! the leader's. A follower that gets a snapshot rejects nothing, so its rollback goes unnoticed.
//!
//! Replies can be delayed, so the rejection is proof only if it is newer than the acknowledgement.
//! An older one may be from before the follower had the entry, or from before a loss of its disk.
//! To tell the order, the leader uses *rounds*, which are numbered heartbeats. Each reply names the
//! latest round that the follower has seen. If the acknowledgement arrived during round 7, a
//! rejection that names round 8 must be newer.
//!
//! A server that lost entries may also have forgotten a vote that elected another leader in a later
//! term. The current leader must not use such a server to commit entries or confirm reads. So the
//! server is treated as if it had lost its disk (`rejoin.rs`). The leader appends a new no-op, and
//! does not count the server towards a quorum until the other servers have committed the no-op and
//! the server has stored it. No delayed reply from before the rollback can refer to that entry.
//! Meanwhile the server can still vote, which a leader cannot prevent.

use super::{Context, Node};
use crate::node::progress::QuorumStatus;
use crate::node::role::Role;
use crate::{AppendEntriesReply, AppendOutcome, Effect, Position, ServerId, Ticket};

impl Node {
    /// Checks whether `reply` proves that the disk of the peer `from` was rolled back. If so,
    /// starts the peer's recovery and returns `true`.
    pub(super) fn detect_rollback(
        &mut self,
        from: ServerId,
        reply: &AppendEntriesReply,
        context: &mut Context<'_>,
    ) -> bool {
        let AppendOutcome::Rejected { hint, .. } = reply.outcome else { return false };
        if self.refusal().is_some() {
            // This server is not the leader, or is transferring leadership. During a transfer, a
            // new no-op would make the target fall behind. Detection can wait, because the peer
            // will reject again.
            return false;
        }

        // The rejection is proof only if the peer lacks an entry that it has acknowledged, is not
        // recovering anyway, and replies to a round that began after the acknowledgement.
        let last = self.log.last().index;
        let Role::Leader(leader) = &mut self.role else { return false };
        let Some(peer) = leader.peer_mut(from) else { return false };
        let acknowledged = peer.match_index;
        // `hint` is the peer's last entry that may agree with the leader's log. If the peer still
        // had the acknowledged entry, `hint` would be that entry or a later one. So a lower index
        // shows the loss, and so does a lower term, because terms never decrease along a log.
        let has_lost_entry =
            hint.index < acknowledged || self.log.term_at(acknowledged) > Some(hint.term);
        let is_recovering = !peer.counts_for_quorum() || reply.recovering;
        if !has_lost_entry || is_recovering || reply.round <= peer.matched_round {
            return false;
        }

        // Treat the peer as if it had lost its disk: it does not count until it has a new no-op,
        // and the other servers have committed that entry.
        peer.reset(last);
        peer.heard_at = Some(context.now);
        // `life` is the ID of a recovery. A server that knows that it has lost its disk picks the
        // ID itself, and sends it in a `Rejoin`. This peer does not know, so the leader picks a
        // random ID, which no `Rejoin` will match.
        let life = Ticket(context.rng.next_u64());
        let entry = Position::new(self.current_term, last.next());
        peer.quorum_status = QuorumStatus::Recovering { life, entry };

        // Report the lost entries: those after `hint`, and at least the acknowledged one.
        let first_lost = hint.index.min(acknowledged.previous()).next();
        context.effects.push(Effect::RolledBack {
            peer: from,
            first: first_lost,
            last: acknowledged,
        });
        self.append_no_op(context);
        self.replicate(context);
        true
    }
}
