//! Checks that the cluster's bootstrap ID stays the same during an operation that takes several
//! requests. Log indexes, and therefore the positions of listings and watches, are meaningless once
//! the cluster has been bootstrapped again.
//!
//! The *bootstrap ID*, which the code calls `founding`, distinguishes two clusters that were
//! started from the same configuration. Servers send it in a response header.

use std::sync::{Arc, OnceLock};

use uuid::Uuid;

use super::Client;
use super::answer::Answer;
use crate::error::{Error, Refusal};

/// The bootstrap ID that all responses must carry, shared by the clones of a client.
///
/// The cell is empty until the first response sets it, unless the ID was given in advance. A cell
/// that is set to `None` stands for a cluster without an ID, which an older release bootstrapped.
pub(super) type Expected = Arc<OnceLock<Option<Uuid>>>;

/// The error code for a response with an unexpected bootstrap ID.
pub(crate) const OTHER_CLUSTER: &str = "other_cluster";

/// The response header that carries the bootstrap ID.
const BOOTSTRAP_ID: &str = "x-jangada-founding";

/// Returns whether a response comes from a server that has not joined a cluster yet. Such a server
/// is empty, which is the initial state of every cluster, so it is compatible with any bootstrap
/// ID. Its responses have no bootstrap ID, and report the log index 0.
pub(super) fn is_before_bootstrap(answer: &Answer) -> bool {
    answer.header(BOOTSTRAP_ID).is_none() && answer.number("x-jangada-index") == Some(0)
}

impl Client {
    /// Returns a clone that accepts only responses with this bootstrap ID, and otherwise fails with
    /// `other_cluster`. Use it to resume a watch from a log index that was saved together with its
    /// [bootstrap ID](crate::Watch::founding).
    pub fn of_founding(&self, founding: Uuid) -> Self {
        Self { founding: Some(Arc::new(Some(founding).into())), ..self.clone() }
    }

    /// Returns a clone that remembers the first bootstrap ID that it or one of its clones sees, and
    /// rejects responses with any other. An ID that is already expected stays in force.
    pub(crate) fn in_one_cluster(&self) -> Self {
        Self { founding: Some(self.founding.clone().unwrap_or_default()), ..self.clone() }
    }

    /// Returns the bootstrap ID that this client expects. Returns `None` if the client does not
    /// check the ID, has seen no response yet, or talks to a cluster that has no ID.
    pub(crate) fn founding(&self) -> Option<Uuid> {
        *self.founding.as_ref()?.get()?
    }

    /// Fails if the response has a different bootstrap ID than expected. The first successful
    /// response from a cluster member sets the expectation.
    pub(super) fn check_bootstrap_id(&self, answer: &Answer) -> Result<(), Error> {
        let Some(expected) = &self.founding else { return Ok(()) };
        let found = answer.header(BOOTSTRAP_ID).and_then(|id| id.parse().ok());

        let is_acceptable = if answer.status.is_success() {
            // The first successful response of a member sets the expected ID.
            is_before_bootstrap(answer) || *expected.get_or_init(|| found) == found
        } else if found.is_none() || answer.status.is_server_error() {
            // A 5xx response is not checked. Nor is an error without an ID, which may come from a
            // proxy, or from a server that has not joined yet.
            true
        } else {
            // Any other error is checked if an ID is expected already, but never sets that ID.
            expected.get().is_none_or(|id| *id == found)
        };
        if is_acceptable {
            return Ok(());
        }

        let detail = format!(
            "the cluster at {} has a different bootstrap ID than when this operation began, so it \
             does not have the earlier files and changes: list the files again, and start over",
            answer.endpoint
        );
        Err(Refusal::predicted(410, OTHER_CLUSTER, detail))
    }
}
