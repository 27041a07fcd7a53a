//! These tests start servers without their volumes, beside the archive that they have written. Then
//! they take each of the ways on: mount the volume, restore, or start over.

use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::load::{connect, patient, with_runtime};
use crate::process::{Cluster, ClusterOptions, output_of, request, shell, until};
use crate::released::Release;
use crate::script::free_ports;
use crate::signer::Key;
use crate::support::manual::block;
use crate::terminal::Terminal;

const STANDALONE: &str = include_str!("../../docs/standalone.md");
const S3_ADDRESS: &str = "127.0.0.1:9000";
const MISSING: &str = "the cluster's data is missing";

/// A folder, and the variables that all commands in it have.
struct Host {
    folder: TempDir,
    variables: String,
}

impl Host {
    fn new(variables: &str) -> Self {
        Self { folder: tempfile::tempdir().unwrap(), variables: variables.to_owned() }
    }

    fn run(&self, script: &str) -> String {
        let script = format!("exec 2>&1\n{}\n{script}", self.variables);
        output_of(shell(&script, self.folder.path()))
    }

    /// Runs a command in the background, and waits until it has printed the `sign`.
    fn spawn(&self, command: &str, sign: &str) -> Terminal {
        let script = format!("{}\nexec {command}", self.variables);
        let terminal = Terminal::open(shell(&script, self.folder.path()), self.folder.path());
        terminal.wait_for(sign);
        terminal
    }

    #[track_caller]
    fn expect_refusal(&self, command: &str, part: &str) {
        let said = self.run(&format!("if {command}; then echo it succeeds; exit 1; fi"));
        assert!(said.contains(part), "{command}: {said}");
    }

    fn finds_missing_data(&self) -> bool {
        self.run("jangada doctor -o json || true").contains(r#""code":"data_missing""#)
    }

    /// Waits until `doctor` warns of files that were never restored, or no longer does.
    fn wait_for_warning(&self, is_expected: bool) {
        until("`doctor` has compared the cluster with the earlier one", || {
            let findings = self.run("jangada doctor -o json || true");
            (findings.contains(r#""code":"not_restored""#) == is_expected).then_some(())
        });
    }

    /// Checks what the operator and the clients of the HTTP API are told.
    fn expect_missing_data(&self) {
        for command in ["jangada ls", "jangada cat media/a", "echo new | jangada put - new"] {
            self.expect_refusal(command, MISSING);
        }
        for way_on in ["mount it", "jangada archive restore --credentials", "another prefix"] {
            self.expect_refusal("jangada doctor", way_on);
        }
        assert!(self.finds_missing_data());
    }
}

/// The standalone server of the manual. Another jangada is the object store of its archive.
struct Standalone {
    host: Host,
    s3: String,
    http: String,
    /// The two commands with which the manual rebuilds it.
    serve: String,
    restore: String,
    _store: Terminal,
}

impl Standalone {
    fn new() -> Self {
        let base = free_ports();
        let [s3, http, store] = [1, 2, 3].map(|number| format!("127.0.0.1:{}", base + number));
        let mut host = Host::new("");
        let _store = host.spawn(
            &format!(
                "env JANGADA_S3_ACCESS_KEY=offsite JANGADA_S3_SECRET_KEY=offsite-secret jangada \
                 serve --standalone --data store --buckets offsite --s3 {store} --http 127.0.0.1:0"
            ),
            "]}",
        );
        host.run(&format!(
            "mkdir saved; echo the-key-of-this-test-which-is-long-enough > saved/archive-key
            printf '%s\\n' AWS_ACCESS_KEY_ID=offsite AWS_SECRET_ACCESS_KEY=offsite-secret \
                AWS_ENDPOINT_URL=http://{store} > saved/archive-credentials"
        ));

        // The variables of S3 clients name the server itself, and not its object store.
        let for_clients = block(STANDALONE, "export AWS_ENDPOINT_URL=").lines();
        let for_clients = Vec::from_iter(for_clients.filter(|it| it.starts_with("export ")));
        host.variables = format!(
            "{}{}\nexport JANGADA_HTTP={http} JANGADA_ENDPOINTS={http}",
            block(STANDALONE, "export JANGADA_ARCHIVE="),
            for_clients.join("\n").replace(S3_ADDRESS, &s3)
        );
        let rebuild = block(STANDALONE, "jangada serve --standalone").replace(S3_ADDRESS, &s3);
        let rebuild = rebuild.lines().map(str::to_owned);
        let [serve, restore] = Vec::from_iter(rebuild).try_into().expect("two commands");
        Self { host, s3, http, serve, restore, _store }
    }

    fn start(&self) -> Terminal {
        self.host.spawn(&self.serve, "]}")
    }

    /// Returns the status and the body of a request without credentials.
    fn get(address: &str, path: &str) -> (u16, String) {
        request(address, "GET", path, "text/plain", "", Duration::from_secs(60)).unwrap()
    }

    fn user() -> Key {
        Key { id: "devuser".to_owned(), secret: "devpassword".to_owned() }
    }

    /// Stores files and settings, archives them, and returns a generated access key.
    fn fill(&self) -> Key {
        for path in ["/media/a", "/assets/logo"] {
            assert_eq!(Self::user().ask(&self.s3, "PUT", path, "kept").status, 200);
        }
        self.host.run(
            "jangada bucket set assets --quota 1MiB --expire 30; jangada bucket set media --quota 2MiB",
        );
        let key = Key::parse(&self.host.run("jangada key create app --read media -o json"));
        self.host.run("jangada archive now");
        key
    }

    /// Fills and archives the server, and moves its data directory to `volume`.
    fn unmount_after_use(&self) -> Key {
        let old = self.start();
        let key = self.fill();
        drop(old);
        self.host.run("mv data volume");
        key
    }

    fn bucket_settings(&self) -> [Value; 2] {
        ["media", "assets"].map(|bucket| {
            let shown = self.host.run(&format!("jangada bucket show {bucket} -o json"));
            serde_json::from_str::<Value>(&shown).unwrap()["settings"].clone()
        })
    }

    fn expect_files(&self, key: &Key) {
        assert_eq!(key.ask(&self.s3, "GET", "/media/a", "").status, 200);
        assert_eq!(Self::user().ask(&self.s3, "PUT", "/media/b", "new").status, 200);
        assert_eq!(Self::get(&self.s3, "/assets/logo"), (200, "kept".to_owned()));
        assert_eq!(Self::get(&self.s3, "/media/a").0, 403);
        assert_eq!(Self::get(&self.s3, "/readyz").0, 200);
        assert!(!self.host.finds_missing_data());
    }
}

#[test]
fn a_standalone_server_is_rebuilt_with_the_two_commands_of_the_manual() {
    let mut it = Standalone::new();
    let old = it.start();
    let key = it.fill();
    let settings = it.bucket_settings();
    drop(old);

    it.host.run("rm -r data");
    it.host.variables += "\nJANGADA_BUCKETS+=,added";
    let new = it.start();
    it.host.run(&it.restore);
    assert_eq!(it.bucket_settings(), settings);
    it.expect_files(&key);
    until("the declared buckets are created", || {
        (Standalone::user().ask(&it.s3, "HEAD", "/added", "").status == 200).then_some(())
    });

    drop(new);
    let _restarted = it.start();
    it.expect_files(&key);
    it.host.run("test ! -e data/started-empty");
}

#[test]
fn the_secret_of_a_server_that_got_its_archive_later_is_taken_from_beside_the_key() {
    let it = Standalone::new();
    drop(it.host.spawn(&format!("env JANGADA_ARCHIVE=off {}", it.serve), "]}"));
    let old = it.start();
    old.wait_for("keep a copy of that file next to `archive-key`");
    let key = it.fill();
    drop(old);

    it.host.run("cp data/s3-secret saved; rm -r data");
    let _new = it.start();
    it.host.run(&it.restore);
    it.expect_files(&key);
}

#[test]
fn a_start_with_a_wrong_archive_key_leaves_no_secret_behind() {
    let it = Standalone::new();
    let old = it.start();
    let key = it.fill();
    drop(old);

    it.host.run("rm -r data; cp saved/archive-key right");
    it.host.run("echo another-key-which-is-long-enough-too > saved/archive-key");
    it.host.expect_refusal(&it.serve, "the archive cannot be used");
    it.host.run("test -e data/identity; cp right saved/archive-key");
    let _new = it.start();
    it.host.run(&it.restore);
    it.expect_files(&key);
}

#[test]
fn a_standalone_server_serves_nothing_until_its_volume_is_mounted() {
    let it = Standalone::new();
    let old = it.start();
    let key = it.fill();
    let points = it.host.run("jangada archive list -o json");
    drop(old);

    it.host.run("mv data volume; mkdir data");
    for _start in 0..2 {
        let empty = it.start();
        it.host.expect_missing_data();
        empty.wait_for(MISSING);
        for method in ["GET", "PUT"] {
            let response = Standalone::user().ask(&it.s3, method, "/media/a", "");
            assert_eq!(response.outcome(), (503, "ServiceUnavailable"));
            assert!(response.element("Message").unwrap().contains(MISSING));
        }
        assert_eq!(["/readyz", "/livez"].map(|path| Standalone::get(&it.s3, path).0), [503, 200]);
        assert_eq!(Standalone::get(&it.http, "/readyz").0, 200, "a restore must get through");
        assert!(Standalone::get(&it.http, "/metrics").1.contains("\njangada_data_missing 1\n"));
        it.host.run("jangada archive restore --dry-run");
        assert_eq!(it.host.run("jangada archive list -o json"), points);
    }

    it.host.run("rm -r data; mv volume data");
    let _mounted = it.start();
    it.expect_files(&key);
    let series = "jangada archive now -q; jangada archive list | tail -n +2 | cut -c-8 | sort -u";
    assert_eq!(it.host.run(&format!("{{ {series}; }} 2>/dev/null | wc -l")).trim(), "1");
}

#[test]
fn a_standalone_server_starts_over_with_another_prefix() {
    let mut it = Standalone::new();
    let old = it.start();
    it.fill();
    drop(old);
    it.host.run("rm -r data");
    let empty = it.start();
    it.host.expect_missing_data();
    drop(empty);

    it.host.variables += "\nJANGADA_ARCHIVE+=2";
    let _new = it.start();
    assert_eq!(Standalone::user().ask(&it.s3, "GET", "/media/a", "").status, 404);
    assert_eq!(Standalone::user().ask(&it.s3, "PUT", "/media/a", "new").status, 200);
    assert!(!it.host.finds_missing_data());
}

#[test]
fn an_outage_of_the_object_store_does_not_end_the_wait() {
    let it = Standalone::new();
    let old = it.start();
    it.fill();
    drop(old);
    it.host.run("rm -r data");
    drop(it.start());

    it.host.run("mv saved/archive-credentials right; sed s/=offsite-secret/=wrong/ right > saved/archive-credentials");
    let empty = it.start();
    empty.wait_for("the archive cannot be read");
    assert_eq!(Standalone::user().ask(&it.s3, "PUT", "/media/a", "").status, 503);

    it.host.run("mv right saved/archive-credentials");
    empty.wait_for(MISSING);
    it.host.run(&it.restore);
}

#[test]
fn an_empty_server_that_cannot_reach_its_archive_asks_for_its_volume() {
    let it = Standalone::new();
    let closed = format!("127.0.0.1:{}", free_ports());
    it.host.run(&format!("sed -i 's,http://.*,http://{closed},' saved/archive-credentials"));

    let said = it.host.run(&format!("{} || echo status $?", it.serve));
    assert!(said.contains("status 4") && said.contains("a volume is not mounted"), "{said}");
    assert!(!said.contains("`off`"), "{said}");
}

#[test]
fn switching_the_archive_off_does_not_end_the_wait() {
    let it = Standalone::new();
    it.unmount_after_use();
    drop(it.start());

    let without_archive = format!("env JANGADA_ARCHIVE=off {}", it.serve);
    let empty = it.host.spawn(&without_archive, "]}");
    it.host.expect_refusal("jangada ls", MISSING);
    it.host.expect_refusal("jangada doctor", "delete the file `started-empty`");
    drop(empty);

    let empty = it.start();
    it.host.expect_missing_data();
    drop(empty);

    it.host.run("rm data/started-empty");
    let _new = it.host.spawn(&without_archive, "]}");
    assert_eq!(Standalone::user().ask(&it.s3, "PUT", "/media/a", "new").status, 200);
}

#[test]
fn doctor_warns_of_a_cluster_that_started_empty_without_its_archive() {
    let it = Standalone::new();
    it.unmount_after_use();
    let unaware = it.host.spawn(&format!("env JANGADA_ARCHIVE=off {}", it.serve), "]}");
    it.host.run("jangada ready --wait 60s");
    drop(unaware);

    // The cluster's own restore points do not end the warning.
    for _start in 0..2 {
        let _empty = it.start();
        it.host.wait_for_warning(true);
        it.host.run("jangada archive now");
    }

    it.host.run("rm -r data; mv volume data");
    let _mounted = it.start();
    it.host.run("jangada archive now");
    it.host.wait_for_warning(false);
}

#[test]
fn doctor_warns_after_the_restore_of_one_file_and_names_the_command_for_the_rest() {
    let it = Standalone::new();
    let key = it.unmount_after_use();
    let _new = it.start();
    it.host.run("jangada archive restore media/a; jangada archive now");
    it.host.wait_for_warning(true);

    let said = it.host.run("jangada doctor || true");
    let command = said.split('`').find(|part| part.starts_with("jangada archive restore"));
    let command = command.expect(&said);

    // The server has meanwhile made its public bucket, with other settings than the saved ones.
    it.host.expect_refusal(command, "use --replace to restore the saved settings");
    it.host.wait_for_warning(false);
    it.expect_files(&key);
}

#[test]
fn scheduled_commands_fail_while_the_data_is_missing() {
    let it = Standalone::new();
    it.unmount_after_use();
    let _empty = it.start();
    it.host.expect_missing_data();

    let commands = ["archive now", "key create new --read media"];
    let script = commands.map(|command| format!("jangada {command} 2>&1 >/dev/null || echo $?"));
    let said = script.map(|line| it.host.run(&line));
    assert!(said.iter().all(|it| it.contains(MISSING) && it.ends_with("\n4\n")), "{said:#?}");

    // A script waits for this command before it restores.
    assert!(it.host.run("jangada status 2>&1").contains(MISSING));
}

#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn a_released_client_restores_the_missing_data_but_makes_no_empty_backup() {
    let it = Standalone::new();
    let released = Release::Fourth.program();
    let released = released.display();

    // The release can read the archive only while the cluster stays at its feature level.
    drop(it.host.spawn(&it.serve.replacen("jangada", &released.to_string(), 1), "]}"));
    // The release generates a random secret, which the manual tells the operator to save.
    it.host.run("cp data/s3-secret saved");
    let key = it.unmount_after_use();
    let _empty = it.start();
    it.host.expect_missing_data();

    it.host.expect_refusal(&format!("{released} backup empty"), "different bootstrap ID");
    it.host.run(&format!("{released} archive restore --credentials; {released} backup full"));
    it.expect_files(&key);
}

#[test]
fn status_reports_the_refusal_of_a_server_at_a_default_endpoint() {
    // The default ports are certain to be free only in a network of the test's own.
    let unshare = "unshare --map-root-user --net --pid --fork --kill-child";
    if !shell(&format!("{unshare} ip link set lo up"), ".".as_ref()).status().unwrap().success() {
        return;
    }
    let host = Host::new("export JANGADA_S3_ACCESS_KEY=devuser JANGADA_S3_SECRET_KEY=devpassword");
    let script = "ip link set lo up
        jangada token root read,write,admin --file tokens > root.token
        jangada token other read --file other-tokens > other.token
        jangada serve --standalone --data data --tokens tokens 2> server.log &
        jangada ready --wait 60s --token-file root.token --endpoints 127.0.0.1:3001
        jangada status --token-file other.token || echo status $?";
    let said = host.run(&format!("{unshare} bash -ec '{script}'"));
    assert!(said.contains("does not know the token") && said.contains("status 1"), "{said}");
    assert!(!said.contains("no server responds"), "{said}");
}

#[test]
fn the_native_port_takes_no_write_before_the_restore() {
    let options = ClusterOptions { servers: 1, archive: true, ..Default::default() };
    let mut cluster = Cluster::with_options(options);
    let host = Host::new(&format!(
        "export JANGADA_ENDPOINTS={} JANGADA_ARCHIVE=file://{} JANGADA_ARCHIVE_KEY={}",
        cluster.http(1),
        cluster.path("archive").display(),
        cluster.path("s3-secret").display()
    ));
    host.run("echo kept | jangada put - media/a; jangada archive now");
    cluster.kill(1);
    std::fs::remove_dir_all(cluster.data(1)).unwrap();
    cluster.make("init", 1, &["--voters", "1"]);
    cluster.serve(1, &[]);
    host.expect_missing_data();

    with_runtime(async {
        let client = connect(&cluster).await.client().with_timeout(Duration::from_secs(2));
        assert!(client.create_bucket("new").await.is_err());
    });
    host.run("jangada archive restore");
    with_runtime(async {
        assert_eq!(patient(&cluster).await.read_bytes("media/a").await.unwrap(), "kept\n");
    });
}

#[test]
fn three_empty_servers_refuse_a_revoked_token_and_accept_its_successor() {
    let mut host = Host::new("");
    host.run(&format!(
        "jangada cluster create 127.0.0.1,127.0.0.1,127.0.0.1 --port {} --dir prod \
         --archive file://$PWD/archive",
        free_ports()
    ));
    host.variables = r#"eval "$(jangada cluster env --dir prod)""#.to_owned();
    let start = |host: &Host, id: u8| {
        let command = format!("jangada serve --config prod/{id}/{id}.toml");
        host.spawn(&command, &format!("S{id} serves"))
    };
    let start_all = |host: &Host| [1, 2, 3].map(|id| start(host, id));

    let old = start_all(&host);
    host.run(
        "echo kept | jangada put - media/a
        jangada token create successor read,write,admin > successor.token 2>/dev/null",
    );
    host.variables += "; export JANGADA_TOKEN_FILE=successor.token";
    host.run("jangada token revoke admin; jangada archive now");
    let revoked = "jangada token list --token-file prod/client/admin.token";

    // One empty volume is only a disk to replace.
    let [first, second, third] = old;
    drop(third);
    host.run("rm -r prod/3/data");
    let third = start(&host, 3);
    let at_third = "jangada cat media/a --endpoints ${JANGADA_ENDPOINTS##*,}";
    host.run("jangada ready --wait 60s --endpoints ${JANGADA_ENDPOINTS##*,}");
    assert_eq!(host.run(at_third), "kept\n");
    drop([first, second, third]);

    host.run("rm -r prod/?/data");
    for _start in 0..2 {
        let _empty = start_all(&host);
        host.expect_refusal(revoked, "revoked");
        host.expect_refusal("jangada doctor --token-file prod/client/admin.token", MISSING);
        host.expect_missing_data();
    }

    // The restore of one file leaves no marker. The revocation does not depend on `--credentials`.
    let _empty = start_all(&host);
    host.run("jangada archive restore");
    assert_eq!(host.run(at_third), "kept\n");
    host.expect_refusal(revoked, "revoked");
    assert!(!host.finds_missing_data());
}

#[test]
fn cluster_up_says_that_it_waits_for_a_restore() {
    let mut host = Host::new("");
    let up = format!(
        "jangada cluster up --servers 1 --s3 --port {} --archive file://$PWD/archive",
        free_ports()
    );
    let env = r#"eval "$(jangada cluster env)""#;
    let mut old = host.spawn(&up, "up; ");
    assert!(!old.text().contains(MISSING));
    host.run(&format!("{env}; echo kept | jangada put - media/a; jangada archive now"));
    old.end("TERM");

    host.run("mv cluster/1/data volume");
    host.expect_refusal(&up, "mount it");

    host.run("mv cluster saved");
    let mut new = host.spawn(&format!("{up} --archive-key saved/archive-key"), "up; ");
    host.variables = env.to_owned();
    let checks = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        assert!(new.text().contains(MISSING), "{}", new.text());
        host.expect_missing_data();
        host.run("jangada archive restore --credentials");
        assert_eq!(host.run("jangada cat media/a"), "kept\n");
    }));
    // A killed `up` would leave its server running.
    new.end("TERM");
    checks.unwrap();
}
