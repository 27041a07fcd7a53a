//! Checks that the cluster's bootstrap ID stays the same during an operation that takes several
//! requests. Log indexes, and therefore the positions of listings and watches, are meaningless once
//! the cluster has been bootstrapped again.

use std::sync::{Arc, OnceLock};

use uuid::Uuid;

use super::Client;
use super::answer::Answer;
use crate::error::{Error, Refusal};

/// The bootstrap ID that all answers must have, once there was one answer. It is `None` for a
/// cluster that an older release has bootstrapped.
pub(super) type Expected = Arc<OnceLock<Option<Uuid>>>;

/// The code of the error for an answer from another bootstrap.
pub(crate) const OTHER_CLUSTER: &str = "other_cluster";

const BOOTSTRAP_ID: &str = "x-jangada-founding";

/// Whether an answer is from a server that has yet to join. It is empty, as every bootstrap was.
pub(super) fn is_before_bootstrap(answer: &Answer) -> bool {
    answer.header(BOOTSTRAP_ID).is_none() && answer.number("x-jangada-index") == Some(0)
}

impl Client {
    /// Returns the same client, which takes answers only from this bootstrap of the cluster, and
    /// fails with `other_cluster` at any other. Use it to go on with a watch from a log index that
    /// was saved together with its [bootstrap](crate::Watch::bootstrap).
    pub fn of_founding(&self, founding: Uuid) -> Self {
        Self { founding: Some(Arc::new(Some(founding).into())), ..self.clone() }
    }

    /// Returns a client that takes answers only from the bootstrap that answers first, to it or to
    /// one of its clones.
    pub(crate) fn in_one_cluster(&self) -> Self {
        Self { founding: Some(self.founding.clone().unwrap_or_default()), ..self.clone() }
    }

    /// The bootstrap that it expects, if it expects one that has an id.
    pub(crate) fn founding(&self) -> Option<Uuid> {
        *self.founding.as_ref()?.get()?
    }

    /// Fails if an answer is from another bootstrap than the expected one.
    pub(super) fn check_bootstrap_id(&self, answer: &Answer) -> Result<(), Error> {
        let Some(expected) = &self.founding else { return Ok(()) };
        let found = answer.header(BOOTSTRAP_ID).and_then(|id| id.parse().ok());
        let expected = if answer.status.is_success() {
            if is_before_bootstrap(answer) { found } else { *expected.get_or_init(|| found) }
        } else if found.is_none() || answer.status.is_server_error() {
            // A refusal without an id may be that of a proxy, or of a server that has yet to join.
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
