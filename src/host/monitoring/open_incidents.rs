//! An *incident* is a past event that needs an administrator's attention, such as a disk that has
//! lost data. This module keeps a server's incidents in its data directory until an administrator
//! dismisses them, so that a restart does not make `jangada doctor` forget them. Until then, an
//! incident is *open*.
//!
//! The incidents are in a local file, which has two advantages over the Raft log. A server can
//! write the file without a leader, and at any feature level. And when a faulty disk is replaced,
//! the incidents about that disk go away with it.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jangada_client::internal::api::{Incident, IncidentKind};
use jangada_engine::{EventKind, Recorder};
use jangada_net::internal::lock;
use jangada_storage::internal::DataPath;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::environment::Environment;

const FILE: &str = "incidents";
const FORMAT: u32 = 1;
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Beyond this number, the oldest incident is forgotten. A repeated incident counts only once.
const MAX_INCIDENTS: usize = 100;
/// The longest that a server may take to notice an incident, such as the removal of a member.
///
/// A client that removes a member may dismiss the resulting incident before the server has even
/// recorded it. To keep that incident closed, `record_late` ignores it for this long after its
/// dismissal.
const MAX_DELAY: Duration = Duration::from_secs(10);
/// The pause after the file could not be written.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The open incidents of one server. Clones share their state.
#[derive(Clone)]
pub struct OpenIncidents(Arc<Shared>);

struct Shared {
    environment: Environment,
    directory: DataPath,
    incidents: Mutex<Vec<Incident>>,
    /// The incidents as they were last written to the file. The lock is held during a write, so
    /// that two concurrent writes cannot leave the older list in the file.
    saved: Mutex<Vec<Incident>>,
    /// Wakes the task that saves the file.
    changed: Notify,
    /// Wakes the caller of `wait_for_another`. On a file server, that is a task that copies some
    /// kinds of incident into the replicated state.
    recorded: Notify,
    /// The name of the incident that was dismissed last, and when that happened.
    dismissed: Mutex<Option<(String, Instant)>>,
}

/// The file, as JSON.
#[derive(Serialize, Deserialize)]
struct Saved {
    format: u32,
    incidents: Vec<Incident>,
}

impl OpenIncidents {
    /// Reads the incidents in a data directory.
    pub fn open(environment: &Environment, data: &Path) -> Self {
        let files = &environment.files;
        let path = data.join(FILE);
        let mut incidents = Vec::new();
        if files.status(&path).is_some() {
            match files.read_text(&path, MAX_FILE_BYTES).and_then(|text| decode(&text)) {
                Ok(saved) => incidents = saved,
                // No finding: the cluster has its own records of those that concern more than this
                // disk.
                Err(why) => log::warn!("ignoring the incidents in {}: {why}", path.display()),
            }
        }

        Self(Arc::new(Shared {
            environment: environment.clone(),
            directory: files.locate(data),
            saved: Mutex::new(incidents.clone()),
            incidents: Mutex::new(incidents),
            changed: Notify::new(),
            recorded: Notify::new(),
            dismissed: Mutex::default(),
        }))
    }

    /// Replaces the incidents file in a data directory. Other modules call this to create a data
    /// directory that starts with open incidents.
    pub fn write(directory: &DataPath, incidents: &[Incident]) -> io::Result<()> {
        directory.join(FILE).replace(&encode(incidents))
    }

    /// Watches the server's events from now on, and records an incident whenever data is repaired
    /// or a disk is found to be rolled back.
    pub(crate) fn watch(&self, events: &Recorder) {
        let this = self.clone();
        events.watch(move |event| match event.kind {
            EventKind::Repaired { server, .. } | EventKind::Replaced { server, .. } => {
                this.record(Incident::new(IncidentKind::DiskLosesData, server.0));
            }
            EventKind::RolledBack { peer, .. } => {
                this.record(Incident::new(IncidentKind::RolledBack, peer.0));
            }
            _ => {}
        });
    }

    /// Returns the incidents, beginning with the oldest.
    pub fn all(&self) -> Vec<Incident> {
        lock(&self.0.incidents).clone()
    }

    /// Adds an incident. It replaces an open incident with the same name.
    pub fn record(&self, incident: Incident) {
        let name = incident.name();
        let mut incidents = lock(&self.0.incidents);
        match incidents.iter_mut().find(|open| open.name() == name) {
            Some(open) => *open = incident,
            None => incidents.push(incident),
        }
        if incidents.len() > MAX_INCIDENTS {
            incidents.remove(0);
        }
        self.0.changed.notify_one();
        self.0.recorded.notify_one();
    }

    /// Returns when an incident has been added since the last call. Only one task may call this.
    pub async fn wait_for_another(&self) {
        self.0.recorded.notified().await;
    }

    /// Adds an incident that the server notices with a delay, such as the removal of a member. Does
    /// nothing if a client has just dismissed that incident, before the server noticed it.
    pub(crate) fn record_late(&self, incident: Incident) {
        let dismissed = lock(&self.0.dismissed).clone();
        let was_just_dismissed = dismissed
            .is_some_and(|(name, at)| name == incident.name() && at.elapsed() <= MAX_DELAY);
        if !was_just_dismissed {
            self.record(incident);
        }
    }

    /// Durably removes the incident with this name, if there is one.
    pub(crate) async fn dismiss(&self, name: &str) -> io::Result<()> {
        *lock(&self.0.dismissed) = Some((name.to_owned(), Instant::now()));
        lock(&self.0.incidents).retain(|incident| incident.name() != name);
        self.save().await
    }

    /// Rewrites the file whenever an incident has been added. Runs until it is dropped.
    pub(crate) async fn keep_saving(&self) {
        loop {
            self.0.changed.notified().await;
            // Retry without logging the error: the server reports a full or failing disk elsewhere.
            while self.save().await.is_err() {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Writes the current incidents to the file, unless it has them already.
    pub async fn save(&self) -> io::Result<()> {
        // Only try the lock. A write in progress holds it during I/O, which must not block this
        // thread.
        let is_saved = self.0.saved.try_lock().is_ok_and(|saved| *saved == self.all());
        if is_saved {
            return Ok(());
        }

        let this = self.clone();
        let (sender, written) = oneshot::channel();
        let write = move || {
            let mut saved = lock(&this.0.saved);
            let incidents = this.all();
            let result = Self::write(&this.0.directory, &incidents);
            if result.is_ok() {
                *saved = incidents;
            }
            _ = sender.send(result);
        };
        self.0.environment.threads.run_blocking(Box::new(write)).await;
        written.await.map_err(io::Error::other)?
    }
}

fn encode(incidents: &[Incident]) -> String {
    let saved = Saved { format: FORMAT, incidents: incidents.to_vec() };
    serde_json::to_string(&saved).expect("invariant: incidents serialize") + "\n"
}

fn decode(text: &str) -> Result<Vec<Incident>, String> {
    match serde_json::from_str(text).map_err(|error| error.to_string())? {
        Saved { format: FORMAT, incidents } => Ok(incidents),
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
        let golden = include_str!("../../../tests/golden/incidents-1.json");
        assert_eq!(encode(&decode(golden).unwrap()), golden);
        assert!(decode(&golden.replacen('1', "2", 1)).is_err());

        let later = decode(&golden.replace("rolled_back", "of_a_later_release")).unwrap();
        assert_eq!(later[1].kind, IncidentKind::Unknown);
    }
}
