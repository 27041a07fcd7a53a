//! These tests start a standalone server with one command, and check its chosen credentials, its
//! declared buckets and its mistakes. `tests/s3/standalone.py` has real clients, and grows it.

use std::fs;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::process::{output_of, request, shell, until};
use crate::signer::Key;
use crate::terminal::Terminal;

pub(crate) const SECRET: &str = "correct/horse+battery";
const SERVE: &str = "jangada serve --standalone --data data --s3 127.0.0.1:0 --http 127.0.0.1:0";

pub(crate) fn credentials(secret: &str) -> String {
    format!("export JANGADA_S3_ACCESS_KEY=dev@example.org JANGADA_S3_SECRET_KEY={secret}")
}

pub(crate) fn key(id: &str, secret: &str) -> Key {
    Key { id: id.to_owned(), secret: secret.to_owned() }
}

pub(crate) struct Server {
    terminal: Terminal,
    /// The line of JSON with which it has announced itself.
    announced: Value,
}

impl Server {
    pub(crate) fn start(folder: &TempDir, before: &str, flags: &str) -> Self {
        let script = format!("{before}\nexec {SERVE} {flags}");
        let terminal = Terminal::open(shell(&script, folder.path()), folder.path());
        terminal.wait_for("]}");
        let text = terminal.text();
        let line = text.lines().find(|line| line.contains(r#""event":"serving""#)).unwrap();
        Self { announced: serde_json::from_str(line).unwrap(), terminal }
    }

    pub(crate) fn s3(&self) -> &str {
        self.announced["s3"][0].as_str().unwrap()
    }

    pub(crate) fn status(&self, key: &Key, method: &str, target: &str) -> u16 {
        key.ask(self.s3(), method, target, "").status
    }

    pub(crate) fn anonymous(&self, path: &str) -> u16 {
        request(self.s3(), "GET", path, "text/plain", "", Duration::from_secs(60)).unwrap().0
    }

    pub(crate) fn run(&self, folder: &TempDir, script: &str) -> String {
        let mut command = shell(&format!("exec 2>&1; {script}"), folder.path());
        command.env("JANGADA_ENDPOINTS", self.announced["http"][0].as_str().unwrap());
        output_of(command)
    }
}

#[test]
fn a_restart_keeps_the_files_and_follows_the_settings() {
    let folder = tempfile::tempdir().unwrap();
    let user = key("dev@example.org", SECRET);
    let flags = "--buckets media,assets:public,site --log debug --audit-log audit";
    let first = Server::start(&folder, &credentials(SECRET), flags);
    for path in ["/readyz", "/livez", "/minio/health/live", "/minio/health/ready?a=1"] {
        assert_eq!(first.anonymous(path), 200, "{path}");
    }
    assert_eq!(first.anonymous("/minio/health/cluster?maintenance=true"), 412);
    assert!(!first.terminal.text().contains("heard no leader"), "it has nobody to wait for");
    assert_eq!(first.announced["peers"], Value::Null, "the native port is closed");
    for bucket in ["media", "assets", "site"] {
        assert_eq!(first.status(&user, "PUT", &format!("/{bucket}/a")), 200);
    }
    assert_eq!(["/media/a", "/assets/a", "/assets"].map(|it| first.anonymous(it)), [403, 200, 403]);
    assert_eq!(first.status(&user, "GET", "/readyz"), 404, "a signed request names a bucket");
    let generated = Key::parse(&first.run(&folder, "jangada key create ci --read media -o json"));
    let said = first.run(
        &folder,
        "jangada bucket set site --public '*'; jangada snapshot; jangada backup saved; jangada key list
        jangada bucket set assets --public-list '*'; jangada ready; ! jangada key revoke dev@example.org; ! jangada member add 2",
    );
    for part in
        ["dev@example.org  dev@example.org", "remove it from `s3-access-key`", "--from DATA"]
    {
        assert!(said.contains(part), "{said}");
    }
    assert!(!first.terminal.text().contains(SECRET) && !said.contains(SECRET));
    first.run(&folder, &format!("! grep -r '{SECRET}' data saved audit"));
    drop(first);

    fs::write(folder.path().join("secret"), "\u{feff}another secret\r\n").unwrap();
    let variables =
        "export JANGADA_S3_ACCESS_KEY=dev@example.org JANGADA_S3_SECRET_KEY_FILE=secret";
    let mut second = Server::start(&folder, variables, "--buckets assets,site");
    assert!(!second.terminal.text().contains("heard no leader"));
    assert_eq!(second.status(&user, "GET", "/media/a"), 403);
    assert_eq!(second.status(&key("dev@example.org", "another secret"), "GET", "/media/a"), 200);
    assert_eq!(second.status(&generated, "GET", "/media/a"), 200);
    assert_eq!(["/assets/a", "/assets", "/site/a"].map(|it| second.anonymous(it)), [403, 403, 200]);
    assert_eq!(second.terminal.end("TERM"), Some(0));

    let salvage = "mv data old; jangada salvage old data";
    let third =
        Server::start(&folder, &format!("{variables}; {salvage}"), "--buckets site:private");
    assert_eq!(third.status(&generated, "GET", "/media/a"), 200);
    assert_eq!(third.anonymous("/site/a"), 403);
    drop(third);

    let only_secret = "rm -r data; mkdir data; cp old/s3-secret data";
    let fourth = Server::start(&folder, &format!("{variables}; {only_secret}"), "");
    fourth.run(&folder, "jangada restore --credentials saved");
    assert_eq!(fourth.status(&generated, "GET", "/media/a"), 200);
}

#[test]
fn a_ready_server_knows_its_tokens_and_does_not_ignore_them_silently() {
    let folder = tempfile::tempdir().unwrap();
    let variables = credentials(SECRET);
    let admin = format!("{variables}; jangada token root admin --file tokens >root");
    let first = Server::start(&folder, &admin, "--tokens tokens");
    first.run(&folder, "jangada token create app read,write --prefix app/ --token-file root >app");
    drop(first);
    let forget = format!("{variables}; rm -f data/replicated-tokens");
    let second = Server::start(&folder, &forget, "--tokens tokens");
    let put =
        r#"curl -fsS -H "Authorization: Bearer $(cat app)" -H Expect: --data-binary @- -X PUT"#;
    second.run(
        &folder,
        &format!("head -c 500000 /dev/zero | {put} $JANGADA_ENDPOINTS/v1/files/app/a"),
    );
    until("the tokens are saved", || {
        folder.path().join("data/replicated-tokens").exists().then_some(())
    });
    drop(second);
    let said = output_of(shell(&format!("{variables}; ! {SERVE} 2>&1"), folder.path()));
    assert!(said.contains("replicated-tokens") && said.contains("delete this file"), "{said}");

    let member = "exec jangada serve --id 1 --data data --insecure --listen 127.0.0.1:0 \
                  --http 127.0.0.1:0";
    let third = Terminal::open(shell(member, folder.path()), folder.path());
    third.wait_for("every HTTP client can read and write all files");
    drop(third);
    Server::start(&folder, &forget, "").run(&folder, "jangada ls");
}

#[test]
fn each_user_of_the_file_has_only_its_rights() {
    let folder = tempfile::tempdir().unwrap();
    let users = "app password1 write=media read=logs\nroot password2 admin=*\n";
    fs::write(folder.path().join("users"), users).unwrap();
    let server =
        Server::start(&folder, "", "--s3-users users --buckets media,logs,other,web:public");
    let app = key("app", "password1");
    let root = key("root", "password2");
    for bucket in ["logs", "other", "web"] {
        assert_eq!(server.status(&root, "PUT", &format!("/{bucket}/a")), 200);
    }
    let ask = |method, target| app.ask(server.s3(), method, target, "");
    for (method, target) in
        [("PUT", "/media/a"), ("GET", "/logs/a"), ("GET", "/web/a"), ("PUT", "/media")]
    {
        assert_eq!(ask(method, target).status, 200, "{method} {target}");
    }
    for (method, target) in [
        ("PUT", "/logs/b"),
        ("GET", "/other/a"),
        ("DELETE", "/web/a"),
        ("DELETE", "/media"),
        ("PUT", "/new"),
    ] {
        assert_eq!(ask(method, target).outcome(), (403, "AccessDenied"), "{method} {target}");
    }
    let headers = &[("x-amz-copy-source", "/other/a")];
    let copy = crate::signer::Request { method: "PUT", target: "/media/b", headers, body: b"" };
    let stream = std::net::TcpStream::connect(server.s3()).unwrap();
    assert_eq!(app.send(stream, copy).unwrap().outcome(), (403, "AccessDenied"));
    let listed = ask("GET", "/").body;
    assert!(listed.contains("media") && !listed.contains("other"), "{listed}");
    let wrong = key("app", "password2").ask(server.s3(), "GET", "/", "");
    assert_eq!(wrong.outcome(), (403, "SignatureDoesNotMatch"));
}

#[test]
fn a_mistake_is_explained_before_anything_is_written() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("bad.toml"), "s3-secret-key = hunter2hunter2\n").unwrap();
    fs::write(folder.path().join("lines.toml"), "s3-secret-key = \"\"\"\nhunter2\\q\"\"\"")
        .unwrap();
    fs::write(folder.path().join("number.toml"), "s3-secret-key = 1234_5678\n").unwrap();
    let good = credentials(SECRET);
    for (variables, flags, reason) in [
        ("", "", "there is no default password"),
        ("export JANGADA_S3_ACCESS_KEY=dev", "", "set JANGADA_S3_SECRET_KEY"),
        (
            &*credentials("hunter2"),
            "",
            "`***` (JANGADA_S3_SECRET_KEY): a secret key must have 8 to",
        ),
        (&good, "--s3-secret-key-file bad.toml", "are both set"),
        (&good, "--s3-users missing", "cannot read missing"),
        (&good, "--config bad.toml", "line 1"),
        (&good, "--config lines.toml", "line 2"),
        (&good, "--config number.toml", "must be in quotes"),
        (&good, "--s3-secret missing", "missing"),
        (&good, "--tokens missing", "missing"),
        (&good, "--buckets My_Media", "`My_Media` cannot be the name of a bucket"),
        (&good, "--buckets a..b", "cannot be the name of a bucket"),
        (&good, "--buckets media:download", "write `media` or `media:public`"),
        (&good, "--listen 0.0.0.0:0", "no certificates are configured"),
        (&good, "--peers 2=127.0.0.1:1", "but `peers` is set"),
    ] {
        let said = output_of(shell(&format!("{variables}\n! {SERVE} {flags} 2>&1"), folder.path()));
        assert!(said.contains(reason) && !said.contains("hunter2"), "{flags}: {said}");
        assert!(!folder.path().join("data").exists(), "{flags}");
    }
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let busy = SERVE.replace("--s3 127.0.0.1:0", &format!("--s3 {}", taken.local_addr().unwrap()));
    output_of(shell(&format!("{good}; ! {busy} 2>&1; test ! -e data"), folder.path()));
    let shown = output_of(shell(&format!("{good}; {SERVE} --check 2>&1"), folder.path()));
    assert!(shown.contains("s3-secret-key = \"***\"") && !shown.contains(SECRET), "{shown}");
    let unwritable = SERVE.replace("--data data", "--data bad.toml/data");
    let said = output_of(shell(&format!("{good}; ! {unwritable} 2>&1"), folder.path()));
    assert!(said.contains("bad.toml is not a directory"), "{said}");
}

#[test]
fn the_directory_of_a_larger_cluster_is_refused() {
    let cluster = "--id 2 --data data --cluster 62b62c98-33cb-441c-b65d-b9be1a0a1311";
    for create in [format!("init {cluster} --voters 1,2,3"), format!("join {cluster}")] {
        let folder = tempfile::tempdir().unwrap();
        let script = format!("jangada {create}; {}; ! {SERVE} 2>&1", credentials(SECRET));
        let said = output_of(shell(&script, folder.path()));
        assert!(said.contains("S2 of a cluster with other servers"), "{said}");
        assert!(!folder.path().join("data/s3-secret").exists());
    }
}

#[test]
fn a_cluster_is_created_only_from_a_standalone_server() {
    let init = "jangada init --id 1 --data data --cluster 62b62c98-33cb-441c-b65d-b9be1a0a1311";
    for (voters, reason) in
        [("1,2,3", "a cluster with other servers"), ("1", "start the server once")]
    {
        let folder = tempfile::tempdir().unwrap();
        let create = "jangada cluster create 127.0.0.1 --from data --dir prod";
        let script = format!("{init} --voters {voters}; ! {create} 2>&1; test ! -e prod");
        let said = output_of(shell(&script, folder.path()));
        assert!(said.contains(reason), "{said}");
    }
}

#[test]
fn a_cluster_keeps_the_settings_and_the_tokens_of_its_standalone_server() {
    let folder = tempfile::tempdir().unwrap();
    let run = |script: &str| output_of(shell(&format!("exec 2>&1; {script}"), folder.path()));
    run("echo 'app app-password write=media' >users; echo 0123456789abcdef0123456789abcdef >secret
         jangada token admin read,write,admin --file tokens");
    let flags = "--s3-users users --tokens tokens --s3-secret secret --buckets media:public";
    let before = format!("{} JANGADA_SCRUB=off", credentials(SECRET));
    drop(Server::start(&folder, &before, flags));
    // The settings of a start that fails are not recorded.
    run(&format!("{before}; ! {SERVE} --tokens missing"));

    let create = "jangada cluster create 127.0.0.1:8600 --from data --dir prod";
    assert!(run(&format!("! {create} --insecure")).contains("leave out --insecure"));
    let said = run(create);
    assert!(said.contains("to 127.0.0.1:9100") && said.contains("settings `http`\n"), "{said}");
    run(&format!(
        "cmp secret prod/1/s3-secret; cmp prod/1/tokens prod/authority/tokens
         grep -F -f tokens prod/1/tokens; ! grep -r '{SECRET}' data prod"
    ));
    let show = "cd prod; jangada config show --config 1/1.toml";
    assert!(run(&format!("! ({show})")).contains("set JANGADA_S3_SECRET_KEY"));
    let shown = run(&format!("{}; {show}", credentials(SECRET)));
    let users = folder.path().canonicalize().unwrap().join("users");
    let users = format!("s3-users = \"{}\"", users.display());
    for line in [&users, r#"buckets = "media:public""#, r#"scrub = "off""#, r#"s3-cert = "off""#] {
        assert!(shown.contains(line), "{line}: {shown}");
    }
}

#[test]
fn cluster_create_follows_an_edited_record_of_the_settings() {
    let folder = tempfile::tempdir().unwrap();
    let run = |script: &str| output_of(shell(&format!("exec 2>&1; {script}"), folder.path()));
    run("for name in admin metrics cluster-admin; do jangada token $name read --file tokens; done");
    drop(Server::start(&folder, &credentials(SECRET), "--tokens tokens"));
    let record = folder.path().join("data/last-settings.toml");
    let recorded = fs::read_to_string(&record).unwrap();
    let edit = |lines: &str| {
        let is_kept = |line: &&str| !line.starts_with("tokens =") && !line.starts_with("s3 =");
        let kept: Vec<_> = recorded.lines().filter(is_kept).collect();
        fs::write(&record, format!("{}\n{lines}\n", kept.join("\n"))).unwrap();
    };

    let create = "jangada cluster create 127.0.0.1:8600 --from data --dir prod";
    let said = run(&format!("mv tokens moved; ! {create}"));
    assert!(said.contains("set `tokens` in data/last-settings.toml"), "{said}");

    edit("tls = 'certificates'");
    assert!(run(&format!("! {create} --insecure")).contains("leave out --insecure"));

    edit("tokens = 'moved'\ns3 = 'off'");
    let said = run(create);
    assert!(!said.contains("S3 moves"), "{said}");
    run("grep -F -f moved prod/1/tokens; ! grep '^s3 = .*:9100' prod/1/1.toml");
}

/// Changes two bytes of each copy of the text `MARK` in the log, which no server can correct.
fn corrupt_marks(folder: &TempDir) {
    let segment = folder.path().join("data/log/00000001.log");
    let mut bytes = fs::read(&segment).unwrap();
    for at in 0..bytes.len() {
        if bytes[at..].starts_with(b"MARK") {
            bytes[at..at + 2].copy_from_slice(b"??");
        }
    }
    fs::write(segment, bytes).unwrap();
}

#[test]
fn a_corrupted_object_is_an_internal_error() {
    let folder = tempfile::tempdir().unwrap();
    let mut first = Server::start(&folder, &credentials(SECRET), "--buckets media:public");
    first.run(&folder, "(echo MARK; seq 100000) | jangada put - media/a");
    assert_eq!(first.terminal.end("TERM"), Some(0));
    corrupt_marks(&folder);

    let second = Server::start(&folder, &credentials(SECRET), "");
    second.run(&folder, "jangada ready");
    assert_eq!(second.anonymous("/media/a"), 500);
}

#[test]
fn a_failed_start_names_only_the_cures_for_a_single_server() {
    let folder = tempfile::tempdir().unwrap();
    let variables = credentials(SECRET);
    let failure = |command: &str| {
        output_of(shell(&format!("exec 2>&1; {variables}; ! {command}"), folder.path()))
    };
    let mut first = Server::start(&folder, &variables, "");
    first.run(
        &folder,
        "echo MARK | jangada put - a; for n in b c d; do echo | jangada put - $n; done",
    );
    first.terminal.end("KILL");
    corrupt_marks(&folder);
    fs::write(folder.path().join("key"), "the-key-of-this-test-which-is-long-enough").unwrap();
    let with_archive = format!("{SERVE} --archive file://$PWD/archive --archive-key key");

    let check = |command: &str, cure: &str| {
        let said = failure(command);
        assert!(said.contains(cure) && !said.contains("join"), "{said}");
    };
    check(SERVE, "`jangada log verify data`");
    check(&with_archive, "`jangada archive restore --credentials`");
    check("jangada log verify data", "`jangada salvage`");

    // The error about a corrupted UUID leads to the right one.
    let cluster = first.announced["cluster"].as_str().unwrap();
    let identity = folder.path().join("data/identity");
    let intact = fs::read_to_string(&identity).unwrap();
    fs::write(&identity, intact.replace(cluster, "?")).unwrap();
    check(SERVE, "enter any UUID");
    fs::write(&identity, intact.replace(cluster, &uuid::Uuid::max().to_string())).unwrap();
    check(SERVE, cluster);
    fs::write(&identity, intact).unwrap();

    fs::remove_dir_all(folder.path().join("data/log")).unwrap();
    check(SERVE, "`jangada restore");
    check(&with_archive, "`jangada archive restore --credentials`");
}

#[test]
fn the_setting_buckets_does_not_undo_a_command_that_removes_public_access() {
    let folder = tempfile::tempdir().unwrap();
    let names = ["private", "limited", "deleted", "kept"];
    let start = |suffix: &str| {
        let buckets = names.map(|name| format!("{name}{suffix}")).join(",");
        Server::start(&folder, &credentials(SECRET), &format!("--buckets {buckets}"))
    };
    let statuses = |server: &Server| names.map(|name| server.anonymous(&format!("/{name}/a")));
    start(":public").run(
        &folder,
        "jangada bucket set private --private; jangada bucket set limited --public open/
        jangada bucket set deleted --private; jangada bucket delete deleted",
    );

    // A public bucket tells that the file is missing.
    assert_eq!(statuses(&start(":public")), [403, 403, 403, 404]);
    assert_eq!(statuses(&start("")), [403; 4]);
    let server = start(":public");
    assert_eq!(statuses(&server), [403, 403, 403, 404]);
    server.terminal.wait_for("has `private:public`, but a command has removed");

    server.run(&folder, "jangada bucket set private --public '*'");
    drop(server);
    assert_eq!(statuses(&start(":public")), [404, 403, 403, 404]);
}

#[test]
fn the_setting_buckets_recreates_a_deleted_public_bucket_but_does_not_publish_its_successor() {
    let folder = tempfile::tempdir().unwrap();
    let names = ["deleted", "replaced", "limited"];
    let flags = "--buckets deleted:public,replaced:public,limited:public";
    let start = || Server::start(&folder, &credentials(SECRET), flags);
    let statuses = |server: &Server| names.map(|name| server.anonymous(&format!("/{name}/a")));
    start().run(
        &folder,
        "jangada bucket delete deleted
        jangada bucket delete replaced; jangada bucket create replaced
        jangada bucket set limited --public open/; jangada bucket delete limited",
    );

    // A public bucket tells that the file is missing.
    let server = start();
    assert_eq!(statuses(&server), [404, 403, 403]);
    server.terminal.wait_for("has `replaced:public`, but a command has removed");

    server.run(&folder, "jangada bucket delete replaced");
    drop(server);
    assert_eq!(statuses(&start()), [404, 404, 403]);
}

#[test]
fn a_bucket_outlasts_the_removal_of_its_folder() {
    let folder = tempfile::tempdir().unwrap();
    let user = key("dev@example.org", SECRET);
    let server = Server::start(&folder, &credentials(SECRET), "--buckets media");
    let said = server.run(
        &folder,
        "for it in media plain; do echo a | jangada put - $it/a; done; jangada rm -r media/ plain",
    );

    assert!(
        said.contains("`media` stays") && said.contains("`plain` ends with its last"),
        "{said}"
    );
    assert_eq!(server.status(&user, "GET", "/media/a"), 404);
    assert_eq!(server.status(&user, "PUT", "/media/a"), 200);
}
