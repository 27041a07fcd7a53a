//! Three server processes on this machine.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use jangada::daemon::{PeerAddresses, bootstrap, join};
use jangada::net::{PeersConfig, Role, Security};
use jangada::raft::ServerId;
use jangada::storage::Identity;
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
    folder: TempDir,
}

struct Process {
    child: Child,
    reports: BufReader<ChildStdout>,
    /// Its last report, with the worst since the last one that was taken.
    worst: Report,
}

impl Cluster {
    /// Starts a cluster, empty or with hollow files of this size, and waits until it serves.
    pub(crate) fn start(hollow_bytes: Option<u64>) -> Outcome<Self> {
        // The ports are released before the servers use them.
        let sockets = VOTERS.map(|_| TcpListener::bind("127.0.0.1:0"));
        let mut peers = PeerAddresses::default();
        for (id, socket) in VOTERS.into_iter().zip(sockets) {
            peers.0.insert(id, socket?.local_addr()?.to_string());
        }
        let (uuid, folder) = (Uuid::new_v4(), tempfile::tempdir()?);
        let mut cluster = Self { processes: Vec::new(), uuid, peers, folder };
        for server in VOTERS {
            let (data, identity) = (cluster.data(server), Identity { cluster: uuid, server });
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
        (config.peers, config.seed) = (self.peers.0.clone(), Uuid::new_v4().as_u64_pair().0);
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
        let mut child = Command::new(std::env::current_exe()?)
            .args(["serve", &server.0.to_string()])
            .arg(self.data(server))
            .arg(self.peers.to_string())
            // As `jangada serve` does.
            .env("MIMALLOC_PURGE_DELAY", "100")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let reports = BufReader::new(child.stdout.take().ok_or("no output")?);
        Ok(Process { child, reports, worst: Report::default() })
    }
}

impl Process {
    fn ask(&mut self) -> Outcome<Report> {
        writeln!(self.child.stdin.as_ref().ok_or("no input")?)?;
        let mut line = String::new();
        self.reports.read_line(&mut line)?;
        let report: Report = serde_json::from_str(&line).map_err(|_| "a server has ended")?;
        self.worst = Report { memory: report.memory, ..report.and(self.worst) };
        Ok(report)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
