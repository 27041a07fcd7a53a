//! Waits for the answer to a query that may be slow. Sending such a query to the next server would
//! block that server too, so the client [probes](Probe) the first one, and stays with it for as long
//! as it is running the query.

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
    /// Waits for the `answer` of the server `target`. `known` is the leader that was known when the
    /// query was sent.
    ///
    /// If the server dies while it runs the query, `timeout` is set to zero. The query may have
    /// caused the crash, so it must not be sent to another server.
    pub(super) async fn await_query(
        &self,
        target: ServerId,
        known: Option<ServerId>,
        attempts: Attempts,
        query: &[u8],
        mut answer: oneshot::Receiver<Result<Response, CallError>>,
        timeout: &mut Timeout,
    ) -> Result<Response, CallError> {
        let mut attempt = Timeout { from: Instant::now(), length: attempts.per_server };
        let mut is_running = false;
        let mut is_deposed = false;
        let mut is_probe_due = false;
        loop {
            // Each iteration either waits or sends a probe, and the two alternate.
            let now = Instant::now();
            let end = attempt.end().min(timeout.end());
            let follows_leader = attempts.pinned.is_none() && !is_running && !is_deposed;
            let step = async {
                if !is_probe_due {
                    sleep_until(end.min(now + attempts.per_server / 2)).await;
                    return None;
                }
                let end = if is_deposed && !is_running { now + LAST_ANSWER_TIME } else { end };
                Some(Box::pin(self.probe(target, query, end)).await)
            };

            let progress = tokio::select! {
                biased;
                answer = &mut answer => {
                    let answer = answer.unwrap_or(Err(CallError::Unknown));
                    if is_running && matches!(answer, Err(CallError::Unknown)) {
                        timeout.length = Duration::ZERO;
                    }
                    return answer;
                }
                progress = step => progress,
                () = self.leader_other_than([known, Some(target)]), if follows_leader => {
                    is_deposed = true;
                    None
                }
            };

            is_probe_due = progress.is_none();
            if timeout.has_expired() {
                return Err(CallError::Unknown);
            }
            let Some(progress) = progress else { continue };

            // A server that runs the query gets more time. Any sign of progress renews the attempt.
            if progress == Progress::Running {
                is_running = true;
                attempt.length = attempt.length.max(TIMEOUT_WHILE_RUNNING);
            }
            if progress != Progress::Absent
                || self.known_leader() == Some(target)
                || self.transport.is_busy(target)
            {
                attempt.restart(Some(Instant::now()));
            }

            // After a change of leader, stay with the old one only if it is already running the
            // query.
            if attempt.has_expired() || (is_deposed && !is_running) {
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
