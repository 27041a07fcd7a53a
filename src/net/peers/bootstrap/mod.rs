//! If a cluster is bootstrapped a second time, for example after the loss of its disks, servers of
//! the first cluster may still exist. This module keeps the servers and clients of the two clusters
//! apart.
//!
//! A cluster that is bootstrapped again has the same uuid, and its log has the same indexes and
//! terms: Raft would mistake one log for the other. So the initial members agree on a [`Charter`]
//! before the first vote ([`agreement`]). The charter lists a random number for each initial
//! member's disk, and the *bootstrap ID* is derived from these (`founding` in public names).
//! Every other server records the charter before it accepts its first entry. A client records it
//! when it gets its first response.
//!
//! Both ends of a connection announce their [`BootstrapStatus`] in the handshake. A status is
//! *open* while its charter may still change, and *final* afterwards. Each change is announced in a
//! separate frame, a *notice*, which precedes everything that is sent after the change. The two
//! statuses decide what the connection may carry:
//!
//! - If both are final and have different IDs, the ends refuse each other.
//! - If both are final and have the same ID, the connection works normally.
//! - If one is open, the ends may connect, but `LinkBootstrap::may_deliver` filters their packets.
//!   Pre-votes always pass, because Raft needs them to find out whether the cluster exists. Other
//!   Raft messages pass only if the ends have the same charter, or the open end adopts the final
//!   one.
//!
//! `Bootstrap` is the state of the whole process, and `LinkBootstrap` is the state of one
//! connection.
//!
//! A server of an older release announces no status, and counts as a member of a cluster without an
//! ID.
//!
//! [`Charter`]: crate::charter::Charter

mod agreement;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use jangada_raft::{Message, PersistentState, ServerId};
use tokio::time::Instant;
use uuid::Uuid;

use self::agreement::Agreement;
use super::MAX_PEERS;
use super::connection::ConnectionError;
use crate::charter::{BootstrapStatus, Charter, OLD_DISK, Record, Stage};
use crate::handshake::{ConnectionRefused, Role};
use crate::mutex::lock;
use crate::packet::Packet;

/// The first byte of a frame that announces a bootstrap status.
const NOTICE: u8 = 11;
/// How long a refused server is remembered. If it is still running, it retries every second.
const REFUSAL_RETENTION: Duration = Duration::from_secs(10);

/// The bootstrap that a process belongs to, and the servers that it has refused for belonging to
/// another.
pub struct Bootstrap {
    is_client: bool,
    /// A cache of the final bootstrap ID. It avoids the lock, because every HTTP response needs the
    /// ID.
    id: OnceLock<Option<Uuid>>,
    state: Mutex<State>,
}

struct State {
    agreement: Agreement,
    /// How many connections there are with each server.
    links: BTreeMap<ServerId, usize>,
    /// The servers that were refused for belonging to another bootstrap, with the time and the
    /// reason.
    refused: BTreeMap<ServerId, (Instant, OtherBootstrap)>,
    /// The disconnected initial members that this server has waited for. The set prevents a second
    /// warning about the same member.
    awaited: BTreeSet<ServerId>,
}

/// Why a server does not know its bootstrap.
#[derive(Debug)]
pub enum CharterError {
    /// The record on the server's disk is not valid.
    Unreadable,
    /// The record cannot be written, for this reason.
    Unrecorded(String),
}

/// The other end belongs to another bootstrap.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) struct OtherBootstrap {
    /// This end's bootstrap ID.
    own: Option<Uuid>,
    /// The other end's bootstrap ID.
    other: Option<Uuid>,
    /// Whether the other end has announced no status.
    is_unannounced: bool,
    /// Whether one of the two ends is a client.
    is_client: bool,
}

/// What one connection knows of the bootstrap at its other end.
pub(super) struct LinkBootstrap {
    bootstrap: Arc<Bootstrap>,
    /// The server at the other end; `None` for a client.
    peer: Option<ServerId>,
    /// Whether both ends have the same final ID, and know it. From then on, only `RequestVote`
    /// messages are checked: a candidate with an empty log may still get a vote only if the charter
    /// lists its disk and the voter's.
    are_both_final: AtomicBool,
    ends: Mutex<Ends>,
}

/// The statuses that the two ends of a connection have exchanged.
struct Ends {
    /// The status that this end has last announced to the other end.
    announced: Arc<BootstrapStatus>,
    /// The status that the other end has last announced.
    other: Arc<BootstrapStatus>,
}

impl Bootstrap {
    /// Creates the bootstrap state of a server with a disk.
    ///
    /// `state_if_empty` is the server's Raft state if its log has no entries, and `None` otherwise.
    /// A *record* is a line of text with the server's disk number and its charter. `persist`
    /// durably stores a record, and `record` is the last one that was stored. `new_uuid` draws a
    /// disk number.
    ///
    /// Until the first record is stored, `record` has one of these values instead:
    ///
    /// - The word `new`, for an initial member.
    /// - The word `salvaged`, for the only server of a cluster that begins with a log, such as one
    ///   that was salvaged from a data directory of a lost cluster.
    /// - `None`, for all other servers, and in the data directories of older releases.
    ///
    /// # Errors
    /// If the record is not valid, or cannot be written.
    pub fn of_server(
        server: ServerId,
        state_if_empty: Option<&PersistentState>,
        record: Option<&str>,
        new_uuid: impl FnOnce() -> Uuid,
        mut persist: impl FnMut(&str) -> Result<(), String> + Send + 'static,
    ) -> Result<Arc<Self>, CharterError> {
        // Find out whether this server still has to take part in the bootstrap, as one of its
        // *founders* (initial members). A salvaged server is the sole founder of its new cluster.
        // Any other server with log entries is past the bootstrap.
        let founders = match (record, state_if_empty) {
            (Some("salvaged"), _) => vec![server],
            (_, Some(state)) => state.snapshot.configuration.voters(),
            (_, None) => Vec::new(),
        };
        let is_founder = founders.contains(&server);

        let (disk, charter) = match record {
            // Draw the disk number at the first start, not when the data directory is created. A
            // directory that has never run may have been copied, and copies must not share a
            // number.
            Some("new" | "salvaged") => (is_founder.then(new_uuid), None),
            Some(text) => {
                let Record { disk, charter } = text.parse().or(Err(CharterError::Unreadable))?;
                (disk, Some(charter))
            }
            // An initial member without a record has a data directory of an older release.
            None => (is_founder.then_some(OLD_DISK), None),
        };

        let own = if is_founder {
            // An initial member starts with an open status. It keeps a stored charter only if that
            // charter lists its disk.
            let lists_own_disk = |charter: &Charter| disk.is_some_and(|disk| charter.names(disk));
            BootstrapStatus { disk, charter: charter.filter(lists_own_disk), stage: Stage::Open }
        } else if state_if_empty.is_some() {
            // A server that joins with an empty log is open, and has no charter yet.
            BootstrapStatus::default()
        } else {
            // A server with log entries is final. If it has stored no charter, it gets the empty
            // charter, which stands for a cluster that an older release has bootstrapped.
            BootstrapStatus {
                disk,
                charter: charter.or(Some(Charter::default())),
                stage: Stage::Final,
            }
        };

        let mut agreement =
            Agreement::new(own, Box::new(move |record| persist(&record.to_string())));
        if is_founder {
            // A newly formatted disk is marked as `recovering`. Without that mark, the server may
            // have voted before this start.
            let has_voted = state_if_empty.is_some_and(|state| !state.recovering);
            agreement
                .become_founder(server, founders, has_voted)
                .map_err(CharterError::Unrecorded)?;
        }
        Ok(Self::new(agreement, false))
    }

    /// Creates the bootstrap state of a client, or of a server that keeps no record. Such a server
    /// acts like one of an older release, until it meets a server with a bootstrap ID, and adopts
    /// that ID.
    pub(super) fn in_memory(role: &Role) -> Arc<Self> {
        let is_client = matches!(role, Role::Client(_));
        let own =
            if is_client { BootstrapStatus::default() } else { BootstrapStatus::unannounced() };
        Self::new(Agreement::new(own, Box::new(|_| Ok(()))), is_client)
    }

    fn new(agreement: Agreement, is_client: bool) -> Arc<Self> {
        let state = State {
            agreement,
            links: BTreeMap::new(),
            refused: BTreeMap::new(),
            awaited: BTreeSet::new(),
        };
        Arc::new(Self { is_client, id: OnceLock::new(), state: Mutex::new(state) })
    }

    /// Returns the bootstrap ID. Returns `None` until the ID is final, and also if an older release
    /// has bootstrapped the cluster.
    pub fn id(&self) -> Option<Uuid> {
        if let Some(id) = self.id.get() {
            return *id;
        }
        let own = self.status();
        if own.stage != Stage::Final {
            return None;
        }
        *self.id.get_or_init(|| own.id())
    }

    /// Returns the servers that were recently refused for belonging to another bootstrap, each with
    /// the reason.
    pub fn refused_servers(&self) -> Vec<(ServerId, String)> {
        let refused = &lock(&self.state).refused;
        let recent = refused.iter().filter(|(_, (at, _))| at.elapsed() < REFUSAL_RETENTION);
        recent.map(|(id, (_, why))| (*id, why.to_string())).collect()
    }

    /// Returns whether the server `id` was recently refused for belonging to another bootstrap.
    pub fn has_refused(&self, id: ServerId) -> bool {
        lock(&self.state).refused.get(&id).is_some_and(|(at, _)| at.elapsed() < REFUSAL_RETENTION)
    }

    pub(super) fn status(&self) -> Arc<BootstrapStatus> {
        lock(&self.state).agreement.own().clone()
    }

    /// Checks that the other end's status does not conflict with this end's status, and returns
    /// this end's status. `peer` is the server at the other end, or `None` for a client. A server
    /// that conflicts is remembered as refused.
    pub(super) fn compare(
        &self,
        peer: Option<ServerId>,
        other: &BootstrapStatus,
    ) -> Result<Arc<BootstrapStatus>, OtherBootstrap> {
        let State { agreement, refused, .. } = &mut *lock(&self.state);
        // A server that keeps no record takes the first final ID that another server announces.
        if peer.is_some() {
            agreement.adopt_id_of(other);
        }
        let own = agreement.own();
        if !own.conflicts_with(other) {
            return Ok(own.clone());
        }

        let why = OtherBootstrap {
            own: own.id(),
            other: other.id(),
            is_unannounced: other.stage == Stage::Unannounced,
            is_client: self.is_client || peer.is_none(),
        };

        // Remember the refusal. Refused servers never become peers, so the limit on the number of
        // peers does not bound this map. It needs its own limit.
        refused.retain(|_, (at, _)| at.elapsed() < REFUSAL_RETENTION);
        if let Some(id) = peer
            && (refused.len() < MAX_PEERS || refused.contains_key(&id))
        {
            refused.insert(id, (Instant::now(), why));
        }
        Err(why)
    }

    /// Registers a new connection, unless the two ends conflict. `announced` is this end's status
    /// in the handshake, and `other` is the other end's status. `peer` is `None` if the other end
    /// is a client.
    pub(super) fn admit(
        self: &Arc<Self>,
        peer: Option<ServerId>,
        announced: Arc<BootstrapStatus>,
        other: BootstrapStatus,
    ) -> Result<LinkBootstrap, OtherBootstrap> {
        self.compare(peer, &other)?;
        let other = Arc::new(other);
        if let Some(id) = peer {
            let state = &mut *lock(&self.state);
            *state.links.entry(id).or_default() += 1;
            state.refused.remove(&id);
            state.observe(id, Some(other.clone()));
        }

        Ok(LinkBootstrap {
            bootstrap: self.clone(),
            peer,
            are_both_final: AtomicBool::new(false),
            ends: Mutex::new(Ends { announced, other }),
        })
    }
}

impl State {
    /// Passes a server's new status to the agreement, and warns if this server now has to wait for
    /// others.
    fn observe(&mut self, id: ServerId, status: Option<Arc<BootstrapStatus>>) {
        if let Err(why) = self.agreement.observe(id, status) {
            // Finding: no_leader
            log::error!("this server cannot take part in bootstrapping the cluster: {why}");
        }
        let awaited = self.agreement.awaited();
        if awaited.iter().any(|id| !self.awaited.contains(id)) {
            let names = awaited.iter().map(ServerId::to_string).collect::<Vec<_>>().join(", ");
            // Finding: no_leader
            log::warn!(
                "this server has voted in the first election of the cluster, and waits for \
                 {names} to learn its outcome. There may be no leader until then. Start {names} \
                 again, with a new data directory if the old one is lost, or fix the network"
            );
            self.awaited.extend(awaited);
        }
    }
}

impl LinkBootstrap {
    /// Returns the status that this end announces to the other end in the handshake.
    pub(super) fn told(&self) -> BootstrapStatus {
        BootstrapStatus::clone(&lock(&self.ends).announced)
    }

    /// Returns whether both ends have a final status. They then belong to the same bootstrap,
    /// because a conflict ends the connection.
    pub(super) fn is_joined(&self) -> bool {
        if self.are_both_final.load(Relaxed) {
            return true;
        }
        let is_other_open = lock(&self.ends).other.is_open();
        !is_other_open && !self.bootstrap.status().is_open()
    }

    /// Returns a frame that announces this end's status, if the status has changed since it was
    /// last announced. The frame must be sent before anything that is queued.
    pub(super) fn notice(&self) -> Result<Option<Vec<u8>>, ConnectionError> {
        if self.are_both_final.load(Relaxed) {
            return Ok(None);
        }

        let Ends { announced, other } = &mut *lock(&self.ends);
        let own = self.bootstrap.compare(self.peer, other)?;
        let previous = std::mem::replace(announced, own.clone());
        self.are_both_final.store(own.stage == Stage::Final && !other.is_open(), Relaxed);
        if previous == own {
            return Ok(None);
        }

        // If this end sent no status in the handshake, the other end accepts no notice from it. So
        // end the connection, and announce the status in a new handshake.
        if previous.stage == Stage::Unannounced {
            return Err(ConnectionError::Bootstrapped);
        }
        // An end that has announced no status may run an older release, which cannot read a notice.
        if other.stage == Stage::Unannounced {
            return Ok(None);
        }

        let frame = postcard::to_extend(&*own, vec![NOTICE]).expect("invariant: a vector grows");
        Ok(Some(frame))
    }

    /// Records the other end's new status, if this frame announces one. Returns `false` for any
    /// other kind of frame, which the caller must then handle itself.
    pub(super) fn take_notice(&self, frame: &[u8]) -> Result<bool, ConnectionError> {
        let [NOTICE, status @ ..] = frame else { return Ok(false) };
        let other = &mut lock(&self.ends).other;

        // Only an end whose status is still open may change it.
        let is_allowed = other.is_open() && frame.len() <= crate::frame::MAX_HANDSHAKE_FRAME;
        let decoded: Option<BootstrapStatus> =
            if is_allowed { postcard::from_bytes(status).ok() } else { None };
        let Some(status) = decoded else {
            return Err(ConnectionError::Forbidden(
                "it sent a bootstrap message that is malformed, or sent one after it had finished \
                 bootstrapping",
            ));
        };

        *other = Arc::new(status);
        self.bootstrap.compare(self.peer, other)?;
        if let Some(id) = self.peer {
            lock(&self.bootstrap.state).observe(id, Some(other.clone()));
        }
        Ok(true)
    }

    /// Returns whether a packet from the other end may be delivered. An error ends the connection.
    pub(super) fn may_deliver(&self, packet: &Packet) -> Result<bool, ConnectionError> {
        let asks_for_vote =
            matches!(packet, Packet::Message { message: Message::RequestVote(_), .. });
        if self.are_both_final.load(Relaxed) && !asks_for_vote {
            return Ok(true);
        }

        let other = lock(&self.ends).other.clone();
        let own = self.bootstrap.compare(self.peer, &other)?;
        let agreement = &mut lock(&self.bootstrap.state).agreement;
        // Check for a conflict again, because `compare` has released the lock. On a multi-threaded
        // runtime, another connection may have changed this end's status in the meantime.
        if agreement.own().conflicts_with(&other) {
            return Err(ConnectionError::Bootstrapped);
        }

        let passes = match (packet, self.peer) {
            (Packet::Message { message, .. }, Some(id)) => {
                agreement.may_deliver(id, &other, message)
            }
            // An audit compares or repairs the data of two servers, which makes sense only once
            // both are known to belong to the same bootstrap.
            (Packet::Audit(_), _) => Ok(!own.is_open() && !other.is_open()),
            // While this server is open, it refuses calls from an end whose status is final. This
            // server might join a different bootstrap than the caller's before it executes the
            // call.
            (Packet::Call { .. }, _) => Ok(!own.is_open() || other.stage != Stage::Final),
            // An answer may open a session, which is valid only in the sender's bootstrap. So the
            // receiver adopts the sender's final charter.
            (Packet::Answer { answer: Ok(_), .. }, _) => {
                agreement.adopt_final_charter(&other).map(|_| true)
            }
            _ => Ok(true),
        };
        passes.map_err(ConnectionError::BootstrapNotRecorded)
    }
}

impl Drop for LinkBootstrap {
    fn drop(&mut self) {
        let Some(id) = self.peer else { return };
        let state = &mut *lock(&self.bootstrap.state);
        let links = state.links.entry(id).or_insert(1);
        *links -= 1;
        if *links == 0 {
            state.links.remove(&id);
            state.observe(id, None);
        }
    }
}

impl OtherBootstrap {
    /// Returns the refusal to send to the other end. `ConnectionRefused` has no variant for a
    /// different bootstrap, so this uses `Cluster`, with the bootstrap ID if there is one. The
    /// bootstrap status follows the refusal and gives the real reason, but older releases show only
    /// the refusal.
    pub(super) fn refusal(&self, cluster: Uuid) -> ConnectionRefused {
        ConnectionRefused::Cluster(self.own.unwrap_or(cluster))
    }
}

impl fmt::Display for OtherBootstrap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |id: Option<Uuid>| {
            id.map_or("no bootstrap ID".to_owned(), |id| format!("bootstrap ID {id}"))
        };
        let own = name(self.own);
        let other = name(self.other);
        if self.is_unannounced && !self.is_client {
            return write!(
                f,
                "it does not report a bootstrap ID, but this process has {own}: upgrade it"
            );
        }
        write!(
            f,
            "the cluster was bootstrapped twice: the other end has {other}, but this process has \
             {own}. "
        )?;
        f.write_str(if self.is_client {
            "The client's sessions are not valid in the other cluster: restart the client"
        } else {
            "Keep the servers that have the data that you need. Stop the others, move their \
                 data directories away, and create new ones with `jangada join`"
        })
    }
}
