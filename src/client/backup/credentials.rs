//! Saves access keys and tokens, and restores them on request. A backup never contains their
//! secrets.

use jangada_engine::Consistency;
use jangada_files::AccessKey;

use super::{BackupSource, FailedFile, Manifest};
use crate::NewLimits;
use crate::api::{CREDENTIALS, Credentials};
use crate::call::Client;
use crate::call::request::Request;
use crate::error::Error;
use crate::members::ClientMembersExt;

/// Stands for what a server adds to the name of a restored key or token, if that name is taken.
const RENAMED: &str = "-restored-XXXX";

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
    /// The keys and tokens to send, and those that the cluster has.
    saved: Credentials,
    before: Credentials,
    pub(super) limits: Option<NewLimits>,
    /// The fingerprints of the servers' current and previous `s3-secret`, if they report any.
    secrets: Vec<String>,
    /// The sentences about limits, and about keys that are not sent.
    notes: Vec<String>,
    /// What [`RestoredCredentials::effects`] is going to say, unless the cluster refuses something.
    pub(super) effects: Vec<String>,
    /// Whether the cluster has one of the very keys or tokens.
    pub(super) is_origin: bool,
}

impl CredentialPlan {
    /// Leaves out the keys that the cluster lacks. The caller knows that it is the saved cluster, so it
    /// has revoked them.
    pub(super) fn keep_keys_revoked(&mut self) {
        let is_revoked = |key: &mut AccessKey| self.before.keys.iter().all(|it| it.id != key.id);
        self.notes.extend(self.saved.keys.extract_if(.., is_revoked).map(|key| {
            format!("the access key `{}` stays revoked; use --replace to restore it", key.label)
        }));
        self.predict();
    }

    /// Says why the cluster is going to refuse a saved key, if it is.
    pub(super) fn obstacle(&self) -> Option<String> {
        let name = &self.saved.keys.iter().find(|it| !self.fits_secret(it))?.label;
        Some(format!(
            "the access key `{name}` cannot be restored: give all servers the old `s3-secret`. A \
             standalone server takes it from its archive's key, or from beside that key, if you \
             delete `s3-secret` in its data directory and restart it"
        ))
    }

    fn fits_secret(&self, key: &AccessKey) -> bool {
        let [a, b, ..] = key.check;
        self.secrets.is_empty()
            || self.secrets.iter().any(|it| it.ends_with(&format!("{a:02x}{b:02x}")))
    }

    fn predict(&mut self) {
        let (before, mut after) = (&self.before, self.saved.clone());
        after.keys.retain(|key| self.fits_secret(key));
        for key in &mut after.keys {
            if before.keys.iter().any(|it| it.label == key.label && it.id != key.id) {
                key.label += RENAMED;
            }
        }
        for token in &mut after.tokens {
            let is_new = before.tokens.iter().all(|it| it.hash != token.hash);
            if is_new && before.tokens.iter().any(|it| it.name == token.name && !it.is_revoked) {
                token.name += RENAMED;
            }
            token.is_revoked |=
                before.tokens.iter().any(|it| it.hash == token.hash && it.is_revoked);
        }
        self.effects =
            [self.notes.clone(), differences(&self.saved, &self.before, &after)].concat();
    }
}

impl Client {
    /// Returns the credentials for a backup; `None` if this client may not have them.
    pub(super) async fn credentials(
        &self,
        consistency: Consistency,
    ) -> Result<Option<Credentials>, Error> {
        // Only a leader can answer, and there may be none.
        if consistency == Consistency::Stale {
            return Ok(None);
        }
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

    /// Brings back the limits, access keys and tokens of a backup, which takes the role `admin`. It
    /// can be repeated, and removes nothing. If a name is taken by now, the
    /// restored key or token gets a longer one.
    ///
    /// # Errors
    /// See [`Error`]. [`Error::Conflict`] if the backup was made without the role `admin`, or is
    /// damaged.
    pub async fn restore_credentials(
        &self,
        source: &BackupSource,
    ) -> Result<RestoredCredentials, Error> {
        self.apply_credentials(self.plan_credentials(&source.manifest).await?).await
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
        let before: Credentials =
            self.call_recent_route(Request::get(CREDENTIALS)).await?.json()?;
        let (mut of_limits, mut limits) = (Vec::new(), manifest.left_out().limits);
        limits.take_if(|it| *it == Default::default());
        if let Some(limits) = limits {
            let old = self.limits().await?;
            for (name, old, new) in [
                ("file-size", old.file_bytes, limits.file_bytes),
                ("store-size", old.store_bytes, limits.store_bytes),
                ("files", old.files, limits.files),
            ] {
                of_limits.extend(
                    new.filter(|new| *new != old)
                        .map(|new| format!("the limit `{name}` is {new}, and was {old}")),
                );
            }
        }
        // A restored key or token gets a new time of creation.
        let is_origin =
            saved.keys.iter().any(|it| it.created.is_some() && before.keys.contains(it))
                || saved.tokens.iter().any(|it| it.created.is_some() && before.tokens.contains(it));
        let mut settings = self.checkup().await.map(|it| it.shared_settings).unwrap_or_default();
        let secrets = ["s3-secret", "s3-previous-secret"]
            .into_iter()
            .filter_map(|name| settings.remove(name))
            .collect();
        let (saved, effects) = (saved.clone(), Vec::new());
        let mut plan =
            CredentialPlan { saved, before, limits, secrets, notes: of_limits, effects, is_origin };
        plan.predict();
        Ok(plan)
    }

    pub(super) async fn apply_credentials(
        &self,
        CredentialPlan { saved, before, limits, notes: mut effects, .. }: CredentialPlan,
    ) -> Result<RestoredCredentials, Error> {
        if let Some(limits) = limits {
            self.set_limits(&limits).await?;
        }
        let refused = self.on_all_servers(self.send_credentials(saved.clone()), None).await?;
        if let Some(after) = self.credentials(Consistency::Linearizable).await? {
            effects.extend(differences(&saved, &before, &after));
        }
        Ok(RestoredCredentials { effects, refused })
    }

    async fn send_credentials(
        &self,
        Credentials { keys, mut tokens }: Credentials,
    ) -> Result<Vec<FailedFile>, Error> {
        // An administrator can be revoked only when its successor is there.
        tokens.sort_by_key(|token| token.is_revoked);
        let keys = keys
            .into_iter()
            .map(|key| (key.label.clone(), Credentials { keys: vec![key], tokens: Vec::new() }));
        let tokens = tokens.into_iter().map(|token| {
            (token.name.clone(), Credentials { keys: Vec::new(), tokens: vec![token] })
        });
        let mut failed = Vec::new();
        for (name, one) in keys.chain(tokens) {
            match self.call_recent_route(Request::idempotent(CREDENTIALS).json(&one)).await {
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

fn differences(saved: &Credentials, before: &Credentials, after: &Credentials) -> Vec<String> {
    let keys = after.keys.iter().filter(|key| before.keys.iter().all(|it| it.id != key.id));
    let tokens = after.tokens.iter().filter_map(|token| {
        let is_revoked_in = |all: &Credentials| {
            all.tokens.iter().find(|it| it.hash == token.hash).map(|it| it.is_revoked)
        };
        let effect = match (is_revoked_in(saved)?, is_revoked_in(before), token.is_revoked) {
            (_, None, false) => "is accepted again",
            (_, Some(false), true) => "is revoked, as in the backup",
            (false, _, true) => "stays revoked",
            _ => return None,
        };
        Some(format!("the token `{}` {effect}", token.name))
    });
    keys.map(|key| format!("the access key `{}` is accepted again", key.label))
        .chain(tokens)
        .collect()
}
