//! The monitor checks that term, vote and log are on stable storage before any message that relies
//! on them is sent (figure 2 of the Raft paper), and that they stay there.
//!
//! Two kinds of server get special treatment:
//!
//! * A *recovering* server has lost its whole disk, and is restoring its state from its peers.
//! * An *unobserved* server has run without reporting its events, so the monitor's model of its
//!   disk may be out of date.

use jangada_raft::{AppendOutcome, Message, ServerId};

use super::cluster::Cluster;
use super::fact::DiskState;
use super::one_vote_a_term::vote_in;
use super::server::Server;
use super::violation::{Check, Property};

/// Checks that everything that a server's message relies on is on the server's disk.
pub(super) fn sent(server: &Server, to: ServerId, message: &Message) -> Check {
    if server.recovering {
        sent_while_recovering(server, to, message)?;
    }

    let property = Property::StableStorage;
    let id = server.id;
    let durable = server.durable_vote;

    match message {
        // Pre-votes concern a term that the sender need not have entered.
        Message::RequestVote(request) if request.pre_vote => return Ok(()),
        Message::RequestVoteReply(reply) if reply.pre_vote => return Ok(()),
        // A follower may acknowledge only entries that are on its disk.
        Message::AppendEntriesReply(reply) => {
            if let AppendOutcome::Matched(index) = reply.outcome {
                let last = server.durable_index();
                property.holds(index <= last, || {
                    format!("{id} tells {to} that it has {index}, but its disk has up to {last}")
                })?;
            }
        }
        _ => {}
    }

    // The term of the message, and any vote in it, must be on the disk.
    let term = message.term();
    property.holds(term <= durable.term, || {
        format!("{id} speaks to {to} in term {term}, but its disk has term {}", durable.term)
    })?;
    let Some(candidate) = vote_in(message, id, to) else { return Ok(()) };
    // The disk stores only the vote of its latest term. If the message is of an earlier term, its
    // vote became durable before the disk moved on, and has been overwritten since.
    property.holds(term < durable.term || durable.voted_for == Some(candidate), || {
        format!("{id} votes for {candidate} in term {term}, but the vote is not on its disk")
    })
}

/// Checks a message from a recovering server. That server does not know what it voted for or
/// acknowledged, so it must not vote, and its replies must say that it is recovering.
fn sent_while_recovering(server: &Server, to: ServerId, message: &Message) -> Check {
    let counts_towards_quorum = match message {
        Message::AppendEntriesReply(reply) => !reply.recovering,
        Message::InstallSnapshotReply(reply) => !reply.recovering,
        _ => vote_in(message, server.id, to).is_some(),
    };
    Property::StableStorage.holds(!counts_towards_quorum, || {
        format!("{} has lost its disk, has not recovered, and tells {to}: {message}", server.id)
    })
}

/// Checks that a server has lost data only if a disk fault was injected. The server repairs the
/// loss from its peers, or from its log after a restart, so no other check would notice a bug that
/// loses data on a healthy disk.
pub(super) fn lost(server: &Server, how: &str) -> Check {
    Property::StableStorage
        .holds(server.disk_harmed, || format!("the disk of {} is sound, but {how}", server.id))
}

/// Checks that the disk from which a server is about to start has lost nothing. The exceptions
/// are a disk that was swapped on purpose, and one that has lost everything, after which the server
/// recovers from a quorum.
pub(super) fn started(cluster: &Cluster, server: &Server, disk: &DiskState<'_>) -> Check {
    if server.disk_swapped {
        return Ok(());
    }
    // After a total loss, there is nothing to compare. The disk is then normally empty, but an
    // unobserved server may have written to it again since the loss.
    if disk.recovering && (disk.is_formatted() || server.unobserved) {
        return Ok(());
    }

    let property = Property::StableStorage;
    let id = server.id;
    let durable = server.durable_vote;
    // The log must have survived up to `last`. For an unobserved server, only committed entries
    // count, because a leader may have replaced the uncommitted ones in the meantime.
    let last = server.durable_index();
    let last = if server.unobserved { last.min(cluster.commit_index()) } else { last };
    let vote = disk.vote();
    let snapshot = disk.snapshot;
    let base = disk.base;

    // The term and the vote must have survived. A server starts in the term of its last log entry
    // if that is later than the stored term, so it is enough if that entry has the term.
    let log_has_term = disk.log.last().is_some_and(|entry| entry.term >= durable.term);
    property.holds(vote.term >= durable.term || log_has_term, || {
        format!("{id} starts in term {}, but its disk had term {}", vote.term, durable.term)
    })?;
    let had_voted_in_term = vote.term == durable.term && durable.voted_for.is_some();
    let is_vote_lost = had_voted_in_term && vote.voted_for != durable.voted_for;
    property.holds(!is_vote_lost, || {
        format!("{id} starts without its vote of term {}", durable.term)
    })?;

    // The snapshot must have survived.
    let durable_snapshot = server.durable_snapshot;
    property.holds(snapshot >= durable_snapshot, || {
        format!(
            "{id} starts with a snapshot up to {snapshot}; its disk had one to {durable_snapshot}"
        )
    })?;

    // The durable part of the log must have survived. `chain` is a hash of the disk's entries up to
    // `last`, and must equal the hash in the monitor's model of the server. There are two
    // exceptions:
    //
    // * The server has compacted its log up to `base`, and `last` is within that part. Compacted
    //   entries are committed, so they need no comparison.
    // * The server is unobserved, and the entries in its model are not the committed ones. A leader
    //   may then have replaced them while the monitor was not watching.
    let chain = disk.chain(cluster.committed(base.index), last);
    let was_replaced_unobserved = server.unobserved && !server.has(last, cluster.committed(last));
    let has_durable_entries =
        disk.last() >= last && (last <= base.index || server.has(last, chain));
    property.holds(was_replaced_unobserved || has_durable_entries, || {
        let entries = disk.log.len();
        format!("{id} starts with {entries} entries, but its disk had others, up to {last}")
    })?;

    // The disk must tell correctly whether the server is still recovering.
    let may_have_recovered = server.may_have_recovered() || server.unobserved;
    property.holds(disk.recovering || may_have_recovered, || {
        format!("{id} starts as if it had recovered, and has not")
    })?;
    property.holds(!disk.recovering || server.recovering, || {
        format!("{id} starts as if it had lost its disk, and has not")
    })
}
