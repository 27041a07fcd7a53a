//! Removes revoked access from a restore point before it is restored into a new cluster.
//!
//! A restore point cannot know what was revoked after it was taken, but a later restore point does.
//! Each method here compares the two, and returns a description of each access that it has removed.

use jangada_files::internal::prelude::*;

use super::remote::StoreSettings;

/// Which cluster the later restore point comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LaterState {
    /// The same cluster. An access key that it no longer has was revoked.
    SameCluster,
    /// Another cluster. An access key that it lacks may never have existed there.
    Successor,
}

impl StoreSettings {
    /// Revokes the tokens that are revoked in a later state.
    pub fn revoke_tokens_as_in(&mut self, later: &Self) -> Vec<String> {
        let mut revoked = Vec::new();
        for token in later.credentials.tokens.iter().filter(|token| token.is_revoked) {
            match self.credentials.tokens.iter_mut().find(|own| own.hash == token.hash) {
                Some(own) if own.is_revoked => {}
                Some(own) => {
                    own.is_revoked = true;
                    revoked.push(format!("the token `{}`", own.name));
                }
                // Record the revocation anyway: the new cluster may have this token in its token
                // file.
                None => self.credentials.tokens.push(token.clone()),
            }
        }
        revoked
    }

    /// Leaves out the access keys that are revoked in a later state.
    pub fn revoke_keys_as_in(&mut self, later: &Self, whose: LaterState) -> Vec<String> {
        let has_all_keys = whose == LaterState::SameCluster && later.is_complete;
        let is_revoked = |id: &String| {
            later.revocations.access_keys.contains(id)
                || (has_all_keys && later.credentials.keys.iter().all(|key| key.id != *id))
        };

        let mut revoked = Vec::new();
        for key in self.credentials.keys.extract_if(.., |key| is_revoked(&key.id)) {
            revoked.push(format!("the access key `{}`", key.label));
            self.revocations.access_keys.push(key.id);
        }
        revoked
    }

    /// Removes the public access that was explicitly removed in a later state. A bucket that was
    /// only deleted keeps its public access, because the restore may be meant to undo the deletion.
    pub fn limit_public_access_as_in(&mut self, later: &Self, whose: LaterState) -> Vec<String> {
        let private = Default::default();
        let mut revoked = Vec::new();
        for (name, own) in &mut self.buckets {
            let limit = match later.buckets.get(name) {
                Some(it) if whose == LaterState::SameCluster || it.was_made_private() => it,
                _ if later.revocations.buckets.contains(name) => &private,
                _ => continue,
            };
            if own.grants_more_than(limit)
                && let Ok(limited) = own.clone().changed(own.limit_access_to(limit))
            {
                *own = limited;
                revoked.push(format!("public access to `{name}`"));
            }
        }
        revoked
    }
}
