//! `jangada upgrade`.

use clap::{Args, value_parser};
use jangada::client::{Client, ClusterLevel, MemberLevel};
use jangada::files::FeatureLevel;
use serde_json::json;

use super::failure::Failure;
use super::{ClientCommand, Screen};

#[derive(Args)]
pub(crate) struct Upgrade {
    /// Raise the level for good: servers that do not understand it can no longer be used
    #[arg(long)]
    raise: bool,
    /// The level to raise it to [default: the newest]
    #[arg(long, value_name = "LEVEL", requires = "raise", value_parser = value_parser!(u32).range(1..))]
    to: Option<u32>,
}

impl ClientCommand for Upgrade {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let cluster = client.level().await?;
        let newest = cluster.understands.max(FeatureLevel::NEWEST.get());
        if self.raise {
            let level = self.to.unwrap_or(newest);
            client.raise_level(level).await?;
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

fn row(member: &MemberLevel) -> Vec<String> {
    let understands = member.understands.map_or_else(|| "-".to_owned(), |it| it.to_string());
    let connected = if member.connected { "yes" } else { "no" };
    vec![format!("S{}", member.id), understands, connected.to_owned()]
}

fn summary(cluster: &ClusterLevel, newest: u32) -> String {
    let outlook = match cluster.obstacles(newest).join(", ") {
        _ if cluster.level == newest => ", the newest".to_owned(),
        none if none.is_empty() => format!("; `jangada upgrade --raise` takes it to {newest}"),
        obstacles => format!(", and cannot rise to {newest} yet: {obstacles}"),
    };
    format!("the cluster is at feature level {}{outlook}", cluster.level)
}
