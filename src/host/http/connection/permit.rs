//! Limits the connections of one host. Anyone can open connections without a token, so no single
//! host may use all of them.

use std::collections::btree_map::Entry;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use jangada_net::internal::{host_of, lock};

use crate::http::worker::shared::Shared;

/// Counts a connection until it is dropped.
pub(crate) struct ConnectionPermit {
    pub(crate) shared: Arc<Shared>,
    from: IpAddr,
}

impl ConnectionPermit {
    /// Counts a new connection from this address.
    ///
    /// # Errors
    /// If its host has seven eighths of all connections already.
    pub(crate) fn acquire(shared: Arc<Shared>, address: IpAddr) -> io::Result<Self> {
        let from = host_of(address);
        let all = shared.config.limits.connections;
        {
            let mut hosts = lock(&shared.connections_by_host);
            let count = hosts.entry(from).or_default();
            if *count >= all - all / 8 {
                return Err(io::Error::other("too many connections from one address"));
            }
            *count += 1;
        }
        shared.metrics.connections.inc();
        Ok(Self { shared, from })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.shared.metrics.connections.dec();
        let mut hosts = lock(&self.shared.connections_by_host);
        if let Entry::Occupied(mut count) = hosts.entry(self.from) {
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
