//! Resolves the addresses at which a server listens, and waits for names that do not resolve yet.
//! It also warns of settings under which other servers or clients would not reach the server.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

pub(super) use jangada_client::internal::host_of as host;
use tokio::time::{Instant, sleep};

use crate::config::Settings;
use crate::environment::network::Network;
use crate::error::ServerError;

/// How long a server waits for its own host name to resolve. DNS servers cache a negative answer
/// for a minute or so.
const NAME_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause between two attempts to resolve the name.
const NAME_RETRY: Duration = Duration::from_millis(500);

/// Returns whether the host of `HOST:PORT` is a name, rather than an IP address.
pub(super) fn is_named(address: &str) -> bool {
    address.parse::<SocketAddr>().is_err()
}

/// Resolves `HOST:PORT`. Fails rather than return an empty list.
pub(super) fn resolve(network: &dyn Network, address: &str) -> io::Result<Vec<SocketAddr>> {
    let mut found = network.resolve(address)?;
    found.dedup();
    if found.is_empty() {
        Err(io::Error::new(
            io::ErrorKind::NotFound,
            "the host name does not resolve to any address",
        ))
    } else {
        Ok(found)
    }
}

/// Resolves `HOST:PORT`, and keeps only the addresses that belong to this host. Fails if there are
/// none.
fn resolve_here(network: &dyn Network, address: &str) -> io::Result<Vec<SocketAddr>> {
    let all = resolve(network, address)?;
    let local: Vec<_> = all.iter().copied().filter(|it| network.is_local(*it)).collect();
    if local.is_empty() {
        return Err(io::Error::other(format!("{} is not an address of this host", all[0].ip())));
    }
    Ok(local)
}

/// Returns the addresses on which to listen for `HOST:PORT`. The name of a new container or machine
/// may not resolve yet, or may still point to its predecessor, so this waits until it resolves to
/// this host.
pub(super) async fn to_listen_at(
    network: &dyn Network,
    address: &str,
) -> Result<Vec<SocketAddr>, ServerError> {
    match address.parse() {
        Ok(literal) => Ok(vec![literal]),
        Err(_) => wait_for_name(address, |name| resolve_here(network, name)).await,
    }
}

/// Retries `look_up` on `address` until it succeeds or `NAME_TIMEOUT` has passed. Logs a warning at
/// the first failure.
async fn wait_for_name<T>(
    address: &str,
    look_up: impl Fn(&str) -> io::Result<T>,
) -> Result<T, ServerError> {
    let deadline = Instant::now() + NAME_TIMEOUT;
    let mut has_warned = false;
    loop {
        match look_up(address) {
            Ok(found) => return Ok(found),
            Err(error) if Instant::now() >= deadline => {
                return Err(ServerError::Name { address: address.to_owned(), error });
            }
            Err(_) if has_warned => {}
            Err(error) => {
                let name = host(address);
                let seconds = NAME_TIMEOUT.as_secs();
                // Finding: down
                log::warn!("waiting up to {seconds} s for {name} to resolve to this host: {error}");
                has_warned = true;
            }
        }
        sleep(NAME_RETRY).await;
    }
}

/// Estimates whether the peers in a server's settings can reach that server. It uses only DNS and
/// the local routes, and sends nothing to the peers.
pub(super) struct Reachability<'a> {
    network: &'a dyn Network,
    settings: &'a Settings,
    /// The address of a peer that is on another machine, if there is one.
    remote: Option<SocketAddr>,
    /// The source addresses of this server's connections to its peers. The peers connect back to
    /// these if the server listens on all addresses and advertises none.
    sources: Vec<IpAddr>,
}

impl<'a> Reachability<'a> {
    pub(super) fn of(network: &'a dyn Network, settings: &'a Settings) -> Self {
        // Take the first address of each other server whose name resolves.
        let other_servers = settings.peers.0.iter().filter(|(id, _)| **id != settings.id);
        let peer_addresses: Vec<_> = other_servers
            .filter_map(|(_, address)| Some(resolve(network, address).ok()?[0]))
            .collect();
        let remote = peer_addresses
            .iter()
            .copied()
            .find(|peer| !peer.ip().is_loopback() && !network.is_local(*peer));

        let mut sources: Vec<_> =
            peer_addresses.iter().filter_map(|peer| network.source_for(*peer).ok()).collect();
        // Without a route to any peer, fall back on this server's own address.
        if sources.is_empty() {
            let own_address = settings.advertise.as_ref().unwrap_or(&settings.listen);
            if let Ok(resolved) = resolve(network, own_address)
                && !resolved[0].ip().is_unspecified()
            {
                sources.push(resolved[0].ip());
            }
        }
        sources.sort_unstable();
        sources.dedup();
        Self { network, settings, remote, sources }
    }

    /// Returns the hosts that HTTP clients use or are redirected to, given the advertised HTTP
    /// address.
    pub(super) fn client_hosts(&self, advertised: &str) -> Vec<String> {
        let mut hosts = match advertised.parse::<SocketAddr>() {
            Ok(wildcard) if wildcard.ip().is_unspecified() => {
                self.sources.iter().map(ToString::to_string).collect()
            }
            _ => vec![host(advertised).to_owned()],
        };
        hosts.extend(self.settings.http_settings.hosts.iter().cloned());
        hosts.sort_unstable();
        hosts.dedup();
        hosts
    }

    /// Returns the reasons why other servers or clients would fail to reach this server. They are
    /// only warnings, because the server cannot see proxies and forwarded ports.
    pub(super) fn warnings(&self) -> Vec<String> {
        let Settings { id, listen, http, advertise, advertise_http, peers, .. } = self.settings;
        let mut warnings = Vec::new();

        // Resolve all addresses. Each one that does not resolve is a warning.
        let mut look_up =
            |setting: &str, address: &str, resolver: fn(&dyn Network, &str) -> io::Result<_>| {
                resolver(self.network, address).unwrap_or_else(|error| {
                    warnings.push(format!(
                        "this server cannot be reached at {address} (`{setting}`): {error}"
                    ));
                    Vec::new()
                })
            };
        let native_listeners = look_up("listen", listen, resolve_here);
        let http_listeners = look_up("http", http, resolve_here);
        // `in_peers` is this server's own entry in the setting `peers`, unless it repeats `listen`.
        let [advertised, advertised_http, in_peers] = [
            ("advertise", advertise.as_ref()),
            ("advertise-http", advertise_http.as_ref()),
            ("peers", peers.0.get(id).filter(|own| *own != listen)),
        ]
        .map(|(setting, address)| address.map(|it| look_up(setting, it, resolve_target)));

        if any_overlap(&native_listeners, &http_listeners) {
            warnings.push(format!("`listen` and `http` need different ports, but both are {http}"));
        }

        // `advertise` and `peers` tell the other servers where to connect: these addresses are the
        // targets. Warn if all targets of a setting are on this host, but the server listens at
        // none of them. A target on another host may be a proxy, and cannot be checked.
        for (setting, targets) in [("advertise", &advertised), ("peers", &in_peers)] {
            // A listener on port 0 gets its port from the system, so it may match any target.
            let is_local_without_listener = |target: &SocketAddr| {
                self.network.is_local(*target)
                    && !native_listeners.iter().any(|own| own.port() == 0 || overlap(own, target))
            };
            if let Some(targets @ [first, ..]) = targets.as_deref()
                && !native_listeners.is_empty()
                && targets.iter().all(is_local_without_listener)
            {
                warnings.push(format!(
                    "other servers connect to this one at {first} (`{setting}`), but it listens \
                     at {listen}: correct one of the two settings"
                ));
            }
        }

        // Other hosts must be able to reach the advertised addresses, or the listening addresses if
        // none are advertised.
        let for_servers = match &advertised {
            Some(advertised) => ("advertise", advertised),
            None => ("listen", &native_listeners),
        };
        warnings.extend(self.out_of_reach(for_servers, "other servers"));
        let for_clients = match &advertised_http {
            Some(advertised) => ("advertise-http", advertised),
            None => ("http", &http_listeners),
        };
        let whom = "requests that other servers forward or redirect";
        warnings.extend(self.out_of_reach(for_clients, whom));
        warnings
    }

    /// Returns a warning if other hosts cannot reach this server at the addresses `targets`, which
    /// come from `setting`. `whom` names the affected senders in the warning.
    fn out_of_reach(
        &self,
        (setting, targets): (&str, &Vec<SocketAddr>),
        whom: &str,
    ) -> Option<String> {
        let first = targets.first()?;
        let ipv6_source = self.sources.iter().find(|source| source.is_ipv6());
        let why = match (self.remote, ipv6_source) {
            (Some(remote), _) if targets.iter().all(|it| it.ip().is_loopback()) => {
                format!("it is a loopback address, and {remote} is on another host")
            }
            // The target is `0.0.0.0`, so the peers connect back to this server's source address.
            // That is an IPv6 address, on which `0.0.0.0` does not listen.
            (_, Some(source)) if first.ip().is_unspecified() && first.is_ipv4() => {
                format!("they use {source}, and only `[::]` accepts both IPv6 and IPv4")
            }
            _ => return None,
        };
        Some(format!("{whom} cannot reach this server at {first} (`{setting}`): {why}"))
    }
}

/// Returns why a server with these settings could not listen for S3 clients at `address`, or `None`
/// if it could.
pub(super) fn unusable_for_s3(
    network: &dyn Network,
    settings: &Settings,
    address: &str,
) -> Option<String> {
    let s3_listeners = match resolve_here(network, address) {
        Ok(resolved) => resolved,
        Err(error) => {
            return Some(format!("this server cannot be reached at {address} (`s3`): {error}"));
        }
    };

    let overlaps_s3 =
        |other: &str| any_overlap(&resolve(network, other).unwrap_or_default(), &s3_listeners);
    let others = [("listen", &settings.listen), ("http", &settings.http)];
    let (setting, _) = others.into_iter().find(|(_, other)| overlaps_s3(other))?;
    Some(format!("`{setting}` and `s3` need different ports, but both are {address}"))
}

/// Resolves a `HOST:PORT` that other hosts are told to connect to.
fn resolve_target(network: &dyn Network, address: &str) -> io::Result<Vec<SocketAddr>> {
    let mut found = resolve(network, address)?;
    if found[0].port() == 0 {
        return Err(io::Error::other("port 0 cannot be connected to"));
    }
    // Debian maps a machine's own name to 127.0.1.1, which says nothing about how other hosts
    // resolve the name.
    found.retain(|it| !is_named(address) || it.ip() != Ipv4Addr::new(127, 0, 1, 1));
    Ok(found)
}

/// Returns whether any address in `left` overlaps any address in `right`.
fn any_overlap(left: &[SocketAddr], right: &[SocketAddr]) -> bool {
    left.iter().any(|one| right.iter().any(|other| overlap(one, other)))
}

/// Returns whether two socket addresses have the same port, and the same IP address or a wildcard
/// that includes the other.
fn overlap(one: &SocketAddr, other: &SocketAddr) -> bool {
    // `[::]` accepts IPv4, too, but `0.0.0.0` does not accept IPv6.
    let covers = |wildcard: &SocketAddr, address: &SocketAddr| {
        wildcard.ip().is_unspecified() && (wildcard.is_ipv6() || address.is_ipv4())
    };
    let has_same_port = one.port() == other.port() && one.port() != 0;
    has_same_port && (one.ip() == other.ip() || covers(one, other) || covers(other, one))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use jangada_raft::ServerId;

    use super::*;
    use crate::environment::Environment;

    #[tokio::test(start_paused = true)]
    async fn a_name_is_waited_for_but_not_for_ever() {
        let after = |seconds| {
            let then = Instant::now() + Duration::from_secs(seconds);
            move |_: &str| (Instant::now() >= then).then_some(()).ok_or(io::Error::other("unknown"))
        };
        wait_for_name("store-0:1", after(100)).await.unwrap();
        let error = wait_for_name("store-0:1", after(200)).await.unwrap_err();
        assert_eq!(error.exit_code(), 4);
        assert!(error.to_string().contains("store-0:1"), "{error}");
    }

    /// The warnings of a server that has a peer on another machine.
    fn warnings(source: &str, change: impl Fn(&mut Settings)) -> Vec<String> {
        let mut settings = Settings::new(ServerId(1), Path::new("d"), None).unwrap();
        settings.listen = "0.0.0.0:1".into();
        settings.http = "0.0.0.0:2".into();
        change(&mut settings);
        let remote = "192.0.2.2:1".parse().ok();
        let sources = vec![source.parse().unwrap()];
        let network = &*Environment::system().network;
        Reachability { network, settings: &settings, remote, sources }.warnings()
    }

    #[test]
    fn addresses_that_others_cannot_reach_are_warned_of() {
        type Change = fn(&mut Settings);
        let cases: [(Change, &str); 8] = [
            (|it| it.listen = "127.0.1.1:1".into(), "(`listen`)"),
            (|it| it.http = "127.0.0.1:2".into(), "(`http`): it is a loopback address"),
            (|it| it.advertise = Some("127.0.0.1:1".into()), "(`advertise`): it is a loopback"),
            (|it| it.advertise_http = Some("192.0.2.1:0".into()), "port 0 cannot be connected to"),
            (|it| it.listen = "192.0.2.1:1".into(), "192.0.2.1 is not an address of this host"),
            (|it| it.http = "0.0.0.0:1".into(), "need different ports"),
            (|it| it.peers = "1=127.0.0.1:9".parse().unwrap(), "but it listens at 0.0.0.0:1"),
            (|it| it.advertise = Some("192.0.2.1:9".into()), ""),
        ];
        for (change, part) in cases {
            let found = warnings("192.0.2.1", change);
            assert_eq!(found.len(), usize::from(!part.is_empty()), "{part}: {found:?}");
            assert!(found.concat().contains(part), "{part}: {found:?}");
        }
        let over_ipv6 = warnings("2001:db8::1", |_| {});
        assert_eq!(over_ipv6.iter().filter(|it| it.contains("only `[::]`")).count(), 2);
    }
}
