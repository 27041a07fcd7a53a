//! `jangada cluster create` writes the configuration files, certificates and tokens for a cluster
//! on several hosts. The operator then copies each directory to its host.
//!
//! | directory | used by | contents |
//! |---|---|---|
//! | `1`, `2`, ... | one host each | `N.toml`, `ca.pem`, `serverN.pem`, `serverN.key`, `tokens`, `s3-secret` |
//! | `client` | clients | `endpoints`, `ca.pem`, `admin.token`, `metrics.token`, `s3-endpoints` |
//! | `authority` | the operator, to issue certificates | `ca.pem`, `ca.key` |
//! | `archive` | the operator, to restore | `archive-url`, `archive-key`, `archive-credentials`, `s3-secret` |
//!
//! The command writes no data directories. If it did, and the operator later copied one to a host
//! again, that server would believe that the cluster is new. Instead, the setting `founders` makes
//! a server without data ask the other initial members whether the cluster has already been
//! bootstrapped.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use jangada::net::Role;
use jangada::net::tls::{Authority, Validity};
use jangada::raft::ServerId;
use jangada_client::internal::layout_warnings;
use jangada_host::internal::toml_string;
use uuid::Uuid;

use super::address::Machine;
use super::folder::Shape;
use super::layout::{AUTHORITY, CA, CLIENT, ENDPOINTS, S3_ENDPOINTS, TOKENS, publish, write};
use super::standalone::Standalone;
use super::{
    DEFAULT_PORT, Result, S3_PORT_OFFSET, archive, at, joined, layout, own_name, quote_path, s3,
    say,
};
use crate::cli::bootstrap::directory;
use crate::cli::{print_error, token};

const MAX_ENDPOINTS_BYTES: u64 = 64 << 10;

#[derive(Args)]
pub(super) struct Arguments {
    /// The host name or address of each server. With `:PORT`, the server uses that port for HTTP,
    /// PORT + 1000 for the native port, and with --s3 PORT + 500 for S3
    #[arg(value_name = "HOST,HOST,...", required = true)]
    hosts: Vec<String>,
    /// An additional host name for every server's certificate, such as a load balancer's; may be
    /// repeated
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',')]
    more_hosts: Vec<String>,
    /// Take over the data directory of a standalone server on this host, so that servers can be
    /// added to it
    #[arg(long, value_name = "DATA", value_parser = directory())]
    from: Option<PathBuf>,
}

/// Parses the lists of hosts, and numbers the servers from 1. Fails if two servers would share an
/// address. A server's default HTTP port is `base_port` plus its ID.
fn machines(lists: &[String], base_port: u16, has_s3_port: bool) -> Result<Vec<Machine>> {
    let addresses = |machine: &Machine| {
        let mut addresses = Vec::from(machine.addresses());
        if has_s3_port {
            addresses.push(machine.address(&machine.host, S3_PORT_OFFSET));
        }
        addresses
    };

    let hosts: Vec<_> = lists.iter().flat_map(|list| jangada_text::list(list)).collect();
    if !(1..=ServerId::MAX_NUMBER).contains(&(hosts.len() as u64)) {
        return Err(format!(
            "a cluster needs from 1 to {} hosts, separated by commas",
            ServerId::MAX_NUMBER
        ));
    }

    let mut machines: Vec<Machine> = Vec::new();
    for (number, host) in (1..).zip(hosts) {
        let machine = Machine::parse(host, number, base_port)?;
        for address in addresses(&machine) {
            if let Some(other) = machines.iter().find(|it| addresses(it).contains(&address)) {
                return Err(format!(
                    "{} and {} cannot both be at {address}: give them different hosts or ports",
                    other.id, machine.id
                ));
            }
        }
        machines.push(machine);
    }
    Ok(machines)
}

/// A cluster that is being created.
struct Plan<'a> {
    /// The additional host names for every server's certificate.
    more_hosts: &'a [String],
    cluster: Uuid,
    /// The ID, host and port of each server.
    machines: Vec<Machine>,
    insecure: bool,
    s3: bool,
    archive: Option<archive::Setup>,
    /// With `--from`, the existing standalone server that becomes the cluster's first server.
    standalone: Option<Standalone>,
}

/// Runs `jangada cluster create`: writes the cluster's files into `dir`, and prints the next steps.
pub(super) fn run(
    arguments: &Arguments,
    dir: &Path,
    shape: Shape,
    archive: Option<archive::Setup>,
) -> Result {
    if shape.servers.is_some() {
        return Err(
            "--servers does not apply to `create`, because there is one server for each host: \
             leave out --servers"
                .to_owned(),
        );
    }

    // Plan the cluster. A standalone server keeps its UUID and its S3 port.
    let base_port = shape.port.unwrap_or(DEFAULT_PORT);
    let may_serve_s3 = shape.s3 || arguments.from.is_some();
    let machines = machines(&arguments.hosts, base_port, may_serve_s3)?;
    let standalone = match &arguments.from {
        Some(data) => Some(Standalone::read(data, machines.len())?),
        None => None,
    };
    let s3 = shape.s3 || standalone.as_ref().is_some_and(Standalone::serves_s3);
    if shape.insecure && standalone.as_ref().is_some_and(Standalone::is_secured) {
        return Err(
            "the standalone server has tokens or certificates, which --insecure would turn \
                    off: leave out --insecure"
                .to_owned(),
        );
    }
    let plan = Plan {
        more_hosts: &arguments.more_hosts,
        cluster: standalone.as_ref().map_or_else(Uuid::new_v4, |it| it.cluster),
        machines,
        insecure: shape.insecure,
        s3,
        archive,
        standalone,
    };

    // Write into a temporary directory first, so that a failure leaves no files that would block
    // the next attempt. `publish` then moves the finished files into `dir`.
    fs::create_dir_all(dir).map_err(at(dir))?;
    let draft = tempfile::tempdir_in(dir).map_err(at(dir))?;
    plan.write(draft.path())?;
    publish(draft.path(), dir)?;

    // Tell the operator what to do next, and what to watch out for.
    say(plan.instructions(dir));
    if let Some(standalone) = &plan.standalone {
        let first = &plan.machines[0];
        let s3_address = first.address(&first.host, S3_PORT_OFFSET);
        for change in standalone.changes(&s3_address) {
            print_error(&format!("warning: {change}"));
        }
    }
    let hosts_by_id = Vec::from_iter(plan.machines.iter().map(|it| (it.id.0, it.host.as_str())));
    warn_of(layout_warnings(&hosts_by_id));
    Ok(())
}

/// Prints findings of `jangada doctor` as warnings.
pub(super) fn warn_of(findings: impl IntoIterator<Item = jangada::client::Finding>) {
    for finding in findings {
        print_error(&format!("warning: {}; {}", finding.problem, finding.remedy));
    }
}

impl Plan<'_> {
    /// Writes all files of the cluster into `dir`.
    fn write(&self, dir: &Path) -> Result {
        let scheme = if self.insecure { "http" } else { "https" };
        let write_endpoints = |name, scheme, offset| {
            let url = |it: &Machine| format!("{scheme}://{}", it.address(&it.host, offset));
            write(&dir.join(CLIENT), name, &(joined(self.machines.iter().map(url), ",") + "\n"))
        };
        // The offset is counted from a server's HTTP port, so 0 selects that port itself.
        write_endpoints(ENDPOINTS, scheme, 0)?;

        // Each server gets the archive's files, and the operator keeps a copy for restores.
        if let Some(archive) = &self.archive {
            write(&dir.join(layout::ARCHIVE_FOLDER), archive::URL, &format!("{}\n", archive.url))?;
            let server_folders = self.machines.iter().map(|it| dir.join(it.folder()));
            for folder in server_folders.chain([dir.join(layout::ARCHIVE_FOLDER)]) {
                for (name, text) in &archive.files {
                    write(&folder, name, text)?;
                }
            }
        }

        // Prefer the S3 secret of the standalone server or of the archived cluster to a new one, so
        // that existing access keys keep working.
        let mut secret = self.standalone.as_ref().map(|it| it.s3_secret.clone());
        if secret.is_none()
            && let Some(archive) = &self.archive
        {
            secret = archive.saved_s3_secret(self.s3)?;
        }
        if self.s3 {
            let is_plain = self.standalone.as_ref().is_some_and(Standalone::serves_plain_s3);
            let scheme = if is_plain { "http" } else { scheme };
            write_endpoints(S3_ENDPOINTS, scheme, S3_PORT_OFFSET)?;
            let secret = secret.unwrap_or_else(layout::generate_s3_secret);
            for machine in &self.machines {
                write(&dir.join(machine.folder()), layout::S3_SECRET, &secret)?;
            }
            if self.archive.is_some() {
                write(&dir.join(layout::ARCHIVE_FOLDER), layout::S3_SECRET, &secret)?;
            }
        }

        for machine in &self.machines {
            let folder = dir.join(machine.folder());
            let name = format!("{}.toml", machine.id.0);
            write(&folder, &name, &self.settings(machine))?;
        }

        if self.insecure { Ok(()) } else { self.write_secrets(dir) }
    }

    /// Creates the CA, the tokens and the servers' certificates.
    fn write_secrets(&self, dir: &Path) -> Result {
        let ca_dir = dir.join(AUTHORITY);
        let client_dir = dir.join(CLIENT);
        let authority = Authority::create(&ca_dir, self.cluster).map_err(|it| it.to_string())?;

        // Add tokens for administration and metrics to those of the standalone server, if any.
        let old_tokens = self.standalone.as_ref().and_then(|it| it.tokens.as_deref());
        if let Some(text) = old_tokens {
            write(&ca_dir, TOKENS, text)?;
        }
        for (name, roles) in [("admin", "read,write,admin"), ("metrics", "metrics")] {
            // A standalone server may already have tokens with these names, so add a suffix.
            let suffix = old_tokens.map(|_| format!("-{}", &self.cluster.to_string()[..8]));
            let token_name = format!("{name}{}", suffix.unwrap_or_default());
            let token = token::generate(&token_name, roles, &ca_dir.join(TOKENS))?;
            write(&client_dir, &format!("{name}.token"), &format!("{token}\n"))?;
        }

        // Clients get the CA's certificate. Each server also gets the token file, and a certificate
        // and key of its own.
        let copy = |from: &Path, folder: &Path| {
            let name = from.file_name().unwrap_or_default().to_string_lossy();
            write(folder, &name, &fs::read_to_string(from).map_err(at(from))?)
        };
        copy(&ca_dir.join(CA), &client_dir)?;
        for machine in &self.machines {
            let hosts = [std::slice::from_ref(&machine.host), self.more_hosts].concat();
            let issued = authority.issue(&Role::Server(machine.id), &hosts, Validity::default());
            let issued = issued.map_err(|it| it.to_string())?;
            let folder = dir.join(machine.folder());
            for file in [&ca_dir.join(CA), &ca_dir.join(TOKENS), &issued.certificate, &issued.key] {
                copy(file, &folder)?;
            }
            // Remove the originals from the CA's directory, where they would block the renewal of
            // the certificate.
            for original in [issued.certificate, issued.key] {
                fs::remove_file(original).map_err(at(&ca_dir))?;
            }
        }
        Ok(())
    }

    /// Returns the content of a server's configuration file.
    fn settings(&self, machine: &Machine) -> String {
        let id = machine.id.0;
        let cluster = self.cluster;
        let [advertise_http, advertise] = machine.addresses();
        let [http, listen] = machine.addresses_at(machine.listening_host());
        let peer = |server: &Machine| {
            let [_, native_address] = server.addresses();
            toml_string(&format!("{}={native_address}", server.id.0))
        };
        let peers = joined(self.machines.iter().map(peer), ", ");

        // With `founders`, a server without data asks its peers whether the cluster already exists.
        // A single server has no peer to ask, and after the loss of its disk it would bootstrap an
        // empty cluster. So it does not get that setting.
        let founders = match self.machines.len() {
            1 => String::new(),
            count => format!("founders = [{}]  # never change this\n", joined(1..=count, ", ")),
        };

        let security = if self.insecure {
            "insecure = true\nhttp-open = true"
        } else {
            "tls = \".\"\nhttps = true\ntokens = \"tokens\""
        };
        let s3 = if self.s3 {
            let address = machine.address(machine.listening_host(), S3_PORT_OFFSET);
            format!("s3 = \"{address}\"\ns3-secret = \"{}\"\n", layout::S3_SECRET)
        } else {
            String::new()
        };
        let from_standalone = match &self.standalone {
            Some(standalone) => standalone.kept_settings(self.archive.is_some()),
            None => String::new(),
        };
        let archive = self.archive.as_ref().map(archive::Setup::settings).unwrap_or_default();

        format!(
            "# `jangada serve --help` describes every setting.\n\
             id = {id}\n\
             cluster = \"{cluster}\"\n\
             {founders}\
             portable = true  # paths are relative to this file\n\
             listen = \"{listen}\"\n\
             advertise = \"{advertise}\"\n\
             http = \"{http}\"\n\
             advertise-http = \"{advertise_http}\"\n\
             peers = [{peers}]\n\
             {security}\n\
             {s3}{from_standalone}{archive}"
        )
    }

    /// Returns the message that tells the operator how to start the cluster.
    fn instructions(&self, dir: &Path) -> String {
        let mut lines = vec![format!("created cluster {} in {}", self.cluster, dir.display())];
        lines.push(if self.insecure {
            "The cluster is insecure: anyone who can reach a server can read and change \
                 everything."
                .into()
        } else {
            format!(
                "The directory `{AUTHORITY}` contains the CA's key. Keep it secret, and off the \
                 servers."
            )
        });
        if self.archive.is_some() {
            let key = dir.join(layout::ARCHIVE_FOLDER).join(layout::ARCHIVE_KEY);
            lines.push(archive::advice(&key));
        }

        // A standalone server already has its data and its host, so it only needs a restart.
        if self.standalone.is_some() {
            let jangada = own_name();
            let config = quote_path(&dir.join("1/1.toml"));
            lines.extend([
                "\nStop the standalone server. Start it again, with the same S3 credentials, with:"
                    .to_owned(),
                format!("  {jangada} serve --config {config}"),
                "That file has the settings of the server's last start. Then add each further host \
                 with:"
                    .to_owned(),
                format!("  {jangada} cluster add HOST --dir {}", quote_path(dir)),
            ]);
            return lines.join("\n");
        }

        // A single server does not bootstrap by itself, so it needs `jangada init` first.
        if let [only_server] = &self.machines[..] {
            let folder = only_server.folder();
            let cluster = self.cluster;
            lines.extend([
                "\nA single server cannot tell a new cluster from a lost disk. Run this once, \
                 next to its directory\n(for systemd: as the user jangada, with --data \
                 /var/lib/jangada/1):"
                    .to_owned(),
                format!(
                    "  jangada init --id 1 --data {folder}/data --cluster {cluster} --voters 1"
                ),
            ]);
        }

        lines.push(
            "\nCopy each server's directory to its host. Start the server from the parent \
             directory with:"
                .to_owned(),
        );
        lines.extend(self.machines.iter().map(|machine| {
            let folder = machine.folder();
            let id = machine.id.0;
            let host = &machine.host;
            format!("  jangada serve --config {folder}/{id}.toml    # on {host}")
        }));

        let jangada = own_name();
        let client = quote_path(&dir.join(CLIENT));
        lines.extend([
            format!(
                "\nThe cluster bootstraps once all servers are running. Clients need the \
                 directory `{CLIENT}`:"
            ),
            format!("  eval \"$({jangada} cluster env --dir {client})\""),
            format!("  {jangada} status"),
        ]);
        if self.s3 {
            lines.push(format!("  eval \"$({jangada} key create admin --admin '*')\"    # for S3"));
        }
        lines.join("\n")
    }
}

/// Returns the environment variables for clients, if `dir` is the directory `client` of `cluster
/// create`, or contains it.
pub(super) fn client_variables(dir: &Path) -> Result<Option<Vec<(&'static str, String)>>> {
    let mut folders = [dir.to_owned(), dir.join(CLIENT)].into_iter();
    let Some(folder) = folders.find(|it| it.join(ENDPOINTS).is_file()) else { return Ok(None) };
    let urls = |name| read_urls(&folder.join(name));
    let mut variables = vec![("JANGADA_ENDPOINTS", urls(ENDPOINTS)?.join(","))];

    // These variables name a file in the client directory, and are set only if that file exists.
    let mut files = vec![("JANGADA_CACERT", CA), ("JANGADA_TOKEN_FILE", "admin.token")];
    if folder.join(S3_ENDPOINTS).is_file() {
        variables.extend(s3::addresses(&urls(S3_ENDPOINTS)?));
        files.push(("AWS_CA_BUNDLE", CA));
    }

    // On the operator's host, the directory `archive` lies next to the client directory.
    let archive_dir = folder.with_file_name(layout::ARCHIVE_FOLDER);
    let url_file = archive_dir.join(archive::URL);
    let key_file = archive_dir.join(layout::ARCHIVE_KEY);
    if url_file.is_file() {
        variables.push(("JANGADA_ARCHIVE", archive::read(&url_file)?.trim_end().to_owned()));
        variables.push(("JANGADA_ARCHIVE_KEY", key_file.display().to_string()));
    }

    for (variable, name) in files {
        let path = folder.join(name);
        if path.is_file() {
            variables.push((variable, path.display().to_string()));
        }
    }
    Ok(Some(variables))
}

/// Reads a file with a comma-separated list of URLs.
pub(super) fn read_urls(path: &Path) -> Result<Vec<String>> {
    let text = jangada_text::read(path, MAX_ENDPOINTS_BYTES);
    let text = text.map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(jangada_text::list(&text).map(String::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(list: &str) -> Result<Vec<String>> {
        let machines = machines(&[list.to_owned()], 3000, true)?;
        Ok(machines
            .iter()
            .map(|it| format!("{} {}", it.addresses()[0], it.listening_host()))
            .collect())
    }

    #[test]
    fn machines_are_names_or_addresses_with_or_without_a_port() {
        assert_eq!(
            parse("Db.example, 10.0.0.2:80,fd00:0::3,[fd00::4],[::1]:7000,localhost").unwrap(),
            [
                "db.example:3001 ::",
                "10.0.0.2:80 0.0.0.0",
                "[fd00::3]:3003 ::",
                "[fd00::4]:3004 ::",
                "[::1]:7000 ::1",
                "localhost:3006 localhost"
            ]
        );
        for wrong in ["https://a", "a:", "a:0", "a:65000", "10.0.0.256", "0.0.0.0", "[a]", "a\"b"] {
            assert!(parse(wrong).unwrap_err().contains("is not a valid host"), "{wrong}");
        }
        assert_eq!(
            parse("a:1,A:1001").unwrap_err(),
            "S1 and S2 cannot both be at a:1001: give them different hosts or ports"
        );
        assert_eq!(
            parse("a:1,a:501").unwrap_err(),
            "S1 and S2 cannot both be at a:501: give them different hosts or ports"
        );
        assert!(parse(",").is_err() && parse(&"a,".repeat(100)).is_err());
    }
}
