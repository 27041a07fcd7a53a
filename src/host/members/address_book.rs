//! Keeps the addresses of the other servers in the data directory.
//!
//! The Raft log records who is a member, and servers exchange addresses over their connections.
//! Operators do not update the settings when they add a member, so each server stores the addresses
//! that it has learned. The file is only a cache: without it, a server learns the addresses from
//! the first peer that it connects to.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jangada_net::Peers;
use jangada_net::internal::lock;
use jangada_raft::ServerId;

use crate::config::peers::{parse_address, server_id};
use crate::environment::Environment;

type Addresses = BTreeMap<ServerId, String>;

const FILE: &str = "addresses";
/// The first line of the file. Each further line has the ID of a server and its address.
const FORMAT: &str = "format 1";
const MAX_FILE_BYTES: u64 = 64 << 10;
/// How often the server checks for changed addresses to save.
const INTERVAL: Duration = Duration::from_millis(500);

/// Saves the peer addresses that a server's connections have learned. Clones write the same file.
#[derive(Clone)]
pub(crate) struct AddressBook {
    environment: Environment,
    path: PathBuf,
    peers: Peers,
    /// The servers whose addresses are in the settings, and need not be saved.
    configured: Vec<ServerId>,
    /// The addresses that the last write tried to store. They are recorded even if the write
    /// failed, so a failed write is not retried until the addresses change. Locked while the file
    /// is written.
    written: Arc<Mutex<Addresses>>,
}

impl AddressBook {
    /// Loads the saved addresses into `peers`. An address that `peers` already has is kept, so that
    /// an operator can correct an address in the settings.
    pub(crate) fn open(
        environment: Environment,
        data: &Path,
        peers: Peers,
        configured: Vec<ServerId>,
    ) -> Self {
        let path = data.join(FILE);
        let files = &environment.files;
        let read = if files.status(&path).is_some() {
            files.read_text(&path, MAX_FILE_BYTES).and_then(|text| decode(&text))
        } else {
            Ok(Addresses::new())
        };
        let stored = read.unwrap_or_else(|why| {
            // Finding: no_link
            log::warn!("ignoring the saved peer addresses in {}: {why}", path.display());
            Addresses::new()
        });

        for (id, address) in &stored {
            if peers.address(*id).is_none() {
                peers.set_address(*id, address.as_str());
            }
        }
        Self { environment, path, peers, configured, written: Arc::new(Mutex::new(stored)) }
    }

    /// Saves the addresses whenever they have changed. Runs until the future is dropped.
    pub(crate) async fn keep_saving(self) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            // The lock is held while the file is written. Skip this check then, instead of blocking
            // the thread.
            let has_changed = self.written.try_lock().is_ok_and(|written| *written != self.known());
            if has_changed {
                self.save().await;
            }
        }
    }

    /// Saves the current addresses, and returns once they are durable or the write has failed.
    pub(crate) async fn save(&self) {
        let this = self.clone();
        self.environment.threads.run_blocking(Box::new(move || this.write_changes())).await;
    }

    /// Returns the addresses that belong in the file: the valid addresses of all known peers,
    /// except the peers that the settings list.
    fn known(&self) -> Addresses {
        let with_address = |id| {
            let (address, _) = self.peers.address(id)?;
            Some((id, parse_address(&address).ok()?))
        };
        self.peers
            .known()
            .into_iter()
            .filter(|id| !self.configured.contains(id))
            .filter_map(with_address)
            .collect()
    }

    /// Rewrites the file if the addresses have changed since the last write. Blocks.
    fn write_changes(&self) {
        let mut written = lock(&self.written);
        let known = self.known();
        if known != *written {
            if let Err(error) = self.environment.files.locate(&self.path).replace(&encode(&known)) {
                // No finding: the server still has the addresses, and a lost one shows as
                // `no_link`.
                log::warn!("cannot save the peer addresses in {}: {error}", self.path.display());
            }
            *written = known;
        }
    }
}

fn encode(addresses: &Addresses) -> String {
    let lines = addresses.iter().map(|(id, address)| format!("{} {address}\n", id.0));
    format!("{FORMAT}\n{}", lines.collect::<String>())
}

fn decode(text: &str) -> Result<Addresses, String> {
    let mut lines = text.lines();
    if lines.next() != Some(FORMAT) {
        return Err(format!("the first line is not `{FORMAT}`"));
    }
    let entry = |line: &str| {
        let (id, address) = line.split_once(' ').ok_or("expected a server ID and an address")?;
        Ok((server_id(id)?, parse_address(address)?))
    };
    lines.map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_stays_as_it_is() {
        let text = "format 1\n2 db-2.example.org:4000\n13 [::1]:4013\n";
        let addresses = [(2, "db-2.example.org:4000"), (13, "[::1]:4013")];
        let addresses = addresses.map(|(id, at)| (ServerId(id), at.to_owned())).into();
        assert_eq!(encode(&addresses), text);
        assert_eq!(decode(text), Ok(addresses));
        for bad in ["", "format 2\n", "format 1\n2\n", "format 1\n0 a:1\n", "format 1\n2 a\n"] {
            assert!(decode(bad).is_err(), "{bad}");
        }
    }
}
