//! Simulates a careless operator, who runs `cert renew` and the steps of `cert rotate` in any
//! order, and forgets to copy some files. No two servers may ever refuse each other's certificates,
//! whichever of them restart meanwhile.
//!
//! A rotation replaces the certificate authority (CA) in three steps. `begin` creates a new CA, and
//! makes the servers trust both CAs. `switch` reissues all certificates with the new CA. `finish`
//! ends the trust in the old CA.
//!
//! TLS traffic is not deterministic, so the simulated servers do not use TLS. Instead, this module
//! keeps a set of certificates for each host, in a temporary directory, and treats them as the
//! host's server would. It loads them when the server process starts, reloads them with the
//! server's own reload code, and tests them in real handshakes outside the simulated network.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use jangada_daemon::internal::Holdings;
use jangada_net::Role;
use jangada_net::internal::Partner;
use jangada_net::internal::prelude::*;
use jangada_net::tls::{Authority, Tls, TlsFiles, Validity};
use jangada_raft::ServerId;
use tempfile::TempDir;
use tokio::time::sleep;
use uuid::Uuid;

use crate::cluster::Cluster;
use crate::cluster::machine::Machine;
use crate::random::Rng;
use crate::violation::{Check, Violation};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// The certificates of one simulated host.
struct HostCertificates {
    machine: Rc<Machine>,
    /// The directory from which the host's server loads its certificates.
    folder: TempDir,
    /// The ID of the machine's running process, and the certificates that the process has loaded.
    running: Option<(u64, Arc<Tls>)>,
    /// The new files that the operator has not yet copied to `folder`.
    uncopied: BTreeSet<PathBuf>,
}

/// Runs the activity. Any error counts as a violation.
pub(crate) async fn replace(cluster: &Cluster, rng: &mut Rng) -> Check {
    let result = replace_carelessly(cluster, rng).await;
    result.map_err(|why| Violation::new("certificates_are_accepted", why.to_string()))
}

async fn replace_carelessly(cluster: &Cluster, rng: &mut Rng) -> Result {
    // Issue a certificate for each server, and install it.
    let home = tempfile::tempdir()?;
    let uuid = cluster.setup.uuid;
    let authority = Authority::create(home.path(), uuid)?;
    let mut hosts = Vec::new();
    for machine in cluster.machines() {
        let issued = authority.issue(
            &Role::Server(machine.id),
            &["example.org".to_owned()],
            Validity::default(),
        )?;
        hosts.push(HostCertificates {
            machine,
            folder: tempfile::tempdir()?,
            running: None,
            uncopied: [home.path().join("ca.pem"), issued.certificate, issued.key].into(),
        });
    }
    for host in &mut hosts {
        host.copy_files()?;
    }

    // In each round, the operator runs one command. Some hosts get their new files only in a later
    // round.
    for _ in 0..rng.range(5..20) {
        sleep(rng.millis(0..1000)).await;
        for host in &mut hosts {
            host.load_after_restart(uuid)?;
        }

        let written = run_command(cluster, home.path(), &hosts, rng)?;
        for position in 0..hosts.len() {
            let peers = peers_of(&hosts, position);
            let host = &mut hosts[position];

            // A host needs only the files of the CA and of its own server.
            let stems = ["ca".to_owned(), format!("server{}", host.machine.id.0)];
            let is_for_host =
                |path: &&PathBuf| stems.iter().any(|stem| path.file_stem() == Some(stem.as_ref()));
            host.uncopied.extend(written.iter().filter(is_for_host).cloned());
            if rng.chance(0.8) {
                host.copy_files()?;
            }
            host.reload(&peers)?;
        }
    }
    Ok(())
}

/// Runs a random `cert` command in `home`, the directory of the CA, and returns the files that it
/// has written. A rotation step that is refused writes none.
fn run_command(
    cluster: &Cluster,
    home: &Path,
    hosts: &[HostCertificates],
    rng: &mut Rng,
) -> Result<Vec<PathBuf>> {
    // `switch` and `finish` first ask each server which CAs it trusts, and which CA has issued its
    // certificate. This closure supplies the answers, as *marks*: short fingerprints of the CAs.
    // A server that is down gets no marks, so that the step is refused. This models an operator who
    // heeds the warning about an unreachable server.
    let servers = || {
        Ok(Vec::from_iter(hosts.iter().map(|host| {
            let marks = host.running.as_ref().map(|(_, tls)| tls.authority_marks());
            let (trusted, issuer) = marks.unwrap_or_default();
            (host.machine.id, trusted, issuer)
        })))
    };

    // `Holdings` is the CA with the certificates in its directory. The arguments of `renew` mean:
    // renew all certificates, add no host names, and half of the time replace the private keys.
    let mut holdings = Holdings::open(home)?;
    let validity = Validity::default();
    let (command, written) = match rng.below(4) {
        0 => ("cert renew", Ok(holdings.renew(&[], &[], validity, rng.chance(0.5))?)),
        1 => ("cert rotate begin", Ok(holdings.begin()?)),
        2 => ("cert rotate switch", holdings.switch(validity, servers)),
        _ => ("cert rotate finish", holdings.finish(servers)),
    };
    cluster.note(format_args!("jangada {command}: {:?}", written.as_ref().map(Vec::len)));
    let Ok(written) = written else { return Ok(Vec::new()) };
    cluster.count(command);
    Ok(written)
}

/// Returns the running servers other than that of `hosts[position]`, as partners for trial
/// handshakes.
fn peers_of(hosts: &[HostCertificates], position: usize) -> Vec<(ServerId, Partner)> {
    let own_id = hosts[position].machine.id;
    let mut peers = Vec::new();
    for host in hosts.iter().filter(|host| host.machine.id != own_id) {
        if let Some((_, tls)) = &host.running {
            peers.push((host.machine.id, Partner::Local(Arc::clone(tls))));
        }
    }
    peers
}

impl HostCertificates {
    fn copy_files(&mut self) -> Result {
        while let Some(file) = self.uncopied.pop_first() {
            fs::copy(&file, self.folder.path().join(file.file_name().unwrap_or_default()))?;
        }
        Ok(())
    }

    /// Loads the certificates if the server has restarted since the last call, and forgets them if
    /// it is down. Like a real start, and unlike a reload, this makes no trial handshakes.
    fn load_after_restart(&mut self, cluster: Uuid) -> Result {
        let process = self.machine.process();
        let role = Role::Server(self.machine.id);
        let last_process = self.running.as_ref().map(|(id, _)| *id);
        if process != last_process {
            let files = TlsFiles::in_directory(self.folder.path(), &role);
            let tls = Tls::load_quietly(files, cluster, role)?;
            self.running = process.map(|id| (id, tls));
        }
        Ok(())
    }

    /// Reloads the files. Fails if the server rejects them, or if it and one of its `peers` then
    /// refuse each other.
    fn reload(&self, peers: &[(ServerId, Partner)]) -> Result {
        let Some((_, tls)) = &self.running else { return Ok(()) };
        let has_https_clients = true;
        tls.reload_if_accepted(peers, has_https_clients)?;

        for (id, partner) in peers {
            if let Some(why) = tls.refusal(*id, partner) {
                return Err(format!("{} and {id} refuse each other: {why}", self.machine).into());
            }
        }
        Ok(())
    }
}
