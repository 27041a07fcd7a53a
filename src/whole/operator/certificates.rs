//! A careless operator runs `cert renew` and the steps of `cert rotate` in any order, and forgets to
//! copy some files. No two servers may ever refuse each other, whichever of them restart meanwhile.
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
    /// Its process, with the certificates that it has loaded.
    running: Option<(u64, Arc<Tls>)>,
    /// The files that the operator has yet to copy there.
    due: BTreeSet<PathBuf>,
}

pub(crate) async fn replace(cluster: &Cluster, rng: &mut Rng) -> Check {
    let ended = fumble(cluster, rng).await;
    ended.map_err(|why| Violation::new("certificates_are_accepted", why.to_string()))
}

async fn fumble(cluster: &Cluster, rng: &mut Rng) -> Result {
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
        holders.iter_mut().try_for_each(|it| it.follow_process(uuid))?;
        let written = run_command(cluster, home.path(), &holders, rng)?;
        for place in 0..holders.len() {
            let peers = peers_of(&holders, place);
            let holder = &mut holders[place];
            let stems = ["ca".to_owned(), format!("server{}", holder.machine.id.0)];
            let is_its =
                |path: &&PathBuf| stems.iter().any(|it| path.file_stem() == Some(it.as_ref()));
            holder.due.extend(written.iter().filter(is_its).cloned());
            if rng.chance(0.8) {
                holder.copy_files()?;
            }
            holder.reload(&peers)?;
        }
    }
    Ok(())
}

/// Runs any of the commands, and returns the files that it has written.
fn run_command(
    cluster: &Cluster,
    home: &Path,
    holders: &[Holder],
    rng: &mut Rng,
) -> Result<Vec<PathBuf>> {
    // The operator heeds the warning about a server that does not answer.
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
    Ok(written.inspect(|_| cluster.count(command)).unwrap_or_default())
}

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

    /// Loads the files without any trial if the machine has started another process.
    fn follow_process(&mut self, cluster: Uuid) -> Result {
        let process = self.machine.process();
        let role = Role::Server(self.machine.id);
        if process != self.running.as_ref().map(|(process, _)| *process) {
            let files = TlsFiles::in_directory(self.folder.path(), &role);
            self.running = process.zip(Some(Tls::load_quietly(files, cluster, role)?));
        }
        Ok(())
    }

    /// Reloads the files. No command may write any that the server or its `peers` refuse.
    fn reload(&self, peers: &[(ServerId, Partner)]) -> Result {
        let Some((_, tls)) = &self.running else { return Ok(()) };
        tls.reload_if_accepted(peers, true)?;
        match peers.iter().find_map(|(id, partner)| Some((id, tls.refusal(*id, partner)?))) {
            Some((id, why)) => {
                Err(format!("{} and {id} refuse each other: {why}", self.machine).into())
            }
            None => Ok(()),
        }
    }
}
