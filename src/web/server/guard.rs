//! This check keeps other web sites, and other users of the host, away from the servers of `jangada
//! web` and `jangada browse`. A request is served only if its `Host` is a loopback name, any
//! `Origin` is the page's own, and its path begins with the secret that the command has printed.

use actix_web::HttpRequest;
use actix_web::http::header::{HOST, ORIGIN};

/// Returns the path after the secret, or why the request is refused.
pub(super) fn check<'a>(request: &'a HttpRequest, secret: &str) -> Result<&'a str, &'static str> {
    // Require exactly one `Host` header, with a loopback name. This defeats DNS rebinding: a site
    // can point its own name at this machine, but the browser still sends that name.
    let mut hosts = request.headers().get_all(HOST).map(|host| host.to_str().unwrap_or_default());
    let host = match (hosts.next(), hosts.next()) {
        (Some(host), None) if is_loopback(host) => host,
        _ => return Err("open this page at 127.0.0.1 or localhost; other host names are refused"),
    };

    let own_origin = format!("http://{host}");
    if request.headers().get_all(ORIGIN).any(|origin| *origin != *own_origin) {
        return Err(
            "cross-origin requests are refused: open the address that `jangada web` printed",
        );
    }

    let path = request.path().strip_prefix('/').unwrap_or_default();
    let (first_segment, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
    // Compare hashes, which takes constant time, so that the timing does not reveal the secret.
    if blake3::hash(first_segment.as_bytes()) == blake3::hash(secret.as_bytes()) {
        Ok(rest)
    } else {
        Err("the access token is missing or wrong: open the whole address that `jangada web` \
             printed")
    }
}

/// Returns whether a `Host` header names this machine. Any port is accepted, because a browser that
/// connects through a tunnel sends the tunnel's port.
fn is_loopback(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => host,
    };
    ["127.0.0.1", "localhost", "[::1]"].iter().any(|known| name.eq_ignore_ascii_case(known))
}
