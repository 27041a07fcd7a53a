//! Two file names are twins if they look the same but differ in their Unicode form. This module
//! warns when a command creates a twin, and points to the twin of a name that is not found.

use jangada_engine::{ClientError, Consistency};
use jangada_files::{Answer, Query, Refusal};
use jangada_text::twins;

use super::caller::Caller;
use super::failure::Failure;

impl Caller {
    /// Warns if a change has given a file the twin of another file's name.
    pub(super) async fn warn_of_twin(&self, answer: &Answer) {
        let name = match answer {
            Answer::Created { file, .. } => &file.name,
            Answer::Written(written) => &written.file.name,
            Answer::Renamed { name, .. } => name,
            _ => return,
        };
        if let Some(twin) = self.twin(name.as_str()).await {
            self.screen.print(&format!("warning: {}", twins::describe(&twin)));
        }
    }

    /// Adds to the refusal of a name that its twin exists.
    pub(super) async fn name_twin(&self, error: ClientError) -> Failure {
        let twin = match &error {
            ClientError::Refused(Refusal::NoSuchFile { file }) => self.twin(file).await,
            _ => None,
        };
        match twin {
            Some(twin) => Failure::Twin { error, twin },
            None => Failure::File(error),
        }
    }

    async fn twin(&self, name: &str) -> Option<String> {
        // A stale read needs no leader, and is in no history.
        let client = self.client.with(Consistency::Stale);
        for twin in twins::spellings(name) {
            match client.query(Query::Stat { file: twin.clone() }).await {
                Ok(_) => return Some(twin),
                Err(ClientError::Refused(_)) => {}
                Err(_) => break,
            }
        }
        None
    }
}
