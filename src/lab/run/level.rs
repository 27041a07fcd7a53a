//! The statement `level`, which takes the place of an upgrade in a sandbox.

use jangada_actors::Consistency;
use jangada_files::{Answer, FeatureLevel, Query};

use super::{Cluster, Failure, Runner};

impl<C: Cluster> Runner<C> {
    pub(super) async fn set_level(&self, level: FeatureLevel) -> Result<(), Failure> {
        self.sandbox()?;
        // Without a leader, too: this may be the first line of a scenario.
        let now = match self.client.with(Consistency::Stale).query(Query::Level).await?.answer {
            Answer::Level(now) if now > level && level == FeatureLevel::FIRST => {
                return Err(Failure::Other(format!(
                    "the feature level is {now}, and never falls; a scenario whose first command \
                     is `level {level}` begins there"
                )));
            }
            // A scenario that asks for a level goes on working when there are later ones.
            Answer::Level(now) if now >= level => now,
            _ => self.client.raise_level(level).await.map(|_| level)?,
        };
        self.screen.info(&format!("the feature level is {now}"));
        Ok(())
    }
}
