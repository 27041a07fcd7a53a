//! The monitor checks that term, vote and log are on stable storage before any message that relies
//! on them is sent (figure 2), and that they stay there.

use jangada_raft::{AppendOutcome, Message, ServerId};

use super::cluster::Cluster;
use super::fact::DiskState;
use super::one_vote_a_term::vote_in;
use super::server::Server;
use super::violation::{Check, Property};

/// Checks a message that a server sends.
pub(super) fn sent(server: &Server, to: ServerId, message: &Message) -> Check {
    if server.recovering {
        recovering(server, to, message)?;
    }

    let property = Property::StableStorage;
    let id = server.id;
    let kept = server.durable_vote;

    // A follower may acknowledge only entries that are on its disk.
    match message {
        // Pre-votes concern a term that the sender need not have entered.
        Message::RequestVote(request) if request.pre_vote => return Ok(()),
        Message::RequestVoteReply(reply) if reply.pre_vote => return Ok(()),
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
    property.holds(term <= kept.term, || {
        format!("{id} speaks to {to} in term {term}, but its disk has term {}", kept.term)
    })?;
    let Some(candidate) = vote_in(message, id, to) else { return Ok(()) };
    // For an earlier term, the vote was already durable before the disk moved to a later term.
    property.holds(term < kept.term || kept.voted_for == Some(candidate), || {
        format!("{id} votes for {candidate} in term {term}, but the vote is not on its disk")
    })
}

/// Checks a message from a recovering server. That server does not know what it voted for or
/// acknowledged, so it must not vote, and its replies must say that it is recovering.
fn recovering(server: &Server, to: ServerId, message: &Message) -> Check {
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

/// Checks that the disk from which a server is about to start has lost nothing. The only exception
/// is a disk that has lost everything, after which the server recovers from a quorum.
pub(super) fn started(cluster: &Cluster, server: &Server, disk: &DiskState<'_>) -> Check {
    // The server may have lost everything, and written more since, without being observed.
    if disk.recovering && (disk.is_formatted() || server.unobserved) {
        return Ok(());
    }

    let property = Property::StableStorage;
    let id = server.id;
    let kept = server.durable_vote;
    let last = server.durable_index();
    // Uncommitted entries may have been replaced while the server was not observed.
    let last = if server.unobserved { last.min(cluster.commit_index()) } else { last };
    let vote = disk.vote();
    let snapshot = disk.snapshot;
    let base = disk.base;

    // The term and the vote must have survived. The last log entry may supply the term.
    let logged = disk.log.last().is_some_and(|entry| entry.term >= kept.term);
    property.holds(vote.term >= kept.term || logged, || {
        format!("{id} starts in term {}, but its disk had term {}", vote.term, kept.term)
    })?;
    let forgotten =
        vote.term == kept.term && kept.voted_for.is_some() && vote.voted_for != kept.voted_for;
    property.holds(!forgotten, || format!("{id} starts without its vote of term {}", kept.term))?;

    // The snapshot and the durable part of the log must have survived.
    let durable_snapshot = server.durable_snapshot;
    property.holds(snapshot >= durable_snapshot, || {
        format!(
            "{id} starts with a snapshot up to {snapshot}; its disk had one to {durable_snapshot}"
        )
    })?;
    // The entries before the log's base are committed, so they need no comparison.
    let chain = disk.chain(cluster.committed(base.index), last);
    let was_replaced_unobserved = server.unobserved && !server.has(last, cluster.committed(last));
    let has_durable_entries =
        disk.last() >= last && (last <= base.index || server.has(last, chain));
    property.holds(was_replaced_unobserved || has_durable_entries, || {
        let entries = disk.log.len();
        format!("{id} starts with {entries} entries, but its disk had others, up to {last}")
    })?;

    // The disk must tell correctly whether the server is still recovering.
    let recovered = disk.recovering || server.may_have_recovered() || server.unobserved;
    property.holds(recovered, || format!("{id} starts as if it had recovered, and has not"))?;
    property.holds(!disk.recovering || server.recovering, || {
        format!("{id} starts as if it had lost its disk, and has not")
    })
}
