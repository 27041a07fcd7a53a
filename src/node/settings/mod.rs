//! This module validates what an application has passed to its builder, and turns it into the
//! settings of a server. Its errors name the builder's methods.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::PathBuf;

use jangada_host::PeerAddresses;
use jangada_host::internal::{Config, Layers, cluster_uuid, parse_address};
use jangada_net::internal::prelude::*;
use jangada_net::tls::TlsFiles;
use jangada_raft::{MachineName, ServerId};
use uuid::Uuid;

use crate::NodeError::{self, Invalid};

/// Nodes and their addresses, unchecked.
pub(crate) type Nodes = Vec<(ServerId, String)>;

/// The settings that an application has passed to its builder, not yet validated.
#[derive(Clone, Debug)]
pub(crate) struct GivenSettings {
    pub(crate) id: ServerId,
    /// The data directory.
    pub(crate) data: PathBuf,
    /// The name or UUID of the cluster.
    pub(crate) cluster: Option<String>,
    /// The initial members of the cluster.
    pub(crate) members: Option<Nodes>,
    /// The nodes through which to join an existing cluster.
    pub(crate) join: Option<Nodes>,
    /// The other settings, by the names that they have in `jangada serve`.
    pub(crate) settings: BTreeMap<String, String>,
    /// A configuration file in the format of `jangada serve`.
    pub(crate) file: Option<PathBuf>,
}

impl GivenSettings {
    /// Returns the server's configuration, and whether all nodes must have loopback addresses,
    /// because there is neither TLS nor the setting `insecure`.
    pub(crate) fn into_config(self) -> Result<(Config, bool), NodeError> {
        let mut layers = self.layers()?;

        // Without TLS, a node may use only loopback addresses, unless `insecure` is set.
        let has_tls = ["tls", "tls-ca", "tls-cert"].iter().any(|it| layers.given(it).is_some());
        let only_loopback = !has_tls && layers.given("insecure") != Some("true");
        if only_loopback {
            // Let the server run without TLS. The addresses are checked below.
            layers.set_default("insecure", "true");
        }

        // Requests to the admin port (the setting `http`) carry tokens. If that port is reachable
        // over a network, and there is a certificate, use HTTPS to protect them.
        if has_tls && layers.given("http").is_some_and(|admin| !is_loopback(admin)) {
            layers.set_default("https", "true");
        }

        let mut config = layers.config()?;
        let settings = &mut config.settings;
        settings.data = self.data;

        // The builder's cluster name takes precedence over the setting `cluster`. The text beside
        // the UUID says in error messages where the UUID comes from.
        let named = match self.cluster.as_deref() {
            Some(name) => Some((name, parse_cluster(name)?)),
            None => settings.cluster.map(|uuid| ("`cluster`", uuid)),
        };
        settings.cluster = Some(cluster_of(named, settings.tls.as_ref())?);

        // Refuse to expose an unprotected port to the network.
        if only_loopback {
            for address in settings.peers.0.values().chain([&settings.listen]) {
                check_loopback(address)?;
            }
        }
        // `open` means that the operator has chosen to serve other hosts without tokens.
        let may_expose_admin_port = settings.tokens.is_some() || settings.http_settings.open;
        if !may_expose_admin_port && !is_loopback(&settings.http) {
            return Err(Invalid(format!(
                "anyone who reaches the admin port at {} could change the members: add \
                 `.tokens(file)` (`jangada token` creates tokens), or keep the port on 127.0.0.1",
                settings.http
            )));
        }

        // The node must either join a cluster or bootstrap one. Without `founders`, the initial
        // members, it never bootstraps. A `replicas_file` takes the place of both lists: the
        // membership then follows the number of servers in that file.
        if self.join.is_some() {
            config.founders.clear();
        } else if config.founders.is_empty() && config.replicas_file.is_none() {
            return Err(Invalid(
                "the node has no cluster to start or join: add `.members(..)` with the initial \
                 members of a new cluster, or `.join(..)` with nodes of an existing cluster"
                    .to_owned(),
            ));
        }

        // Create a missing data directory even if there are no initial members.
        config.joins = true;
        Ok((config, only_loopback))
    }

    /// Merges the builder's settings, the configuration file and the defaults of a node.
    fn layers(&self) -> Result<Layers, NodeError> {
        let id = check_id(self.id)?;
        let mut given = self.settings.clone();

        // Translate the lists of nodes into the settings `founders` and `peers`.
        let founders = check_nodes(self.members.iter().flatten())?;
        if self.members.is_some() && self.join.is_none() && !founders.contains_key(&id) {
            return Err(Invalid(format!(
                "{id} is not among the initial members of the cluster: list it in `.members(..)`, \
                 on all nodes; or, if the cluster exists, start it with `.join(..)` and call \
                 `add_member`"
            )));
        }
        if !founders.is_empty() {
            let ids: Vec<_> = founders.keys().map(|id| id.0.to_string()).collect();
            given.insert("founders".to_owned(), ids.join(","));
        }
        let mut nodes = founders;
        nodes.extend(check_nodes(self.join.iter().flatten())?);
        let own_address = nodes.get(&id).cloned();
        // A node at port 0 cannot be dialed, so it is left out of `peers`.
        nodes.retain(|_, address| !is_any_port(address));
        if !nodes.is_empty() {
            given.insert("peers".to_owned(), PeerAddresses(nodes).to_string());
        }
        given.insert("id".to_owned(), id.0.to_string());
        given.insert("data".to_owned(), self.data.display().to_string());

        // Add the defaults that differ from those of a file server.
        let mut layers = Layers::of_program(&given, self.file.as_deref())?;
        if let Some(address) = own_address {
            layers.set_default("listen", &address);
            if !is_any_port(&address) {
                layers.set_default("advertise", &address);
            }
        }
        if layers.effective("listen").is_some_and(is_any_port) {
            layers.set_default("http", "127.0.0.1:0");
        }

        // Keep the admin port small: only operators use it, and its connections count towards the
        // application's limit on open files.
        layers.set_default("http-workers", "1");
        layers.set_default("http-connections", "64");
        Ok(layers)
    }
}

/// Converts the IDs and addresses that an application has passed into `Nodes`, without checks.
pub(crate) fn collect(
    nodes: impl IntoIterator<Item = (impl Into<ServerId>, impl Display)>,
) -> Nodes {
    nodes.into_iter().map(|(id, address)| (id.into(), address.to_string())).collect()
}

/// Checks that the name of a state machine is valid and not reserved.
pub(crate) fn check_name(name: &str) -> Result<MachineName, NodeError> {
    let why = match MachineName::new(name) {
        Ok(name) if !name.is_reserved() => return Ok(name),
        Ok(_) => "that name is reserved, choose another".to_owned(),
        Err(why) => why.to_string(),
    };
    Err(Invalid(format!("the `NAME` of the state machine is {name:?}: {why}")))
}

pub(crate) fn check_id(id: ServerId) -> Result<ServerId, NodeError> {
    ServerId::from_number(id.0).ok_or_else(|| {
        Invalid(format!("a node ID must be from 1 to {}, not {}", ServerId::MAX_NUMBER, id.0))
    })
}

/// Validates the ID and the address of a node, and returns the parsed address.
pub(crate) fn check_address(id: ServerId, address: &str) -> Result<String, NodeError> {
    check_id(id)?;
    parse_address(address)
        .map_err(|why| Invalid(format!("{id} has the invalid address `{address}`: {why}")))
}

/// Validates a list of nodes. No ID may be listed twice, and no two nodes may share an address,
/// unless its port is 0.
pub(crate) fn check_nodes<'a>(
    nodes: impl IntoIterator<Item = &'a (ServerId, String)>,
) -> Result<BTreeMap<ServerId, String>, NodeError> {
    let mut checked = BTreeMap::new();
    for (id, address) in nodes {
        let address = check_address(*id, address)?;
        let same_address =
            checked.iter().find(|(_, other)| **other == address && !is_any_port(&address));
        if let Some((other, _)) = same_address
            && other != id
        {
            return Err(Invalid(format!("{other} and {id} cannot both be at {address}")));
        }
        if checked.insert(*id, address).is_some() {
            return Err(Invalid(format!("{id} is listed twice")));
        }
    }
    Ok(checked)
}

/// Fails unless this is a loopback address, so that unencrypted traffic stays on this host.
pub(crate) fn check_loopback(address: &str) -> Result<(), NodeError> {
    if is_loopback(address) {
        Ok(())
    } else {
        Err(Invalid(format!(
            "{address} is not a loopback address, and there are no certificates: add `.tls(..)` \
             with a directory of certificates from `jangada cert`. Or add `.insecure()`, which \
             lets anyone who can reach a node read and change all data"
        )))
    }
}

pub(crate) fn parse_cluster(name: &str) -> Result<Uuid, NodeError> {
    cluster_uuid(name).map_err(|why| Invalid(format!("invalid cluster name `{name}`: {why}")))
}

/// Returns the UUID of the cluster, from the configured name or else from the certificate in `tls`.
/// `named` holds the configured name, for error messages, and the UUID that it stands for. Fails if
/// the two sources differ, or if there is neither.
pub(crate) fn cluster_of(
    named: Option<(&str, Uuid)>,
    tls: Option<&TlsFiles>,
) -> Result<Uuid, NodeError> {
    let in_certificate = match tls {
        Some(files) => files.cluster().map_err(|error| Invalid(error.to_string()))?,
        None => None,
    };
    match (named, in_certificate) {
        (Some((name, uuid)), Some(other)) if uuid != other => Err(Invalid(format!(
            "the certificate is for cluster {other}, but {name} is cluster {uuid}: use that uuid \
             as the name, or create the certificates with `jangada cert ca DIR --cluster {uuid}`"
        ))),
        (Some((_, uuid)), _) | (None, Some(uuid)) => Ok(uuid),
        (None, None) => Err(Invalid(
            "the cluster has no name: add `.cluster(\"a-name\")`, the same on all of its nodes"
                .to_owned(),
        )),
    }
}

fn is_loopback(address: &str) -> bool {
    match address.parse::<SocketAddr>() {
        Ok(address) => address.ip().is_loopback(),
        Err(_) => address.split(':').next().is_some_and(|it| it.eq_ignore_ascii_case("localhost")),
    }
}

/// Returns whether the address has port 0, which lets the system choose a free port.
pub(crate) fn is_any_port(address: &str) -> bool {
    address.ends_with(":0")
}

#[cfg(test)]
mod tests;
