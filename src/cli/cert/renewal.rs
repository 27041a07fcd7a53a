//! `jangada cert renew` and `cert rotate` replace certificates, and say where to copy them.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use jangada::net::tls::Validity;
use jangada::raft::ServerId;
use jangada_client::internal::ClientMembersExt;
use jangada_daemon::internal::Holdings;

use super::Days;
use crate::cli::bootstrap::{directory, file};
use crate::cli::cluster::{client_of, quote_path};
use crate::cli::print_error;

/// A server, the authorities that it trusts, and the one that has signed its certificate.
type Loaded = (ServerId, Vec<String>, Option<String>);

#[derive(Args)]
pub(super) struct Renew {
    /// The numbers of servers, or the names of clients [default: all]
    #[arg(value_name = "N")]
    owners: Vec<String>,
    /// A further name or address for these servers; may be repeated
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
    /// The step; copy its files to all machines before the next
    step: Step,
    /// A file with a token that has the role `read`, with which the servers are asked whether they have
    /// loaded the previous step [default: DIR/client/admin.token]
    #[arg(long, value_name = "FILE", env = "JANGADA_TOKEN_FILE", value_parser = file())]
    token_file: Option<PathBuf>,
    /// Take the step although some servers cannot be asked; give them its files before they start
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Clone, Copy, ValueEnum)]
enum Step {
    /// Make the new authority, and have everybody trust both
    Begin,
    /// Give everybody a new key, and a certificate of the new authority
    Switch,
    /// End the trust in the old authority
    Finish,
}

#[derive(Args)]
struct Common {
    /// The folder of the cluster, or that of its authority
    #[arg(long, value_parser = directory())]
    dir: PathBuf,
    #[command(flatten)]
    days: Days,
}

impl Renew {
    pub(super) fn run(&self) -> Result<String, String> {
        let (mut holdings, days) = (Holdings::open(&self.common.dir)?, self.common.days.days);
        let owners: Vec<_> = self.owners.iter().flat_map(|it| jangada_text::list(it)).collect();
        let written = holdings.renew(&owners, &self.hosts, Validity(days), self.new_key)?;
        Ok(format!("renewed for {days} days. {}", instructions(&holdings, &written)))
    }
}

impl Rotate {
    pub(super) fn run(&self) -> Result<String, String> {
        let Common { dir, days } = &self.common;
        let mut holdings = Holdings::open(dir)?;
        let cluster = holdings.home.join("..");
        let servers = || self.ask_servers(&cluster);
        let command = |step| format!("run `jangada cert rotate {step} --dir {}`", quote_path(dir));
        let (written, then) = match self.step {
            Step::Begin => (holdings.begin()?, command("switch")),
            Step::Switch => (holdings.switch(Validity(days.days), servers)?, command("finish")),
            Step::Finish => {
                (holdings.finish(servers)?, "the old authority opens no new connection".to_owned())
            }
        };
        let instructions = instructions(&holdings, &written);
        Ok(format!("{instructions}\nOnce all servers and clients have theirs, {then}."))
    }

    /// Returns what each server has loaded. Only a folder of `cluster create` says
    /// where the servers are.
    fn ask_servers(&self, cluster: &Path) -> Result<Vec<Loaded>, String> {
        if !cluster.join("client/endpoints").is_file() {
            return Ok(Vec::new());
        }
        let ask = async {
            Ok::<_, String>(client_of(cluster, self.token_file.as_deref(), None)?.checkups().await)
        };
        let mut answers = Vec::new();
        for (endpoint, checkup) in jangada::client::run(ask)? {
            match checkup {
                Ok(it) => answers.push((ServerId(it.status.id), it.authorities, it.issuer)),
                Err(error) if self.force => print_error(&format!(
                    "warning: {endpoint} may lack the files of the last step: {error}"
                )),
                Err(error) => {
                    return Err(format!(
                        "nothing was changed, because {endpoint} does not say whether it has loaded the \
                         last step: {error}. Start it, or name a valid token with --token-file. If it is \
                         meant to be down, add --force"
                    ));
                }
            }
        }
        Ok(answers)
    }
}

fn instructions(holdings: &Holdings, written: &[PathBuf]) -> String {
    let line = |path: &PathBuf| {
        let host = holdings.host_of(path).map(|host| format!("    # for {host}"));
        format!("\n  {}{}", quote_path(path), host.unwrap_or_default())
    };
    format!(
        "Copy these files to where they are used; running servers load them by themselves:{}",
        String::from_iter(written.iter().map(line))
    )
}
