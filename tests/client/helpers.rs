//! These helpers run the client commands of `jangada` against a cluster.

use std::io::Write;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use crate::process::{Cluster, jangada};

/// The result of a run of the program.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) code: i32,
    pub(crate) out: Vec<u8>,
    pub(crate) error: String,
}

impl CommandOutput {
    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.out).expect("UTF-8")
    }

    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.out).expect("JSON")
    }

    /// Checks that the program succeeded.
    pub(crate) fn good(self) -> Self {
        assert_eq!(self.code, 0, "{}", self.error);
        self
    }
}

/// Returns the program with these endpoints.
pub(crate) fn client_command(endpoints: &str, arguments: &[&str]) -> Command {
    let mut command = jangada(arguments);
    command.env("JANGADA_ENDPOINTS", endpoints);
    command
}

/// Runs the program in a folder, with this standard input.
pub(crate) fn run(
    endpoints: &str,
    folder: &Path,
    arguments: &[&str],
    input: &[u8],
) -> CommandOutput {
    let mut child = client_command(endpoints, arguments)
        .current_dir(folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    let mut stdin = child.stdin.take().expect("piped");
    // The program may exit before it has read everything.
    let _ = stdin.write_all(input);
    drop(stdin);
    let Output { status, stdout, stderr } = child.wait_with_output().expect("it ends");
    let error = String::from_utf8(stderr).expect("UTF-8");
    CommandOutput { code: status.code().expect("it exits"), out: stdout, error }
}

/// Runs the program in an empty folder, with this standard input.
pub(crate) fn run_anywhere(endpoints: &str, arguments: &[&str], input: &[u8]) -> CommandOutput {
    let folder = tempfile::tempdir().expect("a temporary folder");
    run(endpoints, folder.path(), arguments, input)
}

/// Returns the HTTP endpoint of a server.
pub(crate) fn http(cluster: &Cluster, id: u64) -> String {
    format!("http://{}", cluster.http(id))
}

/// Waits for a leader, and returns the HTTP endpoints of all servers.
pub(crate) fn all_endpoints(cluster: &Cluster) -> String {
    cluster.leader();
    let endpoints: Vec<_> = cluster.running().into_iter().map(|id| http(cluster, id)).collect();
    endpoints.join(",")
}

/// Returns a listener and the URL of its address.
pub(crate) fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    (listener, address)
}
