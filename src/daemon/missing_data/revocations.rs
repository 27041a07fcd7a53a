//! Makes an empty cluster repeat the revocations of its *predecessors*, the earlier clusters in its
//! archive.
//!
//! A *revocation* withdraws a token, an access key, or public access to a bucket. It is stored in
//! the cluster, and so is lost with the data directories. But the places that granted the access
//! survive: the token file, the settings and old backups. Without this module, they would grant it
//! again.
//!
//! Repeating a revocation could lock the operator out. For example, the operator created a new
//! administrator token through the API, and then revoked the one in the token file. The empty
//! cluster knows only the revoked token, so nobody could run the restore. In such a case, the
//! cluster also adds the predecessor's valid administrator tokens, which are called *successors*.

use std::collections::BTreeSet;

use jangada_archive::internal::Point;
use jangada_client::Error;
use jangada_client::internal::StoreSettings;
use jangada_client::internal::api::{Incident, IncidentKind};
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, ClientError};
use jangada_files::internal::Author;
use jangada_files::internal::prelude::*;
use jangada_files::{Answer, BearerToken, Command, FeatureLevel, Query, Revocation, Via};
use jangada_host::Tokens;
use jangada_host::internal::Admin;
use jangada_host::internal::prelude::*;

use super::unreadable;
use crate::queries::{self, unless_refused};

/// The author of these changes in the audit log.
pub(super) const AUTHOR: &str = "archive";

/// Takes over the revocations in `points`, the last restore point of each predecessor, ordered from
/// newest to oldest. `tokens` is `None` if authentication is off. All servers may do this
/// concurrently.
pub(super) async fn inherit(
    points: &[Point],
    tokens: Option<&Tokens>,
    admin: &dyn Admin,
    client: &Client,
) -> Result<(), String> {
    // Read the credentials and settings that each restore point has saved.
    let mut saved = Vec::new();
    for point in points {
        match point.settings().await {
            // Corruption must not prevent the restore of what is intact.
            Err(Error::Damaged(why)) => {
                // Finding: access_may_be_back
                log::warn!("tokens that were revoked earlier may be accepted again: {why}");
                let detail = format!("the restore point {} is corrupted", point.summary.id);
                // This kind of incident concerns the whole cluster, so `server` is a placeholder.
                let incident = Incident { kind: IncidentKind::AccessMayBeBack, server: 0, detail };
                if let Some(incidents) = admin.open_incidents() {
                    incidents.record(incident);
                }
            }
            result => saved.push(result.map_err(|error| unreadable(&error))?),
        }
    }

    // Revoke the tokens of the token file that any predecessor had revoked.
    if let Some(tokens) = tokens {
        let token_lists = Vec::from_iter(saved.iter().map(|it| it.credentials.tokens.clone()));
        repeat(&token_lists, &tokens.in_file(), tokens, client).await?;
    }

    // Take all other revocations only from the newest predecessor, because it may have granted
    // again what an older predecessor had revoked.
    let level = admin.level().await.map_err(|_| "the feature level is not known yet".to_owned())?;
    let supports_records = FeatureLevel::new(level.level) >= FeatureLevel::RECOVERY;
    if supports_records && let Some(newest) = saved.first() {
        let recorded = record_revocations(newest, tokens, client).await;
        recorded
            .map_err(|it| format!("the earlier cluster's revocations cannot be stored: {it}"))?;
    }
    Ok(())
}

/// Records a predecessor's revocations in this cluster, so that neither an older backup nor a
/// setting can grant that access again.
async fn record_revocations(
    saved: &StoreSettings,
    tokens: Option<&Tokens>,
    client: &Client,
) -> Result<(), ClientError> {
    let writer = client.clone().by(Author::new(Via::Http, AUTHOR, None));

    // Record the revocations that this cluster lacks, including those of public access to buckets.
    let mut wanted = Vec::from_iter(saved.revocations.records());
    for (name, settings) in &saved.buckets {
        // A bucket's settings can imply a revocation in two ways:
        //
        // - `PublicAccess`: a command removed all public access to the bucket.
        // - `PublicSetting`: the servers' setting `buckets` made the bucket public, and a command
        //   then limited that. The empty prefix tests whether the whole bucket is still readable.
        if settings.was_made_private() {
            wanted.push(Revocation::PublicAccess(name.clone()));
        } else if settings.was_declared_public() && !settings.lets_everybody_read("") {
            wanted.push(Revocation::PublicSetting(name.clone()));
        }
    }
    let present = BTreeSet::from_iter(queries::revocations(client).await?.records());
    for revocation in wanted.into_iter().filter(|it| !present.contains(it)) {
        unless_refused(writer.propose(Command::RecordRevocation { revocation }).await)?;
    }

    // Record the revoked tokens that were created through the API rather than listed in a token
    // file, unless this cluster already knows their hashes.
    let Some(tokens) = tokens else { return Ok(()) };
    let found = client.query(Query::Tokens { known: None }).await?;
    let Answer::Tokens { tokens: present, .. } = found.answer else { return Ok(()) };
    // Only a token that was created through the API has a creation time.
    let revoked_api_tokens =
        saved.credentials.tokens.iter().filter(|token| token.is_revoked && token.created.is_some());
    for token in revoked_api_tokens {
        if present.iter().all(|it| it.hash != token.hash) {
            let token = Box::new(token.clone());
            let administrators = administrators_in_file(tokens);
            unless_refused(writer.propose(Command::RevokeToken { token, administrators }).await)?;
        }
    }
    Ok(())
}

/// Returns the hashes of the administrator tokens in the token file. The store needs them to check
/// that a revocation leaves an administrator, because it cannot see that file.
fn administrators_in_file(tokens: &Tokens) -> Vec<String> {
    let administrators = tokens.in_file().into_iter().filter(BearerToken::is_administrator);
    administrators.map(|token| token.hash).collect()
}

/// Revokes each of the `accepted` tokens that a predecessor had revoked. `saved` has one list of
/// tokens for each predecessor, beginning with the newest.
pub(super) async fn repeat(
    saved: &[Vec<BearerToken>],
    accepted: &[BearerToken],
    tokens: &Tokens,
    client: &Client,
) -> Result<(), String> {
    let changes = Changes::new(saved, accepted);
    if changes.revoked.is_empty() {
        return Ok(());
    }
    changes.apply(tokens, client).await.map_err(|error| {
        format!("the revocations of the earlier cluster's tokens cannot be repeated: {error}")
    })
}

/// The changes to tokens that a cluster takes over from its predecessors.
struct Changes {
    /// The tokens to revoke.
    revoked: Vec<BearerToken>,
    /// The administrator tokens to add in place of revoked ones.
    successors: Vec<BearerToken>,
}

impl Changes {
    /// Works out the changes. `saved` has the tokens of each predecessor, beginning with the
    /// newest. `in_file` has the tokens that this server accepts, normally those of its token file.
    fn new(saved: &[Vec<BearerToken>], in_file: &[BearerToken]) -> Self {
        // Revoke each accepted token that any predecessor had revoked.
        let revocations = saved.iter().flatten().filter(|token| token.is_revoked);
        let revoked_hashes = BTreeSet::from_iter(revocations.map(|token| &token.hash));
        let is_revoked = |token: &&BearerToken| revoked_hashes.contains(&token.hash);
        let revoked = Vec::from_iter(in_file.iter().filter(is_revoked).cloned());

        // Find the newest predecessor that revoked an administrator token of this token file. Its
        // remaining administrator tokens become the successors.
        let is_lost_administrator = |token: &BearerToken| {
            token.is_revoked
                && revoked.iter().any(|own| own.hash == token.hash && own.is_administrator())
        };
        let revoker = saved.iter().find(|tokens| tokens.iter().any(is_lost_administrator));
        let administrators = revoker.into_iter().flatten().filter(|it| it.is_administrator());
        let successors = administrators.filter(|token| !is_revoked(token)).cloned().collect();
        Self { revoked, successors }
    }

    async fn apply(self, tokens: &Tokens, client: &Client) -> Result<(), ClientError> {
        let writer = client.clone().by(Author::new(Via::Http, AUTHOR, None));

        // Add the successors first, because the store does not revoke the last administrator.
        for mut token in self.successors {
            // The store sets the creation time when it adds the token.
            token.created = None;
            match writer.propose(Command::AddToken { token: Box::new(token) }).await {
                // A refusal means that the operator has revoked or replaced the token since this
                // cluster first started, so skip the token.
                Ok(_) | Err(ClientError::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }

        for token in self.revoked {
            // No finding: this removes access that an administrator had removed.
            log::warn!("revoking the token `{}`, as the earlier cluster had done", token.name);
            let token = Box::new(token);
            let administrators = administrators_in_file(tokens);
            writer.propose(Command::RevokeToken { token, administrators }).await?;
        }

        // Refresh this server's copy of the tokens from the leader. Otherwise the server would keep
        // accepting the revoked tokens until it has applied those commands itself.
        let found = client.query(Query::Tokens { known: None }).await?;
        if let Answer::Tokens { tokens: replicated, .. } = found.answer {
            tokens.set_replicated(found.index.0, &replicated);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses words such as `ada:admin`. A `-` before the name marks a revoked token.
    fn tokens(text: &str) -> Vec<BearerToken> {
        let parse = |word: &str| {
            let (name, roles) = word.trim_start_matches('-').split_once(':').unwrap();
            let mut token = BearerToken::default();
            token.name = name.to_owned();
            token.hash = name.to_owned();
            token.roles = roles.to_owned();
            token.is_revoked = word.starts_with('-');
            token
        };
        text.split_whitespace().map(parse).collect()
    }

    #[test]
    fn successors_come_only_from_a_cluster_that_revoked_an_administrator_of_the_file() {
        let in_file = tokens("first:admin reader:read");
        let names =
            |all: Vec<BearerToken>| Vec::from_iter(all.into_iter().map(|it| it.name)).join(" ");
        for (saved, revoked, successors) in [
            (&["-first:admin second:admin app:read"][..], "first", "second"),
            (&["-other:admin second:admin"], "", ""),
            (&["-reader:read second:admin"], "reader", ""),
            (&["stranger:admin", "-first:admin second:admin"], "first", "second"),
            (&["-second:admin", "-first:admin second:admin third:admin"], "first", "third"),
        ] {
            let changes =
                Changes::new(&Vec::from_iter(saved.iter().map(|it| tokens(it))), &in_file);
            assert_eq!(names(changes.revoked), revoked, "{saved:?}");
            assert_eq!(names(changes.successors), successors, "{saved:?}");
        }
    }
}
