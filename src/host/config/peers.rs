//! Parses server IDs and addresses in settings, as in `1=host:4001`.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use jangada_raft::ServerId;
use jangada_text::{is_blank, list, trim};

/// The addresses of servers, as in `1=host:4001,2=host:4002`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PeerAddresses(pub BTreeMap<ServerId, String>);

/// Parses a server ID: a number from 1 to 99, with or without a leading `S`.
pub(crate) fn server_id(text: &str) -> Result<ServerId, String> {
    let digits = trim(text).trim_start_matches(['S', 's']);
    let number = digits.parse().ok().and_then(ServerId::from_number);
    number.ok_or_else(|| format!("expected a server ID from 1 to {}", ServerId::MAX_NUMBER))
}

/// Parses `HOST:PORT`, with IPv6 addresses in brackets.
pub fn parse_address(text: &str) -> Result<String, String> {
    let text = trim(text);
    let wanted = "expected HOST:PORT, such as `127.0.0.1:4001` or `[::1]:4001`";
    let (host, port) = text.rsplit_once(':').ok_or(wanted)?;

    let is_unbracketed_ipv6 = host.contains(':') && !(host.starts_with('[') && host.ends_with(']'));
    let has_invalid_character =
        host.contains(|c: char| c.is_whitespace() || is_blank(c) || c == '/' || c == '=');
    let is_bad_host = host.is_empty() || is_unbracketed_ipv6 || has_invalid_character;
    if is_bad_host || port.parse::<u16>().is_err() {
        return Err(wanted.to_owned());
    }
    Ok(text.to_owned())
}

/// Parses a list of distinct servers, such as `1,2,3`.
///
/// # Errors
/// If the list is empty, or an ID is invalid or repeated.
pub fn server_ids(text: &str) -> Result<Vec<ServerId>, String> {
    let mut ids = Vec::new();
    for id in list(text) {
        let id = server_id(id)?;
        if ids.contains(&id) {
            return Err(format!("{id} is named twice"));
        }
        ids.push(id);
    }
    if ids.is_empty() { Err("at least one server must be named".to_owned()) } else { Ok(ids) }
}

impl FromStr for PeerAddresses {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut peers: BTreeMap<ServerId, String> = BTreeMap::new();
        for part in list(text) {
            let wanted = || format!("`{part}` is not N=HOST:PORT");
            let (id, address) = part.split_once('=').ok_or_else(wanted)?;
            let id = server_id(id).map_err(|why| format!("`{part}`: {why}"))?;
            let address = parse_address(address).map_err(|why| format!("`{part}`: {why}"))?;

            for (other, other_address) in &peers {
                if *other != id && *other_address == address {
                    return Err(format!("{other} and {id} cannot both be at {address}"));
                }
            }

            let previous = peers.insert(id, address);
            if previous.is_some() {
                return Err(format!("{id} is named twice"));
            }
        }
        Ok(Self(peers))
    }
}

impl fmt::Display for PeerAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.iter().map(|(id, address)| format!("{}={address}", id.0));
        f.write_str(&parts.collect::<Vec<_>>().join(","))
    }
}
