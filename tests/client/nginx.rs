//! These tests run the client commands against servers behind a real nginx.

use std::fs;
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use crate::helpers::{CommandOutput, client_command, http, run_anywhere};
use crate::process::{Cluster, reserve_port, skip, until};
use crate::support::manual::blocks_in;

/// nginx in front of a server. It is killed when this is dropped.
struct Nginx {
    process: Child,
    cluster: Cluster,
    plain: String,
    /// Speaks TLS 1.2 alone.
    secure: String,
}

/// Besides the location of docs/client.md: the defaults, and what operators get wrong.
const LOCATIONS: &str = "
    location /defaults/ { proxy_pass SERVER/; }
    location /compressed/ { proxy_pass SERVER/; gzip on; gzip_types *; gzip_min_length 0; }
    location /kept/ { proxy_pass SERVER; }
    location /down/ { proxy_pass http://127.0.0.1:1/; }
    location /moved/ { return 308 https://elsewhere.example/; }
    location /login/ { default_type text/html; return 200 '<title>Sign in</title>'; }
    location /no-hash/ { proxy_pass SERVER/; proxy_hide_header X-Jangada-Hash;
                         proxy_hide_header X-Jangada-Body-Hash; }
    location /no-range/ { proxy_pass SERVER/; proxy_set_header Range ''; }
    location /no-query/ { rewrite ^/no-query(.*) $1? break; proxy_pass SERVER; }
    location /other-file/ { rewrite ^/other-file(.*)/proc(.*) $1/other$2 break; proxy_pass SERVER; }
    location / { return 404; }
";

impl Nginx {
    /// Returns `None` if it is not installed.
    fn start() -> Option<Self> {
        if skip::without("nginx") {
            return None;
        }
        let cluster = Cluster::alone(&[]);
        let certs = cluster.certs();
        let certs = certs.to_str().unwrap();
        cluster.cert(&["ca", certs, "--cluster", &cluster.uuid]);
        cluster.cert(&["server", "1", "--dir", certs, "--host", "127.0.0.1"]);
        let ports = [0; 2].map(|any| reserve_port(any).unwrap());
        let [plain, secure] =
            ports.each_ref().map(|it| it.local_addr().unwrap().as_socket().unwrap());
        let page = include_str!("../../docs/client.md");
        let documented = blocks_in("nginx", page)[0];
        let locations = documented.replace("http://127.0.0.1:3001", "SERVER") + LOCATIONS;
        let locations = locations.replace("SERVER", &http(&cluster, 1));
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let temporary = temporary.map(|kind| format!("{kind}_temp_path {kind};")).concat();
        let config = format!(
            "daemon off; master_process off; pid nginx.pid; events {{}}
             http {{ access_log off; {temporary}
                 server {{ listen {plain}; listen {secure} ssl; ssl_protocols TLSv1.2;
                     ssl_certificate {certs}/server1.pem; ssl_certificate_key {certs}/server1.key;
                     {locations} }} }}"
        );
        fs::write(cluster.path("nginx.conf"), config).unwrap();
        let mut nginx = Command::new("nginx");
        nginx.args(["-e", "nginx.log", "-c", "nginx.conf", "-p"]).arg(cluster.path(""));
        let process = nginx.stdin(Stdio::null()).spawn().unwrap();
        let urls = (format!("http://{plain}"), format!("https://{secure}"));
        let nginx = Self { process, cluster, plain: urls.0, secure: urls.1 };
        until("nginx listens", || TcpStream::connect(secure).ok());
        Some(nginx)
    }

    fn run(&self, location: &str, arguments: &[&str], input: &[u8]) -> CommandOutput {
        run_anywhere(&format!("{}/{location}", self.plain), arguments, input)
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// nginx decodes the path, resolves dots in it, and encodes it again.
#[test]
fn every_name_is_its_own_file() {
    let Some(nginx) = Nginx::start() else { return };
    let run = |arguments: &[&str], input: &str| nginx.run("store", arguments, input.as_bytes());
    let signs: String = (' '..='~').filter(|it| !it.is_alphanumeric()).chain(['é']).collect();
    let names = ["proc", "proc/stat", "proc/append", "proc/rename", "proc%2Fstat", &signs];
    for name in names {
        run(&["put", "-", name, "--no-replace"], name).good();
        run(&["append", "-", name], "!").good();
    }
    for invalid in ["x/../proc", "proc//stat", "./proc"] {
        assert_eq!(run(&["rm", invalid], "").code, 2, "{invalid}");
    }
    for name in names.into_iter().rev() {
        assert_eq!(run(&["cat", name], "").good().text(), format!("{name}!"));
        assert_eq!(run(&["stat", name, "-o", "json"], "").good().json()["name"], name);
        run(&["mv", name, "old/stat"], "").good();
        run(&["rm", "old/stat"], "").good();
    }
    assert_eq!(run(&["ls", "--names"], "").good().text(), "");
}

#[test]
fn commands_work_through_it() {
    let Some(nginx) = Nginx::start() else { return };
    let large: Vec<u8> = (0..3_000_000).map(|at| (at % 251) as u8).collect();
    let index = nginx.run("store", &["put", "-", "a", "-o", "json"], &large).good().json();
    let index = index["index"].to_string();
    nginx.run("store", &["append", "-", "a"], b"more").good();
    for location in ["store", "defaults", "compressed"] {
        let run = |arguments: &[&str]| nginx.run(location, arguments, b"").good();
        assert!(run(&["cat", "a", "--at", &index]).out == large);
        assert!(run(&["cat", "a", "--range", "7..600000"]).out == large[7..600_000]);
        assert!(run(&["watch", "--from", &index, "--limit", "1"]).text().contains("appended"));
        for command in [&["status"][..], &["member", "list"], &["snapshot"], &["backup", "saved"]] {
            run(command);
        }
    }
}

#[test]
fn tls_1_2_is_spoken_with_any_authority_that_is_trusted() {
    let Some(nginx) = Nginx::start() else { return };
    let ours = nginx.cluster.certs().join("ca.pem");
    let other = nginx.cluster.path("other");
    nginx.cluster.cert(&["ca", other.to_str().unwrap(), "--cluster", &nginx.cluster.uuid]);
    let other = other.join("ca.pem");
    let none = "/dev/null".into();
    for (system, given, code) in [
        (&ours, None, 0),
        (&other, Some(&ours), 0),
        (&ours, Some(&other), 4),
        (&other, None, 4),
        (&none, None, 2),
    ] {
        let mut ls = client_command(&format!("{}/store", nginx.secure), &["ls"]);
        ls.env("SSL_CERT_FILE", system).env_remove("SSL_CERT_DIR");
        let output = ls.envs(given.map(|file| ("JANGADA_CACERT", file))).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(
            (output.status.code(), error.contains("--cacert")),
            (Some(code), code > 0),
            "{error}"
        );
    }
    let plain = run_anywhere(&nginx.secure.replace("https", "http"), &["ls"], b"");
    assert!(plain.error.contains("`https://`"), "{}", plain.error);
}

#[test]
fn what_it_refuses_or_spoils_is_explained_and_never_taken_for_an_answer() {
    let Some(nginx) = Nginx::start() else { return };
    for name in ["proc", "proc/stat", "other"] {
        nginx.run("store", &["put", "-", name], b"content").good();
    }
    for (location, command, code, explanation) in [
        ("defaults", "put - large", 1, "`client_max_body_size`"),
        ("kept", "ls", 1, "strip the prefix `/kept`"),
        ("elsewhere", "ls", 1, "is the path of the endpoint"),
        ("down", "ls --timeout 2s", 4, "502 Bad Gateway: the proxy cannot reach a server"),
        ("moved", "rm proc", 1, "redirects to https://elsewhere.example/"),
        ("login", "cat proc", 1, "text/html"),
        ("login", "watch --from 0", 1, "should be text/event-stream"),
        ("no-hash", "cat proc", 1, "no X-Jangada-Hash"),
        ("no-hash", "cat proc --range 1..3", 1, "no X-Jangada-Hash"),
        ("no-range", "cat proc --range 1..3", 1, "other bytes than were asked for"),
        ("no-query", "cat proc/stat", 1, "should be application/octet-stream"),
        ("other-file", "stat proc", 1, "about `other`, not `proc`"),
    ] {
        let input = if command.starts_with("put") { vec![7; 2 << 20] } else { Vec::new() };
        let output = nginx.run(location, &command.split(' ').collect::<Vec<_>>(), &input);
        let found = (output.code, output.error.contains(explanation), output.text());
        assert_eq!(found, (code, true, ""), "{location}, {command}: {}", output.error);
    }
}
