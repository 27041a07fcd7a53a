//! Keeps a salvage from bringing back access that had been revoked.
//!
//! A salvage creates a new cluster from the data of one server. That server may have missed the
//! last writes of its old cluster, including *revocations*: the removal of a token, of an access
//! key, or of public access to a bucket.
//!
//! So the salvage leaves a `SalvageRecord` in the new data directory, and `MissingData` compares
//! that record with the archive when the server starts. The archive holds *restore points*, which
//! are full snapshots of a cluster. If the old cluster has a restore point that is later than the
//! salvaged data, the server repeats the revocations in it, and tells the operator that it exists.
//!
//! If the archive cannot be read at the start, the server serves files anyway, and compares later.

use std::collections::BTreeMap;
use std::io;

use jangada_archive::internal::{Archive, Point};
use jangada_client::internal::StoreSettings;
use jangada_client::internal::api::{Incident, IncidentKind};
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, ClientError};
use jangada_files::internal::Author;
use jangada_files::internal::prelude::*;
use jangada_files::{Answer, BucketSettings, Command, Query, Timestamp, Via};
use jangada_host::Tokens;
use jangada_host::internal::prelude::*;
use jangada_host::internal::{Admin, series_identity};
use jangada_storage::internal::DataPath;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::revocations::{self, AUTHOR};
use super::unreadable;
use crate::queries::{configured_buckets, unless_refused};

/// A salvaged data directory has this file until its server has compared it with an archive.
pub(super) const FILE: &str = "salvaged";
const FORMAT: u32 = 1;

/// What a salvage records about the old cluster, as the JSON in `FILE`.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SalvageRecord {
    format: u32,
    /// The UUID of the old cluster.
    cluster: Uuid,
    /// The bootstrap ID of the old cluster.
    bootstrap_id: Option<Uuid>,
    /// The salvaged data has all log entries up to this index.
    index: u64,
    /// The public buckets, with their settings, at the moment when the server began to serve files.
    /// Only recorded if the server could not compare its data with the archive before that moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    public_buckets: Option<BTreeMap<String, BucketSettings>>,
}

impl SalvageRecord {
    pub(crate) fn new(cluster: Uuid, bootstrap_id: Option<Uuid>, index: u64) -> Self {
        Self { format: FORMAT, cluster, bootstrap_id, index, public_buckets: None }
    }

    pub(crate) fn write(&self, directory: &DataPath) -> io::Result<()> {
        directory.join(FILE).replace(&self.encode())
    }

    /// Reads the record, or returns `None` if it is missing or unreadable. Even without the record,
    /// the operator is warned by the incident that the salvage stored separately.
    pub(super) fn read(directory: &DataPath) -> Option<Self> {
        Self::decode(&directory.join(FILE).read_to_string().ok()?)
    }

    fn encode(&self) -> String {
        serde_json::to_string(self).expect("invariant: the record serializes") + "\n"
    }

    fn decode(text: &str) -> Option<Self> {
        serde_json::from_str::<Self>(text).ok().filter(|record| record.format == FORMAT)
    }

    /// Records which buckets are public, unless an earlier start has done so. A later call of
    /// `compare` can then recognize the access that an administrator has granted in the meantime,
    /// which it must not remove.
    pub(super) async fn note_public_buckets(&mut self, client: &Client) -> Result<(), ClientError> {
        if self.public_buckets.is_none() {
            let buckets = configured_buckets(client).await?.into_iter();
            let public = buckets.filter(|bucket| bucket.settings.is_public());
            self.public_buckets = Some(public.map(|it| (it.name, it.settings)).collect());
        }
        Ok(())
    }

    /// Repeats the revocations of a restore point that is later than the salvaged data, if there is
    /// one. Returns whether the archive has any restore point of the old cluster. It is safe to
    /// call this again.
    pub(super) async fn compare(
        &self,
        archive: &Archive,
        tokens: Option<&Tokens>,
        admin: &dyn Admin,
        client: &Client,
    ) -> Result<bool, String> {
        let identity = series_identity(self.cluster, self.bootstrap_id);
        let point = archive.last_point(Some(&identity)).await.map_err(|it| unreadable(&it))?;
        let Some(point) = point else { return Ok(false) };
        // The salvaged data already contains everything that is in the restore point.
        if point.summary.index <= self.index {
            return Ok(true);
        }

        let later = point.settings().await.map_err(|it| unreadable(&it))?;
        if let Some(tokens) = tokens {
            revoke_tokens(&later, tokens, client).await?;
        }
        // A corrupted restore point may lack keys and settings that were never revoked, so only a
        // complete one is compared.
        if later.is_complete {
            // Name an author for the audit log, if all servers support that.
            let client_with_author = client.clone().by(Author::new(Via::Http, AUTHOR, None));
            let writer = if admin.keeps_authors() { &client_with_author } else { client };
            revoke_keys(&later, &point, writer).await.map_err(|it| it.to_string())?;
            self.limit_public_access(&later, writer).await.map_err(|it| it.to_string())?;
        }

        // Tell the operator that the archive is ahead of the salvaged data.
        if let Some(incidents) = admin.open_incidents() {
            let detail = point.summary.id;
            incidents.record(Incident { kind: IncidentKind::ArchiveIsNewer, server: 0, detail });
            incidents.save().await.map_err(|it| it.to_string())?;
        }
        Ok(true)
    }

    /// Reduces the public access of each bucket to what the `later` restore point allows, unless an
    /// administrator has widened that access since the salvage.
    async fn limit_public_access(
        &self,
        later: &StoreSettings,
        client: &Client,
    ) -> Result<(), ClientError> {
        for bucket in configured_buckets(client).await? {
            let name = &bucket.name;
            let is_widened_since_salvage = match &self.public_buckets {
                // There is normally no record only before the server serves files, when nobody can
                // have granted access yet.
                None => false,
                // A bucket that is missing from the record was private at the start.
                Some(public_at_start) => public_at_start
                    .get(name)
                    .is_none_or(|old_settings| bucket.settings.grants_more_than(old_settings)),
            };
            // A bucket without settings in the restore point gets the default, which is private.
            let limit = later.buckets.get(name).cloned().unwrap_or_default();
            if bucket.settings.grants_more_than(&limit) && !is_widened_since_salvage {
                // Finding: archive_is_newer
                log::warn!("removing public access to `{name}`, as the earlier cluster had done");
                let change = bucket.settings.limit_access_to(&limit);
                unless_refused(client.configure_bucket(name, change).await)?;
            }
        }
        Ok(())
    }
}

/// Revokes the tokens that this server accepts but the `later` restore point lists as revoked.
async fn revoke_tokens(
    later: &StoreSettings,
    tokens: &Tokens,
    client: &Client,
) -> Result<(), String> {
    // Read the replicated tokens. Without a `known` checksum, the answer lists all of them.
    let found = client.query(Query::Tokens { known: None }).await.map_err(|it| it.to_string())?;
    let Answer::Tokens { tokens: replicated, .. } = found.answer else { return Ok(()) };

    // The server accepts the tokens of its token file and the replicated tokens. If a token is in
    // both, the replicated record decides whether it is revoked.
    let mut accepted = tokens.in_file();
    accepted.retain(|token| replicated.iter().all(|other| other.hash != token.hash));
    accepted.extend(replicated.into_iter().filter(|token| !token.is_revoked));

    // `repeat` takes one list of tokens for each earlier cluster, and here there is only one.
    let archived_token_lists = std::slice::from_ref(&later.credentials.tokens);
    revocations::repeat(archived_token_lists, &accepted, tokens, client).await
}

/// Revokes each access key that the restore point lists as revoked, and each key that is older than
/// the restore point but missing from it. `later` holds the settings of the restore point `point`.
async fn revoke_keys(
    later: &StoreSettings,
    point: &Point,
    client: &Client,
) -> Result<(), ClientError> {
    let point_time = Timestamp::from_nanos(point.summary.time_ms.saturating_mul(1_000_000));
    for key in unless_refused(client.access_keys().await)?.unwrap_or_default() {
        // A key that is newer than the restore point stays: the new cluster may have created it
        // while the archive could not be read.
        let is_older = key.created.is_none_or(|created| created <= point_time);
        let is_absent = later.credentials.keys.iter().all(|it| it.id != key.id);
        let was_removed = is_absent && is_older;
        if was_removed || later.revocations.access_keys.contains(&key.id) {
            // Finding: archive_is_newer
            log::warn!("revoking the access key `{}`, as the earlier cluster had done", key.label);
            unless_refused(client.propose(Command::RevokeAccessKey { id: key.id }).await)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_written_and_read_as_in_its_golden_file() {
        let golden = include_str!("../../../tests/golden/salvaged-1.json");
        assert_eq!(SalvageRecord::decode(golden).unwrap().encode(), golden);
        assert!(SalvageRecord::decode(&golden.replacen('1', "2", 1)).is_none());
    }
}
