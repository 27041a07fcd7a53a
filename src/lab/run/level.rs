//! The statement `level` raises the feature level of the file store. In a sandbox, that stands for
//! an upgrade of the servers.

use jangada_engine::Consistency;
use jangada_engine::internal::prelude::*;
use jangada_files::{Answer, FeatureLevel, Query};

use super::{Cluster, Failure, Runner};

impl<C: Cluster> Runner<C> {
    pub(super) async fn set_level(&self, level: FeatureLevel) -> Result<(), Failure> {
        self.sandbox()?;
        // The read is stale because this may be the first line of a scenario, when there is no
        // leader yet.
        let now = match self.client.with(Consistency::Stale).query(Query::Level).await?.answer {
            Answer::Level(now) if now > level && level == FeatureLevel::FIRST => {
                return Err(Failure::Other(format!(
                    "the feature level is {now}, and cannot be lowered; to start at a lower \
                     level, make `level {level}` the first command of a scenario"
                )));
            }
            // Accept a higher level, so that a scenario keeps working when a release adds levels.
            Answer::Level(now) if now >= level => now,
            _ => self.client.raise_level(level).await.map(|_| level)?,
        };
        self.screen.info(&format!("the feature level is {now}"));
        Ok(())
    }
}
