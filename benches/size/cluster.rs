//! Runs three copies of this benchmark as servers (see `server.rs`), collects their reports, and
//! restarts a follower to see how long it takes to catch up.

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{ChildStdin, ChildStdout, Command};
use std::time::{Duration, Instant};

use jangada::daemon::{PeerAddresses, bootstrap, join};
use jangada::net::{PeersConfig, Role, Security};
use jangada::raft::ServerId;
use jangada::storage::Identity;
use jangada_console::internal::{ChildProcess, ReservedPort};
use tempfile::TempDir;
use uuid::Uuid;

use crate::server::Report;
use crate::{Outcome, hollow};

const VOTERS: [ServerId; 3] = [ServerId(1), ServerId(2), ServerId(3)];
/// How long a server may take to catch up.
const PATIENCE: Duration = Duration::from_secs(3600);

pub(crate) struct Cluster {
    processes: Vec<Process>,
    uuid: Uuid,
    peers: PeerAddresses,
    _ports: [ReservedPort; 3],
    folder: TempDir,
}

struct Process {
    _child: ChildProcess,
    requests: ChildStdin,
    reports: BufReader<ChildStdout>,
    /// The server's last report, with the worst values since [`Cluster::report`] was last called.
    worst: Report,
}

impl Cluster {
    /// Starts a cluster, empty or with hollow files of this size, and waits until it serves.
    pub(crate) fn start(hollow_bytes: Option<u64>) -> Outcome<Self> {
        let ports = [ReservedPort::new()?, ReservedPort::new()?, ReservedPort::new()?];
        let mut peers = PeerAddresses::default();
        for (id, port) in VOTERS.into_iter().zip(&ports) {
            peers.0.insert(id, port.address().to_string());
        }
        let uuid = Uuid::new_v4();
        let folder = tempfile::tempdir()?;
        let mut cluster = Self { processes: Vec::new(), uuid, peers, _ports: ports, folder };
        for server in VOTERS {
            let data = cluster.data(server);
            let identity = Identity { cluster: uuid, server };
            match hollow_bytes {
                None => bootstrap(&data, &identity, &VOTERS)?,
                Some(bytes) => hollow::create(&data, &identity, &VOTERS, bytes)?,
            }
        }
        cluster.processes =
            VOTERS.map(|id| cluster.spawn(id)).into_iter().collect::<Outcome<_>>()?;
        cluster.wait_until_equal()?;
        Ok(cluster)
    }

    pub(crate) fn client_config(&self) -> PeersConfig {
        let role = Role::Client("size".to_owned());
        let mut config = PeersConfig::new(self.uuid, role, Security::Insecure);
        config.peers = self.peers.0.clone();
        config.seed = Uuid::new_v4().as_u64_pair().0;
        config
    }

    /// Returns the worst that any server has reported since the last call.
    pub(crate) fn report(&mut self) -> Outcome<Report> {
        let mut worst = Report::default();
        for process in &mut self.processes {
            process.ask()?;
            worst = worst.and(std::mem::take(&mut process.worst));
        }
        Ok(worst)
    }

    /// Waits until there is a leader, and all have applied the same. Returns a follower's place.
    pub(crate) fn wait_until_equal(&mut self) -> Outcome<usize> {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            let reports = self.processes.iter_mut().map(Process::ask);
            let reports = reports.collect::<Outcome<Vec<_>>>()?;
            if let Some(leader) = reports.iter().position(|it| it.leads && it.applied > 0)
                && reports.iter().all(|it| it.applied == reports[leader].applied)
            {
                return Ok((leader + 1) % reports.len());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Err("the servers do not catch up".into())
    }

    /// Kills a follower, and starts it again, perhaps without its data. Returns its report, and how
    /// long it took to have everything again.
    pub(crate) fn restart_follower(&mut self, empty: bool) -> Outcome<(Report, Duration)> {
        let place = self.wait_until_equal()?;
        let server = VOTERS[place];
        drop(self.processes.remove(place));
        if empty {
            std::fs::remove_dir_all(self.data(server))?;
            join(&self.data(server), &Identity { cluster: self.uuid, server })?;
        }
        let began = Instant::now();
        self.processes.insert(place, self.spawn(server)?);
        self.wait_until_equal()?;
        Ok((std::mem::take(&mut self.processes[place].worst), began.elapsed()))
    }

    fn data(&self, server: ServerId) -> PathBuf {
        self.folder.path().join(server.to_string())
    }

    fn spawn(&self, server: ServerId) -> Outcome<Process> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["serve", &server.0.to_string()]).arg(self.data(server));
        // The allocator returns free memory as soon as that of `jangada serve` does.
        command.arg(self.peers.to_string()).env("MIMALLOC_PURGE_DELAY", "100");
        let (_child, requests, reports) = ChildProcess::spawn_piped(&mut command)?;
        Ok(Process { _child, requests, reports: BufReader::new(reports), worst: Report::default() })
    }
}

impl Process {
    fn ask(&mut self) -> Outcome<Report> {
        writeln!(self.requests)?;
        let mut line = String::new();
        self.reports.read_line(&mut line)?;
        let report: Report = serde_json::from_str(&line).map_err(|_| "a server has ended")?;
        self.worst = Report { memory: report.memory, ..report.and(self.worst) };
        Ok(report)
    }
}
