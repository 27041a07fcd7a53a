//! The table of the HTTP API's tokens. A revoked token stays in it, so that neither a token file
//! nor a restore brings it back.
//!
//! A *token file* is a local file of a server that lists further tokens. Those tokens are not
//! replicated, and enter this table when they are revoked.

use std::collections::{BTreeMap, BTreeSet};

use super::attributes::encode;
use super::stamp::Stamp;
use crate::content::checksum;
use crate::protocol::level::FeatureLevel;
use crate::protocol::limits::check_count;
use crate::protocol::name::printable;
use crate::protocol::refusal::Refusal;
use crate::protocol::timestamp::Timestamp;
use crate::protocol::tokens::{BearerToken, TokenId};

/// The maximum number of valid tokens. The same limit applies separately to revoked tokens.
const MAX_TOKENS: usize = 1000;

/// The tokens by their hashes.
#[derive(Debug, Default)]
pub(crate) struct Tokens {
    tokens: BTreeMap<String, BearerToken>,
    /// The IDs of the revoked tokens in `tokens`. A log entry identifies its author's token by ID.
    revoked: BTreeSet<TokenId>,
    /// The sum of the checksums of all tokens.
    checksum: u64,
}

impl Tokens {
    pub(crate) fn checksum(&self) -> u64 {
        self.checksum
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &BearerToken> {
        self.tokens.values()
    }

    pub(crate) fn is_revoked(&self, hash: &str) -> bool {
        self.tokens.get(hash).is_some_and(|token| token.is_revoked)
    }

    /// Fails if the author in `stamp`, who is making a change, has used a revoked token.
    pub(crate) fn check(&self, stamp: Option<&Stamp>) -> Result<(), Refusal> {
        if !self.revoked.is_empty()
            && let Some(token) = stamp.and_then(|stamp| stamp.author()?.token)
            && self.revoked.contains(&token)
        {
            return Err(declined("unauthorized", "the token has been revoked".to_owned()));
        }
        Ok(())
    }

    /// Adds a token. Adding it again changes nothing.
    pub(crate) fn add(
        &mut self,
        token: BearerToken,
        now: Option<Timestamp>,
    ) -> Result<(), Refusal> {
        let name = printable(&token.name);
        let valid_tokens = || self.iter().filter(|other| !other.is_revoked);

        match self.tokens.get(&token.hash) {
            Some(known) if known.is_revoked => {
                return Err(declined("refused", format!("the token `{name}` has been revoked")));
            }
            Some(known) if (&known.name, &known.roles) == (&token.name, &token.roles) => {
                return Ok(());
            }
            Some(known) => {
                return Err(declined(
                    "refused",
                    format!("the token `{}` has this hash", printable(&known.name)),
                ));
            }
            None if valid_tokens().any(|other| other.name == token.name) => {
                return Err(declined(
                    "name_exists",
                    format!("there is a token named `{name}`: revoke it first"),
                ));
            }
            None => check_count("tokens", valid_tokens().count() + 1, MAX_TOKENS)?,
        }

        self.insert(BearerToken { created: now, is_revoked: false, ..token });
        Ok(())
    }

    /// Revokes a token, which need not be in the table yet. Fails if no other administrator token
    /// would remain, either in this table or in a token file. `in_files` has the hashes of the
    /// administrator tokens in token files.
    pub(crate) fn revoke(
        &mut self,
        token: BearerToken,
        in_files: &[String],
        level: FeatureLevel,
    ) -> Result<(), Refusal> {
        // A token that is not in the table has one of two origins:
        //
        // - It is listed in a token file, and has no creation time.
        // - It comes from a backup, in which it was revoked, and has a creation time.
        //
        // Keep that time, from the feature level `RECOVERY` on. Without it, the token would look
        // like one from a token file, and `make_room_for_revocation` could never forget it.
        let created = if level >= FeatureLevel::RECOVERY { token.created } else { None };
        let known = self.tokens.get(&token.hash).cloned();
        let token = known.unwrap_or(BearerToken { created, is_revoked: false, ..token });
        if token.is_revoked {
            return Ok(());
        }

        if token.is_administrator() && !self.has_other_administrator(&token.hash, in_files) {
            let name = printable(&token.name);
            return Err(declined(
                "refused",
                format!(
                    "`{name}` is the last token with the role `admin`: create another one first"
                ),
            ));
        }

        self.make_room_for_revocation()?;
        self.insert(BearerToken { is_revoked: true, ..token });
        Ok(())
    }

    /// Returns whether a valid administrator token exists besides the token with this hash.
    /// `in_files` has the hashes of the administrator tokens in token files.
    fn has_other_administrator(&self, hash: &str, in_files: &[String]) -> bool {
        let in_table =
            self.iter().filter(|token| token.is_administrator()).map(|token| &token.hash);
        in_table.chain(in_files).any(|other| other.as_str() != hash && !self.is_revoked(other))
    }

    /// Forgets the oldest revoked token if the number of revoked tokens is at its limit.
    ///
    /// A token from a token file, which has no creation time, is never forgotten, because the file
    /// would make it valid again. Fails if all revoked tokens are of that kind.
    fn make_room_for_revocation(&mut self) -> Result<(), Refusal> {
        let revoked = || self.iter().filter(|it| it.is_revoked);
        let Err(table_full) = check_count("revoked tokens", revoked().count() + 1, MAX_TOKENS)
        else {
            return Ok(());
        };

        let forgettable = revoked().filter(|token| token.created.is_some());
        let oldest = forgettable.min_by_key(|token| token.created).ok_or(table_full)?;
        let hash = oldest.hash.clone();
        self.remove(&hash);
        Ok(())
    }

    /// Adds or replaces a token without any checks.
    pub(crate) fn insert(&mut self, token: BearerToken) {
        self.remove(&token.hash);
        self.checksum = self.checksum.wrapping_add(checksum::of(&encode(&token)));
        if token.is_revoked {
            self.revoked.insert(TokenId::of(&token.hash));
        }
        self.tokens.insert(token.hash.clone(), token);
    }

    fn remove(&mut self, hash: &str) {
        if let Some(token) = self.tokens.remove(hash) {
            self.revoked.remove(&TokenId::of(hash));
            self.checksum = self.checksum.wrapping_sub(checksum::of(&encode(&token)));
        }
    }
}

/// Returns a refusal with an error code of the HTTP API, the only API that manages tokens.
pub(crate) fn declined(code: &str, detail: String) -> Refusal {
    Refusal::Declined { code: code.to_owned(), detail }
}
