//! The calls that read and raise the feature level, which says what commands all servers
//! understand. During an upgrade, some servers may be too old to know of levels.

use super::api::{ClusterLevel, MemberLevel, NewLevel, Status};
use super::call::Client;
use super::cluster::CLUSTER;
use super::endpoint::Endpoint;
use super::error::{Error, Refusal};
use crate::api::level::{ClusterLevelExt, MemberLevelExt};
use crate::call::answer::Answer;
use crate::call::request::Request;

const LEVEL: &str = "/v1/cluster/level";
/// The code with which a server of release 0.1.0 (2026-12-25) refuses a request about levels.
const TOO_OLD: &str = "no_such_route";

impl Client {
    /// Returns the feature level that each configured server reports, or the error from asking it.
    pub async fn levels(&self) -> Vec<(Endpoint, Result<ClusterLevel, Error>)> {
        self.ask_all(|endpoint| async move {
            match self.call_once(&endpoint, Request::get(LEVEL)).await {
                Err(error) if error.code() == TOO_OLD => {
                    let status = self.call_once(&endpoint, Request::get(CLUSTER)).await?;
                    Ok(of_old_server(&status.json()?))
                }
                answer => answer?.json(),
            }
        })
        .await
    }

    /// Returns the feature level, as reported by the best-informed of the configured servers.
    pub async fn level(&self) -> Result<ClusterLevel, Error> {
        // Prefer the highest level, then the newest server, then the one connected to most members.
        let rank = |report: &ClusterLevel| {
            let connected = report.members.iter().filter(|member| member.connected).count();
            (report.level, report.understands, connected)
        };
        let answers = self.levels().await.into_iter().filter_map(|(_, answer)| answer.ok());
        match answers.max_by_key(rank) {
            Some(level) => Ok(level),
            // No server has answered its single attempt. Fall back to a request with retries, which
            // either succeeds or returns an error that explains the outage.
            None => self.call(Request::get(LEVEL)).await?.json(),
        }
    }

    /// Raises the feature level permanently. Servers that do not support the new level are rejected
    /// from then on. The call is idempotent.
    ///
    /// # Errors
    /// See [`Error`]. Refused while members are unreachable or behind; the error names them.
    pub async fn raise_level(&self, level: u32) -> Result<(), Error> {
        // Try the servers in turn, until one is new enough to know the route.
        for _ in self.endpoints() {
            let request = Request::idempotent("/v1/cluster/upgrade").json(&NewLevel { level });
            match self.call(request).await {
                Err(error) if error.code() == TOO_OLD => self.skip_server(),
                answer => return answer?.without_content(),
            }
        }
        let detail = "the servers that responded support only feature level 1: upgrade them first";
        Err(Refusal::predicted(409, "refused", detail))
    }

    /// Sends a request whose path or parameters an older server may not know. Such a server's
    /// refusal is converted to `needs_upgrade`.
    pub(super) async fn call_recent_route(&self, request: Request) -> Result<Answer, Error> {
        self.call(request).await.map_err(|error| match &error {
            Error::Refused(Refusal { code, detail, .. })
                if code == TOO_OLD
                    || (code == "bad_parameter" && detail.contains("unknown field")) =>
            {
                let detail = "the server runs an older version that does not support this \
                              request: upgrade all servers, then run `jangada upgrade --raise`";
                Refusal::predicted(409, "needs_upgrade", detail)
            }
            _ => error,
        })
    }
}

/// Builds the report for a server that predates feature levels, and therefore is at level 1. The
/// levels of the other members are unknown.
fn of_old_server(status: &Status) -> ClusterLevel {
    let members = status.members.iter().map(|member| {
        let level = if member.id == status.id { Some(1) } else { None };
        MemberLevel::new(member.id, level, member.connected)
    });
    // Both the cluster's level and the highest level that this server supports are 1.
    ClusterLevel::new(1, 1, members.collect())
}
