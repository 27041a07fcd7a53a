//! Lets a simulated HTTP user read files and their metadata with the production client. Also
//! defines, for all HTTP reads, which states of the store a response may reflect. Those states come
//! from the *history*, the simulation's record of the store after each committed log entry.
//!
//! A `Call` stands for one request. `Call::saw` checks that a predicate holds for at least one
//! state that the store has had since the request began.

use std::cmp::max_by_key;
use std::fmt::Debug;
use std::time::Duration;

use jangada_client::internal::prelude::*;
use jangada_client::{Download, Error, FileDetails, FileInfo, ReadOptions};
use jangada_engine::Consistency;
use tokio::time::sleep;
use tokio::try_join;

use super::curl::Curl;
use super::outcome::{self, Failure, Outcome};
use super::{Tool, User};
use crate::history::{Call, File, State};
use crate::violation::Check;

/// Which state a read asks for.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct View {
    pub(super) consistency: Consistency,
    /// The log index at which to read, or `None` for the current state.
    pub(super) at: Option<u64>,
}

impl View {
    /// Adds the query parameters that request this view.
    pub(super) fn add_to(self, curl: Curl) -> Curl {
        let consistency = match self.consistency {
            Consistency::Linearizable => None,
            Consistency::Lease => Some("lease"),
            Consistency::Stale => Some("stale"),
        };
        curl.optional("consistency", consistency).optional("at", self.at)
    }

    /// Returns the metadata of a file in this view. A read at a given index returns no hash.
    pub(super) fn details_of(self, name: &str, file: &File) -> FileDetails {
        let mut details = details_of(name, file);
        if self.at.is_some() {
            details.file.hash = None;
        }
        details
    }
}

/// Returns the metadata of a file as the API describes it.
pub(super) fn details_of(name: &str, file: &File) -> FileDetails {
    let File { uuid, revision, index, .. } = *file;
    let info = FileInfo {
        uuid,
        name: name.to_owned(),
        size: file.size(),
        hash: file.hash(),
        revision,
        index,
        replaced: None,
    };
    let mut details = FileDetails::new(info, file.lock.map(|it| it.ttl), file.attributes.clone());
    details.parts = file.parts.len() as u32;
    details
}

impl User<'_> {
    pub(super) fn random_view(&mut self) -> View {
        use Consistency::{Lease, Linearizable, Stale};
        let consistency = *self.rng.pick(&[Linearizable, Linearizable, Lease, Stale]);
        View { consistency, at: self.rng.chance(0.15).then(|| self.random_index()) }
    }

    /// Checks the outcome of a read against the history.
    ///
    /// `explains` gets a state of the store, and the response or the error code of the refusal. It
    /// returns whether a server in that state may respond so. It must return `true` for at least
    /// one of the states that `view` allows. An outage or a lost response is not checked.
    pub(super) fn account_for_read<T: Debug>(
        &self,
        call: Call<'_>,
        view: View,
        outcome: &Outcome<T>,
        explains: impl Fn(&State, Result<&T, &str>) -> bool,
    ) -> Check {
        self.note(&call, outcome);
        let answer = match outcome {
            Ok(answer) => Ok(answer),
            Err(Failure::Refused(code)) => Err(code.as_str()),
            Err(Failure::Outage(_) | Failure::Unknown(_)) => return Ok(()),
        };

        // A stale read may see states from before the call began.
        let call =
            if view.consistency == Consistency::Stale { call.since(self.oldest) } else { call };
        let history = &self.cluster.history;
        match (view.at, answer) {
            // A read of the current state must match some state during the call.
            (None, _) => call.saw(answer, |state| explains(state, answer)),
            // The server says that it no longer has the state at `at`. (`http_STATUS` is the code
            // of a refusal without a body.) Either of two reasons justifies that:
            //
            // - Some server knows the entry after `at` only from a snapshot, and so cannot go back
            //   to the state before that entry.
            // - A file of the old state has been changed or deleted since.
            (Some(at), Err("history_gone" | "http_410")) => call.saw(answer, |current| {
                let is_kept = |version| current.files.values().any(|it| it.version() == version);
                history.was_skipped(at + 1)
                    || !history.state_at(at).files.values().all(|it| is_kept(it.version()))
            }),
            // The index was not yet committed when the call began.
            (Some(at), Err("not_yet" | "http_404")) if at > call.began => Ok(()),
            // Any other response must match exactly the state at `at`. Here `saw` serves only to
            // build the violation.
            (Some(at), _) => {
                let is_right = at <= history.committed() && explains(&history.state_at(at), answer);
                call.saw(answer, |_| is_right)
            }
        }
    }

    /// Reads the metadata of a random file, and checks it.
    pub(super) async fn stat(&mut self) -> Check {
        let name = self.random_used_name();
        let view = self.random_view();
        let call = self.begin(format_args!("stat `{name:.40}` in {view:?}"));
        let outcome =
            outcome::of_call(self.client.details(&name, view.at, view.consistency).await)?;
        self.account_for_read(call, view, &outcome, |state, answer| {
            let expected = state.file(&name).map(|file| view.details_of(&name, file));
            answer == expected.as_ref().ok_or("no_such_file")
        })
    }

    /// Downloads the larger of two random files, with random options.
    pub(super) async fn download_anything(&mut self) -> Check {
        let first = self.random_used_name();
        let second = self.random_used_name();
        let name = max_by_key(first, second, |name| self.size_of(name));

        let View { consistency, at } = self.random_view();
        let range = self.rng.chance(0.3).then(|| {
            let start = self.random_offset(&name);
            let length = self.random_offset(&name);
            let end = if length == 0 { u64::MAX } else { start + length };
            start..end
        });
        let version = self.rng.chance(0.1).then(|| self.random_version(&name));
        let options = ReadOptions { at, range, consistency, version };
        if self.rng.chance(0.5) {
            return self.download(&name, options, Duration::ZERO).await.map(drop);
        }

        // Read slowly, while another user makes a change, probably to the same file.
        let pause = self.rng.millis(0..3000);
        let rng = &mut self.rng.fork();
        let mut rival = User::new(self.cluster, rng, Tool::Client);
        // A user tends to pick the name that it has used last.
        rival.last_name = Some(name.clone());
        try_join!(self.download(&name, options, pause), rival.change_anything()).map(drop)
    }

    /// Reads a file, pausing after its first bytes, and checks what has arrived. Returns the
    /// failure if the download was incomplete.
    pub(super) async fn download(
        &self,
        name: &str,
        options: ReadOptions,
        pause: Duration,
    ) -> Check<Outcome<()>> {
        let view = View { consistency: options.consistency, at: options.at };
        let call = self.begin(format_args!("read `{name:.40}` with {options:?}"));

        // The download can fail at two stages: `begun` is the outcome of the response's head, and
        // `body_outcome` that of its body.
        let mut received = Vec::new();
        let mut body_outcome = Ok(());
        let mut begun = outcome::of_call(self.client.read(name, options.clone()).await)?;
        if let Ok(download) = &mut begun {
            body_outcome = outcome::of_call(receive(download, &mut received, pause).await)?;
        }
        let outcome = begun.map(|download| {
            (download.length(), download.modified(), download.mode(), body_outcome.clone())
        });

        // One state must explain both the metadata and the received bytes. The download may break
        // off with `changed` only if the file has changed since that state.
        let latest = self.cluster.history.latest();
        self.account_for_read(call, view, &outcome, |state, answer| {
            let Some(file) = state.file(name) else { return answer == Err("no_such_file") };
            if options.version.is_some_and(|version| version != file.version()) {
                return answer == Err("precondition_failed");
            }

            let wanted = match &options.range {
                Some(range) if range.start >= file.size() => {
                    return answer == Err("range_not_satisfiable");
                }
                Some(range) => {
                    &file.content[range.start as usize..range.end.min(file.size()) as usize]
                }
                None => &file.content,
            };

            // A complete body must have all wanted bytes. An outage may cut it off anywhere.
            let is_end_explained = match &body_outcome {
                Ok(()) => received.len() == wanted.len(),
                Err(Failure::Refused(code)) => code == "changed" && latest.file(name) != Some(file),
                Err(_) => true,
            };
            let modified = file.attributes.modified;
            let mode = file.attributes.mode;
            answer == Ok(&(wanted.len() as u64, modified, mode, body_outcome.clone()))
                && wanted.starts_with(&received)
                && is_end_explained
        })?;
        Ok(outcome.and(body_outcome))
    }
}

/// Appends the body of `download` to `received`. Pauses once, after the first bytes, if more are to
/// come.
async fn receive(
    download: &mut Download<'_>,
    received: &mut Vec<u8>,
    mut pause: Duration,
) -> Result<(), Error> {
    while let Some(bytes) = download.next().await? {
        received.extend_from_slice(&bytes);
        if (received.len() as u64) < download.length() {
            sleep(std::mem::take(&mut pause)).await;
        }
    }
    Ok(())
}
