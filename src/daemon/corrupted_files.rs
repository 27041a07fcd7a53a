//! Keeps the list of the files that this server cannot read, for `jangada doctor` and for a metric.
//!
//! A server notices corruption only when it reads a file, and forgets it when it restarts. The
//! *scrub*, a background task that reads all files, would take up to a week to notice it again.
//!
//! So `CorruptionMonitor` periodically *searches* the store for the files that are already known to
//! be corrupted, and saves that list in the data directory. After a restart, it reads the listed
//! files again. A report waits until the list is saved, so a crash takes no finding back.
//!
//! The monitor also *rescues* data. The other servers may have lost the last bytes of a file that
//! is intact on this server. If this server installs their snapshot, it gets the corrupted file
//! too, but keeps its own copy of those bytes aside. The monitor writes that copy to
//! `rescued-UUID` in the data directory, for the operator.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use jangada_client::internal::api::{CorruptedFiles, Incident, IncidentKind};
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, ClientError, Consistency, ReplicaHandle};
use jangada_files::{Answer, CorruptedFile, Query, Refusal};
use jangada_host::internal::{Admin, Environment};
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

/// The name of the saved list in the data directory.
pub(crate) const FILE: &str = "corrupted";
/// The format version of the saved list.
const FORMAT: u32 = 1;
/// The most files that are counted and saved.
const MAX_FILES: usize = 100_000;
/// The size limit for reading the saved list.
const MAX_FILE_BYTES: u64 = 16 << 20;
/// The maximum number of file names in a report for `jangada doctor`.
const MAX_NAMED: usize = 100;
/// The shortest pause between two searches.
const INTERVAL: Duration = Duration::from_secs(1);
/// The ratio of the pause to the duration of the preceding search. A search visits all files, so a
/// large store is searched less often.
const PAUSE_FACTOR: u32 = 50;
/// The longest pause between two searches.
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// How long `report` waits for the saved files to be read again after a restart.
const START_TIMEOUT: Duration = Duration::from_secs(2);
/// How long `report` waits for a changed list to be saved. The disk may be full or stalled.
const SAVE_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The background task that tracks this server's corrupted files.
pub(crate) struct CorruptionMonitor {
    environment: Environment,
    /// The path of the saved list.
    path: PathBuf,
    /// Whether the files of the saved list have been read again since the start.
    is_up_to_date: AtomicBool,
    /// The saved list.
    saved: watch::Sender<Vec<Place>>,
    /// Ends the pause between two searches.
    search_now: Notify,
    /// The metric `corrupted_files`.
    count: Gauge,
}

/// The JSON format of the saved list.
#[derive(Serialize, Deserialize)]
struct Saved {
    format: u32,
    files: Vec<Place>,
}

/// A corrupted file, and the offset of its first unreadable byte.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Place {
    uuid: Uuid,
    offset: u64,
}

impl Place {
    fn of(file: &CorruptedFile) -> Self {
        Self { uuid: file.uuid, offset: file.offset }
    }
}

impl CorruptionMonitor {
    pub(crate) fn new(environment: &Environment, data: &Path) -> Self {
        Self {
            environment: environment.clone(),
            path: data.join(FILE),
            is_up_to_date: AtomicBool::new(false),
            saved: watch::Sender::default(),
            search_now: Notify::new(),
            count: Gauge::default(),
        }
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "Files that this server cannot read, and has found no intact copy of";
        registry.register("corrupted_files", help, self.count.clone());
    }

    /// Returns the files that are corrupted now.
    pub(crate) async fn report(&self, server: &ReplicaHandle) -> CorruptedFiles {
        // After a restart, wait briefly until the files of the saved list have been read again.
        let began = Instant::now();
        while !self.is_up_to_date.load(Ordering::Relaxed) && began.elapsed() < START_TIMEOUT {
            sleep(POLL_INTERVAL).await;
        }

        // Page through the corrupted files. `next_page` is the name at which the next page begins.
        // `peek` queries this server's state machine directly, without starting any repair.
        let mut report = CorruptedFiles::default();
        let mut places = Vec::new();
        let mut next_page = Some(String::new());
        while let Some(from) = next_page.take()
            && report.count < MAX_FILES as u64
            && let Some(page) = server.peek(Query::Corrupted { from }.encode()).await
            && let Ok(Answer::Corrupted { files, next }) = Answer::decode(&page)
        {
            report.count += files.len() as u64;
            report.names.extend(files.iter().map(|file| file.name.to_string()));
            report.names.truncate(MAX_NAMED);
            places.extend(files.iter().map(Place::of));
            next_page = next;
        }

        // Until the saved list has been checked, this count may be too low for the metric.
        if self.is_up_to_date.load(Ordering::Relaxed) {
            self.wait_until_saved(&places).await;
            self.count.set(report.count as i64);
        }
        report
    }

    /// Has `run` save the list at once, if it differs from `places`.
    async fn wait_until_saved(&self, places: &[Place]) {
        let mut saved = self.saved.subscribe();
        if *saved.borrow() != places {
            self.search_now.notify_one();
            _ = timeout(SAVE_TIMEOUT, saved.wait_for(|saved| saved == places)).await;
        }
    }

    /// Keeps the metric and the saved list up to date. Runs until it is dropped.
    pub(crate) async fn run(&self, admin: &dyn Admin, server: ReplicaHandle) {
        // The server forgets corruption when it restarts, so read the saved places again.
        let client = local_client(&server);
        let saved = self.load();
        self.count.set(saved.len() as i64);
        for place in &saved {
            read_again(&server, *place).await;
        }
        self.saved.send_replace(saved);
        self.is_up_to_date.store(true, Ordering::Relaxed);

        loop {
            let began = Instant::now();
            if let Ok(files) = client.corrupted_files("", None, MAX_FILES).await {
                // Save the list if it has changed, before the metric shows the change.
                let places: Vec<_> = files.iter().map(Place::of).collect();
                let has_changed = places != *self.saved.borrow();
                if has_changed && self.save(&places).await {
                    self.saved.send_replace(places);
                }
                self.count.set(files.len() as i64);

                for file in &files {
                    if let Some(detail) = self.rescue_last_bytes(file).await
                        && let Some(incidents) = admin.open_incidents()
                    {
                        let server = server.id().0;
                        incidents.record(Incident { kind: IncidentKind::Rescued, server, detail });
                    }
                }
            }

            // A search visits all files, so a longer search is followed by a longer pause.
            let pause = (began.elapsed() * PAUSE_FACTOR).clamp(INTERVAL, MAX_INTERVAL);
            _ = timeout(pause, self.search_now.notified()).await;
        }
    }

    /// Reads the saved list. A missing or unreadable list counts as empty.
    fn load(&self) -> Vec<Place> {
        let files = &self.environment.files;
        if files.status(&self.path).is_none() {
            return Vec::new();
        }
        let places = files.read_text(&self.path, MAX_FILE_BYTES).and_then(|text| decode(&text));
        places.unwrap_or_else(|why| {
            // No finding: the scrub finds the corrupted files again.
            log::warn!("ignoring the list of corrupted files in {}: {why}", self.path.display());
            Vec::new()
        })
    }

    /// Replaces the saved list, and returns whether that has worked.
    async fn save(&self, places: &[Place]) -> bool {
        self.write(&self.path, encode(places).into()).await
    }

    /// Saves the only intact copy of a file's last bytes for the operator. The server has such a
    /// copy (`former_end`) if it has installed a snapshot that lacks those bytes.
    ///
    /// Returns a message that says what was saved where. Returns `None` if there is no such copy,
    /// if it is saved already, or if saving fails.
    async fn rescue_last_bytes(&self, file: &CorruptedFile) -> Option<String> {
        let bytes = file.former_end.as_ref()?;
        let path = self.path.with_file_name(format!("rescued-{}", file.uuid));
        let is_already_saved = self.environment.files.status(&path).is_some();
        if is_already_saved || !self.write(&path, bytes.clone()).await {
            return None;
        }

        let detail = format!(
            "the other servers have lost the last {} bytes of `{}`. This server has saved its copy \
             of them as {}",
            bytes.len(),
            file.name,
            path.display()
        );
        // Finding: rescued
        log::warn!("{detail}");
        Some(detail)
    }

    /// Replaces a file on another thread, and returns whether that succeeded. After a failure, such
    /// as a full disk, the next search tries again.
    async fn write(&self, path: &Path, bytes: Bytes) -> bool {
        let file = self.environment.files.locate(path);
        let (sender, result) = oneshot::channel();
        let write = move || _ = sender.send(file.replace_with_bytes(&bytes));
        self.environment.threads.run_blocking(Box::new(write)).await;
        matches!(result.await, Ok(Ok(())))
    }
}

/// Returns a client that reads only this server's own copy of the store.
fn local_client(server: &ReplicaHandle) -> Client {
    server.client().with(Consistency::Stale).waiting_at(server.id())
}

/// Makes the server read a byte that was corrupted before the restart. The server then either
/// repairs it or records the corruption again.
async fn read_again(server: &ReplicaHandle, Place { uuid, offset }: Place) {
    let client = local_client(server);
    let file = uuid.to_string();
    loop {
        match client.verify(&file, offset..offset + 1, 1).await {
            // The entry that has created the file may not be applied yet, so try again.
            Err(ClientError::Refused(Refusal::NoSuchFile { .. }))
                if !has_applied_log(server).await => {}
            // The byte is readable, the corruption is recorded again, or the file is gone.
            Ok(()) | Err(ClientError::Refused(_)) => return,
            // The server has not answered, so try again.
            Err(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether a server has applied all entries of its log.
async fn has_applied_log(server: &ReplicaHandle) -> bool {
    server.observe().await.is_some_and(|seen| seen.applied >= seen.raft.last_log.index)
}

fn encode(places: &[Place]) -> String {
    let saved = Saved { format: FORMAT, files: places.to_vec() };
    serde_json::to_string(&saved).expect("invariant: numbers and uuids serialize") + "\n"
}

fn decode(text: &str) -> Result<Vec<Place>, String> {
    let saved: Saved = serde_json::from_str(text).map_err(|error| error.to_string())?;
    if saved.format != FORMAT {
        return Err(format!("it has format {}, and this version reads {FORMAT}", saved.format));
    }
    Ok(saved.files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_written() {
        let golden = include_str!("../../tests/golden/corrupted-1.json");
        let places = [Place { uuid: Uuid::from_u128(7), offset: 262_144 }];
        assert_eq!(decode(golden).unwrap(), places);
        assert_eq!(encode(&places), golden);
        assert!(decode(&golden.replace(":1,", ":2,")).unwrap_err().contains("format 2"));
    }
}
