//! These tests give servers certificates of other authorities, and change the files while a server
//! runs.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::process::{Cluster, ClusterOptions, run, until};

type Authority = CertifiedIssuer<'static, KeyPair>;

const DAY: u64 = 86_400;
const UUID: &str = "176832c1-8c8f-4703-a65b-f2e73aea0b4e";

/// A certificate that expires in so many days and an hour.
fn params(subject: &str, hosts: &[&str], days: i64) -> CertificateParams {
    let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
    let mut params = CertificateParams::new(hosts).unwrap();
    params.distinguished_name.push(DnType::CommonName, subject);
    let end = now().saturating_add_signed(days * DAY as i64 + 3600);
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(end);
    params
}

fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs()
}

fn authority(subject: &str, days: i64, above: Option<&Authority>) -> Authority {
    let mut params = params(subject, &[], days);
    let key = KeyPair::generate().unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    match above {
        Some(above) => Authority::signed_by(params, key, above).unwrap(),
        None => Authority::self_signed(params, key).unwrap(),
    }
}

/// Writes `NAME.pem`, followed by the certificate of its issuer, and `NAME.key`.
fn issue(name: &Path, hosts: &[&str], usages: &[ExtendedKeyUsagePurpose], by: &Authority) {
    let mut params = params("server", hosts, 365);
    let key = KeyPair::generate().unwrap();
    params.extended_key_usages = usages.to_vec();
    let chain = params.signed_by(&key, by).unwrap().pem() + &by.pem();
    fs::write(name.with_extension("pem"), chain).unwrap();
    fs::write(name.with_extension("key"), key.serialize_pem()).unwrap();
}

/// Returns the exit code and the errors of `serve --check` with these flags, in which `@` is a folder.
fn check(folder: &Path, flags: &str) -> (i32, String) {
    let line = format!("serve --check --id 1 --data @/d --cluster {UUID} {flags}");
    let words = line.split(' ').map(|word| word.replace('@', folder.to_str().unwrap()));
    let words: Vec<_> = words.collect();
    let (code, _, error) = run(&words.iter().map(String::as_str).collect::<Vec<_>>());
    (code, error)
}

#[test]
fn check_follows_the_whole_chain() {
    let folder = tempfile::tempdir().unwrap();
    let name = format!("server1.{UUID}.jangada");
    let both = &[ServerAuth, ClientAuth][..];
    for (root_days, middle_days, usages, code, said) in [
        (999, 999, both, 0, None),
        (999, 3, both, 0, Some("server1.pem expires soon (days left: 3)")),
        (3, 999, both, 0, Some("ca.pem expires soon (days left: 3)")),
        // Servers accept that, but `curl` does not.
        (-1, 999, both, 0, Some("ca.pem has expired")),
        (999, -1, both, 2, Some("the CA \"Middle\" is valid from")),
        (999, 999, &[ClientAuth], 2, Some("both serverAuth and clientAuth")),
        (999, 999, &[ServerAuth], 2, Some("both serverAuth and clientAuth")),
    ] {
        let root = authority("Root", root_days, None);
        let middle = authority("Middle", middle_days, Some(&root));
        // The previous authority has the same name, and has nothing to do with the chain.
        fs::write(folder.path().join("ca.pem"), authority("Root", 1, None).pem() + &root.pem())
            .unwrap();
        issue(&folder.path().join("server1"), &[&name], usages, &middle);
        let (exit, error) = check(folder.path(), "--tls @");
        let is_said = said.map_or(!error.contains("expire"), |said| error.contains(said));
        assert_eq!((exit, is_said), (code, true), "{said:?}: {error}");
    }
}

#[test]
fn check_finds_what_clients_refuse_in_a_certificate_for_https() {
    let folder = tempfile::tempdir().unwrap();
    let own = "--insecure --http-open --https-cert @/web.pem --https-key @/web.key";
    let web = folder.path().join("web");
    issue(&web, &["files.example", "127.0.0.1"], &[ServerAuth], &authority("Web", 999, None));
    for (flags, host) in [
        ("--http 0.0.0.0:1 --http-hosts files.example", None),
        ("--http-hosts other.example", Some("other.example")),
        // Other servers send clients to the address from which they see this one connect.
        ("--http 0.0.0.0:1 --listen 127.0.0.9:2", Some("127.0.0.9")),
    ] {
        let (code, error) = check(folder.path(), &format!("{own} {flags}"));
        let refused = error.split("is not valid for ").nth(1).and_then(|it| it.split(',').next());
        assert_eq!((code, refused), (0, host), "{flags}: {error}");
    }
    for (usage, days, said) in [(ClientAuth, 999, "serverAuth"), (ServerAuth, -1, "\"Web\"")] {
        issue(&web, &["127.0.0.1"], &[usage], &authority("Web", days, None));
        let (code, error) = check(folder.path(), own);
        assert_eq!((code, error.contains(said)), (2, true), "{error}");
    }
}

/// Returns what a server answers to a client that trusts only this authority.
fn curl(cluster: &Cluster, id: u64, trusted: &Authority, path: &str, more: &[&str]) -> String {
    fs::write(cluster.path("trusted.pem"), trusted.pem()).unwrap();
    let mut curl = Command::new("curl");
    curl.args(["-s", "--noproxy", "*", "--cacert"]).arg(cluster.path("trusted.pem")).args(more);
    let output = curl.arg(format!("https://{}{path}", cluster.http(id))).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

/// The other servers do not know that authority, and forward to this one all the same.
#[test]
fn https_has_a_certificate_of_its_own() {
    for tls in [true, false] {
        let mut cluster =
            Cluster::with_options(ClusterOptions { servers: 2, tls, ..Default::default() });
        let web = authority("Web", 999, None);
        issue(&cluster.path("web"), &["127.0.0.1"], &[ServerAuth], &web);
        let [pem, key] = ["web.pem", "web.key"].map(|it| cluster.path(it).display().to_string());
        for id in [1, 2] {
            cluster.kill(id);
            cluster.serve(id, &["--https-cert", &pem, "--https-key", &key]);
        }
        until("both have the leader's answer", || {
            let stale = ["--data", r#"{"remove":1,"if":99999}"#];
            let answers = [1, 2].map(|id| curl(&cluster, id, &web, "/v1/cluster/members", &stale));
            answers.iter().all(|answer| answer.contains("\"refused\"")).then_some(())
        });
    }
}

/// As Kubernetes changes a secret: it swaps a link to a folder, and sends no signal.
#[test]
fn changed_files_are_noticed_without_a_signal() {
    let mut cluster = Cluster::start(1);
    cluster.kill(1);
    let old = authority("Old", 3, None);
    let new = authority("New", 200, None);
    let name = format!("server1.{}.jangada", cluster.uuid);
    let root = authority("Root", 999, None);
    let [old_token, new_token] = [("old", &old, 5), ("new", &new, 100)].map(|(it, web, days)| {
        let folder = cluster.path(it);
        fs::create_dir(&folder).unwrap();
        issue(&folder.join("web"), &["127.0.0.1"], &[], web);
        issue(&folder.join("own"), &[&name], &[], &authority("Middle", days, Some(&root)));
        fs::write(folder.join("ca.pem"), root.pem()).unwrap();
        let tokens = folder.join("tokens");
        let (_, token, _) = run(&["token", "a", "read", "--file", tokens.to_str().unwrap()]);
        format!("Authorization: Bearer {}", token.trim())
    });
    symlink("old", cluster.path("secret")).unwrap();
    let flags = [
        ("tls-ca", "ca.pem"),
        ("tls-cert", "own.pem"),
        ("tls-key", "own.key"),
        ("https-cert", "web.pem"),
        ("https-key", "web.key"),
        ("tokens", "tokens"),
    ];
    let flags =
        flags.map(|(flag, it)| format!("--{flag}={}/{it}", cluster.path("secret").display()));
    cluster.serve(1, &flags.each_ref().map(String::as_str));
    let metric = |trusted, token: &str, name: &str| -> Option<u64> {
        let metrics = curl(&cluster, 1, trusted, "/metrics", &["-H", token]);
        metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
    };
    let days_left = |trusted, token| {
        metric(trusted, token, "jangada_certificate_valid_until_seconds")
            .map(|it| (it - now()) / DAY)
    };
    assert_eq!(days_left(&old, &old_token), Some(3));
    let warnings = |trusted, token| metric(trusted, token, "jangada_setup_warnings");
    let before = until("they are counted", || warnings(&old, &old_token).filter(|it| *it >= 2));

    symlink("new", cluster.path("next")).unwrap();
    fs::rename(cluster.path("next"), cluster.path("secret")).unwrap();
    until("all is new", || (days_left(&new, &new_token) == Some(100)).then_some(()));
    assert_eq!(days_left(&new, &old_token), None);
    until("two are over", || (warnings(&new, &new_token) == Some(before - 2)).then_some(()));

    fs::write(cluster.path("new/web.pem"), "by mistake").unwrap();
    until("that is counted", || (warnings(&new, &new_token) == Some(before - 1)).then_some(()));
    assert!(cluster.log(1).contains("for HTTPS were not reloaded"), "{}", cluster.log(1));
}

#[test]
fn files_are_read_as_editors_save_them_and_have_limits() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let root = authority("Root", 999, None);
    issue(&path.join("server1"), &[&format!("server1.{UUID}.jangada")], &[], &root);
    fs::write(path.join("ca.pem"), root.pem()).unwrap();
    fs::write(path.join("tokens"), format!("a read {}\n", jangada::http::hash_token("x"))).unwrap();
    for name in ["ca.pem", "server1.pem", "server1.key", "tokens"] {
        let text = fs::read_to_string(path.join(name)).unwrap().replace('\n', "\r\n \u{a0}");
        let utf16 = "\u{feff}".encode_utf16().chain(text.encode_utf16());
        fs::write(path.join(name), utf16.flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    }
    let (code, error) = check(path, "--tls @ --tokens @/tokens");
    assert_eq!((code, error.contains("no tokens")), (0, false), "{error}");
    let (code, _, error) =
        run(&["token", "b", "read", "--file", &format!("{}/tokens", path.display())]);
    assert_eq!((code, error.contains("save the file as UTF-8")), (1, true), "{error}");
    fs::File::create(path.join("large")).unwrap().set_len(9 << 20).unwrap();
    for flag in ["config", "tokens", "tls-ca", "tls-cert", "tls-key"] {
        for (file, said) in [("/dev/zero", "zero byte"), ("@/large", "which is the limit")] {
            let (code, error) = check(path, &format!("--tls @ --{flag} {file}"));
            assert_eq!((code, error.contains(said)), (2, true), "{flag}: {error}");
        }
    }
}
