//! Warns if a cluster is in use, but never got the files of the earlier cluster in its archive (its
//! *predecessor*). That happens if the cluster first started without the `archive` setting, or if
//! only a few files were restored. It may be intended, so the cluster keeps serving files.

use std::sync::Mutex;
use std::time::Duration;

use jangada_archive::internal::{Archive, is_most_of};
use jangada_client::ArchivePoint;
use jangada_client::internal::api::NOT_RESTORED;
use jangada_engine::Client;
use jangada_files::{Answer, Query};
use jangada_net::internal::lock;
use tokio::time::{sleep, timeout};

use super::is_restoring;

/// The time between two checks of the file store, while there is reason to warn.
const STORE_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two checks of the archive, while there is reason to warn.
const ARCHIVE_INTERVAL: Duration = Duration::from_secs(3600);
/// The pause after the archive could not be read. The error is not logged here, because the task
/// that writes the archive reports it.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Holds this server's current warning that the predecessor's files were not restored, if any.
#[derive(Default)]
pub(super) struct NotRestored {
    warning: Mutex<Option<String>>,
}

impl NotRestored {
    pub(super) fn warning(&self) -> Option<String> {
        lock(&self.warning).clone()
    }

    /// Keeps the warning up to date. `identity` names this cluster in the archive.
    ///
    /// Returns once there is no reason to warn, which is so in two cases:
    ///
    /// - The archive shows no predecessor whose files still have to be restored.
    /// - The store has more than half of the files and of the bytes of the predecessor's last
    ///   restore point. Those files then count as restored.
    pub(super) async fn watch(&self, archive: &Archive, identity: &str, client: &Client) {
        loop {
            match archive.unrestored_point(identity).await {
                Ok(None) => break,
                Ok(Some(point)) => {
                    // After the timeout, the loop consults the archive again.
                    let until_restored = self.warn_until_restored(&point, client);
                    if timeout(ARCHIVE_INTERVAL, until_restored).await.is_ok() {
                        break;
                    }
                }
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
        self.set(None);
    }

    /// Warns until the store has grown to more than half the size of `point`.
    async fn warn_until_restored(&self, point: &ArchivePoint, client: &Client) {
        loop {
            if let Ok(Answer::Usage(usage)) = client.query(Query::Usage).await.map(|it| it.answer) {
                if is_most_of(point, usage.files, usage.bytes) {
                    return;
                }

                // Do not warn during an unfinished restore, which `jangada doctor` reports anyway.
                if let Ok(is_restoring) = is_restoring(client).await {
                    let warning = if is_restoring { None } else { Some(warning_about(point)) };
                    self.set(warning);
                }
            }
            sleep(STORE_INTERVAL).await;
        }
    }

    /// Replaces the warning, and logs it if it is new.
    fn set(&self, new: Option<String>) {
        let mut warning = lock(&self.warning);
        if let Some(text) = &new
            && *warning != new
        {
            // Finding: not_restored
            log::warn!("{text}");
        }
        *warning = new;
    }
}

fn warning_about(point: &ArchivePoint) -> String {
    let id = &point.id;
    format!(
        "{NOT_RESTORED}: it has never been more than half as large as the restore point {id} of an \
         earlier cluster; if a volume is not mounted, save any new files, stop all servers, mount \
         it, and start them again. If the data is lost, run `jangada archive restore --credentials \
         --at {id}`. If you do not need it, restart the servers with another prefix in the \
         `archive` URL"
    )
}
