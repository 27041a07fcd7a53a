//! Creates and opens the directory in which `jangada cluster` keeps all files of a local cluster.
//!
//! | entry | contents |
//! |---|---|
//! | `cluster` | the UUID; the file is named `founding` until the bootstrap is complete |
//! | `1`, `2`, ... | one [`ServerFolder`] for each server |
//! | `tls` | the CA, and the certificates of the servers and the console |
//! | `up` | the process ID of `jangada cluster up`, which holds a lock on this file |
//! | `.lock` | locked by the process that bootstraps the cluster or sets up S3 |
//! | `s3-secret`, `s3-key.json` | with S3: the servers' secret, and the access key that `env` prints |
//! | `archive-key`, `archive-credentials` | with an archive: its key, and the object store's credentials |

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use jangada::daemon::config::{ArchiveSettings, Config, Layers, Settings};
use jangada::daemon::server_ids;
use jangada::net::Role;
use jangada::net::tls::{Authority, CertError, Validity};
use jangada::raft::ServerId;
use jangada_console::internal::{ServerFolder, init_server};
use jangada_daemon::internal::replace;
use jangada_host::internal::toml_string;
use serde_json::Value;
use uuid::Uuid;

use super::layout::{CLIENT, ENDPOINTS, S3_SECRET, generate_s3_secret};
use super::{
    DEFAULT_PORT, PEER_PORT_OFFSET, Result, S3_PORT_OFFSET, at, joined, layout, quote_path, say,
};

/// How often a command checks whether a local server has started or stopped.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The file that `jangada cluster up` keeps locked while it runs.
pub(super) const UP: &str = "up";

/// The file with the cluster's UUID. It exists only once the bootstrap is complete.
const FOUNDED: &str = "cluster";
/// The name that the UUID file has during the bootstrap.
const FOUNDING: &str = "founding";
const TLS: &str = "tls";
const DEFAULT_SERVERS: u16 = 5;

/// The cluster's properties as given on the command line. They must match an existing cluster.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    /// The number of servers.
    pub(super) servers: Option<u16>,
    /// The base port: a server's HTTP port is this number plus its ID.
    pub(super) port: Option<u16>,
    pub(super) insecure: bool,
    /// Whether the cluster serves S3. Unlike the other fields, this can be turned on for an
    /// existing cluster.
    pub(super) s3: bool,
}

impl Shape {
    /// Returns the server IDs of a new cluster.
    pub(super) fn numbers(self) -> impl Iterator<Item = u16> {
        1..=self.servers.unwrap_or(DEFAULT_SERVERS)
    }

    /// Returns the HTTP port and the native port of a server of a new cluster.
    fn ports(self, number: u16) -> [u16; 2] {
        let http = self.port.unwrap_or(DEFAULT_PORT) + number;
        [http, http + PEER_PORT_OFFSET]
    }
}

/// The directory of a local cluster that has been bootstrapped.
pub(super) struct Folder {
    path: PathBuf,
    pub(super) servers: Vec<ServerFolder>,
}

impl Folder {
    /// Returns whether `path` contains a local cluster whose bootstrap is complete.
    pub(super) fn exists(path: &Path) -> bool {
        path.join(FOUNDED).is_file()
    }

    /// Opens an existing local cluster. Fails if `shape` contradicts it.
    pub(super) fn open(path: &Path, shape: Shape) -> Result<Self> {
        if !Self::exists(path) {
            return Err(no_local_cluster(path));
        }

        let candidates =
            (1..=ServerId::MAX_NUMBER).map(|number| ServerFolder::new(path, ServerId(number)));
        let servers: Vec<_> = candidates.filter(|server| server.data().is_dir()).collect();
        if servers.is_empty() {
            let path = path.display();
            return Err(format!(
                "no server in {path} has its data directory. If a volume is not mounted, mount it. \
                 To start a new, empty cluster, into which you can restore, move {path} away or \
                 choose another --dir"
            ));
        }

        let folder = Self { path: path.to_owned(), servers };
        match folder.contradiction(shape) {
            None => Ok(folder),
            Some((flag, fact)) => Err(format!(
                "the cluster in {} {fact}: leave out {flag}, or name another --dir for a new one",
                path.display()
            )),
        }
    }

    /// Opens the cluster, and bootstraps it first if it does not exist. If several processes call
    /// this at once, only one bootstraps.
    pub(super) fn open_or_bootstrap(path: &Path, shape: Shape, program: &Path) -> Result<Self> {
        if !Self::exists(path) {
            fs::create_dir_all(path).map_err(at(path))?;
            let _setup_lock = lock(path)?;
            // Another process may have bootstrapped the cluster while this one waited for the lock.
            if !Self::exists(path) {
                bootstrap(path, shape, program)?;
            }
        }
        let folder = Self::open(path, shape)?;
        if shape.s3 {
            let _setup_lock = lock(path)?;
            turn_on_s3(path, &folder.servers)?;
        }
        Ok(folder)
    }

    /// Returns a flag that contradicts this cluster, if there is one, and a description of the
    /// cluster's actual state.
    fn contradiction(&self, shape: Shape) -> Option<(&'static str, String)> {
        let count = self.servers.len();
        if shape.servers.is_some_and(|wanted| usize::from(wanted) != count) {
            let plural = if count == 1 { "" } else { "s" };
            return Some(("--servers", format!("has {count} server{plural}")));
        }

        // Compare the other flags with the settings of the first server.
        let Settings { id, http, tls, .. } = read_settings(self.servers.first()?).ok()?.settings;
        if let Some(base_port) = shape.port {
            let expected_port = u64::from(base_port) + id.0;
            if !http.ends_with(&format!(":{expected_port}")) {
                return Some(("--port", format!("has {id} at {http}")));
            }
        }
        if shape.insecure && tls.is_some() {
            return Some(("--insecure", "has certificates".to_owned()));
        }
        None
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the server with this ID. The error explains how to recover a server that has lost
    /// its data directory.
    pub(super) fn server(&self, number: &str) -> Result<&ServerFolder> {
        let ids: Vec<_> = self.servers.iter().map(ServerFolder::id).collect();

        // `self.servers` has only the servers with a data directory. So a server that has a
        // configuration file, but is not among them, has lost its data.
        if let [id] = server_ids(number).unwrap_or_default()[..]
            && let server = ServerFolder::new(&self.path, id)
            && server.config().is_file()
            && !ids.contains(&id)
        {
            let cluster = fs::read_to_string(self.path.join(FOUNDED)).map_err(at(&self.path))?;
            let data = server.data();
            let cluster = cluster.trim();
            return Err(format!(
                "{id} has lost its data directory: run `jangada join --id {} --cluster {cluster} \
                 --data {}`, and then start it",
                id.0,
                data.display()
            ));
        }
        Ok(&self.servers[position(number, &ids)?])
    }

    /// Returns the flags that override the paths in a server's configuration file. The file has the
    /// paths from the time of the bootstrap, but the directory may have been moved or copied since.
    pub(super) fn flags(&self, server: &ServerFolder) -> BTreeMap<&'static str, String> {
        let mut paths = vec![("data", server.data())];
        let (tls, s3, archive) = read_settings(server)
            .map(|it| (it.settings.tls, it.s3, it.archive))
            .unwrap_or_default();

        // The shell may have `JANGADA_ARCHIVE` set for another cluster, and such a variable
        // overrides the file. Only a flag overrides the variable, so always pass the archive's
        // settings as flags. A server without an archive gets `--archive=off` for the same reason.
        if let Some(ArchiveSettings { url, key, .. }) = archive {
            let local_key = self.path.join(layout::ARCHIVE_KEY);
            let uses_local_key = key.ends_with(layout::ARCHIVE_KEY) && local_key.exists();
            let key = if uses_local_key { local_key } else { key };
            paths.extend([("archive", url.into()), (layout::ARCHIVE_KEY, key)]);
        } else if std::env::var_os("JANGADA_ARCHIVE").is_some() {
            paths.push(("archive", "off".into()));
        }

        // Override the other paths only if they still end in the names that this command gave them.
        let secret = self.path.join(layout::S3_SECRET);
        if s3.is_some_and(|s3| s3.secret.ends_with(layout::S3_SECRET)) && secret.exists() {
            paths.push(("s3-secret", secret));
        }
        if tls.is_some_and(|files| files.authority.ends_with("tls/ca.pem")) {
            paths.push(("tls", self.path.join(TLS)));
        }
        paths.into_iter().map(|(name, path)| (name, path.display().to_string())).collect()
    }

    /// Returns the settings for running a server in this process. They combine `flags`, the
    /// environment and the server's configuration file.
    pub(super) fn config(&self, server: &ServerFolder) -> Result<Config> {
        let variable = |name: &str| std::env::var(name).ok();
        let layers = Layers::new(&self.flags(server), variable, Some(&server.config()));
        layers.and_then(|layers| layers.config()).map_err(|error| error.to_string())
    }

    /// Returns the HTTP URLs of all servers, separated by commas.
    pub(super) fn endpoints(&self) -> Result<String> {
        Ok(self.servers.iter().map(url).collect::<Result<Vec<_>>>()?.join(","))
    }
}

/// Returns the error for a directory that has no local cluster.
fn no_local_cluster(path: &Path) -> String {
    let dir = quote_path(path);
    if path.join(CLIENT).join(ENDPOINTS).is_file() || path.join(ENDPOINTS).is_file() {
        return format!(
            "this command manages only a local cluster, but {dir} was written by `jangada cluster \
             create`, whose servers are started and stopped on their own hosts. To see their \
             status, run `eval \"$(jangada cluster env --dir {dir})\"` and then `jangada status`"
        );
    }
    format!(
        "there is no cluster in {dir}: pass the cluster's directory with --dir, or create a local \
         cluster with `jangada cluster up`"
    )
}

/// Returns the position in `ids` of the server ID that the user has typed.
pub(super) fn position(number: &str, ids: &[ServerId]) -> Result<usize> {
    let named = server_ids(number).unwrap_or_default();
    ids.iter().position(|id| named == [*id]).ok_or_else(|| {
        format!("name one of the servers {}; see --help", joined(ids.iter().map(|id| id.0), " "))
    })
}

/// Returns a server's HTTP URL.
pub(super) fn url(server: &ServerFolder) -> Result<String> {
    Ok(url_at(server, "http", &read_settings(server)?.settings.http))
}

/// Returns the URL of a server's `port`, which is `"http"` or `"s3"`. `configured` is that port's
/// address in the configuration file.
///
/// The server may listen elsewhere, because a variable such as `JANGADA_S3` overrides the file. So
/// this prefers the address that the server printed at its last start. It falls back to
/// `configured` if there is no such address, or if the file has changed since that start.
pub(super) fn url_at(server: &ServerFolder, port: &str, configured: &str) -> String {
    // At its start, a server prints one line of JSON with its addresses to its standard output,
    // which is saved in the file `server.out()`.
    let announced = || {
        let modified = |path| fs::metadata(path).and_then(|it| it.modified()).ok();
        let line: Value = serde_json::from_slice(&fs::read(server.out()).ok()?).ok()?;
        let mut address: SocketAddr = line[port][0].as_str()?.parse().ok()?;
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        let is_up_to_date = modified(server.out()) >= modified(server.config());
        is_up_to_date.then(|| address.to_string())
    };
    format!("http://{}", announced().as_deref().unwrap_or(configured))
}

/// Reads a server's configuration file, and ignores flags and environment variables.
pub(super) fn read_settings(server: &ServerFolder) -> Result<Config> {
    // `Layers` merges three sources of settings: flags, environment variables and a file.
    let layers = Layers::new(&BTreeMap::new(), |_| None, Some(&server.config()));
    layers.and_then(|layers| layers.config()).map_err(|error| error.to_string())
}

/// Takes an exclusive lock on the cluster's setup, waiting if necessary. The lock is held until the
/// returned file is dropped.
pub(super) fn lock(path: &Path) -> Result<File> {
    let file = File::create(path.join(".lock")).map_err(at(path))?;
    file.lock().map(|()| file).map_err(at(path))
}

/// Creates the files of a new local cluster in `path`. `program` is the jangada binary that creates
/// the data directories. The caller must hold the setup lock.
fn bootstrap(path: &Path, shape: Shape, program: &Path) -> Result {
    remove_unfinished_bootstrap(path)?;

    // The ports are checked before anything is written, so that the user can still choose another
    // --port.
    for port in shape.numbers().flat_map(|number| shape.ports(number)) {
        ensure_free(port)?;
    }
    if shape.s3 {
        for number in shape.numbers() {
            let [http, _] = shape.ports(number);
            ensure_free(http + S3_PORT_OFFSET)?;
        }
    }

    // Mark the bootstrap as unfinished until all files are written.
    let cluster = Uuid::new_v4();
    let founding = path.join(FOUNDING);
    fs::write(&founding, format!("{cluster}\n")).map_err(at(&founding))?;

    let security = if shape.insecure {
        "insecure = true".to_owned()
    } else {
        let tls = path.join(TLS);
        certify(&tls, cluster, shape).map_err(|error| error.to_string())?;
        format!("tls = {}", toml_string(&tls.to_string_lossy()))
    };

    // Create each server's data directory and configuration file.
    let addresses = |number| shape.ports(number).map(|port| format!("127.0.0.1:{port}"));
    let peers: Vec<_> = shape.numbers().map(|it| format!("{it}={}", addresses(it)[1])).collect();
    let voters = joined(shape.numbers(), ",");
    let server = |number: u16| ServerFolder::new(path, ServerId(number.into()));
    for number in shape.numbers() {
        let server = server(number);
        init_server(program, number.into(), &server.data(), &cluster.to_string(), &voters)
            .map_err(at(program))?;
        let [http, listen] = addresses(number);
        let config = server.config();
        let more_settings = format!("cluster = \"{cluster}\"\n{security}\n");
        server.configure(&listen, &http, &peers, &more_settings).map_err(at(&config))?;
        sync(&config).map_err(at(&config))?;
        sync(server.path()).map_err(at(&config))?;
    }
    if shape.s3 {
        turn_on_s3(path, &shape.numbers().map(server).collect::<Vec<_>>())?;
    }

    // Mark the bootstrap as complete, durably. If a power failure undid the rename, the next start
    // would mistake the data for an unfinished bootstrap.
    sync(&founding).map_err(at(path))?;
    fs::rename(&founding, path.join(FOUNDED)).map_err(at(path))?;
    sync(path).map_err(at(path))?;
    say(format_args!("bootstrapped cluster {cluster} with servers {voters} in {}", path.display()));
    Ok(())
}

/// Removes the files of an interrupted bootstrap, which is safe because none of its servers has
/// ever run. Fails if such files exist without an interrupted bootstrap.
fn remove_unfinished_bootstrap(path: &Path) -> Result {
    let was_interrupted = path.join(FOUNDING).exists();

    // A bootstrap creates a directory for each of up to 9 servers, and one for the certificates.
    let names = (1..=9).map(|number| number.to_string()).chain([TLS.to_owned()]);
    for leftover in names.map(|name| path.join(name)).filter(|it| it.exists()) {
        if !was_interrupted {
            return Err(format!(
                "cannot create a local cluster, because {} has other files in it; name another \
                 --dir",
                path.display()
            ));
        }
        fs::remove_dir_all(&leftover).map_err(at(&leftover))?;
    }
    Ok(())
}

/// Fails if `port` cannot be bound on 127.0.0.1.
pub(super) fn ensure_free(port: u16) -> Result {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map(drop).map_err(|error| {
        format!(
            "cannot listen on port {port}: {error}. If your cluster is already running there, \
             pass its directory with --dir. Otherwise free the port or, for a new cluster, \
             choose another --port"
        )
    })
}

/// Creates the CA, and the certificates of the console and the servers.
fn certify(tls: &Path, cluster: Uuid, shape: Shape) -> std::result::Result<(), CertError> {
    let authority = Authority::create(tls, cluster)?;
    authority.issue(&Role::Client("console".to_owned()), &[], Validity::default())?;
    for number in shape.numbers() {
        let role = Role::Server(ServerId(number.into()));
        authority.issue(&role, &["127.0.0.1".to_owned()], Validity::default())?;
    }
    Ok(())
}

/// Flushes a file or a directory to the disk.
fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Adds an S3 port to each of these servers that has none yet. It takes effect at the server's next
/// start.
pub(super) fn turn_on_s3(dir: &Path, servers: &[ServerFolder]) -> Result {
    // Choose and check all ports before any file is changed.
    let mut new_ports = Vec::new();
    for server in servers {
        let config = read_settings(server)?;
        if config.s3.is_none() {
            new_ports.push((server, s3_port_for(&config.settings.http)?));
        }
    }
    for (_, port) in &new_ports {
        ensure_free(*port)?;
    }

    let secret = dir.join(S3_SECRET);
    if !new_ports.is_empty() && !secret.exists() {
        replace(&secret, &generate_s3_secret())?;
    }

    let secret = toml_string(&secret.to_string_lossy());
    for (server, port) in new_ports {
        let path = server.config();
        let before = fs::read_to_string(&path).map_err(at(&path))?;
        // The new settings go first, because the file may end with a TOML table.
        replace(&path, &format!("s3 = \"127.0.0.1:{port}\"\ns3-secret = {secret}\n{before}"))?;
    }
    Ok(())
}

/// Returns the S3 port that belongs to an HTTP address.
fn s3_port_for(http: &str) -> Result<u16> {
    let port = http.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    let port = port.and_then(|port| port.checked_add(S3_PORT_OFFSET));
    port.ok_or_else(|| {
        format!(
            "cannot enable S3: its port must be {S3_PORT_OFFSET} above the HTTP address {http}, \
         which is out of range; set `s3` and `s3-secret` in the server's configuration file"
        )
    })
}
