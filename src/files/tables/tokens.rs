//! The table of the HTTP API's tokens. A revoked token stays in it, so that neither a token file
//! nor a restore brings it back.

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
    revoked: BTreeSet<TokenId>,
    /// The sum of their checksums.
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

    /// Fails if a change is made with a revoked token.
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
        let valid = || self.iter().filter(|it| !it.is_revoked);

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
            None if valid().any(|other| other.name == token.name) => {
                return Err(declined(
                    "name_exists",
                    format!("there is a token named `{name}`: revoke it first"),
                ));
            }
            None => check_count("tokens", valid().count() + 1, MAX_TOKENS)?,
        }

        self.insert(BearerToken { created: now, is_revoked: false, ..token });
        Ok(())
    }

    /// Revokes a token, unless it is the last administrator token. `in_files` has the hashes of the
    /// administrator tokens from token files, which count too.
    pub(crate) fn revoke(
        &mut self,
        token: BearerToken,
        in_files: &[String],
        level: FeatureLevel,
    ) -> Result<(), Refusal> {
        // An unknown token that has a creation time comes from a backup, in which it was revoked.
        // Keeping the time allows `make_room_for_revocation` to forget the token later.
        let created = token.created.filter(|_| level >= FeatureLevel::RECOVERY);
        let known = self.tokens.get(&token.hash).cloned();
        let token = known.unwrap_or(BearerToken { created, is_revoked: false, ..token });
        if token.is_revoked {
            return Ok(());
        }
        let replicated = || self.iter().filter(|it| it.is_administrator()).map(|it| &it.hash);
        if token.is_administrator()
            && replicated().chain(in_files).all(|hash| *hash == token.hash || self.is_revoked(hash))
        {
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

    /// Forgets the oldest revoked token if there are too many, but never one from a token file.
    fn make_room_for_revocation(&mut self) -> Result<(), Refusal> {
        let revoked = || self.iter().filter(|it| it.is_revoked);
        let Err(full) = check_count("revoked tokens", revoked().count() + 1, MAX_TOKENS) else {
            return Ok(());
        };
        let oldest = revoked().filter(|it| it.created.is_some()).min_by_key(|it| it.created);
        self.remove(&oldest.ok_or(full)?.hash.clone());
        Ok(())
    }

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
