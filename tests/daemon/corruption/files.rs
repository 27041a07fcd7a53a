//! In these tests, a file is corrupted on the disk of the only server.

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

    /// Gives the server an archive, with a restore point of all files.
    fn add_archive(&mut self) {
        self.add_archive_without_point();
        self.expect(&["archive", "now"], 0, "has all changes");
    }

    fn add_archive_without_point(&mut self) {
        let key = self.path("key");
        fs::write(&key, "the-key-of-this-test-which-is-long-enough").unwrap();
        let url = format!("file://{}", self.path("archive"));
        self.flags = ["--archive", &url, "--archive-key", &key].map(str::to_owned).into();
        self.restart_after(|_| {});
    }

    fn corrupt(&mut self) {
        self.corrupt_contents(&[1]);
    }

    fn corrupt_contents(&mut self, numbers: &[usize]) {
        self.restart_after(|cluster| {
            for number in numbers {
                let (segment, at) = find(cluster, 1, "log", *number);
                rot(&segment, at + 1000);
            }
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

    /// Does what [`expect`](Self::expect) does, for a command that reads the archive.
    #[track_caller]
    fn expect_of_archive(&self, command: &[&str], expected_code: i32, part: &str) {
        let [url, key] = [1, 3].map(|flag| self.flags[flag].as_str());
        let command = [&["archive"], command, &["--archive", url, "--archive-key", key]].concat();
        self.expect(&command, expected_code, part);
    }

    fn has(&self, name: &str, file: usize) -> bool {
        self.cluster.get(1, &format!("/v1/files/{name}")) == Some((200, content(file)))
    }

    fn wait_until_reported(&self, count: u64) {
        let reported = || self.cluster.metric(1, "jangada_corrupted_files");
        until("the metric counts them", || reported().filter(|it| *it == count));
        let (_, findings) = self.run(&["doctor"]);
        assert_eq!(findings.contains("cannot be read:\n    `f1`\n"), count > 0, "{findings}");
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

    server.expect(&["backup", &later], 1, "`f1` is corrupted");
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
    server.add_archive();

    server.corrupt();
    assert!(server.has("f1", 1));
    assert_eq!(repaired(&server.cluster, 1), Some(1));

    // An archive that is not mounted looks empty.
    let [archive, unmounted] = ["archive", "unmounted"].map(|name| server.path(name));
    server.restart_after(|cluster| {
        fs::rename(&archive, &unmounted).unwrap();
        let (segment, at) = find(cluster, 1, "log", 2);
        rot(&segment, at + 1000);
    });
    server.expect(&["cat", "f2"], 1, "is corrupted");
    _ = fs::remove_dir_all(&archive);
    fs::rename(&unmounted, &archive).unwrap();
    until("the server asks again", || server.has("f2", 2).then_some(()));
}

#[test]
fn backup_that_lacks_a_file_fails_its_verification_and_its_restore() {
    let mut server = Server::with_files();
    server.corrupt();
    let saved = server.path("saved");
    let (code, said) = server.run(&["backup", &saved]);
    assert_eq!(code, 1, "{said}");

    server.expect(&["backup", "--verify", &saved], 1, "is incomplete");
    server.expect(&["backup", "--verify", &saved, "-o", "json"], 1, r#""sound":false"#);
    server.expect(&["rm", "f0"], 0, "");
    server.expect(&["restore", &saved, "--dry-run"], 1, "corrupted on the server: `f1`");
    server.expect(&["restore", &saved], 1, "corrupted on the server: `f1`");
    assert!(server.has("f0", 0));
    assert_eq!(said.matches("`f1`").count(), 1, "{said}");
}

#[test]
fn restore_point_that_lacks_a_file_says_why_and_where_an_earlier_version_is() {
    let mut server = Server::with_files();
    server.add_archive();
    let (_, point) = server.run(&["archive", "now", "-o", "json"]);
    let point: serde_json::Value = serde_json::from_str(&point).unwrap();
    let earlier = point["id"].as_str().unwrap();

    // The archive gets neither the second version of `f1` nor the only one of `f3`.
    let flags = std::mem::take(&mut server.flags);
    server.restart_after(|_| {});
    let second = server.path("second");
    fs::write(&second, content(9)).unwrap();
    server.expect(&["put", &second, "f1"], 0, "");
    load(&server.cluster, 3..4);
    server.flags = flags;
    server.corrupt_contents(&[9, 3]);
    let lacks = "lacks 2 files, because of corruption on the server: `f1`, `f3`";
    server.expect(&["archive", "now"], 1, lacks);
    load(&server.cluster, 4..5);
    server.expect(&["archive", "now"], 1, lacks);

    let why = "was corrupted on the server when the restore point was written";
    let cure = format!("jangada archive restore --at {earlier} --replace f1");
    let out = server.path("out");
    server.expect_of_archive(&["ls"], 1, why);
    server.expect_of_archive(&["verify"], 1, "the archive is intact, but");
    server.expect_of_archive(&["verify"], 1, &cure);
    server.expect_of_archive(&["restore", "--to", &out], 1, why);
    server.expect_of_archive(&["restore", "f1"], 1, why);
    server.expect_of_archive(&["restore", "f1"], 1, &cure);
    server.expect_of_archive(&["restore", "f3"], 1, "no earlier version of `f3`");

    server.expect_of_archive(&["restore", "--at", earlier, "--replace", "f1"], 0, "");
    assert!(server.has("f1", 1));
    server.expect(&["rm", "f3"], 0, "");
    server.expect(&["archive", "now"], 0, "has all changes");
    server.expect_of_archive(&["verify"], 0, "files that were corrupted on the server");
}

#[test]
fn lost_packs_are_counted_and_their_points_are_named() {
    let mut server = Server::with_files();
    server.add_archive();
    load(&server.cluster, 3..4);
    server.expect(&["archive", "now"], 0, "");
    server.expect(&["rm", "f0", "f3"], 0, "");
    fs::remove_dir_all(server.path("archive/packs")).unwrap();
    server.expect(&["archive", "now"], 0, "has all changes");

    server.expect_of_archive(&["verify"], 1, "The affected points are `");
    server.expect_of_archive(&["verify"], 1, "until those points expire");
    until("doctor counts the packs", || {
        server.run(&["doctor"]).1.contains(" packs are missing from the archive").then_some(())
    });
}

#[test]
fn advice_fits_a_single_server_whose_archive_is_away() {
    let mut server = Server::with_files();
    server.add_archive();
    let [archive, away] = ["archive", "away"].map(|name| server.path(name));
    fs::rename(&archive, &away).unwrap();
    fs::write(&archive, "").unwrap();
    server.corrupt();

    server.expect(&["cat", "f1"], 1, "if a repair is still pending");
    server.wait_until_reported(1);
    server.expect(&["doctor"], 1, "jangada archive restore --at");
    server.expect(&["doctor"], 1, "cannot look for corrupted data in the archive");

    fs::remove_file(&archive).unwrap();
    fs::rename(&away, &archive).unwrap();
    server.restart_after(|_| {});
    assert!(server.has("f1", 1));
    until("doctor names the cure", || {
        server.run(&["doctor"]).1.contains("copy its data directory to a new disk").then_some(())
    });
}

#[test]
fn small_file_stays_reported_after_its_block_is_replaced() {
    const TEXT: &str = "the content that only the small file has";
    let mut server = Server::with_files();
    let source = server.path("small");
    fs::write(&source, TEXT).unwrap();
    server.expect(&["put", &source, "small"], 0, "");
    server.restart_after(|_| {});

    for entry in fs::read_dir(server.cluster.data(1).join("log")).unwrap() {
        let path = entry.unwrap().path();
        let bytes = fs::read(&path).unwrap();
        let places = bytes.windows(TEXT.len()).enumerate().filter(|(_, it)| *it == TEXT.as_bytes());
        for (at, _) in places {
            rot(&path, at);
        }
    }
    server.expect(&["cat", "small"], 1, "`small` is corrupted");
    server.restart_after(|_| {});
    server.expect(&["cat", "small"], 1, "`small` is corrupted");
    until("the list is saved", || server.cluster.data(1).join("corrupted").exists().then_some(()));

    server.add_archive_without_point();
    server.expect(&["archive", "now"], 1, "is incomplete");
    server.expect_of_archive(&["list"], 0, "is incomplete");
    server.expect(&["status"], 0, "because of corruption on the server");

    server.restart_after(|cluster| {
        let (code, output, _) = run(&["log", "verify", cluster.data(1).to_str().unwrap()]);
        assert!(code == 1 && output.ends_with("\ndamaged: small\n"), "{output}");
    });
}
