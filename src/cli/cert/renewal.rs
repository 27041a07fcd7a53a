//! `jangada cert renew` and `cert rotate` replace certificates, and say where to copy them.
//!
//! A *renewal* issues new certificates from the same certificate authority (CA). A *rotation*
//! replaces the CA itself, in the three steps `begin`, `switch` and `finish`.
//!
//! The files are written by `Holdings`, which represents a CA's directory together with all
//! certificates that were found for it. This module adds the arguments and the messages. Before a
//! step of a rotation, it also asks the running servers whether they have loaded the previous
//! step's files.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use jangada::net::tls::Validity;
use jangada::raft::ServerId;
use jangada_client::internal::prelude::*;
use jangada_daemon::internal::Holdings;

use super::Days;
use crate::cli::bootstrap::{directory, file};
use crate::cli::cluster::{client_of, quote_path};
use crate::cli::print_error;

/// The TLS state that a server has loaded: its ID, the fingerprints of the CAs that it trusts, and
/// the fingerprint of the CA that has signed its certificate.
type Loaded = (ServerId, Vec<String>, Option<String>);

#[derive(Args)]
pub(super) struct Renew {
    /// Server IDs or client names [default: all]
    #[arg(value_name = "N")]
    owners: Vec<String>,
    /// An additional host name or address for these servers; may be repeated
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',')]
    hosts: Vec<String>,
    /// Replace the private keys, too
    #[arg(long)]
    new_key: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
pub(super) struct Rotate {
    /// The step to perform; copy its files to all hosts before the next step
    step: Step,
    /// A file with a token that has the role `read`, used to check that the servers have loaded the
    /// files of the previous step [default: DIR/client/admin.token]
    #[arg(long, value_name = "FILE", env = "JANGADA_TOKEN_FILE", value_parser = file())]
    token_file: Option<PathBuf>,
    /// Continue even if some servers are unreachable; copy the new files to them before they start
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Clone, Copy, ValueEnum)]
enum Step {
    /// Create the new CA, and make all servers and clients trust both CAs
    Begin,
    /// Issue new keys and certificates, signed by the new CA
    Switch,
    /// Stop trusting the old CA
    Finish,
}

#[derive(Args)]
struct Common {
    /// The directory written by `jangada cluster create`, or the CA's directory
    #[arg(long, value_parser = directory())]
    dir: PathBuf,
    #[command(flatten)]
    days: Days,
}

impl Renew {
    /// Renews the certificates, and returns the message to print.
    pub(super) fn run(&self) -> Result<String, String> {
        let mut holdings = Holdings::open(&self.common.dir)?;
        let days = self.common.days.days;
        let owners: Vec<_> = self.owners.iter().flat_map(|it| jangada_text::list(it)).collect();
        let written = holdings.renew(&owners, &self.hosts, Validity(days), self.new_key)?;
        let unit = if days == 1 { "day" } else { "days" };
        Ok(format!("renewed for {days} {unit}. {}", instructions(&holdings, &written)))
    }
}

impl Rotate {
    /// Performs one step of the rotation, and returns the message to print.
    pub(super) fn run(&self) -> Result<String, String> {
        let Common { dir, days } = &self.common;
        let mut holdings = Holdings::open(dir)?;

        // `cluster create` puts the CA's directory, `home`, directly inside the cluster's
        // directory.
        let cluster_dir = holdings.home.join("..");
        // `switch` and `finish` call this, and fail unless the servers have loaded the files of the
        // previous step.
        let servers = || self.ask_servers(&cluster_dir);

        let command = |step| format!("run `jangada cert rotate {step} --dir {}`", quote_path(dir));
        let (written, afterwards) = match self.step {
            Step::Begin => (holdings.begin()?, command("switch")),
            Step::Switch => (holdings.switch(Validity(days.days), servers)?, command("finish")),
            Step::Finish => (
                holdings.finish(servers)?,
                "certificates of the old CA are rejected for new connections".to_owned(),
            ),
        };
        let instructions = instructions(&holdings, &written);
        Ok(format!("{instructions}\nOnce all servers and clients have their files, {afterwards}."))
    }

    /// Asks each server which TLS files it has loaded. Returns an empty list unless `cluster_dir`
    /// is a directory from `cluster create`, because only that records where the servers are.
    fn ask_servers(&self, cluster_dir: &Path) -> Result<Vec<Loaded>, String> {
        if !cluster_dir.join("client/endpoints").is_file() {
            return Ok(Vec::new());
        }

        // A server's checkup is its report for `jangada doctor`, which includes its TLS state.
        let fetch_checkups = async {
            let client = client_of(cluster_dir, self.token_file.as_deref(), None)?;
            Ok::<_, String>(client.checkups().await)
        };
        let mut answers = Vec::new();
        for (endpoint, checkup) in jangada::client::run(fetch_checkups)? {
            match checkup {
                Ok(checkup) => {
                    answers.push((
                        ServerId(checkup.status.id),
                        checkup.authorities,
                        checkup.issuer,
                    ));
                }
                Err(error) if self.force => print_error(&format!(
                    "warning: cannot check that {endpoint} has loaded the files of the previous \
                     step: {error}"
                )),
                Err(error) => {
                    return Err(format!(
                        "nothing was changed, because {endpoint} did not confirm that it has \
                         loaded the files of the previous step: {error}. Start that server, or \
                         name a valid token with --token-file. If the server is down on purpose, \
                         add --force"
                    ));
                }
            }
        }
        Ok(answers)
    }
}

/// Returns a message that lists the `written` files, each with the host that needs it.
fn instructions(holdings: &Holdings, written: &[PathBuf]) -> String {
    let line = |path: &PathBuf| {
        let host = advertised_host(path).or_else(|| holdings.host_of(path).cloned());
        let comment = host.map(|host| format!("    # for {host}"));
        format!("\n  {}{}", quote_path(path), comment.unwrap_or_default())
    };
    format!(
        "Copy these files to where they are used; running servers load them automatically:{}",
        String::from_iter(written.iter().map(line))
    )
}

/// Returns the host of the server whose directory contains `file`. For `2/server2.pem`, that is the
/// host of the setting `advertise` in `2/2.toml`.
///
/// The host names in the certificate are less reliable, because a server that has moved keeps its
/// old address there.
fn advertised_host(file: &Path) -> Option<String> {
    let directory = file.parent()?;
    let path = directory.join(directory.file_name()?).with_extension("toml");
    let settings = jangada_text::read(&path, 1 << 20).ok()?;

    // Find the line `advertise = "HOST:PORT"`.
    let rest_of_line = settings.lines().find_map(|line| line.strip_prefix("advertise = \""))?;
    let address = rest_of_line.split('"').next()?;
    let (host, _port) = address.rsplit_once(':')?;
    Some(host.trim_matches(['[', ']']).to_owned())
}
