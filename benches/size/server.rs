//! The server that this benchmark runs in each child process. It also measures how long its thread
//! is held up, and reports that on standard output when it is asked.

use std::fs::{self, File};
use std::io::stdin;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Mutex, Once};
use std::time::{Duration, Instant};

use jangada::actors::{ClockKind, run};
use jangada::daemon::config::Settings;
use jangada::daemon::{PeerAddresses, Server};
use jangada::raft::{RoleKind, ServerId};
use jangada_daemon::internal::ServerExt;
use serde::{Deserialize, Serialize};

use crate::Outcome;

/// The state of a server, and what has happened since its last report.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The longest time for which no timer could fire, such as that of heartbeats, and the most CPU
    /// time that the thread took meanwhile. The second does not depend on other load.
    pub(crate) held_up: Duration,
    pub(crate) held_up_cpu: Duration,
    /// How often it became a candidate.
    pub(crate) elections: u64,
    pub(crate) leads: bool,
    /// The last entry that was applied; 0 while it restores a snapshot.
    pub(crate) applied: u64,
    /// Resident bytes, without mapped files.
    pub(crate) memory: u64,
}

impl Report {
    /// Returns the worse of two.
    pub(crate) fn and(self, other: Self) -> Self {
        Self {
            held_up: self.held_up.max(other.held_up),
            held_up_cpu: self.held_up_cpu.max(other.held_up_cpu),
            elections: self.elections + other.elections,
            memory: self.memory.max(other.memory),
            ..self
        }
    }
}

/// Serves until the standard input ends, and prints a report for each line of it.
pub(crate) fn serve(id: &str, data: &str, peers: &str) -> Outcome<()> {
    let id = ServerId(id.parse()?);
    let peers = peers.parse::<PeerAddresses>()?;
    let mut settings = Settings::new(id, Path::new(data), None)?;
    settings.listen = peers.0[&id].clone();
    settings.http = "127.0.0.1:0".to_owned();
    settings.peers = peers;
    let report = Arc::new(Mutex::new(Report::default()));
    let shared = Arc::clone(&report);
    let once = Once::new();
    let server = Server::start_observed(settings.into(), move |role, _, _| {
        once.call_once(|| drop(actix_rt::spawn(watch_thread(Arc::clone(&shared)))));
        if let Ok(mut report) = shared.lock() {
            report.elections += u64::from(role == RoleKind::Candidate);
        }
    })?;
    for _ in stdin().lines() {
        let handle = server.handle();
        let seen = run(ClockKind::Real, async move { handle.observe().await })?;
        let Some(seen) = seen else { break };
        let mut report = std::mem::take(&mut *report.lock().map_err(|_| "a panic")?);
        report.leads = seen.raft.role == RoleKind::Leader;
        report.applied = if seen.catching_up { 0 } else { seen.applied.0 };
        report.memory = memory().ok_or("there is no /proc/self/status")?;
        println!("{}", serde_json::to_string(&report)?);
    }
    Ok(server.stop()?)
}

/// Records the longest time between two timers of this thread.
async fn watch_thread(report: Arc<Mutex<Report>>) -> Option<()> {
    let statistics = File::open("/proc/thread-self/schedstat").ok()?;
    let cpu_time = || {
        let mut text = [0; 80];
        let length = statistics.read_at(&mut text, 0).ok()?;
        let nanos = str::from_utf8(&text[..length]).ok()?.split(' ').next()?.parse().ok()?;
        Some(Duration::from_nanos(nanos))
    };
    loop {
        let began = Instant::now();
        let cpu = cpu_time()?;
        tokio::time::sleep(Duration::from_millis(1)).await;
        let held_up = began.elapsed();
        let held_up_cpu = cpu_time()? - cpu;
        let mut report = report.lock().ok()?;
        *report = report.and(Report { held_up, held_up_cpu, ..Report::default() });
    }
}

fn memory() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}
