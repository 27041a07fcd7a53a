//! Supplies the audit log with the history of this server's own copy of the file store, as lines of
//! JSON.
//!
//! The history has two kinds of items. A *change* affects a file. An *act* is an administrative
//! operation on limits, credentials or the settings of a bucket. The store describes an act in the
//! `Attribution` of its log entry, which is the record that names the entry's author.

use jangada_client::internal::api::{AttributedChange, Author};
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, ClientError, Consistency, ReplicaHandle};
use jangada_files::{Answer, Attribution, Change, MAX_PAGE, Query, Refusal};
use jangada_host::internal::{ChangeFeed, ChangePage, LocalFuture};
use serde_json::json;

/// The audit log's source of changes, which reads from the local server only.
pub(crate) struct FileChanges(Client);

impl FileChanges {
    pub(crate) fn of(server: &ReplicaHandle) -> Self {
        Self(server.client().with(Consistency::Stale).waiting_at(server.id()))
    }
}

impl ChangeFeed for FileChanges {
    /// Returns the next page of the history after the log index `after`, or `None` if the query
    /// fails.
    fn after(&self, after: u64) -> LocalFuture<'_, Option<ChangePage>> {
        Box::pin(async move {
            let response =
                self.0.query(Query::AttributedChanges { after, limit: MAX_PAGE as u64 }).await;
            match response.map(|response| (response.answer, response.index.0)) {
                Ok((Answer::AttributedChanges { changes, attributions, next }, applied)) => {
                    Some(ChangePage {
                        lines: Some(lines(&changes, &attributions)),
                        next,
                        // The page ends at the index `next`. Ask for another page at once only if
                        // the server has applied more, and this page has made progress.
                        has_more: next < applied && next > after,
                    })
                }
                // The store has discarded these changes. Report the gap, and continue after it.
                Err(ClientError::Refused(Refusal::HistoryGone { first })) => {
                    Some(ChangePage { lines: None, next: first, has_more: true })
                }
                _ => None,
            }
        })
    }
}

/// Returns changes and administrative acts as JSON, in the order of the log.
fn lines(changes: &[Change], attributions: &[Attribution]) -> Vec<String> {
    let mut acts = attributions.iter().filter(|it| it.act.is_some()).peekable();
    let mut lines = Vec::new();
    let act_line = |act: &Attribution| {
        let author = Author::from(act.clone());
        json!({ "kind": "setting", "index": act.index, "act": act.act, "author": author })
            .to_string()
    };

    // Merge the two lists by log index. An act comes before the changes of the same entry.
    for change in changes {
        while let Some(act) = acts.next_if(|act| act.index <= change.index) {
            lines.push(act_line(act));
        }
        let line = serde_json::to_string(&AttributedChange::new(change, attributions));
        lines.push(line.expect("invariant: all keys are text"));
    }
    lines.extend(acts.map(act_line));
    lines
}
