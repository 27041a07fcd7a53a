//! Limits the number of HTTP connections from one client host. Anyone can open connections without
//! a token, so a single host could otherwise take all connections and lock everyone else out.

use std::collections::btree_map::Entry;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use jangada_net::internal::{host_of, lock};

use crate::http::worker::shared::Shared;

/// A guard that counts one connection towards the limit of its client's host, until it is dropped.
pub(crate) struct ConnectionPermit {
    pub(crate) shared: Arc<Shared>,
    /// The client's address. For IPv6 this is only the /64 prefix, which one host usually owns.
    host: IpAddr,
}

impl ConnectionPermit {
    /// Counts a new connection from this address.
    ///
    /// # Errors
    /// If the client's host already has seven eighths of the maximum number of connections.
    pub(crate) fn acquire(shared: Arc<Shared>, address: IpAddr) -> io::Result<Self> {
        let host = host_of(address);
        let max_total = shared.config.limits.connections;
        let max_per_host = max_total - max_total / 8;
        {
            let mut hosts = lock(&shared.connections_by_host);
            let count = hosts.entry(host).or_default();
            if *count >= max_per_host {
                return Err(io::Error::other("too many connections from one address"));
            }
            *count += 1;
        }
        shared.metrics.connections.inc();
        Ok(Self { shared, host })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.shared.metrics.connections.dec();
        let mut hosts = lock(&self.shared.connections_by_host);
        if let Entry::Occupied(mut count) = hosts.entry(self.host) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::limits::Limits;
    use crate::http::testing;

    #[test]
    fn one_host_cannot_take_every_connection() {
        let shared = testing::shared(Limits { connections: 8, ..Limits::default() });
        let take = |address: &str| {
            ConnectionPermit::acquire(Arc::clone(&shared), address.parse().unwrap()).ok()
        };
        let taken: Vec<_> = (1..=9).map_while(|n| take(&format!("2001:db8::{n}"))).collect();
        assert_eq!(taken.len(), 7);
        assert!(take("2001:db8:0:1::1").is_some() && take("10.0.0.1").is_some());
        drop(taken);
        assert!(take("2001:db8::1").is_some());
        assert!(shared.connections_by_host.lock().unwrap().is_empty());
    }
}
