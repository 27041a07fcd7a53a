//! The statement `level` raises the feature level of the file store. It works only in a sandbox,
//! where it simulates an upgrade of the servers.

use jangada_engine::Consistency;
use jangada_engine::internal::prelude::*;
use jangada_files::{Answer, FeatureLevel, Query};

use super::{Cluster, Failure, Runner};

impl<C: Cluster> Runner<C> {
    /// Raises the feature level to at least `level`, and shows the resulting level.
    pub(super) async fn set_level(&self, level: FeatureLevel) -> Result<(), Failure> {
        // Fail unless the cluster is a sandbox.
        self.sandbox()?;

        // Use a stale read, because this may be the first line of a scenario, when there is no
        // leader yet.
        let response = self.client.with(Consistency::Stale).query(Query::Level).await?;
        let resulting_level = match response.answer {
            // No cluster is below the first level, so nobody asks for it in order to raise the
            // level. The user must want to lower the level, which is impossible.
            Answer::Level(current) if current > level && level == FeatureLevel::FIRST => {
                return Err(Failure::Other(format!(
                    "the feature level is {current}, and cannot be lowered; to start at a lower \
                     level, make `level {level}` the first command of a scenario"
                )));
            }
            // Accept a higher level, so that a scenario keeps working when a release adds levels.
            Answer::Level(current) if current >= level => current,
            _ => {
                self.client.raise_level(level).await?;
                level
            }
        };
        self.screen.info(&format!("the feature level is {resulting_level}"));
        Ok(())
    }
}
