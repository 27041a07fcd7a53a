//! `jangada cert` creates a cluster's certificate authority, issues the certificates of servers and
//! clients, renews them, and shows what a certificate says.

mod renewal;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use jangada::net::Role;
use jangada::net::tls::{Authority, CertError, CertificateInfo, IdentityFiles, Validity};
use jangada::raft::ServerId;
use uuid::Uuid;

use super::bootstrap::directory;
use super::{Outcome, failed, print};

const EXAMPLES: &str = "\
Examples:
  jangada cert ca certs               the cluster's authority, and its uuid
  jangada cert server 1 --dir certs   certs/server1.pem and certs/server1.key
  jangada cert client ada --dir certs for a client over the native port
  jangada cert show certs/server1.pem whose it is, and how long it is valid
  jangada cert renew --dir prod       all certificates that `jangada cluster create` has made

Only `renew` and `rotate` overwrite files. Each server needs ca.pem and its own two files.
Only this command needs ca.key: keep it off the servers.";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    what: CertCommand,
}

#[derive(Subcommand)]
enum CertCommand {
    /// Create the cluster's certificate authority.
    Ca {
        /// The folder for ca.pem and ca.key
        #[arg(value_parser = directory())]
        dir: PathBuf,
        /// The uuid of the cluster, or the name that a program gives it [default: a new uuid]
        #[arg(long, value_name = "UUID", value_parser = jangada_daemon::internal::cluster_uuid)]
        cluster: Option<Uuid>,
    },
    /// Create the certificate of a server.
    Server {
        /// The server's number
        #[arg(value_parser = super::bootstrap::server_number)]
        id: u64,
        /// The folder of the authority, where the certificate is written, too
        #[arg(long, value_parser = directory())]
        dir: PathBuf,
        /// A host name, `*.DOMAIN` or address that HTTPS clients use for the server; may be
        /// repeated
        #[arg(long = "host", value_name = "HOST", value_delimiter = ',')]
        hosts: Vec<String>,
        #[command(flatten)]
        days: Days,
    },
    /// Create the certificate of a client.
    Client {
        /// The client's name
        name: String,
        /// The folder of the authority, where the certificate is written, too
        #[arg(long, value_parser = directory())]
        dir: PathBuf,
        #[command(flatten)]
        days: Days,
    },
    /// Renew certificates, with the names and addresses that they have.
    Renew(renewal::Renew),
    /// Move a running cluster to a new authority, in three steps.
    Rotate(renewal::Rotate),
    /// Show the certificates in a file.
    Show {
        /// The file, or `-` for standard input
        file: PathBuf,
    },
}

#[derive(Args)]
struct Days {
    /// For how many days it is valid
    #[arg(long, default_value_t = Validity::default().0, value_parser = clap::value_parser!(u32).range(1..=7300))]
    days: u32,
}

/// Makes or shows certificates. Exits with 0 on success, 1 on failure.
pub(crate) fn run(arguments: &Arguments) -> Outcome {
    let done = match &arguments.what {
        CertCommand::Ca { dir, cluster } => make_authority(dir, *cluster),
        CertCommand::Server { id, dir, hosts, days } => {
            make(dir, &Role::Server(ServerId(*id)), hosts, days)
        }
        CertCommand::Client { name, dir, days } => {
            make(dir, &Role::Client(name.clone()), &[], days)
        }
        CertCommand::Renew(renew) => renew.run(),
        CertCommand::Rotate(rotate) => rotate.run(),
        CertCommand::Show { file } => CertificateInfo::of_file(file)
            .map(|all| all.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n\n"))
            .map_err(|error| error.to_string()),
    };
    print(format_args!("{}\n", done.map_err(failed)?));
    Ok(ExitCode::SUCCESS)
}

fn make_authority(dir: &Path, cluster: Option<Uuid>) -> Result<String, String> {
    let authority = Authority::create(dir, cluster.unwrap_or_else(Uuid::new_v4));
    let authority = authority.map_err(|error| error.to_string())?;
    Ok(format!(
        "the authority of cluster {} is in {}; keep ca.key secret",
        authority.cluster(),
        dir.display()
    ))
}

fn make(dir: &Path, role: &Role, hosts: &[String], days: &Days) -> Result<String, String> {
    let made = Authority::open(dir)
        .and_then(|authority| authority.issue(role, hosts, Validity(days.days)))
        .map_err(|error: CertError| error.to_string())?;
    let IdentityFiles { certificate, key } = made;
    Ok(format!("{role}: {} and {}", certificate.display(), key.display()))
}
