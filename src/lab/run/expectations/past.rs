//! Some expectations are about single log entries, or about what has happened earlier in the run.
//! This module checks them against the logs, and against the *chronicle*: the record of the run
//! that a sandbox's invariant monitor keeps.
//!
//! A check returns `Ok(Ok(()))` if the expectation holds, `Ok(Err(found))` with a description of
//! what was found instead, and `Err(failure)` if the expectation could not be checked.

use jangada_engine::ClusterStatus;
use jangada_engine::internal::Chronicle;
use jangada_engine::internal::prelude::*;
use jangada_invariants::Property;
use jangada_raft::{Position, ServerId};

use super::{CheckResult, Cluster, Failure, Runner};

impl<C: Cluster> Runner<C> {
    /// Calls `inspect` with the chronicle, and returns its result. Fails unless the cluster is a
    /// sandbox with an invariant monitor.
    pub(super) fn chronicle<T>(&self, inspect: impl FnOnce(&Chronicle) -> T) -> Result<T, Failure> {
        self.sandbox()?.events().chronicle(inspect).ok_or_else(|| {
            Failure::Other(
                "the history of this cluster is not recorded; use `jangada --virtual` or `jangada \
                 run` for this check"
                    .to_owned(),
            )
        })
    }

    /// Checks that each of these servers has the entry, in its log or in its snapshot.
    pub(super) async fn has_entry(
        &self,
        status: &ClusterStatus,
        ids: &[ServerId],
        entry: Position,
    ) -> CheckResult {
        for server in ids.iter().filter_map(|id| status.server(*id)) {
            let id = server.id;
            let last = server.last_log;
            if last.index < entry.index {
                return Ok(Err(format!("the log of {id} ends with {last}")));
            }
            let lines = self.cluster.log(id, entry.index.previous(), entry.index).await?;
            match lines.iter().find(|line| line.index == entry.index) {
                Some(line) if line.term == entry.term => {}
                Some(line) => {
                    let other = Position::new(line.term, line.index);
                    return Ok(Err(format!("{id} has {other} there ({})", line.command)));
                }
                // The log has been compacted at this index. A snapshot contains only committed
                // entries, so the server has the expected entry exactly if that entry was
                // committed.
                None if self.chronicle(|past| past.is_committed(entry))? => {}
                None => return Ok(Err(format!("the snapshot of {id} has another entry there"))),
            }
        }
        Ok(Ok(()))
    }

    /// Checks that the monitor has found a violation of this property, or of any property if
    /// `None`.
    pub(super) fn violated(&self, property: Option<Property>) -> CheckResult {
        // Fail if the sandbox has no monitor, because every property would then seem to hold.
        self.chronicle(|_| ())?;

        let violations = self.sandbox()?.events().violations();
        if violations.iter().any(|it| property.is_none_or(|wanted| wanted == it.property)) {
            return Ok(Ok(()));
        }
        let others: Vec<_> = violations.iter().map(|it| it.property.name()).collect();
        Ok(Err(if others.is_empty() {
            "every property holds".to_owned()
        } else {
            format!("only this is violated: {}", others.join(", "))
        }))
    }
}
