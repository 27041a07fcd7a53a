//! Answers an operator's questions, such as `why no-leader`, from the events that this server has
//! recorded. The crate `jangada-why` does the reasoning.

use std::sync::Arc;

use jangada_engine::internal::prelude::*;
use jangada_engine::{Event, EventKind, Replica, ReplicaHandle, TraceEvent};
use jangada_raft::{Index, Status, Time};
use jangada_script::internal::{AnyInquiry, AnyQuestion};
use jangada_why::internal::explain_events;
use tokio::sync::mpsc;

use super::jobs::{Job, run_job};
use crate::http::problem::{Code, Problem, unanswered};

/// Answers a question such as `why no-leader`.
///
/// Unlike a sandbox, a server does not know which fault was injected, so the answer names no root
/// cause. It lists the events that led to the situation, as far as this server has recorded them.
/// The events of other servers are not available.
///
/// `members` has the members that this server knew when it started, as [`initial_members`] returns
/// them.
pub(crate) async fn answer(
    jobs: &mpsc::Sender<Job>,
    handle: &ReplicaHandle,
    members: Option<&TraceEvent>,
    question: &str,
) -> Result<String, Problem> {
    let inquiry = parse_inquiry(question)?;

    // Handle the questions that the recorded events cannot answer. `inquiry.at` is set if the
    // question is about an earlier time.
    match inquiry.question {
        AnyQuestion::NotCommitted(index) if inquiry.at.is_none() => {
            let observation = handle.observe().await.ok_or_else(unanswered)?;
            return Ok(explain_uncommitted(index, &observation.raft));
        }
        AnyQuestion::NotCommitted(_) => {
            let detail =
                "a running server does not keep earlier states of its log: ask without `at`";
            return Err(Problem::new(Code::Refused, detail));
        }
        AnyQuestion::Overwritten(..) => {
            let detail = "a running server does not keep earlier states of its log, but its black \
                          box does: ask on the page that `jangada web DIR...` serves";
            return Err(Problem::new(Code::Refused, detail));
        }
        AnyQuestion::RefusedVote(_) => {
            let detail = format!(
                "a running server does not keep past messages, but its black box does: run \
                 `jangada replay DIR... --trace FILE`, then `jangada {inquiry} --trace FILE`"
            );
            return Err(Problem::new(Code::Refused, detail));
        }
        AnyQuestion::LostLeadership(server) if server != handle.id() => {
            let own = handle.id();
            let detail = format!("{own} can answer this only about itself: ask {server}");
            return Err(Problem::new(Code::Refused, detail));
        }
        AnyQuestion::LostLeadership(_) | AnyQuestion::NoLeader => {}
    }

    // Answer the remaining questions from this server's events. The event with the initial members
    // goes first.
    let read_history = |server: &Replica| {
        let events = server.events().latest(usize::MAX);
        (events.iter().map(TraceEvent::from).collect::<Vec<_>>(), server.timing())
    };
    let (events, timing) = run_job(jobs, read_history).await.ok_or_else(unanswered)?;
    let events: Vec<_> = members.cloned().into_iter().chain(events).collect();
    let answer = explain_events(&events, timing, &inquiry);
    Ok(format!("{answer}(All times count from when {} started.)\n", handle.id()))
}

/// Explains whether the server knows this entry to be committed, and what the entry waits for.
fn explain_uncommitted(index: Index, raft: &Status) -> String {
    let own = raft.id;
    let committed = raft.commit_index;
    let last = raft.last_log.index;
    if index <= committed {
        return format!("{index} is committed: {own} knows it.\n");
    }
    if index > last {
        return format!("{own} has no entry {index}: its log ends at {last}.\n");
    }

    let reason = match raft.leader {
        None => "it knows no leader".to_owned(),
        Some(leader) if leader != own => format!("{leader} leads, and knows which servers lack it"),
        Some(_) => {
            // This server is the leader. List the servers that have not stored the entry yet.
            let peers = raft.peers.iter().map(|peer| (peer.id, peer.match_index));
            let stored = peers.chain([(own, raft.durable_index)]);
            let behind = stored.filter(|(_, last_stored)| *last_stored < index);
            let lagging: Vec<_> = behind.map(|(id, _)| id.to_string()).collect();
            match lagging.join(", ").as_str() {
                // Every server has the entry. It will be committed together with the first entry of
                // this term (Raft paper, section 5.4.2).
                "" => "it leads, and has not committed an entry of its own term yet".to_owned(),
                ids => format!("it leads, and these do not have it on their disks: {ids}"),
            }
        }
    };
    format!(
        "{own} has entry {index}, but knows the log to be committed only up to {committed}: \
         {reason}.\n"
    )
}

fn parse_inquiry(question: &str) -> Result<AnyInquiry, Problem> {
    AnyInquiry::parse(question).map_err(|_| {
        let detail = format!(
            "`{question}` is not a supported question: ask `why no-leader`, `why S1 lost \
             leadership` or `why 17 is not committed`"
        );
        Problem::new(Code::BadParameter, detail)
    })
}

/// Returns a trace event with the members that a server knows when it starts. This is needed
/// because the server records no event for a configuration from a snapshot or from the bootstrap.
pub(crate) fn initial_members(raft: &Status) -> TraceEvent {
    let configuration = Arc::new(raft.configuration.clone());
    let kind = EventKind::Configured { server: raft.id, at: raft.configured_at, configuration };
    TraceEvent::from(&Event { at: Time::default(), kind })
}

#[cfg(test)]
mod tests {
    use super::*;
    use jangada_engine::ServerStatus;
    use jangada_raft::RoleKind;

    #[test]
    fn a_leader_names_itself_if_its_own_disk_lacks_the_entry() {
        let leader = ServerStatus::example(2, RoleKind::Leader).raft.unwrap();
        let behind = Index(leader.last_log.index.0 - 1);
        let slow = Status { durable_index: behind, commit_index: behind, ..leader };
        let text = explain_uncommitted(slow.last_log.index, &slow);
        assert!(text.contains("do not have it on their disks: S2."), "{text}");
        let new = Status { durable_index: slow.last_log.index, ..slow };
        let text = explain_uncommitted(new.last_log.index, &new);
        assert!(text.contains("has not committed an entry of its own term yet."), "{text}");
    }
}
