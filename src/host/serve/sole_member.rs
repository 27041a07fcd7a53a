//! Prevents the only initial member of a cluster from bootstrapping it again after losing its disk.
//!
//! A server without data normally asks the other initial members whether the cluster exists, but
//! this server has none to ask. However, if members were added later, they keep trying to connect
//! to it. So before it bootstraps, the server listens for them for a moment.

use std::sync::Arc;
use std::time::Duration;

use jangada_net::{Delivery, Peers, PeersConfig, Role, Security};
use jangada_raft::{MachineName, Message, Position};
use tokio::sync::Notify;
use uuid::Uuid;

use super::addresses::to_listen_at;
use super::credentials::Credentials;
use crate::bootstrap::{cluster_of, existing};
use crate::config::Config;
use crate::environment::Environment;
use crate::error::ServerError;

/// The extra time to wait for a message from another server, on top of that server's longest pause
/// between connection attempts and an election timeout.
const MARGIN: Duration = Duration::from_millis(250);

/// Returns whether this server is about to bootstrap a cluster alone, although another server of
/// that cluster already has log entries.
pub(super) async fn hears_from_cluster(
    environment: &Environment,
    config: &Config,
    machine: MachineName,
) -> Result<bool, ServerError> {
    let settings = &config.settings;
    let id = settings.id;
    let is_sole_initial_member = config.founders == [id];
    // With port 0, the system chooses the port, so no other server would know where to connect.
    let has_fixed_port = !settings.listen.ends_with(":0");
    if !is_sole_initial_member || !has_fixed_port {
        return Ok(false);
    }

    let has_data_directory =
        existing(&environment.files.locate(&settings.data), id, settings.cluster)?.is_some();
    if has_data_directory {
        return Ok(false);
    }

    let cluster = cluster_of(settings)?;
    let credentials = Credentials::load(&*environment.files, config, cluster)?;
    is_called(environment, config, &credentials, machine, cluster).await
}

/// Listens on the native port for a while, and returns whether a server with log entries has sent a
/// Raft message.
pub(super) async fn is_called(
    environment: &Environment,
    config: &Config,
    credentials: &Credentials,
    machine: MachineName,
    cluster: Uuid,
) -> Result<bool, ServerError> {
    let settings = &config.settings;
    let id = config.settings.id;
    let security = credentials.tls.clone().map_or(Security::Insecure, Security::Tls);
    let mut peers_config = PeersConfig::new(cluster, Role::Server(id), security);

    // Wait until the address resolves to this host. The resolved addresses are not needed here.
    to_listen_at(&*environment.network, &settings.listen).await?;

    peers_config.transport = environment.network.transport();
    peers_config.seed = environment.new_uuid().as_u64_pair().0;
    peers_config.listen = Some(settings.listen.clone());
    peers_config.advertise.peers.clone_from(&settings.advertise);
    let listen_time = peers_config.max_backoff + settings.timing.election_timeout_max + MARGIN;

    // Open the port, and wait for the first message from a server that has log entries.
    let contacted = Arc::new(Notify::new());
    let notifier = contacted.clone();
    let inbound = move |delivery| match delivery {
        Delivery::Message { message, .. } if shows_entries(&message) => notifier.notify_one(),
        _ => {}
    };
    let peers = Peers::start_for(machine, peers_config, inbound).await?;
    let was_contacted = tokio::time::timeout(listen_time, contacted.notified()).await.is_ok();
    peers.close().await;
    Ok(was_contacted)
}

/// Returns whether a message proves that its sender has log entries.
fn shows_entries(message: &Message) -> bool {
    match message {
        Message::RequestVote(request) => request.last_log > Position::default(),
        message => matches!(message, Message::AppendEntries(_) | Message::InstallSnapshot(_)),
    }
}
