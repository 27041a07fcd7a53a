//! These tests check how `jangada serve` reads its settings.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use jangada::net::Role;
use jangada::net::tls::{Authority, IdentityFiles, Validity};
use jangada::raft::ServerId;
use uuid::Uuid;

use crate::process::{jangada, run, until};

#[test]
fn check_prints_every_value_with_its_origin() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("server.toml");
    fs::write(&file, "id = 2\ndata = \"from-file\"\ninsecure = true\nheartbeat = \"40ms\"\n")
        .expect("a file");
    let path = file.to_str().expect("a path");
    let arguments = ["serve", "--check", "--config", path, "--http", "127.0.0.1:9999"];
    let mut command = jangada(&arguments);
    command.env("JANGADA_DATA", "from-variable").env("JANGADA_HTTP", "from-variable:1");
    let output = command.output().expect("it runs");
    let text = String::from_utf8(output.stdout).expect("text");
    assert!(output.status.success(), "{text}");
    for line in [
        format!("id = 2  # {path}"),
        "data = \"from-variable\"  # JANGADA_DATA".to_owned(),
        "http = \"127.0.0.1:9999\"  # --http".to_owned(),
        "election-timeout = \"300ms..600ms\"  # default".to_owned(),
        "# tls-ca is not set".to_owned(),
    ] {
        assert!(text.lines().any(|it| it == line), "{line} is not in\n{text}");
    }
    // The output is itself a valid configuration file.
    let again = folder.path().join("again.toml");
    fs::write(&again, &text).expect("a file");
    let (code, ..) = run(&["config", "show", "--config", again.to_str().expect("a path")]);
    assert_eq!(code, 0);
}

#[test]
fn errors_name_the_origin_of_the_value() {
    let (code, _, error) = run(&["serve", "--id", "x", "--data", "d", "--insecure"]);
    assert_eq!((code, error.contains("`id` = `x` (--id)")), (2, true), "{error}");
    let (code, _, error) = run(&["serve", "--id", "1", "--data", "d"]);
    assert_eq!((code, error.contains("--insecure")), (2, true), "{error}");
    let mut command = jangada(&["serve", "--id", "1", "--data", "d", "--insecure"]);
    let output = command.env("JANGADA_HEARTBEAT", "soon").output().expect("it runs");
    let error = String::from_utf8(output.stderr).expect("text");
    assert!(error.contains("`heartbeat` = `soon` (JANGADA_HEARTBEAT)"), "{error}");
    assert_eq!(output.status.code(), Some(2));
}

/// A service manager may define every variable but leave some of them empty.
#[test]
fn an_empty_variable_says_nothing() {
    let folder = tempfile::tempdir().expect("a folder");
    let data = folder.path().join("data");
    let data = data.to_str().expect("a path");
    for arguments in [
        ["init", "--id", "1", "--data", data, "--voters", "1"],
        ["serve", "--id", "1", "--data", data, "--insecure", "--check"],
    ] {
        let mut command = jangada(&arguments);
        let output = command.env("JANGADA_CLUSTER", "").env("JANGADA_CONFIG", "").output();
        assert!(output.expect("it runs").status.success(), "{arguments:?}");
    }
}

/// Settings may be checked before there is a data directory, but it must be that of this server.
#[test]
fn check_looks_at_the_data_directory() {
    let folder = tempfile::tempdir().expect("a folder");
    let data = folder.path().join("data");
    let data = data.to_str().expect("a path");
    let check = |id| run(&["serve", "--check", "--id", id, "--data", data, "--insecure"]);
    let (code, _, error) = check("1");
    assert!(code == 0 && error.contains("cannot start yet"), "{error}");
    assert_eq!(run(&["init", "--id", "1", "--data", data, "--voters", "1"]).0, 0);
    let (code, _, error) = check("1");
    assert_eq!((code, error.as_str()), (0, ""));
    let (code, _, error) = check("2");
    assert!(code == 3 && error.contains("belongs to S1"), "{error}");
}

/// Otherwise a typo would go unnoticed until the log is needed.
#[test]
fn a_level_that_does_not_exist_is_refused() {
    let check = ["serve", "--check", "--id", "1", "--data", "d", "--insecure", "--log"];
    for wrong in ["inof", "warn,jangada=inof"] {
        let (code, _, error) = run(&[&check[..], &[wrong]].concat());
        assert_eq!((code, error.contains("warn, info, debug")), (2, true), "{error}");
    }
    for good in ["INFO", "warn,jangada::net=debug", "jangada::net"] {
        assert_eq!(run(&[&check[..], &[good]].concat()).0, 0, "{good}");
    }
    // `RUST_LOG` may be meant for other programs, so its mistakes are ignored.
    let output = jangada(&check[..7]).env("RUST_LOG", "inof").output().expect("it runs");
    assert!(output.status.success());
}

/// Every command takes `--log`, also before its name.
#[test]
fn log_filter_follows_setting_precedence() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("server.toml");
    let path = file.to_str().expect("a path");
    let write = |log: &str| {
        let text = format!("id = 1\ndata = 'd'\ninsecure = true\nlog = '{log}'\n");
        fs::write(&file, text).expect("a file");
    };
    write("error");
    let show = ["config", "show", "--config", path];
    let debug = ["--log", "debug"];
    for (arguments, line) in [
        (show.to_vec(), format!("log = \"error\"  # {path}")),
        ([&show[..], &debug].concat(), "log = \"debug\"  # --log".to_owned()),
        ([&debug[..], &show].concat(), "log = \"debug\"  # --log".to_owned()),
    ] {
        let (code, output, error) = run(&arguments);
        assert_eq!(code, 0, "{error}");
        assert!(output.lines().any(|it| it == line), "{line} is not in\n{output}");
    }
    write("inof");
    let (code, _, error) = run(&["serve", "--config", path]);
    let why = format!("`log` = `inof` ({path}): `inof` has no valid level");
    assert_eq!((code, error.contains(&why)), (2, true), "{error}");
}

/// Changing the HTTP address must not open a server to everybody.
#[test]
fn public_http_requires_tokens() {
    let folder = tempfile::tempdir().expect("a folder");
    let data = folder.path().join("data");
    let data = data.to_str().expect("a path");
    let (code, ..) = run(&["init", "--id", "1", "--data", data, "--voters", "1"]);
    assert_eq!(code, 0);
    let serve = ["serve", "--id", "1", "--data", data, "--insecure", "--listen", "127.0.0.1:0"];
    let open = [&serve[..], &["--http", "0.0.0.0:0"]].concat();
    for arguments in [&open, &[&open[..], &["--check"]].concat()] {
        let (code, _, error) = run(arguments);
        assert_eq!(code, 2, "{error}");
        for setting in ["--tokens", "--http ", "--http-open"] {
            assert!(error.contains(setting), "{error}");
        }
    }
}

/// Bad certificates keep a server from starting, so `--check` reports them, both before and after
/// the data directory is made.
#[test]
fn check_reads_the_certificates() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).to_str().expect("a path").to_owned();
    let data = path("data");
    let certs = path("certs");
    let others = path("others");
    let cluster = Uuid::new_v4();
    let check = |flags: &[&str]| {
        run(&[&["serve", "--check", "--id", "1", "--data", &data], flags].concat())
    };
    let refused = |flags: &[&str], why: &str| {
        let (code, output, error) = check(flags);
        assert_eq!((code, error.contains(why)), (2, true), "{error}");
        assert!(output.contains("id = 1 "), "{output}");
    };
    refused(&["--tls", &certs], "cannot read");
    let authority = Authority::create(Path::new(&certs), cluster).expect("an authority");
    let issue = |id, days| {
        let made = authority.issue(&Role::Server(ServerId(id)), &[], Validity(days));
        let IdentityFiles { certificate, key } = made.expect("a certificate");
        [certificate, key].map(|file| file.to_str().expect("a path").to_owned())
    };
    issue(1, 30);
    let [second, its_key] = issue(2, 30);
    let foreign = ["--tls", &certs, "--tls-cert", &second, "--tls-key", &its_key];
    refused(&foreign, &format!("is not for server1.{cluster}.jangada"));
    refused(&["--tls", &certs, "--tls-key", &its_key], "cannot be used");
    assert_eq!(check(&["--tls", &certs]).0, 0);
    for of in [cluster, Uuid::new_v4()] {
        let _ = fs::remove_dir_all(&data);
        let of_it = of.to_string();
        let (code, ..) =
            run(&["init", "--id", "1", "--data", &data, "--voters", "1", "--cluster", &of_it]);
        assert_eq!(code, 0);
        if of == cluster {
            assert_eq!(check(&["--tls", &certs]).0, 0);
        } else {
            refused(&["--tls", &certs], &format!("is not for server1.{of}.jangada"));
        }
    }
    let _ = fs::remove_dir_all(&data);
    Authority::create(Path::new(&others), cluster).expect("an authority");
    refused(&["--tls", &certs, "--tls-ca", &format!("{others}/ca.pem")], "cannot be used");
    let [over, its_key] = issue(3, 0);
    let over = ["--id", "3", "--tls", &certs, "--tls-cert", &over, "--tls-key", &its_key];
    let over = [&["serve", "--check", "--data", &data], &over[..]].concat();
    until("it is no longer valid", || {
        run(&over).2.contains(", so it has expired or is not valid yet").then_some(())
    });
}

/// A renewed certificate may lack the `--host` of the old one.
#[test]
fn check_warns_of_a_certificate_that_https_clients_refuse() {
    let folder = tempfile::tempdir().expect("a folder");
    let certs = folder.path().join("certs");
    let authority = Authority::create(&certs, Uuid::new_v4()).expect("an authority");
    let hosts = ["127.0.0.1", "a.example"].map(str::to_owned);
    authority.issue(&Role::Server(ServerId(1)), &hosts, Validity(365)).expect("a certificate");
    let certs = certs.to_str().expect("a path");
    let serve = ["serve", "--check", "--id", "1", "--data", "d", "--tls", certs, "--http-open"];
    for (flags, refused) in [
        (&["--https"][..], None),
        (&["--https", "--http", "[::1]:0"], Some("::1")),
        (&["--https", "--http", "0.0.0.0:0"], None),
        (&["--https", "--advertise-http", "a.example:443"], None),
        (&["--https", "--advertise-http", "b.example:443"], Some("b.example")),
        (&["--advertise-http", "b.example:443"], None),
    ] {
        let (code, _, error) = run(&[&serve[..], flags].concat());
        assert_eq!(code, 0, "{flags:?}: {error}");
        match refused {
            Some(host) => assert!(error.contains(&format!("with `--host {host}`")), "{error}"),
            None => assert!(!error.contains("with `--host "), "{flags:?}: {error}"),
        }
    }
}

/// A copied key may have become readable by everybody.
#[test]
fn check_warns_of_a_key_that_everybody_may_read() {
    let folder = tempfile::tempdir().expect("a folder");
    let certs = folder.path().join("certs");
    let authority = Authority::create(&certs, Uuid::new_v4()).expect("an authority");
    let made = authority.issue(&Role::Server(ServerId(1)), &[], Validity(365));
    let key = made.expect("a certificate").key;
    let certs = certs.to_str().expect("a path");
    for (mode, warns) in [(0o600, false), (0o640, false), (0o644, true)] {
        fs::set_permissions(&key, fs::Permissions::from_mode(mode)).expect("it is ours");
        let (code, _, error) =
            run(&["serve", "--check", "--id", "1", "--data", "d", "--tls", certs]);
        assert_eq!(
            (code, error.contains("may read the private key")),
            (0, warns),
            "{mode:o}: {error}"
        );
    }
}

#[test]
fn check_reads_the_tokens() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("tokens");
    let path = file.to_str().expect("a path");
    let check =
        || run(&["serve", "--check", "--id", "1", "--data", "d", "--insecure", "--tokens", path]);
    let (code, _, error) = check();
    assert_eq!((code, error.contains(path)), (2, true), "{error}");
    fs::write(&file, "# nobody yet\nada may read\n").expect("a file");
    let (code, _, error) = check();
    assert_eq!((code, error.contains("line 2")), (2, true), "{error}");
    fs::write(&file, "# nobody yet\n").expect("a file");
    let (code, _, error) = check();
    assert_eq!((code, error.contains("every HTTP client is refused")), (0, true), "{error}");
}

#[test]
fn a_variable_that_replaces_the_archive_of_the_file_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let script = r#"jangada cluster create 127.0.0.1 --dir own --archive file://$PWD/offsite
        JANGADA_ARCHIVE=file://$PWD/$NAME jangada serve --config own/1/1.toml --check 2>&1 || true"#;
    for (name, warns) in [("offsite", false), ("foreign", true)] {
        let script = format!("rm -rf own; NAME={name}; {script}");
        let said = crate::process::output_of(crate::process::shell(&script, folder.path()));
        assert_eq!(said.contains("for another cluster"), warns, "{said}");
    }
}
