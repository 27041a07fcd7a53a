//! Defines the file layout of one server in a local cluster, and builds the command that starts the
//! server. Server N uses the subdirectory `N` of the cluster's directory.
//!
//! | path | contents |
//! |---|---|
//! | `config.toml` | its configuration file |
//! | `data` | its data directory |
//! | `log` | the standard error of all its runs |
//! | `out` | the standard output of its last run |

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use jangada_host::internal::toml_string;
use jangada_raft::ServerId;

/// The files of a server that is run by a scenario, a benchmark or `jangada cluster`.
#[derive(Clone, Debug)]
pub struct ServerFolder {
    id: ServerId,
    path: PathBuf,
}

impl ServerFolder {
    /// Returns the folder of server `id` within the directory `cluster`. Creates nothing on disk.
    pub fn new(cluster: &Path, id: ServerId) -> Self {
        Self { id, path: cluster.join(id.0.to_string()) }
    }

    /// Returns the ID of the server that the folder belongs to.
    pub fn id(&self) -> ServerId {
        self.id
    }

    /// Returns the path of the folder itself.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the configuration file.
    pub fn config(&self) -> PathBuf {
        self.path.join("config.toml")
    }

    /// Returns the path of the data directory.
    pub fn data(&self) -> PathBuf {
        self.path.join("data")
    }

    /// Returns the path of the file with the server's log messages.
    pub fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    /// Returns the path of the file with the server's standard output.
    pub fn out(&self) -> PathBuf {
        self.path.join("out")
    }

    /// Writes the configuration file. `listen` and `http` are the addresses of the native port and
    /// the HTTP port. Each of `peers` is `N=HOST:PORT`. `extra_toml` is appended as it is.
    pub fn configure(
        &self,
        listen: &str,
        http: &str,
        peers: &[String],
        extra_toml: &str,
    ) -> io::Result<()> {
        let peers: Vec<_> = peers.iter().map(|peer| toml_string(peer)).collect();
        let text = format!(
            "id = {}\ndata = {}\nlisten = \"{listen}\"\nhttp = \"{http}\"\npeers = [{}]\n{extra_toml}",
            self.id.0,
            toml_string(&self.data().to_string_lossy()),
            peers.join(", ")
        );
        fs::write(self.config(), text)
    }

    /// Builds the command that runs the server. Truncates the file `out`, so that `has_announced`
    /// does not see the output of an earlier run.
    pub fn serve(&self, program: &Path) -> io::Result<Command> {
        let log = OpenOptions::new().create(true).append(true).open(self.log())?;
        let mut command = Command::new(program);
        command.arg("serve").arg("--config").arg(self.config());
        command.stdin(Stdio::null()).stdout(File::create(self.out())?).stderr(log);
        Ok(command)
    }

    /// Returns the last `count` lines that the server has logged after the byte offset `start`.
    /// Only the last 16 KiB of the log are considered.
    pub fn log_tail(&self, start: u64, count: usize) -> io::Result<String> {
        let mut log = File::open(self.log())?;
        let mut bytes = Vec::new();
        let start = start.max(log.metadata()?.len().saturating_sub(16 << 10));
        log.seek(SeekFrom::Start(start))?;
        log.read_to_end(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<_> = text.lines().collect();
        Ok(lines[lines.len().saturating_sub(count)..].join("\n"))
    }

    /// Returns whether the server's last run has printed the line that says it is serving.
    pub fn has_announced(&self) -> bool {
        let output = fs::read_to_string(self.out()).unwrap_or_default();
        output.contains("\"serving\"") && output.ends_with('\n')
    }
}
