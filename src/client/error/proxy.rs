//! Explains error responses that do not come from a server, but from a proxy or a website.

use http::StatusCode;
use http::header::{HeaderMap, LOCATION, SERVER};

/// The most characters that an error quotes from a response of unknown origin.
const MAX_QUOTE: usize = 200;

/// Explains an error response that is not in jangada's format (RFC 9457 problem details): who sent
/// it, what it says, and its likely cause.
pub(crate) fn explain(status: u16, headers: &HeaderMap, body: &[u8]) -> String {
    if headers.contains_key("x-amz-request-id") {
        return format!(
            "an S3 API responded with {status}: use the server's HTTP port (3000 + ID by default)"
        );
    }

    // Quote the body only if it says more than the status line.
    let header = |name| headers.get(name).map(|it| quote(&String::from_utf8_lossy(it.as_bytes())));
    let reason = StatusCode::from_u16(status).ok().and_then(|it| it.canonical_reason());
    let status_line = format!("{status} {}", reason.unwrap_or_default());
    let who = header(SERVER).unwrap_or_else(|| "something".to_owned());
    let mut text =
        format!("{who}, which is not a jangada server, responded with {}", status_line.trim_end());
    let excerpt = summary(&String::from_utf8_lossy(body));
    if !excerpt.is_empty() && !status_line.contains(&excerpt) {
        text += &format!(" ({excerpt})");
    }

    // Add the likely cause. Statuses from 520 on are specific to Cloudflare.
    let advice = match (status, header(LOCATION)) {
        (300..=399, Some(location)) => &format!(
            "it redirects to {location}, but the client does not send its token to another \
             address; if the servers are there, change the endpoint"
        ),
        (400, _) if excerpt.contains("HTTPS") => "should the endpoint begin with `https://`?",
        (401 | 403 | 407, _) => {
            "a proxy requires its own credentials, or denies access to this client"
        }
        (404, _) => "is the path of the endpoint the one that the proxy forwards?",
        (405 | 501, _) => "a proxy must forward GET, PUT, POST and DELETE",
        (413, _) => "a proxy limits the size of uploads (in nginx, `client_max_body_size`)",
        (414 | 431, _) => "a proxy limits the length of URLs or headers",
        (429, _) => "a proxy limits the rate of requests",
        (502 | 503 | 521..=523, _) => {
            "the proxy cannot reach a server, or lost its connection to the server"
        }
        (504 | 524, _) => "the proxy timed out waiting for the server",
        _ => return text,
    };
    format!("{text}: {advice}")
}

/// Returns the title of an HTML page, or the first line of a plain text. Returns an empty string
/// for markup without a title.
fn summary(body: &str) -> String {
    let lower = body.to_ascii_lowercase();
    let title_start = lower.find("<title>").map(|start| start + "<title>".len());
    let title_end = lower.find("</title>");
    match (title_start, title_end) {
        (Some(start), Some(end)) if start <= end => quote(body[start..end].trim()),
        _ if body.trim_start().starts_with('<') => String::new(),
        _ => quote(body.trim().lines().next().unwrap_or_default()),
    }
}

/// Truncates untrusted text and escapes its control characters, for use in an error message.
fn quote(text: &str) -> String {
    jangada_files::escape_control(&text.chars().take(MAX_QUOTE).collect::<String>()).to_string()
}

#[cfg(test)]
mod tests {
    use http::header::HeaderValue;

    use super::*;

    #[test]
    fn pages_are_summarized_and_never_printed() {
        let said = |status, body: &str| explain(status, &HeaderMap::new(), body.as_bytes());
        let start = "something, which is not a jangada server, responded with";
        assert_eq!(said(418, "<html>\n<body>"), format!("{start} 418 I'm a teapot"));
        assert_eq!(said(599, "\u{1b}[2J\nmore"), format!("{start} 599 (\\u{{1b}}[2J)"));
        assert!(said(502, "<TITLE>502 Bad Gateway</TITLE>").contains("502 Bad Gateway: the proxy"));
        assert!(said(503, "no healthy upstream").contains("(no healthy upstream): the proxy"));
        assert!(said(500, &"é".repeat(9999)).len() < 3 * MAX_QUOTE);
    }

    #[test]
    fn the_sender_and_the_target_of_a_redirection_are_named() {
        let mut headers = HeaderMap::new();
        headers.insert(SERVER, HeaderValue::from_static("Caddy"));
        headers.insert(LOCATION, HeaderValue::from_static("https://a/v1/files"));
        let text = explain(308, &headers, b"");
        assert!(text.starts_with("Caddy, ") && text.contains("to https://a/v1/files,"), "{text}");
    }
}
