//! Saves access keys and tokens, and restores them on request. Neither has its secret in a backup.

use jangada_engine::Consistency;

use super::{BackupSource, FailedFile};
use crate::api::{CREDENTIALS, Credentials};
use crate::call::{Client, Request};
use crate::error::Error;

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
        let manifest = &source.manifest;
        if let Some(doubt) = &manifest.doubt {
            return Err(Error::Conflict(format!("nothing was restored, because {doubt}")));
        }
        let Some(saved) = manifest.credentials() else {
            let reason = "this backup has no keys and tokens, so nothing was restored: they are \
                          saved only with the role `admin`, and not with stale reads or by older \
                          versions";
            return Err(Error::Conflict(reason.to_owned()));
        };
        let mut effects = Vec::new();
        if let Some(limits) = manifest.left_out().limits.filter(|it| *it != Default::default()) {
            let old = self.limits().await?;
            self.set_limits(&limits).await?;
            for (name, old, new) in [
                ("file-size", old.file_bytes, limits.file_bytes),
                ("store-size", old.store_bytes, limits.store_bytes),
                ("files", old.files, limits.files),
            ] {
                effects.extend(
                    new.filter(|new| *new != old)
                        .map(|new| format!("the limit `{name}` is {new}, and was {old}")),
                );
            }
        }
        let before = self.credentials(Consistency::Linearizable).await?;
        let refused = self.on_all_servers(self.send_credentials(saved.clone()), None).await?;
        if let Some((before, after)) =
            before.zip(self.credentials(Consistency::Linearizable).await?)
        {
            effects.extend(differences(saved, &before, &after));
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
