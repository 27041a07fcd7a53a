//! Simulates a careless operator, who runs `cert renew` and the steps of `cert rotate` in any
//! order, and forgets to copy some files. No two servers may ever refuse each other's certificates,
//! whichever of them restart meanwhile.
//!
//! TLS traffic is not deterministic, so it stays off the simulated network. Each host's
//! certificates are kept here instead, in temporary directories. They are loaded when its process
//! starts, reloaded by the server's own rule, and tried in real handshakes.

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

/// The certificates of one machine.
struct Holder {
    machine: Rc<Machine>,
    folder: TempDir,
    /// The ID of the machine's running process, and the certificates that the process has loaded.
    running: Option<(u64, Arc<Tls>)>,
    /// The new files that the operator has not yet copied to `folder`.
    due: BTreeSet<PathBuf>,
}

/// Runs the activity. Any error counts as a violation.
pub(crate) async fn replace(cluster: &Cluster, rng: &mut Rng) -> Check {
    let ended = replace_carelessly(cluster, rng).await;
    ended.map_err(|why| Violation::new("certificates_are_accepted", why.to_string()))
}

async fn replace_carelessly(cluster: &Cluster, rng: &mut Rng) -> Result {
    // Issue a certificate for each server, and install it.
    let home = tempfile::tempdir()?;
    let uuid = cluster.setup.uuid;
    let authority = Authority::create(home.path(), uuid)?;
    let mut holders = Vec::new();
    for machine in cluster.machines() {
        let own = authority.issue(
            &Role::Server(machine.id),
            &["example.org".to_owned()],
            Validity::default(),
        )?;
        let due = [home.path().join("ca.pem"), own.certificate, own.key].into();
        holders.push(Holder { machine, folder: tempfile::tempdir()?, running: None, due });
    }
    holders.iter_mut().try_for_each(Holder::copy_files)?;

    // In each round, the operator runs one command. Some hosts get their new files only in a later
    // round.
    for _ in 0..rng.range(5..20) {
        sleep(rng.millis(0..1000)).await;
        holders.iter_mut().try_for_each(|it| it.load_after_restart(uuid))?;
        let written = run_command(cluster, home.path(), &holders, rng)?;
        for place in 0..holders.len() {
            let peers = peers_of(&holders, place);
            let holder = &mut holders[place];
            let stems = ["ca".to_owned(), format!("server{}", holder.machine.id.0)];
            let is_for_holder =
                |path: &&PathBuf| stems.iter().any(|it| path.file_stem() == Some(it.as_ref()));
            holder.due.extend(written.iter().filter(is_for_holder).cloned());
            if rng.chance(0.8) {
                holder.copy_files()?;
            }
            holder.reload(&peers)?;
        }
    }
    Ok(())
}

/// Runs a random `cert` command, and returns the files that it has written.
fn run_command(
    cluster: &Cluster,
    home: &Path,
    holders: &[Holder],
    rng: &mut Rng,
) -> Result<Vec<PathBuf>> {
    // For each server: the authorities that it trusts, and the issuer of its certificate. A server
    // that is down is listed with neither, because the operator heeds the warning about it.
    let servers = || {
        Ok(Vec::from_iter(holders.iter().map(|it| {
            let marks = it.running.as_ref().map(|(_, tls)| tls.authority_marks());
            let (trusted, issuer) = marks.unwrap_or_default();
            (it.machine.id, trusted, issuer)
        })))
    };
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

/// Returns the running servers other than `holders[place]`, as partners for trial handshakes.
fn peers_of(holders: &[Holder], place: usize) -> Vec<(ServerId, Partner)> {
    let others = holders.iter().filter(|it| it.machine.id != holders[place].machine.id);
    others.filter_map(|it| Some((it.machine.id, Partner::Local(it.running.clone()?.1)))).collect()
}

impl Holder {
    fn copy_files(&mut self) -> Result {
        while let Some(file) = self.due.pop_first() {
            fs::copy(&file, self.folder.path().join(file.file_name().unwrap_or_default()))?;
        }
        Ok(())
    }

    /// Loads the files if the machine's process has changed. As at a real start, there are no trial
    /// handshakes.
    fn load_after_restart(&mut self, cluster: Uuid) -> Result {
        let process = self.machine.process();
        let role = Role::Server(self.machine.id);
        if process != self.running.as_ref().map(|(process, _)| *process) {
            let files = TlsFiles::in_directory(self.folder.path(), &role);
            self.running = process.zip(Some(Tls::load_quietly(files, cluster, role)?));
        }
        Ok(())
    }

    /// Reloads the files. Fails if the server rejects them, or if it and one of its `peers` then
    /// refuse each other.
    fn reload(&self, peers: &[(ServerId, Partner)]) -> Result {
        let Some((_, tls)) = &self.running else { return Ok(()) };
        let has_https_clients = true;
        tls.reload_if_accepted(peers, has_https_clients)?;
        match peers.iter().find_map(|(id, partner)| Some((id, tls.refusal(*id, partner)?))) {
            Some((id, why)) => {
                Err(format!("{} and {id} refuse each other: {why}", self.machine).into())
            }
            None => Ok(()),
        }
    }
}
