//! Servers and clients of different state machines must not talk to each other, because neither
//! understands the other's commands. [`Machines`] refuses such connections.
//!
//! Both ends of a connection say in the handshake which state machine they are for ([`Claim`]).
//! Two names are reserved: `files` is the file store, and `unnamed` is any other state machine that
//! has no name of its own. The table shows how this end decides, depending on the name that the
//! other end gives.
//!
//! | this end | the same name | another name | no name |
//! |---|---|---|---|
//! | a named state machine | accepted | refused | refused |
//! | `files`, `unnamed` | accepted | refused | accepted, with a warning for a server |
//!
//! A peer that gives no name may be of release 0.1.0 (2026-12-25), which runs either `files` or
//! `unnamed`. The handshake cannot tell which, so both accept the peer. This server later inspects
//! the commands of the peer's cluster. If they belong to another state machine, it reports the peer
//! to [`Machines`] as a *suspect*.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use jangada_raft::internal::prelude::*;
use jangada_raft::{MachineName, ServerId};
use tokio::sync::watch;

use super::MAX_PEERS;
use crate::handshake::{Claim, ConnectionRefused, Role};
use crate::mutex::lock;

/// The state machine of this process, and what it knows about the machines of the servers.
pub struct Machines {
    /// The name of this process's state machine. Connections watch it, to reconnect when it is set.
    own: watch::Sender<Option<MachineName>>,
    is_client: bool,
    servers: Mutex<Servers>,
}

#[derive(Default)]
struct Servers {
    /// The names that servers gave in their latest handshakes, accepted or not.
    names: BTreeMap<ServerId, Option<MachineName>>,
    /// The servers that gave no name, and whose commands belong to another state machine.
    suspects: BTreeSet<ServerId>,
}

/// The other end uses a different state machine.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "it {}, but this {} {}: {}",
    other.map_or("names no state machine".to_owned(), |it| format!("is for {}", it.described())),
    if *is_client { "client is for" } else { "server runs" },
    own.described(),
    "check the addresses, and start the same binary on all servers of a cluster"
)]
pub(super) struct OtherMachine {
    own: MachineName,
    other: Option<MachineName>,
    is_client: bool,
}

impl OtherMachine {
    /// Returns the refusal to send to the other end.
    ///
    /// The refusal is `Certificate`, although no certificate is at fault. Release 0.1.0
    /// (2026-12-25) must be able to show the reason, and this is its only refusal with free text.
    /// The text is worded to fit into that variant's message. A newer end also receives the name of
    /// this end's state machine after the refusal, and builds its own error from that.
    pub(super) fn refusal(&self) -> ConnectionRefused {
        ConnectionRefused::Certificate(format!(
            "{}, which the other end runs: this program is not for it, and no certificate helps",
            self.own.described().replace('`', "\"")
        ))
    }
}

impl Machines {
    pub(super) fn new(own: Option<MachineName>, role: &Role) -> Self {
        let is_client = matches!(role, Role::Client(_));
        Self { own: watch::Sender::new(own), is_client, servers: Mutex::default() }
    }

    /// Returns the name of this process's state machine, or `None` if no name has been set.
    pub fn own(&self) -> Option<MachineName> {
        *self.own.borrow()
    }

    /// Sets the state machine of this process. Connections that were made without a name are
    /// reconnected.
    pub fn set_own(&self, machine: MachineName) {
        self.own.send_replace(Some(machine));
    }

    /// Returns the name that a server gave in its latest handshake. The result is `Some(None)` if
    /// the server gave no name, and `None` if there has been no handshake yet.
    pub fn of(&self, id: ServerId) -> Option<Option<MachineName>> {
        lock(&self.servers).names.get(&id).copied()
    }

    /// Returns the servers that were accepted although they gave no name. Only the state machines
    /// with the reserved names `files` and `unnamed` accept such servers.
    pub fn nameless(&self) -> Vec<ServerId> {
        let names = &lock(&self.servers).names;
        let nameless = names.iter().filter(|(_, name)| name.is_none()).map(|(id, _)| *id);
        nameless.filter(|_| self.own().is_some_and(|own| own.is_reserved())).collect()
    }

    /// Records the result of inspecting the commands of a server that gave no name. `is_other` says
    /// whether they belong to another state machine.
    pub fn suspect(&self, id: ServerId, is_other: bool) {
        let suspects = &mut lock(&self.servers).suspects;
        if !is_other {
            suspects.remove(&id);
            return;
        }

        let is_new_suspect = suspects.insert(id);
        if is_new_suspect {
            // Finding: no_link
            log::error!(peer:% = id; "{id} is refused: {}", self.suspicion());
        }
    }

    /// Returns why the server `id` counts as running another state machine, or `None` if it does
    /// not.
    pub fn mismatch(&self, id: ServerId) -> Option<String> {
        if lock(&self.servers).suspects.contains(&id) {
            return Some(self.suspicion());
        }
        // A server with which there has been no handshake is not a mismatch.
        self.compare(self.own(), self.of(id)?).err().map(|why| why.to_string())
    }

    /// Returns all servers that count as running another state machine, each with the reason.
    pub fn mismatches(&self) -> Vec<(ServerId, String)> {
        let all: Vec<_> = lock(&self.servers).names.keys().copied().collect();
        all.into_iter().filter_map(|id| Some((id, self.mismatch(id)?))).collect()
    }

    /// Returns the message that explains why a suspect is refused.
    fn suspicion(&self) -> String {
        format!(
            "it names no state machine, and the commands of its cluster are not for {}, which \
             this server runs: start the same binary on all servers of a cluster",
            self.own().unwrap_or(MachineName::UNNAMED).described()
        )
    }

    /// Returns the state machine that this end declares in a handshake.
    pub(super) fn claim(&self) -> Claim {
        let unnamed = if self.is_client { Claim::Any } else { Claim::Nothing };
        self.own().map_or(unnamed, Claim::Machine)
    }

    /// Decides whether this end, which has claimed `own`, may talk to an end that gave the name
    /// `other`. `server` is the ID of the other end, or `None` for a client. The name that a server
    /// gave is remembered, even if the server is refused.
    pub(super) fn admit(
        &self,
        own: Claim,
        server: Option<ServerId>,
        other: Option<MachineName>,
    ) -> Result<(), OtherMachine> {
        let admitted = self.compare(own.name(), other);
        let Some(id) = server else { return admitted };
        let has_changed = self.remember(id, other);

        // Warn once about a server that is accepted without a name.
        let is_accepted_without_name = admitted.is_ok() && other.is_none();
        if has_changed
            && is_accepted_without_name
            && let Some(own) = own.name()
        {
            // Finding: old_version
            log::warn!(
                peer:% = id;
                "{id} names no state machine, as in release 0.1.0 (2026-12-25), and is assumed to \
                 run {}",
                own.described()
            );
        }
        admitted
    }

    fn compare(
        &self,
        own: Option<MachineName>,
        other: Option<MachineName>,
    ) -> Result<(), OtherMachine> {
        match own {
            Some(own) if !own.admits(other) => {
                Err(OtherMachine { own, other, is_client: self.is_client })
            }
            _ => Ok(()),
        }
    }

    /// Records the name that a server gave. Returns whether that changes what was known.
    fn remember(&self, id: ServerId, name: Option<MachineName>) -> bool {
        let Servers { names, suspects } = &mut *lock(&self.servers);
        if name.is_some() {
            suspects.remove(&id);
        }

        // The map also has refused servers, which never become peers. So the limit on the number of
        // peers does not bound the map, and it needs its own limit.
        let has_space = names.len() < 2 * MAX_PEERS || names.contains_key(&id);
        if !has_space {
            return false;
        }
        let previous = names.insert(id, name);
        previous != Some(name)
    }

    pub(super) fn forget(&self, id: ServerId) {
        let Servers { names, suspects } = &mut *lock(&self.servers);
        names.remove(&id);
        suspects.remove(&id);
    }

    /// Waits until a connection's handshake is outdated, because this server has set the name of
    /// its state machine since. `claimed` is what this end declared in that handshake. Unless it is
    /// `Claim::Nothing`, the future never completes.
    pub(super) async fn named_since(&self, claimed: Claim) {
        if claimed != Claim::Nothing {
            return std::future::pending().await;
        }
        // Waiting cannot fail: `self` has the sender.
        let _ = self.own.subscribe().wait_for(Option::is_some).await;
    }
}
