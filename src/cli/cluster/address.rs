//! Parses the `HOST[:PORT]` argument for a server, and derives the server's addresses from it.
//!
//! `PORT` is the server's HTTP port. Its other ports lie at fixed offsets: a server with the HTTP
//! port 3001 has the native port 4001, and the S3 port 3501.

use std::net::{IpAddr, Ipv6Addr};

use jangada::raft::ServerId;
use jangada_net::internal::is_host;

use super::{DEFAULT_PORT, PEER_PORT_OFFSET, Result};

/// Where a server runs: its ID, host and HTTP port. Despite the name, this is not a state machine.
#[derive(PartialEq, Eq, Debug)]
pub(in crate::cli) struct Machine {
    pub(super) id: ServerId,
    /// A host name, or an IP address without the brackets of IPv6.
    pub(super) host: String,
    /// The HTTP port.
    pub(super) http: u16,
}

impl Machine {
    /// Parses `HOST` or `HOST:PORT` for the server with the ID `number`. The default port is the
    /// sum of `base` and `number`. An IPv6 address needs brackets only before a port.
    pub(super) fn parse(text: &str, number: u16, base: u16) -> Result<Self> {
        // Split off the port. In a bare IPv6 address such as `fd00::1`, no colon introduces a port.
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if host.ends_with(']') || !host.contains(':') => (host, Some(port)),
            _ => (text, None),
        };

        // Remove the brackets around an IPv6 address.
        let in_brackets = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let host = in_brackets.filter(|it| it.parse::<Ipv6Addr>().is_ok()).unwrap_or(host);
        let address = host.parse::<IpAddr>().ok();
        let is_wildcard = address.is_some_and(|it| it.is_unspecified());

        let http = match port {
            Some(port) => port.parse().ok(),
            None => Some(base + number),
        };
        // The native port lies above the HTTP port, and must also be a valid port number.
        let max_port = u16::MAX - PEER_PORT_OFFSET;
        match http.filter(|port| (1..=max_port).contains(port)) {
            Some(http) if is_host(host) && !is_wildcard => {
                // Normalize the host, so that different spellings of it compare equal.
                let host = address.map_or_else(|| host.to_ascii_lowercase(), |it| it.to_string());
                Ok(Self { id: ServerId(number.into()), host, http })
            }
            _ => Err(format!(
                "`{text}` is not a valid host: write a name or address, as in `db1.example.org`, \
                 `10.0.0.1:3001` or `[fd00::1]:3001`, with a port up to {max_port}"
            )),
        }
    }

    /// Returns the cluster's base port: a server's default HTTP port is the base port plus its ID.
    pub(super) fn base_port(&self) -> u16 {
        self.http.checked_sub(self.id.0 as u16).unwrap_or(DEFAULT_PORT)
    }

    /// Returns the name of the server's directory.
    pub(super) fn folder(&self) -> String {
        self.id.0.to_string()
    }

    /// Returns the server's advertised addresses: the HTTP address, and the native address.
    pub(super) fn addresses(&self) -> [String; 2] {
        self.addresses_at(&self.host)
    }

    /// Returns the HTTP address and the native address, with this `host`.
    pub(super) fn addresses_at(&self, host: &str) -> [String; 2] {
        [0, PEER_PORT_OFFSET].map(|offset| self.address(host, offset))
    }

    /// Formats `host` with the port that is `offset` above the server's HTTP port.
    pub(super) fn address(&self, host: &str, offset: u16) -> String {
        let port = self.http + offset;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// Returns the host to which the server binds its sockets. That is the wildcard address, unless
    /// `host` is a loopback address.
    ///
    /// Binding to `host` itself could go wrong: it may be the address of a router in front of the
    /// server, and many systems resolve their own name to a loopback address.
    pub(super) fn listening_host(&self) -> &str {
        match self.host.parse::<IpAddr>() {
            Ok(address) if address.is_loopback() => &self.host,
            Ok(IpAddr::V4(_)) => "0.0.0.0",
            Err(_) if self.host == "localhost" => &self.host,
            _ => "::",
        }
    }
}
