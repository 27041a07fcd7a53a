//! Saves access keys and tokens, and restores them on request. A backup never contains their
//! secrets. The same request also restores the store's limits, and the cluster's records of revoked
//! access.
//!
//! A restore has two steps:
//!
//! 1. `plan_credentials` compares the backup with the cluster, and predicts what the cluster will
//!    accept. It changes nothing, so a dry run can show the result.
//! 2. `apply_credentials` sends the changes, and reports what has actually changed.
//!
//! The *saved cluster*, or *origin*, is the cluster that the backup was taken from. It may or may
//! not be the cluster that is being restored.
//!
//! The secret of an access key is derived from the servers' setting `s3-secret`, so a restored key
//! works only if the servers have the same `s3-secret` as before. A token is identified by the hash
//! of its secret. It was either created through the API, or listed in the servers' *token file*.

use jangada_engine::Consistency;
use jangada_files::{AccessKey, BearerToken, FeatureLevel};

use super::{BackupSource, FailedFile, Manifest};
use crate::NewLimits;
use crate::api::{CREDENTIALS, Credentials, PREFIX_ROLE, REVOCATIONS, Revocations};
use crate::call::Client;
use crate::call::request::Request;
use crate::error::{Error, if_available};
use crate::members::ClientMembersExt;
use crate::rules::judge::needs_level;
use crate::tokens::ClientScopeExt;

/// If the name of a restored key or token is taken, the server adds a suffix to it. The plan cannot
/// know that suffix, so its predictions show this placeholder.
const RENAME_SUFFIX: &str = "-restored-XXXX";

/// What [`Client::restore_credentials`] has done.
#[derive(Debug)]
#[non_exhaustive]
pub struct RestoredCredentials {
    /// A sentence for each key, token or limit that has changed, and for each saved token that
    /// stays revoked.
    pub effects: Vec<String>,
    /// The keys and tokens that the cluster has refused.
    pub refused: Vec<FailedFile>,
}

/// What a restore does to credentials and limits.
pub(super) struct CredentialPlan {
    /// The keys and tokens from the backup that will be sent.
    saved: Credentials,
    /// The keys and tokens that the cluster has before the restore.
    before: Credentials,
    /// The limits to set, if the backup has any that differ from the defaults.
    pub(super) limits: Option<NewLimits>,
    /// The access keys and the public access that had been revoked when the backup was taken.
    saved_revocations: Revocations,
    /// The access keys and the public access that the cluster being restored has revoked.
    revocations: Revocations,
    /// What the cluster being restored can accept.
    cluster: Capabilities,
    /// Messages about changed limits, and about keys that are not sent.
    notes: Vec<String>,
    /// The prediction of [`RestoredCredentials::effects`], if the cluster refuses nothing
    /// unexpected.
    pub(super) effects: Vec<String>,
    /// Whether the backup was taken from this cluster, as shown by a key or token that is identical
    /// in the backup and the cluster.
    pub(super) is_origin: bool,
}

/// The properties of a cluster that decide whether it accepts a key or a token.
struct Capabilities {
    level: FeatureLevel,
    /// The fingerprints (short hashes) of the servers' current and previous `s3-secret`. The list
    /// is empty without an S3 port, and is `None` if the servers do not report their settings.
    secrets: Option<Vec<String>>,
    /// Whether the servers require tokens. This is assumed if they do not report their settings.
    has_authentication: bool,
    /// The hash of the token with which the restore runs.
    own_token: Option<String>,
}

impl Capabilities {
    /// Returns why the cluster would refuse `key`, or `None` if it would accept it.
    fn refusal_of_key(&self, key: &AccessKey) -> Option<String> {
        if self.level < FeatureLevel::ATTRIBUTES {
            return Some(needs_level("an access key", FeatureLevel::ATTRIBUTES).detail);
        }

        // A key works only with the `s3-secret` that it was derived from. `key.check` is a hash of
        // that secret, and a server's fingerprint ends in the first two bytes of the same hash.
        let [first, second, ..] = key.check;
        let matches_key =
            |fingerprint: &String| fingerprint.ends_with(&format!("{first:02x}{second:02x}"));
        match &self.secrets {
            Some(secrets) if secrets.is_empty() => Some(
                "give the servers an S3 port, with the settings `s3` and the old `s3-secret`"
                    .into(),
            ),
            Some(secrets) if !secrets.iter().any(matches_key) => Some(
                "give all servers the old `s3-secret`. A standalone server takes it from its \
                 archive's key, or from beside that key, if you delete `s3-secret` in its data \
                 directory and restart it"
                    .into(),
            ),
            _ => None,
        }
    }

    /// Returns why the cluster would refuse to add or revoke `token`, or `None` if it would not.
    fn refusal_of_token(&self, token: &BearerToken) -> Option<String> {
        // A scope limits a token to certain name prefixes. It is stored among the token's roles.
        let has_scope = token.roles.split(',').any(|role| role.starts_with(PREFIX_ROLE));
        if !self.has_authentication {
            Some("token authentication is off: give the servers the setting `tokens`".into())
        } else if self.level < FeatureLevel::BUCKET_SETTINGS {
            // The level that added bucket settings also added replicated tokens.
            Some(needs_level("a token", FeatureLevel::BUCKET_SETTINGS).detail)
        } else if self.level < FeatureLevel::SCOPES && has_scope && !token.is_revoked {
            Some(needs_level("a token with a scope", FeatureLevel::SCOPES).detail)
        } else if token.is_revoked && self.own_token.as_ref() == Some(&token.hash) {
            // The restore would revoke the very token that it runs with.
            Some("it is revoked in the backup, so create another token for the restore".into())
        } else {
            None
        }
    }
}

impl CredentialPlan {
    /// Removes from the plan the keys that this cluster has revoked.
    ///
    /// `is_origin` says that the backup was taken from this cluster. The cluster then once had
    /// every saved key, so a key that it lacks now counts as revoked, even without a revocation
    /// record.
    pub(super) fn keep_keys_revoked(&mut self, is_origin: bool) {
        let is_revoked = |key: &mut AccessKey| {
            self.revocations.access_keys.contains(&key.id)
                || (is_origin && self.before.keys.iter().all(|existing| existing.id != key.id))
        };
        self.notes.extend(self.saved.keys.extract_if(.., is_revoked).map(|key| {
            format!("the access key `{}` stays revoked; use --replace to restore it", key.label)
        }));
        self.predict();
    }

    /// Returns the reasons why the cluster would refuse part of the plan. There are up to three:
    /// for the first refused key, for the first refused token, and for the limits.
    pub(super) fn obstacles(&self) -> Vec<String> {
        let key_obstacle = self.saved.keys.iter().find_map(|key| {
            let why = self.cluster.refusal_of_key(key)?;
            Some(format!("the access key `{}` cannot be restored: {why}", key.label))
        });
        let token_obstacle = self.changed_tokens().find_map(|token| {
            let why = self.cluster.refusal_of_token(token)?;
            Some(format!("the token `{}` cannot be restored: {why}", token.name))
        });

        let mut obstacles: Vec<String> =
            [key_obstacle, token_obstacle].into_iter().flatten().collect();
        if self.limits.is_some() && self.cluster.level < FeatureLevel::ATTRIBUTES {
            obstacles.push(needs_level("a limit", FeatureLevel::ATTRIBUTES).detail);
        }
        obstacles
    }

    /// Returns whether the restore adds a key or a valid token.
    pub(super) fn adds_any(&self) -> bool {
        let is_new =
            |key: &AccessKey| self.before.keys.iter().all(|existing| existing.id != key.id);
        self.saved.keys.iter().any(is_new) || self.changed_tokens().any(|token| !token.is_revoked)
    }

    /// Returns the saved tokens that the cluster must add or revoke.
    fn changed_tokens(&self) -> impl Iterator<Item = &BearerToken> {
        self.saved.tokens.iter().filter(|token| {
            match self.before.tokens.iter().find(|existing| existing.hash == token.hash) {
                Some(existing) => token.is_revoked && !existing.is_revoked,
                // The cluster does not know the token, so add it if it is valid. Also record the
                // revocation of a token that came from a token file, because this cluster may be
                // given that file later. Such a token has no creation time.
                None => !token.is_revoked || token.created.is_none(),
            }
        })
    }

    /// Sets `effects`, by simulating what the cluster will do with the saved keys and tokens.
    fn predict(&mut self) {
        let before = &self.before;

        // Start with the saved keys and tokens that the cluster will accept.
        let mut after = self.saved.clone();
        after.keys.retain(|key| self.cluster.refusal_of_key(key).is_none());
        after.tokens.retain(|token| self.cluster.refusal_of_token(token).is_none());

        // A key or token is renamed if its name is taken, and a revoked token stays revoked.
        for key in &mut after.keys {
            let is_name_taken =
                before.keys.iter().any(|old| old.label == key.label && old.id != key.id);
            if is_name_taken {
                key.label += RENAME_SUFFIX;
            }
        }
        for token in &mut after.tokens {
            let is_new = before.tokens.iter().all(|old| old.hash != token.hash);
            if is_new && before.tokens.iter().any(|old| old.name == token.name && !old.is_revoked) {
                token.name += RENAME_SUFFIX;
            }
            token.is_revoked |=
                before.tokens.iter().any(|old| old.hash == token.hash && old.is_revoked);
        }

        self.effects =
            [self.notes.clone(), differences(&self.saved, &self.before, &after)].concat();
    }
}

/// Returns whether the cluster's credentials show that the backup was taken from this cluster.
///
/// A restore gives each key and each valid token a new creation time. So if the cluster has one
/// with the saved creation time, that is the original, and not a copy from an earlier restore.
fn has_original_credential(present: &Credentials, saved: &Credentials) -> bool {
    let has_original_key =
        saved.keys.iter().any(|key| key.created.is_some() && present.keys.contains(key));
    let has_original_token = saved.tokens.iter().any(|token| {
        !token.is_revoked && token.created.is_some() && present.tokens.contains(token)
    });
    has_original_key || has_original_token
}

impl Client {
    /// Reads the credentials for a backup. Returns `None` if this client may not read them, the
    /// cluster is too old, or the reads are stale.
    pub(super) async fn credentials(
        &self,
        consistency: Consistency,
    ) -> Result<Option<Credentials>, Error> {
        // Only a leader can answer this request. A backup with stale reads must work without a
        // leader.
        if consistency == Consistency::Stale {
            return Ok(None);
        }
        // `call_recent_route` fails with `needs_upgrade` if the server is too old for this path.
        // The `http_` codes stand for responses that are not in jangada's format, such as a
        // proxy's.
        match self.call_recent_route(Request::get(CREDENTIALS)).await {
            Err(error)
                if matches!(
                    error.code(),
                    "forbidden" | "needs_upgrade" | "http_403" | "http_404"
                ) =>
            {
                Ok(None)
            }
            answer => answer?.json().map(Some),
        }
    }

    /// Returns the cluster's records of revoked access. The result is empty if the cluster keeps no
    /// such records, or this client may not read them.
    pub(super) async fn revocations(&self) -> Result<Revocations, Error> {
        match if_available(self.call_recent_route(Request::get(REVOCATIONS)).await)? {
            Some(answer) => answer.json(),
            None => Ok(Revocations::default()),
        }
    }

    /// Asks the cluster for its capabilities. `present` are the credentials that it has now.
    async fn capabilities(&self, present: &Credentials) -> Result<Capabilities, Error> {
        // A server's health report, its checkup, has a fingerprint of each setting that all servers
        // must share. The value for `tokens` is `none` if the server has no token file.
        let settings = if_available(self.checkup().await)?.map(|checkup| checkup.shared_settings);
        let secrets = settings.as_ref().map(|settings| {
            let secrets = ["s3-secret", "s3-previous-secret"].map(|name| settings.get(name));
            secrets.into_iter().flatten().cloned().collect()
        });
        let token_file = settings.as_ref().and_then(|settings| settings.get("tokens"));

        // Find the token that this client uses, by the name that the server reports for it.
        let own_name = self.overview().await?.and_then(|overview| overview.token);
        let mut valid_tokens = present.tokens.iter().filter(|token| !token.is_revoked);
        let own_token = valid_tokens.find(|token| Some(&token.name) == own_name.as_ref());

        Ok(Capabilities {
            level: FeatureLevel::new(self.level().await?.level),
            secrets,
            has_authentication: token_file.is_none_or(|value| value != "none"),
            own_token: own_token.map(|token| token.hash.clone()),
        })
    }

    /// Restores the limits, access keys and tokens of a backup. This requires the role `admin`, can
    /// be repeated, and removes nothing. A key or token that the cluster remembers as revoked stays
    /// revoked. If a name is now taken, the restored key or token gets a suffix.
    ///
    /// # Errors
    /// See [`Error`]. [`Error::Conflict`] if the backup was made without the role `admin`, or is
    /// corrupted.
    pub async fn restore_credentials(
        &self,
        source: &BackupSource,
    ) -> Result<RestoredCredentials, Error> {
        let mut plan = self.plan_credentials(&source.manifest).await?;
        // Do not infer revocations from missing keys. Only a key with a revocation record stays
        // revoked.
        let is_origin = false;
        plan.keep_keys_revoked(is_origin);
        self.apply_credentials(plan).await
    }

    /// Compares the credentials and limits of a backup with those of the cluster.
    pub(super) async fn plan_credentials(
        &self,
        manifest: &Manifest,
    ) -> Result<CredentialPlan, Error> {
        if let Some(doubt) = &manifest.doubt {
            return Err(Error::Conflict(format!("nothing was restored, because {doubt}")));
        }
        let Some(saved) = manifest.credentials() else {
            let reason = "this backup has no keys and tokens, so nothing was restored. A backup \
                          includes them only if it was taken with the role `admin`, without stale \
                          reads, and by a version of jangada that saves them";
            return Err(Error::Conflict(reason.to_owned()));
        };

        // Read what the cluster has now, and describe each limit that is going to change.
        let before: Credentials =
            self.call_recent_route(Request::get(CREDENTIALS)).await?.json()?;
        let mut limit_notes = Vec::new();
        // The manifest keeps the limits among the things that a plain restore leaves out.
        let mut limits = manifest.left_out().limits;
        if limits == Some(NewLimits::default()) {
            limits = None;
        }
        if let Some(limits) = limits {
            let current = self.limits().await?;
            for (name, old, new) in [
                ("file-size", current.file_bytes, limits.file_bytes),
                ("store-size", current.store_bytes, limits.store_bytes),
                ("files", current.files, limits.files),
            ] {
                if let Some(new) = new
                    && new != old
                {
                    limit_notes.push(format!("the limit `{name}` is {new}, and was {old}"));
                }
            }
        }

        let is_origin = has_original_credential(&before, saved);

        let mut plan = CredentialPlan {
            cluster: self.capabilities(&before).await?,
            saved: saved.clone(),
            before,
            limits,
            saved_revocations: manifest.revocations().clone(),
            revocations: self.revocations().await?,
            notes: limit_notes,
            effects: Vec::new(),
            is_origin,
        };
        plan.predict();
        Ok(plan)
    }

    /// Carries out a plan: sends the revocations, then the limits, and then the keys and tokens.
    pub(super) async fn apply_credentials(
        &self,
        plan: CredentialPlan,
    ) -> Result<RestoredCredentials, Error> {
        let CredentialPlan { saved, before, limits, notes: mut effects, .. } = plan;
        // A cluster below the level `RECOVERY` cannot record revocations.
        if !plan.saved_revocations.is_empty() && plan.cluster.level >= FeatureLevel::RECOVERY {
            let request = Request::idempotent(REVOCATIONS).json(&plan.saved_revocations);
            self.call(request).await?.without_content()?;
        }
        if let Some(limits) = limits {
            self.set_limits(&limits).await?;
        }
        // `on_all_servers` sends the credentials once, and then makes every member reload its
        // tokens, so that the change takes effect everywhere.
        let refused = self.on_all_servers(self.send_credentials(saved.clone()), None).await?;

        // Read the credentials back, to report what has actually changed.
        if let Some(after) = self.credentials(Consistency::Linearizable).await? {
            effects.extend(differences(&saved, &before, &after));
        }
        Ok(RestoredCredentials { effects, refused })
    }

    /// Sends each key and token in a request of its own. Returns those that the cluster has
    /// refused.
    async fn send_credentials(
        &self,
        Credentials { keys, mut tokens }: Credentials,
    ) -> Result<Vec<FailedFile>, Error> {
        // Send revocations last: an admin token can be revoked only once another one exists.
        tokens.sort_by_key(|token| token.is_revoked);
        let keys = keys
            .into_iter()
            .map(|key| (key.label.clone(), Credentials { keys: vec![key], tokens: Vec::new() }));
        let tokens = tokens.into_iter().map(|token| {
            (token.name.clone(), Credentials { keys: Vec::new(), tokens: vec![token] })
        });

        let mut failed = Vec::new();
        for (name, body) in keys.chain(tokens) {
            match self.call_recent_route(Request::idempotent(CREDENTIALS).json(&body)).await {
                Err(error)
                    if matches!(
                        error.code(),
                        "refused" | "bad_body" | "store_full" | "needs_upgrade"
                    ) =>
                {
                    failed.push(FailedFile { name, error });
                }
                answer => answer?.without_content()?,
            }
        }
        Ok(failed)
    }
}

/// Describes what a restore of `saved` has changed between `before` and `after`, and names the
/// saved tokens that stay revoked.
fn differences(saved: &Credentials, before: &Credentials, after: &Credentials) -> Vec<String> {
    let added_keys = after.keys.iter().filter(|key| before.keys.iter().all(|old| old.id != key.id));
    let token_messages = after.tokens.iter().filter_map(|token| {
        // Returns `None` if the credentials do not include the token.
        let is_revoked_in = |credentials: &Credentials| {
            let found = credentials.tokens.iter().find(|other| other.hash == token.hash)?;
            Some(found.is_revoked)
        };
        let is_revoked_in_backup = is_revoked_in(saved)?;
        let was_revoked_before = is_revoked_in(before);
        // The three values describe the token in the backup, in the cluster before the restore
        // (`None` if it was unknown there), and in the cluster afterwards. `true` means revoked.
        let effect = match (is_revoked_in_backup, was_revoked_before, token.is_revoked) {
            (_, None, false) => "is accepted again",
            (_, Some(false), true) => "is revoked, as in the backup",
            (false, _, true) => "stays revoked",
            _ => return None,
        };
        Some(format!("the token `{}` {effect}", token.name))
    });
    added_keys
        .map(|key| format!("the access key `{}` is accepted again", key.label))
        .chain(token_messages)
        .collect()
}
