//! Keeps the bearer tokens that a server's HTTP API accepts in step with the replicated state. A
//! background task polls the file store for them.
//!
//! A server that starts without a leader has only its snapshot, which may be old. It would then
//! accept revoked tokens, and refuse newer ones such as its operator's. So it also keeps a copy of
//! the tokens in its data directory.
//!
//! The server's tokens are *current* if it is known to have missed no revocation. They become
//! current when the server gets them from the leader, and stay current for as long as the server is
//! ready. While they are not current, the HTTP API confirms the tokens of some requests with the
//! leader.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jangada_engine::internal::prelude::*;
use jangada_engine::{ClientResponse, Consistency, ReplicaHandle};
use jangada_files::{Answer, BearerToken, Query};
use jangada_host::Tokens;
use jangada_host::internal::prelude::*;
use jangada_host::internal::{Admin, Environment};
use jangada_net::internal::lock;
use jangada_raft::ServerId;
use serde::{Deserialize, Serialize};

/// The time between two polls of the replicated tokens.
const INTERVAL: Duration = Duration::from_millis(200);
const FILE: &str = "replicated-tokens";
const FORMAT: u32 = 1;
const MAX_FILE_BYTES: u64 = 8 << 20;

/// The state of the task that polls the replicated tokens and saves a copy of them.
pub(crate) struct ReplicatedTokens {
    environment: Environment,
    /// The path of the copy in the data directory.
    path: PathBuf,
    /// The tokens against which the HTTP API checks requests.
    tokens: Arc<Tokens>,
    /// The log index and the checksum of the copy with which the server has started.
    at_start: (u64, u64),
    /// The new content of the file, until it has been written.
    unsaved: Arc<Mutex<Option<PendingWrite>>>,
    /// Whether the last attempt to write the file has failed.
    is_unsaved: AtomicBool,
}

/// Text that still has to be written to the file.
struct PendingWrite {
    text: String,
    /// Whether a failure to write this text has been logged, so that retries do not log it again.
    is_failure_logged: bool,
}

/// The JSON format of the copy in the data directory.
#[derive(Default, Serialize, Deserialize)]
struct Saved {
    format: u32,
    /// The log index at which the tokens were read.
    index: u64,
    /// The file store's checksum of the tokens, which changes whenever a token does.
    checksum: u64,
    tokens: Vec<BearerToken>,
}

impl ReplicatedTokens {
    /// Loads the copy in the data directory into `tokens`.
    pub(crate) fn open(environment: &Environment, data: &Path, tokens: Arc<Tokens>) -> Self {
        let path = Self::path_in(data);
        let files = &environment.files;
        let mut saved = Saved::default();
        if files.status(&path).is_some() {
            match files.read_text(&path, MAX_FILE_BYTES).and_then(|text| decode(&text)) {
                Ok(decoded) => saved = decoded,
                Err(why) => {
                    // No finding: the server gets the tokens from a leader or a peer.
                    log::warn!("ignoring the saved tokens in {}: {why}", path.display());
                }
            }
        }

        tokens.set_replicated(saved.index, &saved.tokens);
        Self {
            environment: environment.clone(),
            path,
            tokens,
            unsaved: Arc::default(),
            is_unsaved: AtomicBool::default(),
            at_start: (saved.index, saved.checksum),
        }
    }

    /// Returns the path of the copy in this data directory.
    pub(crate) fn path_in(data: &Path) -> PathBuf {
        data.join(FILE)
    }

    /// Returns whether the copy in this data directory has a valid token.
    pub(crate) fn exist_in(environment: &Environment, data: &Path) -> bool {
        let text = environment.files.read_text(&Self::path_in(data), MAX_FILE_BYTES);
        let saved = text.and_then(|text| decode(&text));
        saved.is_ok_and(|saved| saved.tokens.iter().any(|token| !token.is_revoked))
    }

    /// Polls the replicated tokens, and applies and saves every change. Runs until it is dropped.
    pub(crate) async fn follow(&self, admin: &dyn Admin, server: ReplicaHandle) {
        // No client retries a refusal, because the next poll follows soon anyway. `leader_client`
        // reads through the leader, and `local_client` reads this server's own state.
        let leader_client = server.client().with_retry_timeout(Duration::ZERO);
        let (mut latest_index, mut known_checksum) = self.at_start;
        let stale_client = leader_client.with(Consistency::Stale);
        let local_client = stale_client.waiting_at(server.id());

        for poll_number in 0_usize.. {
            let is_ready = admin.ready().is_ok();
            let was_current = self.tokens.is_current();

            // A server that is not ready may miss revocations, so its tokens stop being current.
            //
            // The exception is a cluster whose feature level is too old to revoke tokens. Such a
            // level does not record the authors of changes either, so `keeps_authors` is false.
            // There, the tokens stay current once the server has been ready. (Before that, the
            // server may not know the cluster's level.)
            let is_current = if admin.keeps_authors() {
                is_ready && was_current
            } else {
                is_ready || was_current
            };
            self.tokens.set_current(is_current);

            // Choose which server to ask for the tokens, if any.
            let client = if self.tokens.is_current() {
                // The local state suffices. At the old feature level, there is nothing to poll.
                if admin.keeps_authors() { Some(local_client.clone()) } else { None }
            } else if is_ready {
                Some(leader_client.clone())
            } else {
                // Without a leader, for example after this server's removal, any other server may
                // have newer tokens.
                connected_server(admin, poll_number).map(|id| stale_client.at(id))
            };

            // Accept only newer tokens, because the server that responds may lag behind. If the
            // checksum is still `known_checksum`, nothing has changed, and the answer has no
            // tokens.
            if let Some(client) = client
                && let Ok(ClientResponse { index, answer: Answer::Tokens { tokens, checksum } }) =
                    client.query(Query::Tokens { known: Some(known_checksum) }).await
            {
                if index.0 > latest_index && checksum != known_checksum {
                    self.tokens.set_replicated(index.0, &tokens);
                    let saved = Saved { format: FORMAT, index: index.0, checksum, tokens };
                    let text = serde_json::to_string(&saved).expect("invariant: tokens serialize");
                    *lock(&self.unsaved) = Some(PendingWrite { text, is_failure_logged: false });
                    known_checksum = checksum;
                }
                latest_index = latest_index.max(index.0);
                // A ready server has either just asked the leader, or had current tokens already.
                self.tokens.set_current(is_ready);
            }

            // Save the copy. A write that fails is retried after the next poll.
            if lock(&self.unsaved).is_some() {
                self.save().await;
                self.is_unsaved.store(lock(&self.unsaved).is_some(), Relaxed);
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Returns a warning if the file cannot be written.
    pub(crate) fn error(&self) -> Option<String> {
        let warning =
            || format!("the file `{FILE}` in this server's data directory cannot be written");
        self.is_unsaved.load(Relaxed).then(warning)
    }

    /// Writes the unsaved text on another thread. If that fails, the text stays unsaved.
    async fn save(&self) {
        let file = self.environment.files.locate(&self.path);
        let unsaved = Arc::clone(&self.unsaved);
        let write = move || {
            let mut unsaved = lock(&unsaved);
            if let Some(PendingWrite { text, is_failure_logged }) = unsaved.take()
                && let Err(error) = file.replace(&text)
            {
                if !is_failure_logged {
                    // Finding: setup
                    log::warn!(
                        "cannot write {} yet, and will retry: {error}",
                        file.path().display()
                    );
                }
                *unsaved = Some(PendingWrite { text, is_failure_logged: true });
            }
        };
        self.environment.threads.run_blocking(Box::new(write)).await;
    }
}

/// Picks one of the connected servers, round-robin. Returns `None` if there is none.
fn connected_server(admin: &dyn Admin, poll_number: usize) -> Option<ServerId> {
    let servers = admin.connected_servers();
    if servers.is_empty() {
        return None;
    }
    Some(servers[poll_number % servers.len()])
}

fn decode(text: &str) -> Result<Saved, String> {
    match serde_json::from_str(text).map_err(|error| error.to_string())? {
        saved @ Saved { format: FORMAT, .. } => Ok(saved),
        Saved { format, .. } => Err(format!(
            "the file has format {format}, but this binary reads format {FORMAT}: upgrade jangada"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_written_and_read_as_in_its_golden_file() {
        let golden = include_str!("../../tests/golden/replicated-tokens-1.json").trim();
        assert_eq!(serde_json::to_string(&decode(golden).unwrap()).unwrap(), golden);
        assert!(decode(&golden.replacen('1', "2", 1)).is_err());
    }
}
