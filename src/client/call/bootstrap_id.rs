//! Checks that the cluster's bootstrap ID stays the same during an operation that takes several
//! requests. Log indexes, and therefore the positions of listings and watches, are meaningless once
//! the cluster has been bootstrapped again.

use std::sync::{Arc, OnceLock};

use uuid::Uuid;

use super::Client;
use super::answer::Answer;
use crate::error::{Error, Refusal};

/// The bootstrap ID that all responses must carry. The first response sets it, unless it was given
/// in advance. The ID is `None` for a cluster that an older release bootstrapped.
pub(super) type Expected = Arc<OnceLock<Option<Uuid>>>;

/// The error code for a response with an unexpected bootstrap ID.
pub(crate) const OTHER_CLUSTER: &str = "other_cluster";

const BOOTSTRAP_ID: &str = "x-jangada-founding";

/// Whether a response comes from a server that has not joined a cluster yet. Such a server is
/// empty, which is the initial state of every cluster, so it is compatible with any bootstrap ID.
pub(super) fn is_before_bootstrap(answer: &Answer) -> bool {
    answer.header(BOOTSTRAP_ID).is_none() && answer.number("x-jangada-index") == Some(0)
}

impl Client {
    /// Returns a clone that accepts only responses with this bootstrap ID, and otherwise fails with
    /// `other_cluster`. Use it to resume a watch from a log index that was saved together with its
    /// [bootstrap ID](crate::Watch::bootstrap).
    pub fn of_founding(&self, founding: Uuid) -> Self {
        Self { founding: Some(Arc::new(Some(founding).into())), ..self.clone() }
    }

    /// Returns a clone that remembers the first bootstrap ID that it or one of its clones sees, and
    /// rejects responses with any other. An ID that is already expected stays in force.
    pub(crate) fn in_one_cluster(&self) -> Self {
        Self { founding: Some(self.founding.clone().unwrap_or_default()), ..self.clone() }
    }

    /// The bootstrap ID that this client expects, if it expects one.
    pub(crate) fn founding(&self) -> Option<Uuid> {
        *self.founding.as_ref()?.get()?
    }

    /// Fails if the response has a different bootstrap ID than expected. The first successful
    /// response from a cluster member sets the expectation.
    pub(super) fn check_bootstrap_id(&self, answer: &Answer) -> Result<(), Error> {
        let Some(expected) = &self.founding else { return Ok(()) };
        let found = answer.header(BOOTSTRAP_ID).and_then(|id| id.parse().ok());

        // Where the response must not be checked, the expected ID is simply the one that was found.
        let expected = if answer.status.is_success() {
            if is_before_bootstrap(answer) { found } else { *expected.get_or_init(|| found) }
        } else if found.is_none() || answer.status.is_server_error() {
            // An error without an ID may come from a proxy, or from a server that has not joined
            // yet.
            found
        } else {
            expected.get().copied().unwrap_or(found)
        };
        if expected == found {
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
