//! In these tests, one bit of a file flips on the disk of the only server.

use super::*;

const FILES: usize = 3;
/// What a client is told about the file that is hit.
const REFUSAL: &str = "`f1` is corrupted on the server's disk";

/// A server, and the flags of its starts.
struct Server {
    cluster: Cluster,
    flags: Vec<String>,
}

impl Server {
    fn with_files() -> Self {
        let cluster = Cluster::alone(&[]);
        load(&cluster, 0..FILES);
        Self { cluster, flags: Vec::new() }
    }

    fn path(&self, name: &str) -> String {
        self.cluster.path(name).to_str().unwrap().to_owned()
    }

    fn restart_after(&mut self, meanwhile: impl FnOnce(&Cluster)) {
        self.cluster.signal(1, "TERM");
        assert!(self.cluster.wait(1).0.success());
        meanwhile(&self.cluster);
        self.cluster.serve(1, &Vec::from_iter(self.flags.iter().map(String::as_str)));
        self.cluster.leader();
    }

    fn corrupt(&mut self) {
        self.restart_after(|cluster| {
            let (segment, at) = find(cluster, 1, "log", 1);
            rot(&segment, at + 1000);
        });
    }

    /// Runs a command, and returns its exit code and all that it has printed.
    fn run(&self, command: &[&str]) -> (i32, String) {
        let endpoint = format!("http://{}", self.cluster.http(1));
        let (code, output, error) = run(&[command, &["--endpoints", &endpoint]].concat());
        (code, output + &error)
    }

    #[track_caller]
    fn expect(&self, command: &[&str], expected_code: i32, part: &str) {
        let (code, said) = self.run(command);
        assert!(code == expected_code && said.contains(part), "{command:?}: {code}, {said:.2000}");
    }

    fn has(&self, name: &str, file: usize) -> bool {
        self.cluster.get(1, &format!("/v1/files/{name}")) == Some((200, content(file)))
    }

    fn wait_until_reported(&self, count: u64) {
        let reported = || self.cluster.metric(1, "jangada_corrupted_files");
        until("the metric counts them", || reported().filter(|it| *it == count));
        let (_, findings) = self.run(&["doctor"]);
        assert_eq!(findings.contains("cannot be read: `f1`"), count > 0, "{findings}");
    }
}

#[test]
fn corrupted_file_is_refused_and_reported_until_it_is_restored() {
    let mut server = Server::with_files();
    let [earlier, later] = ["earlier", "later"].map(|name| server.path(name));
    server.expect(&["backup", &earlier], 0, "");
    server.corrupt();

    server.expect(&["cat", "f1"], 1, REFUSAL);
    server.expect(&["cp", "f1", "copy"], 1, REFUSAL);
    assert!(server.has("f0", 0) && server.has("f2", 2));
    server.wait_until_reported(1);
    server.restart_after(|_| {});
    server.wait_until_reported(1);

    server.expect(&["backup", &later], 1, "so they are missing: `f1`");
    server.expect(&["restore", &earlier], 0, "");
    assert!(server.has("f1", 1));
    server.wait_until_reported(0);
}

#[test]
fn upload_does_not_inherit_corruption_but_repairs_it() {
    let mut server = Server::with_files();
    server.corrupt();

    let original = server.path("original");
    fs::write(&original, content(1)).unwrap();
    server.expect(&["put", &original, "fresh"], 0, "");
    server.restart_after(|_| {});
    assert!(server.has("fresh", 1) && server.has("f1", 1));
}

#[test]
fn server_repairs_a_file_from_its_archive() {
    let mut server = Server::with_files();
    let key = server.path("key");
    fs::write(&key, "the-key-of-this-test-which-is-long-enough").unwrap();
    let url = format!("file://{}", server.path("archive"));
    server.flags = ["--archive", &url, "--archive-key", &key].map(str::to_owned).into();
    server.restart_after(|_| {});
    server.expect(&["archive", "now"], 0, "has all changes");

    server.corrupt();
    assert!(server.has("f1", 1));
    assert_eq!(repaired(&server.cluster, 1), Some(1));
}
