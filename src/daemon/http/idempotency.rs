//! The `Idempotency-Key` header, which identifies a request across retries.

use actix_web::http::header::HeaderMap;
use jangada_files::IdempotencyKey;
use uuid::Uuid;

use super::problem::{Code, Problem};

const HEADER: &str = "idempotency-key";

/// The longest key, in bytes.
const MAX_BYTES: usize = 256;

/// The client of a request, and the client's number for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RequestId {
    client: u64,
    serial: u64,
}

impl RequestId {
    /// Parses the header. It is `CLIENT:NUMBER` from a program that has a uuid and numbers its
    /// requests, or any other text that is unique to the request. Both may be quoted. Equal keys of
    /// different owners are distinct.
    pub(crate) fn parse(text: &str, owner: &str) -> Option<Self> {
        let text = text.trim();
        let inner = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
        let text = inner.unwrap_or(text);
        let fits = (1..=MAX_BYTES).contains(&text.len());
        if !fits || !text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"') {
            return None;
        }
        let numbered = text.rsplit_once(':').and_then(|(client, serial)| {
            let digits = serial.bytes().all(|byte| byte.is_ascii_digit());
            Some((Uuid::try_parse(client).ok()?, serial.parse().ok().filter(|_| digits)?))
        });
        let owner = owner.as_bytes();
        Some(match numbered {
            Some((client, serial)) => {
                let client = hash(&[b"client", owner, client.as_bytes()]);
                Self { client: client & !IdempotencyKey::ONE_SHOT, serial }
            }
            None => {
                let client = hash(&[b"request", owner, text.as_bytes()]);
                Self { client: client | IdempotencyKey::ONE_SHOT, serial: 0 }
            }
        })
    }

    /// Reads the key from the headers, if there is one.
    ///
    /// # Errors
    /// If the key is malformed, or there are several.
    pub(super) fn from_headers(headers: &HeaderMap, owner: &str) -> Result<Option<Self>, Problem> {
        let mut values = headers.get_all(HEADER);
        let (value, more) = (values.next(), values.next());
        let Some(value) = value else { return Ok(None) };
        let request_id = value.to_str().ok().and_then(|text| Self::parse(text, owner));
        match (request_id, more) {
            (Some(request_id), None) => Ok(Some(request_id)),
            _ => {
                let detail = format!(
                    "`Idempotency-Key` must be CLIENT-UUID:NUMBER or up to {MAX_BYTES} visible \
                     ASCII characters, once"
                );
                Err(Problem::new(Code::BadHeader, detail))
            }
        }
    }

    /// The key for a request with these contents. If it is reused for other contents, that is
    /// noticed.
    pub(super) fn key(self, contents: &[&[u8]]) -> IdempotencyKey {
        let Self { client, serial } = self;
        IdempotencyKey { client, serial, fingerprint: hash(contents) }
    }
}

/// Hashes parts, each with its length, so that the boundaries between them matter.
fn hash(parts: &[&[u8]]) -> u64 {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
    }
    let mut word = [0; 8];
    hasher.finalize_xof().fill(&mut word);
    u64::from_le_bytes(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: &str = "4f4c0f3a-0000-4000-8000-000000000001";

    fn parse(text: &str) -> Option<RequestId> {
        RequestId::parse(text, "")
    }

    #[test]
    fn numbered_key_has_client_and_serial() {
        let one = parse(&format!("{CLIENT}:1")).unwrap();
        let two = parse(&format!("\"{}:2\"", CLIENT.to_uppercase())).unwrap();
        assert_eq!((one.client, one.serial, two.serial), (two.client, 1, 2));
        assert!(one.client < IdempotencyKey::ONE_SHOT);
        assert_ne!(one.client, RequestId::parse(&format!("{CLIENT}:1"), "backup").unwrap().client);
    }

    #[test]
    fn unnumbered_keys_are_distinct_clients() {
        let texts = [
            "order-17".to_owned(),
            "order:17".to_owned(),
            format!("{CLIENT}:+1"),
            format!("{CLIENT}:"),
            CLIENT.to_owned(),
            format!("{CLIENT}:99999999999999999999"),
        ];
        let mut clients: Vec<_> = texts.iter().map(|text| parse(text).unwrap().client).collect();
        assert!(texts.iter().all(|text| parse(text).unwrap().serial == 0));
        assert!(clients.iter().all(|client| *client >= IdempotencyKey::ONE_SHOT));
        clients.sort_unstable();
        clients.dedup();
        assert_eq!(clients.len(), texts.len());
    }

    #[test]
    fn malformed_keys_are_rejected() {
        for text in ["", "\"\"", "a b", "é", "\"a", &"x".repeat(MAX_BYTES + 1)] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn hash_depends_on_part_boundaries() {
        assert_ne!(hash(&[b"a", b"b"]), hash(&[b"ab"]));
        assert_ne!(hash(&[b"a", b"b"]), hash(&[b"ab", b""]));
    }
}
