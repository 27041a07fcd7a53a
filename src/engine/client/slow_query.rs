//! Waits for the answer to a query that may be slow.
//!
//! A client normally moves on to the next server if it gets no answer in time. But a slow query
//! would then block that server too. So while the client waits, it sends [probes](Probe): small
//! requests that ask whether the query is queued, running or absent at the server. The client keeps
//! waiting for as long as the server reports that it has the query.

use std::time::Duration;

use jangada_net::{CallError, Request, Response};
use jangada_raft::ServerId;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{Attempts, LAST_ANSWER_TIME, Requester, Timeout};
use crate::Consistency;
use crate::messages::call::Call;
use crate::messages::query_probe::{Probe, Progress};

/// How long a server that is running the query may leave the probes unanswered.
const TIMEOUT_WHILE_RUNNING: Duration = Duration::from_secs(3);

impl Requester {
    /// Waits for the `answer` of the server `target`. `leader_at_start` is the leader that was
    /// known when the query was sent.
    ///
    /// `timeout` is the limit of the whole request. If the server dies while it runs the query,
    /// this function sets `timeout` to zero, so that the caller does not retry. The query may have
    /// caused the crash, and could crash the next server too.
    pub(super) async fn await_query(
        &self,
        target: ServerId,
        leader_at_start: Option<ServerId>,
        attempts: Attempts,
        query: &[u8],
        mut answer: oneshot::Receiver<Result<Response, CallError>>,
        timeout: &mut Timeout,
    ) -> Result<Response, CallError> {
        let mut attempt_timeout = Timeout { from: Instant::now(), length: attempts.per_server };
        // Whether a probe has shown that the target has started the query.
        let mut is_running = false;
        // Whether a server other than the target has become the leader.
        let mut has_new_leader = false;
        let mut is_probe_due = false;

        loop {
            // Each iteration either waits or sends a probe, and the two alternate.
            let now = Instant::now();
            let end = attempt_timeout.end().min(timeout.end());
            let watches_for_new_leader =
                attempts.pinned.is_none() && !is_running && !has_new_leader;
            let sleep_or_probe = async {
                if !is_probe_due {
                    sleep_until(end.min(now + attempts.per_server / 2)).await;
                    return None;
                }
                // After a change of leader, the target gets only a moment to report that it is
                // already running the query.
                let probe_deadline =
                    if has_new_leader && !is_running { now + LAST_ANSWER_TIME } else { end };
                Some(Box::pin(self.probe(target, query, probe_deadline)).await)
            };

            // `progress` is the result of a probe, or `None` if this iteration has not completed
            // one.
            let progress = tokio::select! {
                biased;
                answer = &mut answer => {
                    let answer = answer.unwrap_or(Err(CallError::Unknown));
                    // The call has ended without an answer while the query was running. The query
                    // may have crashed the server, so leave no time for a retry.
                    if is_running && matches!(answer, Err(CallError::Unknown)) {
                        timeout.length = Duration::ZERO;
                    }
                    return answer;
                }
                progress = sleep_or_probe => progress,
                () = self.leader_other_than([leader_at_start, Some(target)]),
                    if watches_for_new_leader =>
                {
                    has_new_leader = true;
                    None
                }
            };

            // Send a probe next, unless this iteration has just completed one.
            is_probe_due = progress.is_none();
            if timeout.has_expired() {
                return Err(CallError::Unknown);
            }
            let Some(progress) = progress else { continue };

            // A server that is running the query may take longer to answer the next probes.
            if progress == Progress::Running {
                is_running = true;
                attempt_timeout.length = attempt_timeout.length.max(TIMEOUT_WHILE_RUNNING);
            }

            // Keep waiting if the target has the query, is the leader, or has a busy link.
            if progress != Progress::Absent
                || self.known_leader() == Some(target)
                || self.transport.is_busy(target)
            {
                attempt_timeout.restart(Some(Instant::now()));
            }

            // After a change of leader, keep waiting only if the target is already running the
            // query.
            if attempt_timeout.has_expired() || (has_new_leader && !is_running) {
                return Err(CallError::Unknown);
            }
        }
    }

    /// Asks `target` how far it is with `query`. No response by `deadline` counts as `Absent`.
    async fn probe(&self, target: ServerId, query: &[u8], deadline: Instant) -> Progress {
        let (reply, answer) = oneshot::channel();
        let request = Request::Read(Probe::encode(query), Consistency::Stale);
        self.transport.call(target, Call { request, reply: reply.into() });
        match timeout_at(deadline, answer).await {
            Ok(Ok(Ok(response))) => Progress::parse(&response.answer),
            _ => Progress::Absent,
        }
    }
}
