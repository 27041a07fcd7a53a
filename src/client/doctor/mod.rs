//! Collects a health report (a *checkup*) from every member of a cluster, and reports current and
//! upcoming problems. The rules are in `rules.rs`, except those for [`incidents`] and for a cluster
//! with [`no_leader`].

pub(crate) mod dismissal;
pub(crate) mod exposure;
mod incidents;
mod missing_data;
mod no_leader;
mod rules;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use jangada_engine::Consistency;
use serde::Serialize;
use tokio::time::Instant;

use super::Endpoint;
use super::api::{CHECKUP, Checkup, LIMITS, Status};
use super::call::Client;
use super::error::Error;
use crate::call::request::Request;
use crate::procedure::ClientProcedureExt;
pub use incidents::finding_of;
pub use rules::layout_warnings;

/// Something that is wrong with a cluster, or soon will be.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// The kind of problem, as one word for programs, such as `disk_fills`.
    pub code: &'static str,
    /// The affected servers. Empty if the problem concerns the whole cluster.
    pub servers: Vec<u64>,
    /// The problem, in plain words.
    pub problem: String,
    /// How to fix it.
    pub remedy: String,
    /// The name for `jangada doctor --dismiss`, if no server can tell when the problem is solved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// The checkup of one server.
struct Report {
    checkup: Checkup,
    /// The earliest and the latest time that the server's wall clock can have shown at the start of
    /// the diagnosis, in milliseconds of Unix time.
    clock: (i64, i64),
}

impl Finding {
    fn new(
        code: &'static str,
        servers: &[u64],
        problem: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        let servers = servers.to_vec();
        Self { code, servers, problem: problem.into(), remedy: remedy.into(), name: None }
    }

    /// Gives the finding a name, and tells the operator how to dismiss it.
    fn dismissed_as(mut self, name: &str) -> Self {
        let command = format!("jangada doctor --dismiss {}", name.escape_debug());
        self.remedy += &format!(". If this finding remains, dismiss it with `{command}`");
        self.name = Some(name.to_owned());
        self
    }
}

/// Splits the members' answers into a finding for each member that has sent no checkup, and the
/// reports of the others. Fails if all members have refused the token.
fn split_answers(
    status: &Status,
    mut answers: Vec<(u64, Result<Report, Error>)>,
) -> Result<(Vec<Finding>, Vec<Report>), Error> {
    let all_forbidden = answers
        .iter()
        .all(|(_, answer)| answer.as_ref().is_err_and(|error| error.code() == "forbidden"));
    let mut findings = Vec::new();
    let mut reports = Vec::new();
    for member in &status.members {
        match answers.extract_if(.., |(id, _)| *id == member.id).next() {
            // Check the ID, because another server may have responded at the member's address.
            Some((_, Ok(report))) if report.checkup.status.id == member.id => {
                reports.push(report);
            }
            // If all members refuse, the problem is the token, and not the cluster. It is
            // limited to some name prefixes, or lacks the necessary role.
            Some((_, Err(error))) if all_forbidden => return Err(error),
            // The member has sent no checkup. `silence` builds the finding that explains why.
            other => findings.push(rules::silence(
                member,
                other.and_then(|(_, answer)| answer.err()),
                status.leader.is_some(),
            )),
        }
    }
    Ok((findings, reports))
}

impl Client {
    /// Examines all members, including those that are not among the client's endpoints. Returns the
    /// problems found, which is an empty list for a healthy cluster.
    ///
    /// # Errors
    /// If no server answers.
    pub async fn diagnose(&self) -> Result<Vec<Finding>, Error> {
        // Ask every member for its checkup. The roster lists the members and their endpoints.
        let roster = self.roster().await?;
        let began = Instant::now();
        let examine = |endpoint| async move {
            let sent_ms = began.elapsed().as_millis() as i64;
            let checkup: Checkup =
                self.call_once(&endpoint, Request::get(CHECKUP)).await?.json()?;
            let received_ms = began.elapsed().as_millis() as i64;

            // Members read their clocks at different moments. To compare them, work out what each
            // clock showed at `began`. For example, a member reports the time T in a request that
            // ran from 10 to 30 ms after `began`. At `began`, its clock then showed between
            // T - 30 ms and T - 10 ms.
            let clock = (checkup.clock_ms - received_ms, checkup.clock_ms - sent_ms);
            Ok(Report { checkup, clock })
        };
        let answers = self.of_members(&roster).ask_all(examine).await;
        let answers: Vec<_> = roster
            .endpoints
            .iter()
            .zip(answers)
            .map(|((id, _), (_, answer))| (*id, answer))
            .collect();

        let (mut findings, mut reports) = split_answers(&roster.status, answers)?;

        // Apply the rules to the checkups. Missing data is reported before everything else.
        let missing_data = missing_data::take_finding(&mut reports);
        let has_data = missing_data.is_none();
        if let Some(finding) = missing_data {
            findings.insert(0, finding);
        }
        findings.extend(missing_data::take_not_restored(&mut reports));
        findings.extend(no_leader::finding(&roster, &reports));
        findings.extend(rules::of_cluster(&roster.status, &reports));
        findings.extend(rules::of_outsiders(&roster, &reports));
        findings.extend(incidents::of_servers(&roster.status, &reports));

        // Ask the leader how full the store is, and which multi-step commands (procedures) are
        // unfinished. Skip this if the cluster's data is missing, or if the leader has sent no
        // checkup. Both cases already have a finding.
        let leader = roster.endpoints.iter().find(|(id, _)| Some(*id) == roster.status.leader);
        if has_data
            && let Some((id, leader)) = leader
            && reports.iter().any(|it| it.checkup.status.id == *id)
        {
            match self.examine_usage(leader, &roster.status).await {
                Ok(more) => findings.extend(more),
                Err(error) => findings.extend(rules::unknown_usage(&error)),
            }
        }

        // Keep only the first finding of each name. Several servers may report the same incident,
        // and the replicated store may have a record of it, too.
        let mut seen_names = BTreeSet::new();
        findings.retain(|finding| match &finding.name {
            Some(name) => seen_names.insert(name.clone()),
            None => true,
        });
        Ok(findings)
    }

    /// Finds the limits and quotas that are about to make writes fail, and unfinished commands.
    async fn examine_usage(
        &self,
        leader: &Endpoint,
        status: &Status,
    ) -> Result<Vec<Finding>, Error> {
        let limits = self.call_once(leader, Request::get(LIMITS)).await?.json()?;
        let buckets = self.configured_buckets(Consistency::Linearizable).await?;
        let procedures = self.unfinished_procedures().await?;
        Ok(rules::of_limits(limits)
            .chain(incidents::of_procedures(status, &procedures))
            .chain(buckets.into_iter().filter_map(rules::of_bucket))
            .collect())
    }
}
