//! Maps all IP addresses of a host to one address, so that limits can be enforced per host.

use std::net::{IpAddr, Ipv6Addr};

/// Returns the address that represents the host of `address`. An IPv6 host usually has a whole /64
/// network, so the low 64 bits of an IPv6 address are cleared. An IPv4 address represents itself.
pub fn host_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_ipv4_addresses_or_ipv6_prefixes() {
        let host = |address: &str| host_of(address.parse().unwrap());
        assert_eq!(host("2001:db8::1"), host("2001:db8::ffff:2"));
        assert_ne!(host("2001:db8::1"), host("2001:db8:0:1::1"));
        assert_eq!(host("::ffff:10.0.0.1"), host("10.0.0.1"));
        assert_ne!(host("::ffff:10.0.0.1"), host("::ffff:10.0.0.2"));
    }
}
