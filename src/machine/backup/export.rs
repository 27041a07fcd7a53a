//! A backup of a custom state machine is taken by exporting its state on one server. This module is
//! the reading side: it asks the state machine to begin an export, and fetches the state chunk by
//! chunk.
//!
//! The state machine also returns the backup's *description*: JSON with its name, its version and
//! the serde schemas of its types. An import uses that to check that it can read the backup.

use bytes::Bytes;
use jangada_engine::internal::EXPORT_PAUSE;
use jangada_engine::{Consistency, Proposer};
use jangada_raft::Index;
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::description::Description;
use crate::wire::backup::{Question, parse_answer};

/// A handle for exporting a server's state. A state machine has at most one export at a time, and
/// keeps it until it is [ended](Self::end).
pub struct Export(Proposer);

jangada_engine::impl_debug!(Export);

impl Export {
    /// Returns a handle for a server in this process.
    pub fn at(server: Proposer) -> Self {
        Self(server)
    }

    /// Begins an export of the server's current state, which must include the entry `at_least`.
    /// Returns the description, as JSON.
    pub async fn begin(&self, at_least: Index) -> Result<Bytes, String> {
        let (index, json): (_, Bytes) = self.ask(Question::BeginExport).await?;
        // `index` is the last entry that the state includes. It lags behind while the server is
        // building its state again from the snapshot and the log.
        if index < at_least {
            return Err("the node is rebuilding its state: retry the backup".to_owned());
        }

        let mut description = Description::parse(&json)?;
        description.index = index.0;

        // Have the state machine complete the schemas in the description. It discovers parts of
        // them only while it encodes the state, and answers `None` while that is still in progress.
        loop {
            let (_, answer): (_, Option<Bytes>) =
                self.ask(Question::Describe(description.to_json().into())).await?;
            match answer {
                Some(complete) => return Ok(complete),
                None => sleep(EXPORT_PAUSE).await,
            }
        }
    }

    /// Returns the next part of the state, of at most 1 MiB; `None` after the last.
    pub async fn next(&self) -> Result<Option<Bytes>, String> {
        loop {
            let (_, chunk) = self.ask::<Option<Bytes>>(Question::NextChunk).await?;
            match chunk {
                // An empty chunk means that the next one is not ready yet.
                Some(chunk) if chunk.is_empty() => sleep(EXPORT_PAUSE).await,
                chunk => return Ok(chunk),
            }
        }
    }

    /// Ends the export, so that the state machine can release the state that it has kept for it.
    pub async fn end(&self) {
        // If this fails, the next export releases the state.
        let _ = self.ask::<()>(Question::EndExport).await;
    }

    /// Sends a question to the server's state machine. Returns its applied index and the answer.
    async fn ask<T: DeserializeOwned>(&self, question: Question) -> Result<(Index, T), String> {
        let response = self.0.query(question.query(), Consistency::Stale).await;
        let response = response.map_err(|error| format!("the node does not respond: {error}"))?;
        let answer = parse_answer(&response.answer)
            .ok_or("the node's state machine does not support exports")?;
        Ok((response.index, answer?))
    }
}
