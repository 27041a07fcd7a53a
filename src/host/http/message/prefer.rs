//! With the header `Prefer: wait` (RFC 7240), a client says how soon it needs a response.

use std::time::Duration;

use actix_web::HttpRequest;

/// Returns for how long the client of a request is willing to wait, if it says so.
pub fn preferred_wait(request: &HttpRequest) -> Option<Duration> {
    request.headers().get_all("prefer").filter_map(|value| value.to_str().ok()).find_map(wait)
}

/// Finds `wait=SECONDS` in the value of a `Prefer` header. A malformed preference is ignored (RFC
/// 7240, section 2).
fn wait(preferences: &str) -> Option<Duration> {
    preferences.split(',').find_map(|preference| {
        // A preference may have parameters after a `;`, which are ignored.
        let (name, value) = preference.split(';').next()?.split_once('=')?;
        let seconds = value.trim().trim_matches('"').parse().ok()?;
        name.trim().eq_ignore_ascii_case("wait").then(|| Duration::from_secs(seconds))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_is_found_among_other_preferences() {
        for text in ["wait=2", "respond-async, Wait = 2; x=1", "x=1, wait=\"2\", wait=3"] {
            assert_eq!(wait(text), Some(Duration::from_secs(2)), "{text}");
        }
        for text in ["", "wait", "wait=-1", "wait=soon", "await=2", "x=1; wait=2"] {
            assert_eq!(wait(text), None, "{text}");
        }
    }
}
