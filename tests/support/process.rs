//! These helpers start and control clusters of server processes.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use jangada::net::tls::{Tls, TlsFiles};
use jangada::net::{Role, Security};
use jangada::raft::ServerId;
use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};
use tempfile::TempDir;

use super::environment::isolate;
pub(crate) use super::skip;
pub(crate) use super::small_disk::SmallDisk;

/// The time limit of every wait.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// The text of the file `s3-secret`.
pub(crate) const S3_SECRET: &str = "made-up-and-the-same-on-all-servers";

/// Servers of one cluster, in a temporary folder. They are killed when this is dropped.
pub(crate) struct Cluster {
    /// Declared before `folder`, so that they are unmounted before it is removed.
    small_disks: Vec<SmallDisk>,
    folder: TempDir,
    pub(crate) uuid: String,
    tls: bool,
    s3: bool,
    archive: bool,
    /// Flags for every server.
    flags: &'static [&'static str],
    servers: BTreeMap<u64, Server>,
    /// The programs of the servers that do not run the one under test.
    programs: BTreeMap<u64, PathBuf>,
}

/// How to set up a cluster.
#[derive(Clone, Copy, Default)]
pub(crate) struct ClusterOptions {
    /// The number of servers.
    pub(crate) servers: u64,
    /// Whether to use TLS.
    pub(crate) tls: bool,
    /// Whether the servers have S3 ports.
    pub(crate) s3: bool,
    /// Whether they keep an archive in a folder. Its key is the secret of S3.
    pub(crate) archive: bool,
    /// Flags for every server.
    pub(crate) flags: &'static [&'static str],
    /// The servers that get a small disk each, and its size in MiB. Only root can mount them.
    pub(crate) small_disks: (&'static [u64], u64),
}

struct Server {
    running: Option<Child>,
    /// The address for peers and native clients. Restarts do not change it.
    peers: String,
    http: String,
    s3: String,
    /// Reserve the addresses while the server is not running.
    _held: [Socket; 3],
}

impl Server {
    /// A server that has not been started yet, with its own addresses.
    fn new() -> Self {
        let held = [0; 3].map(|port| reserve_port(port).expect("a free port"));
        let address = |socket: &Socket| socket.local_addr().ok()?.as_socket();
        let [peers, http, s3] =
            held.each_ref().map(|socket| address(socket).expect("it is bound").to_string());
        Self { running: None, peers, http, s3, _held: held }
    }
}

/// Reserves a port, or any free one if `port` is 0: a server can still listen on it by number, but
/// the system assigns it to nobody. Returns `None` if it is in use.
pub(crate) fn reserve_port(port: u16) -> Option<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into()).ok()?;
    // Not before `bind`, which would then succeed for a port that another test has reserved.
    socket.set_reuse_address(true).expect("whoever names it may listen there");
    Some(socket)
}

/// Returns the command `jangada` with these arguments.
pub(crate) fn jangada(arguments: &[&str]) -> Command {
    command_of(None, arguments)
}

/// Does the same for another program, if there is one.
fn command_of(program: Option<&PathBuf>, arguments: &[&str]) -> Command {
    let mut command = program.map_or(Command::new(env!("CARGO_BIN_EXE_jangada")), Command::new);
    isolate(&mut command).args(arguments).stdin(Stdio::null());
    command
}

/// Runs the command. Returns its exit code, its output and its error output.
pub(crate) fn run(arguments: &[&str]) -> (i32, String, String) {
    outcome_of(jangada(arguments))
}

fn outcome_of(mut command: Command) -> (i32, String, String) {
    let Output { status, stdout, stderr } = command.output().expect("it runs");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("it speaks UTF-8");
    (status.code().expect("it exits"), text(stdout), text(stderr))
}

/// Returns a shell in a folder, with `jangada` in its path.
pub(crate) fn shell(script: &str, folder: &Path) -> Command {
    let bin = Path::new(env!("CARGO_BIN_EXE_jangada")).parent().expect("a file is in a folder");
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").expect("a PATH"));
    let mut command = Command::new("bash");
    command.args(["-euo", "pipefail", "-c", script]).current_dir(folder).stdin(Stdio::null());
    isolate(&mut command).env("PATH", path);
    command
}

/// Runs a command that must succeed, and returns its output.
pub(crate) fn output_of(mut command: Command) -> String {
    let Output { status, stdout, stderr } = command.output().expect("it runs");
    let out = String::from_utf8_lossy(&stdout);
    let error = String::from_utf8_lossy(&stderr);
    assert!(status.success(), "{command:?}: {out}{error}");
    out.into_owned()
}

/// Polls until `look` returns something. Panics with `what` after [`PATIENCE`].
pub(crate) fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(seen) = look() {
            return seen;
        }
        assert!(Instant::now() < deadline, "not within {PATIENCE:?}: {what}");
        // Between two polls, not instead of them.
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Fails unless this refusal of a leadership transfer or a membership change passes by itself. A
/// test may repeat its request only after such a refusal.
#[track_caller]
pub(crate) fn assert_transient(refusal: &str) {
    let causes = [
        "has just been elected",
        "change is in progress",
        "already hands over",
        "is already the leader",
        "does not answer",
        "would respond",
        "no_leader",
        "not_leader",
    ];
    assert!(causes.iter().any(|cause| refusal.contains(cause)), "{refusal}");
}

/// Reads from a socket, again if a signal interrupts that. The system does not restart a call that has a
/// timeout.
pub(crate) fn uninterrupted<T>(mut read: impl FnMut() -> std::io::Result<T>) -> std::io::Result<T> {
    loop {
        match read() {
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

impl Cluster {
    /// Starts a cluster of `count` servers with TLS.
    pub(crate) fn start(count: u64) -> Self {
        Self::with_options(ClusterOptions { servers: count, tls: true, ..Default::default() })
    }

    /// Starts a cluster of `count` servers without TLS.
    pub(crate) fn insecure(count: u64) -> Self {
        Self::with_options(ClusterOptions { servers: count, ..Default::default() })
    }

    /// Starts a cluster with TLS, whose leader is not deposed if the machine pauses for a moment.
    pub(crate) fn steady(count: u64) -> Self {
        let flags = &["--election-timeout", "2s..3s"];
        let options = ClusterOptions { servers: count, tls: true, flags, ..Default::default() };
        Self::with_options(options)
    }

    /// Starts a single server without TLS but with these flags, and waits until it is ready.
    pub(crate) fn alone(flags: &'static [&'static str]) -> Self {
        let options = ClusterOptions { servers: 1, flags, ..Default::default() };
        let cluster = Self::with_options(options);
        cluster.await_ready(1);
        cluster
    }

    /// Sets up a cluster and starts it.
    pub(crate) fn with_options(options: ClusterOptions) -> Self {
        let ClusterOptions {
            servers: count,
            tls,
            s3,
            archive,
            flags,
            small_disks: (small, mebibytes),
        } = options;
        let uuid = uuid::Uuid::new_v4().to_string();
        let folder = tempfile::tempdir().expect("a folder");
        let (small_disks, servers, programs) = Default::default();
        let mut cluster =
            Self { small_disks, folder, uuid, tls, s3, archive, flags, servers, programs };
        if s3 || archive {
            fs::write(cluster.path("s3-secret"), S3_SECRET).expect("it can be written");
        }
        let mounted = small.iter().filter_map(|id| SmallDisk::mount(cluster.data(*id), mebibytes));
        cluster.small_disks = mounted.collect();
        if tls {
            let certs = cluster.certs();
            let certs = certs.to_str().unwrap();
            cluster.cert(&["ca", certs, "--cluster", &cluster.uuid]);
            cluster.cert(&["client", "test", "--dir", certs]);
        }
        let voters: Vec<_> = (1..=count).map(|id| id.to_string()).collect();
        let voters = voters.join(",");
        for id in 1..=count {
            cluster.make("init", id, &["--voters", &voters]);
        }
        for id in 1..=count {
            cluster.prepare(id);
        }
        for id in 1..=count {
            cluster.spawn(id, &[]);
        }
        for id in 1..=count {
            cluster.await_serving(id);
        }
        cluster
    }

    /// Gives a new server its addresses and its certificate.
    fn prepare(&mut self, id: u64) {
        if self.servers.contains_key(&id) {
            return;
        }
        if self.tls {
            let certs = self.certs();
            self.cert(&["server", &id.to_string(), "--dir", certs.to_str().expect("a path")]);
        }
        self.servers.insert(id, Server::new());
    }

    /// Sets the program that a server runs from now on; `None` for the one under test.
    pub(crate) fn install(&mut self, id: u64, program: Option<&Path>) {
        self.programs.remove(&id);
        self.programs.extend(program.map(|program| (id, program.to_owned())));
    }

    /// Creates the data directory of a server, with `init` or `join`.
    pub(crate) fn make(&self, command: &str, id: u64, more: &[&str]) {
        let number = id.to_string();
        let data = self.data(id);
        let data = data.to_str().expect("a path");
        let make = [command, "--id", &number, "--data", data, "--cluster", &self.uuid];
        let make = command_of(self.programs.get(&id), &[&make[..], more].concat());
        let (code, output, error) = outcome_of(make);
        assert_eq!((code, error.as_str()), (0, ""), "{output}");
    }

    /// The folder of the certificates.
    pub(crate) fn certs(&self) -> PathBuf {
        self.folder.path().join("certs")
    }

    /// Runs `jangada cert`.
    pub(crate) fn cert(&self, arguments: &[&str]) {
        let (code, _, error) = run(&[&["cert"], arguments].concat());
        assert_eq!((code, error.as_str()), (0, ""));
    }

    /// How the test client connects: with its certificate, if the cluster uses TLS.
    pub(crate) fn security(&self) -> Security {
        let role = Role::Client("test".to_owned());
        if self.tls {
            let files = TlsFiles::in_directory(&self.certs(), &role);
            let cluster = self.uuid.parse().expect("a uuid");
            Security::Tls(Tls::load(files, cluster, role).expect("certificates"))
        } else {
            Security::Insecure
        }
    }

    /// The data directory of a server.
    pub(crate) fn data(&self, id: u64) -> PathBuf {
        self.folder.path().join(format!("{id}"))
    }

    /// The error output of a server, of all its runs.
    pub(crate) fn log(&self, id: u64) -> String {
        fs::read_to_string(self.log_path(id)).unwrap_or_default()
    }

    fn log_path(&self, id: u64) -> PathBuf {
        self.folder.path().join(format!("{id}.log"))
    }

    /// Whether small disks could be mounted.
    pub(crate) fn has_small_disks(&self) -> bool {
        !self.small_disks.is_empty()
    }

    /// Fills the small disks, or frees the space again. Returns false if there are none.
    pub(crate) fn fill_small_disks(&self, full: bool) -> bool {
        for disk in &self.small_disks {
            disk.fill(full);
        }
        self.has_small_disks()
    }

    /// Starts a server and waits until it serves.
    pub(crate) fn serve(&mut self, id: u64, more: &[&str]) {
        self.spawn(id, more);
        self.await_serving(id);
    }

    /// Starts a server without waiting for it.
    pub(crate) fn spawn(&mut self, id: u64, more: &[&str]) {
        self.prepare(id);
        let number = id.to_string();
        let certs = self.certs();
        let certs = certs.to_str().expect("a path");
        let peers: Vec<_> =
            self.servers.iter().map(|(id, server)| format!("{id}={}", server.peers)).collect();
        let peers = peers.join(",");
        let known = if more.contains(&"--peers") { &[][..] } else { &["--peers", &peers] };
        let security = if self.tls { &["--tls", certs][..] } else { &["--insecure"] };
        let log = fs::OpenOptions::new().create(true).append(true).open(self.log_path(id));
        let Server { peers: listen, http, s3, .. } = &self.servers[&id];
        let s3 =
            [format!("--s3={s3}"), format!("--s3-secret={}", self.path("s3-secret").display())];
        let archive = [
            format!("--archive=file://{}", self.path("archive").display()),
            format!("--archive-key={}", self.path("s3-secret").display()),
        ];
        let child = command_of(self.programs.get(&id), &["serve", "--id", &number])
            .args(security)
            .arg("--data")
            .arg(self.data(id))
            .args(["--listen", listen, "--http", http])
            .args(s3.iter().filter(|_| self.s3))
            .args(archive.iter().filter(|_| self.archive))
            .args(known)
            .args(self.flags)
            .args(more)
            .stdout(Stdio::piped())
            .stderr(log.expect("a log"))
            .spawn()
            .expect("it starts");
        self.servers.get_mut(&id).expect("it has its addresses").running = Some(child);
    }

    /// Waits until a server that has been spawned serves.
    pub(crate) fn await_serving(&mut self, id: u64) {
        let child = self.servers.get_mut(&id).and_then(|server| server.running.as_mut());
        let child = child.expect("it was spawned");
        let mut line = String::new();
        let out = child.stdout.take().expect("piped");
        BufReader::new(out).read_line(&mut line).expect("it can be read");
        assert!(!line.is_empty(), "S{id} did not start: {}", self.log(id));
        let report: Value = serde_json::from_str(&line).expect("the line is JSON");
        assert_eq!((&report["event"], &report["id"]), (&"serving".into(), &id.into()));
    }

    /// Waits until `/readyz` succeeds. A successful write does not imply that, because readiness
    /// comes from a periodic sample of the server's state.
    pub(crate) fn await_ready(&self, id: u64) {
        until("the server is ready", || self.get(id, "/readyz").filter(|it| it.0 == 200));
    }

    /// The HTTP address of a server.
    pub(crate) fn http(&self, id: u64) -> String {
        self.servers[&id].http.clone()
    }

    /// The S3 address of a server.
    pub(crate) fn s3(&self, id: u64) -> String {
        self.servers[&id].s3.clone()
    }

    /// The addresses for peers and native clients.
    pub(crate) fn addresses(&self) -> BTreeMap<ServerId, String> {
        self.servers.iter().map(|(id, server)| (ServerId(*id), server.peers.clone())).collect()
    }

    /// The ids of the running servers.
    pub(crate) fn running(&self) -> Vec<u64> {
        let runs = |(_, server): &(&u64, &Server)| server.running.is_some();
        self.servers.iter().filter(runs).map(|(id, _)| *id).collect()
    }

    /// Kills a server with -9.
    pub(crate) fn kill(&mut self, id: u64) {
        let mut child = self.take(id);
        child.kill().expect("it can be killed");
        child.wait().expect("it has ended");
    }

    /// Sends a signal, such as `TERM`.
    pub(crate) fn signal(&self, id: u64, signal: &str) {
        send_signal(self.process(id), signal);
    }

    /// Waits until a server has exited by itself. Returns its exit status and how long that took.
    pub(crate) fn wait(&mut self, id: u64) -> (ExitStatus, Duration) {
        let mut child = self.take(id);
        let began = Instant::now();
        let ended = until("the server ends", || child.try_wait().expect("a process"));
        (ended, began.elapsed())
    }

    fn take(&mut self, id: u64) -> Child {
        let server = self.servers.get_mut(&id).expect("there is such a server");
        server.running.take().expect("it runs")
    }

    /// The process id of a server.
    pub(crate) fn process(&self, id: u64) -> u32 {
        self.servers[&id].running.as_ref().expect("it runs").id()
    }

    /// A path in the folder of the cluster.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Sends a GET request to a server. Returns the status and the body.
    pub(crate) fn get(&self, id: u64, path: &str) -> Option<(u16, String)> {
        request(&self.servers[&id].http, "GET", path, "application/json", "", PATIENCE)
    }

    /// Sends a POST request with a JSON body.
    pub(crate) fn post(&self, id: u64, path: &str, body: &Value) -> Option<(u16, String)> {
        request(
            &self.servers[&id].http,
            "POST",
            path,
            "application/json",
            &body.to_string(),
            PATIENCE,
        )
    }

    /// Repeats a POST request with a JSON body until it succeeds.
    pub(crate) fn post_until_accepted(&self, what: &str, id: u64, path: &str, body: &Value) {
        until(what, || self.is_accepted(id, path, body).then_some(()));
    }

    /// Sends a POST request that may fail only because of the cluster's state at this moment.
    fn is_accepted(&self, id: u64, path: &str, body: &Value) -> bool {
        let Some((code, text)) = self.post(id, path, body) else { return false };
        assert!(matches!(code, 200..300 | 409 | 503 | 504), "POST {path}: {code} {text}");
        code < 300
    }

    /// Asks one server to transfer leadership to another, until that one leads. It may lag behind
    /// at first, or not be elected in time.
    pub(crate) fn transfer_leadership(&self, via: u64, to: u64) {
        until("it leads", || {
            let leads = self.leader() == to;
            if !leads {
                self.is_accepted(via, "/v1/cluster/transfer", &json!({ "to": to }));
            }
            leads.then_some(())
        });
    }

    /// Sends a POST request with a text body.
    pub(crate) fn post_text(&self, id: u64, path: &str, body: &str) -> Option<(u16, String)> {
        request(&self.servers[&id].http, "POST", path, "text/plain", body, PATIENCE)
    }

    /// Sends a command for fault injection to every running server. A server that is still starting
    /// does not answer, but has no faults to remove either.
    pub(crate) fn disturb(&self, order: &str) {
        for id in self.running() {
            if let Some((code, why)) = self.post_text(id, "/v1/chaos", order) {
                assert!((200..300).contains(&code), "S{id} refuses `{order}`: {why}");
            }
        }
    }

    /// The value of a metric of a server, if it has that metric.
    pub(crate) fn metric(&self, id: u64, name: &str) -> Option<u64> {
        let (_, metrics) = self.get(id, "/metrics")?;
        metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    /// The status of a server, if it answers within 200 ms.
    pub(crate) fn status_soon(&self, id: u64) -> Option<Value> {
        let http = &self.servers[&id].http;
        let moment = Duration::from_millis(200);
        let (_, body) = request(http, "GET", "/v1/cluster", "application/json", "", moment)?;
        serde_json::from_str(&body).ok()
    }

    /// Fails if a server has exited by itself.
    pub(crate) fn assert_all_run(&mut self) {
        for id in self.running() {
            let child = self.servers.get_mut(&id).and_then(|server| server.running.as_mut());
            let ended = child.expect("it runs").try_wait().expect("a process");
            assert!(ended.is_none(), "S{id} has ended: {ended:?}");
        }
    }

    /// The status of a server.
    pub(crate) fn status(&self, id: u64) -> Option<Value> {
        let (code, body) = self.get(id, "/v1/cluster")?;
        (code == 200).then(|| serde_json::from_str(&body).expect("the status is JSON"))
    }

    /// Waits until all running servers have recovered and follow one leader, and returns it.
    pub(crate) fn leader(&self) -> u64 {
        until("all running servers follow one leader", || {
            let mut leaders = self.running().into_iter().map(|id| {
                let status = self.status(id).filter(|status| status["recovering"] == false)?;
                Some((status["term"].as_u64()?, status["leader"].as_u64()?))
            });
            let first = leaders.next()??;
            let agree = leaders.all(|other| other == Some(first));
            (agree && self.running().contains(&first.1)).then_some(first.1)
        })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for id in self.running() {
            self.kill(id);
        }
        if std::thread::panicking() {
            for id in self.servers.keys() {
                println!("== S{id} said\n{}", self.log(*id));
            }
        }
    }
}

/// Sends a signal, such as `TERM`, to a process.
pub(crate) fn send_signal(process: u32, signal: &str) {
    // Every shell has `kill` built in, but not every system has it as a program.
    let kill = format!("kill -{signal} {process}");
    let status = Command::new("sh").args(["-c", &kill]).status().expect("`sh` runs");
    assert!(status.success());
}

/// Sends an HTTP request and returns the status and the body, or `None` if there is no answer.
pub(crate) fn request(
    address: &str,
    method: &str,
    path: &str,
    kind: &str,
    body: &str,
    patience: Duration,
) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(patience)).ok()?;
    let length = body.len();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\
         Content-Type: {kind}\r\nContent-Length: {length}\r\n\r\n"
    );
    stream.write_all((head + body).as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}
