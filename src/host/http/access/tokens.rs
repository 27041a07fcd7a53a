//! Clients identify themselves with bearer tokens. This module holds the tokens that a server
//! accepts, and enforces each token's limits on requests per second and on concurrent watches.
//!
//! Tokens come from two sources, which `Tokens` merges:
//!
//! - The *token file* of this server lists the hash and the roles of each token.
//! - The *replicated tokens* are stored in the cluster's replicated state. They can also override
//!   or revoke a token of the file.
//!
//! A token with a *scope* can access only the files whose names have certain prefixes.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use easy_ext::ext;
use jangada_files::internal::{Author, MAX_ROLES_BYTES, Scope, TokenId};
use jangada_files::{BearerToken, Via};
use jangada_net::internal::lock;
use ring::digest::{SHA256, digest};
use tokio::sync::Semaphore;
use tokio::time::{Duration, Instant};

use super::roles::{Role, parse_roles, role_list};
use crate::http::worker::memory::Owner;

/// The tokens of a server, which can be replaced while it runs. Only their hashes are stored.
#[derive(Debug, Default)]
pub struct Tokens(Mutex<Sources>);

/// The two sources of tokens, and the result of merging them.
#[derive(Debug, Default)]
struct Sources {
    /// The tokens of the token file.
    file: Vec<Arc<Token>>,
    /// The tokens of the replicated state, valid and revoked, as of `replicated_index`.
    replicated: Vec<BearerToken>,
    /// The log index at which `replicated` was read.
    replicated_index: u64,
    /// Whether `replicated` is known to include every revocation. A server that is down or
    /// disconnected may miss one, and would then accept a revoked token. So this is true only if a
    /// leader has confirmed the replicated tokens, and the server has passed its readiness check
    /// ever since.
    is_current: bool,
    /// The tokens that are valid now: those of both sources, without the revoked ones.
    accepted: Vec<Arc<Token>>,
}

/// A bearer token, with its permissions and its rate limit.
#[derive(Debug)]
pub struct Token {
    /// Identifies the token in logs, and separates its idempotency keys from those of other tokens.
    pub(crate) name: String,
    roles: Vec<Role>,
    /// The text of the token's [`Scope`], or `None` if the token can access all files.
    scope: Option<String>,
    hash: Hash,
    /// The token's own limit of requests per second. With `None`, the server's default applies.
    rate: Option<u32>,
    limiter: RateLimiter,
    /// Identifies the token in the replicated state. It is derived from `hash`.
    id: TokenId,
    /// Set when the token is revoked, removed or changed, so that requests in progress can notice.
    is_withdrawn: AtomicBool,
    /// Limits the number of concurrent watches with this token. A watch is a request whose response
    /// streams the changes to files.
    pub(crate) watches: Arc<Semaphore>,
}

/// The hash of a token. Both kinds are kept as a `blake3::Hash`, which compares in constant time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Hash {
    Blake3(blake3::Hash),
    /// For tools that have no BLAKE3, such as Helm.
    Sha256(blake3::Hash),
}

/// Limits requests per second with the token-bucket algorithm, where "token" has nothing to do with
/// bearer tokens.
///
/// The bucket holds time. It fills as time passes, up to one second, and each request takes some
/// time out. At 100 requests per second, a request costs 10 ms, so a full bucket allows a burst of
/// 100 requests. The level is `None` until the first request, which finds the bucket full.
#[derive(Debug, Default)]
pub struct RateLimiter(Mutex<Option<Level>>);

/// How full the bucket of a `RateLimiter` was at the time `at`.
#[derive(Clone, Copy, Debug)]
struct Level {
    at: Instant,
    /// The remaining budget in nanoseconds. One request costs a second divided by the rate.
    left: u128,
}

const MAX_TOKENS: usize = 1000;
/// The most concurrent watches of one token. This is below the server's total limit, so that one
/// client cannot take all watches.
pub(crate) const MAX_WATCHES: usize = 192;

impl Hash {
    /// Returns the hashes of a token, one of each kind.
    fn all_of(token: &str) -> [Self; 2] {
        let sha256 = digest(&SHA256, token.as_bytes());
        let sha256 = sha256.as_ref().try_into().expect("invariant: SHA-256 has 32 bytes");
        [
            Self::Blake3(blake3::hash(token.as_bytes())),
            Self::Sha256(blake3::Hash::from_bytes(sha256)),
        ]
    }

    /// Parses a word such as `blake3:0f3a…`. Returns `None` if the word does not begin with
    /// `blake3:` or `sha256:`, and `Some(Err(_))` if its digits are invalid.
    fn parse(word: &str) -> Option<Result<Self, blake3::HexError>> {
        let (kind, digits) = word.split_once(':')?;
        let kind = match kind.to_ascii_lowercase().as_str() {
            "blake3" => Self::Blake3,
            "sha256" => Self::Sha256,
            _ => return None,
        };
        Some(blake3::Hash::from_hex(digits).map(kind))
    }
}

/// Returns the hash of a token as it is written in a token file: `blake3:`, then what `b3sum`
/// prints for the token.
pub fn hash_token(token: &str) -> String {
    format!("blake3:{}", blake3::hash(token.as_bytes()))
}

impl Tokens {
    /// Parses a token file. Each line is `NAME ROLES HASH [RATE/s]`, with commas between roles.
    /// A role `prefix=app/` limits a token to the names with that percent-encoded prefix.
    /// Empty lines are ignored, and so is everything from a word that begins with `#`.
    ///
    /// # Errors
    /// If a line is malformed, or two lines have the same name or the same token. The error says
    /// which line, and what is wrong with it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut tokens: Vec<Arc<Token>> = Vec::new();
        for (line, text) in (1..).zip(text.lines()) {
            let words = jangada_text::words(text).take_while(|word| !word.starts_with('#'));
            let words: Vec<_> = words.collect();
            if words.is_empty() {
                continue;
            }

            let line_error = |reason: String| {
                format!(
                    "line {line} of the token file: {reason}; each line must be NAME ROLES HASH \
                     [RATE/s], such as `backup read,write blake3:0f3a… 100/s`"
                )
            };
            let token = Token::parse(&words).map_err(line_error)?;
            if tokens.iter().any(|other| other.name == token.name) {
                return Err(line_error(format!("the name `{}` is already used", token.name)));
            }
            if let Some(other) = tokens.iter().find(|other| other.hash == token.hash) {
                return Err(line_error(format!(
                    "the same token is already listed as `{}`",
                    other.name
                )));
            }
            if tokens.len() == MAX_TOKENS {
                return Err(line_error(format!("there are more than {MAX_TOKENS} tokens")));
            }
            tokens.push(Arc::new(token));
        }

        Ok(Self(Mutex::new(Sources {
            accepted: tokens.clone(),
            file: tokens,
            ..Sources::default()
        })))
    }

    /// Returns whether there are no tokens, so that every client is refused.
    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.0).accepted.is_empty()
    }

    /// Replaces the tokens of the token file with those in `reloaded`, which was parsed from a
    /// newer version of the file. The replicated tokens are kept.
    pub(crate) fn replace(&self, reloaded: &Self) {
        let file = lock(&reloaded.0).file.clone();
        let sources = &mut lock(&self.0);
        sources.file = file;
        sources.combine();
    }

    /// Finds the token that a client has presented on the native port. Returns `None` unless the
    /// token has both roles `read` and `write`, which that port requires.
    pub(crate) fn find_native(&self, presented: &str) -> Option<Arc<Token>> {
        self.find(presented)
            .filter(|token| token.has_role(Role::Read) && token.has_role(Role::Write))
    }

    /// Finds the presented token. Every token is compared in constant time, so the timing reveals
    /// neither which token matches nor how closely.
    pub(crate) fn find(&self, presented: &str) -> Option<Arc<Token>> {
        let hashes = Hash::all_of(presented);
        let mut found = None;
        for token in &lock(&self.0).accepted {
            if hashes.contains(&token.hash) {
                found = Some(Arc::clone(token));
            }
        }
        found
    }
}

/// The methods of [`Tokens`] that are for the other crates, and not for programs.
#[ext(TokensExt)]
pub impl Tokens {
    /// The maximum size of a token file.
    const MAX_FILE_BYTES: u64 = 1 << 20;

    /// Sets the replicated tokens as of a log index, unless those of a later index are already set.
    fn set_replicated(&self, index: u64, tokens: &[BearerToken]) {
        let sources = &mut lock(&self.0);
        if index >= sources.replicated_index {
            sources.replicated = tokens.to_vec();
            sources.replicated_index = index;
            sources.combine();
        }
    }

    /// Returns the tokens of the file, whether they have been revoked or not.
    fn in_file(&self) -> Vec<BearerToken> {
        lock(&self.0).file.iter().map(|token| token.to_record()).collect()
    }

    /// Records whether the server is known to have missed no revocation.
    fn set_current(&self, is_current: bool) {
        lock(&self.0).is_current = is_current;
    }

    /// Returns whether the server is known to have missed no revocation. It may miss some while it
    /// is down or disconnected.
    fn is_current(&self) -> bool {
        lock(&self.0).is_current
    }
}

impl Sources {
    /// Recomputes the accepted tokens from both sources. A replicated token overrides or revokes a
    /// token of the file with the same hash.
    fn combine(&mut self) {
        let by_hash = |token: Arc<Token>| (token.hash.to_string(), token);
        let mut merged: BTreeMap<_, _> = self.file.iter().cloned().map(by_hash).collect();
        for record in &self.replicated {
            match Token::from_record(record) {
                Ok(token) if !record.is_revoked => {
                    merged.insert(record.hash.clone(), Arc::new(token))
                }
                // The record is revoked, or this server cannot parse it.
                _ => merged.remove(&record.hash),
            };
        }

        // Keep the old instance of an unchanged token, so that its limits are not reset. Mark every
        // other old token as withdrawn, for the requests that still hold it.
        for (hash, old) in self.accepted.drain(..).map(by_hash) {
            match merged.get_mut(&hash) {
                Some(new) if new.has_same_definition(&old) => *new = old,
                _ => old.is_withdrawn.store(true, Relaxed),
            }
        }
        self.accepted = merged.into_values().collect();
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Blake3(hash) => write!(f, "blake3:{hash}"),
            Self::Sha256(hash) => write!(f, "sha256:{hash}"),
        }
    }
}

impl Token {
    /// Parses and validates a token from its record in the replicated store.
    pub fn from_record(
        BearerToken { name, roles, hash, rate, .. }: &BearerToken,
    ) -> Result<Self, String> {
        Self::parse(&[name, roles, hash, &rate.map(|rate| format!("{rate}/s")).unwrap_or_default()])
    }

    /// Converts the token into a record for the replicated store.
    pub fn to_record(&self) -> BearerToken {
        let mut record = BearerToken::default();
        record.name = self.name.clone();
        record.hash = self.hash.to_string();
        record.rate = self.rate;
        record.roles = role_list(
            &self.roles,
            self.scope().into_iter().flat_map(|scope| Scope::new(scope).prefixes()),
        );
        record
    }

    /// Returns the text of the token's scope, or `None` if the token can access all files.
    pub fn scope(&self) -> Option<&str> {
        self.scope.as_deref()
    }

    /// Returns the token's scope for the native port.
    ///
    /// The cluster stores a client's responses in a *session*, to answer its retries. Native
    /// clients choose their own session IDs, so one client could use the session of another. To
    /// prevent that, `with_owner` gives this token its own namespace of sessions.
    pub(crate) fn native_scope(&self) -> Option<Scope<'_>> {
        self.scope().map(|scope| Scope::new(scope).with_owner(self.id))
    }

    /// Returns the author to record for the changes that are made with this token. `via` is the
    /// protocol that the client uses, and `address` is the client's address.
    pub fn as_author(&self, via: Via, address: Option<IpAddr>) -> Author<'_> {
        Author::new(via, &self.name, address).with_token(self.id)
    }

    /// Returns whether the token has been revoked, removed or changed since it was looked up.
    pub fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.load(Relaxed)
    }

    /// Parses the words of one line of a token file: `NAME ROLES HASH [RATE/s]`.
    fn parse(words: &[&str]) -> Result<Self, String> {
        let [name, rest @ ..] = words else { return Err("it is empty".to_owned()) };
        if rest.len() < 2 {
            return Err(format!("it has {} words", words.len()));
        }

        // The roles and the rate may contain spaces, so find the hash, which separates them.
        let hash = rest.iter().enumerate().find_map(|(at, word)| Some((at, Hash::parse(word)?)));
        let (at, hash) = hash.ok_or("the hash must begin with `blake3:` or `sha256:`")?;
        let roles = rest[..at].join(" ");
        let rate = rest[at + 1..].join(" ");

        let (roles, prefixes) = parse_roles(&roles)?;
        if role_list(&roles, prefixes.iter().map(String::as_str)).len() > MAX_ROLES_BYTES {
            return Err(format!("its roles and prefixes have more than {MAX_ROLES_BYTES} bytes"));
        }
        let scope = (!prefixes.is_empty()).then(|| Scope::join(prefixes)).transpose()?;

        let hash = hash.map_err(|error| format!("the hash is invalid: {error}"))?;
        if Hash::all_of("").contains(&hash) {
            return Err("the hash is that of an empty token".to_owned());
        }

        let rate = match rate.as_str() {
            "" => None,
            rate => Some(Self::parse_rate(rate).ok_or_else(|| format!("`{rate}` is not a rate"))?),
        };

        Ok(Self {
            name: (*name).to_owned(),
            roles,
            scope,
            hash,
            rate,
            limiter: RateLimiter::default(),
            id: TokenId::of(&hash.to_string()),
            is_withdrawn: AtomicBool::new(false),
            watches: Arc::new(Semaphore::new(MAX_WATCHES)),
        })
    }

    /// Parses a rate such as `100/s`. Returns `None` if the rate is malformed or zero.
    fn parse_rate(text: &str) -> Option<u32> {
        let (number, unit) = text.split_once('/')?;
        let number: u32 = number.trim().parse().ok()?;
        let is_valid = number > 0 && unit.trim().eq_ignore_ascii_case("s");
        is_valid.then_some(number)
    }

    /// Returns the client whose memory quota is charged for the body of a request. Each token has
    /// its own quota, and all requests without a token share one.
    pub fn owner_of_request(token: Option<&Self>) -> Owner {
        token.map_or(Owner::WithoutToken, |token| Owner::token(&token.name))
    }

    /// Returns whether both tokens have the same hash, name, roles, scope and rate.
    fn has_same_definition(&self, other: &Self) -> bool {
        (self.hash, &self.name, &self.roles, &self.scope, self.rate)
            == (other.hash, &other.name, &other.roles, &other.scope, other.rate)
    }

    /// Returns whether the token has this role. `Read` includes `Metrics`.
    pub(crate) fn has_role(&self, role: Role) -> bool {
        self.roles.contains(&role) || (role == Role::Metrics && self.has_role(Role::Read))
    }

    /// Counts a request, and returns `false` if it exceeds the rate limit. `default_rate` applies
    /// to a token without a limit of its own.
    pub(crate) fn try_acquire(&self, default_rate: Option<u32>, now: Instant) -> bool {
        self.rate.or(default_rate).is_none_or(|rate| self.limiter.try_acquire(rate, now))
    }
}

impl RateLimiter {
    /// Counts a request. Returns `false` if it exceeds `rate` requests per second.
    pub fn try_acquire(&self, rate: u32, now: Instant) -> bool {
        let capacity = Duration::from_secs(1).as_nanos();
        let cost = capacity / u128::from(rate.max(1));

        // Refill the bucket for the time since the last request.
        let mut level = lock(&self.0);
        let before = level.unwrap_or(Level { at: now, left: capacity });
        let gained = now.saturating_duration_since(before.at).as_nanos();
        let mut left = (before.left + gained).min(capacity);

        let is_allowed = left >= cost;
        if is_allowed {
            left -= cost;
        }
        *level = Some(Level { at: now.max(before.at), left });
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(name: &str, roles: &str, token: &str) -> String {
        format!("{name} {roles} {}", hash_token(token))
    }

    #[test]
    fn parse_error_names_the_line_and_the_reason() {
        let good = line("a", "read", "x");
        let cases = [
            ("a read".to_owned(), "2 words"),
            (line("a", "reed", "x"), "`reed` is not a role"),
            (line("a", "prefix=a/", "x"), "it has no roles"),
            (line("a", "read,admin,prefix=a/", "x"), "can have only `read` and `write`"),
            (line("a", "read,prefix=", "x"), "`` is not a valid prefix"),
            (line("a", "read,prefix=/a", "x"), "without a leading `/`"),
            (line("a", "read,prefix=a/*", "x"), "or a wildcard"),
            (line("a", "read,prefix=a%0Ab", "x"), "is not a valid prefix"),
            (line("a", "read,prefix=100%", "x"), "write `%` as `%25`"),
            (line("a", &format!("read{}", ",prefix=a".repeat(17)), "x"), "at most 16 prefixes"),
            (line("a", &format!("read,prefix={}", "a".repeat(1013)), "x"), "more than 1024 bytes"),
            ("a read x".to_owned(), "must begin with `blake3:`"),
            ("a read blake3:12".to_owned(), "the hash"),
            // `printf %s "$TOKEN" | b3sum`, without a TOKEN.
            (line("a", "read,write", ""), "an empty token"),
            (format!("{good} fast"), "`fast` is not a rate"),
            (format!("{good} 0/s"), "`0/s` is not a rate"),
            (format!("{good} 1/s more"), "`1/s more` is not a rate"),
            (format!("{good}\n{}", line("a", "read", "y")), "the name `a` is already used"),
            (format!("{good}\n{}", line("b", "read", "x")), "already listed as `a`"),
        ];
        for (text, reason) in cases {
            let error = Tokens::parse(&text).unwrap_err();
            let line = format!("line {} of the token file: ", text.lines().count());
            assert!(error.starts_with(&line) && error.contains(reason), "{error}");
        }
    }

    #[test]
    fn a_line_is_read_as_people_write_it() {
        let parse = |text: String| Tokens::parse(&text).unwrap().find("x").unwrap();
        let clean = parse(line("a", "read,write", "x") + " 5/s");
        let hash = hash_token("x").to_uppercase();
        assert!(
            parse(format!("\u{feff}a\u{a0}Read, WRITE\t{hash} 5 / s # Ada's"))
                .has_same_definition(&clean)
        );
    }

    #[test]
    fn a_scope_survives_its_record_and_a_changed_one_withdraws_the_token() {
        let file = |roles| Tokens::parse(&line("a", roles, "x")).unwrap();
        let tokens = file("Prefix = b/c, read, prefix=A%2Cadmin%20é/, prefix=b/");
        let token = tokens.find("x").unwrap();
        let roles = "read,prefix=A%2Cadmin%20%C3%A9/,prefix=b/";
        assert_eq!((token.scope(), &*token.to_record().roles), (Some("A,admin é/\nb/"), roles));
        assert!(Token::from_record(&token.to_record()).unwrap().has_same_definition(&token));
        tokens.replace(&file("read,prefix=b/"));
        assert!(token.is_withdrawn());
    }

    #[test]
    fn a_hash_may_be_one_of_sha256() {
        let digits = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        let admits = |kind, token| {
            Tokens::parse(&format!("a read,write {kind}:{digits}"))
                .unwrap()
                .find_native(token)
                .is_some()
        };
        assert!(admits("sha256", "abc") && !admits("sha256", "abd") && !admits("blake3", "abc"));
        let empty =
            "a read sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        assert!(Tokens::parse(empty).unwrap_err().contains("an empty token"));
    }

    /// Otherwise each change of the file would give every client new limits.
    #[test]
    fn an_unchanged_token_survives_a_reload() {
        let file = |roles| format!("{}\n{}", line("a", "read", "x"), line("b", roles, "y"));
        let tokens = Tokens::parse(&file("read,write")).unwrap();
        let before = tokens.find("x").unwrap();
        tokens.replace(&Tokens::parse(&file("read")).unwrap());
        assert!(
            Arc::ptr_eq(&before, &tokens.find("x").unwrap()) && tokens.find_native("y").is_none()
        );
    }

    #[test]
    fn rate_limiter_allows_one_second_of_burst() {
        let limiter = RateLimiter::default();
        let start = Instant::now();
        let taken = |from: u64, to: u64| {
            (from..to)
                .filter(|ms| limiter.try_acquire(10, start + Duration::from_millis(*ms)))
                .count()
        };
        assert_eq!(taken(0, 1), 1);
        // The bucket is full at first, and gains its whole capacity each second.
        assert_eq!(taken(1, 2000), 9 + 20 - 1);
        assert_eq!(taken(60_000, 60_001), 1);
        assert_eq!(
            (0..100).filter(|_| limiter.try_acquire(10, start + Duration::from_secs(90))).count(),
            10
        );
    }
}
