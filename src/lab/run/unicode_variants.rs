//! Two file names are Unicode variants if they look the same but differ in their Unicode form. This
//! module warns when a command creates a variant, and points to the variant of a name that is not
//! found.
//!
//! For example, `é` can be one code point, or `e` followed by a combining accent. Other modules
//! call such names *twins*.

use jangada_engine::{ClientError, Consistency};
use jangada_files::{Answer, Query, Refusal};
use jangada_text::twins;

use super::caller::Caller;
use super::failure::Failure;

impl Caller {
    /// Prints a warning if `answer` reports a new file name that is a variant of an existing name.
    pub(super) async fn warn_of_unicode_variant(&self, answer: &Answer) {
        let name = match answer {
            Answer::Created { file, .. } => &file.name,
            Answer::Written(written) => &written.file.name,
            Answer::Renamed { name, .. } => name,
            _ => return,
        };
        if let Some(variant) = self.unicode_variant(name.as_str()).await {
            self.screen.print(&format!("warning: {}", twins::describe(&variant)));
        }
    }

    /// Converts an error to a `Failure`. If a file was not found but a variant of its name exists,
    /// the failure names that variant.
    pub(super) async fn name_unicode_variant(&self, error: ClientError) -> Failure {
        let variant = match &error {
            ClientError::Refused(Refusal::NoSuchFile { file }) => self.unicode_variant(file).await,
            _ => None,
        };
        match variant {
            Some(variant) => Failure::Twin { error, twin: variant },
            None => Failure::File(error),
        }
    }

    /// Returns an existing file name that is a variant of `name`, if there is one.
    async fn unicode_variant(&self, name: &str) -> Option<String> {
        // Use stale reads, because they need no leader, and are not recorded in the history.
        let client = self.client.with(Consistency::Stale);
        for variant in twins::spellings(name) {
            match client.query(Query::Stat { file: variant.clone() }).await {
                Ok(_) => return Some(variant),
                // No file has this spelling.
                Err(ClientError::Refused(_)) => {}
                // The cluster does not respond, and the hint is not worth further attempts.
                Err(_) => break,
            }
        }
        None
    }
}
