//! The header `Idempotency-Key` identifies a request across its retries. This module turns the
//! header into the store's `IdempotencyKey`. That key includes a *fingerprint*, a hash of the
//! request, with which the store detects that a key is reused for a different request.
//!
//! Keys are stored in logs and snapshots, so the text that is hashed for a fingerprint is a
//! persistent format. If it changed, a retry across an upgrade would be refused as a reused key.
//! The text looks like `Debug` output, but the `encode_*` functions write it explicitly, so that
//! types and fields can be renamed.
//!
//! There is one exception: names are quoted with the standard library's `Debug`. It escapes every
//! character that is unassigned in the compiler's version of Unicode. If a newer compiler knows
//! such a character, the fingerprint of a name that contains it changes.

use actix_web::HttpRequest;
use actix_web::http::header::{HeaderMap, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use jangada_client::internal::api::Version;
use jangada_files::{BatchPart, Command, IdempotencyKey, LockToken};
use jangada_host::internal::{Code, Problem, Versions, percent_decode};
use uuid::Uuid;

use super::preconditions::Preconditions;

const HEADER: &str = "idempotency-key";

/// The longest key, in bytes.
const MAX_BYTES: usize = 256;

/// A parsed `Idempotency-Key`: a hash that identifies the client, and the client's serial number
/// for the request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RequestId {
    client: u64,
    serial: u64,
    /// The fencing token from `If-Lock`, if the request has one.
    fence: Option<LockToken>,
}

impl RequestId {
    /// Parses the value of the header, which may be quoted. Returns `None` if it is malformed.
    ///
    /// The value is either `CLIENT:NUMBER`, from a program that has a UUID and numbers its
    /// requests, or any other text that is unique to the request.
    ///
    /// `owner` identifies the sender's bearer token. It is hashed into the client ID, so that two
    /// senders who happen to choose the same key do not get each other's answers.
    pub(crate) fn parse(text: &str, owner: &str) -> Option<Self> {
        let text = text.trim();
        let unquoted = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
        let text = unquoted.unwrap_or(text);
        let has_valid_length = (1..=MAX_BYTES).contains(&text.len());
        if !has_valid_length || !text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"') {
            return None;
        }

        // Try the form `CLIENT:NUMBER`. Check the digits explicitly, because `str::parse` would
        // accept a leading `+`.
        let numbered = text.rsplit_once(':').and_then(|(client, serial)| {
            if !serial.bytes().all(|byte| byte.is_ascii_digit()) {
                return None;
            }
            Some((Uuid::try_parse(client).ok()?, serial.parse().ok()?))
        });

        // Any other text counts as a one-shot client, which makes only this request. The bit
        // `ONE_SHOT` in the ID makes the store keep such clients apart, so that they do not evict
        // the other clients.
        let owner = owner.as_bytes();
        Some(match numbered {
            Some((client, serial)) => {
                let client = hash(&[b"client", owner, client.as_bytes()]);
                Self { client: client & !IdempotencyKey::ONE_SHOT, serial, fence: None }
            }
            None => {
                let client = hash(&[b"request", owner, text.as_bytes()]);
                Self { client: client | IdempotencyKey::ONE_SHOT, serial: 0, fence: None }
            }
        })
    }

    /// Reads the key from the headers, if there is one.
    ///
    /// # Errors
    /// If the key is malformed, or there are several.
    pub(crate) fn from_headers(headers: &HeaderMap, owner: &str) -> Result<Option<Self>, Problem> {
        let mut values = headers.get_all(HEADER);
        let value = values.next();
        let second_value = values.next();
        let Some(value) = value else { return Ok(None) };
        let request_id = value.to_str().ok().and_then(|text| Self::parse(text, owner));
        match (request_id, second_value) {
            (Some(request_id), None) => Ok(Some(request_id)),
            _ => {
                let detail = format!(
                    "`Idempotency-Key` must be sent only once, as CLIENT-UUID:NUMBER or as up to \
                     {MAX_BYTES} visible ASCII characters"
                );
                Err(Problem::new(Code::BadHeader, detail))
            }
        }
    }

    /// Adds the request's fencing token, so that the token becomes part of the fingerprint.
    pub(crate) fn fenced_by(self, fence: Option<LockToken>) -> Self {
        Self { fence, ..self }
    }

    /// Returns the key for the first command of a request for the lock with this UUID.
    ///
    /// A request that waits for a lock sends several commands, but its header provides only one
    /// serial number. So the request gets a client ID of its own, derived from the UUID, and
    /// numbers its commands from 0.
    pub(crate) fn key_for_lock(self, uuid: Uuid) -> IdempotencyKey {
        let client = hash(&[b"lock", uuid.as_bytes()]) | IdempotencyKey::ONE_SHOT;
        Self { client, serial: 0, ..self }.key(&[])
    }

    /// Returns the idempotency key for a request that creates an S3 access key with this label.
    pub(crate) fn key_for_access_key(self, label: &str) -> IdempotencyKey {
        self.key(&[encode_access_key(label).as_bytes()])
    }

    /// Derives the UUID of a lock's file from the request. A retry recognizes the lock of an
    /// earlier attempt by this UUID, even after the cluster has forgotten the idempotency key.
    pub(crate) fn uuid_for_lock(self, name: &str, value: &[u8]) -> Uuid {
        let client = self.client.to_le_bytes();
        let serial = self.serial.to_le_bytes();
        let half = |which: &[u8]| hash(&[which, &client, &serial, name.as_bytes(), value]);
        let bits = Uuid::from_u64_pair(half(b"high"), half(b"low"));
        uuid::Builder::from_random_bytes(bits.into_bytes()).into_uuid()
    }

    /// Returns the key for a put or an append whose content has the hash `content`.
    ///
    /// `create` is the name of the new file and whether it may replace another, or `None` for an
    /// append. `attributes` are the file's attributes as query parameters.
    ///
    /// `Content-Type` and date preconditions are not part of any fingerprint. Older servers ignore
    /// them, and a retry must get the same fingerprint at every server.
    pub(crate) fn key_for_content(
        self,
        file: &str,
        create: Option<&(String, bool)>,
        conditions: &Preconditions,
        content: blake3::Hash,
        attributes: &[(String, String)],
    ) -> IdempotencyKey {
        let create = encode_option(create, |(name, replace)| format!("({name:?}, {replace})"));
        let Preconditions { if_match, if_none_match, .. } = conditions;
        let [if_match, if_none_match] = [if_match, if_none_match].map(|versions| {
            encode_option(versions.as_ref(), |versions| match versions {
                Versions::Any => "Any".to_owned(),
                Versions::These(versions) => format!("These({})", encode_versions(versions)),
            })
        });
        let change = format!(
            "({file:?}, {create}, \
             Preconditions {{ if_match: {if_match}, if_none_match: {if_none_match} }})"
        );
        let mut parts = vec![change.as_bytes(), content.as_bytes()];
        parts.extend(
            attributes.iter().flat_map(|(name, value)| [name, value].map(String::as_bytes)),
        );
        self.key(&parts)
    }

    /// Returns a key whose fingerprint covers the method, path, query, ETag preconditions and
    /// `body` (or a hash of the body). The requests of feature level 3 and above use this key.
    pub(crate) fn key_for_request(self, request: &HttpRequest, body: &[u8]) -> IdempotencyKey {
        let lines = |name| request.headers().get_all(name).map(HeaderValue::as_bytes);
        let [if_match, if_none_match] =
            [IF_MATCH, IF_NONE_MATCH].map(|name| lines(name).collect::<Vec<_>>().concat());
        // Decode the path, because proxies differ in which characters they percent-encode.
        let path = percent_decode(request.uri().path()).unwrap_or_default();
        let target = [request.method().as_str(), &path, request.query_string()].map(str::as_bytes);
        self.key(&[&target[..], &[&if_match[..], &if_none_match[..], body]].concat())
    }

    /// Returns a key whose fingerprint covers `command`. Returns `None` unless the command deletes
    /// or renames files, releases a lock, or adds or revokes an access key.
    pub(crate) fn key_for_command(self, command: &Command) -> Option<IdempotencyKey> {
        Some(self.key(&[encode_command(command)?.as_bytes()]))
    }

    /// Returns the key whose fingerprint covers `contents` and the fencing token, if there is one.
    fn key(self, contents: &[&[u8]]) -> IdempotencyKey {
        let Self { client, serial, fence } = self;
        let fingerprint = match fence {
            None => hash(contents),
            Some(token) => hash(&[contents, &[token.to_string().as_bytes()]].concat()),
        };
        IdempotencyKey { client, serial, fingerprint }
    }
}

/// Returns the text that is hashed for a command's fingerprint, or `None` if the command has no
/// such text.
fn encode_command(command: &Command) -> Option<String> {
    Some(match command {
        Command::Delete { file } => format!("Delete {{ file: {file:?} }}"),
        Command::Rename { file, name } => format!("Rename {{ file: {file:?}, name: {name:?} }}"),
        Command::Move { file, name, .. } => format!("Move {{ file: {file:?}, name: {name:?} }}"),
        // `When` carries a date precondition, which is not part of any fingerprint.
        Command::When { command, .. } => encode_command(command)?,
        Command::RenameFolder { folder, name } => {
            format!("RenameFolder {{ folder: {folder:?}, name: {name:?} }}")
        }
        Command::Release { token } => format!("Release {{ token: {token} }}"),
        Command::PutAccessKey { key, .. } => encode_access_key(&key.label),
        Command::RevokeAccessKey { id } => format!("RevokeAccessKey {{ id: {id:?} }}"),
        Command::IfVersion { file, versions, is, command } => format!(
            "IfVersion {{ file: {file:?}, versions: {}, is: {is}, command: {} }}",
            encode_versions(versions),
            encode_command(command)?
        ),
        Command::Batch { parts } => {
            let parts = parts.iter().map(|BatchPart { command, bytes }| {
                let command = encode_command(command)?;
                Some(format!("BatchPart {{ command: {command}, bytes: {bytes} }}"))
            });
            format!("Batch {{ parts: [{}] }}", parts.collect::<Option<Vec<_>>>()?.join(", "))
        }
        _ => return None,
    })
}

fn encode_access_key(label: &str) -> String {
    format!("PutAccessKey {{ label: {label:?} }}")
}

fn encode_versions(versions: &[Version]) -> String {
    let encode = |(uuid, revision): &Version| format!("({}, {revision})", uuid.hyphenated());
    format!("[{}]", versions.iter().map(encode).collect::<Vec<_>>().join(", "))
}

fn encode_option<T>(option: Option<T>, encode: impl FnOnce(T) -> String) -> String {
    option.map_or_else(|| "None".to_owned(), |value| format!("Some({})", encode(value)))
}

/// Hashes a list of byte strings. Each string is preceded by its length, so that `["a", "b"]` and
/// `["ab"]` have different hashes.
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
