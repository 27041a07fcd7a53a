//! `jangada cert` creates a cluster's certificate authority (CA), and issues, renews and shows the
//! certificates of servers and clients.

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

#[derive(Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    what: CertCommand,
}

#[derive(Subcommand)]
enum CertCommand {
    /// Create the cluster's certificate authority (CA).
    Ca {
        /// The directory to write ca.pem and ca.key to
        #[arg(value_parser = directory())]
        dir: PathBuf,
        /// The cluster's UUID, or the cluster name that an embedding application uses [default: a
        /// new UUID]
        #[arg(long, value_name = "UUID", value_parser = jangada_host::internal::cluster_uuid)]
        cluster: Option<Uuid>,
    },
    /// Issue a server certificate.
    Server {
        /// The server's ID
        #[arg(value_parser = super::bootstrap::server_number)]
        id: u64,
        /// The CA's directory; the certificate is also written there
        #[arg(long, value_parser = directory())]
        dir: PathBuf,
        /// A host name, `*.DOMAIN` or address that HTTPS clients use for the server; may be
        /// repeated
        #[arg(long = "host", value_name = "HOST", value_delimiter = ',')]
        hosts: Vec<String>,
        #[command(flatten)]
        days: Days,
    },
    /// Issue a client certificate.
    Client {
        /// The client's name
        name: String,
        /// The CA's directory; the certificate is also written there
        #[arg(long, value_parser = directory())]
        dir: PathBuf,
        #[command(flatten)]
        days: Days,
    },
    /// Renew certificates, keeping their names and addresses.
    Renew(renewal::Renew),
    /// Rotate the CA of a running cluster, in three steps.
    Rotate(renewal::Rotate),
    /// Show the certificates in a file.
    Show {
        /// The file, or `-` for standard input
        file: PathBuf,
    },
}

#[derive(Args)]
struct Days {
    /// The number of days for which a new certificate is valid
    #[arg(long, default_value_t = Validity::default().0, value_parser = clap::value_parser!(u32).range(1..=7300))]
    days: u32,
}

/// Runs a subcommand of `jangada cert`, and prints the message that it returns. Exits with 0 on
/// success, 1 on failure.
pub(crate) fn run(arguments: &Arguments) -> Outcome {
    let message = match &arguments.what {
        CertCommand::Ca { dir, cluster } => create_authority(dir, *cluster),
        CertCommand::Server { id, dir, hosts, days } => {
            issue(dir, &Role::Server(ServerId(*id)), hosts, days)
        }
        CertCommand::Client { name, dir, days } => {
            issue(dir, &Role::Client(name.clone()), &[], days)
        }
        CertCommand::Renew(renew) => renew.run(),
        CertCommand::Rotate(rotate) => rotate.run(),
        CertCommand::Show { file } => CertificateInfo::of_file(file)
            .map(|infos| infos.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n\n"))
            .map_err(|error| error.to_string()),
    };
    print(format_args!("{}\n", message.map_err(failed)?));
    Ok(ExitCode::SUCCESS)
}

/// Returns the directory that holds the CA: `dir`, or its subdirectory `authority`, which `cluster
/// create` uses.
fn ca_directory(dir: &Path) -> PathBuf {
    let subdirectory = dir.join("authority");
    let has_ca = |path: &Path| path.join("ca.pem").exists();
    if has_ca(&subdirectory) && !has_ca(dir) { subdirectory } else { dir.to_owned() }
}

/// Creates the CA, and returns a message that says where it is.
fn create_authority(dir: &Path, cluster: Option<Uuid>) -> Result<String, String> {
    let dir = &ca_directory(dir);
    let authority = Authority::create(dir, cluster.unwrap_or_else(Uuid::new_v4));
    let authority = authority.map_err(|error| error.to_string())?;
    Ok(format!(
        "the authority of cluster {} is in {}; keep ca.key secret",
        authority.cluster(),
        dir.display()
    ))
}

/// Issues a certificate, and returns a message with the paths of its files.
fn issue(dir: &Path, role: &Role, hosts: &[String], days: &Days) -> Result<String, String> {
    let files = Authority::open(&ca_directory(dir))
        .and_then(|authority| authority.issue(role, hosts, Validity(days.days)))
        .map_err(|error: CertError| error.to_string())?;
    let IdentityFiles { certificate, key } = files;
    Ok(format!("{role}: {} and {}", certificate.display(), key.display()))
}
