//! A scope restricts a client to the files and locks whose names have certain prefixes.
//!
//! The server that has authenticated the client adds the scope to each of its commands and queries,
//! and `store/scope/` enforces it. A release without scopes cannot decode such a request, so it
//! refuses the request instead of ignoring its scope.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::change::{Change, ChangeKind};
use super::command::IdempotencyKey;
use super::escape::is_control;
use super::name::{FileName, printable, truncated_name};
use super::refusal::Refusal;
use super::tokens::TokenId;

/// The maximum number of prefixes in a scope.
const MAX_PREFIXES: usize = 16;
/// The first byte of a scoped query. No unscoped query begins with this byte.
const SCOPED_QUERY: u8 = 126;

/// The part of the store that a client may use.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Scope<'a> {
    /// The prefixes in ascending order, separated by newlines. No prefix begins with another one.
    prefixes: &'a str,
    /// The ID of the client's bearer token, if the client chooses its own session IDs and
    /// idempotency keys. The store hashes those with this ID, so that one client cannot use
    /// another's.
    owner: Option<TokenId>,
}

impl<'a> Scope<'a> {
    /// The scope of a client without restrictions. Its only prefix is the empty one.
    pub(crate) const ALL: Self = Self::new("");

    /// Creates a scope from the text that [`Scope::join`] returned.
    pub const fn new(prefixes: &'a str) -> Self {
        Self { prefixes, owner: None }
    }

    /// Validates `prefixes`, and joins them into the text that [`Scope::new`] takes.
    ///
    /// # Errors
    /// If there are too many prefixes, or if no file name can begin with one of them.
    pub fn join(mut prefixes: Vec<String>) -> Result<String, String> {
        if prefixes.len() > MAX_PREFIXES {
            return Err(format!("a token can have at most {MAX_PREFIXES} prefixes"));
        }

        // A trailing `*` looks like a wildcard, and `a/,b/` like a list of prefixes. Neither is
        // supported, so reject them instead of taking them literally.
        let is_invalid = |prefix: &&String| {
            prefix.is_empty()
                || prefix.contains(is_control)
                || prefix.ends_with('*')
                || prefix.contains("/,")
                // A prefix need not be a valid name itself (`app/`), but must be able to begin one.
                || FileName::extended(&format!("{prefix}x")).is_err()
        };
        if let Some(prefix) = prefixes.iter().find(is_invalid) {
            return Err(format!(
                "`{}` is not a valid prefix: give the beginning of one file name, such as `app/`, \
                 without a leading `/` or a wildcard, and repeat --prefix for more",
                printable(prefix)
            ));
        }

        prefixes.sort();
        // Drop each prefix that a shorter one already covers.
        prefixes.dedup_by(|longer, shorter| longer.starts_with(&**shorter));
        Ok(prefixes.join("\n"))
    }

    /// Gives the bearer token `owner` its own namespace of sessions and idempotency keys. Session
    /// IDs and keys are easy to guess, so a client could otherwise read or forge the stored
    /// responses of another client.
    #[must_use]
    pub fn with_owner(self, owner: TokenId) -> Self {
        Self { owner: Some(owner), ..self }
    }

    /// Returns the prefixes in ascending order.
    pub fn prefixes(self) -> impl Iterator<Item = &'a str> {
        self.prefixes.split('\n')
    }

    /// Returns whether this name is in the scope. If so, all names that begin with it are too.
    pub fn covers(self, name: &str) -> bool {
        self.prefixes.is_empty() || self.prefixes().any(|prefix| name.starts_with(prefix))
    }

    /// Returns whether a change renames a file into this scope or out of it.
    pub fn is_crossed_by(self, change: &Change) -> bool {
        let ChangeKind::Renamed { from } = &change.kind else { return false };
        self.covers(from.as_str()) != self.covers(change.name.as_str())
    }

    /// Returns `change` as a client with this scope sees it, or `None` if it is outside the scope.
    /// A rename into the scope looks like a creation, and a rename out of it like a deletion, of a
    /// file with `size` bytes.
    pub(crate) fn view(self, change: &Change, size: u64) -> Option<Change> {
        let is_inside = self.covers(change.name.as_str());
        match &change.kind {
            ChangeKind::Renamed { from } if self.is_crossed_by(change) => Some(if is_inside {
                Change { kind: ChangeKind::Created { size, replaced: None }, ..change.clone() }
            } else {
                Change { name: from.clone(), kind: ChangeKind::Deleted { size }, ..*change }
            }),
            _ => is_inside.then(|| change.clone()),
        }
    }

    /// Adds this scope to an encoded query.
    pub fn confine_query(self, query: &[u8]) -> Bytes {
        let header = postcard::to_stdvec(&(SCOPED_QUERY, self));
        [&header.expect("invariant: a scope serializes"), query].concat().into()
    }

    /// Splits an encoded query into its scope, if it has one, and the bytes of the query itself.
    pub(crate) fn of_query(query: &'a [u8]) -> (Option<Self>, &'a [u8]) {
        let scoped = query.strip_prefix(&[SCOPED_QUERY]).map(postcard::take_from_bytes);
        match scoped {
            Some(Ok((scope, rest))) => (Some(scope), rest),
            _ => (None, query),
        }
    }

    /// Fails unless the scope [covers](Self::covers) this name.
    pub(crate) fn require(self, name: &str) -> Result<(), Refusal> {
        if self.covers(name) {
            Ok(())
        } else {
            Err(self.refuse(&format!("`{}`", printable(&truncated_name(name)))))
        }
    }

    /// Checks that at least some names with this prefix are in the scope. For example, the scope
    /// `app/logs/` accepts the prefixes `app/` and `app/logs/old/`, but not `web/`.
    ///
    /// # Errors
    /// A refusal that names the prefixes of the scope.
    pub fn require_part_of(self, prefix: &str) -> Result<(), Refusal> {
        if self.prefixes().any(|own| own.starts_with(prefix)) {
            Ok(())
        } else {
            self.require(prefix)
        }
    }

    /// Returns the refusal that says that `what` is outside this scope.
    pub(crate) fn refuse(self, what: &str) -> Refusal {
        let prefixes = self.prefixes.replace('\n', "`, `");
        let detail = format!(
            "{what} is outside the token's scope, which has only the names that begin with \
             `{prefixes}`"
        );
        Refusal::Declined { code: "forbidden".to_owned(), detail }
    }

    /// Returns the ID under which the store keeps a client's session. In a scope with an owner,
    /// that ID has the highest bit set. Other session IDs are log indexes, which never have that
    /// bit set, so the two kinds cannot collide.
    pub(crate) fn session(self, id: u64) -> u64 {
        let Some(owner) = self.owner else { return id };
        owner.scramble(id) | (1 << 63)
    }

    /// Returns the idempotency key under which the store keeps the response to a client's request.
    /// In a scope with an owner, the key's client ID is hashed with the owner's token.
    pub(crate) fn key(self, key: IdempotencyKey) -> IdempotencyKey {
        let Some(owner) = self.owner else { return key };

        // The bit `ONE_SHOT` marks a client that makes only one request. Preserve that bit.
        let one_shot_bit = key.client & IdempotencyKey::ONE_SHOT;
        let scrambled = owner.scramble(key.client) & !IdempotencyKey::ONE_SHOT;
        IdempotencyKey { client: scrambled | one_shot_bit, ..key }
    }
}
