//! Parses and prints the URLs at which the client reaches servers, as they are given with
//! `--endpoints`.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use http::uri::PathAndQuery;

/// The default addresses: those of the servers that `jangada cluster up` starts on this machine.
pub const DEFAULT_ENDPOINTS: &str = "http://127.0.0.1:3001,http://127.0.0.1:3002,\
    http://127.0.0.1:3003,http://127.0.0.1:3004,http://127.0.0.1:3005";

/// The HTTP address of a server: `http://HOST[:PORT][/PATH]`, or the same with `https`. A path
/// is needed only for a reverse proxy, which must strip it before it forwards a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    secure: bool,
    host: String,
    port: Option<u16>,
    /// The path prefix, such as `/storage`. It may be empty, and never ends with a slash.
    path: String,
}

/// Why a text cannot be parsed as an [`Endpoint`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("`{text}` is not the address of a server: {reason}")]
pub struct EndpointError {
    text: String,
    reason: &'static str,
}

impl Endpoint {
    /// Returns whether the scheme is `https`.
    pub fn is_secure(&self) -> bool {
        self.secure
    }

    /// Returns `HOST:PORT`, with the scheme's default port if none was given.
    pub(super) fn authority(&self) -> String {
        format!("{}:{}", self.host, self.port())
    }

    /// Returns the host name or the IP address, without the brackets of IPv6.
    pub(super) fn host(&self) -> &str {
        self.host.trim_matches(['[', ']'])
    }

    pub(super) fn port(&self) -> u16 {
        self.port.unwrap_or(self.default_port())
    }

    fn default_port(&self) -> u16 {
        if self.secure { 443 } else { 80 }
    }

    /// Returns the value of the header `Host`, which omits a default port.
    pub(super) fn host_header(&self) -> String {
        if self.port() == self.default_port() { self.host.clone() } else { self.authority() }
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    /// Returns the endpoint of the server that advertises `address`, with the scheme of this
    /// endpoint. Returns `None` if this endpoint is a proxy, because clients are not meant to reach
    /// the servers behind it directly.
    pub(super) fn sibling(&self, address: &str) -> Option<Self> {
        if self.is_proxy() {
            return None;
        }
        let other: Self = address.parse().ok()?;
        Some(Self { secure: self.secure, ..other })
    }

    /// Returns whether the URL shows that the endpoint is a proxy. A server's own address always
    /// has a port, and no path.
    pub(super) fn is_proxy(&self) -> bool {
        self.port.is_none() || !self.path.is_empty()
    }
}

impl FromStr for Endpoint {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        let wrong = |reason| EndpointError { text: text.escape_debug().to_string(), reason };
        let (secure, rest) = match text.trim().split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (false, rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (true, rest),
            Some(_) => return Err(wrong("it must begin with `http://` or `https://`")),
            None => (false, text.trim()),
        };

        let rest = rest.trim_end_matches('/');
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        if authority.contains('@') || rest.contains(['?', '#']) {
            return Err(wrong("it must be `http://HOST[:PORT][/PATH]`, without a user or a query"));
        }
        if !path.is_empty() && (!path.is_ascii() || path.parse::<PathAndQuery>().is_err()) {
            return Err(wrong("its path has characters that must be percent-encoded"));
        }

        // In an IPv6 address without a port, such as `[::1]`, the last colon is not a separator.
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !authority.ends_with(']') => (host, Some(port)),
            _ => (authority, None),
        };
        // A bare number such as `3001` is a port without a host, and not a host name.
        let is_bare_port = port.is_none() && host.parse::<u16>().is_ok();
        if !is_host(host) || is_bare_port {
            return Err(wrong("its host is neither a name nor an address (IPv6 needs brackets)"));
        }

        let port = match port.map(str::parse::<u16>) {
            None => None,
            Some(Ok(number)) if number > 0 => Some(number),
            Some(_) => return Err(wrong("its port must be from 1 to 65535")),
        };
        Ok(Self { secure, host: host.to_owned(), port, path: path.to_owned() })
    }
}

/// Returns whether `host` is a host name, an IPv4 address, or an IPv6 address in brackets.
fn is_host(host: &str) -> bool {
    let in_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        // Ignore the zone ID, which follows a `%`.
        Some(address) => address.split('%').next().is_some_and(|it| it.parse::<Ipv6Addr>().is_ok()),
        None => !host.is_empty() && host.bytes().all(in_name),
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.secure { "https" } else { "http" }, self.host)?;
        if let Some(port) = self.port {
            write!(f, ":{port}")?;
        }
        f.write_str(&self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read() {
        for (text, shown) in [
            ("http://127.0.0.1:3001", "http://127.0.0.1:3001"),
            (" localhost:80/ ", "http://localhost:80"),
            ("https://files.example.org:443", "https://files.example.org:443"),
            ("[::1]:3001", "http://[::1]:3001"),
            ("HTTPS://[::1]", "https://[::1]"),
            ("https://example.org/a:b/store/", "https://example.org/a:b/store"),
            ("store", "http://store"),
        ] {
            assert_eq!(text.parse::<Endpoint>().unwrap().to_string(), shown);
        }
        let bad =
            ["", "3001", ":1", "http://", "ftp://a:1", "a:", "a:0", "a:70000", "::1:80", "u@a:1"];
        for text in bad.into_iter().chain(["a/b?c", "a/b c", "a b", "http:/a", "[a]"]) {
            assert!(text.parse::<Endpoint>().is_err(), "{text}");
        }
    }

    #[test]
    fn the_scheme_has_the_default_port() {
        let authority = |text: &str| text.parse::<Endpoint>().unwrap().authority();
        assert_eq!(
            ["https://a/b", "http://[::1]", "a:1"].map(authority),
            ["a:443", "[::1]:80", "a:1"]
        );
    }
}
