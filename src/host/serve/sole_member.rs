//! Prevents the only initial member of a cluster from bootstrapping it again after losing its disk.
//! There is no other initial member to ask. But if the cluster has grown, the other members keep
//! trying to connect, so the server first listens for them.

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

/// The time that another server gets to connect, on top of its backoff and an election timeout.
const MARGIN: Duration = Duration::from_millis(250);

/// Whether this server is about to bootstrap a cluster alone, although another server of that
/// cluster already has log entries.
pub(super) async fn hears_from_cluster(
    environment: &Environment,
    config: &Config,
    machine: MachineName,
) -> Result<bool, ServerError> {
    let settings = &config.settings;
    let id = settings.id;
    // No other server can connect to a port that the system has yet to choose.
    let has_fixed_port = !settings.listen.ends_with(":0");
    if config.founders != [id]
        || !has_fixed_port
        || existing(&environment.files.locate(&settings.data), id, settings.cluster)?.is_some()
    {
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
    let mut of_peers = PeersConfig::new(cluster, Role::Server(id), security);
    to_listen_at(&*environment.network, &settings.listen).await?;
    of_peers.transport = environment.network.transport();
    of_peers.seed = environment.new_uuid().as_u64_pair().0;
    of_peers.listen = Some(settings.listen.clone());
    of_peers.advertise.peers.clone_from(&settings.advertise);
    let call_timeout = of_peers.max_backoff + settings.timing.election_timeout_max + MARGIN;

    let called = Arc::new(Notify::new());
    let calls = called.clone();
    let inbound = move |delivery| match delivery {
        Delivery::Message { message, .. } if shows_entries(&message) => calls.notify_one(),
        _ => {}
    };
    let peers = Peers::start_for(machine, of_peers, inbound).await?;
    let hears_from_cluster = tokio::time::timeout(call_timeout, called.notified()).await.is_ok();
    peers.close().await;
    Ok(hears_from_cluster)
}

/// Whether a message proves that its sender has log entries.
fn shows_entries(message: &Message) -> bool {
    match message {
        Message::RequestVote(request) => request.last_log > Position::default(),
        message => matches!(message, Message::AppendEntries(_) | Message::InstallSnapshot(_)),
    }
}
