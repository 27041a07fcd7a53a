//! `jangada upgrade` shows the feature level of the cluster and of each member, and raises the
//! cluster's level. For a custom state machine, it shows and raises the active version instead.
//!
//! The *feature level* determines which features a cluster may use. Each server's binary
//! *understands* the levels up to some number, and the cluster can rise to a level only once every
//! member understands it. The *active version* plays the same role for a custom state machine.
//!
//! A state machine that is a SQLite database also has an *edition*: the set of rules by which it
//! applies log entries.

use clap::{Args, value_parser};
use jangada::client::{Client, ClusterLevel, Error, MachineVersions, MemberLevel, MemberVersion};
use jangada::files::FeatureLevel;
use jangada_client::internal::prelude::*;
use serde_json::json;

use super::failure::Failure;
use super::{ClientCommand, Screen};

#[derive(Args)]
pub(crate) struct Upgrade {
    /// Raise the feature level, or the active version of a custom state machine. This cannot be
    /// rolled back: servers that do not support it can no longer be used
    #[arg(long)]
    raise: bool,
    /// The level or version to raise to [default: the newest]
    #[arg(long, value_name = "LEVEL", requires = "raise", value_parser = value_parser!(u32).range(1..))]
    to: Option<u32>,
}

impl ClientCommand for Upgrade {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let cluster = client.level().await?;
        if cluster.machine.is_some() {
            match client.machine_versions().await {
                // Nodes of release 0.1.0 (2026-12-26) cannot report versions, so show their feature
                // level.
                Err(error) if error.code() == "needs_upgrade" && !self.raise => {}
                versions => {
                    return self.run_for_machine(client, screen, &cluster, &versions?).await;
                }
            }
        }

        // The newest level that either the responding server or this program knows.
        let newest = cluster.understands.max(FeatureLevel::NEWEST.get());
        if self.raise {
            let level = self.to.unwrap_or(newest);
            client.raise_level(level).await?;
            // The cluster may already have been above the requested level.
            let level = level.max(cluster.level);
            let message = format!("the cluster is at feature level {level}");
            return Ok(screen.show(&json!({ "level": level }), message)?);
        }

        if screen.is_json() {
            return Ok(screen.print_json(&cluster)?);
        }
        let rows = cluster.members.iter().map(row).collect();
        screen.print_table(&["SERVER", "UNDERSTANDS", "CONNECTED"], rows)?;
        screen.say(summary(&cluster, newest));
        Ok(())
    }
}

impl Upgrade {
    /// Shows or raises the active version of a custom state machine.
    async fn run_for_machine(
        &self,
        client: &Client,
        screen: &Screen,
        cluster: &ClusterLevel,
        versions: &MachineVersions,
    ) -> Result<(), Failure> {
        let MachineVersions { machine, in_force: active, members, .. } = versions;
        // The newest version that any member reports, but at least the active one. A member reports
        // no version if it does not respond, or does not serve requests yet.
        let newest = members.iter().filter_map(|it| it.version).fold(*active, u32::max);

        if self.raise {
            if self.to.is_none() && members.iter().all(|it| it.version.is_none()) {
                let why = "no node reports the version of its binary, so nothing was raised. The \
                    nodes may be starting or migrating: run the command again when they are ready";
                return Err(Error::Unavailable(why.to_owned()).into());
            }
            let version = self.to.unwrap_or(newest);
            client.raise_machine_version(version).await?;

            // The same request should also have raised an outdated edition. Ask again, and fail if
            // the edition is still outdated.
            if versions.outdated_edition.is_some()
                && let Some(edition) = client.machine_versions().await?.outdated_edition
            {
                let why = format!(
                    "`{machine}` stays at edition {edition}, because a member does not serve or \
                     was built with an earlier jangada: upgrade or start every member, and run \
                     the command again"
                );
                return Err(Error::Unavailable(why).into());
            }

            // The active version may already have been above the requested one.
            let version = version.max(*active);
            let message = format!("version {version} of `{machine}` is active");
            return Ok(screen.show(&json!({ "machine": machine, "in_force": version }), message)?);
        }

        if screen.is_json() {
            let mut report = json!(cluster);
            report["versions"] = json!(versions);
            return Ok(screen.print_json(&report)?);
        }

        let row = |member: &MemberVersion| {
            vec![
                format!("S{}", member.id),
                member.version.map_or_else(|| "-".to_owned(), |version| version.to_string()),
            ]
        };
        screen.print_table(&["NODE", "VERSION"], members.iter().map(row).collect())?;

        explain_versions(screen, versions, newest);
        Ok(())
    }
}

/// Says whether the active version can be raised to `newest`, and which members prevent that. Also
/// points out an outdated edition.
fn explain_versions(screen: &Screen, versions: &MachineVersions, newest: u32) {
    let MachineVersions { machine, in_force: active, members, .. } = versions;
    let obstacle = |MemberVersion { id, version, .. }: &MemberVersion| match version {
        None => Some(format!("S{id} does not serve")),
        Some(version) if *version < newest => Some(format!("S{id} runs version {version}")),
        Some(_) => None,
    };
    let obstacles = members.iter().filter_map(obstacle).collect::<Vec<_>>().join(", ");
    let outlook = if *active == newest {
        ", the newest that a member is known to run".to_owned()
    } else if obstacles.is_empty() {
        format!("; `jangada upgrade --raise` takes it to {newest}")
    } else {
        format!(", and cannot rise to {newest} yet: {obstacles}")
    };
    screen.say(format!("version {active} of `{machine}` is active{outlook}"));
    if let Some(edition) = versions.outdated_edition {
        screen.say(format!(
            "edition {edition} is active, which is not the newest: run `jangada upgrade \
             --raise` once all nodes have the new binary"
        ));
    }
}

/// Returns a member's table row: its ID, the newest feature level that it supports, and whether the
/// responding server is connected to it.
fn row(member: &MemberLevel) -> Vec<String> {
    let understands = member.understands.map_or_else(|| "-".to_owned(), |it| it.to_string());
    let connected = if member.connected { "yes" } else { "no" };
    vec![format!("S{}", member.id), understands, connected.to_owned()]
}

/// Describes the cluster's feature level, and whether it can be raised to `newest`.
fn summary(cluster: &ClusterLevel, newest: u32) -> String {
    let obstacles = cluster.obstacles(newest).join(", ");
    let outlook = if cluster.level == newest {
        ", the newest".to_owned()
    } else if obstacles.is_empty() {
        format!("; `jangada upgrade --raise` takes it to {newest}")
    } else {
        format!(", and cannot rise to {newest} yet: {obstacles}")
    };
    format!("the cluster is at feature level {}{outlook}", cluster.level)
}
