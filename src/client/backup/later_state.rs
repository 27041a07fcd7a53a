//! Removes revoked access from a restore point before it is restored into a new cluster.
//!
//! A *restore point* is a snapshot of a cluster in its archive. It cannot know what was revoked
//! after it was taken, but a later restore point does.
//!
//! Each method here edits `self`, the settings of the restore point that is being restored, to
//! match the revocations in `later`, the settings of a later restore point. It returns a phrase for
//! each access that it has removed, such as "public access to `photos`", to show to the user.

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
    /// Revokes the tokens that are revoked in `later`. Returns a phrase for each token that was
    /// valid.
    pub fn revoke_tokens_as_in(&mut self, later: &Self) -> Vec<String> {
        let mut revoked = Vec::new();
        for token in later.credentials.tokens.iter().filter(|token| token.is_revoked) {
            match self.credentials.tokens.iter_mut().find(|saved| saved.hash == token.hash) {
                Some(saved) if saved.is_revoked => {}
                Some(saved) => {
                    saved.is_revoked = true;
                    revoked.push(format!("the token `{}`", saved.name));
                }
                // This restore point does not know the token. Record the revocation anyway, because
                // the new cluster may have the token in its token file.
                None => self.credentials.tokens.push(token.clone()),
            }
        }
        revoked
    }

    /// Removes the access keys that are revoked in `later`, and records their revocation. Returns a
    /// phrase for each removed key.
    pub fn revoke_keys_as_in(&mut self, later: &Self, later_origin: LaterState) -> Vec<String> {
        // A key that `later` merely lacks counts as revoked only if `later` comes from the same
        // cluster, and none of its settings were lost.
        let missing_means_revoked = later_origin == LaterState::SameCluster && later.is_complete;
        let is_revoked = |id: &String| {
            later.revocations.access_keys.contains(id)
                || (missing_means_revoked && later.credentials.keys.iter().all(|key| key.id != *id))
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
    /// Returns a phrase for each bucket that has lost public access.
    pub fn limit_public_access_as_in(
        &mut self,
        later: &Self,
        later_origin: LaterState,
    ) -> Vec<String> {
        let is_same_cluster = later_origin == LaterState::SameCluster;
        let private = Default::default();
        let mut revoked = Vec::new();
        for (name, saved) in &mut self.buckets {
            // `limit` is the most public access that the bucket may keep.
            let limit = match later.buckets.get(name) {
                // The later settings of the same cluster always count. Another cluster's settings
                // count only if somebody explicitly made the bucket private there.
                Some(settings) if is_same_cluster || settings.was_made_private() => settings,
                // The bucket was made private, but its settings no longer say so, for example
                // because it was deleted afterwards.
                _ if later.revocations.buckets.contains(name) => &private,
                _ => continue,
            };
            // `limit_access_to` builds the change that keeps only the access which both sides
            // grant, and `changed` applies that change.
            if saved.grants_more_than(limit)
                && let Ok(limited) = saved.clone().changed(saved.limit_access_to(limit))
            {
                *saved = limited;
                revoked.push(format!("public access to `{name}`"));
            }
        }
        revoked
    }
}
